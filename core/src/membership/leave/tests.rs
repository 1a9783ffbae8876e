//! Leaving the cluster, and eviction (`docs/protocol.md` §4.11).

use alloc::vec::Vec;

use super::*;
use crate::id::Epoch;
use crate::membership::tests::bench::Bench;
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Cause, Config, Event, EvictError, State};
use crate::wire::datagram::{Message, Run, encode};

/// §4.11.1, §4.11.2: if all nodes leave together, none waits for a departed member or is reported
/// dead. That holds whether or not each process exits right after its leave.
#[test]
#[ignore = "slow"]
fn a_whole_cluster_stops_at_once() {
    for (seed, count) in (0..20).zip([3, 6, 20].into_iter().cycle()) {
        for ends_at_once in [false, true] {
            let mut net = Net::converged(seed, Config::lan(), count);
            for host in 0..count {
                net.with(host, |machine, now| machine.leave(now));
                net.run_for(millis(1));
            }
            for _ in 0..1_500 {
                net.run_for(millis(1));
                for host in 0..count {
                    if ends_at_once && net.hosts[host].is_up && net.hosts[host].machine.is_done() {
                        net.crash(host);
                    }
                }
            }
            let late = net.hosts.iter().filter(|host| !host.machine.is_done()).count();
            assert_eq!(late, 0, "{seed}: of {count}");
            assert_eq!(net.count_emitted("died"), 0);
        }
    }
}

/// §4.11.3: a node that leaves while it joins is reported as left, or not at all.
#[test]
fn who_leaves_during_its_join_is_never_dead() {
    for after in 0..12 {
        let mut net = Net::converged(after, Config::lan(), 4);
        net.start(4, &[0]);
        net.run_for(millis(after));
        net.with(4, |machine, now| machine.leave(now));
        assert!(net.run_until(secs(2), |net| net.hosts[4].machine.is_done()));
        net.crash(4);
        net.run_for(secs(60));
        assert_eq!(net.count_emitted("died"), 0, "after {after} ms");
        for observer in &net.hosts[..4] {
            let known = observer.machine.get(id(4));
            assert!(known.is_none_or(|member| member.state == State::Left), "after {after} ms");
        }
    }
}

/// §4.9.8, §1.3: an evicted run is removed from every view although it answers, and reports its own
/// eviction. Only a later run is admitted again.
#[test]
fn an_evicted_run_does_not_come_back() {
    let mut net = Net::converged(61, Config::lan(), 5);
    assert_eq!(
        net.with(0, |machine, now| machine.evict(now, id(9))),
        Err(EvictError::UnknownMember(id(9)))
    );
    net.with(0, |machine, now| machine.evict(now, id(2))).unwrap();
    let is_out = |net: &Net| {
        [0, 1, 3, 4].iter().all(|&observer: &usize| {
            net.hosts[observer].machine.get(id(2)).unwrap().state == State::Dead
        })
    };
    assert!(net.run_until(secs(2), is_out));
    for observer in [0, 1, 3, 4] {
        let death = net.hosts[observer].machine.get(id(2)).unwrap().death.unwrap();
        assert_eq!((death.cause, &death.observers[..]), (Cause::Evicted, &[id(0)][..]));
    }
    let is_reported =
        |net: &Net| net.hosts[2].events.iter().any(|(_, event)| *event == Event::Evicted);
    assert!(is_reported(&net));
    for _ in 0..60 {
        net.run_for(secs(1));
        assert!(is_out(&net));
    }
    net.crash(2);
    net.start(2, &[0]);
    assert!(net.run_until(secs(5), Net::is_converged));
}

/// §4.9.8: a member that is evicted during a partition learns of that afterwards, and is not
/// readmitted.
#[test]
fn an_eviction_waits_for_who_is_away() {
    let mut net = Net::converged(62, Config::lan(), 5);
    net.partition(&[2], &[0, 1, 3, 4]);
    net.run_for(secs(1));
    net.with(0, |machine, now| machine.evict(now, id(2))).unwrap();
    net.run_for(secs(60));
    net.cut.clear();
    net.run_for(secs(60));
    assert!(net.hosts[2].events.iter().any(|(_, event)| *event == Event::Evicted));
    for observer in [0, 1, 3, 4] {
        assert_eq!(net.hosts[observer].machine.get(id(2)).unwrap().state, State::Dead);
        let joined =
            net.emitted(observer, 2).iter().filter(|&&emitted| emitted == "joined").count();
        assert_eq!(joined, 1, "nobody takes it in again");
    }
}

/// Runs until all of `hosts` are done. Each host vanishes with its process, as a pod does.
fn end_as_pods(net: &mut Net, hosts: core::ops::Range<usize>) {
    while hosts.clone().any(|host| net.hosts[host].is_up) {
        for host in hosts.clone() {
            if net.hosts[host].is_up && net.hosts[host].machine.is_done() {
                net.silent.insert(addr(host));
                net.crash(host);
            }
        }
        net.run_for(millis(1));
    }
}

/// §4.11.2.
#[test]
#[ignore = "slow"]
fn the_few_that_stay_hear_of_every_leave() {
    for (seed, (count, staying)) in (0..12).zip([(12, 2), (40, 4), (30, 1)].into_iter().cycle()) {
        let mut net = Net::converged(seed, Config::lan(), count);
        net.checks_folds = false;
        net.run_for(secs(10));
        for host in staying..count {
            net.with(host, |machine, now| machine.leave(now));
            net.run_for(millis(seed % 4));
        }
        let began = net.now;
        end_as_pods(&mut net, staying..count);
        assert!(net.now.since(began) < secs(2), "seed {seed}: nobody waits for its timeout");
        net.run_for(secs(60));
        assert_eq!((net.count_emitted("died"), net.is_converged()), (0, true), "seed {seed}");
    }
}

/// §4.11.6.
#[test]
fn a_departure_outlives_the_members_that_acknowledged_it() {
    let mut net = Net::converged(1, Config::lan(), 3);
    net.partition(&[0], &[1, 2]);
    net.with(2, |machine, now| machine.leave(now));
    net.run_for(secs(1));
    net.crash(2);
    net.hosts[1].machine.claims.drop_rumors();
    net.cut.clear();
    net.with(1, |machine, now| machine.leave(now));
    net.run_for(millis(20));
    assert_eq!(net.hosts[0].machine.get(id(2)).unwrap().state, State::Left);
}

/// §4.11.8.
#[test]
fn a_member_that_has_missed_a_leave_is_told_when_it_probes() {
    let mut net = Net::converged(1, Config::lan(), 6);
    net.run_for(secs(70));
    net.partition(&[0], &[1, 2, 3, 4, 5]);
    net.with(5, |machine, now| machine.leave(now));
    end_as_pods(&mut net, 5..6);
    (1..5).for_each(|host| net.hosts[host].machine.claims.drop_rumors());
    net.cut.clear();
    net.without_streams.insert(0);
    net.run_for(secs(30));
    assert_eq!(net.emitted(0, 5), ["joined", "left"]);
}

/// §4.11.1: a leaving node does not wait for acks from members whose hosts refuse connections.
#[test]
fn a_farewell_ends_with_acks_and_refusals() {
    let mut bench = Bench::new(3);
    let mut leave = Leave::default();
    let mut sync = AntiEntropy::default();
    leave.begin(&mut bench.at(0), &mut sync, false);
    let seq = leave.running.as_ref().unwrap().seq;
    let own = bench.claims.table().run(LOCAL);
    assert!(leave.acked(&bench.at(1), Bench::node(1).0, seq, own));
    assert!(!leave.acked(&bench.at(1), Bench::node(2).0, seq + 1, own), "another ping");
    leave.refused(&mut bench.at(2), Bench::node(2).1);
    assert_eq!(bench.out.next_event(), None, "node 2 was not dialled, so this is no answer");
    leave.pass(&mut bench.at(200));
    for id in [2, 3] {
        assert_eq!(bench.out.next_event(), None, "{id} is awaited");
        leave.refused(&mut bench.at(201), Bench::node(id).1);
    }
    let completed = Event::LeaveCompleted { acked: 1, needed: 1 };
    assert_eq!((bench.out.next_event(), leave.due()), (Some(completed), None));
}

/// §4.11: a leave completes when no member remains to be notified.
#[test]
fn a_whole_cluster_can_leave_at_once() {
    let mut late = 0;
    for seed in 0..20 {
        let mut net = Net::converged(seed, Config::lan(), 6);
        for host in 0..6 {
            net.with(host, |machine, now| machine.leave(now));
            net.run_for(millis(1));
        }
        net.run_for(secs(2));
        late += net.hosts.iter().filter(|host| !host.machine.is_done()).count();
        net.run_for(secs(4));
        assert!(net.hosts.iter().all(|host| host.machine.is_done()));
        assert_eq!(net.count_emitted("died"), 0);
    }
    // A node that has missed another member's leave waits for that member's ack until the timeout.
    assert!(late <= 6, "{late} of 120 waited for nobody");
}

/// §4.2: after `leave` a node refutes nothing. It counts one ack per member, and only for its
/// current run.
#[test]
fn a_leaving_node_counts_distinct_members_and_refutes_nothing() {
    let mut net = Net::converged(23, Config::lan(), 6);
    (1..6).for_each(|host| {
        net.cut.insert((host, 0));
    });
    net.tap = Some(Vec::new());
    net.with(0, |machine, now| machine.leave(now));
    let sent = net.tap.take().unwrap();
    let seq = sent.iter().find_map(|(_, _, bytes)| {
        messages(bytes).iter().find_map(|message| match message {
            Message::Leave { seq } => Some(*seq),
            _ => None,
        })
    });
    let seq = seq.unwrap();
    let own = net.hosts[0].machine.local();
    let accusation = Forge::of(&net, 1).accusation(own.id, own.epoch, own.incarnation, &[id(1)]);
    net.inject(0, addr(1), &accusation);
    assert_eq!(net.hosts[0].machine.local(), own);
    let now = Run { id: own.id, epoch: own.epoch };
    let earlier = Run { id: own.id, epoch: Epoch::new(1) };
    let acks = [(1, now), (1, now), (1, now), (2, earlier), (3, earlier), (4, earlier), (2, now)];
    for (host, subject) in acks {
        let ack = Forge::of(&net, host).payload(|bytes| encode::ack_for(bytes, seq, subject));
        net.inject(0, addr(host), &ack);
        assert!(!net.hosts[0].machine.is_done(), "two of three");
    }
    let ack = Forge::of(&net, 5).payload(|bytes| encode::ack_for(bytes, seq, now));
    net.inject(0, addr(5), &ack);
    assert!(net.hosts[0].machine.is_done());
}

/// §4.11: a leave completes at once if the node is alone, and at its timeout if no member answers.
#[test]
fn a_leave_always_completes() {
    let completed = |net: &Net| {
        net.hosts[0].events.iter().find_map(|(at, event)| match event {
            Event::LeaveCompleted { acked, needed } => Some((*at, *acked, *needed)),
            _ => None,
        })
    };
    let mut net = Net::new(18, Config::lan());
    net.start(0, &[]);
    net.with(0, |machine, now| machine.leave(now));
    assert_eq!(completed(&net).map(|(_, acked, needed)| (acked, needed)), Some((0, 0)));
    let mut net = Net::converged(18, Config::lan(), 2);
    net.partition(&[0], &[1]);
    let began = net.now;
    net.with(0, |machine, now| machine.leave(now));
    net.run_for(secs(10));
    let (at, acked, needed) = completed(&net).unwrap();
    assert_eq!((at.since(began), acked, needed), (secs(5), 0, 1));
    assert_eq!(net.hosts[0].machine.poll_timeout(), None, "silent afterwards");
}
