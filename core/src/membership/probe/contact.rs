//! Detects that the local node is cut off: no member answers it any more (`docs/protocol.md`
//! §4.17).
//!
//! ```text
//! in contact ──no answer for long──> pinging ──no answer──> cut off
//!      ^                                │                      │
//!      └─────────── an ack or a nack of any member ────────────┘
//! ```
//!
//! The view does not show this: an empty one may be right, and in a large cluster a node that is
//! cut off keeps its members for minutes. This timer accuses no member. Only acks and nacks count,
//! because a node that hears others may still not be heard.

use alloc::collections::BTreeSet;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::NodeId;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Plane};
use crate::membership::shared::pings::{Ping, Purpose};
use crate::membership::shared::speaker::Speaker;
use crate::membership::table::{LOCAL, Table};
use crate::membership::{Cause, Config, Event, Member, State};
use crate::time::Instant;
use crate::wire::datagram::Run;

/// The number of ping rounds before the node reports that it is cut off. At 50 % loss each way, all
/// 20 pings in a cluster of five or more go unanswered once in 300 times.
const ROUNDS: u32 = 4;
/// The number of random members pinged per round, in addition to the member that answered last.
const FANOUT: usize = 4;

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    /// The node has no member to ping, so it cannot count as cut off: it has not joined, or the
    /// others are known to have ended.
    #[default]
    Alone,
    /// The node counts as connected. Unless an ack or nack arrives by `due`, it sends another round
    /// of pings, or is cut off if no rounds are left.
    InContact { due: Instant, rounds_left: u32 },
    /// The node is cut off. From `ping_at` on, it pings the next live member that it hears.
    CutOff { ping_at: Instant },
}

/// Detects that the node is cut off: times the last ack or nack from any member, and sends pings
/// when one is overdue.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    stage: Stage,
    /// The member that answered last. It is pinged in every round, because in a small part of a
    /// split cluster random pings miss it.
    last: Option<NodeId>,
    /// The sequence number shared by all pings of the latest test of whether the node is cut off.
    seq: Option<u32>,
    /// Whether a suspect's host has refused a connection since the last ack or nack, which shows
    /// that the network works.
    is_refused: bool,
    /// The members that have died by silence since the last ack or nack, and were not evicted. They
    /// may still run, beyond a fault of this node's link.
    silent: BTreeSet<NodeId>,
    /// Whether `CutOff` was emitted, and no `Reconnected` since.
    is_reported: bool,
}

/// Returns how long the node waits after the last ack or nack before it tests if it is cut off.
///
/// The node then reports being cut off about when the others declare it dead, and within twice
/// `pause_forgiven`. The wait exceeds two probe intervals, the longest gap between probes, so a
/// node whose probes are answered sends no extra pings.
fn quiet(config: &Config) -> Duration {
    let Config { pause_forgiven: pause, probe_interval: interval, .. } = *config;
    let timeout = config.probe_timeout_max;
    let wanted = pause - timeout + interval.min(pause.saturating_sub(2 * timeout));
    wanted.max(2 * interval + timeout)
}

fn has_fallen_silent(member: &Member) -> bool {
    member.death.as_ref().is_some_and(|death| death.cause == Cause::Silence)
}

fn ping(cx: &mut Context<'_>, seq: u32, target: Run, to: Destination, plane: Plane) {
    let sent = cx.now;
    let ends = cx.now + quiet(cx.config);
    cx.pings.insert(Ping { seq, target, purpose: Purpose::Contact, sent, ends });
    cx.out.answer(to, plane, Body::Ping { seq, target });
}

impl Contact {
    #[inline]
    pub(crate) const fn due(&self) -> Option<Instant> {
        match self.stage {
            Stage::InContact { due, .. } => Some(due),
            Stage::Alone | Stage::CutOff { .. } => None,
        }
    }

    pub(crate) const fn is_cut_off(&self) -> bool {
        matches!(self.stage, Stage::CutOff { .. })
    }

    pub(crate) const fn is_alone(&self) -> bool {
        matches!(self.stage, Stage::Alone)
    }

    fn restart(&mut self, cx: &Context<'_>) {
        self.silent.clear();
        self.stage = match cx.table.live_count() {
            0 => Stage::Alone,
            _ => Stage::InContact { due: cx.now + quiet(cx.config), rounds_left: ROUNDS },
        };
    }

    /// Starts the timer that detects being cut off when the first member joins, and stops it when
    /// the last one leaves or is known to have ended. If the last member only fell silent, the
    /// timer keeps running, because the fault may be local.
    pub(crate) fn review(&mut self, cx: &Context<'_>, event: &Event) {
        match event {
            Event::Died(member) if has_fallen_silent(member) => _ = self.silent.insert(member.id),
            Event::Joined(member) => self.forget(member.id),
            _ => {}
        }

        let is_new_start = match (event, cx.table.live_count()) {
            (Event::Left(_), 0) => true,
            (Event::Died(member), 0) => self.is_refused || !has_fallen_silent(member),
            (Event::Joined(_), 1) => !self.is_cut_off(),
            (Event::Joined(_), _) => matches!(self.stage, Stage::Alone),
            _ => false,
        };
        if is_new_start {
            self.restart(cx);
        }
    }

    /// Records the operator's word that the member `id` is gone. Once that is known of all members
    /// that have fallen silent, a node without live members is alone.
    pub(crate) fn evicted(&mut self, cx: &Context<'_>, id: NodeId) {
        self.forget(id);
        if self.silent.is_empty() && cx.table.live_count() == 0 {
            self.restart(cx);
        }
    }

    /// Stops counting the member `id` among those that have fallen silent.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.silent.remove(&id);
    }

    /// Records that a connection to `addr` was refused. Only a suspect's address counts: a refusal
    /// of a stale seed, or one from before the silence, says nothing about the silent members.
    pub(crate) fn refused(&mut self, table: &Table, addr: SocketAddr) {
        let mut suspects = table.iter().filter(|(_, record)| record.state == State::Suspect);
        self.is_refused = self.is_refused || suspects.any(|(slot, _)| table.addr(slot) == addr);
    }

    /// Restarts the timer that detects being cut off, after an ack or nack from `speaker`, if that
    /// is a member at a verified address. Emits `Reconnected` if the node was cut off.
    #[inline]
    pub(crate) fn answered(&mut self, cx: &mut Context<'_>, speaker: &Speaker) {
        if !speaker.is_proven || speaker.slot.is_none() || cx.table.has_left() {
            return;
        }
        if core::mem::take(&mut self.is_reported) {
            cx.out.emit(Event::Reconnected);
        }
        self.last = Some(speaker.run.id);
        self.is_refused = false;
        self.restart(cx);
    }

    /// Pings `speaker`, a live member that was just heard, if the node is cut off; at most once per
    /// `probe_timeout_max`. Probes are rare in that state, so this detects a reconnection sooner.
    #[inline(always)]
    pub(crate) fn heard(&mut self, cx: &mut Context<'_>, speaker: &Speaker) {
        if let (Stage::CutOff { ping_at }, Some(seq)) = (&mut self.stage, self.seq)
            && *ping_at <= cx.now
            && speaker.is_proven
            && cx.table.find_live(speaker.run).is_some()
            && !cx.table.has_left()
        {
            *ping_at = cx.now + cx.config.probe_timeout_max;
            ping(cx, seq, speaker.run, speaker.reply, speaker.plane);
        }
    }

    /// Sends the next round of pings, or emits `CutOff` if all rounds went unanswered.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) {
        let Stage::InContact { rounds_left, .. } = self.stage else { return };
        if rounds_left == 0 {
            self.stage = Stage::CutOff { ping_at: cx.now };
            self.is_reported = true;
            return cx.out.emit(Event::CutOff);
        }

        let due = cx.now + 2 * cx.config.probe_timeout_max / ROUNDS;
        self.stage = Stage::InContact { due, rounds_left: rounds_left - 1 };
        // The first round draws a new sequence number, which the later rounds share.
        if rounds_left == ROUNDS {
            self.seq = None;
        }

        let table = cx.table;
        let seq = *self.seq.get_or_insert_with(|| cx.out.next_seq());
        let mut targets = table.draw_live(cx.rng, FANOUT, LOCAL);
        if let Some(last) = self.last.and_then(|id| table.find(id))
            && table.get(last).state.is_live()
            && !targets.contains(&last)
        {
            targets.push(last);
        }

        // The second round uses connections, in case only datagrams are blocked.
        let plane = if rounds_left == ROUNDS - 1 { Plane::Stream } else { Plane::Datagram };
        for slot in targets {
            ping(cx, seq, table.run(slot), table.destination(slot), plane);
        }
    }

    /// Postpones the deadline by `by`, the time for which the local node was paused, and restarts
    /// the rounds.
    pub(crate) fn extend(&mut self, by: Duration) {
        if let Stage::InContact { due, .. } = self.stage {
            self.stage = Stage::InContact { due: due + by, rounds_left: ROUNDS };
        }
    }
}
