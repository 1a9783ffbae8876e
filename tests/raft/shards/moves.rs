//! A randomized test that moves several groups of one state machine between hosts, under faults.
//! The seed also adds slow copies, rollouts, and kills during leadership transfers. Each group must
//! be linearizable and hold only its own keys, and all nodes must be ready at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::Node;
use chinwag::cluster::WeakNode;
use chinwag::protocol::rng::Rng;
use chinwag_openraft::{LogFault, RedbLog, ReplicaError, Replicated, Settings, StateMachine};
use chinwag_sim::disk::Disk;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::history::{Completion, History, KeyValue, KeyValueOp};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::wait::holds_by;

use super::leaders::until_called;
use super::{NO_VOTERS, node};
use crate::group::{host, id};
use crate::linearizable::goes_wrong;
use crate::machine::{Map, put};

const HOSTS: u32 = 5;
const KEYS: u32 = 2;
/// The size of the value that makes a copy slow. It has a key of its own.
const LARGE_LEN: usize = 200_000;
/// The bytes that the link of a slow copy carries in a second.
const BANDWIDTH: u32 = 50_000;

/// One group, and the operator's plan for it.
struct Group {
    shard: Option<u64>,
    /// The node that always runs a replica, and keeps a copy also while it does not vote.
    learner: u64,
    history: History<KeyValue>,
    plan: Mutex<Plan>,
    /// The states of all replicas that each node has started, the latest last.
    states: Mutex<BTreeMap<u64, Vec<Map>>>,
}

struct Plan {
    /// The initial voters that are passed to a starting replica. Empty once the group exists.
    founders: BTreeSet<u64>,
    /// The voters that the operator has asked for last.
    voters: BTreeSet<u64>,
    /// The nodes that should run a replica.
    placed: BTreeSet<u64>,
    is_moving: bool,
    has_clients: bool,
}

#[test]
#[ignore = "slow"]
fn each_shard_is_linearizable_and_keeps_to_its_keys_while_it_moves() {
    check(0..2, |world| async move {
        let mut rng = Rng::new(world.seed());
        let groups = [None, Some(0), Some(1), Some(1 << 32)].map(|it| Group::draw(&mut rng, it));
        let (own, each) = (world.clone(), groups.clone());
        let boot = move |node: &Node| {
            for group in &each {
                node.spawn(group.clone().run_replica(node.downgrade(), own.disk_of(node)));
                node.spawn(group.clone().run_client(node.downgrade(), group.client(node)));
            }
            Ok::<(), String>(())
        };
        world.cluster(HOSTS as usize, boot).await;
        for group in &groups {
            let report = group.client(&node(&world, 0)).report().await.expect("it forms");
            assert_eq!(report.voters, std::mem::take(&mut group.plan().founders));
        }
        world.run_for(secs(1)).await;

        let mut has_moved = false;
        for round in 0..20 {
            if round >= 5 && has_moved {
                break;
            }
            let victim = world.choose(HOSTS);
            match (round, world.choose(3)) {
                (3, _) => world.swarm(secs(3)),
                (_, 0) => {
                    let others = (0..HOSTS).filter(|&host| host != victim);
                    world.now_goes_wrong().lasting(secs(3)).partition([victim], others);
                }
                _ => goes_wrong(&world, victim),
            }
            has_moved |= groups[world.choose(4) as usize].move_somewhere(&world).await;
            world.run_for(secs(1)).await;
        }
        assert!(has_moved, "no move has succeeded under faults");
        world.calm().lasts(secs(1)).await;
        for host in 0..HOSTS {
            world.start(host).await;
        }
        for group in &groups {
            group.complete_move(&world).await;
        }
        if world.choose(2) == 0 {
            groups[world.choose(4) as usize].move_slowly(&world).await;
        } else {
            roll_out(&world).await;
        }
        kill_during_a_transfer(&world, &groups[1 + world.choose(3) as usize]).await;
        groups.iter().for_each(|group| group.plan().has_clients = false);
        for group in &groups {
            group.finish(&world).await;
        }
        let deadline = world.now() + secs(60);
        let unready =
            || (0..HOSTS).map(|it| node(&world, it).readiness()).find(|it| !it.is_ready());
        let is_settled = async || {
            unready().is_none() && groups.iter().all(|group| group.have_copies_converged())
        };
        let is_settled = holds_by(&world, deadline, millis(200), is_settled).await;
        assert!(is_settled, "copies differ, or a node is unready: {:?}", unready());
    });
}

/// Restarts each node after a leave, and waits until it is ready.
async fn roll_out(world: &World) {
    world.note("a rollout begins");
    for host in 0..HOSTS {
        restart(world, host).await;
        node(world, host).ready(secs(120)).await.expect("the rollout can go on");
    }
}

async fn restart(world: &World, host: u32) {
    world.now_goes_wrong().leave(host);
    while world.node(host).is_some() {
        world.run_for(millis(100)).await;
    }
    world.start(host).await;
    world.run_for(millis(200)).await;
}

/// Restarts the leader of `group`. When that host receives the next leadership transfer, kills it
/// or a random host.
async fn kill_during_a_transfer(world: &World, group: &Group) {
    let report = group.client(&node(world, 0)).timeout(secs(120)).report().await;
    let target = host(report.expect("after the faults").leader);
    restart(world, target).await;
    if until_called(world, target, "transfer leader", secs(14)).await {
        let victim = [target, world.choose(HOSTS)][world.choose(2) as usize];
        world.note(&format!("host {victim} is killed during a transfer"));
        world.at(world.now() + millis(world.choose(3).into()) / 4).kill(victim);
        world.run_for(secs(2)).await;
        world.start(victim).await;
    }
}

fn draw_voters(mut choose: impl FnMut(u32) -> u32) -> BTreeSet<u64> {
    let (first, count) = (choose(HOSTS), [3, 3, 1][choose(3) as usize]);
    (first..first + count).map(|host| id(host % HOSTS)).collect()
}

impl Group {
    fn draw(rng: &mut Rng, shard: Option<u64>) -> Arc<Self> {
        let (voters, learner) = (draw_voters(|end| rng.below(end)), id(rng.below(HOSTS)));
        let (founders, placed) = (voters.clone(), voters.clone());
        let plan =
            Mutex::new(Plan { founders, voters, placed, is_moving: false, has_clients: true });
        Arc::new(Self {
            shard,
            learner,
            history: History::default(),
            plan,
            states: Mutex::default(),
        })
    }

    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock().expect("whole")
    }

    fn key(&self, number: u32) -> String {
        format!("key {number} of {:?}", self.shard)
    }

    fn client(&self, node: &Node) -> Replicated<Map> {
        let client = Replicated::client(node, NO_VOTERS);
        self.shard.map_or(client.clone(), |shard| client.shard(shard))
    }

    /// Starts and stops this node's replica as the plan says, and starts it again after a failure.
    async fn run_replica(self: Arc<Self>, node: WeakNode, disk: Disk) {
        let (runtime, file) = (node.runtime(), format!("data/{:?}", self.shard));
        let id = runtime.id().get();
        let is_placed = || id == self.learner || self.plan().placed.contains(&id);
        let mut latest: Option<Replicated<Map>> = None;
        loop {
            runtime.sleep(millis(100)).await;
            if !is_placed() {
                if let Some(replica) = latest.take() {
                    replica.stop().await;
                    // Odd hosts keep the old file, so their replica may restart from it later.
                    if host(id).is_multiple_of(2) {
                        let _the_disk_may_fail = disk.remove_file(&file);
                    }
                }
                continue;
            }
            let started = match RedbLog::open_simulated(&disk, &file) {
                Ok(log) => self.start(&node, log).await,
                Err(error) if matches!(error.fault, LogFault::Io(_)) => continue,
                Err(error) => panic!("{error}"),
            };
            let mut end = started.as_ref().err().cloned();
            latest = started.ok().or(latest);
            while let Some(replica) = latest.as_ref().filter(|_| end.is_none()) {
                if !is_placed() {
                    replica.stop().await;
                }
                end = runtime.timeout(millis(100), replica.stopped()).await.ok();
            }
            if let Some(end) = end.filter(|end| !matches!(end, ReplicaError::Stopped)) {
                assert!(end.to_string().contains("simulated disk"), "{end}");
            }
        }
    }

    async fn start(&self, node: &WeakNode, log: RedbLog) -> Result<Replicated<Map>, ReplicaError> {
        let (node, map) = (node.upgrade().ok_or(ReplicaError::Stopped)?, Map::default());
        let (id, founders) = (node.id().get(), self.plan().founders.clone());
        self.states.lock().expect("whole").entry(id).or_default().push(map.clone());
        let settings = Settings::default().snapshot_every(10).may_found(!founders.is_empty());
        let settings = self.shard.map_or(settings, |shard| settings.shard(shard));
        Replicated::start_with(&node, founders, log, map, settings.learner(id == self.learner))
            .await
    }

    async fn run_client(self: Arc<Self>, node: WeakNode, client: Replicated<Map>) {
        let (runtime, client) = (node.runtime(), client.timeout(secs(1)));
        let mut rng = runtime.rng();
        while self.plan().has_clients {
            runtime.sleep(millis(50 + rng.below_u64(1_500))).await;
            let (key, value) = (self.key(rng.below(KEYS)), runtime.seed().to_string());
            let (pending, result) = if rng.below(2) == 0 {
                (self.history.begin(KeyValueOp::Get(key.clone())), client.read(key).await)
            } else {
                let command = put(&key, &value);
                (self.history.begin(KeyValueOp::Put(key, value)), client.write(command).await)
            };
            match result {
                Ok(answer) => pending.ok(answer),
                Err(status) if status.may_have_run() => pending.unknown(),
                Err(_) => pending.fail(),
            }
        }
    }

    /// Follows the guide: starts the new replicas, sets the voters, and stops the old replicas. A
    /// move that has failed is repeated, and the last step is sometimes forgotten. Returns whether
    /// it has succeeded.
    async fn move_somewhere(&self, world: &World) -> bool {
        let Some(node) = world.node(world.choose(HOSTS)) else { return false };
        let voters = {
            let mut plan = self.plan();
            if !std::mem::replace(&mut plan.is_moving, true) {
                plan.voters = draw_voters(|end| world.choose(end));
            }
            plan.placed = &plan.placed | &plan.voters;
            plan.voters.clone()
        };
        world.note(&format!("{:?} moves to {voters:?}", self.shard));
        if self.client(&node).timeout(secs(3)).set_voters(voters.clone()).await.is_ok() {
            self.plan().is_moving = false;
            // The unsharded group keeps its replicas, because stopping one makes its node unready.
            if self.shard.is_some() && world.choose(3) < 2 {
                self.plan().placed = voters;
            }
        }
        !self.plan().is_moving
    }

    async fn complete_move(&self, world: &World) {
        let client = self.client(&node(world, 0)).timeout(secs(120));
        let voters = self.plan().voters.clone();
        client.set_voters(voters).await.expect("after the faults");
    }

    /// Adds a voter whose copy takes longer than a call of `set_voters`, which is repeated.
    async fn move_slowly(&self, world: &World) {
        let mut voters = self.plan().voters.clone();
        let client = self.client(&node(world, host(self.learner)));
        let large = put(&self.key(KEYS), &"x".repeat(LARGE_LEN));
        let _may_have_run = client.write(large).await;
        let new = (0..HOSTS).map(id).find(|id| !voters.contains(id) && *id != self.learner);
        let new = new.expect("there are at most three voters");
        world.note(&format!("{:?} is copied slowly to node {new}", self.shard));
        let quality = Quality { bandwidth: Some(BANDWIDTH), ..Quality::default() };
        let from = (0..HOSTS).filter(|from| *from != host(new)).collect();
        world.now_goes_wrong().fault(Fault::Link { from, to: vec![host(new)], quality });
        voters.insert(new);
        self.plan().voters.insert(new);
        self.plan().placed.insert(new);
        let deadline = world.now() + secs(120);
        while let Err(status) = client.timeout(secs(2)).set_voters(voters.clone()).await {
            assert!(world.now() < deadline, "the move never ends: {status}");
            world.run_for(secs(world.choose(4).into())).await;
        }
        world.calm().lasts(secs(1)).await;
    }

    /// Checks that the group holds only its own keys, and that its history is linearizable.
    async fn finish(&self, world: &World) {
        for map in self.states.lock().expect("whole").values().flatten() {
            for key in map.snapshot().keys() {
                assert!((0..=KEYS).any(|it| self.key(it) == *key), "{key} is in {:?}", self.shard);
            }
        }
        let client = self.client(&node(world, 0)).timeout(secs(120));
        for key in (0..KEYS).map(|it| self.key(it)) {
            let pending = self.history.begin(KeyValueOp::Get(key.clone()));
            pending.ok(client.read(key).await.expect("after the faults"));
        }
        self.history.check().unwrap_or_else(|error| panic!("{error}"));
        let operations = self.history.operations();
        let has_value = operations.iter().any(|it| matches!(it.outcome, Completion::Ok(Some(_))));
        assert!(has_value, "no write to {:?} has taken effect", self.shard);
    }

    /// Returns whether all voters and the learner have the same state.
    fn have_copies_converged(&self) -> bool {
        let states = self.states.lock().expect("whole");
        let state = |id: &u64| states[id].last().map(Map::snapshot);
        self.plan().voters.iter().all(|id| state(id) == state(&self.learner))
    }
}
