//! `Keyspace::watch` (PROTOCOL.md §6.3.11).

use std::assert_matches;
use std::collections::BTreeMap;

use chinwag::Bytes;
use chinwag::Consistency::{All, None as Local, Quorum};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Key, ReadError, StoreExtension, Watcher};
use futures_lite::future::{or, zip};

use crate::deployment::{Deployment, End, Shape};

/// Collects updates until none arrives for a second, and returns them as `key=value` or `-key`.
async fn drain(world: &World, watcher: &mut Watcher) -> Vec<String> {
    let (mut updates, text) = (Vec::new(), |it: &[u8]| String::from_utf8_lossy(it).into_owned());
    let silence = async || {
        world.run_for(secs(1)).await;
        None
    };
    while let Some(update) = or(async { watcher.next().await.ok() }, silence()).await {
        let key = text(update.key.as_bytes());
        updates.push(update.value.map_or(format!("-{key}"), |it| format!("{key}={}", text(&it))));
    }
    updates
}

#[test]
#[ignore = "slow"]
fn a_watcher_gets_the_documents_and_then_the_changes_under_its_prefix() {
    check(0..2, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 3)).await;
        let (here, there) = (deployment.keyspace(0), deployment.keyspace(1));
        here.put_many([("a/2", "x"), ("a/1", "y"), ("a/3", "z"), ("b", "x")], All)
            .await
            .expect("all");
        here.delete("a/3", All).await.expect("all");
        let mut watcher = here.watch("a/");
        assert_eq!(drain(&world, &mut watcher).await, ["a/1=y", "a/2=x"]);
        assert!(here.watch("c").load().await.expect("it has a copy").is_empty());

        // A load has all values, also those that were yielded before. No update repeats them.
        here.put("a/2", "w", All).await.expect("all");
        let loaded = Vec::from_iter(watcher.load().await.expect("it has a copy").into_values());
        assert_eq!(loaded, ["y", "w"]);
        assert_eq!(drain(&world, &mut watcher).await, [""; 0]);

        let other = deployment.store(1).keyspace("other").expect("a name");
        other.put("a/1", "elsewhere", All).await.expect("all");
        there.put_many([("a/4", "new"), ("b", "y")], Local).await.expect("local");
        assert_eq!(drain(&world, &mut watcher).await, ["a/4=new"]);
        here.delete_many(["a/1", "a/9"], Local).await.expect("local");
        assert_eq!(drain(&world, &mut watcher).await, ["-a/1"]);

        // Host 0 misses this write in a partition, and receives it in a later exchange.
        deployment.split(&[0], secs(20));
        world.run_for(secs(15)).await;
        there.put("a/2", "missed", Quorum).await.expect("two of three");
        world.run_for(secs(40)).await;
        assert_eq!(drain(&world, &mut watcher).await, ["a/2=missed"]);

        let (ended, ()) = zip(watcher.next(), deployment.store(0).close()).await;
        assert_matches!(ended, Err(ReadError::Closed));
    });
}

fn purging(extension: StoreExtension) -> StoreExtension {
    extension.purge_interval(secs(1)).purge_after(secs(2)).forget_after(secs(10))
}

#[test]
#[ignore = "slow"]
fn a_slow_watcher_gets_the_newest_value_of_each_key() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        let keyspace = deployment.keyspace(0);
        keyspace.put("gone", "x", All).await.expect("all");
        let mut watcher = keyspace.watch("");
        assert_eq!(drain(&world, &mut watcher).await, ["gone=x"]);
        keyspace.delete("gone", All).await.expect("all");
        for round in 0..200_u64 {
            let values =
                [("busy".to_owned(), round.to_string()), (format!("t{round}"), "x".into())];
            keyspace.put_many(values, Local).await.expect("local");
            keyspace.delete(format!("t{round}"), Local).await.expect("local");
        }
        let is_purged = || deployment.store(0).stats().tombstones == 0;
        deployment.until(secs(20), "all is purged", is_purged).await;
        let mut updates = drain(&world, &mut watcher).await;
        updates.sort();
        assert_eq!(updates, ["-gone", "busy=199"], "keys that came and went leave nothing");
    });
}

#[test]
#[ignore = "slow"]
fn a_watcher_learns_of_a_delete_that_was_purged_without_its_replica() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(0).put("flag", "on", All).await.expect("all");
        let mut watcher = deployment.keyspace(2).watch("");
        assert_eq!(drain(&world, &mut watcher).await, ["flag=on"]);
        deployment.split(&[2], secs(40));
        deployment.keyspace(0).delete("flag", Quorum).await.expect("two of three");
        world.run_for(secs(80)).await;
        assert_eq!(deployment.store(2).stats().dropped, 1);
        assert_eq!(drain(&world, &mut watcher).await, ["-flag"]);
        deployment.down([2], End::Crash).await;
        assert_matches!(watcher.next().await, Err(ReadError::Closed));
    });
}

/// The watcher's futures are dropped at any moment, while all replicas write and delete.
#[test]
#[ignore = "slow"]
fn a_mirror_never_goes_back_and_ends_equal() {
    check(0..6, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 3)).await;
        let (mut watcher, mut mirror) = (deployment.keyspace(0).watch([]), BTreeMap::new());
        let writes = async {
            for round in 0..300_u64 {
                // Each key has one writer, so its values rise.
                let key = world.choose(4);
                let keyspace = deployment.keyspace(key % 3);
                let written = match world.choose(3) {
                    0 => keyspace.delete(u64::from(key), Local).await,
                    _ => keyspace.put(u64::from(key), round.to_be_bytes().to_vec(), Local).await,
                };
                written.expect("local");
            }
            world.run_for(secs(2)).await;
        };
        let follows = async {
            let mut latest = BTreeMap::<Key, Bytes>::new();
            loop {
                let impatient = async {
                    world.run_for(millis(world.choose(4).into())).await;
                    None
                };
                let next = async { Some(watcher.next().await.expect("it runs")) };
                let Some(update) = or(next, impatient).await else { continue };
                mirror.remove(&update.key);
                if let Some(value) = update.value {
                    assert!(
                        latest.insert(update.key.clone(), value.clone()) <= Some(value.clone())
                    );
                    mirror.insert(update.key, value);
                }
            }
        };
        or(writes, follows).await;
        let held = deployment.keyspace(0).scan(.., 10).await.expect("local").items;
        assert_eq!(
            mirror,
            held.into_iter().filter_map(|(key, it)| Some((key, it.value?))).collect()
        );
    });
}

#[test]
fn watchers_of_nested_prefixes_get_exactly_their_keys() {
    check(0..1, |world| async move {
        let keyspace = Deployment::start(&world, Shape::new(1, 1)).await.keyspace(0);
        let prefixes = ["", "a", "a", "aa", "aab", "ab", "abcd", "b", "bb"];
        let keys = ["0", "a", "aaa", "aac", "ab", "abc", "abd", "ac", "ba", "c"];
        let watchers = prefixes.map(|prefix| keyspace.watch(prefix));
        keyspace.put_many(keys.map(|key| (key, "x")), Local).await.expect("local");
        for (prefix, early) in prefixes.into_iter().zip(watchers) {
            for mut watcher in [early, keyspace.watch(prefix)] {
                let due =
                    keys.iter().filter(|key| key.starts_with(prefix)).map(|key| format!("{key}=x"));
                assert_eq!(drain(&world, &mut watcher).await, Vec::from_iter(due));
            }
        }
    });
}
