//! Target `store_merge`: three replicas of the store apply one history of writes, deletes and
//! purges, each in its own order and batches, and with its own repetitions. They must equal a plain
//! map that follows the store's `PROTOCOL.md` §6.2.1, §6.4.1 and §6.5.1.
//!
//! A history has rounds. Each write reaches every replica within its round, and only then are
//! tombstones purged, as §6.5.1 requires. A write may be repeated in a later round, and then
//! reaches every replica again.

use std::collections::BTreeMap;

use chinwag::protocol::id::{NodeId, fnv1a};
use chinwag::protocol::rng::mix;
use chinwag::{Bytes, Timestamp};
use chinwag_store::fuzzing::Digest;
use chinwag_store::{Document, Entry, Key, MemoryStorage, Storage, Version};
use futures_lite::future::block_on;

use crate::input::Input;

/// The number of replicas that apply the history.
const REPLICAS: usize = 3;
/// The most rounds that one input runs.
const ROUNDS_MAX: usize = 8;
/// The most writes in one round. With only 16 keys, most of them conflict.
const WRITES_MAX: usize = 48;
/// The only keyspace used.
const KEYSPACE: &str = "fuzzed";
/// The greatest depth of the digest's tree of sums.
const DEPTH_MAX: u8 = 16;

/// Runs the history that `data` encodes on memory storages.
///
/// # Panics
/// If a replica differs from the model, or from another one.
pub fn run(data: &[u8]) {
    run_on(data, MemoryStorage::new);
}

/// Runs the history that `data` encodes on storages from `open`, each of which must be empty.
///
/// # Panics
/// As [`run`], and if a storage fails.
pub fn run_on<S: Storage>(data: &[u8], open: impl FnMut() -> S) {
    let mut input = Input::new(data);
    let mut replicas: Vec<Replica<S>> =
        std::iter::repeat_with(open).take(REPLICAS).map(Replica::new).collect();
    let mut history = History::default();
    for _ in 0..ROUNDS_MAX {
        if input.is_empty() {
            break;
        }
        let writes = history.write(&mut input);
        for replica in &mut replicas {
            replica.take_all(&mut input, &writes);
            replica.agrees_with(&history.naive);
        }
        let purged = history.purge(&mut input);
        for replica in &mut replicas {
            replica.forget(&mut input, &purged);
            if input.bit() {
                replica.restart(1 + input.below(8));
            }
            replica.agrees_with(&history.naive);
        }
    }
}

type Write = (Key, Document);

/// The reference model: for each key the write with the greatest version, until it is purged.
type Naive = BTreeMap<Key, Document>;

#[derive(Default)]
struct History {
    naive: Naive,
    /// The value of every write so far. Equal versions of a key must have equal values (§6.2.1).
    written: BTreeMap<(Key, Version), Option<Bytes>>,
}

impl History {
    /// Reads the writes of a round from `input`, applies them to the model, and returns them.
    fn write(&mut self, input: &mut Input<'_>) -> Vec<Write> {
        let count = input.below(WRITES_MAX + 1);
        let writes: Vec<Write> = (0..count).map_while(|_| self.one_write(input)).collect();
        for (key, document) in &writes {
            let is_newer = |stored: &Document| document.version > stored.version;
            if self.naive.get(key).is_none_or(is_newer) {
                self.naive.insert(key.clone(), document.clone());
            }
        }
        writes
    }

    /// Reads one write. Keys, timestamps and nodes are few, so that versions often tie.
    fn one_write(&mut self, input: &mut Input<'_>) -> Option<Write> {
        if input.is_empty() {
            return None;
        }
        let (what, when) = (input.u8(), input.u8());
        let key = Key::from(u64::from(what & 15));
        let stamp = if when == u8::MAX {
            Timestamp::MAX
        } else {
            Timestamp::from_raw(u64::from(when & 31))
        };
        let version = Version { stamp, node: NodeId::new(1 + u64::from(what >> 4 & 3)) };
        let value = (what >> 6 != 0).then(|| Bytes::copy_from_slice(&[what, when]));
        let value = self.written.entry((key.clone(), version)).or_insert(value).clone();
        Some((key, Document { version, value }))
    }

    /// Purges the tombstones of some keys from the model, and returns their versions. These include
    /// outdated tombstones, whose purge must change nothing.
    fn purge(&mut self, input: &mut Input<'_>) -> Vec<(Key, Version)> {
        let chosen = input.u16();
        let is_chosen = |key: &Key| key.as_u64().is_some_and(|key| chosen >> (key & 15) & 1 == 1);
        let named =
            self.written.iter().filter(|((key, _), value)| is_chosen(key) && value.is_none());
        let named: Vec<(Key, Version)> = named.map(|(named, _)| named.clone()).collect();
        for (key, version) in &named {
            if self.naive.get(key).is_some_and(|stored| stored.version == *version) {
                self.naive.remove(key);
            }
        }
        named
    }
}

/// A storage with its digest, the index that replicas compare.
struct Replica<S> {
    storage: S,
    digest: Digest,
}

impl<S: Storage> Replica<S> {
    fn new(storage: S) -> Self {
        Self { storage, digest: Digest::default() }
    }

    /// Applies every write at least once, in an order and in batches that `input` chooses.
    fn take_all(&mut self, input: &mut Input<'_>, writes: &[Write]) {
        let mut left = writes.to_vec();
        while !left.is_empty() {
            let size = 1 + input.below(left.len().min(16));
            let mut batch: Vec<Write> = Vec::with_capacity(size + 1);
            for _ in 0..size {
                batch.push(left.swap_remove(input.below(left.len())));
            }
            if input.bit() {
                batch.push(writes[input.below(writes.len())].clone());
            }
            self.take(batch);
        }
    }

    fn take(&mut self, batch: Vec<Write>) {
        let entries: Vec<Entry> =
            batch.iter().map(|(key, document)| document.entry(key.clone())).collect();
        block_on(self.storage.merge(KEYSPACE, batch)).expect("a storage that works");
        for entry in entries {
            self.digest.put(entry);
        }
    }

    /// Purges the `named` tombstones in two batches, and may repeat the first batch.
    fn forget(&mut self, input: &mut Input<'_>, named: &[(Key, Version)]) {
        if named.is_empty() {
            return;
        }
        let mut named = named.to_vec();
        let turn = input.below(named.len().min(256));
        named.rotate_left(turn);
        let (first, second) = named.split_at(named.len() / 2);
        let again = if input.bit() { first } else { &[] };
        for part in [first, second, again] {
            block_on(self.storage.purge(KEYSPACE, part)).expect("a storage that works");
            for (key, version) in part {
                self.digest.purge(key, *version);
            }
        }
    }

    /// Rebuilds the digest from the storage, scanning `step` entries at a time (§6.1.3).
    fn restart(&mut self, step: usize) {
        self.digest = Digest::default();
        for entry in self.scan(step) {
            self.digest.put(entry);
        }
    }

    fn scan(&self, step: usize) -> Vec<Entry> {
        let mut all: Vec<Entry> = Vec::new();
        loop {
            let after = all.last().map(|entry| entry.key.clone());
            let some = block_on(self.storage.scan(KEYSPACE, after.as_ref(), step))
                .expect("a storage that works");
            let is_last = some.len() < step;
            all.extend(some);
            if is_last {
                return all;
            }
        }
    }

    /// Checks that the stored documents and the digest match the model.
    fn agrees_with(&self, naive: &Naive) {
        let stored = self.scan(usize::from(u8::MAX));
        let expected = naive.iter().map(|(key, document)| document.entry(key.clone()));
        assert_eq!(
            stored,
            expected.collect::<Vec<_>>(),
            "§6.2.1: the greater version wins, in any order"
        );
        let keys: Vec<Key> = naive.keys().cloned().collect();
        let got = block_on(self.storage.get(KEYSPACE, &keys)).expect("a storage that works");
        assert_eq!(
            got,
            naive.values().cloned().map(Some).collect::<Vec<_>>(),
            "values go with their versions"
        );
        let names = block_on(self.storage.keyspaces()).expect("a storage that works");
        assert_eq!(
            names.is_empty(),
            naive.is_empty(),
            "a keyspace is there while it holds anything"
        );
        self.sums_are_those_of(naive);
    }

    fn sums_are_those_of(&self, naive: &Naive) {
        let mut tombstones: Vec<(Version, Key)> = Vec::new();
        for (key, document) in naive.iter().filter(|(_, document)| document.is_tombstone()) {
            tombstones.push((document.version, key.clone()));
        }
        tombstones.sort();
        let counts = (naive.len() - tombstones.len(), tombstones.len());
        assert_eq!(self.digest.counts(), counts, "documents and tombstones");
        assert_eq!(self.digest.tombstones(), tombstones, "what may be purged, oldest first");
        let added: Vec<(u64, u64)> =
            naive.iter().map(|(key, document)| added_by(key, document.version)).collect();
        // All 16 keys are checked, so that a purged key that stays in the digest is noticed.
        for hash in (0..16).map(|number| hash_of(&Key::from(number))) {
            for depth in 0..=DEPTH_MAX {
                assert_eq!(
                    self.digest.sum(hash, depth),
                    naive_sum(&added, hash, depth),
                    "§6.4.1, depth {depth}"
                );
            }
        }
    }
}

/// Returns the hash of `key`, and the amount that this version adds to each sum that covers the
/// key.
fn added_by(key: &Key, version: Version) -> (u64, u64) {
    let hash = hash_of(key);
    (hash, mix(mix(hash ^ version.stamp.get()) ^ version.node.get()).max(1))
}

/// Returns the sum and the number of the keys that share the first `depth` hexadecimal digits of
/// `hash` (§6.4.1).
fn naive_sum(added: &[(u64, u64)], hash: u64, depth: u8) -> (u64, u64) {
    let prefix = |hash: u64| hash.checked_shr(64 - 4 * u32::from(depth)).unwrap_or(0);
    let within = added.iter().filter(|(of_key, _)| prefix(*of_key) == prefix(hash));
    within.fold((0, 0), |(sum, count), (_, more)| (sum.wrapping_add(*more), count + 1))
}

fn hash_of(key: &Key) -> u64 {
    mix(fnv1a(key.as_bytes()))
}
