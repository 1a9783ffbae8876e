//! How calls, messages and answers are sent, and what begins when there is room for it
//! (`docs/protocol.md` §5.1.1, §5.3, §5.7, §5.12).

use alloc::string::{String, ToString};
use core::time::Duration;

use bytes::Bytes;

use super::body::Body;
use super::charges::charge_of_request;
use super::connection::{Connection, Phase};
use super::content::content_len;
use super::credit::charge_of;
use super::event::{CallId, Event, Request, RequestError};
use super::flows::{Outgoing, Owner};
use super::frame::{FLAG_NEVER_RAN, FrameHeader, Kind};
use super::headers::Headers;
use super::limits::Limits;
use super::mutant::Defect;
use super::shares::{CallLimits, Reported};
use super::status::{Code, Status};
use super::stream::StreamRef;
use super::waiting_call::WaitingCall;
use crate::clock::Timestamp;
use crate::time::{Instant, Now};

impl Connection {
    // ---- whether there is room ----

    /// Whether so much waits for the socket that what can wait elsewhere does (§5.7.4).
    pub(super) fn is_socket_behind(&self) -> bool {
        let waiting = match self.defects.has(Defect::OneLimitForAll) {
            true => self.flows.len() + self.room.len(),
            false => self.flows.socket_len(),
        };
        self.outbox.len() + waiting >= self.config.outbound_len_max
    }

    /// What the calls made here may have now; `None` before the peer's hello.
    ///
    /// A small request waits for nothing but other small ones, and a large one may always begin if
    /// it need not wait for a lane: whoever sends one large message holds up nobody else's calls
    /// (§5.12.2).
    #[inline]
    pub(super) fn call_limits(&self) -> Option<CallLimits> {
        let peer = self.peer()?;
        let is_behind = self.is_socket_behind();
        let is_strict = self.defects.has(Defect::OneLimitForAll);
        let is_outbox_full = self.outbox.len() >= self.config.outbound_len_max;
        Some(CallLimits {
            in_flight_max: self.config.in_flight_max.min(peer.in_flight_max),
            request_budget: match self.defects.has(Defect::BudgetIsWaitedFor) {
                true => u32::MAX,
                false => peer.request_budget,
            },
            reported: self.reports.agreed.map(|offer| Reported {
                held: self.reports.held(),
                charge_max: match self.defects.has(Defect::NoRoomForDeeper) {
                    true => 0,
                    false => charge_of(peer.message_len_max as usize),
                },
                reserve_max: offer.reserve_max,
            }),
            holds_small: is_behind && (is_strict || is_outbox_full),
            holds_large: is_behind && (is_strict || self.flows.are_lanes_wanted()),
        })
    }

    /// Begins the calls and one-way messages that wait and have room now, the deepest first.
    #[inline]
    pub(super) fn begin_waiting(&mut self, now: Now) {
        if self.room.has_calls() || self.mailbox.has_waiting() {
            self.begin_by_level(now);
            self.send_letters(now);
        }
    }

    /// Has the peer asked for reports for as long as something waits for its request budget.
    pub(super) fn want_report(&mut self, now: Instant) {
        let is_wanted = self.mailbox.lacks_budget || self.room.lacks_budget();
        self.reports.want(now, is_wanted && !self.defects.has(Defect::NobodyAsks));
    }

    fn begin_by_level(&mut self, now: Now) {
        for level in (0..self.room.levels()).rev() {
            while let Some(limits) = self.call_limits()
                && let Some((call, number, waited)) =
                    self.room.next(level, now.mono, limits, &mut self.calls, &mut self.streams)
            {
                let is_streaming = waited.shape.is_streaming();
                match self.send_waiting(now, Some((call, number)), *waited) {
                    Ok(()) if is_streaming => {
                        // The peer's chunks may come from now on, and ours go once the request has
                        // begun.
                        self.streams.begin(StreamRef::Call(call), number, now.mono);
                        self.open_sender(now, call);
                    }
                    Ok(()) => {}
                    Err((code, why)) => self.end_call(call, code, &why),
                }
            }
        }
    }

    /// Whether another chunk of this stream may wait for the socket: one may always (§5.7.4).
    pub(super) fn has_room_for_chunks(&self, of: StreamRef) -> bool {
        !self.is_socket_behind()
            || !self.flows.has(of.into()) && !self.defects.has(Defect::OneLimitForAll)
    }

    /// Notifies the streams that were refused and may try again.
    #[inline]
    pub(super) fn unblock(&mut self) {
        for _ in 0..self.streams.blocked_count() {
            if let Some(of) = self.streams.next_blocked() {
                self.unblock_one(of);
            }
        }
    }

    /// Notifies this stream, if it was refused and may try again (§5.11.5).
    pub(super) fn unblock_one(&mut self, of: StreamRef) {
        if !self.has_room_for_chunks(of) {
            self.streams.wait_for_socket(of);
        } else if self.streams.unblock(of) {
            self.events.push_back(Event::Sendable(of));
        }
    }

    // ---- what is sent ----

    /// Whether a request may be sent, now or later (§5.7.1, §5.7.4).
    pub(super) fn check(&self, request: &Request<'_>) -> Result<(), RequestError> {
        let limits = match &self.phase {
            Phase::Closed => return Err(RequestError::Closed),
            Phase::Open(peer) => Limits::of(peer),
            Phase::Greeting { .. } => Limits::of_config(&self.config),
        };
        if self.is_going_away() { Err(RequestError::GoingAway) } else { limits.check(request) }
    }

    /// The id of a request's method, defined to the peer if it is new; `None` before the peer's
    /// hello (§5.2.5).
    pub(super) fn method_id(&mut self, request: &Request<'_>) -> Result<Option<u16>, RequestError> {
        let Phase::Open(peer) = &self.phase else {
            return Ok(None);
        };
        self.methods.id_of(request, peer.methods_max, &mut self.outbox).map(Some)
    }

    /// Sends a `Request`, given its call and the call's number on the wire, or a `OneWay`.
    pub(super) fn send_request(
        &mut self,
        now: Now,
        call: Option<(CallId, u32)>,
        method: u16,
        request: Request<'_>,
    ) {
        let Request { ref headers, body, attachments, shape, depth, deadline, .. } = request;
        let (owner, header) = match call {
            Some((call, number)) => (Owner::Call(call), FrameHeader::new(Kind::Request, number)),
            None => (Owner::Mailbox, FrameHeader::new(Kind::OneWay, 0)),
        };
        let flags = if call.is_some() { shape.flags() } else { 0 };
        let is_next = call.is_some() || !self.flows.has(owner);
        self.reports.sent += u64::from(charge_of_request(content_len(body.len(), attachments)));
        let message = Outgoing {
            owner,
            header: FrameHeader { flags, method, code: depth.into(), ..header },
            stamp: self.stamps.next(now),
            timeout: deadline.map(micros),
            headers,
            body,
            attachments,
            chunk_len_max: if flags == 0 { 0 } else { request.chunk_len_max },
        };
        let position = self.flows.send(now.mono, &mut self.outbox, message, is_next);
        if let Some(position) = position {
            if let Some((call, _)) = call {
                self.calls.set_position(call, position);
            }
            self.share(now);
        }
    }

    /// Sends what was asked for before the peer's limits, or room for it, were known, or says why
    /// not.
    pub(super) fn send_waiting(
        &mut self,
        now: Now,
        call: Option<(CallId, u32)>,
        mut waited: WaitingCall,
    ) -> Result<(), (Code, String)> {
        let request = waited.take_request(now.mono);
        let method = match self.peer().map(|peer| Limits::of(peer).check(&request)) {
            _ if is_expired(&request) => {
                Err((Code::DeadlineExceeded, "the deadline passed before there was room".into()))
            }
            Some(Err(error)) => Err((Code::TooLarge, error.to_string())),
            _ => match self.method_id(&request) {
                Ok(Some(method)) => Ok(method),
                _ => Err((
                    Code::Overloaded,
                    "the peer's table of methods is full (`methods_max`)".into(),
                )),
            },
        };
        let sent = match method {
            Ok(method) => {
                self.send_request(now, call, method, request);
                Ok(())
            }
            Err(unsent) => {
                self.outbox.trash.put_body(request.body);
                Err(unsent)
            }
        };
        self.outbox.trash.extend(waited.attachments);
        sent
    }

    /// Sends a `Response`.
    pub(super) fn send_response(
        &mut self,
        now: Now,
        call: u32,
        headers: &Headers,
        attachments: &[Bytes],
        result: Result<Body<'_>, Status>,
    ) {
        let owner = Owner::Inbound(call);
        let (stamp, is_next) = (self.stamps.next(now), !self.flows.has(owner));
        let answer = Outgoing {
            owner,
            header: FrameHeader::new(Kind::Response, call),
            stamp,
            timeout: None,
            headers,
            body: Body::EMPTY,
            attachments: &[],
            chunk_len_max: 0,
        };
        let position = match result {
            Ok(body) => {
                let answer = Outgoing { body, attachments, ..answer };
                self.flows.send(now.mono, &mut self.outbox, answer, is_next)
            }
            Err(status) => {
                let (header, message) = (failed(call, &status), status.wire_message());
                let answer = Outgoing { header, body: message.as_bytes().into(), ..answer };
                self.flows.send(now.mono, &mut self.outbox, answer, is_next)
            }
        };
        if position.is_some() {
            self.share(now);
        }
    }

    /// Sends a chunk, or the end, of a stream.
    pub(super) fn send_chunk(
        &mut self,
        now: Now,
        of: StreamRef,
        header: FrameHeader,
        body: Body<'_>,
        attachments: &[Bytes],
    ) {
        self.stats.chunks_out += 1;
        let owner = of.into();
        // A little of what streams send may go among the small messages; more than that waits its
        // turn.
        let is_next = self.outbox.len() < self.config.fragment_len && !self.flows.has(owner);
        let chunk = Outgoing {
            owner,
            header,
            stamp: Timestamp::default(),
            timeout: None,
            headers: &Headers::new(),
            body,
            attachments,
            chunk_len_max: 0,
        };
        if self.flows.send(now.mono, &mut self.outbox, chunk, is_next).is_some() {
            self.share(now);
        }
    }

    /// The request of this call has begun, if it was not before: its chunks may follow, and who
    /// waits to send one is notified, also if the stream has been finished since (§5.11.3).
    fn open_sender(&mut self, now: Now, call: CallId) {
        let of = StreamRef::Call(call);
        if self.calls.get(call).is_none_or(|open| open.position().is_none()) {
            return;
        }
        let Some(stream) = self.streams.get(of) else { return };
        if let Some(end) = stream.open_sending(self.defects) {
            self.send_chunk(now, of, end, Body::EMPTY, &[]);
        }
        self.unblock_one(of);
    }

    // ---- turns of what waits behind small messages (§5.10.6) ----

    /// A small message was queued: one turn of what waits behind small ones, if it is time.
    #[inline]
    pub(super) fn share(&mut self, now: Now) {
        if self.flows.is_overdue(self.outbox.position()) {
            self.turn(now, self.config.fragment_len);
        }
    }

    /// Lets the next flow have its turn. Returns whether any could.
    pub(super) fn turn(&mut self, now: Now, len_max: usize) -> bool {
        let Some(turn) = self.flows.turn(now.mono, &mut self.outbox, len_max) else {
            return false;
        };
        if let Some((call, position)) = turn.began {
            self.calls.set_position(call, position);
            self.open_sender(now, call);
        }
        self.send_owed_go_away();
        true
    }
}

/// The header of an answer that says how a call failed.
pub(super) fn failed(call: u32, status: &Status) -> FrameHeader {
    // 0 is success and no code: one that claims it is kept a failure.
    let code = if status.code.get() == 0 { Code::Internal.get() } else { status.code.get() };
    let flags = if status.may_have_run() { 0 } else { FLAG_NEVER_RAN };
    FrameHeader { code, flags, ..FrameHeader::new(Kind::Response, call) }
}

/// Whether the time that a call may take has passed when it is made.
pub(super) fn is_expired(request: &Request<'_>) -> bool {
    request.deadline.is_some_and(|timeout| micros(timeout) == 0)
}

/// A timeout as it travels: whole microseconds, rounded down, so that it only shrinks (§5.3.4).
/// More than the field holds is the largest that is not "none".
pub(super) fn micros(timeout: Duration) -> u64 {
    u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX).min(u64::MAX - 1)
}
