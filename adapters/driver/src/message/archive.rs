//! How a typed message becomes bytes, and where the memory for that comes from.
//!
//! ```text
//!   short: a thread's scratch buffer --copied--> a thread's chunk, many messages to an allocation
//!   long:  the scratch buffer itself, given away; the next one is one that came back
//! ```

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use chinwag_core::rpc::config::COPY_LEN_MAX;
use rkyv::rancor::Error;

use crate::message::buffers::{self, Buffer};
use crate::message::method::Payload;

/// Bytes of a chunk: what a short message keeps alive until it is sent.
const CHUNK_LEN: usize = 16 * 1024;

/// What a thread's scratch buffer is made for at most; longer messages grow theirs.
const HINT_MAX: usize = 2 * 1024 * 1024;

/// What a thread keeps at hand.
#[derive(Default)]
struct Scratch {
    archive: Buffer,
    /// The rest of the chunk.
    chunk: BytesMut,
    /// The length that the next long message is expected to have. It falls by half at most, so that
    /// lengths that alternate do not grow a buffer each time.
    hint: usize,
}

thread_local! {
    static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// `payload` as bytes.
pub(crate) fn encode<T: Payload>(payload: &T) -> Result<Bytes, Error> {
    SCRATCH.with(|scratch| match scratch.try_borrow_mut() {
        Ok(mut scratch) => scratch.encode(payload),
        // Serializing calls the user's code, which has come here again.
        Err(_) => Scratch::default().encode(payload),
    })
}

impl Scratch {
    fn encode<T: Payload>(&mut self, payload: &T) -> Result<Bytes, Error> {
        let mut buffer = std::mem::take(&mut self.archive);
        if buffer.capacity() < self.hint {
            buffer = buffers::take(self.hint);
        }
        buffer.clear();
        let mut buffer = rkyv::api::high::to_bytes_in::<_, Error>(payload, buffer)?;
        if buffer.len() <= COPY_LEN_MAX {
            let bytes = self.copy(&buffer);
            self.archive = buffer;
            return Ok(bytes);
        }
        self.hint = buffer.len().max(self.hint / 2).min(HINT_MAX);
        // A message that waits must not hold many times its length.
        if buffer.len() < buffer.capacity() / 4 {
            let mut fitting = Buffer::with_capacity(buffer.len());
            fitting.extend_from_slice(&buffer);
            buffers::give(std::mem::replace(&mut buffer, fitting));
        }
        Ok(buffers::share(buffer))
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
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
