//! Replicas that start on the files of earlier releases, in drawn orders and on slow disks
//! (PROTOCOL.md §6.9).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Bytes, Consistency, Node, Timestamp};
use chinwag_sim::{World, check, millis, secs, step};
use chinwag_store::{
    Document, Key, MemoryStorage, RedbStorage, Storage, Store, StoreExtension, Version,
};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::hooked::Hooked;
use chinwag_tests::seeds;
use chinwag_tests::wait::until;
use futures_lite::future::block_on;
use futures_util::future::join_all;

use crate::cluster::{contents, id};
use crate::deployment::{Deployment, End, Shape};
use crate::keeping::{purges, purging_soon};
use crate::uneven::Uneven;

/// The folders of releases that have a folder `forgotten`.
const RELEASES: [&str; 15] = [
    "f4f2c7d",
    "f48584e1",
    "344bef83",
    "b9e977b3",
    "c5a69bc1",
    "bfe90230",
    "cf7fada8",
    "8102d770",
    "7cbe2b11",
    "932c2604",
    "999ba6f9",
    "89a30c8b",
    "75c9c8e8",
    "2667ce1b",
    "2667ce1b/migrated",
];

const MARKS: [&str; 5] = ["roster", "v1.roster", "v1.join", "v1.keepers", "v1.vetted"];

/// The documents and marks of one file.
struct Saved {
    documents: BTreeMap<(String, Key), Document>,
    marks: Vec<(&'static str, Bytes)>,
}

impl Saved {
    async fn of(storage: &impl Storage) -> Self {
        let mut documents = BTreeMap::new();
        for keyspace in storage.keyspaces().await.expect("read") {
            let entries = storage.scan(&keyspace, None, 1_000).await.expect("read");
            let keys = Vec::from_iter(entries.into_iter().map(|entry| entry.key));
            let found = storage.get(&keyspace, &keys).await.expect("read");
            let places = keys.into_iter().map(|key| (keyspace.clone(), key));
            documents.extend(places.zip(found.into_iter().flatten()));
        }

        let mut marks = Vec::new();
        for name in MARKS {
            marks.extend(storage.load_mark(name).await.expect("read").map(|mark| (name, mark)));
        }
        Self { documents, marks }
    }

    fn of_release(release: &str, id: u32) -> Self {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/golden").join(release);
        let folder = tempfile::tempdir().expect("a folder");
        let copy = folder.path().join("store.redb");
        std::fs::copy(golden.join(format!("forgotten/{id}.redb")), &copy).expect("copied");
        block_on(async { Self::of(&RedbStorage::open(copy).await.expect("opened")).await })
    }

    async fn copy_to(&self, storage: &MemoryStorage) {
        for ((keyspace, key), document) in self.documents.clone() {
            storage.merge(&keyspace, vec![(key, document)]).await.expect("infallible");
        }
        for (name, mark) in &self.marks {
            storage.save_mark(name, mark.clone()).await.expect("infallible");
        }
    }

    /// Returns the version of each key that has a value.
    fn versions(&self) -> BTreeMap<&(String, Key), Version> {
        let values = self.documents.iter().filter(|(_, document)| !document.is_tombstone());
        values.map(|(place, document)| (place, document.version)).collect()
    }
}

fn deleted_key() -> (String, Key) {
    ("users".to_owned(), Key::new("key10").expect("a key"))
}

/// Opens a store on `disk` after a drawn delay, with a drawn speed. In some seeds, closes it soon
/// and opens it again. Returns it when it is ready.
async fn open_late(world: &World, node: &Node, disk: &MemoryStorage) -> Store {
    let draw = |times: &[u32]| {
        let longest = times[world.choose(u32::try_from(times.len()).expect("few")) as usize];
        millis(world.choose(longest + 1).into())
    };
    let write_time_max = draw(&[0, 20, 400]);
    let open = || {
        let hooks = Uneven { runtime: node.runtime(), write_time_max, hang: Arc::default() };
        let storage = Hooked { below: disk.clone(), hooks };
        node.add_extension(StoreExtension::new(storage).replicas_at_least(3))
    };

    world.run_for(draw(&[0, 300, 10_000])).await;
    let mut store = open().await.expect("it opens");
    if world.choose(4) == 0 {
        world.run_for(draw(&[300, 3_000])).await;
        store.close().await;
        store = open().await.expect("it opens");
    }

    let deadline = world.now() + secs(120);
    let goal = format!("replica {} is ready", node.id());
    until(world, deadline, millis(200), &goal, async || store.is_ready()).await;
    store
}

/// Moves all wall clocks to an hour after the writes in `file`.
async fn set_clocks_after(world: &World, nodes: &[Node], file: &Saved) {
    let written_at = file.documents[&deleted_key()].version.stamp.micros();
    for (host, node) in (0..).zip(nodes) {
        let behind = Duration::from_micros(written_at - node.now().wall.as_micros());
        world.now_goes_wrong().clock(host, step(behind + secs(3_600)));
    }
    world.run_for(secs(1)).await;
}

/// Replica 3 was forgotten. The replicas 1 and 2 have then deleted and purged `key10`.
async fn start_all(world: World, files: Arc<[Saved; 3]>, release: &str) {
    let nodes = world.cluster(3, chinwag_tests::reports::nothing).await;
    set_clocks_after(&world, &nodes, &files[2]).await;
    let disks = [(); 3].map(|()| MemoryStorage::new());
    for (file, disk) in files.iter().zip(&disks) {
        file.copy_to(disk).await;
    }
    world.now_goes_wrong().delay(millis(world.choose(30).into()), millis(world.choose(30).into()));

    let opened = nodes.iter().zip(&disks).map(|(node, disk)| open_late(&world, node, disk));
    let stores = join_all(opened).await;
    world.run_for(secs(20)).await;

    for (node, disk) in nodes.iter().zip(&disks) {
        let saved = Saved::of(disk).await;
        let held = saved.versions();
        let id = node.id();
        assert!(!held.contains_key(&deleted_key()), "{release}: a deleted key returns on {id}");
        assert_eq!(held, files[0].versions(), "{release}: replica {id}");
    }

    let users = |at: usize| stores[at].keyspace("users").expect("a name");
    users(2).put("new", "x", Consistency::Quorum).await.expect("all replicas are ready");
    let read = users(0).get("new", Consistency::Quorum).await.expect("all replicas are ready");
    assert_eq!(read, Some("x".into()), "{release}");
}

#[test]
#[ignore = "slow"]
fn a_store_of_any_release_takes_a_write_and_revives_no_key() {
    let case_of = |(seed, release)| {
        let files = [1, 2, 3].map(|id| Saved::of_release(release, id));
        let has_key = |file: &Saved| file.documents.contains_key(&deleted_key());
        assert_eq!(files.each_ref().map(has_key), [false, false, true], "{release}");
        case(release, [seed], (release, Arc::new(files)))
    };
    let cases = Vec::from_iter((0..).zip(RELEASES).map(case_of));

    check_cases(seeds!(quick: 40, whole: 400), &cases, |world, (release, files)| {
        start_all(world, files, release)
    });
}

/// The voter is away during the upgrade, and is removed from the roster. It alone holds a document
/// that is older than the GC watermark.
#[test]
#[ignore = "slow"]
fn a_replica_without_participants_that_was_merely_away_keeps_its_documents() {
    check(seeds!(quick: 2, whole: 20), |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 4) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(0).put("kept", "x", Consistency::All).await.expect("all run");
        assert!(purges(&deployment, 0).await);
        deployment.down(0..3, End::Crash).await;

        // Without the mark of the purge participants, a disk is as release 0.1.4 leaves it.
        for host in 0..3 {
            let mut saved = Saved::of(&deployment.disks.of(id(host))).await;
            saved.marks.retain(|(name, _)| *name != "v1.keepers");
            if host == 2 {
                let version = Version { stamp: Timestamp::from_raw(1 << 20), node: id(2) };
                let document = Document { version, value: Some("y".into()) };
                saved.documents.insert(("k".to_owned(), Key::from(7)), document);
            }
            deployment.disks.lose(id(host));
            saved.copy_to(&deployment.disks.of(id(host))).await;
        }

        deployment.up([0, 1, 3]).await;
        deployment.ready([0, 1, 3]).await;
        assert_eq!(deployment.voters(0), [0, 1, 3]);
        deployment.up([2]).await;
        deployment.ready([2]).await;
        world.run_for(secs(5)).await;
        for host in 0..4 {
            assert_eq!(contents(&deployment.disks.of(id(host))).len(), 2, "host {host}");
        }
    });
}
