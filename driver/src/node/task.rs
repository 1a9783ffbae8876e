//! [`NodeTask`]: the one task that drives the `Endpoint` (the node's protocol state machine), the
//! datagram socket and the listener.
//!
//! Each turn (one pass of the task's loop) handles input: new connections, seed look-ups, gossip,
//! datagrams and timeouts. Then it sends the endpoint's output, and publishes the member list,
//! followed by its events. Each step is bounded, so that none starves another.

use std::future::Future;
use std::io::ErrorKind::{ConnectionAborted, ConnectionReset};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag_core::__driver::MembershipExt;
use chinwag_core::__driver::drain::{Drain, Phase};
use chinwag_core::address::Address;
use chinwag_core::endpoint::{ConnectionId, Output, Report};
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Destination, Event};
use chinwag_core::seal::OVERHEAD;
use chinwag_core::time::{Instant, Now};

use crate::base::limits::{
    ACCEPT_PAUSE, ACCEPTS_PER_TURN_MAX, DATAGRAM_LEN_MAX, DATAGRAMS_PER_TURN_MAX, TURNS_MAX,
};
use crate::base::runtime::{Alarm, Listener, UdpSocket};
use crate::base::sync::lock;
use crate::base::warned::Warned;
use crate::life::inbox::{DialFailure, DialFailureKind};
use crate::life::leave::LeaveReport;
use crate::life::lifecycle::Alive;
use crate::node::data_centers::NameWarnings;
use crate::node::datagram_queue::DatagramQueue;
use crate::node::report::{report, report_clock};
use crate::node::seeds::{self, Seeds};
use crate::node::stall::{CatchUp, Stall};
use crate::node::{dial, drain};
use crate::shared::{Endpoint, EndsWithRuntime, Shared};

/// A node's TCP listener and UDP socket, and the address that both are bound to.
pub(crate) struct Sockets {
    pub(crate) addr: SocketAddr,
    pub(crate) listener: Box<dyn Listener>,
    /// The UDP socket, or `None` if the node is configured to use TCP only.
    pub(crate) udp: Option<Box<dyn UdpSocket>>,
}

pub(crate) struct NodeTask {
    sockets: Sockets,
    shared: Arc<Shared>,
    seeds: Seeds,
    /// Whether the node has ever seen another member join. Until then `Isolated` is not logged.
    was_joined: bool,
    /// Whether the calls by key have been told of the seeds' first answer.
    has_announced_answer: bool,
    /// The receive buffer for datagrams. It starts one byte longer than this node's own datagram
    /// limit, to detect truncation, and grows to `DATAGRAM_LEN_MAX` when a longer datagram arrives.
    received: Vec<u8>,
    /// The send buffer, with the latest datagram or gossip frame that the state machine has
    /// written.
    transmit: Vec<u8>,
    datagrams: DatagramQueue,
    alarm: Alarm,
    stall: Stall,
    /// The time at which to resume accepting connections after an accept error.
    accept_at: Option<Instant>,
    warned: Warned,
    name_warnings: NameWarnings,
    /// The time of the next check for expiring certificates, or `None` without certificates.
    review_at: Option<Instant>,
    events: Vec<Event>,
    /// The version of the member list that was last published.
    published: u64,
    _ends: EndsWithRuntime,
    _alive: Alive,
}

impl NodeTask {
    pub(crate) fn spawn(shared: &Arc<Shared>, sockets: Sockets) {
        let own_len_max = endpoint(shared).membership().config().datagram_len_max + OVERHEAD;
        // A datagram that fills the extra byte may have been truncated.
        let received_len = if sockets.udp.is_some() { own_len_max + 1 } else { 0 };

        let task = Self {
            received: vec![0; received_len],
            sockets,
            shared: shared.clone(),
            seeds: seeds::of(&shared.node),
            was_joined: false,
            has_announced_answer: false,
            transmit: Vec::new(),
            datagrams: DatagramQueue::default(),
            alarm: Alarm::new(&*shared.node.runtime),
            stall: Stall::new(&*shared.node.runtime),
            accept_at: None,
            warned: Warned::default(),
            name_warnings: NameWarnings::default(),
            review_at: review(shared, shared.node.runtime.now()),
            events: Vec::new(),
            published: shared.view.members().version(),
            _ends: EndsWithRuntime(shared.clone()),
            _alive: Alive::new(&shared.node.life),
        };
        shared.node.tasks.spawn_driver(task);
    }

    /// Accepts a bounded number of connections. Returns whether more may be waiting.
    fn accept(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        if self.accept_at.is_some_and(|at| at > now.mono) {
            return false;
        }
        self.accept_at = None;

        for _ in 0..ACCEPTS_PER_TURN_MAX {
            match self.sockets.listener.poll_accept(cx) {
                Poll::Pending => return false,
                // Dropping the stream closes it, before this node's hello invites any call.
                Poll::Ready(Ok(_)) if self.shared.node.life.leave.has_reached(Phase::Closing) => {}
                Poll::Ready(Ok(stream)) => self.shared.links.accept(now, stream),
                // The peer has given up before the accept, which says nothing about this node.
                Poll::Ready(Err(error))
                    if matches!(error.kind(), ConnectionAborted | ConnectionReset) => {}
                Poll::Ready(Err(error)) => {
                    let error = error.to_string();
                    if let Some(repeats) = self.warned.admit(now.mono, &error) {
                        tracing::warn!(
                            target: "chinwag::node",
                            local = %self.shared.node.id, error,
                            "a connection was not accepted{repeats}"
                        );
                    }
                    self.shared.links.counters.accepts_failed.add(1);

                    // The process may be out of file descriptors. Free one, and pause, because
                    // every accept would fail at once.
                    self.shared.links.close_idle_stranger(now);
                    self.accept_at = Some(now.mono + ACCEPT_PAUSE);
                    return false;
                }
            }
        }
        true
    }

    /// Starts a join round (one attempt at all seeds) if the endpoint asks for one, and returns
    /// whether it did (`docs/protocol.md` §4.8).
    fn look_up(&mut self, now: Now) -> bool {
        if !endpoint(&self.shared).poll_lookup() {
            return false;
        }
        let is_alone = self.shared.view.members().members().is_empty();
        let warns = is_alone && !self.shared.node.life.leave.has_reached(Phase::Begun);
        self.seeds.begin_round(now.mono, warns, self.shared.node.id);
        self.use_seeds(now);
        true
    }

    /// Passes the seeds' resolved addresses to the endpoint, which joins through them, and starts
    /// the look-ups that are due.
    fn use_seeds(&mut self, now: Now) {
        let addrs = self.seeds.addrs();
        let has_moved = lock(&self.shared.node.seeds).set_addrs(self.seeds.by_name());
        self.publish_seed_failures();
        if has_moved {
            // Wake `wait_for_seed`: the seed may have become a member before its name resolved.
            self.shared.view.publish(None, &[]);
            self.seeds.warn_if_unreachable(self.shared.node.addr(), self.shared.node.id);
        }
        endpoint(&self.shared).handle_report(now, Report::Seeds(addrs));
        self.seeds.look_up(&self.shared.node, now.mono);
    }

    /// Makes the seeds' last failures available to `Node::seed_failure`, and to calls by key.
    fn publish_seed_failures(&self) {
        let failures = self.seeds.failures_by_name();
        let exhausted = self.seeds.exhausted();
        {
            let mut list = lock(&self.shared.node.seeds);
            list.failures = failures;
            list.exhausted = exhausted;
        }
        self.shared.node.seed_waiters.wake_all();
    }

    /// Applies the results of seed look-ups. If `has_new_seeds`, first reloads the seed list and
    /// restarts joining.
    fn take_seeds(&mut self, now: Now, answers: Vec<(u64, seeds::Answer)>, has_new_seeds: bool) {
        if answers.is_empty() && !has_new_seeds {
            return;
        }
        if has_new_seeds {
            let list = lock(&self.shared.node.seeds).clone();
            self.seeds.set_list(&list);
            endpoint(&self.shared).membership_mut().join(now);
        }
        for (number, answer) in answers {
            let is_failed = self.seeds.answered(number, answer);
            self.shared.links.counters.lookups_failed.add(u64::from(is_failed));
        }
        self.use_seeds(now);
    }

    /// Handles the dial failures, seed updates and reports that other tasks have posted to the
    /// inbox. Returns whether there were any.
    fn take_inbox(&mut self, now: Now) -> bool {
        let inbox = self.shared.node.inbox.take();
        let has_any = !inbox.is_empty();
        for DialFailure { addr, why, kind } in inbox.dial_failures {
            if kind == DialFailureKind::NoListener {
                endpoint(&self.shared).handle_report(now, Report::Refused(addr));
            }
            let is_seed = self.seeds.dial_failed(addr, why);
            self.shared.links.counters.seed_dials_failed.add(u64::from(is_seed));
            if is_seed {
                self.publish_seed_failures();
            }
        }
        self.take_seeds(now, inbox.lookups, inbox.has_new_seeds);
        for report in inbox.reports.into_iter().flatten() {
            endpoint(&self.shared).handle_report(now, report);
        }
        has_any
    }

    /// Passes a bounded number of datagrams to the endpoint. Returns whether the socket has
    /// returned anything.
    fn receive(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        let Some(udp) = &mut self.sockets.udp else { return false };

        for count in 0..DATAGRAMS_PER_TURN_MAX {
            match udp.poll_recv_from(cx, &mut self.received) {
                Poll::Pending => return count > 0,
                // The datagram filled the buffer, so a peer has a higher size limit. Drop it as
                // truncated, and grow the buffer.
                Poll::Ready(Ok((len, _)))
                    if len == self.received.len() && len < DATAGRAM_LEN_MAX =>
                {
                    self.received.resize(DATAGRAM_LEN_MAX, 0);
                }
                Poll::Ready(Ok((len, from))) => {
                    let datagram = &mut self.received[..len];
                    let handled = endpoint(&self.shared).handle_datagram(now, from, datagram);
                    if let (Err(refusal), Some(security)) = (handled, &self.shared.node.security) {
                        security.handle_refusal(now, from, refusal);
                    }
                }
                // Some systems report here that an earlier datagram was rejected. Windows also
                // reports that this one was too long, so grow the buffer.
                Poll::Ready(Err(error)) => {
                    self.received.resize(DATAGRAM_LEN_MAX, 0);
                    tracing::trace!(
                        target: "chinwag::node", error = error.to_string(), "receiving failed"
                    );
                }
            }
        }
        true
    }

    /// Handles the timeouts that are due, and returns whether it made progress. Call it after
    /// `receive`, so that an ack in the socket is not counted as lost.
    fn tick(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        let endpoint_at = endpoint(&self.shared).poll_timeout();
        let deadlines = [endpoint_at, self.accept_at, self.review_at];
        let deadline = deadlines.into_iter().flatten().min();

        // A timer may round up to the next millisecond, so also compare the deadline directly.
        let is_due = deadline.is_some_and(|at| at <= now.mono);
        if self.alarm.poll_at(cx, now.mono, deadline).is_pending() && !is_due {
            self.stall.end();
            return false;
        }

        // If this task runs late, acks may have arrived that the runtime has not noticed yet. It
        // then reads the socket again before any probe times out.
        match self.stall.poll_caught_up(cx, now.mono, endpoint_at) {
            Poll::Pending => return false,
            Poll::Ready(CatchUp::ReadAgain) => return true,
            Poll::Ready(CatchUp::Done) => {}
        }

        if self.review_at.is_some_and(|at| at <= now.mono) {
            self.review_at = review(&self.shared, now);
        }

        // Keep the connection until the endpoint is unlocked, because dropping it may run user
        // code.
        let mut link = None;
        let last_received = |id| Some(link.insert(self.shared.links.get(id)?).last_received());
        endpoint(&self.shared).handle_timeout(now, last_received);
        true
    }

    /// Carries out a bounded number of the endpoint's outputs. Returns whether it has made
    /// progress.
    fn send(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        for count in 0..DATAGRAMS_PER_TURN_MAX {
            let output = endpoint(&self.shared).poll_output(now, &mut self.transmit);
            self.shared.links.run_deferred();
            match output {
                None => return count > 0,
                Some(Output::Datagram(to)) => self.send_datagram(cx, to),
                Some(Output::Gossip(id, to)) => self.send_frame(now, id, to),
                Some(Output::Probe(addr)) => dial::spawn(&self.shared.node, addr, now.mono),
                Some(Output::Random) => self.draw_random(now),
                Some(Output::Unsealed) => self.shared.links.counters.datagrams_unsent.add(1),
                Some(Output::Action(_)) => unreachable!("`Links` takes each under its own lock"),
            }
        }
        true
    }

    /// Gives the endpoint the secure random bytes that it has asked for.
    fn draw_random(&self, now: Now) {
        let Some(security) = &self.shared.node.security else { return };
        if let Some(random) = security.random(now) {
            endpoint(&self.shared).handle_report(now, Report::Random(random));
        }
    }

    /// Sends the datagram in `transmit` to `to`, or queues it while the socket is full.
    fn send_datagram(&mut self, cx: &mut Context<'_>, to: SocketAddr) {
        let Some(udp) = &mut self.sockets.udp else { return };
        let to = Address::from(to).seen_from(self.sockets.addr);
        let unsent = &self.shared.links.counters.datagrams_unsent;
        self.datagrams.send(cx, &mut **udp, &self.transmit, to, unsent);
    }

    /// Sends the datagrams that wait for the socket. Returns whether it has made progress.
    fn flush_datagrams(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(udp) = &mut self.sockets.udp else { return false };
        self.datagrams.flush(cx, &mut **udp, &self.shared.links.counters.datagrams_unsent)
    }

    /// Sends the gossip frame in `transmit` on the connection `id`, or reports it as undelivered.
    fn send_frame(&mut self, now: Now, id: ConnectionId, to: Destination) {
        if self.shared.links.get(id).is_none_or(|link| link.gossip(now, &self.transmit).is_err()) {
            self.shared.node.inbox.report(Report::Undelivered(to));
        }

        // If the frame has gone to the member that is being probed, an answer is due on this
        // connection.
        let probed = endpoint(&self.shared).membership().on_trial();
        if let Some((member, ..)) = probed
            && to.id == Some(member)
        {
            self.watch_for_silence(member);
        }
    }

    /// Tells the link to `member` to replace its connection unless the member sends something soon.
    /// A connection can stall after lost packets.
    fn watch_for_silence(&self, member: NodeId) {
        if let Some(link) = self.shared.links.find(member) {
            link.watch_for_silence(self.shared.node.runtime.now());
        }
    }

    /// Publishes the member list if it has changed, and then the endpoint's events. Returns whether
    /// there was anything to publish.
    fn publish(&mut self, now: Now) -> bool {
        // The endpoint is locked only for this block, because logging and waking can run user code.
        let refused_stamp;
        let snapshot = {
            let mut endpoint = endpoint(&self.shared);
            self.events.extend(std::iter::from_fn(|| endpoint.poll_event()));
            refused_stamp = endpoint.membership_mut().take_refused_stamp();
            let membership = endpoint.membership();
            // Once the leave is acknowledged, this task publishes no more snapshots. `leaver_view`
            // then gets the view from another member.
            let is_new = membership.version() != self.published
                && self.shared.node.life.leave.report().is_none();
            is_new.then(|| membership.snapshot())
        };

        if let Some((member, refusal)) = refused_stamp {
            self.warn_of_clock(now, member, refusal.by);
        }
        if self.events.is_empty() && snapshot.is_none() {
            return false;
        }

        if let Some(snapshot) = &snapshot {
            self.published = snapshot.version();
            // Membership raises the epoch if the cluster knows a later one for this id.
            self.shared.node.set_epoch(snapshot.local().epoch);
            self.name_warnings.handle_view(snapshot);
        }
        // Any event about a member shows that the node has found its cluster.
        if self.events.iter().any(|event| event.member().is_some()) {
            lock(&self.shared.node.seeds).has_joined = true;
        }

        self.shared.publish(snapshot, &self.events);
        for event in std::mem::take(&mut self.events) {
            self.act_on(&event);
        }
        true
    }

    /// Asks a member for its table if a call by key waits for that. A node that another has joined
    /// has asked no seed, and would otherwise wait for its next regular exchange.
    fn fetch_wanted_table(&self, now: Now) {
        let is_wanted = &self.shared.node.wants_member_table;
        if self.has_announced_answer || !is_wanted.load(Ordering::Acquire) {
            return;
        }

        let mut endpoint = endpoint(&self.shared);
        if endpoint.membership().is_joined() {
            is_wanted.store(false, Ordering::Release);
            endpoint.membership_mut().fetch_table(now);
        }
    }

    /// Ends the wait of the calls by key once a member has answered (`docs/protocol.md` §4.8.6).
    /// Call it after `publish`, so that they find its members in the view.
    fn announce_first_answer(&mut self) {
        if self.has_announced_answer || !endpoint(&self.shared).membership().has_fetched_table() {
            return;
        }

        self.has_announced_answer = true;
        self.shared.node.has_member_table.store(true, Ordering::Release);
        self.shared.node.seed_waiters.wake_all();
    }

    /// Logs a member whose timestamp was refused. All members share one warning a minute, because
    /// a node whose own clock is behind refuses them all.
    fn warn_of_clock(&mut self, now: Now, member: NodeId, ahead: Duration) {
        if self.warned.admit(now.mono, "clock").is_some() {
            report_clock(self.shared.node.id, member, ahead);
        }
    }

    /// Logs `event`, and passes it to the connection or the drain that it concerns.
    fn act_on(&mut self, event: &Event) {
        self.was_joined |= matches!(event, Event::Joined(_));
        // A node that has never joined does not log `Isolated`: it logs why each seed failed. Nor
        // does a leaver, which is often the last node of a cluster that is being stopped.
        let is_alone_expected =
            !self.was_joined || self.shared.node.life.leave.has_reached(Phase::Begun);
        if !(is_alone_expected && matches!(event, Event::Isolated)) {
            report(self.shared.node.id, &self.shared.node.cluster, event);
        }
        match event {
            Event::Recovered(member) => self.watch_for_silence(member.id),
            Event::Evicted => drain::begin(&self.shared, Drain::handle_evicted),
            Event::LeaveCompleted { acked, needed } => {
                self.shared.node.life.leave.handle_acknowledged(LeaveReport::new(*acked, *needed));
            }
            _ => {}
        }
    }

    /// Runs turns until one makes no progress. Returns `Ready` when the task may end.
    fn poll_turns(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.shared.node.inbox.task_waker.begin(cx.waker());
        for _ in 0..TURNS_MAX {
            if self.shared.node.life.is_closed() {
                // Unless the node ends abruptly, keep the listener open until every connection has
                // sent its go-away. Otherwise peers would take a refused dial for a crash
                // (§4.15.9).
                let waits = self.shared.links.len() > 0 && !self.shared.node.life.ends_abruptly();
                return if waits { Poll::Pending } else { Poll::Ready(()) };
            }

            let now = self.shared.node.runtime.now();
            self.shared.node.coarse_wall.store(now.wall.as_nanos(), Ordering::Relaxed);

            // Every step runs in every turn, so that each of them registers the task's waker.
            let mut has_progressed = self.accept(cx, now);
            has_progressed |= self.look_up(now);
            has_progressed |= self.take_inbox(now);
            has_progressed |= self.receive(cx, now);
            self.fetch_wanted_table(now);
            has_progressed |= self.tick(cx, now);
            has_progressed |= self.flush_datagrams(cx);
            has_progressed |= self.send(cx, now);
            has_progressed |= self.publish(now);
            self.announce_first_answer();
            if !has_progressed {
                return Poll::Pending;
            }
        }

        // There is more to do, but the other tasks must get to run first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Logs warnings about expiring certificates and revocation lists. Returns the time of the next
/// check, or `None` without certificates.
fn review(shared: &Shared, now: Now) -> Option<Instant> {
    shared.node.security.as_ref()?.review(now)
}

fn endpoint(shared: &Shared) -> MutexGuard<'_, Endpoint> {
    shared.endpoint().expect("only a member has a node task")
}

impl Future for NodeTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.shared.clone().close_on_panic(|| self.poll_turns(cx))
    }
}

#[cfg(test)]
mod tests;
