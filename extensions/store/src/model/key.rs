//! [`Key`]: the name of a document within a keyspace.

use std::borrow::Borrow;
use std::fmt;

use chinwag::Bytes;

use crate::model::limits::KEY_LEN_MAX;

/// The key of a document: 1 to [`KEY_LEN_MAX`] bytes, ordered lexicographically. A `u64` is encoded
/// as eight big-endian bytes, so that numbers keep their order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl Key {
    /// The smallest possible key: one zero byte.
    pub(crate) const LEAST: Self = Self(Bytes::from_static(&[0]));

    /// Creates a key from a copy of `bytes`. A key stays in memory as long as its document exists,
    /// so it must not keep alive a larger buffer that `bytes` is a slice of.
    ///
    /// # Errors
    /// [`KeyError`] if `bytes` is empty or longer than `KEY_LEN_MAX`.
    pub fn new(bytes: impl Into<Bytes>) -> Result<Self, KeyError> {
        Self::copied(&bytes.into())
    }

    fn copied(bytes: &[u8]) -> Result<Self, KeyError> {
        if (1..=KEY_LEN_MAX).contains(&bytes.len()) {
            Ok(Self(Bytes::copy_from_slice(bytes)))
        } else {
            Err(KeyError { len: bytes.len() })
        }
    }

    /// Returns the bytes of the key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Decodes the key as a big-endian `u64`. Returns `None` unless the key has exactly eight
    /// bytes.
    pub fn as_u64(&self) -> Option<u64> {
        Some(u64::from_be_bytes(self.0[..].try_into().ok()?))
    }
}

impl From<u64> for Key {
    fn from(number: u64) -> Self {
        Self(Bytes::copy_from_slice(&number.to_be_bytes()))
    }
}

/// A type that converts into a key: a `u64`, a string, bytes, or a [`Key`].
pub trait IntoKey: sealed::Sealed {
    /// Converts the value into a key.
    ///
    /// # Errors
    /// [`KeyError`] if the value is empty or longer than `KEY_LEN_MAX` bytes.
    fn into_key(self) -> Result<Key, KeyError>;
}

mod sealed {
    pub trait Sealed {}
}

macro_rules! into_key {
    ($($from:ty: $key:expr;)*) => {
        $(
            impl sealed::Sealed for $from {}
            impl IntoKey for $from {
                fn into_key(self) -> Result<Key, KeyError> {
                    $key(self)
                }
            }
        )*
    };
}

into_key! {
    Key: Ok;
    &Key: |key: &Key| Ok(key.clone());
    u64: |number| Ok(Key::from(number));
    &str: Key::try_from;
    &[u8]: Key::try_from;
    String: Key::new;
    Vec<u8>: Key::new;
    Bytes: Key::new;
}

impl TryFrom<&[u8]> for Key {
    type Error = KeyError;

    fn try_from(bytes: &[u8]) -> Result<Self, KeyError> {
        Self::copied(bytes)
    }
}

impl TryFrom<&str> for Key {
    type Error = KeyError;

    fn try_from(text: &str) -> Result<Self, KeyError> {
        text.as_bytes().try_into()
    }
}

/// A key compares and hashes like its bytes, so maps can be searched with a byte slice.
impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.0.escape_ascii())
    }
}

/// The error for a key that is empty or longer than [`KEY_LEN_MAX`] bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a key has 1 to {KEY_LEN_MAX} bytes, not {len}")]
pub struct KeyError {
    /// The length of the rejected key, in bytes.
    pub len: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a short key in the index would keep a whole request's buffer in memory.
    #[test]
    fn a_key_does_not_keep_what_it_was_cut_from() {
        let whole = Bytes::from(vec![7; 1 << 20]);
        let keys = [Key::new(whole.slice(..8)), whole.slice(8..16).into_key()];
        assert!(whole.is_unique(), "{keys:?}");
        assert_eq!(Key::new(""), Err(KeyError { len: 0 }));
        let len = KEY_LEN_MAX + 1;
        assert_eq!(Key::new(vec![0; len]), Err(KeyError { len }));
    }
}
