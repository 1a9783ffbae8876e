//! The rules of leases, as state machines without I/O: [`Voter`], [`Holder`] and [`Quorum`].
//!
//! The scheme follows PaxosLease (Trencseni, Gazso and Reinhardt, arXiv 1209.4187). `T` is the term
//! (the length of a grant) and `W` the window, `T`/8. A slot's *first owner* is the competing node
//! that ranks highest for the slot. The code cites these rules by number.
//!
//! 1. An attempt to acquire a slot has a random id and a fencing token. It becomes a lease if a
//!    quorum's grants are read within `W` of its start. Otherwise it is undone, and the next
//!    attempt follows after a random pause. An undo is repeated until it is answered.
//! 2. A voter grants a slot to an id for 1.2 `T`, unless another id has an unexpired grant.
//! 3. The holder counts `T` from before it sent the request, on its monotonic clock and on its wall
//!    clock, and renews every `W`. A lease is held while a quorum's grants last on both clocks.
//!    Once it has lapsed (expired), no answer revives it.
//! 4. A release names the lease's id, and is sent only after the program has given the lease up. A
//!    lapse releases nothing, because the program can still hand its state over.
//! 5. A voter that has just started grants renewals after 1.2 `W`, and attempts after 1.2 `T`. By
//!    then every window and every grant from before its restart has ended.
//! 6. An attempt's token must exceed the slot's highest token, and the voter's *floor*: its wall
//!    clock at its start plus `T`. It may be at most `T`/2 ahead of the latest wall time that the
//!    voter has seen. So a restarted voter accepts only tokens above those that it granted before.
//! 7. A lease is *ending* (it should be given up soon) when the first owner has said that it is
//!    stable, when less than `T`/4 remains, or when a quorum knows a higher token.
//! 8. To hand over, a holder stops holding, and an *heir* (the next holder) asks to inherit its
//!    lease. A voter agrees, also after the grant has expired, if it knows no higher token and the
//!    lease's token exceeds its floor. So no other lease can have come between the two.
//! 9. A renewal *confirms* a lease if it was sent while the lease was held, and names the voter's
//!    present run. The voter then has forgotten no later lease. It lowers the slot's floor below
//!    that token, and lets an heir inherit during its starting wait.
//! 10. A node is *stable* after `T` in which quorums have answered it at least every 3`T`/4. A
//!     voter with an unreleased grant, even an expired one, refuses an attempt of any other node.
//!     So after an outage of all nodes, the holders have time to hand over.
//! 11. A node is *stalled* if, for `T`/2, no quorum has answered within `W`, and all of its leases
//!     are ending. It then leaves its slots to the next owners, until a quorum answers again.
//! 12. Every node votes for whoever asks. An answer has the voter's own list of voters, and the
//!     lists that it has last heard from those. The lists from the asker's listed voters, and its
//!     own, are *in force*. A *quorum* is a majority of every list in force.
//! 13. A node starts its voter only once it has reached a majority of its own list. So a list that
//!     has never worked comes into force nowhere else, and its node counts as one that is down.
//! 14. The list of a silent voter stays in force, unless the voter was evicted and too few nodes of
//!     that list are left for a majority. A leave is not enough: a leaver still renews leases.

mod acquisition;
mod holder;
mod outbox;
mod quorum;
mod record;
mod slot;
#[cfg(test)]
mod tests;
mod voter;

use std::time::Duration;

use chinwag::{NodeId, message};

pub use self::holder::{Holder, Takeover};
pub use self::quorum::{Quorum, VoterList};
pub use self::voter::Voter;
#[cfg(any(test, feature = "fuzzing"))]
pub use self::voter::VoterError;

/// The time for which a lease lasts without a renewal (`T`). The other lease timeouts are derived
/// from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(pub Duration);

impl Term {
    /// Returns the window `W`, an eighth of the term: the time limit of an attempt to acquire a
    /// slot, and the interval between renewals.
    pub fn window(self) -> Duration {
        self.0 / 8
    }

    /// Returns how long the application has to give up an ending lease before it is released by
    /// force. This is longer than the time in which a restarted voter grants no new lease.
    pub fn ending_max(self) -> Duration {
        (self.0 * 5 / 4).max(Duration::from_secs(5))
    }
}

/// Returns `time` minus 2 %, as a holder counts it. With [`stretched`], a grant expires at the
/// holder before it does at the voter, even if one clock is 10 % slow and the other 10 % fast.
fn shortened(time: Duration) -> Duration {
    time - time / 50
}

/// Returns `time` plus 20 %, as a voter counts it.
fn stretched(time: Duration) -> Duration {
    time + time / 5
}

/// The identity of one attempt to acquire a slot, and of the lease that results if it succeeds.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId {
    /// The number of the slot.
    pub slot: u32,
    /// A random number that distinguishes this attempt from all others.
    pub id: u64,
    /// The fencing token, which is higher than that of every earlier lease of the slot.
    pub token: u64,
}

/// One message from a holder to a voter.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The [`Answer::run`] that the sender has last heard from this voter.
    pub run: Option<u64>,
    /// Whether the sender has been in contact with a quorum for a whole term (rule 10).
    pub is_stable: bool,
    /// The decisions that the voter is asked for. Without any, the message only asks for the
    /// voter's state.
    pub asks: Vec<(Ask, LeaseId)>,
}

/// A holder's request to a voter about one attempt or lease. A message sorts its requests in the
/// order of these variants, so that slots are freed before they are requested.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ask {
    /// Cancels an attempt that has failed, so that the voter forgets it.
    Undo,
    /// Frees the slot of a lease that has ended.
    Release,
    /// Extends the voter's grant of a lease that is held.
    Renew,
    /// Extends the grant of a lease that is being handed over. This confirms nothing (rule 9).
    Reserve,
    /// Requests a new lease on a vacant slot.
    Attempt,
    /// Requests a new lease that directly follows another one, in a hand-over.
    Inherit {
        /// The id of the previous lease.
        id: u64,
        /// The fencing token of the previous lease.
        token: u64,
    },
}

/// A voter's answer to an [`Ask`].
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request is granted.
    Granted,
    /// The renewal is granted, but the voter has also granted a higher fencing token for the slot.
    Outranked,
    /// A later lease than the one to renew or inherit has begun, or the one to renew was released.
    Superseded,
    /// The request is refused, but may be granted later.
    Refused,
    /// The attempt is refused, because this node has an unexpired grant.
    HeldBy(NodeId),
    /// The attempt's fencing token is too low or too far ahead. The value is a token to retry with.
    Token(u64),
}

/// Whether a voter grants new leases.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterState {
    /// The voter waits until the grants of its previous run have expired (rule 5).
    Starting,
    /// The voter grants new leases.
    Ready,
    /// The voter's wall clock was set back to about its start or before, or is over a term behind
    /// the token of a lease. This voter and the others may accept no common token (rule 6).
    ClockSetBack,
}

/// A voter's reply to a [`Request`].
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// A number that changes whenever the voter forgets grants. It is `None` while an attempt that
    /// the voter has forgotten could still succeed.
    pub run: Option<u64>,
    /// Whether the voter grants new leases.
    pub state: VoterState,
    /// The voter's own list of voters, and then the other lists that it has heard from those.
    pub lists: Vec<VoterList>,
    /// One verdict for each request, in the order of the requests.
    pub verdicts: Vec<Verdict>,
}

/// A change in a node's leases, which its [`Holder`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A lease has begun on a vacant slot.
    Won(LeaseId),
    /// A lease has begun by a hand-over. It replaces the lease passed to [`Holder::inherit`].
    Inherited(LeaseId),
    /// This node has stopped trying to take over this slot from its previous holder.
    NotInherited(u32),
    /// This slot cannot be taken over, because a later lease than the offered one has begun.
    Superseded(u32),
    /// The lease should be released or handed over soon. At most one of `Lapsed` and `Overdue`
    /// follows.
    Ending(LeaseId),
    /// The lease has expired, because a quorum did not renew it in time.
    Lapsed(LeaseId),
    /// The lease has been ending for [`Term::ending_max`], so the holder has released it.
    Overdue(LeaseId),
}
