//! The replay tokens of stories with tokio (`tests/golden/README.md`).

use std::io::{self, Write as _};
use std::iter::from_fn;
use std::sync::Arc;
use std::time::Duration;

use chinwag_sim::base::span::span;
use chinwag_sim::disk::Disk;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{Chaos, FaultKind, Process, Supervisor, World, millis, secs};
use chinwag_tokio::{Node, plain_point, point};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::on;
use chinwag_tests::reports::{is_replay, nothing, replay, report};

/// Schedules fixed faults, one that depends on `choose`, and random ones. Always fails, so that the
/// report lists the faults.
async fn story(world: World, preempts: bool) {
    world.use_tokio().await;
    if preempts {
        world.preempt_tasks();
    }
    let nodes = world.cluster(3, nothing).await;
    let _listener = on(&nodes[1], TcpListener::bind("0.0.0.0:80")).await.expect("a free port");
    let mut stream = on(&nodes[0], TcpStream::connect("node1:80")).await.expect("it listens");
    tokio::spawn(async move {
        while stream.write_u8(7).await.is_ok() {
            sleep(millis(100)).await;
        }
    });
    world.at(secs(6)).lasting(secs(4)).loss(0.4);
    world.at(secs(7)).lasting(secs(2)).kill(world.choose(3));
    world.at(secs(8)).lasting(secs(1)).partition([0], [1, 2]);
    world.run_for(secs(5) - world.now()).await;
    world.swarm(secs(8));
    sleep(secs(8)).await;
    panic!("the story has ended");
}

/// Like [`story`], on hosts that run programs. The last one has no node.
async fn story_with_programs(world: World) {
    world.use_tokio().await;
    world.name("shop", 0..3);
    let program = |host: u32| async move {
        if host == 3 {
            return Ok(None);
        }
        let builder = Node::builder(u64::from(host) + 10, ([0, 0, 0, 0], 7000).into());
        builder.cluster("shop").seeds(["shop:7000"]).start().await.map(Some)
    };
    let _nodes = world.programs(4, program).await;
    world.at(secs(6)).lasting(secs(2)).lose_packets_over(world.choose(3), 600);
    world.at(secs(7)).lasting(secs(2)).crash(world.choose(4));
    world.at(secs(8)).lasting(secs(1)).disk(3, DiskFault::SlowSyncs(Duration::MAX));
    world.run_for(secs(5) - world.now()).await;
    world.swarm(secs(8));
    sleep(secs(8)).await;
    panic!("the story has ended");
}

/// Runs supervised processes under two calls of `chaos`. Always fails, as [`story`].
async fn story_with_chaos(world: World) {
    async fn main(process: Process<()>) -> Result<(), String> {
        process.ready(());
        process.terminated().await;
        Ok(())
    }
    world.use_tokio().await;
    world.spare_hosts(1);
    world.chaos(Chaos::lasting(secs(30)).with(FaultKind::all()));
    world.processes(3, Supervisor::restarting_after(secs(1)), main).await;
    world.at(secs(62)).lasting(secs(2)).kill(world.choose(3));
    world.run_for(secs(60) - world.now()).await;
    world.chaos(Chaos::lasting(secs(10)).without([FaultKind::Kill]).exempt([0]));
    sleep(secs(10)).await;
    panic!("the story has ended");
}

/// Runs processes that save and send data, under the chaos of a strict world. Always fails, as
/// [`story`]. Some faults wait for a send, so the processes have no nodes, whose sends may change.
async fn strict_story(world: World) {
    async fn save_and_send(disk: Disk, next: u32) -> io::Result<()> {
        let mut log = disk.append("log")?;
        log.write_all(b"order")?;
        disk.unblock(|| log.sync_data()).await?;
        TcpStream::connect(format!("node{next}:80")).await?.write_all(&[7; 2_000]).await
    }

    async fn main(process: Process<()>) -> io::Result<()> {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                _ = timeout(secs(1), stream.read_to_end(&mut Vec::new())).await;
            }
        });
        process.ready(());

        let mut terminated = process.terminated();
        while timeout(millis(500), &mut terminated).await.is_err() {
            _ = timeout(secs(1), save_and_send(process.disk(), (process.host() + 1) % 3)).await;
        }
        Ok(())
    }
    world.strict();
    world.use_tokio().await;
    world.spare_hosts(1);
    world.chaos(Chaos::lasting(secs(30)).with(FaultKind::all()));
    world.processes(3, Supervisor::restarting_after(secs(1)), main).await;
    world.run_for(secs(60) - world.now()).await;
    world.chaos(Chaos::lasting(secs(10)).without([FaultKind::Kill]).exempt([0]));
    sleep(secs(10)).await;
    panic!("the story has ended");
}

/// Runs processes that reach points, and whose tasks can stall, under the chaos of a strict world.
/// Always fails, as [`story`].
async fn story_with_points(world: World) {
    async fn save(disk: Disk) -> io::Result<()> {
        let mut log = disk.append("log")?;
        log.write_all(b"order")?;
        point("written").await;
        disk.unblock(|| log.sync_data()).await?;
        plain_point("synced");
        Ok(())
    }

    async fn main(process: Process<()>) -> io::Result<()> {
        process.ready(());
        let mut terminated = process.terminated();
        while timeout(millis(500), &mut terminated).await.is_err() {
            _ = timeout(secs(1), tokio::spawn(save(process.disk()))).await;
        }
        Ok(())
    }
    world.strict();
    world.use_tokio().await;
    world.chaos(Chaos::lasting(secs(30)));
    world.processes(3, Supervisor::restarting_after(secs(1)), main).await;
    world.run_for(secs(60) - world.now()).await;
    world.chaos(Chaos::lasting(secs(10)).with(FaultKind::all()));
    sleep(secs(10)).await;
    panic!("the story has ended");
}

/// Fails with the order in which twelve tasks have taken a lock. They are the story's tasks, so
/// the order does not depend on the tasks of the node.
async fn race(world: World) {
    world.use_tokio().await;
    world.cluster(1, nothing).await;
    world.preempt_tasks();
    let order = Arc::new(Mutex::new(String::new()));
    let tasks = ('a'..='l').map(|name| {
        let order = order.clone();
        tokio::spawn(async move {
            for _ in 0..6 {
                order.lock().await.push(name);
            }
        })
    });
    join_all(tasks).await;
    panic!("the order is {}", order.lock().await);
}

/// Replays each token in `recorded`. The lines below it must be those of its report that contain
/// `marker`, in any order.
fn assert_replays<S: Future<Output = ()>>(
    recorded: &str,
    marker: &str,
    story: impl Fn(World) -> S + Sync,
) {
    if is_replay() {
        report(0..1, story);
        return; // This is a replay, and `check` has printed its report.
    }
    let mut lines = recorded.lines().peekable();
    while let Some(token) = lines.next() {
        let mut expected = Vec::from_iter(from_fn(|| lines.next_if(|it| it.contains(marker))));
        let report = replay(token);
        let mut replayed = Vec::from_iter(report.lines().filter(|it| it.contains(marker)));
        expected.sort_unstable();
        replayed.sort_unstable();
        assert_eq!(replayed, expected, "{token}");
    }
}

/// Returns the `recorded` faults in today's words. Their starts and ends stay exact.
fn reworded(recorded: &str) -> String {
    let mut text = String::new();
    let mut previous = "";
    let recorded = recorded.replace("it needs:", "it has:").replace("node ", "host ");
    for piece in recorded.split_inclusive([' ', ',', '\n']) {
        let (word, separator) = piece.split_at(piece.len() - 1);
        let rounded = span(word).map(|time| (time.as_micros() + 500) / 1_000);
        text += &match (previous, rounded) {
            ("has:" | "to", _) | (_, Err(_)) => word.to_owned(),
            ("take" | "takes", Ok(ms)) => format!("{:?}", millis(ms.try_into().expect("short"))),
            (_, Ok(ms)) if ms % 1_000 == 0 => format!("{}s", ms / 1_000),
            (_, Ok(ms)) => format!("{ms}ms"),
        };
        text += separator;
        previous = word;
    }
    text
}

#[test]
fn tokens_give_the_same_faults() {
    let recorded = include_str!("../../../golden/bfe90230/tokens.txt");
    assert_replays(&reworded(recorded), " it has: ", |world| story(world, false));
}

#[test]
fn tokens_with_preemption_give_the_same_faults() {
    let recorded = include_str!("../../../golden/cf7fada8/tokens.txt");
    assert_replays(&reworded(recorded), " it has: ", |world| story(world, true));
}

#[test]
fn tokens_give_the_same_preemptions() {
    let recorded = include_str!("../../../golden/cf7fada8/preemptions.txt");
    assert_replays(recorded, " fails: ", race);
}

#[test]
fn tokens_with_programs_give_the_same_faults() {
    let recorded = include_str!("../../../golden/8102d770/tokens.txt");
    assert_replays(&reworded(recorded), " it has: ", story_with_programs);
}

#[test]
fn tokens_with_chaos_give_the_same_faults() {
    let recorded = include_str!("../../../golden/7cbe2b11/tokens.txt");
    assert_replays(&reworded(recorded), " it has: ", story_with_chaos);
}

#[test]
fn strict_tokens_give_the_same_faults() {
    let recorded = include_str!("../../../golden/932c2604/tokens.txt");
    assert_replays(recorded, " it has: ", strict_story);
}

#[test]
fn tokens_that_end_in_v3_give_the_same_faults() {
    let recorded = include_str!("../../../golden/999ba6f9/tokens.txt");
    assert_replays(recorded, " it has: ", story_with_points);
}

#[test]
fn tokens_that_end_in_v4_give_the_same_faults() {
    let recorded = include_str!("../../../golden/89a30c8b/tokens.txt");
    assert_replays(recorded, " it has: ", story_with_points);
}

#[test]
fn tokens_that_end_in_v4_give_the_same_faults_to_processes_that_send() {
    let recorded = include_str!("../../../golden/89a30c8b/tokens-with-sends.txt");
    assert_replays(recorded, " it has: ", strict_story);
}
