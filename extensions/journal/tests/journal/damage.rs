//! Files whose bytes were changed. The offsets are those of the README.

use std::assert_matches;
use std::ops::Range;

use chinwag_journal::{Error, File, Head, Medium};

use crate::disk::{Disk, SECTOR};
use crate::map::{self, Map};

const SEAL: Range<usize> = 64..92;
const SEGMENTS: [usize; 2] = [4_096, 12_288];
const DATABASE: usize = 20_480;
/// The length of a value whose record fills exactly two sectors. A segment holds eight.
const VALUE_LEN: usize = 970;
const RECORD_LEN: usize = 2 * SECTOR;

/// Returns the file of a process that was killed after `count` commits.
fn file(count: usize) -> Vec<u8> {
    let disk = Disk::new(0);
    map::create(disk.clone(), Head::SIMULATED).expect("created");
    let journal = map::open(Medium::inline(disk.clone())).expect("it opens");
    for number in 1..=count {
        journal.commit(Map::commit(number as u64, VALUE_LEN).body()).expect("committed");
    }
    disk.bytes()
}

/// Returns the byte range of the record with this index, counted from 0.
fn record(index: usize) -> Range<usize> {
    let start = SEGMENTS[0] + index % 16 * RECORD_LEN;
    start..start + RECORD_LEN
}

fn last_commit(disk: &Disk) -> u64 {
    let journal = map::open(Medium::inline(disk.clone())).expect("it opens");
    Map::read(&journal).expect("read").number()
}

#[track_caller]
fn assert_damaged(whole: &[u8], damage: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = whole.to_vec();
    damage(&mut bytes);
    let disk = Disk::holding(&bytes);
    let error = map::open(Medium::inline(disk.clone())).err().expect("damage goes unnoticed");
    assert_matches!(error, Error::Damaged(_));
    assert!(disk.bytes() == bytes, "a refused file was changed");
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_or_zeros_in_any_record_are_damage() {
    // Each range has the records that are not checkpointed yet. They lie in one segment of the
    // journal, in both segments, or in a reused segment.
    for unsaved in [0..1, 0..8, 0..9, 8..19, 16..32] {
        let whole = file(unsaved.end);
        assert_eq!(last_commit(&Disk::holding(&whole)), unsaved.end as u64);
        for Range { start, end } in unsaved.map(record) {
            // Each field of the header, and both ends of the body.
            for at in [0, 8, 16, 20, 24, 28, RECORD_LEN - 1] {
                assert_damaged(&whole, |bytes| bytes[start + at] ^= 1 << (start / RECORD_LEN % 8));
            }
            let page = start - start % 4_096;
            for zeros in [start..start + SECTOR, end - SECTOR..end, page..page + 4_096] {
                assert_damaged(&whole, |bytes| bytes[zeros].fill(0));
            }
        }
        assert_damaged(&whole, |bytes| bytes[SECTOR..DATABASE].fill(0));
    }
}

#[test]
fn without_its_seal_only_the_last_record_can_vanish() {
    let mut unsealed = file(3);
    unsealed[SEAL].copy_from_slice(&file(0)[SEAL]);
    assert_damaged(&unsealed, |bytes| bytes[record(1)].fill(0));

    // Opening the file rewrites the seal, so the loss of the last record is detected again.
    let disk = Disk::holding(&unsealed);
    assert_eq!(last_commit(&disk), 3);
    assert_damaged(&disk.bytes(), |bytes| bytes[record(2)].fill(0));

    unsealed[record(2)].fill(0);
    assert_eq!(last_commit(&Disk::holding(&unsealed)), 2);
}

#[test]
fn a_later_torn_write_does_not_complete_a_dropped_record() {
    for count in [3, 8] {
        let longer = file(count + 1);
        let Range { start, end } = record(count);
        let disk = Disk::holding(&file(count));
        for sector in [start..start + SECTOR, start + SECTOR..end] {
            disk.write(sector.start as u64, &longer[sector]).expect("written");
            assert_eq!(last_commit(&disk), count as u64);
        }
    }
}

#[test]
fn a_database_that_has_gone_back_is_damage() {
    let earlier = file(3);
    let disk = Disk::holding(&earlier);
    let journal = map::open(Medium::inline(disk.clone())).expect("it opens");
    journal.commit(Map::commit(4, 10_000).body()).expect("it goes straight to redb");
    assert_damaged(&earlier, |bytes| bytes[..DATABASE].copy_from_slice(&disk.bytes()[..DATABASE]));
}

#[test]
fn a_damaged_head_a_short_file_and_a_later_format_are_refused() {
    let mut whole = file(1);
    for at in 16..36 {
        assert_damaged(&whole, |bytes| bytes[at] ^= 1);
    }
    assert_damaged(&whole, |bytes| bytes[DATABASE..DATABASE + SECTOR].fill(0));
    for len in [36, SEGMENTS[0], SEGMENTS[1], DATABASE, DATABASE + 1, DATABASE + 4_096] {
        assert_damaged(&whole, |bytes| bytes.truncate(len));
    }
    let set_field = |bytes: &mut Vec<u8>, at: usize, value: u32| {
        bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
        let checksum = crc32fast::hash(&bytes[..32]);
        bytes[32..36].copy_from_slice(&checksum.to_le_bytes());
    };
    for segment_len in [0, 100, u32::MAX - 4_095] {
        assert_damaged(&whole, |bytes| set_field(bytes, 20, segment_len));
    }
    set_field(&mut whole, 16, 3);
    assert!(matches!(
        map::open(Medium::inline(Disk::holding(&whole))),
        Err(Error::Format { found: 3, known: 2 })
    ));
}

#[test]
fn a_value_that_holds_a_record_of_another_file_is_one_commit_with_one_sync() {
    let disk = Disk::new(0);
    map::create(disk.clone(), Head::random(8 << 10)).expect("created");
    let journal = map::open(Medium::inline(disk.clone())).expect("it opens");
    // Pad the value so that the embedded record starts a sector. The header, the key and the length
    // take 33 bytes.
    let value = [&[0; SECTOR - 33], &file(5)[record(4)]].concat();
    let commit = Map([(1, value.into())].into());
    let syncs = disk.syncs();
    journal.commit(commit.body()).expect("committed");
    assert_eq!(disk.syncs(), syncs + 1);
    drop(journal);
    let journal = map::open(Medium::inline(disk)).expect("it opens");
    assert!(Map::read(&journal).expect("read") == commit);
}
