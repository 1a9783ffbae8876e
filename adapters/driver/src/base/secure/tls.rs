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

use super::certificates::{Certificates, Checks, Credentials};
use super::fault::CertificateFault;
use super::identity::{Identities, Identity};
use super::secret::Secret;
use super::session::Session;
use super::verifier::{Verifier, Verify};
use crate::base::runtime::provider;

/// The application protocol that both ends agree on (ALPN).
const PROTOCOL: &[u8] = b"chinwag/1";

/// What a node shows to its peers and demands of them. It makes a [`Session`] for each stream.
///
/// It uses the system's randomness, and its clock for the lifetimes of certificates. To change keys
/// or certificates, make a new one; sessions keep what they began with.
#[derive(Clone)]
pub struct Tls {
    dialer: Arc<ClientConfig>,
    acceptor: Arc<ServerConfig>,
    /// The check of the peer that both of them make.
    pub(super) verify: Arc<dyn Verify>,
    /// The same check, where there are certificates.
    pub(super) checks: Option<Arc<Checks>>,
}

impl Tls {
    /// Lets in whoever has `secret` for `cluster`, or one of `also_accepted` while the secret is
    /// being changed.
    pub fn new(cluster: &str, secret: &Secret, also_accepted: &[Secret]) -> Self {
        let (provider, time) = system();
        let identity = |secret| Identity::new(cluster, secret, &provider);
        let all: Result<_, _> = iter::once(secret).chain(also_accepted).map(identity).collect();
        let tls = all.and_then(|all| Self::of_secrets(all, &provider, &time));
        tls.expect("ring has Ed25519 and TLS 1.3")
    }

    /// Reads the files of `certificates`, and lets in whoever has a certificate for `cluster` from
    /// their roots. [`Certificates::transitional`] has no effect here.
    ///
    /// # Errors
    /// A file cannot be used, or peers would refuse the certificate as that of node `id`.
    pub fn with_certificates(
        cluster: &str,
        id: NodeId,
        certificates: &Certificates,
    ) -> Result<Self, CertificateFault> {
        let (provider, time) = system();
        let credentials = certificates.read(cluster, &time, &provider)?;
        certificates.check_own(&credentials, id)?;
        certificates.warn_of_open_key();
        let tls = Self::of_certificates(&credentials, &provider, &time);
        tls.map_err(|error| CertificateFault::Refused(error.to_string()))
    }

    /// Returns the session of a stream that this node has dialled.
    ///
    /// # Errors
    /// The system gave no random bytes.
    pub fn dial(&self) -> io::Result<Session> {
        // A name is demanded; it is neither sent nor looked at.
        let name = ServerName::IpAddress(IpAddr::from([0, 0, 0, 0]).into());
        let tls = ClientConnection::new(self.dialer.clone(), name).map_err(io::Error::other)?;
        Ok(Session::new(tls.into(), self.checks.clone()))
    }

    /// Returns the session of a stream that a peer has dialled.
    pub fn accept(&self) -> Session {
        let tls = ServerConnection::new(self.acceptor.clone());
        Session::new(tls.expect("it was tried when it was set up").into(), self.checks.clone())
    }

    /// For these identities, of which the first one is in use (`docs/protocol.md` §5.13.1). Nothing
    /// is taken from the process: algorithms and time are arguments.
    pub(super) fn of_secrets(
        all: Vec<Identity>,
        provider: &Arc<CryptoProvider>,
        time: &Arc<dyn TimeProvider>,
    ) -> Result<Self, Error> {
        let identities = Arc::new(Identities::new(all, provider.clone()));
        Self::set_up(provider, time, identities.clone(), &identities)
    }

    /// For certificates (`docs/protocol.md` §5.14.1).
    pub(super) fn of_certificates(
        credentials: &Credentials,
        provider: &Arc<CryptoProvider>,
        time: &Arc<dyn TimeProvider>,
    ) -> Result<Self, Error> {
        let shown = Arc::new(SingleCertAndKey::from(credentials.certified.clone()));
        let tls = Self::set_up(provider, time, credentials.checks.clone(), &shown)?;
        Ok(Self { checks: Some(credentials.checks.clone()), ..tls })
    }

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
        let mut dialer = ClientConfig::builder_with_details(provider.clone(), time.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(shown.clone());
        dialer.alpn_protocols = vec![PROTOCOL.to_vec()];
        dialer.resumption = Resumption::disabled();
        dialer.enable_sni = false;
        let mut acceptor = ServerConfig::builder_with_details(provider.clone(), time.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(shown.clone());
        acceptor.alpn_protocols = vec![PROTOCOL.to_vec()];
        acceptor.send_tls13_tickets = 0;
        acceptor.session_storage = Arc::new(NoServerSessionStorage {});
        let acceptor = Arc::new(acceptor);
        // What is wrong with it is reported here, and not when the first peer connects.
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
