//! [`Verifier`]: adapts one check of peers to rustls's client and server verifier traits.

use std::fmt::Debug;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, SignatureScheme};
use webpki::KeyUsage;

/// The result of checking a signature.
pub(super) type Verified = Result<HandshakeSignatureValid, Error>;

/// A way to authenticate peers: by keys derived from secrets, or by certificates.
pub(super) trait Verify: Debug + Send + Sync {
    /// Checks that the raw public key or certificate that a peer presents is trusted.
    fn check(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), Error>;

    /// Verifies the handshake `signature` over `message`, which proves that the peer has the
    /// private key of `signer`.
    fn verify(
        &self,
        message: &[u8],
        signer: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified;

    /// Returns the signature schemes that [`Verify::verify`] accepts.
    fn schemes(&self) -> Vec<SignatureScheme>;

    /// Returns the names of the raw public keys that are accepted, or `None` for certificates.
    fn raw_key_names(&self) -> Option<&[DistinguishedName]>;
}

#[derive(Debug)]
pub(super) struct Verifier(pub(super) Arc<dyn Verify>);

/// Defines the methods that both of rustls's traits have, which verify a handshake's signature.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Verified {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            signer: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Verified {
            self.0.verify(message, signer, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.schemes()
        }

        fn requires_raw_public_keys(&self) -> bool {
            self.0.raw_key_names().is_some()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.check(shown, intermediates, now, KeyUsage::server_auth())?;
        Ok(ServerCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        self.0.raw_key_names()
    }

    signature_methods!();
}

impl ClientCertVerifier for Verifier {
    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.check(shown, intermediates, now, KeyUsage::client_auth())?;
        Ok(ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.raw_key_names().unwrap_or_default()
    }

    signature_methods!();
}
