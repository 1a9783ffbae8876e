//! [`Headers`]: the small key/value pairs that travel beside a message (`docs/protocol.md` §5.3).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use super::config::{HEADERS_LEN_CEILING, NAME_LEN_MAX};
use crate::wire::Reader;

/// The bytes of the two lengths with which an encoded pair begins.
const LENGTHS_LEN: usize = 3;

/// Key/value metadata of a message, in insertion order.
///
/// A key has one value. Only headers that a peer has sent can repeat a key. `Debug` shows only the
/// keys, because a value may be a token.
///
/// The pairs are stored in their wire form: a key length (u8), a value length (u16), the key
/// (UTF-8) and the value (any bytes). Empty headers allocate nothing.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Headers {
    /// The encoded pairs, or `None` if there are none. Boxed to keep events small, because most
    /// messages have no headers.
    #[expect(clippy::box_collection, reason = "8 bytes where a vector has 24")]
    block: Option<Box<Vec<u8>>>,
}

/// The reason why a header was not added. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeadersError {
    /// The key is empty or longer than 255 bytes.
    #[error("a header's key has 1 to 255 bytes")]
    Key,
    /// The key has a value already. It is not replaced silently, because then a gateway that copies
    /// its caller's headers would let them replace its own.
    #[error("this header has a value already: replace it with `set` or `set_header`")]
    Duplicate,
    /// The headers would exceed 32 KiB with this pair.
    #[error("headers have at most 32 KiB")]
    TooLarge,
}

impl Headers {
    /// Returns an empty set of headers.
    pub const fn new() -> Self {
        Self { block: None }
    }

    /// Adds a pair at the end, unless the key has a value. [`Headers::set`] replaces one.
    ///
    /// # Errors
    /// See [`HeadersError`]; the peer's limit may be lower and is checked when the message is sent.
    pub fn push(&mut self, key: &str, value: &[u8]) -> Result<(), HeadersError> {
        let key_len = u8::try_from(key.len()).map_err(|_| HeadersError::Key)?;
        if key_len == 0 {
            return Err(HeadersError::Key);
        }
        if self.get(key).is_some() {
            return Err(HeadersError::Duplicate);
        }

        let value_len = u16::try_from(value.len()).map_err(|_| HeadersError::TooLarge)?;
        let pair_len = LENGTHS_LEN + key.len() + value.len();
        if self.encoded_len() + pair_len > HEADERS_LEN_CEILING as usize {
            return Err(HeadersError::TooLarge);
        }

        let block = self.block.get_or_insert_default();
        block.push(key_len);
        block.extend_from_slice(&value_len.to_le_bytes());
        block.extend_from_slice(key.as_bytes());
        block.extend_from_slice(value);
        Ok(())
    }

    /// Replaces all pairs with this key by one pair at the end.
    ///
    /// ```
    /// # use chinwag_core::rpc::{Headers, HeadersError};
    /// let mut headers = Headers::new().with("user", b"root")?; // as a caller has sent it
    /// headers.set("user", b"ada")?;
    /// assert_eq!(headers.get("user"), Some(&b"ada"[..]));
    /// # Ok::<(), HeadersError>(())
    /// ```
    ///
    /// # Errors
    /// [`HeadersError::Key`], [`HeadersError::TooLarge`]. The earlier pairs then stay.
    pub fn set(&mut self, key: &str, value: &[u8]) -> Result<(), HeadersError> {
        *self = self.without(key).with(key, value)?;
        Ok(())
    }

    /// Removes all pairs with this key.
    pub fn remove(&mut self, key: &str) {
        *self = self.without(key);
    }

    fn without(&self, key: &str) -> Self {
        let mut kept = Vec::new();
        let mut rest = self.as_bytes();
        for (other, value) in self.iter() {
            let (encoded, later) = rest.split_at(LENGTHS_LEN + other.len() + value.len());
            if other != key {
                kept.extend_from_slice(encoded);
            }
            rest = later;
        }
        Self { block: (!kept.is_empty()).then(|| Box::new(kept)) }
    }

    /// Returns these headers with one more pair, for building them in one expression.
    ///
    /// # Errors
    /// As [`Headers::push`].
    pub fn with(mut self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        self.push(key, value)?;
        Ok(self)
    }

    /// Returns the value of the first pair with this key.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        self.iter().find(|(k, _)| *k == key).map(|(_, value)| value)
    }

    /// Returns the pairs, in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let mut rest = Reader::new(self.as_bytes());
        core::iter::from_fn(move || pair(&mut rest))
    }

    /// Returns whether there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.block.is_none()
    }

    /// Returns the encoded size in bytes, which `headers_len_max` limits.
    pub fn encoded_len(&self) -> usize {
        self.as_bytes().len()
    }

    /// Returns the pairs in their wire form.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.block.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Parses headers from their wire form. Returns `None` if `block` is malformed.
    pub(crate) fn decode(block: &[u8]) -> Option<Self> {
        let mut rest = Reader::new(block);
        while !rest.is_empty() {
            pair(&mut rest)?;
        }
        Some(Self { block: (!block.is_empty()).then(|| Box::new(block.to_vec())) })
    }
}

/// Reads one key and value from `rest`. Returns `None` at the end, or if the pair is malformed.
fn pair<'a>(rest: &mut Reader<'a>) -> Option<(&'a str, &'a [u8])> {
    let key_len = usize::from(rest.u8()?);
    let value_len = usize::from(rest.u16()?);
    debug_assert!(key_len <= NAME_LEN_MAX, "a byte holds no more");
    let key = core::str::from_utf8(rest.take(key_len)?).ok()?;
    let value = rest.take(value_len)?;
    (key_len > 0).then_some((key, value))
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|(key, _)| key)).finish()
    }
}
