//! [`Answers`]: memory accounting for large responses that are queued for the socket
//! (`docs/protocol.md` §5.12.7).
//!
//! Responses need no credit, because the caller has asked for them. The hello still names a window
//! for them, so this side grants unlimited credit when the first large response arrives.

use alloc::sync::Arc;

use super::budget::{ALL_OF_IT, Budget, Charge};
use crate::rpc::types::config::Config;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;

/// The `code` of a `Credit` frame that grants flow-control credit for responses, not for a stream.
pub(crate) const ANSWERS: u16 = 3;

#[derive(Debug)]
pub(crate) struct Answers {
    /// Bytes of responses that may be queued before they use the overflow budget, which all
    /// connections of the node share.
    queued_max: usize,
    /// The reservation, in memory that all connections share, for queued response bytes beyond
    /// `queued_max`. `None` if the connection has no node budget.
    beyond: Option<Charge>,
    pub(crate) has_granted: bool,
    pub(crate) is_grant_due: bool,
}

impl Answers {
    pub(crate) fn new(config: &Config, node: Option<&Arc<Budget>>) -> Self {
        let beyond = node.and_then(|node| node.overflow()?.try_reserve(0, ALL_OF_IT));
        Self { queued_max: config.answers_out_max, beyond, has_granted: false, is_grant_due: false }
    }

    /// Takes away the connection's own allowance, so that every large response uses the overflow
    /// budget.
    pub(crate) fn share_all(&mut self) {
        self.queued_max = 0;
    }

    /// Returns the bytes that are reserved in the overflow budget.
    pub(crate) fn shared_len(&self) -> usize {
        self.beyond.as_ref().map_or(0, Charge::amount)
    }

    /// Reserves memory for a total of `len` bytes of queued responses. Returns `false` if there is
    /// not enough.
    pub(crate) fn queue(&mut self, len: usize) -> bool {
        let beyond = len.saturating_sub(self.queued_max);
        self.beyond.as_mut().map_or(beyond == 0, |charge| charge.resize(beyond))
    }

    /// Shrinks the reservation in the memory that all connections share, now that `len` bytes of
    /// responses are queued. Only the bytes beyond `queued_max` stay reserved.
    #[inline]
    pub(crate) fn shrink(&mut self, len: usize) {
        if let Some(charge) = &mut self.beyond {
            charge.shrink(len.saturating_sub(self.queued_max));
        }
    }

    /// Records that a large response has begun to arrive. After the first one, this side must grant
    /// the peer unlimited credit for responses.
    pub(crate) fn begin(&mut self) {
        self.is_grant_due = !self.has_granted;
    }

    /// Queues the one `Credit` frame that grants unlimited credit for responses, if it is due.
    pub(crate) fn send_grant(&mut self, frame_buffer: &mut FrameBuffer) {
        if core::mem::take(&mut self.is_grant_due) {
            self.has_granted = true;
            let header = FrameHeader { code: ANSWERS, ..FrameHeader::new(Kind::Credit, 0) };
            frame_buffer.plain(header, &u64::MAX.to_le_bytes());
        }
    }
}
