//! [`Seeds`]: resolves the seeds, through which a node joins (`docs/protocol.md` §4.8.3). It also
//! records why each seed failed, and logs that while the node finds no member
//! (`docs/troubleshooting.md`).
//!
//! Each look-up runs as its own task and posts its result to the node task's inbox. So a slow
//! look-up does not block the others, and each times out after [`LOOKUP_TIMEOUT`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::excerpt;
use chinwag_core::address::Address;
use chinwag_core::id::NodeId;
use chinwag_core::time::Instant;

use crate::base::limits::{
    LOOKUP_TIMEOUT, LOOKUPS_MAX, SEED_WARNING_MAX, SEED_WARNING_MIN, SEEDS_NAMED_MAX,
};
use crate::base::runtime::Alarm;
use crate::base::sync::lock;
use crate::base::text::printable;
use crate::life::own_addresses::OwnAddresses;
use crate::life::owned_task::OwnedTask;
use crate::life::seeds::{SeedList, Source};
use crate::life::state::NodeState;

/// The result of looking up one seed: its addresses, or the error.
pub(super) type Answer = io::Result<Vec<SocketAddr>>;

/// One seed (an address, name or provider to join through), and the state of its look-up.
struct Seed {
    name: String,
    source: Source,
    /// The addresses from the seed's last successful look-up.
    addrs: Vec<SocketAddr>,
    /// The error text of the seed's last look-up, or `None` if that did not fail.
    fault: Option<String>,
    /// Whether the seed needs a look-up in this join round, and that look-up has not started yet.
    is_due: bool,
    /// The sequence number of the seed's running look-up, if any. It matches a result to its seed.
    lookup: Option<u64>,
}

/// A node's seeds, with their resolved addresses, their failures, and the schedule of warnings
/// about failed joins.
pub(super) struct Seeds {
    all: Vec<Seed>,
    /// The number of look-ups started so far. It gives each look-up its sequence number.
    lookups: u64,
    /// Seed addresses that could not be dialled, each with the error text of its last failed dial.
    /// The latest failure is last.
    failures: Vec<(SocketAddr, String)>,
    own: OwnAddresses,
    /// Whether a join round (one attempt at all seeds) has begun since the seed list last changed.
    has_begun: bool,
    /// Whether the one-time warning that a seed cannot reach the advertised address was logged.
    has_warned_of_address: bool,
    /// The earliest time for the next "no seed has answered" warning. `None` means no wait.
    warn_at: Option<Instant>,
    /// The pause after the next "no seed has answered" warning. It doubles each time, up to
    /// `SEED_WARNING_MAX`.
    warning_interval: Duration,
}

impl Seeds {
    pub(super) fn new(own: OwnAddresses) -> Self {
        Self {
            all: Vec::new(),
            lookups: 0,
            failures: Vec::new(),
            own,
            has_begun: false,
            has_warned_of_address: false,
            warn_at: None,
            warning_interval: SEED_WARNING_MIN,
        }
    }

    /// Starts a join round by marking the seeds that need a look-up. `is_alone` means that the node
    /// needs another member and knows none, so the previous round failed: that is logged, at a
    /// limited rate.
    pub(super) fn begin_round(&mut self, now: Instant, is_alone: bool, local: NodeId) {
        if let Some(text) = self.warning(now, is_alone) {
            tracing::warn!(target: "chinwag::join", %local, "{}", printable(&text));
        }
        self.has_begun = true;
        for seed in &mut self.all {
            match seed.source {
                Source::Address(addr) => seed.addrs = vec![addr],
                Source::Name | Source::Provider(_) => seed.is_due = seed.lookup.is_none(),
            }
        }
    }

    /// Replaces the seeds with `list`. Seeds that remain keep their addresses and look-up state.
    pub(super) fn set_list(&mut self, list: &SeedList) {
        self.has_begun = false;

        let mut before = std::mem::take(&mut self.all);
        for (name, source) in list.iter() {
            let known = before.iter().position(|seed| seed.name == *name);
            let mut seed = match known {
                Some(index) => before.swap_remove(index),
                None => Seed {
                    name: name.clone(),
                    source: source.clone(),
                    addrs: Vec::new(),
                    fault: None,
                    is_due: false,
                    lookup: None,
                },
            };
            // A known name may have got another provider.
            seed.source = source.clone();
            self.all.push(seed);
        }

        self.forget_failures();
    }

    /// Logs a warning, once, if the advertised `addr` is loopback or link-local and some seed's
    /// address is not. That seed cannot reach this node.
    pub(super) fn warn_if_unreachable(&mut self, addr: SocketAddr, local: NodeId) {
        let is_local = |addr: &SocketAddr| match addr.ip().to_canonical() {
            IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local(),
        };
        if self.has_warned_of_address || !is_local(&addr) {
            return;
        }

        let remote_seed = self.all.iter().find(|seed| !seed.addrs.iter().all(is_local));
        let Some(Seed { name, .. }) = remote_seed else { return };
        self.has_warned_of_address = true;
        let name = printable(name);
        tracing::warn!(
            target: "chinwag::node", %local,
            "the node tells others to find it at {addr}, which the seed {name} cannot reach: \
             listen on an address of this host's network, or name one with `advertise`"
        );
    }

    /// Spawns the look-ups that are due, keeping at most `LOOKUPS_MAX` running.
    pub(super) fn look_up(&mut self, node: &Arc<NodeState>, now: Instant) {
        let running = self.all.iter().filter(|seed| seed.lookup.is_some()).count();
        let due = self.all.iter_mut().filter(|seed| seed.is_due);
        for seed in due.take(LOOKUPS_MAX.saturating_sub(running)) {
            self.lookups += 1;
            seed.is_due = false;
            seed.lookup = Some(self.lookups);
            spawn_lookup(node, self.lookups, &seed.name, &seed.source, now);
        }
    }

    /// Stores the result of look-up `number`, and returns whether the look-up failed. If its seed
    /// has been removed, ignores the result and returns `false`.
    pub(super) fn answered(&mut self, number: u64, answer: Answer) -> bool {
        let Some(seed) = self.all.iter_mut().find(|seed| seed.lookup == Some(number)) else {
            return false;
        };
        seed.lookup = None;
        seed.fault = match answer {
            Ok(addrs) => {
                seed.addrs = addrs;
                None
            }
            Err(error) => Some(error.to_string()),
        };
        let is_failed = seed.fault.is_some();
        self.forget_failures();
        is_failed
    }

    /// Returns each seed's resolved addresses in canonical form, keyed by the seed's name.
    pub(super) fn by_name(&self) -> BTreeMap<String, Vec<SocketAddr>> {
        let canonical = |addr: &SocketAddr| Address::from(*addr).into();
        let of = |seed: &Seed| seed.addrs.iter().map(canonical).collect();
        self.all.iter().map(|seed| (seed.name.clone(), of(seed))).collect()
    }

    /// Returns the last failure of each seed that has had one, keyed by the seed's name.
    pub(super) fn failures_by_name(&self) -> BTreeMap<String, String> {
        self.all.iter().filter_map(|seed| Some((seed.name.clone(), self.failure(seed)?))).collect()
    }

    /// Returns the names of the seeds that have no address left to try.
    pub(super) fn exhausted(&self) -> BTreeSet<String> {
        let exhausted = self.all.iter().filter(|seed| self.is_exhausted(seed));
        exhausted.map(|seed| seed.name.clone()).collect()
    }

    fn is_exhausted(&self, seed: &Seed) -> bool {
        if seed.addrs.is_empty() {
            return seed.fault.is_some();
        }

        let has_failed = |addr: &SocketAddr| self.failures.iter().any(|(failed, _)| failed == addr);
        seed.addrs.iter().all(|addr| self.own.contains(*addr) || has_failed(addr))
    }

    /// Returns the resolved addresses of all seeds in one list.
    pub(super) fn addrs(&self) -> Vec<SocketAddr> {
        self.all.iter().flat_map(|seed| &seed.addrs).copied().collect()
    }

    /// Records `why` a dial to `addr` failed, if `addr` belongs to a seed. Returns whether it does.
    pub(super) fn dial_failed(&mut self, addr: SocketAddr, why: String) -> bool {
        if !self.all.iter().any(|seed| seed.addrs.contains(&addr)) {
            return false;
        }
        self.failures.retain(|(known, _)| *known != addr);
        self.failures.push((addr, why));
        true
    }

    /// Drops the recorded dial failures of addresses that no longer belong to any seed.
    fn forget_failures(&mut self) {
        let all = &self.all;
        self.failures.retain(|(addr, _)| all.iter().any(|seed| seed.addrs.contains(addr)));
    }

    /// Returns the text of the "no seed has answered" warning if one is due: after the first failed
    /// join round, and then at doubling intervals. Finding a member or changing the seeds resets
    /// the interval.
    fn warning(&mut self, now: Instant, is_alone: bool) -> Option<String> {
        if !is_alone || !self.has_begun {
            self.warn_at = None;
            self.warning_interval = SEED_WARNING_MIN;
            return None;
        }
        if self.warn_at.is_some_and(|at| now < at) {
            return None;
        }

        let text = self.summary()?;
        self.warn_at = Some(now + self.warning_interval);
        self.warning_interval = (self.warning_interval * 2).min(SEED_WARNING_MAX);
        Some(text)
    }

    /// Builds the warning text that says why each seed has not answered, for up to
    /// `SEEDS_NAMED_MAX` seeds. Returns `None` if there is no seed other than this node itself.
    fn summary(&self) -> Option<String> {
        let mut text = String::from("no seed has answered yet, and this node keeps trying: ");
        let others = || self.all.iter().filter(|seed| !self.own.are_all_of(&seed.addrs));
        for (at, seed) in others().take(SEEDS_NAMED_MAX).enumerate() {
            let separator = if at == 0 { "" } else { "; " };
            let _ = write!(text, "{separator}{}: {}", excerpt(&seed.name), self.outcome(seed));
        }
        match others().count() {
            0 => return None,
            count if count > SEEDS_NAMED_MAX => {
                let _ = write!(text, "; and {} more", count - SEEDS_NAMED_MAX);
            }
            _ => {}
        }
        Some(text)
    }

    fn outcome(&self, seed: &Seed) -> String {
        match self.failure(seed) {
            Some(failure) => failure,
            None if seed.addrs.is_empty() => "its look-up is not answered yet".into(),
            None => "no answer".into(),
        }
    }

    /// Returns why the last look-up of `seed` has failed, or else why a dial to it has.
    fn failure(&self, seed: &Seed) -> Option<String> {
        if let Some(fault) = &seed.fault {
            return Some(fault.clone());
        }
        let (addr, why) = self.failures.iter().rfind(|(addr, _)| seed.addrs.contains(addr))?;
        Some(if addr.to_string() == seed.name { why.clone() } else { format!("{why} (at {addr})") })
    }
}

/// A guard that posts a look-up's result to the node task's inbox when dropped. If the look-up
/// panicked or was cancelled, it posts an error.
struct Pending {
    node: Arc<NodeState>,
    number: u64,
    answer: Option<Answer>,
}

impl Pending {
    fn end(mut self, answer: Answer) {
        self.answer = Some(answer);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let gone = || Err(io::Error::other("its look-up ended without an answer"));
        self.node.inbox.post_lookup(self.number, self.answer.take().unwrap_or_else(gone));
    }
}

fn spawn_lookup(node: &Arc<NodeState>, number: u64, name: &str, source: &Source, now: Instant) {
    let pending = Pending { node: node.clone(), number, answer: None };
    let name = name.to_owned();
    let source = source.clone();
    let mut alarm = Alarm::new(&*node.runtime);
    let ends = now + LOOKUP_TIMEOUT;
    OwnedTask::spawn(
        node,
        Box::pin(async move {
            let runtime = pending.node.runtime.clone();
            let answer = alarm.race(ends, source.addresses(&*runtime, &name)).await;
            pending.end(answer.unwrap_or_else(|| {
                let text = format!("its look-up was not answered in {LOOKUP_TIMEOUT:?}");
                Err(io::Error::new(io::ErrorKind::TimedOut, text))
            }));
        }),
    );
}

/// Creates the `Seeds` of `node` from its current seed list and its own addresses.
pub(super) fn of(node: &NodeState) -> Seeds {
    let mut seeds = Seeds::new(node.own_addresses());
    seeds.set_list(&lock(&node.seeds));
    seeds
}

#[cfg(test)]
mod tests;
