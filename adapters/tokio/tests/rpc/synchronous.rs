//! A program whose runtime runs only while it makes a call.

use std::time::Duration;

use chinwag_tokio::client::NodeOrGuest;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::{Config, Guest, Node, Secret, service};
use tokio::runtime::{Builder, Runtime};

const PATIENCE: Duration = Duration::from_mins(1);

struct Door;

#[service(name = "door")]
impl Door {
    #[method(name = "knock")]
    async fn knock(&self) {}
}

async fn start_server(secret: Option<Secret>) -> Node {
    let keepalive = Duration::from_secs(1);
    let rpc = rpc::Config {
        keepalive_calls: keepalive,
        keepalive_timeout: 5 * keepalive,
        ..rpc::Config::default()
    };
    let builder = Node::builder(1, ([127, 0, 0, 1], 0).into()).config(Config::lan()).rpc(rpc);
    let node = secret.into_iter().fold(builder, |it, secret| it.secret(secret)).start().await;
    let node = node.expect("it starts");
    node.add_service(Door).expect("added");
    node
}

/// Calls, sleeps until the server has given up on the connection, and calls again.
fn call_before_and_after_a_sleep(
    secret: Option<Secret>,
    start: impl AsyncFnOnce(&Node) -> NodeOrGuest,
) {
    let of_server = Runtime::new().expect("a runtime");
    let own = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let server = of_server.block_on(start_server(secret));
    let caller = own.block_on(start(&server));
    own.block_on(caller.wait_for(|view| view.members().len() == 1, PATIENCE)).expect("joined");
    let door = DoorClient(caller.client(1).timeout(PATIENCE));
    own.block_on(door.knock()).expect("answered");
    let closed = async {
        while !server.connections().is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // The socket closes a moment after the connection disappears from `server.connections()`.
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    of_server.block_on(server.runtime().timeout(PATIENCE, closed)).expect("the server gives up");
    own.block_on(door.knock()).expect("the call takes a new connection");
}

/// §5.8.4.
#[test]
#[ignore = "slow"]
fn an_encrypted_guest_calls_again_after_a_long_sleep() {
    let secret = || chinwag_tests::keys::secret(0);
    call_before_and_after_a_sleep(Some(secret()), async |server| {
        let guest = Guest::builder_at([server.local_addr()]).secret(secret());
        guest.connect().await.expect("it is let in").into()
    });
}

/// §5.8.4.
#[test]
#[ignore = "slow"]
fn a_node_calls_again_after_it_was_declared_dead_in_its_sleep() {
    call_before_and_after_a_sleep(None, async |server| {
        let node = Node::builder(2, ([127, 0, 0, 1], 0).into()).seed_addrs([server.local_addr()]);
        node.start().await.expect("it starts").into()
    });
}
