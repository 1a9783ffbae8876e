//! [`Balancers`]: the two [`Balancer`]s of one method (`docs/protocol.md` §5.16.7).
//!
//! A background call yields to others, so its duration must not divert them. The *main* balancer
//! therefore sees only whether such a call has failed. The *background* balancer compares
//! background calls with each other, and finds the members at which they hang or are slow.
//!
//! A background call obeys both. With its own balancer alone, rare background calls would keep
//! going to a member that the other calls know to be sick.

use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::rpc::Priority;
use chinwag_core::select::{Preference, Topology};
use chinwag_core::time::Instant;

use super::balancer::{Balancer, Candidates, Outcome, TrackedCall};

/// The recent balanced calls of one method. Its methods are those of a [`Balancer`].
#[derive(Debug, Default)]
pub(crate) struct Balancers {
    /// The balancer that sees all calls. It also collects the other one's ejections.
    pub(crate) main: Balancer,
    /// `None` until the method has a background call.
    background: Option<Box<Balancer>>,
}

impl Balancers {
    pub(crate) fn prune(&mut self, view: &Topology) {
        self.main.prune(view);
        if let Some(background) = &mut self.background {
            background.prune(view);
        }
    }

    #[inline]
    pub(crate) fn begin(
        &mut self,
        now: Instant,
        member: NodeId,
        priority: Priority,
    ) -> TrackedCall {
        match priority {
            Priority::Background => self.begin_background(now, member),
            Priority::Normal => self.main.begin(now, member),
        }
    }

    #[inline(never)]
    fn begin_background(&mut self, now: Instant, member: NodeId) -> TrackedCall {
        self.main.begin_untimed(now, member);
        self.background.get_or_insert_default().begin(now, member)
    }

    #[inline]
    pub(crate) fn end(
        &mut self,
        now: Instant,
        mut call: TrackedCall,
        priority: Priority,
        took: Duration,
        outcome: Outcome,
    ) {
        if priority == Priority::Background {
            self.background.get_or_insert_default().end(now, call, took, outcome);
            call = call.untimed();
        }
        self.main.end(now, call, took, outcome);
    }

    #[inline]
    pub(crate) fn ejects(&mut self, now: Instant, member: NodeId, among: &Candidates<'_>) -> bool {
        match among.priority() {
            Priority::Background => self.ejects_background(now, member, among),
            Priority::Normal => self.main.ejects(now, member, among),
        }
    }

    #[inline(never)]
    fn ejects_background(&mut self, now: Instant, member: NodeId, among: &Candidates<'_>) -> bool {
        if self.main.ejects(now, member, &among.for_main_balancer()) {
            return true;
        }

        let background = self.background.get_or_insert_default();
        let is_ejected = background.ejects(now, member, &among.judged_also_by(&self.main));
        self.main.ejections.append(&mut background.ejections);
        is_ejected
    }

    #[inline]
    pub(crate) fn balance(
        &mut self,
        now: Instant,
        selected: NodeId,
        preference: Preference,
        among: &Candidates<'_>,
        is_usable: impl Fn(NodeId) -> bool + Copy,
    ) -> NodeId {
        match among.priority() {
            Priority::Background => {
                self.balance_background(now, selected, preference, among, &is_usable)
            }
            Priority::Normal => self.main.balance(now, selected, preference, among, is_usable),
        }
    }

    /// Asks one balancer after the other. Neither moves the call to a member that the other finds
    /// sick.
    #[inline(never)]
    fn balance_background(
        &mut self,
        now: Instant,
        selected: NodeId,
        preference: Preference,
        among: &Candidates<'_>,
        is_usable: &dyn Fn(NodeId) -> bool,
    ) -> NodeId {
        let main = &mut self.main;
        let background = self.background.get_or_insert_default();

        let suits_background = |id| !background.is_sick(now, id) && is_usable(id);
        let candidates = among.for_main_balancer();
        let selected = main.balance(now, selected, preference, &candidates, suits_background);

        let suits_main = |id| !main.is_sick(now, id) && is_usable(id);
        let candidates = among.judged_also_by(main);
        let selected = background.balance(now, selected, preference, &candidates, suits_main);

        main.ejections.append(&mut background.ejections);
        selected
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::Outcome::{Failure, Success, Unanswered};
    use super::Priority::{Background, Normal};
    use super::*;
    use crate::balance::balancer::CandidateSets;

    /// Ends five calls at each of two members in the given ways. Returns whether each member is
    /// then ejected for ordinary calls, and for background calls.
    fn ejected_after(calls: [(Priority, Outcome); 2]) -> [[bool; 2]; 2] {
        let now = Instant::ZERO;
        let members = [1, 2].map(NodeId::new);
        let mut balancers = Balancers::default();
        for (member, (priority, outcome)) in members.into_iter().zip(calls) {
            for _ in 0..5 {
                let call = balancers.begin(now, member, priority);
                balancers.end(now, call, priority, Duration::from_millis(20), outcome);
            }
        }

        let all = Arc::new(Topology::new(1, NodeId::new(9), "", members.map(|id| (id, ""))));
        let sets = CandidateSets::default();
        [Normal, Background].map(|priority| {
            let among = sets.of(1, false, priority, || all.clone());
            members.map(|member| balancers.ejects(now, member, &among))
        })
    }

    #[test]
    fn background_calls_obey_both_balancers_and_keep_a_member_to_call() {
        const NONE: [bool; 2] = [false, false];
        const FIRST: [bool; 2] = [true, false];

        for (calls, expected) in [
            ([(Normal, Unanswered), (Normal, Success)], [FIRST, FIRST]),
            ([(Background, Failure), (Normal, Success)], [FIRST, FIRST]),
            ([(Background, Unanswered), (Normal, Success)], [NONE, FIRST]),
            ([(Normal, Failure), (Background, Unanswered)], [FIRST, FIRST]),
        ] {
            assert_eq!(ejected_after(calls), expected, "{calls:?}");
        }
    }
}
