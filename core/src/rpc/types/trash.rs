//! [`Trash`]: user buffers that a connection no longer needs. Dropping them may run any code, so
//! the driver drops them where it holds no lock.

use alloc::vec::Vec;

use bytes::Bytes;

use super::body::Body;

/// User buffers that must be dropped where no lock is held. See
/// [`Connection::take_trash`](crate::rpc::Connection::take_trash).
#[must_use = "it is to be dropped where no lock is held"]
#[derive(Debug, Default)]
pub struct Trash(Vec<Bytes>);

impl Trash {
    pub(crate) fn put(&mut self, bytes: Bytes) {
        // Keep an empty buffer too: it may still have an owner whose drop runs user code.
        self.0.push(bytes);
    }

    /// Keeps an owned `body` that was copied or will not be sent, to be dropped later outside
    /// locks, because that may run user code. Ignores a borrowed one.
    pub(crate) fn put_body(&mut self, body: Body<'_>) {
        if let Body::Owned(bytes) = body {
            self.put(bytes);
        }
    }

    pub(crate) fn extend(&mut self, all: impl IntoIterator<Item = Bytes>) {
        all.into_iter().for_each(|bytes| self.put(bytes));
    }

    /// Returns whether there is nothing to drop.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
