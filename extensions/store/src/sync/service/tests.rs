use std::assert_matches;

use chinwag::cluster::Epoch;
use chinwag::extension::{NodeExt, Permission};
use chinwag::protocol::clock::Timestamp;
use chinwag::{Client, Node};
use chinwag_sim::{World, check, millis, secs};

use super::*;
use crate::model::limits::{
    KEY_LEN_MAX, KEYSPACE_LEN_MAX, KEYSPACES_HELD_MAX, ROSTER_MAX, VALUE_LEN_MAX,
};
use crate::replica::wire::{
    ArchivedReplicateReply, Freshness, Named, PurgeToken, RawFreshness, RawMotion, Seqno,
};
use crate::roster::founding::Stance;
use crate::roster::ledger::{Ledger, MissedPurges, RawMissedPurges};
use crate::roster::summary::Phase;
use crate::roster::{Lineage, RawRoster, RosterId, StorageId};
use crate::sync::peers;
use crate::{Consistency, Keyspace, MemoryStorage, Store, StoreExtension, Version, WriteError};
use chinwag::protocol::time::WallTime;

/// A member without a store, through which a test sends arbitrary store messages.
struct Stranger {
    client: Client<StoreService>,
    epoch: Epoch,
}

/// The summary of a ready replica that holds no roster.
const STRANGER: ReplicaSummary = ReplicaSummary {
    phase: Phase::Ready,
    storage: StorageId(1),
    roster: RosterId { number: 0, lineage: Lineage(0), digest: 0 },
    participants: 0,
    session: 0,
    is_intact: false,
    stance: Stance { permission: Permission::Forbidden, is_in_memory: false },
};

impl Stranger {
    async fn call<M: chinwag::messages::Message>(
        &self,
        message: &M,
    ) -> Result<chinwag::messages::Received<M::Reply>, Status>
    where
        StoreService: Handler<M>,
    {
        Ok(peers::send(&self.client, message, STRANGER).await?.body)
    }

    fn freshness(&self, count: u64, token: PurgeToken) -> RawFreshness {
        let seqno = Seqno { epoch: self.epoch.get(), count };
        RawFreshness { seqno, generation: 0.into(), token }
    }
}

/// Starts one store, and a [`Stranger`] that announces itself as a replica.
async fn store_and_stranger(world: &World) -> (Store, Stranger) {
    let (stores, stranger) = stores_and_stranger(world, 1, true).await;
    (stores.into_iter().next().expect("one"), stranger)
}

/// Starts `count` stores and a [`Stranger`], which announces itself as a replica if `is_replica`.
async fn stores_and_stranger(
    world: &World,
    count: usize,
    is_replica: bool,
) -> (Vec<Store>, Stranger) {
    let nodes =
        world.cluster(count + 1, |_: &Node| Ok::<(), chinwag::error::AddServiceError>(())).await;
    let mut stores = Vec::new();
    for node in &nodes[..count] {
        let extension = StoreExtension::new(MemoryStorage::new())
            .replicas_at_least(1)
            .exchange_interval(secs(1))
            .purge_after(millis(200));
        stores.push(node.add_extension(extension).await.expect("it starts"));
    }
    // An empty write makes the stores create their roster before the stranger announces itself.
    let keyspace = stores[0].keyspace("k").expect("a name");
    keyspace.delete_many([0_u64; 0], Consistency::All).await.expect("all are there");
    if is_replica {
        nodes[count].set_store_entry(members::value(false)).expect("there is room");
    }
    let seen = count - 1 + usize::from(is_replica);
    let until = world.now() + secs(30);
    while stores.iter().any(|store| store.replicas().len() != seen) {
        assert!(world.now() < until, "the replicas do not know each other");
        world.run_for(millis(50)).await;
    }
    (
        stores,
        Stranger { client: nodes[count].client::<StoreService>(1), epoch: nodes[count].epoch() },
    )
}

fn doc(key: &[u8], stamp: u64, value: &[u8]) -> Doc {
    Doc { key: key.to_vec(), stamp: stamp.into(), node: 9, value: Some(value.to_vec()) }
}

fn replicate(stranger: &Stranger, keyspace: &str, documents: Vec<Doc>) -> Replicate {
    let freshness = stranger.freshness(1, PurgeToken::default());
    Replicate { freshness, keyspace: keyspace.to_owned(), documents }
}

fn named(key: &[u8], stamp: u64) -> Named {
    Named { key: key.to_vec(), stamp: stamp.into(), node: 9 }
}

/// Asserts that the store holds only its original document, and has refused `refused` messages.
async fn nothing_has_changed(keyspace: &Keyspace, store: &Store, refused: u64) {
    let stats = store.stats();
    assert_eq!((stats.documents, stats.tombstones, stats.refused), (1, 0, refused), "{stats:?}");
    let value = keyspace.get("here", Consistency::None).await.expect("read");
    assert_eq!(value.as_deref(), Some(&b"to stay"[..]));
}

/// PROTOCOL.md §6.6.1.
#[test]
#[ignore = "slow"]
fn what_is_not_allowed_is_refused_whole() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        let keyspace = store.keyspace("k").expect("a name");
        keyspace.put("here", "to stay", Consistency::None).await.expect("local");
        let long_key = vec![1; KEY_LEN_MAX + 1];
        let long_value = vec![1; VALUE_LEN_MAX + 1];
        let long_name = "n".repeat(KEYSPACE_LEN_MAX + 1);
        let large = vec![1; VALUE_LEN_MAX];
        let wrong = [
            replicate(&stranger, "", vec![doc(b"a", 1, b"")]),
            replicate(&stranger, &long_name, vec![doc(b"a", 1, b"")]),
            replicate(&stranger, "k", vec![doc(b"", 1, b"")]),
            replicate(&stranger, "k", vec![doc(&long_key, 1, b"")]),
            replicate(&stranger, "k", vec![doc(b"a", 1, &long_value)]),
            replicate(&stranger, "k", vec![doc(b"a", 0, b"")]),
            replicate(&stranger, "k", vec![doc(b"a", Timestamp::MAX.get() + 1, b"")]),
            replicate(&stranger, "k", vec![doc(b"good", 1, b""), doc(b"a", 0, b"")]),
            replicate(&stranger, "k", vec![doc(b"a", 1, b""); BATCH_MAX + 1]),
            replicate(&stranger, "k", (0..10_u8).map(|key| doc(&[key], 1, &large)).collect()),
        ];
        for (at, message) in wrong.iter().enumerate() {
            let refused = stranger.call(message).await.expect_err("refused");
            assert_eq!(refused.code, Code::AppError, "{at}: {refused}");
        }
        let mut count = wrong.len() as u64;
        nothing_has_changed(&keyspace, &store, count).await;

        let keys = vec![named(b"a", 1); BATCH_MAX + 1];
        assert!(stranger.call(&Read { keyspace: "k".into(), keys }).await.is_err());
        assert!(
            stranger.call(&Read { keyspace: "k".into(), keys: vec![named(b"", 1)] }).await.is_err()
        );
        for ranges in [vec![(17, 0)], vec![(1, 1)], vec![(0, 0); COMPARE_MAX + 1]] {
            assert!(stranger.call(&Compare { keyspace: "k".into(), ranges }).await.is_err());
        }
        for (ranges, after) in
            [(vec![(0, 0); RANGES_MAX + 1], None), (vec![(0, 0)], Some(Vec::new()))]
        {
            assert!(stranger.call(&Fetch { keyspace: "k".into(), ranges, after }).await.is_err());
        }
        for (tombstones, seqnos) in
            [(vec![named(b"a", 0)], 1), (vec![named(b"a", 1)], ROSTER_MAX + 2)]
        {
            let seqnos = vec![(1, Seqno { epoch: 1, count: 1 }); seqnos];
            assert!(
                stranger.call(&Purge { keyspace: "k".into(), tombstones, seqnos }).await.is_err()
            );
        }
        for (keyspace, after) in [(String::new(), None), ("k".into(), Some(long_key))] {
            assert!(stranger.call(&Scan { keyspace, after, held: 0 }).await.is_err());
        }
        for (keyspace, ranges) in [("", 1), ("k", crate::model::limits::FEW_MAX + 1)] {
            let fetch = FetchFew { keyspace: keyspace.into(), ranges: vec![(0, 0); ranges] };
            assert!(stranger.call(&fetch).await.is_err());
        }
        count += 13;
        nothing_has_changed(&keyspace, &store, count).await;
    });
}

/// A purge removes only tombstones, and a replica confirms only those that are old enough.
#[test]
fn documents_and_the_future_are_not_purged() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        let keyspace = store.keyspace("k").expect("a name");
        let written = keyspace.put("here", "to stay", Consistency::None).await.expect("local");
        let stamp = written.version.stamp.into();
        let node = written.version.node.get();
        let tombstones = vec![Named { key: b"here".to_vec(), stamp, node }];
        let seqnos = vec![(1, Seqno { epoch: 1, count: 1 })];
        world.run_for(millis(150)).await;
        let purge = Purge { keyspace: "k".into(), tombstones, seqnos };
        stranger.call(&purge).await.expect("it is allowed, and does nothing");
        nothing_has_changed(&keyspace, &store, 0).await;

        let wall = store.shared.replica.node().expect("it runs").now().wall;
        let soon = crate::roster::raw::later(wall, secs(3_600));
        let confirm = |stamp: u64| Confirm {
            freshness: stranger.freshness(1, PurgeToken::default()),
            keyspace: "k".into(),
            tombstones: vec![named(b"future", stamp)],
            without: Vec::new(),
        };
        let confirmed = stranger.call(&confirm(soon.get())).await.expect("an answer");
        assert!(!confirmed.is_held, "its floor would be in the future");
        let young = Timestamp::at(wall).get();
        let confirmed = stranger.call(&confirm(young)).await;
        assert!(!confirmed.expect("an answer").is_held, "it is too young");
        let tombstones = vec![named(b"future", young)];
        let purge = Purge { keyspace: "k".into(), tombstones, seqnos: Vec::new() };
        let refused = stranger.call(&purge).await.expect_err("it is too young");
        assert!(refused.message.contains("the age of a tombstone"), "{refused}");
        stranger.call(&confirm(Timestamp::MAX.get())).await.expect_err("the end of time");
        keyspace.put("another", "x", Consistency::None).await.expect("keys go on");
    });
}

/// PROTOCOL.md §6.5.2: a message's `Seqno` says when its documents were read. If that was before
/// its sender confirmed a purge, the message is refused, unless it has a token from after the
/// purge. So a forged sequence number cannot lock a sender out.
#[test]
fn turns_order_messages_and_purges() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        let message = |count, token| Replicate {
            freshness: stranger.freshness(count, token),
            keyspace: "k".into(),
            documents: vec![doc(b"a", 5, b"old")],
        };
        let tombstone = Doc { key: b"a".to_vec(), stamp: 6.into(), node: 9, value: None };
        stranger.call(&replicate(&stranger, "k", vec![tombstone])).await.expect("taken");
        let purge = |seqno: Seqno| Purge {
            keyspace: "k".into(),
            tombstones: vec![named(b"a", 6)],
            seqnos: vec![(2, seqno)],
        };
        let seqno = Seqno { epoch: stranger.epoch.get(), count: 10 };
        stranger.call(&purge(seqno)).await.expect("purged");
        assert_eq!(store.stats().purged, 1);
        for count in [9, 0] {
            let taken = stranger.call(&message(count, PurgeToken::default())).await;
            assert!(
                matches!(*taken.expect("an answer"), ArchivedReplicateReply::Stale { .. }),
                "{count}"
            );
        }
        assert_eq!((store.stats().documents, store.stats().stale), (0, 2));
        let taken = stranger.call(&message(10, PurgeToken::default())).await.expect("an answer");
        assert!(matches!(*taken, ArchivedReplicateReply::Kept { .. }));

        let last = Seqno { epoch: u64::MAX, count: u64::MAX };
        stranger.call(&purge(last)).await.expect("nothing to purge");
        let taken =
            stranger.call(&message(u64::MAX, PurgeToken::default())).await.expect("an answer");
        let ArchivedReplicateReply::Stale { token } = &*taken else { panic!("no turn is so late") };
        let taken = stranger.call(&message(11, token.check())).await.expect("an answer");
        assert!(matches!(*taken, ArchivedReplicateReply::Kept { .. }));
        let other = PurgeToken { purges: 99, ..token.check() };
        let taken = stranger.call(&message(11, other)).await.expect("an answer");
        assert!(matches!(*taken, ArchivedReplicateReply::Stale { .. }), "it was never given");
    });
}

/// PROTOCOL.md §6.5.2: a token is invalid once its store is reopened, even in the same run.
#[test]
fn a_ticket_ends_with_the_store_that_gave_it() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        let last = Seqno { epoch: u64::MAX, count: u64::MAX };
        let seqnos = vec![(2, last)];
        let purge = Purge { keyspace: "k".into(), tombstones: Vec::new(), seqnos };
        let send = async |token| {
            let freshness = stranger.freshness(1, token);
            let documents = vec![doc(b"a", 5, b"old")];
            let message = Replicate { freshness, keyspace: "k".into(), documents };
            match &*stranger.call(&message).await.expect("an answer") {
                ArchivedReplicateReply::Stale { token } => Some(token.check()),
                _ => None,
            }
        };
        stranger.call(&purge).await.expect("it is allowed");
        let token = send(PurgeToken::default()).await.expect("no turn is so late");
        store.close().await;
        world.run_for(secs(1)).await;
        let extension = StoreExtension::new(MemoryStorage::new()).replicas_at_least(1);
        let node = world.node(0).expect("it runs");
        node.add_extension(extension).await.expect("it is opened again");
        world.run_for(secs(1)).await;
        stranger.call(&purge).await.expect("it is allowed");
        let token = send(token).await.expect("it is from before the purge");
        assert_eq!(send(token).await, None, "the new one is good");
    });
}

/// PROTOCOL.md §6.5.2: a sequence number from before the epoch of its connection is stale only
/// after a purge. The fence then refuses it whatever its count is, so it revives no key.
#[test]
fn the_turn_of_an_earlier_epoch_is_stale_only_after_a_purge() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        let epoch = stranger.epoch.get();
        let is_kept = async |epoch| {
            let seqno = Seqno { epoch, count: u64::MAX };
            let freshness = RawFreshness { seqno, ..stranger.freshness(1, PurgeToken::default()) };
            let documents = vec![doc(b"a", 5, b"old")];
            let message = Replicate { freshness, keyspace: "k".into(), documents };
            let reply = stranger.call(&message).await.expect("an answer");
            matches!(*reply, ArchivedReplicateReply::Kept { .. })
        };
        assert!(is_kept(epoch - 1).await);

        let tombstone = Doc { key: b"a".to_vec(), stamp: 6.into(), node: 9, value: None };
        stranger.call(&replicate(&stranger, "k", vec![tombstone])).await.expect("taken");
        let seqnos = vec![(2, Seqno { epoch, count: 1 })];
        let purge = Purge { keyspace: "k".into(), tombstones: vec![named(b"a", 6)], seqnos };
        stranger.call(&purge).await.expect("purged");

        assert!(!is_kept(0).await && !is_kept(epoch - 1).await);
        let stats = store.stats();
        assert_eq!((stats.purged, stats.documents, stats.stale, stats.refused), (1, 0, 2, 0));
        assert!(is_kept(epoch + 1).await, "the sender has raised its epoch since the purge");
    });
}

/// Returns raw ledgers with one invalid field each, and that field's name (PROTOCOL.md §6.6.2).
fn poisoned() -> Vec<(&'static str, RawLedger)> {
    let fair = || Ledger::default().to_raw(WallTime::from_nanos(0));
    let missed = |generation: u64, horizon: u64| RawMissedPurges {
        generation: generation.into(),
        horizon: horizon.into(),
    };
    let end = Timestamp::MAX.get();
    let many = (0..=ROSTER_MAX as u64).map(|id| (id, missed(0, 0))).collect();
    vec![
        ("the floor", RawLedger { watermark: end.into(), ..fair() }),
        (
            "an absence in the roster",
            RawLedger { members: vec![(1, missed(1 << 40, 1))], ..fair() },
        ),
        ("an absence in the roster", RawLedger { members: vec![(1, missed(1, end))], ..fair() }),
        ("the absence of all others", RawLedger { rest: missed(1 << 40, 0), ..fair() }),
        ("the absence of all others", RawLedger { rest: missed(1, u64::MAX), ..fair() }),
        ("the number of nodes in the roster", RawLedger { members: many, ..fair() }),
        ("the generation that", RawLedger { generation: u64::MAX.into(), ..fair() }),
    ]
}

/// PROTOCOL.md §6.6.1: one message from a member, replica or not, cannot stop others from writing.
#[test]
#[ignore = "slow"]
fn a_poisoned_roster_changes_nothing() {
    for is_replica in [true, false] {
        check(0..1, |world| async move {
            let (stores, stranger) = stores_and_stranger(&world, 3, is_replica).await;
            // Right after a start, calls from replicas that are not known yet count as `strangers`.
            // Wait until that is over before reading the stats.
            world.run_for(secs(5)).await;
            let roster = stores[0].shared.replica.standing.state();
            let before = stores[0].stats();
            for (at, (field, ledger)) in (1..).zip(poisoned()) {
                let refused = stranger.call(&Roots { ledger }).await.expect_err("a lie");
                let stats = stores[0].stats();
                if is_replica {
                    assert!(refused.message.contains(field), "{field}: {refused}");
                    assert_eq!(stats.refused, at, "{field}");
                } else {
                    let strangers = stats.strangers - before.strangers;
                    assert_eq!((strangers, stats.refused), (at, 0), "{field}: {refused}");
                }
            }
            assert_eq!(stores[0].shared.replica.standing.state(), roster);
            // A false claim within the limits has no effect, because no other replica supports it.
            let missed = |generation: u64| RawMissedPurges {
                generation: generation.into(),
                horizon: Timestamp::from_raw(1).into(),
            };
            let fair = Ledger::default().to_raw(WallTime::from_nanos(0));
            let members = (1..=3).map(|id| (id, missed(7))).collect();
            let lie = RawLedger { members, rest: missed(9), ..fair };
            assert_eq!(stranger.call(&Roots { ledger: lie }).await.is_ok(), is_replica);
            world.run_for(secs(10)).await;
            for store in &stores {
                let state = store.shared.replica.standing.state();
                assert!(state.is_voting() && state.ledger.watermark == Timestamp::default());
                let missed = |id: u64| state.ledger.get(id.into()).missed;
                assert!((1..=3).all(|id| missed(id) == MissedPurges::default()));
                let keyspace = store.keyspace("k").expect("a name");
                let level = if is_replica { Consistency::None } else { Consistency::All };
                keyspace.put(1, "x", level).await.expect("all go on");
            }
            world.run_for(secs(10)).await;
            let digests: Vec<_> = stores.iter().map(Store::digests).collect();
            assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "{digests:?}");
        });
    }
}

/// PROTOCOL.md §6.2.5: a write from a clock that is years ahead could not be overwritten.
#[test]
fn a_write_of_an_absurd_clock_is_refused() {
    check(0..1, |world| async move {
        let (stores, _) = stores_and_stranger(&world, 3, false).await;
        world.run_for(secs(5)).await;
        let keyspace = stores[1].keyspace("k").expect("a name");
        keyspace.put(1, "before", Consistency::All).await.expect("all are there");
        for years in [1, 100] {
            world.now_goes_wrong().clock(1, chinwag_sim::step(secs(years * 31_557_600)));
            world.run_for(millis(5)).await;
            let refused = keyspace.put(1, "absurd", Consistency::None).await.expect_err("absurd");
            assert_matches!(refused, WriteError::Clock, "{refused}");
            assert_eq!(refused.is_kept(), crate::IsKept::No);
            world.now_goes_wrong().clock(1, chinwag_sim::step_back(secs(years * 31_557_600)));
            world.run_for(millis(5)).await;
            keyspace.put(1, "after", Consistency::All).await.expect("the clock is right again");
        }
        for store in &stores {
            let keyspace = store.keyspace("k").expect("a name");
            keyspace.put(1, "and on", Consistency::All).await.expect("the key takes writes");
            keyspace.delete(1, Consistency::All).await.expect("the key takes deletes");
        }
    });
}

#[test]
#[ignore = "slow"]
fn keyspaces_are_so_many() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        for number in 0..KEYSPACES_HELD_MAX + 1 {
            let taken = stranger
                .call(&replicate(&stranger, &number.to_string(), vec![doc(b"a", 1, b"")]))
                .await;
            let is_full = matches!(*taken.expect("an answer"), ArchivedReplicateReply::Full);
            assert_eq!(is_full, number == KEYSPACES_HELD_MAX);
        }
        let one_more = store.keyspace("one more").expect("a name");
        let full = one_more.put(1, "x", Consistency::None).await.expect_err("full");
        assert_eq!(full.is_kept(), crate::IsKept::No, "{full}");
        assert_eq!(store.digests().len(), KEYSPACES_HELD_MAX);
    });
}

#[test]
#[ignore = "slow"]
fn long_answers_come_in_parts() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        let keyspace = store.keyspace("k").expect("a name");
        let value = vec![7; VALUE_LEN_MAX];
        for key in 0..10_u64 {
            keyspace.put(key, value.clone(), Consistency::None).await.expect("local");
        }
        let keys: Vec<Named> = (0..10_u64).map(|key| named(Key::from(key).as_bytes(), 0)).collect();
        let mut at = 0;
        let mut parts = 0;
        while at < keys.len() {
            let found = stranger
                .call(&Read { keyspace: "k".into(), keys: keys[at..].to_vec() })
                .await
                .expect("found");
            let answered = found.answered.to_native() as usize;
            assert!((1..=5).contains(&answered) && found.newer.len() == answered);
            at += answered;
            parts += 1;
        }
        assert_eq!((at, parts), (10, 3));
        let mut after = None;
        let mut count = 0;
        loop {
            let fetch = Fetch { keyspace: "k".into(), ranges: vec![(0, 0)], after };
            let fetched = stranger.call(&fetch).await.expect("fetched");
            assert!(fetched.documents.len() <= 5);
            count += fetched.documents.len();
            let Some(more) = fetched.more.as_ref() else { break };
            after = more.1.as_ref().map(|key| key.to_vec());
        }
        assert_eq!(count, 10);
    });
}

/// PROTOCOL.md §6.5.2: a forged `Seqno` delays a purge by only one retry.
#[test]
#[ignore = "slow"]
fn a_turn_that_was_made_up_holds_back_no_purge() {
    check(0..1, |world| async move {
        let (stores, _) = stores_and_stranger(&world, 2, true).await;
        let stranger = world.node(2).expect("it runs");
        let seqnos = vec![(1, Seqno { epoch: u64::MAX, count: u64::MAX })];
        let lie = Purge { keyspace: "k".into(), tombstones: Vec::new(), seqnos };
        stranger.client::<StoreService>(2).call(&lie).await.expect("it is allowed");
        stranger.leave().await.expect("in good order");
        world.run_for(secs(5)).await;
        let keyspace = stores[0].keyspace("k").expect("a name");
        keyspace.delete(1, Consistency::All).await.expect("both are there");
        assert!(stores[1].stats().stale > 0, "the turn is too late for every message");
        world.run_for(secs(130)).await;
        for store in &stores {
            let stats = store.stats();
            assert_eq!((stats.tombstones, stats.purged), (0, 1), "{stats:?}");
        }
    });
}

/// PROTOCOL.md §6.3.4: `superseded` counts a key once, even if two replicas have a newer version.
#[test]
fn a_key_is_superseded_once() {
    check(0..1, |world| async move {
        let (stores, _) = stores_and_stranger(&world, 3, false).await;
        world.run_for(secs(5)).await;
        let wall = stores[0].shared.replica.node().expect("it runs").now().wall;
        let version = Version { stamp: crate::roster::raw::later(wall, secs(60)), node: 2.into() };
        for store in &stores[1..] {
            let document = Document { version, value: Some("newer".into()) };
            let seqno = Seqno { epoch: 1, count: 1 };
            let freshness = Freshness { seqno, generation: 0, token: PurgeToken::default() };
            let sender = SendingReplica {
                id: 1.into(),
                freshness,
                summary: stores[0].shared.replica.standing.summary(),
            };
            let documents = vec![(crate::Key::from(1), document)];
            let taken = store.shared.replica.store_from_peer(sender, "k", documents).await;
            assert_matches!(taken, Ok(ReplicateReply::Kept { newer: 0 }));
        }
        let keyspace = stores[0].keyspace("k").expect("a name");
        let written = keyspace.put(1, "older", Consistency::All).await.expect("all are there");
        assert_eq!((written.replicas.len(), written.superseded), (3, 1));
    });
}

/// PROTOCOL.md §6.5.3: a replica confirms a purge only for a voter with the same roster.
#[test]
fn a_replica_that_does_not_vote_has_no_purge_confirmed() {
    check(0..1, |world| async move {
        let (stores, stranger) = stores_and_stranger(&world, 3, true).await;
        let missed = MissedPurges { generation: 1, horizon: Timestamp::from_raw(6) };
        let confirm = Confirm {
            freshness: stranger.freshness(1, PurgeToken::default()),
            keyspace: "k".into(),
            tombstones: vec![named(b"old", 6)],
            without: vec![(3, missed.into())],
        };
        assert!(!stranger.call(&confirm).await.expect("an answer").is_held);
        let ledger = &stores[0].shared.replica.standing.state().ledger;
        assert_eq!((ledger.watermark, ledger.get(3.into()).missed), Default::default());
    });
}

/// PROTOCOL.md §6.6.2.
#[test]
fn a_motion_beyond_the_limits_changes_nothing() {
    check(0..1, |world| async move {
        let (store, stranger) = store_and_stranger(&world).await;
        let before = store.shared.replica.standing.state();
        let fair = || before.roster().to_raw();
        let ballot = u64::MAX.into();
        let last = || RawRoster { number: u64::MAX.into(), ..fair() };
        for (field, roster, motion) in [
            ("the number of the roster", last(), RawMotion::Greet),
            ("a ballot", fair(), RawMotion::Prepare { ballot, removes: None }),
            ("a ballot", fair(), RawMotion::Accept { ballot, next: fair(), gone: Vec::new() }),
            (
                "the number of the roster",
                fair(),
                RawMotion::Accept { ballot: 1.into(), next: last(), gone: Vec::new() },
            ),
        ] {
            let refused = stranger.call(&Agree { roster, motion }).await.expect_err(field);
            assert!(refused.message.contains(field), "{refused}");
        }
        let greeting = Agree { roster: fair(), motion: RawMotion::Greet };
        let request = stranger.client.request::<Agree>(&greeting).header(summary::HEADER, b"r1");
        let refused = request.expect("it is short").send().await.expect_err("it is cut short");
        assert!(refused.message.contains("the header `roster`"), "{refused}");
        let refused = stranger.client.call(&greeting).await.expect_err("it has no badge");
        assert!(refused.message.contains("the header `roster`"), "{refused}");
        let refused = stranger.call(&greeting).await.expect_err("it names no request");
        assert!(refused.message.contains("the header `request`"), "{refused}");
        assert_eq!((store.stats().refused, store.shared.replica.standing.state()), (7, before));
    });
}

/// PROTOCOL.md §6.2.5: a replica refuses writes while its only peer's clock is a day ahead, and
/// accepts them once that peer has left.
#[test]
fn the_clock_of_the_only_other_replica_counts_while_it_lives() {
    check(0..1, |world| async move {
        let (stores, _) = stores_and_stranger(&world, 2, false).await;
        let keyspace = stores[0].keyspace("k").expect("a name");
        world.now_goes_wrong().clock(1, chinwag_sim::step(secs(86_400)));
        world.run_for(secs(5)).await;
        let refused = keyspace.put(1, "x", Consistency::None).await;
        assert_matches!(refused, Err(WriteError::Clock));
        world.now_goes_wrong().leave(1);
        world.run_for(secs(5)).await;
        keyspace.put(1, "x", Consistency::None).await.expect("nobody contradicts its clock");
    });
}

/// Replicas and tools of different releases call each other.
#[test]
fn the_messages_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
    chinwag::messages::check_layouts::<StoreService>("src/replica/wire.layouts")?;
    chinwag::messages::check_layouts::<crate::operator::Operator>("src/api/operator.layouts")
}

/// PROTOCOL.md §6.5.8.
#[test]
fn a_replica_has_a_gc_watermark_once_it_was_asked_for_receipts() {
    check(0..1, |world| async move {
        let (_store, stranger) = store_and_stranger(&world).await;
        let tombstones = vec![named(b"a", 6)];
        let question = AskReceipts { id: 1, storage: 0, keyspace: "k".into(), tombstones };
        stranger.call(&question).await.expect("an answer");
        let wall = world.node(1).expect("it runs").now().wall;
        let roots = Roots { ledger: ledger::Ledger::default().to_raw(wall) };
        let reply = stranger.call(&roots).await.expect("an answer");
        let ledger = reply.ledger.check(&Bounds::at(wall), b"").expect("it is valid");
        assert_eq!(ledger.watermark, Timestamp::from_raw(1));
    });
}
