//! Exports and imports (PROTOCOL.md §6.11).

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chinwag::Consistency::{All, None as Local, Quorum};
use chinwag::{Bytes, Node};
use chinwag_sim::{check, millis, secs};
use chinwag_store::limits::VALUE_LEN_MAX;
use chinwag_store::{ExportError, ImportError, Key, MemoryStorage, ReadError, Store};
use chinwag_tests::failing::{DiskFault, failing};
use futures_lite::io::{Cursor, sink};

use crate::cluster::{Stores, contents, id, quick};
use crate::departures::{narrow, seldom_comparing, write};
use crate::deployment::{Deployment, End, Shape};
use crate::keeping::{purges, purging_soon};

/// The header and the blocks of a backup of version 1. The checksums are from zlib.
const PARTS: [&[u8]; 4] = [
    b"chinwag backup\r\n\x01\0\0\0",
    b"\x0f\0\0\0\x01\0\0\0a\x01\0\0\0k\x01\0\0\0v\xaf\xa4\xc1\xb8",
    b"\x0e\0\0\0\x01\0\0\0b\x01\0\0\0k\0\0\0\0\x96\x89\x85\xbc",
    b"\0\0\0\0\xc2\xd2\xa8\xd3",
];

async fn export(store: &Store) -> Vec<u8> {
    let mut backup = Vec::new();
    store.export(&mut backup).await.expect("a majority is live");
    backup
}

/// Returns the documents of `keyspace` in a backup, by the protocol's description of the format.
pub(crate) fn documents_in(backup: &[u8], keyspace: &str) -> Vec<(Key, Bytes)> {
    fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
        let len = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
        bytes.split_off(..len as usize)
    }
    let (mut rest, mut documents) = (&backup[PARTS[0].len()..], Vec::new());
    while let Some(mut block) = field(&mut rest) {
        let is_wanted = field(&mut block) == Some(keyspace.as_bytes());
        while is_wanted && let Some((key, value)) = field(&mut block).zip(field(&mut block)) {
            documents.push((key.try_into().expect("a key"), Bytes::copy_from_slice(value)));
        }
        rest = &rest[4..];
    }
    documents
}

#[test]
#[ignore = "slow"]
fn a_backup_undoes_purged_deletes_and_the_loss_of_all_disks() {
    check(0..1, |world| async move {
        let deployment =
            Deployment::start(&world, Shape { configure: purging_soon, ..Shape::new(3, 6) }).await;
        let values = |host| {
            let held = contents(&deployment.disks.of(id(host))).into_iter();
            Vec::from_iter(held.filter_map(|(place, it)| Some((place, it.value?))))
        };
        write(&deployment, 0, 1_100, All).await;
        let large = deployment.store(0).keyspace("large").expect("a name");
        for key in 0..5 {
            large.put(key, vec![7; VALUE_LEN_MAX], All).await.expect("all are there");
        }
        deployment.keyspace(0).delete(7, All).await.expect("all are there");
        let (backup, before) = (export(&deployment.store(1)).await, values(0));

        deployment.keyspace(0).delete_many(0..100, All).await.expect("all are there");
        assert!(purges(&deployment, 0).await);
        large.put(0, "wrong", All).await.expect("all are there");
        let imported = deployment.store(2).import(&backup[..], All).await.expect("it is whole");
        assert_eq!((imported.documents, imported.superseded), (1_104, 0));
        assert!(values(0) == before);

        deployment.down(0..3, End::Crash).await;
        deployment.up(3..6).await;
        deployment.ready(3..6).await;
        deployment.store(3).import(&backup[..], All).await.expect("it is whole");
        assert!(values(5) == before);
    });
}

#[test]
#[ignore = "slow"]
fn an_export_has_the_writes_that_its_replica_has_missed_or_fails() {
    check(0..2, |world| async move {
        let deployment =
            Deployment::start(&world, Shape { configure: seldom_comparing, ..Shape::new(3, 4) })
                .await;
        world.now_goes_wrong().fault(narrow(&[1, 2], &[0], 200_000));
        world.run_for(millis(1)).await;
        write(&deployment, 1, 200, Quorum).await;
        let store = deployment.store(0);
        assert_eq!(store.stats().documents, 0);
        assert_eq!(documents_in(&export(&store).await, "k").len(), 200, "an export misses writes");

        let full = store.export(Cursor::new(&mut [0; 999][..])).await;
        assert_matches!(full, Err(ExportError::Io(_)));
        deployment.split(&[0, 3], secs(60));
        deployment.up([3]).await;
        world.run_for(millis(100)).await;
        let (new, apart) = (deployment.store(3).export(sink()).await, store.export(sink()).await);
        assert_matches!(
            (&new, &apart),
            (Err(ExportError::NotReady), Err(ExportError::Read(_))),
            "{new:?} {apart:?}"
        );
    });
}

#[test]
fn an_export_names_the_failure_of_its_own_disk() {
    check(0..1, |world| async move {
        let is_full = Arc::new(AtomicBool::new(false));
        let switch = is_full.clone();
        let open = move |node: &Node| {
            let is_full = if node.id() == id(0) { switch.clone() } else { Arc::default() };
            let fault = move || is_full.load(Relaxed).then_some(DiskFault::Full);
            failing(MemoryStorage::new(), fault)
        };
        let stores = Stores::start(&world, 3, open, quick).await;
        let [broken, other] = [0, 1].map(|host| stores.at(host).expect("started"));
        world.run_for(secs(2)).await;
        is_full.store(true, Relaxed);
        other.keyspace("k").expect("a name").put(1, "x", Quorum).await.expect("two disks work");
        let result = broken.export(sink()).await;
        assert_matches!(result, Err(ExportError::Read(ReadError::Storage(_))));
    });
}

#[test]
fn the_format_is_fixed_and_no_damage_passes() {
    check(0..1, |world| async move {
        let store = Deployment::with_idle(&world, 1, 1, quick).await.store(0);
        let (whole, empty) = (PARTS.concat(), export(&store).await);
        assert_eq!(store.import(&empty[..], Local).await.expect("it is whole").documents, 0);
        assert_eq!(store.import(&whole[..], Local).await.expect("it is whole").documents, 2);
        let error =
            async |bytes: &[u8]| store.import(bytes, Local).await.expect_err("damage passes");
        for len in 0..whole.len() {
            assert_matches!(error(&whole[..len]).await, ImportError::Truncated, "{len}");
        }
        for bit in 0..8 * whole.len() {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            match (bit / 8, error(&flipped).await) {
                (..16, ImportError::NotABackup)
                | (16..20, ImportError::Version(_))
                | (20.., ImportError::Damaged(_) | ImportError::Truncated) => {}
                other => panic!("{other:?}"),
            }
        }
        for order in
            [&[0, 3][..], &[0, 1, 3], &[0, 2, 3], &[0, 2, 1, 3], &[0, 1, 1, 2, 3], &[0, 1, 2, 3, 0]]
        {
            let bytes = Vec::from_iter(order.iter().flat_map(|at| PARTS[*at]).copied());
            assert_matches!(error(&bytes).await, ImportError::Damaged(_), "{order:?}");
        }
        assert_eq!(export(&store).await, whole, "no damaged document was written");
    });
}
