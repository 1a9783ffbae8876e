//! Groups whose links become slower than the leader has measured them.

use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::rpc;
use chinwag::{Config, Node};
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use futures_lite::future::zip;
use futures_util::future::join_all;

use super::bulk::pour;
use super::full::{assert_healthy, fill, keep_writing, large_put};
use super::watch::{Seen, terms, watch};
use super::{MBIT, Sink, set_links};
use crate::group::{Group, VOTERS, host, id};
use crate::machine::{Map, put};

/// The change after which links are slower than they were.
#[derive(Clone, Copy)]
enum Slowdown {
    ThinLinks,
    FortyStreams,
}

/// The group's work in the minute before that change.
#[derive(Clone, Copy, PartialEq)]
enum Meanwhile {
    Idle,
    SmallWrite,
}

/// Runs a burst of 16 large writes at 100 Mbit/s, and another one a minute later on slower links.
async fn second_burst(world: &World, meanwhile: Meanwhile, slowdown: Slowdown) -> Seen {
    let (group, hosts) = Group::formed(world).await;
    let handles = hosts.map(|host| group.on(host).timeout(secs(60)));
    let burst = async || {
        for written in join_all((0..16).map(|_| handles[0].write(large_put()))).await {
            written.expect("written");
        }
    };

    set_links(world, Some(100 * MBIT), millis(2)).await;
    burst().await;
    if meanwhile == Meanwhile::SmallWrite {
        handles[0].write(put("a", "1")).await.expect("written");
    }
    world.run_for(secs(60)).await;

    let [leader, one, other] = hosts;
    match slowdown {
        // The delay of the first fault stays.
        Slowdown::ThinLinks => set_links(world, Some(2 * MBIT), Duration::ZERO).await,
        Slowdown::FortyStreams => fill(world, &[(leader, one), (leader, other)].repeat(10)),
    }
    world.run_for(millis(500)).await;

    zip(burst(), watch(world, &handles, secs(7))).await.1
}

#[test]
#[ignore = "slow"]
fn large_writes_leave_nodes_ready_on_links_that_were_faster_a_minute_ago() {
    // Without a small write, the leader still takes the time of a large part for the latency, and
    // has over a megabyte in flight. Unsplit requests make the nodes unready for over 3 s.
    let cases = [
        case("thin links", [0], (Meanwhile::SmallWrite, Slowdown::ThinLinks, secs(0))),
        case("idle, thin links", [1], (Meanwhile::Idle, Slowdown::ThinLinks, millis(1_500))),
        case("idle, forty streams", [2], (Meanwhile::Idle, Slowdown::FortyStreams, secs(0))),
    ];
    check_cases(0..3, &cases, |world, (meanwhile, slowdown, unready_max)| async move {
        let seen = second_burst(&world, meanwhile, slowdown).await;
        println!("{seen:?}");
        assert!(seen.unready <= unready_max && seen.failed_reads == 0, "{seen:?}");
    });
}

/// With the default settings, the stream's window makes a round trip last 0.8 s here. A smaller
/// window keeps the leader, but in about half of all runs one write takes between 1 s and 5 s.
#[test]
#[ignore = "slow"]
fn a_longer_election_timeout_or_a_smaller_window_suits_one_stream_at_2_mbit() {
    let patient = Settings::default().election_timeout(secs(3));
    let cases = [
        case("a longer timeout", [0], (patient, rpc::Config::default().stream_window, secs(1))),
        case("a smaller window", [1], (Settings::default(), 64 << 10, secs(5))),
    ];
    check_cases(0..2, &cases, |world, (settings, stream_window, write_max)| async move {
        let configure = move |builder: chinwag::Builder<_>, _| {
            builder.rpc(rpc::Config { stream_window, ..rpc::Config::default() })
        };
        let boot = move |node: Node| async move {
            node.add_service(Sink).expect("added");
            let map = Map::default();
            Replicated::start_with(&node, VOTERS, RedbLog::in_memory(), map, settings).await
        };
        let (nodes, hosts) = world.cluster_of_with(3, Config::lan(), configure, boot).await;
        world.run_for(secs(10)).await;
        let handles = [0, 1, 2].map(|host| hosts.get(host).expect("it runs"));
        let leader = host(handles[0].report().await.expect("a leader").leader);
        let before = terms(&handles[..1]).await;

        set_links(&world, Some(2 * MBIT), millis(40)).await;
        for follower in [leader + 1, leader + 2] {
            pour(&nodes[leader as usize], id(follower % 3), &Arc::new(true.into()));
        }

        let writer = &handles[leader as usize];
        let writes = keep_writing(&world, writer, put("a", "1"), secs(3), secs(25));
        let (slowest_write, seen) = zip(writes, watch(&world, &handles, secs(25))).await;
        assert_eq!(terms(&handles[..1]).await, before, "an election");
        assert_healthy(&seen);
        assert!(slowest_write < write_max, "{slowest_write:?}");
    });
}
