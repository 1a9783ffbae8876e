//! Nodes find each other despite wrong DNS answers (`docs/protocol.md` §4.8), and clocks that are
//! behind (§4.9).

use std::net::SocketAddr;
use std::time::Duration;

use chinwag::Node;
use chinwag_sim::fault::{Answers, Fault};
use chinwag_sim::{World, check, secs, step_back};

const NODES: u32 = 6;

/// Two look-up intervals of a node of a small cluster, with their jitter.
const TWO_INTERVALS: Duration = Duration::from_millis(2 * 15_000 * 5 / 4);

/// All nodes restart at once, and `answers` is what their resolvers say for a minute.
async fn restart_with(world: &World, answers: Answers) {
    world.cluster(NODES as usize, |_| Ok::<(), String>(())).await;
    for node in 0..NODES {
        world.at(secs(1)).lasting(secs(60)).fault(Fault::Names { node, answers });
        world.at(secs(2)).lasting(secs(1)).crash(node);
    }
    world.run_for(secs(60)).await;
}

fn live(world: &World, node: u32) -> usize {
    world.node(node).expect("it runs").members().live()
}

/// Names that give each half of the nodes its own half of the seeds make two clusters. Once the
/// names are right, they become one within two look-up intervals, although each node has long been
/// joined and has all the seeds it knew of in its view.
#[test]
#[ignore = "slow"]
fn islands_that_names_have_made_become_one_cluster() {
    check(0..8, |world: World| async move {
        restart_with(&world, Answers::Partial).await;
        for node in 0..NODES {
            assert_eq!(live(&world, node), 3, "two islands");
        }
        world.calm().converges_within(TWO_INTERVALS).await;
    });
}

/// Look-ups that hang are repeated, so the nodes find each other once the resolver answers.
#[test]
#[ignore = "slow"]
fn names_that_were_never_answered_are_asked_again() {
    check(0..8, |world: World| async move {
        restart_with(&world, Answers::Never).await;
        for node in 0..NODES {
            let node = world.node(node).expect("it runs");
            assert_eq!(node.members().live(), 1, "nobody knows an address");
            assert!(node.stats().lookups_failed > 0);
        }
        world.calm().converges_within(TWO_INTERVALS).await;
    });
}

/// §4.9.5: a node restarts on the same port with its clock an hour behind. It learns the members at
/// once, although they may still have connections to its previous run.
#[test]
#[ignore = "slow"]
fn a_node_whose_clock_is_behind_knows_the_others_at_once() {
    check(0..20, |world: World| async move {
        world.cluster(5, |_| Ok::<(), String>(())).await;
        world.run_for(secs(5)).await;
        world.now_goes_wrong().clock(4, step_back(secs(3_600)));
        world.now_goes_wrong().lasting(secs(1)).crash(4);
        world.run_for(secs(2)).await;
        assert_eq!(live(&world, 4), 5);
    });
}

#[test]
fn a_node_on_all_interfaces_advertises_the_address_of_its_simulated_host() {
    check(0..2, |world| async move {
        let hosts = world.cluster(2, |_| Ok::<(), String>(())).await;
        let addrs = [0, 1].map(|at| SocketAddr::new(hosts[at].advertised_addr().ip(), 9_000));
        let mut nodes = Vec::new();
        for host in 0..2 {
            let builder = Node::builder(u64::from(host) + 1, ([0, 0, 0, 0], 9_000).into());
            let builder = builder.cluster("beside").seeds((host > 0).then(|| addrs[0].to_string()));
            nodes.push(builder.start_on(world.runtime(host)).await.expect("it finds an address"));
        }
        assert_eq!([0, 1].map(|at| nodes[at].advertised_addr()), addrs);
        nodes[0].wait_for(|view| view.live() == 2, secs(10)).await.expect("they meet");
    });
}
