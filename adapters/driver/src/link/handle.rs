//! [`Link`]: one connection as callers see it. Its task is in [`task`](super::task).
//!
//! Callers lock the machine, put a request in, ring the task's bell and leave a waker in a table:
//! no channel, no timer and no task per call. The task owns the stream, and reads and writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use chinwag_core::endpoint::ConnectionId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{
    CallId, Connection, Fingerprint, GossipError, InboundId, MethodName, PeerHello, Receiver,
    Request, RequestError, RespondError, Side, Stats, StreamRef,
};
use chinwag_core::time::{Instant, Now};

use super::gate::Gate;
use super::state::State;
use super::state::forward::Forward;
use super::state::guarded::Guarded;
use super::state::ports::Port;
use crate::base::limits::{IDLE_MAX, IDLE_RETIRED_MAX};
use crate::base::runtime::Runtime;
use crate::base::state::NodeState;
use crate::base::sync::{Bell, WaitList, lock};
use crate::message::answer::Answer;

/// Links that have stopped taking calls since the table was last used. A link adds itself, also
/// under its own lock, where it could not take the table's.
pub(super) type Retired = Arc<Mutex<Vec<ConnectionId>>>;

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
    /// The tasks of the outboxes that use it, or wait for it.
    pub(super) outboxes: WaitList,
    /// The futures that wait until it is no longer usable. Its task wakes them.
    pub(super) listeners: WaitList,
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
        machine.offer_channels(node.nonce);
        machine.keep_unsent();
        let link = Arc::new(Self {
            key,
            target,
            retired,
            bell: Bell::default(),
            runtime: node.runtime.clone(),
            peer: OnceLock::new(),
            is_usable: AtomicBool::new(true),
            state: Guarded::new(State::new(machine, target, now)),
            gate: Gate::default(),
            outboxes: WaitList::default(),
            listeners: WaitList::default(),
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

    /// Whether it was established, and has ended.
    pub(crate) fn has_broken(&self) -> bool {
        let state = self.state.lock();
        state.machine.was_established() && state.machine.is_closed()
    }

    /// Locks the link that a moved call is on, and runs `work` with the call's id and entry there.
    /// Returns that link too.
    pub(super) fn follow<T>(
        forward: &Forward,
        work: impl FnOnce(&mut State, CallId, u32) -> T,
    ) -> (T, Arc<Self>) {
        loop {
            let place = forward.get();
            let link = place.link.clone().downcast::<Self>().expect("calls move to links");
            let mut state = link.state.lock();
            if forward.is_at(&place) {
                let result = work(&mut state, place.id, place.entry);
                drop(state);
                return (result, link);
            }
        }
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
    /// `waker` is woken at the call's end, as if it had polled the future. `request` is made under
    /// the lock, where the machine reads it, which spares two copies.
    #[inline(always)]
    pub(crate) fn begin<'a>(
        &self,
        now: Now,
        request: impl FnOnce() -> Request<'a>,
        port: Option<&Arc<Port>>,
        waker: Option<&Waker>,
    ) -> Result<Begun, RequestError> {
        let mut waker = waker.cloned();
        let begun = self.state.with(
            #[inline(always)]
            |state| {
                state.admit_call()?;
                let id = state.machine.request(now, request())?;
                state.used_at = now.mono;
                if let Some(port) = port {
                    state.ports.open(StreamRef::Call(id), port.clone());
                }
                let entry = state.calls.begin(id, waker.take());
                Ok(Begun { id, entry, may_wait: state.machine.has_waiting_calls() })
            },
        )?;
        self.bell.ring_after_unlock();
        Ok(begun)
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

    /// Closes the connection at once, unless a call or a one-way message is under way on it.
    /// Returns whether it did.
    pub(crate) fn close_if_quiet(&self, now: Now) -> bool {
        {
            let machine = &mut self.state.lock().machine;
            if machine.calls_open() + machine.inbound_open() > 0 || machine.has_one_ways() {
                return false;
            }
            machine.handle_peer_gone(now);
        }
        self.retire();
        true
    }

    /// Goes away for another connection. Open calls go on for as long as they like
    /// (docs/protocol.md §5.9.3).
    pub(super) fn give_way(&self, now: Now) {
        self.state.lock().machine.give_way(now);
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
            || state.machine.is_closing()
            || state.machine.has_unsent()
            || state.machine.has_one_ways()
            || (is_open && state.machine.queued_len() > 0)
    }

    /// Returns when bytes last came from the peer, if its `GoAway` is awaited.
    pub(super) fn awaited_peer_heard_at(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.machine.awaits_go_away().then(|| state.machine.last_received())
    }

    /// Answers a call of the peer. The caller may be gone by now: that changes nothing. Unless this
    /// is the link's task, which writes next, ring the bell afterwards.
    #[inline]
    pub(crate) fn respond(&self, now: Now, id: InboundId, answer: &Answer) {
        let mut wakers = Vec::new();
        let refused = self.state.with(|state| {
            state.used_at = now.mono;
            let refused = state.respond(now, id, answer, &mut wakers);
            self.gate.set(state.machine.are_answers_behind());
            refused
        });
        if !wakers.is_empty() {
            wakers.into_iter().for_each(Waker::wake);
        }
        if let Some(error) = refused {
            log_unsent(error);
        }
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

    /// Refuses calls and one-way messages from now on. Returns whether some were accepted before.
    /// Both happen under one lock, because another thread may have found the link a moment ago.
    pub(super) fn refuse_calls(&self) -> bool {
        let mut state = self.state.lock();
        state.refuses_calls = true;
        state.machine.calls_open() > 0 || state.mail.is_some()
    }

    /// Accepts calls again: membership holds the peer's run now.
    pub(super) fn accept_calls(&self) {
        self.state.lock().refuses_calls = false;
    }

    /// Returns when anything last came from the peer.
    pub(crate) fn last_received(&self) -> Instant {
        self.state.lock().machine.last_received()
    }

    /// Returns since when it has carried neither call nor gossip, or `None` while it is busy.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        (!self.is_busy(false)).then(|| self.state.lock().used_at)
    }

    pub(crate) fn stats(&self) -> Stats {
        self.state.lock().machine.stats()
    }
}

#[cold]
fn log_unsent(error: RespondError) {
    tracing::debug!(target: "chinwag::call", %error, "an answer was not sent");
}

/// What [`Link::begin`] began: to be made a [`Call`](super::call::Call) at once.
pub(crate) struct Begun {
    pub(super) id: CallId,
    pub(super) entry: u32,
    pub(super) may_wait: bool,
}

/// A method as the peer names it.
pub(crate) struct PeerMethod {
    service: String,
    method: String,
    fingerprint: Fingerprint,
}

impl PeerMethod {
    pub(crate) fn name(&self) -> MethodName<'_> {
        let Self { service, method, fingerprint } = self;
        MethodName { service, method, fingerprint: *fingerprint }
    }
}
