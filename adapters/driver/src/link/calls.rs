//! [`Calls`]: the calls of one link that somebody waits for.

use std::collections::BTreeMap;
use std::mem::{replace, swap};
use std::task::Waker;

use chinwag_core::rpc::{CallId, Held};

use super::handle::Ended;

/// An entry for each call that somebody waits for. It outlives the machine's slot in both
/// directions: the waiter may not have looked yet when the slot goes to the next call; and the
/// machine may give the slot away while its word of how the call ended is still in its queue of
/// events.
#[derive(Default)]
pub(super) struct Calls {
    entries: Vec<Entry>,
    free: Vec<u32>,
    /// The entry of the latest call in each of the machine's slots.
    by_slot: Vec<u32>,
    /// Entries of calls whose end is in the machine's queue while another call has their slot.
    /// Those are few: each has an event.
    displaced: BTreeMap<CallId, u32>,
}

pub(super) enum Entry {
    Free,
    Waiting { call: CallId, waker: Option<Waker> },
    Ended(Ended, Held),
}

/// The result of [`Calls::poll`].
pub(super) enum Polled {
    Ended(Ended, Held),
    Waiting,
    /// The caller has to clone its waker and poll again.
    NeedsWaker,
}

impl Entry {
    fn is_waiting_for(&self, of: CallId) -> bool {
        matches!(self, Self::Waiting { call, .. } if *call == of)
    }
}

impl Calls {
    #[inline]
    pub(super) fn begin(&mut self, call: CallId, waker: Option<Waker>) -> u32 {
        let entry = self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry::Free);
            u32::try_from(self.entries.len() - 1)
                .expect("far fewer waiters than 2^32 fit in memory")
        });
        self.entries[entry as usize] = Entry::Waiting { call, waker };
        if self.by_slot.len() <= call.slot() {
            self.by_slot.resize(call.slot() + 1, u32::MAX);
        }
        let last = replace(&mut self.by_slot[call.slot()], entry);
        if last != entry
            && let Some(Entry::Waiting { call: displaced, .. }) = self.entries.get(last as usize)
            && displaced.slot() == call.slot()
        {
            self.displaced.insert(*displaced, last);
        }
        entry
    }

    /// Takes the end of a call, or sees to it that `waker` is woken by it. Wakers are user code and
    /// are neither cloned nor dropped here: `spare` brings the clone and takes the old one.
    #[inline]
    pub(super) fn poll(&mut self, entry: u32, waker: &Waker, spare: &mut Option<Waker>) -> Polled {
        match &mut self.entries[entry as usize] {
            Entry::Waiting { waker: Some(known), .. } if known.will_wake(waker) => Polled::Waiting,
            Entry::Waiting { .. } if spare.is_none() => Polled::NeedsWaker,
            Entry::Waiting { waker: known, .. } => {
                swap(known, spare);
                Polled::Waiting
            }
            _ => match self.release(entry) {
                Entry::Ended(ended, held) => Polled::Ended(ended, held),
                _ => unreachable!("an entry is free only after its future has released it"),
            },
        }
    }

    /// Keeps the end for the call's future, and gives its waker; or gives back what is held, if
    /// nobody waits.
    #[inline]
    pub(super) fn end(
        &mut self,
        of: CallId,
        ended: Ended,
        held: Held,
    ) -> Result<Option<Waker>, Held> {
        let latest = self.by_slot.get(of.slot()).copied();
        let is_its =
            |entry: &u32| self.entries.get(*entry as usize).is_some_and(|e| e.is_waiting_for(of));
        let entry = match latest.filter(is_its) {
            None if self.displaced.is_empty() => None,
            None => self.displaced.remove(&of),
            entry => entry,
        };
        match entry.and_then(|entry| self.entries.get_mut(entry as usize)) {
            Some(waiting) if waiting.is_waiting_for(of) => {
                match replace(waiting, Entry::Ended(ended, held)) {
                    Entry::Waiting { waker, .. } => Ok(waker),
                    _ => Ok(None),
                }
            }
            // Its future was dropped.
            _ => Err(held),
        }
    }

    /// What the entry was, to be dropped where nothing is locked: its waker is user code.
    #[must_use]
    #[inline]
    pub(super) fn release(&mut self, entry: u32) -> Entry {
        self.free.push(entry);
        replace(&mut self.entries[entry as usize], Entry::Free)
    }
}
