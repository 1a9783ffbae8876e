//! Joining the cluster through seeds, and rejoining it after a partition (`docs/protocol.md` §4.8).
//!
//! ```text
//! round ──> names are looked up ──> addresses ──> tries, a few at once ──> the next round
//! ```
//!
//! Rounds repeat for as long as the node runs: with backoff while it is alone, and at a slow,
//! steady rate afterwards. Dead members are pinged too, less and less often. So the sides of a
//! partition find each other without help.

pub(super) mod reconnect;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::address::Address;
use crate::id::NodeId;
use crate::membership::Event;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Destination, Outbox};
use crate::membership::sync::AntiEntropy;
use crate::membership::table::{LOCAL, Table};
use crate::membership::types::config::{Config, SEED_TRIES_MAX, SEED_TRY_INTERVAL, SEEDS_MAX};
use crate::membership::types::since::jitter;
use crate::time::Instant;

/// The approximate number of seed lookups that a whole cluster makes per `seed_interval`. In a
/// cluster with more members than this, each node looks up less often.
const LOOKUP_SHARERS: u32 = 8;

/// The state of the join attempts at one seed, an address through which the node may join.
#[derive(Clone, Copy, Debug)]
struct Seed {
    /// The id of the node that last answered at this address.
    id: Option<NodeId>,
    /// The number of the node's join attempt at which this address was last tried or found to be a
    /// live member's; 0 if never. The address with the lowest is tried next.
    tried: u64,
    /// The last round of join attempts in which this address was tried or found to be a live
    /// member's.
    round: u64,
    /// A random tie-breaker, so that each node orders untried addresses differently.
    order: u64,
}

/// The state of joining: the seed addresses, and the schedule of the rounds in which they are
/// looked up and tried.
#[derive(Debug, Default)]
pub(crate) struct Join {
    /// The start time of the next round of looking up and trying the seeds; `None` until the user
    /// calls `join`.
    due: Option<Instant>,
    /// The backoff delay after the next round of join attempts, if the node is still alone.
    wait: Duration,
    is_lookup_wanted: bool,
    /// Whether the user requested the next round of join attempts. Its start then does not mean
    /// that the previous round failed.
    is_early: bool,
    seeds: BTreeMap<SocketAddr, Seed>,
    /// Whether the last lookup of the seeds gave only the node's own address. Being alone is then
    /// not reported as isolation.
    is_own_seed: bool,
    /// The number of rounds of looking up and trying the seeds begun so far.
    round: u64,
    /// The number of join attempts begun. Each asks one seed address for its member table.
    tries: u64,
    /// The index of the batch of [`SEEDS_MAX`] addresses in use, if the seeds have more addresses
    /// than that.
    window: usize,
    /// The number of seeds that may still be tried without waiting for `SEED_TRY_INTERVAL`.
    burst: usize,
    /// The time at which the next seed address is tried; `None` if none is scheduled.
    try_at: Option<Instant>,
    /// Whether `Event::Isolated` was emitted since the node last had another live member.
    is_isolation_reported: bool,
}

impl Join {
    pub(crate) fn new(config: &Config) -> Self {
        Self { wait: config.join_retry_min, ..Self::default() }
    }

    /// Schedules a round of join attempts for `now` and resets the backoff, at the user's request.
    pub(crate) fn begin_now(&mut self, now: Instant, config: &Config) {
        self.due = Some(now);
        self.is_early = true;
        self.wait = config.join_retry_min;
    }

    /// Moves the next round of join attempts forward to `now`, if the node has begun to join.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.due = self.due.map(|due| due.min(now));
    }

    /// Returns whether the caller should resolve the seeds' names: true once per round of join
    /// attempts.
    #[inline]
    pub(crate) fn poll_lookup(&mut self) -> bool {
        core::mem::take(&mut self.is_lookup_wanted)
    }

    /// Records that the node has another live member, so that the next isolation is reported again.
    pub(crate) const fn found(&mut self) {
        self.is_isolation_reported = false;
    }

    /// Returns the start time of the next round, or of the next try of a seed, whichever is
    /// earlier.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due.into_iter().chain(self.try_at).min()
    }

    /// Replaces the seed addresses with `addrs`, except the node's own, and keeps the state of
    /// known ones. Of more than [`SEEDS_MAX`], takes the current batch.
    pub(crate) fn set_seeds(&mut self, cx: &mut Context<'_>, addrs: &[SocketAddr]) {
        let own = cx.table.addr(LOCAL);
        let addrs: Vec<SocketAddr> = addrs.iter().map(|&addr| Address::from(addr).into()).collect();
        self.is_own_seed = !addrs.is_empty() && addrs.iter().all(|&addr| addr == own);

        // §4.8.4: a batch begins where the previous one ended, and wraps around the list.
        let first = match addrs.len() {
            0..=SEEDS_MAX => 0,
            len => self.window.wrapping_mul(SEEDS_MAX) % len,
        };

        let mut seeds = BTreeMap::new();
        let others = addrs.iter().cycle().skip(first).take(addrs.len());
        for &addr in others.filter(|&&addr| addr != own) {
            if seeds.len() == SEEDS_MAX {
                break;
            }
            let fresh = || Seed { id: None, tried: 0, round: 0, order: cx.rng.next_u64() };
            let known = self.seeds.get(&addr).copied();
            seeds.entry(addr).or_insert_with(|| known.unwrap_or_else(fresh));
        }
        self.seeds = seeds;
    }

    /// Begins the next round of join attempts if it is due, and tries as many seeds as the limits
    /// allow now.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>, sync: &mut AntiEntropy) {
        if cx.table.has_left() {
            self.due = None;
            self.try_at = None;
            return;
        }
        if self.due.is_some_and(|due| due <= cx.now) {
            self.begin_round(cx);
        }
        self.try_seeds(cx, sync);
    }

    /// Begins a round of join attempts: requests a lookup of the seeds, makes every address
    /// eligible again, and schedules the next round. Rounds continue after the node has joined.
    ///
    /// If the node has no other live member, backs off, and emits `Isolated` once per isolation,
    /// unless the user requested this round or the node is its own only seed.
    fn begin_round(&mut self, cx: &mut Context<'_>) {
        let config = cx.config;
        let is_early = core::mem::take(&mut self.is_early);

        let wait = if cx.table.live_count() > 0 {
            // §4.8.1: scale the wait, so that a cluster of any size makes about as many lookups.
            self.wait = config.join_retry_min;
            let members = u32::try_from(cx.claims.cluster_size()).unwrap_or(u32::MAX);
            config.seed_interval.saturating_mul(members.max(LOOKUP_SHARERS)) / LOOKUP_SHARERS
        } else {
            if !is_early && !self.is_own_seed {
                self.emit_isolated(cx.out);
            }
            let wait = self.wait;
            self.wait = wait.saturating_mul(2).min(config.join_retry_max);
            wait
        };
        // §4.8: the wait has up to 25 % of jitter either way.
        self.due = Some(cx.now + wait / 4 * 3 + jitter(cx.rng, wait / 2));

        self.round += 1;
        // §4.8.4: the next batch of addresses follows once all of this one have been tried.
        if self.seeds.values().all(|seed| seed.tried > 0) {
            self.window = self.window.wrapping_add(1);
        }
        self.burst = config.join_fanout;
        self.is_lookup_wanted = true;
    }

    /// Requests the table from as many of this round's untried seeds as the limits allow now, and
    /// schedules the next try (§4.8.4). Skips the addresses of live members.
    pub(crate) fn try_seeds(&mut self, cx: &mut Context<'_>, sync: &mut AntiEntropy) {
        // Once its time has come, one more seed may be tried even if the burst is used up.
        let waits_until = self.try_at.take();
        let is_time = waits_until.is_some_and(|at| at <= cx.now);
        self.burst = self.burst.max(usize::from(is_time));

        while sync.seeds_asked() < SEED_TRIES_MAX {
            let Some(addr) = self.next_seed() else { return };
            let is_in_view = self.is_in_view(addr, cx.table);
            if !is_in_view && self.burst == 0 {
                // Keep a time that is already scheduled, so that further calls do not postpone it.
                let later = waits_until.filter(|&at| at > cx.now);
                self.try_at = later.or(Some(cx.now + SEED_TRY_INTERVAL));
                return;
            }

            // A live member's address is marked as tried too, so that the round moves past it.
            let round = self.round;
            let tried = self.tries + 1;
            if let Some(seed) = self.seeds.get_mut(&addr) {
                seed.round = round;
                seed.tried = tried;
            }
            if !is_in_view {
                self.tries = tried;
                self.burst -= 1;
                sync.begin(cx, Destination::new(addr, None));
            }
        }
    }

    /// Returns the least recently tried seed that this round has not tried yet.
    fn next_seed(&self) -> Option<SocketAddr> {
        let untried = self.seeds.iter().filter(|(_, seed)| seed.round < self.round);
        untried.min_by_key(|(_, seed)| (seed.tried, seed.order)).map(|(&addr, _)| addr)
    }

    /// Returns whether another live member has the address `addr`.
    fn is_in_view(&self, addr: SocketAddr, table: &Table) -> bool {
        let is_there = |slot| table.get(slot).state.is_live() && table.addr(slot) == addr;
        let known = self.seeds.get(&addr).and_then(|seed| seed.id);
        known.and_then(|id| table.find(id)).is_some_and(is_there)
            || table.iter().skip(1).any(|(slot, _)| is_there(slot))
    }

    /// Schedules the next try of a seed for `now`, because one has just ended. Does nothing if this
    /// round has no seed left.
    pub(crate) fn tried(&mut self, now: Instant) {
        if self.next_seed().is_some() {
            self.try_at = Some(now);
        }
    }

    /// Records that the node `id` answered at the seed address `addr`, and schedules the next try
    /// if none is scheduled.
    pub(crate) fn answered(&mut self, now: Instant, addr: SocketAddr, id: NodeId) {
        if let Some(seed) = self.seeds.get_mut(&addr) {
            seed.id = Some(id);
        }
        if self.try_at.is_none() {
            self.tried(now);
        }
    }

    /// Handles the loss of the last other member: reports the isolation, and schedules a round at
    /// once if the node has begun to join.
    pub(crate) fn begin_again(&mut self, cx: &mut Context<'_>) {
        self.emit_isolated(cx.out);
        if self.due.is_some() {
            self.wait = cx.config.join_retry_min;
            self.due = Some(cx.now);
        }
    }

    /// Emits `Event::Isolated`, unless this isolation was already reported.
    fn emit_isolated(&mut self, out: &mut Outbox) {
        if !core::mem::replace(&mut self.is_isolation_reported, true) {
            out.emit(Event::Isolated);
        }
    }
}
