//! `chinwag status` against the answers and the JSON of releases
//! (`tests/upgrade/golden/README.md`).

use chinwag_admin::wire::{GetStatus, NodeStatus};
use chinwag_tokio::server::{Handler, Methods};
use chinwag_tokio::{Bytes, Context, Service, Status, View, body};
use serde_json::Value;

use crate::cluster::{Cluster, ended, texts};

fn read(release: &str, file: &str) -> Bytes {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/upgrade/golden");
    std::fs::read(format!("{folder}/{release}/status/{file}")).expect("a golden file").into()
}

fn answer_of(release: &str, id: u64) -> NodeStatus {
    let answer = View::<NodeStatus>::new(read(release, &format!("{id}.bin"))).expect("it is valid");
    answer.into_owned().expect("it is valid")
}

/// Stands in for the admin service of the release, with the recorded answer of its node.
struct Released(&'static str);

impl Service for Released {
    const NAME: &'static str = "chinwag.admin";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<GetStatus>();
    }
}

impl Handler<GetStatus> for Released {
    async fn handle(&self, cx: &Context, _: View<GetStatus>) -> Result<NodeStatus, Status> {
        Ok(answer_of(self.0, cx.runtime().id().get()))
    }
}

/// Returns whether `now` has all keys and values of `old`. The text of `detail` is for people, and
/// may change.
fn keeps(now: &Value, old: &Value) -> bool {
    match (now, old) {
        (Value::Object(now), Value::Object(old)) => old.iter().all(|(key, old)| {
            now.get(key).is_some_and(|now| key == "detail" && now.is_string() || keeps(now, old))
        }),
        (Value::Array(now), Value::Array(old)) => {
            now.len() == old.len() && now.iter().zip(old).all(|(now, old)| keeps(now, old))
        }
        _ => now == old,
    }
}

fn lines(json: &[u8]) -> Vec<Value> {
    let values = serde_json::Deserializer::from_slice(json).into_iter();
    values.map(|value| value.expect("JSON")).collect()
}

#[test]
fn answers_are_written_alike() {
    for release in ["cf7fada8", "8102d770"] {
        for id in 1..=3 {
            let written = body::encode(&answer_of(release, id)).expect("encoded");
            assert_eq!(written, read(release, &format!("{id}.bin")));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_answers_give_all_the_old_json() {
    assert_same_status("cf7fada8", 1).await; // a part is down
}

/// The answers are those of the example `queue`, while the disk of a follower hangs.
#[tokio::test(flavor = "multi_thread")]
async fn old_answers_about_a_hung_disk_give_all_the_old_json() {
    assert_same_status("8102d770", 0).await;
}

async fn assert_same_status(release: &'static str, exit_code: i32) {
    let cluster = Cluster::start(true, None).await;
    for node in &cluster.nodes {
        node.add_service(Released(release)).expect("it is new");
    }
    let output = ended(cluster.command(&["status", "--json"])).await;
    let (out, err) = texts(&output);
    assert_eq!(output.status.code(), Some(exit_code), "{out}{err}");
    let printed = lines(&output.stdout);
    for old in lines(&read(release, "status.jsonl")) {
        assert!(printed.iter().any(|now| keeps(now, &old)), "{old} is not in\n{out}");
    }
}
