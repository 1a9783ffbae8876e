//! [`Identities`]: the TLS key pairs derived from a node's secrets (`docs/protocol.md` §5.13).
//!
//! Each secret of the keyring yields one Ed25519 key pair, shared by all nodes with that secret.
//! Both ends authenticate with a raw public key (RFC 7250). Each end lists the ids of the keys that
//! it accepts, as names of certificate authorities, and the other end presents one of those keys.
//! So members may change their keys in any order.

use std::sync::Arc;

use chinwag_core::seal::{Cryptography as _, KeyId};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls::client::ResolvesClientCert;
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::KeyUsage;
use zeroize::Zeroizing;

use super::cipher::Ring;
use super::secret::Secret;
use super::verifier::{Verified, Verify};

/// The DER bytes that precede a 32-byte Ed25519 public key in a SubjectPublicKeyInfo (RFC 8410).
const PUBLIC_PREFIX: [u8; 12] =
    [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The DER bytes that precede a 32-byte Ed25519 private key in PKCS #8 (RFC 8410).
const PRIVATE_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// The Ed25519 key pair for TLS that is derived from one secret, with the secret and its key id.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) id: KeyId,
    pub(super) secret: Secret,
    public: Vec<u8>,
    certified: Arc<CertifiedKey>,
}

impl Identity {
    /// Derives the TLS key pair from `secret` and the name of the `cluster`.
    pub(crate) fn new(
        cluster: &str,
        secret: &Secret,
        provider: &CryptoProvider,
    ) -> Result<Self, Error> {
        let context = format!("chinwag/1 {cluster}");
        let root = Ring.extract(context.as_bytes(), secret.bytes());
        let mut seed = Zeroizing::new([0; 32]);
        Ring.expand(&root, &[b"stream ed25519"], &mut *seed);
        let pair = Ed25519KeyPair::from_seed_unchecked(&*seed);
        let pair = pair.map_err(|_| Error::General("an Ed25519 key was not made".into()))?;
        let public = [&PUBLIC_PREFIX, pair.public_key().as_ref()].concat();
        let private = Zeroizing::new([&PRIVATE_PREFIX[..], &*seed].concat());
        let private = PrivatePkcs8KeyDer::from(&private[..]).clone_key();
        let key = provider.key_provider.load_private_key(private.into())?;
        let certified = CertifiedKey::new(vec![CertificateDer::from(public.clone())], key);
        let id = secret.key_id(cluster);
        Ok(Self { id, secret: secret.clone(), public, certified: Arc::new(certified) })
    }

    /// Encodes the key id as the name of a certificate authority: an X.501 name whose only common
    /// name is the id's eight hexadecimal digits.
    fn name(&self) -> DistinguishedName {
        let common_name = [0x31, 17, 0x30, 15, 6, 3, 0x55, 4, 3, 0x0c, 8];
        DistinguishedName::in_sequence(&[&common_name[..], self.id.to_string().as_bytes()].concat())
    }
}

/// Returns whether a peer's credential is a raw Ed25519 public key, as derived from a secret, and
/// not a certificate.
pub(super) fn is_raw_key(shown: &[u8]) -> bool {
    shown.starts_with(&PUBLIC_PREFIX)
}

/// The TLS key pairs for all secrets of a node's keyring. The key in use comes first.
#[derive(Debug)]
pub(super) struct Identities {
    all: Vec<Identity>,
    names: Vec<DistinguishedName>,
    provider: Arc<CryptoProvider>,
}

impl Identities {
    pub(super) fn new(all: Vec<Identity>, provider: Arc<CryptoProvider>) -> Self {
        Self { names: all.iter().map(Identity::name).collect(), all, provider }
    }

    /// Returns the first local key that is among `named`, the keys that the peer accepts. The key
    /// in use comes first.
    fn select_key<'a>(&self, named: impl Iterator<Item = &'a [u8]>) -> Option<Arc<CertifiedKey>> {
        let named: Vec<&[u8]> = named.collect();
        let mut known = self.all.iter().zip(&self.names);
        // docs/protocol.md §5.13.2
        let (found, _) = known.find(|(_, name)| named.contains(&name.as_ref()))?;
        Some(found.certified.clone())
    }
}

impl Verify for Identities {
    fn check(
        &self,
        key: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
        _: KeyUsage,
    ) -> Result<(), Error> {
        let is_known = self.all.iter().any(|identity| identity.public == key.as_ref());
        if is_known && intermediates.is_empty() {
            return Ok(());
        }
        Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure))
    }

    fn verify(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified {
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn raw_key_names(&self) -> Option<&[DistinguishedName]> {
        Some(&self.names)
    }
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named = hello.certificate_authorities().unwrap_or(&[]);
        self.select_key(named.iter().map(AsRef::as_ref))
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

impl ResolvesClientCert for Identities {
    fn resolve(&self, named: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.select_key(named.iter().copied())
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        true
    }
}
