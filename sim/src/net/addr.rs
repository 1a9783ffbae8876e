//! [`ToSocketAddrs`]: the forms in which a socket takes an address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

/// One address or name with a port: a string, a socket address, or a pair of host and port. Like
/// its namesake in tokio, it cannot be implemented elsewhere.
pub trait ToSocketAddrs: Sealed {}

impl<T: Sealed + ?Sized> ToSocketAddrs for T {}

/// The private part of [`ToSocketAddrs`].
pub trait Sealed {
    /// Returns the text `host:port`.
    fn to_host_and_port(&self) -> String;
}

impl<T: Sealed + ?Sized> Sealed for &T {
    fn to_host_and_port(&self) -> String {
        (**self).to_host_and_port()
    }
}

macro_rules! forms {
    ($($form:ty),+ => |$addr:ident| $text:expr) => {$(
        impl Sealed for $form {
            fn to_host_and_port(&self) -> String {
                let $addr = self;
                $text
            }
        }
    )+};
}

forms!(str, String, SocketAddr, SocketAddrV4, SocketAddrV6 => |addr| addr.to_string());
forms!((IpAddr, u16), (Ipv4Addr, u16), (Ipv6Addr, u16) => |addr| {
    SocketAddr::from(*addr).to_string()
});
forms!((&str, u16), (String, u16) => |addr| match addr.0.parse() {
    Ok(ip) => SocketAddr::new(ip, addr.1).to_string(),
    Err(_) => format!("{}:{}", addr.0, addr.1),
});
