//! Edge cases of probes, relays and pauses (`docs/protocol.md` §4.3, §4.4).

use alloc::vec::Vec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::tests::claims::{ping_of_host_0, run};
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Config, State};
use crate::wire::datagram::{Message, Run, encode};

/// §4.4.1: time spent without other members does not count as a pause.
#[test]
fn a_node_that_waited_alone_was_not_asleep() {
    let mut net = Net::new(4, Config::lan());
    net.start(0, &[0]);
    net.run_for(secs(600));
    net.start(1, &[0]);
    assert!(net.run_until(secs(5), Net::is_converged));
    net.run_for(secs(10));
    assert_eq!(net.hosts[0].machine.stats().pauses, 0);
    // That also holds between losing the last member and meeting the next.
    net.crash(1);
    net.run_for(secs(600));
    net.start(1, &[0]);
    // Long enough for its awareness to forget the rounds that failed when the other one crashed.
    net.run_for(secs(60));
    assert!(net.is_converged());
    assert_eq!((net.hosts[0].machine.stats().pauses, net.hosts[0].machine.awareness()), (0, 0));
}

/// §4.3.1: a round trip that is longer than the wait is measured too, or the wait would never grow
/// to it.
#[test]
fn a_longer_round_trip_is_learnt() {
    let mut net = Net::converged(11, Config { stream_pings: false, ..Config::lan() }, 2);
    net.run_for(secs(10));
    net.cut.insert((1, 0));
    let lan = Config::lan();
    let wait = |net: &Net| {
        net.hosts[0].machine.prober.round_trip.timeout(lan.probe_timeout_min, lan.probe_timeout_max)
    };
    assert_eq!(wait(&net), millis(100));
    let forge = Forge::of(&net, 1);
    for _ in 0..20 {
        net.tap = Some(Vec::new());
        let pinged = |net: &Net| {
            net.tap.as_ref().unwrap().iter().filter(|(from, ..)| *from == 0).find_map(
                |(_, _, bytes)| {
                    messages(bytes).iter().find_map(|message| match message {
                        Message::Ping { seq, .. } => Some(*seq),
                        _ => None,
                    })
                },
            )
        };
        assert!(net.run_until(secs(3), |net| pinged(net).is_some()));
        let seq = pinged(&net).unwrap();
        net.run_for(millis(250));
        let ack = forge.payload(|bytes| encode::ack(bytes, seq, Incarnation::ZERO));
        net.inject(0, addr(1), &ack);
    }
    assert!(wait(&net) >= millis(250), "{:?}", wait(&net));
}

/// §4.3: if the target announces a higher incarnation during a probe, the failed probe does not
/// accuse it.
#[test]
fn a_later_life_heard_meanwhile_is_not_accused() {
    let mut net = Net::converged(18, Config { stream_pings: false, ..Config::lan() }, 2);
    net.run_for(secs(10));
    net.cut.insert((1, 0));
    net.tap = Some(Vec::new());
    assert!(net.run_until(secs(3), |net| ping_of_host_0(net).is_some()));
    net.run_for(millis(500));
    let subject = net.hosts[1].machine.local();
    let bytes = Forge::of(&net, 1).alive(subject.id, subject.epoch, Incarnation::new(1), addr(1));
    // Use another source, because any datagram from the target's own address would end the probe.
    net.inject(0, addr(9), &bytes);
    net.run_for(millis(600));
    assert_eq!(net.hosts[0].machine.stats().probes_failed, 1);
    assert_eq!(net.hosts[0].machine.get(id(1)).unwrap().state, State::Alive);
    // At awareness 1 the node skips one interval, and the probe takes twice as long.
    net.run_for(secs(4));
    assert_eq!(net.hosts[0].machine.get(id(1)).unwrap().state, State::Suspect, "by the next round");
}

/// §4.3: an ack from a member that was not asked is ignored, even with the right sequence number.
#[test]
fn an_ack_from_somebody_else_does_not_count() {
    let mut net = Net::converged(19, Config { stream_pings: false, ..Config::lan() }, 3);
    net.run_for(secs(10));
    net.crash(2);
    let target = Run { id: id(2), epoch: net.hosts[2].machine.local().epoch };
    let is_on_trial = |net: &Net| ping_of_host_0(net).is_some_and(|(_, asked)| asked == target);
    for _ in 0..10 {
        net.tap = Some(Vec::new());
        if net.run_until(millis(1_000), is_on_trial) {
            break;
        }
    }
    let (seq, subject) = ping_of_host_0(&net).unwrap();
    assert_eq!(subject, target);
    let before = net.hosts[0].machine.stats().acks_unmatched;
    let ack = Forge::of(&net, 1).payload(|bytes| encode::ack_for(bytes, seq, subject));
    net.inject(0, addr(1), &ack);
    assert_eq!(net.hosts[0].machine.stats().acks_unmatched, before + 1);
}

/// §4.4: a nack from a member that was not asked does not stand for one that is missing.
#[test]
fn a_nack_from_somebody_else_does_not_count() {
    let mut net = Net::converged(20, Config { stream_pings: false, ..Config::lan() }, 4);
    net.run_for(secs(10));
    for other in 1..4 {
        net.cut.insert((other, 0));
    }
    net.tap = Some(Vec::new());
    assert!(net.run_until(secs(3), |net| ping_of_host_0(net).is_some()));
    let (seq, subject) = ping_of_host_0(&net).unwrap();
    net.run_for(millis(500));
    for stranger in 500..510 {
        let mut forge = Forge::of(&net, 1);
        forge.header.sender = NodeId::new(stranger);
        let nack = forge.payload(|bytes| encode::nack(bytes, seq, subject));
        net.inject(0, addr(1), &nack);
    }
    assert!(net.run_until(secs(1), |net| net.hosts[0].machine.awareness() > 0));
    assert_eq!(net.hosts[0].machine.awareness(), 2);
}

/// §4.3, §4.3.3: a node relays at most `RELAYS_MAX` probes at once, and only for members.
#[test]
fn relays_are_bounded_and_for_members_alone() {
    use crate::membership::RELAYS_MAX;
    let mut net = Net::converged(21, Config::lan(), 3);
    let target = Run { id: id(2), epoch: net.hosts[2].machine.local().epoch };
    net.crash(2);
    let forge = Forge::of(&net, 1);
    let ask = |seq| forge.payload(|bytes| encode::ping_req(bytes, seq, target, 1_000));
    let mut stranger = Forge::of(&net, 1);
    stranger.header.sender = id(9);
    let asked = stranger.payload(|bytes| encode::ping_req(bytes, 0, target, 1_000));
    net.inject(0, addr(77), &asked);
    assert_eq!(net.hosts[0].machine.sizes().relays, 0, "who asks is no member");
    for seq in 0..u32::try_from(RELAYS_MAX).unwrap() + 10 {
        net.inject(0, addr(1), &ask(seq));
    }
    assert_eq!(net.hosts[0].machine.sizes().relays, RELAYS_MAX);
    assert_eq!(net.hosts[0].machine.stats().relays_refused, 11);
}

/// §4.4.1: a pause of this node extends its suspicions by the same time.
#[test]
fn a_pause_prolongs_suspicions() {
    let mut net = Net::converged(28, Config::lan(), 5);
    net.crash(4);
    assert!(net.run_until(secs(20), |net| net.emitted(0, 4).contains(&"suspected")));
    net.partition(&[0], &[1, 2, 3]);
    net.stall(0, secs(120));
    net.run_for(secs(121));
    assert_eq!(net.hosts[0].machine.get(id(4)).unwrap().state, State::Suspect);
    net.run_for(secs(60));
    assert_eq!(net.hosts[0].machine.get(id(4)).map(|member| member.state), Some(State::Dead));
}

/// §4.4.1: a relay sends no nack after a pause, because the target's ack may still be unread.
#[test]
fn a_relay_that_slept_does_not_nack() {
    let mut net = Net::converged(29, Config::lan(), 3);
    net.crash(2);
    let target = Run { id: id(2), epoch: net.hosts[2].machine.local().epoch };
    let ask = Forge::of(&net, 1).payload(|bytes| encode::ping_req(bytes, 7, target, 500));
    net.inject(0, addr(1), &ask);
    // Keep further requests from reaching the relay.
    net.cut.insert((1, 0));
    net.stall(0, secs(3));
    net.tap = Some(Vec::new());
    net.run_for(secs(4));
    let is_nack =
        |bytes: &Vec<u8>| messages(bytes).iter().any(|m| matches!(m, Message::Nack { seq: 7, .. }));
    assert!(!net.tap.take().unwrap().iter().any(|(_, _, bytes)| is_nack(bytes)));
    assert_eq!(net.hosts[0].machine.sizes().relays, 0);
}

/// §4.4: the probe timer does not run while a node is alone, so its old deadline does not indicate
/// a pause.
#[test]
fn meeting_somebody_after_a_long_time_alone_is_no_pause() {
    let mut net = Net::new(1, Config::lan());
    net.start(0, &[0]);
    net.run_for(secs(3_600));
    net.start(1, &[0]);
    net.run_for(secs(5));
    assert!(net.is_converged());
    let stats = net.hosts[0].machine.stats();
    let awareness = net.hosts[0].machine.awareness();
    assert_eq!((stats.pauses, awareness), (0, 0));
    // A node that was left alone while its probe was under way must not count a pause either.
    net.crash(1);
    net.run_for(secs(3_600));
    assert_eq!(net.hosts[0].machine.live_count(), 0);
    net.start(1, &[0]);
    net.run_for(secs(60));
    assert!(net.is_converged());
    assert_eq!(net.hosts[0].machine.stats().pauses, 0);
}

/// §4.3: an ack counts only from the subject or a relay, for the round in progress and the run that
/// was asked.
#[test]
fn forged_acks_save_nobody() {
    let mut net = Net::converged(7, Config::lan(), 3);
    let dead = run(&net, 2);
    net.crash(2);
    let forge = Forge::of(&net, 1);
    let began = net.now;
    while net.now.since(began) < secs(20) {
        for seq in [0, 1, u32::MAX] {
            let ack = forge.payload(|bytes| encode::ack_for(bytes, seq, dead));
            net.inject(0, addr(1), &ack);
        }
        net.run_for(millis(250));
    }
    assert!(net.hosts[0].machine.stats().acks_unmatched > 0);
    assert!(net.run_until(secs(20), |net| net.emitted(0, 2).contains(&"died")));
}

/// §4.3: a ping for another id is not answered, and one for an earlier run is, with the present
/// record.
#[test]
fn pings_are_answered_by_their_target_alone() {
    let mut net = Net::converged(8, Config::lan(), 2);
    let forge = Forge::of(&net, 1);
    let own = run(&net, 0);
    let other = Run { id: NodeId::new(77), ..own };
    let sent = net.hosts[0].datagrams_sent;
    let bytes = forge.payload(|bytes| encode::ping(bytes, 1, other));
    net.inject(0, addr(1), &bytes);
    assert_eq!(net.hosts[0].datagrams_sent, sent);
    net.tap = Some(Vec::new());
    let earlier = Run { epoch: Epoch::new(1), ..own };
    let bytes = forge.payload(|bytes| encode::ping(bytes, 1, earlier));
    net.inject(0, addr(1), &bytes);
    let answer = net.tap.take().unwrap().remove(0).2;
    assert!(answer.len() > bytes.len(), "its own record goes along");
}

/// §4.4.1: a node does not count its own pause as silence of other members.
#[test]
fn a_pause_passes_no_verdict() {
    let mut net = Net::converged(9, Config::lan(), 5);
    for round in 0..5 {
        net.stall(0, secs(6));
        net.run_for(secs(12));
        assert!(net.hosts[0].machine.stats().pauses > round);
    }
    for subject in 1..5 {
        assert!((0..5).all(|host| net.emitted(host, subject) == ["joined"] || host == subject));
    }
}
