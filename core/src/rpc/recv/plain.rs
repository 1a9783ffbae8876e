//! [`Plain`]: the head of a small request or answer without headers or attachments.

use crate::clock::Timestamp;
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::sizes::padded;
use crate::rpc::wire::frame::{EXTENSION_FIXED_LEN, FrameHeader};

/// Header and extension of a plain frame.
pub(crate) const HEAD_LEN: usize = FrameHeader::LEN + EXTENSION_FIXED_LEN;

/// A plain frame at the front of the receiver.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plain {
    pub(crate) header: FrameHeader,
    pub(crate) stamp: Timestamp,
    pub(crate) timeout: u64,
}

impl Plain {
    /// The plain frame that begins with `head`, if it does.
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

    /// Bytes of its body, and with the padding.
    #[inline(always)]
    pub(crate) fn body_len(&self) -> (usize, usize) {
        (self.header.body_len as usize, padded(self.header.body_len as usize))
    }
}
