//! Clusters whose ids are made from the names of pods.

use chinwag_admin::Admin;
use chinwag_tokio::{Config, Node, Secret};

use crate::cluster::{Cluster, Echo, GENEROUS, patient_rpc};

pub(crate) fn pod(number: usize) -> String {
    format!("checkout-service-7d9f8b6c4-x{number:04}")
}

/// Starts the node `name`, with the first node of `cluster` as its seed.
pub(crate) async fn start(cluster: &Cluster, name: &str) -> Node {
    // No test needs a death by timeout, so long pauses are tolerated.
    let config = Config { pause_forgiven: GENEROUS * 10, ..Config::lan() };
    let seeds = cluster.nodes.first().map(|first| first.local_addr().to_string());
    let mut node = Node::builder(name, ([127, 0, 0, 1], 0).into()).cluster("shop").config(config);
    if let Some(file) = &cluster.secret {
        node = node.secret(Secret::from_file(file).expect("it was written"));
    }
    let node = node.rpc(patient_rpc()).seeds(seeds).start().await.expect("a port");
    node.add_extension(Admin::Open).await.expect("it is new");
    node.add_service(Echo).expect("it is new");
    node
}

/// Returns a cluster of `count` pods, all of which the first one knows.
pub(crate) async fn fleet(count: usize, is_secured: bool) -> Cluster {
    let mut cluster = Cluster::empty(is_secured);
    for number in 0..count {
        let node = start(&cluster, &pod(number)).await;
        cluster.nodes.push(node);
    }
    sees(&cluster.nodes[0], count).await;
    cluster
}

pub(crate) async fn sees(node: &Node, live: usize) {
    node.wait_for(|view| view.live() == live, GENEROUS).await.expect("the view is right");
}

/// Fails if `text` has a number that is too long to read.
#[track_caller]
pub(crate) fn assert_no_ids(text: &str) {
    assert!(text.split(|c: char| !c.is_ascii_digit()).all(|digits| digits.len() < 12), "{text}");
}
