//! Readable error messages for faulty certificates, revocation lists and keys.

use std::fmt;

use webpki::{Error, KeyUsage};

const SUPPORTED: &str = "use Ed25519, ECDSA on P-256 or P-384, or RSA of 2,048 to 4,096 bits";

/// A webpki error with a readable message. webpki itself prints only the names of its variants.
#[derive(Debug, thiserror::Error)]
pub(super) struct Flaw(#[source] pub(super) Error);

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.0 {
            Error::RequiredEkuNotFoundContext(context) => {
                match context.required == KeyUsage::client_auth() {
                    true => "client usage is missing: its extendedKeyUsage needs clientAuth too",
                    false => "server usage is missing: its extendedKeyUsage needs serverAuth too",
                }
            }
            Error::UnsupportedSignatureAlgorithmContext(_)
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)
            | Error::UnsupportedCrlSignatureAlgorithmContext(_)
            | Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_) => {
                let why = "its issuer signs with an algorithm or a curve that is not supported";
                return write!(f, "{why}: {SUPPORTED}, and no SHA-1");
            }
            Error::InvalidSignatureForPublicKey => {
                "its signature is not that of the trusted issuer of that name"
            }
            Error::InvalidCrlSignatureForPublicKey => {
                "its issuer has not signed the revocation list"
            }
            Error::UnknownRevocationStatus => {
                "one of its issuers has no revocation list, and with lists every issuer needs one"
            }
            Error::IssuerNotCrlSigner => "its issuer's keyUsage lacks cRLSign",
            Error::UnsupportedCrlVersion => {
                "a revocation list is of version 1, which is not supported: give the authority a \
                 `crlnumber`, so that it writes version 2"
            }
            Error::UnsupportedDeltaCrl | Error::UnsupportedIndirectCrl => {
                "delta and indirect revocation lists are not supported"
            }
            Error::NameConstraintViolation | Error::UnsupportedNameType => {
                "a name constraint of its issuer rejects it; constraints on URIs are not supported"
            }
            Error::UnsupportedCertVersion => "it is not of X.509 version 3, and so has no URI",
            Error::CaUsedAsEndEntity => "it is an authority's certificate (CA:TRUE), not a node's",
            Error::EndEntityUsedAsCa => "its issuer is no authority: it lacks CA:TRUE",
            Error::PathLenConstraintViolated => {
                "its chain is longer than an issuer's pathlen allows"
            }
            Error::UnsupportedCriticalExtension => {
                "it has a critical extension that is not supported"
            }
            _ => "it is damaged, or breaks a rule of X.509",
        })
    }
}

/// Returns an error message for a private key that could not be loaded. It names the unsupported
/// curve if one appears in the `der` bytes.
pub(super) fn of_key(der: &[u8]) -> String {
    // The object identifiers of curves, with their tag and length.
    let curves: [(&[u8], &str); 5] = [
        (b"\x06\x05\x2b\x81\x04\x00\x23", "P-521"),
        (b"\x06\x05\x2b\x81\x04\x00\x21", "P-224"),
        (b"\x06\x05\x2b\x81\x04\x00\x0a", "secp256k1"),
        (b"\x06\x03\x2b\x65\x71", "Ed448"),
        (b"\x06\x03\x2b\x65\x6e", "X25519"),
    ];
    match curves.iter().find(|(id, _)| der.windows(id.len()).any(|bytes| bytes == *id)) {
        Some((_, curve)) => format!("the key's curve, {curve}, is not supported: {SUPPORTED}"),
        None => format!("the key is damaged, or its curve or size is not supported: {SUPPORTED}"),
    }
}
