//! [`Outgoing`]: a message that is to be sent, and whether it waits in a flow.

use core::time::Duration;

use bytes::Bytes;

use super::{Flows, Owner};
use crate::clock::Timestamp;
use crate::rpc::types::body::Body;
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::headers::Headers;
use crate::rpc::wire::content::Content;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::message::Message;
use crate::rpc::wire::outbox::Outbox;
use crate::time::Instant;

/// A message that is to be sent. Headers and body have been checked against their limits.
#[derive(Debug)]
pub(crate) struct Outgoing<'a> {
    pub(crate) owner: Owner,
    pub(crate) header: FrameHeader,
    /// A chunk has none.
    pub(crate) stamp: Timestamp,
    /// Microseconds left.
    pub(crate) timeout: Option<u64>,
    pub(crate) headers: &'a Headers,
    pub(crate) body: Body<'a>,
    pub(crate) attachments: &'a [Bytes],
    /// As in [`Message`].
    pub(crate) chunk_len_max: u32,
}

impl Flows {
    /// Whether so much waits for the socket that what can wait elsewhere does (§5.7.4).
    #[inline]
    pub(crate) fn is_socket_behind(&self, outbox: &Outbox) -> bool {
        outbox.len() + self.socket_len() >= self.outbound_len_max
    }

    /// Whether another chunk of this stream may wait for the socket: one may always (§5.7.4).
    pub(crate) fn takes_chunk(&self, owner: Owner, outbox: &Outbox) -> bool {
        !self.is_socket_behind(outbox) || !self.has(owner)
    }

    /// Whether another one-way message may wait for the socket. One may unless small messages fill
    /// the outbox, so that answers do not keep all of them out.
    pub(crate) fn takes_one_way(&self, owner: Owner, outbox: &Outbox) -> bool {
        outbox.len() < self.outbound_len_max && self.takes_chunk(owner, outbox)
    }

    /// Puts a message into the outbox if it is small and `is_next`: nothing of its call is to go
    /// before it. Any other waits at the end of its call's flow. Returns where in the stream it
    /// begins, unless it waits.
    ///
    /// Always inlined, so that the parts of a small message stay in registers.
    #[inline(always)]
    pub(crate) fn send(
        &mut self,
        now: Instant,
        outbox: &mut Outbox,
        outgoing: Outgoing<'_>,
        is_next: bool,
    ) -> Option<u64> {
        let Outgoing { header, stamp, timeout, headers, body, attachments, .. } = outgoing;
        let is_plain = attachments.is_empty() && outgoing.chunk_len_max == 0;
        if !(is_next && is_plain && body.is_small()) {
            return self.send_parts(now, outbox, Outgoing { body, ..outgoing }, is_next);
        }
        let position = outbox.position();
        if header.kind == Kind::Data {
            outbox.plain(header, &body);
            outbox.trash.put_body(body);
        } else {
            outbox.message(header, stamp, timeout, headers, body);
        }
        Some(position)
    }

    /// The same for a message that has several parts, or waits.
    fn send_parts(
        &mut self,
        now: Instant,
        outbox: &mut Outbox,
        outgoing: Outgoing<'_>,
        is_next: bool,
    ) -> Option<u64> {
        let Outgoing { owner, header, stamp, timeout, headers, body, attachments, chunk_len_max } =
            outgoing;
        let headers = headers.clone();
        let deadline = timeout.map(|micros| now + Duration::from_micros(micros));
        let content = Content::new(body, attachments, &mut outbox.trash);
        let message =
            Message { header, stamp, deadline, headers, content, chunk_len_max, number: 0 };
        self.send_message(now, outbox, owner, message, is_next)
    }

    /// The same for a message that owns its parts.
    #[inline]
    pub(crate) fn send_message(
        &mut self,
        now: Instant,
        outbox: &mut Outbox,
        owner: Owner,
        mut message: Message,
        is_next: bool,
    ) -> Option<u64> {
        let position = outbox.position();
        if is_next && message.content.len() <= COPY_LEN_MAX {
            outbox.whole(now, &mut message);
            return Some(position);
        }
        self.push(owner, message, position);
        None
    }
}
