//! [`State`]: the data under a link's lock. It consists of the core's connection state machine, and
//! the tables that map its events to the waiting futures.

pub(super) mod calls;
pub(super) mod forward;
pub(super) mod guarded;
pub(crate) mod one_way;
pub(crate) mod ports;
mod trouble;

use std::any::Any;
use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::endpoint::Silence;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{
    CallId, CloseReason, Code, Connection, Event, Held, InboundId, RequestError, RespondError,
    Status, StreamRef,
};
use chinwag_core::time::{Instant, Now};

use self::calls::Calls;
use self::one_way::NotifiedStatus;
use self::ports::Ports;
use crate::base::pipe::Arrival;
use crate::base::received_buffers::ReceivedBuffers;
use crate::message::answer::{Answer, Response};
use crate::message::archive::Packed;

/// The outcome of a call: the time at which this node learned of its end, and the response.
pub(crate) type Ended = (Instant, Response);

pub(super) struct State {
    pub(super) machine: Connection,
    /// The address and node that were dialled; `None` if the connection was accepted.
    pub(super) target: Option<Destination>,
    /// The text of the error with which the dial failed or the socket was lost. Failed calls quote
    /// it.
    pub(super) trouble: Option<String>,
    pub(super) calls: Calls,
    pub(super) ports: Ports,
    buffers: ReceivedBuffers,
    /// The last time that the link carried a call or gossip in either direction. The idle timeout
    /// counts from here.
    pub(super) used_at: Instant,
    pub(super) silence: Silence,
    /// Whether an outbound call has succeeded on this link. If so, the connection counts as having
    /// worked, and causes no dial backoff (docs/protocol.md §5.9.7).
    pub(super) is_answered: bool,
    /// Whether to send `GoAway` as soon as the peer's hello arrives.
    pub(super) is_to_go_away: bool,
    /// Whether the socket has been opened, so that the peer may have received this side's hello.
    pub(super) has_stream: bool,
    /// Whether the dial failed with "connection refused": no process listens at the address.
    pub(super) was_refused: bool,
    /// Whether the link's task holds output from the state machine that it has not fully written.
    pub(super) has_unwritten: bool,
    /// Whether gossip was queued since the output was last fully written. If the link closes while
    /// this is set, the gossip is reported as undelivered.
    pub(super) is_gossip_unflushed: bool,
    /// The link's status when its shared channels (senders of one-way messages) were last woken;
    /// `None` until a shared channel watches the link.
    pub(super) notified_status: Option<NotifiedStatus>,
    /// Whether the link carries only gossip, because the peer is a different run (process lifetime)
    /// of the node than the one dialled.
    pub(super) refuses_calls: bool,
    /// Whether the node leaves, and the link's task has taken events whose handlers it has not
    /// started yet.
    pub(super) is_dispatching: bool,
    /// Whether the last read from the socket ended inside a message.
    pub(super) has_partial_message: bool,
}

impl State {
    pub(super) fn new(
        machine: Connection,
        target: Option<Destination>,
        buffers: ReceivedBuffers,
        now: Now,
    ) -> Self {
        Self {
            machine,
            target,
            trouble: None,
            calls: Calls::default(),
            ports: Ports::default(),
            buffers,
            used_at: now.mono,
            silence: Silence::default(),
            is_answered: false,
            is_to_go_away: false,
            // An accepted connection has its socket from the start.
            has_stream: target.is_none(),
            was_refused: false,
            has_unwritten: false,
            is_gossip_unflushed: false,
            notified_status: None,
            refuses_calls: false,
            is_dispatching: false,
            has_partial_message: false,
        }
    }

    /// Moves the state machine's events into `events`, and delivers responses and stream events to
    /// their calls. Delivered events may stay in `events`, emptied. Adds the wakers to wake after
    /// unlocking to `wakers`. Returns whether there was any event.
    pub(super) fn take_events(
        &mut self,
        now: Now,
        events: &mut VecDeque<Event>,
        wakers: &mut Vec<Waker>,
    ) -> bool {
        self.machine.take_events(events);
        let has_any = !events.is_empty();

        // `Closed` is always the last event. Its reason explains the failed calls before it.
        let ending = match events.back() {
            Some(Event::Closed(reason)) => Some(reason.clone()),
            _ => None,
        };

        // Fast path: a connection that only makes calls gets only successful responses. Remove
        // them, since no later step needs them.
        while let Some(Event::Response { result: Ok(_), .. }) = events.front() {
            if let Some(Event::Response { call, headers, result, attachments, held }) =
                events.pop_front()
            {
                let response = Response { headers, attachments: attachments.into(), result };
                self.answered(now, call, response, held, wakers);
            }
        }

        for event in events {
            match event {
                Event::Response { call, headers, result, attachments, held } => {
                    if let Err(status) = result {
                        self.explain(status, ending.as_ref());
                    }
                    let response = Response {
                        headers: take(headers),
                        attachments: take(attachments).into(),
                        result: replace(result, Ok(Bytes::new())),
                    };
                    self.answered(now, *call, response, replace(held, Held::NOTHING), wakers);
                }
                Event::Chunk { stream, body, attachments, held } => {
                    self.buffers.list_if_attached(body, attachments);
                    let body = take(body);
                    let attachments = take(attachments);
                    let arrival = Arrival { body, attachments, held: replace(held, Held::NOTHING) };
                    // A chunk that no reader will take must release its reservation here.
                    if let Err(held) = self.ports.push(now.mono, *stream, arrival, wakers) {
                        self.machine.release(now, held);
                    }
                }
                Event::Connected(_) => self.connected(now),
                Event::Finished(stream) => self.ports.finished(*stream, wakers),
                Event::Sendable(stream) => self.ports.sendable(*stream, wakers),
                Event::Request { id, shape, .. } if shape.is_streaming() => self.open_inbound(*id),
                Event::Cancelled(id) => {
                    let cancelled = Status::new(Code::Cancelled, "the caller gave up");
                    self.end_stream(now, StreamRef::Inbound(*id), Some(&cancelled), wakers);
                }
                Event::Closed(_) => self.ports.end_theirs(wakers),
                // The link's task handles the other events, with no lock held.
                _ => {}
            }
        }
        has_any
    }

    /// Moves the calls that were never sent, with their wakers and streams, to `next`, which is the
    /// state of `link`. Fails if that link takes no calls.
    pub(super) fn move_unsent(
        &mut self,
        now: Now,
        next: &mut Self,
        link: &Arc<dyn Any + Send + Sync>,
        wakers: &mut Vec<Waker>,
    ) -> Result<(), RequestError> {
        next.admit_call()?;
        for (old, new) in self.machine.move_unsent(now, &mut next.machine)? {
            next.used_at = now.mono;
            let forward = self.calls.move_to(old, &mut next.calls, new, link.clone());
            if let Some(port) = self.ports.remove(StreamRef::Call(old)) {
                port.moved(forward, wakers);
                next.ports.open(StreamRef::Call(new), port);
            }
        }
        Ok(())
    }

    /// Fails the unsent calls that could not move to another link. `ending` is the reason why the
    /// connection closed, if it has.
    pub(super) fn fail_unsent(
        &mut self,
        now: Now,
        ending: Option<&CloseReason>,
        wakers: &mut Vec<Waker>,
    ) {
        for (call, mut status) in self.machine.fail_unsent() {
            self.explain(&mut status, ending);
            self.answered(now, call, status.into(), Held::NOTHING, wakers);
        }
    }

    /// Stores a call's response for its future, ends the call's stream if it has one, and adds
    /// their wakers to `wakers`.
    #[inline(always)]
    fn answered(
        &mut self,
        now: Now,
        call: CallId,
        mut response: Response,
        held: Held,
        wakers: &mut Vec<Waker>,
    ) {
        if let Ok(body) = &mut response.result {
            self.is_answered = true;
            self.buffers.list_if_attached(body, &mut response.attachments);
        }
        if !self.ports.is_empty() {
            self.end_port(now, StreamRef::Call(call), response.failure().as_ref(), wakers);
        }
        match self.calls.end(call, (now.mono, response), held) {
            Ok(Some(waker)) => wakers.push(waker),
            Ok(None) => {}
            // The call's future was dropped, so release the answer's memory reservation here.
            Err(held) => self.machine.release(now, held),
        }
    }

    /// Queues the answer to the peer's call `id`, and ends its stream. Returns the error if the
    /// answer was not queued. The answer is borrowed so that its owner can drop it with no lock
    /// held; a short one is copied anyway.
    #[inline(always)]
    pub(super) fn respond(
        &mut self,
        now: Now,
        id: InboundId,
        answered: &Answer,
        wakers: &mut Vec<Waker>,
    ) -> Option<RespondError> {
        self.end_stream(now, StreamRef::Inbound(id), None, wakers);
        let Response { headers, attachments, result } = answered;
        let result = result.as_ref().map(Packed::to_body).map_err(Status::clone);
        self.machine.respond_with(now, id, headers, attachments, result).err()
    }

    /// Cancels an outbound stream with `status`, if it is still open.
    pub(super) fn cancel_stream(
        &mut self,
        now: Now,
        stream: StreamRef,
        status: Status,
        wakers: &mut Vec<Waker>,
    ) {
        if let StreamRef::Call(call) = stream
            && self.machine.cancel(now, call)
        {
            self.end_stream(now, stream, Some(&status), wakers);
            let ended = (now.mono, Response::from(status));
            wakers.extend(self.calls.end(call, ended, Held::NOTHING).ok().flatten());
        }
    }

    /// Handles the peer's hello: clears the last dial error, and sends a `GoAway` that was
    /// postponed until now. The state machine has already queued the output that waited for the
    /// hello.
    fn connected(&mut self, now: Now) {
        self.trouble = None;
        if self.is_to_go_away {
            self.machine.go_away(now);
        }
    }

    /// Fails with `GoingAway` if the link carries only gossip, because it reached another run
    /// (process lifetime) of the peer. The caller must find another link (docs/protocol.md §4.9.5).
    pub(super) fn admit_call(&self) -> Result<(), RequestError> {
        if self.refuses_calls { Err(RequestError::GoingAway) } else { Ok(()) }
    }

    /// Ends the stream of a finished call, if it has one. `status` is the call's failure, or `None`
    /// after success.
    #[inline(always)]
    pub(super) fn end_stream(
        &mut self,
        now: Now,
        of: StreamRef,
        status: Option<&Status>,
        wakers: &mut Vec<Waker>,
    ) {
        // Most connections carry only calls without streams.
        if !self.ports.is_empty() {
            self.end_port(now, of, status, wakers);
        }
    }

    fn end_port(
        &mut self,
        now: Now,
        of: StreamRef,
        status: Option<&Status>,
        wakers: &mut Vec<Waker>,
    ) {
        for held in self.ports.end(of, status, wakers) {
            self.machine.release(now, held);
        }
    }

    /// Creates the buffer for the chunks of the peer's streaming call `id`.
    fn open_inbound(&mut self, id: InboundId) {
        self.ports.open(StreamRef::Inbound(id), Arc::default());
    }
}
