//! [`ignored_field`]: finds a field of received CBOR that the receiver's type does not know.
//!
//! serde drops such a field without a sign, and inside tagged enums and flattened structs not even
//! the deserializer can tell. So the decoded value is encoded again, and the *copy* is compared
//! with the received bytes.
//!
//! An *item* is the encoding of one CBOR value, with all that it contains.

use std::collections::BTreeMap;

use cbor4ii::core::dec::{Decode as _, IgnoredAny, Read as _};
use cbor4ii::core::utils::SliceReader;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::exact::{END, NONE, Style, UNIT};
use super::{decode, write};

/// The most names that are checked in one value. Each check decodes the whole value.
const CHECKS_MAX: usize = 8;

/// The item `[{true: true}]`, which stands for a value that no known field accepts.
const UNFIT: &[u8] = b"\x81\xa1\xf5\xf5";

const FALSE: u8 = 0xf4;

/// Returns the name of a field that `value` has ignored when it was decoded from `received`. A
/// field that is empty, zero or false does not count.
pub fn ignored_field<T: Serialize + DeserializeOwned>(
    received: &[u8],
    value: &T,
) -> Option<String> {
    // A value from the same node was never encoded.
    if received.is_empty() {
        return None;
    }

    let copy = match Style::strip(received) {
        Some((style, _)) => write::to_vec(value, style).ok()?,
        None => cbor4ii::serde::to_vec(Vec::new(), value).ok()?,
    };
    find_ignored(received, &copy, |bytes| decode::<T>(bytes).is_ok())
}

/// Returns the name of a field that is in `received` and not in `copy`, and that decodes with any
/// value. The last check excludes a known field that is encoded under another name, or not at all.
fn find_ignored(received: &[u8], copy: &[u8], decodes: fn(&[u8]) -> bool) -> Option<String> {
    let mut missing = BTreeMap::new();
    collect_missing(Item(received), Item(copy), &mut missing);

    let mut candidates = missing.into_iter().take(CHECKS_MAX);
    let (name, _) = candidates.find(|(_, value)| decodes(&replace(received, *value, UNFIT)))?;
    Some(String::from_utf8_lossy(name).into_owned())
}

/// Adds the fields of `received` that `copy` lacks to `missing`, by name, unless they are blank.
/// The recursion is bounded, because the decoder has limited the depth of both items.
fn collect_missing<'a>(
    received: Item<'a>,
    copy: Item<'_>,
    missing: &mut BTreeMap<&'a [u8], Item<'a>>,
) {
    if received == copy {
        return;
    }

    let received = received.untagged();
    let copy = copy.untagged();
    match (received.kind(), copy.kind()) {
        (Kind::List, Kind::List) => {
            for (received, copy) in received.items().zip(copy.items()) {
                collect_missing(received, copy, missing);
            }
        }
        (Kind::Map, Kind::Map) => {
            let copied = BTreeMap::from_iter(copy.entries());
            for (key, value) in received.entries() {
                if let Some(copy) = copied.get(&key) {
                    collect_missing(value, *copy, missing);
                } else if key.kind() == Kind::Text && !value.is_blank() {
                    missing.insert(key.content(), value);
                }
            }
        }
        _ => {}
    }
}

/// Returns `whole` with `new` in the place of `old`, which must be a part of it.
fn replace(whole: &[u8], old: Item<'_>, new: &[u8]) -> Vec<u8> {
    let start = old.0.as_ptr().addr() - whole.as_ptr().addr();
    [&whole[..start], new, &whole[start + old.0.len()..]].concat()
}

/// The major type of an item (RFC 8949, §3.1).
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Unsigned,
    Negative,
    Bytes,
    Text,
    List,
    Map,
    Tag,
    /// A float, a boolean, `null` or `undefined`.
    Simple,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Item<'a>(&'a [u8]);

impl<'a> Item<'a> {
    fn first_byte(self) -> u8 {
        self.0.first().copied().unwrap_or(NONE)
    }

    fn kind(self) -> Kind {
        match self.first_byte() >> 5 {
            0 => Kind::Unsigned,
            1 => Kind::Negative,
            2 => Kind::Bytes,
            3 => Kind::Text,
            4 => Kind::List,
            5 => Kind::Map,
            6 => Kind::Tag,
            _ => Kind::Simple,
        }
    }

    /// Returns the bytes after the head, without the byte that ends an indefinite length.
    fn content(self) -> &'a [u8] {
        let range = match self.first_byte() & 0x1f {
            24 => 2..self.0.len(),
            25 => 3..self.0.len(),
            26 => 5..self.0.len(),
            27 => 9..self.0.len(),
            31 if self.0.ends_with(&[END]) => 1..self.0.len() - 1,
            _ => 1..self.0.len(),
        };
        self.0.get(range).unwrap_or_default()
    }

    fn untagged(mut self) -> Self {
        while self.kind() == Kind::Tag {
            self = Self(self.content());
        }
        self
    }

    /// Returns the elements of a list, or the keys and values of a map in turn.
    fn items(self) -> impl Iterator<Item = Self> {
        let mut rest = self.content();
        std::iter::from_fn(move || {
            let mut reader = SliceReader::new(rest);
            IgnoredAny::decode(&mut reader).ok()?;
            let unread_len = reader.fill(rest.len()).ok()?.as_ref().len();
            rest.split_off(..rest.len() - unread_len).map(Self)
        })
    }

    fn entries(self) -> impl Iterator<Item = (Self, Self)> {
        let mut items = self.items();
        std::iter::from_fn(move || items.next().zip(items.next()))
    }

    /// Returns whether the value is empty, zero or false, or a struct of such values.
    fn is_blank(self) -> bool {
        match (self.kind(), self.0) {
            (Kind::Unsigned | Kind::Negative, number) => number == [0],
            (Kind::Bytes | Kind::Text | Kind::List, _) => self.content().is_empty(),
            (Kind::Map, _) => self.entries().all(|(_, value)| value.is_blank()),
            (Kind::Tag, _) => self.untagged().is_blank(),
            (Kind::Simple, [simple]) => matches!(*simple, FALSE | NONE | UNIT),
            (Kind::Simple, float) => float.iter().skip(1).all(|byte| *byte == 0),
        }
    }
}

#[cfg(test)]
mod tests;
