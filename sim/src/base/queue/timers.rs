//! [`Timers`]: a priority queue with one timer for each node's state machine.

const NOWHERE: u32 = u32::MAX;
/// The number of children of each heap entry. Four fill one or two cache lines, and make the heap
/// half as deep as a binary one.
const CHILDREN: usize = 4;

#[derive(Clone, Copy, Debug)]
struct Timer {
    at: u64,
    order: u64,
    node: u32,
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
    pub fn get(&self, node: u32) -> Option<u64> {
        self.heap.get(self.places[node as usize] as usize).map(|timer| timer.at)
    }

    /// Returns the time, the sequence number and the node of the next timer to fire.
    pub fn next(&self) -> Option<(u64, u64, u32)> {
        self.heap.first().map(|timer| (timer.at, timer.order, timer.node))
    }

    /// Sets or moves the timer of `node` to the time `at`. `order` breaks ties between equal times.
    pub fn set(&mut self, node: u32, at: u64, order: u64) {
        let timer = Timer { at, order, node };
        let place = self.places[node as usize] as usize;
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
    pub fn clear(&mut self, node: u32) {
        let place = std::mem::replace(&mut self.places[node as usize], NOWHERE) as usize;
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
        self.places[timer.node as usize] =
            u32::try_from(place).expect("nodes are counted in 32 bits");
    }
}
