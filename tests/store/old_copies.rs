//! Replicas that start on an old copy of their storage (PROTOCOL.md §6.5.9).

use std::ops::Range;
use std::sync::{Arc, Mutex};

use chinwag::Consistency::{All, None as Local, Quorum};
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, NodeId, Status};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{MemoryStorage, Storage, repair};
use chinwag_tests::cases::{case, check_cases, in_turn};
use chinwag_tests::log::Log;
use chinwag_tests::wait::until;

use crate::cluster::{Disks, Stores, contents, id};
use crate::deployment::{Deployment, End, Shape, id_of};
use crate::keeping::purging_soon;

/// The words with which a replica logs that it is an old copy.
const OLD_COPY: &str = "is an old copy";

/// Starts `count` replicas that all hold the keys 0 to 99.
async fn filled(world: &World, count: u32) -> Deployment {
    let shape = Shape { configure: purging_soon, ..Shape::new(count, count) };
    let deployment = Deployment::start(world, shape).await;
    put(&deployment, 0..100).await;
    deployment
}

async fn put(deployment: &Deployment, keys: Range<u64>) {
    deployment.keyspace(0).put_many(keys.map(|key| (key, "x")), All).await.expect("all run");
}

/// Deletes `keys`, and waits until no disk has their tombstones.
async fn delete_and_purge(deployment: &Deployment, keys: Range<u64>) {
    deployment.keyspace(0).delete_many(keys, All).await.expect("all run");
    let are_purged = || (0..deployment.hosts).all(|host| deployment.tombstones(host).count() == 0);
    deployment.until(secs(60), "the tombstones are purged", are_purged).await;
}

fn snapshot(deployment: &Deployment, host: u32) -> MemoryStorage {
    deployment.disks.snapshot(id_of(host))
}

/// Waits until all replicas are ready, and then for several exchanges. Returns the number of values
/// on each disk.
async fn settled(deployment: &Deployment) -> Vec<usize> {
    deployment.ready(0..deployment.hosts).await;
    deployment.world.run_for(secs(30)).await;
    deployment.ready(0..deployment.hosts).await;
    (0..deployment.hosts).map(|host| deployment.held(host)).collect()
}

#[test]
#[ignore = "slow"]
fn one_restored_volume_brings_no_deleted_key_back() {
    let cases = [
        case("after a crash", [0], (3, 2, End::Crash)),
        case("after a leave", [1], (3, 1, End::Leave)),
        case("the janitor", [2], (3, 0, End::Crash)),
        case("one of two", [3], (2, 1, End::Crash)),
        case("one of five", [4], (5, 3, End::Crash)),
        case("a leaver that was removed", [5], (4, 3, End::Leave)),
    ];
    check_cases(0..6, &cases, |world, (count, host, end)| async move {
        let deployment = filled(&world, count).await;
        let last_night = snapshot(&deployment, host);
        put(&deployment, 100..110).await;
        delete_and_purge(&deployment, 0..50).await;

        deployment.down([host], end).await;
        deployment.disks.restore(id_of(host), last_night);
        deployment.up([host]).await;
        assert_eq!(settled(&deployment).await, vec![60; count as usize]);
    });
}

#[test]
#[ignore = "slow"]
fn an_old_copy_gives_no_wrong_answer_after_a_stop_of_all() {
    check(0..2, |world| async move {
        let log = Log::warnings();
        let deployment = filled(&world, 3).await;
        let last_night = snapshot(&deployment, 2);
        delete_and_purge(&deployment, 0..50).await;
        world.run_for(secs(1)).await;

        deployment.down(0..3, End::Crash).await;
        deployment.disks.restore(id_of(2), last_night);
        deployment.up([2, 0, 1]).await;
        let is_open = async || deployment.running(2).is_some();
        until(&world, world.now() + secs(10), millis(1), "it is open", is_open).await;
        for _ in 0..50 {
            let level = if deployment.store(2).is_ready() { Local } else { Quorum };
            let found = deployment.keyspace(2).get(7, level).await;
            assert!(!matches!(found, Ok(Some(_))), "a deleted key returns at {level:?}");
            world.run_for(millis(5)).await;
        }

        assert_eq!(settled(&deployment).await, [50; 3]);
        assert_eq!(log.of(id_of(2).get(), OLD_COPY).len(), 1);
    });
}

#[test]
#[ignore = "slow"]
fn a_replica_that_has_joined_since_takes_no_deleted_key_from_an_old_copy() {
    check(0..1, |world| async move {
        // A new replica would take the place of an absent voter in its own data centre.
        let site = |host| if host == 2 { "west" } else { "east" };
        let shape = Shape { configure: purging_soon, site, ..Shape::new(3, 4) };
        let deployment = Deployment::start(&world, shape).await;
        put(&deployment, 0..100).await;
        let last_night = snapshot(&deployment, 2);
        delete_and_purge(&deployment, 0..50).await;
        world.run_for(secs(1)).await;

        deployment.down([2], End::Crash).await;
        deployment.sees(0, 1).await;
        deployment.up([3]).await;
        deployment.ready([3]).await;
        deployment.disks.restore(id_of(2), last_night);
        deployment.up([2]).await;
        assert_eq!(settled(&deployment).await, [50; 4]);
    });
}

/// The old copy has acknowledged a write that only an absent voter still has.
#[test]
#[ignore = "slow"]
fn an_old_copy_waits_for_the_other_holder_of_its_writes() {
    let cases = [case("it returns", [0], true), case("it is forgotten", [1], false)];
    check_cases(0..2, &cases, |world, returns| async move {
        let deployment = filled(&world, 3).await;
        let last_night = snapshot(&deployment, 2);
        delete_and_purge(&deployment, 0..50).await;
        world.run_for(secs(1)).await;
        deployment.down([0], End::Crash).await;
        deployment.keyspace(1).put(100, "x", Quorum).await.expect("two of three");

        deployment.down([1, 2], End::Crash).await;
        deployment.disks.restore(id_of(2), last_night);
        deployment.up([0, 2]).await;
        world.run_for(secs(15)).await;
        deployment.keyspace(0).get(100, Quorum).await.expect_err("it would miss the write");

        if returns {
            deployment.up([1]).await;
            assert_eq!(settled(&deployment).await, [51; 3]);
        } else {
            deployment.store(0).forget(id_of(1)).await.expect("it is dead");
            deployment.ready([0, 2]).await;
            assert_eq!([deployment.held(0), deployment.held(2)], [50; 2]);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_power_cut_during_a_purge_and_a_repair_make_no_old_copy() {
    let cases = in_turn("the cut after", [0, 4, 8, 14].map(millis));
    check_cases(0..4, &cases, |world, delay| async move {
        let log = Log::warnings();
        let deployment = filled(&world, 3).await;
        delete_and_purge(&deployment, 0..25).await;
        deployment.keyspace(0).delete_many(25..50_u64, All).await.expect("all run");

        // The purge coordinator saves its ledger first.
        let ledger = async || deployment.disks.of(id(0)).load_mark("roster").await;
        world.run_for(secs(4)).await;
        let before = ledger().await;
        let has_begun = async || ledger().await != before;
        until(&world, world.now() + secs(20), millis(1), "a purge begins", has_begun).await;
        world.run_for(delay).await;
        let wall = world.node(0).expect("it runs").now().wall;
        deployment.down(0..3, End::Crash).await;

        for host in 0..3 {
            repair(&deployment.disks.of(id(host)), wall).await.expect("it is sound");
        }
        deployment.up(0..3).await;
        assert_eq!(settled(&deployment).await, [50; 3]);
        assert_eq!(log.take(OLD_COPY), [""; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn a_restore_of_all_volumes_loses_no_write() {
    // Each case has the number of snapshots that are taken before a purge. The others follow it.
    let cases = in_turn("snapshots before a purge", [3, 1, 2, 0]);
    check_cases(0..4, &cases, |world, earlier| async move {
        let log = Log::warnings();
        let deployment = filled(&world, 3).await;
        deployment.keyspace(0).delete_many(0..50_u64, All).await.expect("all run");
        let mut snapshots = Vec::new();
        for host in 0..3 {
            if host == earlier {
                let are_purged = || deployment.tombstones(2).count() == 0;
                deployment.until(secs(60), "the tombstones are purged", are_purged).await;
            }
            put(&deployment, u64::from(100 + host)..u64::from(101 + host)).await;
            snapshots.push(snapshot(&deployment, host));
            world.run_for(millis(200)).await;
        }
        delete_and_purge(&deployment, 50..100).await;

        deployment.down(0..3, End::Crash).await;
        for (host, snapshot) in (0..).zip(snapshots) {
            deployment.disks.restore(id_of(host), snapshot);
        }
        deployment.up(0..3).await;
        assert_eq!(settled(&deployment).await, [53; 3]);

        // A snapshot from before the purge looks like an old copy to the later ones.
        let is_purge_between = earlier % 3 > 0;
        let is_spared = |host| log.of(id_of(host).get(), OLD_COPY).is_empty();
        assert!((0..3).filter(|host| !is_purge_between || *host >= earlier).all(is_spared));
    });
}

/// Only host 2 knows of the latest purges. Its word must not count again when host 1 is away.
#[test]
#[ignore = "slow"]
fn a_voter_can_leave_after_a_restore_of_all_volumes_that_were_several_purges_apart() {
    check(0..1, |world| async move {
        let deployment = filled(&world, 3).await;
        let mut snapshots = vec![snapshot(&deployment, 0), snapshot(&deployment, 1)];
        for key in 0..4 {
            delete_and_purge(&deployment, key..key + 1).await;
        }
        snapshots.push(snapshot(&deployment, 2));

        deployment.down(0..3, End::Crash).await;
        for (host, snapshot) in (0..).zip(snapshots) {
            deployment.disks.restore(id_of(host), snapshot);
        }
        deployment.up(0..3).await;
        let held = settled(&deployment).await;
        assert_eq!(held, [held[0]; 3], "the replicas agree");

        deployment.down([1], End::Leave).await;
        for key in 100..104_u64 {
            world.run_for(secs(2)).await;
            deployment.keyspace(2).put(key, "x", Quorum).await.expect("two voters run");
        }
    });
}

/// An interceptor that fails the calls of one method.
struct Refuse(&'static str);

impl Interceptor for Refuse {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.method() == self.0 { Err(Status::new(Code::Unavailable, "held")) } else { Ok(()) }
    }
}

/// The purge comes before the others have the old writes of host 2. Only its snapshot, which is a
/// little older than theirs, has them.
#[test]
#[ignore = "slow"]
fn a_restore_of_all_volumes_keeps_the_writes_that_had_not_spread() {
    check(0..1, |world| async move {
        let deployment = filled(&world, 3).await;
        world.run_for(secs(30)).await;
        let backlogged = world.node(2).expect("it runs");
        backlogged.add_interceptor(Role::Inbound, Refuse("fetch"));
        backlogged.add_interceptor(Role::Outbound, Refuse("replicate"));
        drop(backlogged);
        let values = (100..300_u64).map(|key| (key, "x"));
        deployment.keyspace(2).put_many(values, Local).await.expect("it needs no other");
        let earlier = snapshot(&deployment, 2);

        world.run_for(secs(1)).await;
        deployment.keyspace(0).delete("later", Quorum).await.expect("two of three");
        let is_purged = || deployment.store(0).stats().purged > 0;
        deployment.until(secs(35), "the tombstone is purged", is_purged).await;

        deployment.down(0..3, End::Crash).await;
        assert_eq!(deployment.held(0), 100, "the writes have spread");
        deployment.disks.restore(id_of(2), earlier);
        deployment.up(0..3).await;
        assert_eq!(settled(&deployment).await, [300; 3]);
    });
}

/// Host 2 wrote the keys itself, and has never handed them over. It meets host 0 long before it
/// hears host 1, so it cannot know yet that it is an old copy.
#[test]
#[ignore = "slow"]
fn an_old_copy_brings_back_none_of_its_own_writes_before_it_notices() {
    check(0..1, |world| async move {
        let deployment = filled(&world, 3).await;
        let values = (100..110_u64).map(|key| (key, "x"));
        deployment.keyspace(2).put_many(values, All).await.expect("all run");
        let last_night = snapshot(&deployment, 2);
        delete_and_purge(&deployment, 100..110).await;
        world.run_for(secs(1)).await;

        for role in [Role::Inbound, Role::Outbound] {
            world.node(1).expect("it runs").add_interceptor(role, Refuse("roots"));
        }
        deployment.down([2], End::Crash).await;
        deployment.disks.restore(id_of(2), last_night);
        deployment.up([2]).await;
        world.run_for(secs(3)).await;
        assert_eq!(deployment.held(0), 100, "deleted keys return");
        assert!(deployment.store(0).stats().forgotten > 0, "host 2 has offered them");

        deployment.down([1], End::Crash).await;
        deployment.up([1]).await;
        assert_eq!(settled(&deployment).await, [100; 3]);
    });
}

/// Host 2 could confirm a purge, but the others cannot compare themselves with it from before the
/// writes until it is restored.
#[test]
#[ignore = "slow"]
fn a_purge_waits_until_the_voters_have_compared_themselves() {
    check(0..1, |world| async move {
        let deployment = filled(&world, 3).await;
        world.node(2).expect("it runs").add_interceptor(Role::Inbound, Refuse("roots"));
        world.run_for(secs(1)).await;
        put(&deployment, 100..110).await;
        let last_night = snapshot(&deployment, 2);
        deployment.keyspace(0).delete_many(100..110_u64, All).await.expect("all run");
        world.run_for(secs(15)).await;

        deployment.down([2], End::Crash).await;
        deployment.disks.restore(id_of(2), last_night);
        deployment.up([2]).await;
        assert_eq!(settled(&deployment).await, [100; 3], "deleted keys return");
        assert_eq!(deployment.tombstones(0).count(), 0, "purges stay blocked");
    });
}

/// The keyspace of the keys that an [`OldVolume`] would bring back.
pub(crate) const KEYSPACE: &str = "old";

/// The swarm's act: a snapshot that one host mounts at its next start.
#[derive(Clone, Default)]
pub(crate) struct OldVolume(Arc<Mutex<Option<(NodeId, MemoryStorage)>>>);

impl OldVolume {
    /// Takes the snapshot of a drawn host, deletes its keys, and waits until they are purged. Then
    /// schedules a restart of that host.
    pub(crate) async fn prepare(
        &self,
        world: &World,
        disks: &Disks,
        stores: &Stores,
        hosts: usize,
    ) {
        let host = world.choose(u32::try_from(hosts).expect("few"));
        let keyspace = stores.at(0).expect("it runs").keyspace(KEYSPACE).expect("a name");
        keyspace.put_many((0..10_u64).map(|key| (key, "x")), All).await.expect("all run");
        let snapshot = disks.snapshot(id_of(host));

        keyspace.delete_many(0..10_u64, All).await.expect("all run");
        let are_purged = async || (0..hosts).all(|host| contents(&disks.of(id(host))).is_empty());
        until(world, world.now() + secs(30), millis(100), "they are purged", are_purged).await;

        *self.0.lock().expect("whole") = Some((id_of(host), snapshot));
        let at = world.now() + secs(1 + u64::from(world.choose(30)));
        world.at(at).lasting(secs(1)).crash(host);
    }

    /// Replaces the disk of `node` if the snapshot is its own, and returns whether it did.
    pub(crate) fn mount(&self, disks: &Disks, node: NodeId) -> bool {
        let own = self.0.lock().expect("whole").take_if(|(owner, _)| *owner == node);
        let Some((_, snapshot)) = own else { return false };
        disks.restore(node, snapshot);
        true
    }
}
