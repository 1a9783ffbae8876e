//! [`OwnAddresses`]: recognizes a seed that is the node itself.

use std::net::SocketAddr;

/// The addresses at which a node is reached.
#[derive(Clone, Copy)]
pub(crate) struct OwnAddresses {
    pub(crate) advertised: SocketAddr,
    pub(crate) bound: SocketAddr,
}

impl OwnAddresses {
    /// Returns whether a dial to `addr` reaches this node.
    pub(crate) fn contains(self, addr: SocketAddr) -> bool {
        let is_own_loopback = self.bound.ip().is_unspecified()
            && addr.ip().is_loopback()
            && addr.is_ipv4() == self.bound.is_ipv4()
            && addr.port() == self.bound.port();
        addr == self.advertised || addr == self.bound || is_own_loopback
    }

    /// Returns whether a seed with `addrs` names this node, and no other.
    ///
    /// A host's name, such as `localhost`, often has an address of each IP version. So the
    /// addresses of the other version count as this node's if they have the same port.
    pub(crate) fn are_all_of(self, addrs: &[SocketAddr]) -> bool {
        let Some(own) = addrs.iter().find(|addr| self.contains(**addr)) else { return false };
        let is_twin =
            |addr: &SocketAddr| addr.is_ipv4() != own.is_ipv4() && addr.port() == own.port();
        addrs.iter().all(|addr| self.contains(*addr) || is_twin(addr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_the_node_itself_if_no_address_is_another_nodes() {
        let addr = |text: &str| text.parse::<SocketAddr>().expect("an address");
        for (bound, seed, is_own) in [
            ("127.0.0.1:7", "127.0.0.1:7", true),
            ("127.0.0.1:7", "[::1]:7 127.0.0.1:7", true),
            ("[::1]:7", "[::1]:7 127.0.0.1:7", true),
            ("0.0.0.0:7", "[::1]:7 127.0.0.1:7", true),
            ("0.0.0.0:7", "10.0.0.1:7 [fd00::1]:7", true),
            ("0.0.0.0:7", "127.0.1.1:7", true),
            ("0.0.0.0:7", "", false),
            ("0.0.0.0:7", "127.0.0.1:8", false),
            ("0.0.0.0:7", "10.0.0.1:7 10.0.0.2:7", false),
            ("127.0.0.1:7", "[::1]:7", false),
            ("127.0.0.1:7", "127.0.0.1:7 [::1]:8", false),
            ("127.0.0.1:7", "127.0.0.1:7 127.0.0.2:7", false),
        ] {
            let own = OwnAddresses { advertised: addr("10.0.0.1:7"), bound: addr(bound) };
            let addrs = Vec::from_iter(seed.split_whitespace().map(addr));
            assert_eq!(own.are_all_of(&addrs), is_own, "{seed} at {bound}");
        }
    }
}
