//! [`Arena`]: storage for small received bodies, many of which share one allocation.

use bytes::{Bytes, BytesMut};

use crate::rpc::types::config::ALIGN;
use crate::rpc::types::sizes::padded;

/// Bytes of the arena's first allocation: enough for a nearly idle connection.
const CHUNK_LEN_MIN: usize = 1_024;
/// Bytes of the arena's largest allocation, and so the most memory that one retained small body can
/// pin. It holds a few hundred small bodies, or two of 8 KiB.
pub(crate) const CHUNK_LEN_MAX: usize = 16 * 1_024;

/// An allocator that copies bodies to 16-byte aligned offsets in a shared chunk of memory. A full
/// chunk is reused if all its bodies have been dropped. Otherwise a new one is allocated.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    /// The unused rest of the current chunk. Its length is 0, and its capacity starts at an aligned
    /// address.
    chunk: BytesMut,
    /// The full size of the current chunk, in bytes.
    chunk_len: usize,
    /// Counts of allocated and reused chunks, for tests, which cannot tell them apart by address.
    #[cfg(test)]
    counts: Counts,
}

/// Counts of the memory chunks that an [`Arena`] has used.
#[cfg(test)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    /// The number of newly allocated chunks.
    made: usize,
    /// The number of times that a chunk was reused after all its bodies were dropped.
    reused: usize,
}

impl Arena {
    /// Returns a 16-byte aligned copy of `bytes` in the shared chunk.
    pub(crate) fn copy(&mut self, bytes: &[u8]) -> Bytes {
        /// Aligned storage for the empty body. A reader may check the alignment before the length.
        #[repr(align(16))]
        struct Aligned([u8; ALIGN]);
        static EMPTY: Aligned = Aligned([0; ALIGN]);

        if bytes.is_empty() {
            return Bytes::from_static(&EMPTY.0[..0]);
        }
        let len = padded(bytes.len());
        if self.chunk.capacity() < len {
            self.renew(len);
        }
        self.chunk.extend_from_slice(bytes);
        if len > bytes.len() {
            self.chunk.resize(len, 0);
        }
        let mut body = self.chunk.split().freeze();
        body.truncate(bytes.len());
        body
    }

    /// Returns a 16-byte aligned copy of `bytes` in an allocation of its own.
    #[inline]
    pub(crate) fn copy_alone(bytes: &[u8]) -> Bytes {
        let mut alone = Self {
            chunk: BytesMut::with_capacity(padded(bytes.len()) + ALIGN),
            chunk_len: usize::MAX,
            #[cfg(test)]
            counts: Counts::default(),
        };
        align(&mut alone.chunk);
        alone.copy(bytes)
    }

    /// Reclaims the current chunk or allocates a new one, so that at least `len` bytes are free.
    fn renew(&mut self, len: usize) {
        if self.chunk_len < CHUNK_LEN_MAX
            || len > self.chunk_len
            || !self.chunk.try_reclaim(self.chunk_len)
        {
            self.chunk_len = (4 * self.chunk_len).clamp(CHUNK_LEN_MIN, CHUNK_LEN_MAX).max(len);
            self.chunk = BytesMut::with_capacity(self.chunk_len + ALIGN);
            #[cfg(test)]
            {
                self.counts.made += 1;
            }
        } else {
            #[cfg(test)]
            {
                self.counts.reused += 1;
            }
        }
        align(&mut self.chunk);
    }

    /// Releases the arena's hold on its current chunk.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the size of the current chunk, in bytes.
    pub(crate) fn held_len(&self) -> usize {
        self.chunk_len
    }
}

/// Advances the start of `buffer` to an address that is a multiple of [`ALIGN`]. The buffer must be
/// empty, and have at least that much capacity.
fn align(buffer: &mut BytesMut) {
    let addr = buffer.as_ptr().addr();
    buffer.resize(addr.next_multiple_of(ALIGN) - addr, 0);
    drop(buffer.split());
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn copies_are_aligned_exact_and_independent() {
        let mut arena = Arena::default();
        let mut kept = Vec::new();
        for len in (0..9_000).step_by(37) {
            let fill = u8::try_from(len % 251).expect("a byte");
            kept.push((fill, len, arena.copy(&vec![fill; len])));
        }
        for (fill, len, body) in &kept {
            assert!(body.as_ptr().addr().is_multiple_of(ALIGN) && body.len() == *len);
            assert!(body.iter().all(|byte| byte == fill), "no copy is written over");
        }
    }

    /// The test counts chunks instead of comparing addresses, which depend on the allocator and on
    /// other tests.
    #[test]
    fn a_chunk_whose_bodies_are_gone_is_used_again() {
        /// Bodies of 100 bytes in a chunk of the largest size.
        const BODIES: usize = CHUNK_LEN_MAX / 112;

        let mut arena = Arena::default();
        while arena.held_len() < CHUNK_LEN_MAX {
            arena.copy(&[1; 100]);
        }
        let first = arena.counts;
        for _ in 0..100 * BODIES {
            arena.copy(&[1; 100]);
        }
        let Counts { made, reused } = arena.counts;
        assert_eq!(made, first.made, "all are copied to one chunk");
        assert_eq!(reused, first.reused + 100, "which is used again each time that it is full");

        // A body that is kept keeps its chunk, and no other.
        let kept = arena.copy(&[9; 100]);
        for _ in 0..100 * BODIES {
            arena.copy(&[1; 100]);
        }
        let last = arena.counts;
        assert_eq!(last.made, made + 1, "one chunk takes the place of the one that is kept");
        assert_eq!(last.reused, reused + 99, "and is used again each time that it is full");
        assert!(kept.iter().all(|&byte| byte == 9));
    }
}
