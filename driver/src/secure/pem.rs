//! [`PemFile`]: a tolerant reader of PEM files with certificates, keys or revocation lists.

use std::fmt;
use std::path::Path;

use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateRevocationListDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::fault::{CertificateFault, malformed};
use super::path::reportable;
use crate::base::text;

/// The maximum size of a PEM file, in bytes. A revocation list of 300,000 entries fits.
const LEN_MAX: usize = 16 << 20;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

pub(super) struct PemFile<'a> {
    path: &'a Path,
    /// The file's text, with each BEGIN and END marker on its own line. The parser would silently
    /// skip a block whose marker shares a line.
    text: Zeroizing<String>,
}

impl<'a> PemFile<'a> {
    /// Reads the file, drops its comments, and gives each marker a line of its own. Fails for
    /// content in which the parser would silently skip a block.
    pub(super) fn read(path: &'a Path) -> Result<Self, CertificateFault> {
        let read = text::read(path, LEN_MAX).map_err(|error| reportable(path, error));
        let read = read.map_err(|(path, error)| CertificateFault::File { path, error })?;
        let read = Zeroizing::new(read);

        if !read.contains(BEGIN) {
            // DER begins with the tag of a sequence, 0x30, which is the character `0`.
            let is_binary = read.contains(['\u{2}', '\u{fffd}']) && read.starts_with('0');
            return Err(match is_binary {
                true => malformed(path, "it is binary (DER or PKCS #12): convert it to PEM"),
                false => CertificateFault::Empty(path.to_owned()),
            });
        }

        let mut text = Zeroizing::new(String::with_capacity(2 * read.len()));
        for (number, mut rest) in (1..).zip(read.lines().map(str::trim)) {
            if is_garbled(rest) {
                let why = format!("line {number} is binary, or in another encoding than the first");
                return Err(malformed(path, why + ": convert that part to PEM"));
            }

            // Split the line after an END marker. Where files were joined without a newline, the
            // next BEGIN marker follows it directly.
            while !rest.is_empty() && !rest.starts_with('#') {
                let (line, after) = rest.split_at(end_marker_len(rest).unwrap_or(rest.len()));
                if line.contains(BEGIN) && (!line.starts_with(BEGIN) || line.contains(END)) {
                    let why = format!("line {number}: a BEGIN marker needs a line of its own");
                    return Err(malformed(path, why));
                }
                text.extend([line, "\n"]);
                rest = after.trim_start();
            }
        }
        Ok(Self { path, text })
    }

    /// Parses all items of type `T`, and fails if there is none. `wanted` names the type in the
    /// error message.
    pub(super) fn all<T: PemObject>(&self, wanted: &str) -> Result<Vec<T>, CertificateFault> {
        let items: Result<Vec<T>, _> = T::pem_slice_iter(self.text.as_bytes()).collect();
        let items = items.map_err(|error| match error {
            Error::MissingSectionEnd { .. } => self.fault("a block has no END line: it is cut off"),
            _ => self.fault("a block is damaged: it is cut off, or has more than Base64 in it"),
        })?;
        if items.is_empty() {
            let found = self.labels().next().unwrap_or("a comment");
            return Err(self.fault(format!("it has no {wanted}, but {found}: are files swapped?")));
        }
        Ok(items)
    }

    pub(super) fn certificates<T: PemObject>(&self) -> Result<Vec<T>, CertificateFault> {
        let skipped = ["TRUSTED CERTIFICATE", "X509 CERTIFICATE", "PKCS7"];
        if let Some(label) = self.labels().find(|label| skipped.contains(label)) {
            tracing::warn!(
                target: "chinwag::security",
                "a block {label} in {:?} is skipped: convert it to a plain CERTIFICATE",
                self.path
            );
        }
        self.all("certificate")
    }

    /// Parses all revocation lists. A list in an unsupported format is an error, because skipping
    /// it would leave its certificates unrevoked.
    pub(super) fn lists(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, CertificateFault> {
        let is_skipped = |label: &&str| {
            *label != "X509 CRL" && ["CRL", "PKCS7", "CMS"].iter().any(|part| label.contains(part))
        };
        match self.labels().find(is_skipped) {
            Some(label) => Err(self.fault(format!("convert its block {label} to an X509 CRL"))),
            None => self.all("revocation list"),
        }
    }

    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, CertificateFault> {
        let is_encrypted = self.labels().any(|label| label == "ENCRYPTED PRIVATE KEY")
            || self.text.contains("Proc-Type: 4,ENCRYPTED");
        if is_encrypted {
            return Err(self.fault("the private key is encrypted: decrypt it with `openssl pkey`"));
        }
        Ok(self.all("private key")?.swap_remove(0))
    }

    fn labels(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(|line| line.strip_prefix(BEGIN)?.strip_suffix(DASHES))
    }

    fn fault(&self, why: impl fmt::Display) -> CertificateFault {
        malformed(self.path, why)
    }
}

/// Returns whether `line` is binary, or was decoded with the wrong encoding.
fn is_garbled(line: &str) -> bool {
    let has_control = line.contains(|char: char| char.is_control() && char != '\t');
    // These characters are a marker's dashes in UTF-8, misread as UTF-16.
    has_control || line.contains("\u{2d2d}\u{2d2d}")
}

/// Returns the length in bytes of the END marker at the start of `line`, or `None` if there is
/// none.
fn end_marker_len(line: &str) -> Option<usize> {
    Some(END.len() + line.strip_prefix(END)?.find(DASHES)? + DASHES.len())
}
