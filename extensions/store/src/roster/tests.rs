mod participants;
mod transitions;

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::extension::Permission;
use chinwag::protocol::time::{WallTime, nanos};
use chinwag::{Consistency, Timestamp, View};

use super::changes::Intent;
use super::founding::Stance;
use super::join::JoinMark;
use super::ledger::{MissedPurges, PeerLedger};
use super::replica_set::{LivePeer, PeerReport, ReplicaSet};
use super::state::{Agreement, SavedState};
use super::summary::{Phase, ReplicaSummary};
use super::*;
use crate::model::config::StoreConfig;

const LINEAGE: Lineage = Lineage::drawn(6);
const DRAWN: Lineage = Lineage::drawn(98);
const HOUR: Duration = Duration::from_hours(1);

fn id(number: u64) -> NodeId {
    NodeId::new(number)
}

/// Replicas from 10 on are in a second data centre, and from 20 on in a third.
fn dc(number: u64) -> &'static str {
    ["near", "far", "farther"][usize::from(number >= 10) + usize::from(number >= 20)]
}

fn voter(number: u64) -> VoterEntry {
    VoterEntry { storage: StorageId(100 + number), data_center: Some(dc(number).into()) }
}

fn roster(number: u64, lineage: Lineage, voters: &[u64]) -> Roster {
    Roster::new(
        number,
        lineage,
        voters.iter().map(|number| (id(*number), voter(*number))).collect(),
    )
}

fn ids(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(id).collect()
}

/// Returns replica 1 with an empty storage.
fn empty() -> SavedState {
    let join = JoinMark { is_joining: true, ..JoinMark::default() };
    SavedState::open(id(1), (Default::default(), None, join), None, voter(1).storage)
}

/// Returns replica 1 once it has adopted a roster of these voters.
fn holding(voters: &[u64]) -> SavedState {
    let mut state = empty();
    state.begin_first_session(WallTime::from_nanos(0));
    state.handle_roster(&roster(7, LINEAGE, voters));
    state
}

/// The state of another replica, as replica 1 sees it.
#[derive(Clone, Copy, Debug)]
enum Other {
    Votes(u64),
    Joins(u64),
    Emptied(u64),
    Left(u64),
    /// It left a store that had no roster.
    LeftOld(u64),
    Forgotten(u64),
    /// It was away for `forget_after` in a legacy store.
    Lost(u64),
}

use Other::{Emptied, Forgotten, Joins, Left, LeftOld, Lost, Votes};

/// Calls `ask` with the replica set of `state`, whose peers are `others`. Absences begin at time 0.
fn with<T>(
    state: &SavedState,
    others: &[Other],
    least: usize,
    ask: impl FnOnce(&ReplicaSet<'_>) -> T,
) -> T {
    let mut state = state.clone();
    let mut live = Vec::new();
    let mut leavers = Vec::new();
    for &other in others {
        match other {
            Votes(number) => live.push((number, Phase::Ready, voter(number).storage)),
            Joins(number) => live.push((number, Phase::Joining, voter(number).storage)),
            Emptied(number) => live.push((number, Phase::Joining, voter(number + 50).storage)),
            Left(number) => leavers.push(id(number)),
            LeftOld(number) => {
                leavers.push(id(number));
                state.note_away(id(number), WallTime::from_nanos(0)).is_legacy_leaver = true;
            }
            Lost(number) => state.ledger.note_lost(id(number)),
            Forgotten(number) => state.ledger.remove(id(number)),
        }
    }

    let config = StoreConfig { replicas_min: Some(least), ..StoreConfig::default() };
    let review = |replicas: &ReplicaSet<'_>| replicas.reviewed(WallTime::from_nanos(0), &leavers);
    let state = among(&state, &config, &live, review);
    among(&state, &config, &live, ask)
}

/// Calls `ask` with the replica set of `state`. The peers `live` hold its roster and its
/// participants.
fn among<T>(
    state: &SavedState,
    config: &StoreConfig,
    live: &[(u64, Phase, StorageId)],
    ask: impl FnOnce(&ReplicaSet<'_>) -> T,
) -> T {
    let own = state.summary(Phase::Ready, Stance::default());
    let heard = Vec::from_iter(live.iter().map(|&(_, phase, storage)| PeerReport {
        epoch: 1,
        summary: ReplicaSummary { phase, storage, is_intact: false, ..own },
        ledger: Some(PeerLedger { has_latest_generation: true, ..PeerLedger::default() }.into()),
        was_joining: false,
    }));

    let peers = live.iter().zip(&heard).map(|(&(number, ..), heard)| LivePeer {
        id: id(number),
        data_center: dc(number),
        says_joining: heard.summary.is_joining(),
        heard: Some(heard),
    });
    ask(&ReplicaSet {
        state,
        config,
        stance: Stance::default(),
        data_center: dc(1),
        peers: peers.collect(),
    })
}

/// PROTOCOL.md §6.8.1.
#[test]
fn a_replica_outside_a_newer_roster_is_joining() {
    let mut state = holding(&[1, 2, 3]);
    assert!(state.is_voting(), "it is a founder");
    state.handle_roster(&roster(6, LINEAGE, &[2, 3]));
    assert!(state.is_voting(), "that roster is older");
    state.handle_roster(&roster(8, LINEAGE, &[2, 3]));
    assert!(state.join.is_joining && !state.agreement.keeps_all);
    state.handle_roster(&roster(9, LINEAGE, &[1, 2, 3]));
    assert!(state.is_in_roster() && !state.is_voting(), "it has yet to cleanse itself");
    state.handle_roster(&roster(10, DRAWN, &[2, 3]));
    assert!(state.agreement.keeps_all, "another store may never have had its documents");
    state.finish_joining();
    let reopened = SavedState::open(
        id(1),
        (state.ledger, Some(state.agreement), state.join),
        None,
        StorageId(5),
    );
    assert!(reopened.join.is_joining && reopened.agreement.storage == voter(1).storage);
}

/// PROTOCOL.md §6.8.3.
#[test]
fn a_ballot_is_promised_once_and_binds_until_the_next_roster() {
    let mut state = holding(&[1, 2, 3]);
    let under = state.roster().id();
    let next = roster(8, LINEAGE, &[1, 2]);
    assert!(state.handle_prepare(under, 5));
    assert!(!state.handle_prepare(under, 5) && !state.handle_prepare(next.id(), 6));
    assert!(!state.handle_accept(under, 4, next.clone()));
    assert!(!state.handle_accept(under, 5, roster(9, LINEAGE, &[1])), "it skips a number");
    assert!(state.handle_accept(under, 5, next.clone()) && state.handle_prepare(under, 6));
    assert_eq!(state.agreement.accepted, Some((5, next.clone())));
    state.handle_roster(&next);
    assert_eq!((state.agreement.promised, &state.agreement.accepted), (0, &None));
    assert!(!state.handle_prepare(under, 7) && state.handle_prepare(next.id(), 1));
    state.start_joining();
    assert!(
        !state.handle_prepare(next.id(), 2)
            && !state
                .handle_confirm(&state.summary(Phase::Ready, Stance::default()), Timestamp::MAX)
    );
}

/// PROTOCOL.md §6.3.8. Each row has the voters, the other replicas, `replicas_at_least`, the level,
/// and for each group the number of peers that must answer and the number that are live.
#[test]
fn levels_count_voters() {
    use Consistency::{All, EachQuorum, LocalQuorum, One, Quorum};
    type Row<'a> = (&'a [u64], &'a [Other], usize, Consistency, &'a [(usize, usize)]);
    let rows: [Row<'_>; 15] = [
        (&[1, 2, 3], &[Votes(2), Votes(3)], 1, Quorum, &[(1, 2)]),
        (&[1, 2, 3], &[Left(2), Left(3)], 1, Quorum, &[(1, 0)]),
        (&[1, 2, 3], &[Joins(2), Emptied(3), Joins(4)], 1, Quorum, &[(1, 0)]),
        (&[1, 2, 3], &[Votes(2), Votes(4)], 1, Quorum, &[(1, 1)]),
        (&[1, 2], &[Votes(2)], 5, Quorum, &[(2, 1)]),
        (&[2, 3, 4], &[Votes(2), Votes(3)], 1, Quorum, &[(2, 2)]),
        (&[1, 2, 3], &[Joins(4)], 1, One, &[(1, 1)]),
        (&[1, 2, 3], &[Votes(2), Left(3), Joins(4)], 1, All, &[(2, 2)]),
        (&[1, 2, 3], &[Votes(2)], 1, All, &[(2, 1)]),
        (&[2], &[Left(2), Joins(3)], 1, All, &[(2, 1)]),
        (&[1, 2, 10, 11], &[Votes(2)], 1, EachQuorum, &[(1, 1), (2, 0)]),
        (&[1], &[], 1, LocalQuorum, &[(0, 0)]),
        (&[1, 10, 11], &[], 1, LocalQuorum, &[(0, 0), (1, 0)]),
        (&[2, 10, 11], &[Votes(2), Votes(10), Votes(11)], 1, LocalQuorum, &[(1, 1), (1, 2)]),
        (&[10, 11], &[Votes(10), Votes(11)], 1, LocalQuorum, &[(1, 0)]),
    ];
    for (voters, others, least, level, expected) in rows {
        let groups = with(&holding(voters), others, least, |replicas| replicas.groups(level));
        let counts: Vec<_> = groups.iter().map(|group| (group.needed, group.live.len())).collect();
        assert_eq!(counts, expected, "{voters:?} {others:?} {level:?}");
    }
}

/// PROTOCOL.md §6.8.4 to §6.8.6, §6.9.3. Each row has the voters, the other replicas, the intent of
/// replica 1, the elapsed hours, and the change that replica 1 proposes.
#[test]
fn a_replica_proposes_one_change() {
    use Intent::{HandOver, Leave, Retire, Stay};
    let remove = |number| Some(RosterChange::Remove(id(number)));
    let seat = |number, voter| Some(RosterChange::Add(id(number), voter));
    type Row<'a> = (&'a [u64], &'a [Other], Intent, u32, Option<RosterChange>);
    let rows: [Row<'_>; 41] = [
        (&[1, 2, 3], &[Votes(2)], Stay, 167, None),
        (&[1, 2, 3], &[Votes(2)], Stay, 168, remove(3)),
        (&[1, 2, 3], &[], Stay, 168, None),
        (&[1, 2, 3], &[Votes(2), Left(3)], Stay, 0, None),
        (&[1, 2, 3], &[Votes(2), Left(3)], Stay, 167, None),
        (&[1, 2, 3], &[Votes(2), Left(3)], Stay, 168, remove(3)),
        (&[1, 2, 3], &[Votes(2), Lost(3)], Stay, 0, remove(3)),
        (&[1, 2, 3], &[Lost(2), Lost(3)], Stay, 0, None),
        (&[1, 2, 3], &[Votes(2), Lost(3), Left(3)], Stay, 0, None),
        // The last voter of a data centre is kept, unless that ends the majority.
        (&[1, 2, 3, 10], &[Votes(2), Votes(3), Left(10)], Stay, 167, None),
        (&[1, 2, 10, 11], &[Votes(2), Votes(10), Left(11)], Stay, 0, remove(11)),
        (&[1, 10], &[LeftOld(10)], Stay, 0, remove(10)),
        (&[1, 10, 11, 12], &[Votes(10), Votes(11), Votes(12)], Leave, 0, None),
        (&[1, 10, 11, 12], &[Votes(10), Votes(11), Joins(12)], Leave, 0, None),
        (&[1, 10, 11, 12], &[Votes(10), Votes(11), Votes(12)], Retire, 0, remove(1)),
        (&[1, 10, 11, 12], &[Votes(10), Votes(11)], Leave, 0, remove(1)),
        (&[1, 10], &[Votes(10)], Leave, 0, remove(1)),
        // A voter that left and kept its vote is removed only if another departure would end the
        // majority.
        (&[1, 2, 3], &[Votes(2), Left(3)], Leave, 0, None),
        (&[1, 2, 3], &[Votes(2), Left(3)], Leave, 1, remove(3)),
        (&[1, 2, 3], &[Votes(2), Left(3)], Retire, 1, remove(3)),
        (&[1, 2, 3], &[Votes(2)], Leave, 1, None),
        (&[1, 2, 3, 10], &[Votes(2), Votes(3), Left(10)], Leave, 1, remove(1)),
        (&[1, 2, 3, 10, 20], &[Votes(2), Votes(3), Left(10), Left(20)], Leave, 0, remove(10)),
        (&[1, 10, 11, 20], &[Votes(10), Votes(11), Left(20)], Leave, 0, remove(20)),
        // A joining replica removes no data centre's last voter, unless that is gone.
        (&[2, 10, 11], &[Votes(10), Votes(11)], Stay, 0, seat(1, voter(1))),
        (&[2, 3, 10], &[Votes(2), Votes(3), Left(10)], Stay, 0, seat(1, voter(1))),
        (&[2, 3, 10], &[Votes(2), Votes(3), Forgotten(10)], Stay, 0, remove(10)),
        (&[1, 2, 3, 4], &[Votes(2), Votes(3), Left(4)], Stay, 0, remove(4)),
        (&[1, 2, 3], &[Votes(2), Emptied(3)], Stay, 0, remove(3)),
        (&[1, 2, 3], &[Forgotten(2)], Stay, 0, None),
        (&[1, 2, 3], &[Forgotten(2), Emptied(3)], Stay, 0, remove(2)),
        (&[1, 2], &[Left(2)], Stay, 168, None),
        (&[1, 2], &[LeftOld(2)], Stay, 0, remove(2)),
        (&[1, 2, 3], &[Votes(2), Votes(3)], Leave, 0, None),
        (&[1, 2, 3], &[Votes(2), Votes(3)], Retire, 0, remove(1)),
        (&[1, 2, 3], &[Votes(2)], Retire, 0, None),
        (&[1, 2], &[Votes(2)], Leave, 0, remove(1)),
        (&[1, 2], &[Votes(2)], HandOver, 0, None),
        (&[1], &[Joins(2)], Retire, 0, None),
        (&[2, 3, 4], &[Votes(2), Votes(3)], Stay, 0, remove(4)),
        (&[2, 3, 10], &[Votes(2), Votes(3)], Stay, 0, seat(1, voter(1))),
    ];
    for (voters, others, intent, hours, expected) in rows {
        let wall = WallTime::from_nanos(nanos(HOUR * hours));
        let change =
            with(&holding(voters), others, 1, |replicas| replicas.change(intent, wall, true));
        assert_eq!(change, expected, "{voters:?} {others:?} {intent:?} {hours}");
    }
    let early = |replicas: &ReplicaSet<'_>| replicas.change(Stay, WallTime::from_nanos(0), false);
    assert_eq!(with(&holding(&[2]), &[Votes(2)], 1, early), None, "it has not copied");
    let late =
        |replicas: &ReplicaSet<'_>| replicas.change(Leave, WallTime::from_nanos(nanos(HOUR)), true);
    let change = with(&holding(&[1, 2, 3]), &[Votes(2), Left(3)], 3, late);
    assert_eq!(change, None, "one replica would be no quorum anyway");
}

/// PROTOCOL.md §6.8.4.
#[test]
fn a_change_by_a_minority_draws_an_origin() {
    let lineage = |voters: &[u64], others: &[Other]| {
        with(&holding(voters), others, 1, |replicas| {
            replicas.proposal(RosterChange::Remove(id(2)), DRAWN).id().lineage
        })
    };
    assert_eq!(lineage(&[1, 2], &[Forgotten(2)]), LINEAGE);
    assert_eq!(lineage(&[1, 2, 3], &[Forgotten(2), Forgotten(3)]), DRAWN);
    with(&holding(&[1, 2, 3, 4]), &[Votes(2), Emptied(3)], 1, |replicas| {
        assert!(!replicas.can_decide(&ids(&[1, 2])) && !replicas.may_accept(&ids(&[2]), &ids(&[])));
        assert!(
            replicas.may_accept(&ids(&[2]), &ids(&[4]))
                && !replicas.may_accept(&ids(&[]), &ids(&[2, 4]))
        );
        assert!(
            replicas.objects_to_removal(id(4), id(2)) && !replicas.objects_to_removal(id(2), id(2))
        );
        assert!(
            !replicas.objects_to_removal(id(2), id(3))
                && !replicas.objects_to_removal(id(2), id(4))
        );
    });
}

/// PROTOCOL.md §6.8.7, §6.9.2.
#[test]
fn a_store_is_founded_only_where_none_can_be() {
    let founded = |state: &SavedState, others: &[Other], least| {
        let roster = with(state, others, least, |replicas| replicas.founding(DRAWN))?;
        Some((roster.id().number, roster.id().lineage, roster.voters().len()))
    };
    assert_eq!(founded(&empty(), &[Joins(2), Joins(3)], 3), Some((3, DRAWN, 3)));
    assert_eq!(founded(&empty(), &[Joins(2)], 3), None, "a new store needs the whole count");
    assert_eq!(founded(&holding(&[2]), &[Emptied(2)], 3), None, "so does an emptied one");
    assert_eq!(founded(&holding(&[2, 3]), &[Joins(2), Forgotten(3)], 3), Some((9, DRAWN, 2)));
    assert_eq!(founded(&holding(&[2, 3]), &[Joins(2), Forgotten(3)], 4), None);
    assert_eq!(founded(&empty(), &[Joins(0)], 1), None, "the lowest id founds");
    assert_eq!(founded(&holding(&[2, 3]), &[Emptied(2)], 1), None);
    assert_eq!(founded(&holding(&[2, 3]), &[Emptied(2), Forgotten(3)], 1), Some((9, DRAWN, 2)));
    assert_eq!(founded(&holding(&[2]), &[Joins(0), Forgotten(2)], 1), Some((9, DRAWN, 2)));
    assert_eq!(founded(&holding(&[2]), &[Joins(0), Emptied(2)], 1), None, "nobody forgot it");
    assert_eq!(founded(&empty(), &[Votes(2)], 1), Some((1, Lineage::UPGRADED, 1)));
    let mut upgraded = SavedState::open(id(1), Default::default(), None, StorageId(5));
    [2, 3].into_iter().for_each(|number| upgraded.ledger.note_running(id(number)));
    assert_eq!(founded(&upgraded, &[Joins(4)], 1), None);
    assert_eq!(founded(&upgraded, &[Votes(2)], 1), Some((3, Lineage::UPGRADED, 3)));
    assert_eq!(founded(&upgraded, &[Votes(2), Lost(3)], 1), Some((2, Lineage::UPGRADED, 2)));
    assert_eq!(founded(&upgraded, &[Lost(2), Lost(3)], 1), None, "it may be the minority");
}

/// PROTOCOL.md §6.5.5.
#[test]
fn old_documents_are_taken_only_from_voters_of_the_same_roster() {
    let mut state = holding(&[1, 2]);
    let watermark = Timestamp::from_raw(9);
    state.raise_watermark(watermark);
    let summary = ReplicaSummary {
        storage: voter(2).storage,
        ..state.summary(Phase::Ready, Stance::default())
    };
    for (sender, summary, refused) in [
        (2, summary, None),
        (2, ReplicaSummary { phase: Phase::Behind, ..summary }, None),
        (3, summary, Some(watermark)),
        (2, ReplicaSummary { phase: Phase::Joining, ..summary }, Some(watermark)),
        (2, ReplicaSummary { storage: StorageId(1), ..summary }, Some(watermark)),
        (2, ReplicaSummary { roster: RosterId::default(), ..summary }, Some(watermark)),
    ] {
        assert_eq!(state.watermark_for(id(sender), &summary, 0), refused, "{sender} {summary:?}");
    }
    let missed = |number| state.ledger.get(id(number)).missed;
    assert_eq!(
        [missed(2), missed(3)],
        [MissedPurges::default(), MissedPurges { generation: 1, horizon: watermark }]
    );
}

#[test]
fn a_replica_summary_has_fixed_bytes() {
    let roster = RosterId { number: 2, lineage: Lineage(3), digest: 4 };
    let summary = ReplicaSummary {
        phase: Phase::Behind,
        storage: StorageId(1),
        roster,
        participants: 5,
        session: 6,
        is_intact: true,
        stance: Stance { permission: Permission::Forbidden, is_in_memory: false },
    };
    let bytes = b"b\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0";
    let header = summary.to_header();
    assert_eq!(header[..], [&bytes[..], b"\x01\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0"].concat());
    assert_eq!(ReplicaSummary::parse(&header), Some(summary));
    assert_eq!(ReplicaSummary::parse(&[&header[..], b"more"].concat()), Some(summary));
    assert!((0..header.len()).all(|len| ReplicaSummary::parse(&header[..len]).is_none()));

    let stances = [
        (Permission::Allowed, false, 0b0011),
        (Permission::Awaited, false, 0b0101),
        (Permission::Awaited, true, 0b1101),
    ];
    for (permission, is_in_memory, flags) in stances {
        let summary = ReplicaSummary { stance: Stance { permission, is_in_memory }, ..summary };
        assert_eq!(summary.to_header()[bytes.len()], flags);
        assert_eq!(ReplicaSummary::parse(&summary.to_header()), Some(summary));
    }
}

#[test]
fn the_mark_is_read_as_it_was_written() {
    let mut state = holding(&[1, 2, 10]);
    assert!(state.handle_accept(state.roster().id(), 3, roster(8, LINEAGE, &[1, 2])));
    state.note_away(id(10), WallTime::from_nanos(77)).is_legacy_leaver = true;
    let mark = state.agreement.to_mark();
    assert_eq!(Agreement::from_mark(mark.clone()).as_ref(), Some(&state.agreement));
    // Files and peers of this release depend on both hashes.
    assert_eq!(
        (fnv1a(&mark), state.roster().id().digest),
        (3_377_453_095_694_409_160, 14_182_054_822_681_152_806)
    );
    for len in 0..mark.len() {
        assert_ne!(Agreement::from_mark(mark.slice(..len)).as_ref(), Some(&state.agreement));
    }
}

/// PROTOCOL.md §6.6.2.
#[test]
fn a_roster_beyond_the_limits_is_refused() {
    let fair = || roster(1, LINEAGE, &[1]).to_raw();
    let many = (0..=ROSTER_MAX as u64).map(|id| (id, 1, None)).collect();
    for (field, raw) in [
        ("the number of the roster", RawRoster { number: u64::MAX.into(), ..fair() }),
        ("the number of voters", RawRoster { number: 0.into(), ..fair() }),
        ("the number of voters", RawRoster { voters: Vec::new(), ..fair() }),
        ("the number of voters", RawRoster { voters: many, ..fair() }),
        (
            "the name of a data centre",
            RawRoster { voters: vec![(1, 1, Some("n".repeat(513)))], ..fair() },
        ),
    ] {
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&raw).expect("in memory").to_vec();
        let view = View::<RawRoster>::new(bytes.into()).expect("whole");
        assert_eq!(view.check(), Err(Invalid(field)));
    }
}
