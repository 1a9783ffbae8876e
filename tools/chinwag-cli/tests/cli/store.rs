//! `chinwag store`, beside three replicas.

use std::time::Duration;

use chinwag_admin::Admin;
use chinwag_store::operator::Operator;
use chinwag_store::{Consistency, MemoryStorage, ReplicaState, Store, StoreExtension};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, GENEROUS, ended, texts};
use crate::terminal::Terminal;

/// Opens a store on each node, writes one document, and closes the third store.
pub(crate) async fn two_of_three(cluster: &Cluster) -> Vec<Store> {
    let mut stores = Vec::new();
    for node in &cluster.nodes {
        let extension = StoreExtension::new(MemoryStorage::new()).timeout(GENEROUS);
        stores.push(node.add_extension(extension.replicas_at_least(2)).await.expect("it opens"));
    }
    let keyspace = stores[0].keyspace("k").expect("a name");
    keyspace.put(1, "x", Consistency::All).await.expect("all are there");
    let all_see = async |stores: &[Store], third: ReplicaState| {
        let states = [ReplicaState::Ready, ReplicaState::Ready, third];
        while !stores.iter().all(|store| store.roster().into_values().eq(states)) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(GENEROUS, all_see(&stores, ReplicaState::Ready)).await.expect("all catch up");
    stores.remove(2).close().await;
    timeout(GENEROUS, all_see(&stores, ReplicaState::Away)).await.expect("the third is away");
    stores
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_away_is_listed_and_forgotten() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let none = cluster.fails(&["store", "replicas"]).await;
    assert_eq!(none, (1, "no live member has a store".into()));
    let stores = two_of_three(&cluster).await;

    let table = cluster.prints(&["store", "replicas"]).await;
    let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["ID", "NAME", "STATE", "DOCUMENTS", "TOMBSTONES"], "{table}");
    assert_eq!(
        [&rows[1], &rows[3]],
        [&["1", "db-1", "ready", "1", "0"], &["3", "db-3", "away", "-", "-"]]
    );
    for (id, says) in
        [("db-2", "replica db-2 (2) is live"), ("9", "no replica knows the replica 9")]
    {
        let (code, error) = cluster.fails(&["store", "forget", id]).await;
        assert!(code == 1 && error.contains(says), "{error}");
    }
    let forgotten = cluster.prints(&["store", "forget", "db-3"]).await;
    assert_eq!(forgotten, "replica db-3 (3) is forgotten by db-1, db-2\n");
    assert_eq!(cluster.json(&["store", "replicas"]).await[2]["state"], "removed");
    let keyspace = stores[1].keyspace("k").expect("a name");
    keyspace.put(2, "x", Consistency::All).await.expect("two of two");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn forgetting_a_replica_that_is_away_names_the_loss_in_a_terminal() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let _stores = two_of_three(&cluster).await;
    let Some(terminal) = Terminal::run(&cluster, &["store", "forget", "3"]).await else { return };
    terminal.shows(&["is forgotten by", "only it holds are lost", "ended with 0"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_left_without_a_hand_over_is_named() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let stores = two_of_three(&cluster).await;
    cluster.nodes[2].leave().await.expect("it leaves");
    let is_seen = async {
        while stores.iter().any(|store| store.roster()[&3.into()] != ReplicaState::Left) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(GENEROUS, is_seen).await.expect("its store was closed before the leave");
    let lines = cluster.json(&["store", "replicas"]).await;
    assert_eq!([0, 2].map(|at| lines[at]["hand_over_pending"].as_bool()), [false, true].map(Some));
    assert_eq!(lines[2]["state"], "left");
    assert!(cluster.prints(&["store", "replicas"]).await.contains("hand-over pending"));
    assert!(cluster.prints(&["store", "forget", "3"]).await.contains("only it holds are lost"));
    assert_eq!(cluster.json(&["store", "replicas"]).await[2]["hand_over_pending"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_fails_only_if_no_replica_reports() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let _stores = two_of_three(&cluster).await;
    assert!(cluster.nodes[0].remove_service::<Operator>());
    assert!(cluster.prints(&["store", "replicas"]).await.contains("does not answer this tool"));

    assert!(cluster.nodes[1].remove_service::<Operator>());
    for args in [&["store", "replicas"][..], &["store", "replicas", "--json"]] {
        assert_eq!(cluster.fails(args).await, (1, "no replica has reported its state".into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn json_counts_the_replicas_that_have_not_started() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let extension = StoreExtension::new(MemoryStorage::new()).replicas_at_least(3);
    let _store = cluster.nodes[0].add_extension(extension).await.expect("it opens");

    let (text, _) = texts(&ended(cluster.command(&["status", "--json"])).await);
    let mut lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let store = lines.find(|line| line["part"] == "store").expect("it is reported");
    assert_eq!((&store["voters"], &store["voters_expected"]), (&json!([1]), &json!(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_take_no_commands_forget_nobody() {
    let cluster = Cluster::start(true, Some(Admin::ReadOnly)).await;
    let stores = two_of_three(&cluster).await;
    let (code, error) = cluster.fails(&["store", "forget", "3"]).await;
    assert!(code == 1 && error.contains("it takes no commands"), "{error}");
    let direct = ["call", "1", "chinwag.store.operator", "forget", "12345678"];
    let (code, error) = cluster.fails(&direct).await;
    assert!(code == 1 && error.contains("commands come through"), "{error}");
    assert_eq!(stores[0].missing(), [3.into()]);
}
