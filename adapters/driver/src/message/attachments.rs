//! [`Attachments`]: the bytes that travel beside a body.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;

/// A list of attachments in one word. Few calls have any, and a call's parts are moved and dropped
/// many times on their way.
#[derive(Clone, Debug, Default)]
#[expect(clippy::box_collection, reason = "8 bytes where a vector has 24")]
pub(crate) struct Attachments(Option<Box<Vec<Bytes>>>);

impl Attachments {
    pub(crate) const NONE: Self = Self(None);

    /// Returns the bytes of all of them.
    #[inline]
    pub(crate) fn bytes_len(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.iter().map(Bytes::len).sum())
    }
}

impl From<Vec<Bytes>> for Attachments {
    #[inline]
    fn from(all: Vec<Bytes>) -> Self {
        if all.capacity() == 0 {
            // It owns nothing, and its drop would be a call.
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
