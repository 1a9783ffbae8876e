//! Encryption without sockets, for a driver of your own. A [`Node`](crate::Node) runs on the same
//! parts.
//!
//! ```text
//!   datagrams   payload <-> Seal<Ring> <-> UDP
//!   streams     rpc::Connection <-> Session <-> TCP      Tls makes a Session for each stream
//! ```
//!
//! ```
//! use std::io::{ErrorKind, IoSlice};
//!
//! use chinwag::Secret;
//! use chinwag::secure::{Session, Tls};
//!
//! /// Stands for the network, in one direction. Returns what `to` has decrypted.
//! fn carry(from: &mut Session, to: &mut Session) -> std::io::Result<Vec<u8>> {
//!     let mut wire = Vec::new();
//!     let mut plain = Vec::new();
//!     let mut buf = [0; 4_096];
//!     from.write_tls(&mut wire)?;
//!     let mut left = &wire[..];
//!     loop {
//!         match to.read(&mut buf) {
//!             Ok(0) => return Ok(plain),
//!             Ok(len) => plain.extend_from_slice(&buf[..len]),
//!             Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
//!             Err(_) if left.is_empty() => return Ok(plain),
//!             Err(_) => _ = to.read_tls(&mut left)?,
//!         }
//!     }
//! }
//!
//! let tls = Tls::new("demo", &Secret::generate()?, &[]);
//! let mut dialer = tls.dial()?;
//! let mut acceptor = tls.accept();
//! let message = b"hello".repeat(20_000);
//! dialer.write(&[IoSlice::new(&message)])?;
//! // The handshake takes one round trip.
//! carry(&mut dialer, &mut acceptor)?;
//! carry(&mut acceptor, &mut dialer)?;
//! assert!(carry(&mut dialer, &mut acceptor)? == message);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A [`Tls`] accepts one kind of credentials. Only a `Node` can accept two kinds at once, as a
//! running cluster needs while it adopts a secret or certificates.

// This folder holds all of a node's encryption: its secrets, keyring and certificates, and the
// streams that use them. `core::seal` protects datagrams, and TLS 1.3 protects streams. Both derive
// their keys from the cluster's secret. Without the feature `secure`, `plain.rs` replaces it.
//
// The module is public, so each `pub` item of this file is a part of the API.

pub(crate) mod certificates;
mod cipher;
mod dates;
mod der;
mod dial;
pub(crate) mod fault;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod identity;
mod keyring_file;
mod keys;
mod name;
mod path;
mod pem;
mod read_ahead;
pub(crate) mod refusal;
mod revocation;
pub(crate) mod secret;
mod session;
mod stream;
mod tls;
mod transition;
mod trust;
mod verifier;
mod words;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use chinwag_core::clock::Timestamp;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Certified, Member, Metadata, MetadataError};
use chinwag_core::seal::{self, KEY_ID_KEY, KEYS_MAX, KeyId, Mode, Refusal, Seal};
use chinwag_core::time::Now;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;

pub(crate) use self::certificates::Certificates;
use self::certificates::{User, unix_time};
pub use self::cipher::Ring;
pub(crate) use self::fault::CertificateFault;
use self::identity::Identity;
use self::keyring_file::KeyringFile;
pub(crate) use self::refusal::RefusalReason;
use self::refusal::Refusals;
pub(crate) use self::secret::{Secret, SecretError};
pub use self::session::Session;
pub use self::tls::Tls;
use self::transition::Basis;
use self::trust::Trust;
use crate::base::runtime::Runtime;
use crate::base::sync::lock;
use crate::base::warned::Warned;

/// The name of the metadata entry by which a node announces that it has a certificate
/// (docs/protocol.md §5.14.6).
const CERTIFICATE_KEY: &str = "chinwag.certificate";

/// The algorithms that seal datagrams.
pub(crate) type Cipher = Ring;

/// The encryption state of one node: its keys, certificates, datagram seal and TLS configuration.
pub(crate) struct Security {
    cluster: String,
    runtime: Arc<dyn Runtime>,
    provider: Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
    seal: Mutex<Seal<Ring>>,
    /// The TLS key pair for each key of the keyring. The key in use comes first.
    identities: Mutex<Vec<Identity>>,
    keyring_file: Option<KeyringFile>,
    /// The paths of the certificate files. If set, streams authenticate by certificate instead of
    /// by the secret.
    certificates: Option<Certificates>,
    id: NodeId,
    set_up: ArcSwap<SetUp>,
    /// A counter that rises after every change that can withdraw trust from a peer.
    trust_changes: AtomicU64,
    /// A counter that rises whenever the node starts to present another key or certificate.
    renewals: AtomicU64,
    refusals: Arc<Refusals>,
    warned: Mutex<Warned>,
    /// The number of plaintext connections made or accepted in [`Mode::Transitional`].
    plain: Arc<AtomicU64>,
    /// For each member, whether its metadata announces a certificate.
    has_certificate: Mutex<BTreeMap<NodeId, bool>>,
}

/// The TLS configuration for new connections. It is replaced as a whole when keys or certificates
/// change.
struct SetUp {
    tls: Tls,
    /// The fallback configuration that authenticates by the secret, while this node has a
    /// certificate and some peers may not (docs/protocol.md §5.14.5).
    of_secret: Option<Tls>,
    /// The loaded certificates, or `None` if the node has only a secret.
    trust: Option<Arc<Trust>>,
}

impl SetUp {
    /// Returns the TLS configuration for connections that authenticate by `basis`.
    fn of(&self, basis: Basis) -> &Tls {
        match &self.of_secret {
            Some(of_secret) if basis == Basis::Secret => of_secret,
            _ => &self.tls,
        }
    }
}

/// The reason why a node's encryption could not be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// The crypto provider lacks a required algorithm or randomness, or there are too many secrets.
    #[error("{0}")]
    Algorithms(String),
    #[error(transparent)]
    Certificates(#[from] CertificateFault),
    #[error(transparent)]
    Keyring(#[from] SecretError),
}

impl From<rustls::Error> for Fault {
    fn from(error: rustls::Error) -> Self {
        Self::Algorithms(error.to_string())
    }
}

/// The encryption settings of a builder.
#[derive(Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) secret: Option<Secret>,
    pub(crate) also_accepted: Vec<Secret>,
    pub(crate) keyring_file: Option<PathBuf>,
    pub(crate) certificates: Option<Certificates>,
    pub(crate) mode: Mode,
    /// The TLS algorithms to use, or `None` for those of the runtime.
    pub(crate) provider: Option<Arc<CryptoProvider>>,
}

impl Wanted {
    /// Returns whether the node will have a secret. A keyring file without one fails the start.
    pub(crate) fn has_secret(&self) -> bool {
        self.secret.is_some() || !self.also_accepted.is_empty() || self.keyring_file.is_some()
    }

    /// Returns the node id that the configured certificate names in `cluster`, for the caller to
    /// use as its own. If there is none, the later error about the certificate's name asks for any
    /// node id, not for a particular one.
    pub(crate) fn certified_id(&mut self, cluster: &str) -> Option<NodeId> {
        let certificates = self.certificates.as_mut()?;
        let id = certificates.id(cluster);
        certificates.takes_any_id = id.is_none();
        id
    }

    /// Adapts the settings to a guest, which may have a guest's certificate. With any certificate,
    /// it needs no secret, because it sends no datagrams.
    pub(crate) fn adapt_to_guest(&mut self, runtime: &dyn Runtime) -> Result<(), Fault> {
        let has_secret = self.has_secret();
        let Some(certificates) = &mut self.certificates else { return Ok(()) };
        certificates.user = User::Guest;
        if has_secret {
            return Ok(());
        }

        // A keyring is never empty, so the guest gets a key that no peer has, and never offers it.
        certificates.is_transitional = false;
        let mut unused = [0; 32];
        runtime.random(&mut unused).map_err(|error| Fault::Algorithms(error.to_string()))?;
        self.secret = Some(Secret::from_bytes(unused));
        Ok(())
    }
}

impl Security {
    /// Sets up a node's encryption from the builder's settings. Returns `None` if there is no
    /// secret.
    pub(crate) fn new(
        wanted: Wanted,
        runtime: Arc<dyn Runtime>,
        cluster: &str,
        id: NodeId,
        started: Timestamp,
    ) -> Result<Option<Self>, Fault> {
        let Wanted { secret, also_accepted, keyring_file, certificates, mode, provider } = wanted;
        let secrets: Vec<Secret> = secret.into_iter().chain(also_accepted).collect();
        let too_many = || Fault::Algorithms(format!("a node has {KEYS_MAX} secrets at most"));
        if secrets.len() > KEYS_MAX {
            return Err(too_many());
        }

        // A keyring file merges the given secrets with its own, and decides which one is in use.
        let open = |path| KeyringFile::open(path, &secrets, |secret| secret.key_id(cluster));
        let (keyring_file, saved) = keyring_file.map(open).transpose()?.unzip();
        let secrets = saved.unwrap_or(secrets);
        let Some((secret, others)) = secrets.split_first() else {
            // Certificates protect only connections, so datagrams would be plaintext.
            if certificates.is_some() {
                return Err(CertificateFault::NoSecret.into());
            }
            return Ok(None);
        };

        let provider = provider.unwrap_or_else(|| runtime.crypto_provider());
        let time: Arc<dyn TimeProvider> = Arc::new(WallTimeOf(runtime.clone()));
        let mut seal = Seal::new(Ring, cluster, id, secret.bytes(), started);
        seal.set_mode(mode);

        // With certificates, the secret authenticates connections only during a transition
        // (docs/protocol.md §5.14.1, §5.14.5).
        let identities = vec![Identity::new(cluster, secret, &provider)?];
        let of_secret = || Tls::of_secrets(identities.clone(), &provider, &time);
        let set_up = match &certificates {
            None => SetUp { tls: of_secret()?, of_secret: None, trust: None },
            Some(certificates) => {
                let credentials = certificates.read(cluster, &time, &provider)?;
                certificates.check_own(&credentials, id)?;
                certificates.check_key_mode()?;
                SetUp {
                    tls: Tls::of_certificates(&credentials, &provider, &time)?,
                    of_secret: certificates.is_transitional.then(of_secret).transpose()?,
                    trust: Some(Trust::new(credentials)),
                }
            }
        };

        let security = Self {
            refusals: Arc::new(Refusals::new(id, runtime.clone())),
            certificates,
            id,
            cluster: cluster.to_owned(),
            runtime,
            provider,
            time,
            seal: Mutex::new(seal),
            identities: Mutex::new(identities),
            set_up: ArcSwap::from_pointee(set_up),
            trust_changes: AtomicU64::new(0),
            renewals: AtomicU64::new(0),
            // Attach the file only after `install` below, because it already has these keys.
            keyring_file: None,
            warned: Mutex::default(),
            plain: Arc::default(),
            has_certificate: Mutex::default(),
        };

        // Warn at once if the certificate is about to expire.
        security.review(security.runtime.now());

        // The seal and TLS have only the key in use so far.
        for secret in others {
            security.install(secret).map_err(|_| too_many())?;
        }
        Ok(Some(Self { keyring_file, ..security }))
    }

    pub(crate) fn mode(&self) -> Mode {
        lock(&self.seal).mode()
    }

    pub(crate) fn is_transitional(&self) -> bool {
        self.mode() == Mode::Transitional
    }

    /// Refuses plaintext from now on, which ends the transitional mode.
    pub(crate) fn require(&self) {
        lock(&self.seal).set_mode(Mode::Required);
        self.trust_changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns `metadata` with this node's security entries added: the id of its key in use
    /// (docs/protocol.md §2.10.1), and whether it has a certificate (§5.14.6).
    pub(crate) fn own(&self, metadata: &Metadata) -> Result<Metadata, MetadataError> {
        let metadata = metadata.with(KEY_ID_KEY, &self.key_in_use().to_string())?;
        match &self.certificates {
            Some(_) => metadata.with(CERTIFICATE_KEY, "yes"),
            None => Ok(metadata),
        }
    }

    /// Records whether a new or updated member has a certificate, and warns if it announces a key
    /// that this node lacks.
    pub(crate) fn handle_member(&self, member: &Member) {
        // A guest sends no datagrams, so with a certificate it has no use for the members' key.
        let is_keyless =
            |own: &Certificates| matches!(own.user, User::Guest) && !own.is_transitional;
        if !self.certificates.as_ref().is_some_and(is_keyless)
            && let Some(key) = key_of(member).filter(|key| !self.keys().contains(key))
        {
            self.warn_of_key(self.runtime.now(), key, format_args!("node {} uses", member.id));
        }
        if self.certificates.is_some() {
            lock(&self.has_certificate).insert(member.id, has_certificate(member));
        }
    }

    /// Logs a rate-limited warning that this node lacks `key`. `who` starts the sentence, as in
    /// "node 7 uses".
    fn warn_of_key(&self, now: Now, key: KeyId, who: fmt::Arguments<'_>) {
        // Anybody can send datagrams with key ids, so all of them share one warning a minute.
        let Some(repeats) = lock(&self.warned).admit(now.mono, "key") else { return };
        tracing::warn!(
            target: "chinwag::security", local = %self.id,
            "{who} key {key}, which this node lacks: if the secret is being changed, install \
             both here{repeats}"
        );
    }

    pub(crate) fn handle_gone(&self, id: NodeId) {
        lock(&self.has_certificate).remove(&id);
    }

    /// Returns which members authenticate by certificate: none, some (during a transition), or all.
    pub(crate) fn certified(&self) -> Certified {
        let set_up = self.set_up.load();
        match (&set_up.trust, &set_up.of_secret) {
            (None, _) => Certified::Nobody,
            (Some(_), Some(_)) => Certified::Partly,
            (Some(_), None) => Certified::All,
        }
    }

    /// Ends the transition to certificates: the secret no longer authenticates connections.
    pub(crate) fn require_certificates(&self) {
        let _no_other_change = lock(&self.identities);
        let SetUp { tls, trust, .. } = &**self.set_up.load();
        let set_up = SetUp { tls: tls.clone(), of_secret: None, trust: trust.clone() };
        self.set_up.store(Arc::new(set_up));
        self.trust_changes.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn encrypts(&self, id: NodeId) -> Option<bool> {
        lock(&self.seal).encrypts(id)
    }

    pub(crate) fn connections_plain(&self) -> u64 {
        self.plain.load(Ordering::Relaxed)
    }

    pub(crate) fn with_seal<R>(&self, work: impl FnOnce(&mut Seal<Cipher>) -> R) -> R {
        work(&mut lock(&self.seal))
    }

    /// Returns random bytes for the datagram seal. If the runtime has none, logs the error and
    /// returns `None`.
    pub(crate) fn random(&self, now: Now) -> Option<[u8; 32]> {
        let mut random = [0; 32];
        let Err(error) = self.runtime.random(&mut random) else { return Some(random) };
        let repeats = lock(&self.warned).admit(now.mono, "randomness")?;
        tracing::error!(
            target: "chinwag::security", "nothing is sent without randomness: {error}{repeats}"
        );
        None
    }

    /// Logs a warning if a datagram was refused for an unknown key, which an operator can fix.
    /// Ignores other refusals.
    pub(crate) fn handle_refusal(&self, now: Now, from: SocketAddr, refusal: Refusal) {
        if let Refusal::UnknownKey(key) = refusal {
            self.warn_of_key(now, key, format_args!("a datagram from {from} is sealed with"));
        }
    }

    pub(crate) fn datagram_stats(&self) -> seal::Stats {
        lock(&self.seal).stats()
    }

    pub(crate) fn handshakes_refused(&self) -> u64 {
        self.refusals().values().sum()
    }

    pub(crate) fn refusals(&self) -> BTreeMap<RefusalReason, u64> {
        self.refusals.by_reason()
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").field("key_in_use", &self.key_in_use()).finish_non_exhaustive()
    }
}

/// Returns whether the member's metadata announces a certificate.
pub(crate) fn has_certificate(member: &Member) -> bool {
    member.metadata.get(CERTIFICATE_KEY).is_some()
}

/// Returns the id of the key that the member's metadata announces, or `None` if it has no secret.
pub(crate) fn key_of(member: &Member) -> Option<KeyId> {
    member.metadata.get(KEY_ID_KEY)?.parse().ok()
}

/// An adapter that supplies a runtime's wall clock to rustls.
struct WallTimeOf(Arc<dyn Runtime>);

impl TimeProvider for WallTimeOf {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(self.0.now().wall.as_nanos()))
    }
}

impl fmt::Debug for WallTimeOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WallTimeOf")
    }
}

#[cfg(test)]
pub(crate) mod tests;
