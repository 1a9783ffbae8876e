//! PROTOCOL.md §6.9.6, §6.10.

use super::*;
use crate::roster::keepers::{Keepers, KeepersClaim, Record, RecordClaim, Seat};
use crate::roster::keeping::Keeping;

fn seat(number: u64) -> Seat {
    Seat { id: id(number), storage: voter(number).storage, origin: ORIGIN }
}

fn list(records: impl IntoIterator<Item = (u64, u64, u64)>) -> Keepers {
    let record = |(number, removed, released)| {
        (seat(number), Record { removed, released, ..Record::default() })
    };
    let mut keepers = Keepers::default();
    keepers.merge(records.into_iter().map(record).collect());
    keepers
}

fn open(keepers: &Keepers) -> Vec<u64> {
    keepers.open().map(|(seat, _)| seat.id.get()).collect()
}

/// The voters before, the origin and the voters after, and the keepers that replica 1 notes.
#[test]
fn removed_voters_become_keepers() {
    type Row<'a> = (&'a [u64], Lineage, &'a [u64], &'a [u64]);
    let rows: [Row<'_>; 6] = [
        (&[1, 2, 3], ORIGIN, &[1, 2], &[3]),
        (&[1, 2, 3], ORIGIN, &[2], &[]),
        (&[1, 2, 3], DRAWN, &[4, 5], &[1, 2, 3]),
        (&[2, 3], DRAWN, &[4, 5], &[2, 3]),
        (&[1, 2, 3], DRAWN, &[1, 2], &[]),
        (&[2, 3, 4], DRAWN, &[2, 3], &[]),
    ];
    for (before, origin, after, expected) in rows {
        let mut state = holding(before);
        state.handle_roster(&roster(9, origin, after));
        assert_eq!(open(state.keepers()), expected, "{before:?} {origin:?} {after:?}");
    }
}

#[test]
fn a_released_keeper_is_not_intact_until_it_has_voted_again() {
    let mut state = holding(&[1, 2, 3]);
    state.handle_roster(&roster(8, ORIGIN, &[2, 3]));
    let mut is_intact_after = |record| {
        state.handle_keepers(&list([record]));
        state.is_intact()
    };
    assert!(is_intact_after((1, 8, 0)));
    assert!(!is_intact_after((1, 8, 8)));
    assert!(!is_intact_after((1, 8, 0)), "that list is outdated");
    assert!(!is_intact_after((1, 10, 0)), "it was removed again before it cleansed itself");
}

#[test]
fn the_floor_refuses_no_document_of_an_intact_keeper() {
    let (mut state, floor) = (holding(&[1, 2, 3]), Timestamp::from_raw(9));
    assert!(state.handle_confirm(state.roster().id(), floor));
    state.handle_roster(&roster(8, ORIGIN, &[1, 2]));
    assert!(!state.handle_confirm(state.roster().id(), floor), "whichever release asks");
    let suffix = Suffix { keepers: state.keepers().digest(), is_intact: true, may_found: true };
    let badge = Badge { phase: Phase::Joining, holder: None, suffix: Some(suffix) };
    assert_eq!(state.floor_for(id(3), &badge, 0), None);
    state.handle_keepers(&list([(3, 8, 8)]));
    assert_eq!(state.floor_for(id(3), &badge, 0), Some(floor));
    assert!(state.handle_confirm(state.roster().id(), floor));
}

#[test]
fn the_mark_is_read_as_it_was_written() {
    let floor = Timestamp::from_raw(9);
    let (keepers, last_vote) = (list([(2, 8, 8), (3, 9, 0)]), Some((ORIGIN, 7)));
    let keeping = Keeping { keepers, last_vote, handed_over_at: floor };
    let mark = keeping.to_mark(floor);
    assert_eq!(Keeping::from_mark(mark.slice(..7)), None);
    assert_eq!(Keeping::from_mark(mark), Some((keeping, floor)));
}

#[test]
fn a_full_list_drops_its_oldest_former_keeper() {
    let former = || (2..=ROSTER_MAX as u64 + 1).map(|number| (number, number, number));
    assert_eq!(list(former().chain([(1, 1, 0)])), list(former().skip(1).chain([(1, 1, 0)])));
}

#[test]
fn a_list_beyond_the_limits_is_refused() {
    let fair = list([(1, 1, 0)]).to_claim().0.remove(0);
    for (field, records) in [
        ("the number of keepers", vec![fair.clone(); ROSTER_MAX + 1]),
        ("the roster number of a keeper", vec![RecordClaim { removed: u64::MAX.into(), ..fair }]),
    ] {
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&KeepersClaim(records)).expect("numbers");
        let view = View::<KeepersClaim>::new(bytes.to_vec().into()).expect("whole");
        assert_eq!(view.check(), Err(Invalid(field)));
    }
}
