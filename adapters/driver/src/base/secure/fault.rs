//! [`CertificateFault`]: why a node's files cannot be used.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The reason why certificates cannot be used.
#[derive(Debug)]
#[non_exhaustive]
pub enum CertificateFault {
    /// A file could not be read, or is too large.
    File {
        /// The path of the file.
        path: PathBuf,
        /// The error from the operating system.
        error: io::Error,
    },
    /// A file is empty, or has no PEM block.
    Empty(PathBuf),
    /// A file has something else, or what it has is damaged.
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// A description of what is wrong with the file.
        why: String,
    },
    /// The key belongs to another certificate: a half-written pair, perhaps.
    OtherKey,
    /// The certificate is for another node or cluster: this is what it should say.
    OtherName(String),
    /// The node itself would refuse its certificate, and so would others.
    Refused(String),
    /// The node has no secret, so its datagrams would be in clear.
    NoSecret,
}

pub(super) fn malformed(path: &Path, why: impl fmt::Display) -> CertificateFault {
    CertificateFault::Malformed { path: path.to_owned(), why: why.to_string() }
}

impl fmt::Display for CertificateFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, error } => write!(f, "{}: {error}", path.display()),
            Self::Empty(path) => {
                write!(
                    f,
                    "{} has nothing of what it should have: it is empty, or not PEM",
                    path.display()
                )
            }
            Self::Malformed { path, why } => write!(f, "{} cannot be used: {why}", path.display()),
            Self::OtherKey => f.write_str("the private key belongs to another certificate"),
            Self::OtherName(wanted) => {
                write!(f, "the certificate's only URI has to be {wanted}")
            }
            Self::Refused(why) => write!(f, "others would refuse this node's certificate: {why}"),
            Self::NoSecret => f.write_str(
                "certificates are for connections, and datagrams need a secret: give the node one \
                 too",
            ),
        }
    }
}

impl std::error::Error for CertificateFault {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::File { error, .. } => Some(error),
            _ => None,
        }
    }
}
