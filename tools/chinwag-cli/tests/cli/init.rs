//! `chinwag init`, with nodes that listen beyond loopback and talk only to each other.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;

use chinwag_admin::Admin;
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_store::{RedbStorage, Store, StoreExtension};
use chinwag_tokio::extension::NodeExt;
use chinwag_tokio::{Config, Consistency, Node, Secret};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::cluster::{Cluster, GENEROUS, PATIENT, any_port, eventually, patient_rpc, texts, tool};
use crate::raft::Text;

const VOTERS: [u64; 3] = [1, 2, 3];

/// Starts a node with `admin` on all interfaces, which advertises loopback.
async fn start_node(cluster: &mut Cluster, port: u16, admin: Admin) -> Node {
    let id = cluster.nodes.len() as u64 + 1;
    let secret = Secret::from_file(cluster.secret.as_ref().expect("it is secured"));
    let seeds = cluster.nodes.iter().map(|node| node.advertised_addr().to_string());
    let node = Node::builder(id, (Ipv4Addr::UNSPECIFIED, port).into())
        .advertise(any_port())
        .cluster("shop")
        .config(Config { pause_forgiven: GENEROUS, ..Config::local() })
        .rpc(patient_rpc())
        .secret(secret.expect("it was written"))
        .seeds(seeds);

    let node = node.start().await.expect("a free port");
    node.add_extension(admin).await.expect("it is new");
    cluster.nodes.push(node.clone());
    node
}

async fn start_nodes(count: usize, admin: Admin) -> Cluster {
    let mut cluster = Cluster::empty(true);
    for _ in 0..count {
        start_node(&mut cluster, 0, admin).await;
    }
    for node in &cluster.nodes {
        node.wait_for(|view| view.live() == count, GENEROUS).await.expect("they find each other");
    }
    cluster
}

async fn start_group(node: &Node, settings: Settings) -> Replicated<Text> {
    let log = RedbLog::in_memory();
    let started = Replicated::start_with(node, VOTERS, log, Text::default(), settings).await;
    started.expect("it starts").timeout(GENEROUS)
}

async fn start_store(cluster: &Cluster, node: &Node) -> Store {
    let file = RedbStorage::open(cluster.folder.path().join(node.id().to_string())).await;
    let extension = StoreExtension::new(file.expect("it opens")).replicas_at_least(3);
    node.add_extension(extension.timeout(GENEROUS)).await.expect("it is new")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn init_founds_each_part_once_and_a_later_group_takes_another() {
    let cluster = start_nodes(3, Admin::default()).await;
    let mut parts = Vec::new();
    for node in &cluster.nodes {
        parts.push((
            start_group(node, Settings::default()).await,
            start_store(&cluster, node).await,
        ));
    }
    assert_eq!(cluster.prints(&["init"]).await, "founded: raft text, store\n");

    let (group, store) = &parts[2];
    let keyspace = store.keyspace("k").expect("a name");
    group.write("900".into()).await.expect("written");
    keyspace.put(1, "900", Consistency::Quorum).await.expect("written");
    assert_eq!(cluster.prints(&["init"]).await, "already there: raft text, store\n");

    for node in &cluster.nodes {
        start_group(node, Settings::default().shard(7)).await;
    }
    let lines = [
        json!({ "part": "raft text", "founded": false }),
        json!({ "part": "raft text shard 7", "founded": true }),
        json!({ "part": "store", "founded": false }),
    ];
    assert_eq!(cluster.json(&["init"]).await, lines);

    assert_eq!(group.read(()).await.expect("read"), "900");
    assert_eq!(keyspace.get(1, Consistency::Quorum).await.expect("read"), Some("900".into()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn init_may_begin_before_the_nodes_and_covers_a_set_up_that_waits_for_each_part() {
    let mut cluster = Cluster::empty(true);
    let unused = TcpListener::bind(any_port()).and_then(|listener| listener.local_addr());
    let seed: SocketAddr = unused.expect("a free port");

    let mut init = tool(&["init", "--cluster", "shop", "--seed", &seed.to_string()]);
    init.args(PATIENT).arg("--secret").arg(cluster.secret.as_ref().expect("it is secured"));
    let init = init.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("started");

    for port in [seed.port(), 0, 0] {
        start_node(&mut cluster, port, Admin::default()).await;
    }
    let run = async |node: &Node| {
        let set_up = async {
            start_store(&cluster, node).await.ready().await?;
            Ok(start_group(node, Settings::default()).await)
        };
        node.run(set_up, std::future::pending::<()>()).await
    };

    let output = tokio::select! {
        ends = futures_util::future::try_join_all(cluster.nodes.iter().map(run)) => {
            panic!("the nodes have ended: {ends:?}")
        }
        output = timeout(GENEROUS, init.wait_with_output()) => output,
    };
    let (out, err) = texts(&output.expect("it ends").expect("an output"));
    assert_eq!((out.as_str(), err.as_str()), ("founded: raft text, store\n", ""));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_permit_outlasts_the_tool_only_until_the_set_up_ends() {
    let cluster = start_nodes(1, Admin::default()).await;
    let node = &cluster.nodes[0];
    node.add_seed(node.advertised_addr().to_string()).expect("it runs");
    let start = async |shard| {
        let settings = Settings::default().shard(shard);
        let log = RedbLog::in_memory();
        Replicated::start_with(node, [1], log, Text::default(), settings).await.expect("it starts")
    };

    let (resume, resumed) = oneshot::channel();
    let set_up = async {
        resumed.await?;
        Ok(start(1).await.timeout(GENEROUS).write("x".into()).await?)
    };
    let story = async {
        let (code, error) = cluster.fails(&["init", "--wait", "1s"]).await;
        assert_eq!(code, 1);
        assert!(error.contains("the set-up of 1 has not ended"), "{error}");

        resume.send(()).expect("the set-up waits");
        until(|| !node.parts().is_setting_up()).await;
        start(2).await;
        until(|| node.readiness().to_string().contains("`chinwag init`")).await;
    };
    node.run(set_up, story).await.expect("the first shard is founded");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn init_names_a_voter_that_is_down_and_can_be_repeated() {
    let mut cluster = start_nodes(2, Admin::default()).await;
    for node in &cluster.nodes {
        start_group(node, Settings::default()).await;
    }
    eventually(async || {
        let (code, error) = cluster.fails(&["init", "--wait", "1s"]).await;
        if code == 1 && error.contains("the voters {3} to start") { Ok(()) } else { Err(error) }
    })
    .await;

    let late = start_node(&mut cluster, 0, Admin::default()).await;
    start_group(&late, Settings::default()).await;
    assert_eq!(cluster.prints(&["init"]).await, "founded: raft text\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn init_gives_no_permit_to_empty_replicas_of_a_group_that_it_finds() {
    let cluster = start_nodes(3, Admin::default()).await;
    let mut replicas = Vec::new();
    for node in &cluster.nodes {
        replicas.push(start_group(node, Settings::default()).await);
    }
    cluster.prints(&["init"]).await;

    replicas[0].stop().await;
    replicas[1].stop().await;
    for node in &cluster.nodes[..2] {
        start_group(node, Settings::default()).await;
    }
    assert_eq!(cluster.prints(&["init"]).await, "already there: raft text\n");

    // With permits, the first two would now found a second group.
    replicas[2].stop().await;
    start_group(&cluster.nodes[2], Settings::default().may_found(true)).await;
    until(|| cluster.nodes[2].readiness().to_string().contains("node 1 may not found one")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn init_fails_at_once_if_the_nodes_take_no_commands() {
    let cluster = start_nodes(1, Admin::ReadOnly).await;
    start_group(&cluster.nodes[0], Settings::default()).await;

    let (code, error) = cluster.fails(&["init", "--wait", "1h"]).await;
    assert_eq!(code, 1);
    assert!(error.contains("raft text") && error.contains("`Admin::ReadOnly`"), "{error}");
}

async fn until(is_so: impl Fn() -> bool) {
    eventually(async || if is_so() { Ok(()) } else { Err("not yet".into()) }).await;
}
