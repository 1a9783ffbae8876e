//! The stalls of new tasks, and those while a program terminates.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag::point;
use chinwag_sim::FaultKind::{Pause, StalledTask};
use chinwag_sim::{Process, Supervisor, World, check, millis, secs};
use chinwag_tests::reports::{assert_says, is_replay, nothing, replay, report, token_of};

use super::super::chaos::only;

#[test]
fn a_new_task_of_a_node_stalls() {
    let text = report(0..20, async |world: World| {
        let nodes = world.cluster(1, nothing).await;
        world.chaos(only(10, StalledTask).with([Pause]));

        let latest = Arc::new(AtomicU64::new(0));
        let runtime = nodes[0].runtime().clone();
        nodes[0].spawn(async move {
            for number in 1..100 {
                let latest = latest.clone();
                let task =
                    async move { assert!(latest.swap(number, Relaxed) < number, "overtaken") };
                drop(runtime.spawn(task));
                runtime.sleep(millis(5)).await;
            }
        });
        world.run_for(secs(1)).await;
    });

    if !is_replay() {
        assert_says(&text, &["overtaken", "at the start of a task that was spawned at "]);
        let seed = token_of(&text).split('.').next().expect("a seed");
        assert_says(&replay(seed), &["overtaken"]);
    }
}

#[test]
fn the_stalls_of_a_shutdown_are_short_and_have_a_limit() {
    const POINTS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

    async fn main(world: World, process: Process<()>, sum_max: Arc<AtomicU64>) -> io::Result<()> {
        process.ready(());
        process.terminated().await;

        let mut sum = Duration::ZERO;
        for name in POINTS.iter().cycle().take(1_000) {
            let began = world.now();
            point(name).await;
            // A pause lasts for longer.
            let stall = world.now() - began;
            if stall < millis(200) {
                assert!(stall <= millis(8), "a stall of {stall:?}");
                sum += stall;
            }
            world.run_for(millis(1)).await;
        }
        sum_max.fetch_max(sum.as_millis().try_into().expect("it is short"), Relaxed);
        Ok(())
    }

    let sum_max = Arc::new(AtomicU64::new(0));
    check(0..10, async |world: World| {
        world.chaos(only(10, StalledTask).with([Pause]));
        let own_world = world.clone();
        let sum_max = sum_max.clone();
        let main = move |process| main(own_world.clone(), process, sum_max.clone());
        world.processes(1, Supervisor::default(), main).await;

        world.now_goes_wrong().leave(0);
        world.run_for(secs(20)).await;
    });
    assert!((90..=100).contains(&sum_max.load(Relaxed)), "{sum_max:?} ms");
}
