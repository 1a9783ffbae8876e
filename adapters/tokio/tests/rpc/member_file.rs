//! A node whose seeds are gone finds its cluster through the file of the members that it knew.

use std::time::Duration;

use chinwag_tokio::{Builder, Config, Node, Tokio, service};

const PATIENCE: Duration = Duration::from_mins(1);

struct Door;

#[service(name = "door")]
impl Door {
    #[method(name = "knock")]
    async fn knock(&self) {}
}

async fn assert_serves_keys(node: &Node) {
    node.add_service(Door).expect("added");
    DoorClient(node.balanced().timeout(PATIENCE).by_key("key")).knock().await.expect("served");
}

fn builder(id: u64) -> Builder<Tokio> {
    let listen = "127.0.0.1:0".parse().expect("an address");
    Node::builder(id, listen).config(Config::local())
}

#[tokio::test]
async fn a_node_finds_its_cluster_through_the_members_that_it_knew() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("members");
    let first = builder(1).start().await.expect("started");
    let seed = first.advertised_addr().to_string();
    let second =
        builder(2).seeds([seed.clone()]).member_file(&path).start().await.expect("started");
    second.wait_for(|view| view.members().len() == 1, PATIENCE).await.expect("joined");
    tokio::time::timeout(PATIENCE, async {
        while std::fs::read_to_string(&path).ok() != Some(format!("{seed}\n")) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
    .expect("written");
    second.shutdown().await;
    let again = builder(2).member_file(&path).start().await.expect("started");
    again.wait_for(|view| view.members().len() == 1, PATIENCE).await.expect("joined");
}

#[tokio::test]
async fn a_lone_node_is_ready_whatever_its_member_file_holds() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("members");
    let first = builder(1).member_file(&path).start().await.expect("started");
    assert!(first.health().is_ready(), "there is no file yet");
    assert_serves_keys(&first).await;
    // The listener stands for a former member: its port stays bound, but it never answers.
    let former = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
    std::fs::write(&path, format!("{}\n", former.local_addr().expect("bound"))).expect("written");
    first.shutdown().await;
    let again = builder(1).member_file(&path).start().await.expect("started");
    assert!(again.health().is_ready(), "the members of the past are gone");
    assert_serves_keys(&again).await;
}
