//! The extra traffic and detection delay that forged datagrams can cause. See the section "Attacks
//! on a cluster without a secret" of `docs/security.md`.

extern crate std;

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use std::eprintln;

use crate::clock::Timestamp;
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Config, State};
use crate::wire::datagram::{Run, encode};

/// Datagrams of an attack, ten in each tenth of a second.
const DATAGRAMS: usize = 1_000;

/// Makes the datagram with this number, and says where it seems to come from.
type Attack = fn(&Net, usize) -> (SocketAddr, Vec<u8>);

/// Runs eight nodes, with `attack` on node 0. Also returns the number of bytes injected.
fn run(attack: Option<Attack>) -> (Net, usize) {
    let mut net = Net::converged(50, Config::lan(), 8);
    net.run_for(secs(60));
    net.hosts.iter_mut().for_each(|host| host.bytes_sent = 0);
    let mut came = 0;
    for number in 0..DATAGRAMS {
        if number % 10 == 0 {
            net.run_for(millis(100));
        }
        if let Some(attack) = attack {
            let (from, bytes) = attack(&net, number);
            came += bytes.len();
            net.inject(0, from, &bytes);
        }
    }
    (net, came)
}

/// How long all others take to know that node 7 is gone, whose host vanishes.
fn detection(net: &mut Net) -> Duration {
    net.silent.insert(addr(7));
    net.crash(7);
    let since = net.now;
    let is_known = |net: &Net| {
        let known = net.hosts[..7].iter().map(|host| host.machine.get(id(7)));
        known.into_iter().all(|member| member.is_none_or(|member| member.state == State::Dead))
    };
    assert!(net.run_until(secs(120), is_known));
    net.now.since(since)
}

/// Forges a claim about a nonexistent member. All such members share one address.
fn phantom(net: &Net, number: usize) -> (SocketAddr, Vec<u8>) {
    let mut forge = Forge::of(net, 1);
    let phantom = NodeId::new(1_000 + number as u64);
    forge.header.sender = phantom;
    forge.header.epoch = Epoch::new(1);
    (addr(900), forge.alive(phantom, Epoch::new(1), Incarnation::ZERO, addr(901)))
}

/// Forges a claim about a later run of node 2, each time at another address.
fn rival(net: &Net, number: usize) -> (SocketAddr, Vec<u8>) {
    let mut forge = Forge::of(net, 1);
    let later = Epoch::new(net.hosts[2].machine.local().epoch.get() + 1 + number as u64);
    (addr(900), forge.alive(id(2), later, Incarnation::ZERO, addr(1_000 + number)))
}

/// Forges a broadcast of node 2 with a sequence number that is far ahead.
fn broadcast(net: &Net, number: usize) -> (SocketAddr, Vec<u8>) {
    let origin = net.hosts[2].machine.local();
    let run = Run { id: origin.id, epoch: origin.epoch };
    let forged = u32::MAX - u32::try_from(number).unwrap();
    let bytes = Forge::of(net, 2).payload(|bytes| {
        encode::broadcast(bytes, run, forged, Timestamp::default(), b"forged");
    });
    (addr(900), bytes)
}

/// A suspicion of the current incarnation of a member, in the names of three others.
fn suspicion(net: &Net, _: usize) -> (SocketAddr, Vec<u8>) {
    let subject = net.hosts[2].machine.local();
    let accusers = [id(3), id(4), id(5)];
    let forge = Forge::of(net, 1);
    (addr(900), forge.accusation(subject.id, subject.epoch, subject.incarnation, &accusers))
}

/// Measures the traffic amplification of each attack, and how much it delays crash detection.
#[test]
#[ignore = "slow"]
fn attacks_by_datagram_cost_little_and_hide_nothing() {
    let (mut quiet, _) = run(None);
    let sent = |net: &Net| net.hosts.iter().map(|host| host.bytes_sent).sum::<u64>();
    let usual = sent(&quiet);
    let known_after = detection(&mut quiet);
    let rows: [(&str, Attack, f64); 4] = [
        ("phantom members", phantom, 5.0),
        ("rival runs", rival, 10.0),
        ("forged broadcasts", broadcast, 1.0),
        ("forged suspicions", suspicion, 20.0),
    ];
    for (name, attack, limit) in rows {
        let (mut net, came) = run(Some(attack));
        let cost = (sent(&net) as f64 - usual as f64) / came as f64;
        assert_eq!(net.count_emitted("died"), 0, "{name}");
        let members = net.hosts.iter().map(|host| host.machine.live_count()).max();
        let later = detection(&mut net).as_secs_f64() / known_after.as_secs_f64();
        eprintln!(
            "{name}: {cost:.1} bytes for each, a crash is known after {later:.2} times as long"
        );
        assert_eq!(members, Some(7), "{name}");
        assert!(cost <= limit && later <= 1.5, "{name}: {cost}, {later}");
    }
}
