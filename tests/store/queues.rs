//! Work that would succeed without the queue of a replica also succeeds with it (PROTOCOL.md
//! §6.1.7). `tests/disk/queues` has the seeded program.

use std::sync::Arc;
use std::time::Duration;

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Consistency, Node, Status};
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_store::{Keyspace, StoreExtension};
use chinwag_tests::timed_disk::{Commits, Speed, TimedDisk};
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

/// Starts three replicas whose disks have this speed, and outlive their processes.
async fn start(world: &World, speed: Speed) -> Handles<Keyspace> {
    let disks = [(); 3].map(|()| Arc::<TimedDisk>::default());
    let own_disks = disks.clone();
    let boot = move |node: Node| {
        let disk = own_disks[usize::try_from(node.id().get() - 1).expect("few")].clone();
        async move {
            let store = node.add_extension(StoreExtension::new(disk).replicas_at_least(3)).await;
            store.map(|store| store.keyspace("k").expect("a name"))
        }
    };
    let (nodes, keyspaces) = world.cluster_of(3, boot).await;
    for node in &nodes {
        node.ready(secs(20)).await.expect("the store forms");
    }
    world.run_for(secs(6)).await;
    disks.iter().for_each(|disk| disk.set_speed(speed));
    keyspaces
}

/// Keeps a replica from fetching documents, so that their holder must send them.
struct NoFetches;

impl Interceptor for NoFetches {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.method() == "fetch" {
            Err(Status::new(Code::Unavailable, "dropped"))
        } else {
            Ok(())
        }
    }
}

#[test]
#[ignore = "slow"]
fn batches_of_the_same_keys_keep_their_order_while_other_callers_give_up() {
    for dropped in [1, 20] {
        check(0..1, move |world| async move {
            let keyspaces = start(&world, Speed::keys_per_second(100, Commits::InTurn)).await;
            let keyspace = keyspaces.get(0).expect("it runs");
            let batch = async |number: u32| {
                world.run_for(millis(100) * number).await;
                let values = (0..20_u64).map(|key| (key, number.to_string()));
                keyspace.put_many(values, Consistency::Quorum).await.expect("written").version
            };
            let unrelated = async |number: u32| {
                world.run_for(secs(2) + millis(20) * number).await;
                let values = (0..dropped).map(|key| (u64::from(100 * (number + 1) + key), "1"));
                let put = async { drop(keyspace.put_many(values, Consistency::Quorum).await) };
                or(put, world.run_for(secs(1))).await;
            };
            let batches = join_all((0..30).map(batch));
            let (versions, _) = zip(batches, join_all((0..dropped).map(unrelated))).await;
            let last = (0..30).max_by_key(|number| versions[*number]);
            assert!(versions.is_sorted(), "the keys end with batch {last:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_light_load_on_slow_syncs_does_not_slow_the_spreading_of_keys() {
    const KEYS: u64 = 20_000;
    check(0..1, |world| async move {
        let keyspaces = start(&world, Speed { sync: millis(100), ..Speed::default() }).await;
        let on = |host| keyspaces.get(host).expect("it runs");
        let batches = || (0..KEYS).step_by(1_000).map(|start| start..start + 1_000);
        // The replica gets the keys alone, and then restarts, so that it has a small window.
        world.now_goes_wrong().lasting(secs(3)).partition([0], [1, 2]);
        let written = async {
            world.run_for(millis(1)).await;
            for keys in batches() {
                let values = keys.map(|key| (key, "1"));
                on(0).put_many(values, Consistency::None).await.expect("written");
            }
            world.now_goes_wrong().kill(0);
        };
        zip(written, world.run_for(secs(3))).await;
        for host in [1, 2] {
            world.node(host).expect("it runs").add_interceptor(Role::Outbound, NoFetches);
        }
        world.start(0).await;
        while keyspaces.get(0).is_none() {
            world.run_for(millis(100)).await;
        }
        let light = async {
            loop {
                on(0).put("light", "1", Consistency::None).await.expect("written");
                world.run_for(secs(1)).await;
            }
        };
        let spread = async {
            let began = world.now();
            for keyspace in [on(1), on(2)] {
                for keys in batches() {
                    let read = || keyspace.documents(keys.clone(), Consistency::None);
                    while read().await.expect("read").contains(&None) {
                        world.run_for(millis(500)).await;
                    }
                }
            }
            world.now() - began
        };
        let took = or(spread, light).await;
        println!("the keys spread in {took:?}");
        assert!(took < secs(10), "the keys spread in {took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_burst_on_slow_syncs_needs_few_of_them() {
    check(0..1, |world| async move {
        let speed = Speed { sync: millis(400), key: Duration::ZERO, commits: Commits::Grouped };
        let keyspace = start(&world, speed).await.get(0).expect("it runs");
        let began = world.now();
        let put = |key: u64| keyspace.put(key, "1", Consistency::None);
        assert!(join_all((0..1_500).map(put)).await.iter().all(Result::is_ok));
        let took = world.now() - began;
        assert!(took < secs(3), "the burst takes {took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_hasty_caller_does_not_keep_the_window_of_a_slow_disk_small() {
    check(0..1, |world| async move {
        let speed = Speed { sync: millis(400), key: Duration::ZERO, commits: Commits::Grouped };
        let keyspace = start(&world, speed).await.get(0).expect("it runs");
        let batch = async |number: u32| {
            let values = (0..10).map(|key| (u64::from(10 * number + key), "1"));
            keyspace.put_many(values, Consistency::Quorum).await.expect("written");
        };
        let hasty = async {
            for number in 1_000..1_040 {
                or(batch(number), world.run_for(millis(250))).await;
            }
            0
        };
        let patient = async { join_all((0..200).map(batch)).await.len() };
        assert_eq!(or(hasty, patient).await, 200, "the burst outlasts 10 s of hasty calls");
    });
}
