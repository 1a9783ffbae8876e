//! §5.12.

use core::time::Duration;

use super::*;
use crate::rpc::types::sizes::{MESSAGE_CHARGE, charge_of};

const MS: Duration = Duration::from_millis(1);

fn at(ms: u32) -> Instant {
    Instant::ZERO + MS * ms
}

/// §5.12.1.
#[test]
fn a_charge_is_the_padded_body_and_an_event() {
    assert_eq!([0, 1, 16, 17].map(charge_of), [128, 144, 144, 160]);
    // An event takes at most twice the memory that is charged for it.
    assert!(
        size_of::<crate::rpc::Event>() <= 2 * MESSAGE_CHARGE,
        "{}",
        size_of::<crate::rpc::Event>()
    );
}

/// §5.12.7.
#[test]
fn an_answer_larger_than_the_window_goes_alone() {
    let mut out = Outflow::new(1_000);
    assert!(out.is_open());
    out.begin(50_000);
    assert!(!out.is_open());
    out.raise(51_000).expect("more");
    assert!(out.is_open());
}

/// §5.12.6.
#[test]
fn a_chunk_begins_when_all_of_it_fits() {
    let mut out = Outflow::new(1_000);
    let mut into = Inflow::new(1_000, 100);
    assert!(out.has_room(1_000) && !out.has_room(1_001));
    out.begin(900);
    assert!(out.has_room(100) && !out.has_room(101));
    into.begin_within(at(0), 900).expect("it fits");
    assert_eq!(into.begin_within(at(0), 101), Err(Overdrawn));
    assert_eq!((into.begin_within(at(0), 100), into.held()), (Ok(()), 1_000));
}

/// §5.12.8.
#[test]
fn totals_never_go_back_and_the_largest_is_no_overflow() {
    let mut out = Outflow::new(100);
    assert_eq!(out.raise(99), Err(TakenBack));
    assert_eq!(out.raise(100), Ok(()));
    assert_eq!(out.raise(u64::MAX), Ok(()));
    out.begin(u32::MAX);
    assert!(out.is_open());
    assert_eq!(out.raise(u64::MAX - 1), Err(TakenBack));
    assert!(!Outflow::new(0).is_open(), "no window, no message");
}

/// §5.12.8.
#[test]
fn grants_come_in_halves_of_the_window() {
    let mut into = Inflow::new(1_000, 100);
    let mut grants = 0;
    for _ in 0..100 {
        into.begin_within(at(0), 100).expect("what is released is granted in time");
        into.release(at(0), 100);
        if into.is_grant_due() {
            into.grant();
            grants += 1;
        }
    }
    assert_eq!((grants, into.held()), (20, 0));
}

/// §5.12.8.
#[test]
fn the_largest_chunk_fits_once_all_earlier_ones_are_taken() {
    for (largest, small) in [(1_000, 1), (1_000, 499), (900, 101), (600, 450)] {
        let mut into = Inflow::new(1_000, largest);
        into.begin_within(at(0), small).expect("it is the first");
        into.release(at(0), small);
        assert!(into.is_grant_due(), "{largest} after {small}");
        into.grant();
        assert!(!into.is_grant_due());
        assert_eq!(into.begin_within(at(0), largest), Ok(()));
    }
}

/// Returns whether a window of one chunk is the limit at a round trip of 20 ms, if the chunk after
/// a grant at 0 ms begins, is complete, and is taken at these times.
fn is_limit([begun, complete, taken]: [u32; 3], trip_min: Duration) -> bool {
    let mut into = Inflow::new(1_000, 1_000);
    into.begin_within(at(0), 1_000).expect("credit");
    into.complete(at(0));
    assert_eq!(into.release(at(0), 1_000), None, "the first chunk has needed no grant");
    into.handle_grant_due(at(0));
    into.grant();

    into.begin_within(at(begun), 1_000).expect("credit");
    into.complete(at(complete));
    into.release(at(taken), 1_000).expect("it has needed the grant").show_limit(20 * MS, trip_min)
}

/// §5.12.6.
#[test]
fn a_window_is_the_limit_if_both_ends_wait_for_its_grant() {
    for (case, times, expected) in [
        ("both wait", [20, 20, 20], true),
        ("the chunk takes long to arrive", [20, 900, 900], true),
        ("both are a little late", [40, 41, 46], true),
        ("the reader saves a batch meanwhile", [20, 21, 41], true),
        ("the link is full, or the sender slow", [41, 41, 41], false),
        ("the reader is busy", [20, 21, 42], false),
    ] {
        assert_eq!(is_limit(times, Duration::ZERO), expected, "{case}");
    }
}

/// §5.16.6.
#[test]
fn an_assumed_round_trip_excuses_a_late_chunk_more_than_a_slow_reader() {
    for (times, expected) in
        [([400, 400, 450], true), ([401, 401, 401], false), ([20, 20, 71], false)]
    {
        assert_eq!(is_limit(times, 200 * MS), expected, "{times:?}");
    }
}

/// §5.12.6.
#[test]
fn a_window_never_shrinks() {
    let mut into = Inflow::new(1_000, 100);
    into.widen(2_000);
    into.widen(500);
    assert_eq!((into.window(), into.grant()), (2_000, 2_000));
}
