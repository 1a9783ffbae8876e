//! Creates operating-system sockets with the options that every adapter needs.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use socket2::{Domain, Socket, Type};

/// The length of the kernel's queue of connections that the node has not accepted yet. It is sized
/// for a large cluster whose nodes start together.
const BACKLOG: i32 = 1_024;

/// Returns a non-blocking UDP socket for [`Runtime::bind_udp`](super::Runtime::bind_udp). One that
/// is bound to `[::]` carries IPv4 too, whatever the system's default is.
///
/// # Errors
/// The operating system's error from creating or binding the socket.
pub fn bind_std_udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket(addr, Type::DGRAM)?;
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// Returns a non-blocking listener for [`Runtime::listen`](super::Runtime::listen). One that is
/// bound to `[::]` accepts IPv4 too, whatever the system's default is.
///
/// # Errors
/// The operating system's error from creating or binding the socket.
pub fn bind_std_listener(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket(addr, Type::STREAM)?;
    // On Windows this option would let another process take the port while it is in use.
    socket.set_reuse_address(cfg!(not(windows)))?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn socket(addr: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), kind, None)?;
    if addr.is_ipv6() {
        // OpenBSD has no dual-stack sockets and returns an error. IPv6 alone still works there.
        _ = socket.set_only_v6(false);
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn a_socket_for_all_of_ipv6_has_its_port_of_ipv4_too() {
        let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        if std::net::UdpSocket::bind(any).is_err() {
            // The host has no IPv6.
            return;
        }
        let udp = bind_std_udp(any).expect("bound");
        let tcp = bind_std_listener(any).expect("bound");
        let four = |addr: io::Result<SocketAddr>| {
            SocketAddr::from((Ipv4Addr::LOCALHOST, addr.expect("it is bound").port()))
        };
        std::net::TcpStream::connect(four(tcp.local_addr())).expect("it listens on IPv4");
        let sender = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        sender.send_to(b"four", four(udp.local_addr())).expect("sent");
        udp.set_nonblocking(false).expect("it can block");
        udp.set_read_timeout(Some(std::time::Duration::from_mins(1))).expect("a timeout");
        assert_eq!(udp.recv(&mut [0; 8]).expect("it receives on IPv4"), 4);
    }
}
