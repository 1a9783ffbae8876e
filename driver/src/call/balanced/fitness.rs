//! [`fitness`]: how well one member suits one balanced call. It is a pure function, and the only
//! place that says which members a call avoids.
//!
//! - A member *lacks* the method if it has refused a call as `UnknownService` or `UnknownMethod`.
//!   The node keeps a *record* of that until the member says that it has added the service. A
//!   record is *stale* 4.5 s after the latest refusal (`docs/protocol.md` §5.5.8). For a call
//!   by key, only `UnknownService` counts (§5.5.10).
//! - A connection is *silent* if it has brought no byte for 1.5 s although it was pinged (§5.8.3).
//! - The method's balancer *ejects* a member whose handlers fail or hang, while another does
//!   better.
//!
//! A call goes to the first member that its selector proposes and that is `Ready` or `NotDialled`.
//! If there is none, it goes to the first one of the best [`Fitness`]. On the way, it dials each
//! `Unreachable` member again in the background.

use crate::balance::balancer::RecordAge;

/// How well a member suits a call, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    /// The member is connected, or is this node.
    Ready,
    /// The member has no connection yet. The call waits briefly for a dial.
    NotDialled,
    /// The member's handlers fail or hang.
    Ejected,
    /// The member has lacked the method, and another refusal would cost the call only time.
    Lacking,
    /// The member is this node, to which the others no longer send calls by key.
    Leaving,
    /// The member has lacked the method, and the call cannot afford to ask it again.
    LackingAtACost,
    /// The member's host or link seems lost, so it can hold the call until its deadline.
    Silent,
    /// The last dial to the member has failed or was slow.
    Unreachable,
}

/// The properties of a call on which its members' fitness depends.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallTraits {
    pub(super) routing: Routing,
    /// Whether the call can afford to try a member that may lack the method. It can if such a
    /// refusal uses none of its attempts, and it sends no chunks.
    pub(super) may_ask_again: bool,
}

/// How closely a call is bound to the member that its selector proposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Routing {
    /// The selector allows ejection, so any member may stand in for another.
    Free,
    /// The call is for the owner of a key.
    ByKey,
    /// The selector allows no ejection, as one that shards by its own rule.
    Bound,
}

/// A node's knowledge of one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) connection: Connection,
    /// The age of the member's record, or `None` if it has not lacked the method.
    pub(super) record: Option<RecordAge>,
    /// Whether the member is this node, and has announced its leave.
    pub(super) is_leaving: bool,
    pub(super) is_ejected: bool,
}

/// The state of this node's connection to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connection {
    /// It is established and not silent, or the member is this node.
    Answering,
    Silent,
    /// There is none, and no failed or slow dial is on record.
    NotDialled,
    /// There is none, and the last dial has failed or was slow.
    Unreachable,
}

/// Returns the fitness of a `member` for a `call`. Of several reasons against the member, the first
/// in this function counts.
#[inline]
pub(super) fn fitness(call: CallTraits, member: Facts) -> Fitness {
    if member.connection == Connection::Silent && call.routing != Routing::Bound {
        return Fitness::Silent;
    }
    if member.record.is_some_and(|age| trusts_record(call, age)) {
        return if call.may_ask_again { Fitness::Lacking } else { Fitness::LackingAtACost };
    }
    if member.is_leaving && call.routing == Routing::ByKey {
        return Fitness::Leaving;
    }
    if member.is_ejected && call.routing == Routing::Free {
        return Fitness::Ejected;
    }

    match member.connection {
        Connection::Answering | Connection::Silent => Fitness::Ready,
        Connection::NotDialled => Fitness::NotDialled,
        Connection::Unreachable => Fitness::Unreachable,
    }
}

/// Returns whether `call` takes a member with a record of this `age` to lack the method still.
///
/// A call whose routing is not `Free` must find the same member on every node. Nodes have different
/// stale records, so such a call ignores those if it can afford a refusal.
#[inline]
fn trusts_record(call: CallTraits, age: RecordAge) -> bool {
    age == RecordAge::Recent || call.routing == Routing::Free || !call.may_ask_again
}

impl Fitness {
    /// Returns whether a call prefers any member that is `Ready` or `NotDialled`.
    #[inline]
    pub(super) fn is_avoided(self) -> bool {
        self > Self::NotDialled
    }

    pub(super) fn is_lacking(self) -> bool {
        matches!(self, Self::Lacking | Self::LackingAtACost)
    }

    /// Returns whether the member is less likely to serve a call than one that was just overloaded.
    pub(super) fn is_worse_than_overloaded(self) -> bool {
        matches!(self, Self::Lacking | Self::Leaving | Self::LackingAtACost | Self::Silent)
    }
}

#[cfg(test)]
mod tests;
