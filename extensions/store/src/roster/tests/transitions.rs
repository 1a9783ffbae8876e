//! The tables of PROTOCOL.md §6.10.7, for replica 1 with the voters 2 and 3 as its peers.

use super::*;
use crate::model::document::Version;
use crate::roster::participants::SESSION_BEFORE;

const START: WallTime = WallTime::from_nanos(0);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    New,
    Entered,
    Intact,
    HandedOver,
    Deregistered,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    FirstSession,
    Vote,
    Removal,
    HandOver,
    Forget,
    EmptyDisk,
    NewId,
    HoursAway(u32),
    Review,
}

/// Replica 1, and the voter 2. Both have the same list of participants after each event.
struct Pair {
    participant: SavedState,
    voter: SavedState,
}

fn new_replica(number: u64, storage: StorageId) -> SavedState {
    let join = JoinMark { is_joining: true, ..JoinMark::default() };
    SavedState::open(id(number), (Default::default(), None, join), None, storage)
}

/// Calls `ask` with the replica set of `state`. Its only peer is voter 3, which has the same
/// roster.
fn replicas<T>(state: &SavedState, ask: impl FnOnce(&ReplicaSet<'_>) -> T) -> T {
    let config = &StoreConfig::default();
    let data_center = dc(3);
    let storage = voter(3).storage;
    let summary = ReplicaSummary {
        phase: Phase::Ready,
        storage,
        ..state.summary(Phase::Ready, Stance::default())
    };
    let heard = PeerReport { epoch: 1, summary, ledger: None, was_joining: false };
    let peer = LivePeer { id: id(3), data_center, says_joining: false, heard: Some(&heard) };
    ask(&ReplicaSet { state, config, stance: Stance::default(), data_center, peers: vec![peer] })
}

fn review(state: &mut SavedState, wall: WallTime) {
    *state = replicas(state, |replicas| replicas.reviewed(wall, &[]));
}

impl Pair {
    fn at(stage: Stage) -> Self {
        let [participant, voter] = [1, 2].map(|number| new_replica(number, voter(number).storage));
        let mut pair = Self { participant, voter };
        pair.voter.begin_first_session(START);
        // The first event gives both replicas a roster. Each further event leads to the next stage.
        let events =
            [Event::Removal, Event::FirstSession, Event::Vote, Event::HandOver, Event::Removal];
        events[..=stage as usize].iter().for_each(|event| pair.handle(*event));
        pair
    }

    fn set_voters(&mut self, voters: &[u64]) {
        let next = roster(self.voter.roster().id().number + 1, LINEAGE, voters);
        self.participant.handle_roster(&next);
        self.voter.handle_roster(&next);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Restart => {
                self.participant.handle_start(Timestamp::from_raw(5), Timestamp::default());
            }
            Event::FirstSession => self.participant.begin_first_session(START),
            Event::Vote => {
                self.set_voters(&[1, 2, 3]);
                self.participant.finish_joining();
            }
            Event::Removal => self.set_voters(&[2, 3]),
            Event::HandOver => self.participant.note_hand_over(Timestamp::at(START), Intent::Leave),
            Event::Forget => self.voter.forget(id(1)),
            Event::EmptyDisk => {
                self.meet(new_replica(1, StorageId(5)), |state| review(state, START));
            }
            Event::NewId => self.meet(new_replica(4, voter(1).storage), SavedState::finish_joining),
            Event::HoursAway(hours) => {
                review(&mut self.voter, WallTime::from_nanos(nanos(HOUR * hours)));
            }
            Event::Review => review(&mut self.participant, START),
        }
        self.voter.handle_records(self.participant.participants().records().collect());
        review(&mut self.voter, START);
        self.participant.handle_records(self.voter.participants().records().collect());
    }

    /// Copies the voter's state to `other`, runs `act` on it, and merges its participants into the
    /// voter.
    fn meet(&mut self, mut other: SavedState, act: fn(&mut SavedState)) {
        other.handle_roster(self.voter.roster());
        other.handle_records(self.voter.participants().records().collect());
        act(&mut other);
        self.voter.handle_records(other.participants().records().collect());
    }

    fn stage(&self) -> Stage {
        match self.participant.own_record() {
            record if record.session == SESSION_BEFORE => Stage::New,
            record if record.deregistered == record.session => Stage::Deregistered,
            record if record.handed_over == record.session => Stage::HandedOver,
            record if record.promotion.session > record.deregistered => Stage::Intact,
            _ => Stage::Entered,
        }
    }
}

/// The columns say whether purges wait for the replica, whether its hand-over is pending, whether
/// its own writes are exempt from the watermark, and whether all its documents are.
#[test]
fn each_state_has_its_effects() {
    for (stage, expected) in [
        (Stage::New, [false; 4]),
        (Stage::Entered, [true, true, true, false]),
        (Stage::Intact, [true; 4]),
        (Stage::HandedOver, [true, false, true, true]),
        (Stage::Deregistered, [false; 4]),
    ] {
        let mut pair = Pair::at(stage);
        assert_eq!(pair.stage(), stage);
        pair.participant.start_joining();
        let voter = &pair.voter;
        let summary = pair.participant.summary(Phase::Behind, Stance::default());
        let spares_all = voter.watermark_for(id(1), &summary, 0).is_none();
        let write = Version { stamp: Timestamp::from_raw(9), node: id(1) };
        let spares_own = spares_all || voter.is_unsettled_at(id(1), &summary, write);
        let is_pending = replicas(voter, |replicas| replicas.pending_hand_overs() == [id(1)]);
        assert_eq!(
            [voter.participants().contains(id(1)), is_pending, spares_own, spares_all],
            expected,
            "{stage:?}"
        );
    }
}

#[test]
fn each_event_leads_to_its_state() {
    use Event::*;
    use Stage::*;
    let rows: &[(Stage, &[Event], Stage)] = &[
        (New, &[Restart, Review], New),
        (New, &[FirstSession], Entered),
        (Entered, &[Restart], Entered),
        (Entered, &[Vote], Intact),
        (Entered, &[HandOver], Deregistered),
        (Entered, &[Forget], Deregistered),
        (Entered, &[EmptyDisk], Deregistered),
        (Entered, &[HoursAway(168)], Deregistered),
        (Intact, &[Restart], Intact),
        (Intact, &[Removal, HoursAway(167)], Intact),
        (Intact, &[HoursAway(168)], Intact),
        (Intact, &[HandOver], HandedOver),
        (Intact, &[Removal, HandOver], Deregistered),
        (Intact, &[Forget], Deregistered),
        (Intact, &[EmptyDisk], Deregistered),
        (Intact, &[Removal, HoursAway(168)], Deregistered),
        (Intact, &[NewId], Deregistered),
        (Intact, &[Removal, Forget, Review], Entered),
        (HandedOver, &[Restart], Intact),
        (HandedOver, &[Removal], Deregistered),
        (Deregistered, &[Review], Deregistered),
        (Deregistered, &[Restart], Entered),
    ];
    for (from, events, to) in rows {
        let mut pair = Pair::at(*from);
        events.iter().for_each(|event| pair.handle(*event));
        assert_eq!(pair.stage(), *to, "{from:?} {events:?}");
    }
}

/// PROTOCOL.md §6.10.2. Only the replica itself and the voter 3 hold its record.
#[test]
fn a_replica_first_votes_when_a_majority_holds_its_record() {
    for (voters, is_forgotten, may_vote) in
        [(&[1, 2, 3][..], false, true), (&[1, 2, 3, 4], false, false), (&[1, 2, 3, 4], true, true)]
    {
        let mut pair = Pair::at(Stage::New);
        pair.set_voters(voters);
        assert!(!replicas(&pair.participant, |replicas| replicas.is_record_spread()), "it is new");
        pair.handle(Event::FirstSession);
        pair.participant
            .deregister(|participant, _| is_forgotten && [id(2), id(4)].contains(&participant.id));
        assert_eq!(
            replicas(&pair.participant, |replicas| replicas.is_record_spread()),
            may_vote,
            "{voters:?}"
        );
    }
}

/// PROTOCOL.md §6.9.7.
#[test]
fn a_new_replica_is_no_founder() {
    let mut state = empty();
    state.handle_roster(&roster(7, LINEAGE, &[1, 2, 3]));
    assert!(state.is_in_roster() && !state.is_voting());
}

/// PROTOCOL.md §6.5.3. Only the voters 1 and 3 are live.
#[test]
fn only_a_majority_purges() {
    assert!(replicas(&holding(&[1, 2, 3]), |replicas| replicas.may_purge()));
    assert!(!replicas(&holding(&[1, 2, 3, 4]), |replicas| replicas.may_purge()));
}
