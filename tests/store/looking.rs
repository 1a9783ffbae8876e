//! Listing and scanning a replica's keys and documents (PROTOCOL.md §6.3.7).

use std::ops::Bound;
use std::sync::Arc;

use chinwag::Consistency;
use chinwag_sim::{check, secs};
use chinwag_store::{Key, MemoryStorage, Storage};

use crate::cluster::{Stores, id, quick};

/// Pages of any size cover the range, in order, without tombstones.
#[test]
fn keys_and_documents_come_in_pages() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 1, |_| MemoryStorage::new(), quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        assert!(keyspace.is_empty().await.expect("it has a copy"));
        for key in 0..40_u64 {
            keyspace.put(key, format!("{key}"), Consistency::None).await.expect("local");
        }
        for key in (0..40_u64).filter(|key| key % 4 == 0) {
            keyspace.delete(key, Consistency::None).await.expect("local");
        }
        assert_eq!(keyspace.len().await.expect("it has a copy"), 30);
        let bounds = [
            (Bound::Unbounded, Bound::Unbounded),
            (Bound::Included(3), Bound::Excluded(21)),
            (Bound::Included(4), Bound::Included(21)),
            (Bound::Excluded(3), Bound::Included(100)),
            (Bound::Included(50), Bound::Unbounded),
            (Bound::Included(5), Bound::Included(5)),
            (Bound::Included(9), Bound::Excluded(5)),
        ];
        for (start, end) in bounds {
            let is_past_start = |key: u64| match start {
                Bound::Unbounded => true,
                Bound::Included(first) => key >= first,
                Bound::Excluded(before) => key > before,
            };
            let is_before_end = |key: u64| match end {
                Bound::Unbounded => true,
                Bound::Included(last) => key <= last,
                Bound::Excluded(after) => key < after,
            };
            let want: Vec<u64> = (0..40)
                .filter(|key| key % 4 != 0 && is_past_start(*key) && is_before_end(*key))
                .collect();
            for max in [0, 1, 2, 7, 30, 5_000] {
                let end = end.map(Key::from);
                let (mut keys, mut from) = (Vec::new(), start.map(Key::from));
                loop {
                    let page = keyspace.keys((from, end.clone()), max).await.expect("read");
                    assert!(page.items.len() <= max.max(1));
                    keys.extend(page.items.iter().filter_map(Key::as_u64));
                    let Some(next) = page.next else { break };
                    from = Bound::Excluded(next);
                }
                assert_eq!(keys, want, "{start:?} {end:?} {max}");
                let (mut scanned, mut from) = (Vec::new(), start.map(Key::from));
                loop {
                    let page = keyspace.scan((from, end.clone()), max).await.expect("read");
                    for (key, document) in page.items {
                        let key = key.as_u64().expect("a number");
                        assert_eq!(document.value, Some(key.to_string().into()));
                        scanned.push(key);
                    }
                    let Some(next) = page.next else { break };
                    from = Bound::Excluded(next);
                }
                assert_eq!(scanned, want, "{start:?} {end:?} {max}");
            }
        }
    });
}

/// A page ends when its values reach the size limit, and the next page continues from there.
#[test]
fn pages_of_long_values_are_short() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 1, |_| MemoryStorage::new(), quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let value = vec![7; chinwag_store::limits::VALUE_LEN_MAX];
        for key in 0..10_u64 {
            keyspace.put(key, value.clone(), Consistency::None).await.expect("local");
        }
        let first = keyspace.scan(.., 100).await.expect("read");
        assert!((1..=5).contains(&first.items.len()), "{}", first.items.len());
        let (mut count, mut next) = (first.items.len(), first.next);
        while let Some(after) = next {
            let page = keyspace.scan((Bound::Excluded(after), Bound::Unbounded), 100).await;
            let page = page.expect("read");
            (count, next) = (count + page.items.len(), page.next);
        }
        assert_eq!(count, 10);
    });
}

/// The caller can keep an `Arc` of the storage, and read from it while the store runs.
#[test]
fn a_storage_can_be_shared() {
    check(0..1, |world| async move {
        let storage = Arc::new(MemoryStorage::new());
        let given = storage.clone();
        let stores = Stores::start(&world, 1, move |_| given.clone(), quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let written = keyspace.put(1, "one", Consistency::None).await.expect("local");
        let held = storage.get("k", &[Key::from(1)]).await.expect("infallible");
        assert_eq!(held[0].as_ref().map(|document| document.version), Some(written.version));
        assert_eq!(written.version.node, id(0));
    });
}

/// A cursor's key may be deleted and purged before the next page is requested.
#[test]
fn a_cursor_outlives_its_key() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 1, |_| MemoryStorage::new(), quick).await;
        let store = stores.at(0).expect("started");
        let keyspace = store.keyspace("k").expect("a name");
        let keys = (0..40_u64).map(|key| (key, "x"));
        keyspace.put_many(keys, Consistency::None).await.expect("local");
        let (mut from, mut seen) = (Bound::Unbounded, Vec::new());
        loop {
            let page = keyspace.scan((from, Bound::Unbounded), 10).await.expect("read");
            seen.extend(page.items.iter().filter_map(|(key, _)| key.as_u64()));
            let Some(next) = page.next else { break };
            let last = next.as_u64().expect("a number");
            keyspace.delete_many(last - 2..last + 4, Consistency::None).await.expect("local");
            world.run_for(secs(5)).await;
            assert_eq!(store.stats().tombstones, 0, "they are forgotten");
            from = Bound::Excluded(next);
        }
        // The three keys after each cursor were deleted before their page was read.
        let want: Vec<u64> = (0..10).chain(13..23).chain(26..36).chain(39..40).collect();
        assert_eq!(seen, want);
    });
}

#[test]
fn a_page_is_empty_only_at_the_end() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 1, |_| MemoryStorage::new(), |it| it).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        for first in (0..3_000_u64).step_by(1_000) {
            keyspace.delete_many(first..first + 1_000, Consistency::None).await.expect("local");
        }
        let keys = (3_000..3_010_u64).chain([5]).map(|key| (key, "x"));
        keyspace.put_many(keys, Consistency::None).await.expect("local");

        let wanted = [5, 3_000, 3_001].map(Key::from);
        let page = keyspace.keys(.., 3).await.expect("read");
        assert_eq!((&page.items[..], page.next.as_ref()), (&wanted[..], wanted.last()));
        let page = keyspace.scan(Key::from(6).., 2).await.expect("read");
        assert!(page.items.iter().map(|(key, _)| key).eq(&wanted[1..]), "{page:?}");
        let page = keyspace.keys(Key::from(6)..Key::from(3_000), 1).await.expect("read");
        assert_eq!((page.items.len(), page.next), (0, None));
    });
}

#[test]
fn the_error_of_a_long_batch_has_its_length() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 1, |_| MemoryStorage::new(), quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let local = Consistency::None;
        let even = (0..10_000_u64).filter(|key| key % 2 == 0);
        let errors = [
            keyspace.put_many((0..5_000_u64).map(|key| (key, "x")), local).await.map(drop),
            keyspace.delete_many(even, local).await.map(drop),
        ];
        for error in errors {
            let text = error.expect_err("too long").to_string();
            assert_eq!(text, "a batch has at most 1024 keys, not 5000");
        }

        let endless = keyspace.get_many(0_u64.., local).await.expect_err("too long");
        assert_eq!(endless.to_string(), "a batch has at most 1024 keys, not 1000000 or more");
    });
}

#[test]
fn an_endless_batch_is_refused_at_the_value_that_exceeds_its_limit() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 1, |_| MemoryStorage::new(), quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let value = chinwag::Bytes::from(vec![7; 64 << 10]);
        let mut keys = 0_u64..;

        let values = keys.by_ref().map(|key| (key, value.clone()));
        let error = keyspace.put_many(values, Consistency::None).await.expect_err("too long");
        assert_eq!(keys.start, 64);
        assert_eq!(error.to_string(), "a batch has at most 4194304 bytes, not 4194816 or more");

        let long = vec![7; chinwag_store::limits::VALUE_LEN_MAX + 1];
        let errors = [
            keyspace.put(1, long.clone(), Consistency::None).await,
            keyspace.put_many([(1, long)], Consistency::None).await,
        ];
        for error in errors {
            let text = error.expect_err("too long").to_string();
            assert_eq!(text, "a value has at most 1048576 bytes, not 1048577");
        }
        assert!(keyspace.is_empty().await.expect("it has a copy"));
    });
}
