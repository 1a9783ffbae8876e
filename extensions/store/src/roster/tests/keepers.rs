//! Tests of keepers: replicas that may hold the only copy of a document, so that purges wait for
//! them (PROTOCOL.md §6.9.6, §6.10).

use super::*;
use crate::model::document::Version;
use crate::roster::keepers::{KeeperId, Keepers, KeepersClaim, Record, RecordClaim};
use crate::roster::keeping::Keeping;

fn keeper(number: u64) -> KeeperId {
    KeeperId { id: id(number), storage: voter(number).storage }
}

/// Returns the record of a replica with its latest and its released term.
fn record((number, latest, released): (u64, u64, u64)) -> (KeeperId, Record) {
    (keeper(number), Record { released, ..Record::of_term(latest) })
}

fn list(records: impl IntoIterator<Item = (u64, u64, u64)>) -> Keepers {
    let mut keepers = Keepers::default();
    keepers.merge(records.into_iter().map(record).collect());
    keepers
}

/// Returns replica 1 as a founder of three, in term 2 since the time 10.
fn founder() -> State {
    let mut state = empty();
    state.begin_term(Timestamp::from_raw(10));
    state.handle_roster(&roster(7, ORIGIN, &[1, 2, 3]));
    state
}

#[test]
fn voters_of_an_earlier_version_become_keepers() {
    let open =
        |state: &State| Vec::from_iter(state.keepers().open().map(|(keeper, _)| keeper.id.get()));
    assert_eq!(
        with(&founder(), &[], 1, |census| open(census.state)),
        [1],
        "its roster may be outdated"
    );
    assert_eq!(
        with(&founder(), &[Votes(2)], 1, |census| open(census.state)),
        [1, 2, 3],
        "a majority holds its roster"
    );
    let mut merged = founder();
    merged.handle_roster(&roster(9, DRAWN, &[4, 5]));
    assert_eq!(open(&merged), [1, 2, 3]);
}

#[test]
fn a_released_keeper_is_not_intact_until_it_has_voted_again() {
    let mut state = founder();
    state.handle_roster(&roster(8, ORIGIN, &[2, 3]));
    assert!(state.is_intact());
    for known in [(1, 2, 2), (1, 2, 1), (1, 3, 1)] {
        state.handle_keepers(vec![record(known)]);
        assert!(!state.is_intact(), "{known:?}");
    }
}

#[test]
fn own_writes_are_unsettled_until_their_term_is_handed_over_or_released() {
    let unsettled = |state: &State, writer| {
        let version = |stamp| Version { stamp: Timestamp::from_raw(stamp), node: id(writer) };
        [5, 15, 25].map(|stamp| state.keepers().is_unsettled(keeper(1), version(stamp)))
    };
    let mut state = founder();
    state.begin_term(Timestamp::from_raw(20));
    state.begin_term(Timestamp::from_raw(28));
    assert_eq!([unsettled(&state, 1), unsettled(&state, 2)], [[false, true, true], [false; 3]]);
    state.handle_keepers(vec![record((1, 2, 2))]);
    assert_eq!(unsettled(&state, 1), [false, false, true]);
    state.note_hand_over(Timestamp::from_raw(30), Intent::Leave);
    state.begin_term(Timestamp::from_raw(40));
    assert_eq!(unsettled(&state, 1), [false; 3]);
}

#[test]
fn the_floor_refuses_no_document_of_an_intact_keeper() {
    let mut state = founder();
    let floor = Timestamp::from_raw(9);
    state.handle_keepers(vec![record((3, 2, 1))]);
    state.handle_roster(&roster(8, ORIGIN, &[1, 2]));
    let janitor = state.badge(CatchUp::Done, Stance::default());
    assert!(state.handle_confirm(&janitor, floor));
    let storage = voter(3).storage;
    let badge = Badge { phase: Phase::Joining, storage, is_intact: true, ..janitor };
    assert_eq!(state.floor_for(id(3), &badge, 0), None);
    state.handle_keepers(vec![record((3, 2, 2))]);
    assert!(!state.handle_confirm(&janitor, floor), "its list is outdated");
    assert_eq!(state.floor_for(id(3), &badge, 0), Some(floor));
}

#[test]
fn the_mark_is_read_as_it_was_written() {
    let floor = Timestamp::from_raw(9);
    let keeping = Keeping { handed_over_at: floor, ..founder().keeping };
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
        ("the term of a keeper", vec![RecordClaim { released: u64::MAX.into(), ..fair }]),
    ] {
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&KeepersClaim(records)).expect("numbers");
        let view = View::<KeepersClaim>::new(bytes.to_vec().into()).expect("whole");
        assert_eq!(view.check(), Err(Invalid(field)));
    }
}
