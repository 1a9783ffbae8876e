//! Decodes plain CBOR with cbor4ii, and checks the shape of each enum variant.
//!
//! A variant without content is its name, and any other is a map from its name to its content.
//! cbor4ii accepts either for any variant. So it would take the next element of a list as the
//! missing content, or the unwanted content as the next element.
//!
//! cbor4ii tells its reader where each enum begins and ends, to limit the depth. The check uses
//! that. A deserializer around cbor4ii's would be compiled again for each type.

use cbor4ii::core::dec::{Decode as _, IgnoredAny, Read, Reference};
use cbor4ii::core::error::Never;
use cbor4ii::core::utils::SliceReader;
use cbor4ii::serde::{DecodeError, Deserializer};
use serde::de::{DeserializeOwned, Error as _};

/// The greatest nesting depth, which is also that of cbor4ii's own reader.
const DEPTH_MAX: usize = 256;

/// The first byte of a map with one entry.
const MAP_OF_ONE: u8 = 0xa1;

/// The major type of a text string (RFC 8949, §3.1).
const TEXT: u8 = 3;

/// Decodes one value from the start of `bytes`. Returns it and the remaining bytes.
pub(super) fn from_slice<T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, SliceReader<'_>), DecodeError<Never>> {
    let mut reader = Reader { rest: bytes, open: Vec::new(), misread: None };
    let value = T::deserialize(&mut Deserializer::new(&mut reader))?;
    match reader.misread {
        Some(misread) => Err(DecodeError::custom(misread.describe())),
        None => Ok((value, SliceReader::new(reader.rest))),
    }
}

struct Reader<'de> {
    rest: &'de [u8],
    /// For each value that is being read, the bytes from its start on. The innermost one is last.
    open: Vec<&'de [u8]>,
    /// The first variant that was read with another shape than it has.
    misread: Option<Misread<'de>>,
}

impl<'de> Read<'de> for Reader<'de> {
    type Error = Never;

    #[inline]
    fn fill<'short>(&'short mut self, want: usize) -> Result<Reference<'de, 'short>, Never> {
        Ok(Reference::Long(&self.rest[..want.min(self.rest.len())]))
    }

    #[inline]
    fn advance(&mut self, len: usize) {
        self.rest = &self.rest[len.min(self.rest.len())..];
    }

    #[inline]
    fn step_in(&mut self) -> bool {
        let has_room = self.open.len() < DEPTH_MAX;
        if has_room {
            self.open.push(self.rest);
        }
        has_room
    }

    #[inline]
    fn step_out(&mut self) {
        if let Some(start) = self.open.pop()
            && self.misread.is_none()
        {
            self.misread = Misread::find(start, self.rest.len());
        }
    }
}

/// A variant whose shape differs from that in the reader's type. It holds the bytes from the
/// variant's name on.
#[derive(Clone, Copy)]
enum Misread<'de> {
    LacksContent(&'de [u8]),
    HasContent(&'de [u8]),
}

impl<'de> Misread<'de> {
    /// Checks the value that begins at `start`, whose reading has left `rest_len` bytes.
    fn find(start: &'de [u8], rest_len: usize) -> Option<Self> {
        if let [MAP_OF_ONE, entry @ ..] = start {
            let has_stopped_at_name = rest_len == len_after_text(entry)?;
            has_stopped_at_name.then_some(Self::HasContent(entry))
        } else {
            let has_passed_name = rest_len < len_after_text(start)?;
            has_passed_name.then_some(Self::LacksContent(start))
        }
    }

    #[cold]
    fn describe(self) -> String {
        let (bytes, difference) = match self {
            Self::LacksContent(bytes) => (bytes, "has no content, but the type expects some"),
            Self::HasContent(bytes) => (bytes, "has content, but the type expects none"),
        };
        let name = String::decode(&mut SliceReader::new(bytes)).unwrap_or_default();
        format!("the variant `{name}` {difference}")
    }
}

/// Returns the number of bytes that follow the text string at the start of `bytes`. Returns `None`
/// if they begin with something else.
fn len_after_text(bytes: &[u8]) -> Option<usize> {
    if bytes.first()? >> 5 != TEXT {
        return None;
    }
    let mut reader = SliceReader::new(bytes);
    IgnoredAny::decode(&mut reader).ok()?;
    Some(reader.fill(bytes.len()).ok()?.as_ref().len())
}
