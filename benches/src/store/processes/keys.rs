//! [`Keys`]: the keys that one measurement reads or writes.

use std::ops::Range;

use chinwag_core::rng::Rng;

use super::{Operation, key};

/// The most keys of one measurement of gets. They fit into the read cache.
const GETS_MAX: u64 = 20_000;
/// A prime that scatters consecutive positions over the store.
const STRIDE: u64 = 15_485_863;

/// A range of positions in a scattered order of all keys.
#[derive(Clone)]
pub(super) struct Keys {
    positions: Range<u64>,
    total: u64,
}

impl Keys {
    pub(super) fn all(total: u64) -> Self {
        Self { positions: 0..total, total }
    }

    /// Returns the keys of the task with this `index` among `tasks`. First gets visit each key
    /// once. Other operations choose at random, without an end.
    pub(super) fn of_task(
        &self,
        operation: Operation,
        index: usize,
        tasks: usize,
        mut rng: Rng,
    ) -> impl Iterator<Item = String> + use<> {
        let Self { positions: Range { start, end }, total } = *self;
        let mut unread = (start..end).skip(index).step_by(tasks);
        let positions = std::iter::from_fn(move || match operation {
            Operation::FirstGet => unread.next(),
            Operation::Put | Operation::RepeatedGet => Some(start + rng.below_u64(end - start)),
        });
        positions.map(move |position| key(position * STRIDE % total))
    }
}

/// Chooses the keys of consecutive measurements on one store.
pub(super) struct Chooser {
    last_read: Keys,
    gets: u64,
}

impl Chooser {
    /// Each of the `rounds` measures first gets twice.
    pub(super) fn new(total: u64, rounds: usize) -> Self {
        let gets = (total / (2 * rounds as u64)).clamp(1, GETS_MAX);
        Self { last_read: Keys { positions: 0..0, total }, gets }
    }

    /// First gets have keys that were never read, and repeated gets have those keys again.
    pub(super) fn choose(&mut self, operation: Operation) -> Keys {
        match operation {
            Operation::Put => return Keys::all(self.last_read.total),
            Operation::FirstGet => {
                let start = self.last_read.positions.end;
                self.last_read.positions = start..start + self.gets;
            }
            Operation::RepeatedGet => {}
        }
        self.last_read.clone()
    }
}
