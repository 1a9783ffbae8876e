//! What look-ups of names find.

use std::net::SocketAddr;

use super::state::State;
use crate::fault::Answers;

impl State {
    /// From now on `name` is the address of host `host`.
    pub(crate) fn set_name(&mut self, name: &str, host: u32) {
        let ip = self.network.addresses.home(host, 0).ip();
        self.names.insert(name.to_owned(), ip);
    }

    /// A look-up begins on `host`: whether it fails, and how it is answered if it does not.
    pub(super) fn begin_lookup(&mut self, host: u32) -> (bool, Option<Answers>) {
        self.network.look_up(&mut self.host_states[host as usize].conditions)
    }

    /// What `name` is, with its port, in the eyes of `host`.
    pub(super) fn resolve(
        &self,
        host: u32,
        name: &str,
        answers: Option<Answers>,
    ) -> Option<Vec<SocketAddr>> {
        let (name, port) = name.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let place = self.names.keys().position(|known| known == name)?;
        let names: Vec<_> = self.names.values().map(|&ip| SocketAddr::new(ip, port)).collect();
        let how = (answers, self.host_states[host as usize].conditions.lookups);
        Some(self.network.resolve((host, port), how, &names, place)).filter(|all| !all.is_empty())
    }
}
