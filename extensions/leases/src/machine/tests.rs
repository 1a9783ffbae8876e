//! Scenario tests of the voter and the quorum. The fuzz target `leases` runs all state machines
//! together.

use chinwag::protocol::time::{Instant, Now, WallTime};

use super::Ask::{Attempt, Release, Renew, Reserve, Undo};
use super::Verdict::{Granted, HeldBy, Outranked, Refused, Superseded, Token};
use super::*;
use crate::limits::{SLOTS_MAX, VOTER_NAMES_MAX};

const TERM: Term = Term(Duration::from_secs(4));
const RUN: u64 = 77;
const ASKER: NodeId = NodeId::new(9);

fn at(millis: u64) -> Now {
    let nanos = millis * 1_000_000;
    Now { mono: Instant::from_nanos(nanos), wall: WallTime::from_nanos(nanos) }
}

/// A lease id whose token is the wall time at `millis`.
fn lease_id(id: u64, millis: u64) -> LeaseId {
    LeaseId { slot: 0, id, token: millis * 1_000 }
}

fn inherit(LeaseId { id, token, .. }: LeaseId) -> Ask {
    Ask::Inherit { id, token }
}

fn list(ids: &[u64]) -> VoterList {
    VoterList(ids.iter().copied().map(NodeId::new).collect())
}

/// A voter, and the properties of the requests that it gets.
struct Story {
    voter: Voter,
    run: Option<u64>,
    is_stable: bool,
}

impl Story {
    /// Starts a voter at `millis`. Requests come from a stable node, and name the voter's run.
    fn from(millis: u64) -> Self {
        Self { voter: Voter::new(at(millis), TERM, RUN), run: Some(RUN), is_stable: true }
    }

    fn ask(
        &mut self,
        now: Now,
        slots: (&str, u32),
        ask: (Ask, LeaseId),
    ) -> Result<Answer, VoterError> {
        let request = Request { run: self.run, is_stable: self.is_stable, asks: vec![ask] };
        self.voter.handle_request(now, &Quorum::new(TERM, list(&[1])), ASKER, slots, &request)
    }

    /// Sends each step's request, and asserts the verdict. A step has a time in milliseconds, a
    /// request, its lease id and the expected verdict.
    #[track_caller]
    fn tell(mut self, steps: &[(u64, Ask, LeaseId, Verdict)]) -> Self {
        for &(millis, ask, lease_id, verdict) in steps {
            let answer =
                self.ask(at(millis), ("jobs", 1), (ask, lease_id)).expect("a valid message");
            assert_eq!(answer.verdicts, [verdict], "the verdict on {ask:?} at {millis}");
        }
        self
    }
}

#[track_caller]
fn tell(steps: &[(u64, Ask, LeaseId, Verdict)]) -> Story {
    Story::from(0).tell(steps)
}

#[test]
fn a_new_voter_renews_after_a_stretched_window_and_grants_after_a_stretched_term() {
    let old = lease_id(1, 1);
    let new = lease_id(2, 4_900);
    let refused = (5_399, Attempt, new, HeldBy(ASKER));
    tell(&[(599, Renew, old, Refused), (600, Renew, old, Granted), refused]);
    tell(&[(4_799, Attempt, new, Refused), (4_800, Attempt, new, Granted)]);
    let run = |millis| Story::from(0).ask(at(millis), ("jobs", 1), (Undo, old)).map(|it| it.run);
    assert_eq!([run(599), run(600)], [Ok(None), Ok(Some(RUN))]);
}

#[test]
fn a_token_lies_between_the_earlier_ones_and_half_a_term_ahead() {
    tell(&[
        (4_800, Attempt, lease_id(1, 4_000), Token(4_800_000)),
        (5_000, Attempt, lease_id(2, 7_001), Token(5_000_000)),
        (5_000, Attempt, lease_id(3, 7_000), Granted),
        (5_001, Release, lease_id(3, 7_000), Granted),
        (5_002, Attempt, lease_id(4, 5_002), Token(7_000_001)),
    ]);
}

#[test]
fn tokens_still_rise_after_the_wall_clock_was_set_back_and_the_voter_says_so() {
    let mut story = Story::from(3_600_000);
    let now = Now { wall: at(10).wall, ..at(3_605_000) };
    let mut ask = |token| {
        let ask = (Attempt, LeaseId { slot: 0, id: token, token });
        let answer = story.ask(now, ("jobs", 1), ask).expect("a valid message");
        assert_eq!(answer.state, VoterState::ClockSetBack);
        answer.verdicts[0]
    };
    assert_eq!([ask(10_000), ask(3_604_000_001)], [Token(3_604_000_001), Granted]);
}

#[test]
fn only_an_heir_takes_a_granted_slot_and_its_failure_changes_nothing() {
    let first = lease_id(1, 5_000);
    let heir = lease_id(2, 5_100);
    let rival = lease_id(3, 5_200);
    tell(&[
        (5_000, Attempt, first, Granted),
        (5_100, inherit(lease_id(7, 5_000)), heir, Refused),
        (5_100, inherit(first), heir, Granted),
        (5_101, Undo, heir, Granted),
        (5_200, Attempt, rival, HeldBy(ASKER)),
        (5_300, Renew, first, Granted),
        (5_400, Release, lease_id(9, 4_900), Granted),
        (5_400, Attempt, lease_id(4, 5_400), HeldBy(ASKER)),
    ]);
}

#[test]
fn an_expired_grant_waits_for_an_heir_or_a_stable_node() {
    let first = lease_id(1, 5_000);
    let next = lease_id(2, 60_000);
    let expired = || Story { is_stable: false, ..tell(&[(5_000, Attempt, first, Granted)]) };
    expired().tell(&[(60_000, Attempt, next, Refused), (60_000, inherit(first), next, Granted)]);
    expired().tell(&[(60_000, Release, first, Granted), (60_000, Attempt, next, Granted)]);
    tell(&[(5_000, Attempt, first, Granted), (60_000, Attempt, next, Granted)]);
}

#[test]
fn a_late_renewal_revives_no_lease_for_an_heir() {
    let first = lease_id(1, 5_000);
    let second = lease_id(2, 10_000);
    let heir = lease_id(3, 15_000);
    let begin = || tell(&[(5_000, Attempt, first, Granted), (10_000, Attempt, second, Granted)]);
    begin().tell(&[(15_000, Renew, first, Outranked), (15_000, inherit(first), heir, Refused)]);
    begin().tell(&[
        (10_001, Release, second, Granted),
        (10_002, Renew, first, Superseded),
        (15_000, inherit(first), heir, Superseded),
    ]);
}

#[test]
fn an_attempt_still_counts_after_many_later_ones_were_undone() {
    let attempts = (1..=20).map(|n| (5_000 * n, Attempt, lease_id(n, 5_000 * n), Granted));
    let undos = (3..=20).map(|n| (200_000, Undo, lease_id(n, 5_000 * n), Granted));
    let heir = (200_000, inherit(lease_id(1, 5_000)), lease_id(99, 200_000), Refused);
    tell(&attempts.chain(undos).chain([heir]).collect::<Vec<_>>());
}

/// The voter has restarted at 10 s, so it cannot know whether a lease has followed `old`.
#[test]
fn a_restarted_voter_lets_only_a_confirmed_lease_be_inherited() {
    let old = lease_id(1, 5_000);
    let heir = lease_id(2, 16_000);
    let renewed =
        |run, ask| Story { run, ..Story::from(10_000) }.tell(&[(11_500, ask, old, Granted)]);
    renewed(Some(RUN), Reserve).tell(&[(16_000, inherit(old), heir, Refused)]);
    renewed(Some(RUN + 1), Renew).tell(&[(16_000, inherit(old), heir, Refused)]);
    renewed(Some(RUN), Renew).tell(&[
        (11_600, inherit(old), heir, Token(11_600_000)),
        (11_600, inherit(old), lease_id(3, 11_600), Granted),
    ]);
    // A token from a fast clock can exceed the voter's floor. It is still refused, because a lease
    // that the voter granted before its restart may not have expired.
    let fast = lease_id(4, 14_100);
    Story::from(10_000).tell(&[(14_000, inherit(fast), lease_id(5, 14_200), Refused)]);
}

#[test]
fn another_count_and_too_many_names_are_refused_until_the_grants_expire() {
    let mut story = Story::from(0);
    let mut ask = |millis, name: &str, count, token| {
        let answer = story.ask(at(millis), (name, count), (Attempt, lease_id(1, token)));
        answer.map(|answer| (answer.verdicts[0], answer.run == Some(RUN)))
    };
    for name in 0..VOTER_NAMES_MAX {
        assert_eq!(ask(5_000, &name.to_string(), 8, 7_000), Ok((Granted, true)));
    }
    assert_eq!(ask(9_799, "0", 9, 9_799), Err(VoterError::CountDiffers(8)));
    assert_eq!(ask(9_799, "more", 8, 9_799), Err(VoterError::TooManyNames));
    assert_eq!(ask(9_800, "0", SLOTS_MAX + 1, 9_800), Err(VoterError::TooLarge));
    let forgotten = ask(9_800, "0", 9, 7_000);
    assert_eq!(forgotten, Ok((Token(9_800_000), false)), "forgotten tokens stay refused");
    assert_eq!(ask(9_800, "more", 8, 9_800), Ok((Granted, false)));
    assert_eq!(ask(9_800, "none", 0, 9_800), Ok((Refused, false)));
}

/// Gives `quorum` a prompt answer with `lists` from `voter` at `millis`.
fn hear(quorum: &mut Quorum, millis: u64, voter: u64, lists: &[&[u64]]) -> bool {
    let lists = lists.iter().map(|ids| list(ids)).collect();
    let answer = Answer { run: None, state: VoterState::Ready, lists, verdicts: Vec::new() };
    quorum.handle_answer(at(millis).mono, (voter.into(), at(millis).mono), &answer)
}

#[test]
fn a_quorum_is_a_majority_of_every_list_in_force() {
    let old: &[u64] = &[1, 2, 3];
    let new: &[u64] = &[1, 2, 3, 4, 5];
    let mut quorum = Quorum::new(TERM, list(new));
    let suffice = |quorum: &Quorum, ids: &[u64]| quorum.agreed(|id| ids.contains(&id.get()));
    assert!(suffice(&quorum, &[3, 4, 5]) && !suffice(&quorum, &[1, 2]));

    hear(&mut quorum, 0, 3, &[new, old]);
    assert!(!suffice(&quorum, &[3, 4, 5]) && suffice(&quorum, &[2, 3, 4]));
    assert_eq!(quorum.lists_to_pass_on(), [list(new)], "hearsay is not passed on");
    hear(&mut quorum, 1_000, 3, &[new]);
    hear(&mut quorum, 1_000, 6, &[old]);
    assert_eq!(quorum.lists().len(), 1, "only listed voters count");

    hear(&mut quorum, 2_000, 1, &[old]);
    hear(&mut quorum, 60_000, 3, &[new]);
    assert_eq!(quorum.lists_to_pass_on(), [list(new), list(old)], "silence retires nothing");
    for (millis, count) in [(61_000, 2), (65_799, 2), (65_800, 1)] {
        hear(&mut quorum, millis, 1, &[new]);
        assert_eq!(quorum.lists().len(), count, "a replaced list stays while its grants last");
    }
}

#[test]
fn an_eviction_retires_a_list_that_was_passed_on_or_replaced() {
    let mut quorum = Quorum::new(TERM, list(&[1, 2, 3]));
    hear(&mut quorum, 0, 2, &[&[1, 2, 3], &[3], &[3, 4, 5]]);
    hear(&mut quorum, 0, 3, &[&[3, 4]]);
    hear(&mut quorum, 1, 3, &[&[1, 2, 3]]);
    quorum.retire(|id| id.get() == 3, |_| true);
    assert_eq!(quorum.lists(), &[list(&[1, 2, 3]), list(&[3, 4, 5])].into());
}

#[test]
fn an_answer_with_invalid_lists_is_ignored() {
    let mut quorum = Quorum::new(TERM, list(&[1]));
    let many = Vec::from_iter(0..16);
    for lists in [&[][..], &[&[][..]], &[&[2, 1]], &[&many], &[&[1][..]; 32]] {
        assert!(!hear(&mut quorum, 0, 1, lists), "{lists:?}");
    }
    assert_eq!((quorum.lists().len(), quorum.contact_at()), (1, None));
}

#[test]
fn a_node_is_stable_after_a_term_without_a_gap() {
    let mut quorum = Quorum::new(TERM, list(&[1, 2, 3]));
    let steps = [(0, false), (3_000, false), (4_000, true), (7_001, false), (10_000, false)];
    for (millis, is_stable) in steps.into_iter().chain([(11_001, true)]) {
        (1..=2).for_each(|voter| _ = hear(&mut quorum, millis, voter, &[&[1, 2, 3]]));
        assert_eq!(quorum.is_stable(at(millis).mono), is_stable, "at {millis}");
    }
    hear(&mut quorum, 14_000, 3, &[&[1, 2, 3]]);
    assert!(!quorum.is_stable(at(14_002).mono), "one voter is no quorum");
}

/// `Event::Superseded` names only the slot, so its reader would mistake it for the later offer's.
#[test]
fn a_holder_takes_no_offer_before_the_refusal_of_the_last_one_is_read() {
    let mut holder = Holder::new(TERM, 1, 0);
    let mut quorum = Quorum::new(TERM, list(&[1]));
    let now = at(9_000);
    let outdated = lease_id(1, 5_000);
    let latest = lease_id(2, 6_000);
    holder.compete(|_| false);
    assert_eq!(holder.inherit(now.mono, outdated), Takeover::Begun);
    holder.handle_timeout(now, &quorum);
    let (voter, _) = holder.poll_request(now, &quorum).expect("it asks");
    let lists = vec![list(&[1])];
    let verdicts = vec![Superseded];
    let answer = Answer { run: None, state: VoterState::Ready, lists, verdicts };
    holder.handle_answer(now, &mut quorum, voter, Some(&answer));
    assert_eq!(holder.inherit(now.mono, latest), Takeover::Busy);
    assert_eq!(holder.poll_event(), Some(Event::Superseded(0)));
    assert_eq!(holder.inherit(now.mono, latest), Takeover::Begun);
}
