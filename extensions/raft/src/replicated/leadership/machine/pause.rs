//! The rules `Progress`, `Links` and `Majority`: a leader probes its followers, and pauses if it
//! cannot commit.

use std::time::Duration;

use super::{Leadership, Next, Pause};
use crate::replicated::leadership::facts::Facts;
use crate::replicated::leadership::messages::{Action, Event, ProbeKind};
use crate::replicated::leadership::timers::{Rule, Timing};

impl Leadership {
    /// Each second, a leader probes the followers that lack entries and have confirmed none since.
    /// One that receives a snapshot or begins new transactions is slow, and not stalled.
    pub(super) fn track_progress(
        &mut self,
        event: Event,
        facts: &Facts,
        elapsed: Duration,
    ) -> Next {
        if event == Event::Due {
            let laggards = self.table.update_laggards(facts);
            if !laggards.is_empty() {
                let timeout = self.timing.progress_every;
                return Next::Do(Action::Probe(laggards, timeout, ProbeKind::Small));
            }
        }
        Next::Wait(self.timing.progress_every.saturating_sub(elapsed))
    }

    /// The leader's own link may drop large packets if a live follower is stalled, or last answered
    /// 1 to 5 s ago. The leader then sends all voters a padded probe, at most every 5 s. It sends
    /// none without such a sign, because a lost one stops a connection that small entries pass.
    ///
    /// It pauses if a majority's probes time out, although later heartbeats are answered over new
    /// connections. A link that is merely slow delays those heartbeats too.
    pub(super) fn try_links(&mut self, event: Event, facts: &Facts, elapsed: Duration) -> Next {
        let Timing { silence_max, election_max, stall_max, progress_every, .. } = self.timing;

        if event == Event::Probed {
            if self.loses_large_packets(facts) {
                self.leader_state.pause = Some(Pause::CannotCommit);
                self.leader_state.blocked_at = facts.committed;
                // `Majority` ends the pause once the others have had the time for an election.
                self.timers.set(Rule::Majority, facts.now + election_max);
            }
            return Next::Wait(stall_max.saturating_sub(elapsed));
        }

        // The usual gap between two heartbeats needs no earlier check.
        let silence = facts.longest_silence_in(self.timing.verdict_every..stall_max);
        if silence >= progress_every || facts.is_any_live(&self.stalled(facts)) {
            return Next::Do(Action::Probe(facts.other_voters(), silence_max, ProbeKind::Padded));
        }
        Next::Wait(progress_every - silence)
    }

    /// Returns whether a majority answers heartbeats, while the padded probes of a majority have
    /// timed out.
    fn loses_large_packets(&self, facts: &Facts) -> bool {
        let is_heard = facts.since_quorum_ack < self.timing.silence_max;
        is_heard && facts.own.is_majority(|&voter| self.has_lost_padded_probe(voter, facts))
    }

    /// Returns whether the padded probe of a live `voter` has timed out. The timeout of a dead one
    /// says nothing of the leader's link.
    fn has_lost_padded_probe(&self, voter: u64, facts: &Facts) -> bool {
        facts.is_live(voter) && self.table.has_timed_out(Rule::Links, voter)
    }

    /// A leader pauses if no majority has answered for 2 s, so that the followers which it still
    /// reaches help to elect another. openraft's `quorum_loss_probe_interval` would do so at the
    /// end of the lease, and thus depose a process that stalls for half a second.
    ///
    /// It also pauses if it can commit nothing while the other voters might. For example, its disk
    /// hangs and it has lost the link to one of two followers, or its link drops large packets. A
    /// hung disk alone is no reason. If all disks are slow, no other leader could be elected.
    ///
    /// A pause ends with its cause, or after 4 s. The leader then sends heartbeats for as long.
    pub(super) fn pause_without_majority(&mut self, event: Event, facts: &Facts) -> Next {
        let Timing { silence_max, election_max, recheck_min, .. } = self.timing;

        // This leader has heard of no successor during its pause, so it tries again.
        if self.leader_state.pause.take().is_some() {
            return Next::Wait(election_max);
        }

        if event == Event::Probed {
            // A commit during the probes has shown that the leader is not blocked.
            let is_still_blocked = facts.committed == self.leader_state.blocked_at;
            if is_still_blocked && self.might_others_commit(facts) {
                self.leader_state.pause = Some(Pause::CannotCommit);
            }
        } else if facts.since_quorum_ack >= silence_max {
            self.leader_state.pause = Some(Pause::QuorumLost);
        } else if self.misses_too_many_voters(facts) {
            self.leader_state.blocked_at = facts.committed;
            return Next::Do(self.probe_stalled_voters(facts));
        }

        if self.leader_state.pause.is_some() {
            return Next::Wait(election_max);
        }
        let until_unheard = silence_max.saturating_sub(facts.since_quorum_ack);
        Next::Wait(until_unheard.max(recheck_min))
    }

    /// Returns whether the voters on which the leader can count are no majority.
    fn misses_too_many_voters(&self, facts: &Facts) -> bool {
        let missing = self.missing_voters(facts);
        !facts.own.is_majority(|voter| !missing.contains(voter))
    }

    /// Returns the probes that tell a voter with a slow disk from one that gets no large packets. A
    /// silent voter needs none, because it is known to be out of reach.
    fn probe_stalled_voters(&self, facts: &Facts) -> Action {
        let stalled = self.stalled_voters(facts);
        let answering = stalled.difference(&self.silent_voters(facts)).copied().collect();
        Action::Probe(answering, self.timing.silence_max, ProbeKind::Padded)
    }

    /// Returns whether a majority without this leader might commit under another one.
    fn might_others_commit(&self, facts: &Facts) -> bool {
        facts.own.is_majority(|&voter| voter != facts.id && self.might_follow_another(voter, facts))
    }

    /// Returns whether `voter` might work with another leader. One that the padded probe has
    /// reached is stalled by its own disk, and would be so under any leader. Any other live voter
    /// works, or lacks only a good link to this leader.
    fn might_follow_another(&self, voter: u64, facts: &Facts) -> bool {
        facts.is_live(voter) && !self.table.has_reached(Rule::Majority, voter)
    }
}
