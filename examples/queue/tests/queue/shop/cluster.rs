//! [`Cluster`]: three simulated processes of the shop, and a guest that calls them.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::raft::RedbLog;
use chinwag::sim::{Process, Supervisor, World, millis, secs};
use chinwag::store::RedbStorage;
use chinwag::{Balanced, Client, Guest, Secret, Status};
use chinwag_tests::keys;
use chinwag_tests::wait::until;
use clap::Parser as _;
use futures_util::future::join_all;

use super::{Args, Error, Shop, ShopClient, serve};

/// The time that a process takes to open one file.
const OPENING_TAKES: Duration = secs(2);

tokio::task_local! {
    /// The world and the host of the program that is running.
    static HOST: (World, u32);
}

pub(super) struct Cluster {
    pub(super) world: World,
    guest: Guest,
    exits: Arc<Mutex<Vec<Result<(), String>>>>,
}

impl Cluster {
    pub(super) async fn start(world: &World) -> Self {
        world.spare_hosts(1);
        world.name("shop", 0..3);
        let exits = Arc::new(Mutex::new(Vec::new()));
        let own_exits = exits.clone();
        let own_world = world.clone();
        let main = move |process: Process<()>| {
            let id = process.host() + 1;
            let line = format!("shop {id} 0.0.0.0:7000 0.0.0.0:8000 shop:7000 key data");
            let exits = own_exits.clone();
            HOST.scope((own_world.clone(), process.host()), async move {
                process.ready(());
                let result = serve(Args::parse_from(line.split(' '))).await;
                let result = result.map_err(|error| error.to_string());
                exits.lock().expect("no panic").push(result.clone());
                result
            })
        };
        world.processes(3, Supervisor::restarting_after(secs(2)), main).await;
        world.run_for(secs(20)).await;
        let guest = Guest::builder(["shop:7000"]).cluster("shop").secret(keys::secret(1));
        let guest = guest.connect_on(world.runtime(3)).await.expect("it connects");
        let cluster = Self { world: world.clone(), guest, exits };
        assert!((0..3).all(|host| cluster.passes(host, "/ready")));
        cluster
    }

    pub(super) fn balanced(&self) -> ShopClient<Balanced<Shop>> {
        ShopClient(self.guest.balanced())
    }

    pub(super) fn client(&self, host: u32) -> ShopClient<Client<Shop>> {
        ShopClient(self.guest.client(u64::from(host) + 1))
    }

    /// Returns the results of the processes that have ended.
    pub(super) fn exits(&self) -> Vec<Result<(), String>> {
        self.exits.lock().expect("no panic").clone()
    }

    pub(super) fn passes(&self, host: u32, route: &str) -> bool {
        let response = self.world.node(host).and_then(|node| node.http_response(route));
        response.is_some_and(|response| response.status == 200)
    }

    /// Waits for at most 30 s.
    pub(super) async fn until(&self, goal: &str, is_reached: impl Fn() -> bool) {
        let deadline = self.world.now() + secs(30);
        until(&self.world, deadline, millis(20), goal, async || is_reached()).await;
    }

    /// Begins `rate` numbered calls a second for `seconds`. Returns the errors of those that began
    /// after the first `excused` seconds.
    pub(super) async fn load<T>(
        &self,
        Load { rate, seconds, excused }: Load,
        call: impl AsyncFn(u64) -> Result<T, Status>,
    ) -> Vec<Status> {
        let calls = (0..rate * seconds).map(async |number| {
            self.world.run_for(millis(1_000 * number / rate)).await;
            (number, call(number).await)
        });
        let counted = join_all(calls).await.into_iter().filter(|(at, _)| *at >= rate * excused);
        counted.filter_map(|(_, result)| result.err()).collect()
    }
}

/// See [`Cluster::load`].
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) rate: u64,
    pub(super) seconds: u64,
    pub(super) excused: u64,
}

pub(super) struct SimulatedLog;

impl SimulatedLog {
    pub(super) async fn open(path: PathBuf) -> Result<RedbLog, Error> {
        Ok(RedbLog::open_simulated(&disk_after_delay().await, path)?)
    }
}

pub(super) struct SimulatedStorage;

impl SimulatedStorage {
    pub(super) async fn open(path: PathBuf) -> Result<RedbStorage, Error> {
        Ok(RedbStorage::open_simulated(&disk_after_delay().await, path)?)
    }
}

pub(super) struct SimulatedSecret;

impl SimulatedSecret {
    pub(super) fn from_file(_: PathBuf) -> Result<Secret, Error> {
        Ok(keys::secret(1))
    }
}

async fn disk_after_delay() -> chinwag::sim::disk::Disk {
    let (world, host) = HOST.with(Clone::clone);
    world.run_for(OPENING_TAKES).await;
    world.disk(host)
}
