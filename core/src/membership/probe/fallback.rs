//! Finds out where datagrams are blocked, and when they work again (`docs/protocol.md` §4.19).
//!
//! ```text
//! a probed member lives, and ──> datagrams to it ──no ack──> a ping over ──ack──> it gets streams;
//! has not acked a datagram       and to others               a connection         so do all, if
//!                                                                                 nobody has acked
//! ```
//!
//! The last ping tells a blocked port from a partition that began during the test.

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

/// Rounds of datagrams in a test, which takes twice `probe_timeout_max`.
const ROUNDS: u32 = 4;
/// Datagrams of a round to the tested member, and as many to others. With half of all packets lost
/// each way, 24 pings are all unanswered once in 1,000 times.
const PINGS_PER_ROUND: usize = 3;
/// Pings of this module that wait for an ack at one time.
pub(crate) const PINGS_MAX: usize = 32;

/// The test of datagrams that is under way, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Fallback {
    test: Option<Test>,
    /// The member that answered a datagram last. Where few do, random pings miss it.
    last: Option<NodeId>,
}

#[derive(Debug)]
struct Test {
    subject: Run,
    due: Instant,
    /// The number of rounds that were sent.
    rounds: u32,
    /// The number of the ping over a connection, once that is sent.
    by_stream: Option<u32>,
    /// Whether another member has answered a datagram meanwhile.
    has_answer: bool,
}

/// Sends a ping that stays on `plane`, and returns its number.
fn ping(cx: &mut Context<'_>, slot: Slot, plane: Plane) -> u32 {
    let (seq, target) = (cx.out.next_seq(), cx.table.run(slot));
    let (sent, ends) = (cx.now, cx.now + cx.config.verdict_after());
    cx.pings.insert(Ping { seq, target, purpose: Purpose::Datagrams, sent, ends });
    cx.out.answer(cx.table.destination(slot), plane, Body::Ping { seq, target });
    seq
}

/// Sends one datagram beside a probe that goes over a connection. Its ack ends the fallback.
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

    /// `subject` lives, and has answered no datagram of its probe: a test begins, unless its result
    /// is known.
    pub(crate) fn doubt(&mut self, cx: &Context<'_>, subject: Run) {
        let streams = &cx.out.streams;
        let is_known =
            streams.is_configured() || streams.is_blocked || streams.tested.contains(&subject.id);
        if !is_known && self.test.is_none() && !cx.config.probes_as_published {
            let due = cx.now;
            self.test = Some(Test { subject, due, rounds: 0, by_stream: None, has_answer: false });
        }
    }

    /// Ends the test without a result, because this node was asleep.
    pub(crate) fn abandon(&mut self) {
        self.test = None;
    }

    /// Sends the next round, or the ping over a connection, or gives up waiting for its ack.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) {
        let Some(test) = &mut self.test else { return };
        let slot = cx.table.find_live(test.subject).filter(|_| test.by_stream.is_none());
        let Some(slot) = slot else { return self.abandon() };
        if test.rounds == ROUNDS {
            test.by_stream = Some(ping(cx, slot, Plane::Stream));
            test.due = cx.now + cx.config.verdict_after();
            return;
        }
        test.rounds += 1;
        test.due = cx.now + 2 * cx.config.probe_timeout_max / ROUNDS;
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

    /// `speaker` has sent an ack or a nack. Returns whether this node is no longer blocked.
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

    /// `speaker` has acked the ping `seq` of a test. Returns whether this node is blocked from now
    /// on.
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
