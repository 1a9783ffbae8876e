//! What the operating system knows about this host's addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Returns the source address of the route to `to`. Connecting a UDP socket sends nothing.
pub(super) fn source_ip(to: SocketAddr) -> io::Result<IpAddr> {
    let to = SocketAddr::new(to.ip().to_canonical(), to.port());
    let any: IpAddr = match to {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the addresses of the interfaces that are up.
pub(super) fn ips() -> io::Result<Vec<IpAddr>> {
    let interfaces = if_addrs::get_if_addrs()?.into_iter();
    Ok(interfaces.filter(if_addrs::Interface::is_oper_up).map(|interface| interface.ip()).collect())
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
}
