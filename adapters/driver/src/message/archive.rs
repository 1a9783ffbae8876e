//! How a typed message becomes bytes, and where the memory for that comes from.
//!
//! ```text
//!   short: a thread's scratch buffer --copied--> the connection's buffer
//!   kept:  a thread's scratch buffer --copied--> a thread's chunk, many messages to an allocation
//!   long:  the scratch buffer itself, given away; the next one is one that came back
//! ```

use std::cell::Cell;
use std::ops::Deref;
use std::sync::{Mutex, PoisonError};

use bytes::{Bytes, BytesMut};
use chinwag_core::rpc::Body;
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
    /// rkyv's own scratch space, which it would otherwise look for in another thread-local. The
    /// mutex is never locked: it makes a [`Packed`] `Sync`.
    arena: Mutex<Arena>,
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

/// The bytes of a message on their way to a connection.
pub struct Packed(Place);

enum Place {
    /// A short archive that still lies in its thread's scratch buffer.
    Scratch(ScratchGuard),
    Shared(Bytes),
}

/// A thread's [`Scratch`] while it is in use. Its drop gives that to the thread which runs it.
struct ScratchGuard(Option<Box<Scratch>>);

/// Encodes `payload`. Drop or [share](Packed::share) the result before any wait: until then, other
/// messages of this thread need a new scratch buffer.
#[inline(always)]
pub(crate) fn pack<T: Payload>(payload: &T) -> Result<Packed, Error> {
    let mut guard = ScratchGuard(SCRATCH.take());
    let scratch = guard.0.get_or_insert_default();
    scratch.encode(payload)?;
    if scratch.archive.len() > COPY_LEN_MAX {
        return Ok(scratch.share().into());
    }
    Ok(Packed(Place::Scratch(guard)))
}

impl Packed {
    pub(crate) const EMPTY: Self = Self(Place::Shared(Bytes::new()));

    /// Copies the bytes out of the scratch buffer, if they are there.
    #[inline]
    pub(crate) fn share(&mut self) {
        if let Place::Scratch(guard) = &mut self.0 {
            self.0 = Place::Shared(guard.copy());
        }
    }

    /// Returns bytes that can be kept.
    pub(crate) fn to_bytes(&self) -> Bytes {
        match &self.0 {
            Place::Scratch(_) => Bytes::copy_from_slice(self),
            Place::Shared(bytes) => bytes.clone(),
        }
    }

    /// Returns the body for a connection, which copies a short one anyway.
    #[inline]
    pub(crate) fn to_body(&self) -> Body<'_> {
        match &self.0 {
            Place::Shared(bytes) if bytes.len() > COPY_LEN_MAX => Body::Owned(bytes.clone()),
            _ => Body::Borrowed(self),
        }
    }
}

impl Deref for Packed {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Place::Scratch(guard) => guard.0.as_ref().map_or(&[], |scratch| &scratch.archive),
            Place::Shared(bytes) => bytes,
        }
    }
}

impl Clone for Packed {
    fn clone(&self) -> Self {
        self.to_bytes().into()
    }
}

impl From<Bytes> for Packed {
    #[inline]
    fn from(bytes: Bytes) -> Self {
        Self(Place::Shared(bytes))
    }
}

impl From<Packed> for Bytes {
    #[inline]
    fn from(packed: Packed) -> Self {
        match packed.0 {
            Place::Scratch(mut guard) => guard.copy(),
            Place::Shared(bytes) => bytes,
        }
    }
}

impl ScratchGuard {
    #[inline]
    fn copy(&mut self) -> Bytes {
        self.0.as_mut().map(|scratch| scratch.copy()).unwrap_or_default()
    }
}

impl Drop for ScratchGuard {
    #[inline]
    fn drop(&mut self) {
        // A thread that is ending has no place for it.
        _ = SCRATCH.try_with(|place| self.0 = place.replace(self.0.take()));
    }
}

/// Returns why `payload` was not encoded.
#[cold]
pub fn explain_payload<T: Payload>(payload: &T, error: &Error) -> String {
    cause::explain(error, &|| drop(pack(payload)))
}

impl Scratch {
    #[inline(always)]
    fn encode<T: Payload>(&mut self, payload: &T) -> Result<(), Error> {
        if self.archive.capacity() < self.hint {
            self.archive = buffers::take(self.hint);
        }
        let mut buffer = std::mem::take(&mut self.archive);
        buffer.clear();
        self.archive = to_bytes_in_with_alloc(payload, buffer, self.arena().acquire())?;
        Ok(())
    }

    #[inline]
    fn arena(&mut self) -> &mut Arena {
        self.arena.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the buffer of a long message away.
    fn share(&mut self) -> Bytes {
        let mut buffer = std::mem::take(&mut self.archive);
        self.arena().shrink();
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

    fn encode<T: Payload>(payload: &T) -> Result<Bytes, Error> {
        pack(payload).map(Bytes::from)
    }

    #[test]
    fn a_message_in_the_scratch_buffer_outlasts_others_and_its_thread() {
        let first = std::thread::scope(|scope| {
            let packing = scope.spawn(|| {
                let first = pack(&vec![1_u8; 100]).expect("bytes");
                drop(pack(&vec![2_u8; 100]));
                first
            });
            packing.join().expect("it packs")
        });
        assert_eq!(first[..], encode(&vec![1_u8; 100]).expect("bytes")[..]);
        assert_eq!(first.clone()[..], first[..]);
    }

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
