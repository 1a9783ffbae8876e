//! [`Tree`]: a Merkle tree whose leaves hold the entries, so that one descent finds a key and all
//! the sums that it is part of.
//!
//! Each node covers a range of key hashes. The root, at *depth* 0, covers all, and each further
//! level uses the next four bits of the hash to choose among 16 children. A node is a *leaf* until
//! it gets too full, and becomes one again only when it is empty.
//!
//! So A and B can hold the same entries in trees of different shapes, if A once had more keys.
//! Their sums must still be equal. The invariant is that a range's *sum* is the wrapping sum of the
//! hashes of its entries, whatever the shape. A change adds and subtracts its hashes on the path to
//! its leaf, and the sum of a range within a leaf is added up on demand.
//!
//! The [glossary](crate::glossary) defines the other terms.

use super::RangeSum;
use crate::model::document::Entry;
use crate::model::key::Key;
use crate::model::range::{CHILDREN, DEPTH_MAX, Range, sum_of};

/// The number of entries at which a leaf is split. An insert moves half of them on average.
const LEAF_MAX: usize = 64;

/// The number of entries by which a leaf's capacity grows. Doubling would waste a third of it.
const LEAF_STEP: usize = 4;

/// The entries of one hash range, and their sum.
#[derive(Debug, Default)]
pub(super) struct Tree {
    sum: RangeSum,
    below: Below,
}

#[derive(Debug)]
enum Below {
    /// The entries with the hashes of their keys, sorted by hash and then by key.
    Entries(Vec<(u64, Entry)>),
    Children(Box<[Tree; CHILDREN]>),
}

impl Default for Below {
    fn default() -> Self {
        Self::Entries(Vec::new())
    }
}

impl Tree {
    /// Returns the entry of `key`, whose hash is `hash`. Call it on the root.
    pub(super) fn get(&self, hash: u64, key: &Key) -> Option<&Entry> {
        let (entries, depth) = self.leaf(hash);
        let at = position(entries, depth, hash, key).ok()?;
        let (_, entry) = &entries[at];
        Some(entry)
    }

    /// Replaces the entry of `key` by `new`, and returns the old one. `depth` is 0 for the root.
    pub(super) fn replace(
        &mut self,
        depth: u8,
        (hash, key): (u64, &Key),
        new: Option<Entry>,
    ) -> Option<Entry> {
        self.split_if_full(depth);
        if let Some(new) = &new {
            self.sum.add(sum_of(hash, new.version));
        }

        let old = match &mut self.below {
            Below::Children(children) => {
                children[child(hash, depth)].replace(depth + 1, (hash, key), new)
            }
            Below::Entries(entries) => replace_in_leaf(entries, depth, (hash, key), new),
        };

        if let Some(old) = &old {
            self.sum.subtract(sum_of(hash, old.version));
        }
        // An empty node becomes a leaf again, which frees its children.
        if self.sum.count == 0 {
            self.below = Below::default();
        }
        old
    }

    /// Turns a full leaf into a node with children. At `DEPTH_MAX` the hash has no bits left, so
    /// such a leaf grows instead.
    fn split_if_full(&mut self, depth: u8) {
        if let Below::Entries(entries) = &mut self.below
            && entries.len() >= LEAF_MAX
            && depth < DEPTH_MAX
        {
            let mut children = Box::<[Self; CHILDREN]>::default();
            for (hash, entry) in entries.drain(..) {
                let key = entry.key.clone();
                children[child(hash, depth)].replace(depth + 1, (hash, &key), Some(entry));
            }
            self.below = Below::Children(children);
        }
    }

    /// Returns the sum of `range`. Call it on the root.
    pub(super) fn sum(&self, range: Range) -> RangeSum {
        let mut tree = self;
        for depth in 0..range.depth {
            match &tree.below {
                Below::Children(children) => tree = &children[child(range.start, depth)],
                // The range is only a part of this leaf, so no node has its sum.
                Below::Entries(_) => return self.add_up(range),
            }
        }
        tree.sum
    }

    /// Computes the sum of `range` from its entries.
    fn add_up(&self, range: Range) -> RangeSum {
        let mut sum = RangeSum::default();
        for (hash, entry) in self.between(range.start, range.end()) {
            sum.add(sum_of(*hash, entry.version));
        }
        sum
    }

    /// Returns the entries whose hashes are in `first..=last`, sorted by hash and then by key.
    pub(super) fn between(&self, first: u64, last: u64) -> impl Iterator<Item = &(u64, Entry)> {
        let leaf_hashes =
            std::iter::successors(Some(first), move |hash| self.next_leaf(*hash, last));
        let entries = leaf_hashes.flat_map(|hash| self.leaf(hash).0);

        // The first and the last leaf can reach beyond the interval.
        entries.filter(move |(hash, _)| (first..=last).contains(hash))
    }

    /// Returns the first hash after the leaf that covers `hash`, unless that leaf reaches `last`.
    fn next_leaf(&self, hash: u64, last: u64) -> Option<u64> {
        let (_, depth) = self.leaf(hash);
        let end = Range::around(hash, depth).end();
        if end < last { Some(end + 1) } else { None }
    }

    /// Returns the entries and the depth of the leaf that covers `hash`.
    fn leaf(&self, hash: u64) -> (&[(u64, Entry)], u8) {
        let mut tree = self;
        let mut depth = 0;
        loop {
            match &tree.below {
                Below::Entries(entries) => return (entries, depth),
                Below::Children(children) => tree = &children[child(hash, depth)],
            }
            depth += 1;
        }
    }
}

/// Replaces the entry of `key` by `new` in a leaf at `depth`, and returns the old one. `None`
/// stands for no entry.
fn replace_in_leaf(
    entries: &mut Vec<(u64, Entry)>,
    depth: u8,
    (hash, key): (u64, &Key),
    new: Option<Entry>,
) -> Option<Entry> {
    match (position(entries, depth, hash, key), new) {
        (Ok(at), Some(new)) => Some(std::mem::replace(&mut entries[at].1, new)),
        (Ok(at), None) => Some(entries.remove(at).1),
        (Err(at), Some(new)) => {
            entries.reserve_exact(LEAF_STEP - entries.len() % LEAF_STEP);
            entries.insert(at, (hash, new));
            None
        }
        (Err(_), None) => None,
    }
}

/// Returns which child of a node at `depth` covers `hash`.
fn child(hash: u64, depth: u8) -> usize {
    // The rotation moves the four bits of this level to the top.
    let rotated = hash.rotate_left(4 * u32::from(depth));
    usize::from(rotated.to_be_bytes()[0] >> 4)
}

/// Finds `key` in a leaf at `depth`, with a result like that of a binary search. Hashes are evenly
/// spread, so a scan from the expected position touches less memory.
fn position(entries: &[(u64, Entry)], depth: u8, hash: u64, key: &Key) -> Result<usize, usize> {
    let expected = child(hash, depth) * entries.len() / CHILDREN;
    let (lower, upper) = entries.split_at(expected);
    let is_before = |(other_hash, other): &&(u64, Entry)| (*other_hash, &other.key) < (hash, key);

    // Scan upwards. If the first entry there is not before the key, scan downwards instead.
    let at = match upper.iter().take_while(is_before).count() {
        0 => expected - lower.iter().rev().take_while(|entry| !is_before(entry)).count(),
        ahead => expected + ahead,
    };

    let is_found = entries.get(at).is_some_and(|(_, entry)| entry.key == *key);
    if is_found { Ok(at) } else { Err(at) }
}
