//! Simulated DNS: host names and their look-up.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::state::State;
use crate::fault::Answers;

/// Returns the name of `host`, such as `node3`.
pub(super) fn host_name(host: u32) -> String {
    format!("node{host}")
}

impl State {
    /// Makes `name` resolve to the address of `host`.
    pub(crate) fn set_name(&mut self, name: &str, host: u32) {
        let ip = self.network.addresses.home(host, 0).ip();
        self.names.insert(name.to_owned(), ip);
    }

    /// Makes all names of the host `from` resolve to the host `to`.
    pub(super) fn move_names(&mut self, from: u32, to: u32) {
        self.aliases.entry(host_name(from)).or_insert_with(|| vec![from]);
        for hosts in self.aliases.values_mut().filter(|hosts| hosts.contains(&from)) {
            hosts.retain(|host| *host != to);
            hosts.iter_mut().filter(|host| **host == from).for_each(|host| *host = to);
        }
    }

    /// Describes the names that hosts have looked up and that do not exist, if there are any.
    pub(crate) fn describe_unknown_names(&self) -> Option<String> {
        let exists = |name: &str| self.aliases.contains_key(name) || self.names.contains_key(name);
        let looked_up = self.host_states.iter().flat_map(|host| &host.looked_up);
        let is_known = |addr: &str| addr.rsplit_once(':').is_some_and(|(name, _)| exists(name));
        let unknown = looked_up.filter(|addr| !is_known(addr));
        let unknown = Vec::from_iter(BTreeSet::from_iter(unknown));
        if unknown.is_empty() {
            return None;
        }
        let known = Vec::from_iter(self.aliases.keys());
        Some(format!("look-ups of {unknown:?} find no host; `World::name` has defined {known:?}"))
    }

    /// Begins a look-up of `name` on `host`. Returns whether it fails, and the fault that alters
    /// its answer, if any.
    pub(super) fn begin_lookup(&mut self, host: u32, name: &str) -> (bool, Option<Answers>) {
        self.host_state(host).looked_up.insert(name.to_owned());
        self.network.look_up(&mut self.host_states[host as usize].conditions)
    }

    /// Resolves `name` (`host:port`) as `host` sees it, altered by the fault `answers`. Returns
    /// `None` if the name is malformed or has no address.
    pub(super) fn resolve(
        &self,
        host: u32,
        name: &str,
        answers: Option<Answers>,
    ) -> Option<Vec<SocketAddr>> {
        let (name, port) = name.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let targets = match self.aliases.get(name) {
            Some(hosts) => hosts.iter().copied().map(host_name).collect(),
            None => vec![name.to_owned()],
        };
        let names: Vec<_> = self.names.values().map(|&ip| SocketAddr::new(ip, port)).collect();
        let how = (answers, self.host_states[host as usize].conditions.lookups);
        let mut addrs = Vec::new();
        for target in targets {
            let place = self.names.keys().position(|known| *known == target)?;
            addrs.extend(self.network.resolve((host, port), how, &names, place));
        }
        Some(addrs).filter(|all| !all.is_empty())
    }
}
