//! The rule `Readiness`: whether the replica can serve, and the reason if it cannot.

use super::{Leadership, Next};
use crate::replicated::leadership::facts::Facts;
use crate::replicated::leadership::messages::{Unready, Verdict};
use crate::replicated::wire::is_outgoing;

impl Leadership {
    /// A voter or a learner is ready while it hears a leader and has caught up. Any other replica
    /// is ready unless its handle has searched in vain for 4 s.
    pub(super) fn judge_readiness(&mut self, facts: &Facts) -> Next {
        // No leader calls a leader. For it, the last answer of a majority counts as that call.
        if facts.can_serve {
            self.handle_leader_heard(facts.now - facts.since_quorum_ack);
        }

        let unready = self.why_unready(facts);
        let lacks_leader = self.lacks_leader(facts);
        self.verdict = Some(Verdict { unready, lacks_leader });
        Next::Wait(self.timing.verdict_every)
    }

    /// Returns the reason why the replica is not ready, or `None` if it is ready.
    fn why_unready(&self, facts: &Facts) -> Option<Unready> {
        // A replica that can save nothing has failed, whatever it hears.
        if facts.is_disk_hung {
            return Some(Unready::HungDisk(self.timing.stall_max));
        }

        if self.hears_leader(facts.now) && !self.contact.is_outside {
            return self.why_unready_with_leader(facts);
        }

        // A voter and a learner keep a copy of the state, which ages without a leader.
        if self.lacks_leader(facts) {
            return Some(self.why_voter_lacks_leader(facts));
        }
        if facts.own.is_learner {
            return Some(Unready::LearnerWithoutLeader);
        }

        // No leader calls any other replica, so only its handle can tell that none is reachable.
        // A search as short as an election is no failure.
        let searched_for = facts.now.since(self.contact.search_began.unwrap_or(facts.now));
        (searched_for >= self.timing.election_max).then_some(Unready::HandleWithoutLeader)
    }

    /// Returns the reason why a replica that hears a leader, or leads, is not ready.
    fn why_unready_with_leader(&self, facts: &Facts) -> Option<Unready> {
        if let Some(rival) = facts.rival {
            // Two groups accept writes under one name, and only an operator can choose one.
            Some(Unready::Rival(rival))
        } else if self.is_caught_up(facts.now) {
            None
        } else if facts.elected_with.is_some() {
            // A leader has every entry, so it waits for the disks or for `apply`.
            Some(Unready::LeaderBehind)
        } else {
            Some(Unready::Behind)
        }
    }

    /// Returns the most specific reason why a voter that hears no leader is not ready.
    fn why_voter_lacks_leader(&self, facts: &Facts) -> Unready {
        // A replica has a vote watermark if it has joined an existing group with an empty log.
        let has_joined = facts.own.progress.is_some_and(|progress| progress.watermark.is_some());

        if has_joined && facts.awaits_founders {
            // The program may have meant to found a second group under a name that is in use.
            Unready::WithoutFounders
        } else if facts.own.all_voters().is_empty() {
            // The log is empty. A leader calls only the replicas that its own log names.
            Unready::NeverCalled
        } else if facts.sync_time > self.timing.sync_time_max {
            // A vote counts only once it is synced, so a slow disk can make every election fail.
            Unready::NoLeaderOnSlowDisk(self.timing.sync_time_max)
        } else {
            Unready::NoLeader
        }
    }

    /// Returns whether the replica votes, as far as it knows, and hears no leader.
    fn lacks_leader(&self, facts: &Facts) -> bool {
        self.is_voter(facts) && !self.contact.is_outside && !self.hears_leader(facts.now)
    }

    /// Returns whether the replica's own log, or else its bootstrap, makes it a voter.
    fn is_voter(&self, facts: &Facts) -> bool {
        let voters = facts.own.all_voters();

        // The log of a removed voter usually ends within that change. A shard that has moved away
        // must not make this node unready whenever it lacks a leader.
        let is_moved = facts.shard.is_some() && is_outgoing(facts.id, &facts.own.voters);
        if voters.contains(&facts.id) && !is_moved {
            return true;
        }

        // A partial log may lack the very entry that has added this replica.
        let is_log_partial = voters.is_empty() || facts.is_below_watermark;
        is_log_partial && self.contact.is_named_voter
    }
}
