//! The rules of leases, as two state machines without I/O: [`Voter`] and [`Holder`].
//!
//! The scheme follows PaxosLease (Trencseni, Gazso and Reinhardt, arXiv 1209.4187). `T` is the term
//! (the length of a grant) and `W` the window, `T`/8. A slot's *first owner* is the competing node
//! that ranks highest for the slot. The code cites these rules by number.
//!
//! 1. An attempt to acquire a slot has a random id and a fencing token. It becomes a lease if a
//!    majority's grants are read within `W` of its start. Otherwise it is undone, and the next
//!    attempt follows after a random pause.
//! 2. A voter grants a slot to an id for `T`, unless another id has an unexpired grant.
//! 3. The holder measures each grant from before it sent the request, and renews every `W`. A lease
//!    is held while a majority's grants last. Once it has lapsed (expired), no answer revives it.
//! 4. A release names the lease's id, and is sent only after the lease is no longer held.
//! 5. A voter that has just started grants renewals after `W`, and attempts after `T`. By then
//!    every window and every grant from before its restart has ended.
//! 6. An attempt's token must exceed the slot's highest token, and the voter's wall clock at its
//!    start plus `T`. It may be at most `T`/2 ahead of the latest wall time that the voter has
//!    seen. So a restarted voter accepts only tokens above those that it granted before.
//! 7. A lease is *ending* (it should be given up soon) when another node is first owner, when less
//!    than `T`/4 remains, or when a majority knows a higher token.
//! 8. To hand over, a holder stops holding but keeps renewing. The attempt of the *heir* (the next
//!    holder) is granted only in place of that grant, so no other lease can come between the two.
//! 9. A node is *stalled* if, for `T`/2, no majority has answered within `W`, and all of its leases
//!    are ending. It then leaves its slots to the next owners, until a majority answers again.

mod holder;
mod line;
mod slot;
mod tenure;
#[cfg(test)]
mod tests;
mod voter;

use std::time::Duration;

use chinwag::message;

pub use self::holder::Holder;
pub use self::voter::Voter;
#[cfg(any(test, feature = "fuzzing"))]
pub use self::voter::VoterError;

/// The time for which a voter's grant lasts (`T`). The other lease timeouts are derived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(pub Duration);

impl Term {
    /// Returns the window `W`, an eighth of the term: the time limit of an attempt to acquire a
    /// slot, and the interval between renewals.
    pub fn window(self) -> Duration {
        self.0 / 8
    }

    /// Returns how long the application has to give up an ending lease before it is released by
    /// force. This is longer than the one term in which a restarted voter grants no new lease.
    pub fn ending_max(self) -> Duration {
        (self.0 * 5 / 4).max(Duration::from_secs(5))
    }
}

/// Returns `time` minus 2 %, so that a grant expires at the holder before it does at the voter,
/// even if the holder's clock is 1 % slow and the voter's is 1 % fast.
fn shortened(time: Duration) -> Duration {
    time - time / 50
}

/// Returns the smallest number of voters that is more than half of `voters`.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The identity of one attempt to acquire a slot, and of the lease that results if it succeeds.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    /// The number of the slot.
    pub slot: u32,
    /// A random number that distinguishes this attempt from all others.
    pub id: u64,
    /// The fencing token, which is higher than that of every earlier lease of the slot.
    pub token: u64,
}

/// A holder's request to a voter about one attempt or lease. A message sorts its requests in the
/// order of these variants, so that slots are freed before they are requested.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ask {
    /// Cancels an attempt that has failed, so that the voter restores the slot's earlier state.
    Undo,
    /// Frees the slot of a lease that has ended.
    Release,
    /// Extends the voter's grant of a lease to one term from now.
    Renew,
    /// Requests a new lease on a vacant slot.
    Attempt,
    /// Requests a new lease that replaces the lease with this id, in a hand-over.
    Inherit(u64),
}

/// A voter's answer to an [`Ask`].
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request is granted.
    Granted,
    /// The renewal is granted, but the voter has also granted a higher fencing token for the slot.
    Outranked,
    /// The renewal is refused, because the lease was released or a later one has begun.
    Superseded,
    /// The slot is granted to another attempt or lease, the lease to replace no longer has the
    /// grant, the slot does not exist, or the voter has started too recently.
    Refused,
    /// The attempt's fencing token is too low or too far ahead. The value is a token to retry with.
    Token(u64),
}

/// A voter's reply to one message of requests from a holder.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether the voter has run for a full term (the length of a grant), and so grants new leases.
    pub is_ready: bool,
    /// One verdict for each request, in the order of the requests.
    pub verdicts: Vec<Verdict>,
}

/// A change in a node's leases, which its [`Holder`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A lease has begun on a vacant slot.
    Won(Ticket),
    /// A lease has begun by a hand-over. It replaces the lease passed to [`Holder::inherit`].
    Inherited(Ticket),
    /// This node has stopped trying to take over this slot from its previous holder.
    NotInherited(u32),
    /// The lease should be released or handed over soon. At most one of `Lapsed` and `Overdue`
    /// follows.
    Ending(Ticket),
    /// The lease has expired, because a majority of the voters did not renew it in time.
    Lapsed(Ticket),
    /// The lease has been ending for [`Term::ending_max`], so the holder has released it.
    Overdue(Ticket),
}
