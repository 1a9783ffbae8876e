use chinwag::{Bytes, NodeId};
use futures_lite::future::block_on;

use super::*;
use crate::MemoryStorage;
use crate::model::limits::GENERATION_MAX;
use crate::roster::ledger::MissedPurges;

fn wall() -> WallTime {
    WallTime::from_nanos(1_800_000_000 * 1_000_000_000)
}

fn document(stamp: Timestamp, value: Option<&'static str>) -> Document {
    Document { version: Version { stamp, node: NodeId::new(3) }, value: value.map(Bytes::from) }
}

/// Checks that `repair` corrects impossible timestamps and generations, changes nothing else, and
/// finds nothing to do the second time.
async fn is_repaired(storage: &impl Storage) {
    let sound = Timestamp::at(wall());
    let last = Timestamp::from_raw(Timestamp::MAX.get() - 1);
    let documents = vec![
        (Key::from(1), document(sound, Some("sound"))),
        (Key::from(2), document(Timestamp::MAX, Some("second"))),
        (Key::from(3), document(last, Some("first"))),
        (Key::from(4), document(last, None)),
    ];
    storage.merge("k", documents).await.expect("it works");
    let mut ledger = Ledger::default();
    let missed = |generation, horizon| MissedPurges { generation, horizon };
    ledger.entry(NodeId::new(1)).missed = missed(1 << 40, Timestamp::MAX);
    ledger.entry(NodeId::new(2)).missed = missed(4, sound);
    ledger.own = missed(GENERATION_MAX, sound);
    ledger.watermark = Timestamp::MAX;
    storage.save_mark(ledger::MARK, ledger.to_mark()).await.expect("it works");

    let repaired = repair(storage, wall()).await.expect("it works");
    assert_eq!(repaired, Repaired { restamped: 3, roster: true });
    let keys: Vec<Key> = (1..=4).map(Key::from).collect();
    let got = storage.get("k", &keys).await.expect("it works");
    let got: Vec<Document> = got.into_iter().map(|document| document.expect("kept")).collect();
    assert_eq!(got[0], document(sound, Some("sound")));
    assert!(got.iter().all(|document| document.version.stamp < later(wall(), STAMP_AHEAD_MAX)));
    assert!(got[1].version > got[2].version, "the order of writes stays");
    let values: Vec<_> = got.iter().map(|document| document.value.as_deref()).collect();
    assert_eq!(values, [Some(&b"sound"[..]), Some(b"second"), Some(b"first"), None]);
    let mark = storage.load_mark(ledger::MARK).await.expect("it works").expect("saved");
    let after = Ledger::from_mark(mark).expect("whole");
    assert!(after.has_latest_generation() && after.watermark == sound);
    assert_eq!(after.get(NodeId::new(1)).missed, MissedPurges::default());
    assert_eq!(after.get(NodeId::new(2)).missed, missed(4, sound), "what can be stays");

    let again = repair(storage, wall()).await.expect("it works");
    assert_eq!(again, Repaired::default());
}

#[test]
fn a_poisoned_store_in_memory_is_put_right() {
    block_on(is_repaired(&MemoryStorage::new()));
}

/// PROTOCOL.md §6.7: replicas on repaired storages take writes again, with stamps of the
/// present.
#[test]
fn repaired_replicas_take_writes() {
    chinwag_sim::check(0..2, |world| async move {
        let boot = async |node: chinwag::Node| {
            let storage = MemoryStorage::new();
            let absurd = vec![(Key::from(1), document(Timestamp::MAX, Some("absurd")))];
            storage.merge("k", absurd).await.expect("it works");
            let roster = Ledger { watermark: Timestamp::MAX, ..Ledger::default() };
            storage.save_mark(ledger::MARK, roster.to_mark()).await.expect("it works");
            repair(&storage, node.now().wall).await?;
            node.add_extension(crate::StoreExtension::new(storage).replicas_at_least(3)).await
        };
        let (nodes, stores) = world.cluster_of(3, boot).await;
        let keyspace = stores.get(0).expect("it runs").keyspace("k").expect("a name");
        let written = keyspace.put(1, "sound", crate::Consistency::All).await.expect("repaired");
        assert_eq!((written.replicas.len(), written.superseded), (3, 0));
        assert!(written.version.stamp < later(nodes[0].now().wall, chinwag_sim::secs(1)));
    });
}

#[cfg(feature = "redb")]
#[test]
fn a_poisoned_file_is_put_right() {
    block_on(async {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("store.redb");
        let storage = crate::RedbStorage::open(&path).await.expect("a new file");
        is_repaired(&storage).await;
        drop(storage);
        let storage = crate::RedbStorage::open(&path).await.expect("the same file");
        assert_eq!(repair(&storage, wall()).await.expect("it works"), Repaired::default());
        assert_eq!(storage.scan("k", None, 10).await.expect("read").len(), 4);
    });
}
