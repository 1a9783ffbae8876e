//! [`Timers`]: the one timer that each machine has.

const NOWHERE: u32 = u32::MAX;
/// Children of one place in the heap: four are one or two lines of cache, and the heap is half as
/// deep as with two.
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

/// One timer a node, the next to fire first: a heap in which every node's place is known, so that a
/// timer is moved where it stands.
#[derive(Debug)]
pub struct Timers {
    heap: Vec<Timer>,
    /// Where each node stands in the heap, or [`NOWHERE`].
    places: Vec<u32>,
}

impl Timers {
    /// None of `nodes` nodes has a timer.
    pub fn new(nodes: usize) -> Self {
        Self { heap: Vec::with_capacity(nodes), places: vec![NOWHERE; nodes] }
    }

    /// When `node`'s timer fires, if it has one.
    pub fn get(&self, node: u32) -> Option<u64> {
        self.heap.get(self.places[node as usize] as usize).map(|timer| timer.at)
    }

    /// The next timer to fire: when, its place in the order, whose.
    pub fn next(&self) -> Option<(u64, u64, u32)> {
        self.heap.first().map(|timer| (timer.at, timer.order, timer.node))
    }

    /// Sets or moves the timer of `node`.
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

    /// Takes the timer of `node` away, if it has one.
    pub fn clear(&mut self, node: u32) {
        let place = std::mem::replace(&mut self.places[node as usize], NOWHERE) as usize;
        if place >= self.heap.len() {
            return;
        }
        let removed = self.heap.swap_remove(place);
        if let Some(&moved) = self.heap.get(place) {
            if moved.is_before(&removed) {
                self.rise(place, moved);
            } else {
                self.sink(place, moved);
            }
        }
    }

    /// Puts `timer` at `place` or nearer to the top.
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

    /// Puts `timer` at `place` or further from the top.
    fn sink(&mut self, mut place: usize, timer: Timer) {
        loop {
            let first = place * CHILDREN + 1;
            let end = (first + CHILDREN).min(self.heap.len());
            let children = first..end;
            let least =
                children.reduce(|a, b| if self.heap[b].is_before(&self.heap[a]) { b } else { a });
            let Some(least) = least.filter(|&least| self.heap[least].is_before(&timer)) else {
                break;
            };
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
