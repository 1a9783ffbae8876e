//! The rules `CatchUp` and `LeaderLag`, which measure the age of the replica's state.

use std::time::Duration;

use super::{Leadership, Next};
use crate::replicated::leadership::facts::Facts;
use crate::replicated::leadership::messages::{Action, Event, ProbeKind};
use crate::replicated::leadership::timers::{self, Rule};
use crate::replicated::wire::{Ids, Position};

impl Leadership {
    /// Each second, a replica asks the leader, which may be itself, for its last entry. When it has
    /// synced and applied that entry, it has all that was written when it asked. That also shows a
    /// disk that hangs. The commit index in the leader's calls could not tell, because a call can
    /// wait long before it is sent.
    pub(super) fn catch_up(&mut self, event: Event, facts: &Facts, elapsed: Duration) -> Next {
        match event {
            Event::Due if self.hears_leader(facts.now) => self.ask_leader(facts),
            Event::Probed => {
                let Some(last) = self.read_leader(Rule::CatchUp, facts) else {
                    // The leader may be changing, and the state ages meanwhile. So ask again soon.
                    return Next::Wait(timers::RETRY_EVERY.saturating_sub(elapsed));
                };
                self.timers.set(Rule::LeaderLag, facts.now + timers::ASK_EVERY);
                Next::Do(Action::AwaitEntry(last))
            }
            Event::Done => {
                // The state is complete as of the question, and not as of now.
                self.contact.complete_at = Some(facts.now - elapsed);
                self.timers.stop(Rule::LeaderLag);
                self.timers.set(Rule::Readiness, facts.now);
                Next::Wait(timers::ASK_EVERY.saturating_sub(elapsed))
            }
            // There is no leader to ask.
            _ => Next::Wait(timers::ASK_EVERY.saturating_sub(elapsed)),
        }
    }

    /// While a replica waits for that entry, it goes on asking how slow the leader's writes are.
    pub(super) fn renew_leader_lag(&mut self, event: Event, facts: &Facts) -> Next {
        if event == Event::Due {
            return self.ask_leader(facts);
        }

        self.read_leader(Rule::LeaderLag, facts);
        Next::Wait(timers::ASK_EVERY)
    }

    /// Probes the node of this replica's vote, which is the leader if there is one.
    fn ask_leader(&self, facts: &Facts) -> Next {
        let leader = Ids::from_iter(facts.own.progress.map(|progress| progress.vote.node));
        Next::Do(Action::Probe(leader, self.timing.silence_max, ProbeKind::Small))
    }

    /// Records the leader's lag. Returns its last entry, if it has answered as the leader.
    fn read_leader(&mut self, rule: Rule, facts: &Facts) -> Option<Position> {
        let answers = self.table.answers(rule, facts.own.group());
        let Some(leader) = answers.values().find(|answer| answer.leads) else {
            // Without a leader's report of slow writes, the state may be no older than usual.
            self.contact.leader_lag = Duration::ZERO;
            return None;
        };

        self.contact.leader_lag = leader.lag;
        leader.progress?.last
    }
}
