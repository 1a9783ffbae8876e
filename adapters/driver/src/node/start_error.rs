//! [`StartError`]: why a node did not start.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use chinwag_core::membership::{self, MetadataError};
use chinwag_core::rpc;

use crate::base::debug_as_display;
use crate::base::secure;
#[cfg(feature = "secure")]
use crate::base::secure::{CertificateFault, SecretError};
use crate::base::seeds::SeedError;

/// Why a node did not start. Nothing of it is left.
#[non_exhaustive]
pub enum StartError {
    /// A socket could not be bound: the port is in use, say.
    Bind {
        /// The address that could not be bound.
        addr: SocketAddr,
        /// The error from the operating system.
        error: io::Error,
    },
    /// The address is not that of one host: the node listens on all interfaces, and was not told
    /// which address to [`advertise`](crate::Builder::advertise), or that is a multicast address.
    NoAddress(SocketAddr),
    /// A seed is not `host:port`. One that cannot be reached is no error.
    Seed(SeedError),
    /// The node can be reached from other hosts at this address, and no cluster name was chosen
    /// ([`Builder::cluster`](crate::Builder::cluster)).
    NoClusterName(SocketAddr),
    /// A rule of the membership configuration is broken.
    Config(membership::ConfigError),
    /// A limit of the connections is out of its range.
    RpcConfig(rpc::ConfigError),
    /// The metadata does not fit.
    Metadata(MetadataError),
    /// Encryption could not be set up: the algorithms of the runtime lack one that is needed, or
    /// there are too many secrets.
    Security(String),
    /// The certificates cannot be used.
    #[cfg(feature = "secure")]
    Certificates(CertificateFault),
    /// The [keyring file](crate::Builder::keyring_file) cannot be read or written.
    #[cfg(feature = "secure")]
    Keyring(SecretError),
    /// The caller is on no runtime of the builder's kind.
    NoRuntime(io::Error),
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

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bind { addr, error } => {
                write!(f, "cannot listen on {addr}: {error}")?;
                f.write_str(match error.kind() {
                    io::ErrorKind::AddrInUse => {
                        "; stop the program that has this port, or choose another one"
                    }
                    io::ErrorKind::AddrNotAvailable => "; this host has no such address",
                    io::ErrorKind::PermissionDenied => "; ports below 1024 need a privilege",
                    _ => "",
                })
            }
            Self::NoAddress(addr) => write!(
                f,
                "others cannot reach {addr}: say which address of this host they can, with \
                 `advertise`"
            ),
            Self::Seed(error) => error.fmt(f),
            Self::NoClusterName(addr) => write!(
                f,
                "a node at {addr}, which other hosts can reach, needs a cluster name: choose one \
                 with `cluster`, the same on every node"
            ),
            Self::Config(error) => error.fmt(f),
            Self::RpcConfig(error) => error.fmt(f),
            Self::Metadata(error) => error.fmt(f),
            Self::Security(why) => write!(f, "encryption could not be set up: {why}"),
            #[cfg(feature = "secure")]
            Self::Certificates(fault) => fault.fmt(f),
            #[cfg(feature = "secure")]
            Self::Keyring(error) => error.fmt(f),
            Self::NoRuntime(error) => write!(f, "the node has no runtime to start on: {error}"),
        }
    }
}

impl std::error::Error for StartError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Bind { error, .. } | Self::NoRuntime(error) => Some(error),
            Self::Config(error) => Some(error),
            Self::RpcConfig(error) => Some(error),
            Self::Metadata(error) => Some(error),
            Self::Seed(error) => Some(error),
            #[cfg(feature = "secure")]
            Self::Certificates(fault) => Some(fault),
            #[cfg(feature = "secure")]
            Self::Keyring(error) => Some(error),
            Self::NoAddress(_) | Self::NoClusterName(_) | Self::Security(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use super::*;

    #[test]
    fn an_error_keeps_its_cause() {
        let (addr, why) = (SocketAddr::from(([10, 0, 0, 1], 1)), || io::Error::other("why"));
        for error in [StartError::Bind { addr, error: why() }, StartError::NoRuntime(why())] {
            let cause = error.source().expect("the system's error");
            assert_eq!(cause.to_string(), "why");
        }
    }
}
