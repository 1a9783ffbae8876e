//! std's clocks and randomness beside those of tokio.

use std::collections::BTreeSet;
use std::time::Instant;

use chinwag_sim::{check_bytes_isolated, secs, step};
use chinwag_tests::reports::{assert_found_and_replayed, nothing};
use chinwag_tests::twice::twice_with_tokio;
use tokio::task::spawn_blocking;

use super::clocks::{on, wall};
use super::randomness::hash;

#[test]
fn the_instants_of_std_and_tokio_agree_also_after_a_restart() {
    twice_with_tokio(0..1, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        world.run_for(secs(3)).await;
        world.restart(1).await;
        world.run_for(secs(1)).await;
        let both = || [Instant::now(), tokio::time::Instant::now().into_std()];
        for node in [&nodes[0], &world.node(1).expect("it has restarted")] {
            assert_eq!([on(node, both).await, both()], [[Instant::now(); 2]; 2]);
        }
    });
}

#[test]
fn a_blocking_job_has_the_clock_and_randomness_of_its_host_also_in_a_new_process() {
    assert_found_and_replayed(0..1, &["the hashes are"], |world| async move {
        world.use_tokio().await;
        let nodes = world.cluster(2, nothing).await;
        world.now_goes_wrong().clock(1, step(secs(100)));
        world.run_for(secs(1)).await;
        let job = on(&nodes[1], || spawn_blocking(|| (wall(), hash()))).await;
        let (time, of_job) = job.await.expect("it ends");
        assert_eq!(time, world.now() + secs(100));
        panic!("the hashes are {of_job} and {}", hash());
    });
}

/// The engine waits at most a minute of real time for a job. A simulated sleep must not count.
#[test]
fn a_blocking_job_can_sleep_for_longer_than_the_engine_waits() {
    twice_with_tokio(0..1, |world| async move {
        world.cluster(1, nothing).await;
        let start = Instant::now();
        let job = spawn_blocking(|| {
            std::thread::sleep(secs(600));
            std::thread::park_timeout(chinwag_sim::millis(20));
        });
        job.await.expect("it ends");
        assert_eq!(start.elapsed().as_secs(), 600);
    });
}

#[test]
fn the_order_of_select_varies_between_inputs() {
    let mut orders = BTreeSet::new();
    for byte in 0..20 {
        check_bytes_isolated(&[byte], async |world| {
            world.use_tokio().await;
            let nodes = world.cluster(1, nothing).await;
            let race = async {
                tokio::select! { () = async {} => 1, () = async {} => 2 }
            };
            orders.insert(nodes[0].runtime().spawn(race).await.expect("it runs"));
        });
    }
    assert_eq!(orders.len(), 2);
}
