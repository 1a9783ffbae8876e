//! [`RevocationLists`]: checks certificates against all revocation lists of their issuers
//! (`docs/protocol.md` §5.14.2).

use std::collections::BTreeMap;

use rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use webpki::{
    CertRevocationList, EndEntityCert, Error, ExpirationPolicy, KeyUsage, OwnedCertRevocationList,
    RawPublicKeyEntity, RevocationOptionsBuilder, UnknownStatusPolicy, VerifiedPath,
};

use super::dates::{is_version_1, next_update};
use super::der::Signed;

/// The certificate revocation lists that a node has loaded, in any order, expired or not.
#[derive(Default)]
pub(super) struct RevocationLists {
    /// Each list, with the DER from which it was parsed.
    lists: Vec<(CertRevocationList<'static>, Vec<u8>)>,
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
        self.lists.push((list, der.to_vec()));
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
    /// webpki consults only the first list with an issuer's name, and stops if another key has
    /// signed it. But two issuers on one path share their name in a rollover, in which a root's old
    /// key certifies its new one. So each issuer is checked as the root of the path below it.
    pub(super) fn check(&self, path: &VerifiedPath<'_>, terms: Terms) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }

        let issuers = Issuer::all_on(path)?;
        let lists = issuers.iter().map(|issuer| self.check_lists_of(issuer, terms));
        let lists: Vec<_> = lists.collect::<Result<_, _>>()?;

        // No list revokes a certificate. Now require that every certificate is covered by one.
        let mut usable = Vec::new();
        for (issuer, own) in issuers.iter().zip(lists) {
            if own.is_empty() {
                return Err(Error::UnknownRevocationStatus);
            }
            usable = [own, usable].concat();
            match issuer.verify(&usable, UnknownStatusPolicy::Deny, terms) {
                // A lower issuer has the same name, and has passed its own turn.
                Err(error) if is_of_another_key(&error) => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Checks the path below `issuer` against each of its lists alone, and returns those lists.
    fn check_lists_of(
        &self,
        issuer: &Issuer<'_>,
        terms: Terms,
    ) -> Result<Vec<&CertRevocationList<'static>>, Error> {
        let name = issuer.anchor.subject.as_ref();
        let mut own = Vec::new();
        for (list, der) in self.lists.iter().filter(|(list, _)| list.issuer() == name) {
            let is_own = match issuer.verify(&[list], UnknownStatusPolicy::Allow, terms) {
                Ok(()) => true,
                // webpki does not say whether the key of this issuer or of a lower one has failed.
                Err(error) if is_of_another_key(&error) => issuer.has_signed(der, terms),
                Err(error) => return Err(error),
            };
            if is_own {
                own.push(list);
            }
        }
        Ok(own)
    }
}

/// One issuer on a verified path, with the certificates below it.
struct Issuer<'a> {
    anchor: TrustAnchor<'a>,
    key: SubjectPublicKeyInfoDer<'static>,
    between: Vec<CertificateDer<'a>>,
    end_entity: &'a EndEntityCert<'a>,
}

impl<'a> Issuer<'a> {
    /// Returns the issuers on `path`, from the lowest to the root.
    fn all_on(path: &'a VerifiedPath<'a>) -> Result<Vec<Self>, Error> {
        let end_entity = path.end_entity();
        let mut issuers = Vec::new();
        let mut between = Vec::new();
        for certificate in path.intermediate_certificates() {
            let der = certificate.der();
            let anchor = webpki::anchor_from_trusted_cert(&der)?.to_owned();
            let key = certificate.subject_public_key_info();
            issuers.push(Self { anchor, key, between: between.clone(), end_entity });
            between.push(der);
        }

        let anchor = path.anchor().clone();
        let key = webpki::spki_for_anchor(&anchor);
        issuers.push(Self { anchor, key, between, end_entity });
        Ok(issuers)
    }

    /// Verifies the path below this issuer, from the top, against the revocation `lists`.
    /// `unlisted` decides whether a certificate passes if its issuer has no list.
    fn verify(
        &self,
        lists: &[&CertRevocationList<'_>],
        unlisted: UnknownStatusPolicy,
        Terms { algorithms, now, usage }: Terms,
    ) -> Result<(), Error> {
        let options =
            RevocationOptionsBuilder::new(lists).or(Err(Error::UnknownRevocationStatus))?;
        // Ignore expiry, so that a missed renewal of a list does not stop the cluster.
        let options =
            options.with_status_policy(unlisted).with_expiration_policy(ExpirationPolicy::Ignore);

        let Self { anchor, between, end_entity, .. } = self;
        let root = std::slice::from_ref(anchor);
        end_entity
            .verify_for_usage(algorithms, root, between, now, usage, Some(options.build()), None)
            .map(drop)
    }

    /// Returns whether this issuer's key has signed the revocation list `der`.
    fn has_signed(&self, der: &[u8], terms: Terms) -> bool {
        let Some(Signed { message, algorithm, signature }) = Signed::of(der) else { return false };
        let Ok(key) = RawPublicKeyEntity::try_from(&self.key) else { return false };

        terms.algorithms.iter().any(|&known| {
            known.signature_alg_id().as_ref() == algorithm
                && key.verify_signature(known, message, signature).is_ok()
        })
    }
}

/// Returns whether webpki has tried the key of another issuer with the same name. The path is
/// verified already, so that also explains a certificate's wrong signature.
fn is_of_another_key(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidCrlSignatureForPublicKey
            | Error::InvalidSignatureForPublicKey
            | Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_)
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)
    )
}
