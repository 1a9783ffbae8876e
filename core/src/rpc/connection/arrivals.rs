//! Handles frames that have been received completely (`docs/protocol.md` §5.3 to §5.7, §5.11,
//! §5.12).

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Connection;
use super::numbered::OneWays;
use crate::clock::Timestamp;
use crate::rpc::flow::answers::ANSWERS;
use crate::rpc::flow::receive_budgets::{charge_of_message, depth_of};
use crate::rpc::recv::inbound::Ends;
use crate::rpc::recv::receive::Frame;
use crate::rpc::send::overload::Outcome;
use crate::rpc::send::scheduler::Owner;
use crate::rpc::stream::event::Event;
use crate::rpc::stream::{Held, HeldKind, ORDER};
use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::StreamRef;
use crate::rpc::types::priority::Priority;
use crate::rpc::types::request::Shape;
use crate::rpc::types::status::{Code, Status};
use crate::rpc::wire::frame::{
    Extension, FLAG_FROM_CALLEE, FLAG_NEVER_RAN, FrameHeader, Kind, split,
};
use crate::rpc::wire::numbered::Label;
use crate::time::{Instant, Now};

/// The close reason for an attachment table whose lengths do not add up to the frame's body
/// (§5.3.5).
const BAD_PARTS: CloseReason = CloseReason::Protocol("a body and its attachments add up");

/// The metadata of a received request, without its headers, body and attachments.
#[derive(Clone, Copy)]
pub(crate) struct InboundRequest {
    pub(crate) stamp: Timestamp,
    pub(crate) deadline: Option<Instant>,
    pub(crate) shape: Shape,
    pub(crate) priority: Priority,
    /// The largest chunk that the request declares, in bytes; 0 if it declares none.
    pub(crate) chunk_len_max: u32,
}

impl Connection {
    /// Returns the code and text with which a request with the wire id `call` must be refused,
    /// regardless of its contents. Returns `None` if it may run (§5.4.5, §5.7.4, §5.7.6, §5.9.1).
    #[inline(always)]
    pub(crate) fn refusal(&self, call: u32) -> Option<(Code, &'static str)> {
        // The peer has gone away, or is no longer trusted.
        if self.away.refuses() {
            let why = "the called node takes no more calls on this connection";
            return Some((Code::Unavailable, why));
        }

        // The request's slot is still in use, or lies beyond the limit in this side's hello.
        if !self.inbound.has_room(call) {
            let why =
                "the called node takes no more calls of this caller at once (`in_flight_max`)";
            return Some((Code::Overloaded, why));
        }

        // The remaining checks bound the memory of unsent responses and of unhandled events.
        if self.frame_buffer.len() >= self.config.backlog_max() {
            let why = "the caller does not read its answers (`outbound_len_max`)";
            return Some((Code::Overloaded, why));
        }
        if self.scheduler.inbound_count() > self.config.in_flight_max {
            // A correct caller cannot cause this: it keeps a slot until it has the response or has
            // cancelled.
            let why = "the caller does not wait for its answers (`in_flight_max`)";
            return Some((Code::Overloaded, why));
        }
        if self.has_events_full() {
            let why = "the called node is behind with its work (`events_max`)";
            return Some((Code::Overloaded, why));
        }
        None
    }

    /// Returns whether `events_max` events wait for the driver. Requests, one-way messages and
    /// gossip are then refused (§5.7.6).
    pub(crate) fn has_events_full(&self) -> bool {
        self.events.len() >= self.config.events_max
    }

    /// Rejects a received message before the application sees it. A request gets an error response,
    /// ahead of queued large messages. A one-way message is dropped. A response fails its call with
    /// `code` and `why`.
    pub(crate) fn reject(
        &mut self,
        now: Now,
        header: FrameHeader,
        code: Code,
        why: &str,
    ) -> Result<(), CloseReason> {
        match header.kind {
            Kind::Request => {
                self.stats.refused += 1;
                self.refusals.add(header.method, code);
                let status = Status::never_ran(code, why);
                self.frame_buffer.refuse(header.call, self.stamps.next(now), &status)?;
            }
            Kind::OneWay => self.reports.drop_one_way(header, &self.config, &mut self.stats),
            // The frame is a response, so its caller is on this side and needs no frame.
            _ => {
                let result = Err(Status::new(code, why));
                let held = Held::NOTHING;
                let headers = Headers::new();
                self.on_response(now, header.call, held, headers, Vec::new(), result);
            }
        }
        Ok(())
    }

    /// Opens an inbound call for a completely received request, or answers it with an error. Fails
    /// only if the connection has to end.
    pub(crate) fn on_request(&mut self, now: Now, frame: Frame) -> Result<(), CloseReason> {
        // A large request has had memory reserved since its first frame. A rejection drops the
        // charge, which frees that memory.
        let charge = self.budgets.take(frame.header);
        let Frame { header, extension, body, since } = frame;
        let Extension { stamp, timeout, headers, parts, chunk_len_max, .. } = extension;
        self.stamps.observe(now, stamp);

        if let Some((code, why)) = self.refusal(header.call) {
            return self.reject(now, header, code, why);
        }

        // The caller no longer waits for an expired request, so it does not run (§5.4.6).
        let deadline = timeout.map(|micros| since.after_micros(micros));
        if deadline.is_some_and(|at| at <= now.mono) {
            let why = "the deadline passed on the way";
            return self.reject(now, header, Code::DeadlineExceeded, why);
        }

        let shape = Shape::of(header.flags);
        let priority = Priority::of(header.flags);
        let (body, charge) = self.budgets.tie(body, charge);
        let (body, attachments) = split(body, &parts).ok_or(BAD_PARTS)?;
        let request = InboundRequest { stamp, deadline, shape, priority, chunk_len_max };

        // A stream whose chunks may be too large is refused before it begins. Later, such a chunk
        // would end the whole connection (§5.12.5).
        if chunk_len_max > self.config.message_len_max {
            let len_max = self.config.message_len_max;
            let why = format!("chunks may have {chunk_len_max} bytes, and {len_max} are accepted");
            return self.reject(now, header, Code::TooLarge, &why);
        }

        if !self.open_request(header, request, headers, body, attachments) {
            let why =
                "the called node keeps no more for streams (`stream_reserve_max`, `held_max`)";
            return self.reject(now, header, Code::Overloaded, why);
        }
        self.budgets.hand_over(charge);
        Ok(())
    }

    /// Opens an inbound call and emits its `Request` event. The request must have passed all
    /// checks, and its method must be defined. Returns `false` if there is no memory for its
    /// stream.
    #[inline(always)]
    pub(crate) fn open_request(
        &mut self,
        header: FrameHeader,
        request: InboundRequest,
        headers: Headers,
        body: Bytes,
        attachments: Vec<Bytes>,
    ) -> bool {
        let InboundRequest { stamp, deadline, shape, priority, chunk_len_max } = request;
        debug_assert!(
            self.methods.has(header.method),
            "methods are looked for before a request is waited for"
        );

        let ends = Ends { has_deadline: deadline.is_some(), is_streaming: shape.is_streaming() };
        let id = self.inbound.open(header.call, priority, ends);
        // A stream needs memory for its first receive window (§5.12.5).
        if ends.is_streaming && !self.streams.accept(id, shape, chunk_len_max) {
            self.inbound.end(id);
            return false;
        }
        if let Some(at) = deadline {
            self.deadlines.insert(at, StreamRef::Inbound(id));
        }

        self.stats.calls_in += 1;
        self.events.push_back(Event::Request {
            id,
            method_id: header.method,
            headers,
            deadline,
            stamp,
            body,
            attachments,
            shape,
            depth: depth_of(header),
        });
        true
    }

    /// Emits the `OneWay` event for a completely received message, or drops and counts it.
    pub(crate) fn on_one_way(&mut self, now: Now, frame: Frame) -> Result<(), CloseReason> {
        let charge = self.budgets.take(frame.header);
        let Frame { header, extension, body, .. } = frame;
        self.stamps.observe(now, extension.stamp);

        let (body, charge) = self.budgets.tie(body, charge);
        let (body, attachments) = split(body, &extension.parts).ok_or(BAD_PARTS)?;

        let label = Label::of(header, extension.number);
        if !self.admit_one_way(label) {
            self.reports.drop_one_way(header, &self.config, &mut self.stats);
            return Ok(());
        }

        if self.one_ways == OneWays::Refused {
            self.refuse_message(now, label);
            return Ok(());
        }

        self.reports.owed.labels.push_back(label);
        self.budgets.hand_over(charge);
        let method_id = header.method;
        let Extension { stamp, headers, .. } = extension;
        self.events.push_back(Event::OneWay {
            method_id,
            headers,
            stamp,
            body,
            attachments,
            depth: depth_of(header),
        });
        Ok(())
    }

    /// Returns whether a received one-way message can be taken. If so, records that the peer awaits
    /// a receipt for its `label` (a mailbox and a sequence number).
    #[inline]
    fn admit_one_way(&mut self, label: Label) -> bool {
        if self.away.refuses() || self.has_events_full() {
            return false;
        }

        self.reports.owed.arrive(label, self.config.methods_max)
    }

    /// Ends an outbound call with its completely received `Response` frame, unless the call is kept
    /// for a retry on the next connection.
    pub(crate) fn on_answer(&mut self, now: Now, frame: Frame) -> Result<(), CloseReason> {
        self.stamps.observe(now, frame.extension.stamp);
        let Frame { header, extension, body, .. } = frame;
        let (body, attachments) = split(body, &extension.parts).ok_or(BAD_PARTS)?;

        // A large body stays charged until the application takes it (§5.12.7). The body of an error
        // is not passed on, so its memory is released at once.
        let held = match self.budgets.take(header) {
            Some(reserved) if header.code == 0 => {
                Held(HeldKind::Answer { charge: charge_of_message(header), _reserved: reserved })
            }
            _ => Held::NOTHING,
        };
        let result = match header.code {
            0 => Ok(body),
            code => Err(Status::decode(code, header.flags & FLAG_NEVER_RAN != 0, &body)),
        };

        if let Err(status) = &result
            && let Some(call) = self.calls.find(header.call)
        {
            if status.code == Code::DeadlineExceeded {
                // The peer enforces the deadline too. Overload control must count this response as
                // a missed deadline, and not as an answer (§5.12.12).
                self.pending.handle_outcome(now.mono, call, Outcome::DeadlineMissed, &self.calls);
            } else if self.repeat_refused(call, status) {
                // The call moves to the next connection, so its caller gets no event (§5.9.8).
                return Ok(());
            }
        }

        self.on_response(now, header.call, held, extension.headers, attachments, result);
        Ok(())
    }

    /// Ends the outbound call with the wire id `number`, emits its `Response` event, and starts
    /// waiting calls. If no such call is open, only counts a late reply.
    #[inline(always)]
    pub(crate) fn on_response(
        &mut self,
        now: Now,
        number: u32,
        held: Held,
        headers: Headers,
        attachments: Vec<Bytes>,
        result: Result<Bytes, Status>,
    ) {
        let Some(call) = self.calls.find(number) else {
            self.stats.late_replies += 1;
            return;
        };

        // Overload control looks the call up, so it must learn the outcome before the call ends.
        self.pending.handle_outcome(now.mono, call, Outcome::Answered, &self.calls);
        let Some(open) = self.calls.end(call) else { return };
        self.close_call(call, &open);
        self.events.push_back(Event::Response { call, headers, result, attachments, held });

        // Start waiting calls now, not after all input is parsed, so that behaviour does not depend
        // on how the bytes are split into reads (§5.2).
        self.begin_waiting(now);
    }

    /// Ends the peer's call with the wire id `call`, which the peer has cancelled (§5.4.3).
    pub(crate) fn on_cancel(&mut self, now: Now, call: u32) {
        // Do this for an answered call too: its response may still be queued, and is no longer
        // wanted.
        self.scheduler.handle_given_up(now.mono, Owner::Inbound(call));
        self.drop_queued(Owner::Inbound(call));

        if let Some((id, _)) = self.inbound.find(call) {
            self.close_inbound(id);
            self.events.push_back(Event::Cancelled(id));
        } else {
            // `docs/protocol.md` §5.4.4
            self.stats.late_cancels += 1;
        }

        // The cancel may have freed queue space or stream memory that outbound calls wait for.
        self.begin_waiting(now);
    }

    // ---- streams ----

    /// Returns the stream that a `Data` or `Credit` frame refers to, or `None` if its call has
    /// ended. Fails if the call is unary.
    pub(crate) fn stream_of(
        &mut self,
        header: FrameHeader,
    ) -> Result<Option<StreamRef>, &'static str> {
        // Each side numbers its own calls, so a flag says whose call the id names (§5.2.4).
        let found = if header.flags & FLAG_FROM_CALLEE != 0 {
            let found = self.calls.find_streaming(header.call);
            found.map(|(call, is_streaming)| (StreamRef::Call(call), is_streaming))
        } else {
            let found = self.inbound.find(header.call);
            found.map(|(id, is_streaming)| (StreamRef::Inbound(id), is_streaming))
        };

        match found {
            Some((stream, true)) => Ok(Some(stream)),
            // A unary call has no stream, so the peer has violated the protocol.
            Some((_, false)) => Err(ORDER),
            // The peer may have sent the frame before it learned that the call had ended.
            None => {
                self.stats.late_chunks += 1;
                Ok(None)
            }
        }
    }

    /// Handles a completely received `Data` frame, and emits a `Chunk` event if its call is still
    /// open.
    pub(crate) fn on_data(&mut self, now: Now, frame: Frame) -> Result<(), CloseReason> {
        let Frame { header, extension, body, .. } = frame;
        self.stamps.observe(now, extension.stamp);

        // The stream of a fragmented chunk was looked up at its first frame. There is no stream if
        // the call has ended.
        let stream = if header.is_fragmented() {
            let stream = self.streams.end_chunk(header.lane());
            self.stats.late_chunks += u64::from(stream.is_none());
            stream
        } else {
            self.stream_of(header).map_err(CloseReason::Protocol)?
        };

        // A small chunk is counted against its credit here. `judge_chunk` has counted the others.
        if let Some(stream) = stream
            && !header.is_fragmented()
            && header.body_len as usize <= COPY_LEN_MAX
        {
            self.streams.begin_chunk(now.mono, stream, header).map_err(CloseReason::Protocol)?;
        }

        let (body, attachments) = split(body, &extension.parts).ok_or(BAD_PARTS)?;
        let Some(stream) = stream else { return Ok(()) };
        let Some(held) = self.streams.hold(now.mono, stream, charge_of_message(header)) else {
            return Ok(());
        };

        // A call cannot be retried once a chunk has passed (§5.9.8).
        self.streams.discard_repeat(stream, &mut self.frame_buffer.trash);
        self.stats.chunks_in += 1;
        self.events.push_back(Event::Chunk { stream, body, attachments, held });
        Ok(())
    }

    /// Cleans up after the peer has aborted a fragmented message (§5.10.3). `aborted` is that
    /// message's header, or `None` if it was being skipped.
    pub(crate) fn on_abort(&mut self, aborted: Option<FrameHeader>) -> Result<(), CloseReason> {
        self.stats.frames_in += 1;
        let Some(header) = aborted else {
            return Ok(());
        };

        drop(self.budgets.take(header));
        match header.kind {
            Kind::Response if self.calls.find(header.call).is_some() => {
                return Err(CloseReason::Protocol("an answer that has begun is finished"));
            }
            Kind::Data => self.streams.abort_chunk(header.lane()),
            Kind::OneWay => self.reports.drop_one_way(header, &self.config, &mut self.stats),
            _ => {}
        }
        Ok(())
    }

    /// Applies a `Credit` frame to the window of a stream or of responses (§5.12.8).
    pub(crate) fn on_credit(
        &mut self,
        header: FrameHeader,
        body: &[u8],
    ) -> Result<(), CloseReason> {
        let Some(&total) = body.first_chunk::<8>() else {
            return Err(CloseReason::Protocol("a grant is a number of 8 bytes"));
        };
        let total = u64::from_le_bytes(total);

        // The code of a `Credit` frame names its window, and 0 is that of a stream.
        match header.code {
            0 => self.on_stream_credit(header, total).map_err(CloseReason::Protocol),
            ANSWERS => self.scheduler.grant_answers(total).map_err(CloseReason::Protocol),
            _ => Err(CloseReason::Protocol("a grant is of a stream, or of the answers")),
        }
    }

    /// Raises a stream's credit to `total` bytes, and notifies its sender if that is blocked. Only
    /// counts the frame if the call has ended. The error names the violated protocol rule.
    #[inline]
    fn on_stream_credit(&mut self, header: FrameHeader, total: u64) -> Result<(), &'static str> {
        let Some(stream) = self.stream_of(header)? else { return Ok(()) };
        self.streams.get(stream).ok_or(ORDER)?.raise(total)?;
        self.streams.notify(stream, &self.scheduler, &self.frame_buffer, &mut self.events);
        Ok(())
    }
}
