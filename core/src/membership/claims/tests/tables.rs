//! The merge rules as a table: the stored record, the claim and the result (`docs/protocol.md`
//! §4.2, §4.5.1).

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::super::{Changed, ClaimInputs, ClaimOutcome, Claims, Effect};
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::shared::speaker::Via;
use crate::membership::table::{Entry, LOCAL};
use crate::membership::types::member::Rank;
use crate::membership::types::since::Since;
use crate::membership::{Cause, Config, MEMBERS_MAX, Metadata, State};
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::update::{Accusers, Details, Update};

const OWN: u64 = 1;
const SUBJECT: u64 = 2;

/// (epoch, incarnation, state), and whether it has details.
type Said = (u64, u32, State, bool);

fn home(id: u64) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(id % 256).unwrap()], 7_000))
}

fn claim(id: u64, (epoch, incarnation, state, has_details): Said) -> Update<'static> {
    let incarnation = Incarnation::new(incarnation);
    let details = Details { incarnation, versions: 0x11, addr: home(id), metadata: &[] };
    Update {
        id: NodeId::new(id),
        epoch: Epoch::new(epoch),
        incarnation,
        state,
        accusers: if state == State::Suspect { [NodeId::new(9)].into() } else { Accusers::new() },
        cause: None,
        age: (!state.is_live()).then_some(3),
        details: has_details.then_some(details),
    }
}

struct Bench {
    claims: Claims,
    config: Config,
    rng: Rng,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        let rank =
            Rank { epoch: Epoch::new(5), incarnation: Incarnation::ZERO, state: State::Alive };
        let claims = Claims::new(Entry {
            id: NodeId::new(OWN),
            rank,
            details: Incarnation::ZERO,
            addr: home(OWN),
            metadata: Metadata::new(),
            versions: 0x11,
            since: Since::at(Instant::ZERO),
        });
        let now = Instant::ZERO + Duration::from_secs(100);
        Self { claims, config: Config::lan(), rng: Rng::new(7), now }
    }

    fn hear(&mut self, update: &Update<'_>, via: Via) -> Changed {
        let mut inputs = ClaimInputs { now: self.now, config: &self.config, rng: &mut self.rng };
        let mut changed = Changed::default();
        self.claims.apply(&mut inputs, update, via, &mut changed);
        changed
    }

    fn rank(&self, id: u64) -> Option<(u64, u32, State)> {
        let slot = self.claims.table().find(NodeId::new(id))?;
        let rank = self.claims.table().get(slot).rank();
        Some((rank.epoch.get(), rank.incarnation.get(), rank.state))
    }
}

#[test]
fn the_greater_claim_holds_and_every_change_says_what_it_asks_for() {
    use ClaimOutcome::{Applied, Other, Stale};
    use State::{Alive, Dead, Left, Suspect};
    // Columns: stored record, claim, outcome, event, and the record afterwards.
    type Row = (Option<Said>, Said, ClaimOutcome, Option<&'static str>, Option<(u64, u32, State)>);
    let alive = Some((3, 1, Alive, true));
    let suspect = Some((3, 1, Suspect, true));
    let dead = Some((3, 1, Dead, true));
    let left = Some((3, 1, Left, true));
    let rows: [Row; 20] = [
        (None, (3, 1, Alive, true), Applied, Some("joined"), Some((3, 1, Alive))),
        (None, (3, 1, Suspect, true), Applied, Some("joined"), Some((3, 1, Suspect))),
        (None, (3, 1, Suspect, false), Stale, None, None),
        (None, (3, 1, Dead, true), Applied, None, Some((3, 1, Dead))),
        (None, (3, 1, Left, false), Stale, None, None),
        (alive, (3, 1, Alive, true), Stale, None, Some((3, 1, Alive))),
        (alive, (3, 0, Suspect, false), Stale, None, Some((3, 1, Alive))),
        (alive, (3, 1, Suspect, false), Applied, Some("suspected"), Some((3, 1, Suspect))),
        (alive, (3, 2, Alive, true), Applied, Some("updated"), Some((3, 2, Alive))),
        // §4.5.1: a gossiped death only starts a suspicion.
        (alive, (3, 1, Dead, false), Applied, Some("suspected"), Some((3, 1, Suspect))),
        (alive, (3, 1, Left, false), Applied, Some("left"), Some((3, 1, Left))),
        (alive, (2, 9, Left, true), Stale, None, Some((3, 1, Alive))),
        // §4.9: another run does not replace a live one without a check.
        (alive, (4, 0, Alive, true), Other, None, Some((3, 1, Alive))),
        (dead, (4, 0, Alive, true), Applied, Some("joined"), Some((4, 0, Alive))),
        (alive, (4, 0, Suspect, false), Stale, None, Some((3, 1, Alive))),
        (suspect, (3, 1, Alive, true), Stale, None, Some((3, 1, Suspect))),
        (suspect, (3, 2, Alive, true), Applied, Some("recovered"), Some((3, 2, Alive))),
        (dead, (3, 1, Alive, true), Stale, None, Some((3, 1, Dead))),
        (dead, (3, 2, Alive, true), Applied, Some("joined"), Some((3, 2, Alive))),
        (left, (3, 1, Dead, true), Stale, None, Some((3, 1, Left))),
    ];
    for (at, (held, said, outcome, event, after)) in rows.into_iter().enumerate() {
        let mut bench = Bench::new();
        if let Some(held) = held {
            bench.hear(&claim(SUBJECT, held), Via::FirstHand);
        }
        let changed = bench.hear(&claim(SUBJECT, said), Via::Gossip);
        let name = changed.event.as_ref().map(crate::membership::Event::name);
        assert_eq!((changed.outcome, name), (outcome, event), "row {at}");
        assert_eq!(bench.rank(SUBJECT), after, "row {at}");
        let is_news = changed.effects.contains(&Effect::Gossip);
        let is_live_news = outcome == Applied && (event.is_some() || held.is_some());
        // §4.11.8: an accuser that has missed a leave hears of it again.
        let is_repeated = held == left;
        assert_eq!(is_news, is_live_news || is_repeated, "row {at}: {changed:?}");
        let is_asleep = bench.claims.suspicions().len() == 0;
        let is_suspect = after.is_some_and(|(.., state)| state == Suspect);
        assert_ne!(is_asleep, is_suspect, "row {at}: exactly the suspects have a suspicion");
    }
}

#[test]
fn a_claim_about_the_node_itself_is_refuted_answered_or_asked_about() {
    use State::{Alive, Dead, Suspect};
    let elsewhere = |said: Said| {
        let mut update = claim(OWN, said);
        if let Some(details) = &mut update.details {
            details.addr = home(77);
        }
        update
    };
    // §4.9.3: a rival is asked whether it lives.
    let asked = [Effect::Ask(Via::Gossip)];
    let refuted = [Effect::Refuted, Effect::Gossip];
    let rows: [(Update<'_>, &[Effect], (u64, u32)); 7] = [
        (claim(OWN, (5, 0, Suspect, false)), &refuted, (5, 1)),
        (claim(OWN, (5, 7, Dead, false)), &refuted, (5, 8)),
        // The new epoch is the claimed one plus 1 plus the node's own: 6 + 1 + 5.
        (claim(OWN, (6, 3, Alive, true)), &refuted, (12, 0)),
        // An outdated accusation is answered with the current record.
        (claim(OWN, (4, 7, Dead, false)), &[Effect::Gossip], (5, 0)),
        (claim(OWN, (5, 0, Alive, true)), &[], (5, 0)),
        (elsewhere((6, 0, Alive, true)), &asked, (5, 0)),
        (elsewhere((4, 0, Alive, true)), &[], (5, 0)),
    ];
    for (at, (update, effects, (epoch, incarnation))) in rows.into_iter().enumerate() {
        let mut bench = Bench::new();
        let changed = bench.hear(&update, Via::Gossip);
        assert_eq!(changed.effects.as_slice(), effects, "row {at}");
        assert_eq!(bench.rank(OWN), Some((epoch, incarnation, Alive)), "row {at}");
    }
    // §4.2: after a leave a node refutes nothing.
    let mut bench = Bench::new();
    let mut inputs = ClaimInputs { now: bench.now, config: &bench.config, rng: &mut bench.rng };
    bench.claims.depart(&mut inputs);
    let changed = bench.hear(&claim(OWN, (5, 0, Suspect, false)), Via::Gossip);
    assert_eq!((changed.outcome, changed.effects.len()), (ClaimOutcome::Stale, 0));
}

#[test]
fn a_change_says_that_the_last_member_is_gone_and_that_one_is_back() {
    let mut bench = Bench::new();
    let changed = bench.hear(&claim(SUBJECT, (3, 0, State::Alive, true)), Via::Gossip);
    // The subject started before the local node (§4.7.2).
    let older = Effect::MetOlder(NodeId::new(SUBJECT));
    assert_eq!(changed.effects.as_slice(), [Effect::EndSolitude, older, Effect::Gossip]);
    let changed = bench.hear(&claim(SUBJECT, (3, 0, State::Left, false)), Via::Gossip);
    let gone = [Effect::Isolate, Effect::Gossip, Effect::Reconnect];
    assert_eq!(changed.effects.as_slice(), gone);
    let changed = bench.hear(&claim(SUBJECT, (4, 0, State::Alive, true)), Via::Transfer);
    let back = [
        Effect::EndSolitude,
        Effect::SyncSoon(NodeId::new(SUBJECT)),
        Effect::Gossip,
        Effect::Reconnect,
    ];
    assert_eq!(changed.effects.as_slice(), back);
    assert_eq!(bench.claims.table().local().id, bench.claims.table().get(LOCAL).id);
}

/// §4.9.2: a claim that has passed its check replaces the record, even with an earlier epoch or a
/// new address.
#[test]
fn what_is_decided_replaces_the_record() {
    let later = |at: u8, said: Said| {
        let mut update = claim(SUBJECT, said);
        if let Some(details) = &mut update.details {
            details.addr = home(u64::from(at));
        }
        update
    };
    let rows: [(Update<'_>, (u64, u32, State), u64); 3] = [
        (later(50, (4, 0, State::Alive, true)), (4, 0, State::Alive), 50),
        (later(50, (2, 0, State::Alive, true)), (2, 0, State::Alive), 50),
        (later(50, (3, 7, State::Alive, true)), (3, 7, State::Alive), 50),
    ];
    for (at, (update, after, home_after)) in rows.into_iter().enumerate() {
        let mut bench = Bench::new();
        bench.hear(&claim(SUBJECT, (3, 1, State::Alive, true)), Via::Gossip);
        let is_new_run = update.epoch != Epoch::new(3);
        let changed = bench.hear(&update, Via::Decided);
        assert_eq!(changed.outcome, ClaimOutcome::Applied, "row {at}");
        let name = changed.event.as_ref().map(crate::membership::Event::name);
        assert_eq!(name, Some(if is_new_run { "joined" } else { "updated" }), "row {at}");
        assert_eq!(bench.rank(SUBJECT), Some(after), "row {at}");
        let slot = bench.claims.table().find(NodeId::new(SUBJECT)).unwrap();
        assert_eq!(bench.claims.table().addr(slot), home(home_after), "row {at}");
    }
}

#[test]
fn accusations_and_their_end_are_changes_like_claims() {
    let mut bench = Bench::new();
    bench.hear(&claim(SUBJECT, (3, 0, State::Alive, true)), Via::Gossip);
    let slot = bench.claims.table().find(NodeId::new(SUBJECT)).unwrap();
    let mut inputs = ClaimInputs { now: bench.now, config: &bench.config, rng: &mut bench.rng };
    let changed = bench.claims.accuse(&mut inputs, slot, &[]);
    assert_eq!(changed.event.unwrap().name(), "suspected");
    let mut inputs = ClaimInputs { now: bench.now, config: &bench.config, rng: &mut bench.rng };
    assert_eq!(bench.claims.expire(&mut inputs), None, "it has just begun");
    let later = bench.now + Duration::from_hours(1);
    let mut inputs = ClaimInputs { now: later, config: &bench.config, rng: &mut bench.rng };
    let changed = bench.claims.expire(&mut inputs).unwrap();
    assert_eq!(changed.event.unwrap().name(), "died");
    assert!(changed.effects.contains(&Effect::Isolate));
    let lifetime = bench.config.tombstone_lifetime;
    assert_eq!(bench.claims.forget_due(later, &bench.config), None);
    let id = bench.claims.forget_due(later + lifetime, &bench.config);
    assert_eq!(id, Some(NodeId::new(SUBJECT)));
    assert_eq!(bench.rank(SUBJECT), None);
}

/// §4.3, §4.5: witnesses count once each, in a new suspicion and in a running one. The suspect
/// itself is no witness.
#[test]
fn the_witnesses_of_a_failed_probe_are_accusers() {
    let mut bench = Bench::new();
    bench.config.confirmations = 5;
    for id in 2..10 {
        bench.hear(&claim(id, (3, 0, State::Alive, true)), Via::Gossip);
    }
    let slot = bench.claims.table().find(NodeId::new(SUBJECT)).unwrap();
    for (witnesses, accusers) in [([SUBJECT, 3, 3], &[OWN, 3][..]), ([3, SUBJECT, 4], &[OWN, 3, 4])]
    {
        let mut inputs = ClaimInputs { now: bench.now, config: &bench.config, rng: &mut bench.rng };
        bench.claims.accuse(&mut inputs, slot, &witnesses.map(NodeId::new));
        let suspicion = bench.claims.suspicions().get(slot).unwrap();
        assert_eq!(suspicion.accusers.iter().map(|id| id.get()).collect::<Vec<_>>(), accusers);
    }
}

/// §4.6: equal tables drop a burst of rumours, except those that were rarely sent or whose member
/// is not alive.
#[test]
fn equal_tables_end_a_burst_of_rumours() {
    let mut bench = Bench::new();
    let send = |bench: &mut Bench, count: u32| {
        for _ in 0..count {
            let mut payload = alloc::vec::Vec::new();
            bench.claims.write_rumors(
                bench.now,
                &bench.config,
                crate::membership::Plane::Datagram,
                60_000,
                &mut payload,
            );
        }
    };
    for id in 2..70 {
        bench.hear(&claim(id, (3, 0, State::Alive, true)), Via::Gossip);
    }
    bench.hear(&claim(70, (3, 0, State::Suspect, true)), Via::Gossip);
    let few = bench.config.retransmit_mult - 1;
    send(&mut bench, few);
    bench.hear(&claim(71, (3, 0, State::Alive, true)), Via::Gossip);
    bench.claims.end_burst(&bench.config);
    assert_eq!(bench.claims.rumors().len(), 70, "each is sent a few times in any case");
    send(&mut bench, 1);
    bench.claims.end_burst(&bench.config);
    assert_eq!(bench.claims.rumors().len(), 2, "the suspect, and the one that is new");
    // A short queue is not a burst, so nothing is dropped.
    send(&mut bench, 5);
    bench.claims.end_burst(&bench.config);
    assert_eq!(bench.claims.rumors().len(), 2);
}

/// §2.4: only claims about departed members have an age.
#[test]
fn a_claim_about_the_living_has_no_age() {
    let bench = Bench::new();
    let own = bench.claims.update_of(LOCAL, bench.now, true).unwrap();
    assert_eq!((own.state, own.age), (State::Alive, None));
}

/// §4.1.1: forged members cannot keep real ones out of a full table. A member that has answered a
/// ping is never displaced.
#[test]
fn in_a_full_table_who_answers_takes_the_place_of_who_never_has() {
    let alive = (3, 0, State::Alive, true);
    let mut bench = Bench::new();
    let last = MEMBERS_MAX as u64;
    for id in 2..=last {
        bench.hear(&claim(id, alive), Via::Gossip);
    }
    let slots: Vec<_> = bench.claims.table().iter().map(|(slot, _)| slot).skip(1).collect();
    let answer = |bench: &mut Bench, slot| {
        bench.claims.observe_round_trip(slot, Duration::from_millis(1), bench.now);
    };
    slots.iter().step_by(2).for_each(|&slot| answer(&mut bench, slot));
    for id in last + 1..last + 30 {
        let gossiped = bench.hear(&claim(id, alive), Via::Gossip);
        assert_eq!(gossiped.effects[..], [Effect::Ask(Via::Gossip)], "its address is asked first");
        assert_eq!(bench.rank(id), None);
        let ended = bench.hear(&claim(id, alive), Via::Decided).ended.expect("one has to go");
        assert_eq!((ended.rtt, bench.rank(ended.id.get())), (None, None));
        assert_eq!(ended.death.map(|death| death.cause), Some(Cause::Silence));
        assert!(bench.rank(id).is_some() && bench.claims.table().is_full());
    }
    slots.iter().for_each(|&slot| answer(&mut bench, slot));
    let refused = bench.hear(&claim(last + 30, alive), Via::Decided);
    assert_eq!((refused.outcome, refused.ended), (ClaimOutcome::Refused, None));
}

/// §4.14.
#[test]
fn the_tombstone_of_an_unknown_member_keeps_its_cause() {
    let mut bench = Bench::new();
    let dead = Update { cause: Some(Cause::Refused), ..claim(SUBJECT, (3, 1, State::Dead, true)) };
    bench.hear(&dead, Via::Transfer);
    let table = bench.claims.table();
    let member = table.member(table.find(dead.id).expect("it is kept"));
    assert_eq!(member.death.map(|death| death.cause), dead.cause);
}

/// The machine skips claims for which `is_repetition` holds, so merging one must have no effect.
#[test]
fn a_repetition_would_change_nothing() {
    let mut all = Vec::new();
    for state in [State::Alive, State::Suspect, State::Dead, State::Left] {
        for (id, epoch, incarnation) in
            [(SUBJECT, 3, 0), (SUBJECT, 3, 1), (SUBJECT, 4, 0), (OWN, 5, 0)]
        {
            let said = claim(id, (epoch, incarnation, state, true));
            let elsewhere = said.details.map(|details| Details { addr: home(7), ..details });
            all.extend([Update { details: elsewhere, ..said.clone() }, said]);
        }
    }
    let mut repetitions = 0;
    for (held, said) in all.iter().flat_map(|held| all.iter().map(move |said| (held, said))) {
        let mut bench = Bench::new();
        bench.hear(held, Via::FirstHand);
        if bench.claims.is_repetition(said, None) {
            repetitions += 1;
            let stale = Changed { outcome: ClaimOutcome::Stale, ..Changed::default() };
            assert_eq!(bench.hear(said, Via::FirstHand), stale, "{said:?} after {held:?}");
        }
    }
    assert_eq!(repetitions, 6, "each claim that the subject is alive repeats itself");

    let mut bench = Bench::new();
    bench.hear(&claim(SUBJECT, (3, 0, State::Alive, true)), Via::FirstHand);
    bench.hear(&claim(SUBJECT, (3, 1, State::Alive, false)), Via::FirstHand);
    let with_details = claim(SUBJECT, (3, 1, State::Alive, true));
    assert!(!bench.claims.is_repetition(&with_details, None), "the details are news");
}
