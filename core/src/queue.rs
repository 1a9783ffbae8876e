//! [`Queue`]: the order in which the waiting writes of Raft and of the store begin.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::time::Instant;

/// The number of vacancies that must be at the front before one is used. A caller or two that give
/// up are no overload, and change no order.
const VACANCIES_MIN: usize = 3;

/// A request's place in the order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    number: u64,
    /// The time of the arrival.
    pub since: Instant,
    /// The size of the request, in any unit. It needs vacancies of this size to go first.
    pub size: usize,
}

/// The order in which waiting requests begin, also under overload.
///
/// Give each request a [`ticket`](Self::ticket), and [`push`](Self::push) it if it must wait. When
/// there is room, ask for the [next](Self::poll_next) one, and let it [`begin`](Self::begin).
/// [`remove`](Self::remove) it when it has ended. A request may name *keys*, such as the hashes of
/// the rows that it writes. Requests with a common key keep their order.
///
/// Requests begin in the order of their arrival. But if 30 arrive each second and 20 finish, the
/// oldest is soon always one whose caller is about to give up. All capacity would go to results for
/// which no caller waits.
///
/// So a caller that gives up leaves a *vacancy* in its place. When the turn of a vacancy comes, the
/// newest request takes it, and leaves its own place vacant. Under lasting overload nearly all
/// places at the front are vacant, so the newest requests go first. Yet no request ever has more
/// places ahead of it than at its arrival. A forecast of who will give up could not promise that.
#[derive(Debug, Default)]
pub struct Queue {
    arrivals: u64,
    /// The waiting requests, each with the number of its keys that an earlier request holds.
    waiting: BTreeMap<Ticket, usize>,
    /// The waiting requests for which that number is zero.
    unblocked: BTreeSet<Ticket>,
    /// The keys that each request holds, from [`Queue::push`] until [`Queue::remove`].
    keys: BTreeMap<Ticket, Vec<u64>>,
    /// The same, by key.
    holders: BTreeSet<(u64, Ticket)>,
    /// The vacancies, each with its unused size.
    vacancies: BTreeMap<Ticket, usize>,
    /// The recent losses that no later one has exceeded, oldest and longest first.
    losses: VecDeque<Loss>,
}

/// A caller that has given up.
#[derive(Clone, Copy, Debug)]
struct Loss {
    waited: Duration,
    forgotten_at: Instant,
}

impl Queue {
    /// Returns the ticket of a request that arrives now. One that begins at once needs no `push`.
    pub const fn ticket(&mut self, size: usize, now: Instant) -> Ticket {
        self.arrivals += 1;
        Ticket { number: self.arrivals, since: now, size }
    }

    /// Lets the latest request wait. It begins only after all earlier ones with one of its `keys`
    /// are removed.
    pub fn push(&mut self, ticket: Ticket, mut keys: Vec<u64>) {
        keys.sort_unstable();
        keys.dedup();
        let held = keys.iter().filter(|key| self.first_holder(**key).is_some()).count();
        self.waiting.insert(ticket, held);
        if held == 0 {
            self.unblocked.insert(ticket);
        }
        if !keys.is_empty() {
            self.holders.extend(keys.iter().map(|key| (*key, ticket)));
            self.keys.insert(ticket, keys);
        }
    }

    /// Returns the request whose turn is next, unless it must wait for a key.
    pub fn poll_next(&mut self, now: Instant) -> Option<Ticket> {
        self.expire(now);
        let oldest = self.oldest()?;
        let newest = *self.unblocked.last()?;

        // The newest request goes first if the vacancies ahead of the oldest have room for it.
        let mut vacant = 0;
        for (count, (_, size)) in (1..).zip(self.vacancies.range(..oldest)) {
            vacant += size;
            if count >= VACANCIES_MIN && vacant >= newest.size {
                return Some(newest);
            }
        }
        self.unblocked.get(&oldest).copied()
    }

    /// Ends the wait of the request that [`Queue::poll_next`] has returned. It keeps its keys.
    pub fn begin(&mut self, ticket: Ticket) {
        if self.oldest() != Some(ticket) {
            self.fill_vacancies(ticket.size);
            self.vacancies.insert(ticket, ticket.size);
        }
        self.waiting.remove(&ticket);
        self.unblocked.remove(&ticket);
    }

    /// Removes a request if it waits, and releases its keys.
    pub fn remove(&mut self, ticket: Ticket) {
        self.waiting.remove(&ticket);
        self.unblocked.remove(&ticket);
        for key in self.keys.remove(&ticket).unwrap_or_default() {
            self.holders.remove(&(key, ticket));
            if let Some(next) = self.first_holder(key)
                && next > ticket
                && let Some(held) = self.waiting.get_mut(&next)
            {
                *held -= 1;
                if *held == 0 {
                    self.unblocked.insert(next);
                }
            }
        }
    }

    /// Records that a caller has given up, before or after its request began.
    pub fn handle_loss(&mut self, ticket: Ticket, now: Instant) {
        self.expire(now);
        let waited = now.since(ticket.since);

        // Keep `losses` ordered by falling wait, so that `patience` finds the longest one first.
        while self.losses.back().is_some_and(|loss| loss.waited <= waited) {
            self.losses.pop_back();
        }
        // This loss adds nothing if a longer one is remembered for at least as long.
        let forgotten_at = now + waited;
        if self.losses.back().is_none_or(|loss| loss.forgotten_at < forgotten_at) {
            self.losses.push_back(Loss { waited, forgotten_at });
        }

        self.vacancies.insert(ticket, ticket.size);
    }

    /// Returns the request that has waited longest.
    pub fn oldest(&self) -> Option<Ticket> {
        self.waiting.keys().next().copied()
    }

    /// Returns whether no request waits or holds a key.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.keys.is_empty()
    }

    /// Returns the longest wait after which a caller has recently given up. Each such wait counts
    /// for as long again.
    pub fn patience(&self, now: Instant) -> Option<Duration> {
        self.losses.iter().find(|loss| now < loss.forgotten_at).map(|loss| loss.waited)
    }

    /// Removes the vacancies that are twice as old as the patience. The requests behind them have
    /// proved more patient, and so get their turn during an overload too.
    fn expire(&mut self, now: Instant) {
        while self.losses.front().is_some_and(|loss| loss.forgotten_at <= now) {
            self.losses.pop_front();
        }
        let age_max = 2 * self.patience(now).unwrap_or_default();
        while let Some(first) = self.vacancies.first_entry()
            && now.since(first.key().since) >= age_max
        {
            first.remove();
        }
    }

    /// Uses up `size` units of the vacancies, oldest first.
    fn fill_vacancies(&mut self, mut size: usize) {
        while let Some(mut first) = self.vacancies.first_entry() {
            if *first.get() > size {
                *first.get_mut() -= size;
                return;
            }
            size -= first.remove();
        }
    }

    /// Returns the earliest request that holds `key`.
    fn first_holder(&self, key: u64) -> Option<Ticket> {
        let least = Ticket { number: 0, since: Instant::ZERO, size: 0 };
        let &(found, ticket) = self.holders.range((key, least)..).next()?;
        (found == key).then_some(ticket)
    }
}
