//! A process-wide pool that reuses the buffers of long messages after they are sent. Faulting in
//! fresh pages costs several times as much as writing a message into used ones.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use rkyv::util::AlignedVec;

use crate::base::limits::ARCHIVES_LEN_MAX;
use crate::base::sync::lock;
use crate::message::view::ALIGN;

pub(super) type Buffer = AlignedVec<ALIGN>;

const CLASSES: usize = usize::BITS as usize;

static IDLE: Mutex<Pool> = Mutex::new(Pool::new());

/// The total capacity, in bytes, of the buffers of long messages that are being sent.
static IN_USE_LEN: AtomicUsize = AtomicUsize::new(0);

/// Returns an empty buffer with a capacity of at least `len` bytes, from the pool if possible.
pub(super) fn take(len: usize) -> Buffer {
    let idle = lock(&IDLE).take(len);
    idle.unwrap_or_else(|| Buffer::with_capacity(len))
}

/// Returns `buffer` to the pool for reuse. Frees buffers if the pool exceeds its limit.
pub(super) fn give(mut buffer: Buffer) {
    buffer.clear();
    // Keep as many bytes as are being sent now: about that many will soon be encoded again.
    let len_max = IN_USE_LEN.load(Ordering::Relaxed).max(ARCHIVES_LEN_MAX);
    // Freeing pages is slow, so drop the evicted buffers after the lock is released.
    let _freed = { lock(&IDLE).give(buffer, len_max) };
}

/// Wraps `buffer` as `Bytes` without a copy. It returns to the pool when the last clone is dropped.
pub(super) fn share(buffer: Buffer) -> Bytes {
    IN_USE_LEN.fetch_add(buffer.capacity(), Ordering::Relaxed);
    Bytes::from_owner(InUse(buffer))
}

/// The buffer of a long message that is being sent. Dropping it returns the buffer to the pool.
struct InUse(Buffer);

impl AsRef<[u8]> for InUse {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        IN_USE_LEN.fetch_sub(self.0.capacity(), Ordering::Relaxed);
        give(std::mem::take(&mut self.0));
    }
}

/// Idle buffers by size class: the binary logarithm of their capacity.
struct Pool {
    classes: [Vec<Buffer>; CLASSES],
    /// The total capacity of the idle buffers, in bytes.
    len: usize,
}

fn class_of(len: usize) -> usize {
    len.max(1).ilog2() as usize
}

impl Pool {
    const fn new() -> Self {
        Self { classes: [const { Vec::new() }; CLASSES], len: 0 }
    }

    /// Takes a buffer of at least `len` bytes from the smallest size class whose newest buffer
    /// fits.
    fn take(&mut self, len: usize) -> Option<Buffer> {
        let is_large_enough = |class: &usize| {
            self.classes[*class].last().is_some_and(|newest| newest.capacity() >= len)
        };
        let class = (class_of(len)..CLASSES).find(is_large_enough)?;
        self.pop(class)
    }

    /// Adds `buffer`, and trims the pool to `len_max` bytes. Returns the evicted buffers. Other
    /// size classes are evicted first, because the next messages are likely to be as long as this
    /// one.
    fn give(&mut self, buffer: Buffer, len_max: usize) -> Vec<Buffer> {
        if buffer.capacity() > len_max {
            let mut freed = self.trim(0, len_max);
            freed.push(buffer);
            return freed;
        }
        let class = class_of(buffer.capacity());
        self.len += buffer.capacity();
        self.classes[class].push(buffer);
        self.trim(class, len_max)
    }

    /// Removes buffers until at most `len_max` bytes are left, and returns them. The size class
    /// `last` is evicted last.
    fn trim(&mut self, last: usize, len_max: usize) -> Vec<Buffer> {
        let mut freed = Vec::new();
        let mut classes = (last + 1..CLASSES).chain(0..=last).peekable();
        while self.len > len_max
            && let Some(&class) = classes.peek()
        {
            match self.pop(class) {
                Some(buffer) => freed.push(buffer),
                None => _ = classes.next(),
            }
        }
        freed
    }

    fn pop(&mut self, class: usize) -> Option<Buffer> {
        let buffer = self.classes[class].pop()?;
        self.len -= buffer.capacity();
        Some(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;

    fn capacity(pool: &mut Pool, len: usize) -> Option<usize> {
        pool.take(len).map(|buffer| buffer.capacity())
    }

    #[test]
    fn a_message_gets_the_smallest_class_that_fits() {
        let mut pool = Pool::new();
        for len in [9 * KIB, 2 * MIB, 64 * KIB] {
            pool.give(Buffer::with_capacity(len), 8 * MIB);
        }
        assert_eq!(capacity(&mut pool, 3 * MIB), None);
        assert_eq!(capacity(&mut pool, 10 * KIB), Some(64 * KIB));
        assert_eq!(capacity(&mut pool, 9 * KIB), Some(9 * KIB));
        assert_eq!(capacity(&mut pool, 9 * KIB), Some(2 * MIB));
        assert_eq!(pool.len, 0);
    }

    #[test]
    fn what_is_kept_is_bounded_and_follows_the_latest_size() {
        let mut pool = Pool::new();
        for len in [MIB, 64 * KIB, 2 * MIB] {
            for _ in 0..200 {
                pool.give(Buffer::with_capacity(len), 8 * MIB);
                assert!(pool.len <= 8 * MIB);
            }
            assert_eq!(pool.classes[class_of(len)].len(), 8 * MIB / len);
        }
        pool.give(Buffer::with_capacity(16 * MIB), 4 * MIB);
        assert_eq!(pool.len, 4 * MIB, "one that is too large pushes no other out");
    }
}
