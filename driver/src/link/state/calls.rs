//! [`Calls`]: the wakers and outcomes of the outbound calls on one link.

use std::any::Any;
use std::collections::BTreeMap;
use std::mem::{replace, swap};
use std::sync::Arc;
use std::task::Waker;

use chinwag_core::rpc::{CallId, Held};

use super::Ended;
use super::forward::{Forward, Location};

/// The number of entries that stay allocated even when few calls are open.
const KEPT: usize = 1_024;

/// A table with the waker and outcome of each outbound call that a future awaits.
///
/// It is separate from the state machine's call slots, because a slot can be reused too early:
/// before the future has taken the outcome, or while the event with that outcome is still queued.
#[derive(Default)]
pub(in crate::link) struct Calls {
    entries: Vec<Entry>,
    /// The indices of free entries. Indices beyond the end of `entries` are stale, and are skipped.
    free: Vec<u32>,
    /// For each call slot of the state machine, the index of the entry of its latest call.
    by_slot: Vec<u32>,
    /// The entry indices of calls whose slot was reused while their final event is still queued in
    /// the state machine. There are few: at most one per queued event.
    displaced: BTreeMap<CallId, u32>,
}

/// The state of one outbound call. `call` is set while it is pending, and `ended` once it has an
/// outcome. A free entry has neither. A call that has moved to another link has `forward`, on both
/// its first link and its current one.
///
/// Fields are written one by one, because replacing the entry would copy over a hundred bytes.
pub(in crate::link) struct Entry {
    pub(in crate::link) call: Option<CallId>,
    waker: Option<Waker>,
    pub(in crate::link) ended: Option<Ended>,
    /// The answer's reservation in the receive budget, released when the future takes the answer.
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
    /// Adds an entry for the new `call`, and returns the entry's index.
    #[inline(always)]
    pub(in crate::link) fn begin(&mut self, call: CallId, waker: Option<Waker>) -> u32 {
        let entry = match self.free.pop() {
            Some(entry) if (entry as usize) < self.entries.len() => entry,
            _ => self.find_entry(),
        };
        let free = &mut self.entries[entry as usize];
        free.call = Some(call);
        free.waker = waker;

        if self.by_slot.len() <= call.slot() {
            self.by_slot.resize(call.slot() + 1, u32::MAX);
        }
        let previous = replace(&mut self.by_slot[call.slot()], entry);

        // The slot's previous call is still pending if its final event is queued, and that event
        // must find its entry. The entry may also serve a call in another slot by now.
        if previous != entry
            && let Some(displaced) = self.entries.get(previous as usize).and_then(|old| old.call)
            && displaced.slot() == call.slot()
        {
            self.displaced.insert(displaced, previous);
        }
        entry
    }

    /// Returns the index of a free entry, and appends one if none is free.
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

    /// Removes trailing free entries down to `KEPT`, and frees memory if at most a quarter of the
    /// capacity remains in use.
    #[inline(never)]
    fn trim(&mut self) {
        while self.entries.len() > KEPT && self.entries.pop_if(|last| last.is_free()).is_some() {}
        let len = self.entries.len();
        if len > self.entries.capacity() / 4 {
            return;
        }

        self.entries.shrink_to_fit();
        self.free.retain(|&entry| (entry as usize) < len);
        self.free.shrink_to_fit();

        let is_pending = |index: &u32| {
            self.entries.get(*index as usize).is_some_and(|entry| entry.call.is_some())
        };
        let slots_used = self.by_slot.iter().rposition(is_pending).map_or(0, |slot| slot + 1);
        self.by_slot.truncate(slots_used);
        self.by_slot.shrink_to_fit();
    }

    /// Takes a call's outcome, and frees its entry and the answer's memory reservation. Returns
    /// `None` if the call is still pending.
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

    /// Returns whether the waker stored for this pending call wakes the same task as `waker`.
    pub(in crate::link) fn will_wake(&self, entry: u32, waker: &Waker) -> bool {
        self.entries[entry as usize].waker.as_ref().is_some_and(|known| known.will_wake(waker))
    }

    /// Swaps `waker` with the waker stored for this pending call. Wakers are user code, so none is
    /// cloned or dropped here, under the lock.
    pub(in crate::link) fn swap_waker(&mut self, entry: u32, waker: &mut Option<Waker>) {
        swap(&mut self.entries[entry as usize].waker, waker);
    }

    /// Stores the outcome of the call `of` for its future, and returns the waker to wake. If the
    /// future was dropped, returns `Err(held)`, so that the caller can release that reservation.
    #[inline(always)]
    pub(in crate::link) fn end(
        &mut self,
        of: CallId,
        ended: Ended,
        held: Held,
    ) -> Result<Option<Waker>, Held> {
        let index = self.by_slot.get(of.slot()).copied();
        let latest = index.and_then(|index| self.entries.get_mut(index as usize));
        let entry = match latest {
            Some(entry) if entry.call == Some(of) => Some(entry),
            // A later call may have reused the slot.
            _ => self.take_displaced(of),
        };
        // There is no entry if the call's future was dropped.
        let Some(entry) = entry else { return Err(held) };

        entry.call = None;
        entry.ended.get_or_insert(ended);
        if !held.is_nothing() {
            entry.held = held;
        }
        Ok(entry.waker.take())
    }

    /// Moves the call `of` and its waker to `next`, the call table of `link`, where its id is `id`.
    /// Returns the shared pointer to the call's new location.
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
        let location = Location { link, id, entry: moved };
        let forward = if let Some(forward) = old.forward.take() {
            // The call has moved before, so its future does not know the entry on this link.
            forward.set(location);
            self.free(entry);
            forward
        } else {
            // The future knows only this entry, which therefore stays and points to the new one.
            old.forward.insert(Forward::new(location)).clone()
        };
        next.entries[moved as usize].forward = Some(forward.clone());
        forward
    }

    /// Returns the pointer to the current location of this entry's call, or `None` if the call has
    /// never moved to another link.
    pub(in crate::link) fn forward(&self, entry: u32) -> Option<Forward> {
        self.entries[entry as usize].forward.clone()
    }

    /// Returns whether the entry holds an outcome that its future has not taken yet.
    pub(in crate::link) fn has_ended(&self, entry: u32) -> bool {
        self.entries[entry as usize].ended.is_some()
    }

    #[cold]
    fn take_displaced(&mut self, of: CallId) -> Option<&mut Entry> {
        let entry = self.displaced.remove(&of)?;
        self.entries.get_mut(entry as usize).filter(|entry| entry.call == Some(of))
    }

    /// Frees an entry and returns its contents. Drop them with no lock held, because the waker is
    /// user code.
    #[must_use]
    pub(in crate::link) fn release(&mut self, entry: u32) -> Entry {
        let released = replace(&mut self.entries[entry as usize], Entry::FREE);
        self.free(entry);
        released
    }
}
