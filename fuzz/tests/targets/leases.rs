//! The machines of leases: random stories, and schedules that each aim at some of the rules.

#![allow(clippy::print_stdout, reason = "a story that fails is named")]

use std::time::Duration;

use chinwag_core::rng::Rng;
use chinwag_fuzz::leases::{self, Clock, Links, NODES, T, W, World};

const ALL: [usize; NODES] = [0, 1, 2, 3, 4];
const THREE: &[usize] = &[0, 1, 2];

/// Runs `schedule` with each of `count` seeds, or with as many as `LEASES_SEEDS` says.
fn search(count: u64, mut schedule: impl FnMut(&mut Rng)) {
    let _turn = crate::turn();
    #[expect(clippy::disallowed_methods, reason = "it only lengthens the search")]
    let count = std::env::var("LEASES_SEEDS").map_or(count, |it| it.parse().expect("a number"));
    for seed in 0..count {
        // The test harness shows this line if the seed fails.
        println!("seed {seed}");
        schedule(&mut Rng::new(seed));
    }
}

fn shuffled<const N: usize>(rng: &mut Rng, mut hosts: [usize; N]) -> [usize; N] {
    (1..N).for_each(|at| hosts.swap(at, rng.index(at + 1)));
    hosts
}

fn up_to(rng: &mut Rng, most: Duration) -> Duration {
    most * rng.below(1_000) / 1_000
}

fn good_clocks(rng: &mut Rng) -> [Clock; NODES] {
    ALL.map(|_| Clock::new(up_to(rng, W), 100, 100))
}

/// Starts a cluster, and runs it until the first of `ranking` holds the slots.
fn boot(clocks: [Clock; NODES], voters: &[usize], ranking: &[usize]) -> World {
    let mut world = World::new(clocks, voters);
    world.ranking = ranking.to_vec();
    world.run_for(2 * T, Links::ALL);
    assert_eq!(world.holder(), Some(ranking[0]));
    world
}

#[test]
#[ignore = "slow"]
fn no_slot_is_held_twice_and_tokens_rise() {
    let mut stories = [0; 4];
    search(150, |rng| {
        let story: Vec<u8> = (0..200).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        let it = leases::run(&story);
        let reached = [it.won, it.inherited, it.lapsed, it.superseded];
        stories.iter_mut().zip(reached).for_each(|(sum, count)| *sum += u64::from(count > 0));
    });
    assert!(stories.iter().all(|&count| count > 30), "{stories:?}");
}

#[test]
#[ignore = "slow"]
fn an_outage_of_all_nodes_loses_no_state() {
    search(40, |rng| {
        let ranking = shuffled(rng, ALL);
        let mut world = boot(good_clocks(rng), THREE, &ranking);
        world.may_lose = false;
        // Restart some voters, so that the lease is older than their current runs.
        for voter in shuffled(rng, [0, 1, 2]).into_iter().filter(|voter| *voter != ranking[0]) {
            if rng.below(2) == 0 {
                world.restart(voter, THREE);
                world.run_for(T / 2 + up_to(rng, T), Links::ALL);
            }
        }
        if rng.below(2) == 0 {
            // A hand-over is under way, and the next holder does not get the voters' answers.
            world.pass(ranking[0], ranking[1]);
            world.exchange(Links::from_node(ranking[1]), Links(0));
        }
        let length = T + up_to(rng, 3 * T);
        if rng.below(3) == 0 {
            world.run_for(length, Links::ALL.pause(&shuffled(rng, [0, 1, 2])[1..]));
        } else {
            // The nodes return one after the other, within a third of a term.
            let returning = shuffled(rng, ALL);
            world.run_for(length, Links::ALL.cut(&ALL, &ALL));
            for back in 2..NODES {
                world.run_for(up_to(rng, T / 9), Links::ALL.cut(&returning[back..], &ALL));
            }
        }
        world.settle();
    });
}

/// Node 3 holds the slots, and node 4 takes them over with the votes of `a` and `b`. Then `b` may
/// restart and forget its vote, and node 3 reaches only the voters `b` and `c`.
#[test]
#[ignore = "slow"]
fn state_reaches_only_the_next_lease() {
    search(60, |rng| {
        let [a, b, c] = shuffled(rng, [0, 1, 2]);
        let mut world = boot(good_clocks(rng), THREE, &[3, 4]);
        let apart = Links::ALL.cut(&[4], &[c, 3]);
        // Node 3 does not learn that its slots were taken.
        world.ranking = vec![4];
        if rng.below(2) == 0 {
            (0..2).for_each(|_| world.pass(3, 4));
            world.run_for(W / 4 + up_to(rng, W) * rng.below(2), apart.cut(&[3], &[a, b]));
        } else {
            while world.holder() != Some(4) {
                world.run_for(W / 4, apart.cut(&[3], &ALL));
            }
            (0..2).for_each(|_| world.pass(3, 3));
        }
        let links = Links::ALL.pause(&[4]).cut(&[3], &[a]);
        if rng.below(3) > 0 {
            world.restart(b, THREE);
        }
        world.ranking.clear();
        for _ in 0..24 {
            world.run_for(W, links);
            (0..2).for_each(|choice| world.repeat_offer(3, choice));
        }
        world.settle();
    });
}

/// The holder's clocks are 10 % slow, and all others 10 % fast.
#[test]
#[ignore = "slow"]
fn wrong_clocks_and_a_suspend_give_no_second_holder() {
    search(60, |rng| {
        let slow = Clock::new(Duration::ZERO, 90, 90);
        let clocks = ALL.map(|host| if host == 3 { slow } else { Clock::new(W, 110, 100) });
        let mut world = boot(clocks, THREE, &[3, 4]);
        let [a, b, c] = shuffled(rng, [0, 1, 2]);
        world.ignores_endings = true;
        world.run_for(up_to(rng, W), Links::ALL);
        match rng.below(4) {
            0 => world.suspend(3, T + up_to(rng, T)),
            1 => {
                // Only `a` and `b` renew, and `b` forgets its last grant.
                world.run_for(2 * T + up_to(rng, W), Links::ALL.cut(&[3], &[c]).cut(&[4], &[a]));
                world.restart(b, THREE);
            }
            2 => {
                // The holder pauses between its last renewals and their answers.
                world.wait(W * 10 / 9 + W / 100);
                world.exchange(Links::from_node(3), Links(0));
                world.run_for(T / 2 + up_to(rng, T / 2), Links::ALL.pause(&[3]));
                world.exchange(Links::between(&[3], &[3]), Links::ALL);
            }
            _ => {}
        }
        world.run_for(2 * T, Links::ALL.cut(&[3], &ALL));
        world.settle();
    });
}

/// Some nodes restart with a new list of voters while the network works. Then a partition separates
/// them from the rest. The highest-ranked node of each side usually restarts too, and then knows
/// only what the voters on its side report.
#[test]
#[ignore = "slow"]
fn a_partition_during_a_change_of_the_voters_gives_no_second_holder() {
    search(60, |rng| {
        let changes: [[&[usize]; 2]; 4] =
            [[THREE, &[1, 2, 3]], [THREE, &[1, 2, 3]], [THREE, &ALL], [&ALL, THREE]];
        let ([old, new], ranking) = (changes[rng.index(4)], shuffled(rng, ALL));
        let mut world = boot(good_clocks(rng), old, &ranking);
        let mut order = shuffled(rng, ALL).to_vec();
        order.truncate(1 + rng.index(NODES));
        if rng.below(2) == 0 {
            order = shuffled(rng, [2, 3, 4]).to_vec();
        }
        for host in &order {
            world.restart(*host, new);
            world.run_for(T / 4 + up_to(rng, T / 2), Links::ALL);
        }
        let rest: Vec<_> = ALL.into_iter().filter(|host| !order.contains(host)).collect();
        world.ignores_endings = rng.below(2) == 0;
        for (side, voters) in [(&order, new), (&rest, old)] {
            if let Some(best) = ranking.iter().find(|it| side.contains(it) && rng.below(3) > 0) {
                world.restart(*best, voters);
            }
        }
        world.run_for(3 * T, Links::ALL.cut(&order, &rest));
        world.settle();
    });
}
