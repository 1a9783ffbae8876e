//! [`Tonic`]: tonic 0.14 with prost; with `true`, over TLS 1.3 by rustls and `ring`, as chinwag.
//! What `tonic-build` would make of a .proto file is written by hand, so that the bench needs no
//! `protoc`: a service that routes one path, and a client that calls it.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use chinwag::Runtime;
use http::uri::PathAndQuery;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Context, Poll, Service};
use tonic::server::{NamedService, UnaryService};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{
    Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig,
};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::super::contender::{Caller, Setup};
use super::super::mesh;
use super::{ID, NAME};

/// Whom the certificate is for.
const HOST: &str = "localhost";
const PATH: &str = "/bench.Echo/Echo";

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Msg {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bytes = "bytes", tag = "3")]
    body: Bytes,
}

/// The handler.
#[derive(Clone, Copy)]
struct Echo {
    /// Whether it waits once before it answers.
    waits: bool,
}

impl UnaryService<Msg> for Echo {
    type Response = Msg;
    type Future = BoxFuture<Response<Msg>, Status>;

    fn call(&mut self, request: Request<Msg>) -> Self::Future {
        let waits = self.waits;
        Box::pin(async move {
            if waits {
                futures_lite::future::yield_now().await;
            }
            Ok(Response::new(request.into_inner()))
        })
    }
}

#[derive(Clone)]
struct EchoServer(Echo);

impl NamedService for EchoServer {
    const NAME: &'static str = "bench.Echo";
}

impl Service<http::Request<Body>> for EchoServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        assert_eq!(request.uri().path(), PATH);
        let echo = self.0;
        Box::pin(async move {
            let mut grpc = tonic::server::Grpc::new(ProstCodec::<Msg, Msg>::default());
            Ok(grpc.unary(echo, request).await)
        })
    }
}

pub(crate) struct Tonic<const IS_ENCRYPTED: bool = false> {
    channels: Vec<Channel>,
}

impl<const IS_ENCRYPTED: bool> Tonic<IS_ENCRYPTED> {
    /// Starts a server, and opens so many connections to it.
    async fn serve(echo: Echo, connections: usize) -> Self {
        let incoming = TcpIncoming::bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
        let addr = incoming.local_addr().expect("bound");
        let incoming = incoming.with_nodelay(Some(true));
        let own = rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("a certificate");
        let certificate = own.cert.pem();
        let (mut server, mut scheme) = (Server::builder(), "http");
        if IS_ENCRYPTED {
            let identity = Identity::from_pem(&certificate, own.signing_key.serialize_pem());
            let tls = ServerTlsConfig::new().identity(identity);
            (server, scheme) = (server.tls_config(tls).expect("a good key"), "https");
        }
        tokio::spawn(server.add_service(EchoServer(echo)).serve_with_incoming(incoming));
        let mut channels = Vec::new();
        for _ in 0..connections {
            let endpoint = Endpoint::from_shared(format!("{scheme}://{addr}"));
            let mut endpoint = endpoint.expect("an address");
            if IS_ENCRYPTED {
                let tls = ClientTlsConfig::new().domain_name(HOST);
                let tls = tls.ca_certificate(Certificate::from_pem(&certificate));
                endpoint = endpoint.tls_config(tls).expect("a good certificate");
            }
            channels.push(endpoint.tcp_nodelay(true).connect().await.expect("it listens"));
        }
        Self { channels }
    }
}

impl<const IS_ENCRYPTED: bool> Setup for Tonic<IS_ENCRYPTED> {
    type Caller = TonicCaller;

    async fn start(_: Arc<dyn Runtime>, connections: usize) -> Self {
        Self::serve(Echo { waits: false }, connections).await
    }

    fn caller(&self, connection: usize, size: usize) -> TonicCaller {
        let message = Msg { id: ID, name: NAME.into(), body: vec![7; size].into() };
        TonicCaller { grpc: tonic::client::Grpc::new(self.channels[connection].clone()), message }
    }
}

/// The servers of a [`Mesh`](mesh::Mesh), each with a connection from every other node.
pub(crate) struct TonicAllToAll(Vec<Tonic<true>>);

impl Setup for TonicAllToAll {
    type Caller = TonicCaller;

    async fn start(_: Arc<dyn Runtime>, _: usize) -> Self {
        let mut servers = Vec::new();
        for _ in 0..mesh::NODES {
            servers.push(Tonic::serve(Echo { waits: true }, mesh::NODES - 1).await);
        }
        Self(servers)
    }

    fn caller(&self, pair: usize, size: usize) -> TonicCaller {
        let (from, to) = mesh::ends(pair);
        self.0[to].caller(from - usize::from(from > to), size)
    }
}

#[derive(Clone)]
pub(crate) struct TonicCaller {
    grpc: tonic::client::Grpc<Channel>,
    message: Msg,
}

impl Caller for TonicCaller {
    async fn call(&mut self) {
        self.grpc.ready().await.expect("connected");
        let request = Request::new(self.message.clone());
        let codec = ProstCodec::<Msg, Msg>::default();
        let answer =
            self.grpc.unary(request, PathAndQuery::from_static(PATH), codec).await.expect("echoed");
        let answer = answer.into_inner();
        assert!(answer.id == ID && answer.body.len() == self.message.body.len());
    }
}
