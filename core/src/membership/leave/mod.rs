//! Going in good order (`docs/protocol.md` §4.11).
//!
//! The node says that it has left, to more members in each round, until enough members that stay
//! have acknowledged: each of them notifies the rest. A member that leaves later passes the recent
//! departures on with its own. The node answers pings meanwhile, so nobody suspects it, and
//! afterwards only the farewells of others.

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

/// Why a member was not evicted; nothing has changed.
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

/// The farewell that is under way.
#[derive(Debug, Default)]
struct Farewell {
    seq: u32,
    /// Acknowledgements that are enough, however many members are there.
    needed_max: usize,
    /// Members that have acknowledged, and are not known to leave themselves.
    acked: SmallVec<[NodeId; 4]>,
    /// Members to which the farewell has gone over a connection, too, and that have not answered.
    dialled: BTreeSet<NodeId>,
    /// Members whose hosts refuse connections: their processes have ended.
    refused: BTreeSet<NodeId>,
    /// Where the search for the next member to dial goes on.
    cursor: Slot,
    /// Nodes whose acks are awaited in any case, each with the number of the farewell to it: seeds
    /// that may let the node in yet, or members that take over its broadcasts.
    awaited: Vec<(u32, Destination)>,
    /// The number of rounds that were sent.
    rounds: u32,
    next_at: Instant,
    ends: Instant,
}

fn send_leave(to: Destination, plane: Plane, seq: u32, out: &mut Outbox) {
    let body = Body::Leave { seq };
    out.send(Intent { to, plane, body, peer: None, has_own_claim: true, carries_rumors: true });
}

/// Members that one round goes to at most. The rounds within `leave_timeout` then find the few that
/// stay among 1,000 that leave.
const ROUND_MAX: usize = 64;

/// Departures that fit one datagram beside a Leave and the longest own record.
const DEPARTURES_PER_DATAGRAM: usize = 16;

/// Returns the members that have left a moment ago, the latest first. Their departures go along
/// with a Leave and its ack, because this node may be the only one that knows of them
/// (`docs/protocol.md` §4.11.6).
pub(crate) fn departures<'a>(
    table: &'a Table,
    now: Instant,
    config: &Config,
) -> impl Iterator<Item = Slot> + use<'a> {
    let age_max = config.leave_timeout;
    let recent = table.tombstones().rev().take_while(move |(since, _)| since.age(now) <= age_max);
    recent.map(|(_, slot)| slot).filter(|&slot| table.get(slot).state == State::Left)
}

/// Members that take over the broadcasts of a leaving node: one of them may be gone or leave, too.
const HEIRS: usize = 2;

/// Broadcasts in one payload of a hand-over. The factor leaves room for their headers.
const BROADCASTS_PER_PAYLOAD: usize = STREAM_LEN_MAX / (2 * BROADCAST_LEN_MAX);

/// Sends the broadcasts that have not been sent yet over connections, and returns to whom
/// (`docs/protocol.md` §4.11.4).
fn hand_over(cx: &mut Context<'_>) -> Vec<Destination> {
    let unsent: Vec<_> = cx.claims.unsent_broadcasts().take(BROADCASTS_MAX).cloned().collect();
    if unsent.is_empty() {
        return Vec::new();
    }
    let heirs = cx.table.draw_live(cx.rng, HEIRS, LOCAL);
    let heirs: Vec<_> = heirs.into_iter().map(|slot| cx.table.destination(slot)).collect();
    for &to in &heirs {
        for some in unsent.chunks(BROADCASTS_PER_PAYLOAD) {
            cx.out.answer(to, Plane::Stream, Body::Broadcasts(some.to_vec()));
        }
    }
    heirs
}

fn is_live(table: &Table, id: NodeId) -> bool {
    table.find(id).is_some_and(|slot| table.get(slot).state.is_live())
}

impl Farewell {
    /// Whether the member needs no further farewell.
    fn is_settled(&self, id: NodeId) -> bool {
        self.acked.contains(&id) || self.refused.contains(&id)
    }

    /// Whether an awaited node may still answer. One that has left or died meanwhile will not.
    fn awaits_anybody(&self, table: &Table) -> bool {
        self.awaited.iter().any(|(_, awaited)| {
            let slot = awaited.id.and_then(|id| table.find(id));
            slot.is_none_or(|slot| table.get(slot).state.is_live())
        })
    }

    /// Acknowledgements that are wanted: of as many as are still there, and no more than are
    /// enough.
    fn needed(&self, table: &Table) -> usize {
        let settled =
            self.acked.iter().chain(&self.refused).filter(|&&id| is_live(table, id)).count();
        let unsettled = table.live_count().saturating_sub(settled);
        self.needed_max.min(self.acked.len() + unsettled)
    }

    /// Notifies the next member over a connection (`docs/protocol.md` §4.11.1). A host that refuses
    /// it says that its process has ended, and that nobody is there to be waited for.
    fn dial(&mut self, cx: &mut Context<'_>) {
        let (table, end) = (cx.table, cx.table.slots_end());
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

/// How a node leaves: the farewell, while one is under way.
#[derive(Debug, Default)]
pub(crate) struct Leave {
    /// Whether the run has ended because it was evicted.
    pub(crate) is_evicted: bool,
    running: Option<Farewell>,
}

impl Leave {
    pub(crate) fn due(&self) -> Option<Instant> {
        self.running.as_ref().map(|farewell| farewell.next_at.min(farewell.ends))
    }

    /// Whether a farewell is under way.
    #[inline]
    pub(crate) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The run was evicted, so it says no farewell.
    pub(crate) fn evicted(&mut self) {
        self.running = None;
        self.is_evicted = true;
    }

    /// Begins the farewell. A node that has no members yet says goodbye to the seeds that it has
    /// asked for the table: they may have let it in (`docs/protocol.md` §4.11.3).
    /// One that is cut off sends a single round and waits for nobody (§4.11.7).
    pub(crate) fn begin(&mut self, cx: &mut Context<'_>, sync: &mut AntiEntropy, is_cut_off: bool) {
        let (config, is_joined) = (cx.config, cx.table.live_count() > 0);
        let seq = cx.out.next_seq();
        let awaited = if is_joined { hand_over(cx) } else { sync.abandon().collect() };
        let part = |to: Destination| {
            let seq = cx.out.next_seq();
            send_leave(to, Plane::Stream, seq, cx.out);
            (seq, to)
        };
        let awaited = awaited.into_iter().map(part).collect();
        // Whoever takes as long to answer as one to be suspected is not waited for: what was asked
        // of it and the farewell go over one connection, so it gets both or neither.
        let wait = if is_joined { config.leave_timeout } else { config.probe_interval };
        self.running = Some(Farewell {
            seq,
            needed_max: if is_joined { config.leave_acks } else { 0 },
            awaited,
            next_at: cx.now,
            ends: cx.now + wait.min(config.leave_timeout),
            ..Farewell::default()
        });
        self.review(cx);
        if is_joined {
            self.pass(cx);
        }
        if is_cut_off {
            self.end(cx);
        }
    }

    /// Notifies some more members, or ends the farewell.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) {
        let Some(farewell) = &mut self.running else { return };
        if farewell.ends <= cx.now {
            return self.end(cx);
        }
        let round = farewell.rounds;
        farewell.rounds += 1;
        farewell.next_at = cx.now + cx.config.gossip_interval;
        if farewell.needed_max == 0 {
            return;
        }
        let wanted = farewell.needed_max.saturating_sub(farewell.acked.len());
        let departed = departures(cx.table, cx.now, cx.config).nth(DEPARTURES_PER_DATAGRAM);
        let plane = if departed.is_some() { Plane::Stream } else { cx.out.certified.plane() };
        // Each round is twice as wide as the last, because most members may be leaving, too. Those
        // that have acknowledged are asked again, and name the departures that they know by now.
        let count = ((wanted + cx.config.gossip_fanout) << round.min(6)).min(ROUND_MAX);
        for slot in cx.table.draw_live(cx.rng, count, LOCAL) {
            if !farewell.refused.contains(&cx.table.get(slot).id) {
                send_leave(cx.table.destination(slot), plane, farewell.seq, cx.out);
            }
        }
        if round > 0 {
            (0..wanted).for_each(|_| farewell.dial(cx));
        }
    }

    /// The host at `addr` refuses connections: a farewell to whoever was there is settled.
    pub(crate) fn refused(&mut self, cx: &mut Context<'_>, addr: SocketAddr) {
        let (Some(farewell), table) = (&mut self.running, cx.table) else { return };
        farewell.awaited.retain(|(_, awaited)| awaited.addr != addr);
        let is_there = |&id: &NodeId| table.find(id).is_some_and(|slot| table.addr(slot) == addr);
        if let Some(id) = farewell.dialled.iter().copied().find(is_there) {
            farewell.dialled.remove(&id);
            farewell.refused.insert(id);
            farewell.dial(cx);
        }
        self.review(cx);
    }

    /// Counts an acknowledgement of the farewell, and returns whether it was one. The rest of its
    /// payload may say that the sender leaves, so [`review`](Self::review) follows that.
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

    /// Ends the farewell if nobody is left who has to be notified.
    #[inline(always)]
    pub(crate) fn review(&mut self, cx: &mut Context<'_>) {
        let Some(farewell) = &mut self.running else { return };
        // A member that leaves may end before it has passed the news on (§4.11.2).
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

/// A member says goodbye; its departure stands beside this message in the same payload.
pub(crate) fn acknowledge(
    cx: &mut Context<'_>,
    addresses: &mut Addresses,
    speaker: &Speaker,
    seq: u32,
) {
    // A stranger has nothing to leave, unless it is a member that is not known here yet.
    let is_member = speaker.plane == Plane::Stream || cx.table.find_run(speaker.run).is_some();
    // §4.9.12: a departure in a datagram was not believed, and comes again over a connection.
    let is_heard = speaker.plane == Plane::Stream || cx.out.certified != Certified::All;
    if !is_member || !is_heard || !addresses.take_answer(speaker, NACK_LEN) {
        cx.out.stats.misdirected += 1;
        return;
    }
    let subject = speaker.run;
    cx.out.send(Intent {
        to: speaker.reply,
        plane: speaker.plane,
        body: if speaker.is_proven {
            Body::LeaveAck { seq, subject }
        } else {
            Body::AckFor { seq, subject }
        },
        peer: None,
        // `docs/protocol.md` §4.11.2: of two that leave together none waits for the other.
        has_own_claim: cx.table.has_left() && speaker.is_proven,
        carries_rumors: false,
    });
}

/// Reads a payload after this node has left. Others that leave as well may wait for its word.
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
            Next::Malformed | Next::End => return cx.out.stats.misdirected += 1,
        }
    }
}
