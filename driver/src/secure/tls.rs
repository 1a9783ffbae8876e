//! [`Tls`]: TLS 1.3, set up for both ends of a node's streams (`docs/protocol.md` §5.13, §5.14).

use std::net::IpAddr;
use std::sync::Arc;
use std::{fmt, io, iter};

use chinwag_core::id::NodeId;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection};

use super::certificates::{Certificates, Checks, Credentials, User};
use super::fault::CertificateFault;
use super::identity::{Identities, Identity};
use super::secret::Secret;
use super::session::Session;
use super::verifier::{Verifier, Verify};
use crate::base::runtime::provider;

/// The application protocol that both ends agree on (ALPN).
const PROTOCOL: &[u8] = b"chinwag/1";

/// A node's TLS configuration: the credentials that it presents, and those that it accepts. It
/// creates a [`Session`] for each stream.
///
/// It uses the system's randomness, and the system's clock to check certificates. To change keys or
/// certificates, create a new `Tls`. Existing sessions keep their configuration.
#[derive(Clone)]
pub struct Tls {
    dialer: Arc<ClientConfig>,
    acceptor: Arc<ServerConfig>,
    /// The verifier of peers' credentials, shared by `dialer` and `acceptor`.
    pub(super) verify: Arc<dyn Verify>,
    /// The same verifier as its concrete type, if peers authenticate by certificate.
    pub(super) checks: Option<Arc<Checks>>,
}

impl Tls {
    /// Creates a configuration that accepts peers with `secret` for `cluster`. `also_accepted`
    /// lists further secrets to accept during a key rotation.
    pub fn new(cluster: &str, secret: &Secret, also_accepted: &[Secret]) -> Self {
        let (provider, time) = system();
        let identity = |secret| Identity::new(cluster, secret, &provider);
        let all: Result<_, _> = iter::once(secret).chain(also_accepted).map(identity).collect();
        let tls = all.and_then(|all| Self::of_secrets(all, &provider, &time));
        tls.expect("ring has Ed25519 and TLS 1.3")
    }

    /// Reads the files of `certificates`, and creates a configuration that accepts peers with a
    /// member's certificate for `cluster` from those roots. It refuses guests' certificates in the
    /// handshake. [`Certificates::transitional`] has no effect here.
    ///
    /// # Errors
    /// A file cannot be used, or peers would refuse the certificate as that of node `id`.
    pub fn with_certificates(
        cluster: &str,
        id: NodeId,
        certificates: &Certificates,
    ) -> Result<Self, CertificateFault> {
        let mut certificates = certificates.clone();
        certificates.user = User::OtherDriver;

        let (provider, time) = system();
        let credentials = certificates.read(cluster, &time, &provider)?;
        certificates.check_own(&credentials, id)?;
        certificates.check_key_mode()?;
        let tls = Self::of_certificates(&credentials, &provider, &time);
        tls.map_err(|error| CertificateFault::Refused(error.to_string()))
    }

    /// Returns the session of a stream that this node has dialled.
    ///
    /// # Errors
    /// The system gave no random bytes.
    pub fn dial(&self) -> io::Result<Session> {
        // rustls requires a server name, but it is neither sent nor checked.
        let name = ServerName::IpAddress(IpAddr::from([0, 0, 0, 0]).into());
        let tls = ClientConnection::new(self.dialer.clone(), name).map_err(io::Error::other)?;
        Ok(Session::new(tls.into(), self.checks.clone()))
    }

    /// Returns the session of a stream that a peer has dialled.
    pub fn accept(&self) -> Session {
        let tls = ServerConnection::new(self.acceptor.clone());
        Session::new(tls.expect("it was tried when it was set up").into(), self.checks.clone())
    }

    /// Creates a configuration that authenticates with the key pairs `all`, of which the first is
    /// in use (`docs/protocol.md` §5.13.1). It uses no process-wide defaults: algorithms and time
    /// are arguments.
    pub(super) fn of_secrets(
        all: Vec<Identity>,
        provider: &Arc<CryptoProvider>,
        time: &Arc<dyn TimeProvider>,
    ) -> Result<Self, Error> {
        let identities = Arc::new(Identities::new(all, provider.clone()));
        Self::set_up(provider, time, identities.clone(), &identities)
    }

    /// Creates a configuration that authenticates with certificates (`docs/protocol.md` §5.14.1).
    pub(super) fn of_certificates(
        credentials: &Credentials,
        provider: &Arc<CryptoProvider>,
        time: &Arc<dyn TimeProvider>,
    ) -> Result<Self, Error> {
        let shown = Arc::new(SingleCertAndKey::from(credentials.certified.clone()));
        let tls = Self::set_up(provider, time, credentials.checks.clone(), &shown)?;
        Ok(Self { checks: Some(credentials.checks.clone()), ..tls })
    }

    /// Builds the client and server configurations. Both present `shown`, check the peer with
    /// `verify`, and allow only TLS 1.3 without resumption (`docs/protocol.md` §5.13.1).
    fn set_up<S>(
        provider: &Arc<CryptoProvider>,
        time: &Arc<dyn TimeProvider>,
        verify: Arc<dyn Verify>,
        shown: &Arc<S>,
    ) -> Result<Self, Error>
    where
        S: ResolvesServerCert + ResolvesClientCert + 'static,
    {
        let verifier = Arc::new(Verifier(verify.clone()));

        // A peer is identified by its key or its certificate's URI and has no server name, so
        // rustls's own verifier is replaced.
        let mut dialer = ClientConfig::builder_with_details(provider.clone(), time.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(shown.clone());
        dialer.alpn_protocols = vec![PROTOCOL.to_vec()];
        dialer.resumption = Resumption::disabled();
        dialer.enable_sni = false;
        // A program may turn on rustls's feature `brotli`, whose decompressor lets an unknown peer
        // allocate 1 GiB before version 0.23.46 (RUSTSEC-2026-0348).
        dialer.cert_decompressors.clear();

        let mut acceptor = ServerConfig::builder_with_details(provider.clone(), time.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(shown.clone());
        acceptor.alpn_protocols = vec![PROTOCOL.to_vec()];
        acceptor.cert_decompressors.clear();
        acceptor.send_tls13_tickets = 0;
        acceptor.session_storage = Arc::new(NoServerSessionStorage {});
        let acceptor = Arc::new(acceptor);

        // Try the configuration now, so that errors show here and not when the first peer connects.
        ServerConnection::new(acceptor.clone())?;
        Ok(Self { dialer: Arc::new(dialer), acceptor, verify, checks: None })
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

fn system() -> (Arc<CryptoProvider>, Arc<dyn TimeProvider>) {
    (Arc::new(provider()), Arc::new(DefaultTimeProvider))
}
