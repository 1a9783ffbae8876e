//! [`SenderQueue`]: the queue of senders that wait for capacity in a channel (`docs/protocol.md`
//! §5.6.1).
//!
//! A waiting sender keeps its message, so a cancelled wait has sent nothing. Senders are *called*
//! in order: capacity is reserved for them until they submit their message. Called senders may
//! submit in any order, except within a [`Group`].

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::message::Load;
use crate::time::Instant;

/// How long capacity stays reserved for a woken sender. There is a limit because its future may
/// never be polled again.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// The id of a set of senders whose messages are accepted in the order of their arrival, such as
/// the sends of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group(pub u64);

/// A sender's place in the queue of senders that wait for capacity in a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket(u64);

impl Ticket {
    /// Returns the value that [`Channel::called`](super::Channel::called) must reach before the
    /// sender has to check its [`Standing`]. The value is unique within the channel.
    pub const fn due_at(self) -> u64 {
        self.0 + 1
    }
}

/// The state of a [`Ticket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// There is no capacity for the sender yet.
    Waiting,
    /// Capacity is reserved for the sender, and it is the first of its group. It may submit its
    /// message.
    First,
    /// Capacity is reserved for the sender, but an earlier sender of its group has not submitted
    /// its message yet.
    Behind,
    /// The ticket is no longer valid: it was not used in time, or all waiting senders were
    /// dismissed.
    Void,
}

#[derive(Debug)]
struct Waiter {
    load: Load,
    /// The total size of the messages ever queued without waiting, when this sender began to wait.
    /// Later such messages do not count against it.
    mark: Load,
    called_at: Instant,
    group: Group,
    /// Whether the sender has asked to be woken, through `promoted`, when it may proceed.
    is_parked: bool,
}

#[derive(Debug, Default)]
pub(super) struct SenderQueue {
    waiters: BTreeMap<u64, Waiter>,
    by_group: BTreeSet<(Group, u64)>,
    /// Tickets of waiting senders that the driver must wake, so that they check again whether they
    /// may send.
    pub(super) promoted: Vec<Ticket>,
    /// Whether no connection takes new messages, so that senders cannot use their reserved
    /// capacity.
    is_suspended: bool,
    next: u64,
    /// The ticket number below which senders have been *called*: capacity was reserved for them.
    called: u64,
    /// The capacity reserved for called senders that have not submitted their message yet.
    held: Load,
    /// The number of waiters for which no capacity is reserved yet.
    uncalled: usize,
    /// Bytes of the messages of all waiters.
    len: u64,
}

impl SenderQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    pub(super) const fn has_uncalled(&self) -> bool {
        self.uncalled > 0
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    pub(super) const fn called(&self) -> u64 {
        self.called
    }

    /// Returns the capacity reserved for other senders, if a new sender of `group` may skip the
    /// queue. Returns `None` if any sender still waits for capacity, or one of `group` is in the
    /// queue.
    #[inline]
    pub(super) fn held_if_passable(&self, group: Group) -> Option<Load> {
        let may_pass = self.is_empty() || !self.has_uncalled() && self.first_of(group).is_none();
        may_pass.then_some(self.held)
    }

    fn first_of(&self, group: Group) -> Option<u64> {
        let &(found, ticket) = self.by_group.range((group, 0)..).next()?;
        (found == group).then_some(ticket)
    }

    /// Returns whether an earlier sender of the same group (senders whose messages keep their
    /// order) is still in the queue. Returns `false` if `ticket` is not in it.
    pub(super) fn is_behind(&self, ticket: Ticket) -> bool {
        self.waiters.get(&ticket.0).is_some_and(|it| self.first_of(it.group) != Some(ticket.0))
    }

    pub(super) fn park(&mut self, ticket: Ticket) {
        self.waiters.entry(ticket.0).and_modify(|waiter| waiter.is_parked = true);
    }

    /// Records whether the channel lacks a usable connection. Capacity reserved for senders does
    /// not expire meanwhile. On resuming, restarts the expiry timers and marks those senders to be
    /// woken, if they asked for it.
    #[inline]
    pub(super) fn set_suspended(&mut self, now: Instant, is_suspended: bool) {
        if core::mem::replace(&mut self.is_suspended, is_suspended) && !is_suspended {
            for (&ticket, waiter) in self.waiters.range_mut(..self.called) {
                waiter.called_at = now;
                self.promoted
                    .extend(core::mem::take(&mut waiter.is_parked).then_some(Ticket(ticket)));
            }
        }
    }

    pub(super) fn join(&mut self, group: Group, load: Load, mark: Load) -> Ticket {
        let waiter = Waiter { load, mark, called_at: Instant::FAR_FUTURE, group, is_parked: false };
        self.waiters.insert(self.next, waiter);
        self.by_group.insert((group, self.next));
        self.len += load.held_len();
        self.uncalled += 1;
        self.next += 1;
        Ticket(self.next - 1)
    }

    pub(super) fn leave(&mut self, ticket: Ticket) {
        let Some(waiter) = self.waiters.remove(&ticket.0) else { return };
        self.len -= waiter.load.held_len();
        if ticket.0 < self.called {
            self.held -= waiter.load;
        } else {
            self.uncalled -= 1;
        }
        self.by_group.remove(&(waiter.group, ticket.0));
        self.promoted.extend(waiter.is_parked.then_some(ticket));
        if let Some(first) = self.first_of(waiter.group)
            && self.waiters.get_mut(&first).is_some_and(|it| core::mem::take(&mut it.is_parked))
        {
            self.promoted.push(Ticket(first));
        }
    }

    pub(super) fn standing(&self, ticket: Ticket) -> Standing {
        if !self.waiters.contains_key(&ticket.0) {
            Standing::Void
        } else if ticket.0 >= self.called {
            Standing::Waiting
        } else if self.is_behind(ticket) {
            Standing::Behind
        } else {
            Standing::First
        }
    }

    /// Reserves capacity for waiting senders, in order, until `fits` returns `false`. `fits` gets
    /// the capacity already reserved, the size of the sender's message, and the sender's `mark`.
    pub(super) fn call(&mut self, now: Instant, mut fits: impl FnMut(Load, Load, Load) -> bool) {
        for (&ticket, waiter) in self.waiters.range_mut(self.called..) {
            if !fits(self.held, waiter.load, waiter.mark) {
                break;
            }
            waiter.called_at = now;
            self.held += waiter.load;
            self.called = ticket + 1;
            self.uncalled -= 1;
        }
    }

    /// Returns the time at which the oldest capacity reserved for a sender expires unused. Returns
    /// `None` if there is none, or while the channel has no usable connection.
    pub(super) fn lapses_at(&self) -> Option<Instant> {
        let (_, first) = self.waiters.range(..self.called).next()?;
        (!self.is_suspended).then(|| first.called_at + HOLD_MAX)
    }

    /// Removes the senders that have not used the capacity reserved for them in time. Returns
    /// whether there were any.
    pub(super) fn lapse(&mut self, now: Instant) -> bool {
        let count = self.waiters.len();
        while self.lapses_at().is_some_and(|at| at <= now)
            && let Some((&first, _)) = self.waiters.first_key_value()
        {
            self.leave(Ticket(first));
        }
        self.waiters.len() < count
    }

    /// Removes all waiting senders, which invalidates their tickets. Lists those that asked to be
    /// woken in `promoted`.
    pub(super) fn dismiss(&mut self) {
        let mut promoted = core::mem::take(&mut self.promoted);
        let parked = self.waiters.iter().filter(|(_, waiter)| waiter.is_parked);
        promoted.extend(parked.map(|(&ticket, _)| Ticket(ticket)));
        *self = Self { next: self.next, called: self.next, promoted, ..Self::default() };
    }
}
