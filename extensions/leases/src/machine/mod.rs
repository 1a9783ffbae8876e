//! The rules of leases, as two state machines without I/O: [`Voter`] and [`Holder`].
//!
//! The scheme follows PaxosLease (Trencseni, Gazso and Reinhardt, arXiv 1209.4187). `T` is the
//! term and `W` the window, `T`/8. The code cites these rules by number.
//!
//! 1. An attempt has a random id and a token. It becomes a lease if a majority's grants are read
//!    within `W` of its start. Otherwise it is undone, and the next follows a random pause.
//! 2. A voter grants a slot to an id for `T`, unless another id has an unexpired grant.
//! 3. The holder counts each grant from before it asked, and renews every `W`. A lease is held
//!    while a majority's grants last. Once it has lapsed, no answer revives it.
//! 4. A release names its id, and comes after the lease is no longer held.
//! 5. A voter that has just started grants renewals after `W`, and attempts after `T`. By then
//!    every window, and every grant, that it has forgotten is over.
//! 6. An attempt's token must exceed the slot's highest, and the voter's wall clock at its start
//!    plus `T`. It may be at most `T`/2 ahead of the latest wall time that the voter has seen. So
//!    a restarted voter accepts only tokens above those that it has forgotten.
//! 7. A lease is ending when another node is first owner, when under `T`/4 remains, or when a
//!    majority knows a higher token.
//! 8. To hand over, a holder stops holding and goes on renewing. The heir's attempt is granted only
//!    in place of that grant, so no other lease can come between the two.
//! 9. A node is stalled if no majority has answered within `W` for `T`/2, and all of its leases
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

/// The length of a grant, and the times that follow from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term(pub Duration);

impl Term {
    /// Returns `W`: the time that an attempt may take, and the time between renewals.
    pub fn window(self) -> Duration {
        self.0 / 8
    }

    /// Returns how long an ending lease waits for its user. It covers a voter's wait after a start.
    pub fn ending_max(self) -> Duration {
        (self.0 * 5 / 4).max(Duration::from_secs(5))
    }
}

/// Shortens a voter's time for an asker, whose clock may be 1 % slow while the voter's is 1 % fast.
fn shortened(time: Duration) -> Duration {
    time - time / 50
}

/// Returns how many of `voters` are a majority.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The identity of an attempt, and of the lease that it becomes.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    /// The number of the slot.
    pub slot: u32,
    /// A random number.
    pub id: u64,
    /// The fencing token.
    pub token: u64,
}

/// A request for one ticket. A message lists them in this order, so that slots are freed first.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ask {
    /// The attempt has failed.
    Undo,
    /// The lease is over.
    Release,
    /// The lease goes on.
    Renew,
    /// An attempt at a vacant slot.
    Attempt,
    /// An attempt in place of the lease with this id.
    Inherit(u64),
}

/// A voter's answer to an [`Ask`].
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request is granted.
    Granted,
    /// The renewal is granted, but the voter has granted a higher token too.
    Outranked,
    /// The renewal is refused, because the lease was released or a later one has begun.
    Superseded,
    /// The slot is granted to another id, or the voter has just started.
    Refused,
    /// The token is refused, and this one would pass.
    Token(u64),
}

/// A voter's answer to a list of asks.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether the voter grants attempts.
    pub is_ready: bool,
    /// One verdict for each ask.
    pub verdicts: Vec<Verdict>,
}

/// An output of a [`Holder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A lease has begun on a vacant slot.
    Won(Ticket),
    /// A lease has begun in place of the one that [`Holder::inherit`] named.
    Inherited(Ticket),
    /// The holder has given up inheriting this slot.
    NotInherited(u32),
    /// The lease should be released or handed over soon. At most one of the next two follows.
    Ending(Ticket),
    /// The lease was not renewed in time.
    Lapsed(Ticket),
    /// The lease has been ending for [`Term::ending_max`], so the holder has released it.
    Overdue(Ticket),
}
