//! The rules `Preferred` and `Accepts`, by which a working leader hands over to another voter.

use super::{Leadership, Next};
use crate::handover::ASK_TIMEOUT;
use crate::replicated::leadership::facts::Facts;
use crate::replicated::leadership::messages::{Action, Event, ProbeKind};
use crate::replicated::leadership::timers::{self, Rule};

impl Leadership {
    /// To spread the leaders of shards, a leader hands over to the shard's preferred voter once
    /// that has been ready for 10 s, or at once in the shard's first minute. The wait doubles, up
    /// to 640 s, whenever that voter loses the leadership again within five minutes.
    pub(super) fn yield_to_preferred(&mut self, event: Event, facts: &Facts) -> Next {
        if event == Event::Done {
            // A transfer that has failed then counts as a leadership that was lost at once.
            self.preferred.handle_leading(facts.now);
        } else if let Some(voter) = self.preferred.handle_facts(facts)
            && let Some(action) = self.check_preferred(voter, event, facts)
        {
            return Next::Do(action);
        }
        Next::Wait(timers::PREFERRED_EVERY)
    }

    /// Returns the next action in one check of the preferred `voter`, or `None` at its end.
    fn check_preferred(&mut self, voter: u64, event: Event, facts: &Facts) -> Option<Action> {
        let answers = self.table.answers(Rule::Preferred, None);
        let run = answers.get(&voter).map(|answer| answer.run);

        match (event, run) {
            // The probe tells the voter's run, so that a restart between two checks is noticed.
            (Event::Due, _) if facts.can_serve && voter != facts.id => {
                Some(Action::Probe([voter].into(), ASK_TIMEOUT, ProbeKind::Small))
            }
            // The voter runs. It must also be willing to lead, and have caught up.
            (Event::Probed, Some(_)) => Some(Action::FindSuccessor(vec![voter])),
            (Event::Successor(Some(_)), Some(run)) => {
                let has_waited = self.preferred.handle_ready(facts.now, run);
                // A leader that stops or leaves has a hand-over of its own under way.
                (has_waited && facts.may_campaign).then_some(Action::HandOver(voter))
            }
            // A change of the group has delayed the hand-over, which says nothing of the voter.
            (Event::Skipped, _) => None,
            // The check has failed, or this replica could not make it. So the wait begins anew.
            _ => {
                self.preferred.handle_unready();
                None
            }
        }
    }

    /// A leader without file descriptors keeps its majority over the connections that it has, but
    /// shuts out a voter that reconnects. So it hands over, at most every 10 s, if its node has
    /// failed to accept a connection within 2 s in which a live voter was silent.
    pub(super) fn yield_without_descriptors(&mut self, event: Event, facts: &Facts) -> Next {
        match event {
            Event::Due if facts.is_any_live(&self.silent_voters(facts)) => {
                return Next::Do(Action::CountFailedAccepts);
            }
            // No voter is shut out, so the failures until now do not count.
            Event::Due => self.leader_state.failed_accepts = None,
            Event::FailedAccepts(count) => {
                let before = self.leader_state.failed_accepts.replace(count);
                let has_failed_again = before.is_some_and(|before| count > before);
                if facts.can_serve && has_failed_again {
                    return Next::Do(Action::FindSuccessor(successors(facts)));
                }
            }
            Event::Successor(Some(id)) => return Next::Do(Action::HandOver(id)),
            Event::Done => return Next::Wait(timers::ACCEPTS_PAUSE),
            _ => {}
        }
        Next::Wait(timers::ACCEPTS_EVERY)
    }
}

/// Returns the other voters in the order in which a leader without descriptors asks them to lead.
/// The next id comes first, so that two such nodes do not just take turns.
fn successors(facts: &Facts) -> Vec<u64> {
    let mut voters = Vec::from_iter(facts.other_voters());
    voters.sort_by_key(|voter| voter.wrapping_sub(facts.id));
    voters
}
