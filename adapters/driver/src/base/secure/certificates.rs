//! [`Certificates`]: who a node is, in a form that others can check (`docs/protocol.md` §5.14).

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::id::NodeId;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};

use super::dates::{Validity, date};
use super::fault::{CertificateFault, malformed};
use super::pem::PemFile;
use super::refusal::RefusalReason;
use super::revocation::{RevocationLists, Terms};
use super::secret::mode_of;
use super::verifier::{Verified, Verify};
use super::words::{self, Flaw};

/// Certificates between a member's own and a root, at most.
const INTERMEDIATES_MAX: usize = 4;

/// A node's certificate with its key, and the roots that it trusts, each in a PEM file. They are
/// read when they are used: at the start, and at every
/// [`reload_certificates`](crate::Security::reload_certificates).
///
/// The certificate names the node by its only URI, `spiffe://DOMAIN/CLUSTER/ID`, and may be used as
/// a TLS server and client.
///
/// The files are read by [`text::read`](crate::text::read), and have at most 16 MiB each.
#[derive(Clone, Debug)]
pub struct Certificates {
    chain: PathBuf,
    key: PathBuf,
    roots: PathBuf,
    revoked: Option<PathBuf>,
    domain: String,
    pub(super) is_transitional: bool,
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
    /// on refusing what it lists, and the log warns of one that has no successor.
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

    /// The node that the certificate names in `cluster`, if it can be read.
    pub(super) fn id(&self, cluster: &str) -> Option<NodeId> {
        let chain: Vec<CertificateDer<'_>> =
            PemFile::read(&self.chain).ok()?.all("certificate").ok()?;
        node_of(&chain[0], &self.prefix(cluster))
    }

    fn prefix(&self, cluster: &str) -> String {
        format!("spiffe://{}/{cluster}/", self.domain)
    }

    /// Reads all files. The result is fit for use after [`Certificates::check_own`].
    pub(super) fn read(
        &self,
        cluster: &str,
        time: &Arc<dyn TimeProvider>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Credentials, CertificateFault> {
        let chain: Vec<CertificateDer<'static>> = PemFile::read(&self.chain)?.certificates()?;
        let roots: Vec<CertificateDer<'static>> = PemFile::read(&self.roots)?.certificates()?;
        for root in &roots {
            anchor_from_trusted_cert(root).map_err(|error| malformed(&self.roots, Flaw(error)))?;
        }
        let mut files: Vec<Vec<u8>> = chain.iter().chain(&roots).map(|der| der.to_vec()).collect();
        let mut lists = RevocationLists::default();
        if let Some(path) = &self.revoked {
            for der in PemFile::read(path)?.lists()? {
                lists.push(&der).map_err(|error| malformed(path, Flaw(error)))?;
                files.push(der.to_vec());
            }
        }
        let certified = Arc::new(self.with_key(chain, &roots, provider)?);
        let own = validity(&certified.cert, now_of(&**time).as_secs());
        let own = own.ok_or_else(|| malformed(&self.chain, "its dates cannot be read"))?;
        let (prefix, provider, time) = (self.prefix(cluster), provider.clone(), time.clone());
        let checks = Arc::new(Checks { roots, lists, own, prefix, provider, time });
        Ok(Credentials { certified, checks, files })
    }

    /// Reads the private key, which has to be that of the first of `chain`.
    fn with_key(
        &self,
        chain: Vec<CertificateDer<'static>>,
        roots: &[CertificateDer<'static>],
        provider: &CryptoProvider,
    ) -> Result<CertifiedKey, CertificateFault> {
        let key = PemFile::read(&self.key)?.private_key()?;
        let why_not = words::of_key(key.secret_der());
        let key = provider.key_provider.load_private_key(key);
        let key = key.map_err(|_| malformed(&self.key, why_not))?;
        let is_of_key = |certificate: &CertificateDer<'static>| {
            CertifiedKey::new(vec![certificate.clone()], key.clone()).keys_match().is_ok()
        };
        let why = match chain.iter().position(is_of_key) {
            Some(0) => return Ok(CertifiedKey::new(chain, key)),
            Some(_) => {
                "its order is wrong: the node's certificate comes first, then its issuers".into()
            }
            None if roots.iter().any(is_of_key) => {
                format!("the key's certificate is in {}: are files swapped?", self.roots.display())
            }
            None => match EndEntityCert::try_from(&chain[0]) {
                Ok(_) => return Err(CertificateFault::OtherKey),
                Err(error) => Flaw(error).to_string(),
            },
        };
        Err(malformed(&self.chain, why))
    }

    /// Checks the certificate of node `id` as a peer would.
    pub(super) fn check_own(
        &self,
        Credentials { certified, checks, .. }: &Credentials,
        id: NodeId,
    ) -> Result<(), CertificateFault> {
        let (own, now) = (&certified.cert[0], checks.now());
        if checks.node_of(own) != Some(id) {
            return Err(CertificateFault::OtherName(format!("{}{id}", checks.prefix)));
        }
        for usage in [KeyUsage::server_auth(), KeyUsage::client_auth()] {
            let Err(error) = checks.check(own, &certified.cert[1..], now, usage) else { continue };
            let reason =
                RefusalReason::of_certificate(&error).unwrap_or(RefusalReason::PeerInvalid);
            let mut why = format!("{}: {}", self.chain.display(), reason.explain(&error));
            if !checks.own.contains(now.as_secs()) {
                let [from, to, now] =
                    [checks.own.not_before, checks.own.not_after, now.as_secs()].map(date);
                why +=
                    &format!(": its time is from {from} to {to}, and this host's clock says {now}");
            }
            return Err(CertificateFault::Refused(why));
        }
        Ok(())
    }
}

/// The time from the beginning of the node's own certificate to the first end in its chain. An
/// issuer that has expired already is either not needed, or makes the check of the chain fail.
fn validity(chain: &[CertificateDer<'_>], now: u64) -> Option<Validity> {
    let own = Validity::of(&chain[0])?;
    let ends = chain[1..].iter().filter_map(|issuer| Some(Validity::of(issuer)?.not_after));
    Some(Validity {
        not_after: ends.filter(|end| *end >= now).fold(own.not_after, u64::min),
        ..own
    })
}

/// Certificates as they were read.
pub(super) struct Credentials {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) checks: Arc<Checks>,
    /// What the files have, but for the private key, which belongs to the certificate.
    pub(super) files: Vec<Vec<u8>>,
}

/// What a peer's certificate is held against.
pub(super) struct Checks {
    roots: Vec<CertificateDer<'static>>,
    pub(super) lists: RevocationLists,
    /// The validity of the chain that this node shows in return.
    pub(super) own: Validity,
    prefix: String,
    provider: Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
}

impl Checks {
    /// Returns the time that certificates are held against.
    pub(super) fn now(&self) -> UnixTime {
        now_of(&*self.time)
    }

    /// The node that the certificate names.
    pub(super) fn node_of(&self, certificate: &CertificateDer<'_>) -> Option<NodeId> {
        node_of(certificate, &self.prefix)
    }

    /// Whether the lists name a certificate of `chain`, which is not empty.
    pub(super) fn is_revoked(&self, chain: &[CertificateDer<'_>]) -> bool {
        let checked =
            self.verify_chain(&chain[0], &chain[1..], self.now(), KeyUsage::server_auth());
        matches!(checked, Err(webpki::Error::CertRevoked))
    }

    fn verify_chain(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), webpki::Error> {
        let checked = EndEntityCert::try_from(certificate)?;
        let anchors: Result<Vec<_>, _> = self.roots.iter().map(anchor_from_trusted_cert).collect();
        let algorithms = self.provider.signature_verification_algorithms.all;
        let anchors = anchors?;
        let terms = Terms { algorithms, now, usage };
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
        self.verify_chain(certificate, intermediates, now, usage).map_err(refused)?;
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
        other => CertificateError::Other(OtherError(Arc::new(Flaw(other)))),
    })
}

/// The time that certificates are held against.
pub(super) fn unix_time(wall_nanos: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_nanos(wall_nanos))
}

fn now_of(time: &dyn TimeProvider) -> UnixTime {
    time.current_time().expect("a runtime always has a wall clock")
}

/// The id in the certificate's only URI, after `prefix`, in the one spelling that a number has.
fn node_of(certificate: &CertificateDer<'_>, prefix: &str) -> Option<NodeId> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let mut uris = certificate.valid_uri_names();
    let uri = uris.next().filter(|_| uris.next().is_none())?;
    let digits = uri.strip_prefix(prefix)?;
    let id: u64 = digits.parse().ok()?;
    (id.to_string() == digits).then(|| NodeId::new(id))
}
