//! Replicas on real sockets.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chinwag::Codec;
use chinwag::codec::CborCodec;
use chinwag_tokio::{Guest, Node};
use openraft::Vote;
use openraft::raft::VoteRequest;
use raft_kv::{Kv, Storage, Types};

const PROGRAM: &str = env!("CARGO_BIN_EXE_raft-kv");

struct Replica(Child, String);

impl Drop for Replica {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("it ends");
    }
}

fn serve(ids: &[&str], folder: &Path) -> Vec<Replica> {
    let mut replicas: Vec<Replica> = Vec::new();
    for id in ids {
        let mut command = Command::new(PROGRAM);
        command.args(["serve", id, "127.0.0.1:0", "--data"]).arg(folder.join(id));
        command.args(replicas.iter().flat_map(|replica| ["--seed", &replica.1]));
        let mut replica = Replica(command.stdout(Stdio::piped()).spawn().expect("runs"), "".into());
        let mut lines = BufReader::new(replica.0.stdout.take().expect("piped")).lines();
        replica.1 = lines.next().expect("an address").expect("text");
        replicas.push(replica);
    }
    replicas
}

fn run(arguments: &[&str]) -> String {
    let output = Command::new(PROGRAM).args(arguments).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn a_write_outlives_a_kill_of_every_replica() {
    let folder = tempfile::tempdir().expect("a folder");
    let replicas = serve(&["1", "2", "3"], folder.path());
    // A read waits for a leader that a majority confirms, and can be repeated.
    let absent = Command::new(PROGRAM).args(["get", &replicas[0].1, "colour"]).output();
    assert!(String::from_utf8_lossy(&absent.expect("it runs").stderr).contains("no such key"));
    // An election fails a write that is under way, and a replica stands for one when it starts.
    let put = ["put", replicas[0].1.as_str(), "colour", "green"];
    let is_written = |_| Command::new(PROGRAM).args(put).status().expect("it runs").success();
    assert!((0..5).any(is_written), "no write is confirmed");
    drop(replicas);
    let replicas = serve(&["2", "3"], folder.path());
    assert_eq!(run(&["get", &replicas[0].1, "colour"]).trim(), "green");
}

#[tokio::test]
async fn a_guest_cannot_stand_for_election() {
    let node = Node::builder(1, ([127, 0, 0, 1], 0).into()).cluster("test").start().await;
    let node = node.expect("starts");
    Kv::start(&node, [1].into(), raft_kv::config(), Storage::default()).await.expect("starts");
    let guest = Guest::builder([node.local_addr().to_string()]).cluster("test").connect().await;
    let request = CborCodec::encode(&VoteRequest::<Types>::new(Vote::new(9, 2), None));
    let (guest, request) = (guest.expect("connects"), request.expect("encoded"));
    let refused = guest.call_raw(1, ("kv.raft", "vote"), request, Duration::from_secs(60)).await;
    assert!(refused.expect_err("a guest").message.contains("a guest cannot take part"));
}
