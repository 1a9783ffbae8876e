//! [`InboundCalls`]: the handlers of one connection, from the request to the answer.
//!
//! A handler that is known to be short is polled once in place. Most are done then, and the answers
//! of a batch ride on one write; one that waits becomes a task. Others are tasks from the start
//! ([`Pace`](super::pace::Pace)), and so are those whose request takes long to validate.

use std::collections::VecDeque;
use std::future::Future;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::rpc::{Code, Event, InboundId, PeerHello, Shape, Status};
use chinwag_core::time::Now;

use super::tasks::{Begun, Dying, HandlerTask, Running};
use crate::base::limits::{LONG_BATCH, ONE_WAYS_MAX, UNTIMED_MAX};
use crate::link::handle::Link;
use crate::link::serve::{Inbound, Serve};
use crate::link::stream_halves::End;
use crate::link::streams::RemoteEnd;
use crate::message::answer::Response;
use crate::serve::begin;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::registry::{Endpoint, MethodCache, shaped};
use crate::serve::shared::Shared;

struct InboundCalls {
    shared: Arc<Shared>,
    link: Arc<Link>,
    /// Methods of this node that the peer has named.
    known: MethodCache,
    replies: Vec<Reply>,
    /// Methods whose handlers ran in place in this batch, by the peer's numbers. Few are in it
    /// twice.
    in_place: Vec<u16>,
    /// Handlers that ran in place in this batch.
    ran_in_place: u32,
    /// Of the batch, and not yet among the node's.
    calls_in: u64,
    /// Handlers that wait, by the slot of their call.
    running: Vec<Option<(InboundId, Arc<Running>)>>,
    /// Cancelled handlers whose tasks may not have come round to drop them.
    dying: Dying,
    /// Handlers of one-way messages that wait. They outlive the connection, but not the node.
    one_ways: Vec<Arc<Running>>,
}

/// The answer of a handler that did not wait.
struct Reply {
    id: InboundId,
    /// The method, if there was one to call.
    method_id: Option<u16>,
    response: Response,
}

impl Serve for Shared {
    fn inbound(self: Arc<Self>, link: &Arc<Link>) -> Box<dyn Inbound> {
        Box::new(InboundCalls::new(self, link.clone()))
    }
}

impl Inbound for InboundCalls {
    fn handle(&mut self, now: Now, events: &mut VecDeque<Event>) {
        self.begin_batch();
        for event in events {
            self.begin(now, event);
        }
        self.end_batch(now);
    }

    fn finish(&mut self) {
        self.running.drain(..).flatten().for_each(|(_, running)| running.cancel());
        self.shared.orphans.adopt(take(&mut self.one_ways));
    }
}

impl InboundCalls {
    fn new(shared: Arc<Shared>, link: Arc<Link>) -> Self {
        let (known, replies) = (MethodCache::default(), Vec::new());
        Self {
            shared,
            link,
            known,
            replies,
            in_place: Vec::new(),
            ran_in_place: 0,
            calls_in: 0,
            running: Vec::new(),
            dying: Dying::default(),
            one_ways: Vec::new(),
        }
    }

    fn begin_batch(&mut self) {
        self.known.refresh(&self.shared.registry);
    }

    /// A request or a one-way message, whose contents are taken.
    fn begin(&mut self, now: Now, event: &mut Event) {
        match event {
            Event::Request {
                id,
                method_id,
                headers,
                deadline,
                stamp,
                body,
                attachments,
                shape,
                depth,
            } => {
                let request = InboundRequest {
                    deadline: *deadline,
                    headers: take(headers),
                    attachments: take(attachments),
                    stamp: *stamp,
                    is_one_way: false,
                    depth: *depth,
                    trace: None,
                };
                self.dispatch(now, Some((*id, *shape)), *method_id, request, take(body));
            }
            Event::OneWay { method_id, headers, deadline, stamp, body, attachments, depth } => {
                let request = InboundRequest {
                    deadline: *deadline,
                    headers: take(headers),
                    attachments: take(attachments),
                    stamp: *stamp,
                    is_one_way: true,
                    depth: *depth,
                    trace: None,
                };
                self.dispatch(now, None, *method_id, request, take(body));
            }
            Event::Cancelled(id) => self.cancel(*id),
            _ => {}
        }
    }

    /// A call that nobody waits for any more.
    fn cancel(&mut self, id: InboundId) {
        if let Some(Some((running_id, running))) = self.running.get(id.slot())
            && *running_id == id
        {
            self.dying.add(running.clone());
            self.running[id.slot()] = None;
        }
    }

    /// The answers of a batch are timed by one look at the clock.
    fn end_batch(&mut self, now: Now) {
        if self.calls_in > 0 {
            self.shared.links.counters.calls_in.add(take(&mut self.calls_in));
        }
        if self.in_place.is_empty() {
            self.respond(now, Duration::ZERO);
            return;
        }
        let took = self.time_batch(now);
        self.in_place.clear();
        self.ran_in_place = 0;
        self.respond(now, took);
    }

    /// Returns how long the batch has taken so far. If that is long, the methods that ran in place
    /// run in tasks of their own from now on, also in the rest of this batch.
    fn time_batch(&self, now: Now) -> Duration {
        let took = self.shared.node.runtime.now().mono.since(now.mono);
        if took >= LONG_BATCH {
            let methods = self.in_place.iter().filter_map(|&id| self.known.get(id));
            methods.for_each(|endpoint| endpoint.about().pace.mark_long());
        }
        took
    }

    fn respond(&mut self, now: Now, took: Duration) {
        if self.replies.is_empty() {
            return;
        }
        for replies in self.replies.chunk_by(|one, next| one.method_id == next.method_id) {
            if let Some(meter) = replies[0].method_id.and_then(|id| self.known.meter(id)) {
                let responses = replies.iter().map(|reply| &reply.response);
                meter.end_all(responses.map(|response| (response.error(), response.len())), took);
            }
        }
        let replies = self.replies.iter();
        self.link.respond_all(now, replies.map(|reply| (reply.id, &reply.response)));
        self.replies.clear();
    }

    /// Why a call or a one-way message is turned away before anybody looks at it.
    fn refusal(&mut self, is_call: bool, depth: u8) -> Option<Status> {
        let (code, why) = if is_call && self.dying.are_too_many() {
            (Code::Overloaded, "too many cancelled handlers have not ended")
        } else if self.shared.node.life.is_leaving() {
            (Code::Unavailable, "the called node is leaving")
        } else if self.shared.node.are_handlers_full(depth, is_call) {
            let why = "the called node handles as many calls at once as it may (`held_max`)";
            (Code::Overloaded, why)
        } else if !is_call && !self.has_room_for_one_way() {
            // Before it begins: a handler that waits and cannot be kept would be left half done.
            (Code::Overloaded, "too many one-way messages are being handled")
        } else {
            return None;
        };
        Some(Status::never_ran(code, why))
    }

    fn dispatch(
        &mut self,
        now: Now,
        // Of a call; a one-way message has none.
        id: Option<(InboundId, Shape)>,
        method_id: u16,
        request: InboundRequest,
        body: Bytes,
    ) {
        let Some(peer) = self.link.peer() else { return };
        let &PeerHello { id: caller, epoch, addr, is_guest, .. } = peer;
        let caller = Caller { id: caller, epoch, addr, is_guest };
        self.calls_in += 1;
        let (id, shape) = id.map_or((None, Shape::UNARY), |(id, shape)| (Some(id), shape));
        if let Some(refusal) = self.refusal(id.is_some(), request.depth) {
            if id.is_none() && self.known.get(method_id).is_none() {
                // So that it is counted among the method's, if there is one.
                let _found = self.look_up(method_id);
            }
            return self.reply(id, id.is_none().then_some(method_id), refusal.into());
        }
        let found = self.known.get(method_id).map_or_else(|| self.look_up(method_id), Ok);
        let endpoint = match found.and_then(|endpoint| shaped(endpoint, shape)) {
            Ok(endpoint) => endpoint,
            Err(status) => {
                return self.reply(id, None, status.into());
            }
        };
        let meter = &endpoint.about().meter;
        meter.received(body.len() + request.attachments.iter().map(Bytes::len).sum::<usize>());
        if id.is_some() {
            meter.begin();
        } else {
            meter.one_way();
        }
        let end = id.filter(|_| shape.is_streaming());
        let end = end.and_then(|id| RemoteEnd::of_inbound(&self.link, id)).map(End::Remote);
        if self.ran_in_place % UNTIMED_MAX == 1 {
            self.time_batch(now);
        }
        if !endpoint.about().pace.is_short() || endpoint.about().is_long(body.len()) {
            let unpolled = Some(endpoint.clone());
            let future = begin::begin(&self.shared, endpoint, caller, request, body, end);
            let meter = self.known.shared_meter(method_id).expect("the method was found above");
            return self.keep_running(Begun { future, id, meter, at: now.mono, unpolled });
        }
        self.ran_in_place += 1;
        if self.in_place.last() != Some(&method_id) {
            self.in_place.push(method_id);
        }
        let mut future = begin::begin(&self.shared, endpoint, caller, request, body, end);
        // A handler that waits is polled again as soon as it is a task, and registers that task's
        // waker then: this poll's waker is never needed, and waking the connection with it
        // would be for nothing.
        match Pin::new(&mut future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(response) => {
                self.reply(id, Some(method_id), response);
            }
            Poll::Pending => {
                let meter = self.known.shared_meter(method_id).expect("the method was found above");
                self.keep_running(Begun { future, id, meter, at: now.mono, unpolled: None });
            }
        }
    }

    /// A method whose number is new, or that was not there the last time.
    fn look_up(&mut self, method_id: u16) -> Result<Arc<dyn Endpoint>, Status> {
        match self.link.method(method_id) {
            Some(call) => self.known.find(&self.shared.registry, method_id, call.name()),
            None => Err(Status::new(Code::UnknownMethod, "a method that was not named")),
        }
    }

    fn reply(&mut self, id: Option<InboundId>, method_id: Option<u16>, response: Response) {
        match (id, &response.result) {
            (Some(id), _) => self.replies.push(Reply { id, method_id, response }),
            (None, Ok(_)) => {}
            (None, Err(status)) => {
                if let Some(meter) = method_id.and_then(|id| self.known.meter(id)) {
                    meter.failed(status.code);
                }
                tracing::debug!(
                    target: "chinwag::call",
                    link = self.link.key, %status, "a one-way message failed"
                );
            }
        }
    }

    fn has_room_for_one_way(&mut self) -> bool {
        if self.one_ways.len() >= ONE_WAYS_MAX / 2 {
            // The only holder of a handler that has ended is this list.
            self.one_ways.retain(|running| Arc::strong_count(running) > 1);
        }
        self.one_ways.len() < ONE_WAYS_MAX
    }

    fn keep_running(&mut self, begun: Begun) {
        let Some(id) = begun.id else {
            return self.one_ways.push(HandlerTask::spawn(&self.shared, &self.link, begun));
        };
        let running = HandlerTask::spawn(&self.shared, &self.link, begun);
        if self.running.len() <= id.slot() {
            self.running.resize_with(id.slot() + 1, || None);
        }
        self.running[id.slot()] = Some((id, running));
    }
}
