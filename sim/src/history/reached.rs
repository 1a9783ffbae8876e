//! [`Reached`]: the cache of the paths that a search has found.
//!
//! A *point* is a set of placed ended operations with the resulting state. A path is needless if
//! its point was reached before with a subset of its unknown operations, because that earlier path
//! has every continuation that this one has.

use std::hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use super::subsets::{Subset, Subsets};
use super::window::Placed;

/// The approximate bytes that a path takes in the tables and the queue of its search.
const PATH_LEN: usize = 256;

/// The hasher needs no seed: lookups do not depend on it, and no table is iterated.
type Unseeded = BuildHasherDefault<DefaultHasher>;

#[derive(Default)]
pub(super) struct Reached<S> {
    /// The states of all points. Most points share theirs with many others.
    states: hashbrown::HashSet<Rc<S>, Unseeded>,
    /// The sets of unknown operations with which each point was reached.
    points: hashbrown::HashMap<Rc<Point<S>>, Subsets, Unseeded>,
}

#[derive(PartialEq, Eq, Hash)]
struct Point<S> {
    placed: Placed,
    state: Rc<S>,
}

/// The end of a valid order: its point, and the unknown operations in it.
#[derive(Clone)]
pub(super) struct Path<S> {
    point: Rc<Point<S>>,
    pub(super) used: Subset,
}

impl<S: Eq + Hash> Reached<S> {
    /// Adds a path unless it is needless. Returns it, and about how many more bytes are now held.
    pub(super) fn insert(
        &mut self,
        placed: Placed,
        state: S,
        used: Subset,
    ) -> Option<(Path<S>, usize)> {
        let mut len = PATH_LEN;
        let state = self.states.get(&state).cloned().unwrap_or_else(|| {
            len += PATH_LEN + len_of(&state);
            self.states.get_or_insert(Rc::new(state)).clone()
        });

        let entry = self.points.entry(Rc::new(Point { placed, state }));
        let point = entry.key().clone();
        if !entry.or_default().insert(&used) {
            return None;
        }

        len += len_of(&point.placed) + len_of(&used);
        Some((Path { point, used }, len))
    }
}

impl<S> Path<S> {
    pub(super) fn placed(&self) -> &Placed {
        &self.point.placed
    }

    pub(super) fn state(&self) -> &S {
        &self.point.state
    }
}

/// Returns the number of bytes that `value` hashes. Unlike `size_of`, it covers those on the heap.
fn len_of(value: &impl Hash) -> usize {
    struct Count(usize);

    impl Hasher for Count {
        fn write(&mut self, bytes: &[u8]) {
            self.0 += bytes.len();
        }

        fn finish(&self) -> u64 {
            0
        }
    }

    let mut count = Count(0);
    value.hash(&mut count);
    count.0
}
