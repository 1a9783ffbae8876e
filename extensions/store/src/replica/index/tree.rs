//! [`Tree`]: a Merkle tree whose leaves hold the entries, so that one descent finds a key and all
//! the sums that it is part of.

use super::Sum;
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
    sum: Sum,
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
    pub(super) fn get(&self, hash: u64, key: &Key) -> Option<&Entry> {
        let (entries, depth) = self.leaf(hash);
        position(entries, depth, hash, key).ok().map(|at| &entries[at].1)
    }

    /// Replaces the entry of `key` by `new`, and returns the old one. `depth` is 0 for the root.
    pub(super) fn replace(
        &mut self,
        depth: u8,
        (hash, key): (u64, &Key),
        new: Option<Entry>,
    ) -> Option<Entry> {
        self.split_if_full(depth);
        new.iter().for_each(|new| self.sum.add(sum_of(hash, new.version)));
        let old = match &mut self.below {
            Below::Children(children) => {
                children[child(hash, depth)].replace(depth + 1, (hash, key), new)
            }
            Below::Entries(entries) => match (position(entries, depth, hash, key), new) {
                (Ok(at), Some(new)) => Some(std::mem::replace(&mut entries[at].1, new)),
                (Ok(at), None) => Some(entries.remove(at).1),
                (Err(at), Some(new)) => {
                    entries.reserve_exact(LEAF_STEP - entries.len() % LEAF_STEP);
                    entries.insert(at, (hash, new));
                    None
                }
                (Err(_), None) => None,
            },
        };
        old.iter().for_each(|old| self.sum.subtract(sum_of(hash, old.version)));
        if self.sum.count == 0 {
            self.below = Below::default();
        }
        old
    }

    fn split_if_full(&mut self, depth: u8) {
        if let Below::Entries(entries) = &mut self.below
            && entries.len() >= LEAF_MAX
            && depth < DEPTH_MAX
        {
            let mut children = Box::<[Self; CHILDREN]>::default();
            for (hash, entry) in entries.drain(..) {
                children[child(hash, depth)].replace(
                    depth + 1,
                    (hash, &entry.key.clone()),
                    Some(entry),
                );
            }
            self.below = Below::Children(children);
        }
    }

    pub(super) fn sum(&self, range: Range) -> Sum {
        let mut tree = self;
        for depth in 0..range.depth {
            let Below::Children(children) = &tree.below else {
                let mut sum = Sum::default();
                self.between(range.start, range.end())
                    .for_each(|(hash, it)| sum.add(sum_of(*hash, it.version)));
                return sum;
            };
            tree = &children[child(range.start, depth)];
        }
        tree.sum
    }

    /// Returns the entries whose hashes are in `first..=last`, sorted by hash and then by key.
    pub(super) fn between(&self, first: u64, last: u64) -> impl Iterator<Item = &(u64, Entry)> {
        let next_leaf = move |hash: &u64| {
            let end = Range::around(*hash, self.leaf(*hash).1).end();
            (end < last).then(|| end + 1)
        };
        let entries =
            std::iter::successors(Some(first), next_leaf).flat_map(|hash| self.leaf(hash).0);
        entries.filter(move |(hash, _)| (first..=last).contains(hash))
    }

    /// Returns the entries and the depth of the leaf that covers `hash`.
    fn leaf(&self, hash: u64) -> (&[(u64, Entry)], u8) {
        let (mut tree, mut depth) = (self, 0);
        loop {
            match &tree.below {
                Below::Entries(entries) => return (entries, depth),
                Below::Children(children) => tree = &children[child(hash, depth)],
            }
            depth += 1;
        }
    }
}

/// Returns which child of a node at `depth` covers `hash`.
fn child(hash: u64, depth: u8) -> usize {
    usize::from(hash.rotate_left(4 * u32::from(depth)).to_be_bytes()[0] >> 4)
}

/// Finds `key` in a leaf at `depth`, with a result like that of a binary search. Hashes are evenly
/// spread, so a scan from the expected position touches less memory.
fn position(entries: &[(u64, Entry)], depth: u8, hash: u64, key: &Key) -> Result<usize, usize> {
    let (lower, upper) = entries.split_at(child(hash, depth) * entries.len() / CHILDREN);
    let is_before = |it: &&(u64, Entry)| (it.0, &it.1.key) < (hash, key);
    let at = match upper.iter().take_while(is_before).count() {
        0 => lower.len() - lower.iter().rev().take_while(|it| !is_before(it)).count(),
        ahead => lower.len() + ahead,
    };
    if entries.get(at).is_some_and(|it| it.1.key == *key) { Ok(at) } else { Err(at) }
}
