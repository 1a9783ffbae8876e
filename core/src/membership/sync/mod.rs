//! Anti-entropy: two nodes compare their member tables and send each other the differences
//! (`docs/protocol.md` §4.7). One such comparison is an *exchange*.
//!
//! ```text
//! asker                                   answerer
//!   SyncRequest { digest of 64 buckets, own record } ──>
//!   <── SyncChunk { reply, mask of differing buckets } + records, …, last
//!   SyncChunk { same mask } + records the asker had before, …, last ──>      (not from a joiner)
//! ```
//!
//! While a large cluster forms, finer digests and masks are sent too (§4.7.1). A small, stable
//! cluster sends a short digest (§4.7.3). Equal digests end the exchange after one answer.
//!
//! Each chunk is applied on its own, so a node keeps only a cursor per peer. An answerer that has
//! reached its rate limit names a few other members to ask instead. So a thousand joiners do not
//! all fetch the table from one seed.

pub(super) mod parts;
#[cfg(test)]
mod tests;
mod tombstones;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use crate::id::{Epoch, NodeId};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Plane};
use crate::membership::shared::speaker::Speaker;
use crate::membership::sync::parts::{Parts, finer_digest, is_large};
use crate::membership::sync::tombstones::TombstoneSync;
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::membership::types::config::{Config, STREAM_LEN_MAX};
use crate::membership::types::since::jitter;
use crate::membership::{EXCHANGES_MAX, TRANSFERS_MAX};
use crate::time::{Instant, nanos};
use crate::wire::datagram::{BUCKETS, encode};

/// An unknown member that started more than this long before the local node must answer a ping
/// before it is admitted (§4.9.13). Nodes that start together do not check each other.
const STALE_AFTER: Duration = Duration::from_secs(30);

/// The state of table synchronisation: the node's open requests (exchanges), the tables that it is
/// sending (transfers), and the schedule.
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    due: Option<Instant>,
    pub(crate) interval: Duration,
    /// The member to compare member tables with next, instead of a random one.
    hint: Option<NodeId>,
    exchanges: SmallVec<Exchange, 4>,
    transfers: VecDeque<Transfer>,
    /// The sequence number of the last member table exchange that this node began.
    last_number: u32,
    /// The exchange that is ending. `Some` only while the payload with its last chunk is read.
    ending: Option<Ending>,
    tombstones: TombstoneSync,
    /// The backoff delay before the next member table exchange if one fails.
    retry: Duration,
    /// The token bucket for table transfers: the bytes that may be sent now. Negative after an
    /// overdraft.
    allowance: i64,
    refilled: Instant,
}

/// Returns the longest interval between member table exchanges: `sync_interval`, multiplied by a
/// factor that grows with log2 of the cluster's size beyond 32 members.
fn interval_max(cx: &Context<'_>) -> Duration {
    let members = u32::try_from(cx.claims.cluster_size()).unwrap_or(u32::MAX);
    let log2_up = members.next_power_of_two().ilog2();
    cx.config.sync_interval.saturating_mul(log2_up.saturating_sub(4).max(1))
}

impl AntiEntropy {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        let interval = config.sync_interval_min;
        let retry = config.sync_interval_min;
        let allowance = i64::from(config.sync_rate_max) * 2;
        Self { interval, retry, allowance, refilled: now, ..Self::default() }
    }

    /// Returns the number of open member table exchanges that this node began.
    pub(crate) fn exchanges_len(&self) -> usize {
        self.exchanges.len()
    }

    /// Returns whether any exchange that this node began has been answered completely.
    pub(crate) const fn has_completed(&self) -> bool {
        self.tombstones.has_completed()
    }

    /// Returns the number of open member table requests to seeds that have not answered yet.
    pub(crate) fn seeds_asked(&self) -> usize {
        self.exchanges.iter().filter(|exchange| exchange.to.id.is_none()).count()
    }

    /// Returns the number of table transfers that this node is sending.
    pub(crate) fn transfers_len(&self) -> usize {
        self.transfers.len()
    }

    /// Returns the next time at which a member table exchange begins or times out.
    pub(crate) fn due(&self) -> Option<Instant> {
        let failing = self.exchanges.iter().map(|exchange| exchange.ends).min();
        failing.into_iter().chain(self.due).min()
    }

    /// Schedules the next member table exchange after `interval`, with up to 25 % of jitter either
    /// way.
    fn schedule(&mut self, cx: &mut Context<'_>, interval: Duration) {
        self.due = Some(cx.now + interval / 4 * 3 + jitter(cx.rng, interval / 2));
    }

    /// Starts the regular member table exchanges at the shortest interval, unless one is already
    /// scheduled.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        if self.due.is_none() {
            self.interval = cx.config.sync_interval_min;
            self.schedule(cx, self.interval);
        }
    }

    /// Makes the next regular exchange due now, if those exchanges have started.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.due = self.due.map(|due| due.min(now));
    }

    /// Schedules an exchange with the member `id` within `sync_interval_min`, because their tables
    /// probably differ. Does nothing if a member is already chosen.
    pub(crate) fn soon_with(&mut self, cx: &mut Context<'_>, id: NodeId) {
        if self.hint.is_none() {
            self.hint = Some(id);
            let soon = cx.now + jitter(cx.rng, cx.config.sync_interval_min);
            self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
        }
    }

    /// Makes the next exchanges request whole tables, because the last other member is gone. This
    /// node may be cut off, and would then lack the tombstones of members that join and depart
    /// meanwhile (§4.7.2).
    pub(crate) const fn handle_isolated(&mut self) {
        self.tombstones.begin_resync();
    }

    /// Makes the next exchanges request whole tables if the newly discovered member `id` shows that
    /// this node may lack tombstones (§4.7.2). The next exchange is then due at once, unless the
    /// node has never completed one.
    pub(crate) fn handle_older_member(&mut self, cx: &Context<'_>, id: NodeId) {
        if self.tombstones.handle_member(cx.table, id) && self.tombstones.has_completed() {
            self.due = Some(cx.now);
            self.interval = cx.config.sync_interval_min;
        }
    }

    /// Fails the exchanges that have timed out, and begins the next regular one if it is due.
    /// Returns whether an exchange with a seed timed out unanswered.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) -> bool {
        let now = cx.now;
        let table = cx.table;

        // A short request may have been lost, so repeat it in full before counting a failure.
        for exchange in &mut self.exchanges {
            if exchange.is_short && exchange.ends <= now {
                exchange.is_short = false;
                exchange.ask(cx);
            }
        }
        let has_seed_failed = self.fail(cx, |exchange| exchange.ends <= now);

        if self.due.is_none_or(|due| due > now) {
            return has_seed_failed;
        }
        self.due = None;
        let preferred = self.take_preferred_peer(table);
        if let Some(slot) = preferred.or_else(|| table.random_live(cx.rng)) {
            self.schedule(cx, self.interval);
            // A preferred peer probably has a different table, so a short hash would not do.
            let is_short = preferred.is_none() && self.is_at_rest(cx);
            self.begin_as(cx, table.destination(slot), is_short);
        }
        has_seed_failed
    }

    /// Returns the member to ask in the next regular exchange instead of a random one: the one
    /// given to `soon_with` if it is still live, or else the oldest in every second exchange of a
    /// resync (§4.7.2).
    fn take_preferred_peer(&mut self, table: &Table) -> Option<Slot> {
        let hinted = self.hint.take().and_then(|id| table.find(id));
        let hinted = hinted.filter(|&slot| table.get(slot).state.is_live());
        hinted.or_else(|| self.tombstones.next_peer(table))
    }

    /// Returns whether a short hash of the member table is enough for the next comparison: the
    /// table is small, and recent exchanges have neither failed nor changed it.
    fn is_at_rest(&self, cx: &Context<'_>) -> bool {
        self.interval == interval_max(cx)
            && self.retry == cx.config.sync_interval_min
            && !self.tombstones.wants_all(cx.table)
            && !is_large(cx.table)
    }

    /// Begins an exchange with `to`: requests the records that differ, or all if the node has no
    /// members. Does nothing if one with that address is open, too many are, or the node has left.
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
            updates_at_start: cx.out.stats.updates_applied,
            is_joining: cx.table.live_count() == 0,
            is_short,
        };
        exchange.ask(cx);
        self.exchanges.push(exchange);
        cx.out.stats.syncs += 1;
    }

    /// Begins an exchange with the member `id`, which is recorded as gone but has answered a ping
    /// (§4.8.2).
    ///
    /// Its ack may have carried no refutation, because replies to an unverified address are limited
    /// in length (§4.6). An exchange uses a stream, which verifies both addresses.
    pub(crate) fn begin_with_dead(&mut self, cx: &mut Context<'_>, id: NodeId) {
        if let Some(slot) = cx.table.find(id).filter(|&slot| !cx.table.get(slot).state.is_live()) {
            self.begin(cx, cx.table.destination(slot));
        }
    }

    /// Schedules a new exchange with a random member within one `gossip_interval`, after a peer
    /// answered that it is busy. The same payload names other members.
    pub(crate) fn ask_elsewhere(&mut self, cx: &mut Context<'_>) {
        self.interval = cx.config.sync_interval_min;
        self.due = Some(cx.now + jitter(cx.rng, cx.config.gossip_interval));
    }

    /// Removes the exchanges for which `has_failed` holds, and schedules a retry if the peer is a
    /// live member. Returns whether one was with a seed that never answered.
    fn fail(&mut self, cx: &mut Context<'_>, has_failed: impl Fn(&Exchange) -> bool) -> bool {
        let mut has_seed_failed = false;
        let table = cx.table;
        while let Some(at) = self.exchanges.iter().position(&has_failed) {
            let failed = self.exchanges.swap_remove(at);
            cx.out.stats.syncs_failed += 1;
            // Only a request to a seed is sent without knowing the peer's id.
            has_seed_failed |= failed.to.id.is_none();

            let peer = failed.to.id.and_then(|id| table.find(id));
            let is_in_view = peer.is_some_and(|slot| table.get(slot).state.is_live());
            // A failure with an absent seed or a dead member must not reschedule the regular
            // exchange. Frequent tries of seeds would otherwise postpone it for ever.
            if is_in_view && !failed.is_joining && table.live_count() > 0 {
                // Retry soon, but back off: a peer may never answer, for example if it disputes
                // this node's id.
                self.schedule(cx, self.retry);
                self.retry = self.retry.saturating_mul(2).min(interval_max(cx));
            }
        }
        has_seed_failed
    }

    /// Cancels the transfers and fails the exchanges with `to`, whose stream has failed. Returns
    /// whether `to` is a seed that never answered.
    pub(crate) fn stream_failed(&mut self, cx: &mut Context<'_>, to: Destination) -> bool {
        self.transfers.retain(|transfer| !transfer.to.is_place_of(&to));
        self.fail(cx, |exchange| exchange.to.is_place_of(&to))
    }

    /// Removes and returns the open table exchange `number`, if it was sent to `peer` or to a seed
    /// whose id is unknown.
    pub(crate) fn take(&mut self, number: u32, peer: NodeId) -> Option<Exchange> {
        Some(self.exchanges.swap_remove(self.find(number, peer)?))
    }

    /// Cancels all member table exchanges that this node began, and returns their peers.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = Destination> {
        self.exchanges.drain(..).map(|exchange| exchange.to)
    }

    /// Returns whether `speaker` is answering this node's open exchange `number` over a connection.
    /// A datagram does not count, because it can be forged.
    pub(crate) fn is_asked(&self, speaker: &Speaker, number: u32) -> bool {
        speaker.plane == Plane::Stream && self.find(number, speaker.run.id).is_some()
    }

    fn find(&self, number: u32, peer: NodeId) -> Option<usize> {
        self.exchanges.iter().position(|exchange| {
            exchange.number == number && exchange.to.id.is_none_or(|expected| expected == peer)
        })
    }

    /// Handles one chunk of a peer's reply to this node's table exchange `ours`; `parts` are the
    /// parts in which the tables differ. Awaits the next chunk, or after the last one queues the
    /// local records of `parts` in return, unless this node is joining.
    pub(crate) fn answered(
        &mut self,
        cx: &mut Context<'_>,
        speaker: &Speaker,
        ours: Exchange,
        parts: Parts,
        is_last: bool,
    ) {
        if !is_last && !parts.is_empty() {
            // More chunks follow: restart the timeout, and accept them only from this peer.
            let to = Destination { id: Some(speaker.run.id), ..ours.to };
            let ends = cx.now + cx.config.sync_timeout;
            return self.exchanges.push(Exchange { to, ends, is_short: false, ..ours });
        }

        // The records of this chunk are not applied yet, so `end` finishes the exchange after the
        // payload.
        self.ending = Some(Ending {
            updates_at_start: ours.updates_at_start,
            peer: speaker.run.id,
            is_whole: parts.is_all(),
        });

        // The local records are sent once, when the answer is complete.
        if !parts.is_empty() && !ours.is_joining {
            let to = Asker { to: speaker.reply, exchange: ours.number };
            let transfer = Transfer::reply(to, parts);
            let version_max = ours.version;
            self.queue(Transfer { is_reply: false, version_max, ..transfer }, cx.table);
        }
    }

    /// Schedules the next exchange if the payload just read completed one; call it after every
    /// payload.
    ///
    /// If the table changed during the exchange, the interval drops to its minimum. Otherwise it
    /// doubles, up to `interval_max`: the tables are equal, or differ in a way that no exchange
    /// settles, such as a rival or a member that only one side reaches.
    #[inline(always)]
    pub(crate) fn end(&mut self, cx: &mut Context<'_>) {
        let Some(Ending { updates_at_start, peer, is_whole }) = self.ending.take() else { return };
        self.tombstones.handle_answer(cx.table, peer, is_whole);
        self.retry = cx.config.sync_interval_min;
        if cx.out.stats.updates_applied > updates_at_start {
            self.interval = cx.config.sync_interval_min;
            self.due = Some(cx.now + jitter(cx.rng, self.interval));
        } else {
            self.interval = self.interval.saturating_mul(2).min(interval_max(cx));
            self.schedule(cx, self.interval);
        }
    }

    /// Returns the hash of each bucket of the member table, for a peer to compare.
    ///
    /// The hashes cover only live members, so they cannot reveal missing tombstones. A node that
    /// may lack some inverts its hashes. Every bucket then differs, and the peer sends them all
    /// (§4.7.2). A joiner gets all buckets anyway.
    pub(crate) fn digest(&self, table: &Table, is_joining: bool) -> [u64; BUCKETS] {
        let wants_all = !is_joining && self.tombstones.wants_all(table);
        table.digest().map(|bucket| if wants_all { !bucket } else { bucket })
    }

    /// Returns whether a member that started at `epoch` is old enough that a completed table
    /// exchange should have listed it. If it is unknown, the claim may come from a suspended host
    /// long after that member ended (§4.9.13).
    pub(crate) fn should_know(&self, table: &Table, epoch: Epoch) -> bool {
        let age = table.local().epoch.get().saturating_sub(epoch.get());
        self.tombstones.has_completed() && Duration::from_millis(age) > STALE_AFTER
    }

    /// Returns hashes of parts of the member table that are smaller than buckets, to send with the
    /// next request so that fewer records come back. Returns `None` if the table is small, if the
    /// last exchange found no differences, or if the node wants the whole table.
    pub(crate) fn finer_digest(&self, config: &Config, table: &Table) -> Option<Vec<u8>> {
        let is_wanted =
            self.interval == config.sync_interval_min && !self.tombstones.wants_all(table);
        is_wanted.then(|| finer_digest(table)).flatten()
    }

    /// Queues a transfer of `parts` of the table to `asker`. Replies SyncBusy instead if there are
    /// records to send and the rate limit or `TRANSFERS_MAX` is reached.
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

    /// Queues the whole table for `asker`, whose claim to its id has been decided, unless
    /// `TRANSFERS_MAX` is reached. With `is_passed`, the record of that id is sent as dead, so that
    /// the asker takes a later epoch (§4.9.2).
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

    /// Returns the recipient of the next table chunk, if a transfer is queued.
    pub(crate) fn next_receiver(&self) -> Option<Destination> {
        self.transfers.front().map(|transfer| transfer.to)
    }

    /// Appends the next chunk of the first queued transfer to the header in `buf`, and charges it
    /// to the rate limit. An unfinished transfer moves to the back of the queue.
    pub(crate) fn write_chunk(&mut self, cx: &Context<'_>, buf: &mut Vec<u8>) {
        let Some(mut transfer) = self.transfers.pop_front() else { return };
        let Transfer { exchange, is_reply, .. } = transfer;

        // Whether this is the last chunk is known only at its end. So the marker first says that it
        // is not, and is overwritten below.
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
                // The cursor stays, so this record begins the next chunk.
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
        // Advance `refilled` only once a whole byte is earned, so that frequent calls still add up.
        if earned > 0 {
            self.allowance =
                self.allowance.saturating_add(i64::try_from(earned).unwrap_or(burst)).min(burst);
            self.refilled = now;
        }
    }
}

/// An exchange whose last chunk is being read.
#[derive(Clone, Copy, Debug)]
struct Ending {
    /// `Stats::updates_applied` when the exchange began. A rise means that the table has changed.
    updates_at_start: u64,
    peer: NodeId,
    /// Whether the peer's answer covered its whole member table.
    is_whole: bool,
}

/// An open table exchange that this node began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    pub(crate) number: u32,
    pub(crate) to: Destination,
    pub(crate) ends: Instant,
    /// The table version when the exchange began. Records changed since then are not sent back,
    /// because they mostly came from the peer.
    pub(crate) version: u64,
    /// `Stats::updates_applied` when the exchange began. A rise means that the table has changed.
    pub(crate) updates_at_start: u64,
    pub(crate) is_joining: bool,
    /// Whether the request carried only a short hash of the member table, and is still unanswered
    /// (§4.7.3). If it times out, it is repeated in full.
    is_short: bool,
}

impl Exchange {
    /// Sends the exchange's request, and starts its timeout.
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

/// A peer that has requested the member table: its reply address, and its number for the exchange.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    pub(crate) to: Destination,
    pub(crate) exchange: u32,
}

/// An outgoing transfer of table records to one peer, sent chunk by chunk.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: Destination,
    pub(crate) exchange: u32,
    pub(crate) parts: Parts,
    pub(crate) cursor: Slot,
    pub(crate) is_reply: bool,
    /// Records changed after this table version are left out.
    pub(crate) version_max: u64,
    /// Whether to send the record of the receiver's own id as dead, so that the receiver takes a
    /// later epoch (start time) (§4.9.2).
    pub(crate) is_passed: bool,
}

impl Transfer {
    /// Creates a transfer that answers `asker` with all records in `parts`.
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

    /// Appends the record at the cursor to `buf`, if it belongs to the transfer. With `is_passed`,
    /// the record of the receiver's own id is written as dead (§4.9.2).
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
