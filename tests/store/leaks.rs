//! A node with a store releases all its tasks, sockets, files and locks when it shuts down. The
//! storage in these tests calls back into its node, as a user's storage may.

use std::assert_matches;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use chinwag::{Consistency, Node};
use chinwag_sim::{check, millis, secs};
use chinwag_store::{ReadError, StoreExtension, WriteError};
use chinwag_tests::hooked::{Call, Hooked, Hooks};

use crate::cluster::{Disks, id, open_disk, quick};

/// A lock file, which only one process can hold at a time.
struct Lock {
    path: PathBuf,
    _file: File,
}

impl Lock {
    fn take(path: &Path) -> Self {
        let file = File::create_new(path).expect("nobody has the lock");
        Self { path: path.to_owned(), _file: file }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // This can fail, because a test deletes its folder before its remaining nodes stop.
        let _ = fs::remove_file(&self.path);
    }
}

/// A storage with these hooks holds the lock until it is dropped.
impl Hooks for Lock {
    type Error = !;
    type State = ();

    async fn before(&self, _: Call<'_>) -> Result<(), !> {
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn nothing_is_left_of_a_store_whose_node_was_shut_down() {
    check(0..20, |world| async move {
        let folder = tempfile::tempdir().expect("a folder");
        let (disks, path) = (Disks::default(), folder.path().to_owned());
        let lock_of = move |node: &Node| path.join(node.id().to_string());
        let (opened, lock_at) = (disks.clone(), lock_of.clone());
        let boot = move |node: Node| {
            let disk = open_disk(opened.of(node.id()), &node);
            let storage = Hooked { below: disk, hooks: Lock::take(&lock_at(&node)) };
            async move {
                node.add_extension(quick(StoreExtension::new(storage).replicas_at_least(1))).await
            }
        };
        let (nodes, stores) = world.cluster_of(3, boot).await;
        world.run_for(secs(3)).await;
        // Writes, an exchange and a purge are under way when the node ends.
        for key in 0..20_u32 {
            let store = stores.get(key % 3).expect("it runs");
            nodes[(key % 3) as usize].spawn(async move {
                let keyspace = store.keyspace("k").expect("a name");
                // These calls fail if the node shuts down first.
                let _ = keyspace.put(u64::from(key), vec![1; 1_000], Consistency::One).await;
                let _ = keyspace.delete(u64::from(key), Consistency::One).await;
            });
        }
        let lock = lock_of(&nodes[1]);
        assert!(lock.exists());
        world.run_for(millis(u64::from(world.choose(20)))).await;
        let kept = stores.take(1).expect("it runs").keyspace("k").expect("a name");
        world.shut_down(1).await;
        assert!(!lock.exists(), "the storage of node {} is still open", id(1));
        assert!(lock_of(&nodes[0]).exists());
        assert_matches!(kept.get(1, Consistency::None).await, Err(ReadError::Closed));
        // The lock is free as soon as the shutdown returns.
        drop(Lock::take(&lock));
        world.run_for(secs(10)).await;
    });
}

/// A store is closed and reopened while its node keeps running. No write is lost, and the other
/// replicas count the reopened one.
#[test]
#[ignore = "slow"]
fn a_store_is_closed_and_opened_again() {
    check(0..10, |world| async move {
        let folder = tempfile::tempdir().expect("a folder");
        let disks = Disks::default();
        let nodes = world.cluster(3, |_: &Node| Ok::<(), !>(())).await;
        let open = async |node: &Node| {
            let path = folder.path().join(node.id().to_string());
            let disk = open_disk(disks.of(node.id()), node);
            let extension =
                quick(StoreExtension::new(Hooked { below: disk, hooks: Lock::take(&path) }));
            node.add_extension(extension.replicas_at_least(3)).await.expect("it opens")
        };
        let first = open(&nodes[0]).await;
        let others = [open(&nodes[1]).await, open(&nodes[2]).await];
        let keyspace = first.keyspace("k").expect("a name");
        keyspace.put(1, "before", Consistency::All).await.expect("all are there");
        // Start writes that are in flight when the store closes.
        for key in 10..20_u64 {
            let keyspace = keyspace.clone();
            nodes[0].spawn(async move {
                let _ = keyspace.put(key, "meanwhile", Consistency::Quorum).await;
            });
        }
        world.run_for(millis(u64::from(world.choose(5)))).await;
        first.clone().close().await;
        first.close().await;
        assert!(!folder.path().join(id(0).to_string()).exists(), "the storage is still open");
        assert_matches!(keyspace.put(1, "closed", Consistency::One).await, Err(WriteError::Closed));
        assert_matches!(keyspace.get(1, Consistency::None).await, Err(ReadError::Closed));
        assert_matches!(keyspace.keys(.., 1).await, Err(ReadError::Closed));
        let other = others[0].keyspace("k").expect("a name");
        other.put(2, "while it was closed", Consistency::Quorum).await.expect("two of three");
        let again = open(&nodes[0]).await;
        again.ready().await.expect("it runs");
        let keyspace = again.keyspace("k").expect("a name");
        for (key, value) in [(1, &b"before"[..]), (2, b"while it was closed")] {
            let held = keyspace.get(key, Consistency::None).await.expect("read");
            assert_eq!(held.as_deref(), Some(value));
        }
        keyspace.put(3, "after", Consistency::All).await.expect("all are there");
    });
}

/// This test uses a real file and real sockets. During the shutdown, it still holds the store and a
/// read that it has polled once.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_free_when_shutdown_returns() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut stores = Vec::new();
    for run in 0..3_u64 {
        let storage = chinwag_store::RedbStorage::open(folder.path().join("store.redb")).await;
        let extension = StoreExtension::new(storage.expect("the file is free"));
        let builder = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into());
        let node = builder.start().await.expect("it starts");
        let store = node.add_extension(extension).await.expect("it opens");
        let keyspace = store.keyspace("k").expect("a name");
        keyspace.put(run, "x", Consistency::None).await.expect("local");
        assert_eq!(store.stats().documents, run + 1);
        let mut read = Box::pin(async move { keyspace.get(run, Consistency::None).await });
        let _begun =
            read.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
        stores.push((store, read));
        node.leave().await.expect("it is alone");
        node.shutdown().await;
    }
}
