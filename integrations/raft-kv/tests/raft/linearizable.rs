//! What clients see under faults.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use chinwag::Node;
use chinwag_sim::history::{Completion, History, KeyValue, KeyValueOp};
use chinwag_sim::{World, check, millis, secs};
use openraft::{Config, SnapshotPolicy};
use raft_kv::Storage;

use crate::group::{Group, client};

/// A client on every replica reads and writes, while the leader is cut off, a leader crashes, and
/// the seed draws more faults. With `reads_locally`, clients read their own replica's map.
async fn clients_under_faults(world: &World, reads_locally: bool) -> History<KeyValue> {
    let (history, is_done) = (History::default(), Arc::<AtomicBool>::default());
    let workload = Workload {
        history: history.clone(),
        values: Arc::default(),
        is_done: is_done.clone(),
        reads_locally,
    };
    // The log is so short that a replica which was away needs a snapshot.
    let config = Config {
        snapshot_policy: SnapshotPolicy::LogsSinceLast(10),
        max_in_snapshot_log_to_keep: 2,
        ..raft_kv::config()
    };
    let beside = move |node: &Node, storage: &Storage| {
        node.spawn(workload.clone().run(node.clone(), storage.clone()));
    };
    let group = Group::start(world, config, beside).await;

    let leader = group.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    world.now_goes_wrong().lasting(secs(5)).partition([leader], others);
    world.run_for(secs(6)).await;
    // In every other seed, the leader is back before anybody has missed it.
    let down = if world.seed().is_multiple_of(2) { secs(2) } else { millis(1) };
    let leader = group.leader().await;
    world.now_goes_wrong().lasting(down).crash(leader);
    world.run_for(secs(2)).await;
    world.swarm(secs(6));
    world.run_for(secs(6)).await;
    is_done.store(true, Ordering::SeqCst);
    history
}

#[derive(Clone)]
struct Workload {
    history: History<KeyValue>,
    /// Every write has a value of its own.
    values: Arc<AtomicU64>,
    is_done: Arc<AtomicBool>,
    reads_locally: bool,
}

impl Workload {
    async fn run(self, node: Node, storage: Storage) {
        let (runtime, mut client) = (node.runtime(), client(&node, secs(1)));
        drop(node);
        let mut rng = runtime.rng();
        while !self.is_done.load(Ordering::SeqCst) {
            runtime.sleep(millis(50 + rng.below_u64(300))).await;
            let key = format!("key {}", rng.below(4));
            let value = self.values.fetch_add(1, Ordering::SeqCst).to_string();
            let op = match rng.below(8) {
                0 => KeyValueOp::Delete(key.clone()),
                1..4 => KeyValueOp::Put(key.clone(), value),
                _ => KeyValueOp::Get(key.clone()),
            };
            let pending = self.history.begin(op.clone());
            let result = match &op {
                KeyValueOp::Get(_) if self.reads_locally => Ok(storage.get(&key)),
                KeyValueOp::Get(_) => client.read(&key).await,
                KeyValueOp::Put(_, value) => client.write(&key, Some(value)).await,
                KeyValueOp::Delete(_) => client.write(&key, None).await,
            };
            match result {
                Ok(answer) => pending.ok(answer),
                Err(status) if status.may_have_run() => pending.unknown(),
                Err(_) => pending.fail(),
            }
        }
    }
}

#[test]
fn twenty_seeds_of_faults_are_linearizable_and_repeat_exactly() {
    let run = || {
        let seen = Mutex::new(BTreeMap::new());
        check(0..20, |world| {
            let seen = &seen;
            async move {
                let history = clients_under_faults(&world, false).await;
                history.check().unwrap_or_else(|error| panic!("{error}"));
                let operations = history.operations().into_iter();
                let operations: Vec<_> =
                    operations.map(|it| (it.op, it.outcome, it.called, it.ended)).collect();
                let answered = operations.iter().filter(|it| matches!(it.1, Completion::Ok(_)));
                assert!((50..operations.len()).contains(&answered.count()), "some fail, most not");
                seen.lock().expect("whole").insert(world.seed(), (world.now(), operations));
            }
        });
        seen.into_inner().expect("whole")
    };
    assert!(run() == run(), "the second run of a seed saw other operations");
}

#[test]
fn a_planted_stale_read_is_found() {
    check(0..2, |world| async move {
        let history = clients_under_faults(&world, true).await;
        let found = history.check().expect_err("a read of the local map is stale").to_string();
        assert!(found.contains("no order explains"), "{found}");
    });
}
