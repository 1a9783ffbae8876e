//! tonic's side of both measurements, with a service written out so that it needs no `protoc`.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use tonic::body::Body;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, client, server};
use tonic_prost::ProstCodec;
use tower::service_fn;

use crate::relay::Relay;
use crate::{Arrivals, CHUNK_LEN, Case, Health, MEMBERS, percent_bad};

const DOWNLOAD: &str = "/bench.Member/Download";
const WORK: &str = "/bench.Member/Work";

/// Returns how many chunks of a stream arrive in one round trip.
pub(crate) async fn far(time: Duration) -> f64 {
    let (relay, addr) = Relay::bind().await;
    tokio::spawn(relay.forward_to(serve(Health::Good)));
    let mut client = client::Grpc::new(endpoint(addr).connect().await.expect("it listens"));
    client.ready().await.expect("connected");
    let (path, codec) = (PathAndQuery::from_static(DOWNLOAD), ProstCodec::<(), Bytes>::default());
    let opened = client.server_streaming(Request::new(()), path, codec).await;
    let (mut chunks, arrivals) = (opened.expect("it opens").into_inner(), Arrivals::default());
    let counted = arrivals.clone();
    tokio::spawn(async move {
        while let Ok(Some(_)) = chunks.message().await {
            counted.count_one();
        }
    });
    arrivals.per_round_trip(time).await
}

/// Returns the percentage of bad calls in this `case`.
pub(crate) async fn sick(case: Case, time: Duration) -> f64 {
    let members = (1..=MEMBERS).map(|id| serve(case.health_of(id)));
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

fn serve(health: Health) -> SocketAddr {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let addr = incoming.local_addr().expect("it is bound");
    let server = Server::builder().http2_adaptive_window(Some(true));
    let routes = service_fn(move |request| route(health, request));
    tokio::spawn(server.serve_with_incoming(routes, incoming.with_nodelay(Some(true))));
    addr
}

async fn route(
    health: Health,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    let mut server = server::Grpc::new(ProstCodec::<Bytes, ()>::default());
    let download = service_fn(|_| async {
        Ok(Response::new(futures_lite::stream::repeat(Ok(Bytes::from(vec![7; CHUNK_LEN])))))
    });
    let work = service_fn(|_| async move {
        health
            .work()
            .await
            .then(|| Response::new(Bytes::new()))
            .ok_or_else(|| Status::internal("sick"))
    });
    Ok(match request.uri().path() {
        DOWNLOAD => server.server_streaming(download, request).await,
        _ => server.unary(work, request).await,
    })
}
