//! How silence is judged: repeated pings, and everything else that shows that a member lives.

use alloc::vec;
use alloc::vec::Vec;

use crate::membership::tests::forge::{Forge, messages, pinged};
use crate::membership::tests::net::{Net, WALL_START, addr, id, millis, secs};
use crate::membership::{Config, State};
use crate::time::{Instant, Now};
use crate::wire::datagram::Message;

/// Whether the tap shows a message from host 0 that matches `wanted`.
fn has_sent(net: &Net, wanted: fn(&Message<'_>) -> bool) -> bool {
    let sent = net.tap.as_ref().unwrap().iter().filter(|(from, ..)| *from == 0);
    sent.flat_map(|(_, _, bytes)| messages(bytes)).any(|message| wanted(&message))
}

/// Runs until host 0 has just begun to probe host 1, whose answers are lost from then on.
fn on_trial(net: &mut Net) -> Instant {
    net.run_for(secs(10));
    net.cut.insert((1, 0));
    let is_on_trial =
        |net: &Net| net.hosts[0].machine.on_trial().is_some_and(|(who, ..)| who == id(1));
    assert!(net.run_until(secs(10), is_on_trial));
    net.tap = Some(Vec::new());
    net.now
}

/// §4.3.1: a lost ping is repeated before any relay is asked. The round trip is measured from the
/// ping that the ack answers.
#[test]
fn a_lost_ping_is_repeated_before_anybody_is_asked() {
    let mut net = Net::converged(1, Config::lan(), 4);
    let _ = on_trial(&mut net);
    let before = net.hosts[0].machine.stats();
    net.run_for(millis(330));
    net.cut.clear();
    net.run_for(millis(300));
    let machine = &net.hosts[0].machine;
    assert!(!has_sent(&net, |message| matches!(message, Message::PingReq { .. })));
    let after = machine.stats();
    assert!(after.pings_repeated >= before.pings_repeated + 3);
    assert_eq!((after.probes_failed, machine.awareness()), (0, 0));
    assert!(machine.prober.round_trip.smoothed() < millis(5), "{:?}", machine.prober.round_trip);
}

/// §4.3.2: when the direct pings are over, helpers are asked.
#[test]
fn helpers_are_asked_after_the_last_ping() {
    let mut net = Net::converged(2, Config::lan(), 4);
    let _ = on_trial(&mut net);
    let is_asking = |message: &Message<'_>| matches!(message, Message::PingReq { .. });
    net.run_for(millis(480));
    assert!(!has_sent(&net, is_asking));
    net.run_for(millis(30));
    assert!(has_sent(&net, is_asking));
}

/// §4.3.6: any payload or call from the target ends its probe without an accusation, unless it
/// comes from another address or run.
#[test]
fn whatever_is_heard_of_a_member_is_a_sign_of_life() {
    for (heard, expected) in [
        ("nothing", State::Suspect),
        ("payload", State::Alive),
        ("payload from elsewhere", State::Suspect),
        ("call", State::Alive),
        ("call of another run", State::Suspect),
    ] {
        let config = Config { stream_pings: false, indirect_probes: 0, ..Config::lan() };
        let mut net = Net::converged(3, config, 2);
        let _ = on_trial(&mut net);
        net.run_for(millis(50));
        let bytes = Forge::of(&net, 1).payload(|_| {});
        let epoch = net.hosts[1].machine.local().epoch;
        match heard {
            "payload" => net.inject(0, addr(1), &bytes),
            "payload from elsewhere" => net.inject(0, addr(9), &bytes),
            "call" => net.with(0, |machine, _| machine.handle_heard(id(1), epoch)),
            "call of another run" => {
                net.with(0, |machine, _| machine.handle_heard(id(1), epoch.next().unwrap()));
            }
            _ => {}
        }
        net.run_for(millis(970));
        assert_eq!(net.hosts[0].machine.get(id(1)).unwrap().state, expected, "{heard}");
    }
}

/// §4.3: in a cluster at rest each member is pinged once an interval, by one member after another.
#[test]
fn every_member_is_pinged_once_an_interval() {
    for count in [2, 5, 24] {
        let mut net = Net::converged(4, Config::lan(), count);
        net.run_for(secs(10));
        let mut pings: Vec<Vec<Instant>> = vec![Vec::new(); count];
        for _ in 0..1_000 {
            net.tap = Some(Vec::new());
            net.run_for(millis(10));
            for (_, _, bytes) in net.tap.take().unwrap() {
                for message in messages(&bytes) {
                    if let Message::Ping { target, .. } = message {
                        let host =
                            (0..count).find(|&host| id(host) == pinged(&net, target).id).unwrap();
                        pings[host].push(net.now);
                    }
                }
            }
        }
        for times in &pings {
            assert!((9..=11).contains(&times.len()), "{} pings of {count}", times.len());
            for pair in times.windows(2) {
                let apart = pair[1].since(pair[0]);
                assert!((millis(980)..=millis(1_020)).contains(&apart), "{apart:?} of {count}");
            }
        }
    }
}

/// §4.6.1: a death is known to all within a fraction of a gossip tick, once one knows it.
#[test]
#[ignore = "slow"]
fn news_is_pushed() {
    let mut net = Net::converged(5, Config::lan(), 40);
    net.run_for(secs(20));
    net.crash(7);
    net.run_for(secs(15));
    for wanted in ["suspected", "died"] {
        let mut times: Vec<Instant> = (0..40)
            .filter(|&observer| observer != 7)
            .map(|observer| {
                let events = net.hosts[observer].events.iter();
                let mut about = events.filter(|(_, event)| {
                    event.name() == wanted && event.member().is_some_and(|who| who.id == id(7))
                });
                about.next().expect("all are notified").0
            })
            .collect();
        times.sort_unstable();
        let took = times[38].since(times[0]);
        assert!(took < millis(60), "{wanted}: {took:?} from the first to the last");
    }
}

/// §4.3.4, §4.5: relays that pinged in vain accuse, too, so that a suspicion need not wait for the
/// next prober.
#[test]
fn relays_are_witnesses() {
    let mut net = Net::converged(6, Config { confirmations: 3, ..Config::lan() }, 10);
    net.run_for(secs(10));
    net.crash(4);
    let is_suspected = |net: &Net| net.count_emitted("suspected") > 0;
    assert!(net.run_until(secs(4), is_suspected));
    let accusers = |net: &Net, host: usize| {
        let claims = &net.hosts[host].machine.claims;
        let slot = claims.table().find(id(4)).unwrap();
        claims.suspicions().get(slot).map_or(0, |running| running.accusers.len())
    };
    let most = (0..10).filter(|&host| host != 4).map(|host| accusers(&net, host)).max();
    assert_eq!(most, Some(4), "the one whose probe it was, and its three relays");
}

/// §4.6.1: news does not wait for the gossip tick.
#[test]
fn a_push_makes_gossip_due() {
    let mut net = Net::converged(6, Config::lan(), 3);
    net.run_for(secs(60));
    assert_eq!(net.hosts[0].machine.gossip.due(), None, "nothing waits");

    let machine = &mut net.hosts[0].machine;
    machine.push(Now { mono: net.now, wall: WALL_START });
    assert!(machine.gossip.due().is_some());
}

/// §4.3.1: a relayed ack does not measure the round-trip time to the member.
#[test]
fn a_relayed_ack_is_no_round_trip() {
    let mut net = Net::converged(7, Config { stream_pings: false, ..Config::lan() }, 4);
    net.partition(&[0], &[2]);
    net.run_for(secs(120));
    let lan = Config::lan();
    let wait = net.hosts[0]
        .machine
        .prober
        .round_trip
        .timeout(lan.probe_timeout_min, lan.probe_timeout_max);
    assert_eq!((wait, net.count_emitted("suspected")), (lan.probe_timeout_min, 0));
}
