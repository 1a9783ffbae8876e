//! [`Timers`]: a priority queue with one timer for each node's state machine.
//!
//! Timers share the order of the simulator's `Queue`: by time, and then by order of insertion. A
//! deadline moves with nearly every input, and in the queue each move would leave a stale entry to
//! remove later.

use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;

const NOWHERE: u32 = u32::MAX;
/// The number of children of each heap entry. Four fill one or two cache lines, and make the heap
/// half as deep as a binary one.
const CHILDREN: usize = 4;

#[derive(Clone, Copy, Debug)]
struct Timer {
    at: SimTime,
    order: u64,
    node: HostId,
}

impl Timer {
    fn is_before(&self, other: &Self) -> bool {
        (self.at, self.order) < (other.at, other.order)
    }
}

/// A min-heap with at most one timer per node. It tracks each node's position, so that a timer can
/// be changed in place.
#[derive(Debug)]
pub struct Timers {
    heap: Vec<Timer>,
    /// The index in `heap` of each node's timer, or [`NOWHERE`] if the node has none.
    places: Vec<u32>,
}

impl Timers {
    /// Creates an empty heap for `nodes` nodes.
    pub fn new(nodes: usize) -> Self {
        Self { heap: Vec::with_capacity(nodes), places: vec![NOWHERE; nodes] }
    }

    /// Returns the time at which the timer of `node` fires, or `None` if it has no timer.
    pub fn get(&self, node: HostId) -> Option<SimTime> {
        self.heap.get(self.places[node] as usize).map(|timer| timer.at)
    }

    /// Returns the time, the sequence number and the node of the next timer to fire.
    pub fn next(&self) -> Option<(SimTime, u64, HostId)> {
        self.heap.first().map(|timer| (timer.at, timer.order, timer.node))
    }

    /// Sets or moves the timer of `node` to the time `at`. `order` breaks ties between equal times.
    pub fn set(&mut self, node: HostId, at: SimTime, order: u64) {
        let timer = Timer { at, order, node };
        let place = self.places[node] as usize;
        match self.heap.get(place) {
            None => {
                self.heap.push(timer);
                self.rise(self.heap.len() - 1, timer);
            }
            Some(before) if timer.is_before(before) => self.rise(place, timer),
            Some(_) => self.sink(place, timer),
        }
    }

    /// Removes the timer of `node`, if it has one.
    pub fn clear(&mut self, node: HostId) {
        let place = std::mem::replace(&mut self.places[node], NOWHERE) as usize;
        if place >= self.heap.len() {
            return;
        }

        // The last timer fills the gap, and may belong above or below it.
        let removed = self.heap.swap_remove(place);
        if let Some(&moved) = self.heap.get(place) {
            if moved.is_before(&removed) {
                self.rise(place, moved);
            } else {
                self.sink(place, moved);
            }
        }
    }

    /// Sifts `timer` up from the index `place` until the heap is ordered.
    fn rise(&mut self, mut place: usize, timer: Timer) {
        while place > 0 {
            let parent = (place - 1) / CHILDREN;
            if !timer.is_before(&self.heap[parent]) {
                break;
            }
            self.put(place, self.heap[parent]);
            place = parent;
        }
        self.put(place, timer);
    }

    /// Sifts `timer` down from the index `place` until the heap is ordered.
    fn sink(&mut self, mut place: usize, timer: Timer) {
        loop {
            let first = place * CHILDREN + 1;
            let end = (first + CHILDREN).min(self.heap.len());
            let children = first..end;
            let least =
                children.reduce(|a, b| if self.heap[b].is_before(&self.heap[a]) { b } else { a });
            let Some(least) = least else { break };
            if !self.heap[least].is_before(&timer) {
                break;
            }

            self.put(place, self.heap[least]);
            place = least;
        }
        self.put(place, timer);
    }

    fn put(&mut self, place: usize, timer: Timer) {
        self.heap[place] = timer;
        self.places[timer.node] = u32::try_from(place).expect("nodes are counted in 32 bits");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_stands_once_wherever_it_is_moved() {
        let nodes = 97;
        let mut timers = Timers::new(nodes);
        let mut model = vec![None; nodes];
        for step in 0..20_000_u64 {
            let drawn = chinwag_core::rng::mix(step);
            let node = usize::try_from(drawn % 97).expect("below 97");
            let who = HostId::new(u32::try_from(node).expect("below 97"));
            if drawn >> 60 == 0 {
                timers.clear(who);
                model[node] = None;
            } else {
                let at = SimTime::from_nanos(drawn >> 16 & 0xff);
                timers.set(who, at, step);
                model[node] = Some((at, step, who));
            }
            assert_eq!(timers.next(), model.iter().flatten().min().copied(), "step {step}");
            assert_eq!(timers.get(who), model[node].map(|(at, ..)| at));
        }
        while let Some((_, _, node)) = timers.next() {
            assert_eq!(timers.next(), model.iter().flatten().min().copied());
            timers.clear(node);
            model[node] = None;
        }
        assert_eq!(model.iter().flatten().count(), 0);
    }
}
