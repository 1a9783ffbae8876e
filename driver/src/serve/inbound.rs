//! [`InboundCalls`]: the handlers of one connection, from the request to the answer.
//!
//! A handler that is known to be short is polled once inline, in the connection's task. Most finish
//! then, and the answers of a batch share one write. A pending handler gets a task. Other handlers
//! get a task from the start ([`Pace`](super::pace::Pace)), as do requests that are slow to
//! validate. A one-way message starts inline only if its mailbox is empty.

use std::collections::VecDeque;
use std::future::Future;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::__driver::drain::link::is_call_back;
use chinwag_core::__driver::drain::{LEAVING, Phase};
use chinwag_core::__driver::rpc::RefusedCalls;
use chinwag_core::endpoint::ConnectionId;
use chinwag_core::rpc::config::COPY_LEN_MAX;
use chinwag_core::rpc::{Code, Event, InboundId, PeerHello, Priority, Shape, Status};
use chinwag_core::time::Now;

use super::one_way::arrivals::{Arrivals, Delivery};
use super::one_way::starter::ReceivedRequest;
use super::tasks::{Begun, Tasks};
use crate::base::limits::{LONG_BATCH, UNTIMED_MAX};
use crate::base::received_buffers::HandlerCharge;
use crate::base::sync::lock;
use crate::link::backlog_gate::Entrant;
use crate::link::handle::Link;
use crate::link::serve::{Inbound, Serve};
use crate::link::stream_halves::End;
use crate::link::streams::RemoteEnd;
use crate::message::answer::Answer;
use crate::serve::begin;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::notices::NOTICE_FINGERPRINT;
use crate::serve::refused_callers::Recipient;
use crate::serve::registry::{About, MethodCache, RegisteredMethod, shaped};
use crate::shared::{Shared, SharedRef};

struct InboundCalls {
    shared: SharedRef,
    link: Arc<Link>,
    /// The peer's identity; `None` until its hello is accepted.
    caller: Option<Caller>,
    tasks: Tasks,
    /// A cache of this node's methods, indexed by the numbers that the peer has given them.
    known: MethodCache,
    /// The methods whose handlers ran inline in this batch. Consecutive calls of one method share
    /// an entry, so a method rarely appears twice.
    in_place: Vec<InPlace>,
    /// The number of handlers that ran inline in this batch.
    ran_in_place: u32,
    /// The calls and one-way messages received in this batch. Like `handlers_spawned`, it is added
    /// to the node's counter when the batch ends.
    calls_in: u64,
    handlers_spawned: usize,
    arrivals: Arrivals,
}

/// The statistics of consecutive handlers of one method that ran inline in the connection's task.
struct InPlace {
    /// The peer's number for the method.
    method_id: u16,
    /// The number of calls answered inline. `answered_len` is the total bytes of those answers.
    answered: u64,
    answered_len: usize,
}

impl Serve for Shared {
    fn inbound(self: Arc<Self>, link: &Arc<Link>) -> Box<dyn Inbound> {
        Box::new(InboundCalls::new(self.into(), link.clone()))
    }
}

impl Inbound for InboundCalls {
    fn handle(&mut self, now: Now, events: &mut VecDeque<Event>) -> usize {
        self.begin_batch();
        while let Some(event) = events.pop_front() {
            match event {
                Event::Request {
                    id,
                    method_id,
                    headers,
                    deadline,
                    stamp,
                    mut body,
                    mut attachments,
                    shape,
                    depth,
                } => {
                    let charge = self.take_charge(&mut body, &mut attachments);
                    let request = InboundRequest {
                        deadline,
                        headers,
                        attachments: attachments.into(),
                        stamp,
                        is_one_way: false,
                        depth: self.depth_of(depth),
                        priority: id.priority(),
                        trace: None,
                    };
                    self.dispatch(now, (id, shape), method_id, request, body, charge);
                }
                Event::OneWay { method_id, headers, stamp, mut body, mut attachments, depth } => {
                    let charge = self.take_charge(&mut body, &mut attachments);
                    let request = InboundRequest {
                        deadline: None,
                        headers,
                        attachments: attachments.into(),
                        stamp,
                        is_one_way: true,
                        depth: self.depth_of(depth),
                        priority: Priority::Normal,
                        trace: None,
                    };
                    self.deliver(now, method_id, request, body, charge);
                }
                Event::Cancelled(id) => self.tasks.cancel(id),
                Event::Connected(_) if self.link.peer().is_some() => self.arrivals.connect(),
                Event::GoAway => self.end_notices(),
                _ => {}
            }
        }

        let spawned = self.handlers_spawned;
        self.end_batch(now);
        spawned
    }

    fn count_refused(&self, RefusedCalls { method_id, code, count }: RefusedCalls) {
        if let Some(meter) = self.known.meter(method_id) {
            meter.refused(code, count);
        } else if let Some(method) = self.link.method(method_id) {
            self.shared.registry.count_refused_calls(method.name(), code, count);
        }
    }

    fn awaits_notice(&self) -> bool {
        self.link.is_usable() && self.caller.is_some_and(|peer| self.shared.awaits_notice(peer.id))
    }

    fn finish(&mut self) {
        self.tasks.finish();
        self.arrivals.finish();
        self.end_notices();
    }
}

impl InboundCalls {
    fn new(shared: SharedRef, link: Arc<Link>) -> Self {
        Self {
            tasks: Tasks::new(shared.clone(), link.clone()),
            arrivals: Arrivals::new(shared.clone(), link.clone()),
            shared,
            link,
            caller: None,
            known: MethodCache::default(),
            in_place: Vec::new(),
            ran_in_place: 0,
            calls_in: 0,
            handlers_spawned: 0,
        }
    }

    fn begin_batch(&mut self) {
        self.known.refresh(&self.shared.registry);
        if self.caller.is_none()
            && let Some(&PeerHello { id, epoch, addr, is_guest, .. }) = self.link.peer()
        {
            self.caller = Some(Caller { id, epoch, addr, is_guest, proof: self.link.proof() });
        }
    }

    /// Finishes a batch of events: updates the counters, stops idle tasks if due, and acknowledges
    /// one-way messages. One clock reading times all calls that were answered inline.
    fn end_batch(&mut self, now: Now) {
        if self.calls_in > 0 {
            self.shared.links.counters.calls_in.add(take(&mut self.calls_in));
        }
        if self.handlers_spawned > 0 {
            let spawned = take(&mut self.handlers_spawned) as u64;
            self.shared.links.counters.handlers_spawned.add(spawned);
        }
        self.tasks.trim(now.mono);
        self.arrivals.end_batch(now);

        if self.in_place.is_empty() {
            return;
        }
        let took = self.time_batch(now);
        self.ran_in_place = 0;
        for InPlace { method_id, answered, answered_len } in self.in_place.drain(..) {
            // A handler that was pending is counted by its task, when it answers.
            if let Some(meter) = self.known.meter(method_id)
                && answered > 0
            {
                meter.answered(answered, answered_len, took);
            }
        }
    }

    /// Returns the time since the batch began at `now`. If that is at least `LONG_BATCH`, marks the
    /// methods that ran inline as slow, so that they get tasks, even in the rest of this batch.
    fn time_batch(&self, now: Now) -> Duration {
        let took = self.shared.node.runtime.now().mono.since(now.mono);
        if took >= LONG_BATCH {
            let methods = self.in_place.iter().filter_map(|ran| self.known.get(ran.method_id));
            methods.for_each(|registered| registered.about().pace.mark_long());
        }
        took
    }

    /// Returns the nesting depth of a request that has `claimed` one. The holder of a guest's
    /// certificate must not use the capacity that is kept for nested calls, here or further on.
    #[inline]
    fn depth_of(&self, claimed: u8) -> u8 {
        if self.link.proof().is_confined() { 0 } else { claimed }
    }

    /// Takes the charge of a large request from the connection, and ties it to the request's bytes.
    #[inline(always)]
    fn take_charge(&self, body: &mut Bytes, attachments: &mut [Bytes]) -> Option<HandlerCharge> {
        if body.len() <= COPY_LEN_MAX && attachments.is_empty() {
            return None;
        }

        let charge = self.link.take_charge(body, attachments)?;
        Some(self.shared.node.received_buffers.adopt(charge, body, attachments))
    }

    /// Returns the code and message with which to refuse a call before its method is looked up: the
    /// node is leaving, or runs too many handlers for the nesting `depth`. `None` admits the call.
    #[inline]
    fn refusal(&self, depth: u8) -> Option<(Code, &'static str)> {
        if self.shared.node.life.leave.has_reached(Phase::Announced) && !self.is_call_back(depth) {
            Some((Code::Unavailable, LEAVING))
        } else if self.shared.node.are_handlers_full(depth) {
            let why = "the called node handles as many calls at once as it may (`held_max`)";
            Some((Code::Overloaded, why))
        } else if self.link.proof().is_confined() && self.shared.node.are_guest_handlers_full() {
            let why = "the called node handles as many calls of guests as it may (`held_max`)";
            Some((Code::Overloaded, why))
        } else {
            None
        }
    }

    /// Returns whether an inbound call may be a call back: the peer makes it from a handler, while
    /// this node has a call open to that peer (docs/protocol.md §5.9.5).
    #[cold]
    fn is_call_back(&self, depth: u8) -> bool {
        let is_calling = |member| self.shared.links.is_calling(member);
        self.link.peer().is_some_and(|caller| is_call_back(caller, depth, is_calling))
    }

    /// Answers the call `id` with `status`, and counts that as a failure of its method.
    #[cold]
    fn refuse(&self, now: Now, id: InboundId, method_id: u16, status: Status) {
        self.count_refused(RefusedCalls { method_id, code: status.code, count: 1 });
        self.link.respond(now, id, &Answer::of_refusal(status));
    }

    #[inline(always)]
    fn registered_method(
        &mut self,
        method_id: u16,
        shape: Shape,
    ) -> Result<Arc<dyn RegisteredMethod>, Status> {
        let found = self.known.get(method_id).map_or_else(|| self.look_up(method_id), Ok);
        shaped(found?, shape)
    }

    /// Returns whether a request of `len` bytes may be handled inline, in the connection's task. It
    /// periodically times the batch first, which can mark methods as slow.
    #[inline]
    fn is_short(&self, now: Now, about: &About, len: usize) -> bool {
        if self.ran_in_place % UNTIMED_MAX == 1 {
            self.time_batch(now);
        }
        about.pace.is_short() && !about.is_long(len)
    }

    #[inline]
    fn note_in_place(&mut self, method_id: u16) -> &mut InPlace {
        self.ran_in_place += 1;
        if self.in_place.last().is_none_or(|last| last.method_id != method_id) {
            self.in_place.push(InPlace { method_id, answered: 0, answered_len: 0 });
        }
        self.in_place.last_mut().expect("it is pushed above")
    }

    /// Refuses the peer's call `id`, or starts its handler. A short handler is polled here, and its
    /// answer is queued at once if it is ready. Any other handler goes to a task.
    #[inline(always)]
    fn dispatch(
        &mut self,
        now: Now,
        (id, shape): (InboundId, Shape),
        method_id: u16,
        request: InboundRequest,
        body: Bytes,
        charge: Option<HandlerCharge>,
    ) {
        // No handler runs for a peer whose hello was not accepted.
        if self.caller.is_none() {
            return;
        }

        self.calls_in += 1;
        let registered = match self.refusal(request.depth) {
            Some((code, why)) => {
                return self.refuse(now, id, method_id, Status::never_ran(code, why));
            }
            None => match self.registered_method(method_id, shape) {
                Ok(registered) => registered,
                Err(status) => match self.handle_unmatched(now, method_id, shape, status) {
                    Ok(registered) => registered,
                    Err(status) => return self.refuse(now, id, method_id, status),
                },
            },
        };
        let about = registered.about();
        about.meter.arrived(body.len() + request.attachments.bytes_len());

        let end = shape.is_streaming().then(|| RemoteEnd::of_inbound(&self.link, id));
        let end = end.flatten().map(End::Remote);
        let at = now.mono;
        let entrant = Entrant::new(request.deadline);

        // While answers pile up for the socket, a method with large answers must wait before it
        // starts, which it can only do in a task (docs/protocol.md §5.12.7).
        let is_gated = self.link.gates.of(id.priority()).is_closed() && about.pace.answers_large();
        let needs_task = !self.is_short(now, about, body.len()) || is_gated;
        let registered_for_task = needs_task.then(|| registered.clone());

        let Some(caller) = &self.caller else { return };
        let mut future = begin::begin(&self.shared, registered, caller, request, body, end, charge);
        if let Some(registered) = registered_for_task {
            return self.keep_running(Begun {
                future,
                id,
                registered,
                at,
                entrant,
                is_polled: false,
            });
        }

        // Poll with the waker of the idle task, if any, that would take over a pending handler.
        let polled = Pin::new(&mut future).poll(&mut Context::from_waker(self.tasks.waker()));
        let in_place = self.note_in_place(method_id);
        let Poll::Ready(answer) = &polled else {
            let registered = self.known.get(method_id).expect("the handler keeps its method alive");
            return self.keep_running(Begun {
                future,
                id,
                registered,
                at,
                entrant,
                is_polled: true,
            });
        };

        let len = answer.len();
        in_place.answered += 1;
        in_place.answered_len += len;
        if let Some(code) = answer.error()
            && let Some(meter) = self.known.meter(method_id)
        {
            meter.failed(code);
        }
        self.link.respond(now, id, answer);

        if len > COPY_LEN_MAX
            && let Some(registered) = self.known.get(method_id)
        {
            registered.about().pace.answered(len);
            // Large answers are slow to produce, so time the batch after each one.
            self.time_batch(now);
        }
    }

    /// Starts a one-way message's handler inline, or queues the message in its sender's mailbox.
    fn deliver(
        &mut self,
        now: Now,
        method_id: u16,
        request: InboundRequest,
        body: Bytes,
        charge: Option<HandlerCharge>,
    ) {
        let Some(caller) = self.caller else { return };
        let registered = self.registered_method(method_id, Shape::UNARY).ok();
        let short = registered
            .as_ref()
            .filter(|registered| self.may_start_inline(now, registered, body.len()));

        let delivery = self.arrivals.deliver(
            now,
            method_id,
            short,
            ReceivedRequest { caller, request, body, charge },
        );

        self.calls_in += u64::from(delivery != Delivery::NotTaken);
        if delivery == Delivery::InPlace {
            self.note_in_place(method_id);
        }
    }

    /// Returns whether a one-way message of `len` bytes may start in the connection's task. Its
    /// method must be short and not serial, and its service must have no limit on handlers, because
    /// messages wait for that in their mailbox (docs/protocol.md §5.12.13).
    #[inline]
    fn may_start_inline(
        &self,
        now: Now,
        registered: &Arc<dyn RegisteredMethod>,
        len: usize,
    ) -> bool {
        if registered.limit().is_some() {
            return false;
        }
        let about = registered.about();
        !about.is_serial && self.is_short(now, about, len)
    }

    /// Handles a cache miss: finds the method in the registry by the name that the peer has
    /// announced for `method_id`, and caches it.
    #[cold]
    fn look_up(&mut self, method_id: u16) -> Result<Arc<dyn RegisteredMethod>, Status> {
        match self.link.method(method_id) {
            Some(call) => self
                .known
                .find(&self.shared.registry, method_id, call.name(), self.link.proof())
                .map_err(|error| super::needs::answer_check(&self.shared, call.name(), error)),
            None => Err(Status::new(Code::UnknownMethod, "a method that was not named")),
        }
    }

    /// Handles a request that matches no method, and would be refused with `status`. The request is
    /// a notice, or its caller may be owed one (docs/protocol.md §5.5.9). Returns the method if
    /// another thread has just added it.
    #[cold]
    fn handle_unmatched(
        &mut self,
        now: Now,
        method_id: u16,
        shape: Shape,
        status: Status,
    ) -> Result<Arc<dyn RegisteredMethod>, Status> {
        let Some(caller) = self.caller else { return Err(status) };
        let Some(method) = self.link.method(method_id) else { return Err(status) };
        let name = method.name();

        if name.fingerprint.get() == NOTICE_FINGERPRINT.get() {
            // A guest may have the id of a member.
            if !caller.is_guest {
                self.shared.handle_notice(now.mono, caller.id, name.service);
            }
            return Err(status);
        }
        if !matches!(status.code, Code::UnknownService | Code::UnknownMethod) {
            return Err(status);
        }

        self.shared.owe_notice(self.recipient(caller), name.service);
        // The notices of a service that was added since the look-up may have missed this caller.
        match self.shared.registry.named(name.service, name.method) {
            Some(_) => self.registered_method(method_id, shape),
            None => Err(status),
        }
    }

    /// Handles that the connection takes no new calls, and so can carry no notice to a guest.
    #[cold]
    fn end_notices(&self) {
        let Some(peer) = self.caller else { return };
        if peer.is_guest {
            lock(&self.shared.refused_callers).remove(self.recipient(peer));
        } else {
            self.shared.stop_awaiting_notices(peer.id);
        }
    }

    fn recipient(&self, caller: Caller) -> Recipient {
        if caller.is_guest {
            Recipient::Guest(ConnectionId(self.link.key))
        } else {
            Recipient::Member(caller.id)
        }
    }

    #[inline(always)]
    fn keep_running(&mut self, begun: Begun) {
        self.tasks.start(begun);
        self.handlers_spawned += 1;
    }
}
