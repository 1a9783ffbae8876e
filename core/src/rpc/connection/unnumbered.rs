//! One-way messages without a sequence number on the wire (`docs/protocol.md` §5.6). There are two
//! kinds:
//!
//! - Messages given to [`Connection::one_way`] belong to no channel, and wait in the connection's
//!   own queue while the peer has no capacity. The driver does not use that queue.
//! - A channel's messages to an older peer, which acknowledges only by count.
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use super::Connection;
use super::outbound::is_expired;
use crate::rpc::flow::receipts::part_of_window;
use crate::rpc::send::scheduler::Owner;
use crate::rpc::send::unnumbered::MailboxProgress;
use crate::rpc::send::waiting_call::WaitingCall;
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::loss::Loss;
use crate::rpc::types::priority::Priority;
use crate::rpc::types::request::{Request, Shape};
use crate::rpc::types::status::Code;
use crate::rpc::wire::content::content_len;
use crate::rpc::wire::numbered::Label;
use crate::time::Now;

impl Connection {
    /// Sends a message that gets no response. Messages wait for capacity at the peer, and arrive in
    /// the order in which they were accepted (`docs/protocol.md` §5.6.1).
    /// [`mailbox`](Self::mailbox) returns their progress. They are lost when the connection ends,
    /// unlike those of a [`Channel`](crate::rpc::channel::Channel).
    ///
    /// # Errors
    /// See [`RequestError`]; nothing changed. `Full` means that the queue would exceed
    /// `request_budget` bytes of unawaited messages, or `waiting_len_max` bytes in all. An expired
    /// deadline is not an error: the message is dropped and counted.
    pub fn one_way(&mut self, now: Now, request: Request<'_>) -> Result<(), RequestError> {
        self.accept_one_way(now, request, false).map(drop)
    }

    /// Like [`one_way`](Self::one_way), for a sender that waits until the message is
    /// [sent](MailboxProgress::sent). Only `waiting_len_max` limits the queue. Returns the number
    /// of the message.
    ///
    /// If the message is never sent, it does not count as lost. A message queued before the peer's
    /// hello is withdrawn if that hello offers no [reports](Self::has_reports).
    ///
    /// # Errors
    /// As [`one_way`](Self::one_way).
    pub fn await_one_way(&mut self, now: Now, request: Request<'_>) -> Result<u64, RequestError> {
        self.accept_one_way(now, request, true)
    }

    /// Removes the one-way message `number` from the queue. Returns `false` if it is no longer
    /// queued.
    pub fn withdraw_one_way(&mut self, now: Now, number: u64) -> bool {
        let Some(message) = self.unnumbered.take(number) else { return false };
        message.discard(&mut self.frame_buffer.trash);
        self.send_queued_one_ways(now);
        true
    }

    /// Keeps an awaited message queued although its sender stops waiting, as if it had been given
    /// to [`one_way`](Self::one_way). Returns `false`, and changes nothing, if it is not queued or
    /// if `one_way` would refuse it.
    pub fn detach_one_way(&mut self, number: u64) -> bool {
        self.unnumbered.detach(number, self.config.request_budget as usize)
    }

    /// Holds back one-way messages until [`resume_one_ways`](Self::resume_one_ways). Use it to keep
    /// their order while another connection to the same peer still has earlier ones.
    pub fn pause_one_ways(&mut self) {
        self.unnumbered.is_paused = true;
    }

    /// Resumes sending one-way messages after [`pause_one_ways`](Self::pause_one_ways).
    pub fn resume_one_ways(&mut self, now: Now) {
        self.unnumbered.is_paused = false;
        self.send_queued_one_ways(now);
    }

    /// Acknowledges one-way messages from the peer: `begun` whose handlers have started, and
    /// `dropped` that will never run. A driver that sends [capacity reports](Self::report_room)
    /// must settle each [`Event::OneWay`](crate::rpc::Event::OneWay) once, or the peer stops
    /// sending.
    pub fn settle_one_ways(&mut self, now: Now, begun: u64, dropped: u64) {
        self.reports.settle(begun, dropped);
        self.away.prolong(now.mono);
    }

    /// Returns the delivery progress of this side's one-way messages.
    pub fn mailbox(&self) -> MailboxProgress {
        self.unnumbered.progress()
    }

    /// Sends a one-way message, queues it, or counts it as lost if it has expired. Returns its
    /// number. `is_awaited` says whether its sender waits until it is sent.
    fn accept_one_way(
        &mut self,
        now: Now,
        request: Request<'_>,
        is_awaited: bool,
    ) -> Result<u64, RequestError> {
        let request = Request { shape: Shape::UNARY, ..request };
        let number = self.unnumbered.accepted;
        let method = match self.admit(&request) {
            Ok(method) => method,
            Err(error) => {
                self.frame_buffer.trash.put_body(request.body);
                return Err(error);
            }
        };

        // The time without progress starts when the first message is outstanding.
        if self.unnumbered.is_settled() {
            self.unnumbered.moved_at = Some(now.mono);
        }

        let len = content_len(request.body.len(), request.attachments);
        let part = part_of_window(len, &request.headers);
        if is_expired(&request) {
            self.frame_buffer.trash.put_body(request.body);
            self.unnumbered.lose_unsent(1, Loss::Expired);
        } else if let Some(method) = method
            && !self.unnumbered.has_waiting()
            && self.has_room_for_one_way(len, part)
        {
            self.unnumbered.begin(number, part, self.has_reports());
            self.send_request(now, None, Priority::Normal, method, request);
        } else {
            let message = WaitingCall::new(now, request);
            let trash = &mut self.frame_buffer.trash;
            if !self.unnumbered.keep(message, is_awaited, &self.config, trash) {
                return Err(RequestError::Full);
            }
            self.update_report_timer(now);
        }

        self.unnumbered.accepted += 1;
        Ok(number)
    }

    /// Returns whether both the peer and the send queue have capacity for a one-way message of
    /// `len` bytes, which uses `part` bytes of the one-way window. Records whether the peer's
    /// request budget is lacking.
    #[inline]
    fn has_room_for_one_way(&mut self, len: usize, part: usize) -> bool {
        self.unnumbered.has_room(capacity!(self).call_limits(), len, part)
            && self.scheduler.takes_one_way(Owner::UNNUMBERED, &self.frame_buffer)
    }

    /// Starts the timer that asks the peer for a capacity report if a message or a call waits for
    /// the peer's request budget, and stops it otherwise (§5.12.11).
    #[inline]
    fn update_report_timer(&mut self, now: Now) {
        let lacks_budget = self.unnumbered.lacks_budget || self.pending.lacks_budget();
        self.reports.want(now.mono, lacks_budget);
    }

    /// Sends queued one-way messages, in order, while there is capacity. Counts expired and
    /// oversized ones as lost.
    pub(crate) fn send_queued_one_ways(&mut self, now: Now) {
        self.unnumbered.lacks_budget = false;
        while let Some((number, len, part)) = self.unnumbered.first() {
            // A message that exceeds the peer's limit must not wait for capacity, because it would
            // block the queue. `send_waiting` refuses it.
            let is_unfit = self.peer().is_some_and(|peer| len > peer.message_len_max as usize);
            if !is_unfit && !self.has_room_for_one_way(len, part) {
                break;
            }

            let Some(message) = self.unnumbered.take(number) else { break };
            match self.send_waiting(now, None, message) {
                Ok(()) => self.unnumbered.begin(number, part, self.has_reports()),
                Err((Code::DeadlineExceeded, _)) => self.unnumbered.lose_unsent(1, Loss::Expired),
                Err(_) => self.unnumbered.lose_unsent(1, Loss::Unfit),
            }
        }

        // A pending `GoAway` may have waited for these messages (§5.9.1).
        self.send_owed_go_away();
        self.update_report_timer(now);
    }

    /// Sends a channel's message without its number, to an older peer that acknowledges only by
    /// count. `part` is the bytes of the one-way window that the message uses.
    pub(super) fn send_counted(
        &mut self,
        now: Now,
        label: Label,
        method: u16,
        request: Request<'_>,
        part: usize,
    ) {
        let number = self.unnumbered.accepted;
        self.unnumbered.accepted += 1;
        self.unnumbered.begin(number, part, self.has_reports());
        self.send_request(now, None, Priority::Normal, method, request);
        self.channels.count(number, label);
        if !self.has_reports() {
            self.channels.settle_counted(number + 1, 1);
        }
    }
}
