//! [`Address`]: a node's socket address, in the canonical form used for comparisons.

use core::fmt;
use core::net::SocketAddr;

/// A node's socket address in canonical form, so that equivalent addresses compare equal.
///
/// An IPv4-mapped IPv6 address, as a dual-stack socket reports, becomes the IPv4 address. IPv6 flow
/// and scope are dropped. Every address from a socket, a resolver or a user is converted to this
/// type (`docs/protocol.md` §2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(SocketAddr);

impl Address {
    /// Returns the form of this address that a socket bound to `bound` must send to. An IPv6 socket
    /// needs IPv4 addresses in their mapped form.
    pub fn seen_from(self, bound: SocketAddr) -> SocketAddr {
        match self.0 {
            SocketAddr::V4(addr) if bound.is_ipv6() => {
                SocketAddr::new(addr.ip().to_ipv6_mapped().into(), addr.port())
            }
            addr => addr,
        }
    }
}

impl From<SocketAddr> for Address {
    #[inline]
    fn from(addr: SocketAddr) -> Self {
        Self(SocketAddr::new(addr.ip().to_canonical(), addr.port()))
    }
}

impl From<Address> for SocketAddr {
    fn from(address: Address) -> Self {
        address.0
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::net::SocketAddrV6;

    /// `docs/protocol.md` §2.1
    #[test]
    fn one_place_is_one_address() {
        let four: SocketAddr = "10.0.0.1:7".parse().unwrap();
        let mapped: SocketAddr = "[::ffff:10.0.0.1]:7".parse().unwrap();
        let six: SocketAddr = "[fe80::1]:7".parse().unwrap();
        let scoped = SocketAddr::V6(SocketAddrV6::new("fe80::1".parse().unwrap(), 7, 3, 2));
        assert_eq!(Address::from(mapped), Address::from(four));
        assert_eq!(Address::from(scoped), Address::from(six));
        assert_eq!(Address::from(mapped).seen_from(four), four);
        assert_eq!(Address::from(four).seen_from(six), mapped);
        assert_eq!(Address::from(scoped).seen_from(four), six);
    }
}
