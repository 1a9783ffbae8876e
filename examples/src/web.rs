//! A node's HTTP endpoints, on hyper: `/metrics` for Prometheus, `/live` and `/ready` for an
//! orchestrator, and the program's own routes.
//!
//! `/live` and `/ready` follow [`Node::health`], and give its reason. Restart a node that is not
//! live, and send requests to one that is ready. A node that lost its network is live and not
//! ready, because a restart would not help it. `/health` is an older name for `/live`.
//!
//! These routes suit only a program without files, because `/ready` ignores conditions that wait.
//! In a new program, use [`Node::http_response`].

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Node;
use chinwag::cluster::WeakNode;
use chinwag::monitoring::{OPENMETRICS_END, OPENMETRICS_TYPE};
use chinwag::runtime::BoxFuture;
use futures_util::future::{Either, select};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

/// The time for which an idle connection stays open during a leave. Its request may be on the way.
const REQUEST_WAIT: Duration = Duration::from_secs(1);

/// An HTTP response with a fully buffered body.
pub type Answer = Response<Full<Bytes>>;

/// An answer with this status and body.
pub fn answer(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    answer
}

/// Serves the endpoints of `node` at `addr` until the node ends. `other` handles all other paths.
/// Returns the bound address. A leave waits for the requests that are open when it begins.
///
/// # Errors
/// When the address cannot be bound.
pub async fn serve<F>(
    node: &Node,
    addr: SocketAddr,
    other: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static,
) -> io::Result<SocketAddr>
where
    F: Future<Output = Answer> + Send,
{
    let listener = TcpListener::bind(addr).await.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot serve HTTP on {addr}: {error}"))
    })?;
    let bound = listener.local_addr()?;
    let other = Arc::new(other);
    let boxed: Other = Arc::new(move |request| {
        let other = other.clone();
        Box::pin(async move { other(request).await })
    });
    spawn_server(node, listener, boxed);
    Ok(bound)
}

/// The handler of the other paths. It is boxed, so that the server is compiled only in this crate.
type Other = Arc<dyn Fn(Request<Incoming>) -> BoxFuture<Answer> + Send + Sync>;

fn spawn_server(node: &Node, listener: TcpListener, other: Other) {
    let weak = node.downgrade();
    node.spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                // The process may be out of descriptors, so wait for some to be closed.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let Some(node) = weak.upgrade() else { return };
            let weak = weak.clone();
            let other = other.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let known = of_node(&weak, request.uri().path());
                let other = other.clone();
                async move {
                    Ok::<_, !>(match known {
                        Some(answer) => answer,
                        None => other(request).await,
                    })
                }
            });
            let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            // A connection that is opened during the leave, as by a probe, gets no guard.
            let guard = node.work_guard("HTTP connection");
            node.spawn(async move {
                let mut connection = pin!(connection);
                if let Ok(guard) = &guard {
                    let closing = pin!(async {
                        guard.leaving().await;
                        tokio::time::sleep(REQUEST_WAIT).await;
                    });
                    match select(connection.as_mut(), closing).await {
                        Either::Left(_) => return,
                        Either::Right(((), open)) => open.graceful_shutdown(),
                    }
                }
                _ = connection.await;
            });
        }
    });
}

fn of_node(node: &WeakNode, path: &str) -> Option<Answer> {
    let Some(node) = node.upgrade() else {
        return Some(answer(StatusCode::SERVICE_UNAVAILABLE, "the node has ended\n"));
    };
    let health = node.health();
    Some(match path {
        "/live" | "/health" if health.is_live() => answer(StatusCode::OK, "healthy\n"),
        "/live" | "/health" => answer(StatusCode::SERVICE_UNAVAILABLE, format!("{health}\n")),
        "/ready" if health.is_ready() => answer(StatusCode::OK, "ready\n"),
        "/ready" => answer(StatusCode::SERVICE_UNAVAILABLE, format!("not ready\n{health}\n")),
        "/metrics" => {
            let mut page = String::new();
            node.stats().to_openmetrics(&mut page);
            page.push_str(OPENMETRICS_END);
            let mut metrics = answer(StatusCode::OK, page);
            metrics.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(OPENMETRICS_TYPE));
            metrics
        }
        _ => return None,
    })
}

/// Whether requests should be sent to the node.
pub fn is_ready(node: &Node) -> bool {
    node.health().is_ready()
}
