//! A real file that a program opens again just after it has dropped its node.

use std::assert_matches;

use chinwag_store::{Consistency, RedbError, RedbStorage, StoreExtension};
use chinwag_tokio::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_file_of_a_dropped_node_opens_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("store.redb");
    for run in 0..6_u64 {
        let storage = RedbStorage::open(&path).await.expect("the previous node lets go");
        let addr = "127.0.0.1:0".parse().expect("an address");
        let node = Node::builder(1, addr).start().await.expect("it starts");
        let store = node.add_extension(StoreExtension::new(storage)).await.expect("it opens");
        let keyspace = store.keyspace("k").expect("a name");
        keyspace.put(run, "x", Consistency::Quorum).await.expect("it is alone");
        assert_eq!(keyspace.len().await.expect("it has a copy") as u64, run + 1);

        if run % 2 == 0 {
            node.leave().await.expect("it leaves");
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_error_for_a_file_that_stays_open_names_shutdown() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("store.redb");
    let _open = RedbStorage::open(&path).await.expect("a new file");
    let error = RedbStorage::open(&path).await.expect_err("it is open");
    assert_matches!(error, RedbError::InUse);
    assert!(error.to_string().contains("`Node::shutdown`"), "{error}");
}
