//! The whole life of the queue's processes under random faults, with their real shutdown.

use chinwag::raft::RedbLog;
use chinwag::sim::{Chaos, Process, Supervisor, World, check, secs};
use chinwag::store::RedbStorage;
use chinwag::tokio::{Node, stop_signal};
use chinwag_tests::keys;
use chinwag_tests::wait::{holds_by, until};
use futures_lite::future::or;
use futures_util::future::{FutureExt, join_all};
use queue::{Error, NodeSettings, Queue, QueueClient};

/// Does on a simulated host what `main` does on a real one.
async fn program(process: Process<Node>) -> Result<(), Error> {
    let settings = NodeSettings {
        id: u64::from(process.host()) + 1,
        listen: "0.0.0.0:7000".parse()?,
        seeds: "queue:7000".into(),
        secret: keys::secret(1),
    };
    let node = queue::start_node(settings).await?;
    let set_up = async {
        let disk = RedbStorage::open_simulated(&process.disk(), "limits")?;
        let log = RedbLog::open_simulated(&process.disk(), "jobs")?;
        Queue::set_up(&node, log, disk).await?;
        process.ready(node.clone());
        Ok(())
    };
    Ok(node.run(set_up, stop_signal()?).await?)
}

#[test]
#[ignore = "slow"]
fn every_accepted_job_is_done_after_chaos() {
    check(0..1, story);
}

async fn story(world: World) {
    world.name("queue", 0..3);
    world.chaos(Chaos::lasting(secs(5)));
    let nodes = world.processes(3, Supervisor::restarting_after(secs(2)), program).await;
    let queue_on = |host| Some(QueueClient(nodes.get(host)?.balanced()));
    let submit = async |id: u64| {
        let queue = queue_on(world.choose(3))?;
        let call = async { queue.submit(id, "acme".into()).await.ok().map(|_| id) };
        // Time out from outside, because the call's own timer stops if its host is paused.
        or(call, world.run_for(secs(2)).map(|()| None)).await
    };
    // The first chaos has only disturbed the start, which takes longer than it lasts.
    world.chaos(Chaos::lasting(secs(20)));
    let calls = (0..18).map(|id| world.run_for(secs(id)).then(move |()| submit(id)));
    let mut open = Vec::from_iter(join_all(calls).await.into_iter().flatten());
    world.calm().converges_within(secs(120)).await;

    // The queue must also take a new job.
    let deadline = world.now() + secs(60);
    let takes_job = async || submit(100).await.is_some();
    until(&world, deadline, secs(1), "the queue takes a job", takes_job).await;
    assert!(world.now() < deadline, "the queue takes a job too late");
    open.push(100);

    world.run_for(secs(1)).await;
    let are_done = async || {
        if let Some(queue) = queue_on(0)
            && let Ok(done) = queue.done().await
        {
            open.retain(|id| !done.iter().any(|it| it == id));
        }
        open.is_empty()
    };
    let are_done = holds_by(&world, deadline, secs(1), are_done).await;
    assert!(are_done, "the accepted jobs {open:?} are not done");
}
