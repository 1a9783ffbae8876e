//! Commits beside a checkpoint that is slower than they are.

use std::ops::Range;
use std::sync::Mutex;

use bytes::Bytes;
use chinwag_journal::{Changes, Head, Journal, Layout, Medium};
use redb::{Error, WriteTransaction};

use crate::disk::Disk;
use crate::map;

/// The empty records that fit into a segment.
const RECORDS: usize = 16;

/// The parts of each transaction so far.
static SAVED: Mutex<Vec<Range<usize>>> = Mutex::new(Vec::new());

/// Changes with one part for each record of a full segment.
#[derive(Default)]
struct Parts;

impl Changes for Parts {
    fn add(&mut self, _: Bytes) -> Option<()> {
        Some(())
    }

    fn save(&self, writes: &WriteTransaction) -> Result<(), Error> {
        self.save_parts(0..RECORDS, writes)
    }

    fn parts(&self) -> usize {
        RECORDS
    }

    fn save_parts(&self, parts: Range<usize>, _: &WriteTransaction) -> Result<(), Error> {
        SAVED.lock().expect("whole").push(parts);
        Ok(())
    }
}

#[test]
fn commits_keep_pace_so_that_none_waits_for_several_parts() {
    let disk = Disk::new(0);
    map::create(disk.clone(), Head::SIMULATED).expect("created");
    let layout = Layout { cache_len: 0, ..map::LAYOUT };
    let journal = Journal::<Parts>::open_medium(Medium::threaded(disk), layout).expect("it opens");
    for count in 1..=2 * RECORDS + 1 {
        journal.commit(Bytes::new()).expect("committed");
        let saved = SAVED.lock().expect("whole").len();
        assert!(count <= RECORDS + saved + 1, "commit {count} is ahead of part {saved}");
    }
    let expected = Vec::from_iter((0..RECORDS).map(|part| part..part + 1));
    assert_eq!(SAVED.lock().expect("whole")[..RECORDS], expected);
}
