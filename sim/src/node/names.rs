//! Simulated DNS: host names and their look-up.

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

    /// Begins a name look-up on `host`. Returns whether it fails, and the fault that alters its
    /// answer, if any.
    pub(super) fn begin_lookup(&mut self, host: u32) -> (bool, Option<Answers>) {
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
