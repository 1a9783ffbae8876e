//! [`Calls`]: the calls of one link that somebody waits for.

use std::any::Any;
use std::collections::BTreeMap;
use std::mem::{replace, swap};
use std::sync::Arc;
use std::task::Waker;

use chinwag_core::rpc::{CallId, Held};

use super::Ended;
use super::forward::{Forward, Place};

/// Entries whose memory is kept however few calls are open.
const KEPT: usize = 1_024;

/// An entry for each call that somebody waits for. It outlives the machine's slot in both
/// directions: the waiter may not have looked yet when the slot goes to the next call; and the
/// machine may give the slot away while its word of how the call ended is still in its queue of
/// events.
#[derive(Default)]
pub(in crate::link) struct Calls {
    entries: Vec<Entry>,
    /// Free entries. Those beyond the end of `entries` no longer count.
    free: Vec<u32>,
    /// The entry of the latest call in each of the machine's slots.
    by_slot: Vec<u32>,
    /// Entries of calls whose end is in the machine's queue while another call has their slot.
    /// Those are few: each has an event.
    displaced: BTreeMap<CallId, u32>,
}

/// A call that waits has `call`, one that has ended has `ended`, and a free entry has neither.
/// One that has moved has `forward`, both on its first link and on its present one.
/// Fields are written one by one: replacing all of it would move more than a hundred bytes.
pub(in crate::link) struct Entry {
    pub(in crate::link) call: Option<CallId>,
    waker: Option<Waker>,
    pub(in crate::link) ended: Option<Ended>,
    /// What the answer holds until it is taken.
    pub(in crate::link) held: Held,
    forward: Option<Forward>,
}

impl Entry {
    const FREE: Self =
        Self { call: None, waker: None, ended: None, held: Held::NOTHING, forward: None };

    fn is_free(&self) -> bool {
        self.call.is_none() && self.ended.is_none() && self.forward.is_none()
    }
}

impl Calls {
    #[inline(always)]
    pub(in crate::link) fn begin(&mut self, call: CallId, waker: Option<Waker>) -> u32 {
        let entry = match self.free.pop() {
            Some(entry) if (entry as usize) < self.entries.len() => entry,
            _ => self.find_entry(),
        };
        let free = &mut self.entries[entry as usize];
        (free.call, free.waker) = (Some(call), waker);
        if self.by_slot.len() <= call.slot() {
            self.by_slot.resize(call.slot() + 1, u32::MAX);
        }
        let last = replace(&mut self.by_slot[call.slot()], entry);
        if last != entry
            && let Some(displaced) = self.entries.get(last as usize).and_then(|last| last.call)
            && displaced.slot() == call.slot()
        {
            self.displaced.insert(displaced, last);
        }
        entry
    }

    /// Returns a free entry, which is a new one if there is no other.
    #[inline(never)]
    fn find_entry(&mut self) -> u32 {
        while let Some(entry) = self.free.pop() {
            if (entry as usize) < self.entries.len() {
                return entry;
            }
        }
        self.entries.push(Entry::FREE);
        u32::try_from(self.entries.len() - 1).expect("far fewer waiters than 2^32 fit in memory")
    }

    #[inline(always)]
    fn free(&mut self, entry: u32) {
        self.free.push(entry);
        if entry as usize >= KEPT {
            self.trim();
        }
    }

    /// Gives back the memory of the free entries at the end.
    #[inline(never)]
    fn trim(&mut self) {
        while self.entries.len() > KEPT && self.entries.pop_if(|it| it.is_free()).is_some() {}
        let len = self.entries.len();
        if len > self.entries.capacity() / 4 {
            return;
        }
        self.entries.shrink_to_fit();
        self.free.retain(|&entry| (entry as usize) < len);
        self.free.shrink_to_fit();
        let waits =
            |entry: &u32| self.entries.get(*entry as usize).is_some_and(|it| it.call.is_some());
        self.by_slot.truncate(self.by_slot.iter().rposition(waits).map_or(0, |slot| slot + 1));
        self.by_slot.shrink_to_fit();
    }

    /// Takes the end of a call, if it has come, and frees its entry and what the answer held.
    #[inline(always)]
    pub(in crate::link) fn take(&mut self, entry: u32) -> Option<Ended> {
        let Entry { ended, held, .. } = &mut self.entries[entry as usize];
        let ended = ended.take()?;
        if !held.is_nothing() {
            *held = Held::NOTHING;
        }
        self.free(entry);
        Some(ended)
    }

    /// Whether the end of this call, which waits, wakes `waker`.
    pub(in crate::link) fn will_wake(&self, entry: u32, waker: &Waker) -> bool {
        self.entries[entry as usize].waker.as_ref().is_some_and(|known| known.will_wake(waker))
    }

    /// Has the end of this call, which waits, wake `waker`, and puts the old one in its place.
    /// Wakers are user code, and are neither cloned nor dropped here.
    pub(in crate::link) fn swap_waker(&mut self, entry: u32, waker: &mut Option<Waker>) {
        swap(&mut self.entries[entry as usize].waker, waker);
    }

    /// Keeps the end for the call's future, and gives its waker; or gives back what is held, if
    /// nobody waits.
    #[inline(always)]
    pub(in crate::link) fn end(
        &mut self,
        of: CallId,
        ended: Ended,
        held: Held,
    ) -> Result<Option<Waker>, Held> {
        let latest = self.by_slot.get(of.slot()).copied();
        let is_its = |entry: &&mut Entry| entry.call == Some(of);
        let entry =
            match latest.and_then(|entry| self.entries.get_mut(entry as usize)).filter(is_its) {
                Some(entry) => Some(entry),
                None => self.take_displaced(of),
            };
        // Without an entry, its future was dropped.
        let Some(entry) = entry else { return Err(held) };
        entry.call = None;
        entry.ended.get_or_insert(ended);
        if !held.is_nothing() {
            entry.held = held;
        }
        Ok(entry.waker.take())
    }

    /// Gives the call `of` an entry in `next`, the table of `link`, where its id is `id`.
    pub(super) fn move_to(
        &mut self,
        of: CallId,
        next: &mut Self,
        id: CallId,
        link: Arc<dyn Any + Send + Sync>,
    ) -> Forward {
        let entry = self.displaced.remove(&of).unwrap_or_else(|| self.by_slot[of.slot()]);
        let old = &mut self.entries[entry as usize];
        debug_assert_eq!(old.call, Some(of), "a dropped call is cancelled under the same lock");
        old.call = None;
        let moved = next.begin(id, old.waker.take());
        let place = Place { link, id, entry: moved };
        let forward = if let Some(forward) = old.forward.take() {
            forward.set(place);
            self.free(entry);
            forward
        } else {
            old.forward.insert(Forward::new(place)).clone()
        };
        next.entries[moved as usize].forward = Some(forward.clone());
        forward
    }

    /// Where the call is that began with this entry, if it has moved.
    pub(in crate::link) fn forward(&self, entry: u32) -> Option<Forward> {
        self.entries[entry as usize].forward.clone()
    }

    /// Whether the call has ended.
    pub(in crate::link) fn has_ended(&self, entry: u32) -> bool {
        self.entries[entry as usize].ended.is_some()
    }

    #[cold]
    fn take_displaced(&mut self, of: CallId) -> Option<&mut Entry> {
        let entry = self.displaced.remove(&of)?;
        self.entries.get_mut(entry as usize).filter(|entry| entry.call == Some(of))
    }

    /// What the entry was, to be dropped where nothing is locked: its waker is user code.
    #[must_use]
    pub(in crate::link) fn release(&mut self, entry: u32) -> Entry {
        let released = replace(&mut self.entries[entry as usize], Entry::FREE);
        self.free(entry);
        released
    }
}
