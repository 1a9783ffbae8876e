//! Serializes typed messages into bytes, and manages the buffers for that.
//!
//! ```text
//!   short: a thread's scratch buffer --copied--> the connection's buffer
//!   kept:  a thread's scratch buffer --copied--> a thread's chunk, many messages to an allocation
//!   long:  the scratch buffer itself is handed over; the thread takes another from the pool
//! ```

use std::cell::Cell;
use std::ops::Deref;
use std::sync::{Mutex, PoisonError};

use bytes::{Bytes, BytesMut};
use chinwag_core::rpc::Body;
use chinwag_core::rpc::config::COPY_LEN_MAX;
use rkyv::api::serialize_using;
use rkyv::rancor::Error;
use rkyv::ser::Serializer;
use rkyv::ser::allocator::Arena;
use rkyv::ser::sharing::Share;

use crate::base::received_buffers::ReceivedBuffers;
use crate::message::buffers::{self, Buffer};
use crate::message::cause;
use crate::message::depth::begin_packing;
use crate::message::method::Payload;

/// The bytes of one shared allocation for short messages. One unsent message keeps all of it alive.
const CHUNK_LEN: usize = 16 * 1024;

/// The most bytes that a scratch buffer is preallocated with. A longer message grows its buffer.
const HINT_MAX: usize = 2 * 1024 * 1024;

/// The buffers that a thread reuses to serialize messages.
#[derive(Default)]
struct Scratch {
    archive: Buffer,
    /// rkyv's scratch space, kept here to save a second thread-local access. The mutex is never
    /// locked: it only makes a [`Packed`] `Sync`.
    arena: Mutex<Arena>,
    /// The unused rest of the allocation into which short messages are copied.
    chunk: BytesMut,
    /// The expected length of the next long message, in bytes. It falls by at most half per
    /// message, so that alternating lengths do not regrow a buffer each time.
    hint: usize,
}

thread_local! {
    /// This thread's buffers, or `None` while they are in use. Serializing runs user code, which
    /// may serialize another message.
    static SCRATCH: Cell<Option<Box<Scratch>>> = const { Cell::new(None) };
}

/// A serialized message that has not been passed to a connection yet. A short one may still hold
/// its thread's scratch buffer.
pub struct Packed(Storage);

enum Storage {
    /// A short serialized message that is still in the scratch buffer.
    Scratch(ScratchGuard),
    Shared(Bytes),
}

/// A [`Scratch`] that was taken from its thread. It goes to whichever thread drops the guard.
struct ScratchGuard(Option<Box<Scratch>>);

/// Serializes `payload`. Drop or [share](Packed::share) the result before any `await`: until then,
/// other messages on this thread must allocate a new scratch buffer.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(crate) fn pack<T: Payload>(payload: &T) -> Result<Packed, Error> {
    let mut guard = ScratchGuard(SCRATCH.take());
    let scratch = guard.0.get_or_insert_default();
    let buffer = scratch.take_buffer();
    let mut serializer = Serializer::new(buffer, scratch.arena().acquire(), Share::new());

    let packing = begin_packing(&serializer);
    serialize_using::<_, Error>(payload, &mut serializer)?;
    drop(packing);

    scratch.archive = serializer.into_writer();
    Ok(guard.into_packed())
}

impl Packed {
    pub(crate) const EMPTY: Self = Self(Storage::Shared(Bytes::new()));

    /// Releases the scratch buffer, if the message is still in it, by copying the message out.
    #[inline]
    pub(crate) fn share(&mut self) {
        if let Storage::Scratch(guard) = &mut self.0 {
            self.0 = Storage::Shared(guard.copy());
        }
    }

    /// Moves a short message into an allocation of its own. In a queue it would otherwise keep a
    /// shared buffer alive, which may have a hundred times its length.
    #[inline]
    pub(crate) fn prepare_to_store(&mut self) {
        if self.len() <= COPY_LEN_MAX {
            *self = Bytes::copy_from_slice(self).into();
        }
    }

    /// Copies a long message if it is a small part of a received message.
    #[inline]
    pub(crate) fn prepare_for_queue(&mut self, buffers: &ReceivedBuffers) {
        if self.len() > COPY_LEN_MAX
            && let Some(copy) = buffers.copy_for_queue(self)
        {
            *self = copy.into();
        }
    }

    /// Returns the message as owned `Bytes`. It is copied if it is still in the scratch buffer.
    pub(crate) fn to_bytes(&self) -> Bytes {
        match &self.0 {
            Storage::Scratch(_) => Bytes::copy_from_slice(self),
            Storage::Shared(bytes) => bytes.clone(),
        }
    }

    /// Returns the message as a connection's `Body`. A short one is borrowed, because the
    /// connection copies it anyway.
    #[inline]
    pub(crate) fn to_body(&self) -> Body<'_> {
        match &self.0 {
            Storage::Shared(bytes) if bytes.len() > COPY_LEN_MAX => Body::Owned(bytes.clone()),
            _ => Body::Borrowed(self),
        }
    }
}

impl Deref for Packed {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Scratch(guard) => guard.0.as_ref().map_or(&[], |scratch| &scratch.archive),
            Storage::Shared(bytes) => bytes,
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
        Self(Storage::Shared(bytes))
    }
}

impl From<Packed> for Bytes {
    #[inline]
    fn from(packed: Packed) -> Self {
        match packed.0 {
            Storage::Scratch(mut guard) => guard.copy(),
            Storage::Shared(bytes) => bytes,
        }
    }
}

impl ScratchGuard {
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn into_packed(mut self) -> Packed {
        match &mut self.0 {
            Some(scratch) if scratch.archive.len() > COPY_LEN_MAX => scratch.share().into(),
            _ => Packed(Storage::Scratch(self)),
        }
    }

    #[inline]
    fn copy(&mut self) -> Bytes {
        self.0.as_mut().map(|scratch| scratch.copy()).unwrap_or_default()
    }
}

impl Drop for ScratchGuard {
    #[inline]
    fn drop(&mut self) {
        // If the thread is exiting, its thread-local is gone, and the buffers are just dropped.
        _ = SCRATCH.try_with(|place| self.0 = place.replace(self.0.take()));
    }
}

/// Serializes `payload` as a message, with the limit on its depth.
pub fn payload_to_bytes<T: Payload>(payload: &T) -> Result<Bytes, Error> {
    pack(payload).map(Bytes::from)
}

/// Returns a description of why serializing `payload` failed with `error`. Serializes it again to
/// find the cause.
#[cold]
pub fn explain_payload<T: Payload>(payload: &T, error: &Error) -> String {
    cause::explain(error, &|| drop(pack(payload)))
}

impl Scratch {
    /// Takes `archive`, emptied, to serialize the next message into it.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn take_buffer(&mut self) -> Buffer {
        if self.archive.capacity() < self.hint {
            self.archive = buffers::take(self.hint);
        }
        let mut buffer = std::mem::take(&mut self.archive);
        buffer.clear();
        buffer
    }

    #[inline]
    fn arena(&mut self) -> &mut Arena {
        self.arena.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Turns the buffer of a long message into `Bytes`, and updates `hint`. Copies only if the
    /// buffer is mostly empty.
    fn share(&mut self) -> Bytes {
        let mut buffer = std::mem::take(&mut self.archive);
        self.arena().shrink();
        self.hint = buffer.len().max(self.hint / 2).min(HINT_MAX);
        // A queued message must not pin a buffer of many times its length.
        if buffer.len() < buffer.capacity() / 4 {
            let mut fitting = Buffer::with_capacity(buffer.len());
            fitting.extend_from_slice(&buffer);
            buffers::give(std::mem::replace(&mut buffer, fitting));
        }
        buffers::share(buffer)
    }

    /// Copies the short message in `archive` into `chunk`, and returns the copy.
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
    use super::{payload_to_bytes as encode, *};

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
