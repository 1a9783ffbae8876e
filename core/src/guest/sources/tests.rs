use super::*;
use crate::guest::dead;
use crate::id::Epoch;
use crate::membership::{Death, GoneMember};
use crate::time::{Instant, Now, WallTime};

/// Returns a member whose port equals its id.
fn member(id: u16) -> Member {
    Member::new(NodeId::new(id.into()), Epoch::new(1), ([10, 0, 0, 1], id).into())
}

fn silent(id: u16) -> Member {
    dead(&member(id), Cause::Silence)
}

fn left(id: u16) -> Member {
    Member { state: State::Left, ..member(id) }
}

/// Returns a guest's view in which the members 1 to `live` are live.
fn view(live: u16, gone: &[Member]) -> Snapshot {
    let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(0) };
    let gone = gone.iter().map(|it| GoneMember::new(it.clone(), now, Duration::ZERO)).collect();
    Snapshot { version: 1, local: left(0), members: (1..=live).map(member).collect(), gone }
}

/// §5.15.6.
#[test]
fn the_alternatives_to_a_source_include_the_dead_but_no_leaver() {
    let addrs = alternatives(&view(2, &[left(3), silent(4)]), Some(NodeId::new(1)));
    assert_eq!(addrs, [member(2).addr, member(4).addr]);
}

/// §5.15.8.
#[test]
fn a_guest_moves_only_to_a_joined_member_that_sees_more_live_ones() {
    for (current, offered, is_isolated, rank, moves) in [
        (1, 2, false, Rank::Joined, true),
        (2, 2, false, Rank::Joined, false),
        (3, 2, false, Rank::Joined, false),
        (0, 1, false, Rank::Alone, false),
        (0, 1, true, Rank::Isolated, false),
        (1, 5, true, Rank::Isolated, false),
    ] {
        let candidate = Candidate::new(&view(offered, &[]), is_isolated);
        assert_eq!(candidate.rank(), rank, "{candidate:?}");
        let current = view(current, &[]);
        assert_eq!(candidate.is_on_larger_side(&current), moves, "{candidate:?}, {current:?}");
    }
}

/// §5.15.8.
#[test]
fn a_guest_searches_only_while_the_silent_outnumber_the_live() {
    let own_death = Death::new(Cause::OneWay, [NodeId::new(9)]);
    let quarantined = Member { death: Some(own_death.into()), ..silent(9) };
    for (live, second, searches) in [
        (1, silent(9), true),
        (2, silent(9), false),
        (1, dead(&member(9), Cause::OneWay), true),
        (1, dead(&member(9), Cause::Refused), false),
        (1, quarantined, false),
        (1, left(9), false),
    ] {
        let view = view(live, &[silent(8), second]);
        assert_eq!(SilentMajority::of(&view).is_some(), searches, "{view:?}");
    }
}

/// §5.15.8.
#[test]
fn the_silent_are_asked_in_turn_with_pauses_that_double_up_to_a_minute() {
    let majority = SilentMajority::of(&view(1, &[silent(8), silent(9)])).expect("two against one");
    for (nth, id, millis) in
        [(0, 9, 50), (1, 8, 100), (2, 9, 200), (11, 8, 60_000), (100, 9, 60_000)]
    {
        let attempt = (member(id).addr, Duration::from_millis(millis));
        assert_eq!(majority.attempts().nth(nth), Some(attempt), "attempt {nth}");
    }
}
