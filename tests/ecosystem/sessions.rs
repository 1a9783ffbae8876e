//! An ordinary axum service with a `HashMap`, random UUIDs and jittered retries.

#![expect(clippy::disallowed_types, reason = "the test is about code that uses them")]

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use chinwag::Node;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::reports::assert_found_and_replayed;
use chinwag_tests::twice::twice_with_tokio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;
use uuid::Uuid;

use crate::http::Listener;

#[test]
fn the_responses_depend_on_the_seed_and_on_nothing_else() {
    let responses = twice_with_tokio(0..2, log_in_during_a_restart);
    assert_ne!(responses[0], responses[1]);
    assert!(responses[0].contains("date: Tue, 14 Nov 2023 22:13:2"), "{}", responses[0]);
}

#[test]
fn a_new_process_gets_the_same_responses() {
    assert_found_and_replayed(0..1, &["200 OK"], |world| async move {
        world.use_tokio().await;
        panic!("{}", log_in_during_a_restart(world).await);
    });
}

async fn log_in_during_a_restart(world: World) -> String {
    let (nodes, _) = world.cluster_of(2, boot).await;
    world.now_goes_wrong().lasting(secs(2)).kill(1);
    let client = async {
        let mut responses = Vec::new();
        while responses.len() < 8 {
            match request().await {
                Ok(response) => responses.push(response),
                Err(_) => sleep(millis(rand::random_range(50..500))).await,
            }
        }
        responses.concat()
    };
    nodes[0].runtime().spawn(client).await.expect("the node runs")
}

async fn boot(_: Node) -> io::Result<()> {
    let app = Router::new().route("/sessions", post(log_in)).with_state(Arc::default());
    let listener = Listener(TcpListener::bind("0.0.0.0:80").await?);
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(())
}

/// Adds a session, and lists all of them in the order of the map.
async fn log_in(State(sessions): State<Arc<Mutex<HashMap<Uuid, u64>>>>) -> String {
    let mut sessions = sessions.lock().expect("no handler panics");
    sessions.insert(Uuid::new_v4(), rand_08::random());
    format!("{sessions:?}")
}

async fn request() -> io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect("node1:80").await?, String::new());
    stream.write_all(b"POST /sessions HTTP/1.1\r\nconnection: close\r\n\r\n").await?;
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
