//! Calls, streams and messages between far regions (`docs/data-centres.md`).

use std::assert_matches;
use std::cell::Cell;

use chinwag::Raw;
use chinwag::select::{Nearest, Spread};
use chinwag_share::{Item, TopicsExtension};
use futures_lite::future::or;

use super::*;

const ROUND_TRIP: Duration = millis(200);

async fn far_pair(world: &World) -> (Vec<Node>, Worker) {
    world.regions(&[("eu", &[0]), ("ap", &[1])], &[("eu", "ap", ROUND_TRIP)]);
    cluster(world, 2).await
}

/// Repeats `step`. Returns how often it ends in one round trip, after `warm_up` round trips.
async fn steps_per_round_trip(world: &World, warm_up: u32, mut step: impl AsyncFnMut()) -> usize {
    let count = Cell::new(0);
    let measure = async {
        world.run_for(warm_up * ROUND_TRIP).await;
        count.set(0);
        world.run_for(4 * ROUND_TRIP).await;
        count.get() / 4
    };
    let repeat = async {
        loop {
            step().await;
            count.set(count.get() + 1);
        }
    };
    or(measure, repeat).await
}

/// §5.12.8.
#[test]
#[ignore = "slow"]
fn a_stream_carries_most_of_its_window_in_each_round_trip() {
    for len in [16_000, 60_000, 64 * KIB] {
        check(0..1, move |world| async move {
            let (nodes, _) = far_pair(&world).await;
            let client = nodes[0].client::<Worker>(2).without_timeout();
            let request = Download(Plan { chunks: u64::MAX, ..answering(len) });
            let mut call = client.open(&request).await.expect("it opens");
            let read = async || _ = call.next().await.expect("no end").expect("a chunk");
            let carried = len * steps_per_round_trip(&world, 12, read).await;
            assert!(carried >= 3_500_000, "{carried} bytes in chunks of {len}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_topic_carries_as_much_as_a_stream() {
    check(0..1, |world| async move {
        let (nodes, _) = far_pair(&world).await;
        let here = nodes[0].add_extension(TopicsExtension::new()).await.expect("added");
        let there = nodes[1].add_extension(TopicsExtension::new()).await.expect("added");
        let mut news = here.subscribe::<Raw>("news").await.expect("subscribed");
        nodes[1].spawn(async move { while there.publish("news", &zeros(16_000)).await.is_ok() {} });
        let read = async || assert_matches!(news.next().await, Some(Item::Message { .. }));
        let carried = 16_000 * steps_per_round_trip(&world, 12, read).await;
        assert!(carried >= 3_500_000, "{carried} bytes");
    });
}

fn assert_messages_per_round_trip(len: usize, wanted: usize) {
    check(0..1, move |world| async move {
        let (nodes, _) = far_pair(&world).await;
        let mut client = nodes[0].client::<Worker>(2).sender();
        let note = Note(Plan::default().padded(len));
        let send = async || client.send(&note).await.expect("accepted");
        let count = steps_per_round_trip(&world, 6, send).await;
        assert!(count >= wanted, "{count} messages");
        client.flush().await.expect("none is lost");
    });
}

/// §5.6.1.
#[test]
#[ignore = "slow"]
fn ten_thousand_small_messages_fit_into_a_round_trip() {
    assert_messages_per_round_trip(100, 10_000);
}

/// §5.6.1.
#[test]
#[ignore = "slow"]
fn messages_of_16_kb_carry_as_much_as_a_stream() {
    assert_messages_per_round_trip(16_000, 3_500_000 / 16_000 + 1);
}

/// §5.6.1.
#[test]
#[ignore = "slow"]
fn the_backlog_of_a_far_receiver_shrinks_when_it_slows_down() {
    check(0..1, |world| async move {
        let (nodes, worker) = far_pair(&world).await;
        let client = nodes[0].client::<Worker>(2);
        for wait_ms in [0, 20] {
            let step = Step(waiting(wait_ms).padded(8_000));
            for _ in 0..2_000 {
                client.send(&step).await.expect("accepted");
            }
        }
        let backlog = 8_000 * (4_000 - worker.begun(0).len());
        assert!(backlog <= MIB, "{backlog} bytes");
    });
}

#[test]
#[ignore = "slow"]
fn the_selector_decides_how_many_calls_stay_in_the_region() {
    check(0..1, |world| async move {
        world.regions(
            &[("eu", &[0, 1, 2]), ("uk", &[3, 4, 5]), ("ap", &[6, 7, 8])],
            &[("eu", "uk", millis(20)), ("eu", "ap", millis(150)), ("uk", "ap", millis(150))],
        );
        let configure = |it: Builder<_>, host| if host == 1 { it.selector(Spread) } else { it };
        let (nodes, _) = cluster_of(&world, 9, Config::lan(), configure).await;
        nodes[2].set_selector(Nearest);
        let clients = [0, 1, 2].map(|host| nodes[host].balanced());
        let clients = clients.into_iter().chain([nodes[3].balanced().selector(Nearest)]);
        let mut seen = Vec::new();
        for (host, client) in (0..).zip(clients.map(WorkerClient)) {
            let mut stayed = 0;
            for _ in 0..200 {
                let id = client.put(&zeros(0)).await.expect("answered").to_native();
                stayed += u32::from((id - 1) / 3 == host / 3);
            }
            seen.push(stayed);
        }
        assert_eq!(seen, [50, 0, 200, 200]);
    });
}

/// §5.12.6.
#[test]
#[ignore = "slow"]
fn the_window_of_a_slow_reader_does_not_grow() {
    // Each reader takes at most half of a window of 256 KiB in a round trip.
    for (len, wait_ms) in [(1_000, 10), (64 * KIB, 200), (256 * KIB, 500)] {
        check(0..1, move |world| async move {
            let (nodes, worker) = far_pair(&world).await;
            let client = nodes[0].client::<Worker>(2).without_timeout();
            let mut call = client.open(&Upload(waiting(wait_ms))).await.expect("it opens");

            let end = world.now() + secs(10);
            let mut sent = 0;
            while world.now() < end {
                call.send(&zeros(len)).await.expect("sent");
                sent += 1;
                let unread = len * (sent - worker.seen().waits.len());
                assert!(unread <= 256 * KIB, "{unread} bytes are unread, in chunks of {len}");
            }
        });
    }
}
