//! Classifies and counts refused TLS connections (`docs/protocol.md` §5.13.3).

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::time::Instant;
use rustls::{AlertDescription as Alert, CertificateError, Error, OtherError, PeerIncompatible};

use crate::base::runtime::Runtime;
use crate::base::sync::lock;
use crate::base::text::printable;
use crate::base::warned::Warned;

/// The first byte of a plaintext hello (§5.1). In place of a TLS record, it shows that the peer
/// does not encrypt.
pub(super) const MAGIC_FIRST: u8 = 0xc7;
/// The first bytes of the TLS records that can begin a stream: an alert and a handshake.
const TLS_FIRST: [Option<u8>; 2] = [Some(0x15), Some(0x16)];

/// The reason why an encrypted connection was refused, by either end. See
/// [`Security::refusals`](crate::security::Security::refusals).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum RefusalReason {
    /// The peer was started without a secret.
    NotEncrypted,
    /// The peer speaks neither TLS nor chinwag.
    NotTls,
    /// The peer has another secret, or another cluster name.
    OtherSecret,
    /// Only one of the two nodes has a certificate.
    OtherCredentials,
    /// The peer's certificate is revoked.
    PeerRevoked,
    /// The peer's certificate has expired.
    PeerExpired,
    /// The peer's certificate is not valid yet.
    PeerNotYetValid,
    /// The peer's certificate leads to no root that this node trusts.
    PeerUntrusted,
    /// The peer's certificate names no node of this cluster.
    PeerMisnamed,
    /// The peer's certificate is missing, or wrong in another way, which the log names.
    PeerInvalid,
    /// The peer says that this node's certificate is revoked.
    OwnRevoked,
    /// The peer says that this node's certificate has expired.
    OwnExpired,
    /// This node's certificate leads to no root that the peer trusts.
    OwnUntrusted,
    /// The peer refuses this node's certificate for another reason.
    OwnInvalid,
    /// TLS failed in another way, which the log names.
    Other,
}

impl RefusalReason {
    /// Classifies a TLS error. `first` is the first byte that the peer sent, and `has_certificates`
    /// says whether this end authenticates by certificate.
    pub(super) fn of(error: &Error, first: Option<u8>, has_certificates: bool) -> Self {
        if let Some(reason) = Self::of_certificate(error) {
            return reason;
        }

        match error {
            _ if first == Some(MAGIC_FIRST) => Self::NotEncrypted,
            Error::InvalidMessage(_) if !TLS_FIRST.contains(&first) => Self::NotTls,
            Error::AlertReceived(Alert::UnknownCA) if has_certificates => Self::OwnUntrusted,
            Error::NoCertificatesPresented | Error::InvalidCertificate(_) if has_certificates => {
                Self::PeerInvalid
            }
            // These errors say only that authentication has failed, so the reason follows from the
            // kind of credentials that this end uses.
            Error::General(_)
            | Error::NoCertificatesPresented
            | Error::InvalidCertificate(_)
            | Error::AlertReceived(
                Alert::AccessDenied
                | Alert::BadCertificate
                | Alert::CertificateRequired
                | Alert::CertificateUnknown
                | Alert::HandshakeFailure
                | Alert::UnknownCA,
            ) => match has_certificates {
                true => Self::OwnInvalid,
                false => Self::OtherSecret,
            },
            Error::PeerIncompatible(PeerIncompatible::IncorrectCertificateTypeExtension)
            | Error::AlertReceived(Alert::UnsupportedCertificate) => Self::OtherCredentials,
            Error::AlertReceived(Alert::CertificateRevoked) => Self::OwnRevoked,
            Error::AlertReceived(Alert::CertificateExpired) => Self::OwnExpired,
            _ => Self::Other,
        }
    }

    /// Classifies an error from this node's check of a certificate. Returns `None` for other
    /// errors.
    pub(super) fn of_certificate(error: &Error) -> Option<Self> {
        let Error::InvalidCertificate(error) = error else { return None };
        Some(match error {
            CertificateError::Revoked => Self::PeerRevoked,
            CertificateError::Expired => Self::PeerExpired,
            CertificateError::NotValidYet => Self::PeerNotYetValid,
            CertificateError::UnknownIssuer => Self::PeerUntrusted,
            CertificateError::NotValidForName => Self::PeerMisnamed,
            CertificateError::Other(_) => Self::PeerInvalid,
            _ => return None,
        })
    }

    /// Returns the reason as text, with the details of `error` if the reason alone is vague.
    pub(super) fn explain(self, error: &Error) -> String {
        match error {
            Error::InvalidCertificate(CertificateError::Other(OtherError(why))) => {
                format!("{self}: {why}")
            }
            _ if matches!(self, Self::PeerInvalid | Self::Other) => format!("{self}: {error}"),
            // A peer with certificates may send the same alert.
            Error::AlertReceived(_) if self == Self::OtherSecret => {
                format!("{self}, or it requires certificates")
            }
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotEncrypted => "the peer does not encrypt: it was started without a secret",
            Self::NotTls => "the peer does not speak TLS",
            Self::OtherSecret => "the peer has another secret, or one for another cluster name",
            Self::OtherCredentials => {
                "one of the two nodes has certificates, and the other one has a secret alone"
            }
            Self::PeerRevoked => "the certificate is revoked",
            Self::PeerExpired => "the certificate has expired",
            Self::PeerNotYetValid => "the certificate is not valid yet",
            Self::PeerUntrusted => "the certificate leads to no root that is trusted here",
            Self::PeerMisnamed => "the certificate names no node of this cluster",
            Self::PeerInvalid => "the certificate is not accepted",
            Self::OwnRevoked => "the peer refuses this node's certificate: it is revoked",
            Self::OwnExpired => "the peer refuses this node's certificate: it has expired",
            Self::OwnUntrusted => {
                "the peer refuses this node's certificate: it leads to no root that the peer \
                    trusts"
            }
            Self::OwnInvalid => "the peer does not accept this node's certificate",
            Self::Other => "TLS failed",
        })
    }
}

/// The counters of refused TLS connections by reason, and the rate limiter for their warnings.
pub(crate) struct Refusals {
    local: NodeId,
    runtime: Arc<dyn Runtime>,
    by_reason: Mutex<BTreeMap<RefusalReason, u64>>,
    warned: Mutex<Warned>,
    /// The time at which a peer last refused this node's certificate as revoked.
    revoked_at: Mutex<Option<Instant>>,
}

/// The time for which a node considers itself revoked after a peer has refused its certificate as
/// revoked. A node without connections dials more often than this.
const REVOKED_FOR: Duration = Duration::from_mins(5);

impl Refusals {
    pub(super) fn new(local: NodeId, runtime: Arc<dyn Runtime>) -> Self {
        Self {
            local,
            runtime,
            by_reason: Mutex::default(),
            warned: Mutex::default(),
            revoked_at: Mutex::default(),
        }
    }

    /// Returns whether a peer has refused this node's certificate as revoked within `REVOKED_FOR`.
    pub(super) fn is_revoked(&self) -> bool {
        let revoked_at = *lock(&self.revoked_at);
        revoked_at.is_some_and(|at| self.runtime.now().mono.since(at) < REVOKED_FOR)
    }

    pub(super) fn note_revoked(&self, now: Instant) {
        *lock(&self.revoked_at) = Some(now);
    }

    /// Records that a server which this node has dialled refuses its certificate as revoked.
    pub(super) fn note_revoked_by_server(&self) {
        self.note_revoked(self.runtime.now().mono);
    }

    pub(super) fn forget_revoked(&self) {
        *lock(&self.revoked_at) = None;
    }

    pub(super) fn by_reason(&self) -> BTreeMap<RefusalReason, u64> {
        lock(&self.by_reason).clone()
    }

    /// Counts a refused connection and logs `why`: as a warning at most once a minute per text, and
    /// otherwise at debug level.
    pub(super) fn note(&self, from: Option<SocketAddr>, reason: RefusalReason, why: &str) {
        *lock(&self.by_reason).entry(reason).or_default() += 1;
        let now = self.runtime.now().mono;
        let repeats = lock(&self.warned).admit(now, why);
        let from = from.map_or_else(|| "an unknown address".into(), |addr| addr.to_string());
        let local = self.local;
        let why = printable(why);
        if let Some(repeats) = repeats {
            tracing::warn!(
                target: "chinwag::security", %local, "no connection with {from}: {why}{repeats}"
            );
        } else {
            tracing::debug!(
                target: "chinwag::security", %local, "no connection with {from}: {why}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// §5.13.3.
    #[test]
    fn a_reason_says_whose_certificate_is_wrong() {
        for (error, reason) in [
            (CertificateError::Expired.into(), RefusalReason::PeerExpired),
            (CertificateError::BadSignature.into(), RefusalReason::PeerInvalid),
            (Error::NoCertificatesPresented, RefusalReason::PeerInvalid),
            (Error::AlertReceived(Alert::CertificateExpired), RefusalReason::OwnExpired),
            (Error::AlertReceived(Alert::CertificateRevoked), RefusalReason::OwnRevoked),
            (Error::AlertReceived(Alert::BadCertificate), RefusalReason::OwnInvalid),
        ] {
            assert_eq!(RefusalReason::of(&error, Some(0x16), true), reason, "{error}");
        }
    }
}
