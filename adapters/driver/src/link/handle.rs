//! [`Link`]: one connection as callers see it. Its task is in [`task`](super::task).
//!
//! Callers lock the machine, put a request in, ring the task's bell and leave a waker in a table:
//! no channel, no timer and no task per call. The task owns the stream, and reads and writes.

use std::collections::VecDeque;
use std::future::Future;
use std::mem::{replace, take};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chinwag_core::endpoint::ConnectionId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::config::COPY_LEN_MAX;
use chinwag_core::rpc::{
    Body, CallId, Code, Connection, Event, GossipError, Held, InboundId, MethodName, PeerHello,
    Receiver, Request, RequestError, RespondError, Side, Stats, Status, StreamRef,
};
use chinwag_core::time::{Instant, Now};

use crate::base::limits::{IDLE_MAX, IDLE_RETIRED_MAX};
use crate::base::milestone::Milestone;
use crate::base::pipe::Arrival;
use crate::base::runtime::Runtime;
use crate::base::state::NodeState;
use crate::base::sync::{Bell, lock};
use crate::message::answer::Response;

use super::calls::Calls;
use super::gate::Gate;
use super::mail::Mail;
use super::serve::PeerMethod;
use super::state::Guarded;
use super::streams::{Port, Ports};
use super::table::Retired;

/// How a call ended, and when its connection heard of it.
pub(crate) type Ended = (Instant, Response);

/// The half of a connection that everybody shares.
pub(crate) struct Link {
    /// Its number in the node; never used again.
    pub(crate) key: u64,
    /// Whom it was dialled for; `None` if it was accepted.
    pub(crate) target: Option<Destination>,
    retired: Retired,
    pub(crate) bell: Bell,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) peer: OnceLock<PeerHello>,
    /// Cleared once no new call may be put on it: replaced by another link, going away, or over.
    is_usable: AtomicBool,
    pub(super) state: Guarded,
    pub(crate) gate: Gate,
    /// How far its one-way messages have got: as in
    /// [`MailboxProgress`](chinwag_core::rpc::MailboxProgress).
    pub(crate) sent: Milestone,
    pub(crate) settled: Milestone,
}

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
    /// Bytes that the machine gave out are not written yet.
    pub(super) has_unwritten: bool,
    /// Gossip was queued after everything queued had last been written.
    pub(super) is_gossip_unflushed: bool,
    /// `None` until it is given a one-way message.
    pub(super) mail: Option<Mail>,
    /// The peer's hello has come, and offers no flow control for one-way messages.
    pub(super) lacks_mailbox: bool,
    /// The peer is another run than the one that was dialled for, so only gossip goes to it.
    pub(super) refuses_calls: bool,
}

impl State {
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
                self.answered(now, call, Response { headers, attachments, result }, held, wakers);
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
                        attachments: take(attachments),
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
    fn respond(
        &mut self,
        now: Now,
        id: InboundId,
        answered: &Response,
        wakers: &mut Vec<Waker>,
    ) -> Option<RespondError> {
        self.end_stream(now, StreamRef::Inbound(id), None, wakers);
        let Response { headers, attachments, result } = answered;
        let result = match result {
            Ok(body) if body.len() <= COPY_LEN_MAX => Ok(Body::Borrowed(body)),
            Ok(body) => Ok(Body::Owned(body.clone())),
            Err(status) => Err(status.clone()),
        };
        self.machine.respond_with(now, id, headers, attachments, result).err()
    }
}

impl Link {
    /// A link, and the half of its machine that reads the stream: its task's.
    pub(super) fn new(
        node: &NodeState,
        key: u64,
        target: Option<Destination>,
        retired: Retired,
        now: Now,
    ) -> (Arc<Self>, Receiver) {
        let side = if target.is_some() { Side::Dialer } else { Side::Acceptor };
        let (mut machine, receiver) =
            Connection::new(side, node.rpc.clone(), node.hello(), node.clock.clone(), now);
        machine.draw_on(&node.budget);
        machine.report_room();
        let state = State {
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
            has_unwritten: false,
            is_gossip_unflushed: false,
            mail: None,
            lacks_mailbox: false,
            refuses_calls: false,
        };
        let link = Arc::new(Self {
            key,
            target,
            retired,
            bell: Bell::default(),
            runtime: node.runtime.clone(),
            peer: OnceLock::new(),
            is_usable: AtomicBool::new(true),
            state: Guarded::new(state),
            gate: Gate::default(),
            sent: Milestone::default(),
            settled: Milestone::default(),
        });
        (link, receiver)
    }

    pub(crate) fn peer(&self) -> Option<&PeerHello> {
        self.peer.get()
    }

    pub(super) fn id(&self) -> ConnectionId {
        ConnectionId(self.key)
    }

    pub(crate) fn is_usable(&self) -> bool {
        self.is_usable.load(Ordering::SeqCst)
    }

    /// Whether either side has said that it takes no more calls on it.
    pub(crate) fn is_leaving(&self) -> bool {
        self.state.lock().machine.is_going_away()
    }

    /// No new calls from here. The dialler closes it once it is quiet.
    pub(crate) fn retire(&self) {
        self.stop_calls();
        self.bell.ring();
    }

    /// [`Link::retire`] without waking the task. The table is told first, so whoever finds the link
    /// unusable gets another one from it.
    pub(super) fn stop_calls(&self) {
        if self.is_usable() {
            lock(&self.retired).push(self.id());
            self.is_usable.store(false, Ordering::SeqCst);
        }
    }

    /// Hands a call over to the connection, which sends it when there is room for it; its future
    /// only takes the outcome, and cancels when dropped.
    ///
    /// `waker` is woken at the call's end, as if it had polled the future.
    #[inline(always)]
    pub(crate) fn begin(
        &self,
        now: Now,
        request: Request<'_>,
        port: Option<&Arc<Port>>,
        waker: Option<&Waker>,
    ) -> Result<Begun, RequestError> {
        let waker = waker.cloned();
        let (id, entry, may_wait) = {
            let mut state = self.state.lock();
            state.admit_call()?;
            let call = state.machine.request(now, request)?;
            state.used_at = now.mono;
            if let Some(port) = port {
                state.ports.open(StreamRef::Call(call), port.clone());
            }
            (call, state.calls.begin(call, waker), state.machine.has_waiting_calls())
        };
        self.bell.ring_after_unlock();
        Ok(Begun { id, entry, may_wait })
    }

    /// Whether calls wait for room on it, or for the peer's hello.
    pub(crate) fn has_waiting_calls(&self) -> bool {
        self.state.lock().machine.has_waiting_calls()
    }

    pub(crate) fn gossip(&self, now: Now, frame: &[u8]) -> Result<(), GossipError> {
        {
            let mut state = self.state.lock();
            state.machine.gossip(now, frame)?;
            state.used_at = now.mono;
            state.is_gossip_unflushed = true;
        }
        self.bell.ring();
        Ok(())
    }

    /// Membership declared the peer dead or restarted: pending calls end at once.
    pub(crate) fn peer_gone(&self, now: Now) {
        self.state.lock().machine.handle_peer_gone(now);
        self.retire();
    }

    /// No new calls; those in flight have until the peer closes, or the drain's time is over
    /// (docs/protocol.md §5.9.5). What is queued, the acknowledgement of the peer's leave, say,
    /// goes first.
    pub(crate) fn go_away(&self, now: Now) {
        {
            let mut state = self.state.lock();
            // Before the peer's hello, going away would drop the gossip that waits for it.
            if state.machine.peer().is_some() {
                state.machine.go_away(now);
            } else {
                state.is_to_go_away = true;
            }
        }
        self.retire();
    }

    /// This node leaves: no new calls either way, those in flight finish (docs/protocol.md §5.9).
    /// One that is still being dialled stays as it is: what leaves over it is a handler's call,
    /// or gossip, and what comes is refused by the node.
    pub(crate) fn drain(&self, now: Now) {
        {
            let mut state = self.state.lock();
            // Whoever waits for the end of a leave drains again each time that a link rings.
            if state.machine.peer().is_none() || state.machine.is_going_away() {
                return;
            }
            state.machine.go_away(now);
        }
        self.retire();
    }

    /// Whether a call is open either way, or something of one may not have been written; or, if the
    /// peer is waited for, one may be on its way here (docs/protocol.md §5.9.5).
    pub(crate) fn is_busy(&self, awaits_peer: bool) -> bool {
        let state = self.state.lock();
        let is_open = state.machine.peer().is_some();
        // Whoever has this node's hello may send, and takes a connection's end for a loss.
        let is_greeting = !is_open && state.has_stream && !state.machine.is_closed();
        awaits_peer && (is_greeting || is_open && state.machine.awaits_go_away())
            || state.machine.calls_open() + state.machine.inbound_open() > 0
            || state.has_unwritten
            || state.machine.has_one_ways()
            || (is_open && state.machine.queued_len() > 0)
    }

    /// Answers a call of the peer. The caller may be gone by now: that changes nothing.
    #[expect(clippy::needless_pass_by_value, reason = "it is dropped here, under no lock")]
    pub(crate) fn respond(&self, now: Now, id: InboundId, answered: Response) {
        let mut wakers = Vec::new();
        let refused = {
            let mut state = self.state.lock();
            state.used_at = now.mono;
            let refused = state.respond(now, id, &answered, &mut wakers);
            self.gate.set(state.machine.are_answers_behind());
            refused
        };
        wakers.into_iter().for_each(Waker::wake);
        refused.into_iter().for_each(log_unsent);
        self.bell.ring_after_unlock();
    }

    /// Answers the calls of one batch, whose task writes next.
    pub(crate) fn respond_all<'a>(
        &self,
        now: Now,
        answers: impl Iterator<Item = (InboundId, &'a Response)>,
    ) {
        let (mut wakers, mut refused) = (Vec::new(), Vec::new());
        {
            let mut state = self.state.lock();
            for (id, answered) in answers {
                if let Some(error) = state.respond(now, id, answered, &mut wakers) {
                    refused.push(error);
                }
            }
            self.gate.set(state.machine.are_answers_behind());
        }
        wakers.into_iter().for_each(Waker::wake);
        refused.into_iter().for_each(log_unsent);
    }

    /// The method that the peer has given this number.
    pub(crate) fn method(&self, method_id: u16) -> Option<PeerMethod> {
        let state = self.state.lock();
        let MethodName { service, method, fingerprint } = state.machine.method(method_id)?;
        let fingerprint = fingerprint.with_layouts(state.machine.method_layouts(method_id));
        Some(PeerMethod { service: service.into(), method: method.into(), fingerprint })
    }

    /// Why the connection was not made, if it was not.
    pub(super) fn trouble(&self) -> Option<String> {
        self.state.lock().trouble.clone()
    }

    /// Gives back what a message held.
    pub(crate) fn release(&self, held: Held) {
        if !held.is_nothing() {
            let now = self.runtime.now();
            {
                self.state.lock().machine.release(now, held);
            }
            self.bell.ring();
        }
    }

    /// Where to say that gossip did not leave.
    pub(super) fn destination(&self) -> Option<Destination> {
        let of_peer = |it: &PeerHello| Destination::new(it.addr, Some(it.id));
        self.target.or_else(|| self.peer().map(of_peer))
    }

    /// When it has been quiet for long enough, if that is for this side to say.
    pub(super) fn idle_at(&self, state: &State) -> Option<Instant> {
        let is_quiet = state.machine.calls_open() + state.machine.inbound_open() == 0
            && !state.machine.has_one_ways()
            && !state.machine.is_going_away();
        let is_ours = self.target.is_some() && self.peer().is_some();
        let limit = if self.is_usable() { IDLE_MAX } else { IDLE_RETIRED_MAX };
        (is_quiet && is_ours).then(|| state.used_at + limit)
    }

    pub(crate) fn stats(&self) -> Stats {
        self.state.lock().machine.stats()
    }
}

fn log_unsent(error: RespondError) {
    tracing::debug!(target: "chinwag::call", %error, "an answer was not sent");
}

/// A call that was begun. Dropping it cancels, and the handler feels it.
pub(crate) struct Call {
    pub(super) link: Arc<Link>,
    pub(super) id: CallId,
    /// `None` once the outcome is taken.
    entry: Option<u32>,
    /// Whether it may have had to wait for room when it was begun.
    pub(crate) may_wait: bool,
}

/// What [`Link::begin`] began: to be made a [`Call`] at once.
pub(crate) struct Begun {
    id: CallId,
    entry: u32,
    may_wait: bool,
}

impl Future for Call {
    type Output = Ended;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        let entry = self.entry.expect("a finished call is not polled again");
        let mut will_wake = false;
        let ended = self.link.state.with_calls(|calls| {
            calls.take(entry).or_else(|| {
                will_wake = calls.will_wake(entry, cx.waker());
                None
            })
        });
        match ended {
            Some(ended) => {
                self.entry = None;
                Poll::Ready(ended)
            }
            None if will_wake => Poll::Pending,
            None => self.poll_with_new_waker(entry, cx.waker().clone()),
        }
    }
}

impl Call {
    /// The call that [`Link::begin`] began.
    pub(crate) fn new(link: Arc<Link>, Begun { id, entry, may_wait }: Begun) -> Self {
        Self { link, id, entry: Some(entry), may_wait }
    }

    /// Looks again, since the call may have ended while the waker was cloned under no lock.
    fn poll_with_new_waker(&mut self, entry: u32, waker: Waker) -> Poll<Ended> {
        let mut waker = Some(waker);
        let ended = self.link.state.with_calls(|calls| {
            calls.take(entry).or_else(|| {
                calls.swap_waker(entry, &mut waker);
                None
            })
        });
        let Some(ended) = ended else { return Poll::Pending };
        self.entry = None;
        Poll::Ready(ended)
    }

    /// The connection it was made on.
    pub(crate) fn link(&self) -> &Link {
        &self.link
    }

    /// Nobody waits for it any more: it ends if too many such calls wait for room.
    pub(crate) fn detach(&self) {
        let now = self.link.runtime.now();
        self.link.state.lock().machine.detach(now, self.id);
        self.link.bell.ring();
    }

    /// Ends it as never sent if it still waits for room. Returns whether it did.
    pub(crate) fn withdraw(&self) -> bool {
        let now = self.link.runtime.now();
        let is_withdrawn = { self.link.state.lock().machine.withdraw(now, self.id) };
        self.link.bell.ring();
        is_withdrawn
    }

    /// Whether it still waits for room.
    pub(crate) fn is_waiting(&self) -> bool {
        self.link.state.lock().machine.number_of(self.id).is_none()
    }

    /// Whether the connection it was made on takes no more calls.
    pub(crate) fn is_leaving(&self) -> bool {
        self.link.is_leaving()
    }

    /// Gives up a call whose outcome was not taken.
    fn abandon(&self, entry: u32) {
        let (now, mut wakers) = (self.link.runtime.now(), Vec::new());
        let _released = {
            let mut state = self.link.state.lock();
            let mut released = state.calls.release(entry);
            if let Some(call) = released.call {
                state.machine.cancel(now, call);
                let cancelled = Status::new(Code::Cancelled, "the call was dropped");
                state.end_stream(now, StreamRef::Call(call), Some(&cancelled), &mut wakers);
                state.used_at = now.mono;
            }
            state.machine.release(now, replace(&mut released.held, Held::NOTHING));
            released
        };
        wakers.into_iter().for_each(Waker::wake);
        self.link.bell.ring();
    }
}

impl Drop for Call {
    #[inline]
    fn drop(&mut self) {
        if let Some(entry) = self.entry {
            self.abandon(entry);
        }
    }
}
