//! The part of a [`LinkTask`] that handles the state machine's events, and wakes the callers.

use std::mem::take;
use std::task::{Context, Waker};

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::drain::Phase;
use chinwag_core::endpoint::Report;
use chinwag_core::rpc::{Event, PeerHello};
use chinwag_core::time::Now;

use super::gathering::Gathering;
use super::{FlushTurn, Io, LinkTask};
use crate::base::limits::{WAKE_GROUP_MIN, WAKE_GROUPS};

/// The capacity, in items, that the event and waker buffers keep between batches. One read brings
/// about this many.
const BATCH_KEPT_MAX: usize = 4_096;

impl LinkTask {
    /// Passes the `received` bytes to the state machine and takes its events, under one lock. Then,
    /// with no lock held, wakes callers and dispatches the peer's calls. Returns whether there were
    /// any bytes, events or wakers.
    pub(super) fn handle(&mut self, now: Now, received: usize) -> bool {
        if !take(&mut self.may_have_events) && received == 0 {
            return false;
        }

        let mut state = self.link.state.lock();
        if received > 0 {
            state.machine.handle_received(now, &mut self.receiver, received);
            state.silence.handle_received();
            self.link.set_silent(false);
            state.has_partial_message = self.receiver.has_partial_message();
        }

        let has_events = state.take_events(now, &mut self.events, &mut self.wakers);
        // A leave must not end between taking a request and starting its handler.
        let is_dispatching = has_events && self.node.life.leave.has_reached(Phase::Announced);
        state.is_dispatching = is_dispatching;
        let is_used = has_events || !self.wakers.is_empty();
        if is_used {
            state.used_at = now.mono;
        }

        self.link.gates.update_both(&state.machine);
        // The calls of a failed dial move later, in `finish`, when the backoff is known.
        let is_moving = state.machine.has_unsent() && state.machine.was_established();
        let has_channel_news = state.poll_channel_news(now, self.link.is_usable());
        let refused: Vec<_> = std::iter::from_fn(|| state.machine.take_refused()).collect();
        drop(state);

        // The remaining steps need the lock released, because they run wakers and handlers.
        self.link.gates.admit(&self.link.task_waker);
        self.wake_group();
        let mut events = take(&mut self.events);
        // Borrow the events: they are large, and few of their fields are needed here.
        for event in &mut events {
            self.handle_event(now, event);
        }

        if is_moving {
            self.move_unsent(now);
            self.fail_unsent(now);
        }
        if has_channel_news {
            self.link.channel_tasks.wake_all();
        }
        if !self.link.is_usable() {
            self.trust.iter().for_each(|trust| trust.hear_go_away(now, &self.link));
            self.link.listeners.wake_all();
        }

        let handlers = self.inbound.handle(now, &mut events);
        if handlers > 1 {
            self.woken += handlers;
            self.may_gather = true;
        }
        for calls in refused {
            self.inbound.count_refused(calls);
        }
        if is_dispatching {
            self.link.state.lock().is_dispatching = false;
            self.node.life.leave.notice_work();
        }

        // Keep the buffers for the next batch, but not the capacity that a burst has left.
        events.clear();
        events.shrink_to(BATCH_KEPT_MAX);
        self.wakers.shrink_to(BATCH_KEPT_MAX);
        self.events = events;
        is_used || received > 0
    }

    fn handle_event(&mut self, now: Now, event: &mut Event) {
        match event {
            Event::Connected(hello) => self.connected(now, hello.clone()),
            Event::Gossip(frame) => {
                // A guest is not a member, so its gossip is ignored (docs/protocol.md §5.15.2).
                if let Some(peer) = self.link.peer().filter(|peer| !peer.is_guest)
                    && !self.node.inbox.report(Report::Gossip(peer.into(), take(frame)))
                {
                    self.links.counters.gossip_shed.add(1);
                }
            }
            // The state machine sends its own `GoAway` in reply.
            Event::GoAway => self.link.retire(),
            Event::Closed(reason) => self.ended = Some(reason.clone()),
            // `State::take_events` or `self.inbound` handles the other events.
            _ => {}
        }
    }

    /// Handles the peer's hello. Disconnects if the peer's certificate or the connection table
    /// shows that it is the wrong node.
    fn connected(&mut self, now: Now, mut hello: PeerHello) {
        // A guest does not listen, so its hello has no address.
        if hello.is_guest
            && let Some(remote) = self.remote
        {
            hello.addr = remote;
        }
        tracing::debug!(
            target: "chinwag::link",
            link = self.link.key, peer = %hello.id, epoch = %hello.epoch, addr = %hello.addr,
            "connected"
        );

        // The id in the hello must be one that the certificate allows (docs/protocol.md §5.14.3).
        if matches!(&self.io, Io::Open(stream) if !stream.may_be(hello.id)) {
            let why =
                format!("its certificate is not that of node {}, which it says it is", hello.id);
            self.note_failure(&why);
            return self.reject_peer(now);
        }

        if self.link.peer.set(hello.clone()).is_err() {
            return;
        }
        if !self.links.connected(&self.link, &hello, now) {
            self.reject_peer(now);
        }
        if self.node.is_guest {
            // A guest's task waits to learn which node has answered at the address.
            self.node.inbox.task_waker.wake();
        }
    }

    /// Wakes the callers whose answers have arrived: all of them, or only a first group if the
    /// batch is large and no other link has had a batch since this link's last one.
    ///
    /// Callers that are woken together call again in one write. The two nodes would then work in
    /// alternation, and wake idle threads each time. With groups, the peer handles the first calls
    /// while the next callers are woken. If other links are active, they fill those gaps, so this
    /// link may gather larger writes instead.
    fn wake_group(&mut self) {
        let mut group = self.wakers.len();
        if group > 1 {
            let batch = self.links.count_batch();
            let own_last_batch = std::mem::replace(&mut self.batch, batch);
            let is_only_busy_link = own_last_batch.wrapping_add(1) == batch;
            if is_only_busy_link {
                group = group.div_ceil(WAKE_GROUPS).max(WAKE_GROUP_MIN).min(group);
            }
            self.may_gather = !is_only_busy_link;
        }

        self.woken += group;
        self.wakers.drain(..group).for_each(Waker::wake);
    }

    /// Schedules this task again if it has woken several callers or handlers, or has more to wake.
    /// It then runs after them, and writes their messages together. Otherwise the first one would
    /// wake it to write a single message, because runtimes poll the most recently woken task next.
    pub(super) fn come_round(&mut self, cx: &Context<'_>, now: Now) {
        let is_due = take(&mut self.woken) > 1 && self.turn == FlushTurn::Idle;
        if is_due || !self.wakers.is_empty() {
            // Output that is already waiting must not begin its wait again.
            if self.turn == FlushTurn::Idle {
                self.gathering = Gathering::new(now.mono, 0);
            }
            self.turn = FlushTurn::Asked;
            self.link.task_waker.mute();
            cx.waker().wake_by_ref();
        }
    }
}
