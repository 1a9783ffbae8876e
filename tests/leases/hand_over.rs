//! The counters of `docs/sharding.md` lose nothing while nodes join and leave.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::{Code, Node};
use chinwag_leases::Slots;
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_tests::seeds;
use futures_util::future::join_all;

use super::counters::{add, start};

const KEYS: usize = 60;

/// Adds to all counters, and checks every sum.
struct Caller {
    world: World,
    slots: Handles<Slots>,
    rounds: u64,
}

impl Caller {
    async fn new(world: &World, count: usize) -> Self {
        let (_, slots) = world.cluster_of(count, |node| async move { start(&node).await }).await;
        let mut caller = Self { world: world.clone(), slots, rounds: 0 };
        caller.round(0).await;
        caller
    }

    async fn sums(&self, host: u32) -> Vec<u64> {
        let slots = &self.slots.get(host).expect("it runs");
        let call =
            |key: usize| async move { add(slots, &key.to_string()).await.expect("answered") };
        join_all((0..KEYS).map(call)).await
    }

    async fn round(&mut self, host: u32) {
        self.rounds += 1;
        assert_eq!(self.sums(host).await, [self.rounds; KEYS]);
    }

    /// Calls from `host` for `time`, often at first.
    async fn run(&mut self, host: u32, time: Duration) {
        let (until, mut pause) = (self.world.now() + time, millis(1));
        while self.world.now() < until {
            self.round(host).await;
            self.world.run_for(pause).await;
            pause = (pause * 3).min(millis(700));
        }
    }

    /// Asserts that exactly these hosts hold slots.
    fn assert_holders(&self, hosts: &[u32]) {
        let held = |host| {
            let node = self.world.node(host)?;
            node.stats().extension("chinwag_leases_held").filter(|count| *count > 0)
        };
        let held: BTreeMap<_, _> = (0..8).filter_map(|host| Some((host, held(host)?))).collect();
        assert_eq!((held.keys().copied().collect(), held.values().sum()), (hosts.to_vec(), 64));
    }
}

#[test]
fn the_guide_shows_the_tested_code() {
    let (_, code) = include_str!("counters.rs").split_once("\n\n").expect("it has a heading");
    let guide = include_str!("../../docs/sharding.md").replace('\r', "");
    assert!(guide.contains(&code.replace("pub(crate) ", "")));
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_at_a_join_or_a_leave() {
    check(seeds!(quick: 1, whole: 4), |world| async move {
        world.spare_hosts(1);
        let mut caller = Caller::new(&world, 3).await;
        world.start(3).await;
        caller.run(0, secs(3)).await;
        caller.assert_holders(&[0, 1, 2, 3]);
        for host in [1, 3] {
            world.now_goes_wrong().leave(host);
            caller.run(0, secs(2)).await;
        }
        caller.assert_holders(&[0, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_while_several_nodes_join_and_leave_at_once() {
    check(seeds!(quick: 1, whole: 8), |world| async move {
        world.spare_hosts(3);
        let mut caller = Caller::new(&world, 5).await;
        world.now_goes_wrong().delay(millis(world.choose(20).into()), millis(5));
        let soon = || world.at(world.now() + millis(world.choose(300).into()));
        for host in [2, 3, 4] {
            soon().leave(host);
        }
        for host in [5, 6, 7] {
            world.start(host).await;
            caller.run(0, millis(world.choose(100).into())).await;
        }
        soon().leave(5);
        caller.run(1, secs(6)).await;
        caller.assert_holders(&[0, 1, 6, 7]);
    });
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_in_a_rolling_restart_of_the_voters() {
    check(seeds!(quick: 1, whole: 6), |world| async move {
        let mut caller = Caller::new(&world, 3).await;
        for host in 0..3 {
            world.now_goes_wrong().leave(host);
            while world.node(host).is_some() {
                caller.run((host + 1) % 3, millis(100)).await;
            }
            world.start(host).await;
            // Some runs go on before the new voter grants anything.
            caller.run((host + 1) % 3, millis((1_200 + world.choose(4_000)).into())).await;
        }
        caller.run(0, secs(7)).await;
        caller.assert_holders(&[0, 1, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn a_slot_returns_with_its_state_if_the_next_owner_reaches_no_majority() {
    check(seeds!(quick: 1, whole: 3), |world| async move {
        world.spare_hosts(1);
        let mut caller = Caller::new(&world, 3).await;
        world.now_goes_wrong().partition([3], [1, 2]);
        world.start(3).await;
        world.run_for(secs(5)).await;
        world.calm().lasts(secs(5)).await;
        caller.round(0).await;
        caller.assert_holders(&[0, 1, 2, 3]);
    });
}

#[test]
#[ignore = "slow"]
fn a_member_that_reaches_no_majority_gives_its_slots_away_with_their_state() {
    check(seeds!(quick: 1, whole: 6), |world| async move {
        let mut caller = Caller::new(&world, 5).await;
        world.run_for(millis(world.choose(500).into())).await;
        let (host, voters, others) = match world.seed() % 3 {
            0 => (4, vec![0, 1], [0, 1, 2, 3]),
            1 => (4, vec![0, 1, 2], [0, 1, 2, 3]),
            _ => (0, vec![1, 2], [1, 2, 3, 4]),
        };
        world.now_goes_wrong().partition([host], voters);
        world.run_for(secs(6)).await;
        caller.assert_holders(&others);
        caller.round(3).await;
        world.calm().lasts(secs(12)).await;
        caller.assert_holders(&[0, 1, 2, 3, 4]);
        caller.round(3).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_call_waits_out_a_killed_holder_and_fails_without_a_majority() {
    check(0..1, |world| async move {
        let caller = Caller::new(&world, 3).await;
        let slots = caller.slots.get(0).expect("it runs");
        let survives = |key: usize| slots.holder(slots.slot_of(key.to_string())) != Some(3.into());
        let expected: Vec<_> = (0..KEYS).map(|key| 1 + u64::from(survives(key))).collect();
        world.now_goes_wrong().kill(2);
        world.run_for(millis(10)).await;
        assert_eq!(caller.sums(0).await, expected);

        world.now_goes_wrong().kill(1);
        world.run_for(secs(4)).await;
        let status = add(&slots, "key").await.expect_err("no majority runs");
        assert_eq!((status.code, status.may_have_run()), (Code::Unavailable, false));
        assert!(status.message.contains("a majority of the voters"), "{status}");
    });
}

#[tokio::test]
async fn nothing_is_lost_at_a_leave_on_tokio_and_smol() {
    let mut all: Vec<(Node, Slots)> = Vec::new();
    for id in 1..=3 {
        let seeds = all.iter().map(|(node, _)| node.local_addr().to_string());
        let listen = ([127, 0, 0, 1], 0).into();
        let node = match id {
            2 => chinwag_smol::Node::builder(id, listen).seeds(seeds).start().await.map(Node::from),
            _ => {
                chinwag_tokio::Node::builder(id, listen).seeds(seeds).start().await.map(Node::from)
            }
        };
        let node = node.expect("started");
        let slots = start(&node).await.expect("added");
        all.push((node, slots));
    }
    let round = async || {
        let slots = &all[0].1;
        join_all((0..KEYS).map(|key| async move { add(slots, &key.to_string()).await.ok() })).await
    };
    let before = round().await;
    all[2].0.leave().await.expect("it runs");
    all[2].0.shutdown().await;
    let after = round().await;
    // A host that stalls for most of a term loses leases, and says so.
    let lost = |(node, _): &(Node, _)| node.stats().extension("chinwag_leases_lost_total");
    if all.iter().all(|it| lost(it) == Some(0)) {
        assert_eq!((before, after), (vec![Some(1); KEYS], vec![Some(2); KEYS]));
    }
    assert!(all[2].1.next().await.is_none());
}
