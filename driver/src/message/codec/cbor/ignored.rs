//! [`IgnoredFields`]: the fields of received CBOR that the receiver's type does not know.
//!
//! serde drops such a field without a sign, and inside tagged enums and flattened structs not even
//! the deserializer can tell. So the decoded value is encoded again, and this *copy* shows which
//! fields are [suspect](suspects). A known field can be missing from the copy too, for example if
//! it has an alias. So each suspect is checked: a field is ignored only if the type reads the same
//! value with nonsense in that field.

mod item;
mod suspects;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chinwag_core::id::{fnv1a, fnv1a_from};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::item::{Item, Order};
use self::suspects::Field;
use super::exact::Style;
use super::{decode, write};
use crate::message::method::Body;

/// The item `[{true: true}]`, which stands for a value that no known field accepts.
const NONSENSE: &[u8] = b"\x81\xa1\xf5\xf5";

/// Decodes bytes as some type, and returns the digest of the copy. Returns `None` if that fails.
type Reading = fn(&[u8], Order<'_>) -> Option<u64>;

/// The fields of one encoded value that a receiver ignores, and that are not null.
///
/// The receiver sends this to the value's sender, whose type alone can tell whether they matter.
#[derive(Debug, Serialize, Deserialize)]
pub struct IgnoredFields {
    /// For each name, the offsets at which its fields begin.
    offsets: BTreeMap<String, BTreeSet<usize>>,
    checksum: u64,
}

impl IgnoredFields {
    /// Returns the fields that `value` has ignored when it was decoded from `received`, if any.
    pub fn find<T: Serialize + DeserializeOwned>(received: &[u8], value: &T) -> Option<Self> {
        // A value from the same node was never encoded.
        if received.is_empty() {
            return None;
        }
        Self::find_in(Item(received), Item(&copy_of(value, received)?), reading::<T>)
    }

    /// Returns the fields of `received` that the body `B`, which is a [`Cbor`](super::Cbor), would
    /// ignore. Returns `None` if there are none, or if `received` is no `B`.
    pub fn find_for_body<B: Body>(received: &[u8]) -> Option<Self> {
        let read: Reading = |bytes, order| Some(Item(&body_copy::<B>(bytes)?).digest_in(order));
        Self::find_in(Item(received), Item(&body_copy::<B>(received)?), read)
    }

    fn find_in(received: Item<'_>, copy: Item<'_>, read: Reading) -> Option<Self> {
        if received == copy {
            return None;
        }
        let digest = copy.digest();
        if received.digest() == digest {
            return None;
        }

        let mut found = Outermost::default();
        for mut group in suspects::groups(received, copy) {
            group.retain(|field| !found.covers(field));
            if group.is_empty() {
                continue;
            }

            if read(&with_nonsense(received.0, &group), Order::InFields(&[])) == Some(digest) {
                group.into_iter().for_each(|field| found.insert(field));
            }
        }
        if found.0.is_empty() {
            return None;
        }

        let mut offsets = BTreeMap::<_, BTreeSet<_>>::new();
        for Field { name, start, .. } in found.0.into_values() {
            offsets.entry(String::from_utf8_lossy(name).into_owned()).or_default().insert(start);
        }
        Some(Self { checksum: checksum(received.0, &offsets), offsets })
    }

    /// Returns the name of one of the fields.
    pub fn name(&self) -> &str {
        self.offsets.keys().next().map_or("", String::as_str)
    }

    /// Returns a hash of the encoded value and of the places of these fields in it.
    pub fn checksum(&self) -> u64 {
        self.checksum
    }

    /// Returns whether the fields were found in these very bytes.
    pub fn are_in(&self, sent: &[u8]) -> bool {
        checksum(sent, &self.offsets) == self.checksum
    }

    /// Returns the name of a field without which the sender's type `T` reads another value from
    /// `sent`. Returns `None` if the fields are harmless: they have their defaults, or `T` ignores
    /// them too.
    pub fn needed_by<T: Serialize + DeserializeOwned>(&self, sent: &[u8]) -> Option<&str> {
        self.needed(sent, reading::<T>)
    }

    fn needed(&self, sent: &[u8], read: Reading) -> Option<&str> {
        // The pair `(480, 640)` is not the default `(640, 480)`. But a set around the field may
        // have any order.
        let names = Vec::from_iter(self.offsets.keys().map(String::as_bytes));
        let read = |bytes: &[u8]| read(bytes, Order::InFields(&names));

        if !self.are_in(sent) {
            return Some(self.name());
        }
        let Some(whole) = read(sent) else { return Some(self.name()) };
        let matter = |offsets: &BTreeSet<usize>| read(&Item(sent).without(offsets)) != Some(whole);

        if !matter(&self.offsets.values().flatten().copied().collect()) {
            return None;
        }
        let needed = self.offsets.iter().find(|(_, offsets)| matter(offsets));
        Some(needed.map_or(self.name(), |(name, _)| name))
    }
}

/// The [`Reading`] of the type `T`.
fn reading<T: Serialize + DeserializeOwned>(bytes: &[u8], order: Order<'_>) -> Option<u64> {
    let copy = copy_of(&decode::<T>(bytes).ok()?, bytes)?;
    Some(Item(&copy).digest_in(order))
}

/// Decodes `bytes` as the body `B`, and encodes that again.
fn body_copy<B: Body>(bytes: &[u8]) -> Option<Bytes> {
    let received = B::receive(Bytes::copy_from_slice(bytes)).ok()?;
    (&received as &dyn Any).downcast_ref::<B>()?.encode().ok()
}

/// Encodes `value` in the same form of CBOR as `received`.
fn copy_of<T: Serialize>(value: &T, received: &[u8]) -> Option<Vec<u8>> {
    match Style::strip(received) {
        Some((style, _)) => write::to_vec(value, style).ok(),
        None => cbor4ii::serde::to_vec(Vec::new(), value).ok(),
    }
}

/// Returns `whole` with [`NONSENSE`] as the value of each of the `fields`, which are in order.
fn with_nonsense(whole: &[u8], fields: &[Field<'_>]) -> Vec<u8> {
    let mut changed = Vec::with_capacity(whole.len());
    let mut written = 0;
    for Field { value, .. } in fields {
        let is_inside_previous = value.start < written;
        if !is_inside_previous {
            changed.extend_from_slice(&whole[written..value.start]);
            changed.extend_from_slice(NONSENSE);
            written = value.end;
        }
    }

    changed.extend_from_slice(&whole[written..]);
    changed
}

fn checksum(bytes: &[u8], offsets: &BTreeMap<String, BTreeSet<usize>>) -> u64 {
    let add = |hash, offset: &usize| fnv1a_from(hash, &(*offset as u64).to_le_bytes());
    offsets.values().flatten().fold(fnv1a(bytes), add)
}

/// Fields by their offsets, of which none is inside another.
#[derive(Default)]
struct Outermost<'a>(BTreeMap<usize, Field<'a>>);

impl<'a> Outermost<'a> {
    /// Returns whether `field` is one of these, or inside one.
    fn covers(&self, field: &Field<'_>) -> bool {
        let before = self.0.range(..=field.start).next_back();
        before.is_some_and(|(_, outer)| field.start < outer.value.end)
    }

    fn insert(&mut self, field: Field<'a>) {
        if self.covers(&field) {
            return;
        }

        while let Some((&inner, _)) = self.0.range(field.value.clone()).next() {
            self.0.remove(&inner);
        }
        self.0.insert(field.start, field);
    }
}

#[cfg(test)]
mod tests;
