//! The voter's rules as stories. The fuzz target `leases` runs voters and holders together.

use chinwag::protocol::time::{Instant, Now, WallTime};

use super::Ask::{Attempt, Inherit, Release, Renew, Undo};
use super::Verdict::{Granted, Outranked, Refused, Superseded, Token};
use super::*;
use crate::limits::{SLOTS_MAX, VOTER_NAMES_MAX};

const TERM: Term = Term(Duration::from_secs(4));

fn at(millis: u64) -> Now {
    let nanos = millis * 1_000_000;
    Now { mono: Instant::from_nanos(nanos), wall: WallTime::from_nanos(nanos) }
}

/// A ticket whose token is the wall time at `millis`.
fn ticket(id: u64, millis: u64) -> Ticket {
    Ticket { slot: 0, id, token: millis * 1_000 }
}

/// Each step has its time in milliseconds, the ask, its ticket and the verdict.
fn tell(story: &[(u64, Ask, Ticket, Verdict)]) {
    let mut voter = Voter::new(at(0), TERM);
    for &(millis, ask, ticket, verdict) in story {
        let answer = voter.handle_asks(at(millis), ("jobs", 1), &[(ask, ticket)]);
        assert_eq!(answer.expect("a valid message").verdicts, [verdict], "{ask:?} at {millis}");
    }
}

#[test]
fn a_new_voter_renews_after_a_window_and_grants_after_a_term() {
    let (old, new) = (ticket(1, 1), ticket(2, 4_100));
    tell(&[(499, Renew, old, Refused), (500, Renew, old, Granted), (4_499, Attempt, new, Refused)]);
    tell(&[(3_999, Attempt, new, Refused), (4_000, Attempt, new, Granted)]);
}

#[test]
fn a_token_lies_between_the_earlier_ones_and_half_a_term_ahead() {
    tell(&[
        (4_000, Attempt, ticket(1, 4_000), Token(4_000_001)),
        (5_000, Attempt, ticket(2, 7_001), Token(5_000_000)),
        (5_000, Attempt, ticket(3, 7_000), Granted),
        (5_001, Release, ticket(3, 7_000), Granted),
        (5_002, Attempt, ticket(4, 5_002), Token(7_000_001)),
    ]);
}

#[test]
fn tokens_still_rise_after_the_wall_clock_was_set_back() {
    let mut voter = Voter::new(at(3_600_000), TERM);
    let now = Now { wall: at(10).wall, ..at(3_605_000) };
    let mut ask = |token| {
        let asks = [(Attempt, Ticket { slot: 0, id: token, token })];
        voter.handle_asks(now, ("jobs", 1), &asks).expect("a valid message").verdicts[0]
    };
    assert_eq!([ask(10_000), ask(3_604_000_001)], [Token(3_604_000_001), Granted]);
}

#[test]
fn only_an_heir_takes_a_granted_slot_and_its_failure_changes_nothing() {
    let (first, heir, rival) = (ticket(1, 5_000), ticket(2, 5_100), ticket(3, 5_200));
    tell(&[
        (5_000, Attempt, first, Granted),
        (5_100, Inherit(7), heir, Refused),
        (5_100, Inherit(1), heir, Granted),
        (5_101, Undo, heir, Granted),
        (5_200, Attempt, rival, Refused),
        (5_300, Renew, first, Granted),
        (5_400, Release, rival, Granted),
        (5_400, Attempt, ticket(4, 5_400), Refused),
    ]);
}

#[test]
fn a_late_renewal_revives_no_lease_for_an_heir() {
    let (first, second) = (ticket(1, 5_000), ticket(2, 9_000));
    let begin = [(5_000, Attempt, first, Granted), (9_000, Attempt, second, Granted)];
    let heir = (13_000, Inherit(1), ticket(3, 13_000), Refused);
    tell(&[&begin[..], &[(13_000, Renew, first, Outranked), heir]].concat());
    let released = [(9_001, Release, second, Granted), (9_002, Renew, first, Superseded)];
    tell(&[&begin[..], &released, &[heir]].concat());
}

#[test]
fn another_count_and_too_many_names_are_refused_until_the_grants_expire() {
    let mut voter = Voter::new(at(0), TERM);
    let mut ask = |millis, name: &str, count, token| {
        let answer = voter.handle_asks(at(millis), (name, count), &[(Attempt, ticket(1, token))]);
        answer.map(|answer| answer.verdicts[0])
    };
    for name in 0..VOTER_NAMES_MAX {
        assert_eq!(ask(5_000, &name.to_string(), 8, 7_000), Ok(Granted));
    }
    assert_eq!(ask(8_999, "0", 9, 8_999), Err(VoterError::CountDiffers(8)));
    assert_eq!(ask(8_999, "more", 8, 8_999), Err(VoterError::TooManyNames));
    assert_eq!(ask(9_000, "0", SLOTS_MAX + 1, 9_000), Err(VoterError::TooLarge));
    assert_eq!(ask(9_000, "0", 9, 7_000), Ok(Token(9_000_000)), "forgotten tokens stay refused");
    assert_eq!(ask(9_000, "more", 8, 9_000), Ok(Granted));
    assert_eq!(ask(9_000, "none", 0, 9_000), Ok(Refused));
}
