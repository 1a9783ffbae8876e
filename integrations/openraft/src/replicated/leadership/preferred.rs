//! [`Preferred`]: the time for which a shard's preferred voter must be ready before it leads.

use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::facts::Facts;
use super::timers::{FOUNDING_TIME, PROBATION, WAIT_MAX, WAIT_MIN};
use crate::shards::preferred;

/// One replica's observations of the preferred voter. Followers keep them too, because any of them
/// may lead next.
#[derive(Default)]
pub(super) struct Preferred {
    voter: Option<u64>,
    role: Role,
    wait: Duration,
    /// The time at which this replica founded the shard, until the voter has led.
    founded_at: Option<Instant>,
    /// The run of the voter, and the time since which each check has found that run ready.
    ready: Option<(u64, Instant)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Role {
    /// This replica has seen no other voter lead.
    #[default]
    First,
    Follower,
    /// The voter took over from another leader at this time.
    LeaderSince(Instant),
}

impl Preferred {
    pub(super) fn new(facts: &Facts) -> Self {
        let voter = preferred(facts.own.all_voters().into_iter(), facts.shard).first().copied();
        let founded_at = (!facts.own.founded_with.is_empty()).then_some(facts.now);
        Self { voter, wait: WAIT_MIN, founded_at, ..Self::default() }
    }

    /// Records which voter is preferred, and whether it leads. Returns that voter.
    pub(super) fn handle_facts(&mut self, facts: &Facts) -> Option<u64> {
        let anew = Self { founded_at: None, ..Self::new(facts) };
        if anew.voter != self.voter {
            *self = anew;
        }
        if facts.leader.is_some_and(|it| Some(it.node) == self.voter) {
            self.handle_leading(facts.now);
        } else if facts.leader.is_some() {
            if let Role::LeaderSince(since) = self.role {
                let was_brief = facts.now.since(since) < PROBATION;
                self.wait = if was_brief { WAIT_MAX.min(2 * self.wait) } else { WAIT_MIN };
            }
            self.role = Role::Follower;
        }
        self.voter
    }

    pub(super) fn handle_leading(&mut self, now: Instant) {
        if self.role == Role::Follower {
            self.role = Role::LeaderSince(now);
        }
        self.founded_at = None;
        self.ready = None;
    }

    /// Records that this run of the voter is ready. Returns whether it has waited long enough.
    pub(super) fn handle_ready(&mut self, now: Instant, run: u64) -> bool {
        self.ready.take_if(|(known, _)| *known != run);
        let (_, since) = *self.ready.get_or_insert((run, now));
        let is_founding = self.founded_at.is_some_and(|at| now.since(at) < FOUNDING_TIME);
        is_founding || now.since(since) >= self.wait
    }

    pub(super) const fn handle_unready(&mut self) {
        self.ready = None;
    }
}
