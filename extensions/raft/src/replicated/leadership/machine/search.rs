//! The rule `Search`: a replica that hears no leader asks its peers for one.

use std::collections::BTreeMap;

use super::{Leadership, Next};
use crate::replicated::history::is_left_out;
use crate::replicated::leadership::facts::Facts;
use crate::replicated::leadership::messages::{Action, Event, ProbeKind};
use crate::replicated::leadership::timers::Rule;
use crate::replicated::wire::ProbeAnswer;

impl Leadership {
    /// A leader calls only the replicas that its log names, and tells none that it was removed. So
    /// a replica that has heard no leader for 1 s searches for it. A learner then asks to be added,
    /// and any other replica finds out whether it still votes.
    pub(super) fn search_silent_leader(&mut self, event: Event, facts: &Facts) -> Next {
        match event {
            Event::Due if self.must_search(facts) => return self.begin_search(facts),
            Event::Due => self.search_interval = self.timing.search_every,
            Event::Probed => {
                if let Some(action) = self.end_search(facts) {
                    return Next::Do(action);
                }
            }
            _ => {}
        }
        Next::Wait(self.search_interval)
    }

    /// Returns whether the leader is silent, and a search could tell the replica anything new.
    fn must_search(&self, facts: &Facts) -> bool {
        if self.has_heard_leader_within(self.timing.search_after, facts.now) {
            return false;
        }
        // The replica knows already why no leader calls it.
        if self.contact.is_outside {
            return false;
        }
        // A learner must not ask for the log of a group that its program may not have meant.
        if facts.own.is_learner {
            return !facts.awaits_founders;
        }

        // An empty replica of a shard may have been moved away. Any other empty replica is taken
        // for a new voter, which stays unready until it is added.
        let is_new_voter = facts.shard.is_none() && facts.own.all_voters().is_empty();
        !is_new_voter
    }

    /// Probes the known nodes. Each search of one silence lengthens the interval by a quarter.
    fn begin_search(&mut self, facts: &Facts) -> Next {
        let longer = self.search_interval + self.search_interval / 4;
        self.search_interval = longer.min(self.timing.election_max);

        self.contact.known.extend(facts.own.all_voters());
        let kind = ProbeKind::Search(facts.own.progress.unwrap_or_default());
        Next::Do(Action::Probe(self.contact.known.clone(), self.timing.silence_max, kind))
    }

    /// Learns the voters from the answers to a search. Returns the action of a learner that has
    /// found its leader.
    fn end_search(&mut self, facts: &Facts) -> Option<Action> {
        let progress = facts.own.progress.unwrap_or_default();
        let answers = self.table.answers(Rule::Search, facts.own.group());

        // A leader whose log ends before this replica's could name outdated voters.
        let leader = answers.iter().find(|(_, answer)| answer.leads_past(progress));
        let Some((&leader, answer)) = leader else {
            self.end_search_without_leader(answers, facts);
            return None;
        };

        self.contact.known = answer.all_voters();
        if facts.own.is_learner {
            return Some(Action::JoinAsLearner(leader));
        }
        self.contact.is_outside = !self.contact.known.contains(&facts.id);
        None
    }

    fn end_search_without_leader(
        &mut self,
        mut answers: BTreeMap<u64, ProbeAnswer>,
        facts: &Facts,
    ) {
        // The next search also asks the voters that the peers know.
        self.contact.known.extend(answers.values().flat_map(ProbeAnswer::all_voters));

        // A shard without a leader goes by the voters in the most recent log, which may be its own.
        answers.insert(facts.id, facts.own.clone());
        let may_be_moved =
            facts.shard.is_some() && !facts.own.is_learner && !self.hears_leader(facts.now);
        if may_be_moved && is_left_out(facts.id, &answers) {
            self.contact.is_outside = true;
        }
    }
}
