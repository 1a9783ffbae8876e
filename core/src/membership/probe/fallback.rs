//! Detects blocked datagrams, and when they work again (`docs/protocol.md` §4.19).
//!
//! ```text
//! a probed member lives, and ──> datagrams to it ──no ack──> a ping over ──ack──> it gets streams;
//! has not acked a datagram       and to others               a connection         so do all, if
//!                                                                                 nobody has acked
//! ```
//!
//! The final ping over a connection distinguishes a blocked port from a partition that began during
//! the test.

use crate::id::NodeId;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Plane};
use crate::membership::shared::pings::{Ping, Purpose};
use crate::membership::shared::speaker::Speaker;
use crate::membership::shared::streams::Streams;
use crate::membership::table::LOCAL;
use crate::membership::table::ring::Slot;
use crate::time::Instant;
use crate::wire::datagram::Run;

/// The number of rounds of pings in one test for blocked datagrams. Together they take twice
/// `probe_timeout_max`.
const ROUNDS: u32 = 4;
/// The number of pings per round to the member whose datagrams may be blocked. Other members get as
/// many. At 50 % loss each way, all 24 pings go unanswered once in 1,000 times.
const PINGS_PER_ROUND: usize = 3;
/// The maximum number of open pings that test for blocked datagrams.
pub(crate) const PINGS_MAX: usize = 32;

/// Detects blocked datagrams, so that the node can fall back to connections. Runs one test at a
/// time.
#[derive(Debug, Default)]
pub(crate) struct Fallback {
    test: Option<Test>,
    /// The member that last answered by datagram. It is pinged first, because random pings miss it
    /// if few members answer.
    last: Option<NodeId>,
}

#[derive(Debug)]
struct Test {
    subject: Run,
    due: Instant,
    /// The number of ping rounds sent so far.
    rounds: u32,
    /// The sequence number of the final ping over a connection, once that is sent. Its ack shows
    /// that only datagrams are blocked.
    by_stream: Option<u32>,
    /// Whether a member other than `subject` has answered by datagram during the test.
    has_answer: bool,
}

/// Sends the member in `slot` a test ping over `plane`, exempt from the fallback to connections.
/// Returns its sequence number.
fn ping(cx: &mut Context<'_>, slot: Slot, plane: Plane) -> u32 {
    let seq = cx.out.next_seq();
    let target = cx.table.run(slot);
    let sent = cx.now;
    let ends = cx.now + cx.config.verdict_after();
    cx.pings.insert(Ping { seq, target, purpose: Purpose::Datagrams, sent, ends });
    cx.out.answer(cx.table.destination(slot), plane, Body::Ping { seq, target });
    seq
}

/// Sends the probed member in `slot` one extra ping by datagram, if a test found datagrams to it
/// blocked. An ack ends the fallback to connections.
#[inline]
pub(super) fn retry_datagram(cx: &mut Context<'_>, slot: Slot) {
    let streams = &cx.out.streams;
    if streams.is_blocked || streams.tested.contains(&cx.table.get(slot).id) {
        ping(cx, slot, Plane::Datagram);
    }
}

impl Fallback {
    #[inline]
    pub(crate) fn due(&self) -> Option<Instant> {
        self.test.as_ref().map(|test| test.due)
    }

    /// Starts a test for blocked datagrams, because `subject` is alive but answered no datagram of
    /// its probe. Does nothing if a test is running or the result is already known.
    pub(crate) fn doubt(&mut self, cx: &Context<'_>, subject: Run) {
        let streams = &cx.out.streams;
        let is_known =
            streams.is_configured() || streams.is_blocked || streams.tested.contains(&subject.id);
        if !is_known && self.test.is_none() {
            let due = cx.now;
            self.test = Some(Test { subject, due, rounds: 0, by_stream: None, has_answer: false });
        }
    }

    /// Cancels the running test for blocked datagrams without a result, as after a pause of the
    /// local node.
    pub(crate) fn abandon(&mut self) {
        self.test = None;
    }

    /// Advances the test for blocked datagrams: sends the next round of them, then one ping over a
    /// connection, and ends the test if that ping times out.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) {
        let Some(test) = &mut self.test else { return };
        if test.by_stream.is_some() {
            // The ping over a connection has timed out too, so this may be a partition.
            return self.abandon();
        }
        let Some(slot) = cx.table.find_live(test.subject) else { return self.abandon() };

        if test.rounds == ROUNDS {
            // No datagram was answered. An ack over a connection would show that they are blocked.
            test.by_stream = Some(ping(cx, slot, Plane::Stream));
            test.due = cx.now + cx.config.verdict_after();
            return;
        }

        test.rounds += 1;
        test.due = cx.now + 2 * cx.config.probe_timeout_max / ROUNDS;

        // Other members are pinged until one answers. That shows whether datagrams are blocked only
        // for the subject, or for all members.
        let last = self.last.and_then(|id| cx.table.find(id));
        let mut last = last.filter(|&last| last != LOCAL && cx.table.get(last).state.is_live());
        for _ in 0..PINGS_PER_ROUND {
            ping(cx, slot, Plane::Datagram);
            if !test.has_answer
                && let Some(other) = last.take().or_else(|| cx.table.random_live(cx.rng))
            {
                ping(cx, other, Plane::Datagram);
            }
        }
    }

    /// Handles an ack or nack from `speaker`. If it came by datagram, ends any test of that member
    /// and the fallback to connections for it. Returns whether this ends a block of all the node's
    /// datagrams.
    #[inline]
    pub(crate) fn answered(&mut self, streams: &mut Streams, speaker: &Speaker) -> bool {
        if speaker.plane != Plane::Datagram || speaker.slot.is_none() {
            return false;
        }
        self.last = Some(speaker.run.id);
        self.test.take_if(|test| {
            test.has_answer = true;
            test.subject == speaker.run
        });
        streams.tested.remove(&speaker.run.id);
        core::mem::take(&mut streams.is_blocked)
    }

    /// Finishes the test if `seq` is its final ping over a connection. Datagrams then count as
    /// blocked for `speaker`, or for all members if none answered a datagram. Returns `true` in the
    /// latter case.
    pub(crate) fn acked(&mut self, streams: &mut Streams, speaker: &Speaker, seq: u32) -> bool {
        let Some(test) = self.test.take_if(|test| test.by_stream == Some(seq)) else {
            return false;
        };
        if test.has_answer {
            streams.tested.insert(speaker.run.id);
        }
        streams.is_blocked = !test.has_answer;
        streams.is_blocked
    }
}
