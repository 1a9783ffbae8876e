//! Every node writes the same few keys under random faults. Meanwhile the storages call back into
//! their nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use chinwag::protocol::rng::Rng;
use chinwag::{Bytes, Consistency, Node, NodeId};
use chinwag_sim::{Finding, World, check, millis, secs};
use chinwag_store::{Document, Keyspace, MemoryStorage, Storage, StoreExtension};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::failing::{DiskFault, Failing, failing};
use chinwag_tests::seeds;
use futures_lite::future::zip;

use super::cluster::{Disk, Disks, Stores, alike_within, open_disk, quick};
use super::old_copies::{self, OldVolume};
use super::oracle::{Past, UserLog};
use super::rewriting::{self, Rewrites};

pub(crate) const HOSTS: usize = 5;
const KEYS: u32 = 6;
/// The most hosts that lose their storage. They are a minority.
const LOSERS_MAX: usize = 2;
/// The duration of the writes and faults, in seconds.
pub(crate) const TIME: u64 = 40;

/// Counts of events, which show that the runs have exercised the rules.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Met {
    /// The result of `UserLog::counts`.
    writes: [usize; 4],
    losses: usize,
    purged: u64,
    purges_failed: u64,
    stale: u64,
    fetched: u64,
    pushed: u64,
    /// Calls of storages back into their nodes.
    called_back: u64,
    /// Reads that had to see an earlier write.
    looked: usize,
    /// Messages refused because their sender was forgotten.
    forgotten: u64,
    dropped: u64,
    /// Writes that followed an abandoned one, and were checked.
    rewritten: u64,
}

/// Runs one read, write or delete, and records its result.
pub(crate) async fn operate(
    keyspace: Keyspace,
    node: Node,
    choice: [u32; 3],
    number: u64,
    user_log: Arc<Mutex<UserLog>>,
) {
    let [key, what, level] = choice;
    let key = u64::from(key);
    let level = [
        Consistency::None,
        Consistency::One,
        Consistency::Quorum,
        Consistency::Quorum,
        Consistency::All,
    ][level as usize];
    let is_promised = matches!(level, Consistency::Quorum | Consistency::All);
    match what {
        0..3 => {
            let value = Bytes::from(format!("{number} by {}", node.id()));
            let begun = user_log.lock().expect("whole").begin(key, Some(value.clone()), node.id());
            let outcome = keyspace.put(key, value, level).await.into();
            user_log.lock().expect("whole").end(begun, outcome, is_promised);
        }
        3 => {
            let begun = user_log.lock().expect("whole").begin(key, None, node.id());
            let outcome = keyspace.delete(key, level).await.into();
            user_log.lock().expect("whole").end(begun, outcome, is_promised);
        }
        _ => {
            let promised = user_log.lock().expect("whole").promised(key).filter(|_| is_promised);
            if let Ok(mut found) = keyspace.documents([key], level).await {
                user_log.lock().expect("whole").read(key, found.remove(0), promised);
            }
        }
    }
}

/// Starts an operation on all running hosts at once every 200 ms, so that timestamps tie.
async fn users_write(world: &World, stores: &Stores, user_log: &Arc<Mutex<UserLog>>) {
    for number in 0..TIME * 5 {
        for host in 0..HOSTS {
            let choice = [world.choose(KEYS), world.choose(5), world.choose(5)];
            let index = u32::try_from(host).expect("few");
            let (Some(node), Some(store)) = (world.node(index), stores.at(host)) else {
                continue;
            };
            let keyspace = store.keyspace("k").expect("a name");
            let user_log = user_log.clone();
            node.clone()
                .spawn(async move { operate(keyspace, node, choice, number, user_log).await });
        }
        world.run_for(millis(200)).await;
    }
}

/// The settings of a run.
#[derive(Clone, Copy)]
pub(crate) struct Scene<S> {
    /// Schedules the faults that occur while users write.
    pub(crate) trouble: fn(&World),
    /// Wraps a disk in the storage under test.
    pub(crate) open: fn(Disk) -> S,
    /// Whether the first hosts that come back do so with an empty disk.
    pub(crate) loses_disks: bool,
    /// Whether a drawn host restarts once on an old copy of its disk.
    pub(crate) restores_volume: bool,
    /// Selects the documents that must be equal on all replicas in the end.
    pub(crate) looked_at: fn(&Document) -> bool,
    /// Whether replicas that are away for some seconds, or leave, are forgotten (PROTOCOL.md
    /// §6.8.6).
    pub(crate) forgets: bool,
    /// Whether a drawn host also has a writer that abandons writes.
    pub(crate) rewrites: bool,
    /// Whether all hosts run without their volumes for a while.
    pub(crate) unmounts: bool,
}

impl<S> Scene<S> {
    /// Returns a scene in which no disk is lost and no replica is forgotten.
    pub(crate) fn new(trouble: fn(&World), open: fn(Disk) -> S) -> Self {
        let looked_at = |_: &Document| true;
        Self {
            trouble,
            open,
            loses_disks: false,
            restores_volume: false,
            looked_at,
            forgets: false,
            rewrites: true,
            unmounts: false,
        }
    }
}

/// Schedules random faults.
pub(crate) fn swarm(world: &World) {
    world.swarm(secs(TIME));
}

/// Crashes all hosts at once just after the last writes, and restarts them a second later.
pub(crate) fn power_failure(world: &World) {
    let at = world.now() + secs(TIME) - millis(150) + millis(u64::from(world.choose(100)));
    (0..HOSTS).for_each(|host| {
        world.at(at).lasting(secs(1)).crash(u32::try_from(host).expect("few"));
    });
}

/// Schedules random faults, and a rolling restart of all hosts.
fn restarts(world: &World) {
    swarm(world);
    for host in 0..u32::try_from(HOSTS).expect("few") {
        let at = world.now() + secs(2 + 7 * u64::from(host));
        world.at(at).lasting(secs(1 + u64::from(world.choose(6)))).leave(host);
    }
}

/// Restarts all hosts without their volumes, and some seconds later with them.
async fn start_without_volumes(world: &World, are_unmounted: &AtomicBool) {
    for unmounts in [true, false] {
        world.run_for(secs(6 + u64::from(world.choose(8)))).await;
        are_unmounted.store(unmounts, Ordering::Relaxed);
        for host in 0..u32::try_from(HOSTS).expect("few") {
            world.now_goes_wrong().lasting(secs(1)).crash(host);
        }
    }
}

fn forgetful(extension: StoreExtension) -> StoreExtension {
    quick(extension).forget_after(secs(15))
}

/// Runs one seed, and panics if a promise is broken.
pub(crate) async fn users_write_and_things_go_wrong<S: Storage>(
    world: &World,
    scene: Scene<S>,
) -> Met {
    let Scene {
        trouble,
        open,
        loses_disks,
        restores_volume,
        looked_at,
        forgets,
        rewrites,
        unmounts,
    } = scene;
    let (disks, losers) = (Disks::default(), Arc::new(Mutex::new(BTreeSet::new())));
    let starts = Mutex::new(BTreeMap::new());
    let called_back = Arc::new(AtomicU64::new(0));
    let (opened, lost, calls) = (disks.clone(), losers.clone(), called_back.clone());
    let are_unmounted = Arc::new(AtomicBool::new(false));
    let lacks_volume = are_unmounted.clone();
    let old_volume = OldVolume::default();
    let restored = old_volume.clone();
    let boot = move |node: &Node| {
        if lacks_volume.load(Ordering::Relaxed) {
            return open(open_disk(MemoryStorage::new(), node));
        }
        let mut starts = starts.lock().expect("whole");
        let count = starts.entry(node.id()).or_insert(0);
        *count += 1;
        let mut lost = lost.lock().expect("whole");
        if loses_disks && *count == 2 && lost.len() < LOSERS_MAX {
            opened.lose(node.id());
            lost.insert(node.id());
        }
        if restored.mount(&opened, node.id()) {
            lost.insert(node.id());
        }
        let mut disk = open_disk(opened.of(node.id()), node);
        disk.hooks.called_back = Some(calls.clone());
        open(disk)
    };
    let configure = if forgets { forgetful } else { quick };
    let stores = Stores::start(world, HOSTS, boot, configure).await;
    if restores_volume {
        old_volume.prepare(world, &disks, &stores, HOSTS).await;
    }
    trouble(world);
    let user_log = Arc::new(Mutex::new(UserLog::default()));
    let rewritten = Arc::new(Rewrites::default());
    if rewrites {
        let host = world.choose(u32::try_from(HOSTS).expect("few"));
        let runtime = world.node(host).expect("no fault has begun").runtime();
        rewritten.spawn(&runtime, &stores.at(host as usize).expect("it runs"), millis(200));
    }
    let writing = users_write(world, &stores, &user_log);
    if unmounts {
        zip(writing, start_without_volumes(world, &are_unmounted)).await;
    } else {
        writing.await;
    }
    rewritten.stop();
    world.calm().converges_within(secs(200)).await;
    // Pending operations finish, and nodes notice the connections that the faults have broken.
    world.run_for(secs(40)).await;
    let up = |host: &usize| world.node(u32::try_from(*host).expect("few")).is_some();
    let hosts: Vec<usize> = (0..HOSTS).filter(up).collect();
    let mut held = alike_within(world, &disks, &hosts, secs(60), looked_at).await;
    held.retain(|(keyspace, _), _| keyspace != rewriting::KEYSPACE);
    let mut revived = held.extract_if(.., |(keyspace, _), _| keyspace == old_copies::KEYSPACE);
    assert!(revived.all(|(_, document)| document.is_tombstone()), "a deleted key returns");
    drop(revived);
    rewritten.assert_none_undone();
    let losers = losers.lock().expect("whole").clone();
    // A host that is still down excuses the loss of the writes that only it holds.
    let down = (0..HOSTS).filter(|host| !up(host)).map(|host| NodeId::new(host as u64 + 1));
    let gone = losers.iter().copied().chain(down).collect();
    let past = Past { gone, forgets, count: HOSTS };
    user_log.lock().expect("whole").check(&held, &past).unwrap_or_else(|why| panic!("{why}"));
    reads_agree(&stores, &hosts).await;
    let (writes, looked) = {
        let user_log = user_log.lock().expect("whole");
        (user_log.counts(), user_log.looked())
    };
    let mut met = Met {
        writes,
        looked,
        rewritten: rewritten.checked(),
        losses: losers.len(),
        called_back: called_back.load(Ordering::Relaxed),
        ..Met::default()
    };
    for stats in hosts.iter().filter_map(|host| Some(stores.at(*host)?.stats())) {
        met.purged += stats.purged;
        met.purges_failed += stats.purges_failed;
        met.stale += stats.stale;
        met.fetched += stats.fetched;
        met.pushed += stats.pushed;
        met.forgotten += stats.forgotten;
        met.dropped += stats.dropped;
        assert_eq!(stats.refused, 0, "nobody talks nonsense: {stats:?}");
        assert!(forgets || restores_volume || stats.dropped == 0, "nobody is forgotten: {stats:?}");
    }
    met
}

/// Checks that, after the faults, a local read on each replica agrees with a quorum.
async fn reads_agree(stores: &Stores, hosts: &[usize]) {
    let together = match hosts.len() {
        HOSTS => Consistency::All,
        live if live > HOSTS / 2 => Consistency::Quorum,
        // The seed has killed most replicas for good, so the rest are right to refuse.
        _ => Consistency::None,
    };
    for key in 0..u64::from(KEYS) {
        let mut values = Vec::new();
        for host in hosts {
            let store = stores.at(*host).expect("it runs");
            let keyspace = store.keyspace("k").expect("a name");
            for level in [Consistency::None, together] {
                let value = keyspace.get(key, level).await;
                values.push(value.unwrap_or_else(|error| panic!("after the calm: {error}")));
            }
        }
        assert!(values.windows(2).all(|pair| pair[0] == pair[1]), "{key}: {values:?}");
    }
}

/// Runs seeds, and checks that they have exercised the rules.
#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_and_all_become_equal() {
    let cases = [
        case("all disks stay", [0], (false, false)),
        case("disks are lost", [1], (true, false)),
        case("one old volume is restored", [2], (false, true)),
    ];
    let all = Mutex::new(Vec::new());
    check_cases(seeds!(quick: 2, whole: 36), &cases, |world, (loses_disks, restores_volume)| {
        let all = &all;
        async move {
            let scene = Scene { loses_disks, restores_volume, ..Scene::new(swarm, |disk| disk) };
            let met = users_write_and_things_go_wrong(&world, scene).await;
            all.lock().expect("whole").push(met);
        }
    });
    let all = all.into_inner().expect("whole");
    let sum = |of: fn(&Met) -> u64| all.iter().map(of).sum::<u64>();
    let met = [
        ("succeeded", sum(|met| met.writes[0] as u64)),
        ("kept", sum(|met| met.writes[1] as u64)),
        ("unknown", sum(|met| met.writes[3] as u64)),
        ("rewritten", sum(|met| met.rewritten)),
        ("losses", sum(|met| met.losses as u64)),
        ("purged", sum(|met| met.purged)),
        ("purges failed", sum(|met| met.purges_failed)),
        ("fetched", sum(|met| met.fetched)),
        ("pushed", sum(|met| met.pushed)),
        ("called back", sum(|met| met.called_back)),
        ("reads that had to see a write", sum(|met| met.looked as u64)),
    ];
    println!("{} seeds met {met:?}, stale {}", all.len(), sum(|met| met.stale));
    // A single seed may miss a kind of event.
    if all.len() >= 30 {
        assert!(met.iter().all(|(_, count)| *count > 0), "{met:?}");
    }
}

#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_when_the_power_fails() {
    check(seeds!(quick: 1, whole: 8), |world| async move {
        let scene = Scene::new(power_failure, |disk| disk);
        let met = users_write_and_things_go_wrong(&world, scene).await;
        assert!(met.writes[0] > 500, "{met:?}");
    });
}

/// PROTOCOL.md §6.8.7.
#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_when_all_start_without_volumes() {
    check(seeds!(quick: 1, whole: 3), |world| async move {
        let scene = Scene { unmounts: true, ..Scene::new(swarm, |disk| disk) };
        users_write_and_things_go_wrong(&world, scene).await;
    });
}

/// PROTOCOL.md §6.5.6, §6.8.6: a write that all replicas acknowledged survives. The replicas
/// converge and take writes again.
#[test]
#[ignore = "slow"]
fn nothing_that_all_have_had_is_lost_when_replicas_are_forgotten() {
    let all = Mutex::new((0, 0, 0));
    check(seeds!(quick: 2, whole: 12), |world| {
        let all = &all;
        async move {
            let scene = Scene { forgets: true, ..Scene::new(restarts, |disk| disk) };
            let met = users_write_and_things_go_wrong(&world, scene).await;
            let mut all = all.lock().expect("whole");
            *all = (all.0 + met.purged, all.1 + met.forgotten, all.2 + met.dropped);
        }
    });
    let (purged, forgotten, dropped) = all.into_inner().expect("whole");
    println!("purged {purged}, refused as forgotten {forgotten}, dropped {dropped}");
    assert!(purged > 0, "no purge has come about");
}

/// Makes a disk fail in about a quarter of the seconds from the 10th to the 30th after its start.
fn now_and_then(below: Disk) -> Failing<Disk> {
    let node = below.hooks.node.clone();
    let (start, seed) = node
        .upgrade()
        .map(|it| (it.now().mono, it.epoch().get() ^ it.id().get() << 48))
        .expect("it starts");
    let fault = move || {
        let second = node.upgrade()?.now().mono.since(start).as_secs();
        let drawn = Rng::new(seed ^ second).index(4 * DiskFault::ALL.len());
        DiskFault::ALL.get(drawn).copied().filter(|_| (10..30).contains(&second))
    };
    failing(below, fault)
}

/// PROTOCOL.md §6.1.3.
#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_when_disks_fail_and_fill() {
    check(seeds!(quick: 1, whole: 6), |world| async move {
        world.tolerate(Finding::Panic); // one of the storage's faults
        users_write_and_things_go_wrong(&world, Scene::new(swarm, now_and_then)).await;
    });
}
