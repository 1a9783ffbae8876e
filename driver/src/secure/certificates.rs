//! [`Certificates`]: X.509 certificates that prove a node's identity (`docs/protocol.md` §5.14).

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::excerpt;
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
use super::name::{GUEST_SEGMENT, Name, uris};
use super::pem::PemFile;
use super::refusal::RefusalReason;
use super::revocation::{RevocationLists, Terms};
use super::secret::{is_private, mode_of};
use super::verifier::{Verified, Verify};
use super::words::{self, Flaw};

/// The maximum number of intermediate certificates between a node's certificate and a root.
const INTERMEDIATES_MAX: usize = 4;

/// The paths of the PEM files with a node's certificate, its private key and its trusted roots. The
/// files are read at the start, and at every
/// [`reload_certificates`](crate::security::Security::reload_certificates).
///
/// The certificate names the node by its only URI, `spiffe://DOMAIN/CLUSTER/ID`, and may be used as
/// a TLS server and client. `ID` is a number, which for the node `db-1` is
/// `NodeId::from_name("db-1")`. If the URI is wrong, the start's error shows the right one.
///
/// A [`Guest`](crate::Guest) that is less trusted than a member gets a *guest's certificate*, whose
/// URI is `spiffe://DOMAIN/CLUSTER/guest/ID`. That needs to be valid only for TLS clients. Its
/// holder cannot join, and reaches only the methods that are
/// [open to guests](crate::Service::IS_OPEN_TO_GUESTS).
///
/// The log warns 14 days before the certificate expires, or when a fifth of its life remains if
/// that is later.
///
/// The files are read by [`read_text`](crate::extension::read_text), and have at most 16 MiB
/// each. On Unix, the start fails if everybody can read the private key, or if its group can write
/// it. A reload only warns of that.
///
/// | not supported | instead |
/// |---|---|
/// | encrypted private keys | decrypt with `openssl pkey`, and protect the file |
/// | P-521, secp256k1, Ed448, SHA-1 | Ed25519, P-256, P-384, or RSA of 2,048 to 4,096 bits |
/// | name constraints on URIs, which SPIFFE allows | an authority without them |
/// | revocation lists of version 1 | set `crlnumber` for `openssl ca -gencrl`, to get version 2 |
/// | delta and indirect revocation lists | a full list of each issuer |
/// | tolerance for clocks that differ | have the issuer backdate certificates |
///
/// These commands create a certificate for tests:
///
/// ```sh
/// openssl req -x509 -newkey ed25519 -nodes -days 30 -subj /CN=test -keyout ca.key -out roots.pem
/// openssl req -newkey ed25519 -nodes -subj / -keyout node-1.key -out node-1.csr
/// printf 'subjectAltName=URI:spiffe://example.org/my-app/1
/// extendedKeyUsage=serverAuth,clientAuth' > node-1.ext
/// openssl x509 -req -in node-1.csr -CA roots.pem -CAkey ca.key -days 30 \
///     -extfile node-1.ext -out node-1.pem
/// ```
#[derive(Clone, Debug)]
pub struct Certificates {
    chain: PathBuf,
    key: PathBuf,
    roots: PathBuf,
    revoked: Option<PathBuf>,
    domain: String,
    pub(super) is_transitional: bool,
    /// Whether a guest has tried to take its id from the certificate, and found none. The error
    /// about the certificate's name then asks for any node id, not for a particular one.
    pub(super) takes_any_id: bool,
    pub(super) user: User,
}

/// The kind of program that uses a [`Certificates`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum User {
    /// A node needs a member's certificate, and accepts guests' certificates from its callers.
    Node,
    /// A guest may have either kind.
    Guest,
    /// Another driver needs a member's certificate. It accepts no guest's certificate, because it
    /// would treat the holder as a member (`docs/protocol.md` §5.19.8).
    OtherDriver,
}

impl Certificates {
    /// Creates the settings from the paths of three PEM files. `chain` has the node's certificate
    /// followed by its intermediates, `key` its private key, and `roots` the trusted roots.
    /// `domain` is the trust domain in the certificates' URIs.
    pub fn new(
        domain: impl Into<String>,
        chain: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        roots: impl Into<PathBuf>,
    ) -> Self {
        Self {
            chain: chain.into(),
            key: key.into(),
            roots: roots.into(),
            revoked: None,
            domain: domain.into(),
            is_transitional: false,
            takes_any_id: false,
            user: User::Node,
        }
    }

    /// Also allows connections with nodes that have only the secret, until
    /// [`require_certificates`](crate::security::Security::require_certificates) is called. Use
    /// this while a running cluster adopts certificates.
    #[must_use]
    pub fn transitional(mut self) -> Self {
        self.is_transitional = true;
        self
    }

    /// Sets the PEM file of revocation lists. Every issuer must then have a list. An issuer may
    /// have several, and a certificate on any of them is refused. An expired list stays in force,
    /// and the log warns if it has no successor.
    #[must_use]
    pub fn revocation_lists(mut self, revoked: impl Into<PathBuf>) -> Self {
        self.revoked = Some(revoked.into());
        self
    }

    /// Checks that the private key's file is as private as that of a secret must be.
    pub(super) fn check_key_mode(&self) -> Result<(), CertificateFault> {
        let path = self.key.clone();
        match mode_of(&path) {
            Ok(mode) if is_private(mode) => Ok(()),
            Ok(mode) => Err(CertificateFault::Permissions { path, mode }),
            Err(error) => Err(CertificateFault::File { path, error }),
        }
    }

    /// Reads the certificate file, and returns the node id that it names in `cluster`. Returns
    /// `None` if the file is unusable or names no such node.
    pub(super) fn id(&self, cluster: &str) -> Option<NodeId> {
        let chain: Vec<CertificateDer<'_>> =
            PemFile::read(&self.chain).ok()?.all("certificate").ok()?;
        Name::of(&chain[0], &self.prefix(cluster)).map(Name::id)
    }

    fn prefix(&self, cluster: &str) -> String {
        format!("spiffe://{}/{cluster}/", self.domain)
    }

    /// Reads and parses all files. Call [`Certificates::check_own`] before using the result.
    pub(super) fn read(
        &self,
        cluster: &str,
        time: &Arc<dyn TimeProvider>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Credentials, CertificateFault> {
        let chain: Vec<CertificateDer<'static>> = PemFile::read(&self.chain)?.certificates()?;
        let roots: Vec<CertificateDer<'static>> = PemFile::read(&self.roots)?.certificates()?;
        // Parse the roots now, so that a damaged one fails here and not in every handshake.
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

        let prefix = self.prefix(cluster);
        let provider = provider.clone();
        let time = time.clone();
        let accepts_guests = self.user == User::Node;
        let checks = Arc::new(Checks { roots, lists, own, prefix, accepts_guests, provider, time });
        Ok(Credentials { certified, checks, files })
    }

    /// Reads the private key and pairs it with `chain`. Fails unless the key belongs to the first
    /// certificate of `chain`.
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

        // If the key belongs to a certificate in another place, the error says where that is.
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
            // A certificate that cannot be parsed matches no key, so rule that out first.
            None => match EndEntityCert::try_from(&chain[0]) {
                Ok(_) => return Err(CertificateFault::OtherKey),
                Err(error) => Flaw(error).to_string(),
            },
        };
        Err(malformed(&self.chain, why))
    }

    /// Checks this node's own certificate as a peer would, and that it names node `id`.
    pub(super) fn check_own(
        &self,
        Credentials { certified, checks, .. }: &Credentials,
        id: NodeId,
    ) -> Result<(), CertificateFault> {
        let own = &certified.cert[0];
        let now = checks.now();

        // A member both accepts and dials connections, so its certificate must allow both uses.
        let usages = match checks.name_of(own) {
            Some(Name::Guest(_)) if self.user != User::Guest => {
                return Err(CertificateFault::OfGuest(format!("{}{id}", checks.prefix)));
            }
            Some(name) if name == Name::Guest(id) => vec![KeyUsage::client_auth()],
            Some(name) if name == Name::Member(id) => {
                vec![KeyUsage::server_auth(), KeyUsage::client_auth()]
            }
            _ => return Err(self.other_name(own, checks, id)),
        };

        for usage in usages {
            let checked = checks.check_chain(own, &certified.cert[1..], now, usage);
            let Err(error) = checked else { continue };
            let reason =
                RefusalReason::of_certificate(&error).unwrap_or(RefusalReason::PeerInvalid);
            let mut why = format!("{}: {}", self.chain.display(), reason.explain(&error));

            // The clock may be wrong rather than the certificate, so show both.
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

    /// Returns the error for the certificate `own`, which does not name `id`.
    fn other_name(
        &self,
        own: &CertificateDer<'_>,
        checks: &Checks,
        id: NodeId,
    ) -> CertificateFault {
        let prefix = &checks.prefix;
        CertificateFault::OtherName(match checks.name_of(own) {
            Some(Name::Guest(_)) => format!("{prefix}{GUEST_SEGMENT}{id}"),
            _ if self.takes_any_id => format!(
                "{prefix}{GUEST_SEGMENT}ID or {prefix}ID, but it has {}: check the trust domain \
                 and the cluster's name, and that ID is a number",
                excerpt(format_args!("{:?}", uris(own)))
            ),
            _ => format!("{prefix}{id}"),
        })
    }
}

/// Returns the validity period of `chain`: from the start of the node's certificate to the earliest
/// expiry in the chain. Issuers that have expired before `now` are ignored, because they are either
/// unneeded or make the chain's verification fail.
fn validity(chain: &[CertificateDer<'_>], now: u64) -> Option<Validity> {
    let own = Validity::of(&chain[0])?;
    let ends = chain[1..].iter().filter_map(|issuer| Some(Validity::of(issuer)?.not_after));
    Some(Validity {
        not_after: ends.filter(|end| *end >= now).fold(own.not_after, u64::min),
        ..own
    })
}

/// The parsed contents of a node's certificate files: its chain and key, and its checks of peers.
pub(super) struct Credentials {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) checks: Arc<Checks>,
    /// The DER bytes of all certificates and revocation lists, to detect changes on reload. The
    /// private key is left out, because it cannot change without the certificate.
    pub(super) files: Vec<Vec<u8>>,
}

/// The verifier of peers' certificates: trusted roots, revocation lists and the required URI
/// prefix.
pub(super) struct Checks {
    roots: Vec<CertificateDer<'static>>,
    pub(super) lists: RevocationLists,
    /// The validity period of this node's own certificate chain.
    pub(super) own: Validity,
    prefix: String,
    /// Whether a TLS client may show a guest's certificate. A server never may.
    accepts_guests: bool,
    provider: Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
}

impl Checks {
    /// Returns the current wall-clock time, for checking validity periods.
    pub(super) fn now(&self) -> UnixTime {
        now_of(&*self.time)
    }

    /// Returns the name in the certificate's URI, or `None` if it names nobody in this cluster.
    pub(super) fn name_of(&self, certificate: &CertificateDer<'_>) -> Option<Name> {
        Name::of(certificate, &self.prefix)
    }

    /// Returns whether a revocation list names a certificate of `chain`, which must not be empty.
    pub(super) fn is_revoked(&self, chain: &[CertificateDer<'_>]) -> bool {
        let checked =
            self.verify_chain(&chain[0], &chain[1..], self.now(), KeyUsage::client_auth());
        matches!(checked, Err(webpki::Error::CertRevoked))
    }

    /// Checks everything about a certificate but its name.
    fn check_chain(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), Error> {
        if intermediates.len() > INTERMEDIATES_MAX {
            return Err(Error::InvalidCertificate(CertificateError::BadEncoding));
        }
        self.verify_chain(certificate, intermediates, now, usage).map_err(refused)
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
        self.check_chain(certificate, intermediates, now, usage)?;
        match self.name_of(certificate) {
            Some(Name::Member(_)) => Ok(()),
            Some(Name::Guest(_)) if self.accepts_guests && usage == KeyUsage::client_auth() => {
                Ok(())
            }
            _ => Err(Error::InvalidCertificate(CertificateError::NotValidForName)),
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

/// Converts a webpki error to a rustls error, so that the peer gets a specific TLS alert where one
/// exists.
fn refused(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        other => CertificateError::Other(OtherError(Arc::new(Flaw(other)))),
    })
}

/// Converts nanoseconds since 1970 to the time type that certificate checks use.
pub(super) fn unix_time(wall_nanos: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_nanos(wall_nanos))
}

fn now_of(time: &dyn TimeProvider) -> UnixTime {
    time.current_time().expect("a runtime always has a wall clock")
}
