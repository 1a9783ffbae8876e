//! [`Outgoing`]: a message to send, and the choice between the frame buffer and the queue of its
//! flow.

use core::time::Duration;

use bytes::Bytes;

use super::{Owner, SendScheduler};
use crate::clock::Timestamp;
use crate::rpc::types::body::Body;
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::priority::Priority;
use crate::rpc::wire::content::Content;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::message::Message;
use crate::time::Instant;

/// A message to send. Its headers and body have been checked against the peer's limits.
#[derive(Debug)]
pub(crate) struct Outgoing<'a> {
    pub(crate) owner: Owner,
    pub(crate) priority: Priority,
    pub(crate) header: FrameHeader,
    /// The sender's hybrid logical clock timestamp.
    pub(crate) stamp: Timestamp,
    /// Microseconds until the deadline.
    pub(crate) timeout: Option<u64>,
    pub(crate) headers: &'a Headers,
    pub(crate) body: Body<'a>,
    pub(crate) attachments: &'a [Bytes],
    /// The largest chunk that a streaming request declares, in bytes, or 0. See [`Message`].
    pub(crate) chunk_len_max: u32,
}

impl SendScheduler {
    /// Returns whether the bytes queued for the socket have reached `outbound_len_max`, so that
    /// senders of this `priority` should hold back (§5.7.4). The flows of the other priority do not
    /// count, so that neither can keep the other from queueing its share.
    #[inline]
    pub(crate) fn is_socket_behind(&self, priority: Priority, frame_buffer: &FrameBuffer) -> bool {
        frame_buffer.len() + self.socket_len(priority) >= self.outbound_len_max
    }

    /// Returns whether the stream `owner` may queue another chunk. A stream with nothing queued
    /// always may, even if the socket is backed up (§5.7.4).
    pub(crate) fn takes_chunk(
        &self,
        owner: Owner,
        priority: Priority,
        frame_buffer: &FrameBuffer,
    ) -> bool {
        !self.is_socket_behind(priority, frame_buffer) || !self.has(owner)
    }

    /// Returns whether the mailbox `owner` may queue another one-way message. A mailbox with
    /// nothing queued always may, unless small messages fill the frame buffer. So large responses
    /// cannot block all one-way messages.
    pub(crate) fn takes_one_way(&self, owner: Owner, frame_buffer: &FrameBuffer) -> bool {
        frame_buffer.len() < self.outbound_len_max
            && self.takes_chunk(owner, Priority::Normal, frame_buffer)
    }

    /// Writes a small message straight to `frame_buffer` if `is_next` (nothing has to be sent
    /// before it), and returns its offset in the outgoing byte stream. Appends any other message to
    /// the send queue of its call or mailbox, and returns `None`.
    ///
    /// Always inlined, so that the parts of a small message stay in registers.
    #[inline(always)]
    pub(crate) fn send(
        &mut self,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        outgoing: Outgoing<'_>,
        is_next: bool,
    ) -> Option<u64> {
        let Outgoing { header, stamp, timeout, headers, body, attachments, .. } = outgoing;
        let is_plain = attachments.is_empty() && outgoing.chunk_len_max == 0;
        if !(is_next && is_plain && body.is_small()) {
            return self.send_parts(now, frame_buffer, Outgoing { body, ..outgoing }, is_next);
        }
        let position = frame_buffer.position();
        if header.kind == Kind::Data {
            frame_buffer.stamped(header, stamp, &body);
            frame_buffer.trash.put_body(body);
        } else {
            frame_buffer.message(header, stamp, timeout, headers, body);
        }
        Some(position)
    }

    /// The slow path of `send`, for a message that is large, has attachments or a declared chunk
    /// size, or must be queued. Converts it to an owned `Message` first.
    fn send_parts(
        &mut self,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        outgoing: Outgoing<'_>,
        is_next: bool,
    ) -> Option<u64> {
        let Outgoing { header, stamp, timeout, headers, body, attachments, chunk_len_max, .. } =
            outgoing;
        let headers = headers.clone();
        let deadline = timeout.map(|micros| now + Duration::from_micros(micros));
        let content = Content::new(body, attachments, &mut frame_buffer.trash);
        let message =
            Message { header, stamp, deadline, headers, content, chunk_len_max, number: 0 };
        self.send_message(now, frame_buffer, outgoing.owner, outgoing.priority, message, is_next)
    }

    /// Writes an owned message straight to `frame_buffer` if it is small and `is_next` (nothing has
    /// to be sent before it), and returns its offset in the outgoing byte stream. Otherwise appends
    /// it to the send queue of `owner`, and returns `None`.
    #[inline]
    pub(crate) fn send_message(
        &mut self,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        owner: Owner,
        priority: Priority,
        mut message: Message,
        is_next: bool,
    ) -> Option<u64> {
        let position = frame_buffer.position();
        if is_next && message.content.len() <= COPY_LEN_MAX {
            frame_buffer.whole(now, &mut message);
            return Some(position);
        }
        self.push(now, owner, priority, message, position);
        None
    }
}
