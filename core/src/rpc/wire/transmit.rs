//! [`Transmit`]: a write buffer that holds encoded frames, and refers to long bodies without
//! copying them.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Buf, Bytes};

use crate::rpc::types::trash::Trash;

/// The maximum number of slices for one vectored write. Common systems allow 1,024 per `writev`,
/// but the gains end long before that.
pub const SLICES_MAX: usize = 64;

/// The capacity in bytes above which a drained buffer is freed, so that one burst does not hold
/// memory forever.
const KEPT_CAPACITY: usize = 256 * 1024;

/// Bytes to be written to the stream, in order. Long bodies are held by reference, not copied.
///
/// A driver keeps one per connection. [`poll_transmit`](crate::rpc::Connection::poll_transmit)
/// fills it, the driver writes its [`slices`](Self::slices) with one vectored write, and
/// [`advance`](Self::advance) removes the written bytes.
#[derive(Debug, Default)]
pub struct Transmit {
    /// The encoded frames, without their long bodies. The first `at` bytes are already written.
    encoded: Vec<u8>,
    at: usize,
    /// The long bodies to insert between the bytes of `encoded`, in stream order.
    splices: VecDeque<Splice>,
    /// The bytes left to write, in `encoded` and `splices` together.
    len: usize,
}

#[derive(Debug)]
struct Splice {
    /// The offset in `encoded` at which `body` is inserted.
    after: usize,
    /// The unwritten rest of the body. It is never empty.
    body: Bytes,
}

impl Transmit {
    /// Returns an empty buffer.
    pub const fn new() -> Self {
        Self { encoded: Vec::new(), at: 0, splices: VecDeque::new(), len: 0 }
    }

    /// Returns the number of bytes left to write.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether nothing is left to write.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the unwritten bytes in order, as at most [`SLICES_MAX`] non-empty slices. More may
    /// follow once these are written.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let mut at = self.at;
        let mut splices = self.splices.iter();
        let mut pending_body: Option<&Bytes> = None;

        // The slices alternate: the encoded bytes up to the next long body, and then that body.
        let next = move || {
            if let Some(body) = pending_body.take() {
                return Some(&body[..]);
            }

            let (end, next_body) = match splices.next() {
                Some(splice) => (splice.after, Some(&splice.body)),
                None => (self.encoded.len(), None),
            };
            let run = &self.encoded[at..end];
            at = end;
            if run.is_empty() {
                // A long body comes next, or nothing is left.
                return next_body.map(|body| &body[..]);
            }
            pending_body = next_body;
            Some(run)
        };
        core::iter::from_fn(next).take(SLICES_MAX)
    }

    /// Removes the first `len` bytes, which have been written. A `len` beyond the end removes all.
    pub fn advance(&mut self, len: usize) {
        let mut rest = len.min(self.len);
        self.len -= rest;

        // Each step consumes encoded bytes up to the next long body, or else that body.
        while rest > 0 {
            let end = self.splices.front().map_or(self.encoded.len(), |splice| splice.after);
            if self.at < end {
                let step = rest.min(end - self.at);
                self.at += step;
                rest -= step;
            } else if let Some(splice) = self.splices.front_mut() {
                let step = rest.min(splice.body.len());
                splice.body.advance(step);
                rest -= step;
                if splice.body.is_empty() {
                    self.splices.pop_front();
                }
            }
        }

        if self.len == 0 {
            self.clear();
        } else if self.at > KEPT_CAPACITY && self.at > self.encoded.len() / 2 {
            // A buffer that never drains would keep growing. Its written part is removed only when
            // that is the larger half, so fewer bytes are moved than were written.
            self.encoded.drain(..self.at);
            self.splices.iter_mut().for_each(|splice| splice.after -= self.at);
            self.at = 0;
        }
    }

    /// Discards the unwritten bytes. Keeps the buffer's allocation, unless it is over 256 KiB.
    pub fn clear(&mut self) {
        self.encoded.clear();
        self.splices.clear();
        self.at = 0;
        self.len = 0;
        if self.encoded.capacity() > KEPT_CAPACITY {
            self.encoded = Vec::new();
        }
    }

    /// Drops the buffer, and moves its unwritten long bodies to `trash`, which the driver drops
    /// outside its locks.
    pub(crate) fn discard(self, trash: &mut Trash) {
        trash.extend(self.splices.into_iter().map(|splice| splice.body));
    }

    /// Appends copies of `parts`, and pads their total length with zeros to a multiple of 16.
    pub(crate) fn encode(&mut self, parts: &[&[u8]]) {
        let before = self.encoded.len();
        for part in parts {
            self.encoded.extend_from_slice(part);
        }
        let len = crate::rpc::types::sizes::padded(self.encoded.len() - before);
        self.encoded.resize(before + len, 0);
        self.len += len;
    }

    /// Appends a frame: `head` as little-endian words, then `body` padded to a multiple of 16.
    /// Returns the frame's length in bytes.
    #[inline(always)]
    pub(crate) fn frame<const N: usize>(&mut self, head: [u64; N], body: &[u8]) -> usize {
        let len = size_of_val(&head) + crate::rpc::types::sizes::padded(body.len());
        let end = self.encoded.len() + len;
        self.encoded.extend_from_slice(head.map(u64::to_le_bytes).as_flattened());
        self.encoded.extend_from_slice(body);
        // Appending a fixed number of zeros is one store. A variable number would call `memset`.
        self.encoded.extend_from_slice(&[0; 16]);
        self.encoded.truncate(end);
        self.len += len;
        len
    }

    /// Appends `body` by reference, without copying it.
    pub(crate) fn splice(&mut self, body: Bytes) {
        if !body.is_empty() {
            self.len += body.len();
            self.splices.push_back(Splice { after: self.encoded.len(), body });
        }
    }

    /// Appends `len` zero bytes.
    pub(crate) fn zeros(&mut self, len: usize) {
        self.encoded.resize(self.encoded.len() + len, 0);
        self.len += len;
    }

    /// Moves at most `len_max` bytes from the front of `queue` to the end of `self`, and returns
    /// how many.
    pub(crate) fn take(&mut self, queue: &mut Self, len_max: usize) -> usize {
        if self.is_empty() && queue.len <= len_max {
            // The usual case: swap the buffers, and copy nothing.
            core::mem::swap(self, queue);
            return self.len;
        }

        // Otherwise encoded bytes are copied, and long bodies are passed on by reference.
        let mut left = len_max.min(queue.len);
        let taken = left;
        while left > 0 {
            let end = queue.splices.front().map_or(queue.encoded.len(), |splice| splice.after);
            let step = if queue.at < end {
                let run = &queue.encoded[queue.at..end];
                let run = &run[..run.len().min(left)];
                self.encoded.extend_from_slice(run);
                self.len += run.len();
                run.len()
            } else {
                let Some(splice) = queue.splices.front() else { break };
                let step = splice.body.len().min(left);
                self.splice(splice.body.slice(..step));
                step
            };
            queue.advance(step);
            left -= step;
        }
        taken
    }
}

#[cfg(test)]
mod tests;
