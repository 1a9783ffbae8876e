//! [`Certificates`]: who a node is, in a form that others can check (`docs/protocol.md` §5.14).

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::id::NodeId;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use webpki::{
    EndEntityCert, ExpirationPolicy, KeyUsage, OwnedCertRevocationList, VerifiedPath,
    anchor_from_trusted_cert,
};

use super::refusal::RefusalReason;
use super::revocation::{RevocationLists, Terms};
use super::secret::mode_of;
use super::verifier::{Verified, Verify};

/// Certificates between a member's own and a root, at most.
const INTERMEDIATES_MAX: usize = 4;

/// A node's certificate with its key, and the roots that it trusts, each in a PEM file. They are
/// read when they are used: at the start, and at every
/// [`reload_certificates`](crate::Security::reload_certificates).
///
/// The certificate names the node by its only URI, `spiffe://DOMAIN/CLUSTER/ID`, and may be used as
/// a TLS server and client.
#[derive(Clone, Debug)]
pub struct Certificates {
    chain: PathBuf,
    key: PathBuf,
    roots: PathBuf,
    revoked: Option<PathBuf>,
    domain: String,
    pub(super) is_transitional: bool,
}

/// The reason why certificates cannot be used.
#[derive(Debug)]
#[non_exhaustive]
pub enum CertificateFault {
    /// A file could not be read.
    File {
        /// The path of the file.
        path: PathBuf,
        /// The error from the operating system.
        error: io::Error,
    },
    /// A file has nothing of what it should have.
    Empty(PathBuf),
    /// A file has something else, or what it has is damaged.
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// A description of what is wrong with the file.
        why: String,
    },
    /// The key belongs to another certificate: a half-written pair, perhaps.
    OtherKey,
    /// The certificate is for another node or cluster: this is what it should say.
    OtherName(String),
    /// The node itself would refuse its certificate, and so would others.
    Refused(String),
    /// The node has no secret, so its datagrams would be in clear.
    NoSecret,
}

impl Certificates {
    /// The node's certificate, with those that lead to a root after it; its private key; and the
    /// roots. `domain` is the trust domain of the URIs.
    pub fn new(
        domain: impl Into<String>,
        chain: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        roots: impl Into<PathBuf>,
    ) -> Self {
        let (chain, key, roots) = (chain.into(), key.into(), roots.into());
        let domain = domain.into();
        Self { chain, key, roots, revoked: None, domain, is_transitional: false }
    }

    /// For the time in which some nodes of a running cluster have certificates and others have the
    /// secret alone: connections with those rest on the secret, until
    /// [`require_certificates`](crate::Security::require_certificates) is called.
    #[must_use]
    pub fn transitional(mut self) -> Self {
        self.is_transitional = true;
        self
    }

    /// A PEM file of revocation lists. With one, every issuer must have a list. An issuer may have
    /// several, and a certificate that any of them names is refused. A list that has expired goes
    /// on refusing what it lists, and the log warns when it reads one that has no successor.
    #[must_use]
    pub fn revocation_lists(mut self, revoked: impl Into<PathBuf>) -> Self {
        self.revoked = Some(revoked.into());
        self
    }

    /// Warns if everybody can read or write the private key. It is not refused, because issuers
    /// that mount such files often choose their mode.
    pub(super) fn warn_of_open_key(&self) {
        if let Some(mode) = mode_of(&self.key).ok().filter(|mode| mode & 0o006 != 0) {
            tracing::warn!(
                target: "chinwag::security",
                "the private key in {} is open to others (mode {mode:03o}): chmod 600 it",
                self.key.display()
            );
        }
    }

    /// Reads all files and checks the certificate as a peer would.
    pub(super) fn load(
        &self,
        cluster: &str,
        id: NodeId,
        time: &Arc<dyn TimeProvider>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Credentials, CertificateFault> {
        let chain: Vec<CertificateDer<'static>> = read_all(&self.chain)?;
        let roots: Vec<CertificateDer<'static>> = read_all(&self.roots)?;
        let key = PrivateKeyDer::from_pem_file(&self.key).map_err(|error| of(&self.key, error))?;
        let mut files: Vec<Vec<u8>> = chain.iter().chain(&roots).map(|der| der.to_vec()).collect();
        let mut lists = RevocationLists::default();
        if let Some(path) = &self.revoked {
            for der in read_all::<CertificateRevocationListDer<'_>>(path)? {
                let list = OwnedCertRevocationList::from_der(&der);
                lists.push(list.map_err(|error| malformed(path, &error))?.into());
                files.push(der.to_vec());
            }
        }
        for root in &roots {
            anchor_from_trusted_cert(root).map_err(|error| malformed(&self.roots, &error))?;
        }
        let key = provider.key_provider.load_private_key(key);
        let key = key.map_err(|error| malformed(&self.key, &error))?;
        let certified = CertifiedKey::new(chain, key);
        certified.keys_match().map_err(|error| match error {
            Error::InconsistentKeys(_) => CertificateFault::OtherKey,
            other => malformed(&self.chain, &other),
        })?;
        let prefix = format!("spiffe://{}/{cluster}/", self.domain);
        let checks =
            Checks { roots, lists, prefix, provider: provider.clone(), time: time.clone() };
        let now = checks.now();
        let own = &certified.cert[0];
        if checks.node_of(own) != Some(id) {
            return Err(CertificateFault::OtherName(format!("{}{id}", checks.prefix)));
        }
        for usage in [KeyUsage::server_auth(), KeyUsage::client_auth()] {
            let checked = checks.check(own, &certified.cert[1..], now, usage);
            let why = |error| match RefusalReason::of_certificate(&error) {
                Some(reason) => reason.explain(&error),
                None => error.to_string(),
            };
            checked.map_err(|error| CertificateFault::Refused(why(error)))?;
        }
        let strict = checks.verify_chain(
            own,
            &certified.cert[1..],
            now,
            KeyUsage::server_auth(),
            ExpirationPolicy::Enforce,
        );
        let is_list_old = strict.is_err();
        let (certified, checks) = (Arc::new(certified), Arc::new(checks));
        Ok(Credentials { certified, checks, files, is_list_old })
    }
}

/// Certificates as they were read, and found good.
pub(super) struct Credentials {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) checks: Arc<Checks>,
    /// What the files have, but for the private key, which belongs to the certificate.
    pub(super) files: Vec<Vec<u8>>,
    /// Every revocation list of an issuer of this node has expired.
    pub(super) is_list_old: bool,
}

/// What a peer's certificate is held against.
pub(super) struct Checks {
    roots: Vec<CertificateDer<'static>>,
    lists: RevocationLists,
    prefix: String,
    provider: Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
}

impl Checks {
    /// Returns the time that certificates are held against.
    pub(super) fn now(&self) -> UnixTime {
        self.time.current_time().expect("a runtime always has a wall clock")
    }

    /// The node that the certificate names: the id of its only URI, in the one spelling that a
    /// number has.
    pub(super) fn node_of(&self, certificate: &CertificateDer<'_>) -> Option<NodeId> {
        let certificate = EndEntityCert::try_from(certificate).ok()?;
        let mut uris = certificate.valid_uri_names();
        let uri = uris.next().filter(|_| uris.next().is_none())?;
        let digits = uri.strip_prefix(&self.prefix)?;
        let id: u64 = digits.parse().ok()?;
        (id.to_string() == digits).then(|| NodeId::new(id))
    }

    fn verify_chain(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
        of_lists: ExpirationPolicy,
    ) -> Result<(), webpki::Error> {
        let checked = EndEntityCert::try_from(certificate)?;
        let anchors: Result<Vec<_>, _> = self.roots.iter().map(anchor_from_trusted_cert).collect();
        let algorithms = self.provider.signature_verification_algorithms.all;
        let anchors = anchors?;
        let terms = Terms { algorithms, now, usage, expired_lists: of_lists };
        let lists = |path: &VerifiedPath<'_>| self.lists.check(path, terms);
        checked
            .verify_for_usage(algorithms, &anchors, intermediates, now, usage, None, Some(&lists))
            .map(drop)
    }
}

impl Verify for Checks {
    // docs/protocol.md §5.14.2
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), Error> {
        if intermediates.len() > INTERMEDIATES_MAX {
            return Err(Error::InvalidCertificate(CertificateError::BadEncoding));
        }
        // By then it would refuse everybody, and stop the cluster.
        let policy = ExpirationPolicy::Ignore;
        self.verify_chain(certificate, intermediates, now, usage, policy).map_err(refused)?;
        match self.node_of(certificate) {
            Some(_) => Ok(()),
            None => Err(Error::InvalidCertificate(CertificateError::NotValidForName)),
        }
    }

    fn verify(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }

    fn raw_key_names(&self) -> Option<&[DistinguishedName]> {
        None
    }
}

impl fmt::Debug for Checks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checks").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// Why a certificate is not accepted, as the TLS alert for the peer, if one fits.
fn refused(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// The time that certificates are held against.
pub(super) fn unix_time(wall_nanos: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_nanos(wall_nanos))
}

fn read_all<T: PemObject>(path: &Path) -> Result<Vec<T>, CertificateFault> {
    let items = T::pem_file_iter(path).map_err(|error| of(path, error))?;
    let items: Result<Vec<T>, _> = items.collect();
    let items = items.map_err(|error| of(path, error))?;
    if items.is_empty() { Err(CertificateFault::Empty(path.to_owned())) } else { Ok(items) }
}

fn of(path: &Path, error: pem::Error) -> CertificateFault {
    match error {
        pem::Error::Io(error) => CertificateFault::File { path: path.to_owned(), error },
        pem::Error::NoItemsFound => CertificateFault::Empty(path.to_owned()),
        other => malformed(path, &other),
    }
}

fn malformed(path: &Path, why: &dyn fmt::Display) -> CertificateFault {
    CertificateFault::Malformed { path: path.to_owned(), why: why.to_string() }
}

impl fmt::Display for CertificateFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, error } => write!(f, "{}: {error}", path.display()),
            Self::Empty(path) => {
                write!(f, "{} has nothing of what it should have, in PEM", path.display())
            }
            Self::Malformed { path, why } => write!(f, "{} cannot be used: {why}", path.display()),
            Self::OtherKey => f.write_str("the private key belongs to another certificate"),
            Self::OtherName(wanted) => {
                write!(f, "the certificate's only URI has to be {wanted}")
            }
            Self::Refused(why) => write!(f, "others would refuse this node's certificate: {why}"),
            Self::NoSecret => f.write_str(
                "certificates are for connections, and datagrams need a secret: give the node one \
                 too",
            ),
        }
    }
}

impl std::error::Error for CertificateFault {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::File { error, .. } => Some(error),
            _ => None,
        }
    }
}
