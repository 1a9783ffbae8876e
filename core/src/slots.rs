//! [`Slots`]: a table indexed by small integers, which either the caller or the table chooses.

use alloc::vec::Vec;

/// The number of slots below which the table never shrinks.
const KEPT: usize = 1_024;

/// A slab of values, indexed by slot number. It grows to the highest slot in use, and shrinks only
/// through `remove_if`.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    slots: Vec<Option<T>>,
    /// The number of occupied slots.
    count: u32,
    /// A stack of freed slots for [`Slots::insert`] to reuse. Entries beyond the end of `slots` are
    /// stale and are skipped.
    free: Vec<u32>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), count: 0, free: Vec::new() }
    }
}

impl<T> Slots<T> {
    /// Returns the number of occupied slots.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    pub(crate) fn get(&self, slot: usize) -> Option<&T> {
        self.slots.get(slot)?.as_ref()
    }

    pub(crate) fn get_mut(&mut self, slot: usize) -> Option<&mut T> {
        self.slots.get_mut(slot)?.as_mut()
    }

    /// Stores `value` in `slot`, replacing any previous value. Grows the table if needed.
    #[inline(always)]
    pub(crate) fn put(&mut self, slot: usize, value: T) {
        if self.slots.len() <= slot {
            self.slots.resize_with(slot + 1, || None);
        }
        self.count += u32::from(self.slots[slot].replace(value).is_none());
    }

    /// Stores `value` in a free slot, and returns the slot's number. Do not mix this with `put` on
    /// one table.
    #[inline(always)]
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        let len = self.slots.len();
        let slot = loop {
            match self.free.pop() {
                Some(slot) if slot as usize >= len => {}
                Some(slot) => break slot,
                None => {
                    break u32::try_from(len).expect("far fewer values than 2^32 fit in memory");
                }
            }
        };
        self.put(slot as usize, value);
        slot
    }

    /// Removes and returns the value in `slot` if `is_meant` returns true for it. The slot is not
    /// offered to `insert` again.
    pub(crate) fn take_if(
        &mut self,
        slot: usize,
        is_meant: impl FnOnce(&mut T) -> bool,
    ) -> Option<T> {
        let taken = self.slots.get_mut(slot)?.take_if(is_meant);
        self.count -= u32::from(taken.is_some());
        taken
    }

    /// Removes and returns the value in `slot` if `is_meant` returns true for it, and frees the
    /// slot for reuse by [`Slots::insert`].
    #[inline(always)]
    pub(crate) fn remove_if(
        &mut self,
        slot: u32,
        is_meant: impl FnOnce(&mut T) -> bool,
    ) -> Option<T> {
        let taken = self.take_if(slot as usize, is_meant)?;
        self.free.push(slot);
        if slot as usize >= KEPT {
            self.trim();
        }
        Some(taken)
    }

    /// Drops the free slots at the end, down to `KEPT` slots. Releases memory once at most a
    /// quarter of the capacity remains in use.
    #[inline(never)]
    fn trim(&mut self) {
        while self.slots.len() > KEPT && self.slots.pop_if(|slot| slot.is_none()).is_some() {}
        let len = self.slots.len();
        if len <= self.slots.capacity() / 4 {
            self.slots.shrink_to_fit();
            self.free.retain(|&slot| (slot as usize) < len);
            self.free.shrink_to_fit();
        }
    }

    /// Returns the first occupied slot at or after `from`.
    pub(crate) fn next_used(&self, from: usize) -> Option<usize> {
        Some(from + self.slots.get(from..)?.iter().position(Option::is_some)?)
    }

    /// Returns all values, in slot order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().flatten()
    }

    /// Empties the table and returns all its values.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = T> {
        core::mem::take(self).slots.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn slots_that_are_given_out_are_used_again() {
        let mut slots = Slots::default();
        let [a, b, c] = ["a", "b", "c"].map(|value| slots.insert(value));
        assert_eq!((a, b, c, slots.count()), (0, 1, 2, 3));
        assert_eq!(slots.remove_if(b, |value| *value == "x"), None);
        assert_eq!(slots.remove_if(b, |value| *value == "b"), Some("b"));
        assert_eq!((slots.get(1), slots.next_used(1), slots.count()), (None, Some(2), 2));
        assert_eq!(slots.insert("d"), b);
        assert_eq!(slots.drain().collect::<Vec<_>>(), vec!["a", "d", "c"]);
        assert_eq!(slots.count(), 0);
    }

    #[test]
    fn memory_is_given_back_in_whatever_order_slots_are_freed() {
        for step in [1, 7_919, 49_999] {
            let mut slots = Slots::default();
            (0..50_000).for_each(|value| assert_eq!(slots.insert(value), value));
            for slot in (1..50_000u64).map(|nth| u32::try_from(nth * step % 50_000).expect("small"))
            {
                assert_eq!(slots.remove_if(slot, |_| true), Some(slot));
            }
            assert!(slots.slots.capacity() < 4 * KEPT, "step {step}");
            (1..5_000).for_each(|value| _ = slots.insert(value));
            assert_eq!(
                (slots.count(), slots.slots.len()),
                (5_000, 5_000),
                "each slot is used once"
            );
        }
    }

    #[test]
    fn slots_that_the_user_picks_count_once() {
        let mut slots = Slots::default();
        slots.put(5, 1);
        slots.put(5, 2);
        assert_eq!((slots.count(), slots.get(5), slots.get(4)), (1, Some(&2), None));
        assert_eq!(slots.take_if(5, |_| true), Some(2));
        assert_eq!((slots.count(), slots.iter().count(), slots.next_used(0)), (0, 0, None));
    }
}
