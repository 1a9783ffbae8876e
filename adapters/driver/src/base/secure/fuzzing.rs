//! For fuzzing and measuring alone: encrypted streams and sealed datagrams without nodes at their
//! ends (`docs/protocol.md` §5.13, §2.6).

use std::io;
use std::sync::Arc;

use chinwag_core::clock::Timestamp;
use chinwag_core::id::NodeId;
use chinwag_core::seal::{Cryptography, Mode, Seal};

use super::cipher::Ring;
use super::transition::Basis;
use super::{Secret, Security, Wanted};
use crate::base::runtime::{Runtime, Stream};

/// What seals and opens the datagrams of node `id` of the cluster `demo`.
pub fn seal(id: NodeId, secret: &Secret, started: Timestamp) -> Seal<impl Cryptography + use<>> {
    Seal::new(Ring, "demo", id, secret.bytes(), started)
}

/// What a node of the cluster `demo` makes of its streams.
#[derive(Debug)]
pub struct Encryption(Security);

impl Encryption {
    /// With this secret, and the algorithms and the randomness of `runtime`.
    ///
    /// # Errors
    /// The algorithms lack something.
    pub fn new(runtime: Arc<dyn Runtime>, secret: Secret, mode: Mode) -> io::Result<Self> {
        let wanted = Wanted { secret: Some(secret), mode, ..Wanted::default() };
        let made = Security::new(wanted, runtime, "demo", NodeId::new(1), Timestamp::default());
        Ok(Self(made.map_err(io::Error::other)?.expect("it has a secret")))
    }

    /// The stream that the node has dialled, encrypted.
    ///
    /// # Errors
    /// The algorithms fail.
    pub fn dial(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(self.0.dial(stream, Basis::Own)?))
    }

    /// The stream that a peer has dialled, encrypted.
    pub fn accept(&self, stream: Box<dyn Stream>) -> Box<dyn Stream> {
        self.0.accept(stream)
    }
}
