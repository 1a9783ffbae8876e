//! Members that are heard from elsewhere, that cannot be reached, and that move (`docs/protocol.md`
//! §4.8.5, §4.9.6, §4.9.7).

use alloc::vec::Vec;

use bytes::Bytes;

use crate::id::{Epoch, Incarnation};
use crate::membership::admission::addresses::Addresses;
use crate::membership::shared::outbox::{Destination, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::shared::speaker::Speaker;
use crate::membership::tests::bench::Bench;
use crate::membership::tests::forge::{self, Forge};
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{AdvertiseError, CHECK_TRIES, Config, Event, MESSAGES_KEPT_MAX, State};
use crate::wire::datagram::{HEADER_LEN, Mark, Message, Run, encode};

/// `count` hosts, each of which sends its datagrams from a second address.
fn with_two_addresses(seed: u64, count: usize) -> Net {
    let mut net = Net::new(seed, Config::lan());
    for host in 0..count {
        net.sources.insert(host, addr(100 + host));
        net.start(host, &[0]);
    }
    assert!(net.run_until(secs(60), Net::is_converged));
    net
}

fn messages(net: &Net, host: usize) -> usize {
    net.hosts[host].events.iter().filter(|(_, event)| event.name() == "message").count()
}

/// §4.9.6: messages arrive even if they are sent before the second address is verified.
#[test]
fn messages_arrive_from_a_second_address() {
    let mut net = with_two_addresses(41, 3);
    for sent in 1..=5 {
        net.with(1, |machine, _| machine.send_to(id(0), Bytes::from_static(b"hello"))).unwrap();
        if sent == 5 {
            net.run_for(secs(1));
        }
    }
    assert_eq!(messages(&net, 0), 5);
}

/// §4.10: the broadcast is sent only once, so it must be kept until its source address is verified.
#[test]
fn a_broadcast_from_a_second_address_waits_for_its_answer() {
    let mut net = with_two_addresses(41, 2);
    let own = net.hosts[1].machine.local();
    let origin = Run { id: own.id, epoch: own.epoch };
    let forge = Forge::of(&net, 1);
    let stamp = forge.header.stamp;
    net.inject(0, addr(101), &forge.payload(|to| encode::broadcast(to, origin, 1, stamp, b"hi")));
    let has_come = |net: &Net| net.hosts[0].events.iter().any(|(_, it)| it.name() == "broadcast");
    assert!(!has_come(&net));
    assert!(net.run_until(secs(1), has_come));
}

/// §4.9.6: up to `MESSAGES_KEPT_MAX` messages are kept until the address is verified.
#[test]
fn messages_from_an_unknown_address_are_kept() {
    let mut net = Net::converged(42, Config::lan(), 3);
    let to = net.hosts[0].machine.local();
    let target = Run { id: to.id, epoch: to.epoch };
    let message = Forge::of(&net, 1).payload(|bytes| encode::payload(bytes, target, b"hello"));
    let before = net.hosts[0].machine.stats().misdirected;
    (0..MESSAGES_KEPT_MAX + 3).for_each(|_| net.inject(0, addr(70), &message));
    assert_eq!(net.hosts[0].machine.stats().misdirected, before + 3);
}

/// §4.9.6: an ack verifies an address only if its number, run and source all match the ping.
#[test]
fn an_address_is_proven_by_the_answer_to_its_question_alone() {
    let mut addresses = Addresses::default();
    let mut bench = Bench::new(1);
    let reply = Destination::new(addr(9), None);
    let run = bench.claims.table().run(1);
    let plane = Plane::Datagram;
    let speaker = Speaker { run, reply, plane, slot: Some(1), is_proven: false };
    addresses.ask(&mut bench.at(0), secs(1), &speaker);
    let other = Run { epoch: Epoch::new(6), ..run };
    for (seq, run, at) in [(2, run, addr(9)), (1, other, addr(9)), (1, run, addr(8))] {
        let from = Speaker { run, reply: Destination::new(at, None), ..speaker };
        assert!(bench.pings.answer(&from, seq, run).is_none());
    }
    assert!(!addresses.is_proven(run, addr(9)));
    let ping = bench.pings.answer(&speaker, 1, run).unwrap();
    let Purpose::Address(question) = ping.purpose else { panic!("{ping:?}") };
    addresses.acked(&mut bench.at(1), run, *question);
    assert!(addresses.is_proven(run, addr(9)));
}

/// §4.9.6, §4.11: a leave from a second address is acknowledged.
#[test]
fn a_leave_from_a_second_address_is_acknowledged() {
    for seed in 0..10 {
        let mut net = with_two_addresses(seed, 5);
        net.with(3, |machine, now| machine.leave(now));
        net.run_for(millis(300));
        let done = net.hosts[3].events.iter().find_map(|(_, event)| match event {
            Event::LeaveCompleted { acked, needed } => Some((*acked, *needed)),
            _ => None,
        });
        assert_eq!(done, Some((3, 3)), "{seed}");
    }
}

/// §4.9.6, §4.3: if the link between two members is cut, the others relay their probes.
#[test]
fn indirect_probes_work_from_second_addresses() {
    let mut net = with_two_addresses(43, 8);
    net.partition(&[1], &[2]);
    net.run_for(secs(300));
    assert_eq!((net.count_emitted("suspected"), net.count_emitted("died")), (0, 0));
}

/// §4.6, §4.9.6: forged source addresses cause at most `ADDRESSES_ASKED_MAX` pings.
#[test]
fn forged_sources_are_asked_within_a_budget() {
    let mut net = Net::converged(44, Config::lan(), 4);
    let mut forge = Forge::of(&net, 1);
    let about = net.hosts[2].machine.local();
    let claim = forge.alive(about.id, about.epoch, about.incarnation, about.addr);
    net.tap = Some(alloc::vec::Vec::new());
    (0..1_000).for_each(|host| net.inject(0, addr(1_000 + host), &claim));
    let sent = net.tap.take().unwrap().len();
    assert!(sent <= crate::membership::ADDRESSES_ASKED_MAX, "{sent} datagrams");
}

/// §4.8.5: a joiner that advertises an unreachable address reports that once.
#[test]
fn who_cannot_be_reached_is_reported() {
    let mut net = Net::converged(45, Config::lan(), 3);
    net.start(3, &[0]);
    net.run_for(secs(5));
    let emitted = |net: &Net, host: usize| {
        let events = net.hosts[host].events.iter();
        events.filter(|(_, event)| event.name() == "unreached").count()
    };
    assert_eq!(emitted(&net, 3), 0, "it can be reached");
    net.start_behind(4, addr(250), &[0]);
    net.run_for(secs(5));
    assert_eq!(emitted(&net, 4), 1);
}

/// §4.9.7: all members adopt a node's new address without a conflict, whether or not the old one
/// still answers. §4.15.7: the node has no observers if the address is not on its own host.
#[test]
fn a_running_node_moves() {
    for keeps_old in [false, true] {
        let is_own_host = keeps_old;
        let mut net = Net::converged(46, Config::lan(), 5);
        let before = net.hosts[2].machine.local();
        net.relocate(2, addr(77), keeps_old);
        net.with(2, |machine, now| machine.set_addr(now, addr(77), is_own_host)).unwrap();
        let is_there = |net: &Net| {
            [0, 1, 3, 4].iter().all(|&observer: &usize| {
                let known = net.hosts[observer].machine.get(id(2)).unwrap();
                known.addr == addr(77) && known.state == State::Alive
            })
        };
        assert!(net.run_until(secs(10), is_there), "{keeps_old}");
        net.run_for(secs(60));
        assert!(is_there(&net));
        let mut lifelines = net.hosts.iter().flat_map(|host| host.machine.lifelines());
        assert_eq!(lifelines.any(|to| to.id == Some(id(2))), is_own_host);
        assert_eq!(
            (net.count_emitted("died"), net.count_emitted("conflict")),
            (0, 0),
            "{keeps_old}"
        );
        assert_eq!(net.hosts[2].machine.local().epoch, before.epoch);
    }
    let mut net = Net::converged(47, Config::lan(), 2);
    let nowhere = "0.0.0.0:7".parse().unwrap();
    let refused = net.with(0, |machine, now| machine.set_addr(now, nowhere, true));
    assert_eq!(refused, Err(AdvertiseError::NoAddress(nowhere)));
}

/// §4.9.9: a datagram from an unverified sender has many claims about other members. The node pings
/// or admits at most one of those members.
#[test]
fn who_is_no_member_is_heard_about_one_other() {
    let later = Epoch::at(crate::time::WallTime::from_nanos(u64::MAX / 2));
    for is_rival in [true, false] {
        let mut net = Net::converged(8, Config::lan(), 20);
        let from = addr(70);
        let victim = addr(71);
        let mut forge = Forge::of(&net, 5);
        let mut payload = forge.payload(|_| {});
        for other in 6..20 {
            let about = if is_rival { id(other) } else { id(other + 100) };
            let claim = forge.alive(about, later, Incarnation::ZERO, victim);
            payload.extend_from_slice(&claim[HEADER_LEN..]);
        }
        let known = net.hosts[0].machine.snapshot().members().len();
        net.tap = Some(Vec::new());
        net.inject(0, from, &payload);
        net.run_for(millis(900));
        // Matches a ping for one of the forged runs.
        let asks = |bytes: &[u8]| {
            matches!(forge::messages(bytes).first(),
                Some(Message::Ping { target, .. })
                    if target.epoch == Mark::from(Run { id: id(0), epoch: later }).epoch)
        };
        let sent = net.tap.take().unwrap();
        let asked: Vec<usize> = sent
            .iter()
            .map(|(_, _, bytes)| &bytes[..])
            .filter(|bytes| asks(bytes))
            .map(<[u8]>::len)
            .collect();
        // An unknown id is admitted and probed normally, so only the pings of rivals are limited.
        if is_rival {
            assert!(asked.iter().sum::<usize>() <= payload.len(), "{asked:?}, {}", payload.len());
            assert!(!asked.is_empty() && asked.len() <= 2 * CHECK_TRIES as usize, "{asked:?}");
        }
        assert!(net.hosts[0].machine.snapshot().members().len() <= known + 1);
    }
}

/// §4.9.9: the answer to a table request may add any number of members, so it counts only over a
/// connection. A forger of datagrams may have seen the request.
#[test]
fn an_answer_to_an_exchange_does_not_come_by_datagram() {
    let mut net = Net::converged(9, Config::lan(), 3);
    net.cut.extend([(1, 0), (2, 0)]);
    net.tap = Some(Vec::new());
    let asks = |net: &Net| {
        let sent = net.tap.iter().flatten().filter(|(from, ..)| *from == 0);
        sent.flat_map(|(_, _, bytes)| forge::messages(bytes)).find_map(|message| match message {
            Message::SyncRequest { exchange, .. } => Some(exchange),
            _ => None,
        })
    };
    assert!(net.run_until(secs(120), |net| asks(net).is_some()));
    let exchange = asks(&net).unwrap();
    let known = net.hosts[0].machine.snapshot().members().len();
    for host in [1, 2] {
        let mut forge = Forge::of(&net, host);
        let mut payload =
            forge.payload(|bytes| encode::sync_chunk(bytes, exchange, true, false, u64::MAX));
        for other in 100..110 {
            let claim = forge.alive(id(other), Epoch::new(1), Incarnation::ZERO, addr(71));
            payload.extend_from_slice(&claim[HEADER_LEN..]);
        }
        net.inject(0, addr(70), &payload);
    }
    assert!(net.hosts[0].machine.snapshot().members().len() <= known + 2);
}

/// §4.9.6: the ping that verifies an address must not be longer than the payload that came from
/// there. A shorter payload gets no ping.
#[test]
fn an_address_that_says_little_is_not_asked() {
    let mut net = Net::converged(48, Config::lan(), 4);
    let mut forge = Forge::of(&net, 1);
    let own = net.hosts[1].machine.local();
    let ack = forge.payload(|bytes| encode::ack(bytes, 7, Incarnation::ZERO));
    let claim = forge.alive(own.id, own.epoch, own.incarnation, own.addr);
    for (payload, count) in [(&ack, 0), (&claim, 1)] {
        net.tap = Some(Vec::new());
        net.inject(0, addr(90), payload);
        assert_eq!(net.tap.take().unwrap().len(), count);
    }
}
