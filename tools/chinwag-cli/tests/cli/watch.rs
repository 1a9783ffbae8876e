//! `watch` says when it may have missed something.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use chinwag_tokio::limits::WATCH_EVENTS_MAX;
use chinwag_tokio::server::Role;
use chinwag_tokio::{Guest, Node};
use tokio::io::{self, AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, GENEROUS, PATIENT, any_port, eventually, tool, unused_addr};
use crate::headers::RequireToken;
use crate::pods::sees;

struct Watcher {
    lines: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

impl Watcher {
    /// Runs the tool with `args`, and waits for its first line.
    async fn start(cluster: &Cluster, args: &[&str]) -> Self {
        Self::run(cluster.command(args)).await
    }

    async fn run(mut command: Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().expect("started");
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

/// Returns the address of a proxy that delays each answer of `node` by more than a probe's pause.
async fn far_from(node: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind(any_port()).await.expect("a free port");
    let addr = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut requests, mut to_tool) = stream.into_split();
            let far = TcpStream::connect(node).await.expect("it listens");
            let (answers, mut to_node) = far.into_split();
            tokio::spawn(async move { io::copy(&mut requests, &mut to_node).await });
            tokio::spawn(async move {
                let mut answers = BufReader::new(answers);
                while let Ok(bytes @ [_, ..]) = answers.fill_buf().await {
                    let len = bytes.len();
                    sleep(Duration::from_millis(1_500)).await;
                    _ = to_tool.write_all(bytes).await;
                    answers.consume(len);
                }
            });
        }
    });
    addr
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_far_cluster_stays_in_contact() {
    let cluster = cluster_at(&[any_port()]).await;
    let node = &cluster.nodes[0];
    let seed = far_from(node.local_addr()).await.to_string();
    let mut watch = tool(&["watch", "-s", &seed, "--cluster", "shop"]);
    watch.args(PATIENT);
    let mut watcher = Watcher::run(watch).await;

    let probed = node.stats().calls_in + 4;
    eventually(async || (node.stats().calls_in >= probed).then_some(()).ok_or("no probe".into()))
        .await;
    node.set_metadata_entry("role", "cache").expect("it fits");
    assert_eq!(watcher.prints("updated").await, "");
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
async fn another_cluster_at_a_former_address_is_not_followed() {
    let addrs = [unused_addr(), unused_addr()];
    let cluster = cluster_at(&addrs).await;
    let mut watcher = Watcher::start(&cluster, &["watch"]).await;
    for (id, node) in (1..3).zip(&cluster.nodes).rev() {
        node.leave().await.expect("it runs");
        node.shutdown().await;
        watcher.prints(&format!("left       node db-{id}")).await;
    }
    watcher.prints("contact lost").await;

    let bank = Node::builder(2, addrs[1]).cluster("bank").start().await.expect("a free port");
    eventually(async || (bank.stats().accepted > 0).then_some(()).ok_or("no dial".into())).await;

    let _restarted = cluster_at(&addrs[..1]).await;
    assert_eq!(watcher.prints("contact regained").await, "");
    assert_eq!(watcher.prints("joined     node db-1 (1)").await, "");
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
