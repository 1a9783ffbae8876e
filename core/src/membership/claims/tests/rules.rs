//! Edge cases of claims and tombstones, and the recorded causes of deaths (`docs/protocol.md` §4.1,
//! §4.2, §4.5, §4.14).

use alloc::vec;
use alloc::vec::Vec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::tests::claims::{departure, departure_of};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Cause, Config, Death, Event, State};
use crate::rng::Rng;
use crate::wire::datagram::encode;
use crate::wire::update::{Details, Update};

/// §4.4.1: the node reads an accusation after its pause, and before it handles a timeout.
#[test]
fn a_pause_does_not_prolong_a_suspicion_that_began_after_it() {
    let mut net = Net::converged(5, Config::lan(), 5);
    let epoch = net.hosts[4].machine.local().epoch;
    let accusation = Forge::of(&net, 1).accusation(id(4), epoch, Incarnation::ZERO, &[id(1)]);
    let mut now = net.with(0, |_, now| now);
    now.mono = now.mono + secs(209);

    let machine = &mut net.hosts[0].machine;
    machine.handle_datagram(now, addr(1), &accusation);
    let deadline = machine.claims.suspicions().next_deadline().expect("host 4 is a suspect");
    assert!(machine.poll_timeout() <= Some(now.mono), "the pause has yet to end");
    machine.handle_timeout(now);
    assert_eq!(machine.claims.suspicions().next_deadline(), Some(deadline));
    assert_eq!(machine.stats().pauses, 1);
}

/// §4.4.1, §4.1: the node must not mistake the age of a gossiped tombstone for a pause of its own.
#[test]
fn a_reported_age_is_no_pause() {
    let mut net = Net::new(5, Config::lan());
    // The node's clock has run for longer than the ages that it is given.
    net.now = net.now + secs(30 * 24 * 3_600);
    (0..5).for_each(|host| net.start(host, &[0]));
    assert!(net.run_until(secs(10), Net::is_converged));
    net.crash(4);
    assert!(net.run_until(secs(20), |net| net.emitted(0, 4).contains(&"suspected")));
    let forge = Forge::of(&net, 1);
    for (member, age) in [(3, 25 * 3_600), (2, u32::MAX)] {
        let gone = departure(
            id(member),
            net.hosts[member].machine.local().epoch,
            State::Left,
            member,
            age,
        );
        let bytes = forge.payload(|bytes| encode::update(bytes, &gone));
        net.inject(0, addr(1), &bytes);
    }
    net.run_for(millis(10));
    assert_eq!(net.hosts[0].machine.stats().pauses, 0);
    assert!(
        net.run_until(secs(30), |net| net.emitted(0, 4).contains(&"died")),
        "suspicions run on"
    );
}

/// §4.1: a gossiped tombstone keeps its age, even if that exceeds the receiver's uptime.
#[test]
fn a_tombstone_older_than_its_holder_keeps_its_age() {
    let config = Config { tombstone_lifetime: secs(3_600), ..Config::lan() };
    let mut net = Net::converged(6, config, 3);
    let forge = Forge::of(&net, 1);
    for (member, age) in [(90, 3_000), (91, 4_000)] {
        let gone = departure(NodeId::new(member), Epoch::new(1), State::Dead, 90, age);
        let bytes = forge.payload(|bytes| encode::update(bytes, &gone));
        net.inject(0, addr(1), &bytes);
    }
    assert!(net.hosts[0].machine.get(NodeId::new(90)).is_some());
    assert_eq!(net.hosts[0].machine.get(NodeId::new(91)), None, "past its lifetime");
    net.run_for(secs(590));
    assert!(net.hosts[0].machine.get(NodeId::new(90)).is_some());
    net.run_for(secs(20));
    assert_eq!(net.hosts[0].machine.get(NodeId::new(90)), None, "its lifetime did not begin again");
}

/// §4.5.1: a gossiped death starts a suspicion without accusers. A node that receives that
/// suspicion and then the death must still only suspect the member.
#[test]
fn a_doubt_gossiped_on_is_no_accusation() {
    let mut net = Net::converged(7, Config::lan(), 5);
    let subject = net.hosts[3].machine.local();
    net.cut.insert((0, 3));
    let doubt = Forge::of(&net, 2).accusation(subject.id, subject.epoch, subject.incarnation, &[]);
    net.inject(0, addr(2), &doubt);
    let death =
        Forge::of(&net, 1).claim(subject.id, subject.epoch, subject.incarnation, State::Dead, None);
    net.inject(0, addr(1), &death);
    assert_eq!(net.hosts[0].machine.get(subject.id).unwrap().state, State::Suspect);
}

/// §4.5.1: two halves that think each other dead declare nobody dead when they meet again, in
/// whatever order the claims arrive.
#[test]
#[ignore = "slow"]
fn healed_halves_declare_nobody_dead() {
    for seed in 0..5 {
        let mut net = Net::converged(seed, Config::lan(), 12);
        let (a, b): (Vec<usize>, Vec<usize>) = (0..12).partition(|host| host % 2 == 0);
        net.partition(&a, &b);
        net.run_for(secs(120));
        let before = net.count_emitted("died");
        net.cut.clear();
        assert!(net.run_until(secs(30), Net::is_converged));
        net.run_for(secs(60));
        assert_eq!(net.count_emitted("died"), before, "seed {seed}");
    }
}

/// §4.5.1: a gossiped death only starts a suspicion, even if it names a later run that is unknown
/// here.
#[test]
fn a_second_hand_death_of_a_later_run_is_no_verdict() {
    let mut net = Net::converged(15, Config::lan(), 4);
    let old = net.hosts[3].machine.local();
    let later = Epoch::new(old.epoch.get() + 1);
    let death =
        Forge::of(&net, 1).claim(id(3), later, Incarnation::ZERO, State::Dead, Some(addr(3)));
    net.inject(0, addr(1), &death);
    assert_eq!(net.hosts[0].machine.get(id(3)).unwrap().state, State::Suspect);
    net.run_for(secs(30));
    assert_eq!(net.count_emitted("died"), 0, "it is notified, and moves past it");
    assert!(net.is_converged());
}

/// §4.2: a claim of a later epoch is ignored without details, because the new run's address is
/// unknown.
#[test]
fn a_later_epoch_without_details_is_not_taken() {
    let mut net = Net::converged(17, Config::lan(), 3);
    let before = net.hosts[0].machine.get(id(2)).unwrap();
    for state in [State::Suspect, State::Dead, State::Left] {
        let later = Epoch::new(before.epoch.get() + 1);
        let bytes = Forge::of(&net, 1).claim(id(2), later, Incarnation::ZERO, state, None);
        net.inject(0, addr(1), &bytes);
        assert_eq!(net.hosts[0].machine.get(id(2)).unwrap(), before);
    }
}

/// §4.4: a gossiped tombstone can be past `tombstone_lifetime` on arrival. The node must not
/// mistake that overdue expiry for a pause of its own.
#[test]
#[ignore = "slow"]
fn a_departure_of_any_age_is_no_pause() {
    for age in [0, 59, 60, 300, u32::MAX] {
        let config = Config { tombstone_lifetime: secs(60), ..Config::lan() };
        let mut net = Net::converged(3, config, 3);
        net.run_for(secs(600));
        let about =
            Update { epoch: net.hosts[2].machine.local().epoch, ..departure_of(&net, 2, age) };
        let bytes = Forge::of(&net, 1).payload(|bytes| encode::update(bytes, &about));
        net.inject(0, addr(1), &bytes);
        net.run_for(secs(1));
        assert!(net.emitted(0, 2).contains(&"left"));
        assert_eq!(net.hosts[0].machine.stats().pauses, 0, "age {age}");
    }
}

/// §4.9: a node that has just started still discards tombstones that are past their lifetime.
#[test]
fn an_old_tombstone_stays_old_at_a_young_node() {
    let mut net = Net::converged(4, Config::lan(), 2);
    for (subject, age, is_kept) in [(7, 3_600, true), (8, 24 * 3_600, false), (9, u32::MAX, false)]
    {
        let bytes = Forge::of(&net, 1)
            .payload(|bytes| encode::update(bytes, &departure_of(&net, subject, age)));
        net.inject(0, addr(1), &bytes);
        assert_eq!(net.hosts[0].machine.get(id(subject)).is_some(), is_kept, "age {age}");
    }
}

/// A claim about node 1, with details at its own address.
fn claim_of_1<'a>(
    net: &Net,
    state: State,
    (incarnation, of_details): (u32, u32),
    accusers: &[u64],
    metadata: &'a [u8],
) -> Update<'a> {
    let about = net.hosts[1].machine.local();
    Update {
        id: about.id,
        epoch: about.epoch,
        incarnation: Incarnation::new(incarnation),
        state,
        accusers: accusers.iter().map(|&accuser| crate::id::NodeId::new(accuser)).collect(),
        cause: None,
        age: None,
        details: Some(Details {
            incarnation: Incarnation::new(of_details),
            versions: 0x11,
            addr: about.addr,
            metadata,
        }),
    }
}

/// Sends `update` to node 0 in the name of node 2.
fn emitted(net: &mut Net, update: &Update<'_>) {
    let bytes = Forge::of(net, 2).payload(|bytes| encode::update(bytes, update));
    net.inject(0, addr(2), &bytes);
}

/// §4.2: details are fixed within an incarnation. A claim with other details changes only the
/// state.
#[test]
fn details_of_the_same_incarnation_do_not_replace_those_known() {
    let mut net = Net::converged(3, Config::lan(), 3);
    let known = net.hosts[0].machine.get(id(1)).unwrap();
    let at = known.incarnation.get();
    let otherwise = claim_of_1(&net, State::Suspect, (at, at), &[2], b"\x01a\x01b");
    emitted(&mut net, &otherwise);
    let now = net.hosts[0].machine.get(id(1)).unwrap();
    assert_eq!((now.state, &now.metadata), (State::Suspect, &known.metadata));
    // The details of a later incarnation are applied.
    let later = claim_of_1(&net, State::Alive, (at + 1, at + 1), &[], b"\x01a\x01b");
    emitted(&mut net, &later);
    assert_eq!(net.hosts[0].machine.get(id(1)).unwrap().metadata.get("a"), Some("b"));
}

/// §4.2: a claim with invalid details is ignored entirely, including its accusers.
#[test]
fn a_refused_claim_adds_no_accusers() {
    let mut net = Net::converged(4, Config::lan(), 5);
    let at = net.hosts[0].machine.get(id(1)).unwrap().incarnation.get();
    // Suspected in a later incarnation, whose details are not known yet.
    let accused =
        Update { details: None, ..claim_of_1(&net, State::Suspect, (at + 1, at), &[2], b"") };
    emitted(&mut net, &accused);
    let broken = claim_of_1(&net, State::Suspect, (at + 1, at + 1), &[3], b"\x01b\x00\x01a\x00");
    let before = net.hosts[0].machine.poll_timeout();
    let applied = net.hosts[0].machine.stats().updates_applied;
    emitted(&mut net, &broken);
    let stats = net.hosts[0].machine.stats();
    assert_eq!((stats.updates_applied, stats.updates_refused), (applied, 1));
    assert_eq!(net.hosts[0].machine.poll_timeout(), before);
    // The same accuser in a sound claim counts.
    let sound = claim_of_1(&net, State::Suspect, (at + 1, at + 1), &[3], b"");
    emitted(&mut net, &sound);
    assert_eq!(net.hosts[0].machine.stats().updates_applied, applied + 1);
}

/// §4.2, §4.5.1: a gossiped death leaves the member suspect, but its newer details are applied.
#[test]
fn later_details_beside_a_doubted_death_hold() {
    let mut net = Net::converged(4, Config::lan(), 7);
    let at = net.hosts[0].machine.get(id(1)).unwrap().incarnation.get();
    let accused =
        Update { details: None, ..claim_of_1(&net, State::Suspect, (at + 1, at), &[2], b"") };
    emitted(&mut net, &accused);
    let death = claim_of_1(&net, State::Dead, (at + 1, at + 1), &[], b"\x01a\x01b");
    emitted(&mut net, &death);
    let now = net.hosts[0].machine.get(id(1)).unwrap();
    assert_eq!((now.state, now.metadata.get("a")), (State::Suspect, Some("b")));
}

/// §1.3: a node that is accused at `Incarnation::MAX` refutes with a new epoch, which the others
/// adopt.
#[test]
fn incarnations_end_in_the_next_epoch() {
    let mut net = Net::converged(1, Config::lan(), 4);
    let own = net.hosts[0].machine.local();
    let bytes = Forge::of(&net, 1).claim(own.id, own.epoch, Incarnation::MAX, State::Suspect, None);
    net.inject(0, addr(1), &bytes);
    let moved = net.hosts[0].machine.local();
    let next = own.epoch.passed_by(own.epoch);
    assert_eq!((Some(moved.epoch), moved.incarnation), (next, Incarnation::ZERO));
    assert!(net.run_until(secs(5), |net| {
        (1..4).all(|host| net.hosts[host].machine.get(id(0)).unwrap().epoch == moved.epoch)
    }));
    // A claim at `Epoch::MAX` does not change the node's epoch.
    let bytes = Forge::of(&net, 1).claim(own.id, Epoch::MAX, Incarnation::MAX, State::Dead, None);
    net.inject(0, addr(1), &bytes);
    assert_eq!(net.hosts[0].machine.local().epoch, moved.epoch);
}

/// §4.2: claims merge to the same table in any order and with any repetition.
#[test]
fn merging_is_order_free() {
    let net = Net::converged(5, Config::lan(), 3);
    let subject = net.hosts[2].machine.local();
    let mut forge = Forge::of(&net, 1);
    let at = |count| Incarnation::new(count);
    let claims: Vec<Vec<u8>> = vec![
        forge.claim(subject.id, subject.epoch, at(2), State::Left, None),
        forge.alive(subject.id, subject.epoch, at(1), subject.addr),
        forge.claim(subject.id, subject.epoch, at(1), State::Suspect, None),
        forge.alive(subject.id, subject.epoch, at(2), subject.addr),
        forge.claim(subject.id, subject.epoch, at(2), State::Suspect, None),
        forge.alive(subject.id, subject.epoch, at(0), subject.addr),
    ];
    let mut rng = Rng::new(5);
    for _ in 0..50 {
        let mut net = Net::converged(5, Config::lan(), 3);
        let mut order: Vec<usize> = (0..claims.len()).chain(0..claims.len()).collect();
        for at in (1..order.len()).rev() {
            order.swap(at, rng.index(at + 1));
        }
        for &claim in &order {
            net.inject(0, addr(1), &claims[claim]);
        }
        let merged = net.hosts[0].machine.get(subject.id).unwrap();
        assert_eq!((merged.state, merged.incarnation), (State::Left, at(2)), "{order:?}");
    }
}

/// §4.2: a clock that ran back does not keep a restarted node out.
#[test]
fn a_restart_with_an_earlier_clock_moves_past_its_old_run() {
    let mut net = Net::converged(6, Config::lan(), 4);
    let old = net.hosts[2].machine.local();
    net.crash(2);
    net.start_as(2, id(2), addr(2), Epoch::new(old.epoch.get() - 5_000_000), &[0]);
    assert!(net.run_until(secs(5), |net| {
        net.is_converged()
            && (0..4).all(|host| {
                host == 2 || net.hosts[host].machine.get(id(2)).unwrap().epoch > old.epoch
            })
    }));
}

/// Returns the last death of `subject` that `observer` emitted.
fn death(net: &Net, observer: usize, subject: usize) -> Option<Death> {
    let mut events = net.hosts[observer].events.iter().rev();
    events.find_map(|(_, event)| match event {
        Event::Died(member) if member.id == id(subject) => member.death.as_deref().cloned(),
        _ => None,
    })
}

/// §4.14.
#[test]
fn a_silent_death_names_those_who_accused() {
    let mut net = Net::converged(1, Config::lan(), 6);
    net.crash(5);
    assert!(net.run_until(secs(60), Net::is_converged));
    for observer in 0..5 {
        let death = death(&net, observer, 5).expect("its death was reported");
        assert_eq!(death.cause, Cause::Silence);
        let others: Vec<NodeId> = (0..5).map(id).collect();
        let are_known = death.observers.iter().all(|seen_by| others.contains(seen_by));
        assert!(!death.observers.is_empty() && are_known, "{death}");
        let record = net.hosts[observer].machine.get(id(5)).expect("it is remembered");
        assert_eq!(record.death.as_deref(), Some(&death), "the record says it, too");
    }
}

/// §4.14.
#[test]
fn a_run_that_is_replaced_ends_before_the_next_joins() {
    let mut net = Net::converged(2, Config::lan(), 4);
    let old = net.hosts[2].machine.local().epoch;
    net.crash(2);
    net.run_for(millis(50));
    net.start(2, &[0]);
    let is_back =
        |net: &Net| net.hosts[1].machine.get(id(2)).is_some_and(|member| member.epoch != old);
    assert!(net.run_until(secs(3), is_back));
    assert_eq!(net.emitted(1, 2), ["joined", "superseded", "joined"]);
    let ended = net.hosts[1].events.iter().find_map(|(_, event)| match event {
        Event::Died(member) => Some((member.epoch, member.state)),
        _ => None,
    });
    assert_eq!(ended, Some((old, State::Dead)));
    assert_eq!(death(&net, 1, 2), Some(Death::new(Cause::Superseded, [])));
}

/// §4.14. A gossiped death first starts a suspicion. When that expires, the original cause is
/// recorded.
#[test]
fn a_second_hand_death_keeps_its_cause() {
    let mut net = Net::converged(3, Config::lan(), 3);
    let subject = net.hosts[2].machine.local();
    let evicted = Death::new(Cause::Evicted, [id(1)]);
    let emitted = Forge::of(&net, 1).death(id(2), subject.epoch, subject.incarnation, &evicted);
    net.crash(2);
    net.inject(0, addr(1), &emitted);
    assert_eq!(net.hosts[0].machine.get(id(2)).expect("it is known").state, State::Suspect);
    assert!(net.run_until(secs(60), |net| death(net, 0, 2).is_some()));
    assert_eq!(death(&net, 0, 2), Some(evicted));
}

/// §4.9.10: a death or leave with an epoch far in the future neither removes the member nor blocks
/// its restart.
#[test]
fn a_run_of_the_future_has_not_ended() {
    for state in [State::Dead, State::Left] {
        let mut net = Net::converged(4, Config::lan(), 5);
        let mut forge = Forge::of(&net, 1);
        for host in 0..5 {
            let bytes = forge.claim(id(3), Epoch::MAX, Incarnation::new(7), state, Some(addr(3)));
            net.inject(host, addr(1), &bytes);
        }
        net.run_for(secs(30));
        assert!(net.is_converged(), "{state:?}");
        assert_eq!((net.count_emitted("died"), net.count_emitted("left")), (0, 0));
        net.crash(3);
        net.run_for(secs(20));
        net.start(3, &[0]);
        assert!(net.run_until(secs(10), Net::is_converged), "it may come back");
    }
}
