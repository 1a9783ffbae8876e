//! Anti-entropy: two tables become one (`docs/protocol.md` §4.7).
//!
//! ```text
//! asker                                   answerer
//!   SyncRequest { digest of 64 buckets, own record } ──>
//!   <── SyncChunk { reply, mask of differing buckets } + records, …, last
//!   SyncChunk { same mask } + records the asker had before, …, last ──>      (not from a joiner)
//! ```
//!
//! While a large cluster forms, digest and masks go along in a finer form, too (§4.7.1). A small
//! cluster at rest sends a short digest (§4.7.3). Equal digests end the exchange after one answer.
//! A chunk stands alone: nothing is reassembled, so a node keeps nothing for a peer but a cursor.
//! An answerer that has sent its share says so and names a few members to ask instead, so a
//! thousand joiners do not all take the table from their one seed.

pub(super) mod parts;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use crate::id::{Epoch, NodeId};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Plane};
use crate::membership::shared::speaker::Speaker;
use crate::membership::sync::parts::{Parts, finer_digest, is_large};
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::membership::types::config::{Config, STREAM_LEN_MAX};
use crate::membership::types::since::jitter;
use crate::membership::{EXCHANGES_MAX, TRANSFERS_MAX};
use crate::time::{Instant, nanos};
use crate::wire::datagram::{BUCKETS, encode};

/// Exchanges in which a new node asks for the whole table (§4.7.2). One is not enough, because the
/// first answerer may be new itself, or of a release that gives joiners no tombstones.
const WHOLE_EXCHANGES: u8 = 2;

/// How much older than this node a run has to be, for its absence from the first table to count
/// against it (§4.9.13). Nodes that start together do not ask each other.
const STALE_AFTER: Duration = Duration::from_secs(30);

/// Exchanges, transfers, and when the next exchange begins.
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    due: Option<Instant>,
    pub(crate) interval: Duration,
    /// Whom to ask next, if not somebody at random.
    hint: Option<NodeId>,
    exchanges: SmallVec<[Exchange; 4]>,
    transfers: VecDeque<Transfer>,
    /// The number of the last exchange that this node began.
    last_number: u32,
    /// The count of claims before the exchange whose last chunk is being read.
    ending: Option<u64>,
    /// Own exchanges that were answered to their end, up to [`WHOLE_EXCHANGES`].
    completed: u8,
    /// The wait after the next failure.
    retry: Duration,
    /// Bytes that may be sent now; below zero they are owed.
    allowance: i64,
    refilled: Instant,
}

/// The longest time between exchanges: grows with log2 n past 32 members.
fn interval_max(cx: &Context<'_>) -> Duration {
    let members = u32::try_from(cx.claims.cluster_size()).unwrap_or(u32::MAX);
    let log2_up = members.next_power_of_two().ilog2();
    cx.config.sync_interval.saturating_mul(log2_up.saturating_sub(4).max(1))
}

impl AntiEntropy {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        let (interval, retry) = (config.sync_interval_min, config.sync_interval_min);
        let allowance = i64::from(config.sync_rate_max) * 2;
        Self { interval, retry, allowance, refilled: now, ..Self::default() }
    }

    /// Own exchanges that are open.
    pub(crate) fn exchanges_len(&self) -> usize {
        self.exchanges.len()
    }

    /// Those of them with seeds where nobody has answered yet.
    pub(crate) fn seeds_asked(&self) -> usize {
        self.exchanges.iter().filter(|exchange| exchange.to.id.is_none()).count()
    }

    /// Tables that are being sent.
    pub(crate) fn transfers_len(&self) -> usize {
        self.transfers.len()
    }

    /// When something happens next: an exchange begins or fails.
    pub(crate) fn due(&self) -> Option<Instant> {
        let failing = self.exchanges.iter().map(|exchange| exchange.ends).min();
        failing.into_iter().chain(self.due).min()
    }

    /// The next exchange begins after `interval`, give or take a quarter.
    fn schedule(&mut self, cx: &mut Context<'_>, interval: Duration) {
        self.due = Some(cx.now + interval / 4 * 3 + jitter(cx.rng, interval / 2));
    }

    /// Starts the exchanges of a node that has just met another member.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        if self.due.is_none() {
            self.interval = cx.config.sync_interval_min;
            self.schedule(cx, self.interval);
        }
    }

    /// Brings the next exchange near, with a member that is back: both sides have much news.
    pub(crate) fn soon_with(&mut self, cx: &mut Context<'_>, id: NodeId) {
        if self.hint.is_none() {
            self.hint = Some(id);
            let soon = cx.now + jitter(cx.rng, cx.config.sync_interval_min);
            self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
        }
    }

    /// Ends what has taken too long, and begins the next exchange if it is time. Returns whether a
    /// seed has not answered.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) -> bool {
        let (now, table) = (cx.now, cx.table);
        // Older releases skip a short request, so its silence is no failure yet.
        for unanswered in self.exchanges.iter_mut().filter(|it| it.is_short && it.ends <= now) {
            unanswered.is_short = false;
            unanswered.ask(cx);
        }
        let has_seed_failed = self.fail(cx, |exchange| exchange.ends <= now);
        if self.due.is_none_or(|due| due > now) {
            return has_seed_failed;
        }
        self.due = None;
        let hinted = self.hint.take().and_then(|id| table.find(id));
        let hinted = hinted.filter(|&slot| table.get(slot).state.is_live());
        if let Some(slot) = hinted.or_else(|| table.random_live(cx.rng)) {
            self.schedule(cx, self.interval);
            let is_short = hinted.is_none() && self.is_at_rest(cx);
            self.begin_as(cx, table.destination(slot), is_short);
        }
        has_seed_failed
    }

    /// Whether the table is small, and the last exchanges have neither failed nor taught anything.
    fn is_at_rest(&self, cx: &Context<'_>) -> bool {
        self.interval == interval_max(cx)
            && self.retry == cx.config.sync_interval_min
            && self.completed == WHOLE_EXCHANGES
            && !is_large(cx.table)
    }

    /// Asks `to` for what differs; a node that has no members yet, for everything.
    pub(crate) fn begin(&mut self, cx: &mut Context<'_>, to: Destination) {
        self.begin_as(cx, to, false);
    }

    fn begin_as(&mut self, cx: &mut Context<'_>, to: Destination, is_short: bool) {
        let is_asked = self.exchanges.iter().any(|exchange| exchange.to.addr == to.addr);
        if is_asked || self.exchanges.len() >= EXCHANGES_MAX || cx.table.has_left() {
            return;
        }
        self.last_number = self.last_number.wrapping_add(1);
        let mut exchange = Exchange {
            number: self.last_number,
            to,
            ends: cx.now,
            version: cx.table.version(),
            applied: cx.out.stats.updates_applied,
            is_joining: cx.table.live_count() == 0,
            is_short,
        };
        exchange.ask(cx);
        self.exchanges.push(exchange);
        cx.out.stats.syncs += 1;
    }

    /// A dead member has answered a ping (§4.8.2). It may not have been able to say more: to one
    /// that has moved since it last heard of it, an answer is no longer than the question (§4.6).
    /// So the two exchange tables, over a stream, which proves where both are.
    pub(crate) fn begin_with_dead(&mut self, cx: &mut Context<'_>, id: NodeId) {
        if let Some(slot) = cx.table.find(id).filter(|&slot| !cx.table.get(slot).state.is_live()) {
            self.begin(cx, cx.table.destination(slot));
        }
    }

    /// The answerer has sent its share. It has named members, which the same payload brings.
    pub(crate) fn ask_elsewhere(&mut self, cx: &mut Context<'_>) {
        self.interval = cx.config.sync_interval_min;
        self.due = Some(cx.now + jitter(cx.rng, cx.config.gossip_interval));
    }

    /// Ends the exchanges that have failed. Returns whether one was with a seed where nobody has
    /// answered.
    fn fail(&mut self, cx: &mut Context<'_>, has_failed: impl Fn(&Exchange) -> bool) -> bool {
        let (mut is_seed, table) = (false, cx.table);
        while let Some(at) = self.exchanges.iter().position(&has_failed) {
            let failed = self.exchanges.swap_remove(at);
            cx.out.stats.syncs_failed += 1;
            is_seed |= failed.to.id.is_none();
            let peer = failed.to.id.and_then(|id| table.find(id));
            let is_in_view = peer.is_some_and(|slot| table.get(slot).state.is_live());
            // An exchange with a seed that is away, or a dead member, was none of the regular ones:
            // if its failure moved the next of those away, and seeds are tried more often than
            // that is far, there would never be another.
            if is_in_view && !failed.is_joining && table.live_count() > 0 {
                // Soon, but not again and again at a peer that never answers, as one that disputes
                // this node's id.
                self.schedule(cx, self.retry);
                self.retry = self.retry.saturating_mul(2).min(interval_max(cx));
            }
        }
        is_seed
    }

    /// Ends everything that waits for a stream to `to`. Returns whether `to` is a seed where nobody
    /// has answered.
    pub(crate) fn stream_failed(&mut self, cx: &mut Context<'_>, to: Destination) -> bool {
        self.transfers.retain(|transfer| !transfer.to.is_place_of(&to));
        self.fail(cx, |exchange| exchange.to.is_place_of(&to))
    }

    /// Removes and returns the exchange that `peer` answers, if there is one.
    pub(crate) fn take(&mut self, number: u32, peer: NodeId) -> Option<Exchange> {
        Some(self.exchanges.swap_remove(self.find(number, peer)?))
    }

    /// Gives up all exchanges. Returns with whom they were.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = Destination> {
        self.exchanges.drain(..).map(|exchange| exchange.to)
    }

    /// Whether `speaker` answers an exchange of this node: over a connection, as all answers come,
    /// for in a datagram anybody can say so.
    pub(crate) fn is_asked(&self, speaker: &Speaker, number: u32) -> bool {
        speaker.plane == Plane::Stream && self.find(number, speaker.run.id).is_some()
    }

    fn find(&self, number: u32, peer: NodeId) -> Option<usize> {
        self.exchanges.iter().position(|exchange| {
            exchange.number == number && exchange.to.id.is_none_or(|expected| expected == peer)
        })
    }

    /// A chunk of the answer to `ours` has come, with records of `parts`.
    pub(crate) fn answered(
        &mut self,
        cx: &mut Context<'_>,
        speaker: &Speaker,
        ours: Exchange,
        parts: Parts,
        is_last: bool,
    ) {
        if !is_last && !parts.is_empty() {
            // More chunks come: they are awaited afresh, from the peer that is now known.
            let to = Destination { id: Some(speaker.run.id), ..ours.to };
            let ends = cx.now + cx.config.sync_timeout;
            return self.exchanges.push(Exchange { to, ends, is_short: false, ..ours });
        }
        self.ending = Some(ours.applied);
        // The asker's side goes out once, when the answer is whole.
        if !parts.is_empty() && !ours.is_joining {
            let to = Asker { to: speaker.reply, exchange: ours.number };
            let (transfer, version_max) = (Transfer::reply(to, parts), ours.version);
            self.queue(Transfer { is_reply: false, version_max, ..transfer }, cx.table);
        }
    }

    /// The payload has been read, and with it the end of an exchange, if it held one. What it
    /// taught brings the next exchange near; one that taught nothing moves it away, up to the
    /// scaled interval: the tables are equal, or differ in what no exchange settles (a rival, a
    /// member that one of the two cannot reach).
    #[inline]
    pub(crate) fn end(&mut self, cx: &mut Context<'_>) {
        let Some(applied) = self.ending.take() else { return };
        self.completed = WHOLE_EXCHANGES.min(self.completed + 1);
        self.retry = cx.config.sync_interval_min;
        if cx.out.stats.updates_applied > applied {
            self.interval = cx.config.sync_interval_min;
            self.due = Some(cx.now + jitter(cx.rng, self.interval));
        } else {
            self.interval = self.interval.saturating_mul(2).min(interval_max(cx));
            self.schedule(cx, self.interval);
        }
    }

    /// Returns the digest for the next question. Digests cover only live members, so a new node
    /// sends one that differs in every bucket, and gets all tombstones (§4.7.2). A joiner gets them
    /// anyway, and every bucket of a large table has live members.
    pub(crate) fn digest(&self, table: &Table, is_joining: bool) -> [u64; BUCKETS] {
        let wants_all = self.completed < WHOLE_EXCHANGES && !is_joining && !is_large(table);
        table.digest().map(|bucket| if wants_all { !bucket } else { bucket })
    }

    /// Whether an unknown run is so old that the table which this node was given should have held
    /// it. A host that was away may still report such a run long after its end (§4.9.13).
    pub(crate) fn should_know(&self, table: &Table, epoch: Epoch) -> bool {
        let age = table.local().epoch.get().saturating_sub(epoch.get());
        self.completed > 0 && Duration::from_millis(age) > STALE_AFTER
    }

    /// The finer digest that goes along with the next question, if differences are expected: the
    /// last exchange has found some, or there was none yet.
    pub(crate) fn finer_digest(&self, config: &Config, table: &Table) -> Option<Vec<u8>> {
        let is_wanted = self.interval == config.sync_interval_min;
        is_wanted.then(|| finer_digest(table)).flatten()
    }

    /// Answers an asker, or sends it on to others if the node has sent its share.
    pub(crate) fn reply(&mut self, cx: &mut Context<'_>, asker: Asker, parts: Parts) {
        self.refill(cx.now, cx.config.sync_rate_max);
        let is_over = self.allowance <= 0 || self.transfers.len() >= TRANSFERS_MAX;
        if is_over && !parts.is_empty() {
            cx.out.stats.syncs_busy += 1;
            let busy = Body::SyncBusy { exchange: asker.exchange };
            return cx.out.answer(asker.to, Plane::Stream, busy);
        }
        self.queue(Transfer::reply(asker, parts), cx.table);
    }

    /// Sends everything to a claimant whose claim is decided. If `is_passed`, the run of its id
    /// that is held here is over, and it learns which epoch it has to pass (§4.9.2).
    pub(crate) fn reply_all(&mut self, asker: Asker, is_passed: bool, table: &Table) {
        if self.transfers.len() < TRANSFERS_MAX {
            let transfer = Transfer::reply(asker, Parts::ALL);
            self.queue(Transfer { is_passed, ..transfer }, table);
        }
    }

    fn queue(&mut self, mut transfer: Transfer, table: &Table) {
        if transfer.parts.is_empty() {
            transfer.cursor = table.slots_end();
        }
        self.transfers.push_back(transfer);
    }

    /// Whom the next chunk is for, if there is one.
    pub(crate) fn next_receiver(&self) -> Option<Destination> {
        self.transfers.front().map(|transfer| transfer.to)
    }

    /// Writes the next chunk of the first transfer behind the header in `buf`.
    pub(crate) fn write_chunk(&mut self, cx: &Context<'_>, buf: &mut Vec<u8>) {
        let Some(mut transfer) = self.transfers.pop_front() else { return };
        let Transfer { exchange, is_reply, .. } = transfer;
        let (mask, finer) = transfer.parts.masks();
        if !finer.is_empty() {
            encode::finer(buf, finer);
        }
        let marker_at = buf.len();
        encode::sync_chunk(buf, exchange, is_reply, false, mask);
        let end = cx.table.slots_end();
        while transfer.cursor < end {
            let len = buf.len();
            transfer.write_record(cx, buf);
            if buf.len() > STREAM_LEN_MAX {
                buf.truncate(len);
                break;
            }
            transfer.cursor += 1;
        }
        if transfer.cursor >= end {
            let mut marker = Vec::with_capacity(32);
            encode::sync_chunk(&mut marker, exchange, is_reply, true, mask);
            buf[marker_at..marker_at + marker.len()].copy_from_slice(&marker);
        } else {
            self.transfers.push_back(transfer);
        }
        self.refill(cx.now, cx.config.sync_rate_max);
        let sent = i64::try_from(buf.len()).unwrap_or(i64::MAX);
        self.allowance = self.allowance.saturating_sub(sent);
    }

    fn refill(&mut self, now: Instant, rate: u32) {
        let burst = i64::from(rate) * 2;
        let earned = u128::from(nanos(now.since(self.refilled))) * u128::from(rate) / 1_000_000_000;
        // Fractions of a byte are not lost: time is only taken when it has earned something.
        if earned > 0 {
            self.allowance =
                self.allowance.saturating_add(i64::try_from(earned).unwrap_or(burst)).min(burst);
            self.refilled = now;
        }
    }
}

/// An exchange this node began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    pub(crate) number: u32,
    pub(crate) to: Destination,
    pub(crate) ends: Instant,
    /// The table version when it began: what was learnt since is not sent back.
    pub(crate) version: u64,
    /// Claims taken before it began, to find out whether it has taught anything.
    pub(crate) applied: u64,
    pub(crate) is_joining: bool,
    /// Whether it waits for the first answer to a short digest (§4.7.3).
    is_short: bool,
}

impl Exchange {
    /// Sends the request, and starts the wait for its answer.
    fn ask(&mut self, cx: &mut Context<'_>) {
        let Self { number: exchange, is_joining, .. } = *self;
        let body = match self.is_short {
            true => Body::ShortSyncRequest { exchange },
            false => Body::SyncRequest { exchange, is_joining },
        };
        self.ends = cx.now + cx.config.sync_timeout;
        cx.out.answer(self.to, Plane::Stream, body);
    }
}

/// Who asks for the table, and in which exchange of its own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    pub(crate) to: Destination,
    pub(crate) exchange: u32,
}

/// A part of the table on its way to a peer.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: Destination,
    pub(crate) exchange: u32,
    pub(crate) parts: Parts,
    pub(crate) cursor: Slot,
    pub(crate) is_reply: bool,
    /// Records changed after this table version are left out.
    pub(crate) version_max: u64,
    /// Whether the receiver has to pass the run of its id that is held here (§4.9.2).
    pub(crate) is_passed: bool,
}

impl Transfer {
    /// All that is in `parts`, for an asker.
    pub(crate) const fn reply(asker: Asker, parts: Parts) -> Self {
        Self {
            to: asker.to,
            exchange: asker.exchange,
            parts,
            cursor: LOCAL,
            is_reply: true,
            version_max: u64::MAX,
            is_passed: false,
        }
    }

    /// Writes the record under the cursor, if it is part of the transfer. If the held run of the
    /// receiver's id is over, and the receiver has to pass it, the claim is that the run is dead
    /// (§4.9.2).
    pub(crate) fn write_record(&self, cx: &Context<'_>, buf: &mut Vec<u8>) {
        let Some(record) = cx.table.try_get(self.cursor) else { return };
        let is_receiver = self.to.id == Some(record.id);
        if !self.parts.has(record.id) || record.changed > self.version_max {
            return;
        }
        if self.is_passed && is_receiver {
            encode::over(buf, cx.table.run(self.cursor), record.incarnation);
        } else {
            cx.claims.write_record(self.cursor, cx.now, true, buf);
        }
    }
}
