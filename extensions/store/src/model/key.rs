//! [`Key`]: the name of a document within a keyspace.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Bound;
use std::sync::Arc;

use chinwag::Bytes;

use crate::model::limits::KEY_LEN_MAX;

/// The key of a document: 1 to [`KEY_LEN_MAX`] bytes, ordered lexicographically. A `u64` is encoded
/// as eight big-endian bytes, so that numbers keep their order.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(Repr);

/// The longest key that needs no allocation. With it, a [`Key`] has 32 bytes.
const INLINE_MAX: usize = 30;

#[derive(Clone, PartialEq, Eq)]
enum Repr {
    /// The bytes after `len` are zero.
    Short {
        len: u8,
        bytes: [u8; INLINE_MAX],
    },
    Long(Arc<[u8]>),
}

impl Key {
    /// Creates a key from a copy of `bytes`. A key stays in memory as long as its document exists,
    /// so it must not keep alive a larger buffer that `bytes` is a slice of.
    ///
    /// # Errors
    /// [`KeyError`] if `bytes` is empty or longer than `KEY_LEN_MAX`.
    pub fn new(bytes: impl Into<Bytes>) -> Result<Self, KeyError> {
        Self::copied(&bytes.into())
    }

    fn copied(bytes: &[u8]) -> Result<Self, KeyError> {
        match bytes.len() {
            len @ 1..=INLINE_MAX => {
                let mut padded = [0; INLINE_MAX];
                padded[..len].copy_from_slice(bytes);
                Ok(Self(Repr::Short {
                    len: u8::try_from(len).expect("it is short"),
                    bytes: padded,
                }))
            }
            len if len == 0 || len > KEY_LEN_MAX => Err(KeyError { len }),
            _ => Ok(Self(Repr::Long(bytes.into()))),
        }
    }

    /// Returns the range of the keys that begin with `prefix`, for
    /// [`Keyspace::keys`](crate::Keyspace::keys) and [`Keyspace::scan`](crate::Keyspace::scan). An
    /// empty prefix gives all keys.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # use std::ops::RangeBounds;
    /// # use chinwag::store::Key;
    /// let range = Key::prefix_range("users/");
    /// assert!(range.contains(&Key::new("users/ada")?));
    /// assert!(!range.contains(&Key::new("users0")?));
    /// # Ok::<(), chinwag::store::KeyError>(())
    /// ```
    pub fn prefix_range(prefix: impl AsRef<[u8]>) -> (Bound<Self>, Bound<Self>) {
        let prefix = prefix.as_ref();
        if prefix.is_empty() {
            return (Bound::Unbounded, Bound::Unbounded);
        }
        let Ok(first) = Self::copied(prefix) else {
            // No key is as long as the prefix, so any empty range will do.
            return (Bound::Included(Self::from(0)), Bound::Excluded(Self::from(0)));
        };

        let end = Self::first_after_prefix(prefix).map_or(Bound::Unbounded, Bound::Excluded);
        (Bound::Included(first), end)
    }

    /// Returns the least key above all that begin with `prefix`, or `None` if there is none.
    fn first_after_prefix(prefix: &[u8]) -> Option<Self> {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
        let mut bytes = prefix[..=last].to_vec();
        bytes[last] += 1;
        Self::copied(&bytes).ok()
    }

    /// Returns the bytes of the key.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Repr::Short { len, bytes } => &bytes[..usize::from(*len)],
            Repr::Long(bytes) => bytes,
        }
    }

    /// Decodes the key as a big-endian `u64`. Returns `None` unless the key has exactly eight
    /// bytes.
    pub fn as_u64(&self) -> Option<u64> {
        Some(u64::from_be_bytes(self.as_bytes().try_into().ok()?))
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // Most comparisons end within 16 bytes, and one integer compares faster than a slice.
        let head = |key: &Self| match &key.0 {
            Repr::Short { bytes, .. } => bytes.first_chunk().copied().map(u128::from_be_bytes),
            Repr::Long(bytes) => bytes.first_chunk().copied().map(u128::from_be_bytes),
        };
        head(self).cmp(&head(other)).then_with(|| self.as_bytes().cmp(other.as_bytes()))
    }
}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl From<u64> for Key {
    fn from(number: u64) -> Self {
        Self::copied(&number.to_be_bytes()).expect("eight bytes are a key")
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

// `u64` is the only integer type, so that the compiler infers it for a literal.
into_key! {
    Key: Ok;
    &Key: |key: &Key| Ok(key.clone());
    u64: |number| Ok(Key::from(number));
    &str: Key::try_from;
    &[u8]: Key::try_from;
    String: Key::new;
    &String: |text: &String| Key::copied(text.as_bytes());
    Vec<u8>: Key::new;
    Bytes: Key::new;
}

impl<const N: usize> sealed::Sealed for &[u8; N] {}

impl<const N: usize> IntoKey for &[u8; N] {
    fn into_key(self) -> Result<Key, KeyError> {
        Key::copied(self)
    }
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
        self.as_bytes()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.as_bytes().escape_ascii())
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
    use std::ops::RangeBounds as _;

    use super::*;

    #[test]
    fn keys_of_any_length_compare_like_their_bytes() {
        let of_len = |len| {
            [(0, 0), (0, 1), (1, 0), (255, 255)]
                .map(|(most, last)| [vec![most; len], vec![last]].concat())
        };
        let all = [0, 1, 14, 15, 16, INLINE_MAX - 1, INLINE_MAX, 99].map(of_len).concat();
        for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
            let [first, second] = [a, b].map(|it| Key::copied(it).expect("a key"));
            assert_eq!((first.cmp(&second), first == second), (a.cmp(b), a == b), "{a:?} {b:?}");
        }
    }

    #[test]
    fn the_range_of_a_prefix_has_exactly_the_keys_that_begin_with_it() {
        let bytes = [0, 1, 254, 255];
        let mut all = vec![Vec::new(), vec![255; KEY_LEN_MAX], vec![255; KEY_LEN_MAX + 1]];
        all.extend(bytes.map(|byte| vec![byte]));
        all.extend(bytes.iter().flat_map(|first| bytes.map(|second| vec![*first, second])));
        all.push(0_u64.to_be_bytes().to_vec());

        for prefix in &all {
            let range = Key::prefix_range(prefix);
            for key in all.iter().filter_map(|bytes| Key::copied(bytes).ok()) {
                let begins_with_it = key.as_bytes().starts_with(prefix);
                assert_eq!(range.contains(&key), begins_with_it, "{prefix:?} {key:?}");
            }
        }
    }

    #[test]
    fn borrowed_strings_and_arrays_are_keys() {
        assert_eq!((&String::from("ada")).into_key(), Key::new("ada"));
        assert_eq!(b"ada".into_key(), Key::new("ada"));
        assert_eq!(b"".into_key(), Err(KeyError { len: 0 }));
        assert_eq!(7.into_key(), Ok(Key::from(7)));
    }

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
