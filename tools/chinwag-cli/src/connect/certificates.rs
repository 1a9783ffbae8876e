//! [`CertificateFiles`]: the PEM files of the command line, which may be pipes.

use std::fs;
use std::path::Path;

use chinwag_tokio::extension::read_text;
use chinwag_tokio::security::Certificates;
use tempfile::NamedTempFile;

use crate::args::Certificate;
use crate::session::Failure;

/// The largest PEM file that `Certificates` reads, in bytes.
const FILE_LEN_MAX: usize = 16 << 20;

pub(super) struct CertificateFiles {
    pub(super) certificates: Option<Certificates>,
    /// Whether a second attempt to connect finds the same contents.
    pub(super) can_be_read_again: bool,
    /// The copy of a certificate that came through a pipe. A guest reads its certificate twice,
    /// first for its id. It reads the private key once, so that key never reaches the disk.
    _copy: Option<NamedTempFile>,
}

impl CertificateFiles {
    pub(super) fn of(given: &Certificate) -> Result<Self, Failure> {
        let Certificate { cert, private_key, ca, crl, trust_domain, .. } = given;
        let (cert, key, ca) = match (cert, private_key, ca) {
            (Some(cert), Some(key), Some(ca)) => (cert, key, ca),
            (None, None, None) if crl.is_none() => {
                return Ok(Self { certificates: None, can_be_read_again: true, _copy: None });
            }
            _ => return Err(Failure::Usage("a certificate needs `--cert`, `--key` and `--ca`")),
        };

        let copy = is_stream(cert).then(|| copy_of(cert)).transpose()?;
        let cert = copy.as_ref().map_or(cert.as_path(), NamedTempFile::path);
        let mut certificates = Certificates::new(trust_domain, cert, key, ca);
        if let Some(crl) = crl {
            certificates = certificates.revocation_lists(crl);
        }

        let can_be_read_again = ![key, ca].into_iter().chain(crl).any(|path| is_stream(path));
        Ok(Self { certificates: Some(certificates), can_be_read_again, _copy: copy })
    }
}

fn is_stream(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

fn copy_of(stream: &Path) -> Result<NamedTempFile, Failure> {
    let failure = |error| Failure::of_file(stream, &error);
    let pem = read_text(stream, FILE_LEN_MAX).map_err(failure)?;
    if pem.contains("PRIVATE KEY-----") {
        return Err(Failure::Usage(
            "the pipe of `--cert` has a private key: give that with `--key`",
        ));
    }

    let copy = NamedTempFile::new().map_err(failure)?;
    fs::write(&copy, pem).map_err(failure)?;
    Ok(copy)
}
