//! What the operating system knows about this host's addresses.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Returns the source address of the route to `to`. A temporary IPv6 address is replaced by its
/// stable counterpart. The route is found by connecting a UDP socket, which sends nothing.
pub(super) fn source_ip(to: SocketAddr) -> io::Result<IpAddr> {
    let to = SocketAddr::new(to.ip().to_canonical(), to.port());
    let any: IpAddr = match to {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    Ok(Ipv6Table::of_host().stable(socket.local_addr()?.ip()))
}

/// Returns the addresses of the interfaces that are up. Each temporary IPv6 address is replaced by
/// its stable counterpart.
pub(super) fn ips() -> io::Result<Vec<IpAddr>> {
    let interfaces = if_addrs::get_if_addrs()?.into_iter();
    let table = Ipv6Table::of_host();
    let up = interfaces.filter(if_addrs::Interface::is_oper_up);
    Ok(BTreeSet::from_iter(up.map(|interface| table.stable(interface.ip()))).into_iter().collect())
}

/// The IPv6 addresses of the host, with the flags that only Linux lists. Elsewhere it is empty.
///
/// A host with privacy addresses (RFC 8981) sends from a temporary one, which expires within days.
/// A node has to advertise an address that lasts.
struct Ipv6Table(Vec<Ipv6Row>);

struct Ipv6Row {
    ip: Ipv6Addr,
    interface: u32,
    flags: u32,
}

impl Ipv6Table {
    const TEMPORARY: u32 = 0x01;
    /// The flags that mark an address as a duplicate, as deprecated, or as not yet checked for
    /// duplicates.
    const UNUSABLE: u32 = 0x08 | 0x20 | 0x40;

    fn of_host() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default())
    }

    /// Reads lines of address, interface, prefix length, scope, flags and name, all but the last
    /// in hexadecimal.
    fn parse(text: &str) -> Self {
        let row = |line: &str| {
            let mut words = line.split_whitespace();
            let ip = u128::from_str_radix(words.next()?, 16).ok()?.into();
            let interface = u32::from_str_radix(words.next()?, 16).ok()?;
            Some(Ipv6Row { ip, interface, flags: u32::from_str_radix(words.nth(2)?, 16).ok()? })
        };
        Self(text.lines().filter_map(row).collect())
    }

    /// Returns the stable address with the same interface and 64-bit prefix if `ip` is temporary.
    /// Otherwise, or if there is none, returns `ip`.
    fn stable(&self, ip: IpAddr) -> IpAddr {
        let network = |row: &Ipv6Row| (row.interface, row.ip.to_bits() >> 64);
        let temporary = self.0.iter().find(|row| row.ip == ip && row.flags & Self::TEMPORARY != 0);
        let is_lasting = |row: &Ipv6Row| row.flags & (Self::TEMPORARY | Self::UNUSABLE) == 0;
        let is_same_network = |row: &Ipv6Row| Some(network(row)) == temporary.map(network);

        let stable = self.0.iter().filter(|row| is_lasting(row) && is_same_network(row));
        stable.map(|row| row.ip).min().map_or(ip, IpAddr::V6)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_route_to_a_socket_on_loopback_begins_there() {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let addr = socket.local_addr().expect("bound");
        assert_eq!(source_ip(addr).expect("a route"), addr.ip());
        assert!(ips().expect("listed").contains(&addr.ip()));
    }

    #[test]
    fn a_stable_address_stands_for_a_temporary_one() {
        let table = Ipv6Table::parse(
            "20010db80000000100000000000000aa 02 40 00 01     eth0
             20010db8000000010000000000000001 02 40 00 20     eth0
             20010db8000000010000000000000002 03 40 00 00     eth1
             20010db8000000010000000000000003 02 40 00 00     eth0
             20010db80000000200000000000000bb 02 40 00 01     eth0
             not a row",
        );
        for (source, advertised) in [
            ("2001:db8:0:1::aa", "2001:db8:0:1::3"),
            ("2001:db8:0:1::2", "2001:db8:0:1::2"),
            ("2001:db8:0:2::bb", "2001:db8:0:2::bb"),
            ("10.0.0.1", "10.0.0.1"),
        ] {
            assert_eq!(table.stable(source.parse().expect("an address")).to_string(), advertised);
        }
    }
}
