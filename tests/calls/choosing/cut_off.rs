//! `select` with a quorum level that picks nobody: when the node is a quorum, and when it fails.

use std::net::SocketAddr;

use chinwag::Consistency::{self, EachQuorum, LocalQuorum, Quorum};
use chinwag::Event;
use chinwag::monitoring::Health;
use chinwag::select::{Picks, SelectError, Spread};

use super::*;

const QUORUMS: [Consistency; 3] = [Quorum, LocalQuorum, EachQuorum];

const NO_CONTACT: &str = "no member answers";
const NO_MEMBER: &str = "has no live member";

#[track_caller]
fn assert_fails(selected: Result<Picks, SelectError>, why: &str) {
    let error = selected.expect_err(why).to_string();
    assert!(error.contains(why), "{error}");
}

#[track_caller]
fn assert_no_quorum(node: &Node) {
    for level in QUORUMS {
        assert_fails(node.select(level), NO_CONTACT);
        assert_fails(node.select_by(&Spread, level), NO_CONTACT);
        assert_fails(node.group(|_| true).select(level), NO_CONTACT);

        let topology = node.group(|_| true).topology();
        assert!(node.select_on(&topology, level).expect("it does not judge").is_empty());
    }
    assert!(node.select(Consistency::None).expect("it needs nobody").is_empty());

    // A node that has joined once knows who else there is.
    match node.health() {
        Health::Joining => assert_fails(node.select(Consistency::All), NO_CONTACT),
        _ => assert!(node.select(Consistency::All).expect("it is no quorum level").is_empty()),
    }
}

#[track_caller]
fn assert_own_quorum(node: &Node) {
    for level in QUORUMS {
        assert!(node.select(level).expect("it is alone").is_empty());
        assert!(node.group(|_| true).select(level).expect("it is alone").is_empty());
    }
}

#[test]
fn a_node_is_no_quorum_from_the_silence_of_its_last_member_until_one_answers() {
    for count in [2, 3] {
        check(0..2, move |world| async move {
            let nodes = bare(&world, count as usize).await;
            let node = &nodes[0];
            world.now_goes_wrong().lasting(secs(30)).partition([0], 1..count);

            // Between two nodes, the view is empty before the node knows that it is cut off.
            node.wait_for(|view| view.live() == 1, secs(25)).await.expect("the others die");
            assert_no_quorum(node);

            world.run_for(secs(5)).await;
            assert_eq!(node.health(), Health::CutOff);
            assert_no_quorum(node);

            let rejoined = node.wait_for(|view| view.live() == count as usize, secs(90));
            rejoined.await.expect("it rejoins");
            assert_eq!(node.select(Quorum).expect("a majority").len(), 1);
        });
    }
}

#[test]
fn the_survivor_of_a_leave_is_a_quorum() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        leave_and_shut_down(&nodes[1]).await;
        for wait in [secs(1), secs(20)] {
            world.run_for(wait).await;
            assert_own_quorum(&nodes[0]);
        }
    });
}

#[test]
fn the_survivor_of_a_death_that_a_refusal_proves_is_a_quorum() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 2).await;
        world.now_goes_wrong().kill(1);
        nodes[0].wait_for(|view| view.live() == 1, secs(25)).await.expect("it dies");
        assert_own_quorum(&nodes[0]);

        world.run_for(secs(20)).await;
        assert_own_quorum(&nodes[0]);
    });
}

#[test]
fn the_survivor_of_a_power_cut_is_a_quorum_once_it_has_evicted_the_other() {
    for wait in [secs(0), secs(60)] {
        check(0..2, move |world| async move {
            let nodes = bare(&world, 2).await;
            let node = &nodes[0];
            world.now_goes_wrong().power_off(1);
            node.wait_for(|view| view.live() == 1, secs(25)).await.expect("it dies");
            world.run_for(wait).await;
            assert_no_quorum(node);

            node.evict(2).expect("it is remembered");
            assert_own_quorum(node);
            world.run_for(secs(60)).await;
            assert_own_quorum(node);
            assert_eq!(node.health(), Health::Ready);
        });
    }
}

#[test]
fn a_survivor_must_evict_exactly_those_that_died_after_its_last_answer() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 5).await;
        let node = &nodes[0];
        for host in [3, 4] {
            world.now_goes_wrong().power_off(host);
        }
        world.run_for(secs(60)).await;
        for host in [1, 2] {
            world.now_goes_wrong().power_off(host);
        }
        world.run_for(secs(60)).await;

        for id in [4, 2] {
            node.evict(id).expect("it is remembered");
            assert_no_quorum(node);
        }
        node.evict(3).expect("it is remembered");
        assert_own_quorum(node);
    });
}

/// A program may have stopped its work at `CutOff`, and wait for that event.
#[test]
fn a_survivor_that_has_evicted_the_other_reports_reconnected_when_it_restarts() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let mut watch = nodes[0].watch();
        world.now_goes_wrong().lasting(secs(40)).power_off(1);
        world.run_for(secs(30)).await;
        nodes[0].evict(2).expect("it is remembered");
        world.run_for(secs(60)).await;

        let events = std::iter::from_fn(|| watch.try_next());
        let contact = events.filter(|event| matches!(event, Event::CutOff | Event::Reconnected));
        assert_eq!(Vec::from_iter(contact), [Event::CutOff, Event::Reconnected]);
    });
}

#[test]
fn a_first_node_is_a_quorum_unless_it_waits_for_another_seed() {
    check(0..1, |world| async move {
        let ip = bare(&world, 1).await[0].local_addr().ip();
        let start = async |port: u16, seed_ports: &[u16]| {
            let seeds = seed_ports.iter().map(|port| SocketAddr::new(ip, *port));
            let builder = Node::builder(u64::from(port), (ip, port).into()).cluster("other");
            builder.seed_addrs(seeds).start_on(world.runtime(0)).await.expect("it starts")
        };

        assert_own_quorum(&start(9_001, &[]).await);
        assert_own_quorum(&start(9_002, &[9_002]).await);
        assert_no_quorum(&start(9_003, &[9_003, 9_004]).await);
    });
}

#[test]
fn a_site_of_one_node_is_its_own_quorum_until_it_is_cut_off() {
    check(0..1, |world| async move {
        let place =
            |builder: Builder<OnRuntime>, host| builder.data_center(["eu", "us"][host as usize]);
        let nodes = cluster_of(&world, 2, Config::lan(), place).await.0;
        assert!(nodes[0].select(LocalQuorum).expect("it is in contact").is_empty());

        world.now_goes_wrong().partition([0], [1]);
        world.run_for(secs(20)).await;
        assert_fails(nodes[0].select(LocalQuorum), NO_CONTACT);
    });
}

#[test]
fn a_caller_that_does_not_count_finds_no_quorum_without_members() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let own = nodes[0].id();
        for level in QUORUMS {
            assert_fails(nodes[0].group(|_| false).select(level), NO_MEMBER);

            let only_itself = nodes[0].group(move |member| member.id == own);
            assert!(only_itself.select(level).expect("it is the group").is_empty());
        }

        // The members are in a data centre, and the guest is in none.
        let builder = Guest::builder([nodes[0].advertised_addr().to_string()]);
        let builder = builder.cluster(Config::lan().cluster);
        let guest = builder.connect_on(world.runtime(1)).await.expect("it connects");
        assert_fails(guest.select(LocalQuorum), NO_MEMBER);
        assert_eq!(guest.select(Quorum).expect("a majority").len(), 2);
    });
}
