//! Timers, tasks and channels work, and repeat.

use std::time::Duration;

use chinwag::Node;
use chinwag_sim::{millis, secs, step};
use chinwag_tests::twice::twice_with_tokio;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, LocalSet, spawn_blocking, spawn_local, yield_now};
use tokio::time::{Instant, interval, sleep, timeout};

use super::on;
use chinwag_tests::echo::{Echo, Hang, Who};
use chinwag_tests::reports::nothing;

#[test]
fn timers_follow_the_clock_of_their_host_to_the_millisecond() {
    twice_with_tokio(0..2, |world| async move {
        let nodes = timeout(secs(5), world.cluster(2, nothing)).await.expect("it forms");
        world.now_goes_wrong().clock(1, step(secs(500)).drift_ppm(100_000));
        let wait = || async {
            let (began, mut ticks) = (Instant::now(), interval(millis(500)));
            for _ in 0..=20 {
                ticks.tick().await;
            }
            sleep(secs(1)).await;
            began.elapsed()
        };
        for (node, takes) in [(None, 11), (Some(&nodes[0]), 11), (Some(&nodes[1]), 10)] {
            let began = world.now();
            let measured =
                if let Some(node) = node { on(node, wait()).await } else { wait().await };
            assert!((secs(11)..=millis(11_001)).contains(&measured), "{measured:?}");
            assert!((world.now() - began).abs_diff(secs(takes)) <= millis(1));
        }
    });
}

#[test]
fn calls_and_channels_gain_no_latency() {
    twice_with_tokio(0..2, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Echo)).await;
        let client = nodes[0].client::<Echo>(2);
        assert!(timeout(millis(50), client.call(&Hang)).await.is_err());

        let began = world.now();
        let (sender, mut receiver) = mpsc::channel(1);
        tokio::spawn(async move { while sender.send(()).await.is_ok() {} });
        let receive = async move {
            for _ in 0..100 {
                receiver.recv().await.expect("it sends for ever");
            }
        };
        on(&nodes[1], receive).await;
        yield_now().await;
        assert_eq!(world.now(), began);

        on(&nodes[0], async move { client.call(&Who).await.expect("answered") }).await;
        assert!(world.now() - began <= millis(1), "a round trip takes no longer");
    });
}

#[test]
fn select_and_watch_choose_by_the_seed() {
    let orders = twice_with_tokio(0..2, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        let choose = || async {
            let mut branches = Vec::new();
            for _ in 0..32 {
                branches.push(tokio::select! { () = async {} => 0, () = async {} => 1 });
            }
            let (sender, mut tasks) = (watch::Sender::new(()), JoinSet::new());
            for number in 0..16 {
                let mut receiver = sender.subscribe();
                tasks.spawn(async move { receiver.changed().await.map_or(-1, |()| number) });
            }
            sleep(millis(1)).await;
            sender.send_replace(());
            [branches, tasks.join_all().await]
        };
        [choose().await, on(&nodes[0], choose()).await].concat()
    });
    assert!(orders[0].iter().zip(&orders[1]).all(|(one, other)| one != other), "{orders:?}");
}

#[test]
fn blocking_jobs_run_in_order_and_take_no_virtual_time() {
    twice_with_tokio(0..2, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        let work = || async {
            let mut jobs = JoinSet::new();
            for number in 0..8 {
                jobs.spawn_blocking(move || number);
            }
            assert!(jobs.join_all().await.into_iter().eq(0..8));
            let nested = spawn_blocking(|| spawn_blocking(|| 7)).await.expect("it ends");
            assert_eq!(nested.await.expect("it ends"), 7);
        };
        let began = world.now();
        work().await;
        on(&nodes[0], work()).await;
        assert_eq!(world.now(), began);
    });
}

#[test]
fn tasks_of_the_story_can_control_the_world() {
    twice_with_tokio(0..1, |world| async move {
        world.cluster(3, nothing).await;
        let restart = |host| {
            let world = world.clone();
            async move {
                world.restart(host).await;
                world.calm().converges_within(secs(60)).await;
            }
        };
        let both = async { tokio::try_join!(tokio::spawn(restart(1)), spawn_local(restart(2))) };
        LocalSet::new().run_until(both).await.expect("both end");
        assert_eq!(world.node(2).expect("it runs").members().live(), 3);
    });
}

#[test]
fn a_loop_over_a_closed_channel_yields_wherever_it_runs() {
    twice_with_tokio(0..1, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        let spin = || async {
            let ((_, mut closed), other) = (mpsc::channel::<()>(1), tokio::spawn(async {}));
            for _ in 0..10_000 {
                closed.recv().await;
            }
            other.is_finished()
        };
        assert!(spin().await);
        assert!(nodes[0].runtime().spawn(spin()).await.expect("the node runs"));
    });
}

#[test]
#[ignore = "slow"]
fn time_passes_while_a_task_spins() {
    twice_with_tokio(0..1, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        let spin = || async {
            let began = Instant::now();
            while began.elapsed() < Duration::from_millis(1) {
                yield_now().await;
            }
        };
        let began = world.now();
        spin().await;
        tokio::spawn(spin()).await.expect("it ends");
        on(&nodes[0], spin()).await;
        assert_eq!((world.now() - began).as_millis(), 3);
    });
}
