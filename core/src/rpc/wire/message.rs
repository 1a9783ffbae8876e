//! [`Message`]: an outgoing message that is queued and not encoded yet.

use super::content::Content;
use super::frame::{FrameHeader, Kind};
use crate::clock::Timestamp;
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::headers::Headers;
use crate::time::Instant;

/// An outgoing message that owns its data and is not encoded yet.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) header: FrameHeader,
    pub(crate) stamp: Timestamp,
    pub(crate) deadline: Option<Instant>,
    pub(crate) headers: Headers,
    pub(crate) content: Content,
    /// The largest chunk that a streaming request declares, in bytes; otherwise 0.
    pub(crate) chunk_len_max: u32,
    /// The sequence number of a one-way message in its channel; otherwise 0.
    pub(crate) number: u64,
}

impl Message {
    /// Returns the bytes of the frame header, the body and the attachments.
    pub(crate) fn len(&self) -> usize {
        self.content.len() + FrameHeader::LEN
    }

    /// Returns whether this is a response over 8 KiB, which needs credit from the peer (§5.12.7).
    pub(crate) fn takes_credit(&self) -> bool {
        self.header.kind == Kind::Response && self.content.len() > COPY_LEN_MAX
    }
}
