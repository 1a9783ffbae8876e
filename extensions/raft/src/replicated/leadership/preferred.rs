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
    role: PreferredRole,
    /// The time for which the voter must be ready before it gets the leadership.
    wait: Duration,
    /// The time at which this replica founded the shard, until the voter has led.
    founded_at: Option<Instant>,
    /// The run of the voter, and the time since which each check has found that run ready.
    ready: Option<(u64, Instant)>,
}

/// The role of the preferred voter, as this replica has last seen it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum PreferredRole {
    /// This replica has seen no other voter lead.
    #[default]
    First,
    /// Another voter leads.
    Follower,
    /// The voter took over from another leader at this time.
    LeaderSince(Instant),
}

impl Preferred {
    pub(super) fn new(facts: &Facts) -> Self {
        let has_founded = !facts.own.founded_with.is_empty();
        Self {
            voter: preferred_voter(facts),
            wait: WAIT_MIN,
            founded_at: has_founded.then_some(facts.now),
            ..Self::default()
        }
    }

    /// Records which voter is preferred, and whether it leads. Returns that voter.
    pub(super) fn handle_facts(&mut self, facts: &Facts) -> Option<u64> {
        // The observations of one voter say nothing of the next, which gets the usual wait.
        let voter = preferred_voter(facts);
        if voter != self.voter {
            *self = Self { voter, wait: WAIT_MIN, ..Self::default() };
        }

        match facts.leader {
            Some(leader) if Some(leader.node) == voter => self.handle_leading(facts.now),
            Some(_) => self.handle_following(facts.now),
            None => {}
        }
        voter
    }

    /// Records that the voter leads. Its probation begins if it has taken over from another leader.
    pub(super) fn handle_leading(&mut self, now: Instant) {
        if self.role == PreferredRole::Follower {
            self.role = PreferredRole::LeaderSince(now);
        }
        self.founded_at = None;
        self.ready = None;
    }

    /// Records that another voter leads. The wait doubles if the preferred one has lost the
    /// leadership during its probation, and is the shortest again if it has lost it later.
    fn handle_following(&mut self, now: Instant) {
        if let PreferredRole::LeaderSince(since) = self.role {
            let was_brief = now.since(since) < PROBATION;
            self.wait = if was_brief { WAIT_MAX.min(2 * self.wait) } else { WAIT_MIN };
        }
        self.role = PreferredRole::Follower;
    }

    /// Records that this run of the voter is ready. Returns whether it has waited long enough.
    pub(super) fn handle_ready(&mut self, now: Instant, run: u64) -> bool {
        let since = match self.ready {
            Some((known_run, since)) if known_run == run => since,
            // A voter that has restarted between two checks has not stayed up.
            _ => now,
        };
        self.ready = Some((run, since));

        let is_founding = self.founded_at.is_some_and(|at| now.since(at) < FOUNDING_TIME);
        is_founding || now.since(since) >= self.wait
    }

    /// Records that a check has not found the voter ready, so that its wait begins anew.
    pub(super) const fn handle_unready(&mut self) {
        self.ready = None;
    }
}

fn preferred_voter(facts: &Facts) -> Option<u64> {
    preferred(facts.own.all_voters().into_iter(), facts.shard).first().copied()
}
