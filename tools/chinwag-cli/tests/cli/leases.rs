//! `chinwag leases`, beside three nodes and a listed voter that does not run.

use chinwag_leases::Leases;
use serde_json::json;
use tokio::time::timeout;

use crate::cluster::{Cluster, GENEROUS, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn the_voters_and_the_holders_are_listed() {
    let cluster = Cluster::start(true, None).await;
    let (code, error) = cluster.fails(&["leases"]).await;
    assert!(code == 1 && error.contains("no live member has leases"), "{error}");

    let add = async |at: usize| {
        cluster.nodes[at].add_extension(Leases::voters([1, 2, 3, 9])).await.expect("added")
    };
    let leases = add(0).await;
    let (code, error) = cluster.fails(&["leases", "--json"]).await;
    assert!(code == 1 && error.contains("no majority of the voters db-1"), "{error}");

    let (_second, _third) = (add(1).await, add(2).await);
    let (leader, jobs) = (leases.spread("boss", 1).expect("added"), leases.spread("jobs", 2));
    let lease = timeout(GENEROUS, leader.next()).await.expect("in time").expect("it competes");
    let lines = cluster.json(&["leases", "boss"]).await;
    let table = cluster.prints(&["leases"]).await;
    assert_eq!((&lines[0]["state"], &lines[3]["state"]), (&json!("ready"), &json!("silent")));
    assert_eq!(
        (lines.len(), &lines[4]["lease"], &lines[4]["slot"]),
        (5, &json!("boss"), &json!(0))
    );
    let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[4][..3], ["9", "-", "silent"], "{table}");
    assert_eq!((rows.len(), &rows[9][..2]), (10, &["jobs", "1"][..]), "{table}");
    // Check the holder only if the lease is still held. A test host that stalls for most of a term
    // loses it.
    if lease.is_held() {
        assert_eq!((&lines[4]["holder"], &lines[4]["token"]), (&json!(1), &json!(lease.token())));
        assert_eq!(rows[7], ["boss", "0", "db-1", &lease.token().to_string()], "{table}");
    }

    drop((lease, leader, jobs));
    let is_vacant = async || cluster.prints(&["leases", "boss"]).await.contains("vacant");
    timeout(GENEROUS, async { while !is_vacant().await {} }).await.expect("it is released");
    let (code, error) = cluster.fails(&["leases", "other"]).await;
    assert!(code == 1 && error.contains("no voter knows a lease named \"other\""), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_lists_strangers_is_named_and_hides_no_slot() {
    let cluster = Cluster::start(true, None).await;
    let add = async |at: usize, voters: [u64; 3]| {
        cluster.nodes[at].add_extension(Leases::voters(voters)).await.expect("added")
    };
    let all = [add(0, [1, 2, 3]).await, add(1, [1, 2, 3]).await, add(2, [3, 8, 9]).await];
    let leader = all[0].spread("boss", 1).expect("added");
    let _lease = timeout(GENEROUS, leader.next()).await.expect("in time");
    let table = cluster.prints(&["leases"]).await;
    assert!(table.contains("its own list of voters") && table.contains("boss"), "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gauges_show_the_weakest_list_until_the_node_leaves() {
    let cluster = Cluster::start(true, None).await;
    for (node, voters) in cluster.nodes.iter().zip([[1, 2, 3], [1, 2, 3], [2, 3, 9]]) {
        node.add_extension(Leases::voters(voters)).await.expect("added");
    }
    let gauges_are = async |expected: [u64; 3]| {
        eventually(async || {
            let stats = cluster.nodes[0].stats();
            let gauge = |name| stats.extension(&format!("chinwag_leases_{name}"));
            let found = ["voters", "voters_ready", "voters_margin"].map(gauge);
            (found == expected.map(Some)).then_some(()).ok_or(format!("{found:?}"))
        })
        .await;
    };
    gauges_are([4, 3, 1]).await;
    cluster.nodes[0].leave().await.expect("it runs");
    gauges_are([0; 3]).await;
}
