//! [`RevocationLists`]: every list of an issuer counts (`docs/protocol.md` §5.14.2).

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{
    CertRevocationList, Error, ExpirationPolicy, KeyUsage, RevocationOptionsBuilder,
    UnknownStatusPolicy, VerifiedPath,
};

/// The revocation lists of a node, in any order and of any age.
#[derive(Default)]
pub(super) struct RevocationLists(Vec<CertRevocationList<'static>>);

/// The terms under which a chain of certificates is verified.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
    pub(super) now: UnixTime,
    pub(super) usage: KeyUsage,
    pub(super) expired_lists: ExpirationPolicy,
}

impl RevocationLists {
    pub(super) fn push(&mut self, list: CertRevocationList<'static>) {
        self.0.push(list);
    }

    /// Refuses a path if a list of any issuer on it names the certificate below, or if an issuer
    /// has no list. Without any list, every path passes.
    ///
    /// webpki consults only the first list with the issuer's name, so it is given one at a time.
    pub(super) fn check(&self, path: &VerifiedPath<'_>, terms: Terms) -> Result<(), Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let is_on_path = |list: &&CertRevocationList<'_>| {
            let above = path.intermediate_certificates().map(|certificate| certificate.issuer());
            above.chain([path.end_entity().issuer()]).any(|issuer| issuer == list.issuer())
        };
        let mut usable = Vec::new();
        for list in self.0.iter().filter(is_on_path) {
            match verify(path, &[list], UnknownStatusPolicy::Allow, terms) {
                Ok(()) => usable.push(list),
                // The list is of another issuer with the same name, or a later one may replace it.
                Err(
                    Error::InvalidCrlSignatureForPublicKey
                    | Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_)
                    | Error::CrlExpired { .. },
                ) => {}
                Err(error) => return Err(error),
            }
        }
        verify(path, &usable, UnknownStatusPolicy::Deny, terms)
    }
}

/// Verifies this path, and no other that its certificates might have, against `lists`.
fn verify(
    path: &VerifiedPath<'_>,
    lists: &[&CertRevocationList<'_>],
    unlisted: UnknownStatusPolicy,
    terms: Terms,
) -> Result<(), Error> {
    let Terms { algorithms, now, usage, expired_lists } = terms;
    let options = RevocationOptionsBuilder::new(lists).or(Err(Error::UnknownRevocationStatus))?;
    let options = options.with_status_policy(unlisted).with_expiration_policy(expired_lists);
    let between: Vec<CertificateDer<'_>> =
        path.intermediate_certificates().map(|certificate| certificate.der()).collect();
    let root = [path.anchor().clone()];
    path.end_entity()
        .verify_for_usage(algorithms, &root, &between, now, usage, Some(options.build()), None)
        .map(drop)
}
