//! [`Inputs`]: the questions that a balanced call asks about its members.
//!
//! [`Attempts`](super::attempts::Attempts) learns about the node only through this trait, so its
//! tests can answer from a table. [`steps`](super::steps) answers for a real node.

use std::time::Duration;

use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::time::Instant;

use super::fitness::Fitness;
use crate::balance::balancer::RecordAge;

/// The members that must be dialled in the background, in this order, unless they are backing off.
pub(super) type Dials = Vec<NodeId>;

/// A condition on a member. It may add the member to the dials.
pub(super) type Accepts<'a> = &'a mut dyn FnMut(NodeId, &mut Dials) -> bool;

/// The selector and the node's knowledge of its members, as far as a call needs them.
///
/// Both methods that choose take the first member in the selector's order that is not avoided, or
/// else the first of the best fitness. The exception is an `Unreachable` member, which they return
/// as if it were not avoided. The call dials it again, and only then passes over it.
pub(super) trait Inputs {
    /// Chooses a `wanted` member outside `tried`, or a less busy one that suits the selector as
    /// well. `picked` is the selector's first proposal, if it has been asked already.
    fn choose(
        &self,
        picked: Option<NodeId>,
        tried: &[NodeId],
        wanted: Wanted,
        dials: &mut Dials,
    ) -> Option<Choice>;

    /// Chooses a member outside `passed` for which `accepts` returns `true`.
    fn choose_if(
        &self,
        passed: &[NodeId],
        accepts: Accepts<'_>,
        dials: &mut Dials,
    ) -> Option<NodeId>;

    /// Chooses a member outside `tried` that is not avoided, and shares its data centre with none
    /// of `failed`. Returns `None` if there is none, or the selector has preferences of its own.
    fn choose_elsewhere(
        &self,
        failed: &[NodeId],
        tried: &[NodeId],
        dials: &mut Dials,
    ) -> Option<NodeId>;

    /// Returns the members that the call takes to lack the method, the one to ask first last.
    fn lacking_in_reverse(&self) -> Vec<NodeId>;

    /// Returns the record of `member`, if it has one that concerns the call.
    fn record(&self, member: NodeId) -> Option<Record>;

    /// Returns the time at which a subscription of the method has last found no server.
    fn no_server_at(&self) -> Option<Instant>;

    /// Returns whether the fitness of `member` is `Silent`.
    fn is_silent(&self, member: NodeId) -> bool;

    /// Returns whether `member` is connected, or is this node.
    fn is_connected(&self, member: NodeId) -> bool;

    /// Returns the same for a `member` at which an attempt has just failed. If the end of its
    /// connection was the cause, `is_connected` may not show that yet.
    fn is_still_connected(&self, member: NodeId) -> bool;

    /// Returns `Connected`, or else how the dials to `member` went. Returns `None` if it is gone.
    fn reach(&self, member: NodeId) -> Option<Reach>;

    /// Returns the round trip to `member`, if probes have measured it. That to this node is zero.
    fn round_trip(&self, member: NodeId) -> Option<Duration>;

    /// Returns the shortest time that any reply of the method has taken.
    fn quickest_reply(&self) -> Option<Duration>;

    /// Takes one retry from the budget of the service, and returns whether it had one.
    fn take_retry(&self) -> bool;

    /// Returns a random number.
    fn seed(&self) -> u64;
}

/// The node's record that a member has lacked the method.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) age: RecordAge,
    /// Whether the member has other methods of the service.
    pub(super) has_service: bool,
}

/// The members among which a call chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Any,
    /// The members that are not [worse than an overloaded one](Fitness::is_worse_than_overloaded).
    NoWorseThanOverloaded,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Choice {
    pub(super) member: NodeId,
    /// The fitness of the member that the selector has proposed.
    pub(super) fitness: Fitness,
}
