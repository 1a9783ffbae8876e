//! A small HTTP server for a node's routes: hyper, on the sockets of the node's runtime.

use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Response;
use hyper::header::CONTENT_TYPE;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::server::conn::http1;
use hyper::service::service_fn;

use crate::base::runtime::{Listener, Stream};
use crate::health::node_health::Health;
use crate::life::node_runtime::JoinHandle;
use crate::node::handle::Node;
use crate::node::routes::HttpResponse;
use crate::node::weak_node::WeakNode;

/// The most open connections. A further one closes the oldest, so that idle clients can neither
/// take the node's descriptors nor keep a health check out.
const CONNECTIONS_MAX: usize = 128;

/// The time for one request and its response. Prometheus waits as long by default.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The most bytes of a request's head.
const HEAD_LEN_MAX: usize = 32 << 10;

/// The wait after a failure to accept, which usually means that the process lacks descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

impl Node {
    /// Serves the routes of [`Node::http_response`] on `addr` in the background, until the node
    /// ends. Returns the bound address. Requires the feature `http`.
    ///
    /// The server has no encryption and no authentication, so keep its port private. A connection
    /// carries one request, within 10 s. Beyond 128 connections, the oldest is closed.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub async fn serve_http(&self, addr: SocketAddr) -> io::Result<SocketAddr> {
        let listener = self.shared().node.runtime.listen(addr).await.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot serve HTTP on {addr}: {error}"))
        })?;
        self.spawn_http_server(listener)
    }

    /// In an `async fn`, each program would compile the server again.
    #[inline(never)]
    fn spawn_http_server(&self, listener: Box<dyn Listener>) -> io::Result<SocketAddr> {
        let bound = listener.local_addr()?;
        self.spawn(accept(self.downgrade(), listener));
        Ok(bound)
    }
}

async fn accept(node: WeakNode, mut listener: Box<dyn Listener>) {
    let runtime = node.runtime();
    let mut connections = VecDeque::<JoinHandle<()>>::new();
    loop {
        let Ok(stream) = poll_fn(|cx| listener.poll_accept(cx)).await else {
            runtime.sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() == CONNECTIONS_MAX
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
        connections.push_back(runtime.spawn(serve(node.clone(), stream)));
        runtime.cooperate().await;
    }
}

async fn serve(node: WeakNode, stream: Box<dyn Stream>) {
    let service = service_fn(|request| ready(respond(&node, request.uri().path())));
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(HEAD_LEN_MAX)
        // hyper would read the real clock, also in a simulation.
        .auto_date_header(false)
        .serve_connection(HyperStream(stream), service);
    // A failed connection concerns only its client.
    _ = node.runtime().timeout(CONNECTION_TIMEOUT, connection).await;
}

fn respond(node: &WeakNode, path: &str) -> hyper::http::Result<Response<String>> {
    let not_found = || HttpResponse::line(404, &"try /live, /health, /ready or /metrics");
    let HttpResponse { status, content_type, body } = match node.upgrade() {
        Some(node) => node.http_response(path).unwrap_or_else(not_found),
        None => HttpResponse::line(503, &Health::Ended),
    };
    Response::builder().status(status).header(CONTENT_TYPE, content_type).body(body)
}

/// A runtime's stream with hyper's I/O traits.
struct HyperStream(Box<dyn Stream>);

impl Read for HyperStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut out: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        // Reading straight into hyper's uninitialised buffer would need unsafe code.
        let mut bytes = [0; 1_024];
        let room = out.remaining().min(bytes.len());
        self.0.poll_read(cx, &mut bytes[..room]).map_ok(|len| out.put_slice(&bytes[..len]))
    }
}

impl Write for HyperStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_close(cx)
    }
}
