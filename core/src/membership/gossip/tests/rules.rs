//! Edge cases of rumours and user payloads (`docs/protocol.md` §4.6, §4.10).

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::tests::claims::run;
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{
    BROADCAST_LEN_MAX, BROADCASTS_MAX, BroadcastError, Config, Event, MESSAGE_LEN_MAX, Metadata,
    MetadataError, Plane, Planes, STREAM_LEN_MAX, SendError, State, TimeoutReason,
};
use crate::wire::datagram::{Message, Run, encode};

/// §2.3: piggybacked claims must not push a message over `datagram_len_max`.
#[test]
fn a_long_message_to_a_suspect_keeps_to_the_datagram() {
    let mut net = Net::converged(2, Config::lan(), 5);
    let subject = net.hosts[3].machine.local();
    let accusers: Vec<NodeId> = [1, 2, 4].map(id).into();
    let accusation =
        Forge::of(&net, 1).accusation(subject.id, subject.epoch, subject.incarnation, &accusers);
    let now = net.clock();
    let machine = &mut net.hosts[0].machine;
    machine.handle_datagram(now, addr(1), &accusation);
    let mut buf = Vec::new();
    while machine.poll_transmit(now, &mut buf).is_some() {}
    let room = machine.config().datagram_len_max - 42;
    for len in room - 600..=room + 1 {
        machine.send_to(subject.id, Bytes::from(vec![7; len])).unwrap();
        while let Some(sent) = machine.poll_transmit(now, &mut buf) {
            assert!(
                buf.len() <= machine.config().datagram_len_max || sent.plane == Plane::Stream,
                "{len}"
            );
        }
    }
    // The recipient of a queued message accuses this node. The refutation must respect the limit
    // too.
    for len in [room - 100, room, room + 1, MESSAGE_LEN_MAX] {
        let own = machine.local();
        let accused = Forge { header: Forge::of_member(&subject, "chinwag") }.accusation(
            own.id,
            own.epoch,
            own.incarnation,
            &[subject.id],
        );
        machine.send_to(subject.id, Bytes::from(vec![7; len])).unwrap();
        machine.handle_datagram(now, subject.addr, &accused);
        let mut is_answered = false;
        while let Some(sent) = machine.poll_transmit(now, &mut buf) {
            assert!(
                buf.len() <= machine.config().datagram_len_max || sent.plane == Plane::Stream,
                "{len}"
            );
            let own = machine.local();
            is_answered |= messages(&buf).iter().any(|message| {
                matches!(message, Message::Update(update)
                    if update.id == own.id && update.incarnation == own.incarnation)
            });
        }
        assert!(is_answered, "{len}: the accuser hears the refutation");
    }
}

/// §2.3: a stream payload keeps to one frame, however long datagrams may be.
#[test]
fn rumours_do_not_make_a_stream_payload_too_long() {
    let config = Config { planes: Planes::StreamOnly, datagram_len_max: 65_507, ..Config::lan() };
    let mut net = Net::converged(3, config, 2);
    let forge = Forge::of(&net, 1);
    let now = net.clock();
    let machine = &mut net.hosts[0].machine;
    let mut forge = forge;
    for count in 0..3_000 {
        let id = NodeId::new(1_000 + count as u64);
        let bytes = forge.alive(id, Epoch::new(5), Incarnation::ZERO, addr(count));
        machine.handle_datagram(now, addr(1), &bytes);
    }
    let now = crate::time::Now { mono: now.mono + millis(200), ..now };
    machine.handle_timeout(now);
    let mut buf = Vec::new();
    while let Some(sent) = machine.poll_transmit(now, &mut buf) {
        assert_eq!(sent.plane, Plane::Stream);
        assert!(buf.len() <= STREAM_LEN_MAX, "{}", buf.len());
    }
}

/// §4.6: user broadcasts do not delay membership gossip.
#[test]
fn broadcasts_do_not_hold_up_refutations() {
    let mut net = Net::converged(16, Config::lan(), 20);
    let payload = vec![1; 1_024];
    for _ in 0..200 {
        net.with(0, |machine, now| machine.broadcast(now, &payload).unwrap());
    }
    let subject = net.hosts[0].machine.local();
    let bytes = Forge::of(&net, 1).claim(
        subject.id,
        subject.epoch,
        subject.incarnation,
        State::Suspect,
        None,
    );
    net.inject(0, addr(1), &bytes);
    assert!(net.run_until(secs(2), |net| (1..20).all(|host| {
        net.hosts[host].machine.get(subject.id).unwrap().incarnation == Incarnation::new(1)
    })));
}

/// §4.6: rumours that were queued while the node was alone are gossiped when the first member
/// joins.
#[test]
fn what_waited_in_solitude_is_reported() {
    let mut net = Net::new(22, Config::lan());
    net.start(0, &[]);
    net.run_for(secs(5));
    let metadata = Metadata::new().with("k", "v").unwrap();
    net.with(0, |machine, now| machine.set_metadata(now, metadata).unwrap());
    assert_eq!(net.hosts[0].machine.gossip.due(), None);
    net.start(1, &[0]);
    assert!(net.run_until(millis(50), |net| net.hosts[0].machine.gossip.due().is_some()));
    net.run_for(secs(30));
    assert!(net.hosts[0].machine.claims.rumors().is_empty());
}

/// §4.5.2: a payload to a suspect carries the suspicion, unless that would exceed the MTU.
#[test]
fn a_payload_to_a_suspect_keeps_to_the_mtu() {
    let mut net = Net::converged(5, Config::lan(), 3);
    let target = net.hosts[1].machine.local();
    let bytes =
        Forge::of(&net, 2).accusation(target.id, target.epoch, target.incarnation, &[id(2)]);
    net.cut.insert((1, 0));
    net.inject(0, addr(2), &bytes);
    assert_eq!(net.hosts[0].machine.get(id(1)).unwrap().state, State::Suspect);
    net.tap = Some(alloc::vec::Vec::new());
    for len in 1_200..1_400 {
        let payload = Bytes::from(alloc::vec![7; len]);
        net.with(0, |machine, _| machine.send_to(id(1), payload)).unwrap();
    }
    let sent = net.tap.take().unwrap();
    assert_eq!(sent.len(), 200);
    for (_, plane, bytes) in sent {
        assert!(plane == Plane::Stream || bytes.len() <= 1_400, "{} bytes", bytes.len());
    }
}

/// The receiver enforces the same length limit as the sender.
#[test]
fn longer_payloads_than_may_be_sent_are_refused() {
    let mut net = Net::converged(7, Config::lan(), 2);
    net.hosts[0].events.clear();
    let own = net.hosts[0].machine.local();
    let target = Run { id: own.id, epoch: own.epoch };
    for (len, given_out) in [(MESSAGE_LEN_MAX, 1), (MESSAGE_LEN_MAX + 1, 1), (60_000, 1)] {
        let payload = alloc::vec![7; len];
        let bytes = Forge::of(&net, 1).payload(|bytes| encode::payload(bytes, target, &payload));
        net.inject(0, addr(1), &bytes);
        let messages = net.hosts[0].events.iter();
        let messages =
            messages.filter(|(_, event)| matches!(event, crate::membership::Event::Message { .. }));
        assert_eq!(messages.count(), given_out, "{len} bytes");
    }
}

/// §4.6: rumours die out, and a quiet cluster has an empty queue and no gossip timer.
#[test]
fn rumours_die_out() {
    let mut net = Net::converged(11, Config::lan(), 10);
    net.with(3, |machine, now| {
        machine.set_metadata(now, Metadata::new().with("k", "v").unwrap()).unwrap();
    });
    net.run_for(secs(60));
    for host in &net.hosts {
        assert!(host.machine.claims.rumors().is_empty());
        assert_eq!(host.machine.gossip.due(), None);
        assert_ne!(host.machine.timeout_reason(), Some(TimeoutReason::Gossip));
    }
    for observer in (0..10).filter(|&observer| observer != 3) {
        assert_eq!(net.hosts[observer].machine.get(id(3)).unwrap().metadata.get("k"), Some("v"));
    }
}

/// §4.10: on a network without loss, every burst that the origin's queue accepts reaches everybody.
#[test]
#[ignore = "slow"]
fn a_burst_as_long_as_the_queue_reaches_everybody() {
    for seed in 0..3 {
        let mut net = Net::converged(seed, Config::lan(), 16);
        net.with(3, |machine, now| {
            for count in 0..u32::try_from(BROADCASTS_MAX).unwrap() {
                machine.broadcast(now, &count.to_le_bytes()).unwrap();
            }
        });
        net.run_for(secs(60));
        for host in (0..16).filter(|&host| host != 3) {
            let heard = net.hosts[host].events.iter();
            let heard = heard.filter(|(_, event)| matches!(event, Event::Broadcast { .. }));
            assert_eq!(heard.count(), BROADCASTS_MAX, "seed {seed}, host {host}");
        }
    }
}

/// §4.10: forged sequence numbers do not suppress a member's real broadcasts. Broadcasts of an
/// unknown run are ignored.
#[test]
fn a_forged_broadcast_mutes_nobody() {
    let mut net = Net::converged(21, Config::lan(), 4);
    let origin = net.hosts[2].machine.local();
    let held = Run { id: origin.id, epoch: origin.epoch };
    let later = Run { epoch: origin.epoch.next().unwrap(), ..held };
    for host in [0, 1, 3] {
        // The forged numbers advance in steps within the window, and then jump beyond it.
        let of_held = [0, 1, 1_024, 2_048, 3_072, u32::MAX].map(|number| (held, number));
        for (run, number) in of_held.into_iter().chain([(later, 1), (later, u32::MAX)]) {
            let forge = Forge::of(&net, 2);
            let bytes = forge.payload(|bytes| {
                encode::broadcast(bytes, run, number, Timestamp::default(), b"forged");
            });
            net.inject(host, addr(99), &bytes);
        }
    }
    net.with(2, |machine, now| machine.broadcast(now, b"true").unwrap());
    net.run_for(secs(10));
    for host in [0, 1, 3] {
        let heard: Vec<&[u8]> = net.hosts[host]
            .events
            .iter()
            .filter_map(|(_, event)| match event {
                Event::Broadcast { payload, .. } => Some(payload.as_ref()),
                _ => None,
            })
            .collect();
        assert_eq!(heard, [b"true"], "host {host}");
    }
}

/// §4.10: a sequence number far ahead is accepted only from a member's known address.
#[test]
fn a_broadcast_far_ahead_is_taken_from_a_member_alone() {
    let mut net = Net::converged(23, Config::lan(), 3);
    let origin = run(&net, 2);
    for (from, heard) in [(addr(99), 0), (addr(1), 1)] {
        let bytes = Forge::of(&net, 1).payload(|bytes| {
            encode::broadcast(bytes, origin, 90_000, Timestamp::default(), b"far");
        });
        net.inject(0, from, &bytes);
        let events = net.hosts[0].events.iter();
        let broadcasts = events.filter(|(_, event)| matches!(event, Event::Broadcast { .. }));
        assert_eq!(broadcasts.count(), heard, "from {from}");
    }
}

/// §4.10.1: a message for a departed member is not delivered to another run at its address.
#[test]
fn a_message_is_given_to_the_run_that_it_was_meant_for() {
    let mut net = Net::converged(22, Config::lan(), 4);
    net.crash(3);
    net.start_as(4, id(76), addr(3), Epoch::at(net.clock().wall), &[0]);
    net.run_for(millis(300));
    assert!(net.hosts[0].machine.get(id(3)).unwrap().state.is_live(), "nobody knows better yet");
    net.with(0, |machine, _| machine.send_to(id(3), Bytes::from_static(b"for 3")).unwrap());
    net.with(0, |machine, _| machine.send_to(id(76), Bytes::from_static(b"for 76")).unwrap());
    net.run_for(secs(1));
    let heard: Vec<&[u8]> = net.hosts[4]
        .events
        .iter()
        .filter_map(|(_, event)| match event {
            Event::Message { payload, .. } => Some(payload.as_ref()),
            _ => None,
        })
        .collect();
    assert_eq!(heard, [b"for 76"]);
}

/// §4.10: every other node delivers a broadcast exactly once, despite lost and duplicated
/// datagrams.
#[test]
#[ignore = "slow"]
fn a_broadcast_is_given_out_once() {
    for seed in 0..10 {
        let mut net = Net::converged(seed, Config::lan(), 12);
        net.loss_percent = 5;
        for count in 0u8..20 {
            net.with(usize::from(count % 3), |machine, now| {
                machine.broadcast(now, &[count]).unwrap();
            });
        }
        net.run_for(secs(30));
        for (number, host) in net.hosts[..12].iter().enumerate() {
            let heard = host.events.iter().filter_map(|(_, event)| match event {
                Event::Broadcast { payload, .. } => Some(payload[0]),
                _ => None,
            });
            let mut heard: Vec<u8> = heard.collect();
            heard.sort_unstable();
            let wanted: Vec<u8> =
                (0..20).filter(|count| usize::from(count % 3) != number).collect();
            assert_eq!(heard, wanted, "seed {seed} host {number}");
        }
    }
}

/// §4.10, §4.10.1: a payload beyond a limit is refused with an error that gives the reason.
#[test]
fn user_payloads_have_limits() {
    let mut net = Net::converged(17, Config::lan(), 3);
    let long = vec![0; BROADCAST_LEN_MAX + 1];
    let refused = net.with(0, |machine, now| machine.broadcast(now, &long));
    assert_eq!(refused, Err(BroadcastError::TooLong { len: long.len() }));
    let full =
        net.with(0, |machine, now| (0..1_000).find_map(|_| machine.broadcast(now, b"x").err()));
    assert_eq!(full, Some(BroadcastError::Full));
    let huge = Bytes::from(vec![1; MESSAGE_LEN_MAX]);
    net.with(0, |machine, _| machine.send_to(id(2), huge.clone()).unwrap());
    net.run_for(millis(50));
    let got = net.hosts[2].events.iter().any(|(_, event)| {
        matches!(event, Event::Message { from, payload }
            if *from == id(0) && *payload == huge)
    });
    assert!(got, "a long message goes by stream");
    let forge = Forge::of(&net, 1);
    let target = run(&net, 0);
    let forged = forge.payload(|bytes| encode::payload(bytes, target, b"forged"));
    net.inject(0, addr(9), &forged);
    let is_reported =
        net.hosts[0].events.iter().any(|(_, event)| matches!(event, Event::Message { .. }));
    assert!(!is_reported, "a message from elsewhere than its sender's address is not given out");
    let too_long = Bytes::from(vec![1; MESSAGE_LEN_MAX + 1]);
    let refused = net.with(0, |machine, _| machine.send_to(id(2), too_long));
    assert_eq!(refused, Err(SendError::TooLong { len: MESSAGE_LEN_MAX + 1 }));
    let refused = net.with(0, |machine, _| machine.send_to(NodeId::new(9), Bytes::new()));
    assert_eq!(refused, Err(SendError::UnknownMember(NodeId::new(9))));
    net.with(0, |machine, now| machine.leave(now));
    assert_eq!(
        net.with(0, |machine, now| machine.broadcast(now, b"x")),
        Err(BroadcastError::HasLeft)
    );
    assert_eq!(
        net.with(0, |machine, now| machine.set_metadata(now, Metadata::new())),
        Err(MetadataError::HasLeft)
    );
}
