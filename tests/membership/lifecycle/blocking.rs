//! Synchronous code in a tokio task can wait for the extensions with `block_on`.
//!
//! tokio gives a task a budget of operations on its channels and locks, and renews it only when the
//! task yields. A task in `block_on` never yields.

use std::time::Duration;

use chinwag::{Config, Consistency};
use chinwag_leases::Leases;
use chinwag_openraft::{Once, RedbLog, Replicated, Sessions, StateMachine};
use chinwag_store::{RedbStorage, StoreExtension};
use chinwag_tokio::Node;
use futures_lite::future::block_on;
use futures_util::future::join_all;
use tokio::runtime::Runtime;
use tokio::task::coop::{consume_budget, has_budget_remaining};

const PATIENCE: Duration = Duration::from_mins(1);

/// Starts a lone node, runs `set_up` on it, and then `work` in a task whose budget is spent.
fn without_budget<T: Send + 'static>(set_up: impl AsyncFnOnce(&Node) -> T, work: fn(T)) {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let of_node = Runtime::new().expect("a runtime");
    let builder = Node::builder(1, ([127, 0, 0, 1], 0).into()).config(Config::local());
    let node = of_node.block_on(builder.start()).expect("it starts");
    let parts = of_node.block_on(set_up(&node));
    of_node.block_on(node.ready(PATIENCE)).expect("it is ready");

    let of_caller = Runtime::new().expect("a runtime");
    let task = of_caller.spawn(async move {
        while has_budget_remaining() {
            consume_budget().await;
        }
        work(parts);
    });
    of_caller.block_on(task).expect("it succeeds");
}

#[derive(Default)]
struct Counter(u64);

impl StateMachine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

#[test]
fn raft_needs_no_budget() {
    let folder = tempfile::tempdir().expect("a folder");
    let set_up = async |node: &Node| {
        let log = RedbLog::open(folder.path().join("log")).await.expect("it opens");
        let state = Once::new(Counter::default());
        let replica = Replicated::start(node, [1], log.clone(), state).await.expect("it starts");
        (replica, log, folder.path().join("backup"))
    };

    without_budget(set_up, |(replica, log, backup)| {
        let sessions = Sessions::new(replica.clone());
        let mut watcher = replica.watch();
        for sum in 1..=2 {
            assert_eq!(block_on(sessions.write(1)), Ok(sum));
            assert_eq!(block_on(replica.catch_up()), Ok(()));
            assert_eq!(block_on(replica.read(())), Ok(sum));
            assert_eq!(block_on(replica.read_stale(())), Ok(sum));
            assert_eq!(block_on(watcher.next(())), Ok(sum));
        }

        let writes = block_on(join_all((0..200).map(|_| sessions.write(1))));
        assert!(writes.iter().all(Result::is_ok));
        assert_eq!(block_on(watcher.next_fresh(())), Ok(202));

        block_on(replica.set_voters([1])).expect("they are the same");
        block_on(replica.report()).expect("it leads");
        block_on(replica.backup(backup)).expect("saved");
        block_on(replica.stop());
        block_on(log.close()).expect("closed");
    });
}

#[test]
fn the_store_and_kept_slots_need_no_budget() {
    let folder = tempfile::tempdir().expect("a folder");
    let set_up = async |node: &Node| {
        let storage = RedbStorage::open(folder.path().join("store")).await.expect("it opens");
        let store = node.add_extension(StoreExtension::new(storage)).await.expect("added");
        let leases = node.add_extension(Leases::voters([1])).await.expect("added");

        let slots = leases.spread("sums", 1).expect("valid");
        let kept = slots.keep_with_checkpoints(store.clone(), PATIENCE, async |_| Ok(0_u64));
        let kept = kept.expect("kept");
        while kept.read("", |_| ()).is_err() {
            node.sleep(Duration::from_millis(10)).await;
        }
        (store, kept)
    };

    without_budget(set_up, |(store, kept)| {
        block_on(kept.commit("", |sum| *sum += 1)).expect("saved");

        let keys = store.keyspace("keys").expect("a name");
        for level in [Consistency::None, Consistency::Quorum] {
            block_on(keys.put("a", "1", level)).expect("written");
            block_on(keys.put_many([("b", "2")], level)).expect("written");
            block_on(keys.delete("b", level)).expect("deleted");
            assert!(block_on(keys.get("a", level)).expect("read").is_some());
            assert!(block_on(keys.get("absent", level)).expect("read").is_none());

            let puts = (0..200).map(|number| keys.put(number.to_string(), "3", level));
            assert!(block_on(join_all(puts)).iter().all(Result::is_ok));
            let gets = (0..200).map(|number| keys.get(number.to_string(), level));
            assert!(block_on(join_all(gets)).iter().all(|value| matches!(value, Ok(Some(_)))));
        }

        assert_eq!(block_on(keys.len()).expect("counted"), 201);
        assert_eq!(block_on(keys.keys(.., 500)).expect("listed").items.len(), 201);
        assert_eq!(block_on(keys.scan(.., 500)).expect("scanned").items.len(), 201);
        assert_eq!(block_on(keys.watch("").load()).expect("loaded").len(), 201);

        let mut backup = Vec::new();
        block_on(store.export(&mut backup)).expect("exported");
        block_on(store.import(&backup[..], Consistency::Quorum)).expect("imported");
        assert!(block_on(store.forget(9)).is_err());
        assert!(block_on(store.retire()).is_err());
        block_on(store.close());
    });
}
