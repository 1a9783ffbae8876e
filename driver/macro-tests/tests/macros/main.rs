//! Tests of the macros, the codecs and tower, from a crate that depends on one runtime adapter.
#![expect(clippy::disallowed_types, reason = "the messages of users hold a `HashMap`")]

mod archives;
mod bodies;
mod depths;
mod errors;
mod fields;
mod golden;
mod layers;
mod names;
mod signatures;
mod tasks;
mod values;
mod variants;
mod views;
mod widths;

use std::collections::HashMap;
use std::time::Duration;

use chinwag_tokio::{Node, Status, View, message, service};

/// Starts nodes 1 to `N`, and waits until they see each other.
async fn cluster<const N: usize>() -> [Node; N] {
    let mut nodes: Vec<Node> = Vec::new();
    for id in 1..=N as u64 {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let builder = Node::builder(id, ([127, 0, 0, 1], 0).into()).cluster("test").seeds(seeds);
        let config =
            chinwag_tokio::Config { pause_forgiven: Duration::from_mins(1), ..Default::default() };
        let builder = builder.config(config).call_timeout(Duration::from_mins(1));
        nodes.push(builder.start().await.expect("starts"));
    }
    for node in &nodes {
        node.wait_for(|view| view.live() == N, Duration::from_mins(1)).await.expect("joined");
    }
    nodes.try_into().expect("as many as were asked for")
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

#[tokio::test]
async fn the_macros_need_only_the_adapter() {
    let [one, two] = cluster().await;
    two.add_service(Greeter).expect("added");
    let reply = GreeterClient(one.client(2)).hello(&Hello { name: "Ada".into() }).await;
    assert_eq!(*reply.expect("answered"), *"Hello, Ada!");
}

mod renamed {
    pub(crate) use chinwag_tokio as net;
}

#[message(crate = renamed::net, name = "tree")]
struct Tree {
    children: HashMap<String, Tree>,
}

#[service(crate = renamed::net, name = "forest")]
trait Forest {
    async fn plant(&self, tree: View<Tree>);
}

#[test]
fn the_crate_can_have_another_path() {
    let text = chinwag_tokio::messages::layouts_text::<ForestService>().expect("a valid service");
    assert!(text.contains("forest.tree request.children[value]: like forest.tree request\n"));
}

/// `TRYBUILD=overwrite` renews the expected messages, which a new compiler may word differently.
#[test]
#[ignore = "slow"]
fn mistakes_are_reported_at_their_line() {
    trybuild::TestCases::new().compile_fail("tests/mistakes/*.rs");
}
