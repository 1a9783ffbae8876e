//! Encryption without sockets, for a driver of your own. A [`Node`](crate::Node) runs on the same
//! parts.
//!
//! ```text
//!   datagrams   payload <-> Seal<Ring> <-> UDP
//!   streams     rpc::Connection <-> Session <-> TCP      Tls makes a Session for each stream
//! ```
//!
//! ```
//! use std::io::{ErrorKind, IoSlice};
//!
//! use chinwag::Secret;
//! use chinwag::secure::{Session, Tls};
//!
//! /// Stands for the network, in one direction. Returns what `to` has decrypted.
//! fn carry(from: &mut Session, to: &mut Session) -> std::io::Result<Vec<u8>> {
//!     let (mut wire, mut plain, mut buf) = (Vec::new(), Vec::new(), [0; 4_096]);
//!     from.write_tls(&mut wire)?;
//!     let mut left = &wire[..];
//!     loop {
//!         match to.read(&mut buf) {
//!             Ok(0) => return Ok(plain),
//!             Ok(len) => plain.extend_from_slice(&buf[..len]),
//!             Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
//!             Err(_) if left.is_empty() => return Ok(plain),
//!             Err(_) => _ = to.read_tls(&mut left)?,
//!         }
//!     }
//! }
//!
//! let tls = Tls::new("demo", &Secret::generate()?, &[]);
//! let (mut dialer, mut acceptor) = (tls.dial()?, tls.accept());
//! let message = b"hello".repeat(20_000);
//! dialer.write(&[IoSlice::new(&message)])?;
//! // The handshake takes one round trip.
//! carry(&mut dialer, &mut acceptor)?;
//! carry(&mut acceptor, &mut dialer)?;
//! assert!(carry(&mut dialer, &mut acceptor)? == message);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A [`Tls`] accepts one kind of credentials. Only a `Node` can accept two kinds at once, as a
//! running cluster needs while it adopts a secret or certificates.

pub use super::cipher::Ring;
pub use super::session::Session;
pub use super::tls::Tls;
