//! [`StartError`]: why a node did not start.

use std::io;
use std::net::{IpAddr, SocketAddr};

use chinwag_core::membership::{self, MetadataError};
use chinwag_core::rpc;

use crate::base::debug_as_display;
use crate::life::seeds::SeedError;
use crate::secure;
#[cfg(feature = "secure")]
use crate::secure::{CertificateFault, SecretError};

/// The reason why a node did not start. No socket or task of the node remains.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A socket could not be bound, for example because the port is in use.
    #[error("cannot listen on {addr}: {}", explain_bind(.error))]
    Bind {
        /// The address that could not be bound.
        addr: SocketAddr,
        /// The error from the operating system.
        #[source]
        error: io::Error,
    },
    /// The address to [`advertise`](crate::Builder::advertise) is unspecified, multicast or
    /// broadcast, or the node listens on all interfaces and has found no address of its own.
    #[error("others cannot reach {0}: say which address of this host they can, with `advertise`")]
    NoAddress(SocketAddr),
    /// The node listens on all interfaces, and its seeds do not show which address of the host it
    /// should [`advertise`](crate::Builder::advertise).
    #[error(
        "a node on {listen} could be reached at {}: choose one with `advertise`",
        alternatives(.candidates)
    )]
    #[non_exhaustive]
    AmbiguousAddress {
        /// The address that the node was to listen on.
        listen: SocketAddr,
        /// The addresses that the node could advertise, in ascending order.
        candidates: Vec<IpAddr>,
    },
    /// A seed is not of the form `host:port`. An unreachable seed is not an error.
    #[error("{0}")]
    Seed(#[source] SeedError),
    /// The node can be reached from other hosts at this address, and no cluster name was chosen
    /// ([`Builder::cluster`](crate::Builder::cluster)).
    #[error(
        "a node at {0}, which other hosts can reach, needs a cluster name: choose one with \
         `cluster`, the same on every node"
    )]
    NoClusterName(SocketAddr),
    /// The node can be reached from other hosts at this address, has no secret, and is not
    /// [insecure](crate::Builder::insecure). Secrets need the feature `secure`.
    #[error(
        "a node at {0}, which other hosts can reach, needs a secret: create one with `chinwag keys \
         generate` and pass it to `Builder::secret`, or call `Builder::insecure()` if you trust \
         the network"
    )]
    NoSecret(SocketAddr),
    /// The membership configuration is invalid.
    #[error("{0}")]
    Config(#[source] membership::ConfigError),
    /// A limit in the RPC configuration is out of range.
    #[error("{0}")]
    RpcConfig(#[source] rpc::ConfigError),
    /// The node's metadata is too long, or has an empty or reserved key.
    #[error("{0}")]
    Metadata(#[source] MetadataError),
    /// Encryption could not be set up: the crypto provider lacks a required algorithm, or there are
    /// too many secrets.
    #[error("encryption could not be set up: {0}")]
    Security(String),
    /// The certificates cannot be used.
    #[cfg(feature = "secure")]
    #[error("{0}")]
    Certificates(#[source] CertificateFault),
    /// The [keyring file](crate::Builder::keyring_file) cannot be read or written.
    #[cfg(feature = "secure")]
    #[error("{0}")]
    Keyring(#[source] SecretError),
    /// The caller is not running on the async runtime that this builder's adapter needs.
    #[error("the node has no runtime to start on: {0}")]
    NoRuntime(#[source] io::Error),
}

impl StartError {
    #[cfg(feature = "secure")]
    pub(super) fn of_security(fault: secure::Fault) -> Self {
        match fault {
            secure::Fault::Algorithms(why) => Self::Security(why),
            secure::Fault::Certificates(fault) => Self::Certificates(fault),
            secure::Fault::Keyring(error) => Self::Keyring(error),
        }
    }

    #[cfg(not(feature = "secure"))]
    pub(super) fn of_security(fault: secure::Fault) -> Self {
        match fault {}
    }
}

debug_as_display!(StartError);

fn alternatives(ips: &[IpAddr]) -> String {
    ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ")
}

/// The error of binding the UDP socket. Any other error in [`StartError::Bind`] is that of TCP.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct UdpBindError(io::Error);

impl UdpBindError {
    /// Marks `error` as that of the UDP socket, and keeps its kind and text.
    pub(super) fn wrap(error: io::Error) -> io::Error {
        io::Error::new(error.kind(), Self(error))
    }
}

/// Returns the message for a failed bind, with the protocol (TCP or UDP) and the remedy. For the
/// usual causes it omits the operating system's text, which is already in the error's source.
fn explain_bind(error: &io::Error) -> String {
    let is_udp = error.get_ref().is_some_and(|inner| inner.is::<UdpBindError>());
    let protocol = if is_udp { "UDP" } else { "TCP" };
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "the {protocol} port is taken; stop the program that has this port, or choose another \
             one"
        ),
        io::ErrorKind::AddrNotAvailable => {
            format!("{protocol} cannot be bound; this host has no such address")
        }
        io::ErrorKind::PermissionDenied => {
            format!("the {protocol} port is not allowed; ports below 1024 need a privilege")
        }
        _ => format!("{protocol} cannot be bound: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use super::*;

    #[test]
    fn an_error_keeps_its_cause() {
        let addr = SocketAddr::from(([10, 0, 0, 1], 1));
        let why = || io::Error::other("why");
        for error in [StartError::Bind { addr, error: why() }, StartError::NoRuntime(why())] {
            let cause = error.source().expect("the system's error");
            assert_eq!(cause.to_string(), "why");
        }
    }
}
