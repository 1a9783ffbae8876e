//! The tables of PROTOCOL.md §6.10.7, for replica 1 with the voters 2 and 3 as its peers.

use super::*;
use crate::model::document::Version;
use crate::roster::keepers::TERM_BEFORE;

const START: WallTime = WallTime::from_nanos(0);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    New,
    Entered,
    Intact,
    HandedOver,
    Released,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    FirstTerm,
    Vote,
    Removal,
    HandOver,
    Forget,
    EmptyDisk,
    NewId,
    HoursAway(u32),
    Review,
}

/// Replica 1, and the voter 2. Both have the same list of keepers after each event.
struct Pair {
    keeper: State,
    voter: State,
}

fn new_replica(number: u64, storage: StorageId) -> State {
    let join = JoinMark { is_joining: true, ..JoinMark::default() };
    State::open(id(number), (Default::default(), None, join), None, storage)
}

/// Calls `ask` with the census of `state`. Its only peer is voter 3, which has the same roster.
fn census<T>(state: &State, ask: impl FnOnce(&Census<'_>) -> T) -> T {
    let config = &Config::default();
    let data_center = site(3);
    let storage = voter(3).storage;
    let badge =
        Badge { phase: Phase::Ready, storage, ..state.badge(CatchUp::Done, Stance::default()) };
    let heard = Heard { epoch: 1, badge, statement: None, was_joining: false };
    let peer = Peer { id: id(3), data_center, says_joining: false, heard: Some(&heard) };
    ask(&Census { state, config, stance: Stance::default(), data_center, peers: vec![peer] })
}

fn review(state: &mut State, wall: WallTime) {
    *state = census(state, |census| census.reviewed(wall, &[]));
}

impl Pair {
    fn at(stage: Stage) -> Self {
        let [keeper, voter] = [1, 2].map(|number| new_replica(number, voter(number).storage));
        let mut pair = Self { keeper, voter };
        pair.voter.begin_first_term(START);
        // The first event gives both replicas a roster. Each further event leads to the next stage.
        let events =
            [Event::Removal, Event::FirstTerm, Event::Vote, Event::HandOver, Event::Removal];
        events[..=stage as usize].iter().for_each(|event| pair.handle(*event));
        pair
    }

    fn set_voters(&mut self, voters: &[u64]) {
        let next = roster(self.voter.roster().id().number + 1, ORIGIN, voters);
        self.keeper.handle_roster(&next);
        self.voter.handle_roster(&next);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Restart => {
                self.keeper.handle_start(Timestamp::from_raw(5), Timestamp::default());
            }
            Event::FirstTerm => self.keeper.begin_first_term(START),
            Event::Vote => {
                self.set_voters(&[1, 2, 3]);
                self.keeper.finish_joining();
            }
            Event::Removal => self.set_voters(&[2, 3]),
            Event::HandOver => self.keeper.note_hand_over(Timestamp::at(START), Intent::Leave),
            Event::Forget => self.voter.forget(id(1)),
            Event::EmptyDisk => {
                self.meet(new_replica(1, StorageId(5)), |state| review(state, START));
            }
            Event::NewId => self.meet(new_replica(4, voter(1).storage), State::finish_joining),
            Event::HoursAway(hours) => {
                review(&mut self.voter, WallTime::from_nanos(nanos(HOUR * hours)));
            }
            Event::Review => review(&mut self.keeper, START),
        }
        self.voter.handle_keepers(self.keeper.keepers().records().collect());
        review(&mut self.voter, START);
        self.keeper.handle_keepers(self.voter.keepers().records().collect());
    }

    /// Copies the voter's state to `other`, runs `act` on it, and merges its keepers into the
    /// voter.
    fn meet(&mut self, mut other: State, act: fn(&mut State)) {
        other.handle_roster(self.voter.roster());
        other.handle_keepers(self.voter.keepers().records().collect());
        act(&mut other);
        self.voter.handle_keepers(other.keepers().records().collect());
    }

    fn stage(&self) -> Stage {
        match self.keeper.own_record() {
            record if record.term == TERM_BEFORE => Stage::New,
            record if record.released == record.term => Stage::Released,
            record if record.handed_over == record.term => Stage::HandedOver,
            record if record.admission.term > record.released => Stage::Intact,
            _ => Stage::Entered,
        }
    }
}

/// The columns say whether purges wait for the replica, whether its hand-over is pending, whether
/// its own writes are exempt from the purge floor, and whether all its documents are.
#[test]
fn each_state_has_its_effects() {
    for (stage, expected) in [
        (Stage::New, [false; 4]),
        (Stage::Entered, [true, true, true, false]),
        (Stage::Intact, [true; 4]),
        (Stage::HandedOver, [true, false, true, true]),
        (Stage::Released, [false; 4]),
    ] {
        let mut pair = Pair::at(stage);
        assert_eq!(pair.stage(), stage);
        pair.keeper.start_joining();
        let voter = &pair.voter;
        let badge = pair.keeper.badge(CatchUp::Pending, Stance::default());
        let spares_all = voter.floor_for(id(1), &badge, 0).is_none();
        let write = Version { stamp: Timestamp::from_raw(9), node: id(1) };
        let spares_own = spares_all || voter.is_unsettled_at(id(1), &badge, write);
        let is_pending = census(voter, |census| census.pending_hand_overs() == [id(1)]);
        assert_eq!(
            [voter.keepers().contains(id(1)), is_pending, spares_own, spares_all],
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
        (New, &[FirstTerm], Entered),
        (Entered, &[Restart], Entered),
        (Entered, &[Vote], Intact),
        (Entered, &[HandOver], Released),
        (Entered, &[Forget], Released),
        (Entered, &[EmptyDisk], Released),
        (Entered, &[HoursAway(168)], Released),
        (Intact, &[Restart], Intact),
        (Intact, &[Removal, HoursAway(167)], Intact),
        (Intact, &[HoursAway(168)], Intact),
        (Intact, &[HandOver], HandedOver),
        (Intact, &[Removal, HandOver], Released),
        (Intact, &[Forget], Released),
        (Intact, &[EmptyDisk], Released),
        (Intact, &[Removal, HoursAway(168)], Released),
        (Intact, &[NewId], Released),
        (Intact, &[Removal, Forget, Review], Entered),
        (HandedOver, &[Restart], Intact),
        (HandedOver, &[Removal], Released),
        (Released, &[Review], Released),
        (Released, &[Restart], Entered),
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
        assert!(!census(&pair.keeper, |census| census.is_known_as_keeper()), "it is new");
        pair.handle(Event::FirstTerm);
        pair.keeper
            .keeping
            .keepers
            .release(|keeper, _| is_forgotten && [id(2), id(4)].contains(&keeper.id));
        assert_eq!(
            census(&pair.keeper, |census| census.is_known_as_keeper()),
            may_vote,
            "{voters:?}"
        );
    }
}

/// PROTOCOL.md §6.9.7.
#[test]
fn a_new_replica_is_no_founder() {
    let mut state = empty();
    state.handle_roster(&roster(7, ORIGIN, &[1, 2, 3]));
    assert!(state.is_seated() && !state.is_voting());
}

/// PROTOCOL.md §6.5.3. Only the voters 1 and 3 are live.
#[test]
fn only_a_majority_purges() {
    assert!(census(&holding(&[1, 2, 3]), |census| census.may_purge()));
    assert!(!census(&holding(&[1, 2, 3, 4]), |census| census.may_purge()));
}
