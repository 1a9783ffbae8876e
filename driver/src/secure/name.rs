//! [`Name`]: the member or guest that a certificate's URI names (`docs/protocol.md` §5.14.2).

use chinwag_core::id::NodeId;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use crate::base::proof::Proof;

/// The part of a guest's URI between the cluster's name and the id.
pub(super) const GUEST_SEGMENT: &str = "guest/";

/// The holder of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name {
    Member(NodeId),
    Guest(NodeId),
}

impl Name {
    /// Parses the part of the certificate's URI that follows `prefix`. Returns `None` unless there
    /// is exactly one URI, and the id is plain decimal without leading zeros.
    pub(super) fn of(certificate: &CertificateDer<'_>, prefix: &str) -> Option<Self> {
        let [uri] = <[String; 1]>::try_from(uris(certificate)).ok()?;
        let path = uri.strip_prefix(prefix)?;
        match path.strip_prefix(GUEST_SEGMENT) {
            Some(digits) => parse_id(digits).map(Self::Guest),
            None => parse_id(path).map(Self::Member),
        }
    }

    pub(super) const fn id(self) -> NodeId {
        let (Self::Member(id) | Self::Guest(id)) = self;
        id
    }

    pub(super) const fn proof(self) -> Proof {
        match self {
            Self::Member(_) => Proof::MemberCertificate,
            Self::Guest(_) => Proof::GuestCertificate,
        }
    }
}

fn parse_id(digits: &str) -> Option<NodeId> {
    let id: u64 = digits.parse().ok()?;
    (id.to_string() == digits).then(|| NodeId::new(id))
}

pub(super) fn uris(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(parsed) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    parsed.valid_uri_names().map(str::to_owned).collect()
}
