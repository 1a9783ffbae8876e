//! The axum server of `docs/service.md` finishes its requests when its node leaves.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use crate::web_server::serve_web;

const REQUESTS: u32 = 12;

#[test]
fn the_guide_shows_the_tested_code() {
    let (_, code) = include_str!("web_server.rs").split_once("\n\n").expect("it has a heading");
    assert!(include_str!("../../docs/service.md").replace('\r', "").contains(code));
}

async fn request(addr: SocketAddr) -> String {
    let mut stream = TcpStream::connect(addr).await.expect("it listens");
    stream.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n").await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("received");
    response
}

#[tokio::test]
async fn open_requests_finish_before_the_run_returns() {
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
    let node = chinwag_tokio::Node::builder(1, any_port).start().await.expect("a free port");
    let begun = Arc::new(Semaphore::new(0));
    let finished = Arc::new(Semaphore::new(0));
    let handler = {
        let node = node.clone();
        let begun = begun.clone();
        let finished = finished.clone();
        async move || {
            begun.add_permits(1);
            node.leaving().await;
            node.sleep(Duration::from_millis(200)).await;
            finished.add_permits(1);
            "done"
        }
    };

    let requests = OnceLock::new();
    let set_up = async {
        let addr = serve_web(&node, any_port, Router::new().route("/", get(handler))).await?;
        requests.get_or_init(|| Vec::from_iter((0..REQUESTS).map(|_| tokio::spawn(request(addr)))));
        Ok(())
    };
    node.run(set_up, begun.acquire_many(REQUESTS)).await.expect("it was stopped");

    assert_eq!(finished.available_permits(), REQUESTS as usize);
    for response in requests.into_inner().expect("the set-up has ended") {
        assert!(response.await.expect("no panic").ends_with("done"));
    }
}
