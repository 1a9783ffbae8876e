//! Encryption without sockets, for a driver of your own. A [`Node`](crate::Node) runs on the same
//! parts.
//!
//! ```text
//!   datagrams   payload <-> Seal<Ring> <-> UDP
//!   streams     rpc::Connection <-> Session <-> TCP      Tls makes a Session for each stream
//! ```
//!
//! ```
//! use std::io::IoSlice;
//!
//! use chinwag::Secret;
//! use chinwag::secure::{Session, Tls};
//!
//! /// Stands for the network, in one direction.
//! fn carry(from: &mut Session, to: &mut Session) -> std::io::Result<()> {
//!     let mut wire = Vec::new();
//!     from.write_tls(&mut wire)?;
//!     let mut left = &wire[..];
//!     while !left.is_empty() {
//!         to.read_tls(&mut left)?;
//!     }
//!     Ok(())
//! }
//!
//! let tls = Tls::new("demo", &Secret::generate()?, &[]);
//! let (mut dialer, mut acceptor) = (tls.dial()?, tls.accept());
//! dialer.write(&[IoSlice::new(b"hello")])?;
//! carry(&mut dialer, &mut acceptor)?;
//! carry(&mut acceptor, &mut dialer)?;
//! carry(&mut dialer, &mut acceptor)?;
//! let mut buf = [0; 16];
//! let len = acceptor.read(&mut buf)?;
//! assert_eq!(&buf[..len], b"hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A [`Tls`] accepts one kind of credentials. Only a `Node` can accept two kinds at once, as a
//! running cluster needs while it adopts a secret or certificates.

pub use super::cipher::Ring;
pub use super::session::Session;
pub use super::tls::Tls;
