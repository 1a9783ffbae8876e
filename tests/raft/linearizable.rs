//! Checks that client operations are linearizable under faults, with `RedbLog` on simulated disks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use chinwag::{Node, NodeRuntime};
use chinwag_openraft::{LogFault, RedbLog, ReplicaError, Replicated, Settings};
use chinwag_sim::disk::Disk;
use chinwag_sim::fault::{DiskFault, HostFault};
use chinwag_sim::history::{Completion, History, KeyValue, KeyValueOp};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{check_cases, combine, in_turn};
use chinwag_tests::{chaos, seeds};

use crate::group::{FILE, VOTERS, founders, host, id};
use crate::links::{MBIT, Sink, flood, set_links};
use crate::machine::{Command, Map};

const HOSTS: u32 = 4;
const KEYS: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Links {
    Quick,
    Delayed,
    DelayedAndFull,
}

#[derive(Clone, Copy)]
struct Setup {
    voters: &'static [u64],
    links: Links,
}

/// Runs the replica of a node, and starts it again after a failure of the disk.
async fn run_replica(
    node: chinwag::cluster::WeakNode,
    voters: &'static [u64],
    disk: Disk,
    map: Map,
) {
    // The log is so short that a replica which was away needs a snapshot.
    let (runtime, settings) = (node.runtime(), Settings::default().snapshot_every(20));
    loop {
        let end = match (RedbLog::open_simulated(&disk, FILE), node.upgrade()) {
            (Ok(log), Some(node)) => {
                map.clear();
                let voters = voters.iter().copied();
                let started =
                    Replicated::start_with(&node, voters, log, map.clone(), settings).await;
                drop(node);
                match started {
                    Ok(handle) => Some(handle.stopped().await),
                    Err(error) => Some(error),
                }
            }
            (Err(error), _) if !matches!(error.fault, LogFault::Io(_)) => panic!("{error}"),
            _ => None,
        };
        if let Some(end) = end.filter(|end| !matches!(end, ReplicaError::Stopped)) {
            assert!(end.to_string().contains("simulated disk"), "{end}");
        }
        runtime.sleep(millis(500)).await;
    }
}

/// Runs a client on every host under scripted and random faults, and returns their history. With
/// `reads_locally`, clients read their own replica's map, and the run ends after the first fault.
async fn clients_under_faults(
    world: &World,
    setup: Setup,
    reads_locally: bool,
) -> History<KeyValue> {
    let workload = Workload { reads_locally, ..Workload::default() };
    let (own, each) = (world.clone(), workload.clone());
    let boot = move |node: &Node| {
        let map = Map::default();
        let voters = setup.voters;
        node.spawn(run_replica(node.downgrade(), voters, own.disk_of(node), map.clone()));
        node.add_service(Sink).expect("added");
        for peer in (0..HOSTS).map(id).filter(|peer| *peer != node.id().get()) {
            flood(node, peer, &each.has_bulk);
        }
        let handle = Replicated::client(node, VOTERS).timeout(secs(1));
        node.spawn(each.clone().run(node.runtime(), handle, map));
        Ok::<(), String>(())
    };
    world.cluster(HOSTS as usize, boot).await;
    let handle = || {
        let node = (0..HOSTS).find_map(|host| world.node(host))?;
        Some((Replicated::<Map>::client(&node, VOTERS), node))
    };
    let leader = async || {
        let ask = async { handle()?.0.timeout(secs(5)).report().await.ok() };
        // The handle's timeout does not expire while its process is paused, which may be for good.
        let give_up = async {
            world.run_for(secs(10)).await;
            None
        };
        futures_lite::future::or(ask, give_up).await.map(|report| host(report.leader))
    };

    let first = leader().await.expect("the group forms");
    if setup.links != Links::Quick {
        // Delay the links, so that the leader has several batches in flight.
        world.now_goes_wrong().delay(millis(30), millis(15));
    }
    if setup.links == Links::DelayedAndFull {
        // Fill the links, so that answers are late.
        set_links(world, Some(10 * MBIT), millis(40)).await;
        workload.has_bulk.store(true, Ordering::SeqCst);
    }
    world
        .now_goes_wrong()
        .lasting(secs(5))
        .partition([first], (0..HOSTS).filter(|&it| it != first));
    world.run_for(secs(6)).await;
    if reads_locally {
        return workload.history;
    }
    for round in 0..6 {
        if round == 4 {
            world.swarm(secs(4));
        }
        if let Some((handle, node)) = handle().filter(|_| round % 2 == 1) {
            let voters = draw_voters(world);
            node.spawn(async move { _ = handle.timeout(secs(3)).set_voters(voters).await });
        }
        let victim = leader().await.filter(|_| world.choose(3) > 0).unwrap_or(world.choose(HOSTS));
        goes_wrong(world, victim);
        world.run_for(secs(2)).await;
    }
    for host in 0..HOSTS {
        world.now_goes_wrong().lasting(secs(2)).power_off_in_write(host);
    }
    world.run_for(secs(2)).await;
    workload.is_done.store(true, Ordering::SeqCst);
    workload.has_bulk.store(false, Ordering::SeqCst);
    world.calm().lasts(secs(1)).await;
    for host in 0..HOSTS {
        world.start(host).await;
    }

    // The group recovers without help, and has lost nothing.
    workload.read_all(&handle().expect("all run").0.timeout(secs(120))).await;
    workload.history
}

/// Returns the ids of one or more hosts.
fn draw_voters(world: &World) -> Vec<u64> {
    let first = world.choose(HOSTS);
    let count = 1 + world.choose(HOSTS);
    (first..first + count).map(|host| id(host % HOSTS)).collect()
}

pub(crate) fn goes_wrong(world: &World, host: u32) {
    // After 1 ms, the process is back before any member has noticed its absence.
    let time = [millis(1), secs(1), secs(3)][world.choose(3) as usize];
    let at = world.at(world.now() + millis(world.choose(20).into())).lasting(time);
    match world.choose(8) {
        0 => at.kill(host),
        1 | 2 => at.leave(host),
        3 => at.disk(host, DiskFault::FailingSyncs),
        4 => at.disk(host, DiskFault::Full),
        5 => at.disk(host, DiskFault::Slow(millis(5))),
        _ => at.host_fault(host, HostFault::PowerOffInWrite),
    }
}

fn key(number: u32) -> String {
    format!("key {number}")
}

#[derive(Clone, Default)]
struct Workload {
    history: History<KeyValue>,
    /// A counter that gives each write a unique value.
    values: Arc<AtomicU64>,
    is_done: Arc<AtomicBool>,
    /// Whether other streams fill all links.
    has_bulk: Arc<AtomicBool>,
    reads_locally: bool,
}

impl Workload {
    async fn read_all(&self, handle: &Replicated<Map>) {
        for key in (0..KEYS).map(key) {
            let pending = self.history.begin(KeyValueOp::Get(key.clone()));
            pending.ok(handle.read(key).await.expect("after the faults"));
        }
    }

    async fn run(self, runtime: NodeRuntime, handle: Replicated<Map>, map: Map) {
        let mut rng = runtime.rng();
        while !self.is_done.load(Ordering::SeqCst) {
            runtime.sleep(millis(50 + rng.below_u64(500))).await;
            let key = key(rng.below(KEYS));
            let value = self.values.fetch_add(1, Ordering::SeqCst).to_string();
            let op = match rng.below(8) {
                0 => KeyValueOp::Delete(key),
                1..4 => KeyValueOp::Put(key, value),
                _ => KeyValueOp::Get(key),
            };
            let pending = self.history.begin(op.clone());
            let result = match op {
                KeyValueOp::Get(key) if self.reads_locally => Ok(map.get(&key)),
                KeyValueOp::Get(key) => handle.read(key).await,
                KeyValueOp::Put(key, value) => handle.write(Command::Put(key, value)).await,
                KeyValueOp::Delete(key) => handle.write(Command::Delete(key)).await,
            };
            match result {
                Ok(answer) => pending.ok(answer),
                Err(status) if status.may_have_run() => pending.unknown(),
                Err(_) => pending.fail(),
            }
        }
    }
}

/// The nightly workflow runs many more seeds. The first one here runs twice, and must repeat
/// exactly.
#[test]
#[ignore = "slow"]
fn clients_see_one_order_whatever_goes_wrong() {
    let links =
        in_turn("links", [Links::Quick, Links::Delayed, Links::Quick, Links::DelayedAndFull]);
    let cases = combine(&founders(), &links, |voters, links| Setup { voters, links });

    check_cases(0..4, &cases, |world, setup| async move {
        let history = clients_under_faults(&world, setup, false).await;
        history.check().unwrap_or_else(|error| panic!("{error}"));
        let operations = history.operations();
        let answered = operations.iter().filter(|it| matches!(it.outcome, Completion::Ok(_)));
        assert!((30..operations.len()).contains(&answered.count()), "some fail, many do not");
    });
}

#[test]
#[ignore = "slow"]
fn a_planted_stale_read_is_found() {
    check(0..1, |world| async move {
        let setup = Setup { voters: &VOTERS, links: Links::Quick };
        let history = clients_under_faults(&world, setup, true).await;
        let found = history.check().expect_err("a read of the local map is stale").to_string();
        assert!(found.contains("no order explains"), "{found}");
    });
}

/// Runs a client and a replica until the disk fails. Any other end of the replica fails the test.
async fn serve(
    world: World,
    node: Node,
    voters: &'static [u64],
    workload: Workload,
) -> chaos::Failure {
    let map = Map::default();
    let client = Replicated::client(&node, VOTERS).timeout(secs(1));
    node.spawn(workload.run(node.runtime(), client, map.clone()));
    let replica = async {
        let log = RedbLog::open_simulated(&world.disk_of(&node), FILE)?;
        let settings = Settings::default().snapshot_every(20);
        let voters = voters.iter().copied();
        let replica = Replicated::start_with(&node, voters, log, map, settings).await?;
        chaos::Failure::Err(replica.stopped().await.into())
    };
    replica.await.inspect_err(|end| assert!(end.to_string().contains("simulated disk"), "{end}"))
}

#[test]
#[ignore = "slow"]
fn clients_see_one_order_under_chaos() {
    let cases = combine(&founders(), &chaos::times(), |voters, time| (voters, time));
    check_cases(seeds!(quick: 3, whole: 30), &cases, |world, (voters, time)| async move {
        let workload = Workload::default();
        let own_world = world.clone();
        let own_workload = workload.clone();
        let part = move |node| serve(own_world.clone(), node, voters, own_workload.clone());
        chaos::run(&world, HOSTS, time, part).await;
        workload.is_done.store(true, Ordering::SeqCst);
        world.run_for(secs(3)).await;
        let node = world.node(0).expect("it runs");
        workload.read_all(&Replicated::client(&node, VOTERS).timeout(secs(120))).await;
        workload.history.check().unwrap_or_else(|error| panic!("{error}"));
        chaos::until_all_are_ready(&world, HOSTS).await;
    });
}
