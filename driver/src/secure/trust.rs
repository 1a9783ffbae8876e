//! [`Trust`]: a node's loaded certificates, their reloading, and warnings of their expiry
//! (`docs/protocol.md` §5.14.4).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use chinwag_core::rpc::Distrust;
use chinwag_core::time::{Instant, Now};

use super::certificates::{Credentials, unix_time};
use super::dates::date;
use super::fault::CertificateFault;
use super::{Security, SetUp, Tls};
use crate::base::proof::Proof;
use crate::base::sync::lock;

/// The interval between checks for an expiring certificate or revocation list.
const REVIEW_INTERVAL: Duration = Duration::from_mins(1);

const DAY: u64 = 86_400;

/// The maximum time, in seconds, by which warnings precede a certificate's expiry. Within that
/// limit they start in the last fifth of its life, because issuers renew at a half or two thirds.
const NOTICE_MAX: u64 = 14 * DAY;

/// The certificates in use, and the state of the warnings about them.
pub(super) struct Trust {
    pub(super) credentials: Credentials,
    /// The kind of the node's own certificate.
    pub(super) proof: Proof,
    /// The time of the next warning about the certificate's expiry, in seconds since 1970.
    warn_at: AtomicU64,
    has_warned_of_lists: AtomicBool,
    /// Whether the most recently read revocation lists name this node's certificate.
    is_revoked: AtomicBool,
}

impl Trust {
    pub(super) fn new(credentials: Credentials) -> Arc<Self> {
        let own = credentials.checks.own;
        let notice = (own.not_after.saturating_sub(own.not_before) / 5).min(NOTICE_MAX);
        let name = credentials.checks.name_of(&credentials.certified.cert[0]);
        Arc::new(Self {
            proof: name.expect("the own certificate has been checked").proof(),
            credentials,
            warn_at: AtomicU64::new(own.not_after - notice),
            has_warned_of_lists: AtomicBool::new(false),
            is_revoked: AtomicBool::new(false),
        })
    }
}

impl Security {
    /// Reads the certificate files again, and returns whether their contents have changed. On an
    /// error, the previous certificates stay in use.
    pub(crate) fn reload_certificates(&self) -> Result<bool, CertificateFault> {
        let (Some(certificates), Some(before)) = (&self.certificates, self.trust()) else {
            return Ok(false);
        };
        let credentials = certificates.read(&self.cluster, &self.time, &self.provider)?;

        // Record a revocation of the certificate in use first, because `check_own` fails if the
        // files still have that certificate.
        let shown = &before.credentials.certified.cert;
        before.is_revoked.store(credentials.checks.is_revoked(shown), Ordering::Relaxed);
        certificates.check_own(&credentials, self.id)?;

        // An error would block the renewal, and the certificate in use would expire.
        if let Err(fault) = certificates.check_key_mode() {
            let fault = crate::base::text::printable(&fault.to_string());
            tracing::warn!(target: "chinwag::security", local = %self.id, "{fault}");
        }

        let has_changed = before.credentials.files != credentials.files;
        if has_changed {
            let tls = Tls::of_certificates(&credentials, &self.provider, &self.time);
            let tls = tls.map_err(|error| CertificateFault::Refused(error.to_string()))?;
            let is_renewed = *shown != credentials.certified.cert;

            // Changes of keys replace `set_up` too, and hold this lock meanwhile.
            let _no_other_change = lock(&self.identities);
            let of_secret = self.set_up.load().of_secret.clone();
            let trust = Trust::new(credentials);
            self.set_up.store(Arc::new(SetUp { tls, of_secret, trust: Some(trust) }));

            // Every connection checks its peer again. Only a new certificate of this node also
            // replaces the connections (docs/protocol.md §5.14.4).
            self.trust_changes.fetch_add(1, Ordering::SeqCst);
            self.renewals.fetch_add(is_renewed.into(), Ordering::SeqCst);
            if is_renewed {
                self.refusals.forget_revoked();
            }
        }

        self.review(self.runtime.now());
        Ok(has_changed)
    }

    /// Logs a warning if the node's certificate is about to expire or has expired, or if all
    /// revocation lists of an issuer have expired. Returns the time for the next call, or `None`
    /// without certificates.
    pub(crate) fn review(&self, now: Now) -> Option<Instant> {
        let trust = self.trust()?;
        let local = self.id;
        let checks = &trust.credentials.checks;
        let wall = unix_time(now.wall.as_nanos()).as_secs();

        if wall >= trust.warn_at.load(Ordering::Relaxed) {
            let left = checks.own.not_after.checked_sub(wall);
            let at = date(checks.own.not_after);
            // The warnings come more often as the expiry nears.
            let pause = (left.unwrap_or(0) / 4).clamp(REVIEW_INTERVAL.as_secs(), DAY);
            trust.warn_at.store(wall + pause, Ordering::Relaxed);

            match left.map(|left| humantime::format_duration(Duration::from_secs(left))) {
                Some(left) => tracing::warn!(
                    target: "chinwag::security", %local,
                    "this node's certificate expires in {left}, at {at}: renew it, and call \
                     `reload_certificates`"
                ),
                None => tracing::error!(
                    target: "chinwag::security", %local,
                    "this node's certificate has expired at {at}, so others refuse its \
                     connections: renew it, and call `reload_certificates`"
                ),
            }
        }

        // An expired list stays in force (docs/protocol.md §5.14.2), and is reported only once.
        let has_expired_list = checks.lists.expire_at().is_some_and(|at| wall > at);
        if has_expired_list && !trust.has_warned_of_lists.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                target: "chinwag::security", %local,
                "a revocation list has expired: it still refuses what it lists, and nothing newer"
            );
        }
        Some(now.mono + REVIEW_INTERVAL)
    }

    /// Returns the start and end of the validity of the node's certificate chain, in seconds since
    /// 1970, or `None` without certificates.
    pub(crate) fn certificate_validity(&self) -> Option<(u64, u64)> {
        let own = self.trust()?.credentials.checks.own;
        Some((own.not_before, own.not_after))
    }

    /// Returns `Revoked` or `Expired` if the local revocation lists or clock show that peers will
    /// refuse this node's certificate.
    pub(crate) fn certificate_trouble(&self) -> Option<Distrust> {
        let trust = self.trust()?;
        let checks = &trust.credentials.checks;
        if trust.is_revoked.load(Ordering::Relaxed) {
            return Some(Distrust::Revoked);
        }
        (checks.now().as_secs() > checks.own.not_after).then_some(Distrust::Expired)
    }

    /// Records that a peer has closed a connection because this node's certificate is revoked.
    pub(crate) fn note_revoked(&self, now: Now) {
        self.refusals.note_revoked(now.mono);
    }

    /// Returns whether a peer has recently refused this node's certificate as revoked.
    pub(crate) fn is_refused_as_revoked(&self) -> bool {
        self.refusals.is_revoked()
    }

    fn trust(&self) -> Option<Arc<Trust>> {
        self.set_up.load().trust.clone()
    }
}
