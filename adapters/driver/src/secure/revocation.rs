//! [`RevocationLists`]: checks certificates against all revocation lists of their issuers
//! (`docs/protocol.md` §5.14.2).

use std::collections::BTreeMap;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{
    CertRevocationList, Error, ExpirationPolicy, KeyUsage, OwnedCertRevocationList,
    RevocationOptionsBuilder, UnknownStatusPolicy, VerifiedPath,
};

use super::dates::{is_version_1, next_update};

/// The certificate revocation lists that a node has loaded, in any order, expired or not.
#[derive(Default)]
pub(super) struct RevocationLists {
    lists: Vec<CertRevocationList<'static>>,
    /// For each issuer name, the latest expiry of its lists, in seconds since 1970.
    expiries: BTreeMap<Vec<u8>, u64>,
}

/// The parameters for verifying a certificate chain: algorithms, current time and required usage.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
    pub(super) now: UnixTime,
    pub(super) usage: KeyUsage,
}

impl RevocationLists {
    pub(super) fn push(&mut self, der: &[u8]) -> Result<(), Error> {
        if is_version_1(der) {
            return Err(Error::UnsupportedCrlVersion);
        }
        let list = CertRevocationList::from(OwnedCertRevocationList::from_der(der)?);
        let expiry = self.expiries.entry(list.issuer().to_vec()).or_default();
        *expiry = next_update(der).unwrap_or(u64::MAX).max(*expiry);
        self.lists.push(list);
        Ok(())
    }

    /// Returns the earliest time at which all lists of some issuer have expired, in seconds
    /// since 1970. Returns `None` without lists.
    pub(super) fn expire_at(&self) -> Option<u64> {
        self.expiries.values().copied().min()
    }

    /// Fails if a certificate on `path` is on a list of its issuer, or if an issuer has no list. If
    /// no lists are loaded, every path passes.
    ///
    /// webpki consults only the first list with the issuer's name, so it is given one at a time.
    pub(super) fn check(&self, path: &VerifiedPath<'_>, terms: Terms) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }

        // First check each list alone. An issuer that the list does not cover passes for now.
        let is_on_path = |list: &&CertRevocationList<'_>| {
            let issuers = path.intermediate_certificates().map(|certificate| certificate.issuer());
            issuers.chain([path.end_entity().issuer()]).any(|issuer| issuer == list.issuer())
        };
        let mut usable = Vec::new();
        for list in self.lists.iter().filter(is_on_path) {
            match verify(path, &[list], UnknownStatusPolicy::Allow, terms) {
                Ok(()) => usable.push(list),
                // The list belongs to another issuer with the same name.
                Err(
                    Error::InvalidCrlSignatureForPublicKey
                    | Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_),
                ) => {}
                Err(error) => return Err(error),
            }
        }

        // No list revokes a certificate. Now require that every issuer has one.
        verify(path, &usable, UnknownStatusPolicy::Deny, terms)
    }
}

/// Verifies exactly this certificate path against the revocation `lists`. `unlisted` decides
/// whether a certificate passes if its issuer has no list.
fn verify(
    path: &VerifiedPath<'_>,
    lists: &[&CertRevocationList<'_>],
    unlisted: UnknownStatusPolicy,
    terms: Terms,
) -> Result<(), Error> {
    let Terms { algorithms, now, usage } = terms;
    let options = RevocationOptionsBuilder::new(lists).or(Err(Error::UnknownRevocationStatus))?;
    // Ignore expiry, so that a missed renewal of a list does not stop the cluster.
    let options =
        options.with_status_policy(unlisted).with_expiration_policy(ExpirationPolicy::Ignore);
    let between: Vec<CertificateDer<'_>> =
        path.intermediate_certificates().map(|certificate| certificate.der()).collect();
    let root = [path.anchor().clone()];
    path.end_entity()
        .verify_for_usage(algorithms, &root, &between, now, usage, Some(options.build()), None)
        .map(drop)
}
