//! Edge cases of strangers, address checks and other clusters (`docs/protocol.md` §4.6, §4.9).

use alloc::format;
use alloc::vec::Vec;
use core::assert_matches;
use core::time::Duration;

use super::super::*;
use crate::id::{Epoch, Fence, Incarnation, NodeId};
use crate::membership::tests::claims::{departure, ping_of_host_0, run};
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Config, Event, FOREIGN_MAX, Metadata, State};
use crate::wire::datagram::{Message, Run, encode};

/// §4.9.6: an address is not stored if its member was forgotten before the ack. Forgers could
/// otherwise fill the memory with such addresses.
#[test]
fn an_address_that_answers_too_late_is_not_remembered() {
    let config = Config { tombstones_max: 16, ..Config::lan() };
    let mut net = Net::converged(1, config, 3);
    net.checks_folds = false;
    let forge = Forge::of(&net, 2);
    let subject = net.hosts[2].machine.local();
    let run = Run { id: subject.id, epoch: subject.epoch };
    let bytes = forge
        .payload(|bytes| encode::update(bytes, &departure(id(1), run.epoch, State::Suspect, 1, 0)));
    let now = net.clock();
    let machine = &mut net.hosts[0].machine;
    machine.handle_datagram(now, addr(90), &bytes);
    let mut buf = Vec::new();
    let mut asked = None;
    while let Some(sent) = machine.poll_transmit(now, &mut buf) {
        for message in messages(&buf) {
            if let Message::Ping { seq, target } = message
                && sent.to.addr == addr(90)
            {
                assert_eq!(target, run.into());
                asked = Some(seq);
            }
        }
    }
    let asked = asked.expect("the address is asked");
    let gone = |id, epoch| departure(id, epoch, State::Left, 2, 0);
    for (id, epoch) in core::iter::once((run.id, run.epoch))
        .chain((0..16).map(|count| (NodeId::new(99 + count), Epoch::new(9))))
    {
        let bytes = forge.payload(|bytes| encode::update(bytes, &gone(id, epoch)));
        machine.handle_datagram(now, addr(2), &bytes);
    }
    assert_eq!(machine.get(run.id), None, "forgotten");
    machine.handle_datagram(
        now,
        addr(90),
        &forge.payload(|bytes| encode::ack(bytes, asked, subject.incarnation)),
    );
    assert!(!machine.addresses.is_proven(run, addr(90)));
}

/// §4.4.1, §4.9.1: an incumbent is not replaced if its ack is unread only because this node was
/// paused.
#[test]
fn a_pause_admits_no_claimant() {
    let mut net = Net::converged(30, Config::lan(), 4);
    let incumbent = net.hosts[2].machine.local();
    net.run_for(millis(50));
    net.tap = Some(Vec::new());
    let epoch = Epoch::at(net.clock().wall);
    net.start_as(4, id(2), addr(44), epoch, &[0]);
    let is_asked = |net: &Net| ping_of_host_0(net).is_some_and(|(_, target)| target.id == id(2));
    while !is_asked(&net) {
        net.run_for(Duration::from_micros(100));
    }
    net.stall(0, secs(3));
    net.run_for(secs(5));
    assert_eq!(net.hosts[0].machine.stats().pauses, 1);
    assert_eq!(net.hosts[0].machine.get(id(2)).unwrap().addr, incumbent.addr);
}

/// §4.6: the reply to an unknown sender is no longer than its payload, however many requests that
/// holds.
#[test]
fn a_stranger_gets_one_answer_to_a_payload() {
    let mut net = Net::converged(8, Config::lan(), 2);
    let forge = Forge::of(&net, 1);
    let own = net.hosts[0].machine.local();
    let target = Run { id: own.id, epoch: own.epoch };
    let pings = |count: u32| {
        forge.payload(|bytes| (0..count).for_each(|seq| encode::ping(bytes, seq, target)))
    };
    let nobody = Run { id: id(9), epoch: own.epoch };
    let relays =
        forge.payload(|bytes| (0..50).for_each(|seq| encode::ping_req(bytes, seq, nobody, 500)));
    for (from, bytes, answers) in
        [(addr(7), pings(50), 1), (addr(7), relays, 1), (addr(1), pings(50), 50)]
    {
        net.tap = Some(Vec::new());
        net.inject(0, from, &bytes);
        let sent = net.tap.take().unwrap();
        let len: usize = sent.iter().map(|(_, _, bytes)| bytes.len()).sum();
        assert_eq!(sent.len(), answers);
        assert!(from == addr(1) || len <= bytes.len(), "{len} bytes answer {}", bytes.len());
    }
}

/// §1.4: payloads of another cluster change nothing, and are reported once an address.
#[test]
fn foreign_clusters_are_not_heard() {
    let mut net = Net::converged(2, Config::lan(), 3);
    let before = net.hosts[0].machine.snapshot();
    let mut forge = Forge::of(&net, 1);
    forge.header.fence = Fence::of("another");
    let death = forge.claim(id(2), before.members()[1].epoch, Incarnation::ZERO, State::Left, None);
    for _ in 0..3 {
        net.inject(0, addr(1), &death);
    }
    assert_eq!(net.hosts[0].machine.snapshot(), before);
    assert_eq!(net.hosts[0].machine.stats().foreign_cluster, 3);
    let reports = net.hosts[0]
        .events
        .iter()
        .filter(|(_, event)| matches!(event, Event::ForeignCluster { .. }));
    assert_eq!(reports.count(), 1);
    // A hello carries the foreign cluster's name, so the event has it too. Each dial comes from a
    // new port, so a cluster is reported once by its name, and not once for each address.
    let one = addr(50);
    let other = addr(51);
    for from in [one, other] {
        net.with(0, |machine, now| machine.handle_foreign_hello(now, from, "another"));
    }
    let named = net.hosts[0].events.iter().filter(|(_, event)| {
        matches!(event, Event::ForeignCluster { cluster: Some(name), .. } if **name == *"another")
    });
    assert_eq!(named.count(), 1);
    for number in 0..200 {
        let cluster = format!("cluster {number}");
        net.with(0, |machine, now| machine.handle_foreign_hello(now, one, &cluster));
    }
    let events = net.hosts[0].events.iter();
    let reports = events.filter(|(_, event)| matches!(event, Event::ForeignCluster { .. }));
    assert_eq!(reports.count(), FOREIGN_MAX, "then no more are reported");
    net.run_for(crate::membership::CONFLICT_QUIET);
    net.with(0, |machine, now| machine.handle_foreign_hello(now, one, "later"));
    let last = net.hosts[0].events.last();
    assert_matches!(last, Some((at, Event::ForeignCluster { .. })) if *at == net.now);
}

/// §4.6: an unverified address is sent no more bytes than came from it.
#[test]
fn strangers_get_no_more_than_they_give() {
    let mut net = Net::converged(10, Config::lan(), 20);
    // Rumours are queued. An ack to a member would carry them.
    net.with(0, |machine, now| {
        machine.set_metadata(now, Metadata::new().with("k", "v").unwrap()).unwrap();
    });
    let mut forge = Forge::of(&net, 1);
    let stranger = addr(200);
    let spoofed = addr(1);
    let targets = [run(&net, 0), run(&net, 5)];
    for (sender, from) in
        [(NodeId::new(500), stranger), (id(1), stranger), (NodeId::new(500), spoofed)]
    {
        forge.header.sender = sender;
        for target in targets {
            let questions = [
                forge.payload(|bytes| encode::ping(bytes, 1, target)),
                forge.payload(|bytes| encode::ping_req(bytes, 1, target, 500)),
                forge.payload(|bytes| encode::leave(bytes, 1)),
                forge.payload(|bytes| encode::ack_for(bytes, 1, target)),
            ];
            for question in questions {
                net.tap = Some(Vec::new());
                net.inject(0, from, &question);
                let answered: usize =
                    net.tap.take().unwrap().iter().map(|(_, _, bytes)| bytes.len()).sum();
                assert!(answered <= question.len(), "{answered} for {}", question.len());
            }
        }
    }
}

/// §4.4.1: a pause of this node extends the deadlines of its open checks by the same time.
#[test]
fn questions_stay_open_for_as_long_as_the_node_slept() {
    let run = Run { id: NodeId::new(1), epoch: Epoch::new(5) };
    let addr = SocketAddr::from(([10, 0, 0, 1], 7_000));
    let claim = Claim {
        run,
        incarnation: Incarnation::ZERO,
        state: State::Alive,
        age: None,
        details: Incarnation::ZERO,
        versions: 0x11,
        addr,
        metadata: Vec::new(),
    };
    let second = Duration::from_secs(1);
    let at = |seconds: u32| Instant::ZERO + second * seconds;
    let asked = Asked { seq: 7, run, addr, answer: Answer::Open, refused_until: Some(at(3)) };
    let mut checks = AddressChecks::default();
    checks.open.push(Check {
        claim,
        via: Via::Gossip,
        claimed: Some(asked),
        held: None,
        asker: None,
        is_admitted: false,
        is_admitted_elsewhere: false,
        next_at: at(2),
        deadline: at(4),
        is_waiting: false,
        is_dialled: false,
    });
    checks.extend_all(10 * second);
    assert_eq!(checks.due(), Some(at(12)));
    assert!(!checks.open[0].pass(at(12)), "nothing is decided");
    assert!(checks.open[0].pass(at(13)), "it was refused");
    assert!(checks.open[0].pass(at(14)), "it is over");
}
