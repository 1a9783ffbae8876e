//! How calls and connections end: deadlines, timers, the close (`docs/protocol.md` §5.4, §5.8,
//! §5.9).
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use alloc::format;
use core::time::Duration;

use super::go_away::Closing;
use super::pending_calls::PendingCalls;
use super::{Connection, Phase, Side};
use crate::rpc::recv::inbound::Inbound;
use crate::rpc::send::calls::{Calls, Open, Progress};
use crate::rpc::send::overload::Outcome;
use crate::rpc::send::scheduler::Owner;
use crate::rpc::stream::event::Event;
use crate::rpc::types::errors::{CloseReason, Distrust};
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::status::{Code, Status};
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::time::{Instant, Now};

impl Connection {
    /// The time without calls or gossip after which the dialler closes a connection. Anti-entropy
    /// contacts random members, so a node would otherwise end up connected to all of them.
    pub const IDLE_MAX: Duration = Duration::from_mins(1);

    /// The same for a *retired* connection, to which the driver gives no new calls. It gives the
    /// peer time to notice.
    pub const IDLE_RETIRED_MAX: Duration = Duration::from_secs(1);

    /// Returns when to [give way](Self::give_way) because the connection has been idle since
    /// `used_at` (§5.9.3). Returns `None` if it is in use, going away or not established, and on
    /// the side that accepted it.
    #[inline]
    pub fn idle_at(&self, used_at: Instant, is_retired: bool) -> Option<Instant> {
        let is_in_use = self.calls_open() + self.inbound_open() > 0 || self.has_one_ways();
        let may_close = self.side == Side::Dialer && self.peer().is_some() && !self.is_going_away();
        let limit = if is_retired { Self::IDLE_RETIRED_MAX } else { Self::IDLE_MAX };
        (may_close && !is_in_use).then(|| used_at + limit)
    }

    /// Starts a graceful close (§5.9). This side makes no new calls, and asks the peer to do the
    /// same. Open calls have [`drain_timeout`](crate::rpc::Config::drain_timeout) to finish. Calls
    /// that the peer has sent meanwhile are still handled. Calling it again changes nothing.
    pub fn go_away(&mut self, now: Now) {
        self.away.drain(now.mono);
        self.give_way(now);
    }

    /// Stops new calls, because another connection to the same peer replaces this one. Open calls
    /// continue without a time limit, unless [`go_away`](Self::go_away) follows (§5.9.3).
    pub fn give_way(&mut self, now: Now) {
        if self.is_closed() {
            return;
        }

        // If the driver does not move unsent calls to the replacing connection, waiting streams
        // stay on this one. Waiting unary calls fail, because the driver can retry those.
        let keeps_streams = self.away.is_only_replaced() && !self.unsent.is_enabled;
        let status = Status::unsent(Code::Unavailable, "the connection is going away");
        while let Some(call) = self.pending.pop(&self.calls, keeps_streams) {
            if !self.set_aside(call, &status) {
                self.end_call(call, status.code, &status.message);
            }
        }

        if self.away.begin(now.mono) {
            self.stats.gossip_dropped += self.pending.take_gossip().len() as u64;
        }
        self.send_owed_go_away();
    }

    /// Starts a graceful close, and at once refuses all further calls, one-way messages and gossip
    /// from the peer (§5.9.6). Use it for a peer whose key or certificate is no longer accepted.
    pub(crate) fn shut_out(&mut self, now: Now) {
        self.away.is_shut_out = true;
        self.go_away(now);
        self.send_owed_go_away();
    }

    /// Calls [`shut_out`](Self::shut_out) with a reason. Calls that do not finish in time report
    /// that reason at both ends. Only the first reason counts.
    pub(crate) fn shut_out_for(&mut self, now: Now, why: Distrust) {
        if self.away.distrust(why) {
            self.shut_out(now);
        }
    }

    /// Returns the reason for which the peer has shut this side out, if it has given one (§5.9.6).
    pub(crate) fn shut_out_by_peer(&self) -> Option<Distrust> {
        self.away.of_local
    }

    /// Returns whether the connection has [drained](CloseReason::Drained), but its byte stream is
    /// still open.
    pub(crate) fn is_closing(&self) -> bool {
        self.away.closing.is_some()
    }

    /// Returns until when the stream of a drained connection is to stay open; `None` if it is to be
    /// dropped now (§5.9.4). `has_moved` says whether bytes were read or written since the last
    /// call.
    ///
    /// Meanwhile the driver writes the remaining bytes, closes the sending half, and discards input
    /// until the stream ends. A socket that is dropped sooner resets the connection when more input
    /// arrives, and that destroys answers which are still on their way.
    pub fn poll_closing(&mut self, now: Now, has_moved: bool) -> Option<Instant> {
        self.away.closing_until(now.mono, has_moved, &self.pings, &self.config)
    }

    /// Sends this side's pending `GoAway`, unless requests or one-way messages are still queued. It
    /// would overtake them, and none may follow it (§5.9.1).
    #[inline]
    pub(crate) fn send_owed_go_away(&mut self) {
        if self.away.is_owed && matches!(self.phase, Phase::Open(_)) && !self.must_delay_go_away() {
            self.away.send(&mut self.frame_buffer);
        }
    }

    /// Returns whether any accepted request or one-way message still has to precede the `GoAway`.
    #[inline]
    fn must_delay_go_away(&self) -> bool {
        if self.pending.has_calls() || self.scheduler.has_new_calls() {
            return true;
        }

        // In a leave, the messages of channels must also be settled, because one that the peer
        // drops has to be sent again (§5.9.1).
        self.finishes_channels() && self.channels.has_backlog()
    }

    /// Removes an inbound call, with its deadline and its stream. Returns whether it was open.
    #[inline(always)]
    pub(crate) fn close_inbound(&mut self, id: InboundId) -> bool {
        let Some(ends) = self.inbound.end(id) else {
            return false;
        };
        if ends.has_deadline {
            self.deadlines
                .remove(StreamRef::Inbound(id), |due| due.is_open(&self.calls, &self.inbound));
        }
        if ends.is_streaming {
            self.streams.end(StreamRef::Inbound(id));
        }
        true
    }

    /// Removes the deadline, the stream and the queued messages of an outbound call that was just
    /// taken out of `calls`. Returns whether part of its request was still queued, and so is never
    /// sent.
    #[inline(always)]
    pub(crate) fn close_call(&mut self, call: CallId, open: &Open) -> bool {
        self.pending.forget(call);
        if open.has_deadline {
            self.deadlines
                .remove(StreamRef::Call(call), |due| due.is_open(&self.calls, &self.inbound));
        }
        if open.class.is_streaming {
            self.streams.discard_repeat(StreamRef::Call(call), &mut self.frame_buffer.trash);
            self.streams.end(StreamRef::Call(call));
        }
        self.stats.calls_out_ended += 1;

        let has_request = self.drop_queued(Owner::Call(call));
        if has_request && open.position().is_none() {
            // The peer never sees this request, so it will never report these bytes as released.
            self.reports.sent -= u64::from(open.class.charge);
        }
        has_request
    }

    /// Discards the queued messages of an ended call, and notifies the streams that this unblocks.
    /// Returns whether part of the call's request was among those messages.
    #[inline(always)]
    pub(crate) fn drop_queued(&mut self, owner: Owner) -> bool {
        let has_request = self.scheduler.has(owner)
            && self.scheduler.drop_call(owner, &mut self.frame_buffer.trash);
        self.answers.shrink(self.scheduler.answers_len());
        self.send_owed_go_away();
        // Notify blocked streams now. If nothing is left to write, no later write would do it.
        self.streams.notify_all(&self.scheduler, &self.frame_buffer, &mut self.events);
        has_request
    }

    /// Fails an open outbound call locally, and emits its `Response` event. Sends `Cancel` if the
    /// peer gets the whole request (§5.4.3).
    pub(crate) fn end_call(&mut self, call: CallId, code: Code, message: &str) {
        let Some(open) = self.calls.end(call) else {
            return;
        };

        // Bytes in the frame buffer are still sent. If they hold the whole request, the peer may
        // start the handler before it reads the `Cancel`. A partial request is aborted, and never
        // runs.
        let status = match open.position() {
            Some(_) if self.scheduler.has_request(Owner::Call(call)) => {
                Status::never_ran(code, message)
            }
            Some(_) => Status::new(code, message),
            None => Status::unsent(code, message),
        };

        self.give_up_call(call, open);
        self.events.push_back(Event::failed(call, status));
    }

    /// Cleans up an outbound call that ended before its response. Discards its request if that is
    /// still queued, and otherwise sends `Cancel`.
    pub(crate) fn give_up_call(&mut self, call: CallId, open: Open) {
        let has_request = self.close_call(call, &open);
        match open.progress {
            // The peer never gets the whole request, so there is nothing to cancel.
            _ if has_request => {}
            Progress::Begun { number, position: Some(_), .. } => {
                let stamp = self.stamps.next_of_cancel();
                self.frame_buffer.stamped(FrameHeader::new(Kind::Cancel, number), stamp, &[]);
            }
            Progress::Begun { .. } => {}
            Progress::Waiting(waiting) => {
                self.pending.leave(&waiting);
                waiting.discard(&mut self.frame_buffer.trash);
                self.send_owed_go_away();
            }
        }
    }

    /// Ends every outbound and inbound call whose deadline has passed (§5.4.2, §5.4.7).
    pub(crate) fn expire_calls(&mut self, now: Now) {
        while let Some(due) = self.deadlines.pop_due(now.mono) {
            match due {
                StreamRef::Call(call) => self.expire_outbound(now, call),
                StreamRef::Inbound(id) => self.expire_inbound(now, id),
            }
        }
    }

    /// Fails an outbound call as `DeadlineExceeded`, if it is still open.
    fn expire_outbound(&mut self, now: Now, call: CallId) {
        // Before the hello a call waits for the connection, which says nothing about overload.
        if self.peer().is_some() {
            self.pending.handle_outcome(now.mono, call, Outcome::DeadlineMissed, &self.calls);
            self.scheduler.handle_given_up(now.mono, Owner::Call(call));
        }

        // A call without a wire id has never begun, so its error names the resource that it lacked.
        let waiting = self.calls.get(call).filter(|open| open.number().is_none());
        let why = match waiting.and_then(|open| self.pending.blocked_by(open.class)) {
            Some(blocked_by) => &format!(
                "the deadline passed while the call waited for room: {}",
                blocked_by.text()
            ),
            None => "the deadline passed",
        };
        self.end_call(call, Code::DeadlineExceeded, why);
    }

    /// Cancels the handler of the peer's call and answers `DeadlineExceeded`, if the call is still
    /// open (§5.4.7).
    fn expire_inbound(&mut self, now: Now, id: InboundId) {
        if !self.close_inbound(id) {
            return;
        }
        self.drop_queued(Owner::Inbound(id.call));
        self.events.push_back(Event::Cancelled(id));

        let why = "the deadline passed while the call ran";
        let status = Status::new(Code::DeadlineExceeded, why);
        self.send_response(now, id, &Headers::new(), &[], Err(status));
    }

    /// Runs the keepalive, hello and drain timers. Sends a ping or closes the connection if one has
    /// expired (§5.8.1, §5.1.6, §5.9.3).
    pub(crate) fn expire_timers(&mut self, now: Instant) {
        let open = self.open();
        match self.phase {
            Phase::Closed => return,
            Phase::Greeting { since, .. } if now >= since + self.config.hello_timeout => {
                return self.close(CloseReason::HelloTimeout);
            }
            Phase::Open(_) if now >= self.pings.silent_at(&self.config, open) => {
                // The first silence gets a ping. If that is still unanswered, the peer is lost.
                if !self.pings.ask(now) {
                    return self.close(CloseReason::KeepaliveTimeout);
                }
                self.frame_buffer.plain(FrameHeader::new(Kind::Ping, 0), &[]);
            }
            Phase::Greeting { .. } | Phase::Open(_) => {}
        }

        if self.away.ends_at(&self.config).is_some_and(|at| now >= at) {
            self.close(CloseReason::DrainTimeout);
        }
    }

    /// Closes the connection if both sides have sent `GoAway`, no call is open, and nothing is
    /// queued (§5.9.2).
    #[inline]
    pub(crate) fn close_if_drained(&mut self) {
        let is_drained = matches!(self.phase, Phase::Open(_))
            && self.away.has_both()
            && self.open() == 0
            && self.queued_len() == 0;
        if is_drained {
            self.close(CloseReason::Drained);
        }
    }

    /// Closes the connection. Fails every outbound call or keeps it for the next connection, in
    /// slot order, and then emits `Closed` (§5.9.4). On a closed connection, it only stops the
    /// orderly shutdown of the socket.
    pub(crate) fn close(&mut self, reason: CloseReason) {
        // Only a drained connection shuts its socket down in order. Any other reason stops that
        // shutdown, also when the connection is closed already.
        self.away.closing = matches!(reason, CloseReason::Drained).then(Closing::default);
        if self.is_closed() {
            return;
        }

        let reason = self.away.explain(reason);
        self.end_open_calls(&reason);

        // Free everything that was queued for the peer, or reserved for its messages.
        self.pending = PendingCalls::new(&self.config, None);
        self.deadlines.clear();
        self.inbound.clear();
        self.streams.clear();
        self.scheduler.clear(&self.config, &mut self.frame_buffer.trash);
        self.answers.shrink(0);
        self.budgets.clear();

        // An unsent hello is kept, so that the peer can name a mismatch too (§5.1.5).
        if matches!(self.phase, Phase::Open(_)) {
            self.frame_buffer.clear();
        }
        self.phase = Phase::Closed;
        self.events.push_back(Event::Closed(reason));
    }

    /// Fails each outbound call of a connection that ends for `reason`, in slot order, or keeps the
    /// call for the next connection.
    fn end_open_calls(&mut self, reason: &CloseReason) {
        let mut slot = 0;
        while let Some((call, open)) = self.calls.next_open(slot) {
            slot = call.slot() + 1;

            // How much of the request was sent decides whether its handler may have run (§5.5.3).
            let has_left = open.position().is_some_and(|at| self.frame_buffer.has_left(at));
            let has_request = self.scheduler.has_request(Owner::Call(call));
            let status = last_status(reason, has_left, has_request);
            if self.set_aside(call, &status) {
                continue;
            }

            self.stats.calls_out_ended += 1;
            self.streams.discard_repeat(StreamRef::Call(call), &mut self.frame_buffer.trash);
            if let Some(Open { progress: Progress::Waiting(waiting), .. }) = self.calls.end(call) {
                waiting.discard(&mut self.frame_buffer.trash);
            }
            self.events.push_back(Event::failed(call, status));
        }
    }
}

/// Returns the status of a call that is open when its connection ends (§5.5.4). `has_left` says
/// whether the request's first byte was handed to the driver, and `has_request` whether part of it
/// is still queued (§5.5.3).
fn last_status(reason: &CloseReason, has_left: bool, has_request: bool) -> Status {
    let code = match reason {
        CloseReason::PeerGone => Code::PeerGone,
        _ if has_left => Code::ConnectionLost,
        _ => Code::Unavailable,
    };
    let message = format!("{reason}");
    match (has_left, has_request) {
        (false, _) => Status::unsent(code, message),
        (true, true) => Status::never_ran(code, message),
        (true, false) => Status::new(code, message),
    }
}

impl StreamRef {
    /// Returns whether the call that this refers to is still open.
    pub(crate) fn is_open(self, calls: &Calls, inbound: &Inbound) -> bool {
        match self {
            Self::Call(call) => calls.get(call).is_some(),
            Self::Inbound(id) => inbound.is_open(id),
        }
    }
}
