//! Three healthy replicas that get more `Quorum` writes than their disks save (PROTOCOL.md §6.1.7).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Consistency::{self, Quorum};
use chinwag::Node;
use chinwag_sim::{World, millis, secs};
use chinwag_store::{Keyspace, StoreExtension, WriteError, Written};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::timed_disk::{Commits, Speed, TimedDisk};
use futures_lite::future::{or, poll_once};
use futures_util::future::join_all;

struct Cluster {
    world: World,
    nodes: Vec<Node>,
    keyspaces: Vec<Keyspace>,
}

/// Writes that begin at a steady rate, whether or not earlier ones have ended.
#[derive(Clone, Copy, Debug)]
struct Load {
    writes: u32,
    interval: Duration,
    /// The number of keys in each write.
    keys: u64,
    /// The number of replicas that take the writes in turn.
    writers: usize,
    /// The time after which a caller gives up.
    patience: Duration,
}

/// The disk that the replicas have measured before their disks get slow.
#[derive(Clone, Copy, PartialEq)]
enum Past {
    NoDisk,
    FastDisk,
}

impl Past {
    fn cases() -> [Case<Self>; 2] {
        [
            case("no write before", [0], Self::NoDisk),
            case("a fast disk before", [1], Self::FastDisk),
        ]
    }
}

impl Cluster {
    async fn start(world: &World, speed: Speed, past: Past) -> Self {
        let boot = |node: Node| async move {
            let disk = Arc::<TimedDisk>::default();
            let store = StoreExtension::new(disk.clone()).replicas_at_least(3);
            let store = node.add_extension(store).await;
            store.map(|store| (disk, store.keyspace("k").expect("a name")))
        };
        let (nodes, replicas) = world.cluster_of(3, boot).await;
        for node in &nodes {
            node.ready(secs(20)).await.expect("the store forms");
        }
        world.run_for(secs(6)).await;
        let mut keyspaces = Vec::new();
        for host in 0..3 {
            let (disk, keyspace) = replicas.get(host).expect("it runs");
            if past == Past::FastDisk {
                keyspace.put("first", "1", Consistency::None).await.expect("written");
            }
            disk.set_speed(speed);
            keyspaces.push(keyspace);
        }
        Self { world: world.clone(), nodes, keyspaces }
    }

    async fn put(&self, host: usize, keys: Range<u64>) -> Result<Written, WriteError> {
        if keys.end == keys.start + 1 {
            return self.keyspaces[host].put(keys.start, "1", Quorum).await;
        }
        self.keyspaces[host].put_many(keys.map(|key| (key, "1")), Quorum).await
    }

    /// Returns how many writes of `load` succeed. All nodes must stay ready.
    async fn successes(&self, load: Load) -> u32 {
        let write = async |number: u32| {
            self.world.run_for(load.interval * number).await;
            let host = number as usize % load.writers;
            let first = u64::from(number) * load.keys;
            let put = self.put(host, first..first + load.keys);
            let ended = self.nodes[host].runtime().timeout(load.patience, put).await;
            u32::from(matches!(ended, Ok(Ok(_))))
        };
        let writes = async { join_all((0..load.writes).map(write)).await.into_iter().sum() };
        let watch = async {
            loop {
                for readiness in self.nodes.iter().map(Node::readiness) {
                    assert!(readiness.is_ready(), "{readiness:?} under {load:?}");
                }
                self.world.run_for(millis(250)).await;
            }
        };
        or(writes, watch).await
    }
}

#[test]
#[ignore = "slow"]
fn a_burst_of_batches_succeeds_whole() {
    for (commits, writers) in [(Commits::InTurn, 1), (Commits::Grouped, 3)] {
        check_cases(1..2, &Past::cases(), move |world, past| async move {
            let cluster =
                Cluster::start(&world, Speed::keys_per_second(5_000, commits), past).await;
            let interval = Duration::ZERO;
            let load = Load { writes: 60, interval, keys: 1_000, writers, patience: secs(20) };
            assert_eq!(cluster.successes(load).await, 60, "{commits:?} under {load:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn at_twice_the_capacity_most_of_it_does_useful_work() {
    for commits in [Commits::InTurn, Commits::Grouped] {
        for writers in [1, 3] {
            check_cases(1..2, &Past::cases(), move |world, past| async move {
                let cluster =
                    Cluster::start(&world, Speed::keys_per_second(100, commits), past).await;
                let interval = millis(50);
                let load = Load { writes: 1_200, interval, keys: 10, writers, patience: secs(5) };
                let count = cluster.successes(load).await;
                assert!(count > 420, "{count} of 600 with {commits:?} under {load:?}");
                world.run_for(secs(5)).await;
                let light = Load { writes: 10, interval: millis(500), patience: secs(1), ..load };
                assert_eq!(cluster.successes(light).await, 10, "{commits:?} after {load:?}");
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn slow_syncs_on_all_replicas_fail_no_write() {
    for commits in [Commits::Grouped, Commits::Parallel] {
        check_cases(0..1, &Past::cases(), move |world, past| async move {
            let speed = Speed { sync: millis(1_500), key: Duration::ZERO, commits };
            let cluster = Cluster::start(&world, speed, past).await;
            let interval = millis(50);
            let load = Load { writes: 600, interval, keys: 10, writers: 3, patience: secs(8) };
            assert_eq!(cluster.successes(load).await, 600, "{commits:?}");
        });
    }
}

#[test]
fn a_write_that_is_cancelled_in_the_queue_is_not_stored() {
    // With no write before, the window is still smaller than the first batch.
    check_cases(0..1, &Past::cases(), |world, past| async move {
        let cluster =
            Cluster::start(&world, Speed::keys_per_second(300, Commits::InTurn), past).await;
        let mut ahead = Box::pin(cluster.put(0, 100..400));
        assert!(poll_once(&mut ahead).await.is_none());
        // The first put waits alone, and the others in a group.
        let mut puts = Vec::from_iter((0..5).map(|key| Box::pin(cluster.put(0, key..key + 1))));
        assert!(poll_once(join_all(&mut puts)).await.is_none());
        world.run_for(millis(500)).await;
        let wanted = [puts.remove(2), puts.remove(3)];
        drop(puts);
        let written = join_all(wanted).await;
        let version = |at: usize| Some(written[at].as_ref().expect("written").version);
        let held = cluster.keyspaces[0].documents(0..5, Consistency::All).await.expect("read");
        let held = Vec::from_iter(held.into_iter().map(|it| Some(it?.version)));
        assert_eq!(held, [None, None, version(0), None, version(1)]);
    });
}

#[test]
#[ignore = "slow"]
fn a_patient_caller_gets_its_turn_while_others_give_up() {
    check_cases(0..1, &Past::cases(), |world, past| async move {
        let cluster =
            Cluster::start(&world, Speed::keys_per_second(10, Commits::InTurn), past).await;
        let interval = millis(25);
        let load = Load { writes: 1_400, interval, keys: 1, writers: 1, patience: secs(5) };
        let patient = async {
            world.run_for(secs(20)).await;
            for result in join_all((0..5).map(|key| cluster.put(0, key..key + 2))).await {
                result.expect("written");
            }
            None
        };
        let successes = or(patient, async { Some(cluster.successes(load).await) }).await;
        assert_eq!(successes, None, "the patient callers have waited for the end of the load");
    });
}
