//! Finding the cluster, and finding it again (`docs/protocol.md` §4.8).
//!
//! ```text
//! round ──> names are looked up ──> addresses ──> tries, a few at once ──> the next round
//! ```
//!
//! Rounds go on for as long as the node runs: with a growing wait while it is alone, at a slow and
//! steady rate afterwards. Dead members are pinged, ever more rarely. So the sides of a partition find
//! each other with no help.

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

/// Members of a cluster that share one look-up in each `seed_interval`.
const LOOKUP_SHARERS: u32 = 8;

/// What is known of the address of a seed.
#[derive(Clone, Copy, Debug)]
struct Seed {
    /// Who answered there last.
    id: Option<NodeId>,
    /// Which of the node's tries was the last one when it was tried, or seen in the view; 0: it was
    /// neither yet.
    tried: u64,
    /// The round in which it was tried, or seen in the view.
    round: u64,
    /// Its place among those that were not tried yet.
    order: u64,
}

/// The search for seeds.
#[derive(Debug, Default)]
pub(crate) struct Join {
    /// When the next round begins; `None` until the user has the node join.
    due: Option<Instant>,
    /// The wait after the next round that finds nobody.
    wait: Duration,
    is_lookup_wanted: bool,
    /// Whether the user has asked for the next round, so that no round has failed before it.
    is_early: bool,
    seeds: BTreeMap<SocketAddr, Seed>,
    /// Whether the last look-up gave the node's own address and no other one.
    is_own_seed: bool,
    /// Rounds begun.
    round: u64,
    /// Tries begun; the first one is 1.
    tries: u64,
    /// Of more addresses than take part at once, the first one that does, counted in [`SEEDS_MAX`]
    /// of them.
    window: usize,
    /// Tries that may begin without waiting.
    burst: usize,
    /// When the next try may begin, if there is something to try.
    try_at: Option<Instant>,
    /// Whether the user knows that nobody else is in the view.
    is_isolation_reported: bool,
}

impl Join {
    pub(crate) fn new(config: &Config) -> Self {
        Self { wait: config.join_retry_min, ..Self::default() }
    }

    /// Begins the next round at once, because the user asks for it.
    pub(crate) fn begin_now(&mut self, now: Instant, config: &Config) {
        self.due = Some(now);
        self.is_early = true;
        self.wait = config.join_retry_min;
    }

    /// Begins the next round at once, if the node has begun to join.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.due = self.due.map(|due| due.min(now));
    }

    /// Returns whether the seeds are to be looked up: true once for each round.
    #[inline]
    pub(crate) fn poll_lookup(&mut self) -> bool {
        core::mem::take(&mut self.is_lookup_wanted)
    }

    /// Another member is in the view, so the next isolation is reported again.
    pub(crate) const fn found(&mut self) {
        self.is_isolation_reported = false;
    }

    /// When a round or a try begins.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due.into_iter().chain(self.try_at).min()
    }

    /// The seeds have these addresses. Of more than [`SEEDS_MAX`], each round takes the next ones.
    pub(crate) fn set_seeds(&mut self, cx: &mut Context<'_>, addrs: &[SocketAddr]) {
        let own = cx.table.addr(LOCAL);
        let addrs: Vec<SocketAddr> = addrs.iter().map(|&addr| Address::from(addr).into()).collect();
        self.is_own_seed = !addrs.is_empty() && addrs.iter().all(|&addr| addr == own);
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

    /// Begins the round that is due, if one is, and as many tries as may begin now.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>, sync: &mut AntiEntropy) {
        if cx.table.has_left() {
            (self.due, self.try_at) = (None, None);
            return;
        }
        if self.due.is_some_and(|due| due <= cx.now) {
            self.begin_round(cx);
        }
        self.try_seeds(cx, sync);
    }

    /// Has all names looked up and every seed tried that is not in the view.
    fn begin_round(&mut self, cx: &mut Context<'_>) {
        let (config, is_early) = (cx.config, core::mem::take(&mut self.is_early));
        let wait = if cx.table.live_count() > 0 {
            // §4.8.1: about as many look-ups in a cluster of any size.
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
        self.due = Some(cx.now + wait / 4 * 3 + jitter(cx.rng, wait / 2));
        self.round += 1;
        if self.seeds.values().all(|seed| seed.tried > 0) {
            self.window = self.window.wrapping_add(1);
        }
        self.burst = config.join_fanout;
        self.is_lookup_wanted = true;
    }

    /// Begins as many tries as may begin now (§4.8.4).
    pub(crate) fn try_seeds(&mut self, cx: &mut Context<'_>, sync: &mut AntiEntropy) {
        let waits_until = self.try_at.take();
        let is_time = waits_until.is_some_and(|at| at <= cx.now);
        self.burst = self.burst.max(usize::from(is_time));
        while sync.seeds_asked() < SEED_TRIES_MAX {
            let Some(addr) = self.next_seed() else { return };
            let is_in_view = self.is_in_view(addr, cx.table);
            if !is_in_view && self.burst == 0 {
                let later = waits_until.filter(|&at| at > cx.now);
                self.try_at = later.or(Some(cx.now + SEED_TRY_INTERVAL));
                return;
            }
            let (round, tried) = (self.round, self.tries + 1);
            if let Some(seed) = self.seeds.get_mut(&addr) {
                (seed.round, seed.tried) = (round, tried);
            }
            if !is_in_view {
                (self.tries, self.burst) = (tried, self.burst - 1);
                sync.begin(cx, Destination::new(addr, None));
            }
        }
    }

    /// The seed to try next in this round: the one that was tried longest ago.
    fn next_seed(&self) -> Option<SocketAddr> {
        let untried = self.seeds.iter().filter(|(_, seed)| seed.round < self.round);
        untried.min_by_key(|(_, seed)| (seed.tried, seed.order)).map(|(&addr, _)| addr)
    }

    /// Whether a live member has this address.
    fn is_in_view(&self, addr: SocketAddr, table: &Table) -> bool {
        let is_there = |slot| table.get(slot).state.is_live() && table.addr(slot) == addr;
        let known = self.seeds.get(&addr).and_then(|seed| seed.id);
        known.and_then(|id| table.find(id)).is_some_and(is_there)
            || table.iter().skip(1).any(|(slot, _)| is_there(slot))
    }

    /// A try of a seed is over: the next one need not wait.
    pub(crate) fn tried(&mut self, now: Instant) {
        if self.next_seed().is_some() {
            self.try_at = Some(now);
        }
    }

    /// Whoever has answered at `addr` is `id`.
    pub(crate) fn answered(&mut self, now: Instant, addr: SocketAddr, id: NodeId) {
        if let Some(seed) = self.seeds.get_mut(&addr) {
            seed.id = Some(id);
        }
        if self.try_at.is_none() {
            self.tried(now);
        }
    }

    /// The last other member is gone: a round begins at once, if the node has begun to join.
    pub(crate) fn begin_again(&mut self, cx: &mut Context<'_>) {
        self.emit_isolated(cx.out);
        if self.due.is_some() {
            self.wait = cx.config.join_retry_min;
            self.due = Some(cx.now);
        }
    }

    /// Says once that nobody else is in the view.
    fn emit_isolated(&mut self, out: &mut Outbox) {
        if !core::mem::replace(&mut self.is_isolation_reported, true) {
            out.emit(Event::Isolated);
        }
    }
}
