//! Encryption: datagrams sealed by `core::seal`, streams by TLS 1.3, both with keys that follow
//! from the cluster's secret.

mod certificates;
mod cipher;
mod dial;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod identity;
mod read_ahead;
mod refusal;
mod revocation;
mod secret;
mod stream;
mod transition;
mod verifier;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use chinwag_core::clock::Timestamp;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::{Certified, Member, Metadata, MetadataError};
use chinwag_core::seal::{self, KEY_ID_KEY, KeyError, KeyId, Mode, Opened, Refusal, Seal};
use chinwag_core::time::Now;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;

pub use self::certificates::{CertificateFault, Certificates};
use self::certificates::{Checks, Credentials, unix_time};
use self::cipher::Ring;
use self::identity::{Configs, Identity};
pub use self::refusal::RefusalReason;
use self::refusal::Refusals;
pub use self::secret::{Secret, SecretError};
use self::transition::Basis;
use crate::base::runtime::Runtime;
use crate::base::sync::lock;

/// The entry of a node's metadata that says that it has a certificate (docs/protocol.md §5.14.6).
const CERTIFICATE_KEY: &str = "chinwag.certificate";

/// The encryption of one node.
pub(crate) struct Security {
    cluster: String,
    runtime: Arc<dyn Runtime>,
    provider: Arc<CryptoProvider>,
    time: Arc<dyn TimeProvider>,
    seal: Mutex<Seal<Ring>>,
    /// One for each key of the keyring.
    identities: Mutex<Vec<Identity>>,
    /// Where there are certificates, streams rest on them and not on the secret.
    certificates: Option<Certificates>,
    id: NodeId,
    set_up: ArcSwap<SetUp>,
    /// Rises after every change that can withdraw trust from a peer.
    trust_changes: AtomicU64,
    /// Rises whenever the node begins to show another key or certificate.
    renewals: AtomicU64,
    refusals: Arc<Refusals>,
    /// Connections that were not encrypted, in [`Mode::Transitional`].
    plain: Arc<AtomicU64>,
    /// Whether members have certificates, as they say themselves.
    has_certificate: Mutex<BTreeMap<NodeId, bool>>,
}

/// How streams are encrypted now.
struct SetUp {
    configs: Configs,
    /// By the secret, while the node has a certificate and others may not (docs/protocol.md
    /// §5.14.5).
    of_secret: Option<Configs>,
    /// Where there are certificates.
    trust: Option<Arc<Trust>>,
}

/// What the certificates rest on, as it was read.
struct Trust {
    checks: Arc<Checks>,
    /// The node's own chain.
    chain: Vec<CertificateDer<'static>>,
    files: Vec<Vec<u8>>,
    is_list_old: bool,
}

impl SetUp {
    /// What streams that rest on `basis` are set up with, and held against.
    fn of(&self, basis: Basis) -> (&Configs, Option<Arc<Checks>>) {
        match &self.of_secret {
            Some(configs) if basis == Basis::Secret => (configs, None),
            _ => (&self.configs, self.trust.as_ref().map(|trust| trust.checks.clone())),
        }
    }
}

/// Why encryption was not set up.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The algorithms lack something.
    Algorithms(String),
    Certificates(CertificateFault),
}

/// The encryption settings of a builder.
#[derive(Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) secret: Option<Secret>,
    pub(crate) certificates: Option<Certificates>,
    pub(crate) mode: Mode,
    /// The algorithms of connections, if not the runtime's.
    pub(crate) provider: Option<Arc<CryptoProvider>>,
}

/// The encryption of a node, if it has a secret.
pub(crate) fn start(
    wanted: Wanted,
    runtime: &Arc<dyn Runtime>,
    cluster: &str,
    id: NodeId,
    started: Timestamp,
) -> Result<Option<Arc<Security>>, Fault> {
    let Wanted { secret, certificates, mode, provider } = wanted;
    let Some(secret) = secret else {
        let is_asked = certificates.is_some();
        return if is_asked {
            Err(Fault::Certificates(CertificateFault::NoSecret))
        } else {
            Ok(None)
        };
    };
    let (runtime, cluster) = (runtime.clone(), cluster.to_owned());
    let provider = provider.unwrap_or_else(|| runtime.crypto_provider());
    let parts =
        SecurityParts { runtime, cluster, id, secret, certificates, mode, provider, started };
    Security::new(parts).map(|security| Some(Arc::new(security)))
}

/// What [`Security::new`] is given.
pub(crate) struct SecurityParts {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) cluster: String,
    pub(crate) id: NodeId,
    pub(crate) secret: Secret,
    pub(crate) certificates: Option<Certificates>,
    pub(crate) mode: Mode,
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) started: Timestamp,
}

impl Security {
    pub(crate) fn new(parts: SecurityParts) -> Result<Self, Fault> {
        let SecurityParts { runtime, cluster, id, secret, certificates, mode, provider, started } =
            parts;
        let time: Arc<dyn TimeProvider> = Arc::new(WallTimeOf(runtime.clone()));
        let mut seal = Seal::new(Ring, &cluster, id, secret.bytes(), started);
        seal.set_mode(mode);
        let lacks = |error: rustls::Error| Fault::Algorithms(error.to_string());
        let identity = Identity::new(&cluster, seal.key_in_use(), &secret, &provider);
        let identity = identity.map_err(lacks)?;
        let set_up = match &certificates {
            None => {
                let configs = Configs::of_secrets(vec![identity.clone()], &provider, &time);
                SetUp { configs: configs.map_err(lacks)?, of_secret: None, trust: None }
            }
            Some(certificates) => {
                let credentials = certificates.load(&cluster, id, &time, &provider);
                let credentials = credentials.map_err(Fault::Certificates)?;
                certificates.warn_of_open_key();
                let configs = Configs::of_certificates(&credentials, &provider, &time);
                let of_secret = certificates.is_transitional.then(|| {
                    Configs::of_secrets(vec![identity.clone()], &provider, &time).map_err(lacks)
                });
                SetUp {
                    configs: configs.map_err(lacks)?,
                    of_secret: of_secret.transpose()?,
                    trust: Some(Arc::new(trust(credentials, id, None))),
                }
            }
        };
        Ok(Self {
            certificates,
            id,
            cluster,
            runtime,
            provider,
            time,
            seal: Mutex::new(seal),
            identities: Mutex::new(vec![identity]),
            set_up: ArcSwap::from_pointee(set_up),
            trust_changes: AtomicU64::new(0),
            renewals: AtomicU64::new(0),
            refusals: Arc::new(Refusals::new(id)),
            plain: Arc::default(),
            has_certificate: Mutex::default(),
        })
    }

    pub(crate) fn mode(&self) -> Mode {
        lock(&self.seal).mode()
    }

    pub(crate) fn is_transitional(&self) -> bool {
        self.mode() == Mode::Transitional
    }

    /// Nobody who does not encrypt is heard from now on.
    pub(crate) fn require(&self) {
        lock(&self.seal).set_mode(Mode::Required);
        self.trust_changes.fetch_add(1, Ordering::SeqCst);
    }

    /// What the node says about itself, with the key that it uses (docs/protocol.md §2.10.1), and
    /// that it has a certificate (§5.14.6).
    pub(crate) fn own(&self, metadata: &Metadata) -> Result<Metadata, MetadataError> {
        let metadata = metadata.with(KEY_ID_KEY, &self.key_in_use().to_string())?;
        match &self.certificates {
            Some(_) => metadata.with(CERTIFICATE_KEY, "yes"),
            None => Ok(metadata),
        }
    }

    /// This run is a member now, or says something else about itself.
    pub(crate) fn handle_member(&self, member: &Member) {
        lock(&self.seal).handle_member(member.id, member.epoch, key_of(member));
        if self.certificates.is_some() {
            lock(&self.has_certificate).insert(member.id, has_certificate(member));
        }
    }

    pub(crate) fn handle_gone(&self, id: NodeId) {
        lock(&self.seal).handle_gone(id);
        lock(&self.has_certificate).remove(&id);
    }

    /// Which members prove by certificates who they are.
    pub(crate) fn certified(&self) -> Certified {
        let set_up = self.set_up.load();
        match (&set_up.trust, &set_up.of_secret) {
            (None, _) => Certified::Nobody,
            (Some(_), Some(_)) => Certified::Partly,
            (Some(_), None) => Certified::All,
        }
    }

    /// Connections rest on certificates alone from now on.
    pub(crate) fn require_certificates(&self) {
        let _no_other_change = lock(&self.identities);
        let SetUp { configs, trust, .. } = &**self.set_up.load();
        let set_up = SetUp { configs: configs.clone(), of_secret: None, trust: trust.clone() };
        self.set_up.store(Arc::new(set_up));
        self.trust_changes.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn encrypts(&self, id: NodeId) -> Option<bool> {
        lock(&self.seal).encrypts(id)
    }

    pub(crate) fn connections_plain(&self) -> u64 {
        self.plain.load(Ordering::Relaxed)
    }

    /// Seals `payload` for the node `to`. False if it cannot be: then it must not be sent.
    pub(crate) fn seal(&self, now: Now, epoch: Epoch, to: NodeId, payload: &mut Vec<u8>) -> bool {
        let mut seal = lock(&self.seal);
        if seal.poll_random(now) {
            let mut random = [0; 32];
            if let Err(error) = self.runtime.random(&mut random) {
                // A subscriber of the log is user code.
                drop(seal);
                tracing::error!(
                    target: "chinwag::security", "nothing is sent without randomness: {error}"
                );
                payload.clear();
                return false;
            }
            seal.handle_random(now, epoch, &random);
        }
        seal.seal(to, payload)
    }

    pub(crate) fn open(&self, now: Now, datagram: &mut [u8]) -> Result<Opened, Refusal> {
        lock(&self.seal).open(now, datagram)
    }

    pub(crate) fn prove(&self, opened: &Opened) {
        lock(&self.seal).prove(opened);
    }

    pub(crate) fn install(&self, secret: &Secret) -> Result<KeyId, KeyError> {
        let mut identities = lock(&self.identities);
        let id = lock(&self.seal).install(secret.bytes())?;
        if identities.iter().all(|identity| identity.id != id) {
            let identity = Identity::new(&self.cluster, id, secret, &self.provider);
            identities.push(identity.expect("a second key is made as the first one was"));
        }
        self.set_up(&identities);
        Ok(id)
    }

    pub(crate) fn use_key(&self, id: KeyId) -> Result<(), KeyError> {
        let mut identities = lock(&self.identities);
        let is_other = id != self.key_in_use();
        lock(&self.seal).use_key(id)?;
        identities.sort_by_key(|identity| identity.id != id);
        self.set_up(&identities);
        let is_renewed = is_other && self.certified() != Certified::All;
        self.renewals.fetch_add(is_renewed.into(), Ordering::SeqCst);
        Ok(())
    }

    pub(crate) fn remove(&self, id: KeyId) -> Result<(), KeyError> {
        let mut identities = lock(&self.identities);
        lock(&self.seal).remove(id)?;
        identities.retain(|identity| identity.id != id);
        self.set_up(&identities);
        self.trust_changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// What is dialled or accepted from now on rests on these, unless it rests on certificates.
    fn set_up(&self, identities: &[Identity]) {
        let before = self.set_up.load();
        if before.trust.is_some() && before.of_secret.is_none() {
            return;
        }
        let configs = Configs::of_secrets(identities.to_vec(), &self.provider, &self.time);
        let new = configs.expect("they are set up as the first one was");
        let trust = before.trust.clone();
        let (configs, of_secret) = match trust {
            Some(_) => (before.configs.clone(), Some(new)),
            None => (new, None),
        };
        self.set_up.store(Arc::new(SetUp { configs, of_secret, trust }));
    }

    /// Reads the certificates again, and returns whether anything in the files has changed. Where
    /// something is not good, what was there stays.
    pub(crate) fn reload_certificates(&self) -> Result<bool, CertificateFault> {
        let Some(certificates) = &self.certificates else { return Ok(false) };
        let credentials = certificates.load(&self.cluster, self.id, &self.time, &self.provider)?;
        let configs = Configs::of_certificates(&credentials, &self.provider, &self.time);
        let configs = configs.map_err(|error| CertificateFault::Refused(error.to_string()))?;
        let before = self.set_up.load();
        let before = before.trust.as_deref();
        let has_changed = before.is_none_or(|before| before.files != credentials.files);
        let is_renewed = before.is_none_or(|before| before.chain != credentials.certified.cert);
        // It may log, which is user code: nothing is locked yet.
        let trust = Some(Arc::new(trust(credentials, self.id, before)));
        let _no_other_change = lock(&self.identities);
        let of_secret = self.set_up.load().of_secret.clone();
        self.set_up.store(Arc::new(SetUp { configs, of_secret, trust }));
        self.trust_changes.fetch_add(has_changed.into(), Ordering::SeqCst);
        self.renewals.fetch_add(is_renewed.into(), Ordering::SeqCst);
        Ok(has_changed)
    }

    pub(crate) fn key_in_use(&self) -> KeyId {
        lock(&self.seal).key_in_use()
    }

    pub(crate) fn keys(&self) -> Vec<KeyId> {
        lock(&self.seal).keys()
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

/// What is kept of the certificates. The log has a revocation list that has expired, once.
fn trust(credentials: Credentials, local: NodeId, before: Option<&Trust>) -> Trust {
    let Credentials { certified, checks, files, is_list_old, .. } = credentials;
    if is_list_old && !before.is_some_and(|before| before.is_list_old) {
        tracing::warn!(
            target: "chinwag::security", %local,
            "a revocation list has expired: it still refuses what it lists, and nothing newer"
        );
    }
    Trust { checks, chain: certified.cert.clone(), files, is_list_old }
}

/// Whether a member says that it has a certificate.
pub(crate) fn has_certificate(member: &Member) -> bool {
    member.metadata.get(CERTIFICATE_KEY).is_some()
}

/// The key that a member says it uses; `None` if it has no secret.
pub(crate) fn key_of(member: &Member) -> Option<KeyId> {
    member.metadata.get(KEY_ID_KEY)?.parse().ok()
}

/// The wall clock of a runtime, as rustls asks for it.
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
