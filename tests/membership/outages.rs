//! Several whole nodes die at once, or only seem to (`docs/protocol.md` §4.15.10, §4.18.5).

use std::net::SocketAddr;
use std::time::Duration;

use chinwag::monitoring::Health;
use chinwag::{Event, Member, Node, Watch};
use chinwag_sim::check::{World, millis, secs};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_tests::cases::{Case, case, check_cases, combine, in_turn};
use chinwag_tests::keys::secret;
use chinwag_tests::programs::programs;
use chinwag_tests::seeds;

/// Starts `count` nodes in one data centre. Waits until their observers have connected.
async fn cluster(world: &World, count: u32, is_encrypted: bool) -> Vec<Node> {
    let configure = move |builder: chinwag::Builder<_>, _| {
        let builder = builder.data_center("eu");
        if is_encrypted { builder.secret(secret(1)) } else { builder }
    };
    let boot = |_: &Node| Ok::<_, std::fmt::Error>(());
    let nodes = world.cluster_with(count as usize, chinwag::Config::lan(), configure, boot).await;
    world.run_for(secs(3) + millis(world.choose(10_000).into())).await;
    nodes
}

/// Returns the cases of whether a cluster is encrypted.
fn encryptions() -> [Case<bool>; 2] {
    [case("plain", [0], false), case("encrypted", [1], true)]
}

fn sizes() -> Vec<Case<u32>> {
    in_turn("nodes", 3..=7)
}

#[derive(Clone, Copy)]
struct Setup {
    count: u32,
    is_encrypted: bool,
}

fn setups() -> Vec<Case<Setup>> {
    combine(&sizes(), &encryptions(), |count, is_encrypted| Setup { count, is_encrypted })
}

/// Draws `lost` of `count` hosts. Returns the survivors, and those hosts.
fn draw(world: &World, lost: u32, count: u32) -> (Vec<u32>, Vec<u32>) {
    let mut hosts = Vec::from_iter(0..count);
    let take = |taken| hosts.swap_remove(world.choose(count - taken) as usize);
    let lost = (0..lost).map(take).collect();
    (hosts, lost)
}

fn assert_see_only_each_other(nodes: &[Node], hosts: &[u32]) {
    for &host in hosts {
        let view = nodes[host as usize].members();
        assert_eq!(view.members().len() + 1, hosts.len(), "host {host} of {hosts:?}: {view:?}");
    }
}

/// Returns the hosts that `watch` has seen die since the last call.
fn deaths(watch: &mut Watch) -> Vec<u64> {
    let events = std::iter::from_fn(|| watch.try_next());
    let host_of = |event| match event {
        Event::Died(member) => Some(member.id.get() - 1),
        _ => None,
    };
    events.filter_map(host_of).collect()
}

/// The outages that are tested: the number of nodes that die, and of all nodes.
const OUTAGES: [(u32, u32); 5] = [(2, 3), (2, 5), (3, 5), (4, 5), (6, 7)];

#[test]
#[ignore = "slow"]
fn nodes_that_are_killed_together_are_known_within_two_seconds() {
    for (lost, count) in OUTAGES {
        let seeds = seeds!(quick: 2, whole: 10);
        check_cases(seeds, &encryptions(), move |world, is_encrypted| async move {
            let nodes = cluster(&world, count, is_encrypted).await;
            let (survivors, lost) = draw(&world, lost, count);
            lost.iter().for_each(|&host| world.now_goes_wrong().kill(host));
            world.run_for(secs(2)).await;
            assert_see_only_each_other(&nodes, &survivors);
            world.run_for(secs(20)).await;
            assert_eq!(nodes[survivors[0] as usize].health(), Health::Ready);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_kill_just_before_a_stall_of_the_survivors_is_known_two_seconds_after_it() {
    for stall in [millis(600), secs(2), secs(5)] {
        for (lost, count) in [(1, 2), (1, 3), (1, 5), (1, 7), (2, 5)] {
            let seeds = seeds!(quick: 2, whole: 6);
            check_cases(seeds, &encryptions(), move |world, is_encrypted| async move {
                let nodes = cluster(&world, count, is_encrypted).await;
                let (survivors, lost) = draw(&world, lost, count);
                lost.iter().for_each(|&host| world.now_goes_wrong().kill(host));
                world.run_for(millis([0, 1, 2, 10, 27][world.choose(5) as usize])).await;
                for &host in &survivors {
                    world.now_goes_wrong().lasting(stall).pause(host);
                }
                world.run_for(stall + secs(2)).await;
                assert_see_only_each_other(&nodes, &survivors);
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn hosts_that_vanish_are_known_within_eleven_seconds_or_fifteen_after_the_last() {
    for (lost, count) in OUTAGES {
        let seeds = seeds!(quick: 2, whole: 10);
        check_cases(seeds, &encryptions(), move |world, is_encrypted| async move {
            let nodes = cluster(&world, count, is_encrypted).await;
            let (survivors, lost) = draw(&world, lost, count);
            let gap = millis((world.choose(2) * world.choose(1_000)).into());
            for host in lost {
                world.run_for(gap).await;
                world.now_goes_wrong().power_off(host);
            }
            world.run_for(secs(if gap.is_zero() { 11 } else { 15 })).await;
            assert_see_only_each_other(&nodes, &survivors);
            let is_cut_off = nodes[survivors[0] as usize].health() == Health::CutOff;
            assert_eq!(is_cut_off, survivors.len() == 1);
        });
    }
}

/// Puts host 0 of `count` behind a firewall that resets every connection and drops every datagram.
fn reject_everything(world: &World, count: u32, time: Duration) {
    let quality =
        Quality { reset: 1_000_000, opens_refused: true, no_datagrams: true, ..Quality::default() };
    let others = Vec::from_iter(1..count);
    for (from, to) in [(vec![0], others.clone()), (others, vec![0])] {
        world.now_goes_wrong().lasting(time).fault(Fault::Link { from, to, quality });
    }
}

#[test]
#[ignore = "slow"]
fn behind_a_firewall_that_resets_everything_nobody_dies_within_the_forgiven_pause() {
    check_cases(seeds!(quick: 4, whole: 30), &setups(), |world, setup| async move {
        let Setup { count, is_encrypted } = setup;
        let nodes = cluster(&world, count, is_encrypted).await;
        let mut watches: Vec<Watch> = nodes.iter().map(Node::watch).collect();
        let time = millis(world.choose(16_000).into());
        reject_everything(&world, count, time);
        world.run_for(secs(8)).await;
        assert!(deaths(&mut watches[0]).is_empty(), "behind the firewall for {time:?}");
        world.run_for(time.saturating_sub(secs(8))).await;
        world.calm().converges_within(secs(15)).await;
        world.run_for(secs(15)).await;
        for watch in &mut watches[1..] {
            assert!(deaths(watch).iter().all(|&host| host == 0));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_stall_of_the_whole_network_empties_every_view_unless_it_is_short() {
    check_cases(seeds!(quick: 2, whole: 10), &setups(), |world, setup| async move {
        let Setup { count, is_encrypted } = setup;
        let nodes = cluster(&world, count, is_encrypted).await;
        let mut watches: Vec<Watch> = nodes.iter().map(Node::watch).collect();
        for (time, died) in [(millis(7_500), 0), (secs(12), count as usize - 1)] {
            for host in 1..count {
                world.now_goes_wrong().lasting(time).partition([host], 0..host);
            }
            world.run_for(time).await;
            world.calm().converges_within(secs(15)).await;
            world.run_for(secs(60)).await;
            for watch in &mut watches {
                assert_eq!(deaths(watch).len(), died, "after a stall of {time:?}");
            }
        }
    });
}

/// Returns whether each of `nodes` lists exactly the others, at their present addresses.
fn list_each_other(nodes: &[Node]) -> bool {
    let is_running = |member: &Member| nodes.iter().any(|it| it.advertised_addr() == member.addr);
    let mut views = nodes.iter().map(Node::members);
    views.all(|view| view.live() == nodes.len() && view.members().iter().all(is_running))
}

/// Host `count + n` is the spare host for the node of host `n`.
#[test]
#[ignore = "slow"]
fn replacements_at_new_addresses_are_in_every_view_within_twelve_seconds() {
    check_cases(seeds!(quick: 5, whole: 100), &sizes(), |world, count| async move {
        world.spare_hosts(count as usize);
        world.regions(&[("eu", &Vec::from_iter(0..2 * count))], &[]);
        world.name("seeds", 0..count);
        let hosts = world.clone();
        let start = move |host: u32| {
            let id = u64::from(host % count + 1);
            let builder = Node::builder(id, SocketAddr::from(([0, 0, 0, 0], 7000)));
            builder.cluster("shop").seeds(["seeds:7000"]).start_on(hosts.runtime(host))
        };
        let processes = programs(&world, count as usize, start).await;
        let age = world.choose(2) * 40_000 + world.choose(5_000);
        world.run_for(secs(1) + millis(age.into())).await;

        let (survivors, lost) = draw(&world, 1 + world.choose(count - 1), count);
        for &host in &lost {
            match world.choose(4) {
                0 => world.now_goes_wrong().kill(host),
                _ => world.now_goes_wrong().power_off(host),
            }
        }
        let deadline = world.now() + secs(12);
        let spares = lost.iter().map(|host| count + host);
        let running = Vec::from_iter(survivors.iter().copied().chain(spares.clone()));
        match world.choose(3) {
            0 => world.name("seeds", survivors),
            1 => world.name("seeds", running.clone()),
            _ => world.name("seeds", 0..2 * count),
        };
        let gap_max = 1 + world.choose(2) * 1_000;
        for spare in spares {
            world.run_for(millis(world.choose(gap_max).into())).await;
            processes.start(spare).await;
        }
        world.run_for(deadline - world.now()).await;
        let nodes = Vec::from_iter(running.iter().map(|&host| processes.get(host).expect("runs")));
        assert!(list_each_other(&nodes), "after losing {lost:?} of {count}");
    });
}
