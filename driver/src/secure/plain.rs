//! The replacement for the `secure` module when that feature is off. `Security` has no values here,
//! so nothing is ever encrypted.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag_core::clock::Timestamp;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Certified, Member, Metadata, MetadataError};
use chinwag_core::rpc::Distrust;
use chinwag_core::seal::{self, Refusal, Seal};
use chinwag_core::time::{Instant, Now};

use crate::base::proof::{Proof, Proved};
use crate::base::runtime::{BoxFuture, Runtime, Stream};

pub(crate) type Cipher = chinwag_core::endpoint::NoCipher;

#[derive(Debug)]
pub(crate) enum Security {}

#[derive(Debug)]
pub(crate) enum Fault {}

/// A builder's encryption settings, which are empty without the feature `secure`.
#[derive(Debug, Default)]
pub(crate) struct Wanted;

impl Wanted {
    pub(crate) fn has_secret(&self) -> bool {
        false
    }

    pub(crate) fn certified_id(&self, _: &str) -> Option<NodeId> {
        None
    }

    pub(crate) fn adapt_to_guest(&self, _: &dyn Runtime) -> Result<(), Fault> {
        Ok(())
    }
}

/// Defines stub methods for a type without values. They can never be called.
macro_rules! never_called {
    ($(fn $name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        $(pub(crate) fn $name(&self, $(_: $argument),*) $(-> $result)? { match *self {} })*
    };
}

impl Security {
    pub(crate) fn new(
        _: Wanted,
        _: Arc<dyn Runtime>,
        _: &str,
        _: NodeId,
        _: Timestamp,
    ) -> Result<Option<Self>, Fault> {
        Ok(None)
    }

    pub(crate) fn with_seal<R>(&self, _: impl FnOnce(&mut Seal<Cipher>) -> R) -> R {
        match *self {}
    }

    never_called! {
        fn connect(SocketAddr, Option<NodeId>) -> BoxFuture<io::Result<Box<dyn Stream>>>;
        fn accept(Box<dyn Stream>) -> Box<dyn Stream>;
        fn certificate_trouble() -> Option<Distrust>;
        fn is_refused_as_revoked() -> bool;
        fn note_revoked(Now);
        fn own_proof() -> Proof;
        fn proved(&dyn Stream) -> Option<Proved>;
        fn trust_changes() -> u64;
        fn renewals() -> u64;
        fn check_again(&dyn Stream, bool) -> Result<(), Distrust>;
        fn can_upgrade(&dyn Stream, NodeId) -> Option<bool>;
        fn random(Now) -> Option<[u8; 32]>;
        fn handle_refusal(Now, SocketAddr, Refusal);
        fn handle_member(&Member);
        fn handle_gone(NodeId);
        fn own(&Metadata) -> Result<Metadata, MetadataError>;
        fn is_transitional() -> bool;
        fn certified() -> Certified;
        fn connections_plain() -> u64;
        fn key_in_use() -> seal::KeyId;
        fn datagram_stats() -> seal::Stats;
        fn review(Now) -> Option<Instant>;
        fn certificate_validity() -> Option<(u64, u64)>;
        fn handshakes_refused() -> u64;
    }
}
