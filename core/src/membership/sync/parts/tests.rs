//! §4.7.1: digests locate the records that differ between two tables, and select few others.

extern crate std;

use core::net::SocketAddr;
use std::vec::Vec;

use super::*;
use crate::id::{Epoch, Incarnation};
use crate::membership::table::Entry;
use crate::membership::types::member::Rank;
use crate::membership::types::since::Since;
use crate::membership::{Metadata, State};
use crate::time::Instant;

/// A table of the members `ids`, those of `renewed` in a later incarnation.
fn table(ids: core::ops::Range<u64>, renewed: &[u64]) -> Table {
    let entry = |id: u64| {
        let incarnation = Incarnation::new(u32::from(renewed.contains(&id)));
        Entry {
            id: NodeId::new(id),
            rank: Rank { epoch: Epoch::new(7), incarnation, state: State::Alive },
            details: incarnation,
            addr: SocketAddr::from(([10, 0, 0, 1], 1)),
            metadata: Metadata::new(),
            versions: 0x11,
            since: Since::at(Instant::ZERO),
        }
    };
    let mut table = Table::new(entry(0));
    for id in ids {
        table.insert(entry(id));
    }
    table
}

/// The digest of `table` as it travels.
fn buckets(table: &Table) -> Vec<u8> {
    table.digest().iter().flat_map(|bucket| bucket.to_le_bytes()).collect()
}

fn named(parts: &Parts) -> Vec<u64> {
    (0..1_200).filter(|&id| parts.has(NodeId::new(id))).collect()
}

/// §4.7.1.
#[test]
fn a_finer_digest_finds_what_differs_and_little_else() {
    let one = table(1..1_000, &[5, 77, 800]);
    let other = table(1..1_010, &[]);
    let buckets = buckets(&one);
    let digest = Digest::of_bytes(&buckets).unwrap();
    let finer = finer_digest(&one).expect("the table is large");
    assert_eq!(finer.len(), 4 * 1_024);
    let found = Parts::differing(Theirs { digest, finer: &finer }, &other);
    let ids = named(&found);
    let differ = |id: &u64| [5, 77, 800].contains(id) || (1_000..1_010).contains(id);
    assert_eq!(ids.iter().filter(|id| differ(id)).count(), 13);
    assert!(ids.len() < 13 * 4, "{ids:?}");
    let coarse = named(&Parts::differing(Theirs { digest, finer: &[] }, &other));
    assert!(coarse.len() > 4 * ids.len(), "{} with the buckets alone", coarse.len());
    // The requester gets the same parts from the masks in a chunk.
    let (mask, bits) = found.masks();
    assert_eq!(named(&Parts::named(mask, bits)), ids);
    let equal = Parts::differing(Theirs { digest, finer: &finer }, &one);
    assert!(equal.is_empty() && named(&equal).is_empty());
}

/// §4.7.1.
#[test]
fn a_bucket_that_differs_is_sent_whole_if_none_of_its_parts_seems_to() {
    let table = table(1..1_000, &[]);
    let finer = finer_digest(&table).expect("the table is large");
    let mut buckets = buckets(&table);
    buckets[7 * 8] ^= 1;
    let digest = Digest::of_bytes(&buckets).unwrap();
    let ids = named(&Parts::differing(Theirs { digest, finer: &finer }, &table));
    let in_bucket = |&id: &u64| bucket_of(NodeId::new(id)) == 7;
    assert_eq!(ids, (0..1_200).filter(in_bucket).collect::<Vec<u64>>());
}

/// §4.7.1.
#[test]
fn digests_and_masks_of_other_lengths_are_as_none() {
    let one = table(1..300, &[]);
    let other = table(1..301, &[]);
    let buckets = buckets(&one);
    let digest = Digest::of_bytes(&buckets).unwrap();
    let coarse = named(&Parts::differing(Theirs { digest, finer: &[] }, &other));
    for len in [1, 4, 64 * 4, 127 * 4, 128 * 4 + 1, 8_192 * 4] {
        let finer = std::vec![0; len];
        let found = Parts::differing(Theirs { digest, finer: &finer }, &other);
        assert_eq!(named(&found), coarse, "{len} bytes");
    }
    for len in [0, 1, 8, 17, 1_024] {
        assert_eq!(named(&Parts::named(u64::MAX, &std::vec![0; len])).len(), 1_200, "{len} bytes");
    }
    assert!(finer_digest(&table(1..100, &[])).is_none(), "the buckets are fine enough");
    let largest = finer_digest(&table(1..5_000, &[])).expect("the table is large");
    assert_eq!(largest.len(), 4 * 4_096, "it takes half of a payload at most");
}
