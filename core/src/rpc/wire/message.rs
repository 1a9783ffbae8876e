//! [`Message`]: a message that waits to be encoded.

use super::content::Content;
use super::frame::{FrameHeader, Kind};
use crate::clock::Timestamp;
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::headers::Headers;
use crate::time::Instant;

/// A message that waits.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) header: FrameHeader,
    pub(crate) stamp: Timestamp,
    pub(crate) deadline: Option<Instant>,
    pub(crate) headers: Headers,
    pub(crate) content: Content,
    /// Of a request whose call streams: its largest chunk, 0 if it says nothing.
    pub(crate) chunk_len_max: u32,
    /// Of a one-way message whose header says so: its number in its channel.
    pub(crate) number: u64,
}

impl Message {
    /// Bytes of its body and its header.
    pub(crate) fn len(&self) -> usize {
        self.content.len() + FrameHeader::LEN
    }

    /// Whether it is an answer that counts in their window (§5.12.7).
    pub(crate) fn takes_credit(&self) -> bool {
        self.header.kind == Kind::Response && self.content.len() > COPY_LEN_MAX
    }
}
