//! [`SenderQueue`]: the queue of senders that wait for capacity in a channel (`docs/protocol.md`
//! §5.6.1).
//!
//! A waiting sender keeps its message, so a cancelled wait has sent nothing. Senders are *called*
//! in order: capacity is reserved for them until they submit their message. Called senders may
//! submit in any order, except within a [`Group`].

use alloc::vec::Vec;
use core::mem::{replace, take};
use core::time::Duration;

use hashbrown::HashMap;

use super::message::Load;
use crate::hash::Hasher;
use crate::time::Instant;

/// How long capacity stays reserved for a woken sender. There is a limit because its future may
/// never be polled again.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// The capacity, in senders, above which an empty queue frees its memory.
const RESTING_CAPACITY: usize = 256;

/// The id of a set of senders whose messages are accepted in the order of their arrival, such as
/// the sends of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group(pub u64);

/// A sender's place in the queue of senders that wait for capacity in a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SenderPlace(u64);

impl SenderPlace {
    /// Returns the value that [`Channel::called`](super::Channel::called) must reach before the
    /// sender has to check its [`Standing`]. The value is unique within the channel.
    pub const fn number(self) -> u64 {
        self.0 + 1
    }
}

/// The state of a [`SenderPlace`].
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
    /// The place is no longer valid: it was not used in time, or all waiting senders were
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
    /// The place numbers of this sender's neighbours among the waiters of its group.
    earlier: Option<u64>,
    later: Option<u64>,
    /// Whether the sender has asked to be woken, through `promoted`, when it may proceed.
    is_parked: bool,
}

/// The waiting senders. Place numbers are consecutive, so the queue is walked by counting, and
/// the numbers of senders that have left are skipped.
#[derive(Debug, Default)]
pub(super) struct SenderQueue {
    /// The waiters, by place number.
    waiters: HashMap<u64, Waiter, Hasher>,
    /// The place number of the last waiter of each group that has any, by the group's id.
    last_of_group: HashMap<u64, u64, Hasher>,
    /// Places of waiting senders that the driver must wake, so that they check again whether they
    /// may send.
    pub(super) promoted: Vec<SenderPlace>,
    /// Whether no connection takes new messages, so that senders cannot use their reserved
    /// capacity.
    is_suspended: bool,
    /// The place number of the oldest waiter, or `next` if there is none.
    oldest: u64,
    /// The place number for the next sender that joins.
    next: u64,
    /// The place number below which senders have been *called*: capacity was reserved for them.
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
        if self.is_empty() {
            return Some(self.held);
        }
        let would_overtake = self.has_uncalled() || self.last_of_group.contains_key(&group.0);
        if would_overtake { None } else { Some(self.held) }
    }

    /// Returns whether an earlier sender of the same group (senders whose messages keep their
    /// order) is still in the queue. Returns `false` if `place` is not in it.
    pub(super) fn is_behind(&self, place: SenderPlace) -> bool {
        self.waiters.get(&place.0).is_some_and(|waiter| waiter.earlier.is_some())
    }

    pub(super) fn park(&mut self, place: SenderPlace) {
        if let Some(waiter) = self.waiters.get_mut(&place.0) {
            waiter.is_parked = true;
        }
    }

    /// Records whether the channel lacks a usable connection. Capacity reserved for senders does
    /// not expire meanwhile. On resuming, restarts the expiry timers and marks those senders to be
    /// woken, if they asked for it.
    #[inline]
    pub(super) fn set_suspended(&mut self, now: Instant, is_suspended: bool) {
        let was_suspended = replace(&mut self.is_suspended, is_suspended);
        if was_suspended && !is_suspended {
            for place in self.oldest..self.called {
                let Some(waiter) = self.waiters.get_mut(&place) else { continue };
                waiter.called_at = now;
                self.promoted.extend(take(&mut waiter.is_parked).then_some(SenderPlace(place)));
            }
        }
    }

    pub(super) fn join(&mut self, group: Group, load: Load, mark: Load) -> SenderPlace {
        let place = self.next;
        let earlier = self.last_of_group.insert(group.0, place);
        if let Some(earlier) = earlier {
            self.neighbour(earlier).later = Some(place);
        }
        let called_at = Instant::FAR_FUTURE;
        let waiter =
            Waiter { load, mark, called_at, group, earlier, later: None, is_parked: false };
        self.waiters.insert(place, waiter);
        self.len += load.held_len();
        self.uncalled += 1;
        self.next += 1;
        SenderPlace(place)
    }

    pub(super) fn leave(&mut self, place: SenderPlace) {
        let Some(waiter) = self.waiters.remove(&place.0) else { return };
        self.len -= waiter.load.held_len();
        if place.0 < self.called {
            self.held -= waiter.load;
        } else {
            self.uncalled -= 1;
        }

        // A parked sender that is removed must be woken, to learn that its place is void.
        self.promoted.extend(waiter.is_parked.then_some(place));
        self.unlink(&waiter);

        while self.oldest < self.next && !self.waiters.contains_key(&self.oldest) {
            self.oldest += 1;
        }
        if self.is_empty() && self.waiters.capacity() > RESTING_CAPACITY {
            self.waiters.shrink_to_fit();
            self.last_of_group.shrink_to_fit();
        }
    }

    /// Takes a waiter that has left out of its group's list. If that makes the next waiter the
    /// first of the group, marks it to be woken, if it asked for it.
    fn unlink(&mut self, &Waiter { group, earlier, later, .. }: &Waiter) {
        if let Some(earlier) = earlier {
            self.neighbour(earlier).later = later;
        }
        match (earlier, later) {
            (None, None) => _ = self.last_of_group.remove(&group.0),
            (Some(earlier), None) => _ = self.last_of_group.insert(group.0, earlier),
            (_, Some(later)) => {
                let waiter = self.neighbour(later);
                waiter.earlier = earlier;
                if earlier.is_none() && take(&mut waiter.is_parked) {
                    self.promoted.push(SenderPlace(later));
                }
            }
        }
    }

    fn neighbour(&mut self, place: u64) -> &mut Waiter {
        self.waiters.get_mut(&place).expect("a group's list links only waiters")
    }

    pub(super) fn standing(&self, place: SenderPlace) -> Standing {
        match self.waiters.get(&place.0) {
            None => Standing::Void,
            Some(_) if place.0 >= self.called => Standing::Waiting,
            Some(Waiter { earlier: Some(_), .. }) => Standing::Behind,
            Some(_) => Standing::First,
        }
    }

    /// Reserves capacity for waiting senders, in order, until `fits` returns `false`. `fits` gets
    /// the capacity already reserved, the size of the sender's message, and the sender's `mark`.
    pub(super) fn call(&mut self, now: Instant, mut fits: impl FnMut(Load, Load, Load) -> bool) {
        while self.has_uncalled() {
            if let Some(waiter) = self.waiters.get_mut(&self.called) {
                if !fits(self.held, waiter.load, waiter.mark) {
                    return;
                }
                waiter.called_at = now;
                self.held += waiter.load;
                self.uncalled -= 1;
            }
            self.called += 1;
        }
    }

    /// Returns the time at which the oldest capacity reserved for a sender expires unused. Returns
    /// `None` if there is none, or while the channel has no usable connection.
    pub(super) fn lapses_at(&self) -> Option<Instant> {
        let oldest = self.waiters.get(&self.oldest)?;
        (self.oldest < self.called && !self.is_suspended).then(|| oldest.called_at + HOLD_MAX)
    }

    /// Removes the senders that have not used the capacity reserved for them in time. Returns
    /// whether there were any.
    pub(super) fn lapse(&mut self, now: Instant) -> bool {
        let count = self.waiters.len();
        while self.lapses_at().is_some_and(|at| at <= now) {
            self.leave(SenderPlace(self.oldest));
        }
        self.waiters.len() < count
    }

    /// Removes all waiting senders, which invalidates their places. Lists those that asked to be
    /// woken in `promoted`.
    pub(super) fn dismiss(&mut self) {
        let mut promoted = take(&mut self.promoted);
        let is_parked =
            |place: &u64| self.waiters.get(place).is_some_and(|waiter| waiter.is_parked);
        promoted.extend((self.oldest..self.next).filter(is_parked).map(SenderPlace));
        let next = self.next;
        *self = Self { oldest: next, next, called: next, promoted, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    /// §5.6.1. The model is a list of (place, group, is called) in the order of arrival.
    #[test]
    fn senders_that_leave_in_any_order_keep_the_others_in_line() {
        let mut queue = SenderQueue::default();
        let mut rng = Rng::new(1);
        let mut model: Vec<(SenderPlace, Group, bool)> = Vec::new();
        let none = Load::default();
        for _ in 0..3000 {
            match rng.below(5) {
                0 | 1 if model.len() < 12 => {
                    let group = Group(rng.below_u64(3));
                    model.push((queue.join(group, none, none), group, false));
                }
                2 | 3 if !model.is_empty() => {
                    let at = usize::try_from(rng.below_u64(model.len() as u64)).expect("an index");
                    let (place, ..) = model.remove(at);
                    queue.leave(place);
                    assert_eq!(queue.standing(place), Standing::Void);
                }
                _ => {
                    let mut has_room = true;
                    queue.call(Instant::ZERO, |_, _, _| take(&mut has_room));
                    model.iter_mut().filter(|it| !it.2).take(1).for_each(|it| it.2 = true);
                }
            }
            for (at, &(place, group, is_called)) in model.iter().enumerate() {
                let expected = match (is_called, model[..at].iter().any(|it| it.1 == group)) {
                    (false, _) => Standing::Waiting,
                    (true, true) => Standing::Behind,
                    (true, false) => Standing::First,
                };
                assert_eq!(queue.standing(place), expected);
            }
            let may_pass = model.iter().all(|&(_, group, is_called)| is_called && group.0 != 0);
            assert_eq!(queue.held_if_passable(Group(0)).is_some(), may_pass);
            assert_eq!(queue.lapses_at().is_some(), model.first().is_some_and(|it| it.2));
        }
    }
}
