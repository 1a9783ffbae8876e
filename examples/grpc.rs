//! gRPC services that use chinwag only to find each other:
//! `cargo run --example grpc --features ecosystem`.
//!
//! Each server publishes its gRPC address as metadata. [`channel_to_members`] feeds tonic's balanced
//! channel from the view. The service here is gRPC's health check, because that needs no `protoc`.
//!
//! That channel avoids no broken server: a live member gets its share of calls even if its gRPC
//! server has stopped. So await `node.leave()` before you stop the server.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use chinwag::tokio::Node;
use chinwag::{Config, Member};
use tonic::transport::channel::Change;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// The metadata entry with the URI of a member's gRPC server.
const GRPC: &str = "grpc";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The silence after which a connection is probed, and the wait for the answer. Without it, calls
/// to a host that has lost power would wait for [`TIMEOUT`].
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Returns a channel that balances its calls over the other live members with a gRPC server. While
/// there is none, calls wait.
fn channel_to_members(node: &Node) -> Channel {
    let (channel, changes) = Channel::balance_channel(1_024);
    let weak = node.downgrade();
    let mut watch = node.watch();
    let server_of = |member: &Member| {
        let uri = member.metadata.get(GRPC)?;
        // With the epoch in its key, a restarted member gets a new connection.
        Some(((member.id, member.epoch, uri.to_owned()), uri.parse::<Uri>().ok()?))
    };
    node.spawn(async move {
        let mut known = BTreeMap::new();
        // Comparing whole views also covers the events that a slow watch has lost.
        while let Some(view) = weak.upgrade().map(|node| node.members()) {
            let live = BTreeMap::from_iter(view.members().iter().filter_map(server_of));
            let gone = known.keys().filter(|key| !live.contains_key(*key));
            let mut due = Vec::from_iter(gone.cloned().map(Change::Remove));
            for (key, uri) in live.iter().filter(|(key, _)| !known.contains_key(*key)) {
                let endpoint = Endpoint::from(uri.clone())
                    .timeout(TIMEOUT)
                    .connect_timeout(KEEP_ALIVE)
                    .http2_keep_alive_interval(KEEP_ALIVE)
                    .keep_alive_timeout(KEEP_ALIVE);
                due.push(Change::Insert(key.clone(), endpoint));
            }
            for change in due {
                let Ok(()) = changes.send(change).await else { return };
            }
            known = live;
            let Some(_) = watch.next().await else { return };
        }
    });
    channel
}

/// Starts a gRPC server, and a node that publishes its address. Runs until it is dropped.
async fn serve(id: u64, seed: String) -> Result<(), Box<dyn Error + Send + Sync>> {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?.with_nodelay(Some(true));
    let _node = Node::builder(id, "127.0.0.1:0".parse()?)
        .config(Config::local())
        .seeds([seed])
        .metadata_entry(GRPC, &format!("http://{}", incoming.local_addr()?))
        .start()
        .await?;
    let (_, health) = tonic_health::server::health_reporter();
    Ok(Server::builder().serve_with_incoming(health, incoming).await?)
}

/// Makes a hundred calls, and returns how many succeed.
async fn successes(channel: &Channel) -> usize {
    let mut client = HealthClient::new(channel.clone());
    let mut count = 0;
    for _ in 0..100 {
        count += usize::from(client.check(HealthCheckRequest::default()).await.is_ok());
    }
    count
}

/// Starts three servers, and kills one after another. Returns the successes with three, two and one.
async fn call_while_servers_die() -> Result<Vec<usize>, Box<dyn Error>> {
    let node = Node::builder(1, "127.0.0.1:0".parse()?).config(Config::local()).start().await?;
    let channel = channel_to_members(&node);
    // Each server has a runtime of its own, whose end closes its sockets as `kill -9` would.
    let mut servers = Vec::new();
    let mut counts = Vec::new();
    for id in 2..=4 {
        let runtime = tokio::runtime::Runtime::new()?;
        runtime.spawn(serve(id, node.local_addr().to_string()));
        servers.push(runtime);
    }
    while !servers.is_empty() {
        node.wait_for(|view| view.members().len() == servers.len(), TIMEOUT).await?;
        // Let the task of the channel see the same view.
        tokio::task::yield_now().await;
        counts.push(successes(&channel).await);
        servers.remove(0).shutdown_background();
    }
    Ok(counts)
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "it prints its result")]
async fn run() -> Result<(), Box<dyn Error>> {
    let counts = call_while_servers_die().await?;
    println!("successes of 100 calls, with three, two and one server: {counts:?}");
    Ok(())
}

#[tokio::test]
async fn the_channel_stops_calling_a_killed_member() {
    assert_eq!(call_while_servers_die().await.unwrap(), [100; 3]);
}
