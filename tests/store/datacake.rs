//! Ports of datacake's `test_consistency_all` and `test_member_join`, on real sockets and in real
//! time. They wait only where the originals wait.
//!
//! There are two differences: each replica is configured with the number of replicas, and the last
//! one may catch up earlier than in datacake.

use std::time::Duration;

use chinwag::{Consistency, Node};
use chinwag_store::{Keyspace, MemoryStorage, Store, StoreExtension};

use Consistency::{All, None as Local};

const PATIENCE: Duration = Duration::from_secs(30);

/// Starts a node that joins by `seeds`.
async fn start(id: u64, seeds: &[Node]) -> Node {
    let seeds = seeds.iter().map(|node| node.local_addr().to_string());
    let addr = "127.0.0.1:0".parse().expect("an address");
    let builder = chinwag_tokio::Node::builder(id, addr).cluster("datacake").seeds(seeds);
    builder.start().await.expect("it starts").into()
}

async fn see_each_other(nodes: &[Node]) {
    for node in nodes {
        let is_whole = |view: &chinwag::cluster::Snapshot| view.members().len() == nodes.len() - 1;
        node.wait_for(is_whole, PATIENCE).await.expect("they connect");
    }
}

async fn open_store(node: &Node, replicas: usize) -> Store {
    let extension = StoreExtension::new(MemoryStorage::new()).replicas_at_least(replicas);
    node.add_extension(extension).await.expect("it opens")
}

async fn open(node: &Node, replicas: usize) -> Keyspace {
    open_store(node, replicas).await.keyspace("my-keyspace").expect("a name")
}

/// Reads from the local replica only, as datacake's `get` does.
async fn get(keyspace: &Keyspace, key: u64) -> Option<String> {
    let value = keyspace.get(key, Local).await.expect("read");
    value.map(|value| String::from_utf8(value.to_vec()).expect("text"))
}

#[tokio::test]
async fn consistency_all() {
    let one = start(1, &[]).await;
    let two = start(2, std::slice::from_ref(&one)).await;
    let three = start(3, &[one.clone(), two.clone()]).await;
    let nodes = [one, two, three];
    see_each_other(&nodes).await;
    let [one, two, three] =
        [open(&nodes[0], 3).await, open(&nodes[1], 3).await, open(&nodes[2], 3).await];

    assert_eq!(get(&one, 1).await, None);
    one.put(1, "Hello, world", All).await.expect("put");
    for keyspace in [&one, &two, &three] {
        assert_eq!(get(keyspace, 1).await.as_deref(), Some("Hello, world"));
    }
    // The second round deletes a key that is already deleted.
    for _ in 0..2 {
        three.delete(1, All).await.expect("delete");
        for keyspace in [&three, &two, &one] {
            assert_eq!(get(keyspace, 1).await, None);
        }
    }
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test]
async fn dynamic_membership() {
    let first = start(1, &[]).await;
    let second = start(2, std::slice::from_ref(&first)).await;
    let mut nodes = vec![first, second];
    see_each_other(&nodes).await;
    let mut keyspaces = vec![open(&nodes[0], 2).await, open(&nodes[1], 2).await];
    keyspaces[0].put(1, "by node 1", All).await.expect("put");
    keyspaces[1].put(2, "by node 2", All).await.expect("put");
    for keyspace in &keyspaces {
        assert_eq!(get(keyspace, 1).await.as_deref(), Some("by node 1"));
        assert_eq!(get(keyspace, 2).await.as_deref(), Some("by node 2"));
    }

    let third = start(3, &nodes).await;
    nodes.push(third);
    nodes[2].wait_for(|view| view.members().len() == 2, PATIENCE).await.expect("it connects");
    let store = open_store(&nodes[2], 3).await;
    keyspaces.push(store.keyspace("my-keyspace").expect("a name"));
    keyspaces[2].put(3, "by node 3", All).await.expect("put");
    // datacake's test sleeps for ten seconds here.
    store.ready().await.expect("it catches up");
    for keyspace in &keyspaces {
        for (key, value) in [(1, "by node 1"), (2, "by node 2"), (3, "by node 3")] {
            assert_eq!(get(keyspace, key).await.as_deref(), Some(value));
        }
    }
    for node in nodes {
        node.shutdown().await;
    }
}
