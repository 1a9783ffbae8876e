//! [`admit`]: limits the connections from strangers, which are peers that are not known members
//! (`docs/protocol.md` §5.7.8).

use core::net::IpAddr;

/// The lower bound for each limit on connections from non-members (per host, and in total).
const STRANGERS_MIN: usize = 8;

/// The host that a connection comes from: its IPv4 address, or the /64 prefix of its IPv6 address,
/// because one host usually owns a whole /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Host(IpAddr);

impl Host {
    pub(super) fn of(addr: IpAddr) -> Self {
        Self(match addr.to_canonical() {
            IpAddr::V6(addr) => IpAddr::from((addr.to_bits() >> 64 << 64).to_be_bytes()),
            addr => addr,
        })
    }
}

/// The decision on a new incoming connection: there is capacity, or a limit is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occupancy {
    Free,
    /// The peer's host has reached its limit of non-member connections.
    HostFull,
    /// The limit of all non-member connections, or of all the node's connections, is reached.
    Full,
}

/// Decides whether a node accepts another connection from `host`. Non-members may hold half of
/// `connections_max` in total, and an eighth per host. Both limits are at least `STRANGERS_MIN`.
///
/// `connections` is the node's current total. `strangers` yields the host of each accepted
/// connection whose peer is not a known member.
pub(super) fn admit(
    connections_max: usize,
    connections: usize,
    host: Option<Host>,
    strangers: impl Iterator<Item = Option<Host>>,
) -> Occupancy {
    let per_host_max = per_host_max(connections_max);
    // Fast path: with so few connections, no limit can be reached.
    if connections < per_host_max.min(connections_max) {
        return Occupancy::Free;
    }

    let strangers_max = strangers_max(connections_max);
    let mut stranger_count = 0;
    let mut same_host_count = 0;
    for stranger in strangers {
        stranger_count += 1;
        same_host_count += usize::from(stranger == host);
    }

    // The host's limit comes first, because it narrows which connection may be closed to make room.
    if same_host_count >= per_host_max {
        Occupancy::HostFull
    } else if stranger_count >= strangers_max || connections >= connections_max {
        Occupancy::Full
    } else {
        Occupancy::Free
    }
}

/// Returns the most connections of all strangers together.
pub(super) fn strangers_max(connections_max: usize) -> usize {
    (connections_max / 2).max(STRANGERS_MIN)
}

/// Returns the most connections of the strangers on one host.
pub(super) fn per_host_max(connections_max: usize) -> usize {
    (connections_max / 8).max(STRANGERS_MIN)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    fn host(number: u8) -> Option<Host> {
        Some(Host::of(Ipv4Addr::new(10, 0, 0, number).into()))
    }

    /// Offers connections from `hosts` hosts in rotation until all are refused. Returns the hosts
    /// of the admitted connections.
    fn let_in(connections_max: usize, hosts: u8, members: usize) -> Vec<Option<Host>> {
        let mut strangers = Vec::new();
        for _ in 0..connections_max {
            for number in 0..hosts {
                let all = members + strangers.len();
                let from = host(number);
                if admit(connections_max, all, from, strangers.iter().copied()) == Occupancy::Free {
                    strangers.push(from);
                }
            }
        }
        strangers
    }

    /// §5.7.8.
    #[test]
    fn one_host_is_let_in_an_eighth_of_the_way() {
        assert_eq!(let_in(4_096, 1, 0).len(), 512);
        assert_eq!(let_in(4_096, 1, 1_000).len(), 512, "whoever else is there");
        assert_eq!(let_in(16, 1, 0).len(), 8);
    }

    /// §5.7.8.
    #[test]
    fn strangers_from_everywhere_leave_half_to_those_that_are_known() {
        let strangers = let_in(256, 100, 0);
        assert_eq!(strangers.len(), 128);
        for number in 0..100 {
            let of_host = strangers.iter().filter(|from| **from == host(number)).count();
            assert!(of_host == 1 || of_host == 2, "all hosts alike: {of_host}");
        }
        // A refused host is admitted once another connection has closed.
        let fewer = strangers[1..].iter().copied();
        assert_eq!(admit(256, 127, host(200), fewer), Occupancy::Free);
    }

    #[test]
    fn a_host_has_many_addresses_of_ipv6_and_one_of_ipv4() {
        let six = |text: &str| Host::of(text.parse::<Ipv6Addr>().expect("an address").into());
        assert_eq!(six("2001:db8::1"), six("2001:db8::ffff:2"));
        assert_ne!(six("2001:db8::1"), six("2001:db8:0:1::1"));
        assert_eq!(Some(six("::ffff:10.0.0.7")), host(7));
    }
}
