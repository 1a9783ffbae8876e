//! Edge cases of table exchanges (`docs/protocol.md` §4.7).

use alloc::vec::Vec;
use core::ops::Range;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::tests::claims::ask_for_table;
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Config, Metadata, Plane, StreamPeer};
use crate::rng::Rng;
use crate::wire::datagram::{HEADER_LEN, Message, encode};

/// §4.7: a node that was found, and has never asked anybody, exchanges tables too.
#[test]
fn a_node_that_was_found_exchanges_too() {
    let mut net = Net::converged(9, Config::lan(), 4);
    net.run_for(secs(120));
    for host in &net.hosts {
        assert!(host.machine.stats().syncs >= 3, "{}", host.machine.stats().syncs);
    }
}

/// §4.7: a difference that no exchange can settle does not make exchanges go on without pause.
#[test]
fn a_lasting_difference_is_not_asked_about_without_end() {
    let mut net = Net::converged(10, Config::lan(), 4);
    // A later run of node 3 lives elsewhere, and everybody is notified; node 3 stays (§4.9.2).
    let rival = Epoch::at(net.clock().wall);
    let claim = Forge::of(&net, 1).alive(id(3), rival, Incarnation::ZERO, addr(50));
    for host in 0..3 {
        net.inject(host, addr(1), &claim);
    }
    // Start the rival as a real node, so that it answers pings.
    net.start_as(4, id(3), addr(50), rival, &[0]);
    net.run_for(secs(60));
    let before: Vec<u64> = net.hosts.iter().map(|host| host.machine.stats().syncs).collect();
    net.run_for(secs(60));
    for (host, before) in net.hosts.iter().zip(before).take(4) {
        let grown = host.machine.stats().syncs - before;
        assert!(grown <= 12, "{grown} exchanges in a minute");
    }
}

/// §4.7: a joiner gets the living and the tombstones.
#[test]
fn a_joiner_gets_the_tombstones() {
    let mut net = Net::converged(24, Config::lan(), 4);
    net.crash(3);
    assert!(net.run_until(secs(30), |net| net.emitted(0, 3).contains(&"died")));
    net.run_for(secs(30));
    net.start(4, &[0]);
    net.run_for(millis(20));
    assert_eq!(net.hosts[4].machine.live_count(), 3);
    assert_eq!(net.hosts[4].machine.get(id(3)), net.hosts[0].machine.get(id(3)));
}

/// §4.7.2: a node that is found by others gets the tombstones of buckets without live members.
#[test]
fn a_node_without_seeds_gets_the_tombstones_after_a_restart() {
    let mut net = Net::converged(24, Config::lan(), 6);
    (3..6).for_each(|host| net.crash(host));
    assert!(net.run_until(secs(60), Net::is_converged));
    net.crash(0);
    net.start(0, &[]);
    net.run_for(secs(20));
    assert!(net.is_converged());
    assert_eq!(net.hosts[0].machine.sizes().tombstones, 3);
}

/// §4.7.2: nodes that restart together form a cluster of their own, until the others find them.
#[test]
#[ignore = "slow"]
fn nodes_that_restart_together_get_the_tombstones() {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let restarted = 2 + rng.index(3);
        let leaver = 5 + rng.index(2);
        let hosts = Vec::from_iter(0..leaver);
        let seeds = Vec::from_iter(0..=rng.index(leaver));
        let mut net = Net::converged(seed, Config::lan(), leaver + 1);
        net.with(leaver, |machine, now| machine.leave(now));
        // A member that is 30 s older must first answer a ping (§4.9.13).
        net.run_for(secs([10, 40][rng.index(2)]));
        net.crash(leaver);
        net.partition(&hosts[..restarted], &hosts[restarted..]);
        (0..restarted).for_each(|host| net.crash(host));
        for host in (0..restarted).rev() {
            net.run_for(millis(rng.below_u64(300)));
            net.start(host, &seeds);
        }
        let apart_max = [1_000, 3_000, 40_000][rng.index(3)];
        net.run_for(millis(rng.below_u64(apart_max)));
        net.cut.clear();
        net.loss_percent = 5 * rng.below(2);
        let knows = |net: &Net, host: usize| net.hosts[host].machine.get(id(leaver)).is_some();
        let is_known = |net: &Net| hosts.iter().all(|&host| knows(net, host));
        assert!(net.run_until(secs(120), is_known), "seed {seed}");
    }
}

/// Lets the last nodes, `leavers`, leave, and restarts the first two behind a partition.
fn two_restarted_apart(seed: u64, leavers: Range<usize>) -> Net {
    let count = leavers.end;
    let mut net = Net::converged(seed, Config::lan(), count);
    net.checks_folds = false;
    for host in leavers.clone() {
        net.with(host, |machine, now| machine.leave(now));
    }
    net.run_for(secs(10));
    leavers.for_each(|host| net.crash(host));
    net.partition(&[0, 1], &Vec::from_iter(2..count));
    (0..2).for_each(|host| net.crash(host));
    (0..2).for_each(|host| net.start(host, &[0]));
    net.run_for(secs(3));
    net
}

/// §4.7.2: nodes that restart together get the tombstones even if more than 128 members survive.
#[test]
#[ignore = "slow"]
fn nodes_that_restart_together_get_the_tombstones_of_a_large_cluster() {
    for seed in 0..4 {
        let mut net = two_restarted_apart(seed, 140..170);
        net.cut.clear();
        net.run_for(secs(20));
        let known = [0, 1].map(|host| net.hosts[host].machine.sizes().tombstones);
        assert_eq!(known, [30, 30], "seed {seed}");
    }
}

/// §4.7.2: other members stand in for the oldest, and the requests for whole tables end.
#[test]
fn a_resync_does_without_the_oldest_member() {
    let mut net = two_restarted_apart(1, 5..6);
    for host in [3, 4] {
        net.crash(host);
        net.start(host, &[2]);
    }
    net.run_for(secs(1));
    net.without_streams.insert(2);
    net.cut.clear();
    net.run_for(secs(300));
    for host in &net.hosts[..2] {
        assert!(host.machine.get(id(5)).is_some());
        assert!(!host.machine.sync.tombstones.wants_all(host.machine.claims.table()));
    }
}

/// §4.7: a node that has reached `sync_rate_max` refers the next requester to other members.
#[test]
fn tables_are_sent_at_a_rate() {
    let mut net = Net::converged(25, Config { sync_rate_max: 4_096, ..Config::lan() }, 2);
    let mut forge = Forge::of(&net, 1);
    for count in 0..400 {
        let bytes =
            forge.alive(NodeId::new(1_000 + count), Epoch::new(5), Incarnation::ZERO, addr(500));
        net.inject(0, addr(1), &bytes);
    }
    for host in 2..4 {
        net.start(host, &[0]);
        net.run_for(millis(20));
    }
    assert_eq!(net.hosts[2].machine.live_count(), 402);
    assert_eq!(net.hosts[0].machine.stats().syncs_busy, 1);
    let known = net.hosts[3].machine.live_count();
    assert!((2..=9).contains(&known), "the one it asked and a few more, not {known}");
}

/// §4.7: the requester sends back only the records that have not changed since its request.
#[test]
fn the_asker_gives_what_it_had() {
    let mut net = Net::converged(26, Config::lan(), 2);
    net.run_for(secs(30));
    // Block datagrams, or gossip would deliver the records first.
    net.no_datagrams = true;
    let mut forge = Forge::of(&net, 0);
    let epoch = net.hosts[0].machine.local().epoch;
    let [early, late] = [1_000, 1_001].map(NodeId::new);
    for member in [early, late] {
        let bytes = forge.alive(member, epoch, Incarnation::ZERO, addr(500));
        net.inject(1, addr(0), &bytes);
    }
    net.tap = Some(Vec::new());
    net.with(1, ask_for_table);
    let bytes = forge.alive(late, epoch, Incarnation::new(1), addr(500));
    net.inject(1, addr(0), &bytes);
    net.run_for(millis(30));
    let sent = net.tap.take().unwrap();
    let emitted: Vec<NodeId> = sent
        .iter()
        .filter(|(from, plane, _)| (*from, *plane) == (1, Plane::Stream))
        .flat_map(|(_, _, bytes)| messages(bytes))
        .filter_map(|message| match message {
            Message::Update(update) => Some(update.id),
            _ => None,
        })
        .collect();
    assert!(emitted.contains(&early) && !emitted.contains(&late), "{emitted:?}");
}

/// §4.7: only the member that was asked can answer an exchange. The exchange fails if its
/// connection does.
#[test]
fn an_exchange_is_between_two() {
    let mut net = Net::converged(27, Config::lan(), 3);
    net.run_for(secs(300));
    net.tap = Some(Vec::new());
    net.with(1, ask_for_table);
    let sent = net.tap.take().unwrap();
    let number = sent.iter().find_map(|(_, _, bytes)| {
        messages(bytes).iter().find_map(|message| match message {
            Message::SyncRequest { exchange, .. } => Some(*exchange),
            _ => None,
        })
    });
    let chunk = |net: &Net, host| {
        Forge::of(net, host)
            .payload(|bytes| encode::sync_chunk(bytes, number.unwrap(), true, true, 0))
    };
    for (host, open) in [(2, 1), (0, 0)] {
        let bytes = chunk(&net, host);
        let local = net.hosts[host].machine.local();
        let peer = StreamPeer { id: local.id, epoch: local.epoch, addr: local.addr };
        net.with(1, |machine, now| machine.handle_stream(now, peer, &bytes));
        assert_eq!(net.hosts[1].machine.sizes().exchanges, open);
    }
    net.crash(0);
    net.with(1, ask_for_table);
    assert_eq!(net.hosts[1].machine.sizes().exchanges, 1);
    net.run_for(millis(10));
    assert_eq!(net.hosts[1].machine.sizes().exchanges, 0, "and not only after the timeout");
    assert_eq!(net.hosts[1].machine.stats().syncs_failed, 1);
}

/// Returns two nodes. The first has just heard of 200 members, whose `epoch` depends on its own.
fn two_and_200_members(epoch: fn(Epoch) -> Epoch) -> Net {
    let mut net = Net::converged(31, Config::lan(), 2);
    assert!(net.run_until(secs(5), |net| net.hosts[0].machine.sync.tombstones.has_completed()));
    let mut forge = Forge::of(&net, 1);
    let mut payload = forge.payload(|_| {});
    let epoch = epoch(net.hosts[0].machine.local().epoch);
    for other in 100..300 {
        let claim = forge.alive(id(other), epoch, Incarnation::ZERO, addr(other));
        payload.extend_from_slice(&claim[HEADER_LEN..]);
    }
    let local = net.hosts[1].machine.local();
    let peer = StreamPeer { id: local.id, epoch: local.epoch, addr: local.addr };
    net.with(0, |machine, now| machine.handle_stream(now, peer, &payload));
    assert_eq!(net.hosts[0].machine.live_count(), 201);
    net
}

/// §4.7.2: one payload can make the table large before the resync's first request.
#[test]
fn a_resync_asks_for_the_whole_of_a_large_table() {
    let net = two_and_200_members(|own| Epoch::new(own.get() - 1));
    let machine = &net.hosts[0].machine;
    let table = net.hosts[0].machine.claims.table();
    assert_eq!(machine.sync.digest(table, false), table.digest().map(|bucket| !bucket));
    assert_eq!(machine.sync.finer_digest(&machine.config, table), None);
}

/// §4.7.1: the finer digest is sent with the first request, and after an exchange that found
/// differences.
#[test]
fn a_finer_digest_is_sent_where_differences_are_expected() {
    // Give the 200 members the node's own epoch. If one were older, the node would ask for the
    // whole table (§4.7.2).
    let mut net = two_and_200_members(|own| own);
    let machine = &mut net.hosts[0].machine;
    for (interval, is_sent) in
        [(machine.config.sync_interval_min, true), (machine.config.sync_interval, false)]
    {
        machine.sync.interval = interval;
        assert_eq!(
            machine.sync.finer_digest(&machine.config, machine.claims.table()).is_some(),
            is_sent
        );
    }
}

/// §4.7: everybody begins exchanges, also a node that was joined and joined nobody.
#[test]
fn the_first_node_begins_exchanges_too() {
    let mut net = Net::converged(2, Config::lan(), 3);
    net.run_for(secs(120));
    for (number, host) in net.hosts[..3].iter().enumerate() {
        assert!(host.machine.stats().syncs_equal > 0, "node {number} asks others");
    }
}

/// §4.7: equal tables are found equal by one digest, and exchanges grow rare; a difference that
/// gossip missed is found.
#[test]
fn exchanges_move_only_what_differs() {
    let mut net = Net::converged(12, Config::lan(), 8);
    net.run_for(secs(300));
    let before: Vec<u64> =
        net.hosts.iter().map(|host| host.machine.stats().stream_bytes_out).collect();
    net.run_for(secs(300));
    for (host, before) in net.hosts.iter().zip(before) {
        let grown = host.machine.stats().stream_bytes_out - before;
        // Each node sends only digests of 512 bytes and empty answers, and no records.
        assert!(grown < 40 * 700, "{grown} bytes in 300 s");
    }
    // With no gossip at all, exchanges alone carry a change to everybody.
    net.hosts.iter_mut().for_each(|host| host.machine.claims.drop_rumors());
    net.loss_percent = 0;
    net.with(2, |machine, now| {
        machine.set_metadata(now, Metadata::new().with("k", "w").unwrap()).unwrap();
        machine.claims.drop_rumors();
    });
    assert!(net.run_until(secs(300), |net| {
        (0..8).all(|host| {
            host == 2 || net.hosts[host].machine.get(id(2)).unwrap().metadata.get("k") == Some("w")
        })
    }));
}

/// §4.7.3: if each table request had a whole digest, a node would send 105 bytes a second.
#[test]
#[ignore = "slow"]
fn a_node_at_rest_among_32_sends_less_than_95_bytes_a_second() {
    let mut net = Net::converged(5, Config::lan(), 32);
    let sent = |net: &Net| net.hosts.iter().map(|host| host.bytes_sent).sum::<u64>();
    net.run_for(secs(120));
    let before = sent(&net);
    net.run_for(secs(300));
    let rate = (sent(&net) - before) / (32 * 300);
    assert!(rate < 95, "{rate} bytes a second");
    assert!(net.hosts.iter().all(|host| host.machine.stats().syncs_equal >= 10));
}

/// §4.7.3: a node at rest that has missed a rumour learns it at its next exchange, also if no peer
/// knows short requests. No exchange counts as failed.
#[test]
#[ignore = "slow"]
fn a_short_request_finds_a_missed_change() {
    let mut missed = 0;
    for (seed, is_old) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut net = Net::converged(seed, Config::lan(), 4);
        net.old.extend((0..4).filter(|_| is_old));
        net.run_for(secs(200));
        net.hosts.iter_mut().take(3).for_each(|host| host.machine.sync.due = None);
        let metadata = Metadata::new().with("dc", "b").unwrap();
        net.swallowed.insert(addr(3));
        net.with(1, |machine, now| machine.set_metadata(now, metadata.clone())).unwrap();
        net.run_for(millis(900));
        net.swallowed.clear();
        let knows = |net: &Net| net.hosts[3].machine.get(id(1)).unwrap().metadata == metadata;
        net.run_for(secs(1));
        missed += u32::from(!knows(&net));

        let config = Config::lan();
        let bound = config.sync_interval * 5 / 4 + config.sync_timeout * u32::from(is_old);
        assert!(net.run_until(bound, knows), "seed {seed}, old peers: {is_old}");
        let stats: Vec<_> = net.hosts.iter().map(|host| host.machine.stats()).collect();
        assert!(stats.iter().all(|it| it.syncs_failed == 0), "seed {seed}");
        assert_eq!(stats.iter().any(|it| it.unknown_kind > 0), is_old, "seed {seed}");
    }
    assert!(missed >= 10, "only {missed} runs needed an exchange");
}
