//! What stands for encryption where the feature `secure` is off: a type without a value, so that
//! nothing is ever sealed.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag_core::clock::Timestamp;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Certified, Member, Metadata, MetadataError};
use chinwag_core::rpc::Distrust;
use chinwag_core::seal::{self, Refusal, Seal};
use chinwag_core::time::{Instant, Now};

use crate::base::runtime::{BoxFuture, Runtime, Stream};

pub(crate) type Cipher = chinwag_core::endpoint::NoCipher;

#[derive(Debug)]
pub(crate) enum Security {}

#[derive(Debug)]
pub(crate) enum Fault {}

/// What a builder wants of encryption: nothing.
#[derive(Debug, Default)]
pub(crate) struct Wanted;

impl Wanted {
    pub(crate) fn certified_id(&self, _: &str) -> Option<NodeId> {
        None
    }
}

pub(crate) fn start(
    _: Wanted,
    _: &Arc<dyn Runtime>,
    _: &str,
    _: NodeId,
    _: Timestamp,
) -> Result<Option<Arc<Security>>, Fault> {
    Ok(None)
}

impl Security {
    pub(crate) fn connect(
        self: &Arc<Self>,
        _: SocketAddr,
        _: Option<NodeId>,
    ) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        match **self {}
    }

    pub(crate) fn accept(&self, _: Box<dyn Stream>) -> Box<dyn Stream> {
        match *self {}
    }

    pub(crate) fn certificate_trouble(&self) -> Option<Distrust> {
        match *self {}
    }

    pub(crate) fn trust_changes(&self) -> u64 {
        match *self {}
    }

    pub(crate) fn renewals(&self) -> u64 {
        match *self {}
    }

    pub(crate) fn check_again(&self, _: &dyn Stream, _: bool) -> Result<(), Distrust> {
        match *self {}
    }

    pub(crate) fn can_upgrade(&self, _: &dyn Stream, _: NodeId) -> Option<bool> {
        match *self {}
    }

    pub(crate) fn with_seal<R>(&self, _: impl FnOnce(&mut Seal<Cipher>) -> R) -> R {
        match *self {}
    }

    pub(crate) fn random(&self, _: Now) -> Option<[u8; 32]> {
        match *self {}
    }

    pub(crate) fn handle_refusal(&self, _: Now, _: SocketAddr, _: Refusal) {
        match *self {}
    }

    pub(crate) fn handle_member(&self, _: &Member) {
        match *self {}
    }

    pub(crate) fn handle_gone(&self, _: NodeId) {
        match *self {}
    }

    pub(crate) fn own(&self, _: &Metadata) -> Result<Metadata, MetadataError> {
        match *self {}
    }

    pub(crate) fn is_transitional(&self) -> bool {
        match *self {}
    }

    pub(crate) fn certified(&self) -> Certified {
        match *self {}
    }

    pub(crate) fn connections_plain(&self) -> u64 {
        match *self {}
    }

    pub(crate) fn key_in_use(&self) -> seal::KeyId {
        match *self {}
    }

    pub(crate) fn datagram_stats(&self) -> seal::Stats {
        match *self {}
    }

    pub(crate) fn review(&self, _: Now) -> Option<Instant> {
        match *self {}
    }

    pub(crate) fn certificate_validity(&self) -> Option<(u64, u64)> {
        match *self {}
    }

    pub(crate) fn handshakes_refused(&self) -> u64 {
        match *self {}
    }
}
