//! [`CertificateFault`]: why a node's files cannot be used.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The reason why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateFault {
    /// A file could not be read, or is too large.
    #[error("{path}: {error}")]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The error from the operating system.
        #[source]
        error: io::Error,
    },
    /// A file is empty, or has no PEM block.
    #[error("{0} has nothing of what it should have: it is empty, or not PEM")]
    Empty(PathBuf),
    /// A file has something else, or what it has is damaged.
    #[error("{path} cannot be used: {why}")]
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// A description of what is wrong with the file.
        why: String,
    },
    /// The key belongs to another certificate: a half-written pair, perhaps.
    #[error("the private key belongs to another certificate")]
    OtherKey,
    /// The certificate is for another node or cluster: this is what it should say.
    #[error("the certificate's only URI has to be {0}")]
    OtherName(String),
    /// The node itself would refuse its certificate, and so would others.
    #[error("others would refuse this node's certificate: {0}")]
    Refused(String),
    /// The node has no secret, so its datagrams would be in clear.
    #[error("certificates are for connections, and datagrams need a secret: give the node one too")]
    NoSecret,
}

pub(super) fn malformed(path: &Path, why: impl fmt::Display) -> CertificateFault {
    CertificateFault::Malformed { path: path.to_owned(), why: why.to_string() }
}
