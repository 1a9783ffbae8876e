//! Three processes of `queue` lose disks, and are recovered as `examples/queue/README.md` says.

use std::fs;
use std::io::{self, Write as _};

use chinwag_tokio::Code;
use queue::QueueClient;
use rustix::process::Signal;

use super::processes::Queues;
use super::{parts_are, status_says};
use crate::cluster::{GENEROUS, ended, eventually, texts};

const VOTERS: [usize; 3] = [1, 2, 3];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn two_lost_disks_stop_the_queue_until_it_is_recovered() {
    let Some(mut queues) = start_with_a_job().await else { return };
    kill_all_and_lose(&mut queues, &[2, 3]).await;
    queues.start(2);
    queues.start(3);
    parts_are(&queues, ["degraded 2/3", "down", "down"]).await;
    queues.start(1);
    parts_are(&queues, ["ok 3/3", "down", "ok 3/3"]).await;

    kill_all_and_lose(&mut queues, &[]).await;
    for id in VOTERS {
        let folder = queues.folder.path().join(id.to_string());
        fs::rename(folder.join("jobs"), folder.join("jobs.old")).expect("renamed");
    }
    recover(&mut queues, "1/jobs.old").await;
    let guest = queues.guest().await;
    let queue = QueueClient(guest.client(1).timeout(GENEROUS));
    let refused = queue.submit(8, "acme".into()).await.expect_err("the limit is still 0");
    assert_eq!(refused.code, Code::AppError, "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn on_loopback_only_three_lost_disks_found_a_second_group_and_a_backup_restores_the_jobs() {
    let Some(mut queues) = start_with_a_job().await else { return };
    run_tool(&queues, &["raft", "backup", "queue.jobs", "backup"]).await;
    kill_all_and_lose(&mut queues, &[2, 3]).await;
    queues.start(2);
    queues.start(3);
    parts_are(&queues, ["degraded 2/3", "down", "down"]).await;

    // Node 1 starts without its disk too, and then gets it back.
    let disk = queues.folder.path().join("1");
    let unmounted = queues.folder.path().join("unmounted");
    fs::rename(&disk, &unmounted).expect("renamed");
    queues.start(1);
    parts_are(&queues, ["ok 3/3"; 3]).await;
    queues.stop(1, Signal::KILL).await;
    fs::remove_dir_all(&disk).expect("removed");
    fs::rename(&unmounted, &disk).expect("renamed");

    queues.start(1);
    status_says(&queues, "another group").await;
    let output = ended(queues.tool(&["status"])).await;
    assert_eq!(output.status.code(), Some(1));
    assert!(texts(&output).1.contains("two groups of raft queue.jobs"), "{output:?}");

    kill_all_and_lose(&mut queues, &VOTERS).await;
    recover(&mut queues, "backup").await;
}

/// Starts three nodes, runs job 7, and then sets its tenant's limit to 0.
async fn start_with_a_job() -> Option<Queues> {
    let Some(mut queues) = Queues::new() else {
        let _ = writeln!(io::stderr(), "skipped: the loss of disks needs `queue` built");
        return None;
    };
    for id in VOTERS {
        queues.start(id);
    }
    parts_are(&queues, ["ok 3/3"; 3]).await;
    let guest = queues.guest().await;
    let queue = QueueClient(guest.client(1).timeout(GENEROUS));
    eventually(async || queue.submit(7, "acme".into()).await.map_err(|it| it.to_string())).await;
    queue.set_limit("acme".into(), 0).await.expect("it is set");
    until_job_is_done(&queues).await;
    Some(queues)
}

async fn kill_all_and_lose(queues: &mut Queues, disks: &[usize]) {
    for id in VOTERS {
        queues.stop(id, Signal::KILL).await;
    }
    for id in disks {
        fs::remove_dir_all(queues.folder.path().join(id.to_string())).expect("removed");
    }
}

/// Recovers node 1 from `file`, and checks that all three nodes vote and job 7 is back.
async fn recover(queues: &mut Queues, file: &str) {
    queues.start_with(1, &["--recover", file]);
    queues.start(2);
    queues.start(3);
    run_tool(queues, &["raft", "voters", "queue.jobs", "--set", "1,2,3"]).await;
    parts_are(queues, ["ok 3/3"; 3]).await;
    until_job_is_done(queues).await;
}

async fn until_job_is_done(queues: &Queues) {
    let guest = queues.guest().await;
    let queue = QueueClient(guest.client(1));
    eventually(async || {
        let done = queue.done().await.map_err(|status| status.to_string())?;
        let done = done.into_owned().expect("a list");
        if done == [7] { Ok(()) } else { Err(format!("the jobs {done:?} are done")) }
    })
    .await;
}

/// Repeats a command of the tool until it succeeds.
async fn run_tool(queues: &Queues, args: &[&str]) {
    eventually(async || {
        let mut command = queues.tool(args);
        command.current_dir(&queues.folder);
        let output = ended(command).await;
        if output.status.success() { Ok(()) } else { Err(texts(&output).1) }
    })
    .await;
}
