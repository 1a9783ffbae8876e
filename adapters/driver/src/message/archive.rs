//! How a typed message becomes bytes, and where the memory for that comes from.
//!
//! ```text
//!   short: a thread's scratch buffer --copied--> a thread's chunk, many messages to an allocation
//!   long:  the scratch buffer itself, given away; the next one is one that came back
//! ```

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use chinwag_core::rpc::config::COPY_LEN_MAX;
use rkyv::api::high::to_bytes_in_with_alloc;
use rkyv::rancor::Error;
use rkyv::ser::allocator::Arena;

use crate::message::buffers::{self, Buffer};
use crate::message::cause;
use crate::message::method::Payload;

/// Bytes of a chunk: what a short message keeps alive until it is sent.
const CHUNK_LEN: usize = 16 * 1024;

/// What a thread's scratch buffer is made for at most; longer messages grow theirs.
const HINT_MAX: usize = 2 * 1024 * 1024;

/// What a thread keeps at hand.
#[derive(Default)]
struct Scratch {
    archive: Buffer,
    /// rkyv's own scratch space, which it would otherwise look for in another thread-local.
    arena: Arena,
    /// The rest of the chunk.
    chunk: BytesMut,
    /// The length that the next long message is expected to have. It falls by half at most, so that
    /// lengths that alternate do not grow a buffer each time.
    hint: usize,
}

thread_local! {
    /// `None` while it is in use: serializing calls the user's code, which may come here again.
    static SCRATCH: Cell<Option<Box<Scratch>>> = const { Cell::new(None) };
}

/// `payload` as bytes.
#[inline(always)]
pub(crate) fn encode<T: Payload>(payload: &T) -> Result<Bytes, Error> {
    let mut scratch = SCRATCH.take().unwrap_or_default();
    let encoded = scratch.encode(payload);
    SCRATCH.set(Some(scratch));
    encoded
}

/// Returns why `payload` was not encoded.
#[cold]
pub fn explain_payload<T: Payload>(payload: &T, error: &Error) -> String {
    cause::explain(error, &|| drop(encode(payload)))
}

impl Scratch {
    #[inline(always)]
    fn encode<T: Payload>(&mut self, payload: &T) -> Result<Bytes, Error> {
        if self.archive.capacity() < self.hint {
            self.archive = buffers::take(self.hint);
        }
        let mut buffer = std::mem::take(&mut self.archive);
        buffer.clear();
        let buffer = to_bytes_in_with_alloc::<_, _, Error>(payload, buffer, self.arena.acquire())?;
        if buffer.len() > COPY_LEN_MAX {
            return Ok(self.share(buffer));
        }
        self.archive = buffer;
        Ok(self.copy())
    }

    /// Gives the buffer of a long message away.
    fn share(&mut self, mut buffer: Buffer) -> Bytes {
        self.arena.shrink();
        self.hint = buffer.len().max(self.hint / 2).min(HINT_MAX);
        // A message that waits must not hold many times its length.
        if buffer.len() < buffer.capacity() / 4 {
            let mut fitting = Buffer::with_capacity(buffer.len());
            fitting.extend_from_slice(&buffer);
            buffers::give(std::mem::replace(&mut buffer, fitting));
        }
        buffers::share(buffer)
    }

    /// Returns a copy of the short message in the archive.
    #[inline]
    fn copy(&mut self) -> Bytes {
        let bytes = &self.archive[..];
        if self.chunk.capacity() < bytes.len() && !self.chunk.try_reclaim(CHUNK_LEN) {
            self.chunk = BytesMut::with_capacity(CHUNK_LEN);
        }
        self.chunk.extend_from_slice(bytes);
        self.chunk.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_any_length_are_what_rkyv_makes_of_them() {
        for len in (0..40_000).step_by(1_013).chain([300_000, 7, 300_000, 20]) {
            let message: Vec<u8> = (0..len).map(|at: usize| at.to_le_bytes()[0]).collect();
            let encoded = encode(&message).expect("bytes");
            let expected = rkyv::api::high::to_bytes_in::<_, Error>(&message, Buffer::new());
            assert_eq!(encoded[..], expected.expect("bytes")[..], "{len}");
        }
    }

    #[test]
    fn a_message_is_not_written_over_while_it_is_held() {
        let messages: Vec<Vec<u8>> = (0..200).map(|at| vec![at; usize::from(at) * 100]).collect();
        let encoded: Vec<Bytes> =
            messages.iter().map(|message| encode(message).expect("bytes")).collect();
        let again: Vec<Bytes> =
            messages.iter().map(|message| encode(message).expect("bytes")).collect();
        assert_eq!(encoded, again);
    }
}
