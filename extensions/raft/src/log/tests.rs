//! The file of a log against a model, with entries in both segments of the journal and in redb.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use chinwag::Bytes;
use chinwag::protocol::rng::Rng;
use chinwag_journal::{Head, Medium, Memory, initialize};

use super::tables::{self, Change, Database, FileReader, MetadataKey, SnapshotSlot};
use super::{Files, RedbLog, StoredSnapshot};

#[derive(Default)]
struct Model {
    indices: Range<u64>,
    entries: BTreeMap<u64, Bytes>,
    metadata: BTreeMap<MetadataKey, Bytes>,
}

impl Model {
    /// Makes a random change, and returns it.
    fn change(&mut self, rng: &mut Rng) -> Change {
        let value = Bytes::from(rng.below_u64(1_000).to_string().repeat(rng.index(40)));
        let Range { start, end } = self.indices;
        let within = start + rng.below_u64(end - start + 1);
        let change = match rng.index(60) {
            0..2 => {
                self.indices.end = within;
                Change::Truncate(within)
            }
            2..4 => {
                // A purge can reach beyond the last entry.
                self.indices = within + 3..end.max(within + 3);
                self.metadata.insert(MetadataKey::Purged, value.clone());
                Change::Purge { end: self.indices.start, last_id: value }
            }
            4..10 => {
                self.metadata.insert(MetadataKey::Vote, value.clone());
                Change::Metadata(MetadataKey::Vote, value)
            }
            10 => {
                let snapshot = StoredSnapshot { end, meta: Bytes::new(), data: value };
                snapshot.parts(SnapshotSlot::Snapshot).next().expect("there is one")
            }
            _ => {
                self.indices.end += 1;
                self.entries.insert(end, value.clone());
                Change::Append(vec![(end, value)])
            }
        };
        self.entries.retain(|index, _| self.indices.contains(index));
        change
    }

    fn check(&self, database: &Database, indices: Range<u64>) {
        let reader = FileReader::new(database, indices.clone()).expect("read");
        let expected = self.entries.range(indices);
        assert!(reader.indices().expect("read").eq(expected.clone().map(|it| *it.0)));
        assert!(reader.entries(usize::MAX).expect("read").iter().eq(expected.map(|it| it.1)));
        assert_eq!(reader.metadata().expect("read"), self.metadata);
    }
}

fn create(head: Head) -> Memory {
    let file = Memory::default();
    initialize(Arc::new(file.clone()), Some(head), &tables::LAYOUT.fill).expect("created");
    file
}

fn open(file: &Memory) -> Database {
    Database::open_medium(Medium::inline(file.clone()), tables::LAYOUT).expect("it opens")
}

#[test]
#[ignore = "slow"]
fn it_reads_as_its_model_across_checkpoints_and_starts() {
    let file = create(Head::random(4 << 10));
    let mut model = Model::default();
    let mut rng = Rng::new(0);
    for _ in 0..20 {
        let database = open(&file);
        for _ in 0..50 {
            let changes = [model.change(&mut rng), model.change(&mut rng)];
            tables::commit(&database, &changes).expect("committed");
            model.check(&database, 0..u64::MAX);
            let start = model.indices.start + rng.below_u64(20);
            model.check(&database, start..start + rng.below_u64(20));
        }
    }
}

#[tokio::test]
async fn recovery_reads_the_journal_of_a_new_and_of_a_recovered_log() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name| folder.path().join(name);
    let files = Files::Real { source: None };
    let snapshot = StoredSnapshot { end: 1, meta: Bytes::new(), data: Bytes::new() };
    files.create_log(path("recovered"), Vec::new(), snapshot).await.expect("created");
    for name in ["recovered", "new"] {
        let log = RedbLog::open(path(name)).await.expect("it opens");
        log.save_metadata(MetadataKey::VoteWatermark, 7).await.expect("saved");
        log.close().await.expect("closed");
        let copy = files.load(path(name)).await.expect("loaded");
        assert_eq!(copy.metadata(MetadataKey::VoteWatermark).expect("read"), Some(7));
    }
}

/// The file has entries in redb and in both segments of the journal, and a record of each kind.
#[test]
fn the_golden_file_is_read_whole_and_its_journal_is_written_alike() {
    let entry = |index: u64| Bytes::from(index.to_string().repeat(500));
    let file = create(Head::SIMULATED);
    let database = open(&file);
    let appends = (10..22).map(|index| Change::Append(vec![(index, entry(index))]));
    let purge = Change::Purge { end: 12, last_id: "purged".into() };
    for change in appends.chain([
        Change::Truncate(21),
        purge,
        Change::Metadata(MetadataKey::Vote, "me".into()),
    ]) {
        tables::commit(&database, &[change]).expect("committed");
    }
    drop(database);

    let golden =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/upgrade/golden/journal/raft.redb");
    let golden = std::fs::read(golden).expect("golden");
    let journal_len = Head::SIMULATED.database_offset().try_into().expect("it is short");
    assert!(file.take().starts_with(&golden[..journal_len]));
    let model = Model {
        indices: 12..21,
        entries: (12..21).map(|index| (index, entry(index))).collect(),
        metadata: [(MetadataKey::Purged, "purged".into()), (MetadataKey::Vote, "me".into())].into(),
    };
    model.check(&open(&Memory::new(golden)), 0..u64::MAX);
}

#[test]
#[cfg(feature = "sim")]
#[ignore = "slow"]
fn writes_beside_a_large_snapshot_take_under_three_times_as_long() {
    use chinwag_sim::fault::DiskFault;
    use chinwag_sim::{check, millis};

    check(0..1, |world| async move {
        let nodes = world.cluster(1, |_: &chinwag::Node| Ok::<(), String>(())).await;
        let log = RedbLog::open_simulated(&world.disk(0), "log").expect("it opens");
        world.now_goes_wrong().disk(0, DiskFault::Slow(millis(8)));
        world.run_for(millis(1)).await;
        let data = Bytes::from(b"eleven long".repeat(1 << 20));
        let snapshot = StoredSnapshot { end: 1, meta: Bytes::new(), data: data.clone() };
        let mut count = 0;
        let writes = async {
            loop {
                log.save_metadata(MetadataKey::VoteWatermark, count).await?;
                count += 1;
            }
        };
        let began = world.now();
        let both = futures_lite::future::or(log.save_snapshot(snapshot), writes);
        assert!(nodes[0].runtime().scope(both).await.expect("saved"));
        let mean = (world.now() - began) / count;
        // Usually a write takes three operations: its record, a sync and the seal.
        assert!(mean < 3 * millis(24), "{mean:?}");

        world.now_goes_wrong().power_off(0);
        world.start(0).await;
        let log = RedbLog::open_simulated(&world.disk(0), "log").expect("it opens");
        assert!(log.snapshot().await.expect("read").expect("it is saved").data == data);
        assert!(log.metadata::<u32>(MetadataKey::VoteWatermark).expect("read") >= Some(count - 1));
    });
}
