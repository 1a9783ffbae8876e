//! A blocking job that sleeps takes that long in virtual time.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use chinwag::{Code, service};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::output::assert_warns;
use chinwag_tests::reports::nothing;
use chinwag_tests::twice::twice_with_tokio;
use futures_util::future::join_all;
use tokio::task::spawn_blocking;

use super::clocks::on;

struct Archive;

#[service(name = "archive")]
impl Archive {
    #[method(name = "pack")]
    async fn pack(&self) {
        spawn_blocking(|| thread::sleep(secs(20))).await.expect("it ends");
    }
}

#[test]
fn a_job_of_twenty_seconds_does_not_answer_a_call_of_five() {
    twice_with_tokio(0..1, |world| async move {
        let nodes = world.cluster(2, |node| node.add_service(Archive)).await;
        let pack = async |timeout| ArchiveClient(nodes[0].client(2).timeout(timeout)).pack().await;
        assert_eq!(pack(secs(5)).await.expect_err("it is too slow").code, Code::DeadlineExceeded);

        let began = world.now();
        pack(secs(30)).await.expect("it answers");
        assert_eq!((world.now() - began).as_secs(), 20);
    });
}

#[test]
fn each_job_takes_the_time_of_its_own_sleeps() {
    twice_with_tokio(0..1, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        let began = world.now();
        let run = async |seconds| {
            let job = move || {
                let start = Instant::now();
                (0..seconds).for_each(|_| thread::sleep(secs(1)));
                start.elapsed().as_secs()
            };
            let measured = on(&nodes[0], move || spawn_blocking(job)).await.await;
            [measured.expect("it ends"), (world.now() - began).as_secs()]
        };
        assert_eq!(join_all([7, 0, 3, 3].map(run)).await, [[7; 2], [0; 2], [3; 2], [3; 2]]);
    });
}

#[test]
fn a_job_of_a_disk_takes_the_time_of_its_sleep() {
    check(0..1, async |world: World| {
        let nodes = world.cluster(1, nothing).await;
        let (disk, began) = (world.disk(0), world.now());
        let job = async move { disk.unblock(|| thread::sleep(secs(20))).await };
        nodes[0].runtime().spawn(job).await.expect("it ends");
        assert_eq!((world.now() - began).as_secs(), 20);
    });
}

/// Starts a job on `node` that adds 1 to `count`, and sleeps while it holds the lock.
async fn add_slowly(node: &chinwag::Node, count: &Arc<Mutex<u32>>) {
    let count = count.clone();
    let job = move || {
        let mut count = count.lock().expect("whole");
        thread::sleep(secs(20));
        *count += 1;
    };
    on(node, || drop(spawn_blocking(job))).await;
}

#[test]
fn a_wait_for_the_lock_of_a_sleeping_job_ends_that_sleep_with_a_warning() {
    assert_warns("a lock", &["host 0 blocks its thread for 20s"], || {
        twice_with_tokio(0..1, |world| async move {
            let nodes = world.cluster(1, nothing).await;
            let count = Arc::new(Mutex::new(0));
            // The second job waits for the first, and the task for the second.
            add_slowly(&nodes[0], &count).await;
            add_slowly(&nodes[0], &count).await;
            assert_eq!(on(&nodes[0], move || *count.lock().expect("whole")).await, 2);
        });
    });
}

#[test]
fn the_jobs_of_a_killed_process_free_their_locks_even_beside_an_endless_one() {
    twice_with_tokio(0..1, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        let count = Arc::new(Mutex::new(0));
        add_slowly(&nodes[1], &count).await;
        let endless = || loop {
            thread::sleep(secs(1));
        };
        on(&nodes[1], move || drop(spawn_blocking::<_, ()>(endless))).await;
        assert!(count.try_lock().is_err(), "the job is asleep");

        world.now_goes_wrong().kill(1);
        world.run_for(millis(10)).await;
        assert_eq!(*count.try_lock().expect("it is free"), 1);
    });
}
