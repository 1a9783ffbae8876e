//! [`CertificateFault`]: the errors in a node's certificate files.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use chinwag_core::__driver::excerpt;

/// The reason why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateFault {
    /// A file could not be read, or is too large.
    #[error("{}: {error}", excerpt(.path.display()))]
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
    /// A file has the wrong kind of content, or its content is damaged.
    #[error("{path} cannot be used: {why}")]
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// A description of what is wrong with the file.
        why: String,
    },
    /// Users outside the owner and group of the private key's file have access to it, or its group
    /// can write it.
    #[error(
        "the private key in {path} is open to others (mode {mode:03o}): chmod 600 it, or set \
         `defaultMode: 0440` in Kubernetes"
    )]
    Permissions {
        /// The path of the file.
        path: PathBuf,
        /// The Unix permission bits of the file.
        mode: u32,
    },
    /// The private key belongs to another certificate. Perhaps only one of the files was replaced.
    #[error("the private key belongs to another certificate")]
    OtherKey,
    /// The certificate is for another node or cluster. The value is the URI that it must have. For
    /// a guest without an id, it is the pattern of that URI, followed by what was found.
    #[error("the certificate's only URI has to be {0}")]
    OtherName(String),
    /// A node was given a guest's certificate. The value is the URI that the node's must have.
    #[error("a guest's certificate cannot join: use it in a `Guest`, or get one with the URI {0}")]
    OfGuest(String),
    /// The certificate fails the checks that peers would apply. The value says why.
    #[error("others would refuse this node's certificate: {0}")]
    Refused(String),
    /// The node has certificates but no secret, so its datagrams would be plaintext. A guest needs
    /// no secret.
    #[error("certificates are for connections, and datagrams need a secret: give the node one too")]
    NoSecret,
}

pub(super) fn malformed(path: &Path, why: impl fmt::Display) -> CertificateFault {
    CertificateFault::Malformed { path: path.to_owned(), why: excerpt(why) }
}
