//! [`Sharded`]: a value for each thread, so that threads do not write to one cache line.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The number of shards. Further threads share them. Shards help because an atomic that two cores
/// update in turn costs several times as much as an unshared one.
pub(crate) const SHARDS: usize = 32;

/// One lazily created `T` per thread, to avoid contention. Threads may share a shard, and no
/// observable behaviour may depend on which shard a thread has.
#[derive(Debug)]
pub(crate) struct Sharded<T>([OnceLock<Box<Apart<T>>>; SHARDS]);

/// A `T` padded to its own cache lines. The alignment is 128 bytes, because cores fetch lines in
/// pairs.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Apart<T>(pub(crate) T);

impl<T> Default for Sharded<T> {
    fn default() -> Self {
        Self([const { OnceLock::new() }; SHARDS])
    }
}

impl<T> Sharded<T> {
    /// Returns this thread's shard, and creates it with `new` on first use.
    #[inline]
    pub(crate) fn here(&self, new: impl FnOnce() -> T) -> &T {
        &self.0[shard_here()].get_or_init(|| Box::new(Apart(new()))).0
    }

    /// Returns the shards that have been made.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().filter_map(|shard| shard.get().map(|shard| &shard.0))
    }
}

/// A generator of unique numbers without contention between threads. The numbers that one thread
/// gets increase.
#[derive(Debug, Default)]
pub(crate) struct Numbers(Sharded<AtomicU64>);

impl Numbers {
    #[inline]
    pub(crate) fn next(&self) -> u64 {
        let count = self.0.here(AtomicU64::default).fetch_add(1, Ordering::Relaxed);
        count * SHARDS as u64 + shard_here() as u64
    }
}

#[inline]
fn shard_here() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: Cell<usize> = const { Cell::new(SHARDS) };
    }
    if SHARD.get() >= SHARDS {
        SHARD.set(THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS);
    }
    SHARD.get()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn numbers_differ_also_among_more_threads_than_shards() {
        let numbers = Numbers::default();
        let drawn: Vec<[u64; 3]> = std::thread::scope(|scope| {
            let draw = || [(); 3].map(|()| numbers.next());
            let threads: Vec<_> = (0..2 * SHARDS).map(|_| scope.spawn(draw)).collect();
            threads.into_iter().map(|thread| thread.join().expect("it draws")).collect()
        });
        assert!(drawn.iter().all(|own| own.is_sorted()));
        assert_eq!(drawn.as_flattened().iter().collect::<BTreeSet<_>>().len(), 6 * SHARDS);
    }
}
