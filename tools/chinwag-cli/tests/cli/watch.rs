//! `watch` says when it may have missed something.

use std::net::SocketAddr;
use std::process::Stdio;

use chinwag_tokio::Guest;
use chinwag_tokio::limits::WATCH_EVENTS_MAX;
use chinwag_tokio::server::Role;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::time::timeout;

use crate::cluster::{Cluster, GENEROUS, any_port, unused_addr};
use crate::headers::RequireToken;
use crate::pods::sees;

struct Watcher {
    lines: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

impl Watcher {
    /// Runs the tool with `args`, and waits for its first line.
    async fn start(cluster: &Cluster, args: &[&str]) -> Self {
        let mut process = cluster.command(args).stdout(Stdio::piped()).spawn().expect("started");
        let lines = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let mut watcher = Self { lines, _process: process };
        watcher.prints("present").await;
        watcher
    }

    /// Waits for a line with `part`, and returns the lines before it.
    async fn prints(&mut self, part: &str) -> String {
        let mut before = String::new();
        loop {
            let line = timeout(GENEROUS, self.lines.next_line()).await;
            let line = line.unwrap_or_else(|_| panic!("no `{part}` after:\n{before}"));
            let line = line.expect("text").expect("it goes on");
            if line.contains(part) {
                return before;
            }
            before = before + &line + "\n";
        }
    }
}

/// Returns a cluster without `Admin`, whose nodes listen at `addrs`.
async fn cluster_at(addrs: &[SocketAddr]) -> Cluster {
    let mut cluster = Cluster::empty(false);
    for (id, addr) in (1..).zip(addrs) {
        let node = cluster.start_node(id, &format!("db-{id}"), *addr).await;
        cluster.nodes.push(node);
    }
    for node in &cluster.nodes {
        sees(node, addrs.len()).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn lost_and_regained_contact_get_a_line() {
    let addrs = [unused_addr(), unused_addr()];
    let cluster = cluster_at(&addrs).await;
    let mut text = Watcher::start(&cluster, &["watch"]).await;
    let mut json = Watcher::start(&cluster, &["watch", "--json"]).await;
    for node in &cluster.nodes {
        node.shutdown().await;
    }
    text.prints("contact lost: no member answers").await;
    json.prints(r#""event":"contact_lost""#).await;

    let _restarted = cluster_at(&addrs[..1]).await;
    assert_eq!(text.prints("contact regained").await, "");
    json.prints(r#""event":"contact_regained""#).await;
    text.prints("joined     node db-1 (1)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_member_that_refuses_its_list_is_no_contact() {
    let cluster = cluster_at(&[any_port()]).await;
    let mut watcher = Watcher::start(&cluster, &["watch"]).await;
    let other = cluster.start_node(2, "db-2", any_port()).await;
    other.add_interceptor(Role::Inbound, RequireToken);
    watcher.prints("node db-2").await;
    cluster.nodes[0].shutdown().await;
    watcher.prints("contact lost: no member sends its list").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restart_without_the_seed_is_found_after_all_have_left() {
    let addrs = [unused_addr(), unused_addr(), unused_addr()];
    let cluster = cluster_at(&addrs).await;
    let mut watcher = Watcher::start(&cluster, &["watch"]).await;
    for (id, node) in (1..4).zip(&cluster.nodes).rev() {
        node.leave().await.expect("it runs");
        node.shutdown().await;
        watcher.prints(&format!("left       node db-{id}")).await;
    }

    let _restarted = Cluster::empty(false).start_node(3, "db-3", addrs[2]).await;
    watcher.prints("joined     node db-3 (3)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn events_that_a_slow_reader_has_lost_get_a_line() {
    let cluster = cluster_at(&[any_port()]).await;
    let node = &cluster.nodes[0];
    let mut watcher = Watcher::start(&cluster, &["watch", "--json"]).await;

    // A node merges changes that follow each other closely, so wait until each has been sent.
    let guest = Guest::builder_at([node.local_addr()]).cluster("shop").connect().await;
    let guest = guest.expect("it answers");
    for round in 0..4 * WATCH_EVENTS_MAX {
        let round = round.to_string();
        node.set_metadata_entry("round", &round).expect("it fits");
        let is_sent = guest.wait_for(
            |view| view.members().iter().any(|member| member.metadata.get("round") == Some(&round)),
            GENEROUS,
        );
        is_sent.await.expect("it is sent");
    }
    watcher.prints(r#""event":"events_lost","count":"#).await;
}
