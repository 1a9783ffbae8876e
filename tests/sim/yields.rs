//! The time that passes when a story without tokio yields.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag::{Node, Outgoing, Raw, Status, service};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::reports::nothing;
use futures_lite::future::yield_now;

const CHUNK_COUNT: usize = 6_000;

struct Feed;

#[service(name = "feed")]
impl Feed {
    #[method(name = "follow")]
    async fn follow(&self, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        for _ in 0..CHUNK_COUNT {
            chunks.send(&vec![1; 16].into()).await?;
        }
        Ok(())
    }
}

/// Reads the feed of host 1 through `node`, and returns the time that this takes. The reader has
/// work to do now and then, so chunks queue up.
async fn time_to_read(world: World, node: Node) -> Duration {
    let began = world.now();
    let mut chunks = FeedClient(node.client(2)).follow().await.expect("it opens");
    let mut count = 0;
    while let Some(chunk) = chunks.next().await {
        chunk.expect("it arrives");
        count += 1;
        if count % 1_000 == 0 {
            world.run_for(millis(500)).await;
        }
    }

    assert_eq!(count, CHUNK_COUNT);
    world.now() - began
}

#[test]
fn a_story_reads_a_stream_as_fast_as_a_task_of_a_node() {
    check(0..1, async |world: World| {
        let nodes = world.cluster(2, |node| node.add_service(Feed)).await;
        let read = || time_to_read(world.clone(), nodes[0].clone());
        read().await; // It opens the connection and its windows.

        let of_task = nodes[0].runtime().spawn(read()).await.expect("the node runs");
        let of_story = read().await;
        assert!(of_story <= of_task + millis(1), "{of_story:?}, and a task takes {of_task:?}");
    });
}

#[test]
fn a_story_that_only_yields_sees_time_pass_with_few_polls() {
    let polls_max = AtomicU64::new(0);
    check(0..1, async |world: World| {
        world.cluster(3, nothing).await;
        let mut polls = 0;
        while world.now() < secs(600) {
            yield_now().await;
            polls += 1;
        }
        polls_max.fetch_max(polls, Relaxed);
    });

    // That is about one poll for each event and each poll of a task.
    let polls = polls_max.into_inner();
    assert!(polls < 21_000, "{polls} polls");
}

#[test]
fn a_few_yields_take_no_time() {
    check(0..1, async |world: World| {
        world.cluster(2, nothing).await;
        let began = world.now();
        for _ in 0..10 {
            yield_now().await;
        }
        assert_eq!(world.now(), began);
    });
}
