//! Checks that no slot has two holders under random faults, key changes, load and rolling restarts.

pub(crate) mod continuity;
mod ledger;

use std::panic::catch_unwind;
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::{Builder, Config, Node, NodeRuntime};
use chinwag_leases::Leases;
use chinwag_sim::fault::Fault;
use chinwag_sim::{World, check, millis, secs, step};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::keys::secret;
use chinwag_tests::{chaos, seeds};

use self::continuity::Slow;
use self::ledger::{Ledger, OnEnding, SLOTS};

const HOSTS: u32 = 5;

/// Starts nodes that all compete for the slots. Nodes 1, 2 and 3 are the voters.
async fn cluster(world: &World) -> Ledger {
    let ledger = Ledger::default();
    ledger.book().voters = vec![1, 2, 3];
    let (for_keys, for_boot) = (ledger.clone(), ledger.clone());
    let configure =
        move |builder: Builder<OnRuntime>, _| builder.secret(secret(for_keys.book().key));
    let boot = move |node: &Node| {
        let (ledger, weak) = (for_boot.clone(), node.downgrade());
        let wrong = ledger.book().wrong_voters.get(&node.id().get()).cloned();
        let voters = wrong.unwrap_or_else(|| ledger.book().voters.clone());
        node.add_service(Slow).expect("it is the only one");
        node.spawn(async move {
            let node = weak.upgrade().expect("it runs");
            let leases = node.add_extension(Leases::voters(voters)).await;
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

/// Draws a list of voters of which at least half never run.
fn voters_with_strangers(world: &World) -> Vec<u64> {
    let known: Vec<_> = (1..=HOSTS.into()).filter(|_| world.choose(2) == 0).collect();
    (100..).take((known.len() + world.choose(2) as usize).max(1)).chain(known).collect()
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

/// Waits until every slot keeps the same lease for two terms, and then checks that the registers
/// are linearizable. Panics after 200 s.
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
        let ledger = cluster(&world).await;
        world.swarm(secs(40));
        world.run_for(secs(40)).await;
        heal(&world).await;
        settles(&world, &ledger).await;
    });
}

#[test]
#[ignore = "slow"]
fn no_slot_is_held_twice_under_chaos() {
    async fn compete(node: Node, ledger: Ledger) -> chaos::Failure {
        let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
        let slots = leases.spread("slots", SLOTS)?;
        loop {
            node.spawn(ledger.clone().hold(slots.next().await.expect("the node runs")));
        }
    }
    check_cases(seeds!(quick: 3, whole: 30), &chaos::times(), |world, time| async move {
        let ledger = Ledger::default();
        let own = ledger.clone();
        chaos::run(&world, HOSTS, time, move |node| compete(node, own.clone())).await;
        settles(&world, &ledger).await;
    });
}

#[test]
#[ignore = "slow"]
fn no_slot_is_held_twice_or_stays_vacant_while_one_node_has_wrong_voters() {
    check(seeds!(quick: 1, whole: 6), |world| async move {
        let (ledger, wrong) = (cluster(&world).await, world.choose(HOSTS));
        ledger.book().wrong_voters.insert(u64::from(wrong) + 1, voters_with_strangers(&world));
        world.restart(wrong).await;
        world.swarm(secs(30));
        world.run_for(secs(30)).await;
        heal(&world).await;
        settles(&world, &ledger).await;
    });
}

/// A voter forgets its grants in a restart, so voters restart while holders are cut off or paused.
#[test]
#[ignore = "slow"]
fn no_slot_is_held_twice_while_voters_restart_and_keys_change() {
    check(seeds!(quick: 1, whole: 16), |world| async move {
        let ledger = cluster(&world).await;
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

/// Voter lists that differ by one voter are safe under any partition, even if nodes switch back and
/// forth between the lists.
#[test]
#[ignore = "slow"]
fn no_slot_is_held_twice_while_clocks_are_skewed_and_a_voter_is_added() {
    check(seeds!(quick: 1, whole: 2), |world| async move {
        let ledger = cluster(&world).await;
        ledger.book().has_more_voters = true;
        world.swarm(secs(30));
        for _ in 0..6 {
            let drift = [-95_000, 95_000][world.choose(2) as usize];
            let (fault, node) = (world.now_goes_wrong().lasting(secs(5)), world.choose(HOSTS));
            fault.clock(node, step(Duration::ZERO).drift_ppm(drift));
            ledger.book().voters = (1..=3 + u64::from(world.choose(2))).collect();
            // `World::restart` would wait for a host that the swarm has paused.
            world.now_goes_wrong().lasting(millis(10)).crash(world.choose(HOSTS));
            world.run_for(secs(5)).await;
        }
        heal(&world).await;
        settles(&world, &ledger).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_slewed_clock_and_a_suspend_give_no_second_holder() {
    let cases = [case("a slewed clock", [0], true), case("a suspend", [1], false)];
    check_cases(0..2, &cases, |world, is_slewed| async move {
        let ledger = cluster(&world).await;
        let (_, _, id) = ledger.held()[world.choose(SLOTS) as usize];
        let node = u32::try_from(id - 1).expect("a small id");
        let fault = || world.now_goes_wrong().lasting(secs(8));
        if is_slewed {
            fault().clock(node, step(Duration::ZERO).drift_ppm(-83_333));
            world.run_for(secs(1)).await;
            fault().partition([node], (0..HOSTS).filter(|other| *other != node));
            // Holders keep their ending leases for up to 7 s, so that an overlap can show.
            ledger.book().on_ending = OnEnding::Linger;
        } else {
            fault().fault(Fault::Suspend { node, wall_stops: false });
            world.run_for(secs(8)).await;
        }
        for _ in 0..600 {
            world.run_for(millis(10)).await;
            let mut slots: Vec<_> = ledger.held().into_iter().map(|(slot, ..)| slot).collect();
            slots.sort_unstable();
            assert!(slots.is_sorted_by(|a, b| a < b), "a slot is held twice: {slots:?}");
        }
        heal(&world).await;
        settles(&world, &ledger).await;
    });
}

/// If a suspend stops both the monotonic and the wall clock, the host resumes with an expired lease
/// that still appears held. Only the fencing tokens protect the register then.
#[test]
#[ignore = "slow"]
fn tokens_protect_a_register_from_suspended_hosts() {
    check(seeds!(quick: 1, whole: 4), |world| async move {
        let ledger = cluster(&world).await;
        ledger.book().clocks_stop = true;
        for _ in 0..2 {
            let (_, _, id) = ledger.held()[world.choose(4) as usize];
            let node = u32::try_from(id - 1).expect("a small id");
            let fault = Fault::Suspend { node, wall_stops: true };
            world.now_goes_wrong().lasting(secs(8)).fault(fault);
            world.run_for(secs(10 + u64::from(world.choose(4)))).await;
            heal(&world).await;
        }
        settles(&world, &ledger).await;
        assert!(ledger.book().fenced > 0, "no late access was tried");
    });
}

#[test]
#[ignore = "slow"]
fn new_keys_and_idleness_end_no_lease() {
    check(1..2, |world| async move {
        let ledger = cluster(&world).await;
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
        let ledger = cluster(&world).await;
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

/// The oracle can fail: a node that is its own only voter, and is cut off, grants every slot.
#[test]
#[ignore = "slow"]
fn the_oracle_catches_two_holders() {
    let failure = catch_unwind(|| {
        check(0..1, |world| async move {
            cluster(&world).await.book().voters = vec![5];
            world.now_goes_wrong().partition([4], 0..4);
            world.restart(4).await;
            world.run_for(secs(6)).await;
        });
    });
    let failure = failure.expect_err("the promise needs equal settings");
    let text = failure.downcast_ref::<String>().expect("a message");
    assert!(text.contains("is held twice"), "{text}");
}
