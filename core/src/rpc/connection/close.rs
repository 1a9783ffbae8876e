//! How calls and connections end: deadlines, timers, the close (`docs/protocol.md` §5.4, §5.8,
//! §5.9).

use alloc::format;

use super::go_away::Closing;
use super::room::Room;
use super::{Connection, Phase};
use crate::rpc::recv::inbound::Inbound;
use crate::rpc::send::calls::{Calls, Open, Progress};
use crate::rpc::send::flows::Owner;
use crate::rpc::stream::event::Event;
use crate::rpc::types::distrust::Distrust;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::status::{Code, Status};
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::time::{Instant, Now};

impl Connection {
    /// Makes no new calls, asks the peer to do the same, gives the open ones
    /// [`drain_timeout`](crate::rpc::Config::drain_timeout) to finish, then closes (§5.9). Calls that
    /// the peer has sent meanwhile are handled. A second call changes nothing.
    pub fn go_away(&mut self, now: Now) {
        self.away.drain(now.mono);
        self.give_way(now);
    }

    /// Goes away for another connection to the same peer. Open calls go on for as long as they
    /// like, unless [`go_away`](Self::go_away) follows (§5.9.3).
    pub fn give_way(&mut self, now: Now) {
        if self.is_closed() {
            return;
        }
        // A driver that moves no calls can make unary ones again, but its streams have to stay.
        let keeps_streams = self.away.is_only_replaced() && !self.unsent.is_enabled;
        let status = Status::unsent(Code::Unavailable, "the connection is going away");
        while let Some(call) = self.room.pop(&self.calls, keeps_streams) {
            if !self.set_aside(call, &status) {
                self.end_call(call, status.code, &status.message);
            }
        }
        if self.away.begin(now.mono) {
            self.stats.gossip_dropped += self.room.take_gossip().len() as u64;
        }
        self.send_owed_go_away();
    }

    /// Goes away, and accepts no further call, one-way message or gossip of the peer from this
    /// moment on (§5.9.6). Use it for a peer whose key or certificate is no longer accepted.
    /// One-way messages that wait for it are lost.
    pub fn shut_out(&mut self, now: Now) {
        self.away.is_shut_out = true;
        self.mailbox.end_waiting(&mut self.outbox.trash);
        self.go_away(now);
        self.send_owed_go_away();
    }

    /// [`shut_out`](Self::shut_out), with a reason. Calls that do not finish in time name it, at
    /// both ends. The first reason stays.
    pub fn shut_out_for(&mut self, now: Now, why: Distrust) {
        if self.away.distrust(why) {
            self.shut_out(now);
        }
    }

    /// Whether the connection has [drained](CloseReason::Drained) and its stream has not ended.
    pub fn is_closing(&self) -> bool {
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
        self.away.closing_until(now.mono, has_moved, &self.config)
    }

    /// Sends the `GoAway` that is owed, unless requests or one-way messages wait: small frames
    /// overtake them, and none may come after it (§5.9.1).
    #[inline]
    pub(crate) fn send_owed_go_away(&mut self) {
        if self.away.is_owed
            && matches!(self.phase, Phase::Open(_))
            && !(self.mailbox.has_waiting() || self.room.has_calls() || self.flows.has_new_calls())
            && !(self.finishes_channels() && self.reports.heard_of.has_backlog())
        {
            self.away.send(&mut self.outbox);
        }
    }

    /// Takes a call of the peer out of the table, with what ends with it. Returns whether it was
    /// open.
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

    /// The same for a call of ours, which has been taken out of the table. Returns whether its
    /// request had not wholly left.
    #[inline(always)]
    pub(crate) fn close_call(&mut self, call: CallId, open: &Open) -> bool {
        if open.has_deadline {
            self.deadlines
                .remove(StreamRef::Call(call), |due| due.is_open(&self.calls, &self.inbound));
        }
        if open.class.is_streaming {
            self.streams.discard_repeat(StreamRef::Call(call), &mut self.outbox.trash);
            self.streams.end(StreamRef::Call(call));
        }
        self.stats.calls_out_ended += 1;
        let has_request = self.drop_queued(Owner::Call(call));
        if has_request && open.position().is_none() {
            // The peer never hears of it.
            self.reports.sent -= u64::from(open.class.charge);
        }
        has_request
    }

    /// What waits of a call that is over is dropped. Returns whether its request had not wholly
    /// left.
    #[inline(always)]
    pub(crate) fn drop_queued(&mut self, owner: Owner) -> bool {
        let has_request =
            self.flows.has(owner) && self.flows.drop_call(owner, &mut self.outbox.trash);
        self.answers.shrink(self.flows.answers_len());
        self.send_owed_go_away();
        // Nothing may be left to be written, so the next write is too late to notify those who
        // waited for this room.
        self.streams.notify_all(&self.flows, &self.outbox, &mut self.events);
        has_request
    }

    /// Ends an open call from this side, with an event, and with a `Cancel` if the peer may know of
    /// the call (§5.4.3).
    pub(crate) fn end_call(&mut self, call: CallId, code: Code, message: &str) {
        let Some(open) = self.calls.end(call) else {
            return;
        };
        // On a connection that goes on, what is queued of a request still leaves: with a cancel
        // after it if that is all of it, and the peer may begin the one before it reads the
        // other; else with an abort.
        let status = match open.position() {
            Some(_) if self.flows.has_request(Owner::Call(call)) => {
                Status::never_ran(code, message)
            }
            Some(_) => Status::new(code, message),
            None => Status::unsent(code, message),
        };
        self.give_up_call(call, open);
        self.events.push_back(Event::failed(call, status));
    }

    /// What remains of a call that ended before its response: its request, here or at the peer.
    pub(crate) fn give_up_call(&mut self, call: CallId, open: Open) {
        let has_request = self.close_call(call, &open);
        match open.progress {
            // The peer has not got all of it: there is nothing to cancel.
            _ if has_request => {}
            Progress::Begun { number, position: Some(_), .. } => {
                self.outbox.plain(FrameHeader::new(Kind::Cancel, number), &[]);
            }
            Progress::Begun { .. } => {}
            Progress::Waiting(waiting) => {
                self.room.leave(&waiting);
                waiting.discard(&mut self.outbox.trash);
                self.send_owed_go_away();
            }
        }
    }

    /// Ends every call that is past its deadline, at both ends (§5.4.2, §5.4.7).
    pub(crate) fn expire_calls(&mut self, now: Now) {
        while let Some(due) = self.deadlines.pop_due(now.mono) {
            match due {
                StreamRef::Call(call) => {
                    if self.peer().is_some() {
                        self.room.handle_miss(now.mono, call, &mut self.calls);
                    }
                    let waiting = self.calls.get(call).filter(|open| open.number().is_none());
                    let why = match waiting.and_then(|open| self.room.lack_of(open.class)) {
                        Some(lack) => &format!(
                            "the deadline passed while the call waited for room: {}",
                            lack.text()
                        ),
                        None => "the deadline passed",
                    };
                    self.end_call(call, Code::DeadlineExceeded, why);
                }
                StreamRef::Inbound(id) => {
                    if !self.close_inbound(id) {
                        continue;
                    }
                    self.drop_queued(Owner::Inbound(id.call));
                    self.events.push_back(Event::Cancelled(id));
                    let why = "the deadline passed while the call ran";
                    let status = Status::new(Code::DeadlineExceeded, why);
                    self.send_response(now, id.call, &Headers::new(), &[], Err(status));
                }
            }
        }
    }

    /// The connection's own timers (§5.8.1, §5.1.6, §5.9.3).
    pub(crate) fn expire_timers(&mut self, now: Instant) {
        let open = self.open();
        match self.phase {
            Phase::Closed => return,
            Phase::Greeting { since, .. } if now >= since + self.config.hello_timeout => {
                return self.close(CloseReason::HelloTimeout);
            }
            Phase::Open(_) if now >= self.pings.silent_at(&self.config, open) => {
                if !self.pings.ask(now) {
                    return self.close(CloseReason::KeepaliveTimeout);
                }
                self.outbox.plain(FrameHeader::new(Kind::Ping, 0), &[]);
            }
            Phase::Greeting { .. } | Phase::Open(_) => {}
        }
        if self.away.ends_at(&self.config).is_some_and(|at| now >= at) {
            self.close(CloseReason::DrainTimeout);
        }
    }

    /// The connection ends when both sides have gone away and nothing is left of either's calls
    /// (§5.9.2).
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

    /// The end: every call has its event, in slot order, then `Closed` (§5.9.4). A later end only
    /// stops the orderly close.
    pub(crate) fn close(&mut self, reason: CloseReason) {
        self.away.closing = matches!(reason, CloseReason::Drained).then(Closing::default);
        if self.is_closed() {
            return;
        }
        let reason = self.away.explain(reason);
        let mut slot = 0;
        while let Some((call, open)) = self.calls.next_open(slot) {
            slot = call.slot() + 1;
            let has_left = open.position().is_some_and(|at| self.outbox.has_left(at));
            let status = last_status(&reason, has_left, self.flows.has_request(Owner::Call(call)));
            if self.set_aside(call, &status) {
                continue;
            }
            self.stats.calls_out_ended += 1;
            self.streams.discard_repeat(StreamRef::Call(call), &mut self.outbox.trash);
            if let Some(Open { progress: Progress::Waiting(waiting), .. }) = self.calls.end(call) {
                waiting.discard(&mut self.outbox.trash);
            }
            self.events.push_back(Event::failed(call, status));
        }
        self.mailbox.close(&mut self.outbox.trash);
        self.room = Room::new(&self.config, None);
        self.deadlines.clear();
        self.inbound.clear();
        self.streams.clear();
        self.flows.clear(&self.config, &mut self.outbox.trash);
        self.answers.shrink(0);
        self.charges.clear();
        if matches!(self.phase, Phase::Open(_)) {
            self.outbox.clear();
        }
        self.phase = Phase::Closed;
        self.events.push_back(Event::Closed(reason));
    }
}

/// How an open call ends with its connection (§5.5.4): whether the first byte of its request was
/// given out, and whether some of it was not (§5.5.3).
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
    /// Whether its call is open.
    pub(crate) fn is_open(self, calls: &Calls, inbound: &Inbound) -> bool {
        match self {
            Self::Call(call) => calls.get(call).is_some(),
            Self::Inbound(id) => inbound.is_open(id),
        }
    }
}
