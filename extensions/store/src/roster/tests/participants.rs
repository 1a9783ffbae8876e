//! Tests of participants: replicas that may hold the only copy of a document, so that purges wait
//! for them (PROTOCOL.md §6.9.6, §6.10).

use super::*;
use crate::model::document::Version;
use crate::roster::participants::{Participants, RawRecord, RawRecords, ReplicaId, SessionRecord};
use crate::roster::registry::PurgeRegistry;

fn replica_id(number: u64) -> ReplicaId {
    ReplicaId { id: id(number), storage: voter(number).storage }
}

/// Returns the record of a replica with its latest and its deregistered session.
fn record((number, latest, deregistered): (u64, u64, u64)) -> (ReplicaId, SessionRecord) {
    (replica_id(number), SessionRecord { deregistered, ..SessionRecord::of_session(latest) })
}

fn list(records: impl IntoIterator<Item = (u64, u64, u64)>) -> Participants {
    let mut participants = Participants::default();
    participants.merge(records.into_iter().map(record).collect());
    participants
}

/// Returns replica 1 as a founder of three, in session 2 since the time 10.
fn founder() -> SavedState {
    let mut state = empty();
    state.begin_session(Timestamp::from_raw(10));
    state.handle_roster(&roster(7, LINEAGE, &[1, 2, 3]));
    state
}

#[test]
fn voters_of_an_earlier_version_become_participants() {
    let open = |state: &SavedState| {
        Vec::from_iter(state.participants().open().map(|(participant, _)| participant.id.get()))
    };
    assert_eq!(
        with(&founder(), &[], 1, |replicas| open(replicas.state)),
        [1],
        "its roster may be outdated"
    );
    assert_eq!(
        with(&founder(), &[Votes(2)], 1, |replicas| open(replicas.state)),
        [1, 2, 3],
        "a majority holds its roster"
    );
    let mut merged = founder();
    merged.handle_roster(&roster(9, DRAWN, &[4, 5]));
    assert_eq!(open(&merged), [1, 2, 3]);
}

#[test]
fn a_released_participant_is_not_intact_until_it_has_voted_again() {
    let mut state = founder();
    state.handle_roster(&roster(8, LINEAGE, &[2, 3]));
    assert!(state.is_intact());
    for known in [(1, 2, 2), (1, 2, 1), (1, 3, 1)] {
        state.handle_records(vec![record(known)]);
        assert!(!state.is_intact(), "{known:?}");
    }
}

#[test]
fn own_writes_are_unsettled_until_their_term_is_handed_over_or_released() {
    let unsettled = |state: &SavedState, writer| {
        let version = |stamp| Version { stamp: Timestamp::from_raw(stamp), node: id(writer) };
        [5, 15, 25].map(|stamp| state.participants().is_unsettled(replica_id(1), version(stamp)))
    };
    let mut state = founder();
    state.begin_session(Timestamp::from_raw(20));
    state.begin_session(Timestamp::from_raw(28));
    assert_eq!([unsettled(&state, 1), unsettled(&state, 2)], [[false, true, true], [false; 3]]);
    state.handle_records(vec![record((1, 2, 2))]);
    assert_eq!(unsettled(&state, 1), [false, false, true]);
    state.note_hand_over(Timestamp::from_raw(30), Intent::Leave);
    state.begin_session(Timestamp::from_raw(40));
    assert_eq!(unsettled(&state, 1), [false; 3]);
}

#[test]
fn the_gc_watermark_refuses_no_document_of_an_intact_participant() {
    let mut state = founder();
    let watermark = Timestamp::from_raw(9);
    state.handle_records(vec![record((3, 2, 1))]);
    state.handle_roster(&roster(8, LINEAGE, &[1, 2]));
    let coordinator = state.summary(Phase::Ready, Stance::default());
    assert!(state.handle_confirm(&coordinator, watermark));
    let storage = voter(3).storage;
    let summary = ReplicaSummary { phase: Phase::Joining, storage, is_intact: true, ..coordinator };
    assert_eq!(state.watermark_for(id(3), &summary, 0), None);
    state.handle_records(vec![record((3, 2, 2))]);
    assert!(!state.handle_confirm(&coordinator, watermark), "its list is outdated");
    assert_eq!(state.watermark_for(id(3), &summary, 0), Some(watermark));
}

#[test]
fn the_mark_is_read_as_it_was_written() {
    let watermark = Timestamp::from_raw(9);
    let registry = PurgeRegistry { handed_over_at: watermark, ..founder().registry };
    let mark = registry.to_mark(watermark);
    assert_eq!(PurgeRegistry::from_mark(mark.slice(..7)), None);
    assert_eq!(PurgeRegistry::from_mark(mark), Some((registry, watermark)));
}

#[test]
fn a_full_list_drops_its_oldest_former_participant() {
    let former = || (2..=ROSTER_MAX as u64 + 1).map(|number| (number, number, number));
    assert_eq!(list(former().chain([(1, 1, 0)])), list(former().skip(1).chain([(1, 1, 0)])));
}

#[test]
fn a_list_beyond_the_limits_is_refused() {
    let fair = list([(1, 1, 0)]).to_raw().0.remove(0);
    for (field, records) in [
        ("the number of keepers", vec![fair.clone(); ROSTER_MAX + 1]),
        ("the term of a keeper", vec![RawRecord { deregistered: u64::MAX.into(), ..fair }]),
    ] {
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&RawRecords(records)).expect("numbers");
        let view = View::<RawRecords>::new(bytes.to_vec().into()).expect("whole");
        assert_eq!(view.check(), Err(Invalid(field)));
    }
}
