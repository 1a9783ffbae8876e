//! A seeded operator that makes several changes at once, while hosts lose power and the network
//! splits.
//!
//! | oracle | what it holds to |
//! |---|---|
//! | a read misses a write | a `Quorum` read sees every acknowledged `Quorum` write, or fails |
//! | two sides write | at most one side of a partition writes at `Quorum` |
//! | a deleted key returns | no `Quorum` read finds a value from before an acknowledged delete |
//! | a jam | after the faults, every replica is ready, reads and writes; nobody calls `forget` |
//!
//! The operator keeps to the guide's limits: it empties one disk at a time while no voter is
//! stopped for good, and cuts no new replicas off by themselves.
//!
//! A jam has one excuse: a fault came while replicas were stopped for
//! good, and those are now half of the voters. It must end when they start again.

#[path = "operator/users.rs"]
mod users;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::NodeId;
use chinwag_sim::fault::{self, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{ReplicaState, StoreExtension};
use chinwag_tests::seeds;
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

use super::cluster::id;
use super::deployment::{Deployment, End, Shape};
use users::Users;

const HOSTS: u32 = 18;
const EPISODES: usize = 4;
const REPLICAS_MAX: usize = 7;
/// It stands for the week of `forget_after`, and for the hour that three voters keep a leaver.
const LONG: Duration = secs(30);

fn hurried(extension: StoreExtension) -> StoreExtension {
    let extension = extension.replicas_at_least(3).timeout(secs(2)).exchange_interval(secs(4));
    extension.purge_interval(secs(2)).purge_after(secs(6)).forget_after(LONG)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Rollout,
    ScaleOut,
    ScaleIn,
    Retire,
    RestartAll,
    EmptyDisk,
    LongAbsence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Split,
    PowerCut,
    /// Some replicas receive everything late, and so lag behind.
    Delay,
}

struct Operator {
    deployment: Deployment,
    users: Users,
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
        self.replicas.borrow().iter().any(|host| id(*host as usize) == node)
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

    /// Makes one change beside up to two faults, and has the oracles judge it.
    async fn episode(&self) -> Change {
        use Change::{EmptyDisk, LongAbsence, RestartAll, Retire, Rollout, ScaleIn, ScaleOut};
        let (count, unused) = (self.count(), (HOSTS - self.unused.get()) as usize);
        let mut changes = vec![RestartAll];
        changes.extend((count >= 3).then_some(EmptyDisk));
        changes.extend((count >= 3 && unused > 0).then_some(LongAbsence));
        changes.extend((count >= 3 && unused >= count).then_some(Rollout));
        changes.extend((count < REPLICAS_MAX && unused >= 4).then_some(ScaleOut));
        changes.extend((count > 3).then_some(ScaleIn));
        changes.extend((count > 2).then_some(Retire));
        let change = self.draw(&changes);
        let faults = [Fault::Split, Fault::PowerCut, Fault::Delay];
        let faults: Vec<Fault> = faults.into_iter().filter(|_| self.draw(&[true, false])).collect();
        self.note(&format!("{change:?} with {faults:?}, of {:?}", self.replicas.borrow()));
        zip(self.make(change), join_all(faults.iter().map(|it| self.suffer(*it, change)))).await;
        let stopped = (0..self.unused.get()).filter(|host| !self.replicas.borrow().contains(host));
        let may_jam = faults.iter().any(|fault| *fault != Fault::Delay);
        self.recovers(if may_jam { stopped.collect() } else { Vec::new() }).await;
        change
    }

    async fn make(&self, change: Change) {
        let (deployment, end) = (&self.deployment, self.draw(&[End::Leave, End::Crash]));
        self.pause(&[0, 1_000, 3_000, 3_000]).await;
        match change {
            Change::Rollout => self.roll(self.draw(&[(1, 0), (0, 1), (2, 0), (2, 1)])).await,
            Change::ScaleOut => {
                let count = self.draw(&[1, 2, 4]).min(REPLICAS_MAX - self.count());
                self.add(count).await;
            }
            Change::ScaleIn => {
                let hosts = self.some(self.draw(&[1, 2, 4]).min(self.count() - 3));
                self.remove(&hosts).await;
            }
            Change::Retire => {
                let hosts = self.some(self.draw(&[1, 2, 3]).min(self.count() - 2));
                join_all(hosts.into_iter().map(|host| self.retire(host))).await;
            }
            Change::RestartAll => {
                for hosts in self.some(REPLICAS_MAX).chunks(self.draw(&[1, 2, REPLICAS_MAX])) {
                    self.note(&format!("{end:?} {hosts:?}"));
                    deployment.down(hosts.iter().copied(), end).await;
                    self.pause(&[0, 700]).await;
                }
                for host in self.some(REPLICAS_MAX) {
                    self.note(&format!("start {host}"));
                    deployment.up([host]).await;
                    self.pause(&[0, 500, 3_000]).await;
                }
            }
            Change::EmptyDisk => {
                let host = self.some(1)[0];
                let is_whole = || {
                    let mut stores = (0..HOSTS).filter_map(|host| deployment.running(host));
                    stores.all(|store| store.missing().iter().all(|it| self.is_replica(*it)))
                };
                deployment.within(2 * LONG, is_whole).await;
                self.note(&format!("{end:?} and empty {host}"));
                self.take_out(&[host]);
                deployment.down([host], end).await;
                deployment.disks.lose(id(host as usize));
                self.replicas.borrow_mut().push(host);
                deployment.up([host]).await;
            }
            Change::LongAbsence => {
                let hosts = self.some(self.draw(&[1, 2]).min((self.count() - 1) / 2));
                self.note(&format!("{end:?} {hosts:?} for long"));
                self.take_out(&hosts);
                deployment.down(hosts.clone(), end).await;
                deployment.world.run_for(LONG + secs(15)).await;
                self.add(self.draw(&[0, 1])).await;
                self.note(&format!("start {hosts:?}"));
                self.replicas.borrow_mut().extend(&hosts);
                deployment.up(hosts).await;
            }
        }
    }

    /// Replaces every replica by one with a new id.
    async fn roll(&self, (surge, unavailable): (usize, usize)) {
        for old in self.some(REPLICAS_MAX).chunks(surge + unavailable) {
            let (first, rest) = old.split_at(unavailable.min(old.len()));
            zip(self.remove(first), self.add(old.len())).await;
            if !self.are_ready().await {
                return;
            }
            self.remove(rest).await;
        }
    }

    async fn add(&self, count: usize) {
        let first = self.unused.get();
        let hosts = first..first + u32::try_from(count).expect("few");
        self.unused.set(hosts.end);
        self.note(&format!("add {hosts:?}"));
        self.replicas.borrow_mut().extend(hosts.clone());
        self.deployment.up(hosts).await;
    }

    async fn remove(&self, hosts: &[u32]) {
        self.note(&format!("remove {hosts:?}"));
        self.take_out(hosts);
        self.deployment.down(hosts.iter().copied(), End::Leave).await;
    }

    /// Retires a replica. It stays if a power cut or a long wait ends the call.
    async fn retire(&self, host: u32) {
        let Some(store) = self.deployment.running(host) else { return };
        let node = self.deployment.world.node(host).expect("it runs");
        self.note(&format!("retire {host}"));
        let given_up = node.sleep(secs(20));
        node.spawn(async move { or(async { _ = store.retire().await }, given_up).await });
        let (epoch, world) = (node.epoch(), &self.deployment.world);
        drop(node);
        self.deployment.within(secs(21), || self.deployment.running(host).is_none()).await;
        let is_same_run = world.node(host).is_some_and(|node| node.epoch() == epoch);
        if is_same_run && self.deployment.running(host).is_none() {
            self.take_out(&[host]);
            self.deployment.down([host], End::Crash).await;
        }
    }

    fn take_out(&self, hosts: &[u32]) {
        self.replicas.borrow_mut().retain(|host| !hosts.contains(host));
    }

    async fn suffer(&self, fault: Fault, change: Change) {
        let (deployment, world) = (&self.deployment, &self.deployment.world);
        let has_empty_disks =
            !matches!(change, Change::RestartAll | Change::ScaleIn | Change::Retire);
        // These are drawn first, so that they are replicas with data.
        let few = self.some(self.draw(&[1, 2, 3]).min(self.count() / 2));
        let most = if has_empty_disks { 1 } else { self.draw(&[1, 2, REPLICAS_MAX]) };
        // New replicas must find one with data on their side.
        let mut unpowered = self.some(if has_empty_disks && self.count() < 3 { 0 } else { most });
        self.pause(&[0, 20, 1_000, 1_030, 1_100, 1_300, 3_010, 3_050, 3_200, 5_000]).await;
        let time = secs(self.draw(&[2, 6, 20]));
        match fault {
            Fault::Split => {
                self.note(&format!("split off {few:?} for {time:?}"));
                deployment.split(&few, time);
                world.run_for(millis(1)).await;
                self.users.note_split(Some(few));
                world.run_for(time - millis(2)).await;
                self.users.note_split(None);
            }
            Fault::PowerCut => {
                self.note(&format!("power cut of {unpowered:?} for {time:?}"));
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
        if let Err(why) = self.users.verdict().and(works.map_err(|why| format!("a jam: {why}"))) {
            self.fail(&why);
        }
    }

    /// Returns those of `stopped` that are voters of a roster in which half of the voters are away.
    fn needed(&self, mut stopped: Vec<u32>) -> Vec<u32> {
        let missing = |host| {
            let store = self.deployment.running(host)?;
            let ready = store.roster().into_values().filter(|it| *it == ReplicaState::Ready);
            Some(store.missing()).filter(|missing| missing.len() >= ready.count())
        };
        let missing: Vec<NodeId> = (0..HOSTS).filter_map(missing).flatten().collect();
        stopped.retain(|host| missing.contains(&id(*host as usize)));
        stopped
    }

    /// Has each replica read every key and write one. Connections that died in a partition may
    /// fail the first tries.
    async fn works(&self) -> Result<(), String> {
        if !self.are_ready().await {
            return Err("not all replicas are ready".into());
        }
        let replicas = self.replicas.borrow().clone();
        for host in replicas {
            let (keyspace, until) =
                (self.deployment.keyspace(host), self.deployment.world.now() + LONG);
            let works = async || {
                self.users.read(&keyspace, host, self.users.keys()).await?;
                self.users.write(&keyspace, (u64::from(u32::MAX), host, 0), false).await
            };
            while let Err(why) = works().await {
                if self.deployment.world.now() > until {
                    return Err(why);
                }
                self.pause(&[1_000]).await;
            }
        }
        Ok(())
    }
}

/// What the runs have met.
#[derive(Debug, Default)]
struct Met {
    changes: BTreeSet<Change>,
    episodes: usize,
    judged: u64,
    excuses: u64,
}

async fn run(world: &World, met: &Mutex<Met>) {
    let first = [3, 5, 4, 3, 7][(world.seed() % 5) as usize];
    let mut shape = Shape { configure: hurried, ..Shape::new(first, HOSTS) };
    if world.seed() % 4 == 3 {
        shape.site = |host| ["east", "west"][host as usize % 2];
    }
    let (users, unused, history, excuses) = Default::default();
    let (deployment, replicas) = (Deployment::start(world, shape).await, (0..first).collect());
    let replicas = RefCell::new(replicas);
    let operator = Operator { deployment, users, replicas, unused, history, excuses };
    operator.unused.set(first);
    let users = async {
        for round in 0.. {
            operator.users.act(&operator.deployment, round);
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
    or(episodes, users).await;
    let mut met = met.lock().expect("whole");
    met.episodes += EPISODES;
    met.judged += operator.users.verdict().unwrap_or_else(|why| operator.fail(&why));
    met.excuses += operator.excuses.get();
}

#[test]
#[ignore = "slow"]
fn quorum_holds_whatever_an_operator_does() {
    let met = Mutex::default();
    check(seeds!(quick: 2, whole: 25), |world| {
        let met = &met;
        async move { run(&world, met).await }
    });
    let met: Met = met.into_inner().expect("whole");
    println!("{met:?}");
    assert!(met.judged > 0, "{met:?}");
    // A few seeds may miss a kind.
    assert!(met.episodes < 90 || met.changes.len() == 7, "{met:?}");
    assert!(met.episodes < 90 || met.excuses * 10 < met.episodes as u64, "{met:?}");
}
