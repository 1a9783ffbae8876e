//! Edge cases of the whole machine: its limits, timers and bad input.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use crate::clock::Timestamp;
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::tests::claims::{departure, departures, run};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Config, EVENTS_MAX, Event, Member, Plane, State, StreamPeer};
use crate::rng::Rng;
use crate::wire::datagram::encode;
use crate::wire::update::{Accusers, Update};

/// §2.1: the node must not panic if a payload pushes its own sender's tombstone out of the table.
#[test]
fn a_payload_that_makes_its_speaker_forgotten_is_survived() {
    let config = Config { tombstones_max: 16, ..Config::lan() };
    let mut net = Net::converged(1, config, 3);
    net.checks_folds = false;
    let own = net.hosts[0].machine.local();
    let forge = Forge::of(&net, 2);
    net.inject(0, addr(2), &departures(&forge, forge.header.epoch));
    let accusation = Update {
        id: own.id,
        epoch: own.epoch,
        incarnation: own.incarnation,
        state: State::Suspect,
        accusers: Accusers::new(),
        cause: None,
        age: None,
        details: None,
    };
    let bytes = forge.payload(|bytes| {
        encode::update(bytes, &departure(NodeId::new(99), Epoch::new(9), State::Left, 99, 0));
        encode::update(bytes, &accusation);
    });
    net.inject(0, addr(2), &bytes);
    assert_eq!(net.hosts[0].machine.get(id(2)), None, "forgotten");
    assert_eq!(net.hosts[0].machine.local().incarnation, Incarnation::new(1), "refuted");
}

/// §2.1, §4.7: a frame pushes its own sender's tombstone out of the table, and then continues with
/// a table chunk.
#[test]
fn a_frame_that_makes_its_speaker_forgotten_is_survived() {
    let config = Config { tombstones_max: 16, ..Config::lan() };
    let mut net = Net::converged(1, config, 3);
    net.checks_folds = false;
    let forge = Forge::of(&net, 2);
    let Member { id: speaker, epoch, addr: at, .. } = net.hosts[2].machine.local();
    net.inject(0, addr(2), &departures(&forge, epoch));
    let bytes = forge.payload(|bytes| {
        encode::update(bytes, &departure(NodeId::new(99), Epoch::new(9), State::Left, 99, 0));
        encode::sync_chunk(bytes, 7, false, true, u64::MAX);
    });
    let peer = StreamPeer { id: speaker, epoch, addr: at };
    net.with(0, |machine, now| machine.handle_stream(now, peer, &bytes));
    assert_eq!(net.hosts[0].machine.get(speaker), None, "forgotten");
}

/// A configuration that `validate` takes never makes arithmetic overflow.
#[test]
fn the_longest_times_do_not_overflow() {
    let most = Duration::MAX;
    let config = Config {
        sync_interval: most,
        sync_interval_min: most,
        sync_timeout: most,
        join_retry_min: most,
        join_retry_max: most,
        reconnect_interval: most,
        seed_interval: most,
        gossip_interval: most,
        tombstone_lifetime: most,
        leave_timeout: most,
        ..Config::lan()
    };
    assert_eq!(config.validate(), Ok(()));
    let mut net = Net::new(13, config);
    net.start(0, &[0]);
    net.start(1, &[0]);
    net.start(2, &[0, 1]);
    net.run_for(secs(30));
    assert!(net.hosts[0].machine.is_joined());
    net.crash(1);
    net.run_for(secs(60));
    net.with(0, |machine, now| machine.leave(now));
    net.run_for(secs(60));
}

/// §2.2, §2.3: an unreadable payload is counted by reason and changes nothing.
#[test]
fn unreadable_payloads_are_counted_by_reason() {
    let mut net = Net::converged(3, Config::lan(), 3);
    let before = net.hosts[0].machine.snapshot();
    let good = Forge::of(&net, 1).payload(|_| {});
    let mut newer = good.clone();
    newer[0] = 9;
    net.inject(0, addr(1), &newer);
    net.inject(0, addr(1), &good[..20]);
    net.inject(0, addr(1), b"");
    let own = Forge::of(&net, 0).payload(|_| {});
    net.inject(0, addr(1), &own);
    let mut unknown = good.clone();
    unknown.extend_from_slice(&[200, 2, 7, 7]);
    net.inject(0, addr(1), &unknown);
    let stats = net.hosts[0].machine.stats();
    assert_eq!(
        (stats.foreign_version, stats.malformed, stats.misdirected, stats.unknown_kind),
        (1, 2, 1, 1)
    );
    assert_eq!(net.hosts[0].machine.snapshot(), before);
}

/// §2.3: a refused stamp is counted, does not move the clock, and does not hide the payload.
#[test]
fn a_stamp_from_the_future_moves_nothing() {
    let mut net = Net::converged(4, Config::lan(), 2);
    let mut forge = Forge::of(&net, 1);
    forge.header.stamp = Timestamp::MAX;
    let seq = 7;
    let target = run(&net, 0);
    let ping = forge.payload(|bytes| encode::ping(bytes, seq, target));
    let sent = net.hosts[0].datagrams_sent;
    net.inject(0, addr(1), &ping);
    assert_eq!(net.hosts[0].machine.stats().stamps_refused, 1);
    assert_eq!(net.hosts[0].datagrams_sent, sent + 1, "the ping is answered");
}

/// §4.12: the protocol's table of presets matches the code.
#[test]
fn the_document_states_the_presets() {
    let document = include_str!("../../../../docs/protocol.md");
    let presets = [Config::local(), Config::fast(), Config::lan(), Config::wan()];
    let row = |name: &str, value: &dyn Fn(&Config) -> String| {
        let row = format!("| {name} | {} |", presets.each_ref().map(value).join(" | "));
        assert!(document.contains(&row), "docs/protocol.md §4.12 should say {row}");
    };
    let span =
        |field: fn(&Config) -> Duration| move |config: &Config| format!("{:?}", field(config));
    row("probe_interval", &span(|config| config.probe_interval));
    row("probe_timeout_max", &span(|config| config.probe_timeout_max));
    row("probe_timeout_min", &span(|config| config.probe_timeout_min));
    row("pause_forgiven", &span(|config| config.pause_forgiven));
    row("suspicion_max_mult", &|config| config.suspicion_max_mult.to_string());
    row("gossip_interval", &span(|config| config.gossip_interval));
    row("gossip_fanout", &|config| config.gossip_fanout.to_string());
    row("retransmit_mult", &|config| config.retransmit_mult.to_string());
    row("sync_interval", &span(|config| config.sync_interval));
    row("sync_interval_min", &span(|config| config.sync_interval_min));
    row("sync_timeout", &span(|config| config.sync_timeout));
    row("join_retry_min", &span(|config| config.join_retry_min));
    row("join_retry_max", &span(|config| config.join_retry_max));
    row("reconnect_interval", &span(|config| config.reconnect_interval));
    row("seed_interval", &span(|config| config.seed_interval));
    row("leave_timeout", &span(|config| config.leave_timeout));
}

/// §4.13: unread events are dropped and counted in a `Lost` event. The snapshot stays correct.
#[test]
fn untaken_events_are_shed_and_counted() {
    let mut net = Net::converged(19, Config::lan(), 2);
    let now = net.clock();
    let mut forge = Forge::of(&net, 1);
    let newcomers = EVENTS_MAX + 10;
    let machine = &mut net.hosts[0].machine;
    for count in 0..newcomers {
        let id = NodeId::new(1_000 + count as u64);
        let epoch = Epoch::new(5);
        let bytes = forge.alive(id, epoch, Incarnation::ZERO, addr(count));
        machine.handle_datagram(now, addr(1), &bytes);
    }
    assert_eq!(machine.poll_event(), Some(Event::Lost(EVENTS_MAX as u64)));
    let rest = core::iter::from_fn(|| machine.poll_event()).count();
    assert_eq!(rest, 10);
    assert_eq!(machine.snapshot().members().len(), newcomers + 1);
}

/// The same seed and inputs give the same bytes.
#[test]
fn a_seed_is_a_run() {
    let trace = |seed| {
        let mut net = Net::new(seed, Config::lan());
        net.tap = Some(Vec::new());
        for host in 0..8 {
            net.start(host, &[0]);
        }
        net.loss_percent = 3;
        net.run_for(secs(20));
        net.crash(4);
        net.run_for(secs(20));
        net.tap.take().unwrap()
    };
    let one: Vec<(usize, Plane, Vec<u8>)> = trace(20);
    let same = trace(20);
    let other = trace(21);
    assert!(one == same, "the same seed, the same bytes");
    assert!(one != other, "another seed, other bytes");
}

/// An early timeout does nothing; a timeout that fires moves the deadline on.
#[test]
fn timeouts_make_progress() {
    let mut net = Net::converged(22, Config::lan(), 6);
    net.crash(5);
    for _ in 0..5_000 {
        let now = net.clock();
        let machine = &mut net.hosts[0].machine;
        if let Some(due) = machine.poll_timeout().filter(|&due| due > now.mono) {
            let before = machine.stats();
            let version = machine.version();
            machine.handle_timeout(now);
            assert_eq!(
                (machine.poll_timeout(), machine.stats(), machine.version()),
                (Some(due), before, version)
            );
        }
        net.run_for(millis(10));
        let due = net.hosts[0].machine.poll_timeout().unwrap();
        assert!(due > net.now, "what was due has been done");
    }
}

/// A hostile peer: arbitrary bytes, and well-formed messages of arbitrary content, never panic and
/// never grow a structure past its limit.
#[test]
#[ignore = "slow"]
fn hostile_payloads_are_survived() {
    for seed in 0..20 {
        let mut net = Net::converged(seed, Config::lan(), 5);
        net.checks_folds = false;
        let mut rng = Rng::new(seed);
        let mut recorded: Vec<Vec<u8>> = Vec::new();
        net.tap = Some(Vec::new());
        net.run_for(secs(5));
        recorded.extend(net.tap.take().unwrap().into_iter().map(|(_, _, bytes)| bytes));
        for _ in 0..2_000 {
            let mut bytes = recorded[rng.index(recorded.len())].clone();
            for _ in 0..rng.index(4) {
                let at = 36 + rng.index(bytes.len().saturating_sub(36).max(1));
                if let Some(byte) = bytes.get_mut(at) {
                    *byte = rng.next_u64().to_le_bytes()[0];
                }
            }
            bytes.truncate(bytes.len() - rng.index(3).min(bytes.len()));
            let from = addr(rng.index(8));
            net.inject(0, from, &bytes);
            if rng.index(20) == 0 {
                net.run_for(millis(100));
            }
        }
        let machine = &net.hosts[0].machine;
        assert!(machine.sizes().relays <= crate::membership::RELAYS_MAX);
        assert!(machine.sizes().exchanges <= crate::membership::EXCHANGES_MAX);
        assert!(
            machine.claims.rumors().len()
                <= machine.claims.table().iter().count() + crate::membership::BROADCASTS_MAX
        );
        assert_eq!(machine.local().state, State::Alive);
    }
}
