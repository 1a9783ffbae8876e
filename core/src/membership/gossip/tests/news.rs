//! When gossip starts and ends, how often news is pushed, and who gets news over connections.

use alloc::vec::Vec;
use core::time::Duration;

use super::super::*;
use crate::id::{Epoch, Incarnation};
use crate::membership::claims::Effect;
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, secs};
use crate::membership::{Config, Member, RELAYED_RUMORS_MAX, State, StreamPeer};
use crate::wire::datagram::{BUCKETS, Digest, Message, encode};
use crate::wire::update::{Accusers, Details, Update};

/// The number of the exchanges that are forged here.
const EXCHANGE: u32 = 77_777;

/// Asks node 0 for its table in the name of `asker`, with a digest that differs from its own.
fn ask(net: &mut Net, asker: &Member, metadata: &[u8]) {
    let &Member { id, epoch, incarnation, addr, .. } = asker;
    let own = Update {
        id,
        epoch,
        incarnation,
        state: State::Alive,
        accusers: Accusers::new(),
        cause: None,
        age: None,
        details: Some(Details { incarnation, versions: 0x11, addr, metadata }),
    };
    let forge = Forge { header: Forge::of_member(asker, &net.config.cluster) };
    let request = forge.payload(|out| {
        encode::sync_request(out, EXCHANGE, false, Digest::Buckets(&[[0; 8]; BUCKETS]), &own);
    });
    net.with(0, |machine, now| {
        machine.handle_stream(now, StreamPeer { id, epoch, addr }, &request);
    });
}

/// §4.9.1: a new run of node 1 awaits its check. Its table request is answered afterwards, unless
/// the request has invalid metadata.
#[test]
fn a_refused_request_does_not_wait_for_the_decision_on_another_claim() {
    for (metadata, is_answered) in [(&[][..], true), (&[0xff], false)] {
        let mut net = Net::converged(1, Config::lan(), 3);
        net.run_for(secs(5));
        net.crash(1);
        net.start_as(1, id(1), addr(9), Epoch::at(net.clock().wall), &[]);
        let next = net.hosts[1].machine.local();
        let gossip = Forge::of(&net, 2).alive(next.id, next.epoch, next.incarnation, next.addr);
        net.inject(0, addr(2), &gossip);
        net.tap = Some(Vec::new());
        ask(&mut net, &next, metadata);
        net.run_for(secs(2));
        let mut sent = net.tap.iter().flatten().flat_map(|(.., bytes)| messages(bytes));
        let is_table = |message| matches!(message, Message::SyncChunk { exchange: EXCHANGE, .. });
        assert_eq!(sent.any(is_table), is_answered);
    }
}

/// §4.6: only tables that agree show that a burst of news has arrived.
#[test]
fn a_table_that_differs_ends_no_rumours() {
    let mut net = Net::converged(1, Config::lan(), 3);
    let mut forge = Forge::of(&net, 1);
    for host in 10..10 + 2 * RELAYED_RUMORS_MAX {
        let alive = forge.alive(id(host), Epoch::new(1), Incarnation::ZERO, addr(host));
        net.inject(0, addr(1), &alive);
    }
    let asker = net.hosts[1].machine.local();
    let rumours = |net: &Net| net.hosts[0].machine.claims.rumors().len();
    net.partition(&[0], &[1, 2]);
    assert!(rumours(&net) > RELAYED_RUMORS_MAX);
    for _ in 0..10 {
        net.run_for(secs(1));
        let before = rumours(&net);
        ask(&mut net, &asker, &[]);
        assert!(rumours(&net) >= before);
    }
}

/// §4.15.5: in a small cluster, a neighbour is both observer and observed.
#[test]
fn each_neighbour_gets_a_death_once() {
    let mut net = Net::converged(1, Config::lan(), 4);
    net.run_for(secs(5));
    net.tap_to = Some(Vec::new());
    net.with(0, |machine, now| machine.carry_out_one(now, Effect::PassOn(id(3))));
    let mut to = net.tap_to.unwrap();
    to.sort_unstable();
    assert_eq!(to, [addr(1), addr(2)]);
}

#[test]
fn setting_the_same_metadata_is_no_news() {
    let mut net = Net::converged(1, Config::lan(), 2);
    let own = net.hosts[0].machine.local();
    net.with(0, |machine, now| machine.set_metadata(now, own.metadata.clone())).unwrap();
    assert_eq!(net.hosts[0].machine.local().incarnation, own.incarnation);
}

#[test]
fn news_is_pushed_twice_and_much_news_not_more_often() {
    let config = Config::lan();
    let usual = config.gossip_fanout;
    let mut ticks = Ticks::default();
    let at = |ms: u64| Instant::ZERO + Duration::from_millis(ms);
    ticks.arm(at(0));
    assert_eq!((ticks.due(), ticks.tick(at(0), &config)), (Some(at(0)), usual));
    ticks.push(at(5));
    assert_eq!(ticks.due(), Some(at(5)), "before the tick at 200 ms");
    assert_eq!((ticks.tick(at(5), &config), ticks.due()), (PUSH_FANOUT, Some(at(25))));
    ticks.push(at(6));
    assert_eq!(ticks.due(), Some(at(25)), "it goes along");
    assert_eq!((ticks.tick(at(25), &config), ticks.due()), (PUSH_FANOUT, Some(at(225))));
    ticks.push(at(30));
    assert_eq!(ticks.due(), Some(at(125)));
    assert_eq!(ticks.tick(at(125), &config), PUSH_FANOUT);
    ticks.rest();
    assert_eq!(ticks.due(), None);
    ticks.push(at(400));
    assert_eq!(ticks.due(), Some(at(400)), "what is left of the last one is no excuse");
}
