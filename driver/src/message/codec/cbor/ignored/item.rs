//! [`Item`]: looks into CBOR without knowing its type.
//!
//! Use it only on bytes that the codec has decoded or encoded. The codec limits their depth, and
//! so the recursion.

use std::collections::BTreeSet;
use std::ops::Range;

use cbor4ii::core::dec::{Decode as _, IgnoredAny, Read as _};
use cbor4ii::core::utils::SliceReader;
use chinwag_core::id::fnv1a;
use chinwag_core::rng::mix;

use crate::message::codec::cbor::exact::{END, MAP, NONE};

/// The major type of an item (RFC 8949, §3.1).
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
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

/// The lists whose order changes a digest.
#[derive(Clone, Copy)]
pub(super) enum Order<'a> {
    /// The lists inside the fields with these names.
    InFields(&'a [&'a [u8]]),
    Everywhere,
}

impl Order<'_> {
    /// Returns the order for the value that a map has under `key`.
    fn under(self, key: Item<'_>) -> Self {
        match self {
            Self::InFields(names) if names.contains(&key.content()) => Self::Everywhere,
            _ => self,
        }
    }
}

/// The encoding of one value, with all that it contains.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Item<'a>(pub(super) &'a [u8]);

impl<'a> Item<'a> {
    fn first_byte(self) -> u8 {
        self.0.first().copied().unwrap_or(NONE)
    }

    pub(super) fn kind(self) -> Kind {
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
    pub(super) fn content(self) -> &'a [u8] {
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

    pub(super) fn untagged(mut self) -> Self {
        while self.kind() == Kind::Tag {
            self = Self(self.content());
        }
        self
    }

    /// Returns the elements of a list, the keys and values of a map in turn, or the item that a tag
    /// marks.
    pub(super) fn items(self) -> impl Iterator<Item = Self> {
        let has_items = matches!(self.kind(), Kind::List | Kind::Map | Kind::Tag);
        let mut rest = if has_items { self.content() } else { &[] };
        std::iter::from_fn(move || {
            let mut reader = SliceReader::new(rest);
            IgnoredAny::decode(&mut reader).ok()?;
            let unread_len = reader.fill(rest.len()).ok()?.as_ref().len();
            rest.split_off(..rest.len() - unread_len).map(Self)
        })
    }

    pub(super) fn entries(self) -> impl Iterator<Item = (Self, Self)> {
        let mut items = self.items();
        std::iter::from_fn(move || items.next().zip(items.next()))
    }

    pub(super) fn is_null(self) -> bool {
        self.0 == [NONE]
    }

    /// Returns the offsets of this item's bytes in `whole`, of which it must be a part.
    pub(super) fn range_in(self, whole: Self) -> Range<usize> {
        let start = self.0.as_ptr().addr() - whole.0.as_ptr().addr();
        start..start + self.0.len()
    }

    /// Returns a hash that ignores the order within lists and maps, because each `HashSet` and
    /// `HashMap` has an order of its own.
    pub(super) fn digest(self) -> u64 {
        self.digest_in(Order::InFields(&[]))
    }

    /// Returns a hash that ignores the order within maps, and within lists if `order` allows.
    pub(super) fn digest_in(self, order: Order<'_>) -> u64 {
        let digests = self.items().map(|item| item.digest_in(order));
        let sum = match (self.kind(), order) {
            (Kind::Map, _) => {
                let digest_of = |(key, value): (Self, Self)| {
                    mix(mix(key.digest_in(order)) ^ value.digest_in(order.under(key)))
                };
                self.entries().map(digest_of).fold(0, u64::wrapping_add)
            }
            (Kind::List, Order::Everywhere) => digests.fold(0, |sum, next| mix(sum) ^ next),
            (Kind::List | Kind::Tag, _) => digests.fold(0, u64::wrapping_add),
            _ => fnv1a(self.0),
        };
        mix(mix(sum) ^ (self.kind() as u64 + 1))
    }

    /// Returns this item without the entries of maps whose keys begin at the `offsets`.
    pub(super) fn without(self, offsets: &BTreeSet<usize>) -> Vec<u8> {
        let mut rest = Vec::with_capacity(self.0.len());
        self.write_without(self, offsets, &mut rest);
        rest
    }

    fn write_without(self, whole: Self, offsets: &BTreeSet<usize>, out: &mut Vec<u8>) {
        let range = self.range_in(whole);
        if offsets.range(range.clone()).next().is_none() {
            return out.extend_from_slice(self.0);
        }

        let is_removed = |key: Self| offsets.contains(&key.range_in(whole).start);
        if self.kind() == Kind::Map && self.entries().any(|(key, _)| is_removed(key)) {
            // A map of indefinite length needs no new count.
            out.push(MAP);
            for (key, value) in self.entries().filter(|(key, _)| !is_removed(*key)) {
                key.write_without(whole, offsets, out);
                value.write_without(whole, offsets, out);
            }
            return out.push(END);
        }

        let mut written = range.start;
        for item in self.items() {
            let inner = item.range_in(whole);
            out.extend_from_slice(&whole.0[written..inner.start]);
            item.write_without(whole, offsets, out);
            written = inner.end;
        }
        out.extend_from_slice(&whole.0[written..range.end]);
    }
}
