//! [`OutboundRequest`]: a request that is encoded and ready to be sent.

use chinwag_core::rpc::{Fingerprint, Headers};

use crate::message::archive::Packed;
use crate::message::attachments::Attachments;
use crate::shared::SharedRef;

/// An encoded request, with its method's name, its headers and its attachments.
#[derive(Clone)]
pub(crate) struct OutboundRequest {
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) headers: Headers,
    pub(crate) body: Packed,
    pub(crate) attachments: Attachments,
    /// As [`Service::IS_ISOLATED`](crate::Service::IS_ISOLATED).
    pub(crate) is_isolated: bool,
}

impl OutboundRequest {
    /// Copies the parts that would keep a much larger buffer alive in a queue. Call it for a
    /// request that can stay queued after its sender has gone on (`docs/protocol.md` §5.12.4).
    pub(super) fn prepare_for_queue(&mut self, shared: &SharedRef) {
        let buffers = &shared.node.received_buffers;
        self.body.prepare_for_queue(buffers);
        buffers.prepare_for_queue(&mut self.attachments);
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.body.len() + self.attachments.bytes_len()
    }
}
