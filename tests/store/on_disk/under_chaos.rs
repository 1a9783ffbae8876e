//! The oracles of the files and of the users, with supervised replicas under chaos.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use chinwag::{Consistency, Node, NodeId};
use chinwag_sim::{World, millis, secs};
use chinwag_store::{Document, Key, RedbError, Storage, Store, StoreExtension};
use chinwag_tests::cases::check_cases;
use chinwag_tests::{chaos, seeds};

use super::{HOSTS, KEYS, Promises, open, write_on};
use crate::oracle::{Past, UserLog};
use crate::rewriting::Rewrites;
use crate::swarm::operate;

#[derive(Default)]
struct Records {
    /// The promises for the keyspace `k`.
    promises: Promises,
    /// The operations on the keyspace `users`.
    user_log: Arc<Mutex<UserLog>>,
    rewrites: Arc<Rewrites>,
    stores: Mutex<BTreeMap<NodeId, Store>>,
    is_over: AtomicBool,
}

/// Runs a replica and its users until the disk fails. Any other error of the file fails the test.
async fn serve(world: World, node: Node, records: Arc<Records>) -> chaos::Failure {
    let storage = open(&world, &node, &records.promises).await.inspect_err(|error| {
        assert_matches!(error, RedbError::Io(_) | RedbError::Failed, "{error}");
    })?;
    let storage = Arc::new(storage);
    let extension = StoreExtension::new(storage.clone()).timeout(secs(1));
    // Without this, a partition during the first start lets each side found a store.
    let extension = extension.replicas_at_least(HOSTS as usize);
    let store = node.add_extension(extension.exchange_interval(secs(2))).await?;
    records.stores.lock().expect("whole").insert(node.id(), store.clone());
    if world.choose(3) == 0 {
        records.rewrites.spawn(&node.runtime(), &store, secs(1));
    }
    loop {
        node.sleep(millis(600)).await;
        storage.load_mark("any").await?;
        if !records.is_over.load(Relaxed) {
            write_on(&world, &node, store.clone(), &records.promises);
            let choice = [world.choose(KEYS), world.choose(5), world.choose(5)];
            let number = u64::try_from(world.now().as_millis())?;
            let user_log = records.user_log.clone();
            node.spawn(operate(store.keyspace("users")?, node.clone(), choice, number, user_log));
        }
    }
}

async fn local_documents(store: &Store, keyspace: &str) -> BTreeMap<u64, Document> {
    let keyspace = store.keyspace(keyspace).expect("a name");
    let found = keyspace.documents(0..u64::from(KEYS), Consistency::None).await.expect("read");
    (0..).zip(found).filter_map(|(key, document)| Some((key, document?))).collect()
}

#[test]
#[ignore = "slow"]
fn no_acknowledged_write_is_lost() {
    check_cases(seeds!(quick: 3, whole: 30), &chaos::times(), |world, time| async move {
        let records = Arc::new(Records::default());
        let own_world = world.clone();
        let own_records = records.clone();
        let part = move |node| serve(own_world.clone(), node, own_records.clone());
        chaos::run(&world, HOSTS, time, part).await;
        chaos::until_all_are_ready(&world, HOSTS).await;
        world.run_for(secs(2)).await;
        records.is_over.store(true, Relaxed);
        records.rewrites.stop();
        world.run_for(secs(40)).await;
        records.rewrites.assert_none_undone();

        let promised = records.promises.lock().expect("whole").clone();
        let stores = std::mem::take(&mut *records.stores.lock().expect("whole"));
        assert_eq!(stores.len(), HOSTS as usize);
        for (id, store) in stores {
            let held = local_documents(&store, "k").await;
            for ((_, key), version) in &promised {
                let found = held.get(key).map(|it| it.version);
                assert!(found >= Some(*version), "{id} has not caught up on key {key}");
            }
            // The users' oracle knows its keyspace as `k`.
            let held = local_documents(&store, "users").await.into_iter();
            let held = held.map(|(key, it)| (("k".to_owned(), Key::from(key)), it)).collect();
            let past = Past { count: HOSTS as usize, ..Past::default() };
            let checked = records.user_log.lock().expect("whole").check(&held, &past);
            checked.unwrap_or_else(|why| panic!("{id}: {why}"));
        }
    });
}
