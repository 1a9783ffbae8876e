//! A seeded operator that makes several changes at once, while hosts lose power, the network splits
//! and narrow links hold backlogs.
//!
//! | oracle | the promise that it checks |
//! |---|---|
//! | a read misses a write | a `Quorum` read sees every acknowledged `Quorum` write, or fails |
//! | a get or an export misses a write | grouped reads and backups see those writes too |
//! | two sides write | at most one side of a partition writes at `Quorum` |
//! | a deleted key returns | no `Quorum` read finds a value from before an acknowledged delete |
//! | a ready replica lacks a write | a new replica is ready only with all earlier `Quorum` writes |
//! | a site's read misses a write | `LocalQuorum` sees its site's writes, and `EachQuorum` all |
//! | a write is lost | each acknowledged write of any level reaches every replica |
//! | a loss is not named | forgetting the last holder of a write logs a warning |
//! | purges stay blocked | in the end, every tombstone is purged |
//! | a tombstone stays | while hosts keep dying, no voter keeps one for twice `forget_after` |
//! | a version has two values | each of several concurrent writes gets its own version |
//! | a site is skipped | an `EachQuorum` write reaches each site that is not abandoned |
//! | a leave ends the majority | two replicas write at `Quorum` beside a site that is stopped |
//! | forget returns early | while a majority is live, `forget` returns after the removal |
//! | replicas differ | in the end, all disks hold the same documents and tombstones |
//! | a replica waits without need | beside a sick voter it gets ready, unless that is unsafe |
//! | a replica hides its reason | a replica that must wait for a sick voter names it |
//! | a healthy majority fails | it serves beside sick voters, and no waiting replica prevents that |
//! | an empty store is ready | replicas that all lack their volumes wait, and take no write |
//! | a jam | after the faults, every replica is ready, reads and writes, with no further `forget` |
//!
//! The operator does every task of `docs/store-operations.md`, and keeps to the guide's limits:
//!
//! - It loses one disk or host at a time, while no voter is stopped for good.
//! - It empties no store's only disk, and replaces a host only while the others are a majority.
//! - It restores one volume at a time, once the store has purged since the snapshot.
//! - It gives all disks new ids only while no link or host fails.
//! - It loses a majority only when all replicas have all writes.
//!
//! An oracle excuses a failure in these cases, for which the guide promises nothing:
//!
//! - A jam: a fault came while replicas were stopped for good, and those are now half of the
//!   voters. The store must work once they start again.
//! - A site's read: a site has changed by several voters at once, or during a partition or power
//!   cut, and the write has not reached every replica since.
//! - A lost write below `Quorum`: each holder was forgotten, or had not handed over when it was
//!   destroyed or `forget_after` passed. A holder is any replica that has acknowledged the write or
//!   has it on its disk, voter or not.
//! - A second store, where `may_found` allows one: until all replicas are ready, each store may
//!   write and may miss the other's writes. A key that was deleted before the merge may have any
//!   value. A replica must still read the writes that it has acknowledged to others, and no other
//!   loss is excused.

mod changes;
mod deaths;
mod excuses;
mod faults;
mod restoring;
mod setups;
mod sickness;
mod sites;
mod users;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::Consistency::{EachQuorum, LocalQuorum};
use chinwag::{Config, NodeId};
use chinwag_sim::{World, millis, secs};
use chinwag_store::{ReplicaState, Store, StoreExtension};
use chinwag_tests::cases::check_cases;
use chinwag_tests::log::Log;
use chinwag_tests::seeds;
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

use super::cluster::equal_within;
use super::deployment::{Deployment, Shape, id_of};
use changes::Change;
use excuses::Excuses;
use faults::Fault;
use setups::{Setup, setups};
use sites::SiteUsers;
use users::Users;

const HOSTS: u32 = 18;
const EPISODES: usize = 4;
const REPLICAS_MAX: usize = 7;
/// The `forget_after` of all runs. It also replaces the hour in which a leaver may be restarting.
const LONG: Duration = secs(50);

fn hurried(extension: StoreExtension) -> StoreExtension {
    let extension = extension.timeout(secs(2)).exchange_interval(secs(4));
    extension.purge_interval(secs(2)).purge_after(secs(6)).forget_after(LONG)
}

/// The kinds of run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    /// The store begins with three to seven replicas.
    Usual,
    /// The store begins with one to three replicas. A new replica is judged within 20 ms of
    /// becoming ready, which may be before it votes.
    Small,
    /// The store begins with two replicas in each of two sites. The operator stops one of the sites
    /// whenever it can, which other runs seldom do without a fault.
    TwoSites,
    /// The nodes use `Config::wan`, so a successor starts long before a death is seen. The operator
    /// replaces dead hosts whenever it can.
    Wan,
    /// The operator cuts off a new replica that takes writes, whenever it can.
    NewWriters,
    /// The replicas have no `may_found`. In every second episode, all start without their volumes.
    Unmounted,
    /// The operator restores one old volume in each episode.
    OldVolumes,
    /// The first episode is one step beside sick voters, which stay so until it is judged. In some
    /// runs, any change follows, with a passing sickness among its faults.
    Sick,
}

struct Operator {
    deployment: Deployment,
    log: Log,
    users: Users,
    site_users: SiteUsers,
    size: Size,
    site: fn(u32) -> &'static str,
    /// The size of the smallest quorum: two with `replicas_at_least(3)`, and otherwise one.
    fewest: usize,
    /// Whether the episode has no fault but delays.
    is_calm: Cell<bool>,
    /// Whether the episode has neither a partition nor a power cut.
    is_connected: Cell<bool>,
    /// Whether the users are paused, and so start no reads or writes.
    are_users_paused: Cell<bool>,
    /// The hosts that are meant to run a replica.
    replicas: RefCell<Vec<u32>>,
    /// The next host that has never run.
    unused: Cell<u32>,
    history: RefCell<Vec<String>>,
    may_found: bool,
    /// Whether empty replicas may found a second store in this episode.
    may_split: Cell<bool>,
    excuses: RefCell<Excuses>,
    /// The number of the operator's own writes, which makes each value unique.
    probes: Cell<u32>,
    jams: Cell<u64>,
    merges: Cell<u64>,
}

impl Operator {
    fn draw<T: Copy>(&self, among: &[T]) -> T {
        among[self.deployment.world.choose(u32::try_from(among.len()).expect("few")) as usize]
    }

    /// Returns up to `count` of the replicas, in any order.
    fn some(&self, count: usize) -> Vec<u32> {
        let mut rest = self.replicas.borrow().clone();
        let next = |_| {
            let host = self.draw(&rest);
            rest.retain(|other| *other != host);
            host
        };
        (0..count.min(self.count())).map(next).collect()
    }

    fn count(&self) -> usize {
        self.replicas.borrow().len()
    }

    fn is_replica(&self, node: NodeId) -> bool {
        self.replicas.borrow().iter().any(|host| id_of(*host) == node)
    }

    fn note(&self, what: &str) {
        let world = &self.deployment.world;
        world.note(what);
        self.history.borrow_mut().push(format!("\n  {:.1?}: {what}", world.now()));
    }

    async fn pause(&self, among_millis: &[u64]) {
        self.deployment.world.run_for(millis(self.draw(among_millis))).await;
    }

    fn fail(&self, why: &str) -> ! {
        panic!("{why}{}{}", self.history.borrow().concat(), self.deployment.describe());
    }

    /// Makes one change during up to four faults, and checks the oracles afterwards.
    async fn episode(&self, number: usize) -> Change {
        let changes = self.changes();
        let preferred: &[Change] = match self.size {
            Size::TwoSites => &[Change::StopSite],
            Size::Wan => &[Change::RepeatedDeaths, Change::ReplaceHost, Change::RestartAll],
            Size::NewWriters => &[Change::InterruptedJoin],
            Size::OldVolumes => &[Change::RestoreVolume],
            Size::Unmounted if number % 2 == 1 => &[Change::StartWithoutVolumes],
            Size::Usual | Size::Small | Size::Sick | Size::Unmounted => &[],
        };
        let preferred = preferred.iter().copied().find(|it| changes.contains(it));
        let change = preferred.unwrap_or_else(|| self.draw(&changes));
        let faults = self.draw_faults(change);
        self.is_calm.set(faults.iter().all(|fault| *fault == Fault::Delay));
        self.is_connected.set(faults.iter().all(|it| matches!(it, Fault::Delay | Fault::Backlog)));
        self.may_split.set(self.may_found && change.has_empty_disks());
        self.users.note_episode();
        self.note(&format!("{change:?} with {faults:?}, of {:?}", self.replicas.borrow()));
        // The faults are polled first, so that they draw their hosts before the change adds any.
        zip(join_all(faults.iter().map(|it| self.suffer(*it, change))), self.make(change)).await;
        let stopped = (0..self.unused.get()).filter(|host| !self.replicas.borrow().contains(host));
        self.recovers(if self.is_calm.get() { Vec::new() } else { stopped.collect() }).await;
        change
    }

    /// Waits until each replica is ready, and counts every other one as ready.
    async fn are_ready(&self) -> bool {
        let (deployment, replicas) = (&self.deployment, self.replicas.borrow().clone());
        let votes = |host: u32, of: &u32| deployment.state(host, *of) == Some(ReplicaState::Ready);
        let is_ready =
            |host: &u32| deployment.is_ready(*host) && replicas.iter().all(|of| votes(*host, of));
        deployment.within(secs(70) + self.detection_lag(), || replicas.iter().all(is_ready)).await
    }

    /// Checks that the store works again. The hosts `stopped` may be needed for that.
    async fn recovers(&self, stopped: Vec<u32>) {
        let replicas = self.replicas.borrow().clone();
        self.deployment.up(replicas).await;
        let mut works = self.works().await;
        let stopped = self.needed(stopped);
        if works.is_err() && !stopped.is_empty() {
            self.note(&format!("start {stopped:?} again"));
            self.jams.set(self.jams.get() + 1);
            self.replicas.borrow_mut().extend(&stopped);
            self.deployment.up(stopped).await;
            works = self.works().await;
        }
        if works.is_ok() && !self.pending().is_empty() {
            self.settle_hand_overs().await;
            works = self.works().await;
        }
        if works.is_ok() {
            works = self.sites_work().await;
        }
        if let Err(why) = self.verdict().and(works.map_err(|why| format!("a jam: {why}"))) {
            self.fail(&why);
        }
    }

    /// Returns how much later than with `Config::lan` a death may be seen. Unlike a real
    /// `forget_after`, `LONG` is too short to cover that.
    fn detection_lag(&self) -> Duration {
        if self.size == Size::Wan { secs(60) } else { Duration::ZERO }
    }

    fn has_sites(&self) -> bool {
        (self.site)(0) != (self.site)(1)
    }

    /// Returns how many results of `Users` and of `SiteUsers` were judged, or the violations.
    fn verdict(&self) -> Result<(u64, u64), String> {
        Ok((self.users.verdict()?, self.site_users.verdict()?))
    }

    /// Returns the `stopped` voters without which some replica has no live majority.
    fn needed(&self, mut stopped: Vec<u32>) -> Vec<u32> {
        let missing = |host| {
            let store = self.deployment.running(host)?;
            let ready = store.roster().into_values().filter(|it| *it == ReplicaState::Ready);
            Some(store.missing()).filter(|missing| missing.len() >= ready.count())
        };
        let missing: Vec<NodeId> = (0..HOSTS).filter_map(missing).flatten().collect();
        stopped.retain(|host| missing.contains(&id_of(*host)));
        stopped
    }

    /// Has each replica read every key and write one.
    async fn works(&self) -> Result<(), String> {
        if !self.are_ready().await {
            return Err("not all replicas are ready".into());
        }
        self.merges.set(self.merges.get() + u64::from(self.excuse_second_store()));
        let replicas = self.replicas.borrow().clone();
        for host in replicas {
            self.retrying(LONG, async || self.uses_quorum(host).await).await?;
        }
        Ok(())
    }

    async fn uses_quorum(&self, host: u32) -> Result<(), String> {
        let keyspace = self.deployment.keyspace(host);
        self.users.read(&keyspace, host, self.users.keys()).await?;
        let round = self.probes.replace(self.probes.get() + 1);
        self.users.write(&keyspace, (u64::from(u32::MAX), host, round), false).await
    }

    /// Makes each replica read and write at `LocalQuorum` and `EachQuorum`. Then checks that all
    /// earlier writes of `SiteUsers` reach every replica.
    async fn sites_work(&self) -> Result<(), String> {
        let (users, replicas) = (&self.site_users, self.replicas.borrow().clone());
        let stores: Vec<Store> = replicas.iter().map(|host| self.deployment.store(*host)).collect();
        let uses_all = async || {
            for (host, store) in replicas.iter().zip(&stores) {
                for level in [LocalQuorum, EachQuorum] {
                    users.read(store, *host, level).await?;
                    users.write(store, *host, level, 1).await?;
                }
            }
            Ok::<(), String>(())
        };
        // With fewer replicas than `replicas_at_least`, each site counts the missing ones as its
        // own, so these levels can fail.
        if self.has_sites() && (self.fewest == 1 || replicas.len() >= 3) {
            // A site whose last voter has stopped for good counts until `forget_after`.
            self.retrying(3 * LONG, uses_all).await?;
        }
        users.note_order(&replicas);
        let keys = users.written();
        let has_spread = async || {
            let lacking = SiteUsers::lacking(&keys, &stores).await;
            lacking.into_iter().all(|key| users.may_be_lost(key)).then_some(()).ok_or(())
        };
        let _judged_below = self.retrying(LONG, has_spread).await;
        users.judge_spread(&keys, &SiteUsers::lacking(&keys, &stores).await);
        Ok(())
    }

    /// Repeats `attempt` each second, until it succeeds or `time` has passed. Connections that died
    /// in a partition may fail the first tries.
    async fn retrying<E>(
        &self,
        time: Duration,
        attempt: impl AsyncFn() -> Result<(), E>,
    ) -> Result<(), E> {
        let until = self.deployment.world.now() + time;
        loop {
            match attempt().await {
                Err(_) if self.deployment.world.now() <= until => self.pause(&[1_000]).await,
                result => return result,
            }
        }
    }
}

/// Counts of events, which show that the runs have exercised the oracles.
#[derive(Debug, Default)]
struct Met {
    changes: BTreeSet<Change>,
    episodes: usize,
    judged: u64,
    judged_of_sites: u64,
    jams: u64,
    merges: u64,
    /// The steps after which a replica had to wait for a sick voter.
    waits: u64,
}

/// Returns whether the replica on `host` votes.
fn votes(store: &Store, host: u32) -> bool {
    store.roster().get(&id_of(host)) == Some(&ReplicaState::Ready)
}

async fn run(world: &World, setup: Setup, met: &Mutex<Met>) {
    let Setup { size, replicas: first, site, fewest } = setup;
    let mut shape = Shape { configure: hurried, site, ..Shape::new(first, HOSTS) };
    if size == Size::Wan {
        shape.preset = Config::wan;
    }
    if fewest > 1 {
        shape.configure = |extension| hurried(extension).replicas_at_least(3);
    }
    let operator = Operator {
        log: Log::warnings(),
        deployment: Deployment::start(world, shape).await,
        users: Users::default(),
        site_users: SiteUsers::new(shape.site),
        size,
        site: shape.site,
        fewest,
        is_calm: Cell::new(true),
        is_connected: Cell::new(true),
        are_users_paused: Cell::new(false),
        replicas: RefCell::new((0..first).collect()),
        unused: Cell::new(first),
        history: RefCell::default(),
        may_found: !matches!(size, Size::Sick | Size::Unmounted) && world.choose(3) > 0,
        may_split: Cell::new(false),
        excuses: RefCell::default(),
        probes: Cell::new(0),
        jams: Cell::new(0),
        merges: Cell::new(0),
    };
    if !operator.may_found {
        // A lone replica founds its store with the first write.
        operator.uses_quorum(0).await.expect("all are ready");
        operator.deployment.forbid_founding();
    }
    if size == Size::Unmounted {
        operator.deployment.found_by_default();
    }
    operator.site_users.note_order(&operator.replicas.borrow());
    let users = async {
        for round in 0..u32::MAX {
            if !operator.are_users_paused.get() {
                operator.users.act(&operator.deployment, round);
                operator.users.judge_ready(&operator.deployment, |store, host| {
                    votes(store, host) && store.is_ready()
                });
                operator.site_users.act(&operator.deployment, operator.has_sites());
            }
            operator.watch_absences();
            operator.watch_merges();
            world.run_for(millis(500)).await;
        }
    };
    let episodes = async {
        world.run_for(secs(2)).await;
        let mut count = EPISODES;
        if size == Size::Sick {
            let has_waited = operator.step_beside_sick_voters().await;
            met.lock().expect("whole").waits += u64::from(has_waited);
            count = operator.draw(&[0, 0, 0, 1]);
        }
        met.lock().expect("whole").episodes += count;
        for number in 0..count {
            let change = operator.episode(number).await;
            met.lock().expect("whole").changes.insert(change);
        }
    };
    let observer = async {
        if size != Size::Small {
            return std::future::pending().await;
        }
        loop {
            operator.users.judge_ready(&operator.deployment, |store, _| store.is_ready());
            world.run_for(millis(20)).await;
        }
    };
    or(or(episodes, users), observer).await;
    let hosts: Vec<_> = operator.replicas.borrow().iter().map(|host| *host as usize).collect();
    let deployment = &operator.deployment;
    let first = deployment.store(operator.replicas.borrow()[0]);
    if !deployment.within(2 * LONG, || first.stats().tombstones == 0).await {
        operator.fail("purges stay blocked");
    }
    let host = operator.replicas.borrow()[0];
    operator.users.export(&first, host).await.unwrap_or_else(|why| operator.fail(&why));
    equal_within(world, &operator.deployment.disks, &hosts, secs(90)).await;
    let mut met = met.lock().expect("whole");
    let (judged, judged_of_sites) = operator.verdict().unwrap_or_else(|why| operator.fail(&why));
    met.judged += judged;
    met.judged_of_sites += judged_of_sites;
    met.jams += operator.jams.get();
    met.merges += operator.merges.get();
}

#[test]
#[ignore = "slow"]
fn quorum_holds_whatever_an_operator_does() {
    let cases = setups(Size::Usual);
    let met = Mutex::default();
    check_cases(seeds!(quick: 2, whole: 25), &cases, |world, setup| {
        let met = &met;
        async move { run(&world, setup, met).await }
    });
    let met: Met = met.into_inner().expect("whole");
    println!("{met:?}");
    assert!(met.judged > 0, "{met:?}");
    // A short run may miss a kind of event, so coverage is checked only from 90 episodes on.
    assert!(met.episodes < 90 || met.changes.len() == Change::KINDS, "{met:?}");
    assert!(met.episodes < 90 || met.judged_of_sites > 0 && met.merges > 0, "{met:?}");
    assert!(met.episodes < 90 || met.jams * 10 < met.episodes as u64, "{met:?}");
}

#[test]
#[ignore = "slow"]
fn a_healthy_majority_serves_and_admits_replicas_beside_sick_voters() {
    let cases = setups(Size::Sick);
    let met = &Mutex::default();
    check_cases(seeds!(quick: 2, whole: 20), &cases, |world, setup| async move {
        run(&world, setup, met).await;
    });
    let met = met.lock().expect("whole");
    println!("{met:?}");
    assert!(met.judged > 0 && (met.episodes < 10 || met.waits > 0), "{met:?}");
}

#[test]
#[ignore = "slow"]
fn a_small_store_loses_nothing_and_new_replicas_are_complete_when_ready() {
    let cases = setups(Size::Small);
    let met = &Mutex::default();
    check_cases(seeds!(quick: 2, whole: 8), &cases, |world, setup| async move {
        run(&world, setup, met).await;
    });
    let met = met.lock().expect("whole");
    println!("{met:?}");
    assert!(met.judged > 0 && (met.episodes < 30 || met.merges > 0), "{met:?}");
}

#[test]
#[ignore = "slow"]
fn a_start_without_volumes_loses_nothing() {
    let cases = setups(Size::Unmounted);
    let met = &Mutex::default();
    check_cases(seeds!(quick: 1, whole: 2), &cases, |world, setup| async move {
        run(&world, setup, met).await;
    });
    let met = met.lock().expect("whole");
    assert!(met.judged > 0 && met.changes.contains(&Change::StartWithoutVolumes), "{met:?}");
}

#[test]
#[ignore = "slow"]
fn dead_hosts_are_replaced_before_their_deaths_are_seen() {
    let cases = setups(Size::Wan);
    let met = &Mutex::default();
    check_cases(seeds!(quick: 1, whole: 2), &cases, |world, setup| async move {
        run(&world, setup, met).await;
    });
    let met = met.lock().expect("whole");
    assert!(met.judged > 0 && met.changes.contains(&Change::RepeatedDeaths), "{met:?}");
}

#[test]
#[ignore = "slow"]
fn a_site_that_stops_leaves_the_other_a_majority() {
    let cases = setups(Size::TwoSites);
    let met = &Mutex::default();
    check_cases(seeds!(quick: 2, whole: 3), &cases, |world, setup| async move {
        run(&world, setup, met).await;
    });
    let met = met.lock().expect("whole");
    assert!(met.judged > 0, "{met:?}");
}

#[test]
#[ignore = "slow"]
fn new_replicas_that_write_while_they_are_cut_off_undo_no_delete() {
    let cases = setups(Size::NewWriters);
    let met = &Mutex::default();
    check_cases(0..1, &cases, |world, setup| async move { run(&world, setup, met).await });
    let met = met.lock().expect("whole");
    assert!(met.judged > 0, "{met:?}");
}

#[test]
#[ignore = "slow"]
fn restoring_one_old_volume_undoes_no_delete_and_hides_no_write() {
    let cases = setups(Size::OldVolumes);
    let met = &Mutex::default();
    check_cases(seeds!(quick: 1, whole: 6), &cases, |world, setup| async move {
        run(&world, setup, met).await;
    });
    let met = met.lock().expect("whole");
    assert!(met.judged > 0 && met.changes.contains(&Change::RestoreVolume), "{met:?}");
}
