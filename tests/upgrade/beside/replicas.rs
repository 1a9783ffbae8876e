//! A program for `.ci/beside`: the store beside a replica that is new, slow or cut off. The tests
//! of `tests/store/sick_replicas.rs` put bounds on its figures.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Consistency::{self, All, None as Local, One, Quorum};
use chinwag::cluster::OnRuntime;
use chinwag::select::Nearest;
use chinwag::{Builder, Bytes, Config, Node, NodeRuntime, Status, View, service};
use chinwag_leases::Leases;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{
    Document, Entry, Key, Keyspace, MemoryStorage, Storage, Store, StoreExtension, Version,
};
use futures_util::future::{join, join_all};

/// The times that the calls of a [`Disk`] take.
#[derive(Clone, Copy, Default)]
struct Times {
    read_of_key: Duration,
    write: Duration,
}

/// A user's storage with one connection, and without a `get_some` of its own.
#[derive(Clone)]
struct Disk {
    runtime: NodeRuntime,
    below: Arc<MemoryStorage>,
    times: Arc<Mutex<Times>>,
    connection: Arc<tokio::sync::Mutex<()>>,
}

impl Disk {
    fn new(node: &Node) -> Self {
        Self {
            runtime: node.runtime(),
            below: Arc::default(),
            times: Arc::default(),
            connection: Arc::default(),
        }
    }

    fn set_times(&self, times: Times) {
        *self.times.lock().expect("whole") = times;
    }

    fn times(&self) -> Times {
        *self.times.lock().expect("whole")
    }

    async fn occupy(&self, time: Duration) {
        let _connection = self.connection.lock().await;
        self.runtime.sleep(time).await;
    }
}

impl Storage for Disk {
    type Error = !;

    async fn keyspaces(&self) -> Result<Vec<String>, !> {
        self.below.keyspaces().await
    }

    async fn scan(&self, keyspace: &str, after: Option<&Key>, max: usize) -> Result<Vec<Entry>, !> {
        self.below.scan(keyspace, after, max).await
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>, !> {
        self.occupy(self.times().read_of_key * u32::try_from(keys.len()).expect("few")).await;
        self.below.get(keyspace, keys).await
    }

    async fn merge(&self, keyspace: &str, batch: Vec<(Key, Document)>) -> Result<(), !> {
        self.occupy(self.times().write).await;
        self.below.merge(keyspace, batch).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), !> {
        self.below.purge(keyspace, entries).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, !> {
        self.below.load_mark(name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), !> {
        self.below.save_mark(name, mark).await
    }
}

async fn open(node: &Node, disk: Disk, replicas: usize) -> Store {
    let extension = StoreExtension::new(disk).replicas_at_least(replicas);
    node.add_extension(extension).await.expect("it opens")
}

/// A service that answers from a watcher's copy of the banned users.
#[derive(Clone, Default)]
struct Bans {
    banned: Arc<Mutex<BTreeSet<Key>>>,
    events: Arc<Mutex<BTreeSet<u64>>>,
    /// The number of leases that have begun while no user was known.
    early_leases: Arc<Mutex<usize>>,
}

#[service(name = "bans", needs = ["store"])]
impl Bans {
    #[method(name = "is banned")]
    async fn is_banned(&self, user: View<u64>) -> Result<bool, Status> {
        Ok(self.banned.lock().expect("whole").contains(&Key::from(user.to_native())))
    }

    #[method(name = "note", one_way)]
    async fn note(&self, event: View<u64>) -> Result<(), Status> {
        self.events.lock().expect("whole").insert(event.to_native());
        Ok(())
    }
}

/// Adds a replica to `node`, with a service and slots that need it.
async fn serve_bans(node: Node) -> Result<(Store, Bans, Disk), !> {
    let disk = Disk::new(&node);
    let store = open(&node, disk.clone(), 3).await;
    let bans = Bans::default();
    node.add_service(bans.clone()).expect("added");

    let mut watcher = store.keyspace("k").expect("a name").watch("");
    let banned = bans.banned.clone();
    node.spawn(async move {
        while let Ok(update) = watcher.next().await {
            banned.lock().expect("whole").insert(update.key);
        }
    });

    let leases = node.add_extension(Leases::voters([1, 2, 3])).await.expect("added");
    let slots = leases.spread("jobs", 16).and_then(|it| it.needs(["store"])).expect("known");
    let own = bans.clone();
    node.spawn(async move {
        while let Some(lease) = slots.next().await {
            if own.banned.lock().expect("whole").is_empty() {
                *own.early_leases.lock().expect("whole") += 1;
            }
            NodeRuntime::current().spawn(async move {
                lease.ending().await;
                drop(lease);
            });
        }
    });
    Ok((store, bans, disk))
}

/// The work that a replica has done before it had the store's documents.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FirstCopy {
    /// The wrong answers to 200 balanced calls.
    pub(crate) wrong_answers: usize,
    pub(crate) failed_calls: usize,
    pub(crate) early_leases: usize,
    /// The number of one-way events, out of 200, that have reached no handler.
    pub(crate) lost_events: usize,
}

/// Adds a fourth replica, whose copy takes about `time`. Calls and events come during that time.
pub(crate) async fn first_copy(world: &World, time: Duration) -> FirstCopy {
    const USERS: u64 = 40;

    world.spare_hosts(1);
    let (nodes, replicas) = world.cluster_of(3, serve_bans).await;
    nodes[0].ready(secs(30)).await.expect("the replicas have met");
    let keyspace = replicas.get(0).expect("it runs").0.keyspace("k").expect("a name");
    keyspace.put_many((0..USERS).map(|user| (user, "banned")), All).await.expect("all are there");
    world.run_for(secs(10)).await;

    // Only the copy reads the disks, so their pace sets its time.
    let read_of_key = time / u32::try_from(USERS).expect("few");
    for host in 0..3 {
        replicas.get(host).expect("it runs").2.set_times(Times { read_of_key, ..Times::default() });
    }
    replicas.start(3).await;
    let (store, bans, _) = replicas.get(3).expect("it runs");
    nodes[0].wait_for(|view| view.live() == 4, secs(5)).await.expect("it joins");

    let mut figures = FirstCopy::default();
    let any = BansClient(nodes[0].balanced());
    let newcomer = BansClient(nodes[0].client(4));
    for event in 0..200 {
        match any.is_banned(&(USERS - 1)).await {
            Ok(is_banned) => figures.wrong_answers += usize::from(!*is_banned),
            Err(_) => figures.failed_calls += 1,
        }
        newcomer.note(&event).await.expect("it is queued");
        world.run_for(time / 200).await;
    }

    store.ready().await.expect("it catches up");
    world.run_for(secs(1)).await;
    assert!(*newcomer.is_banned(&(USERS - 1)).await.expect("it is ready"));

    figures.early_leases = *bans.early_leases.lock().expect("whole");
    figures.lost_events = 200 - bans.events.lock().expect("whole").len();
    figures
}

/// The work that reads a whole keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    Watcher,
    NewReplica,
}

/// Returns how many of 150 puts fail after the reads of a key have slowed from 0.1 to 8 ms.
pub(crate) async fn slowing_storage(world: &World, reader: Reader) -> usize {
    const KEYS: u64 = 6_000;

    let nodes = world.cluster(2, |_| Ok::<(), !>(())).await;
    let disk = Disk::new(&nodes[0]);
    disk.set_times(Times { read_of_key: millis(1) / 10, write: millis(1) });
    let store = open(&nodes[0], disk.clone(), 1).await;
    store.ready().await.expect("it is alone");

    let keyspace = store.keyspace("k").expect("a name");
    for batch in Vec::from_iter(0..KEYS).chunks(1_000) {
        keyspace.put_many(batch.iter().map(|key| (*key, "x")), Quorum).await.expect("alone");
    }

    let read = async {
        let count = match reader {
            Reader::Watcher => keyspace.watch("").load().await.expect("read").len() as u64,
            Reader::NewReplica => {
                let store = open(&nodes[1], Disk::new(&nodes[1]), 1).await;
                store.ready().await.expect("it catches up");
                store.keyspace("k").expect("a name").len().await.expect("copied") as u64
            }
        };
        assert_eq!(count, KEYS);
    };
    let write = async {
        world.run_for(millis(150)).await;
        disk.set_times(Times { read_of_key: millis(8), write: millis(1) });
        failures(world, &keyspace, 150, millis(200), Local).await
    };
    join(read, write).await.1
}

/// Begins `count` puts, one each `interval`, and returns how many of them fail.
async fn failures(
    world: &World,
    keyspace: &Keyspace,
    count: u32,
    interval: Duration,
    level: Consistency,
) -> usize {
    let put = async |at: u32| {
        world.run_for(interval * at).await;
        keyspace.put(u64::from(at), "y", level).await
    };
    join_all((0..count).map(put)).await.iter().filter(|result| result.is_err()).count()
}

/// The round trip between the data centres.
const ROUND_TRIP: Duration = millis(60);

/// The times of a disk in [`Sites`].
const HEALTHY: Times = Times { read_of_key: Duration::ZERO, write: millis(20) };

/// Replicas in several data centres. The user writes on host 0.
pub(crate) struct Sites {
    world: World,
    /// The data centre of each host.
    sites: &'static [&'static str],
    pub(crate) node: Node,
    keyspace: Keyspace,
    disks: Vec<Disk>,
}

impl Sites {
    pub(crate) async fn start(world: &World, sites: &'static [&'static str]) -> Self {
        let place = |builder: Builder<OnRuntime>, host| builder.data_center(sites[host as usize]);
        let boot = |_: &Node| Ok::<(), !>(());
        let nodes = world.cluster_with(sites.len(), Config::wan(), place, boot).await;

        let disks = Vec::from_iter(nodes.iter().map(Disk::new));
        let mut stores = Vec::new();
        for (node, disk) in nodes.iter().zip(&disks) {
            disk.set_times(HEALTHY);
            stores.push(open(node, disk.clone(), sites.len()).await);
        }
        for store in &stores {
            store.ready().await.expect("all run");
        }

        let keyspace = stores[0].keyspace("k").expect("a name");
        let this = Self { world: world.clone(), sites, node: nodes[0].clone(), keyspace, disks };
        let far = this.hosts(|site| site != sites[0]);
        let near = this.hosts(|site| site == sites[0]);
        let quality =
            Quality { delay: ROUND_TRIP / 2, bandwidth: Some(250_000), ..Quality::default() };
        for (from, to) in [(far.clone(), near.clone()), (near, far)] {
            let from = from.into_iter().collect();
            let to = to.into_iter().collect();
            world.now_goes_wrong().fault(Fault::Link { from, to, quality });
        }

        // Give the probes time to measure the round trips.
        world.run_for(secs(90)).await;
        this
    }

    fn hosts(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<u32> {
        (0..).zip(self.sites).filter(|(_, site)| is_wanted(site)).map(|(host, _)| host).collect()
    }

    /// Sends a few large values to the other data centres, and cuts `site` off a minute later.
    /// Returns how many of the next 100 puts fail.
    pub(crate) async fn failures_in_a_cut(&self, site: &str, level: Consistency) -> usize {
        // After 20 quick answers, the store waits as long as its slowest ones have taken.
        for key in 0..60 {
            self.keyspace.put(key, "x", level).await.expect("all run");
        }
        for key in 0..5 {
            let large = vec![7; 500_000];
            self.keyspace.put(key, large, Consistency::EachQuorum).await.expect("all run");
            self.world.run_for(secs(10)).await;
        }
        for key in 0..20 {
            self.keyspace.put(key, "x", level).await.expect("all run");
        }
        self.world.run_for(secs(60)).await;

        let apart = self.hosts(|other| other == site);
        let others = self.hosts(|other| other != site);
        self.world.now_goes_wrong().partition(apart, others);
        failures(&self.world, &self.keyspace, 100, millis(200), level).await
    }

    /// Makes `count` puts, ten seconds apart, whose values cross the far link too slowly.
    pub(crate) async fn write_large(&self, count: u64) {
        for key in 0..count {
            self.world.run_for(secs(10)).await;
            self.keyspace.put(key, vec![7; 150_000], Quorum).await.expect("near ones");
        }
        self.world.run_for(secs(3)).await;
    }

    /// Sets the time of a write on the disks of the other data centres.
    pub(crate) fn set_far_disks(&self, write: Duration) {
        for host in self.hosts(|site| site != self.sites[0]) {
            self.disks[host as usize].set_times(Times { write, ..HEALTHY });
        }
    }

    /// Makes `count` puts at `Quorum`, one each `interval`.
    pub(crate) async fn write(&self, count: u32, interval: Duration) -> Puts {
        let mut total = Duration::ZERO;
        let mut far_copies = 0;
        for key in 0..count {
            let began = self.world.now();
            let written = self.keyspace.put(u64::from(key), "x", Quorum).await.expect("near ones");
            let time = self.world.now().saturating_sub(began);
            total += time;

            let site_of = |id: u64| self.sites[usize::try_from(id - 1).expect("few")];
            let has_far_copy = written.replicas.iter().any(|id| site_of(id.get()) != self.sites[0]);
            far_copies += u32::from(has_far_copy);
            self.world.run_for(interval.saturating_sub(time)).await;
        }
        Puts { mean: total / count, far_copies }
    }
}

/// The outcome of [`Sites::write`].
#[derive(Debug)]
pub(crate) struct Puts {
    pub(crate) mean: Duration,
    pub(crate) far_copies: u32,
}

pub(crate) const TWO_NEAR_THREE_FAR: &[&str] = &["eu", "eu", "us", "us", "us"];
pub(crate) const TWO_NEAR_ONE_FAR: &[&str] = &["eu", "eu", "us"];

fn print_first_copy(time: Duration) {
    check(0..1, move |world| async move {
        let figures = first_copy(&world, time).await;
        println!("copy of {time:?}, wrong answers: {} of 200", figures.wrong_answers);
        println!("copy of {time:?}, failed calls: {} of 200", figures.failed_calls);
        println!("copy of {time:?}, early leases: {}", figures.early_leases);
        println!("copy of {time:?}, lost events: {} of 200", figures.lost_events);
    });
}

fn print_slowing_storage(reader: Reader) {
    check(0..1, move |world| async move {
        let failed = slowing_storage(&world, reader).await;
        println!("slowing storage, {reader:?}, failed puts: {failed} of 150");
    });
}

fn print_cut(is_nearest: bool) {
    check(0..1, move |world| async move {
        let sites = Sites::start(&world, TWO_NEAR_THREE_FAR).await;
        if is_nearest {
            sites.node.set_selector(Nearest);
        }

        let failed = sites.failures_in_a_cut("us", One).await;
        let selector = if is_nearest { "Nearest" } else { "no selector" };
        println!("cut far link, {selector}, failed puts: {failed} of 100");
    });
}

fn print_slow_far_disk(interval: Duration) {
    check(0..1, move |world| async move {
        let sites = Sites::start(&world, TWO_NEAR_ONE_FAR).await;
        sites.set_far_disks(millis(500));
        sites.write(10, interval).await;
        let slow = sites.write(30, interval).await;
        println!("slow far disk, a put each {interval:?}, mean: {} ms", slow.mean.as_millis());

        sites.set_far_disks(HEALTHY.write);
        let copies = sites.write(30, interval).await.far_copies;
        println!("recovered far disk, a put each {interval:?}, far copies: {copies} of 30");
    });
}

fn print_small_after_large() {
    check(0..1, |world| async move {
        let sites = Sites::start(&world, TWO_NEAR_ONE_FAR).await;
        sites.write_large(3).await;
        let copies = sites.write(30, Duration::ZERO).await.far_copies;
        println!("small puts after large ones, far copies: {copies} of 30");
    });
}

pub(crate) fn main() {
    for time in [secs(2), secs(20)] {
        print_first_copy(time);
    }
    for reader in [Reader::Watcher, Reader::NewReplica] {
        print_slowing_storage(reader);
    }
    for is_nearest in [true, false] {
        print_cut(is_nearest);
    }
    for interval in [secs(1), secs(10)] {
        print_slow_far_disk(interval);
    }
    print_small_after_large();
}
