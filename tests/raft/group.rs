//! Replicas in the simulator, on its disks.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Node, Status};
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::fault::{DiskFault, Fault, Quality};
use chinwag_sim::{Handles, World, millis, secs};
use chinwag_tests::cases::{Case, case};

use crate::machine::{Map, put};

pub(crate) const VOTERS: [u64; 3] = [1, 2, 3];
pub(crate) const FILE: &str = "data/raft";

/// Returns the cases for the founders of a group.
pub(crate) fn founders() -> [Case<&'static [u64]>; 3] {
    [
        case("three voters", [0], &VOTERS),
        case("one voter", [1], &VOTERS[..1]),
        case("two voters", [2], &VOTERS[..2]),
    ]
}

/// A replica on each host. By default, the first three vote.
pub(crate) struct Group {
    world: World,
    replicas: Handles<(Replicated<Map>, Map)>,
}

impl Group {
    pub(crate) async fn start(world: &World, hosts: usize, settings: Settings) -> Self {
        Self::with_voters(world, hosts, &VOTERS, settings).await
    }

    pub(crate) async fn with_voters(
        world: &World,
        hosts: usize,
        voters: &'static [u64],
        settings: Settings,
    ) -> Self {
        let own = world.clone();
        let boot = move |node: Node| {
            let disk = own.disk_of(&node);
            let log = RedbLog::open_simulated(&disk, FILE).expect("it opens");
            async move {
                let map = Map::working_on(disk);
                let voters = voters.iter().copied();
                let started = Replicated::start_with(&node, voters, log, map.clone(), settings);
                started.await.map(|handle| (handle, map))
            }
        };
        Self { world: world.clone(), replicas: world.cluster_of(hosts, boot).await.1 }
    }

    /// Starts three replicas and waits for a leader. Returns the group and its hosts, leader first.
    pub(crate) async fn formed(world: &World) -> (Self, [u32; 3]) {
        let group = Self::start(world, 3, Settings::default()).await;
        let hosts = group.hosts().await;
        (group, hosts)
    }

    /// Waits until a replica leads and the others have heard of it. Returns their hosts.
    pub(crate) async fn hosts(&self) -> [u32; 3] {
        self.hosts_from(0).await
    }

    /// Like [`Group::hosts`], but asks the handle on the host `asking`.
    pub(crate) async fn hosts_from(&self, asking: u32) -> [u32; 3] {
        let leader = host(self.on(asking).report().await.expect("a leader").leader);
        self.world.run_for(secs(1)).await;
        [leader, (leader + 1) % 3, (leader + 2) % 3]
    }

    pub(crate) fn on(&self, host: u32) -> Replicated<Map> {
        self.replicas.get(host).expect("it runs").0
    }

    pub(crate) fn map(&self, host: u32) -> Map {
        self.replicas.get(host).expect("it runs").1
    }

    /// Starts a client on `host` that writes until the test ends.
    pub(crate) fn writer(&self, host: u32, pause: Duration) -> Writer {
        let (handle, node) = (self.on(host), self.world.node(host).expect("it runs"));
        let writer = Writer { seen: Arc::default(), pause: Arc::new(Mutex::new(pause)) };
        let (Writer { seen, pause }, runtime) = (writer.clone(), node.runtime());
        node.spawn(async move {
            loop {
                let began = runtime.now().mono;
                let written = handle.write(put("writer", "value")).await;
                let time = runtime.now().mono.since(began);
                seen.lock()
                    .expect("whole")
                    .push(written.map(|_| time).map_err(|it| it.to_string()));
                let pause = *pause.lock().expect("whole");
                runtime.sleep(pause).await;
            }
        });
        writer
    }
}

/// A client that writes again and again.
#[derive(Clone)]
pub(crate) struct Writer {
    /// How long each write took, or why it failed.
    seen: Arc<Mutex<Vec<Result<Duration, String>>>>,
    pause: Arc<Mutex<Duration>>,
}

impl Writer {
    pub(crate) fn slow_down(&self, pause: Duration) {
        *self.pause.lock().expect("whole") = pause;
    }

    /// Returns the time that each write has taken, and asserts that none has failed.
    pub(crate) fn times(&self) -> Vec<Duration> {
        self.seen.lock().expect("whole").iter().map(|it| it.clone().expect("written")).collect()
    }

    /// Asserts that the client still writes, and that no write has failed or taken 200 ms.
    pub(crate) async fn assert_undisturbed(&self, world: &World) {
        let before = self.seen.lock().expect("whole").len();
        world.run_for(secs(1)).await;
        let seen = self.seen.lock().expect("whole");
        assert!(seen.len() > before, "a write hangs");
        for write in seen.iter() {
            assert!(write.as_ref().is_ok_and(|time| *time < millis(200)), "{write:?}");
        }
    }
}

pub(crate) fn id(host: u32) -> u64 {
    u64::from(host) + 1
}

pub(crate) fn host(id: u64) -> u32 {
    u32::try_from(id - 1).expect("few")
}

/// Kills the process on `host`, removes its log, and starts it again.
pub(crate) async fn restart_empty(world: &World, host: u32) {
    world.now_goes_wrong().kill(host);
    world.run_for(millis(10)).await;
    world.disk(host).remove_file(FILE).expect("it was there");
    world.start(host).await;
}

/// Keeps the process on the host `to` from copying the log of `from`.
pub(crate) fn drop_entries(world: &World, from: u32, to: u32) {
    let refuse = Refuse(move |call: &CallInfo| {
        call.method().starts_with("append") && host(call.peer().get()) == from
    });
    world.node(to).expect("it runs").add_interceptor(Role::Inbound, refuse);
}

/// Lets `node` receive `count` more batches of entries or snapshots, and then only heartbeats.
/// Returns the remaining count, which the caller may raise.
pub(crate) fn limit_batches(node: &Node, count: u32) -> Arc<AtomicU32> {
    let remaining = Arc::new(AtomicU32::new(count));
    let own = remaining.clone();
    let refuse = Refuse(move |call: &CallInfo| {
        (call.method().contains("verbatim") || call.method() == "install snapshot")
            && own.try_update(SeqCst, SeqCst, |count| count.checked_sub(1)).is_err()
    });
    node.add_interceptor(Role::Inbound, refuse);
    remaining
}

/// Limits the link between two hosts to this many bytes a second, in one direction.
pub(crate) fn throttle(world: &World, from: u32, to: u32, bandwidth: u32) {
    let quality = Quality { bandwidth: Some(bandwidth), ..Quality::default() };
    world.now_goes_wrong().fault(Fault::Link { from: vec![from], to: vec![to], quality });
}

pub(crate) fn is_ready(world: &World, host: u32) -> bool {
    world.node(host).expect("it runs").readiness().is_ready()
}

/// Keeps the disk of `host` busy for `time`, so that a replica which starts now loads that long.
pub(crate) async fn load_slowly(world: &World, host: u32, time: Duration) {
    world.now_goes_wrong().lasting(millis(2)).disk(host, DiskFault::Slow(time));
    world.run_for(millis(1)).await;
    let disk = world.disk(host);
    if let Some(node) = world.node(host) {
        node.spawn(async move { _ = disk.unblock(|| disk.exists(FILE)).await });
    }
    world.run_for(millis(2)).await;
}

/// An interceptor that fails the calls for which its function returns `true`.
pub(crate) struct Refuse<F>(pub(crate) F);

impl<F: Fn(&CallInfo) -> bool + Send + Sync + 'static> Interceptor for Refuse<F> {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if self.0(call) { Err(Status::new(Code::Unavailable, "dropped")) } else { Ok(()) }
    }
}
