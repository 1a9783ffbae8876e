use std::sync::Arc;

use chinwag_core::rpc::Priority;

use super::Outcome::*;
use super::*;

const FIRST: NodeId = NodeId::new(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Admit,
    /// The member is passed over, and is to be reported.
    Eject(Symptom),
    StillEjected,
}

/// A balancer over members from 1 on, and its clock. The tests ask about member 1.
struct Fixture {
    balancer: Balancer,
    among: Arc<Topology>,
    sets: CandidateSets,
    now: Instant,
}

impl Fixture {
    /// Gives each member calls of 20 ms with these outcomes, and then this many open calls.
    fn new(members: &[(&[Outcome], u32)]) -> Self {
        let ids = (1..).map(NodeId::new).take(members.len());
        let among = Topology::new(1, NodeId::new(99), "", ids.clone().map(|id| (id, "")));
        let mut fixture = Self {
            balancer: Balancer::default(),
            among: among.into(),
            sets: CandidateSets::default(),
            now: Instant::ZERO,
        };
        for (id, (outcomes, open)) in ids.zip(members) {
            outcomes.iter().for_each(|outcome| fixture.call(id, 20, *outcome));
            (0..*open).for_each(|_| _ = fixture.balancer.begin(fixture.now, id));
        }
        fixture
    }

    fn call(&mut self, member: NodeId, took_ms: u64, outcome: Outcome) {
        let call = self.balancer.begin(self.now, member);
        self.balancer.end(self.now, call, Duration::from_millis(took_ms), outcome);
    }

    fn verdict_after(&mut self, ms: u64) -> Verdict {
        self.now = self.now + Duration::from_millis(ms);
        let among = self.sets.of(1, false, Priority::Normal, || self.among.clone());
        if !self.balancer.ejects(self.now, FIRST, &among) {
            return Verdict::Admit;
        }
        self.balancer.ejections.pop().map_or(Verdict::StillEjected, |it| Verdict::Eject(it.1))
    }
}

#[test]
fn a_member_is_ejected_for_failing_or_hanging_while_another_may_succeed() {
    let failing = Verdict::Eject(Symptom::Failing);
    let hanging = Verdict::Eject(Symptom::Hanging);
    let verdict = |members: &[(&[Outcome], u32)], ms| Fixture::new(members).verdict_after(ms);
    assert_eq!(verdict(&[(&[Failure; 5], 0), (&[Success], 0)], 0), failing);
    assert_eq!(verdict(&[(&[Unanswered; 5], 0), (&[Failure; 5], 0), (&[], 0)], 0), failing);
    assert_eq!(verdict(&[(&[Success], 5), (&[Success], 0)], 541), hanging);
    let opaque = &[OpaqueReply][..];
    assert_eq!(verdict(&[(opaque, 5), (opaque, 0), (opaque, 0)], 541), hanging);
    assert_eq!(verdict(&[(opaque, 5), (opaque, 0), (opaque, 0), (&[Refusal], 0)], 541), hanging);
    assert_eq!(verdict(&[(opaque, 5), (opaque, 5), (opaque, 0)], 541), Verdict::Admit);
    for (members, ms) in [
        ([(&[Failure; 4][..], 0), (&[Success], 0)], 0),
        ([(&[RequestError; 8], 0), (&[Success], 0)], 0),
        ([(&[Refusal; 8], 0), (&[Success], 0)], 0),
        ([(&[Failure; 5], 0), (&[Failure, Failure, Success], 0)], 0),
        ([(&[Failure; 5], 0), (&[Refusal], 0)], 0),
        ([(&[Failure; 5], 0), (&[RequestError; 8], 0)], 0),
        ([(&[Success], 5), (&[Success], 0)], 540),
        ([(&[Success], 4), (&[Success], 0)], 900),
        ([(&[Success], 5), (&[Success], 1)], 900),
        ([(&[Success], 5), (&[], 1)], 900),
        ([(&[], 5), (&[Success], 0)], 900),
    ] {
        assert_eq!(verdict(&members, ms), Verdict::Admit, "{members:?} after {ms} ms");
    }
}

#[test]
fn only_failed_trials_lengthen_the_wait_and_one_reply_ends_an_ejection() {
    for (outcome, waits) in [(Failure, [1, 1, 2, 4, 8, 16, 16]), (Unanswered, [1; 7])] {
        let mut fixture = Fixture::new(&[(&[outcome; 5], 0), (&[Success], 0)]);
        assert_eq!(fixture.verdict_after(0), Verdict::Eject(Symptom::Failing));
        for wait in waits {
            assert_eq!(fixture.verdict_after(wait * 1_000 - 1), Verdict::StillEjected);
            assert_eq!(fixture.verdict_after(1), Verdict::Admit);
            fixture.call(FIRST, 20, outcome);
        }
        fixture.call(FIRST, 20, Success);
        assert_eq!(fixture.verdict_after(0), Verdict::Admit);
    }
}

#[test]
fn a_member_that_fails_rare_calls_is_ejected_too() {
    let mut fixture = Fixture::new(&[(&[], 0), (&[Success], 0)]);
    for _ in 0..5 {
        assert_eq!(fixture.verdict_after(2_000), Verdict::Admit);
        fixture.call(FIRST, 20, Failure);
    }
    assert_eq!(fixture.verdict_after(2_000), Verdict::Eject(Symptom::Failing));
}

#[test]
fn a_dropped_call_counts_only_if_its_reply_was_overdue() {
    for (took_ms, verdict) in [(30, Verdict::Admit), (31, Verdict::Eject(Symptom::Failing))] {
        let mut fixture = Fixture::new(&[(&[], 0), (&[Success], 0)]);
        (0..5).for_each(|_| fixture.call(FIRST, took_ms, Abandoned));
        assert_eq!(fixture.verdict_after(0), verdict);
    }
}

#[test]
fn only_the_failures_of_untimed_calls_count() {
    for (outcome, verdict) in [
        (None, Verdict::Admit),
        (Some(Success), Verdict::Admit),
        (Some(Unanswered), Verdict::Admit),
        (Some(Abandoned), Verdict::Admit),
        (Some(Failure), Verdict::Eject(Symptom::Failing)),
    ] {
        let mut fixture = Fixture::new(&[(&[Success], 0), (&[Success], 0)]);
        for _ in 0..5 {
            fixture.balancer.begin_untimed(fixture.now, FIRST);
            let call = TrackedCall { member: FIRST, number: None };
            if let Some(outcome) = outcome {
                fixture.balancer.end(fixture.now, call, Duration::from_secs(9), outcome);
            }
        }
        assert_eq!(fixture.verdict_after(900), verdict, "{outcome:?}");
        assert_eq!(fixture.balancer.record(FIRST).backlog(), 0);
        assert!(!fixture.balancer.is_far_slower(FIRST, NodeId::new(2)));
    }
}

#[test]
fn a_busy_member_gives_its_turn_to_one_that_is_not_idle_because_of_errors() {
    let chosen = |members: &[(&[Outcome], u32)]| {
        let Fixture { balancer, among, now, .. } = Fixture::new(members);
        balancer.less_busy(now, FIRST, || among.after(FIRST), |_| true).get()
    };
    assert_eq!(chosen(&[(&[Success], 3), (&[Success], 3)]), 1);
    assert_eq!(chosen(&[(&[Success], 3), (&[Success], 2), (&[Success], 1)]), 3);
    assert_eq!(chosen(&[(&[Success], 3), (&[RequestError, Success], 0), (&[Refusal], 0)]), 1);
    assert_eq!(chosen(&[(&[RequestError], 3), (&[RequestError], 0)]), 2);
    assert_eq!(chosen(&[(&[OpaqueReply], 3), (&[OpaqueReply], 0)]), 1);
    assert_eq!(chosen(&[(&[OpaqueReply], 3), (&[OpaqueReply], 2), (&[OpaqueReply], 0)]), 2);
    assert_eq!(chosen(&[(&[Failure; 5], 3), (&[Success], 0)]), 1, "this call is its trial");
}

#[test]
fn a_member_that_is_always_selected_gets_only_its_turn_if_it_may_be_failing() {
    for (outcome, expected) in [(Success, 6), (RequestError, 2), (OpaqueReply, 2)] {
        let Fixture { mut balancer, among, sets, now } = Fixture::new(&[(&[outcome][..], 0); 3]);
        let among = sets.of(1, false, Priority::Normal, || among);
        let chosen = (0..6).map(|_| balancer.limit_to_turn(now, FIRST, &among, |_| true));
        assert_eq!(chosen.filter(|id| *id == FIRST).count(), expected, "{outcome:?}");
    }
}

#[test]
fn a_summary_from_before_a_common_outage_ejects_no_further_member() {
    let mut fixture = Fixture::new(&[(&[Success], 0), (&[Failure; 5], 0)]);
    let among = fixture.sets.of(1, false, Priority::Normal, || fixture.among.clone());
    assert!(fixture.balancer.ejects(fixture.now, NodeId::new(2), &among));
    (0..5).for_each(|_| fixture.call(FIRST, 0, Failure));
    assert_eq!(fixture.verdict_after(0), Verdict::Admit);
}

#[test]
fn substitutes_are_reused_briefly_and_only_in_their_own_set_and_view() {
    let Fixture { among: all, sets, now, .. } = Fixture::new(&[(&[][..], 0); 30]);
    let among = sets.of(1, false, Priority::Normal, || all.clone());
    among.find_substitutes(now, |id| id == FIRST);
    let len_after = |ms| Some(among.recent_substitutes(now + Duration::from_millis(ms))?.len());
    assert_eq!([29, 30].map(len_after), [Some(29), None]);
    assert!(sets.of(1, true, Priority::Normal, || all.clone()).recent_substitutes(now).is_none());
    let next = all.next(2, all.local(), "", [(FIRST, "")]);
    assert!(sets.of(2, false, Priority::Normal, || next.into()).recent_substitutes(now).is_none());
}
