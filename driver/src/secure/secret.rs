//! [`Secret`]: the random bytes that only the members of a cluster know.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use chinwag_core::__driver::excerpt;
use chinwag_core::clock::Timestamp;
use chinwag_core::id::NodeId;
use chinwag_core::seal::{KeyId, Seal};
use ring::rand::{SecureRandom, SystemRandom};
use zeroize::{Zeroize, Zeroizing};

use super::cipher::Ring;
use super::path::reportable;
use crate::base::{debug_as_display, text};

/// The length of a secret, in bytes.
const LEN: usize = 32;

/// The maximum size of a file with secrets, in bytes.
const FILE_LEN_MAX: usize = 64 << 10;

/// A cluster's secret: 32 random bytes. Whoever has it is a member, and can speak for any member.
///
/// Its memory is overwritten when it is dropped, and `Debug` does not show it. In a file it is one
/// line of 64 hexadecimal digits.
#[derive(Clone)]
pub struct Secret(Zeroizing<[u8; LEN]>);

/// The reason why a secret could not be obtained.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// The file could not be read or written, is empty or too large, or is of another kind.
    #[error("the secret in {}: {error}", excerpt(.path.display()))]
    File {
        /// The path of the file, or `<hidden>` if there is none and the path looks like a secret.
        path: PathBuf,
        /// The error from the operating system.
        #[source]
        error: io::Error,
    },
    /// Users outside the file's owner and group have access to it, or its group can write it.
    #[error(
        "the secret in {path} is open to others (mode {mode:03o}): chmod 600 it, and make a new \
         secret if somebody may have read it"
    )]
    Permissions {
        /// The path of the file.
        path: PathBuf,
        /// The Unix permission bits of the file.
        mode: u32,
    },
    /// The text is not 64 hexadecimal digits. Passphrases are not accepted.
    #[error("a secret is one line of 64 hexadecimal digits, as `Secret::write_new` writes it")]
    Format,
    /// The operating system gave no random bytes.
    #[error("the operating system gave no random bytes")]
    NoRandomness,
}

impl Secret {
    /// Generates a new secret with the operating system's random number generator.
    ///
    /// # Errors
    /// [`SecretError::NoRandomness`].
    pub fn generate() -> Result<Self, SecretError> {
        let mut bytes = Zeroizing::new([0; LEN]);
        SystemRandom::new().fill(&mut *bytes).map_err(|_| SecretError::NoRandomness)?;
        Ok(Self(bytes))
    }

    /// Creates a secret from `bytes`. They must be uniformly random, because they are used
    /// unchanged.
    pub fn from_bytes(mut bytes: [u8; LEN]) -> Self {
        let secret = Self(Zeroizing::new(bytes));
        bytes.zeroize();
        secret
    }

    /// Reads a secret from a file, as [`Secret::write_new`] writes it. On Unix, a file that
    /// everybody can read, or that its group can write, is refused. The file is read by
    /// [`read_text`](crate::extension::read_text), and may have at most 64 KiB.
    ///
    /// # Errors
    /// [`SecretError`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, SecretError> {
        let path = path.as_ref();
        let text = read_private(path)?;
        if text.contains("-----BEGIN ") {
            return Err(invalid(path, "the file is PEM, and a secret is 64 hexadecimal digits"));
        }
        text.parse()
    }

    /// Writes the secret to a new file that its owner alone can read.
    ///
    /// # Errors
    /// [`SecretError::File`], also when there is a file of this name.
    pub fn write_new(&self, path: impl AsRef<Path>) -> Result<(), SecretError> {
        let path = path.as_ref();
        text::write_new(path, &self.line(), 0o600).map_err(|error| of_file(path, error))
    }

    /// Returns the secret as 64 hexadecimal digits and a newline.
    pub(super) fn line(&self) -> Zeroizing<String> {
        let mut line = Zeroizing::new(String::with_capacity(2 * LEN + 1));
        for byte in &*self.0 {
            for digit in [byte >> 4, byte & 0xf] {
                line.push(char::from_digit(u32::from(digit), 16).unwrap_or('0'));
            }
        }
        line.push('\n');
        line
    }

    /// Returns the secret's bytes, for [`Seal`]. Copies of them are not overwritten when dropped.
    pub fn bytes(&self) -> &[u8; LEN] {
        &self.0
    }

    /// Returns the id of the key derived from this secret for `cluster`. The id is the same on
    /// every node, at any time.
    pub(super) fn key_id(&self, cluster: &str) -> KeyId {
        Seal::new(Ring, cluster, NodeId::new(0), self.bytes(), Timestamp::default()).key_in_use()
    }
}

impl FromStr for Secret {
    type Err = SecretError;

    /// Reads 64 hexadecimal digits; white space around them is ignored.
    fn from_str(text: &str) -> Result<Self, SecretError> {
        let mut bytes = Zeroizing::new([0; LEN]);
        let digits = text::trim(text).as_bytes();
        if digits.len() != 2 * LEN {
            return Err(SecretError::Format);
        }
        for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
            for &digit in pair {
                let value = char::from(digit).to_digit(16).ok_or(SecretError::Format)?;
                *byte = *byte << 4 | u8::try_from(value).map_err(|_| SecretError::Format)?;
            }
        }
        Ok(Self(bytes))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Reads a file with secrets. Fails if it is empty, or if its permissions are too open.
pub(super) fn read_private(path: &Path) -> Result<Zeroizing<String>, SecretError> {
    let text =
        Zeroizing::new(text::read(path, FILE_LEN_MAX).map_err(|error| of_file(path, error))?);
    if text.trim().is_empty() {
        return Err(invalid(path, "the file is empty"));
    }
    check_mode(path)?;
    Ok(text)
}

pub(super) fn invalid(path: &Path, why: &str) -> SecretError {
    of_file(path, io::Error::new(io::ErrorKind::InvalidData, why))
}

pub(super) fn of_file(path: &Path, error: io::Error) -> SecretError {
    let (path, error) = reportable(path, error);
    SecretError::File { path, error }
}

/// Returns a file's Unix permission bits. Follows symbolic links, because mounted secrets are
/// links.
#[cfg(unix)]
pub(super) fn mode_of(path: &Path) -> io::Result<u32> {
    use std::os::unix::fs::PermissionsExt as _;
    Ok(std::fs::metadata(path)?.permissions().mode() & 0o777)
}

/// Returns mode 600: other systems have no Unix permissions, so every file counts as private.
#[cfg(not(unix))]
pub(super) fn mode_of(_: &Path) -> io::Result<u32> {
    Ok(0o600)
}

/// Returns whether a file of this `mode` may hold a key: others have no access, and its group
/// cannot write. The group may read, because a pod reads its mounted secrets that way.
pub(super) fn is_private(mode: u32) -> bool {
    mode & 0o027 == 0
}

fn check_mode(path: &Path) -> Result<(), SecretError> {
    let mode = mode_of(path).map_err(|error| of_file(path, error))?;
    if !is_private(mode) {
        return Err(SecretError::Permissions { path: path.to_owned(), mode });
    }
    Ok(())
}

debug_as_display!(SecretError);
