//! `chinwag status` against the answers and the JSON of release 0.1.6 (`tests/golden/README.md`).

use chinwag_admin::{GetStatus, NodeStatus};
use chinwag_tokio::{Bytes, Context, Handler, Methods, Service, Status, View, body};
use serde_json::Value;

use crate::cluster::{Cluster, ended, texts};

fn read(file: &str) -> Bytes {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/cf7fada8/status");
    std::fs::read(format!("{folder}/{file}")).expect("a golden file").into()
}

fn answer_of(id: u64) -> NodeStatus {
    let answer = View::<NodeStatus>::new(read(&format!("{id}.bin"))).expect("it is valid");
    answer.into_owned().expect("it is valid")
}

/// Stands in for the admin service of the release, with the recorded answer of its node.
struct Released;

impl Service for Released {
    const NAME: &'static str = "chinwag.admin";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<GetStatus>();
    }
}

impl Handler<GetStatus> for Released {
    async fn handle(&self, cx: &Context, _: View<GetStatus>) -> Result<NodeStatus, Status> {
        Ok(answer_of(cx.runtime().id().get()))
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
    for id in 1..=3 {
        assert_eq!(body::encode(&answer_of(id)).expect("encoded"), read(&format!("{id}.bin")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_answers_give_all_the_old_json() {
    let cluster = Cluster::start(true, None).await;
    for node in &cluster.nodes {
        node.add_service(Released).expect("it is new");
    }
    let output = ended(cluster.command(&["status", "--json"])).await;
    let (out, err) = texts(&output);
    assert_eq!(output.status.code(), Some(1), "a part is down: {out}{err}");
    let printed = lines(&output.stdout);
    for old in lines(&read("status.jsonl")) {
        assert!(printed.iter().any(|now| keeps(now, &old)), "{old} is not in\n{out}");
    }
}
