//! tonic's server and channel on simulated sockets. The service is written out, so that the test
//! needs no `protoc`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use chinwag::Node;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_tests::twice::twice_with_tokio;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, http};
use tonic::server::NamedService;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tonic::{Request, Response};
use tonic_prost::ProstCodec;
use tower::{BoxError, Service, service_fn};

use crate::outages::{TIMEOUT, WORK, partition_and_kill};

#[test]
fn a_tonic_channel_recovers_from_a_partition_and_a_kill() {
    twice_with_tokio(0..4, |world| async move {
        let (_, channels) = world.cluster_of(2, boot).await;
        partition_and_kill(&world, || add_one(channels.get(0).expect("it runs"))).await;
    });
}

/// Starts a server, and returns a channel to the server of host 1.
async fn boot(_: Node) -> io::Result<Channel> {
    let listener = TcpListener::bind("0.0.0.0:50051").await?;
    let incoming = futures_util::stream::poll_fn(move |cx| {
        listener.poll_accept(cx).map_ok(|(stream, _)| Accepted(stream)).map(Some)
    });
    let mut server = Server::builder();
    tokio::spawn(server.add_service(Counter::default()).serve_with_incoming(incoming));

    let connector = service_fn(|uri: Uri| async move {
        let addr = uri.authority().expect("the endpoint has one").as_str();
        TcpStream::connect(addr).await.map(TokioIo::new)
    });
    let endpoint = Endpoint::from_static("http://node1:50051").timeout(TIMEOUT);
    Ok(endpoint.connect_with_connector_lazy(connector))
}

async fn add_one(channel: Channel) -> Result<u32, BoxError> {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await?;
    let (path, codec) = ("/test.Counter/Add".parse()?, ProstCodec::<u32, u32>::default());
    Ok(client.unary(Request::new(1), path, codec).await?.into_inner())
}

#[derive(Clone, Default)]
struct Counter(Arc<AtomicU32>);

impl NamedService for Counter {
    const NAME: &'static str = "test.Counter";
}

impl Service<http::Request<Body>> for Counter {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let sum = self.0.clone();
        let add = service_fn(move |request: Request<u32>| {
            let sum = sum.fetch_add(*request.get_ref(), Ordering::SeqCst) + request.get_ref();
            async move {
                tokio::time::sleep(WORK).await;
                Ok(Response::new(sum))
            }
        });
        let mut server = tonic::server::Grpc::new(ProstCodec::<u32, u32>::default());
        Box::pin(async move { Ok(server.unary(add, request).await) })
    }
}

/// A stream with the trait `Connected`, which tonic's server requires.
struct Accepted(TcpStream);

impl Connected for Accepted {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
