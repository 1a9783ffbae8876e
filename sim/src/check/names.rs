//! [`World::name`]: the DNS names of hosts.

use chinwag_core::__driver::excerpt;

use super::world::World;
use crate::base::host::HostId;

impl World {
    /// Makes the DNS name `name` resolve to the addresses of `hosts`, whether or not they run. A
    /// later call replaces the list, and an empty list makes look-ups fail.
    ///
    /// # Panics
    /// If `name` is not a host name, for example because it has a port. Also if a host does not
    /// exist. Before the world has its hosts, that check waits until it creates them.
    #[track_caller]
    pub fn name(&self, name: &str, hosts: impl IntoIterator<Item = u32>) {
        let is_allowed =
            |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.' | '_');
        // The required letter rejects an IPv4 address and the empty name.
        assert!(
            name.chars().all(is_allowed) && name.contains(char::is_alphabetic),
            "`World::name` takes a host name without a port, such as \"db\", and not {:?}",
            excerpt(name)
        );

        self.name_hosts(name, hosts.into_iter().map(HostId::new).collect());
    }

    #[track_caller]
    pub(super) fn name_hosts(&self, name: &str, hosts: Vec<HostId>) {
        if self.has_cluster() {
            for &host in &hosts {
                self.require_host(host);
            }
            self.engine().state().names.set_alias(name, hosts);
        } else {
            self.orders(|orders| orders.names.insert(name.to_owned(), hosts));
        }
    }
}
