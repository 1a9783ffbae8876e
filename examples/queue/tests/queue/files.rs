//! The opening of the queue's files on a simulated host.
#![expect(deprecated, reason = "programs of 0.1.8 must keep working")]

use std::future::ready;
use std::sync::Arc;

use chinwag::{Node, NodeId, Timestamp};
use chinwag_openraft::RedbLog;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{Process, Supervisor, check, millis, secs};
use chinwag_store::{Document, Key, RedbStorage, Storage as _, Version};
use chinwag_tests::keys;
use futures_util::TryFutureExt as _;
use queue::{Error, NodeSettings, Queue, Reopening};

#[test]
fn a_simulated_program_that_opens_a_real_file_is_told_what_to_call() {
    check(0..1, |world| async move {
        let program = |_| async {
            let error = RedbLog::open("missing/jobs").await.expect_err("refused");
            assert!(error.to_string().contains("`RedbLog::open_simulated`"), "{error}");
            let error = RedbStorage::open("missing/limits").await.expect_err("refused");
            assert!(error.to_string().contains("`RedbStorage::open_simulated`"), "{error}");
            Ok::<_, Error>(())
        };
        assert!(world.programs(1, program).await.get(0).is_some());
    });
}

#[test]
fn a_full_disk_is_read_while_its_file_is_opened_again() {
    check(0..1, |world| async move {
        let node = world.cluster(1, |_: &Node| Ok::<_, String>(())).await.remove(0);
        let disk = world.disk(0);
        let storage = Reopening::new(RedbStorage::open_simulated(&disk, "limits").expect("open"));
        world.now_goes_wrong().disk(0, DiskFault::Full);
        world.run_for(millis(1)).await;
        let version = Version { stamp: Timestamp::from_raw(1), node: NodeId::new(1) };
        let document = Document { version, value: Some(vec![7; 900].into()) };
        let mut count = 0_u64;
        while storage.merge("k", vec![(count.into(), document.clone())]).await.is_ok() {
            count += 1;
        }

        let runtime = node.runtime();
        node.spawn(storage.clone().keep_open_with(move || {
            let opened = RedbStorage::open_simulated(&disk, "limits");
            let checking = runtime.sleep(secs(1));
            async {
                checking.await;
                opened
            }
        }));
        for _ in 0..10 {
            let found = storage.get("k", &[Key::from(0_u64)]).await.expect("read");
            assert_eq!(found[0].as_ref(), Some(&document));
            world.run_for(millis(300)).await;
        }
        storage.load_mark("any").await.expect("it was opened again");
    });
}

async fn program_of_0_1_8(process: Process<Arc<Queue>>) -> Result<(), Error> {
    let disk = process.disk();
    let open = move || ready(RedbStorage::open_simulated(&disk, "limits"));
    let storage = Reopening::new(open().await?);
    let id = u64::from(process.host()) + 1;
    let listen = "0.0.0.0:7000".parse()?;
    let settings = NodeSettings { id, listen, seeds: "queue:7000".into(), secret: keys::secret(1) };
    let (node, starting) = queue::start(settings, RedbLog::in_memory(), storage.clone()).await?;
    node.spawn(storage.keep_open_with(open));
    let starting = starting.inspect_ok(|queue| process.ready(queue.clone()));
    queue::serve(&node, starting, process.terminated()).await
}

#[test]
#[ignore = "slow"]
fn a_program_that_reopens_the_file_itself_still_recovers() {
    check(0..1, |world| async move {
        world.name("queue", 0..3);
        let supervisor = Supervisor::restarting_after(secs(2));
        let queues = world.processes(3, supervisor, program_of_0_1_8).await;
        let queue = queues.get(0).expect("it runs");
        for fault in [DiskFault::Full, DiskFault::Failing] {
            world.now_goes_wrong().disk(0, fault);
            let mut number = 0;
            while queue.set_limit(format!("{number:01000}"), 1).await.is_ok() {
                number += 1;
            }
            world.run_for(secs(3)).await;
            world.calm().lasts(secs(10)).await;
            queue.set_limit("acme".into(), 1).await.expect("it has recovered");
            assert!(world.node(0).expect("it runs").readiness().is_ready());
        }
    });
}
