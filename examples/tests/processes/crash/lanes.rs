//! The documents that `chinwag-store-writer` writes, and that the crash test checks.
//!
//! Each lane (a writer thread) writes all of its keys in one batch, repeatedly. Values are derived
//! from the lane, key and batch number. The lane prints each acknowledged batch on stdout. After a
//! kill at any moment, all keys of a lane must hold the same batch: the last one printed, or the
//! next one.

use chinwag::protocol::rng::{Rng, mix};
use chinwag::store::{Document, Key, RedbStorage, Storage as _, Version};
use chinwag::{Bytes, NodeId, Timestamp};

/// The number of concurrent writers. There are several so that they share transactions.
pub(crate) const LANES: usize = 6;
const KEYS_PER_LANE: u64 = 5;
pub(crate) const KEYSPACE: &str = "crash";
/// The limit on a value's length, in bytes. It exceeds the file's page size, so that some values
/// span pages.
const VALUE_LEN_MAX: u32 = 6_000;

/// Returns the lane's batch number, after checking that each key holds that batch's exact bytes.
pub(crate) async fn held(storage: &RedbStorage, lane: usize) -> Result<u64, String> {
    let asked: Vec<Key> = keys(lane).map(Key::from).collect();
    let documents = storage.get(KEYSPACE, &asked).await.map_err(|error| error.to_string())?;
    let batch = documents[0].as_ref().map_or(0, |document| document.version.stamp.get());
    for (key, found) in keys(lane).zip(documents) {
        let expected = (batch > 0).then(|| document(lane, key, batch));
        if found != expected {
            let found = found.map(|document| document.version);
            return Err(format!(
                "torn: key {key} of lane {lane} holds {found:?}, or other bytes; the first holds \
                    {batch}"
            ));
        }
    }
    Ok(batch)
}

pub(crate) fn keys(lane: usize) -> impl Iterator<Item = u64> {
    // The keys of different lanes are interleaved, so that they share pages.
    (0..KEYS_PER_LANE).map(move |at| at * LANES as u64 + lane as u64)
}

pub(crate) fn document(lane: usize, key: u64, batch: u64) -> Document {
    let mut chance = Rng::new(mix(batch) ^ mix(key) ^ lane as u64);
    let len = chance.below(VALUE_LEN_MAX);
    let value: Vec<u8> =
        (0..len.div_ceil(8)).flat_map(|_| chance.next_u64().to_le_bytes()).collect();
    let version = Version { stamp: Timestamp::from_raw(batch), node: NodeId::new(1) };
    Document { version, value: Some(Bytes::from(value)) }
}
