//! Tests with store files from the releases (`tests/upgrade/golden/README.md`). Each file opens
//! without loss, and the last release can read the roster that this build writes to it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::id::fnv1a;
use chinwag_store::{Bytes, Consistency, MemoryStorage, RedbStorage, Storage, StoreExtension};
use chinwag_tokio::{Config, Node, View};
use tempfile::TempDir;

/// The releases whose replicas each kept a roster of their own.
const RELEASES: [&str; 3] = ["f4f2c7d", "f48584e1", "344bef83"];
/// The releases whose replicas agree on a roster.
const AGREEING: [&str; 4] = ["b9e977b3", "c5a69bc1", "bfe90230", "8102d770"];
const PATIENCE: Duration = Duration::from_mins(1);
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);
/// The flag of a replica that has left.
const LEFT: u8 = 1;
/// With [`LEFT`], the flag of a replica that is removed.
const LOST: u8 = 2;
/// With [`LEFT`], the flag of a replica that is not removed yet. Releases before 344bef83 lack it.
const WAITING: u8 = 4;

/// The mark `roster` as f48584e1 and 344bef83 read it.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Roster {
    /// The id, generation, horizon and flags of each replica.
    members: Vec<(u64, u64, u64, u8)>,
    rest: (u64, u64),
    own: (u64, u64),
    cleansed: u64,
    floor: u64,
}

fn golden(release: &str, file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/golden").join(release).join(file)
}

/// Opens a copy of the release's file.
async fn open(release: &str) -> (TempDir, Arc<RedbStorage>) {
    open_file(release, "store.redb").await
}

async fn open_file(release: &str, file: &str) -> (TempDir, Arc<RedbStorage>) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("store.redb");
    fs::copy(golden(release, file), &path).expect("copied");
    (folder, Arc::new(RedbStorage::open(path).await.expect("it opens")))
}

async fn start(id: u64, seed: Option<&Node>) -> Node {
    let builder = Node::builder(id, "127.0.0.1:0".parse().expect("an address"));
    let builder = builder.cluster("golden").config(Config::local());
    builder.seeds(seed.map(|seed| seed.local_addr().to_string())).start().await.expect("started")
}

/// Returns a replica that keeps its tombstones and its roster, however old the file is.
fn replica(storage: impl Storage) -> StoreExtension {
    StoreExtension::new(storage).replicas_at_least(1).purge_after(NEVER).forget_after(NEVER)
}

async fn roster(storage: &RedbStorage) -> Bytes {
    storage.load_mark("roster").await.expect("read").expect("a roster")
}

/// Returns the id of each replica in the roster, and the flags that the releases read.
async fn standings(storage: &RedbStorage) -> Vec<(u64, u8)> {
    let roster = View::<Roster>::new(roster(storage).await).expect("the layout of f48584e1");
    let known = LEFT | LOST | WAITING;
    roster.members.iter().map(|member| (member.0.to_native(), member.3 & known)).collect()
}

async fn documents(storage: &RedbStorage) -> String {
    let mut text = String::new();
    for name in storage.keyspaces().await.expect("read") {
        for entry in storage.scan(&name, None, 100).await.expect("read") {
            let (key, version) = (entry.key.as_bytes(), entry.version);
            let found = storage.get(&name, std::slice::from_ref(&entry.key)).await.expect("read");
            let document = found.into_iter().flatten().next().expect("it is listed");
            assert_eq!(document.entry(entry.key.clone()), entry);
            let value = document.value.map(|value| (value.len(), fnv1a(&value)));
            let (stamp, node) = (version.stamp.get(), version.node.get());
            text += &format!("{name} {key:?} = {stamp} of node {node}: {value:?}\n");
        }
    }
    text
}

#[tokio::test]
async fn files_open_with_all_versions_values_and_digests() {
    for release in RELEASES.into_iter().chain(AGREEING) {
        let ((_folder, storage), node) = (open(release).await, start(1, None).await);
        let held =
            format!("{}roster = {:?}\n", documents(&storage).await, &roster(&storage).await[..]);
        let store = node.add_extension(replica(storage)).await.expect("it opens");
        let digests = store.digests().into_iter();
        let digests: String =
            digests.map(|(name, sum)| format!("digest of {name} = {sum}\n")).collect();
        let recorded = fs::read_to_string(golden(release, "store.txt")).expect("golden");
        assert_eq!(digests + &held, recorded, "{release}");
        let grace = store.keyspace("users").expect("a name").get("grace", Consistency::None).await;
        assert_eq!(grace.expect("read"), Some("Grace Hopper".into()), "{release}");
    }
}

/// The file was copied during a checkpoint, so redb lacks the records of both halves of its
/// journal. They overwrite, delete and purge documents, and set a mark.
#[tokio::test]
async fn an_unclosed_file_opens_with_the_records_of_both_segments() {
    let (_folder, storage) = open_file("8102d770", "unclosed.redb").await;
    let recorded = fs::read_to_string(golden("8102d770", "unclosed.txt")).expect("golden");
    assert_eq!(documents(&storage).await, recorded);
    assert_eq!(storage.load_mark("last").await.expect("read"), Some("record".into()));
}

#[tokio::test]
async fn the_roster_is_kept_in_the_layout_of_the_release() {
    for release in RELEASES {
        let ((_folder, storage), node) = (open(release).await, start(1, None).await);
        let mut expected = standings(&storage).await;
        assert_eq!(Vec::from_iter(expected.iter().map(|(id, _)| *id)), [2, 3, 4]);
        node.add_extension(replica(storage.clone())).await.expect("it opens");

        // A replica joins and leaves, which makes this build rewrite the roster.
        let other = start(5, Some(&node)).await;
        other.add_extension(replica(MemoryStorage::new())).await.expect("it opens");
        until_listed(&storage, (5, 0)).await;
        other.leave().await.expect("it leaves");
        until_listed(&storage, (5, LEFT | WAITING)).await;
        // PROTOCOL.md §6.9.2: a replica that left before the upgrade is removed.
        expected.iter_mut().filter(|(_, flags)| *flags == LEFT).for_each(|it| it.1 |= LOST);
        expected.push((5, LEFT | WAITING));
        assert_eq!(standings(&storage).await, expected, "{release}");
        let phase = storage.load_mark("v1.join").await.expect("read");
        assert_eq!(phase, Some("1".into()), "{release}: the replica votes");
    }
}

/// In the recorded roster, replica 2 runs, 3 was forgotten, and 4 has left and is not removed yet.
#[tokio::test]
async fn the_marks_of_344bef83_keep_their_meaning() {
    let ((_folder, storage), node) = (open("344bef83").await, start(1, None).await);
    assert_eq!(standings(&storage).await, [(2, 0), (3, LEFT | LOST), (4, LEFT | WAITING)]);
    let store = node.add_extension(replica(storage)).await.expect("it opens");
    let recorded = fs::read_to_string(golden("344bef83", "roster.txt")).expect("golden");
    assert_eq!(format!("{:?}\nmissing {:?}\n", store.roster(), store.missing()), recorded);
}

/// In the recorded rosters, replica 2 runs, 3 was forgotten, 4 has left, and the last one has
/// stopped. In the files of c5a69bc1 and bfe90230, a tombstone was also purged, and replica 5 has
/// left as the last of its data centre.
#[tokio::test]
async fn an_agreed_roster_keeps_its_meaning() {
    for release in AGREEING {
        let ((_folder, storage), node) = (open(release).await, start(1, None).await);
        let agreed = storage.load_mark("v1.roster").await.expect("read").expect("a roster");
        let store = node.add_extension(replica(storage)).await.expect("it opens");
        let (roster, missing) = (store.roster(), store.missing());
        let read = format!("{roster:?}\nmissing {missing:?}\nv1.roster = {:?}\n", &agreed[..]);
        assert_eq!(read, fs::read_to_string(golden(release, "roster.txt")).expect("golden"));
    }
}

/// In the recorded file, only the mark `v1.keepers` says that replicas 4 and 5 have handed over,
/// and that replica 6 has not.
#[tokio::test]
async fn the_purge_participants_of_bfe90230_keep_their_meaning() {
    let ((_folder, storage), node) = (open("bfe90230").await, start(1, None).await);
    let keepers = storage.load_mark("v1.keepers").await.expect("read").expect("keepers");
    let store = node.add_extension(replica(storage)).await.expect("it opens");
    let pending = store.pending_hand_overs();
    let read = format!("pending {pending:?}\nv1.keepers = {:?}\n", &keepers[..]);
    assert_eq!(read, fs::read_to_string(golden("bfe90230", "keepers.txt")).expect("golden"));
}

/// Of the replicas 1, 2 and 3, the host of 3 has died. Replica 4 has replaced it, and the release
/// has forgotten 3 after `forget_after` (PROTOCOL.md §6.9.2).
#[tokio::test]
async fn a_host_that_f48584e1_has_forgotten_does_not_count() {
    let (mut replicas, mut stores) = (Vec::new(), Vec::new());
    for id in [1, 2, 4] {
        let (folder, storage) = open_file("f48584e1", &format!("replaced/{id}.redb")).await;
        assert!(standings(&storage).await.contains(&(3, LOST)), "replica {id}");
        let node = start(id, replicas.first().map(|(node, _)| node)).await;
        stores.push(node.add_extension(replica(storage)).await.expect("it opens"));
        replicas.push((node, folder));
    }
    for store in &stores {
        let has_met_all = async {
            while !store.is_ready() || store.replicas().len() < 2 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, has_met_all).await.expect("all three run");
    }
    for store in &stores {
        let users = store.keyspace("users").expect("a name");
        let found = users.get_many(["ada", "alan", "grace"], Consistency::All).await;
        let expected = [Some("Ada Lovelace".into()), None, Some("Grace Hopper".into())];
        assert_eq!(found.expect("all three run"), expected);
        for level in [Consistency::All, Consistency::EachQuorum] {
            users.put("edsger", "Edsger Dijkstra", level).await.expect("all three run");
        }
        assert_eq!(store.missing(), []);
    }
}

/// The exported store also had a tombstone of `alan`.
#[tokio::test]
async fn an_export_is_imported_whole_and_written_alike() {
    let recorded = fs::read(golden("cf7fada8", "store/export.bin")).expect("golden");
    let node = start(1, None).await;
    let store = node.add_extension(replica(MemoryStorage::new())).await.expect("it opens");
    tokio::time::timeout(PATIENCE, store.ready()).await.expect("in time").expect("it is alone");
    let imported = store.import(&recorded[..], Consistency::All).await.expect("imported");
    assert_eq!(imported.documents, 4);

    let users = store.keyspace("users").expect("a name");
    let found = users.get_many(["ada", "alan", "grace"], Consistency::All).await;
    let expected = [Some("Ada Lovelace".into()), None, Some("Grace Hopper".into())];
    assert_eq!(found.expect("read"), expected);
    let blobs = store.keyspace("blobs").expect("a name");
    let found = blobs.get_many([1, 2], Consistency::All).await;
    assert_eq!(found.expect("read"), [Some(Bytes::new()), Some(Bytes::from_iter(0..=255))]);

    let mut exported = Vec::new();
    store.export(&mut exported).await.expect("exported");
    assert_eq!(exported, recorded);
}

async fn until_listed(storage: &RedbStorage, standing: (u64, u8)) {
    let listed = async {
        while !standings(storage).await.contains(&standing) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let listed = tokio::time::timeout(PATIENCE, listed).await;
    assert!(listed.is_ok(), "{standing:?} is not among {:?}", standings(storage).await);
}
