//! How a guest chooses its source, and when it moves on (`docs/protocol.md` §5.15.6, §5.15.7).

use chinwag::error::ConnectError;
use chinwag::monitoring::Health;
use chinwag::{Config, Guest, Node, Timestamp};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::keys::secret;
use chinwag_tests::life::desk::PeerClient;
use futures_util::future::join;

use super::cluster::bare;

async fn guest(world: &World, host: u32, seeds: Vec<String>) -> Guest {
    let builder = Guest::builder(seeds).cluster(Config::lan().cluster).secret(secret(0));
    builder.connect_on(world.runtime(host)).await.expect("it connects")
}

#[test]
#[ignore = "slow"]
fn a_guest_leaves_a_source_that_is_cut_off() {
    check(0..2, |world| async move {
        world.spare_hosts(1);
        let nodes = bare(&world, 5).await;
        let guest = guest(&world, 5, vec![nodes[0].advertised_addr().to_string()]).await;
        world.now_goes_wrong().partition([0], [1, 2, 3, 4]);
        world.run_for(secs(25)).await;
        assert_eq!(nodes[0].health(), Health::CutOff);
        let ids = Vec::from_iter(guest.members().members().iter().map(|member| member.id.get()));
        assert_eq!(ids, [2, 3, 4, 5]);
        PeerClient(guest.balanced()).ping().await.expect("a healthy member answers");
    });
}

#[test]
fn a_guest_leaves_a_source_that_is_joining() {
    check(0..4, |world| async move {
        let nodes = bare(&world, 3).await;
        let lost = outsider(&world, &nodes[0], Some("nowhere:1")).await;
        let seeds = [&lost, &nodes[1]].map(|node| node.advertised_addr().to_string());
        let guest = guest(&world, 0, seeds.to_vec()).await;
        guest.wait_for(|view| view.live() == 3, secs(2)).await.expect("it finds the cluster");
        assert_eq!(lost.health(), Health::Joining);
    });
}

/// The first seed either cannot reach its own seed, or has none and believes that it is alone.
#[test]
fn a_guest_prefers_a_seed_that_has_joined() {
    for own_seed in [Some("nowhere:1"), None] {
        check(0..8, move |world| async move {
            let nodes = bare(&world, 3).await;
            let lost = outsider(&world, &nodes[0], own_seed).await;
            let seeds = nodes.iter().chain([&lost]).map(|node| node.advertised_addr().to_string());
            let guest = guest(&world, 0, seeds.collect()).await;
            assert_eq!((guest.members().live(), guest.members().gone().len()), (3, 0));
            PeerClient(guest.balanced()).ping().await.expect("its first call works");
        });
    }
}

#[test]
fn a_guest_takes_a_seed_that_is_joining_until_another_one_answers() {
    check(0..4, |world| async move {
        world.spare_hosts(1);
        let nodes = bare(&world, 3).await;
        let lost = outsider(&world, &nodes[0], Some("nowhere:1")).await;
        world.now_goes_wrong().lasting(secs(10)).partition([3], [1]);
        world.run_for(secs(1)).await;
        let seeds = [&lost, &nodes[1]].map(|node| node.advertised_addr().to_string());
        let guest = guest(&world, 3, seeds.to_vec()).await;
        assert!(guest.members().get(lost.id()).is_some());
        guest.wait_for(|view| view.live() == 3, secs(30)).await.expect("it finds the cluster");
    });
}

#[test]
#[ignore = "slow"]
fn silent_seeds_do_not_prolong_the_search_for_one_that_has_joined() {
    check(0..4, |world| async move {
        let nodes = bare(&world, 3).await;
        let lost = outsider(&world, &nodes[0], Some("nowhere:1")).await;
        world.now_goes_wrong().partition([0], [1]);
        let silent = (9_000..9_020).map(|port| format!("{}:{port}", nodes[1].local_addr().ip()));
        let seeds = silent.chain([lost.advertised_addr().to_string()]).collect();
        let first_answer = async {
            while lost.stats().connections == 0 {
                world.run_for(millis(100)).await;
            }
            world.now()
        };
        let (_guest, answered_at) = join(guest(&world, 0, seeds), first_answer).await;
        assert!(world.now() - answered_at < secs(3), "{:?}", world.now() - answered_at);
    });
}

#[test]
fn two_silent_seeds_delay_a_guest_by_about_a_second() {
    check(0..8, |world| async move {
        let nodes = bare(&world, 3).await;
        world.now_goes_wrong().partition([0], [1, 2]);
        world.run_for(millis(1)).await;
        let began = world.now();
        let seeds = nodes.iter().map(|node| node.advertised_addr().to_string());
        guest(&world, 0, seeds.collect()).await;
        let took = world.now() - began;
        assert!(took < millis(1_200), "the guest connected after {took:?}");
    });
}

/// A refusal arrives while the dial of a silent seed is still waiting.
#[test]
fn each_seed_fails_with_its_own_reason() {
    check(0..8, |world| async move {
        let nodes = bare(&world, 3).await;
        world.now_goes_wrong().partition([0], [1]);
        world.run_for(millis(1)).await;
        let silent = nodes[1].advertised_addr().to_string();
        let closed = format!("{}:9000", nodes[2].local_addr().ip());
        let builder = Guest::builder([&silent, &closed, "nowhere:1"]);
        let Err(ConnectError::Unreachable(tried)) = builder.connect_on(world.runtime(0)).await
        else {
            panic!("no seed can be reached");
        };
        assert_eq!(tried.len(), 3, "{tried:?}");
        for (seed, why) in &tried {
            assert_eq!(why.contains("refused"), *seed == closed, "{tried:?}");
        }
    });
}

/// Starts a node on host 0, beside `first`, that the cluster does not know.
async fn outsider(world: &World, first: &Node, seed: Option<&str>) -> Node {
    let listen = (first.local_addr().ip(), 8_000).into();
    let builder = Node::builder(9, listen).cluster(Config::lan().cluster).secret(secret(0));
    builder.seeds(seed).start_on(world.runtime(0)).await.expect("it starts")
}

#[test]
fn the_coarse_clock_of_a_guest_keeps_time() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 1).await;
        let guest = guest(&world, 0, vec![nodes[0].advertised_addr().to_string()]).await;

        // A message from a member would advance the clock too.
        nodes[0].shutdown().await;
        world.run_for(secs(60)).await;
        assert!(guest.clock().now_coarse() >= Timestamp::at(guest.now().wall));
    });
}
