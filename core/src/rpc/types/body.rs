//! [`Body`]: the payload of an outgoing message, borrowed or owned.

use alloc::vec::Vec;
use core::ops::Deref;

use bytes::Bytes;

use super::config::COPY_LEN_MAX;
use super::headers::Headers;

/// The payload of an outgoing message.
///
/// A short body is always copied into its frame. So borrowing it saves an allocation: the caller
/// can reuse one buffer for encoding. A long body (over [`COPY_LEN_MAX`]) is written without a copy
/// if it is [`Body::Owned`], and copied if it is borrowed.
#[derive(Clone, Debug)]
pub enum Body<'a> {
    /// Bytes that are copied before the sending method returns.
    Borrowed(&'a [u8]),
    /// Bytes that the connection keeps until they are written.
    Owned(Bytes),
}

impl Body<'_> {
    /// A body of no bytes.
    pub const EMPTY: Self = Self::Borrowed(&[]);

    /// Converts the body to owned bytes, copying it if it was borrowed.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Self::Borrowed(bytes) => Bytes::copy_from_slice(bytes),
            Self::Owned(bytes) => bytes,
        }
    }

    /// Returns the bytes if the message can take the fast path: its body is borrowed and small, and
    /// it has no headers or attachments.
    #[inline(always)]
    pub(crate) fn plain(&self, headers: &Headers, attachments: &[Bytes]) -> Option<&[u8]> {
        let Self::Borrowed(bytes) = *self else { return None };
        (bytes.len() <= COPY_LEN_MAX && headers.is_empty() && attachments.is_empty())
            .then_some(bytes)
    }

    /// Returns whether the body is short enough to be copied into its frame.
    pub(crate) fn is_small(&self) -> bool {
        self.len() <= COPY_LEN_MAX
    }
}

impl Deref for Body<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Owned(bytes) => bytes,
        }
    }
}

impl<'a> From<&'a [u8]> for Body<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self::Borrowed(bytes)
    }
}

impl<'a, const N: usize> From<&'a [u8; N]> for Body<'a> {
    fn from(bytes: &'a [u8; N]) -> Self {
        Self::Borrowed(bytes)
    }
}

impl From<Bytes> for Body<'_> {
    fn from(bytes: Bytes) -> Self {
        Self::Owned(bytes)
    }
}

impl From<Vec<u8>> for Body<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Owned(bytes.into())
    }
}
