//! The rule `Learners`: a leader stops sending its log to replicas that need it no longer.

use std::mem;

use chinwag::Code;

use super::{Leadership, Next};
use crate::replicated::leadership::facts::Facts;
use crate::replicated::leadership::messages::{Action, Event, ProbeKind};
use crate::replicated::leadership::timers::{self, Rule};
use crate::replicated::wire::Ids;

impl Leadership {
    /// Every 2 s, a leader removes the learners that have stopped or died, and the new voters whose
    /// change was abandoned a minute ago.
    pub(super) fn drop_gone_learners(&mut self, event: Event, facts: &Facts) -> Next {
        let Facts { id, ref learners, .. } = *facts;
        let silence_max = self.timing.silence_max;

        match event {
            // Adding a learner also completes an interrupted change, and keeps the outgoing voters
            // as learners. Such a leader serves no request, and its heartbeats prevent an election.
            Event::Due if learners.contains(&id) => return Next::Do(Action::RemoveSelf),
            Event::Due if facts.can_serve && !learners.is_empty() => {
                return Next::Do(Action::Probe(learners.clone(), silence_max, ProbeKind::Small));
            }
            // A change counts as abandoned only after a minute of unbroken checks.
            Event::Due => self.leader_state.copied_at.clear(),
            Event::Probed => {
                return Next::Do(Action::RemoveLearners(self.find_gone_learners(facts)));
            }
            _ => {}
        }
        Next::Wait(silence_max)
    }

    /// Returns the probed learners that need the log no longer. Records since when each new voter
    /// has had its copy.
    fn find_gone_learners(&mut self, facts: &Facts) -> Ids {
        let copied_before = mem::take(&mut self.leader_state.copied_at);
        let mut gone = Ids::new();

        for (id, reply) in self.table.replies(Rule::Learners) {
            let is_gone = match reply {
                // It wants the log for good, or is a new voter that still copies it.
                Ok(answer) if answer.is_learner || answer.is_catching_up => false,
                // It is a new voter that has its copy, and waits for a change to give it its vote.
                Ok(_) => {
                    let copied_at = copied_before.get(&id).copied().unwrap_or(facts.now);
                    self.leader_state.copied_at.insert(id, copied_at);
                    facts.now.since(copied_at) >= timers::ABANDONED_AFTER
                }
                // Its replica has stopped, or its node has died. Any other failure may pass.
                Err(code) => *code == Code::UnknownService || !facts.is_live(id),
            };
            if is_gone {
                gone.insert(id);
            }
        }
        gone
    }
}
