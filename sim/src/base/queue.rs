//! The simulator's event queue. Events are ordered by time, and then by order of insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::base::time::SimTime;

/// A priority queue of events, ordered by their virtual time.
#[derive(Debug)]
pub struct Queue<T> {
    heap: BinaryHeap<Reverse<(SimTime, u64, u32)>>,
    slots: Vec<Option<T>>,
    free: Vec<u32>,
    count: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), count: 0 }
    }
}

impl<T> Queue<T> {
    /// Returns a new sequence number, greater than all earlier ones. It orders events of the same
    /// time.
    pub fn next_order(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    /// Schedules `event` for the time `at`.
    pub fn push(&mut self, at: SimTime, event: T) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 events wait")
        });
        self.slots[slot as usize] = Some(event);
        let order = self.next_order();
        self.heap.push(Reverse((at, order, slot)));
    }

    /// Returns the time and the sequence number of the next event, without removing it.
    pub fn next(&self) -> Option<(SimTime, u64)> {
        self.heap.peek().map(|&Reverse((at, order, _))| (at, order))
    }

    /// Removes and returns the next event with its time, unless it is later than `until`.
    pub fn pop(&mut self, until: SimTime) -> Option<(SimTime, T)> {
        let &Reverse((at, _, slot)) = self.heap.peek()?;
        if at > until {
            return None;
        }

        self.heap.pop();
        self.free.push(slot);
        let event = self.slots[slot as usize].take().expect("a slot in the heap is filled");
        Some((at, event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_by_time_and_then_by_order() {
        let mut queue = Queue::default();
        for (at, name) in [(5, 'a'), (3, 'b'), (5, 'c'), (3, 'd'), (9, 'e')] {
            queue.push(SimTime::from_nanos(at), name);
        }
        let mut taken = String::new();
        while let Some((_, name)) = queue.pop(SimTime::from_nanos(5)) {
            taken.push(name);
            if name == 'b' {
                queue.push(SimTime::from_nanos(4), 'f');
            }
        }
        assert_eq!(taken, "bdfac");
        assert_eq!(queue.pop(SimTime::NEVER), Some((SimTime::from_nanos(9), 'e')));
        assert_eq!(queue.pop(SimTime::NEVER), None);
    }
}
