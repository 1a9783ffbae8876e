//! Three processes whose logs are not read, or whose disks fill.

use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use chinwag_tests::child::set_disk_full;
use queue::QueueClient;

use crate::processes::{Deployment, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn unread_logs_are_dropped_and_counted_and_block_neither_calls_nor_the_exit() {
    let (mut output, _never_read) = UnixStream::pair().expect("a pair");
    output.set_nonblocking(true).expect("set");
    while output.write(b"\n").is_ok() {}
    output.set_nonblocking(false).expect("set");
    let output = || OwnedFd::from(output.try_clone().expect("a descriptor"));
    let mut deployment = Deployment::start(|command| {
        command.env("QUEUE_LOG", "debug").stdout(output()).stderr(output());
    })
    .await;
    let [first, _, third] = &mut deployment.processes;
    third.child.0.kill().expect("it runs");

    let queue = QueueClient(deployment.guest.client(1));
    let has_dropped_lines = || {
        let metrics = first.get("/metrics").expect("answered");
        let count =
            metrics.lines().find_map(|it| it.strip_prefix("queue_log_lines_dropped_total "));
        count.expect("the metric exists") != "0"
    };
    let serves = async || queue.submit(1, "acme".into()).await.is_ok();
    assert!(until(async || serves().await && has_dropped_lines()).await);
    assert!(until(serves).await);
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn after_a_full_disk_the_store_reopens_and_raft_ends_the_process() {
    let mut deployment = Deployment::start(|_| {}).await;
    let queue = QueueClient(deployment.guest.client(1));
    let sets_limit = async || queue.set_limit("acme".into(), 9).await.is_ok();
    let submits = async || queue.submit(1, "acme".into()).await.is_ok();
    assert!(until(sets_limit).await);

    // A worker's Raft replica writes nothing, so only its store fails.
    let worker = deployment.start_worker().await;
    set_disk_full(worker.child.0.id(), true);
    let has_failed = || worker.get("/ready").expect("it runs").contains("the storage failed");
    assert!(until(async || sets_limit().await && has_failed()).await);
    set_disk_full(worker.child.0.id(), false);
    worker.ready().await;

    let voter = &mut deployment.processes[2];
    set_disk_full(voter.child.0.id(), true);
    assert!(until(submits).await);
    assert_eq!(voter.ended().await.code(), Some(1));
    voter.start_again().await;
}
