//! Processes and hosts that take the place of others.

use std::error::Error;
use std::net::SocketAddr;

use chinwag::Node;
use chinwag_sim::{check, secs};
use chinwag_tests::cases::{case, check_cases};

use super::nothing;

#[test]
fn a_node_that_has_left_by_itself_is_started_again() {
    let cases = [case("it has shut down", [0], true), case("it still runs", [1], false)];
    check_cases(0..2, &cases, |world, shuts_down| async move {
        let nodes = world.cluster(3, nothing).await;
        nodes[1].leave().await.expect("it leaves");
        if shuts_down {
            nodes[1].shutdown().await;
        }
        assert!(world.start(1).await.epoch() > nodes[1].epoch());
        world.calm().converges_within(secs(10)).await;
        assert_eq!(nodes[0].members().live(), 3);
    });
}

#[test]
#[ignore = "slow"]
fn hosts_are_replaced_one_by_one_beyond_the_last_seed() {
    let cases = [
        case("the new host starts first", [0], true),
        case("the old host stops first", [1], false),
    ];
    check_cases(0..2, &cases, |world, starts_first| async move {
        world.spare_hosts(10);
        world.cluster(3, nothing).await;
        for old in 0..10 {
            if starts_first {
                world.start(old + 3).await;
            }
            world.shut_down(old).await;
            world.start(old + 3).await;
            world.calm().converges_within(secs(30)).await;
        }
    });
}

#[test]
fn a_socket_that_outlives_its_process_leaves_the_next_one_its_port() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        let addr = SocketAddr::from(([0, 0, 0, 0], 53));
        let old = world.runtime(0).bind_udp(addr).await.expect("it is free");
        world.restart(0).await;
        let _new = world.runtime(0).bind_udp(addr).await.expect("it is free again");
        drop(old);
        assert!(world.runtime(0).bind_udp(addr).await.is_err(), "the port is still taken");
    });
}

#[test]
fn a_taken_port_is_reported_once_with_its_protocol() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        let runtime = world.runtime(0);
        let addr = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let _http = runtime.listen(addr(80)).await.expect("it is free");
        let _dns = runtime.bind_udp(addr(53)).await.expect("it is free");
        for (port, words) in [(80, "the TCP port is taken"), (53, "the UDP port is taken")] {
            let started = Node::builder(9, addr(port)).start_on(runtime.clone()).await;
            let error = started.expect_err("the port is taken");
            let causes = std::iter::successors(Some(&error as &dyn Error), |&it| it.source());
            let text = Vec::from_iter(causes.map(ToString::to_string)).join(": ");
            assert!(text.contains(words), "{text}");
            assert_eq!(text.matches("in use").count(), 1, "{text}");
        }
    });
}
