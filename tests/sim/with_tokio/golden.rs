//! The replay tokens of stories with tokio (`tests/upgrade/golden/README.md`).

use std::io::{self, Write as _};
use std::iter::from_fn;

use chinwag_sim::disk::Disk;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{Chaos, FaultKind, Process, Supervisor, World, millis, secs};
use chinwag_tests::reports::{is_replay, replay, report};
use chinwag_tokio::{plain_point, point};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// Runs processes that save and send data, under chaos. Always fails, so that the report lists the
/// faults. Some faults wait for a send, so the processes have no nodes, whose sends may change.
async fn story_with_sends(world: World) {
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
    world.use_tokio().await;
    world.spare_hosts(1);
    world.chaos(Chaos::lasting(secs(30)).with(FaultKind::all()));
    world.processes(3, Supervisor::restarting_after(secs(1)), main).await;
    world.run_for(secs(60) - world.now()).await;
    world.chaos(Chaos::lasting(secs(10)).without([FaultKind::Kill]).exempt([0]));
    sleep(secs(10)).await;
    panic!("the story has ended");
}

/// Runs processes that reach points, and whose tasks can stall, under chaos. Always fails, as
/// [`story_with_sends`].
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
    world.use_tokio().await;
    world.chaos(Chaos::lasting(secs(30)));
    world.processes(3, Supervisor::restarting_after(secs(1)), main).await;
    world.run_for(secs(60) - world.now()).await;
    world.chaos(Chaos::lasting(secs(10)).with(FaultKind::all()));
    sleep(secs(10)).await;
    panic!("the story has ended");
}

/// Replays each token in `recorded`. The lines below it must be the faults of its report, in any
/// order.
fn assert_replays<S: Future<Output = ()>>(recorded: &str, story: impl Fn(World) -> S + Sync) {
    if is_replay() {
        report(0..1, story);
        return; // This is a replay, and `check` has printed its report.
    }

    let marker = " it has: ";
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

#[test]
fn tokens_that_end_in_v4_give_the_same_faults() {
    let recorded = include_str!("../../upgrade/golden/89a30c8b/tokens.txt");
    assert_replays(recorded, story_with_points);
}

#[test]
fn tokens_that_end_in_v4_give_the_same_faults_to_processes_that_send() {
    let recorded = include_str!("../../upgrade/golden/89a30c8b/tokens-with-sends.txt");
    assert_replays(recorded, story_with_sends);
}
