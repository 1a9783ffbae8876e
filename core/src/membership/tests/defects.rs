//! Defects that SWIM implementations are prone to. The names of the tests begin with these labels:
//!
//! - D1: a nack comes after the asker's verdict.
//! - D2: awareness stretches the interval but not the timeout.
//! - D3: the awareness score never reaches its maximum (tested beside the score).
//! - D4: a failed probe and a missing nack do not both count.
//! - D5: the suspicion of a later incarnation inherits the old timer.
//! - D6: a relayed suspicion counts as a confirmation.
//! - D7: an accusation of an earlier incarnation is ignored.
//! - D8: stale gossip revives a forgotten member.
//! - D9: dead members count towards the cluster's size.
//! - D10: nobody reconnects to dead members.
//! - D11: a second-hand death is believed at once.
//! - D12: a failed join is not retried.
//! - D13: a probe timeout longer than the interval is accepted (tested beside the configuration).

use alloc::vec::Vec;

use super::forge::{Forge, messages};
use super::net::{Net, addr, id, millis, secs};
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::{Config, Event, Plane, State};
use crate::wire::datagram::Message;

/// §4.3, §4.4: at a healthy node a genuine failure costs one point, because every nack arrives
/// before the verdict.
#[test]
fn d1_nacks_arrive_before_the_verdict() {
    let config = Config { stream_pings: false, ..Config::lan() };
    let mut net = Net::converged(1, config, 6);
    net.run_for(secs(30));
    net.tap = Some(Vec::new());
    net.crash(5);
    let mut worst = 0;
    // Sample every millisecond, because the next ack lowers the score again within a round trip.
    for _ in 0..5_000 {
        net.run_for(millis(1));
        // A failed round is followed by an answered one, so the score never gets past 1 unless a
        // nack was missed.
        worst = worst.max((0..5).map(|host| net.hosts[host].machine.awareness()).max().unwrap());
    }
    let sent = net.tap.take().unwrap();
    let nacks = sent
        .iter()
        .filter(|(_, _, bytes)| messages(bytes).iter().any(|m| matches!(m, Message::Nack { .. })));
    assert!(nacks.count() >= 3, "relays say that they got no answer either");
    assert_eq!(worst, 1, "no nack was missed");
}

/// §4.4: awareness stretches the direct timeout as well as the interval.
#[test]
fn d2_the_timeout_stretches_with_awareness() {
    for (refutations, factor) in [(0, 1), (3, 4)] {
        let mut net = Net::converged(2, Config::lan(), 2);
        // Round trips of 2 ms are known by then, so the wait is at its minimum of 100 ms.
        net.run_for(secs(10));
        let mut forge = Forge::of(&net, 1);
        for _ in 0..refutations {
            let own = net.hosts[0].machine.local();
            let bytes = forge.claim(own.id, own.epoch, own.incarnation, State::Suspect, None);
            net.inject(0, addr(1), &bytes);
        }
        assert_eq!(net.hosts[0].machine.awareness(), refutations);
        net.cut.insert((1, 0));
        net.tap = Some(Vec::new());
        // Measure from the probe's first ping to its ping over a connection, which follows the
        // timeout.
        let mut began = None;
        let waited = loop {
            net.run_for(millis(1));
            let sent = net.tap.as_ref().unwrap();
            let is_ping = |plane: Plane| {
                sent.iter().any(|(from, on, bytes)| {
                    *from == 0
                        && *on == plane
                        && messages(bytes).iter().any(|m| matches!(m, Message::Ping { .. }))
                })
            };
            if began.is_none() && is_ping(Plane::Datagram) {
                began = Some(net.now);
            }
            if is_ping(Plane::Stream) {
                break net.now.since(began.unwrap());
            }
        };
        assert!(
            waited >= millis(499) * factor && waited <= millis(510) * factor,
            "{waited:?} at {factor}"
        );
    }
}

/// §4.4: a failed round costs a point even when every nack came, and one more when one is missing.
#[test]
fn d4_failures_and_missing_nacks_both_count() {
    let mut net = Net::converged(3, Config { stream_pings: false, ..Config::lan() }, 4);
    net.run_for(secs(10));
    // Node 0 hears nobody: its round fails and all nacks are missing.
    for other in 1..4 {
        net.cut.insert((other, 0));
    }
    assert!(net.run_until(secs(5), |net| net.hosts[0].machine.awareness() > 0));
    assert_eq!(net.hosts[0].machine.awareness(), 2);
}

/// §4.5: a suspicion of a later incarnation gets a timer of its own.
#[test]
fn d5_a_later_suspicion_has_its_own_timer() {
    let mut net = Net::converged(4, Config::lan(), 3);
    let subject = net.hosts[2].machine.local();
    net.crash(2);
    net.cut.insert((0, 1));
    net.cut.insert((1, 0));
    let mut forge = Forge::of(&net, 1);
    let suspect = |forge: &mut Forge, inc| {
        forge.claim(subject.id, subject.epoch, Incarnation::new(inc), State::Suspect, Some(addr(2)))
    };
    let first = suspect(&mut forge, 0);
    net.inject(0, addr(1), &first);
    // Among three nodes, a suspicion expects one confirmation. Node 0's own failed probe gives it,
    // so the suspicion lasts the minimum of 7.25 s.
    net.run_for(secs(5));
    assert_eq!(net.hosts[0].machine.get(subject.id).unwrap().state, State::Suspect);
    let alive = forge.alive(subject.id, subject.epoch, Incarnation::new(1), addr(2));
    net.inject(0, addr(1), &alive);
    assert_eq!(net.hosts[0].machine.get(subject.id).unwrap().state, State::Alive);
    let second = suspect(&mut forge, 1);
    net.inject(0, addr(1), &second);
    net.run_for(secs(5));
    assert_eq!(
        net.hosts[0].machine.get(subject.id).unwrap().state,
        State::Suspect,
        "the old timer is gone"
    );
}

/// §4.5: passing an accusation on, by gossip or by table transfer, confirms nothing.
#[test]
fn d6_a_merge_is_no_confirmation() {
    let mut net = Net::converged(5, Config::lan(), 8);
    let subject = net.hosts[7].machine.local();
    let mut forge = Forge::of(&net, 1);
    let gossiped =
        forge.claim(subject.id, subject.epoch, subject.incarnation, State::Suspect, None);
    for _ in 0..5 {
        // The same accusation, gossiped again and again by the same member and by others.
        net.inject(0, addr(1), &gossiped);
        for relay in 2..5 {
            let bytes = Forge::of(&net, relay).accusation(
                subject.id,
                subject.epoch,
                subject.incarnation,
                &[id(1)],
            );
            net.inject(0, addr(relay), &bytes);
        }
    }
    let machine = &net.hosts[0].machine;
    let slot = machine.claims.table().find(subject.id).unwrap();
    assert_eq!(machine.claims.suspicions().get(slot).unwrap().accusers.as_slice(), [id(1)]);
}

/// §4.2: a node that hears an accusation of its earlier incarnation answers with its present one.
#[test]
fn d7_a_stale_accusation_is_answered() {
    let mut net = Net::converged(6, Config::lan(), 3);
    for _ in 0..3 {
        let own = net.hosts[0].machine.local();
        let mut forge = Forge::of(&net, 1);
        let bytes = forge.claim(own.id, own.epoch, own.incarnation, State::Suspect, None);
        net.inject(0, addr(1), &bytes);
    }
    net.run_for(secs(20));
    let own = net.hosts[0].machine.local();
    assert_eq!(own.incarnation, Incarnation::new(3));
    net.tap = Some(Vec::new());
    let stale =
        Forge::of(&net, 1).claim(own.id, own.epoch, Incarnation::new(1), State::Suspect, None);
    net.inject(0, addr(1), &stale);
    let sent = net.tap.take().unwrap();
    let answer =
        sent.iter().flat_map(|(_, _, bytes)| messages(bytes)).find_map(|message| match message {
            Message::Update(update) if update.id == own.id => Some(update.incarnation),
            _ => None,
        });
    assert_eq!(answer, Some(Incarnation::new(3)), "answered at once");
    assert_eq!(
        net.hosts[0].machine.local().incarnation,
        Incarnation::new(3),
        "and not refuted again"
    );
}

/// §4.9.4: once a tombstone is forgotten, stale gossip that its member lives is checked before it
/// is believed.
#[test]
fn d8_a_forgotten_member_is_not_revived_by_stale_word() {
    let config = Config { tombstone_lifetime: secs(60), ..Config::lan() };
    let mut net = Net::converged(7, config, 4);
    let gone = net.hosts[3].machine.local();
    net.crash(3);
    net.run_for(secs(120));
    assert_eq!(net.hosts[0].machine.get(gone.id), None, "forgotten");
    let stale = Forge::of(&net, 1).alive(gone.id, gone.epoch, gone.incarnation, gone.addr);
    net.inject(0, addr(1), &stale);
    net.run_for(secs(5));
    assert_eq!(net.hosts[0].machine.get(gone.id), None);
    assert_eq!(net.emitted(0, 3).iter().filter(|&&gossiped| gossiped == "joined").count(), 1);
    // A newcomer of a later epoch is believed at once.
    let fresh = Epoch::at(net.clock().wall);
    let news = Forge::of(&net, 1).alive(NodeId::new(99), fresh, Incarnation::ZERO, addr(99));
    net.inject(0, addr(1), &news);
    assert!(net.hosts[0].machine.get(NodeId::new(99)).is_some());
}

/// §4.9.4: a live member that was unreachable for longer than `tombstone_lifetime` is admitted
/// again.
#[test]
fn d8_a_forgotten_member_that_answers_is_taken() {
    let config = Config { tombstone_lifetime: secs(60), ..Config::lan() };
    let mut net = Net::converged(8, config, 4);
    net.partition(&[3], &[0, 1, 2]);
    net.run_for(secs(200));
    assert_eq!(net.hosts[0].machine.get(id(3)), None, "forgotten");
    net.cut.clear();
    assert!(net.run_until(secs(60), Net::is_converged), "through its seed");
}

/// §4.1: the number of live members is exact as soon as one is dead.
#[test]
fn d9_the_dead_do_not_count() {
    let mut net = Net::converged(9, Config::lan(), 5);
    net.crash(4);
    assert!(net.run_until(secs(30), |net| net.emitted(0, 4).contains(&"died")));
    assert_eq!(net.hosts[0].machine.live_count(), 3);
    assert_eq!(net.hosts[0].machine.snapshot().members().len(), 3);
}

/// §4.8.2: two halves that know no common seed find each other again.
#[test]
fn d10_the_dead_are_tried_again() {
    let mut net = Net::converged(10, Config::lan(), 6);
    for host in &mut net.hosts[..6] {
        host.seeds.clear();
    }
    net.partition(&[0, 1, 2], &[3, 4, 5]);
    net.run_for(secs(600));
    assert_eq!(net.hosts[0].machine.live_count(), 2);
    net.cut.clear();
    assert!(net.run_until(secs(30), Net::is_converged));
}

/// §4.8.1: seeds that are not in the view are tried also by a node that has other members.
#[test]
fn d10_seeds_stay() {
    let config = Config { reconnect_interval: secs(86_400), ..Config::lan() };
    let mut net = Net::converged(18, config, 4);
    for host in &mut net.hosts[..4] {
        host.seeds.clear();
    }
    net.hosts[0].seeds.push(addr(2));
    net.partition(&[0, 1], &[2, 3]);
    net.run_for(secs(600));
    assert_eq!(net.hosts[0].machine.live_count(), 1);
    net.cut.clear();
    assert!(net.run_until(secs(60), Net::is_converged));
}

/// §4.8.2: two that thought each other dead meet again although one of them has moved and nobody
/// else is left to say so.
#[test]
fn d10_the_dead_are_found_by_one_that_has_moved() {
    let mut net = Net::converged(16, Config::lan(), 3);
    net.partition(&[2], &[0, 1]);
    net.crash(0);
    let epoch = Epoch::at(net.clock().wall);
    net.start_as(0, id(0), addr(10), epoch, &[1]);
    net.run_for(secs(2));
    assert!(net.hosts[0].machine.get(id(2)).is_some(), "listed while it is not dead yet");
    net.run_for(secs(60));
    net.crash(1);
    for host in [0, 2] {
        net.hosts[host].seeds.clear();
    }
    net.run_for(secs(60));
    assert!(!net.hosts[0].machine.is_joined() && !net.hosts[2].machine.is_joined());
    net.cut.clear();
    assert!(net.run_until(secs(30), Net::is_converged));
}

/// §4.5.1: a gossiped death does not kill an alive member before it can refute, however often it is
/// repeated.
#[test]
fn d11_a_second_hand_death_is_no_verdict() {
    let mut net = Net::converged(11, Config::lan(), 5);
    let subject = net.hosts[3].machine.local();
    for _ in 0..10 {
        let bytes = Forge::of(&net, 1).claim(
            subject.id,
            subject.epoch,
            subject.incarnation,
            State::Dead,
            None,
        );
        net.inject(0, addr(1), &bytes);
    }
    assert_eq!(net.hosts[0].machine.get(subject.id).unwrap().state, State::Suspect);
    net.run_for(millis(20));
    let after = net.hosts[0].machine.get(subject.id).unwrap();
    assert_eq!(
        (after.state, after.incarnation),
        (State::Alive, Incarnation::new(1)),
        "refuted in one round trip"
    );
    net.run_for(secs(60));
    assert_eq!(net.count_emitted("died"), 0);
}

/// §4.5.1: a gossiped death applies at once if this node has suspected the member for the minimum
/// time.
#[test]
fn d11_a_second_hand_death_ends_a_suspicion() {
    let mut net = Net::converged(12, Config { confirmations: 3, ..Config::lan() }, 5);
    net.crash(3);
    for other in [1, 2, 4] {
        net.partition(&[0], &[other]);
    }
    let subject = net.hosts[0].machine.get(id(3)).unwrap();
    let claim = |net: &Net, state| {
        Forge::of(net, 1).claim(subject.id, subject.epoch, subject.incarnation, state, None)
    };
    let bytes = claim(&net, State::Suspect);
    net.inject(0, addr(1), &bytes);
    net.run_for(Config::lan().suspicion_min() + millis(100));
    assert_eq!(net.hosts[0].machine.get(subject.id).unwrap().state, State::Suspect);
    let bytes = claim(&net, State::Dead);
    net.inject(0, addr(1), &bytes);
    assert_eq!(net.hosts[0].machine.get(subject.id).unwrap().state, State::Dead);
}

/// §4.5.1: one bad observer that gossips a suspicion and its verdict together kills no healthy
/// member.
#[test]
fn d11_a_suspicion_and_a_death_gossiped_together_are_no_verdict() {
    let mut net = Net::converged(14, Config::lan(), 5);
    let subject = net.hosts[3].machine.local();
    for state in [State::Suspect, State::Dead, State::Dead] {
        let bytes =
            Forge::of(&net, 1).claim(subject.id, subject.epoch, subject.incarnation, state, None);
        net.inject(0, addr(1), &bytes);
    }
    assert_eq!(net.hosts[0].machine.get(subject.id).unwrap().state, State::Suspect);
    net.run_for(millis(20));
    assert_eq!(
        net.hosts[0].machine.get(subject.id).unwrap().state,
        State::Alive,
        "gossiped, and refuted at once"
    );
    net.run_for(secs(60));
    assert_eq!(net.count_emitted("died"), 0);
}

/// §4.5.1: if a suspicion and a death arrive together, a crashed member dies after the minimum
/// suspicion time.
#[test]
fn d11_a_death_gossiped_too_early_leaves_the_minimum() {
    let mut net = Net::converged(15, Config::lan(), 5);
    net.crash(3);
    let subject = net.hosts[0].machine.get(id(3)).unwrap();
    for other in [1, 2, 4] {
        net.partition(&[0], &[other]);
    }
    for state in [State::Suspect, State::Dead] {
        let bytes =
            Forge::of(&net, 1).claim(subject.id, subject.epoch, subject.incarnation, state, None);
        net.inject(0, addr(1), &bytes);
    }
    let state = |net: &Net| net.hosts[0].machine.get(id(3)).unwrap().state;
    net.run_for(Config::lan().suspicion_min() - millis(100));
    assert_eq!(state(&net), State::Suspect);
    net.run_for(millis(200));
    assert_eq!(state(&net), State::Dead);
}

/// §4.8: a join whose first tries are lost is tried again soon, not at the next table exchange.
#[test]
fn d12_a_missed_join_is_tried_again() {
    let mut net = Net::converged(13, Config::lan(), 3);
    net.cut.insert((3, 0));
    net.start(3, &[0]);
    net.run_for(secs(30));
    assert!(!net.hosts[3].machine.is_joined());
    net.cut.clear();
    assert!(net.run_until(secs(16), Net::is_converged), "within the longest wait");
    let isolated = |(_, event): &&(_, Event)| matches!(event, Event::Isolated);
    assert_eq!(
        net.hosts[3].events.iter().filter(isolated).count(),
        1,
        "reported once, at the start"
    );
}
