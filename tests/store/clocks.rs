//! Wall clocks that jump, or are set back (PROTOCOL.md §6.2.5, §6.5.2).

use std::assert_matches;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Consistency::{None as Local, Quorum};
use chinwag::Node;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs, step, step_back};
use chinwag_store::{Keyspace, OpenError, Store, StoreExtension, WriteError};
use chinwag_tests::log::Log;
use chinwag_tests::seeds;
use futures_util::future::{join, join_all};

use crate::cluster::{Disks, open_disk};
use crate::deployment::{Deployment, Shape};

const JUMP: Duration = secs(15 * 3_600);

/// Starts three replicas whose regular exchanges are too rare to bring new readings.
async fn three(world: &World) -> Deployment {
    let configure = |extension: StoreExtension| extension.exchange_interval(secs(3_600));
    let deployment = Deployment::start(world, Shape { configure, ..Shape::new(3, 3) }).await;
    world.run_for(secs(5)).await;
    deployment
}

async fn jump(world: &World, hosts: impl IntoIterator<Item = u32>) {
    for host in hosts {
        world.now_goes_wrong().clock(host, step(JUMP));
    }
    world.run_for(millis(1)).await;
}

async fn assert_refused(keyspace: &Keyspace, key: u64) {
    let refused = keyspace.put(key, "x", Local).await;
    assert_matches!(refused, Err(WriteError::Clock));
}

#[test]
fn writes_go_on_when_all_clocks_jump() {
    check(0..2, |world| async move {
        let log = Log::warnings();
        let deployment = three(&world).await;
        jump(&world, 0..3).await;

        deployment.keyspace(0).put(0, "x", Local).await.expect("a single write");
        let keyspace = deployment.keyspace(1);
        for written in join_all((0..50).map(|key| keyspace.put(key, "x", Quorum))).await {
            written.expect("a write in a group");
        }
        assert_eq!(log.take("the wall clock of this node is wrong"), [""; 0]);
    });
}

#[test]
fn a_write_succeeds_as_soon_as_the_other_clocks_have_jumped_too() {
    check(0..1, |world| async move {
        let keyspace = three(&world).await.keyspace(0);
        jump(&world, [0]).await;
        assert_refused(&keyspace, 1).await;

        // One peer's answer is enough, so the write does not wait for the paused one.
        jump(&world, [1, 2]).await;
        world.now_goes_wrong().lasting(secs(2)).pause(2);
        let began = world.now();
        keyspace.put(1, "x", Local).await.expect("the clocks agree again");
        assert!(world.now() - began < millis(100));
    });
}

#[test]
fn a_refusal_does_not_wait_for_a_paused_peer() {
    check(0..2, |world| async move {
        let keyspace = three(&world).await.keyspace(0);
        world.now_goes_wrong().lasting(secs(4)).pause(2);
        jump(&world, [0]).await;

        for key in 0..3 {
            let began = world.now();
            assert_refused(&keyspace, key).await;
            assert!(world.now() - began < millis(100), "{:?}", world.now() - began);
        }
    });
}

/// The near peer confirms the refusal first, but the far one then agrees with the local clock.
#[test]
#[ignore = "slow"]
fn a_refusal_waits_for_a_peer_that_is_merely_far() {
    check(0..1, |world| async move {
        let keyspace = three(&world).await.keyspace(0);
        let quality = Quality { delay: millis(150), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![2], to: vec![0, 1], quality });
        world.run_for(secs(30)).await;

        jump(&world, [0, 2]).await;
        keyspace.put(1, "x", Local).await.expect("only one of two peers contradicts its clock");
    });
}

#[test]
fn concurrent_writes_share_one_refresh_of_the_readings() {
    check(0..1, |world| async move {
        let deployment = three(&world).await;
        let keyspace = deployment.keyspace(0);
        jump(&world, [0]).await;

        let bytes_out = || deployment.store(0).stats().bytes_out;
        let before = bytes_out();
        assert_refused(&keyspace, 0).await;
        let of_one = bytes_out() - before;
        join_all((0..50).map(|key| assert_refused(&keyspace, key))).await;
        assert!(of_one > 0);
        assert_eq!(bytes_out() - before, 2 * of_one);
    });
}

#[test]
fn the_old_readings_stand_if_no_peer_answers() {
    check(0..1, |world| async move {
        let deployment = three(&world).await;
        let keyspace = deployment.keyspace(0);
        deployment.split(&[0], secs(60));
        jump(&world, 0..3).await;

        let began = world.now();
        let later = async {
            world.run_for(secs(1)).await;
            assert_refused(&keyspace, 2).await;
        };
        join(assert_refused(&keyspace, 1), later).await;
        assert!(world.now() - began < millis(5_100), "{:?}", world.now() - began);
    });
}

/// A node whose clock is behind raises its epoch when it hears of its previous run. A write that it
/// has begun before can then travel on a connection of the new epoch.
#[test]
#[ignore = "slow"]
fn no_write_is_refused_for_its_epoch_after_restarts_with_clocks_set_back() {
    check(seeds!(quick: 1, whole: 6), |world| async move {
        let disks = Disks::default();
        let failures = Arc::new(Mutex::new(Vec::new()));
        let noted = failures.clone();
        let boot = move |node: Node| {
            let disk = open_disk(disks.of(node.id()), &node);
            disk.hooks.stalls.store(50, Relaxed);
            let noted = noted.clone();
            async move {
                let store =
                    node.add_extension(StoreExtension::new(disk).replicas_at_least(3)).await?;
                node.spawn(keep_writing(store.clone(), noted));
                Ok::<_, OpenError>(store)
            }
        };
        let (_, stores) = world.cluster_of(3, boot).await;
        world.run_for(secs(2)).await;

        for host in [1, 2] {
            world.now_goes_wrong().clock(host, step_back(secs(600)));
            world.now_goes_wrong().lasting(secs(1)).kill(host);
        }
        let apart = millis(1_000 + 100 * u64::from(world.choose(10)));
        world.now_goes_wrong().lasting(apart).partition([0], [1, 2]);
        world.run_for(secs(8)).await;

        let failures = failures.lock().expect("whole").clone();
        assert!(!failures.iter().any(|failure| failure.contains("epoch")), "{failures:?}");
        for host in 0..3 {
            let stats = stores.get(host).expect("it runs").stats();
            assert!(stats.refused == 0 && stats.written > 0, "host {host}: {stats:?}");
        }
    });
}

async fn keep_writing(store: Store, failures: Arc<Mutex<Vec<String>>>) {
    let keyspace = store.keyspace("k").expect("a name");
    loop {
        if let Err(error) = keyspace.put(1, "x", Quorum).await {
            failures.lock().expect("whole").push(error.to_string());
        }
        let Some(node) = Node::current() else { return };
        let pause = node.sleep(millis(1));
        drop(node);
        pause.await;
    }
}
