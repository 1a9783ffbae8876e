//! [`Names`]: simulated DNS.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::environment::Environment;
use crate::base::host::HostId;
use crate::fault::Answers;

/// Returns the name of `host`, such as `node3`.
pub(super) fn host_name(host: HostId) -> String {
    format!("node{host}")
}

/// The names of the hosts, and the look-ups so far.
pub(crate) struct Names {
    addresses: BTreeMap<String, IpAddr>,
    /// The hosts behind each name that the test has defined.
    aliases: BTreeMap<String, Vec<HostId>>,
    /// For each host, the names that it has looked up, each as `host:port`.
    looked_up: Vec<BTreeSet<String>>,
}

impl Names {
    pub(super) fn new(hosts: usize) -> Self {
        let looked_up = vec![BTreeSet::new(); hosts];
        Self { addresses: BTreeMap::new(), aliases: BTreeMap::new(), looked_up }
    }

    /// Makes `name` resolve to the present address of `host`.
    pub(super) fn set(&mut self, env: &Environment, name: &str, host: HostId) {
        let ip = env.network.addresses.home(host, 0).ip();
        self.addresses.insert(name.to_owned(), ip);
    }

    /// Makes `name` resolve to the addresses of `hosts`.
    pub(crate) fn set_alias(&mut self, name: &str, hosts: Vec<HostId>) {
        self.aliases.insert(name.to_owned(), hosts);
    }

    /// Makes all names of the host `from` resolve to the host `to`.
    pub(super) fn move_all(&mut self, from: HostId, to: HostId) {
        self.aliases.entry(host_name(from)).or_insert_with(|| vec![from]);

        for hosts in self.aliases.values_mut().filter(|hosts| hosts.contains(&from)) {
            hosts.retain(|host| *host != to);
            for host in hosts.iter_mut().filter(|host| **host == from) {
                *host = to;
            }
        }
    }

    pub(super) fn looked_up_by(&self, host: HostId) -> Vec<String> {
        self.looked_up[host].iter().cloned().collect()
    }

    /// Describes the names that hosts have looked up and that do not exist, if there are any.
    pub(crate) fn describe_unknown(&self) -> Option<String> {
        let unknown = self.looked_up.iter().flatten().filter(|addr| !self.exists(addr));
        let unknown = Vec::from_iter(BTreeSet::from_iter(unknown));
        if unknown.is_empty() {
            return None;
        }

        let known = Vec::from_iter(self.aliases.keys());
        Some(format!("look-ups of {unknown:?} find no host; `World::name` has defined {known:?}"))
    }

    /// Returns whether `addr` is a defined name with a port.
    fn exists(&self, addr: &str) -> bool {
        let Some((name, _)) = addr.rsplit_once(':') else { return false };
        self.aliases.contains_key(name) || self.addresses.contains_key(name)
    }

    /// Begins a look-up of `name` on `host`. Returns whether it fails, and the fault that alters
    /// its answer, if any.
    pub(super) fn begin_lookup(
        &mut self,
        env: &mut Environment,
        host: HostId,
        name: &str,
    ) -> (bool, Option<Answers>) {
        self.looked_up[host].insert(name.to_owned());
        env.network.look_up(&mut env.hosts[host].conditions)
    }

    /// Resolves `name` (`host:port`) as `host` sees it, altered by the fault `answers`. Returns
    /// `None` if the name is malformed or has no address.
    pub(super) fn resolve(
        &self,
        env: &Environment,
        host: HostId,
        name: &str,
        answers: Option<Answers>,
    ) -> Option<Vec<SocketAddr>> {
        let (name, port) = name.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let targets = match self.aliases.get(name) {
            Some(hosts) => hosts.iter().copied().map(host_name).collect(),
            None => vec![name.to_owned()],
        };

        // A fault can answer with the address of another name, so the network gets them all.
        let all = Vec::from_iter(self.addresses.values().map(|&ip| SocketAddr::new(ip, port)));
        let how = (answers, env.host(host).conditions.lookups);
        let mut found = Vec::new();
        for target in targets {
            let place = self.addresses.keys().position(|known| *known == target)?;
            found.extend(env.network.resolve((host, port), how, &all, place));
        }

        if found.is_empty() { None } else { Some(found) }
    }
}
