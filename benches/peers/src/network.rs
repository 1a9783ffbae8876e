//! tonic's side of the measurements, with a service written out so that it needs no `protoc`.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chinwag_benches::network::{
    Arrivals, CHUNK_LEN, Case, Ends, Health, MEMBERS, Peer, percent_bad, small_call_time,
};
use http::uri::PathAndQuery;
use tonic::body::Body;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, client, server};
use tonic_prost::ProstCodec;
use tower::service_fn;

/// The row of the bench `network`.
pub const PEERS: &[Peer] = &[Peer {
    name: "tonic",
    far: |ends, time| Box::pin(far(ends, time)),
    beside_bulk: |ends, callers, time| Box::pin(beside_bulk(ends, callers, time)),
    sick: |case, time| Box::pin(sick(case, time)),
}];

const DOWNLOAD: &str = "/bench.Member/Download";
const UPLOAD: &str = "/bench.Member/Upload";
const WORK: &str = "/bench.Member/Work";

/// Returns how many chunks of a stream arrive in one round trip.
async fn far(ends: Ends, time: Duration) -> f64 {
    let mut client = client::Grpc::new(connect(&ends).await);
    client.ready().await.expect("connected");
    let (path, codec) = (PathAndQuery::from_static(DOWNLOAD), ProstCodec::<(), Bytes>::default());
    let opened = client.server_streaming(Request::new(()), path, codec).await;
    let (mut chunks, arrivals) = (opened.expect("it opens").into_inner(), Arrivals::default());
    let counted = arrivals.clone();
    let reading = tokio::spawn(async move {
        while let Some(_chunk) = chunks.message().await? {
            counted.count_one();
        }
        Ok::<(), Status>(())
    });
    let count = arrivals.per_round_trip(time).await;
    assert!(!reading.is_finished(), "the stream has ended: {:?}", reading.await);
    count
}

/// Returns the milliseconds of a small call beside `callers` that make large ones.
async fn beside_bulk(ends: Ends, callers: usize, time: Duration) -> f64 {
    let channel = connect(&ends).await;
    let upload = move |body| {
        let mut client = client::Grpc::new(channel.clone());
        let path = PathAndQuery::from_static(UPLOAD);
        let codec = ProstCodec::<Bytes, Bytes>::default();
        async move {
            client.ready().await.is_ok()
                && client.unary(Request::new(body), path, codec).await.is_ok()
        }
    };
    small_call_time(callers, time, upload).await
}

/// Starts a server on the far host, and connects to it.
async fn connect(ends: &Ends) -> Channel {
    let far = ends.far;
    ends.on_far_host(async move { serve(far, Health::Good) }).await;
    endpoint(far).connect().await.expect("it listens")
}

/// Returns the percentage of bad calls in this `case`.
async fn sick(case: Case, time: Duration) -> f64 {
    let members = (1..=MEMBERS).map(|id| serve(([127, 0, 0, 1], 0).into(), case.health_of(id)));
    let channel = Channel::balance_list(members.map(endpoint));
    let call = || {
        let mut client = client::Grpc::new(channel.clone());
        let (path, codec) = (PathAndQuery::from_static(WORK), ProstCodec::<(), Bytes>::default());
        async move {
            client.ready().await.is_ok()
                && client.unary(Request::new(()), path, codec).await.is_ok()
        }
    };
    percent_bad(time, call).await
}

fn endpoint(addr: SocketAddr) -> Endpoint {
    Endpoint::from_shared(format!("http://{addr}")).expect("a URI").http2_adaptive_window(true)
}

fn serve(addr: SocketAddr, health: Health) -> SocketAddr {
    let incoming = TcpIncoming::bind(addr).expect("a free port");
    let addr = incoming.local_addr().expect("it is bound");
    let server = Server::builder().http2_adaptive_window(Some(true));
    let routes = service_fn(move |request| route(health, request));
    tokio::spawn(server.serve_with_incoming(routes, incoming.with_nodelay(Some(true))));
    addr
}

async fn route(health: Health, request: http::Request<Body>) -> Result<http::Response<Body>, !> {
    let mut server = server::Grpc::new(ProstCodec::<Bytes, Bytes>::default());
    let download = service_fn(|_| async {
        Ok(Response::new(futures_lite::stream::repeat(Ok(Bytes::from(vec![7; CHUNK_LEN])))))
    });
    let upload = service_fn(|_| async { Ok(Response::new(Bytes::new())) });
    let work = service_fn(|_| async move {
        health
            .work()
            .await
            .then(|| Response::new(Bytes::new()))
            .ok_or_else(|| Status::internal("sick"))
    });
    Ok(match request.uri().path() {
        DOWNLOAD => server.server_streaming(download, request).await,
        UPLOAD => server.unary(upload, request).await,
        _ => server.unary(work, request).await,
    })
}
