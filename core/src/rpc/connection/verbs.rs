//! The user's commands to a connection: request, respond, cancel, send and others
//! (`docs/protocol.md` §5.4, §5.6, §5.9, §5.11).
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use alloc::sync::Arc;

use bytes::Bytes;

use super::outbound::is_expired;
use super::pending_calls::PendingCalls;
use super::{Connection, Phase};
use crate::rpc::flow::answers::Answers;
use crate::rpc::flow::budget::Budget;
use crate::rpc::flow::depth_quotas::{Class, ServiceHash};
use crate::rpc::flow::receive_budgets::{ReceiveBudgets, RequestCharge, charge_of_request};
use crate::rpc::send::overload::Outcome;
use crate::rpc::send::scheduler::Owner;
use crate::rpc::stream::{Held, HeldKind, Streams, reserve_of};
use crate::rpc::types::body::Body;
use crate::rpc::types::config::{COPY_LEN_MAX, GOSSIP_LEN_MAX, GOSSIP_OUT_LEN_MAX};
use crate::rpc::types::errors::{GossipError, RequestError, RespondError, StreamError};
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::priority::Sharing;
use crate::rpc::types::request::Request;
use crate::rpc::types::sizes::chunk_len_max;
use crate::rpc::types::status::{Code, Status};
use crate::rpc::types::trash::Trash;
use crate::rpc::wire::content::content_len;
use crate::rpc::wire::limits::Limits;
use crate::rpc::wire::methods::MethodName;
use crate::time::Now;

impl Connection {
    // ---- calls ----

    /// Starts a call to the peer, and returns its id. Exactly one
    /// [`Response`](crate::rpc::Event::Response) event follows, unless the call is cancelled.
    ///
    /// # Errors
    /// See [`RequestError`]; nothing changed.
    #[inline(always)]
    pub fn request(&mut self, now: Now, request: Request<'_>) -> Result<CallId, RequestError> {
        // Destructured and rebuilt, so that the fast path does not pay for a copy of the request.
        #[rustfmt::skip]
        let Request {
            service, method, fingerprint, headers, deadline, body, attachments, shape,
            chunk_len_max, depth, caller, sharing,
        } = request;

        let name = MethodName { service, method, fingerprint };
        if let Some(body) = body.plain(&headers, attachments)
            && !shape.is_streaming()
            && sharing == Sharing::default()
            && let Some(call) = self.request_plain(now, &name, body, deadline, depth)
        {
            return Ok(call);
        }

        #[rustfmt::skip]
        let request = Request {
            service, method, fingerprint, headers, deadline, body, attachments, shape,
            chunk_len_max, depth, caller, sharing,
        };
        self.request_general(now, request)
    }

    /// Starts any call, without trying the fast path.
    pub(crate) fn request_general(
        &mut self,
        now: Now,
        request: Request<'_>,
    ) -> Result<CallId, RequestError> {
        let is_expired = is_expired(&request);
        let method = match self.admit(&request) {
            Ok(method) => method,
            Err(error) => {
                self.frame_buffer.trash.put_body(request.body);
                return Err(error);
            }
        };

        // The class says which resources the call needs, and so in which queue it would wait.
        let len = content_len(request.body.len(), request.attachments);
        let deadline = request.deadline;
        let shape = request.shape;
        let declared = request.chunk_len_max;
        let sharing = request.sharing;
        let class = Class {
            is_streaming: shape.is_streaming(),
            is_endless: shape.is_streaming() && deadline.is_none(),
            is_patient: self.config.is_patient(deadline),
            depth: request.depth,
            charge: charge_of_request(len),
            reserve: if shape.streams_in { reserve_of(chunk_len_max(declared)) } else { 0 },
            isolated: sharing.is_isolated.then(|| ServiceHash::of(request.service)),
            priority: sharing.priority,
        };

        // A request without a method id cannot be sent now: the peer's hello has not arrived, or
        // the deadline has passed.
        let begun = match method {
            Some(method) => self.try_open(class, deadline.is_some()).map(|ids| (ids, method)),
            None => None,
        };
        let call = match begun {
            Some(((call, number), method)) => {
                self.send_request(now, call, number, class.priority, method, request);
                call
            }
            None => {
                let calls = &mut self.calls;
                let trash = &mut self.frame_buffer.trash;
                self.pending.keep_call(now, class, request, calls, trash)?
            }
        };

        self.stats.calls_out += 1;
        if class.is_streaming {
            self.streams.make(call, shape, declared, class.priority);
        }
        if let Some(timeout) = deadline {
            self.deadlines.insert(now.mono + timeout, StreamRef::Call(call));
        }

        if is_expired {
            // An expired call still gets an id, and fails with an event like any other.
            let why = "the deadline had passed when the call was made";
            self.end_call(call, Code::DeadlineExceeded, why);
        } else if begun.is_none() {
            // A queued call may begin at once, as a stream with capacity does. It needs memory for
            // its wait only if it is still queued afterwards.
            self.begin_waiting(now);
            self.charge_waiting(now, call);
        }
        Ok(call)
    }

    /// Opens a call that can begin without waiting, and returns its local id and its wire id.
    /// Returns `None` if the call has to be queued.
    #[inline]
    fn try_open(&mut self, class: Class, has_deadline: bool) -> Option<(CallId, u32)> {
        // Queue a stream, which must reserve its window first, and any call that would overtake
        // waiting calls of its class.
        if class.is_streaming || self.pending.has_calls_of(class) {
            return None;
        }

        let limits = capacity!(self).call_limits()?;
        self.calls.open_begun(has_deadline, class, limits, None)
    }

    /// Reserves memory for a waiting call that no task awaits or that a handler made, because
    /// nothing else limits those. Fails the call as `Overloaded` if there is not enough
    /// (`docs/protocol.md` §5.12.2).
    pub(super) fn charge_waiting(&mut self, now: Now, call: CallId) {
        let is_nested = self.calls.get(call).is_some_and(|open| open.class.depth > 0);
        let Some(waiting) = self.calls.waiting_mut(call) else { return };
        let why = if waiting.is_detached && !self.pending.charge_detached(waiting) {
            "too many detached calls wait for the peer (16,384 calls, or 128 MiB)"
        } else if !waiting.is_detached && is_nested && !self.pending.charge_nested(waiting) {
            "calls of handlers that wait for room fill this node (`held_max`)"
        } else {
            return;
        };
        self.end_call(call, Code::Overloaded, why);
        self.begin_waiting(now);
    }

    /// Marks a call that continues although no task awaits it. Such calls have no back-pressure, so
    /// the call ends as `Overloaded` if it has to wait while 16,384 detached calls, or 128 MiB of
    /// them, already do (`docs/protocol.md` §5.12.2).
    pub(crate) fn detach(&mut self, now: Now, call: CallId) {
        if let Some(waiting) = self.waiting_or_unsent(call) {
            waiting.is_detached = true;
            self.charge_waiting(now, call);
        }
    }

    /// Ends a call that still waits for capacity as `Overloaded`, never sent, so that it can be
    /// retried elsewhere. Returns `false` if the call is not waiting.
    pub(crate) fn withdraw(&mut self, now: Now, call: CallId) -> bool {
        let is_waiting = self.calls.is_waiting(call);
        if is_waiting {
            self.end_call(
                call,
                Code::Overloaded,
                "the call waited for room, and goes to another member",
            );
            self.begin_waiting(now);
        }
        is_waiting
    }

    /// Answers a call of the peer.
    ///
    /// # Errors
    /// See [`RespondError`].
    pub fn respond(
        &mut self,
        now: Now,
        id: InboundId,
        result: Result<Body<'_>, Status>,
    ) -> Result<(), RespondError> {
        self.respond_with(now, id, &Headers::new(), &[], result)
    }

    /// Answers a call of the peer with `headers`, and with `attachments` if it succeeded. This ends
    /// the call in both directions. Chunks sent earlier arrive before the response.
    ///
    /// # Errors
    /// See [`RespondError`].
    #[inline(always)]
    pub fn respond_with(
        &mut self,
        now: Now,
        id: InboundId,
        headers: &Headers,
        attachments: &[Bytes],
        result: Result<Body<'_>, Status>,
    ) -> Result<(), RespondError> {
        let plain = result.as_ref().ok().and_then(|body| body.plain(headers, attachments));
        if plain.is_some_and(|body| self.respond_plain(now, id, body)) {
            return Ok(());
        }
        self.respond_any(now, id, headers, attachments, result)
    }

    /// Answers a call on the general path of [`Connection::respond_with`], which handles any
    /// response.
    pub(crate) fn respond_any(
        &mut self,
        now: Now,
        id: InboundId,
        headers: &Headers,
        attachments: &[Bytes],
        result: Result<Body<'_>, Status>,
    ) -> Result<(), RespondError> {
        let limits = match self.peer().map(Limits::of) {
            Some(limits) if self.close_inbound(id) => limits,
            // The call or the connection has ended, so nothing is sent (§5.4.8).
            _ => {
                if let Ok(body) = result {
                    self.frame_buffer.trash.put_body(body);
                }
                return Err(RespondError::Ended);
            }
        };

        // An error is sent without attachments, and its text is cut if it is too long (§5.5.2).
        let (len, sent_attachments) = match &result {
            Ok(body) => (content_len(body.len(), attachments), attachments),
            Err(_) => (0, &[][..]),
        };
        let outcome = if !limits.accept(len, sent_attachments, headers) {
            Err(RespondError::TooLarge)
        } else if len > COPY_LEN_MAX && !self.answers.queue(self.scheduler.answers_len() + len) {
            // There is no memory left for large responses that wait for the socket (§5.12.7).
            Err(RespondError::Full)
        } else {
            Ok(())
        };

        match outcome {
            Ok(()) => self.send_response(now, id, headers, attachments, result),
            Err(why) => {
                // The caller still needs a response. Its error says that the handler may have run,
                // because a retry is not safe.
                if let Ok(body) = result {
                    self.frame_buffer.trash.put_body(body);
                }
                let status = limits.refused(why, len, headers).having_run();
                self.send_response(now, id, &Headers::new(), &[], Err(status));
            }
        }
        self.close_if_drained();
        outcome
    }

    /// Cancels an outbound call, and notifies its handler. No further event is emitted for the
    /// call, but pending `Chunk` events remain. Returns whether the call was open. If not, its
    /// [`Response`](crate::rpc::Event::Response) has been emitted already.
    ///
    /// No waiting call takes its place before the next transmit or input. So a user who cancels a
    /// batch of calls starts none of them.
    pub fn cancel(&mut self, now: Now, call: CallId) -> bool {
        if self.peer().is_some() {
            self.pending.handle_outcome(now.mono, call, Outcome::Cancelled, &self.calls);
        }
        self.scheduler.handle_given_up(now.mono, Owner::Call(call));

        let Some(open) = self.calls.end(call) else {
            // The call may have been set aside for the next connection.
            let Some(unsent) = self.unsent.calls.remove(&call) else { return false };
            unsent.request.discard(&mut self.frame_buffer.trash);
            return true;
        };
        self.give_up_call(call, open);
        self.pending.is_freed = self.pending.has_calls();
        self.close_if_drained();
        true
    }

    // ---- chunks ----

    /// Sends a chunk on `stream`. The chunk is accepted only if the peer has capacity for it, so
    /// queues stay bounded. A stream's chunks keep their order.
    ///
    /// # Errors
    /// See [`StreamError`]; nothing changed. After `Blocked` an
    /// [`Event::Sendable`](crate::rpc::Event::Sendable) says when to try again.
    pub fn send(
        &mut self,
        now: Now,
        stream: StreamRef,
        body: Body<'_>,
        attachments: &[Bytes],
    ) -> Result<(), StreamError> {
        let priority = self.priority_of(stream);
        let header = if stream.is_open(&self.calls, &self.inbound) {
            let len = content_len(body.len(), attachments);
            let has_room = self.scheduler.takes_chunk(stream.into(), priority, &self.frame_buffer);
            // Before the peer's hello, every chunk is blocked because its request is not sent.
            let peer_len_max = self.peer().map_or(u32::MAX, |peer| peer.message_len_max);
            self.streams.begin_sending(stream, len, attachments.len(), peer_len_max, has_room)
        } else {
            Err(StreamError::Ended)
        };

        match header {
            Ok(header) => {
                // A call cannot be retried once a chunk has passed (§5.9.8).
                self.streams.discard_repeat(stream, &mut self.frame_buffer.trash);
                self.send_chunk(now, stream, priority, header, body, attachments);
                Ok(())
            }
            Err(error) => {
                self.frame_buffer.trash.put_body(body);
                Err(error)
            }
        }
    }

    /// Ends this side's half of `stream`. The peer sees the end after the chunks sent before.
    ///
    /// # Errors
    /// [`StreamError`]: `Ended` if the call is over, `Finished` if this half is finished or absent.
    pub fn finish(&mut self, now: Now, stream: StreamRef) -> Result<(), StreamError> {
        if let StreamRef::Call(call) = stream
            && let Some(unsent) = self.unsent.calls.get_mut(&call)
        {
            unsent.is_finished = true;
            return Ok(());
        }
        if !stream.is_open(&self.calls, &self.inbound) {
            return Err(StreamError::Ended);
        }
        if let Some(end) = self.streams.get(stream).ok_or(StreamError::Finished)?.finish()? {
            self.send_end(now, stream, end);
            self.streams.notify(stream, &self.scheduler, &self.frame_buffer, &mut self.events);
        }
        Ok(())
    }

    /// Releases the receive capacity of a chunk or response that the application has taken, so that
    /// the peer may send more.
    pub fn release(&mut self, now: Now, held: Held) {
        if self.is_closed() {
            return;
        }
        let round_trip = self.pings.round_trip;
        match held.0 {
            HeldKind::Nothing | HeldKind::Answer { .. } => {}
            HeldKind::Chunk { stream, charge, .. } => {
                self.streams.release(stream, charge, now.mono, round_trip);
                // Releasing the last chunk of an ended stream frees its window's memory, which a
                // waiting call may need (§5.12.5).
                drop(held);
                self.pending.is_freed = self.pending.has_calls();
            }
        }
    }

    // ---- gossip ----

    /// Sends a gossip frame. The connection does not interpret `payload` (`docs/protocol.md`
    /// §5.6.7).
    ///
    /// # Errors
    /// See [`GossipError`]; nothing changed.
    pub fn gossip(&mut self, now: Now, payload: &[u8]) -> Result<(), GossipError> {
        if payload.len() > GOSSIP_LEN_MAX {
            return Err(GossipError::TooLarge);
        }

        match self.phase {
            Phase::Closed => return Err(GossipError::Closed),
            Phase::Open(_) => {
                // Gossip has a limit of its own, so that queued calls cannot block it (§5.7.4).
                if self.frame_buffer.gossip_len() + payload.len() > GOSSIP_OUT_LEN_MAX {
                    return Err(GossipError::Full);
                }
                self.frame_buffer.gossip(payload);
                self.share(now);
            }
            Phase::Greeting { .. } => {
                // No frame may be sent before the peer's hello is accepted (§5.1.1).
                if !self.pending.keep_gossip(payload) {
                    return Err(GossipError::Full);
                }
            }
        }
        Ok(())
    }

    // ---- the connection ----

    /// Makes the memory that this connection holds for its peer also count against `node`, the
    /// budget of the whole node (`docs/protocol.md` §5.12.9). Call it before any other method.
    pub fn draw_on(&mut self, node: &Arc<Budget>) {
        let config = &self.config;
        let node = Some(node);
        let handed_over = self.budgets.handed_over.take();
        self.budgets = ReceiveBudgets::new(config, node);
        self.budgets.handed_over = handed_over;
        self.answers = Answers::new(config, node);
        self.streams = Streams::new(config, node);
        self.pending = PendingCalls::new(config, node);
    }

    /// Lets the driver decide when a large request stops counting against the request budget
    /// (`docs/protocol.md` §5.12.4). Without this call, it counts until the last view of its bytes
    /// is dropped, so a program that keeps requests stops its peer.
    ///
    /// The driver must then [take the charge](Self::take_charge) of each large request and one-way
    /// message, and should drop it when the handler has ended. Call this before the first read.
    pub(crate) fn hand_over_charges(&mut self) {
        self.budgets.handed_over.get_or_insert_default();
    }

    /// Returns the charge of the `Request` or `OneWay` [event](crate::rpc::Event) with this `body`
    /// and these `attachments`. Call it once for each such event, in their order. It may be left
    /// out if the body has at most [`COPY_LEN_MAX`] bytes and there are no attachments.
    ///
    /// Returns `None` for a small message, and without [`Connection::hand_over_charges`].
    pub(crate) fn take_charge(
        &mut self,
        body: &[u8],
        attachments: &[Bytes],
    ) -> Option<RequestCharge> {
        if content_len(body.len(), attachments) <= COPY_LEN_MAX {
            return None;
        }
        self.budgets.handed_over.as_mut()?.pop_front()
    }

    /// Takes the user buffers that the connection no longer needs. Drop them where no lock is held:
    /// dropping a user's bytes may run any code, including calls to this connection. The connection
    /// drops such buffers only when it is dropped itself.
    #[inline]
    pub fn take_trash(&mut self) -> Trash {
        core::mem::take(&mut self.frame_buffer.trash)
    }

    /// Returns whether [`Connection::take_trash`] would return anything. Unlike that method it
    /// writes no memory, so cores can share the cache line.
    #[inline]
    pub(crate) fn has_trash(&self) -> bool {
        !self.frame_buffer.trash.is_empty()
    }
}
