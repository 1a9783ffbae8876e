//! Sends requests, one-way messages, responses and chunks, and starts waiting calls when capacity
//! is free (`docs/protocol.md` §5.1.1, §5.3, §5.7, §5.12).

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};

use bytes::Bytes;

use super::pending_calls::Dequeued;
use super::{Connection, Phase};
use crate::rpc::flow::receive_budgets::charge_of_request;
use crate::rpc::send::scheduler::{Outgoing, Owner};
use crate::rpc::send::waiting_call::WaitingCall;
use crate::rpc::types::body::Body;
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::priority::Priority;
use crate::rpc::types::request::Request;
use crate::rpc::types::status::{Code, Status};
use crate::rpc::wire::content::content_len;
use crate::rpc::wire::frame::{FrameHeader, Kind, failed, micros};
use crate::rpc::wire::limits::Limits;
use crate::time::Now;

impl Connection {
    // ---- capacity ----

    /// Sends the waiting calls that have capacity now.
    #[inline(always)]
    pub(crate) fn begin_waiting(&mut self, now: Now) {
        if self.pending.has_calls() {
            self.begin_by_level(now);
            // A pending `GoAway` may have waited for these calls (§5.9.1).
            self.send_owed_go_away();
            // A call that waits for the peer's request budget asks for a report (§5.12.11).
            self.reports.want(now.mono, self.pending.lacks_budget());
        }
    }

    /// Sends the waiting calls that have capacity. Deeper calls go first, because the handlers of
    /// shallower ones may be waiting for them (§5.12.2).
    fn begin_by_level(&mut self, now: Now) {
        for level in (0..self.pending.levels()).rev() {
            while let Some(limits) = capacity!(self).call_limits()
                && let Some(dequeued) =
                    self.pending.next(level, now.mono, limits, &mut self.calls, &mut self.streams)
            {
                match dequeued {
                    Dequeued::Begun(call, number, waited) => {
                        self.send_dequeued(now, call, number, waited);
                    }
                    Dequeued::TooLate(call, blocked_by) => {
                        let why = format!(
                            "{}, and the call has waited so long that it has too little time left",
                            blocked_by.text()
                        );
                        self.end_call(call, Code::Overloaded, &why);
                    }
                }
            }
        }
    }

    /// Sends the request of a waiting call that has just got a slot and the wire id `number`. Fails
    /// the call if the request has expired or exceeds the peer's limits.
    #[inline]
    fn send_dequeued(&mut self, now: Now, call: CallId, number: u32, waited: Box<WaitingCall>) {
        // The driver retries a unary call itself. For a stream, the connection keeps a copy of the
        // request (§5.9.8).
        let is_streaming = waited.shape.is_streaming();
        if is_streaming {
            self.keep_repeat(call, &waited);
        }

        match self.send_waiting(now, call, number, *waited) {
            Ok(()) if is_streaming => {
                // The peer's chunks may arrive from now on. Ours may be sent once the request has
                // reached the frame buffer.
                self.streams.begin(StreamRef::Call(call), number);
                self.open_sender(now, call);
            }
            Ok(()) => {}
            Err((code, why)) => self.end_call(call, code, &why),
        }
    }

    // ---- sending ----

    /// Checks that a request may be sent, now or later (§5.7.1, §5.7.4). Returns
    /// the id of its method, and defines a new method to the peer (§5.2.5). The id is `None` before
    /// the peer's hello, and if the deadline has passed.
    #[inline]
    pub(crate) fn admit(&mut self, request: &Request<'_>) -> Result<Option<u16>, RequestError> {
        match &self.phase {
            Phase::Closed => Err(RequestError::Closed),
            _ if self.is_going_away() => Err(RequestError::GoingAway),
            Phase::Greeting { .. } => Limits::of_config(&self.config).check(request).map(|()| None),
            Phase::Open(peer) => {
                Limits::of(peer).check(request)?;
                if is_expired(request) {
                    return Ok(None);
                }
                self.methods.id_of(request, peer.methods_max, &mut self.frame_buffer).map(Some)
            }
        }
    }

    /// Queues the `Request` frame of `call`, whose id on the wire is `number`.
    pub(crate) fn send_request(
        &mut self,
        now: Now,
        call: CallId,
        number: u32,
        priority: Priority,
        method: u16,
        request: Request<'_>,
    ) {
        let Request { ref headers, body, attachments, shape, depth, deadline, .. } = request;
        let header = FrameHeader::new(Kind::Request, number);
        let shape_flags = shape.flags();
        let flags = shape_flags | priority.flags();

        // A large request counts against the peer's budget until a report releases it (§5.12.3).
        self.reports.sent += u64::from(charge_of_request(content_len(body.len(), attachments)));
        let message = Outgoing {
            owner: Owner::Call(call),
            priority,
            header: FrameHeader { flags, method, code: depth.into(), ..header },
            stamp: self.stamps.next(now),
            timeout: deadline.map(micros),
            headers,
            body,
            attachments,
            chunk_len_max: if shape_flags == 0 { 0 } else { request.chunk_len_max },
        };

        // A request's position in the outgoing bytes later shows whether it was sent (§5.5.3). One
        // that is queued in the scheduler gets its position at its first turn. It is the first
        // message of its call, so it overtakes nothing.
        let position = self.scheduler.send(now.mono, &mut self.frame_buffer, message, true);
        if let Some(position) = position {
            self.calls.set_position(call, position);
            self.count_sent(now, priority, position);
            self.share(now);
        }
    }

    /// Sends a request that waited for the peer's hello or for capacity. Returns a code and a text
    /// if it has expired or exceeds the peer's limits.
    fn send_waiting(
        &mut self,
        now: Now,
        call: CallId,
        number: u32,
        mut waited: WaitingCall,
    ) -> Result<(), (Code, String)> {
        let request = waited.take_request(now.mono);
        let sent = match self.admit_waiting(&request) {
            Ok(method) => {
                let priority = self.priority_of(StreamRef::Call(call));
                self.send_request(now, call, number, priority, method, request);
                Ok(())
            }
            Err(unsent) => {
                self.frame_buffer.trash.put_body(request.body);
                Err(unsent)
            }
        };

        // Dropping a user's buffer may run any code, so the driver does it outside its lock.
        self.frame_buffer.trash.extend(waited.attachments);
        sent
    }

    /// Checks a request again after its wait, and returns the id of its method. It may have expired
    /// meanwhile, and the peer's limits were unknown if it was queued before the hello.
    #[inline]
    fn admit_waiting(&mut self, request: &Request<'_>) -> Result<u16, (Code, String)> {
        let peer = match &self.phase {
            Phase::Open(peer) if !is_expired(request) => peer,
            // The request has expired. The phase is always `Open` here, because no other has
            // capacity.
            _ => {
                let why = "the deadline passed before there was room";
                return Err((Code::DeadlineExceeded, why.into()));
            }
        };
        Limits::of(peer).check(request).map_err(|error| (Code::TooLarge, error.to_string()))?;

        let id = self.methods.id_of(request, peer.methods_max, &mut self.frame_buffer);
        let why = "the peer's table of methods is full (`methods_max`)";
        id.map_err(|_| (Code::Overloaded, why.into()))
    }

    /// Queues the `Response` to the peer's call `id`, behind that call's chunks.
    pub(crate) fn send_response(
        &mut self,
        now: Now,
        id: InboundId,
        headers: &Headers,
        attachments: &[Bytes],
        result: Result<Body<'_>, Status>,
    ) {
        let call = id.call;
        let owner = Owner::Inbound(call);
        let stamp = self.stamps.next(now);

        // The response ends the call, so it must not overtake the call's queued chunks (§5.10.7).
        let is_next = !self.scheduler.has(owner);
        let answer = Outgoing {
            owner,
            priority: id.priority(),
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
                self.scheduler.send(now.mono, &mut self.frame_buffer, answer, is_next)
            }
            Err(status) => {
                // An error has its code in the frame header, its text as the body, and no
                // attachments.
                let header = failed(call, &status);
                let message = status.wire_message();
                let answer = Outgoing { header, body: message.as_bytes().into(), ..answer };
                self.scheduler.send(now.mono, &mut self.frame_buffer, answer, is_next)
            }
        };

        // A response that went straight into the frame buffer has overtaken the large messages of
        // other calls, which may be due now (§5.10.6).
        if let Some(position) = position {
            self.count_sent(now, id.priority(), position);
            self.share(now);
        }
    }

    /// Queues the frame that ends this side's half of the stream `of`.
    pub(super) fn send_end(&mut self, now: Now, of: StreamRef, end: FrameHeader) {
        self.send_chunk(now, of, self.priority_of(of), end, Body::EMPTY, &[]);
    }

    /// Queues a `Data` frame of the stream `of`: a chunk, or the end frame.
    pub(crate) fn send_chunk(
        &mut self,
        now: Now,
        of: StreamRef,
        priority: Priority,
        header: FrameHeader,
        body: Body<'_>,
        attachments: &[Bytes],
    ) {
        self.stats.chunks_out += 1;
        let owner = of.into();

        // A chunk goes straight into the frame buffer only while that buffer is short. Otherwise it
        // waits in its call's send queue. A background chunk always waits, because the frame buffer
        // knows no shares (§5.16.2).
        let is_next = priority == Priority::Normal
            && self.frame_buffer.len() < self.config.fragment_len
            && !self.scheduler.has(owner);
        let chunk = Outgoing {
            owner,
            priority,
            header,
            stamp: self.stamps.next(now),
            timeout: None,
            headers: &Headers::new(),
            body,
            attachments,
            chunk_len_max: 0,
        };
        if self.scheduler.send(now.mono, &mut self.frame_buffer, chunk, is_next).is_some() {
            self.share(now);
        }
    }

    /// Returns the priority of a call in either direction; `Normal` for an ended outbound call.
    #[inline]
    pub(super) fn priority_of(&self, call: StreamRef) -> Priority {
        match call {
            StreamRef::Call(id) => {
                self.calls.get(id).map_or(Priority::Normal, |open| open.class.priority)
            }
            StreamRef::Inbound(id) => id.priority(),
        }
    }

    /// Opens a stream's sending half, if its request has reached the frame buffer. Sends the end
    /// frame if `finish` was called before, and notifies a blocked sender in either case (§5.11.3).
    fn open_sender(&mut self, now: Now, call: CallId) {
        let of = StreamRef::Call(call);
        if self.calls.get(call).is_none_or(|open| open.position().is_none()) {
            return;
        }
        let Some(stream) = self.streams.get(of) else { return };
        if let Some(end) = stream.open_sending() {
            self.send_end(now, of, end);
        }
        self.streams.notify(of, &self.scheduler, &self.frame_buffer, &mut self.events);
    }

    // ---- interleaving large messages with small ones (§5.10.6) ----

    /// Moves one fragment's length of queued chunks or large bodies to the frame buffer, if small
    /// messages have delayed them for too long. Call it after queueing a small message.
    #[inline(always)]
    pub(crate) fn share(&mut self, now: Now) {
        if self.scheduler.is_overdue(self.frame_buffer.position()) {
            self.turn(now, self.config.fragment_len);
        }
    }

    /// Moves up to `len_max` bytes of queued chunks or large bodies to the frame buffer, from the
    /// call or mailbox that is next in rotation. Returns whether any could send.
    pub(crate) fn turn(&mut self, now: Now, len_max: usize) -> bool {
        let start = self.frame_buffer.position();
        let Some(turn) = self.scheduler.turn(now.mono, &mut self.frame_buffer, len_max) else {
            return false;
        };

        self.count_sent(now, turn.priority, start);
        if let Some((call, position)) = turn.began {
            self.calls.set_position(call, position);
            self.open_sender(now, call);
        }
        self.send_owed_go_away();
        true
    }
}

/// Returns whether the request has less than a microsecond left until its deadline.
pub(crate) fn is_expired(request: &Request<'_>) -> bool {
    request.deadline.is_some_and(|timeout| micros(timeout) == 0)
}
