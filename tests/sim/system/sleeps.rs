//! The warning about a host that blocks its thread, which takes no simulated time.

use std::thread;

use chinwag::service;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::output::assert_warns;
use chinwag_tests::reports::nothing;

use super::clocks::on;

struct Archive;

#[service(name = "archive")]
impl Archive {
    #[method(name = "pack")]
    async fn pack(&self) {
        thread::sleep(secs(20));
    }
}

#[test]
fn a_handler_that_sleeps_gets_a_warning() {
    assert_warns("a sleep", &["host 1 blocks its thread for 20s", "held up nothing"], || {
        check(0..2, async |world: World| {
            let nodes = world.cluster(2, |node| node.add_service(Archive)).await;
            ArchiveClient(nodes[0].client(2)).pack().await.expect("it answers");
        });
    });
}

#[test]
fn a_timed_wait_that_expires_gets_the_same_warning() {
    assert_warns("a wait", &["host 0 blocks its thread for 5ms"], || {
        check(0..1, async |world: World| {
            let nodes = world.cluster(1, nothing).await;
            on(&nodes[0], || thread::park_timeout(millis(5))).await;
        });
    });
}

#[test]
fn a_sleep_in_the_story_or_in_unblock_gets_none() {
    assert_warns("allowed", &[], || {
        check(0..1, async |world: World| {
            let nodes = world.cluster(1, nothing).await;
            thread::sleep(secs(20));

            let disk = world.disk(0);
            let job = async move { disk.unblock(|| thread::sleep(secs(20))).await };
            nodes[0].runtime().spawn(job).await.expect("it ends");
        });
    });
}

#[cfg(tokio_unstable)]
#[test]
fn a_sleep_in_a_blocking_job_gets_none() {
    assert_warns("allowed", &[], || {
        check(0..1, async |world: World| {
            world.use_tokio().await;
            let nodes = world.cluster(1, nothing).await;
            let spawn = || tokio::task::spawn_blocking(|| thread::sleep(secs(20)));
            on(&nodes[0], spawn).await.await.expect("it ends");
        });
    });
}
