//! Edge cases of leaving (`docs/protocol.md` §4.11).

use alloc::vec::Vec;

use crate::id::Epoch;
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Config, Event};
use crate::wire::datagram::{Message, Run, encode};

/// §4.11: with nobody left to notify, a farewell is over.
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
    // Whoever has not heard that a member has gone silent in good order asks it until the time is
    // over.
    assert!(late <= 6, "{late} of 120 waited for nobody");
}

/// §4.2: after `leave` a node refutes nothing, and its farewell is acknowledged by distinct
/// members, to this run.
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
    let (seq, own) = (seq.unwrap(), net.hosts[0].machine.local());
    let accusation = Forge::of(&net, 1).accusation(own.id, own.epoch, own.incarnation, &[id(1)]);
    net.inject(0, addr(1), &accusation);
    assert_eq!(net.hosts[0].machine.local(), own);
    let (now, earlier) =
        (Run { id: own.id, epoch: own.epoch }, Run { id: own.id, epoch: Epoch::new(1) });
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

/// §4.11: with nobody there, a leave is done at once; with nobody answering, when its time is over.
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
