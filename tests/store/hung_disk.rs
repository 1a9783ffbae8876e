//! Operations on a replica whose storage answers late, or not at all.

use std::assert_matches;
use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::monitoring::Health;
use chinwag::protocol::time::Instant;
use chinwag::{Bytes, Consistency, Node, NodeRuntime};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{IsKept, Key, Keyspace, ReadError, StoreExtension, WriteError};
use chinwag_tests::hooked::{Call, Hooked, Hooks};
use futures_util::future::{join, join_all};
use tokio::sync::RwLock;

/// The hooks of a storage whose reads or writes wait while the test holds their lock.
#[derive(Default)]
struct Hanging {
    reads: RwLock<()>,
    writes: RwLock<()>,
    /// The number of merges that have begun.
    merges: AtomicUsize,
    /// Whether the next merge never returns.
    loses_next_merge: AtomicBool,
    /// The time that a transaction takes.
    commit_time: Mutex<Duration>,
    /// The end of the latest transaction, which may not have begun yet.
    busy_until: Mutex<Instant>,
}

impl Hanging {
    fn set_commit_time(&self, time: Duration) {
        *self.commit_time.lock().expect("no panic") = time;
    }

    /// Waits as for a group commit: for the running transaction, and then for the next one.
    async fn commit(&self) {
        drop(self.writes.read().await);
        let time = *self.commit_time.lock().expect("no panic");
        if time.is_zero() {
            return;
        }
        let runtime = NodeRuntime::current();
        let now = runtime.now().mono;
        let latest = *self.busy_until.lock().expect("no panic");
        let has_begun = latest < now + time;
        let end = if has_begun { latest.max(now) + time } else { latest };
        *self.busy_until.lock().expect("no panic") = end;
        runtime.sleep_until(end).await;
    }
}

impl Hooks for Hanging {
    type Error = !;
    type State = ();

    async fn before(&self, call: Call<'_>) -> Result<(), !> {
        if let Call::Merge(_) = call {
            self.merges.fetch_add(1, SeqCst);
            if self.loses_next_merge.swap(false, SeqCst) {
                return std::future::pending().await;
            }
        }

        if call.is_write() {
            self.commit().await;
        } else if call.reads_documents() {
            drop(self.reads.read().await);
        }
        Ok(())
    }
}

/// Starts three replicas. Returns the node, the storage and a keyspace of the first, and a keyspace
/// of the second.
async fn cluster(world: &World) -> (Node, Arc<Hooked<Hanging>>, Keyspace, Keyspace) {
    let boot = |node: Node| async move {
        let storage = Arc::<Hooked<Hanging>>::default();
        let store = StoreExtension::new(storage.clone()).replicas_at_least(3);
        let store = node.add_extension(store).await;
        store.map(|store| (storage, store.keyspace("k").expect("a name")))
    };
    let (mut nodes, replicas) = world.cluster_of(3, boot).await;
    for node in &nodes {
        node.ready(secs(20)).await.expect("the store forms");
    }
    let (storage, own) = replicas.get(0).expect("it runs");
    own.put("old", "1", Consistency::All).await.expect("written");
    (nodes.remove(0), storage, own, replicas.get(1).expect("it runs").1)
}

/// Returns the error of `operation`, which must come at the default timeout.
async fn error_of<T: Debug, E>(node: &Node, operation: impl Future<Output = Result<T, E>>) -> E {
    let began = node.now().mono;
    let ended = node.runtime().timeout(millis(5_010), operation).await;
    assert!(node.now().mono.since(began) > millis(4_900), "it has given up early");
    ended.expect("it ends at its timeout").expect_err("the disk hangs")
}

#[test]
fn writes_end_at_their_timeout_and_do_not_pile_up() {
    check(0..1, |world| async move {
        let (node, storage, own, other) = cluster(&world).await;
        let hang = storage.hooks.writes.write().await;
        // The first write runs alone, the next ones in a group, and the last ones wait for memory.
        let lens = [1; 4].into_iter().chain([1 << 20; 34]);
        let zeros = Bytes::from(vec![0; 1 << 20]);
        let put = |(key, len): (u64, usize)| own.put(key, zeros.slice(..len), Consistency::Quorum);
        let puts = (0..).zip(lens).map(|it| error_of(&node, put(it)));
        for error in join_all(puts).await {
            assert_matches!(error, WriteError::Storage(_), "{error}");
            assert_eq!(error.is_kept(), IsKept::Maybe);
        }
        let merges = storage.hooks.merges.load(SeqCst);
        for _ in 0..100 {
            own.delete("old", Consistency::None).await.expect_err("the disk hangs");
        }
        other.put("new", "2", Consistency::Quorum).await.expect("two of three");
        world.run_for(secs(2)).await;
        assert_eq!(storage.hooks.merges.load(SeqCst), merges);
        assert_eq!(node.health(), Health::Failed);
        assert_eq!(own.get("old", Consistency::Quorum).await.expect("read"), Some("1".into()));

        // Kill the peers, because replicating the large values would only slow the test down.
        (1..3).for_each(|host| world.now_goes_wrong().kill(host));
        world.run_for(millis(1)).await;
        drop(hang);
        node.ready(secs(1)).await.expect("it recovers");
        assert!(own.get(0_u64, Consistency::None).await.expect("read").is_some());
        own.put("new", "3", Consistency::None).await.expect("written");
    });
}

#[test]
fn a_read_that_must_repair_the_local_replica_ends_at_its_timeout() {
    check(0..1, |world| async move {
        let (node, storage, own, other) = cluster(&world).await;
        let hang = storage.hooks.writes.write().await;
        other.put("old", "2", Consistency::None).await.expect("written");
        let error = error_of(&node, own.get("old", Consistency::All)).await;
        assert_matches!(error, ReadError::Storage(_), "{error}");
        drop(hang);
        world.run_for(millis(1)).await;
        assert_eq!(own.get("old", Consistency::All).await.expect("read"), Some("2".into()));
    });
}

#[test]
fn reads_and_listings_end_at_their_timeout() {
    check(0..1, |world| async move {
        let (node, storage, own, _) = cluster(&world).await;
        let _hang = (storage.hooks.reads.write().await, storage.hooks.writes.write().await);
        let gets = [Consistency::None, Consistency::Quorum, Consistency::Quorum];
        let mut errors = join_all(gets.map(|level| error_of(&node, own.get("old", level)))).await;
        errors.push(error_of(&node, own.keys(.., 10)).await);
        errors.push(error_of(&node, own.scan(Key::from(0_u64).., 10)).await);
        assert!(errors.iter().all(|it| matches!(it, ReadError::Storage(_))), "{errors:?}");
        assert_eq!(node.health(), Health::Failed);
    });
}

/// Begins a `Quorum` put three times a second for 40 s. Returns the time that the slowest took.
async fn slowest_of_steady_puts(world: &World, keyspace: &Keyspace) -> Duration {
    let put = async |number: u64| {
        world.run_for(millis(333 * number)).await;
        let began = world.now();
        if let Err(error) = keyspace.put(number, "1", Consistency::Quorum).await {
            assert_ne!(error.is_kept(), IsKept::No, "{error}");
        }
        world.now() - began
    };
    join_all((0..120).map(put)).await.into_iter().max().expect("there are puts")
}

#[test]
#[ignore = "slow"]
fn a_write_outlasts_its_timeout_only_while_the_disk_advances() {
    // The time of a commit, and the times between which the slowest put ends.
    let cases =
        [(3, secs(5)..millis(6_100)), (4, secs(7)..millis(8_100)), (8, secs(4)..millis(5_010))];
    for (commit_secs, times) in &cases {
        check(0..1, move |world| async move {
            let (_, storage, own, _) = cluster(&world).await;
            storage.hooks.set_commit_time(secs(*commit_secs));
            let slowest = slowest_of_steady_puts(&world, &own).await;
            assert!(times.contains(&slowest), "{slowest:?} with commits of {commit_secs} s");
        });
    }
}

#[test]
fn a_write_that_hangs_ends_although_later_ones_complete() {
    check(0..1, |world| async move {
        let (node, storage, own, _) = cluster(&world).await;
        storage.hooks.loses_next_merge.store(true, SeqCst);
        let others = async {
            for key in 0..6_u64 {
                world.run_for(secs(1)).await;
                own.put(key, "1", Consistency::Quorum).await.expect("written");
            }
        };
        let lost = error_of(&node, own.put("lost", "1", Consistency::None));
        assert_eq!(join(lost, others).await.0.is_kept(), IsKept::Maybe);
    });
}

#[test]
#[ignore = "slow"]
fn a_replica_is_unready_for_as_long_as_its_disk_is_too_slow() {
    // The time of a commit, whether the node is ready, and its health.
    let cases = [
        (millis(1_500), true, Health::Ready),
        (secs(3), true, Health::Ready),
        (secs(4), false, Health::Ready),
        (secs(8), false, Health::Failed),
    ];
    for (commit_time, is_ready, health) in cases {
        check(0..1, move |world| async move {
            let (node, storage, own, _) = cluster(&world).await;
            storage.hooks.set_commit_time(commit_time);
            // The checks go on after the last put, because an unready node may get no more calls.
            let watch = async {
                world.run_for(secs(10)).await;
                for _ in 0..140 {
                    let found = (node.readiness().is_ready(), node.health());
                    assert_eq!(found, (is_ready, health), "with commits of {commit_time:?}");
                    world.run_for(millis(500)).await;
                }
            };
            join(slowest_of_steady_puts(&world, &own), watch).await;
            storage.hooks.set_commit_time(Duration::ZERO);
            node.ready(secs(20)).await.expect("it recovers");
        });
    }
}
