//! [`AddressBook`]: the current addresses of each host, and the source addresses that its peers
//! see.
//!
//! | block | use |
//! |---|---|
//! | `10.0.0.0/8`, `fd00::/64` | the address that the node advertises |
//! | `11.0.0.0/8` | the host's second address |
//! | `12.0.0.0/8` | the new address of a host that has moved |
//! | `172.16.0.0/12` | NAT's public addresses: 16 for each host, used in rotation |

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::base::clock::nanos;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Addresses, Fault};

/// The number of public addresses through which NAT rotates for one host.
const NAT_ADDRESSES: u64 = 16;
/// The number of hosts, counted from host 0, that can be behind NAT.
const NAT_HOSTS: u32 = 1 << 16;

/// The mapping between addresses and hosts.
#[derive(Clone, Debug)]
pub struct AddressBook {
    hosts: u32,
    /// The hosts whose node has an IPv6 address, in ascending order.
    v6: Vec<HostId>,
    /// The active address faults, each as the fault's number, the host and the kind of fault.
    odd: Vec<(usize, HostId, Addresses)>,
    /// The active take-overs, each as the fault's number, the address's owner and the host that
    /// receives its traffic.
    taken: Vec<(usize, HostId, HostId)>,
}

impl AddressBook {
    /// Creates the mapping for `hosts` hosts, each reachable at its advertised IPv4 address.
    pub fn new(hosts: usize) -> Self {
        let hosts = u32::try_from(hosts).unwrap_or(u32::MAX);
        Self { hosts, v6: Vec::new(), odd: Vec::new(), taken: Vec::new() }
    }

    pub(super) fn begin(&mut self, number: usize, fault: &Fault) {
        match *fault {
            Fault::Addresses { node, odd } => self.odd.push((number, HostId::new(node), odd)),
            Fault::TakeOver { node, by } => {
                self.taken.push((number, HostId::new(node), HostId::new(by)));
            }
            _ => {}
        }
    }

    pub(super) fn end(&mut self, number: usize) {
        self.odd.retain(|odd| odd.0 != number);
        self.taken.retain(|taken| taken.0 != number);
    }

    /// Gives the node of `host` an IPv6 address for the whole simulation.
    pub(crate) fn set_ipv6(&mut self, host: HostId) {
        if let Err(place) = self.v6.binary_search(&host) {
            self.v6.insert(place, host);
        }
    }

    /// Returns the address that the node of `host` advertises when it listens on `port`.
    pub fn home(&self, host: HostId, port: u16) -> SocketAddr {
        if self.v6.binary_search(&host).is_err() {
            return addr(host, port);
        }

        let high = (host.get() >> 16) as u16;
        let low = (host.get() & 0xffff) as u16;
        SocketAddr::new(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, high, low).into(), port)
    }

    /// Returns the host that advertises the IP address of `of`, even if a fault diverts its
    /// traffic.
    pub fn owner(&self, of: SocketAddr) -> Option<HostId> {
        let host = match of.ip().to_canonical() {
            ip @ IpAddr::V4(_) => node_at(SocketAddr::new(ip, 0))?,
            IpAddr::V6(ip) => {
                let [0xfd00, 0, 0, 0, 0, 0, high, low] = ip.segments() else { return None };
                HostId::new(u32::from(high) << 16 | u32::from(low))
            }
        };

        // A host advertises an address of only one family, so the other family's has no owner.
        let is_advertised =
            host.get() < self.hosts && self.home(host, 0).ip() == of.ip().to_canonical();
        if is_advertised { Some(host) } else { None }
    }

    /// Returns the host that receives traffic for the address `to` at the virtual time `now`.
    pub fn host_at(&self, now: SimTime, to: SocketAddr) -> Option<HostId> {
        if let Some(owner) = self.owner(to) {
            if let Some(&(.., by)) = self.taken.iter().find(|(_, node, _)| *node == owner) {
                return Some(by);
            }
            return if self.has_moved(owner) { None } else { Some(owner) };
        }

        // The table at the top of this file explains these address blocks.
        let IpAddr::V4(ip) = to.ip().to_canonical() else { return None };
        let [first, high, middle, low] = ip.octets();
        let host = HostId::new(u32::from_be_bytes([0, high, middle, low]));
        let found = match first {
            11 => Some(host),
            12 if self.has_moved(host) => Some(host),
            172 if (16..32).contains(&high) => {
                let host = HostId::new(u32::from_be_bytes([0, 0, middle, low]));
                let turn = self.turn(now, host)?;
                let place = u64::from(high - 16);
                let age = (turn % NAT_ADDRESSES + NAT_ADDRESSES - place) % NAT_ADDRESSES;
                // NAT forwards its current address and the one before.
                if age <= 1 { Some(host) } else { None }
            }
            _ => None,
        };
        found.filter(|&host| host.get() < self.hosts)
    }

    /// Returns the source address that peers see when `host` sends from `bound`, and the fault
    /// family that changed the address, if any.
    pub fn source(
        &self,
        now: SimTime,
        host: HostId,
        bound: SocketAddr,
    ) -> (SocketAddr, Option<&'static str>) {
        if self.odd.is_empty() {
            return (bound, None);
        }

        let [_, high, middle, low] = host.get().to_be_bytes();
        let of = |first, second| {
            SocketAddr::new(Ipv4Addr::new(first, second, middle, low).into(), bound.port())
        };
        if let Some(turn) = self.turn(now, host) {
            let second = 16 + u8::try_from(turn % NAT_ADDRESSES).unwrap_or(0);
            return (of(172, second), Some("nat"));
        }
        if self.has_moved(host) {
            return (of(12, high), Some("host_moves"));
        }
        if self.is_odd(host, |odd| matches!(odd, Addresses::Other)) {
            return (of(11, high), Some("other_address"));
        }
        (bound, None)
    }

    /// Returns the source address `from` as `host` sees it, and whether a fault has made it
    /// IPv4-mapped.
    pub fn seen_by(&self, host: HostId, from: SocketAddr) -> (SocketAddr, bool) {
        let is_mapped = self.is_odd(host, |odd| matches!(odd, Addresses::Mapped));
        match from.ip() {
            IpAddr::V4(ip) if is_mapped => {
                (SocketAddr::new(ip.to_ipv6_mapped().into(), from.port()), true)
            }
            _ => (from, false),
        }
    }

    /// Returns whether a fault makes any host unreachable at its advertised address.
    pub fn diverts_any_traffic(&self) -> bool {
        !self.taken.is_empty() || self.odd.iter().any(|(.., odd)| *odd == Addresses::Moves)
    }

    fn has_moved(&self, host: HostId) -> bool {
        self.is_odd(host, |odd| matches!(odd, Addresses::Moves))
    }

    fn is_odd(&self, host: HostId, which: impl Fn(&Addresses) -> bool) -> bool {
        self.odd.iter().any(|(_, node, odd)| *node == host && which(odd))
    }

    /// Returns how often the NAT in front of `host` has changed its address by the time `now`, or
    /// `None` if the host is not behind NAT.
    fn turn(&self, now: SimTime, host: HostId) -> Option<u64> {
        self.odd.iter().find_map(|&(_, node, odd)| match odd {
            Addresses::Nat(every) if node == host && host.get() < NAT_HOSTS => {
                Some(now.as_nanos() / nanos(every).max(1))
            }
            _ => None,
        })
    }
}

/// Returns the IPv4 address of the node with index `node`, in `10.0.0.0/8`, with `port`.
pub fn addr(node: HostId, port: u16) -> SocketAddr {
    let [_, high, middle, low] = node.get().to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, high, middle, low)), port)
}

/// Returns the node index that `addr` encodes, or `None` if it is outside `10.0.0.0/8`. The node
/// need not exist.
pub fn node_at(addr: SocketAddr) -> Option<HostId> {
    let IpAddr::V4(ip) = addr.ip() else { return None };
    let [10, high, middle, low] = ip.octets() else { return None };
    Some(HostId::new(u32::from_be_bytes([0, high, middle, low])))
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn odd(host: HostId, odd: Addresses) -> AddressBook {
        let mut book = AddressBook::new(300);
        book.begin(7, &Fault::Addresses { node: host.get(), odd });
        book
    }

    #[test]
    fn an_address_is_its_owners_in_either_family_and_mapped() {
        let mut book = AddressBook::new(300);
        book.set_ipv6(HostId::new(299));
        for host in [0, 1, 255, 256, 299] {
            let home = book.home(HostId::new(host), 7_000);
            assert_eq!(home.is_ipv6(), host == 299, "{home}");
            assert_eq!(
                (book.owner(home), book.host_at(SimTime::ZERO, home)),
                (Some(HostId::new(host)), Some(HostId::new(host)))
            );
        }
        let mapped: SocketAddr = "[::ffff:10.0.1.0]:7000".parse().expect("an address");
        assert_eq!(book.host_at(SimTime::ZERO, mapped), Some(HostId::new(256)));
        for nobodys in
            ["10.0.1.43:1", "10.0.1.44:1", "9.0.0.1:1", "[fd00::1]:1", "12.0.0.1:1", "172.16.0.1:1"]
        {
            assert_eq!(
                book.host_at(SimTime::ZERO, nobodys.parse().expect("an address")),
                None,
                "{nobodys}"
            );
        }
    }

    #[test]
    fn a_translator_changes_its_address_and_the_one_before_still_works() {
        let mut book = odd(HostId::new(3), Addresses::Nat(Duration::from_secs(10)));
        let home = book.home(HostId::new(3), 7_000);
        let at = |book: &AddressBook, second: u32| {
            book.source(SimTime::after(second * SECOND), HostId::new(3), home).0
        };
        let first = at(&book, 5);
        assert!(first != home && first != at(&book, 15) && first.port() == 7_000);
        for (second, reached) in [(5, Some(3)), (15, Some(3)), (25, None), (165, Some(3))] {
            assert_eq!(
                book.host_at(SimTime::after(second * SECOND), first),
                reached.map(HostId::new),
                "{second} s"
            );
        }
        assert_eq!(
            book.host_at(SimTime::ZERO, home),
            Some(HostId::new(3)),
            "the advertised address works all the time"
        );
        assert_eq!(
            book.source(SimTime::ZERO, HostId::new(4), home),
            (home, None),
            "of that host alone"
        );
        book.end(7);
        assert_eq!((at(&book, 5), book.host_at(SimTime::from_nanos(5), first)), (home, None));
    }

    #[test]
    fn a_host_is_reached_where_it_is() {
        let moved = odd(HostId::new(3), Addresses::Moves);
        let home = moved.home(HostId::new(3), 7_000);
        let (elsewhere, why) = moved.source(SimTime::ZERO, HostId::new(3), home);
        assert_eq!(why, Some("host_moves"));
        assert_eq!(
            (moved.host_at(SimTime::ZERO, home), moved.host_at(SimTime::ZERO, elsewhere)),
            (None, Some(HostId::new(3)))
        );
        let other = odd(HostId::new(3), Addresses::Other);
        let (elsewhere, why) = other.source(SimTime::ZERO, HostId::new(3), home);
        assert_eq!(why, Some("other_address"));
        assert_eq!(
            (other.host_at(SimTime::ZERO, home), other.host_at(SimTime::ZERO, elsewhere)),
            (Some(HostId::new(3)), Some(HostId::new(3)))
        );
        let mut taken = AddressBook::new(5);
        taken.begin(1, &Fault::TakeOver { node: 3, by: 4 });
        assert_eq!(
            (taken.host_at(SimTime::ZERO, home), taken.owner(home)),
            (Some(HostId::new(4)), Some(HostId::new(3)))
        );
        taken.end(1);
        assert_eq!(taken.host_at(SimTime::ZERO, home), Some(HostId::new(3)));
    }

    #[test]
    fn a_socket_for_both_families_sees_mapped_sources() {
        let book = odd(HostId::new(3), Addresses::Mapped);
        let from = book.home(HostId::new(1), 7_000);
        assert_eq!(
            book.seen_by(HostId::new(3), from),
            ("[::ffff:10.0.0.1]:7000".parse().expect("an address"), true)
        );
        assert_eq!(book.seen_by(HostId::new(2), from), (from, false));
    }
}
