//! [`State`]: what the lock of a link guards. That is the core's machine, and the tables that lead
//! from its events to the futures that wait for them.

pub(super) mod calls;
pub(super) mod forward;
pub(super) mod guarded;
pub(crate) mod mail;
pub(crate) mod ports;
mod trouble;

use std::any::Any;
use std::collections::VecDeque;
use std::mem::{replace, take};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{
    CallId, CloseReason, Code, Connection, Event, Held, InboundId, RequestError, RespondError,
    Status, StreamRef,
};
use chinwag_core::time::{Instant, Now};

use self::calls::Calls;
use self::mail::Mail;
use self::ports::Ports;
use crate::base::pipe::Arrival;
use crate::message::answer::{Answer, Response};
use crate::message::archive::Packed;

/// How a call ended, and when its connection heard of it.
pub(crate) type Ended = (Instant, Response);

pub(super) struct State {
    pub(super) machine: Connection,
    /// Whom the connection was dialled for; `None` if it was accepted.
    pub(super) target: Option<Destination>,
    /// What went wrong with the stream, in the system's words: why it was not made, or was lost.
    pub(super) trouble: Option<String>,
    pub(super) calls: Calls,
    pub(super) ports: Ports,
    /// The last time a call or gossip went over it, either way.
    pub(super) used_at: Instant,
    /// A call over it has succeeded (docs/protocol.md §5.9.7).
    pub(super) is_answered: bool,
    /// To go away right after the peer's hello, which has not come yet.
    pub(super) is_to_go_away: bool,
    /// The stream is open: the peer may have this side's hello.
    pub(super) has_stream: bool,
    /// Whether the dial found no process at the address.
    pub(super) was_refused: bool,
    /// Bytes that the machine gave out are not written yet.
    pub(super) has_unwritten: bool,
    /// Gossip was queued after everything queued had last been written.
    pub(super) is_gossip_unflushed: bool,
    /// `None` until an outbox watches the link.
    pub(super) mail: Option<Mail>,
    /// The peer is another run than the one that was dialled for, so only gossip goes to it.
    pub(super) refuses_calls: bool,
}

impl State {
    pub(super) fn new(machine: Connection, target: Option<Destination>, now: Now) -> Self {
        Self {
            machine,
            target,
            trouble: None,
            calls: Calls::default(),
            ports: Ports::default(),
            used_at: now.mono,
            is_answered: false,
            is_to_go_away: false,
            // Whoever accepts has one.
            has_stream: target.is_none(),
            was_refused: false,
            has_unwritten: false,
            is_gossip_unflushed: false,
            mail: None,
            refuses_calls: false,
        }
    }

    /// Takes the machine's events. Responses and what belongs to a stream go where they are waited
    /// for; their shells may stay in the queue. Returns whether there was any event.
    pub(super) fn take_events(
        &mut self,
        now: Now,
        events: &mut VecDeque<Event>,
        wakers: &mut Vec<Waker>,
    ) -> bool {
        self.machine.take_events(events);
        let has_any = !events.is_empty();
        let ending = match events.back() {
            Some(Event::Closed(reason)) => Some(reason.clone()),
            _ => None,
        };
        // Where a connection only calls, these are all, and nobody else has to look at them.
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
                    let (body, attachments) = (take(body), take(attachments));
                    let arrival = Arrival { body, attachments, held: replace(held, Held::NOTHING) };
                    if let Err(held) = self.ports.push(*stream, arrival, wakers) {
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
                _ => {}
            }
        }
        has_any
    }

    /// Moves the machine's unsent calls, with their wakers and ports, to `next`: the state of
    /// `link`.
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

    /// Ends the unsent calls that have not moved. `ending` is why the connection has ended.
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

    /// Hands the end of a call to its future.
    #[inline(always)]
    fn answered(
        &mut self,
        now: Now,
        call: CallId,
        response: Response,
        held: Held,
        wakers: &mut Vec<Waker>,
    ) {
        self.is_answered |= response.result.is_ok();
        self.end_stream(now, StreamRef::Call(call), response.result.as_ref().err(), wakers);
        match self.calls.end(call, (now.mono, response), held) {
            Ok(Some(waker)) => wakers.push(waker),
            Ok(None) => {}
            // Its future was dropped.
            Err(held) => self.machine.release(now, held),
        }
    }

    /// Answers a call of the peer. The answer stays with whoever gave it, and is dropped where
    /// nothing is locked; a short one is copied anyway. Returns why it was not sent.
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

    /// The peer's hello has come, and the machine has queued what waited for it.
    fn connected(&mut self, now: Now) {
        self.trouble = None;
        if self.is_to_go_away {
            self.machine.go_away(now);
        }
    }

    /// Fails if the caller has to look for another link (docs/protocol.md §4.9.5).
    pub(super) fn admit_call(&self) -> Result<(), RequestError> {
        if self.refuses_calls { Err(RequestError::GoingAway) } else { Ok(()) }
    }

    /// The call is over, and its stream with it.
    #[inline(always)]
    pub(super) fn end_stream(
        &mut self,
        now: Now,
        of: StreamRef,
        status: Option<&Status>,
        wakers: &mut Vec<Waker>,
    ) {
        // Most connections have unary calls alone.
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

    /// What a call of the peer brought is to be had from now on.
    fn open_inbound(&mut self, id: InboundId) {
        self.ports.open(StreamRef::Inbound(id), Arc::default());
    }
}
