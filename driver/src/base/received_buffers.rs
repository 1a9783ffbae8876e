//! [`ReceivedBuffers`]: the memory of a node's large received requests, and of its large received
//! replies and chunks that have attachments (`docs/protocol.md` §5.12.4).
//!
//! A message's body and attachments are slices of one buffer, and any slice keeps all of that
//! buffer alive. This has two consequences:
//!
//! - A handler may keep a slice for as long as it likes. So the request's charge ends with its
//!   handler, or with its last slice if that is dropped earlier.
//! - A queue counts only the bytes of a slice. `Bytes` does not tell the size of its buffer, so the
//!   node lists the buffers by address, and a queue copies a small slice of a large one.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use chinwag_core::__driver::rpc::RequestCharge;
use chinwag_core::rpc::config::COPY_LEN_MAX;

use crate::base::sync::lock;

/// The length of each live buffer, by the address of its first byte. Clones share the list.
///
/// The list may be locked while any other lock of the driver is held.
#[derive(Clone, Default)]
pub(crate) struct ReceivedBuffers(Arc<Mutex<BTreeMap<usize, usize>>>);

/// The state that all slices of one message share.
struct Buffer {
    list: ReceivedBuffers,
    address: usize,
    charge: Mutex<Option<RequestCharge>>,
}

/// The owner of a message's body, or of one of its attachments.
struct Part {
    // Declared first, so that the buffer leaves the list before its address can be used again.
    _buffer: Arc<Buffer>,
    bytes: Bytes,
}

/// A guard that releases a request's charge when it is dropped. It lives as long as the request
/// waits for its handler, or that handler runs.
pub(crate) struct HandlerCharge(Weak<Buffer>);

impl ReceivedBuffers {
    /// Lists the buffer of a received request, and ties `charge` to its `body` and `attachments`.
    pub(crate) fn adopt(
        &self,
        charge: RequestCharge,
        body: &mut Bytes,
        attachments: &mut [Bytes],
    ) -> HandlerCharge {
        let buffer = self.list(Some(charge), body, attachments);
        HandlerCharge(Arc::downgrade(&buffer))
    }

    /// Lists the buffer of a received reply or chunk, if its `body` may be a small part of it.
    #[inline]
    pub(crate) fn list_if_attached(&self, body: &mut Bytes, attachments: &mut [Bytes]) {
        if attachments.is_empty() {
            return;
        }

        // A queue copies each part of a shorter message anyway.
        let len = body.len() + attachments.iter().map(Bytes::len).sum::<usize>();
        if len > COPY_LEN_MAX {
            self.list(None, body, attachments);
        }
    }

    /// Lists the buffer of a message until the last slice of its `body` and `attachments` is
    /// dropped.
    fn list(
        &self,
        charge: Option<RequestCharge>,
        body: &mut Bytes,
        attachments: &mut [Bytes],
    ) -> Arc<Buffer> {
        let parts = once(&*body).chain(&*attachments);
        // An empty part need not have an address in the buffer.
        let mut ranges = parts.filter(|part| !part.is_empty()).map(|part| part.as_ptr_range());
        let first = ranges.next().expect("a listed message has over 8 KiB");
        let address = first.start.addr();
        let end = ranges.next_back().unwrap_or(first).end.addr();
        lock(&self.0).insert(address, end - address);

        let charge = Mutex::new(charge);
        let buffer = Arc::new(Buffer { list: self.clone(), address, charge });
        // An empty part does not keep the buffer alive, so it must not keep it listed.
        for part in once(body).chain(attachments).filter(|part| !part.is_empty()) {
            let bytes = std::mem::take(part);
            *part = Bytes::from_owner(Part { _buffer: buffer.clone(), bytes });
        }
        buffer
    }

    /// Returns a copy of `part` for a queue, if `part` may keep more than twice its length alive.
    pub(crate) fn copy_for_queue(&self, part: &[u8]) -> Option<Bytes> {
        // A short part is quicker to copy than to look up. It may also lie in a buffer that is not
        // listed, such as the one that small requests share.
        let is_copied = part.len() <= COPY_LEN_MAX || self.len_around(part) > 2 * part.len();
        is_copied.then(|| Bytes::copy_from_slice(part))
    }

    /// Replaces each of `parts` for which [`Self::copy_for_queue`] returns a copy.
    pub(crate) fn prepare_for_queue(&self, parts: &mut [Bytes]) {
        for part in parts {
            if let Some(copy) = self.copy_for_queue(part) {
                *part = copy;
            }
        }
    }

    /// Returns the length of the listed buffer in which `part` lies, or 0 if there is none.
    fn len_around(&self, part: &[u8]) -> usize {
        let address = part.as_ptr().addr();
        match lock(&self.0).range(..=address).next_back() {
            Some((start, &len)) if address < start + len => len,
            _ => 0,
        }
    }
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        lock(&self.list.0).remove(&self.address);
    }
}

impl Drop for HandlerCharge {
    fn drop(&mut self) {
        if let Some(buffer) = self.0.upgrade() {
            lock(&buffer.charge).take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_listed_as_long_as_a_part_keeps_it_alive() {
        let buffers = ReceivedBuffers::default();
        let mut body = Bytes::new();
        let mut attachments = [Bytes::from(vec![7; 100_000])];
        buffers.list_if_attached(&mut body, &mut attachments);

        let part = attachments[0].slice(..10_000);
        drop(attachments);
        assert!(buffers.copy_for_queue(&part).is_some());

        drop(part);
        assert!(lock(&buffers.0).is_empty(), "only the empty body is left: {body:?}");
    }
}
