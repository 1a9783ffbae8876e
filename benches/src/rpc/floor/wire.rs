//! [`Wire`]: the baseline's transport, which is plain TCP or TLS.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::task::{Context, Poll};

use chinwag::Runtime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig, version::TLS13};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// A layer over TCP.
pub trait Wire: Send + Sync + 'static {
    /// One end of a connection.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Returns the layer, with the cryptography of `runtime` if it encrypts.
    fn new(runtime: &dyn Runtime) -> Self;

    /// Returns both ends of a connection, the dialler's first.
    fn open(
        &self,
        dialled: TcpStream,
        accepted: TcpStream,
    ) -> impl Future<Output = [Self::Stream; 2]> + Send;

    /// Ready once there is something to read, or at once if only reading can show that.
    fn poll_readable(stream: &Self::Stream, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}

/// Unencrypted TCP.
pub struct Plain;

impl Wire for Plain {
    type Stream = TcpStream;

    fn new(_: &dyn Runtime) -> Self {
        Self
    }

    async fn open(&self, dialled: TcpStream, accepted: TcpStream) -> [Self::Stream; 2] {
        [dialled, accepted]
    }

    fn poll_readable(stream: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        stream.poll_read_ready(cx)
    }
}

/// TLS 1.3 by tokio-rustls, with the algorithms that chinwag uses.
pub struct Tls {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Wire for Tls {
    type Stream = TlsStream<TcpStream>;

    fn new(runtime: &dyn Runtime) -> Self {
        let own = rcgen::generate_simple_self_signed([Ipv4Addr::LOCALHOST.to_string()]);
        let own = own.expect("a certificate");
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).expect("a root");
        let client = ClientConfig::builder_with_provider(runtime.crypto_provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(runtime.crypto_provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has TLS 1.3")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .expect("the key is the certificate's");
        Self { connector: Arc::new(client).into(), acceptor: Arc::new(server).into() }
    }

    async fn open(&self, dialled: TcpStream, accepted: TcpStream) -> [Self::Stream; 2] {
        let dialled = self.connector.connect(ServerName::from(Ipv4Addr::LOCALHOST), dialled);
        let (dialled, accepted) =
            tokio::try_join!(dialled, self.acceptor.accept(accepted)).expect("a handshake");
        [dialled.into(), accepted.into()]
    }

    fn poll_readable(_: &Self::Stream, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
