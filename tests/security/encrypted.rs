//! Clusters with a secret (`docs/protocol.md` §2.6 to §2.9, §5.13) under faults: damaged and
//! repeated datagrams, wrong clocks, and keys that change while nodes crash and links break.

mod rotation;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Config, Event, Node, Watch};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, secs, step_back};
use chinwag_tests::echo::{Add, Echo};
use chinwag_tests::keys::secret;

pub(crate) async fn cluster(world: &World, count: usize) -> Vec<Node> {
    let boot = |node: &Node| node.add_service(Echo);
    world.cluster_with(count, Config::lan(), |builder, _| builder.secret(secret(0)), boot).await
}

/// Every node calls every other one.
pub(crate) async fn all_call_all(nodes: &[Node]) {
    for from in nodes {
        for to in nodes.iter().filter(|to| to.id() != from.id()) {
            let answered = from.client::<Echo>(to.id()).call(&Add(1)).await;
            assert_eq!(answered.map(|sum| sum.to_native()), Ok(2), "{from:?} calls {to:?}");
        }
    }
}

pub(crate) fn total(nodes: &[Node], count: impl Fn(&chinwag::monitoring::Stats) -> u64) -> u64 {
    nodes.iter().map(|node| count(&node.stats())).sum()
}

pub(crate) fn assert_no_trouble(watches: &mut [Watch]) {
    for watch in watches {
        while let Some(event) = watch.try_next() {
            assert!(!matches!(event, Event::Died(_) | Event::Left(_)), "{event:?}");
        }
    }
}

/// §2.6.
#[test]
#[ignore = "slow"]
fn damaged_datagrams_are_dropped_and_say_nothing() {
    check(0..6, |world| async move {
        let nodes = cluster(&world, 4).await;
        let mut watches: Vec<_> = nodes.iter().map(Node::watch).collect();
        let damage = Quality { corrupt: 200_000, ..Quality::default() };
        world.now_goes_wrong().lasting(secs(30)).links(damage);
        world.run_for(secs(31)).await;
        assert!(total(&nodes, |stats| stats.seal.forged) > 20, "they were damaged");
        assert_eq!(total(&nodes, |stats| stats.membership.malformed), 0);
        assert_no_trouble(&mut watches);
        all_call_all(&nodes).await;
    });
}

/// §2.9.
#[test]
#[ignore = "slow"]
fn each_datagram_is_read_once() {
    check(0..6, |world| async move {
        let nodes = cluster(&world, 4).await;
        let twice = Quality { duplicate: 1_000_000, ..Quality::default() };
        let before = total(&nodes, |stats| stats.membership.datagrams_in);
        world.now_goes_wrong().lasting(secs(20)).links(twice);
        world.run_for(secs(21)).await;
        let replayed = total(&nodes, |stats| stats.seal.replayed);
        let read = total(&nodes, |stats| stats.membership.datagrams_in) - before;
        assert!(replayed > 50, "{replayed} came again");
        assert!(read <= total(&nodes, |stats| stats.seal.opened));
        assert_eq!(total(&nodes, |stats| stats.seal.unproven), 0);
    });
}

/// §2.9. The timestamps of host 2 seem more than a minute old to the other nodes. So they trust
/// each of its sessions only after an ack has proven that session fresh.
#[test]
#[ignore = "slow"]
fn a_node_whose_clock_is_ten_minutes_behind_is_a_member() {
    check(0..4, |world| async move {
        world.at(Duration::ZERO).clock(2, step_back(secs(600)));
        let nodes = cluster(&world, 4).await;
        let mut watches: Vec<_> = nodes.iter().map(Node::watch).collect();
        world.run_for(secs(60)).await;
        let unproven = total(&nodes, |stats| stats.seal.unproven);
        let opened = total(&nodes, |stats| stats.seal.opened);
        assert!((1..opened / 10).contains(&unproven), "an ack proves a session: {unproven}");
        assert_no_trouble(&mut watches);
        all_call_all(&nodes).await;
    });
}

/// The operator's list of secrets, and the secret in use.
struct Keys {
    secrets: Vec<u8>,
    in_use: u8,
}

fn take_over(node: &Node, keys: &Keys) {
    let security = node.security().expect("encrypted");
    let mut ids = Vec::new();
    for seed in &keys.secrets {
        ids.push((*seed, security.install(&secret(*seed)).expect("room")));
    }
    for (seed, id) in &ids {
        if *seed == keys.in_use {
            security.use_key(*id).expect("installed");
        }
    }
    for id in security.keys() {
        if ids.iter().all(|(_, known)| *known != id) {
            security.remove_anyway(id).expect("not in use");
        }
    }
}

/// §2.7. A key rotation advances one step every 3 s, under random faults of links, hosts and
/// clocks. Afterwards the cluster must recover without an operator.
#[test]
#[ignore = "slow"]
fn keys_change_while_anything_goes_wrong() {
    check(0..24, |world| async move {
        let keys = Arc::new(Mutex::new(Keys { secrets: vec![0], in_use: 0 }));
        let current = keys.clone();
        let configure = move |builder: chinwag::Builder<_>, _| {
            builder.secret(secret(current.lock().expect("not poisoned").secrets[0]))
        };
        let known = keys.clone();
        let boot = move |node: &Node| {
            take_over(node, &known.lock().expect("not poisoned"));
            node.add_service(Echo)
        };
        world.cluster_with(5, Config::lan(), configure, boot).await;
        world.swarm(secs(40));
        for step in 0..12_u8 {
            world.run_for(secs(3)).await;
            {
                let mut keys = keys.lock().expect("not poisoned");
                match step % 3 {
                    0 => keys.secrets.push(step / 3 + 1),
                    1 => keys.in_use = step / 3 + 1,
                    _ => drop(keys.secrets.remove(0)),
                }
            }
            // Apply the step to one node at a time, up to 50 ms apart.
            for index in 0..5 {
                if let Some(node) = world.node(index) {
                    take_over(&node, &keys.lock().expect("not poisoned"));
                }
                world.run_for(Duration::from_millis(u64::from(world.choose(50)))).await;
            }
        }
        world.calm().converges_within(secs(120)).await;
        // Wait for broken connections to end. A dial during a fault fails after `hello_timeout`,
        // and a keepalive detects a half-open connection within 40 s.
        world.run_for(secs(46)).await;
        let nodes: Vec<Node> = (0..5).filter_map(|index| world.node(index)).collect();
        all_call_all(&nodes).await;
        for node in &nodes {
            let security = node.security().expect("encrypted");
            assert_eq!(security.keys(), [security.key_in_use()]);
        }
    });
}
