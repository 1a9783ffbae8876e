//! `Instant`, `SystemTime`, and code that blocks its thread.

use std::sync::{Condvar, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use chinwag::Node;
use chinwag_sim::__internals::base::clock::WALL_START;
use chinwag_sim::{Finding, World, check, check_bytes, millis, secs, step};
use chinwag_tests::reports::{assert_found_and_replayed, nothing};

pub(super) async fn on<T: Send + 'static>(
    node: &Node,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    node.runtime().spawn(async { work() }).await.expect("the node runs")
}

/// Returns the time by the wall clock since the start of every simulated world.
pub(super) fn wall() -> Duration {
    let start = UNIX_EPOCH + Duration::from_nanos(WALL_START.as_nanos());
    SystemTime::now().duration_since(start).expect("that was in 2023")
}

#[test]
fn each_host_has_its_own_clocks_with_their_faults() {
    check(0..2, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        let start = Instant::now();
        world.now_goes_wrong().clock(1, step(secs(100)).drift_ppm(100_000));
        world.run_for(secs(30)).await;
        let read = move || (start.elapsed(), wall());
        assert_eq!(read(), (secs(30), world.now()));
        assert_eq!(on(&nodes[0], read).await, (secs(30), world.now()));
        assert_eq!(on(&nodes[1], read).await, (secs(33), world.now() + secs(103)));
    });
}

#[test]
fn the_destructors_of_a_killed_process_read_its_clock() {
    struct Stamp(mpsc::Sender<Duration>);

    impl Drop for Stamp {
        fn drop(&mut self) {
            _ = self.0.send(wall());
        }
    }

    check(0..1, |world| async move {
        let (nodes, (sender, stamps)) = (world.cluster(2, nothing).await, mpsc::channel());
        nodes[1].spawn(async {
            let _stamp = Stamp(sender);
            std::future::pending::<()>().await;
        });
        world.now_goes_wrong().clock(1, step(secs(100)));
        world.at(secs(3)).kill(1);
        world.run_for(secs(3)).await;
        assert_eq!(stamps.try_recv(), Ok(secs(103)));
    });
}

#[test]
fn a_sleep_or_a_busy_loop_moves_its_hosts_clock_which_never_goes_back() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        let start = Instant::now();
        on(&nodes[0], move || while start.elapsed() < millis(2) {}).await;
        on(&nodes[0], || thread::sleep(secs(3_600))).await;
        world.run_for(secs(1)).await;
        assert_eq!(on(&nodes[0], move || start.elapsed()).await, secs(3_600) + millis(2));
        assert_eq!(on(&nodes[1], move || start.elapsed()).await, secs(1));
    });
}

#[test]
fn a_timed_wait_expires_after_its_time_or_is_ended_by_another_thread() {
    check(0..1, |world| async move {
        world.tolerate(Finding::NoHosts);
        let (start, mutex) = (Instant::now(), Mutex::new(()));
        let waited =
            Condvar::new().wait_timeout_while(mutex.lock().unwrap(), millis(20), |()| true);
        assert!(waited.unwrap().1.timed_out());
        assert_eq!(start.elapsed().as_millis(), 20);

        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            thread::sleep(millis(50));
            sender.send(())
        });
        assert_eq!(receiver.recv_timeout(secs(60)), Ok(()));
        assert_eq!(start.elapsed().as_millis(), 20);
    });
}

#[test]
fn threads_outside_a_run_keep_the_real_clocks() {
    let is_real = || {
        let start = Instant::now();
        thread::sleep(millis(2));
        start.elapsed() > millis(2) && wall() > secs(365 * 86_400)
    };
    let story = |world: World| async move {
        world.tolerate(Finding::NoHosts);
        assert!(!is_real() && thread::spawn(is_real).join().unwrap());
    };
    check(0..1, story);
    check_bytes(&[], story);
    assert!(is_real());
}

#[test]
fn a_new_process_reads_the_same_times() {
    assert_found_and_replayed(0..1, &["it is Instant"], |world| async move {
        let nodes = world.cluster(1, nothing).await;
        on(&nodes[0], || thread::sleep(millis(7))).await;
        on(&nodes[0], || thread::park_timeout(millis(1))).await;
        let (instant, wall) = on(&nodes[0], || (Instant::now(), wall())).await;
        panic!("it is {instant:?} and {wall:?}");
    });
}
