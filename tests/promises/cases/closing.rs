//! Connections that the library itself closes or replaces fail nothing.

use std::time::Duration;

use chinwag::{Config, Status};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use futures_util::future::{join, join_all};

use super::{Journal, Pair, Worker, WorkerClient, work};

const CHUNKS: u32 = 20;

/// Downloads a megabyte, and reads it to its end.
async fn download(worker: &WorkerClient) -> Result<(), Status> {
    let (mut call, mut read) = (worker.download(&CHUNKS).await?, 0);
    while let Some(chunk) = call.next().await {
        assert_eq!(chunk?.len(), 50_000);
        read += 1;
    }
    call.reply().await?;
    assert_eq!(read, CHUNKS);
    Ok(())
}

/// Makes the line so thin that a download takes seconds, and returns a time within the download.
fn thin_line(world: &World) -> Duration {
    let bandwidth = Some(400_000 + 1_000 * world.choose(400));
    let delay = millis(world.choose(20).into());
    world.now_goes_wrong().links(Quality { bandwidth, delay, ..Quality::default() });
    millis(300 + u64::from(world.choose(500)))
}

#[test]
fn a_download_on_a_thin_line_ends_whole_although_the_server_leaves() {
    check(0..8, |world| async move {
        let pair = Pair::start(&world).await;
        let meanwhile = async {
            world.run_for(thin_line(&world)).await;
            pair.server_leaves().await;
        };
        assert_eq!(join(download(&pair.patient()), meanwhile).await.0, Ok(()));
    });
}

#[test]
fn a_download_on_a_thin_line_ends_whole_although_the_key_changes() {
    check(0..8, |world| async move {
        let pair = Pair::start(&world).await;
        let meanwhile = async {
            world.run_for(thin_line(&world)).await;
            pair.use_new_key();
        };
        assert_eq!(join(download(&pair.patient()), meanwhile).await.0, Ok(()));
    });
}

#[test]
fn a_large_answer_arrives_although_its_server_leaves_and_shuts_down() {
    check(0..8, |world| async move {
        let pair = Pair::start(&world).await;
        let delay = millis(5 + u64::from(world.choose(40)));
        world.now_goes_wrong().delay(delay, Duration::ZERO);
        let meanwhile = async {
            while pair.journal.begun().is_empty() {
                world.run_for(millis(1)).await;
            }
            pair.server_leaves().await;
        };
        let (answer, ()) = join(pair.patient().fetch(&2_000_000), meanwhile).await;
        assert_eq!(answer.map(|bytes| bytes.len()), Ok(2_000_000));
    });
}

#[test]
#[ignore = "slow"]
fn a_subscription_that_crosses_an_idle_close_goes_on() {
    check(0..8, |world| async move {
        // Membership leaves the connection alone, as it does with most in a large cluster.
        let config = Config { refusals: false, sync_interval: secs(3_000), ..Config::lan() };
        let pair = Pair::start_with(&world, config, |builder| builder).await;
        let journal = Journal::new();
        pair.caller.add_service(Worker(journal.clone())).expect("added");
        world.now_goes_wrong().delay(millis(20), Duration::ZERO);
        world.run_for(secs(1_000)).await;
        while !pair.caller.connections().is_empty() {
            world.run_for(secs(1)).await;
        }
        pair.worker().call(&work(0, 0)).await.expect("answered");
        world.run_for(secs(60) - millis(15) + millis(world.choose(30).into())).await;

        let back = WorkerClient(pair.server.client(pair.caller.id()).without_timeout());
        let mut news = back.subscribe().await.expect("opened");
        world.run_for(secs(100)).await;
        journal.gate.close();
        assert_eq!(news.next().await.map(|chunk| chunk.map(|it| *it)), Some(Ok(1)));
    });
}

/// Makes more calls of 4 s than there are slots, and returns the failures.
async fn crowd(pair: &Pair) -> Vec<(u32, Status)> {
    let worker = WorkerClient(pair.client().timeout(secs(10)));
    let calls = (0..1_000).map(|number| {
        let worker = worker.clone();
        pair.caller.runtime().spawn(async move {
            worker.call(&work(number, 4_000)).await.err().map(|status| (number, status))
        })
    });
    join_all(calls).await.into_iter().filter_map(|ended| ended.expect("it has run")).collect()
}

#[test]
fn unsent_calls_outlast_a_key_rotation() {
    check(0..1, |world| async move {
        let pair = Pair::start(&world).await;
        let meanwhile = async {
            world.run_for(millis(500)).await;
            pair.rotate().await;
        };
        assert_eq!(join(crowd(&pair), meanwhile).await.0.first(), None);
        assert_eq!(pair.journal.begun().len(), 1_000);
    });
}

#[test]
fn a_reset_fails_only_calls_that_may_have_run() {
    check(0..1, |world| async move {
        let pair = Pair::start(&world).await;
        let meanwhile = async {
            world.run_for(millis(500)).await;
            let begun = pair.journal.begun();
            // A message of any kind makes the connection carry a byte.
            _ = join(pair.reset(), pair.worker().note(&work(1_000, 0))).await;
            begun
        };
        let (failures, begun) = join(crowd(&pair), meanwhile).await;
        assert!(!failures.is_empty() && begun.len() < 1_000, "some were cut, and some waited");
        assert_eq!(failures.iter().find(|(number, _)| !begun.contains(number)), None);
    });
}
