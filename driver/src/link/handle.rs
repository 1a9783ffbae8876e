//! [`Link`]: one connection as callers see it. Its task is in [`task`](super::task).
//!
//! A caller locks the connection's state machine, queues a request, wakes the link's task and
//! stores its waker in a table. A call needs no channel, timer or task of its own. Only the link's
//! task reads and writes the socket.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use bytes::Bytes;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::drain::link::is_busy;
use chinwag_core::__driver::rpc::RequestCharge;
use chinwag_core::endpoint::ConnectionId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{
    CallId, Connection, Fingerprint, GossipError, InboundId, MethodName, PeerHello, Receiver,
    RequestError, RespondError, Side, Stats, StreamRef,
};
use chinwag_core::time::{Instant, Now};

use super::backlog_gate::BacklogGates;
use super::state::State;
use super::state::forward::Forward;
use super::state::guarded::Guarded;
use super::state::ports::Port;
use crate::base::proof::Proof;
use crate::base::received_buffers::ReceivedBuffers;
use crate::base::runtime::Runtime;
use crate::base::streak::Streak;
use crate::base::sync::{TaskWaker, WaitList, lock};
use crate::life::state::NodeState;
use crate::message::answer::Answer;

/// The ids of links that have stopped taking new calls since the connection table was last locked.
/// This list lets a link report itself while it holds its own lock, when it must not lock the
/// table.
pub(super) type Retired = Arc<Mutex<Vec<ConnectionId>>>;

/// The part of a connection that callers, handlers and the connection's task share. The task alone
/// owns the socket.
pub(crate) struct Link {
    /// The link's id, unique within the node and never reused.
    pub(crate) key: u64,
    /// The address and node that were dialled; `None` if the connection was accepted.
    pub(crate) target: Option<Destination>,
    retired: Retired,
    pub(crate) task_waker: TaskWaker,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) received_buffers: ReceivedBuffers,
    /// The peer's credentials. They are known before any of its bytes are handled.
    pub(super) proof: OnceLock<Proof>,
    pub(super) peer: OnceLock<PeerHello>,
    /// Whether new calls may use the link. Cleared once it is replaced, going away, or closed.
    is_usable: AtomicBool,
    /// Whether the answer to a ping is overdue, and no bytes have arrived since
    /// (docs/protocol.md §5.8.3). Only the link's task writes it.
    is_silent: AtomicBool,
    pub(super) state: Guarded,
    pub(crate) gates: BacklogGates,
    /// The wakers of the channel tasks (senders of one-way messages) that use this link or wait for
    /// it to open.
    pub(super) channel_tasks: WaitList,
    /// The wakers of futures that wait until the link takes no new calls. The link's task wakes
    /// them.
    pub(super) listeners: WaitList,
    /// Counts the ready polls of `Replaced` futures, so that a loop over one yields now and then.
    pub(super) replaced_polls: Streak,
}

impl Link {
    /// Creates a link that dials `target`, or an accepted one if that is `None`. Also returns the
    /// `Receiver` into which the link's task reads bytes from the socket.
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

        // Opt in to the node's memory budget (docs/protocol.md §5.12.9), channels (§5.6), moving
        // unsent calls (§5.9.8), and charging a request until its handler ends (§5.12.4).
        machine.draw_on(&node.budget);
        machine.carry_channels(node.nonce);
        machine.keep_unsent();
        machine.hand_over_charges();

        let link = Arc::new(Self {
            key,
            target,
            retired,
            task_waker: TaskWaker::default(),
            runtime: node.runtime.clone(),
            received_buffers: node.received_buffers.clone(),
            proof: OnceLock::new(),
            peer: OnceLock::new(),
            is_usable: AtomicBool::new(true),
            is_silent: AtomicBool::new(false),
            state: Guarded::new(State::new(machine, target, node.received_buffers.clone(), now)),
            gates: BacklogGates::default(),
            channel_tasks: WaitList::default(),
            listeners: WaitList::default(),
            replaced_polls: Streak::default(),
        });
        (link, receiver)
    }

    pub(crate) fn peer(&self) -> Option<&PeerHello> {
        self.peer.get()
    }

    /// Returns the peer's credentials, or `Nothing` until its first bytes have arrived.
    #[inline]
    pub(crate) fn proof(&self) -> Proof {
        self.proof.get().copied().unwrap_or(Proof::Nothing)
    }

    pub(super) fn id(&self) -> ConnectionId {
        ConnectionId(self.key)
    }

    pub(crate) fn is_usable(&self) -> bool {
        self.is_usable.load(Ordering::SeqCst)
    }

    pub(super) fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    pub(super) fn set_silent(&self, is_silent: bool) {
        // A store after each read would take the cache line from the callers' threads.
        if self.is_silent() != is_silent {
            self.is_silent.store(is_silent, Ordering::Relaxed);
        }
    }

    /// Returns whether either side has announced that it makes no new calls on this connection.
    pub(crate) fn is_leaving(&self) -> bool {
        self.state.lock().machine.is_going_away()
    }

    /// Returns whether the connection was established and has since closed, for any reason.
    pub(crate) fn has_broken(&self) -> bool {
        let state = self.state.lock();
        state.machine.was_established() && state.machine.is_closed()
    }

    /// Locks the link to which a call has moved, and runs `work` with the call's id and entry index
    /// on that link. Returns the result and the link. Retries if the call moves again meanwhile.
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

    /// Stops new calls from using this link, and wakes its task. The side that dialled closes the
    /// connection once it is idle.
    pub(crate) fn retire(&self) {
        self.stop_calls();
        self.task_waker.wake();
    }

    /// Does the same as [`Link::retire`], but does not wake the task. The connection table is told
    /// first, so a caller that finds this link unusable gets a different one from the table.
    pub(super) fn stop_calls(&self) {
        if self.is_usable() {
            lock(&self.retired).push(self.id());
            self.is_usable.store(false, Ordering::SeqCst);
        }
    }

    /// Queues a call, which the connection sends when the peer has capacity. The call's future only
    /// collects the outcome, or cancels the call when dropped.
    ///
    /// `waker` is woken when the call ends, as if it had polled the future. `port` receives the
    /// chunks of a streaming call. `request` starts the call on the state machine, under the lock.
    #[inline(always)]
    pub(crate) fn begin(
        &self,
        now: Now,
        request: impl FnOnce(&mut Connection) -> Result<CallId, RequestError>,
        port: Option<&Arc<Port>>,
        waker: Option<&Waker>,
    ) -> Result<Begun, RequestError> {
        // A waker is user code, so it is cloned, and dropped after a failure, with no lock held.
        let mut waker = waker.cloned();
        let begun = self.state.with(
            #[inline(always)]
            |state| {
                state.admit_call()?;
                let id = request(&mut state.machine)?;
                state.used_at = now.mono;
                state.silence.expect_answer(now.mono);

                if let Some(port) = port {
                    state.ports.open(StreamRef::Call(id), port.clone());
                }
                let entry = state.calls.begin(id, waker.take());
                Ok(Begun { id, entry, may_wait: state.machine.has_waiting_calls() })
            },
        )?;

        self.task_waker.wake_after_unlock();
        Ok(begun)
    }

    /// Returns whether calls are queued until the peer has capacity or its hello arrives.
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
        self.task_waker.wake();
        Ok(())
    }

    /// Tells the link's task to replace the connection unless the peer sends something soon
    /// (docs/protocol.md §5.8.3).
    pub(crate) fn watch_for_silence(&self, now: Now) {
        self.state.lock().silence.expect_answer(now.mono);
        self.task_waker.wake();
    }

    /// Closes the connection and fails its pending calls at once. Used when the peer has died or
    /// restarted, or is an idle non-member whose connection slot is needed.
    pub(crate) fn peer_gone(&self, now: Now) {
        self.state.lock().machine.handle_peer_gone(now);
        self.retire();
    }

    /// Closes the connection at once, unless a call or a one-way message is in flight on it.
    /// Returns whether it was closed.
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

    /// Stops new calls because another connection replaces this one. Open calls continue with no
    /// drain timeout (docs/protocol.md §5.9.3).
    pub(super) fn give_way(&self, now: Now) {
        self.state.lock().machine.give_way(now);
        self.retire();
    }

    /// Starts a graceful close: no new calls, and open calls continue until the peer closes or the
    /// drain times out (docs/protocol.md §5.9.5). Queued output, such as the acknowledgement of the
    /// peer's leave, is sent first.
    pub(crate) fn go_away(&self, now: Now) {
        {
            let mut state = self.state.lock();
            // Going away before the peer's hello would drop the gossip queued until that hello.
            if state.machine.peer().is_some() {
                state.machine.go_away(now);
            } else {
                state.is_to_go_away = true;
            }
        }
        self.retire();
    }

    /// Stops new calls in both directions because this node is leaving. Open calls finish
    /// (docs/protocol.md §5.9). A link without the peer's hello is left unchanged: it sends only
    /// gossip and handlers' calls, and the node refuses incoming calls.
    pub(crate) fn drain(&self, now: Now) {
        {
            let mut state = self.state.lock();
            // The leave calls this whenever a link wakes it, so repeated calls must do nothing.
            if state.machine.peer().is_none() || state.machine.is_going_away() {
                return;
            }
            state.machine.go_away(now);
        }
        self.retire();
    }

    /// Returns whether the link has unfinished work: an open call or one-way message in either
    /// direction, unwritten output, or a close in progress.
    pub(crate) fn is_busy(&self) -> bool {
        let state = self.state.lock();
        is_busy(&state.machine, state.has_unwritten)
    }

    /// Queues the answer to the peer's call `id`. It is harmless if the caller has given up.
    /// Afterwards, wake the link's task through `task_waker`, unless this runs in that task.
    #[inline]
    pub(crate) fn respond(&self, now: Now, id: InboundId, answer: &Answer) {
        let mut wakers = Vec::new();
        let refused = self.state.with(|state| {
            state.used_at = now.mono;
            let refused = state.respond(now, id, answer, &mut wakers);
            self.gates.update(id.priority(), &state.machine);
            refused
        });
        if !wakers.is_empty() {
            wakers.into_iter().for_each(Waker::wake);
        }
        if let Some(error) = refused {
            log_unsent(error);
        }
    }

    /// Returns the names and fingerprint of the method that the peer has numbered `method_id`, or
    /// `None` if the peer has not announced that number.
    pub(crate) fn method(&self, method_id: u16) -> Option<PeerMethod> {
        let state = self.state.lock();
        let MethodName { service, method, fingerprint } = state.machine.method(method_id)?;
        let fingerprint = fingerprint.with_layouts(state.machine.method_layouts(method_id));
        Some(PeerMethod { service: service.into(), method: method.into(), fingerprint })
    }

    /// Takes the charge of the next received request, as [`Connection::take_charge`].
    pub(crate) fn take_charge(&self, body: &[u8], attachments: &[Bytes]) -> Option<RequestCharge> {
        self.state.lock().machine.take_charge(body, attachments)
    }

    /// Returns the text of the latest dial or socket error, if any. The peer's hello clears it.
    pub(super) fn trouble(&self) -> Option<String> {
        self.state.lock().trouble.clone()
    }

    /// Returns the dialled destination, or else the address and id in the peer's hello. Used to
    /// report undelivered gossip and to find a replacement link. A guest has none, because its id
    /// may be a member's.
    pub(super) fn destination(&self) -> Option<Destination> {
        let of_peer = |peer: &PeerHello| Destination::new(peer.addr, Some(peer.id));
        self.target.or_else(|| self.peer().filter(|peer| !peer.is_guest).map(of_peer))
    }

    pub(super) fn idle_at(&self, state: &State) -> Option<Instant> {
        state.machine.idle_at(state.used_at, !self.is_usable())
    }

    /// Refuses calls and one-way messages from now on. Returns whether a call is already open, or a
    /// sender of one-way messages has registered. Both steps happen under one lock, because another
    /// thread may have found the link a moment ago.
    pub(super) fn refuse_calls(&self) -> bool {
        let mut state = self.state.lock();
        state.refuses_calls = true;
        state.machine.calls_open() > 0 || state.notified_status.is_some()
    }

    /// Undoes `refuse_calls`. Used once the member table lists the peer's run (process lifetime)
    /// that this link is connected to.
    pub(super) fn accept_calls(&self) {
        self.state.lock().refuses_calls = false;
    }

    /// Returns when anything last came from the peer.
    pub(crate) fn last_received(&self) -> Instant {
        self.state.lock().machine.last_received()
    }

    /// Returns when the link last carried a call or gossip, or `None` while it is busy.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        (!self.is_busy()).then(|| self.state.lock().used_at)
    }

    pub(crate) fn stats(&self) -> Stats {
        self.state.lock().machine.stats()
    }
}

#[cold]
fn log_unsent(error: RespondError) {
    tracing::debug!(target: "chinwag::call", error = error.to_string(), "an answer was not sent");
}

/// The ids of a call that [`Link::begin`] has queued. Turn it into a [`Call`](super::call::Call) at
/// once, because only that type cancels the call when dropped.
pub(crate) struct Begun {
    pub(super) id: CallId,
    pub(super) entry: u32,
    pub(super) may_wait: bool,
}

/// The service name, method name and fingerprint that the peer has announced for a method.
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
