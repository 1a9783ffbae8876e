//! The updates of a release (`tests/upgrade/golden/README.md`) are read whole, and written alike.
//! The first has two entries. The second is a batch that removes one, changes the other, and adds a
//! third.

use chinwag::cluster::Epoch;
use chinwag::{Bytes, NodeId, body};

use super::mirrors::Mirrors;
use super::own_entries::OwnEntries;
use super::table::{Gauges, Table};
use super::wire::Update;
use crate::mesh::protocol::{Effects, Run, Sink, Source, TaskWaker};

const RUN: Run = Run { id: NodeId::new(2), epoch: Epoch::new(1) };

fn read(file: &str) -> Bytes {
    let folder =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/upgrade/golden/8102d770/registry");
    std::fs::read(format!("{folder}/{file}")).expect("a golden file").into()
}

#[test]
fn a_batch_is_read_whole() {
    let mut mirrors = Mirrors::new(Table::new(Gauges::default()), 1_024);
    mirrors.attach(RUN, TaskWaker::default());
    for (file, expected) in [
        ("first.bin", ["shard/7 = ready", "shard/8 = loading"]),
        ("batch.bin", ["shard/8 = ready", "shard/9 = "]),
    ] {
        let update = body::decode::<Update>(read(file)).expect("it is valid");
        mirrors.handle_update(RUN, &update, &mut Effects::default()).expect("accepted");
        let entries = mirrors.table.list("");
        let entries = entries.map(|it| format!("{} = {}", it.key, it.value.escape_ascii()));
        assert_eq!(Vec::from_iter(entries), expected);
    }
}

#[test]
fn a_batch_is_written_alike() {
    let effects = &mut Effects::default();
    let mut own_entries = OwnEntries::new(1_024);
    own_entries.attach(RUN, TaskWaker::default());
    own_entries.store(&"shard/7".into(), &"ready".into(), effects);
    own_entries.store(&"shard/8".into(), &"loading".into(), effects);
    assert_eq!(own_entries.poll_update(RUN, effects), Some(read("first.bin")));

    own_entries.remove("shard/7", effects);
    own_entries.store(&"shard/8".into(), &"ready".into(), effects);
    own_entries.store(&"shard/9".into(), &Bytes::new(), effects);
    assert_eq!(own_entries.poll_update(RUN, effects), Some(read("batch.bin")));
}
