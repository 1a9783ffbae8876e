//! A seeded operator that makes several changes at once, while hosts lose power and the network
//! splits.
//!
//! | oracle | the promise that it checks |
//! |---|---|
//! | a read misses a write | a `Quorum` read sees every acknowledged `Quorum` write, or fails |
//! | two sides write | at most one side of a partition writes at `Quorum` |
//! | a deleted key returns | no `Quorum` read finds a value from before an acknowledged delete |
//! | a ready replica lacks a write | a new replica is ready only with all earlier `Quorum` writes |
//! | a site's read misses a write | `LocalQuorum` sees its site's writes, and `EachQuorum` all |
//! | a site's write is lost | each `LocalQuorum` and `EachQuorum` write reaches every replica |
//! | a site is skipped | an `EachQuorum` write reaches each site that is not abandoned |
//! | a leave ends the majority | two replicas write at `Quorum` beside a site that is stopped |
//! | forget returns early | while a majority is live, `forget` returns after the removal |
//! | replicas differ | in the end, all disks hold the same documents and tombstones |
//! | a jam | after the faults, every replica is ready, reads and writes, with no further `forget` |
//!
//! The operator does every task of the guide, and keeps to its limits:
//!
//! - It loses one disk or host at a time, while no voter is stopped for good.
//! - It loses a majority only when all replicas have all writes.
//! - It cuts no empty replica off from all replicas with data, because that one would found a
//!   second store. `roster::two_stores_that_were_founded_apart_merge_and_lose_nothing` shows that.
//!
//! An oracle excuses a failure in these cases, for which the guide promises nothing:
//!
//! - A jam: a fault came while replicas were stopped for good, and those are now half of the
//!   voters. It must end when they start again.
//! - A site's read: a site has changed by several voters at once, or during a partition or power
//!   cut, and the write has not reached every replica since.
//! - A site's write: each replica that acknowledged it has crashed or was cut off.

mod changes;
mod sites;
mod users;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::Consistency::{EachQuorum, LocalQuorum};
use chinwag::NodeId;
use chinwag_sim::fault::{self, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{ReplicaState, Store, StoreExtension};
use chinwag_tests::seeds;
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

use super::cluster::equal_within;
use super::deployment::{Deployment, End, Shape, id_of};
use changes::Change;
use sites::SiteUsers;
use users::Users;

const HOSTS: u32 = 18;
const EPISODES: usize = 4;
const REPLICAS_MAX: usize = 7;
/// It stands for the week of `forget_after`, and for the hour in which a leaver may be restarting.
const LONG: Duration = secs(30);

fn hurried(extension: StoreExtension) -> StoreExtension {
    let extension = extension.timeout(secs(2)).exchange_interval(secs(4));
    extension.purge_interval(secs(2)).purge_after(secs(6)).forget_after(LONG)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Split,
    PowerCut,
    /// Some replicas receive everything late, and so lag behind.
    Delay,
}

/// The two kinds of run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    /// The store begins with three to seven replicas.
    Usual,
    /// The store begins with one replica or three. A new replica is judged within 20 ms of becoming
    /// ready, which may be before it votes.
    Small,
}

struct Operator {
    size: Size,
    deployment: Deployment,
    users: Users,
    /// The users of `LocalQuorum` and `EachQuorum`. They act only if there are several sites.
    site_users: SiteUsers,
    site: fn(u32) -> &'static str,
    /// The fewest replicas that are a quorum: two with `replicas_at_least(3)`, and otherwise one.
    fewest: usize,
    /// Whether the episode has neither a partition nor a power cut.
    is_calm: Cell<bool>,
    /// Whether the users begin no reads and writes for now.
    are_users_paused: Cell<bool>,
    /// The hosts that are meant to run a replica.
    replicas: RefCell<Vec<u32>>,
    /// The next host that has never run.
    unused: Cell<u32>,
    history: RefCell<Vec<String>>,
    excuses: Cell<u64>,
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

    /// Makes one change beside up to three faults, and has the oracles judge it.
    async fn episode(&self) -> Change {
        let change = self.draw(&self.changes());
        // Some oracles judge these two changes only if the episode is calm.
        let stays_calm =
            matches!(change, Change::Forget | Change::StopSite) && self.draw(&[true, false]);
        let is_possible = |fault: &Fault| match (fault, change) {
            // These faults hit at most half of the replicas, so that new ones can reach the rest.
            (Fault::Split | Fault::Delay, _) if self.count() == 1 => false,
            (Fault::Delay, _) => true,
            _ if stays_calm => false,
            // Forgetting every voter is safe only while all disks are there.
            (_, Change::NewIds) => false,
            // Without `replicas_at_least`, an emptied replica that is cut off founds a store.
            (Fault::Split, Change::EmptyDisk) => self.fewest > 1,
            (Fault::Split | Fault::PowerCut, _) => true,
        };
        let faults = [Fault::Split, Fault::PowerCut, Fault::Delay].into_iter().filter(is_possible);
        let mut faults: Vec<Fault> = faults.filter(|_| self.draw(&[true, false])).collect();
        // Among fewer than five replicas, both faults together can cut a new one off from all data.
        let is_at_risk = self.size == Size::Small || self.count() < 5;
        if is_at_risk && change.has_empty_disks() && faults.contains(&Fault::Split) {
            faults.retain(|fault| *fault != Fault::PowerCut);
        }
        self.is_calm.set(faults.iter().all(|fault| *fault == Fault::Delay));
        self.note(&format!("{change:?} with {faults:?}, of {:?}", self.replicas.borrow()));
        // The faults are polled first, so that they draw their hosts before the change adds any.
        zip(join_all(faults.iter().map(|it| self.suffer(*it, change))), self.make(change)).await;
        let stopped = (0..self.unused.get()).filter(|host| !self.replicas.borrow().contains(host));
        self.recovers(if self.is_calm.get() { Vec::new() } else { stopped.collect() }).await;
        change
    }

    async fn suffer(&self, fault: Fault, change: Change) {
        let (deployment, world) = (&self.deployment, &self.deployment.world);
        let has_empty_disks = change.has_empty_disks();
        let few = self.some(self.draw(&[1, 2, 3]).min(self.count() / 2));
        let most = if has_empty_disks { 1 } else { self.draw(&[1, 2, REPLICAS_MAX]) };
        // New replicas must find one with data on their side.
        let mut unpowered = self.some(if has_empty_disks && self.count() < 3 { 0 } else { most });
        self.pause(&[0, 20, 1_000, 1_030, 1_100, 1_300, 3_010, 3_050, 3_200, 5_000]).await;
        let time = secs(self.draw(&[2, 6, 20]));
        match fault {
            Fault::Split => {
                self.note(&format!("split off {few:?} for {time:?}"));
                self.site_users.note_cut_off(&few);
                deployment.split(&few, time);
                world.run_for(millis(1)).await;
                self.users.note_split(Some(few));
                world.run_for(time - millis(2)).await;
                self.users.note_split(None);
            }
            Fault::PowerCut => {
                self.note(&format!("power cut of {unpowered:?} for {time:?}"));
                self.site_users.note_cut_off(&unpowered);
                deployment.down(unpowered.clone(), End::Crash).await;
                world.run_for(time).await;
                unpowered.retain(|host| self.replicas.borrow().contains(host));
                deployment.up(unpowered).await;
            }
            Fault::Delay => {
                let delay = millis(self.draw(&[10, 100, 400]));
                self.note(&format!("delay {few:?} by {delay:?} for {time:?}"));
                let quality = Quality { delay, jitter: delay, ..Quality::default() };
                let link = fault::Fault::Link { from: (0..HOSTS).collect(), to: few, quality };
                world.now_goes_wrong().lasting(time).fault(link);
            }
        }
    }

    /// Waits until each replica is ready, and counts every other one as ready.
    async fn are_ready(&self) -> bool {
        let (deployment, replicas) = (&self.deployment, self.replicas.borrow().clone());
        let votes = |host: u32, of: &u32| deployment.state(host, *of) == Some(ReplicaState::Ready);
        let is_ready =
            |host: &u32| deployment.is_ready(*host) && replicas.iter().all(|of| votes(*host, of));
        deployment.within(secs(70), || replicas.iter().all(is_ready)).await
    }

    /// Checks that the store works again. The hosts `stopped` may be needed for that.
    async fn recovers(&self, stopped: Vec<u32>) {
        let replicas = self.replicas.borrow().clone();
        self.deployment.up(replicas).await;
        let mut works = self.works().await;
        let stopped = self.needed(stopped);
        if works.is_err() && !stopped.is_empty() {
            self.note(&format!("start {stopped:?} again"));
            self.excuses.set(self.excuses.get() + 1);
            self.replicas.borrow_mut().extend(&stopped);
            self.deployment.up(stopped).await;
            works = self.works().await;
        }
        if works.is_ok() && self.has_sites() {
            works = self.sites_work().await;
        }
        if let Err(why) = self.verdict().and(works.map_err(|why| format!("a jam: {why}"))) {
            self.fail(&why);
        }
    }

    fn has_sites(&self) -> bool {
        (self.site)(0) != (self.site)(1)
    }

    /// Returns how many results of `Users` and of `SiteUsers` were judged, or what an oracle has
    /// found.
    fn verdict(&self) -> Result<(u64, u64), String> {
        Ok((self.users.verdict()?, self.site_users.verdict()?))
    }

    /// Returns those of `stopped` that are voters of a roster in which half of the voters are away.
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
        let replicas = self.replicas.borrow().clone();
        for host in replicas {
            self.retrying(LONG, async || self.uses_quorum(host).await).await?;
        }
        Ok(())
    }

    async fn uses_quorum(&self, host: u32) -> Result<(), String> {
        let keyspace = self.deployment.keyspace(host);
        self.users.read(&keyspace, host, self.users.keys()).await?;
        self.users.write(&keyspace, (u64::from(u32::MAX), host, 0), false).await
    }

    /// Has each replica read and write at the levels of sites, and judges whether all earlier
    /// writes at those levels reach every replica.
    async fn sites_work(&self) -> Result<(), String> {
        let (users, replicas) = (&self.site_users, self.replicas.borrow().clone());
        let stores: Vec<Store> = replicas.iter().map(|host| self.deployment.store(*host)).collect();
        let uses_all = async || {
            for (host, store) in replicas.iter().zip(&stores) {
                for level in [LocalQuorum, EachQuorum] {
                    users.read(store, *host, level).await?;
                    users.write(store, *host, level).await?;
                }
            }
            Ok::<(), String>(())
        };
        // Every site counts the replicas that `replicas_at_least` misses as its own.
        if self.fewest == 1 || replicas.len() >= 3 {
            // A site whose last voter has stopped for good counts until `forget_after`.
            self.retrying(3 * LONG, uses_all).await?;
        }
        users.note_order(&replicas);
        let keys = users.written();
        let has_spread = async || {
            let lacking = SiteUsers::lacking(&keys, &stores).await;
            if lacking.is_empty() { Ok(()) } else { Err(lacking) }
        };
        users.judge_spread(&keys, &self.retrying(LONG, has_spread).await.err().unwrap_or_default());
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

/// What the runs have met.
#[derive(Debug, Default)]
struct Met {
    changes: BTreeSet<Change>,
    episodes: usize,
    judged: u64,
    judged_of_sites: u64,
    excuses: u64,
}

/// Returns whether the replica on `host` votes. Right after `Users::act` this changes no run,
/// whereas `Store::is_ready` can make a replica ready sooner.
fn votes(store: &Store, host: u32) -> bool {
    store.roster().get(&id_of(host)) == Some(&ReplicaState::Ready)
}

async fn run(world: &World, size: Size, met: &Mutex<Met>) {
    let first = match size {
        Size::Usual => [3, 5, 4, 3, 7][(world.seed() % 5) as usize],
        Size::Small => [1, 3][(world.seed() % 2) as usize],
    };
    let mut shape = Shape { configure: hurried, ..Shape::new(first, HOSTS) };
    match world.seed() % 4 {
        1 => shape.site = |host| ["east", "west"][host as usize % 2],
        3 => shape.site = |host| ["east", "west", "north"][host as usize % 3],
        _ => {}
    }
    let fewest = if world.seed() % 3 == 2 || first == 1 { 1 } else { 2 };
    if fewest > 1 {
        shape.configure = |extension| hurried(extension).replicas_at_least(3);
    }
    let operator = Operator {
        size,
        deployment: Deployment::start(world, shape).await,
        users: Users::default(),
        site_users: SiteUsers::new(shape.site),
        site: shape.site,
        fewest,
        is_calm: Cell::new(true),
        are_users_paused: Cell::new(false),
        replicas: RefCell::new((0..first).collect()),
        unused: Cell::new(first),
        history: RefCell::default(),
        excuses: Cell::new(0),
    };
    operator.site_users.note_order(&operator.replicas.borrow());
    let users = async {
        for round in 0.. {
            if !operator.are_users_paused.get() {
                operator.users.act(&operator.deployment, round);
                operator.users.judge_ready(&operator.deployment, votes);
                if operator.has_sites() {
                    operator.site_users.act(&operator.deployment);
                }
            }
            world.run_for(millis(500)).await;
        }
    };
    let episodes = async {
        world.run_for(secs(2)).await;
        for _ in 0..EPISODES {
            let change = operator.episode().await;
            met.lock().expect("whole").changes.insert(change);
        }
    };
    let observer = async {
        if size == Size::Usual {
            return std::future::pending().await;
        }
        loop {
            operator.users.judge_ready(&operator.deployment, |store, _| store.is_ready());
            world.run_for(millis(20)).await;
        }
    };
    or(or(episodes, users), observer).await;
    let hosts: Vec<_> = operator.replicas.borrow().iter().map(|host| *host as usize).collect();
    equal_within(world, &operator.deployment.disks, &hosts, secs(90)).await;
    let mut met = met.lock().expect("whole");
    met.episodes += EPISODES;
    let (judged, judged_of_sites) = operator.verdict().unwrap_or_else(|why| operator.fail(&why));
    met.judged += judged;
    met.judged_of_sites += judged_of_sites;
    met.excuses += operator.excuses.get();
}

#[test]
#[ignore = "slow"]
fn quorum_holds_whatever_an_operator_does() {
    let met = Mutex::default();
    check(seeds!(quick: 2, whole: 25), |world| {
        let met = &met;
        async move { run(&world, Size::Usual, met).await }
    });
    let met: Met = met.into_inner().expect("whole");
    println!("{met:?}");
    assert!(met.judged > 0, "{met:?}");
    // A few seeds may miss a kind.
    assert!(met.episodes < 90 || met.changes.len() == Change::KINDS, "{met:?}");
    assert!(met.episodes < 90 || met.judged_of_sites > 0, "{met:?}");
    assert!(met.episodes < 90 || met.excuses * 10 < met.episodes as u64, "{met:?}");
}

#[test]
#[ignore = "slow"]
fn a_small_store_loses_nothing_and_new_replicas_are_complete_when_ready() {
    let met = &Mutex::default();
    check(0..3, |world| async move { run(&world, Size::Small, met).await });
    assert!(met.lock().expect("whole").judged > 0);
}
