//! Counts the bytes of background calls in both directions, for the windows of normal streams
//! (`docs/protocol.md` §5.16.6).

use super::Connection;
use crate::rpc::types::priority::Priority;
use crate::rpc::wire::frame::{FLAG_FROM_CALLEE, FrameHeader, Kind};
use crate::time::Now;

impl Connection {
    /// Counts the bytes that a call of this `priority` has just added to the frame buffer, from the
    /// position `start` on.
    #[inline]
    pub(super) fn count_sent(&mut self, now: Now, priority: Priority, start: u64) {
        if priority == Priority::Background {
            let len = self.frame_buffer.position() - start;
            self.streams.handle_background_bytes(now.mono, len);
        }
    }

    /// Counts `len` received bytes of the message whose header is `message`.
    #[inline]
    pub(super) fn count_received(&mut self, now: Now, message: FrameHeader, len: u32) {
        if self.priority_of_message(message) == Some(Priority::Background) {
            self.streams.handle_background_bytes(now.mono, len.into());
        }
    }

    /// Returns the priority of a received message, or `None` if it belongs to no open call.
    #[inline]
    fn priority_of_message(&self, message: FrameHeader) -> Option<Priority> {
        let is_of_own_call = match message.kind {
            Kind::Request => return Some(Priority::of(message.flags)),
            Kind::Response => true,
            Kind::Data => message.flags & FLAG_FROM_CALLEE != 0,
            _ => return None,
        };

        if is_of_own_call {
            let call = self.calls.find(message.call)?;
            Some(self.calls.get(call)?.class.priority)
        } else {
            let (id, _) = self.inbound.find(message.call)?;
            Some(id.priority())
        }
    }
}
