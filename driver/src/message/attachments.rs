//! [`Attachments`]: raw byte buffers that are sent along with a message's body.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;

/// A list of attachments, stored in one pointer. It is small because few calls have any, and a
/// call's parts are moved and dropped many times.
#[derive(Clone, Debug, Default)]
#[expect(clippy::box_collection, reason = "8 bytes where a vector has 24")]
pub(crate) struct Attachments(Option<Box<Vec<Bytes>>>);

impl Attachments {
    pub(crate) const NONE: Self = Self(None);

    /// Adds `bytes` as the last attachment.
    pub(crate) fn push(&mut self, bytes: Bytes) {
        self.0.get_or_insert_default().push(bytes);
    }

    /// Returns the total length of all attachments, in bytes.
    #[inline]
    pub(crate) fn bytes_len(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.iter().map(Bytes::len).sum())
    }
}

impl From<Vec<Bytes>> for Attachments {
    #[inline]
    fn from(all: Vec<Bytes>) -> Self {
        if all.capacity() == 0 {
            // The vector owns no memory, so skip the function call to its destructor.
            std::mem::forget(all);
            return Self::NONE;
        }
        Self(Some(Box::new(all)))
    }
}

impl From<Attachments> for Vec<Bytes> {
    #[inline]
    fn from(attachments: Attachments) -> Self {
        attachments.0.map_or_else(Self::new, |all| *all)
    }
}

impl Deref for Attachments {
    type Target = [Bytes];

    #[inline]
    fn deref(&self) -> &[Bytes] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}

impl DerefMut for Attachments {
    fn deref_mut(&mut self) -> &mut [Bytes] {
        self.0.as_deref_mut().map_or(&mut [], Vec::as_mut_slice)
    }
}
