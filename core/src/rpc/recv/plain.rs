//! [`Plain`]: the parsed start of a *plain* frame, which is a small request or response without
//! headers or attachments.

use crate::clock::Timestamp;
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::sizes::padded;
use crate::rpc::wire::frame::{EXTENSION_FIXED_LEN, FrameHeader};

/// Bytes before the body of a small message without headers or attachments: the frame header, the
/// timestamp and the timeout.
pub(crate) const HEAD_LEN: usize = FrameHeader::LEN + EXTENSION_FIXED_LEN;

/// The parsed start of a small request or successful response that has no flags, headers or
/// attachments. Such frames take the fast path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plain {
    pub(crate) header: FrameHeader,
    pub(crate) stamp: Timestamp,
    pub(crate) timeout: u64,
}

impl Plain {
    /// Parses `head`. Returns `None` unless it starts a small request or successful response
    /// without flags, headers or attachments.
    #[inline(always)]
    pub(crate) fn decode(head: &[u8; HEAD_LEN]) -> Option<Self> {
        let (header, extension) = head.split_first_chunk()?;
        let kind = FrameHeader::plain_kind(header)?;
        let header = FrameHeader { kind, ..FrameHeader::decode(header) };
        let is_plain = header.body_len as usize <= COPY_LEN_MAX;
        let (stamp, timeout) = extension.split_first_chunk()?;
        let timeout = u64::from_le_bytes(*timeout.first_chunk()?);
        is_plain.then(|| Self {
            header,
            stamp: Timestamp::from_raw(u64::from_le_bytes(*stamp)),
            timeout,
        })
    }

    /// Returns the body's length in bytes, without padding.
    #[inline(always)]
    pub(crate) fn body_len(&self) -> usize {
        self.header.body_len as usize
    }

    /// Returns the body's length in bytes, with padding.
    #[inline(always)]
    pub(crate) fn padded_len(&self) -> usize {
        padded(self.body_len())
    }
}
