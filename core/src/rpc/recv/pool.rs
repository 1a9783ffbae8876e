//! [`Pool`]: receive buffers for large bodies, reused once all their readers have dropped them.

use alloc::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::rpc::types::config::{ALIGN, POOL_LEN_MAX};

/// Handles to recently used receive buffers, oldest first. A buffer is free when the pool holds its
/// only handle.
///
/// A reused buffer is not cleared. Fresh pages cost more than reading a body into them, and
/// clearing costs a quarter of that.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    buffers: VecDeque<Bytes>,
    /// The total bytes of `buffers`.
    len: usize,
}

impl Pool {
    /// Takes a free buffer of at least `len` bytes, and at most a third more. Returns `None` if the
    /// pool has none.
    pub(crate) fn take(&mut self, len: usize) -> Option<BytesMut> {
        let is_fitting =
            |buffer: &Bytes| (len..=len + len / 3).contains(&buffer.len()) && buffer.is_unique();
        let at = self.buffers.iter().position(is_fitting)?;
        let buffer = self.buffers.remove(at)?;
        self.len -= buffer.len();
        buffer.try_into_mut().ok()
    }

    /// Allocates a zeroed, 16-byte aligned buffer of length `len`.
    pub(crate) fn fresh(len: usize) -> BytesMut {
        let mut buffer = BytesMut::zeroed(len + ALIGN - 1);
        let addr = buffer.as_ptr().addr();
        // Splitting also makes the buffer reference-counted, so that neither `freeze` nor `clone`
        // allocates.
        let mut buffer = buffer.split_off(addr.next_multiple_of(ALIGN) - addr);
        buffer.truncate(len);
        buffer
    }

    /// Returns the first `len` bytes of `buffer` as a body. Keeps a handle to reuse the buffer
    /// later, unless it exceeds `POOL_LEN_MAX`.
    pub(crate) fn share(&mut self, buffer: BytesMut, len: usize) -> Bytes {
        let buffer = buffer.freeze();
        let body = buffer.slice(..len);
        if buffer.len() <= POOL_LEN_MAX {
            self.len += buffer.len();
            self.buffers.push_back(buffer);
            // Forget the oldest buffers, because their readers may never drop them.
            while self.len > POOL_LEN_MAX
                && let Some(oldest) = self.buffers.pop_front()
            {
                self.len -= oldest.len();
            }
        }
        body
    }

    /// Drops the pool's handles to all buffers.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the total bytes of the pooled buffers, including those still in use.
    pub(crate) fn held_len(&self) -> usize {
        self.len
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const LEN: usize = 100_000;

    #[test]
    fn a_buffer_is_used_again_once_nobody_reads_it() {
        let mut pool = Pool::default();
        assert!(pool.take(LEN).is_none());
        let body = pool.share(Pool::fresh(LEN), LEN - 7);
        let at = body.as_ptr().addr();
        assert!(at.is_multiple_of(ALIGN) && body.len() == LEN - 7);
        let view = body.slice(50..60);
        drop(body);
        assert!(pool.take(LEN).is_none(), "a part of it is still read");
        drop(view);
        assert!(
            pool.take(LEN / 5).is_none() && pool.take(LEN + 1).is_none(),
            "neither far too large nor too small"
        );
        let again = pool.take(LEN - 10).expect("free");
        assert_eq!((again.as_ptr().addr(), again.len(), pool.held_len()), (at, LEN, 0));
    }

    #[test]
    fn what_is_kept_is_bounded_and_readers_do_not_notice() {
        let mut pool = Pool::default();
        let bodies: Vec<Bytes> = (0..200).map(|_| pool.share(Pool::fresh(LEN), LEN)).collect();
        assert!(pool.held_len() <= POOL_LEN_MAX);
        assert!(pool.take(LEN).is_none(), "all of them are read");
        assert!(bodies.iter().all(|body| body.len() == LEN));
        let huge = pool.share(Pool::fresh(POOL_LEN_MAX + 1), POOL_LEN_MAX + 1);
        assert!(huge.is_unique(), "too large to be kept");
        drop(bodies);
        assert!(pool.take(LEN).is_some());
    }
}
