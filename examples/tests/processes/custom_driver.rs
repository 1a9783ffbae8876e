//! Tests that the example `custom_driver` works as a normal member among agents.

use std::process::Stdio;
use std::time::Duration;

use chinwag::tokio::Node;
use chinwag::{Code, NodeId, Secret, Status, View, message, service};
use chinwag_agent::process::{Agent, Program};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

use crate::common::{ANY_PORT, Cluster, PATIENCE, ask, fold, within};

/// Starts the custom driver with the seeds and options in `more`.
async fn start(id: u64, more: &[&str]) -> Agent {
    let program = Program::at(env!("CARGO_BIN_EXE_chinwag-custom-driver"));
    let id_text = id.to_string();
    let args = [&[&*id_text, ANY_PORT], more].concat();
    // The driver exits if its TCP port is already in use for UDP. A retry gets another port.
    for _ in 0..5 {
        if let Ok(agent) =
            timeout(PATIENCE, Agent::start_like(&program, id, &args)).await.expect("in time")
        {
            return agent;
        }
    }
    panic!("it does not listen");
}

/// Waits until the events of `member` show exactly `others`. The driver has no `members` command.
async fn sees(member: &mut Agent, others: &[u64]) {
    let sees = |events: &[Value]| fold(events).keys().eq(others);
    within("it sees the others", member.until(sees)).await;
}

#[tokio::test]
async fn it_and_agents_find_each_other_and_find_each_other_dead() {
    let mut cluster = Cluster::of(2).await;
    let mut custom = start(3, &[cluster[0].addr()]).await;
    sees(&mut custom, &[1, 2]).await;
    for agent in cluster.iter_mut() {
        within("it joins", agent.reports("joined", 3, custom.epoch())).await;
    }
    // The call reaches the custom driver, which refuses it because it has no echo service.
    let answer = ask(&mut cluster[0], "call 3 hello").await;
    assert!(answer["error"].as_str().is_some_and(|error| error.contains("no service")), "{answer}");
    cluster.stay_without_deaths_but_of(&[], Duration::from_secs(4)).await;

    let epoch = cluster[1].epoch();
    cluster.kill(&[2]).await;
    within("the death is reported", custom.reports("died", 2, epoch)).await;
    within("the death is reported", cluster[0].reports("died", 2, epoch)).await;
    assert!(!custom.has_reported("died", 1) && !cluster[0].has_reported("died", 3));

    within("it is killed", custom.kill()).await;
    within("the death is reported", cluster[0].reports("died", 3, custom.epoch())).await;

    // After a restart it has a new epoch, and joins through its seed.
    let mut again = start(3, &[cluster[0].addr()]).await;
    within("it joins", cluster[0].reports("joined", 3, custom.epoch() + 1)).await;
    sees(&mut again, &[1]).await;
}

#[tokio::test]
async fn it_is_a_seed_too_and_sees_who_leaves_and_leaves() {
    let mut custom = start(1, &[]).await;
    let seed = [custom.addr().to_owned()];
    let mut cluster = Cluster::empty();
    for id in 2..=4 {
        cluster.start(id, ANY_PORT, &seed).await;
    }
    sees(&mut custom, &[2, 3, 4]).await;
    for agent in cluster.iter_mut() {
        let sees_all = |events: &[Value]| fold(events).len() == 3;
        within("it sees the others", agent.until(sees_all)).await;
    }
    let epoch = cluster[1].epoch();
    ask(&mut cluster[1], "leave").await;
    within("the leave is reported", custom.reports("left", 3, epoch)).await;
    assert!(!custom.has_reported("died", 3));

    // When its stdin closes, the driver leaves gracefully and exits.
    custom.hang_up();
    for agent in [0, 2] {
        within("the leave is reported", cluster[agent].reports("left", 1, custom.epoch())).await;
        assert!(!cluster[agent].has_reported("died", 1));
    }
    assert!(within("it ends by itself", custom.ends()).await.success());
}

#[tokio::test]
async fn it_warns_of_a_mistyped_seed_and_cluster_name() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chinwag-custom-driver"));
    command.args(["1", ANY_PORT, "no-port", "--cluster", "demo "]).stdin(Stdio::null());
    let output = within("it ends", command.kill_on_drop(true).output()).await;

    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains(r#"cannot resolve the seed "no-port""#), "{log}");
    assert!(log.contains(r#"the cluster name "demo " has white space"#), "{log}");
}

#[message(name = "hello", reply = String)]
struct Hello {
    name: String,
}

struct Greeter;

#[service(name = "greeter")]
impl Greeter {
    async fn hello(&self, hello: View<Hello>) -> Result<String, Status> {
        Ok(format!("Hello, {}!", hello.name))
    }
}

/// The custom driver joins an encrypted cluster like the quickstart's, and a node like the README's
/// calls it.
#[tokio::test]
async fn it_joins_an_encrypted_cluster_and_calls_and_answers() {
    let folder = tempfile::tempdir().expect("a folder");
    let secret = Secret::generate().expect("random");
    let path = folder.path().join("cluster.key");
    secret.write_new(&path).expect("written");
    let options = ["--cluster", "demo", "--secret", path.to_str().expect("UTF-8")];
    let mut cluster = Cluster::empty();
    let seed = [cluster.start_with(1, ANY_PORT, &[], &options).await.addr().to_owned()];
    cluster.start_with(2, ANY_PORT, &seed, &options).await;
    cluster.converges().await;

    let mut custom = start(3, &[&[&*seed[0]], &options[..]].concat()).await;
    for id in [1, 2] {
        let is_reply = |event: &Value| event["event"] == "reply" && event["id"] == id;
        within("its call is answered", custom.until(|events| events.iter().any(is_reply))).await;
        let reply = custom.events().iter().find(|event| is_reply(event)).expect("it has come");
        assert_eq!(reply["text"], "Hello, custom driver!");
    }

    // This node's only seed is the custom driver, which therefore accepts a TLS stream, too.
    let builder = Node::builder(4, ANY_PORT.parse().expect("an address")).cluster("demo");
    let node = builder.secret(secret).seeds([custom.addr()]).start().await.expect("it starts");
    node.add_service(Greeter).expect("its first service");
    node.wait_for(|view| view.members().len() == 3, PATIENCE).await.expect("it joins");
    let greeter = GreeterClient(node.client(NodeId::new(3)).timeout(PATIENCE));
    // The long name takes many TLS records, and more than a socket holds.
    for name in ["Ada".to_owned(), "a".repeat(3 << 20)] {
        let reply = greeter.hello(&Hello { name: name.clone() }).await.expect("it answers");
        assert!(*reply == *format!("Hello, {name}!"));
    }

    // A round-trip time is known only after the driver acknowledges a probe in a sealed datagram.
    let is_probed = || node.topology().rtt(NodeId::new(3)).is_some();
    within("it answers a probe", async {
        while !is_probed() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    })
    .await;

    custom.hang_up();
    for agent in cluster.iter_mut() {
        within("the leave is reported", agent.reports("left", 3, custom.epoch())).await;
    }
    assert!(within("it ends by itself", custom.ends()).await.success());
}

#[tokio::test]
async fn its_leave_loses_no_encrypted_answer() {
    let folder = tempfile::tempdir().expect("a folder");
    let secret = Secret::generate().expect("random");
    let path = folder.path().join("cluster.key");
    secret.write_new(&path).expect("written");
    let builder = Node::builder(1, ANY_PORT.parse().expect("an address")).secret(secret);
    let node = builder.start().await.expect("it starts");
    let seed = node.local_addr().to_string();
    let mut custom = start(2, &[&seed, "--secret", path.to_str().expect("UTF-8")]).await;
    node.wait_for(|view| view.live() == 2, PATIENCE).await.expect("it joins");

    // The leave begins after the first answer, while the others are on their way.
    let greeter = GreeterClient(node.client(2).timeout(PATIENCE));
    let hello = Hello { name: "a".repeat(256 * 1024) };
    let mut calls: FuturesUnordered<_> = (0..16).map(|_| greeter.hello(&hello)).collect();
    calls.next().await.expect("a call").expect("it answers");
    custom.hang_up();
    while let Some(answer) = calls.next().await {
        let lost = answer.err().filter(Status::may_have_run);
        assert_eq!(lost, None);
    }
    assert!(within("it ends by itself", custom.ends()).await.success());
}

/// A message with the name, size and alignment of [`Hello`], and other fields.
#[message(name = "hello", reply = String)]
struct ChangedHello {
    first: u32,
    second: u32,
}

struct ChangedGreeter;

#[service(name = "greeter")]
impl ChangedGreeter {
    async fn hello(&self, hello: View<ChangedHello>) -> String {
        format!("misread as {} and {}", hello.first, hello.second)
    }
}

#[tokio::test]
async fn a_message_with_other_fields_is_refused_in_both_directions() {
    let node = Node::builder(1, ANY_PORT.parse().expect("an address")).start().await;
    let node = node.expect("it starts");
    node.add_service(ChangedGreeter).expect("its first service");
    let mut custom = start(2, &[&node.local_addr().to_string()]).await;
    let is_reply = |event: &Value| event["event"] == "reply";
    within("its call is answered", custom.until(|events| events.iter().any(is_reply))).await;
    let reply = custom.events().iter().find(|event| is_reply(event)).expect("it has come");
    assert!(reply["text"].to_string().contains("another layout"), "{reply}");

    node.wait_for(|view| view.live() == 2, PATIENCE).await.expect("it joins");
    let greeter = ChangedGreeterClient(node.client(2).timeout(PATIENCE));
    // These bytes would also decode as the string in `Hello`, so decoding cannot find the mismatch.
    let letters = u32::from_le_bytes(*b"abcd");
    let answer = greeter.hello(&ChangedHello { first: letters, second: letters }).await;
    assert_eq!(answer.expect_err("it is refused").code, Code::SchemaMismatch);
}
