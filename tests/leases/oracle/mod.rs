//! The promise of leases under swarms of faults, key changes and rolling restarts.

mod ledger;

use std::panic::catch_unwind;
use std::time::Duration;

use chinwag::{Builder, Config, Node, NodeRuntime, OnRuntime, Secret};
use chinwag_leases::Leases;
use chinwag_sim::fault::Fault;
use chinwag_sim::{World, check, millis, secs, step};
use chinwag_tests::seeds;

use self::ledger::{Ledger, SLOTS};

const HOSTS: u32 = 5;

/// Returns the `n`-th secret of the cluster.
fn secret(n: u8) -> Secret {
    Secret::from_bytes([n; 32])
}

/// Starts nodes that all compete. `voters` returns the voters as a node's settings name them.
async fn cluster(world: &World, voters: fn(u64) -> Vec<u64>) -> Ledger {
    let ledger = Ledger::default();
    let (for_keys, for_boot) = (ledger.clone(), ledger.clone());
    let configure =
        move |builder: Builder<OnRuntime>, _| builder.secret(secret(for_keys.book().key));
    let boot = move |node: &Node| {
        let (ledger, weak) = (for_boot.clone(), node.downgrade());
        node.spawn(async move {
            let node = weak.upgrade().expect("it runs");
            let leases = node.add_extension(Leases::voters(voters(node.id().get()))).await;
            let slots = leases.expect("added").spread("slots", SLOTS).expect("within the limits");
            drop(node);
            let runtime = NodeRuntime::current();
            runtime.spawn(ledger.clone().watch_wall_clock());
            while let Some(lease) = slots.next().await {
                runtime.spawn(ledger.clone().hold(lease));
            }
        });
        Ok::<(), String>(())
    };
    world.cluster_with(HOSTS as usize, Config::lan(), configure, boot).await;
    world.run_for(secs(6)).await;
    ledger
}

fn three(_: u64) -> Vec<u64> {
    vec![1, 2, 3]
}

fn nodes(world: &World) -> impl Iterator<Item = Node> {
    (0..HOSTS).filter_map(|host| world.node(host))
}

/// Takes all nodes to the next secret in three steps, which replaces every connection.
async fn change_keys(world: &World, ledger: &Ledger, pause: Duration) {
    let next = ledger.book().key + 1;
    for step in 0..3 {
        for node in nodes(world) {
            let keys = node.security().expect("encrypted");
            let new = keys.install(&secret(next)).expect("there is room");
            if step > 0 {
                keys.use_key(new).expect("installed");
                ledger.book().key = next;
            }
            for old in keys.keys().into_iter().filter(|key| step == 2 && *key != new) {
                _ = keys.remove(old); // it stays while a member is known to use it
            }
        }
        world.run_for(pause).await;
    }
}

/// Ends the faults, starts stopped hosts, and sets every wall clock to the latest one.
async fn heal(world: &World) {
    world.calm().lasts(secs(1)).await;
    for host in 0..HOSTS {
        world.start(host).await;
    }
    let wall = |host| world.node(host).expect("started").now().wall.as_millis();
    let latest = (0..HOSTS).map(wall).max().expect("there are hosts");
    for host in (0..HOSTS).filter(|host| wall(*host) + 500 < latest) {
        world.now_goes_wrong().clock(host, step(millis(latest - wall(host))));
    }
}

/// Waits until every slot has a holder, and then the same holders for two terms.
async fn settles(world: &World, ledger: &Ledger) {
    for _ in 0..25 {
        let held = ledger.held();
        world.run_for(secs(8)).await;
        if held.len() == SLOTS as usize && held == ledger.held() {
            return ledger.assert_linearizable();
        }
    }
    panic!("slots have no lasting holder: {:?}", ledger.held());
}

#[test]
#[ignore = "slow"]
fn no_slot_is_held_twice_under_a_swarm() {
    check(seeds!(quick: 2, whole: 30), |world| async move {
        let ledger = cluster(&world, three).await;
        world.swarm(secs(40));
        world.run_for(secs(40)).await;
        heal(&world).await;
        settles(&world, &ledger).await;
    });
}

/// Aims at the voters' memory: holders are cut off or paused while voters restart.
#[test]
#[ignore = "slow"]
fn no_slot_is_held_twice_while_voters_restart_and_keys_change() {
    check(seeds!(quick: 1, whole: 16), |world| async move {
        let ledger = cluster(&world, three).await;
        let some_time = |most: u32| millis(world.choose(most).into());
        for _ in 0..8 {
            let (host, fault) = (world.choose(HOSTS), world.now_goes_wrong());
            let fault = fault.lasting(millis(1) + some_time(7_000));
            match world.choose(6) {
                0 => fault.partition([host], (0..HOSTS).filter(|other| *other != host)),
                1 => fault.one_way([host], [world.choose(3)]),
                2 => fault.pause(host),
                3 => fault.block_io(host),
                4 => fault.leave(host),
                _ => fault.clock(host, step(Duration::ZERO).drift_ppm(-9_000)),
            }
            for _ in 0..world.choose(4) {
                world.restart(world.choose(3)).await;
                world.run_for(some_time(700)).await;
            }
            world.run_for(some_time(4_000)).await;
        }
        // The last faults are still in force. All hosts run, so that none misses the new key.
        for host in 0..HOSTS {
            world.start(host).await;
        }
        change_keys(&world, &ledger, millis(500) + some_time(1_500)).await;
        heal(&world).await;
        settles(&world, &ledger).await;
    });
}

/// A suspended host believes its lease when it wakes, so only the tokens protect the register.
#[test]
#[ignore = "slow"]
fn tokens_protect_a_register_from_suspended_hosts() {
    check(seeds!(quick: 1, whole: 4), |world| async move {
        let ledger = cluster(&world, three).await;
        ledger.book().clocks_stop = true;
        for _ in 0..2 {
            let (_, _, id) = ledger.held()[world.choose(4) as usize];
            let node = u32::try_from(id - 1).expect("a small id");
            let fault = Fault::Suspend { node, wall_stops: false };
            world.now_goes_wrong().lasting(secs(8)).fault(fault);
            world.run_for(secs(10 + u64::from(world.choose(4)))).await;
        }
        settles(&world, &ledger).await;
        assert!(ledger.book().fenced > 0, "no late access was tried");
    });
}

#[test]
#[ignore = "slow"]
fn new_keys_and_idleness_end_no_lease() {
    check(1..2, |world| async move {
        let ledger = cluster(&world, three).await;
        let held = ledger.held();
        assert_eq!(held.len(), SLOTS as usize);
        for _ in 0..3 {
            change_keys(&world, &ledger, millis(200 + u64::from(world.choose(3_000)))).await;
        }
        assert!(nodes(&world).all(|node| node.security().expect("encrypted").keys().len() == 1));
        ledger.book().is_idle = true;
        world.run_for(secs(seeds!(quick: 40, whole: 400).end)).await;
        assert_eq!(ledger.held(), held);
    });
}

#[test]
#[ignore = "slow"]
fn voters_that_restart_in_turn_end_no_lease() {
    check(seeds!(quick: 1, whole: 4), |world| async move {
        let ledger = cluster(&world, three).await;
        let others = || ledger.held().into_iter().filter(|(_, _, id)| *id > 3).collect::<Vec<_>>();
        let held = others();
        assert!(!held.is_empty(), "only voters hold slots");
        for host in [0, 1, 2, 0, 1, 2] {
            world.now_goes_wrong().kill(host);
            world.run_for(millis(10 + u64::from(world.choose(3_000)))).await;
            world.start(host).await;
            world.run_for(millis(1_100)).await;
        }
        settles(&world, &ledger).await;
        assert_eq!(others(), held);
    });
}

/// The oracle can fail: with two separate majorities, each side grants every slot.
#[test]
#[ignore = "slow"]
fn the_oracle_catches_two_holders() {
    let failure = catch_unwind(|| {
        check(0..1, |world| async move {
            cluster(&world, |id| vec![if id < 3 { 1 } else { 3 }]).await;
        });
    });
    let failure = failure.expect_err("the promise needs equal settings");
    let text = failure.downcast_ref::<String>().expect("a message");
    assert!(text.contains("is held twice"), "{text}");
}
