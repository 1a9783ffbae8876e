//! How a connection carries the messages of [channels](crate::rpc::channel), and their receipts
//! (`docs/protocol.md` §5.6).
//!
//! The receiver keeps a *record* of the message numbers that it has seen, to detect duplicates. A
//! *token* identifies that record. A *receipt* acknowledges the messages of one channel.
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use alloc::collections::VecDeque;

use super::{Connection, Phase};
use crate::rpc::flow::receive_budgets::charge_of_request;
use crate::rpc::send::scheduler::Owner;
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::priority::Priority;
use crate::rpc::types::request::Request;
use crate::rpc::types::status::Code;
use crate::rpc::wire::content::{Content, content_len};
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::limits::Limits;
use crate::rpc::wire::message::Message;
use crate::rpc::wire::numbered::{
    FLAG_NUMBERED, FLAG_OLDEST, Label, MailboxId, Origin, Receipt, Token,
};
use crate::time::Now;

/// The token of a connection that refuses all messages. It never changes, because such a connection
/// remembers no message that it could forget.
const NO_RECORD: Token = Token(0);

/// The receiver of the one-way messages that arrive on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OneWays {
    /// The connection refuses each message itself, so that its sender reports the loss.
    Refused,
    /// The driver gets each message as an event, and sends the receipts.
    Delivered,
}

impl Connection {
    /// Lets the driver run [channels](crate::rpc::channel) over this connection, which otherwise
    /// refuses all one-way messages. `nonce` is a random number that all connections of this node
    /// share.
    ///
    /// After [`Event::Connected`](crate::rpc::Event::Connected) the driver must
    /// [name the record](Self::name_record) of the peer. This has no effect once a byte has been
    /// transmitted or received.
    pub(crate) fn carry_channels(&mut self, nonce: u64) {
        if let Phase::Greeting { hello, .. } = &self.phase
            && self.frame_buffer.bytes_left() == 0
        {
            // Replace the queued hello.
            let trash = core::mem::take(&mut self.frame_buffer.trash);
            self.frame_buffer = FrameBuffer::default();
            self.frame_buffer.trash = trash;
            self.frame_buffer.raw(&hello.encode(&self.config, nonce));
            self.one_ways = OneWays::Delivered;
        }
    }

    /// Returns whether any one-way message in either direction is unacknowledged.
    pub(crate) fn has_one_ways(&self) -> bool {
        let is_unconfirmed = self.reports.owed.is_busy() || self.channels.is_busy();
        is_unconfirmed && !self.is_closed()
    }

    // ---- as the receiver ----

    /// Returns the key under which `Records` stores the peer's message numbers; `None` before its
    /// hello.
    pub(crate) fn origin(&self) -> Option<Origin> {
        self.reports.owed.origin
    }

    /// Sends the peer the `token` of the record that tracks its message numbers. The peer sends no
    /// numbered message before it has the token.
    pub(crate) fn name_record(&mut self, token: Token) {
        if !self.away.has_peer {
            self.reports.owed.name_record(token);
        }
    }

    /// Sends the token that the peer's messages wait for, if no driver will. Call it once the
    /// peer's hello is accepted.
    pub(super) fn invite_refused_messages(&mut self) {
        if self.one_ways == OneWays::Refused {
            self.name_record(NO_RECORD);
        }
    }

    /// Refuses the message `label`, on a connection whose driver takes none.
    pub(super) fn refuse_message(&mut self, now: Now, label: Label) {
        self.stats.one_way_dropped += 1;
        let receipt = Receipt::refusing(label.number, Code::UnknownService);
        self.send_receipt(now, label.mailbox, receipt);
    }

    /// Moves the labels of the [`Event::OneWay`](crate::rpc::Event::OneWay)s emitted so far to the
    /// end of `labels`: one for each event, in the same order. A message may be a duplicate.
    pub(crate) fn take_labels(&mut self, labels: &mut VecDeque<Label>) {
        labels.append(&mut self.reports.owed.labels);
    }

    /// Takes the first of the labels that [`take_labels`](Self::take_labels) would move.
    pub(crate) fn take_label(&mut self) -> Option<Label> {
        self.reports.owed.labels.pop_front()
    }

    /// Queues a receipt that acknowledges the peer's messages to `mailbox`. Call it on every
    /// connection that has delivered a message of that channel, because each stays open until its
    /// messages are acknowledged.
    pub(crate) fn send_receipt(&mut self, now: Now, mailbox: MailboxId, receipt: Receipt) {
        let owed = &mut self.reports.owed;
        // Send nothing to a peer that has gone away and awaits no receipt: it may be about to
        // close.
        let is_wanted = !self.away.has_peer || owed.is_awaited(mailbox);
        if is_wanted && owed.add(mailbox, receipt, self.config.methods_max) {
            self.away.prolong(now.mono);
        }
    }

    // ---- as the sender ----

    /// Returns whether anything has changed for the channels on this connection since the last
    /// call: the peer's token or a receipt has arrived, or a blocked channel has capacity. Call it
    /// in each iteration of the driver's loop.
    #[inline]
    pub(crate) fn poll_channels(&mut self, now: Now) -> bool {
        if self.channels.has_blocked() {
            let is_sending = self.sends_messages();
            self.channels.unblock(capacity!(self), is_sending);
            if self.channels.lacks_budget() {
                self.reports.want(now.mono, true);
            }
        }
        self.channels.take_news()
    }

    /// Returns whether any channel waits for capacity on this connection, so that a write may
    /// unblock it.
    pub(crate) fn has_blocked_channels(&self) -> bool {
        self.channels.has_blocked()
    }

    /// Returns whether a channel can send on this connection: the peer has sent its record's token,
    /// and neither side is going away.
    pub(crate) fn takes_channels(&self) -> bool {
        self.channels.record().is_some() && !self.is_going_away() && !self.is_closed()
    }

    /// Returns whether the connection is draining because a node leaves, but still sends the
    /// messages that channels have accepted. Its `GoAway` follows once they are settled (§5.9.1).
    pub(crate) fn finishes_channels(&self) -> bool {
        self.channels.record().is_some() && self.away.is_parting() && !self.is_closed()
    }

    /// Returns whether channels may send here: any message, or during a leave the accepted ones.
    fn sends_messages(&self) -> bool {
        self.takes_channels() || self.finishes_channels()
    }

    /// Records whether any one-way message to `mailbox` is still unsent or unacknowledged, which
    /// can delay `GoAway`. Sends a pending `GoAway` if nothing delays it any more.
    #[inline]
    pub(crate) fn set_backlog(&mut self, mailbox: MailboxId, has_backlog: bool) {
        self.channels.set_backlog(mailbox, has_backlog);
        self.send_owed_go_away();
    }

    /// Returns whether the connection and the peer have capacity now for one-way messages to
    /// `mailbox`, whose large bodies have `large` bytes. If not, `poll_channels` returns `true`
    /// once they have.
    pub(crate) fn ask_room(&mut self, mailbox: MailboxId, large: usize) -> bool {
        self.channels.ask_room(capacity!(self), mailbox, large)
    }

    /// Sends a numbered one-way message. `is_promised` means that the channel
    /// [asked for capacity](Self::ask_room) before it accepted the message. Such a message does not
    /// wait for the socket's backlog.
    ///
    /// # Errors
    /// `Full` if there is no capacity now. `poll_channels` returns `true` once there is.
    pub(crate) fn send_numbered(
        &mut self,
        now: Now,
        label: Label,
        request: Request<'_>,
        is_promised: bool,
    ) -> Result<(), RequestError> {
        // A large message needs the peer's request budget (§5.6.1).
        let len = content_len(request.body.len(), request.attachments);
        let large = if len > COPY_LEN_MAX { len } else { 0 };

        let method = match self.admit_numbered(label.mailbox, &request, large, is_promised) {
            Ok(method) => method,
            Err(error) => {
                self.frame_buffer.trash.put_body(request.body);
                return Err(error);
            }
        };

        self.channels.sent(label);
        // The charge is 0 for a small message.
        self.reports.sent += u64::from(charge_of_request(len));
        self.encode_numbered(now, label, method, request, len);
        Ok(())
    }

    /// Sends a one-way message as the channel of the shared mailbox would, but keeps no copy of it.
    /// It is only for tests, fuzz targets and benches.
    ///
    /// # Errors
    /// `Full` if there is no capacity now, and `GoingAway` unless the connection
    /// [takes channels](Self::takes_channels).
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn try_one_way(
        &mut self,
        now: Now,
        request: Request<'_>,
    ) -> Result<(), RequestError> {
        let mailbox = MailboxId::SHARED;
        let number = self.channels.end_of(mailbox);
        let request = Request { deadline: None, ..request };
        self.send_numbered(now, Label { mailbox, number, is_oldest: number == 0 }, request, false)
    }

    /// Checks that a numbered one-way message may be sent now: the connection takes messages, and
    /// the peer's limits and capacity allow it. Returns the id of its method.
    fn admit_numbered(
        &mut self,
        mailbox: MailboxId,
        request: &Request<'_>,
        large: usize,
        is_promised: bool,
    ) -> Result<u16, RequestError> {
        let (Phase::Open(peer), true) = (&self.phase, self.sends_messages()) else {
            return Err(RequestError::GoingAway);
        };
        Limits::of(peer).check(request)?;
        let methods_max = peer.methods_max;
        if !self.channels.may_send(capacity!(self), mailbox, large, is_promised) {
            return Err(RequestError::Full);
        }
        self.methods.id_of(request, methods_max, &mut self.frame_buffer)
    }

    /// Queues the `OneWay` frame of a numbered message that has passed all checks. `len` is the
    /// bytes of its body and attachments.
    fn encode_numbered(
        &mut self,
        now: Now,
        label: Label,
        method: u16,
        request: Request<'_>,
        len: usize,
    ) {
        let Request { headers, body, attachments, .. } = request;
        let flags = FLAG_NUMBERED | if label.is_oldest { FLAG_OLDEST } else { 0 };
        let header =
            FrameHeader { flags, method, ..FrameHeader::new(Kind::OneWay, label.mailbox.0) };
        let owner = Owner::Mailbox(label.mailbox);
        let stamp = self.stamps.next(now);

        // A small message goes straight into the frame buffer, unless it would overtake an earlier
        // one of its mailbox, or the socket is behind.
        let is_next = len <= COPY_LEN_MAX
            && !self.scheduler.has(owner)
            && self.frame_buffer.len() < self.config.outbound_len_max;
        if is_next && let Some(body) = body.plain(&headers, attachments) {
            // Without headers or attachments, the frame can be encoded without a `Message`.
            self.frame_buffer.numbered(header, stamp, label.number, body);
        } else {
            let message = Message {
                header,
                stamp,
                deadline: None,
                headers,
                content: Content::new(body, attachments, &mut self.frame_buffer.trash),
                chunk_len_max: 0,
                number: label.number,
            };
            self.scheduler.send_message(
                now.mono,
                &mut self.frame_buffer,
                owner,
                Priority::Normal,
                message,
                is_next,
            );
        }

        if is_next {
            self.share(now);
        }
    }
}
