//! [`Line`]: the senders that wait for room in a channel (`docs/protocol.md` §5.6.1).
//!
//! A waiting sender keeps its message, so a wait that ends has sent nothing. Senders are called in
//! order, and the room of one that is called is held for it until it comes.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::message::Load;
use crate::time::Instant;

/// How long room is held for a sender that was called. Its future may never be polled again.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// The place of a sender in the line of its channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket(u64);

impl Ticket {
    /// Returns the value of [`Channel::called`](super::Channel::called) from which on the sender
    /// has to look at its [`Standing`].
    pub const fn due_at(self) -> u64 {
        self.0 + 1
    }
}

/// The state of a [`Ticket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// There is no room for the sender yet.
    Waiting,
    /// Room is held for the sender, and for none before it.
    First,
    /// Room is held for the sender, and also for an earlier one that has not come yet.
    Behind,
    /// The ticket is void: it was not used in time, or the line was dismissed.
    Void,
}

#[derive(Debug)]
struct Waiter {
    load: Load,
    /// The channel's mark when the sender came.
    mark: Load,
    called_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Line {
    waiters: BTreeMap<u64, Waiter>,
    next: u64,
    /// Tickets below this have been called.
    called: u64,
    /// The room that is held for them.
    held: Load,
    /// Bytes of the messages of all waiters.
    len: u64,
}

impl Line {
    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    pub(super) const fn called(&self) -> u64 {
        self.called
    }

    pub(super) fn join(&mut self, load: Load, mark: Load) -> Ticket {
        self.waiters.insert(self.next, Waiter { load, mark, called_at: Instant::FAR_FUTURE });
        self.len += load.held_len();
        self.next += 1;
        Ticket(self.next - 1)
    }

    pub(super) fn leave(&mut self, ticket: Ticket) {
        let Some(waiter) = self.waiters.remove(&ticket.0) else { return };
        self.len -= waiter.load.held_len();
        if ticket.0 < self.called {
            self.held -= waiter.load;
        }
    }

    pub(super) fn standing(&self, ticket: Ticket) -> Standing {
        if !self.waiters.contains_key(&ticket.0) {
            Standing::Void
        } else if ticket.0 >= self.called {
            Standing::Waiting
        } else if self.waiters.range(..ticket.0).next().is_none() {
            Standing::First
        } else {
            Standing::Behind
        }
    }

    /// Calls senders in order while they fit. `fits` gets the room that is held already, the load
    /// of the sender's message, and the sender's mark.
    pub(super) fn call(&mut self, now: Instant, mut fits: impl FnMut(Load, Load, Load) -> bool) {
        for (&ticket, waiter) in self.waiters.range_mut(self.called..) {
            if !fits(self.held, waiter.load, waiter.mark) {
                break;
            }
            waiter.called_at = now;
            self.held += waiter.load;
            self.called = ticket + 1;
        }
    }

    /// When the room of the first sender is held no longer.
    pub(super) fn lapses_at(&self) -> Option<Instant> {
        let (_, first) = self.waiters.range(..self.called).next()?;
        Some(first.called_at + HOLD_MAX)
    }

    /// Voids the tickets of called senders that have not come. Returns whether there were any.
    pub(super) fn lapse(&mut self, now: Instant) -> bool {
        let count = self.waiters.len();
        while self.lapses_at().is_some_and(|at| at <= now)
            && let Some((&first, _)) = self.waiters.first_key_value()
        {
            self.leave(Ticket(first));
        }
        self.waiters.len() < count
    }

    /// Voids all tickets.
    pub(super) fn dismiss(&mut self) {
        *self = Self { next: self.next, called: self.next, ..Self::default() };
    }
}
