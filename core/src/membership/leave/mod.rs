//! Leaving the cluster gracefully (`docs/protocol.md` §4.11).
//!
//! The node sends Leave messages, to more members in each round, until enough staying members have
//! acknowledged. Those gossip the news to the rest. A member that leaves later forwards the recent
//! departures with its own.
//!
//! During this *farewell* the node answers pings, so that it is not suspected. Afterwards it
//! answers only the Leave messages of others.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::admission::addresses::Addresses;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Outbox, Plane};
use crate::membership::shared::speaker::Speaker;
use crate::membership::sync::AntiEntropy;
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::membership::{
    BROADCAST_LEN_MAX, BROADCASTS_MAX, Certified, Config, Event, STREAM_LEN_MAX, State,
};
use crate::time::Instant;
use crate::wire::Reader;
use crate::wire::datagram::{self, Message, NACK_LEN, Next, Run};

/// The reason why a member was not evicted. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EvictError {
    /// No other member with this id is known, alive or dead.
    #[error("no other member with the id {0} is known")]
    UnknownMember(NodeId),
    /// The node has left the cluster, or has ended.
    #[error("this node has left the cluster or has ended")]
    HasLeft,
}

/// The state of a running leave: the rounds of Leave messages sent, and the acks received.
#[derive(Debug, Default)]
struct Farewell {
    seq: u32,
    /// The number of acks that completes the leave. Fewer are needed if fewer members remain.
    needed_max: usize,
    /// The members that have acknowledged the leave, and are not known to be leaving too.
    acked: SmallVec<NodeId, 4>,
    /// The members that were also sent the Leave over a connection, and whose hosts have not
    /// refused it.
    dialled: BTreeSet<NodeId>,
    /// The members whose hosts refused a connection. Their processes have ended, so they are not
    /// awaited.
    refused: BTreeSet<NodeId>,
    /// The table slot after which the search resumes for the next member to send the Leave to over
    /// a connection.
    cursor: Slot,
    /// The nodes whose acks of the leave are required in any case, each with the sequence number of
    /// its Leave. They are seeds that may still admit this node, or members that take over its
    /// unsent broadcasts.
    awaited: Vec<(u32, Destination)>,
    /// The number of rounds of Leave messages sent so far.
    rounds: u32,
    next_at: Instant,
    ends: Instant,
}

fn send_leave(to: Destination, plane: Plane, seq: u32, out: &mut Outbox) {
    let body = Body::Leave { seq };
    out.send(Intent { to, plane, body, peer: None, has_own_claim: true, carries_rumors: true });
}

/// The maximum number of members that one round of Leave messages goes to. The rounds within
/// `leave_timeout` then find the few staying members among 1,000 that leave.
const ROUND_MAX: usize = 64;

/// The number of records of left members that fit into one datagram, after a Leave and the longest
/// local record.
const DEPARTURES_PER_DATAGRAM: usize = 16;

/// Returns the members that left within the last `leave_timeout`, latest first. Their records are
/// attached to each Leave and its ack, because no other node may know of them (`docs/protocol.md`
/// §4.11.6).
pub(crate) fn departures<'a>(
    table: &'a Table,
    now: Instant,
    config: &Config,
) -> impl Iterator<Item = Slot> + use<'a> {
    let age_max = config.leave_timeout;
    let recent = table.tombstones().rev().take_while(move |(since, _)| since.age(now) <= age_max);
    recent.map(|(_, slot)| slot).filter(|&slot| table.get(slot).state == State::Left)
}

/// Returns the transport for a round of Leave messages. It is a connection if the recent departures
/// do not fit into a datagram (§4.11.6), or if certificates are in use (§4.9.12).
fn plane_of_round(cx: &Context<'_>) -> Plane {
    let first_excess = departures(cx.table, cx.now, cx.config).nth(DEPARTURES_PER_DATAGRAM);
    if first_excess.is_some() { Plane::Stream } else { cx.out.certified.plane() }
}

/// The number of members that take over a leaving node's unsent broadcasts. One alone may be gone
/// or leaving too.
const HEIRS: usize = 2;

/// The number of broadcasts per payload when a leaving node hands them over. The factor 2 leaves
/// space for their headers.
const BROADCASTS_PER_PAYLOAD: usize = STREAM_LEN_MAX / (2 * BROADCAST_LEN_MAX);

/// Sends the node's unsent broadcasts over connections to up to `HEIRS` random members, which relay
/// them. Returns those members (`docs/protocol.md` §4.11.4).
fn hand_over(cx: &mut Context<'_>) -> Vec<Destination> {
    let unsent: Vec<_> = cx.claims.unsent_broadcasts().take(BROADCASTS_MAX).cloned().collect();
    if unsent.is_empty() {
        return Vec::new();
    }
    let heirs = cx.table.draw_live(cx.rng, HEIRS, LOCAL);
    let heirs: Vec<_> = heirs.into_iter().map(|slot| cx.table.destination(slot)).collect();
    for &to in &heirs {
        for batch in unsent.chunks(BROADCASTS_PER_PAYLOAD) {
            cx.out.answer(to, Plane::Stream, Body::Broadcasts(batch.to_vec()));
        }
    }
    heirs
}

fn is_live(table: &Table, id: NodeId) -> bool {
    table.find(id).is_some_and(|slot| table.get(slot).state.is_live())
}

impl Farewell {
    /// Returns whether the member `id` has acknowledged the leave or refused a connection, so it
    /// needs no further Leave.
    fn is_settled(&self, id: NodeId) -> bool {
        self.acked.contains(&id) || self.refused.contains(&id)
    }

    /// Returns whether any node in `awaited` may still acknowledge: it is not known to have left or
    /// died.
    fn awaits_anybody(&self, table: &Table) -> bool {
        self.awaited.iter().any(|(_, awaited)| {
            let slot = awaited.id.and_then(|id| table.find(id));
            slot.is_none_or(|slot| table.get(slot).state.is_live())
        })
    }

    /// Returns the total number of acks that complete the leave: `needed_max`, or fewer if not
    /// enough live members remain to answer.
    fn needed(&self, table: &Table) -> usize {
        let settled =
            self.acked.iter().chain(&self.refused).filter(|&&id| is_live(table, id)).count();
        let unsettled = table.live_count().saturating_sub(settled);
        self.needed_max.min(self.acked.len() + unsettled)
    }

    /// Sends the Leave over a connection to the next live member that has neither answered nor been
    /// dialled (`docs/protocol.md` §4.11.1). A refused connection shows that the member has ended,
    /// and need not be awaited.
    fn dial(&mut self, cx: &mut Context<'_>) {
        let table = cx.table;
        let end = cx.table.slots_end();
        for _ in LOCAL..end {
            self.cursor = if self.cursor + 1 < end { self.cursor + 1 } else { LOCAL };
            let slot = self.cursor;
            let live = table.try_get(slot).filter(|record| slot != LOCAL && record.state.is_live());
            let Some(id) = live.map(|record| record.id) else { continue };
            if !self.is_settled(id) && self.dialled.insert(id) {
                return send_leave(table.destination(slot), Plane::Stream, self.seq, cx.out);
            }
        }
    }
}

/// The local node's departure from the cluster: the running leave, if any, and whether the node was
/// evicted.
#[derive(Debug, Default)]
pub(crate) struct Leave {
    /// Whether the local node was evicted.
    pub(crate) is_evicted: bool,
    running: Option<Farewell>,
}

impl Leave {
    pub(crate) fn due(&self) -> Option<Instant> {
        self.running.as_ref().map(|farewell| farewell.next_at.min(farewell.ends))
    }

    /// Returns whether the node is still announcing its leave and waiting for acks.
    #[inline]
    pub(crate) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Records that the node was evicted, and cancels any running leave.
    pub(crate) fn evicted(&mut self) {
        self.running = None;
        self.is_evicted = true;
    }

    /// Starts the leave, and sends the first Leave messages.
    ///
    /// A node without members sends them to the seeds that it has asked for the table, which may
    /// have admitted it (`docs/protocol.md` §4.11.3). A node that is cut off sends one round, and
    /// completes at once (§4.11.7).
    pub(crate) fn begin(&mut self, cx: &mut Context<'_>, sync: &mut AntiEntropy, is_cut_off: bool) {
        let config = cx.config;
        let is_joined = cx.table.live_count() > 0;
        let seq = cx.out.next_seq();

        // The leave must wait for the members that take over unsent broadcasts (§4.11.4), or for
        // the seeds that were asked. Each gets its own sequence number, which identifies its ack.
        let recipients = if is_joined { hand_over(cx) } else { sync.abandon().collect() };
        let send_numbered = |to: Destination| {
            let seq = cx.out.next_seq();
            send_leave(to, Plane::Stream, seq, cx.out);
            (seq, to)
        };
        let awaited = recipients.into_iter().map(send_numbered).collect();

        // Wait for a seed only as long as a probe would. The table request and the Leave share one
        // connection, so the seed gets both or neither.
        let wait = if is_joined { config.leave_timeout } else { config.probe_interval };
        self.running = Some(Farewell {
            seq,
            needed_max: if is_joined { config.leave_acks } else { 0 },
            awaited,
            next_at: cx.now,
            ends: cx.now + wait.min(config.leave_timeout),
            ..Farewell::default()
        });

        // A node with no member and no seed to wait for completes its leave here.
        self.review(cx);
        if is_joined {
            self.pass(cx);
        }
        if is_cut_off {
            self.end(cx);
        }
    }

    /// Sends the next round of Leave messages, or completes the leave if its deadline has passed.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) {
        let Some(farewell) = &mut self.running else { return };
        if farewell.ends <= cx.now {
            return self.end(cx);
        }

        let round = farewell.rounds;
        farewell.rounds += 1;
        farewell.next_at = cx.now + cx.config.gossip_interval;
        // A node that had not joined only waits for the seeds that it has already notified.
        if farewell.needed_max == 0 {
            return;
        }

        let acks_missing = farewell.needed_max.saturating_sub(farewell.acked.len());
        let plane = plane_of_round(cx);
        // Each round goes to twice as many members, because most may be leaving too. Members that
        // have acknowledged are asked again, and report the departures that they have learnt since.
        let count = ((acks_missing + cx.config.gossip_fanout) << round.min(6)).min(ROUND_MAX);
        for slot in cx.table.draw_live(cx.rng, count, LOCAL) {
            if !farewell.refused.contains(&cx.table.get(slot).id) {
                send_leave(cx.table.destination(slot), plane, farewell.seq, cx.out);
            }
        }

        // §4.11.1: later rounds also dial members, to find those whose processes have ended.
        if round > 0 {
            (0..acks_missing).for_each(|_| farewell.dial(cx));
        }
    }

    /// Stops waiting for an ack from `addr`, whose host refused a connection, and dials another
    /// member instead. Completes the leave if nothing else is awaited.
    pub(crate) fn refused(&mut self, cx: &mut Context<'_>, addr: SocketAddr) {
        let Some(farewell) = &mut self.running else { return };
        farewell.awaited.retain(|(_, awaited)| awaited.addr != addr);

        let table = cx.table;
        let is_there = |&id: &NodeId| table.find(id).is_some_and(|slot| table.addr(slot) == addr);
        if let Some(id) = farewell.dialled.iter().copied().find(is_there) {
            farewell.dialled.remove(&id);
            farewell.refused.insert(id);
            farewell.dial(cx);
        }
        self.review(cx);
    }

    /// Records an ack if it answers this node's Leave, and returns whether it does. Call
    /// [`review`](Self::review) only after the whole payload, which may show that the sender is
    /// leaving too.
    pub(crate) fn acked(&mut self, cx: &Context<'_>, from: NodeId, seq: u32, subject: Run) -> bool {
        let Some(farewell) = &mut self.running else { return false };
        let awaited = farewell.awaited.iter().position(|&(number, _)| number == seq);
        if subject != cx.table.run(LOCAL) || (farewell.seq != seq && awaited.is_none()) {
            return false;
        }
        if let Some(at) = awaited {
            farewell.awaited.swap_remove(at);
        } else if !farewell.acked.contains(&from) && farewell.acked.len() < farewell.needed_max {
            farewell.acked.push(from);
        }
        true
    }

    /// Completes the leave if enough staying members have acknowledged it, and so have all nodes
    /// that must (seeds being joined, or members that take over its broadcasts).
    #[inline(always)]
    pub(crate) fn review(&mut self, cx: &mut Context<'_>) {
        let Some(farewell) = &mut self.running else { return };
        // Discard the acks of leaving members, which may end before they gossip the news (§4.11.2).
        farewell.acked.retain(|id| is_live(cx.table, *id));
        if !farewell.awaits_anybody(cx.table) && farewell.acked.len() >= farewell.needed(cx.table) {
            self.end(cx);
        }
    }

    fn end(&mut self, cx: &mut Context<'_>) {
        if let Some(farewell) = self.running.take() {
            let count = |len: usize| u32::try_from(len).expect("validated to be at most 16");
            cx.out.emit(Event::LeaveCompleted {
                acked: count(farewell.acked.len()),
                needed: count(farewell.needed(cx.table)),
            });
        }
    }
}

/// Acknowledges the Leave `seq` of `speaker`, or counts it as misdirected if the sender is not
/// trusted. The claim that the sender has left is a separate message in the same payload.
pub(crate) fn acknowledge(
    cx: &mut Context<'_>,
    addresses: &mut Addresses,
    speaker: &Speaker,
    seq: u32,
) {
    // A non-member cannot leave. But a sender over a connection may be a member not yet known here.
    let is_member = speaker.plane == Plane::Stream || cx.table.find_run(speaker.run).is_some();
    // §4.9.12: with certificates, a departure in a datagram is refused and resent over a
    // connection.
    let is_accepted = speaker.plane == Plane::Stream || cx.out.certified != Certified::All;
    if !is_member || !is_accepted || !addresses.take_answer(speaker, NACK_LEN) {
        cx.out.stats.misdirected += 1;
        return;
    }

    // Only a verified sender also gets the recent departures, because a reply to any other must not
    // be longer than its payload (§4.6).
    let subject = speaker.run;
    let body = if speaker.is_proven {
        Body::LeaveAck { seq, subject }
    } else {
        Body::AckFor { seq, subject }
    };
    cx.out.send(Intent {
        to: speaker.reply,
        plane: speaker.plane,
        body,
        peer: None,
        // If this node is leaving too, attach its record to say so. Otherwise the two nodes could
        // wait for each other (`docs/protocol.md` §4.11.2).
        has_own_claim: cx.table.has_left() && speaker.is_proven,
        carries_rumors: false,
    });
}

/// Handles a payload after this node's leave is complete: acknowledges its first Leave message, and
/// ignores the rest. Other leaving nodes may be waiting for that ack.
pub(crate) fn answer_farewells(
    cx: &mut Context<'_>,
    addresses: &mut Addresses,
    speaker: &Speaker,
    reader: &mut Reader<'_>,
) {
    loop {
        match datagram::next(reader) {
            Next::Message(Message::Leave { seq }) => {
                return acknowledge(cx, addresses, speaker, seq);
            }
            Next::Message(_) | Next::UnknownKind => {}
            Next::Malformed | Next::End => {
                cx.out.stats.misdirected += 1;
                return;
            }
        }
    }
}
