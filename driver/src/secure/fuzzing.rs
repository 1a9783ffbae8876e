//! The items of the public module [`fuzzing`](crate::fuzzing), which use encryption without a node.

use std::io;
use std::sync::Arc;

use chinwag_core::clock::Timestamp;
use chinwag_core::id::NodeId;
use chinwag_core::seal::{Cryptography, Mode, Seal};

use super::certificates::{Certificates, User};
use super::cipher::Ring;
use super::transition::Basis;
use super::{Secret, Security, Wanted};
use crate::base::runtime::{Runtime, Stream};

/// Returns the `Seal` that encrypts and decrypts the datagrams of node `id` in the cluster `demo`.
pub fn seal(id: NodeId, secret: &Secret, started: Timestamp) -> Seal<impl Cryptography + use<>> {
    Seal::new(Ring, "demo", id, secret.bytes(), started)
}

/// Lets a node start with a guest's certificate, as a modified build of chinwag would. Only its
/// peers can refuse it then.
pub fn posing_as_member(mut certificates: Certificates) -> Certificates {
    certificates.user = User::Guest;
    certificates
}

/// The stream encryption of a node in the cluster `demo`.
#[derive(Debug)]
pub struct Encryption(Security);

impl Encryption {
    /// Sets up encryption with `secret`, and with the algorithms and randomness of `runtime`.
    ///
    /// # Errors
    /// The runtime's crypto provider lacks a required algorithm.
    pub fn new(runtime: Arc<dyn Runtime>, secret: Secret, mode: Mode) -> io::Result<Self> {
        let wanted = Wanted { secret: Some(secret), mode, ..Wanted::default() };
        let made = Security::new(wanted, runtime, "demo", NodeId::new(1), Timestamp::default());
        Ok(Self(made.map_err(io::Error::other)?.expect("it has a secret")))
    }

    /// Sets up the encryption of a guest that has only `certificates`, for `cluster`.
    ///
    /// # Errors
    /// The certificates cannot be used.
    pub fn of_guest(
        runtime: Arc<dyn Runtime>,
        cluster: &str,
        certificates: Certificates,
    ) -> io::Result<Self> {
        let mut wanted = Wanted { certificates: Some(certificates), ..Wanted::default() };
        let id = wanted.certified_id(cluster).unwrap_or(NodeId::new(0));
        wanted.adapt_to_guest(&*runtime).map_err(io::Error::other)?;
        let made = Security::new(wanted, runtime, cluster, id, Timestamp::default());
        Ok(Self(made.map_err(io::Error::other)?.expect("it has certificates")))
    }

    /// Wraps a dialled stream in client-side TLS.
    ///
    /// # Errors
    /// The crypto provider cannot start a handshake.
    pub fn dial(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(self.0.dial(stream, Basis::Own)?))
    }

    /// Wraps an accepted stream in server-side TLS.
    pub fn accept(&self, stream: Box<dyn Stream>) -> Box<dyn Stream> {
        self.0.accept(stream)
    }
}
