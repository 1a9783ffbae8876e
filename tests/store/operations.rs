//! A swarm of what operators do, one change at a time, while users read and write at `Quorum`.
//!
//! The oracle: no read misses a write that was acknowledged before it began, a replica that is
//! ready holds what was acknowledged before it started, and every replica catches up.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use chinwag::{Bytes, Consistency};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{ReplicaState, Store, StoreExtension};
use futures_lite::future::zip;

use crate::cluster::equal_within;
use crate::fleet::{Fleet, Stop, id_of};
use crate::oracle::UserLog;

const HOSTS: u32 = 7;
const OPERATIONS: usize = 4;
/// Users write one of the latest keys, and read one of twice as many. So most keys are written
/// seldom, and a later write does not hide a lost one.
const RECENT: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Add,
    ReplaceDisk,
    ReplaceHost,
    Leave,
    RestartAll,
}

struct Operator<'a> {
    world: &'a World,
    fleet: &'a Fleet,
    user_log: &'a Mutex<UserLog>,
    replicas: Vec<u32>,
    /// The next host that has never had a store.
    spare: u32,
    /// A host that has left, and that nobody has removed.
    leaver: Option<u32>,
}

impl Operator<'_> {
    fn draw<T: Copy>(&self, among: &[T]) -> T {
        among[self.world.choose(u32::try_from(among.len()).expect("few")) as usize]
    }

    async fn operate(&mut self) -> Operation {
        use Operation::{Add, Leave, ReplaceDisk, ReplaceHost, RestartAll};
        let (count, has_spare) = (self.replicas.len(), self.spare < HOSTS);
        let mut possible = vec![RestartAll];
        possible.extend((has_spare && count < 5).then_some(Add));
        possible.extend((has_spare && count > 1).then_some(ReplaceHost));
        possible.extend([ReplaceDisk, ReplaceDisk, Leave].into_iter().filter(|_| count > 1));
        let (operation, host) = (self.draw(&possible), self.draw(&self.replicas));
        let how = self.draw(&[Stop::Leave, Stop::Crash]);
        self.world.note(&format!("{operation:?} of {host}, {how:?}, among {:?}", self.replicas));
        self.slow_links();
        self.lag(host).await;
        match operation {
            Add => self.add(if count == 1 && self.spare + 1 < HOSTS { 2 } else { 1 }).await,
            ReplaceDisk => {
                // With one of three voters away, another one must not be emptied.
                if let Some(leaver) = self.leaver.take() {
                    self.forget(leaver).await;
                }
                self.fleet.replace_disk(host, how).await;
                self.catches_up(host).await;
            }
            ReplaceHost => {
                self.remove(host, how).await;
                self.add(1).await;
                self.leaver = None;
            }
            Leave => self.remove(host, Stop::Leave).await,
            RestartAll => self.restart_all(how).await,
        }
        operation
    }

    fn slow_links(&self) {
        let far = Quality { delay: millis(200), ..Quality::default() };
        let narrow = Quality { bandwidth: Some(125_000), ..Quality::default() };
        if let Some(quality) = self.draw(&[None, None, Some(far), Some(narrow)]) {
            self.world.now_goes_wrong().lasting(secs(6)).links(quality);
        }
    }

    /// Has a replica other than `host` miss the writes just before an operation.
    async fn lag(&self, host: u32) {
        let lagging = self.draw(&self.replicas);
        if self.replicas.len() >= 3 && lagging != host {
            let time = millis(self.draw(&[1_500, 2_500, 3_500]));
            self.fleet.stop(lagging, Stop::Crash, Some(time)).await;
        }
        self.world.run_for(millis(1_500)).await;
    }

    async fn add(&mut self, count: u32) {
        let hosts = self.spare..self.spare + count;
        self.spare += count;
        self.replicas.extend(hosts.clone());
        for host in hosts.clone() {
            self.fleet.add(host).await;
        }
        zip(self.catches_up(hosts.start), self.catches_up(hosts.end - 1)).await;
    }

    /// One that has left is not forgotten until the next one goes.
    async fn remove(&mut self, host: u32, how: Stop) {
        if let Some(leaver) = self.leaver.take() {
            self.forget(leaver).await;
        }
        self.replicas.retain(|other| *other != host);
        self.fleet.stop(host, how, None).await;
        match how {
            Stop::Leave => self.leaver = Some(host),
            Stop::Crash => self.forget(host).await,
        }
    }

    async fn forget(&self, gone: u32) {
        for &host in &self.replicas {
            // A replica that has just started may first have to find the other members.
            let has_others = || self.world.node(host).is_some_and(|node| node.members().live() > 1);
            let is_gone = |store: Store| !store.replicas().contains(&id_of(gone));
            let sees_it = || has_others() && self.fleet.running(host).is_some_and(is_gone);
            self.fleet.until(secs(60), "its end is seen", sees_it).await;
            if self.fleet.store(host).roster().contains_key(&id_of(gone)) {
                self.fleet.store(host).forget(id_of(gone)).await.expect("it is gone");
            }
        }
    }

    /// Stops the replicas in turn, and starts the last one well after the others.
    async fn restart_all(&self, how: Stop) {
        let count = self.replicas.len() as u64;
        for (at, &host) in (1..).zip(&self.replicas) {
            let time = if at == count { 6 } else { count - at + 2 };
            self.fleet.stop(host, how, Some(secs(time))).await;
            self.world.run_for(secs(1)).await;
        }
    }

    /// Waits until a replica that starts now is ready, and looks at what it holds then.
    async fn catches_up(&self, host: u32) {
        let promised = self.user_log.lock().expect("whole").all_promised();
        self.fleet.ready(host).await;
        let keys = promised.keys().copied();
        let held = self.fleet.keyspace(host).documents(keys, Consistency::None).await;
        for ((key, version), found) in promised.into_iter().zip(held.expect("local")) {
            self.user_log.lock().expect("whole").read(key, found, Some(version));
        }
    }

    /// Waits until all replicas are ready and see each other, and no others.
    async fn settle(&self) {
        for &host in &self.replicas {
            self.fleet.ready(host).await;
            self.fleet.sees(host, self.replicas.len() - 1).await;
        }
        // A replica that was down during a leave takes the leaver for away, until it has the votes
        // of the others. No further change is made while one is away.
        let is_away = |leaver: &u32| {
            let state = |host: &u32| self.fleet.store(*host).roster().get(&id_of(*leaver)).copied();
            self.replicas.iter().any(|host| state(host) == Some(ReplicaState::Away))
        };
        if let Some(leaver) = self.leaver.filter(is_away) {
            self.forget(leaver).await;
        }
    }
}

/// Each replica begins a read and, less often, a write.
fn users_act(world: &World, fleet: &Fleet, user_log: &Arc<Mutex<UserLog>>, round: u32) {
    for host in 0..HOSTS {
        let (Some(node), Some(store)) = (world.node(host), fleet.running(host)) else { continue };
        let (keyspace, log) = (store.keyspace("k").expect("a name"), user_log.clone());
        let key = |span| u64::from((round / 2).saturating_sub(world.choose(span)));
        let (read, written, what) = (key(2 * RECENT), key(RECENT), world.choose(16));
        node.spawn(async move {
            let promised = log.lock().expect("whole").promised(read);
            let reading = async {
                if let Ok(mut found) = keyspace.documents([read], Consistency::Quorum).await {
                    log.lock().expect("whole").read(read, found.remove(0), promised);
                }
            };
            let writing = async {
                let value = match what {
                    0 => None,
                    1..8 => Some(Bytes::from(format!("{round} by {host}"))),
                    _ => return,
                };
                let begun = log.lock().expect("whole").begin(written, value.clone(), id_of(host));
                let outcome = match value {
                    Some(value) => keyspace.put(written, value, Consistency::Quorum).await,
                    None => keyspace.delete(written, Consistency::Quorum).await,
                };
                log.lock().expect("whole").end(begun, outcome.into(), true);
            };
            zip(reading, writing).await;
        });
    }
}

fn purging(extension: StoreExtension) -> StoreExtension {
    extension.purge_interval(secs(5)).purge_after(secs(30))
}

/// Returns the operations of a run, and how many reads had to see a write.
async fn run(world: &World) -> (Vec<Operation>, usize) {
    let first = [1, 3, 4, 3, 5][(world.seed() % 5) as usize];
    let fleet = Fleet::start(world, HOSTS as usize, first, purging).await;
    let (user_log, is_done) = (Arc::new(Mutex::new(UserLog::default())), AtomicBool::new(false));
    let replicas = (0..first).collect();
    let mut operator = Operator {
        world,
        fleet: &fleet,
        user_log: &user_log,
        replicas,
        spare: first,
        leaver: None,
    };
    let users = async {
        for round in (0..).take_while(|_| !is_done.load(Relaxed)) {
            users_act(world, &fleet, &user_log, round);
            world.run_for(millis(400)).await;
        }
    };
    let operate = async {
        let mut operations = Vec::new();
        for _ in 0..OPERATIONS {
            operations.push(operator.operate().await);
            operator.settle().await;
        }
        is_done.store(true, Relaxed);
        operations
    };
    let (operations, ()) = zip(operate, users).await;
    world.run_for(secs(6)).await;
    let hosts: Vec<usize> = operator.replicas.iter().map(|host| *host as usize).collect();
    equal_within(world, &fleet.disks, &hosts, secs(90)).await;
    let promised = user_log.lock().expect("whole").all_promised();
    for &host in &operator.replicas {
        assert!(!fleet.store(host).stats().is_joining, "host {host} is still joining");
        let found =
            fleet.keyspace(host).documents(promised.keys().copied(), Consistency::Quorum).await;
        for ((key, version), found) in promised.iter().zip(found.expect("all replicas are live")) {
            user_log.lock().expect("whole").read(*key, found, Some(*version));
        }
    }
    let user_log = user_log.lock().expect("whole");
    user_log.check_reads().unwrap_or_else(|why| panic!("{why}"));
    (operations, user_log.looked())
}

/// docs/protocol.md §6.3.6, §6.3.10, §6.8.
#[test]
#[ignore = "slow"]
fn no_read_misses_a_write_while_replicas_come_and_go() {
    let met = Mutex::new((BTreeMap::<Operation, usize>::new(), 0));
    check(0..3, |world| {
        let met = &met;
        async move {
            let (operations, looked) = run(&world).await;
            let mut met = met.lock().expect("whole");
            operations.into_iter().for_each(|it| *met.0.entry(it).or_default() += 1);
            met.1 += looked;
        }
    });
    let (operations, looked) = met.into_inner().expect("whole");
    println!("{operations:?}, {looked} reads that had to see a write");
    assert!(looked > 0);
    // A few seeds may miss a kind.
    assert!(operations.len() == 5 || operations.values().sum::<usize>() < 100, "{operations:?}");
}
