//! An axum route and hyper's clients on simulated sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{Request, Version};
use axum::routing::post;
use chinwag::Node;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::secs;
use chinwag_tests::twice::twice_with_tokio;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::time::{sleep, timeout};
use tower::BoxError;

use crate::outages::{TIMEOUT, WORK, partition_and_kill};

#[test]
fn an_axum_route_answers_again_after_a_partition_and_a_kill() {
    for version in [Version::HTTP_11, Version::HTTP_2] {
        twice_with_tokio(0..4, |world| async move {
            world.cluster_of(2, move |_: Node| serve(version)).await;
            let count = || async move { timeout(TIMEOUT, request(version)).await? };
            partition_and_kill(&world, count).await;
        });
    }
}

async fn serve(version: Version) -> io::Result<()> {
    let app = Router::new().route("/count", post(count)).with_state(Arc::default());
    let listener = Listener(TcpListener::bind("0.0.0.0:80").await?);
    if version == Version::HTTP_2 {
        tokio::spawn(serve_http2(listener, app));
    } else {
        tokio::spawn(axum::serve(listener, app).into_future());
    }
    Ok(())
}

/// Serves HTTP/2 only. `axum::serve` detects the version with hyper-util, whose release 0.1.22
/// mistakes a fragmented HTTP/2 preface for a bad HTTP/1 request. Simulated streams can fragment at
/// any byte.
async fn serve_http2(mut listener: Listener, app: Router) {
    let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    loop {
        let (stream, _) = axum::serve::Listener::accept(&mut listener).await;
        let service = TowerToHyperService::new(app.clone());
        tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
    }
}

async fn count(State(calls): State<Arc<AtomicU32>>) -> String {
    sleep(WORK).await;
    (calls.fetch_add(1, Ordering::SeqCst) + 1).to_string()
}

async fn request(version: Version) -> Result<u32, BoxError> {
    let stream = TokioIo::new(TcpStream::connect("node1:80").await?);
    let request = Request::post("http://node1/count").body(Body::empty())?;
    let response = if version == Version::HTTP_2 {
        let (mut client, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        tokio::spawn(connection);
        client.send_request(request).await?
    } else {
        let (mut client, connection) = http1::handshake(stream).await?;
        tokio::spawn(connection);
        client.send_request(request).await?
    };
    assert_eq!(response.version(), version);
    let body = to_bytes(Body::new(response.into_body()), 100).await?;
    Ok(str::from_utf8(&body)?.parse()?)
}

/// A listener with the trait that `axum::serve` requires.
pub(crate) struct Listener(pub(crate) TcpListener);

impl axum::serve::Listener for Listener {
    type Io = TcpStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            match self.0.accept().await {
                Ok(accepted) => return accepted,
                Err(_) => sleep(secs(1)).await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
