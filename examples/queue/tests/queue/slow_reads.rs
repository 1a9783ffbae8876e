//! The cache of limits while a read from the store is slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chinwag::raft::RedbLog;
use chinwag::sim::{check, millis, secs};
use chinwag::store::MemoryStorage;
use chinwag::{Node, NodeRuntime};
use chinwag_tests::hooked::{Call, Hooked, Hooks};
use futures_util::future::join;
use queue::Queue;

use crate::cache::LimitCache;

#[test]
#[ignore = "slow"]
fn a_slow_read_delays_no_other_tenant() {
    check(0..1, |world| async move {
        let is_slow = Arc::new(AtomicBool::new(false));
        let shared = is_slow.clone();
        let boot = move |node: Node| {
            let hooks = SlowReads { runtime: node.runtime(), is_slow: shared.clone() };
            let storage = Hooked { below: MemoryStorage::new(), hooks };
            Queue::set_up(&node, RedbLog::in_memory(), storage)
        };
        let (_nodes, queues) = world.cluster_of(3, boot).await;
        let queue = queues.get(0).expect("it runs");
        queue.set_limit("slow".into(), 10).await.expect("it is set");
        world.run_for(secs(3)).await;

        is_slow.store(true, Ordering::SeqCst);
        let meanwhile = async {
            world.run_for(millis(500)).await;
            is_slow.store(false, Ordering::SeqCst);
            let began = world.now();
            queue.submit(2, "other".into()).await.expect("the default limit has room");
            let took = world.now() - began;
            assert!(took < secs(1), "another tenant has waited {took:?}");
        };
        let began = world.now();
        let (submitted, ()) = join(queue.submit(1, "slow".into()), meanwhile).await;
        submitted.expect("the limit has room");
        assert!(world.now() - began >= secs(3), "the read was slow");
    });
}

#[tokio::test]
async fn a_limit_that_changes_during_its_read_is_not_cached() {
    let cache = LimitCache::default();
    let outdated = async {
        cache.clear();
        Ok(1)
    };
    assert_eq!(cache.get_or("acme", outdated).await.expect("read"), 1);
    let get = async |stored| cache.get_or("acme", async { Ok(stored) }).await.expect("read");
    assert_eq!(get(2).await, 2, "the outdated limit is not cached");
    assert_eq!(get(3).await, 2, "an undisturbed read is cached");
    cache.disable();
    assert_eq!(get(4).await, 4);
    assert_eq!(get(5).await, 5);
}

/// The hooks that delay the result of each read that begins while `is_slow` is set.
struct SlowReads {
    runtime: NodeRuntime,
    is_slow: Arc<AtomicBool>,
}

impl Hooks for SlowReads {
    type Error = !;
    /// Whether the result is delayed.
    type State = bool;

    async fn before(&self, call: Call<'_>) -> Result<bool, !> {
        Ok(matches!(call, Call::Get(_)) && self.is_slow.load(Ordering::SeqCst))
    }

    async fn after(&self, is_delayed: bool) -> Result<(), !> {
        if is_delayed {
            self.runtime.sleep(secs(3)).await;
        }
        Ok(())
    }
}
