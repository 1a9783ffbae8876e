//! Partial failures of the queue under load, in the simulator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Code, Config, Guest, Node, Status};
use chinwag_openraft::RedbLog;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_store::RedbStorage;
use futures_util::future::join_all;
use queue::{Queue, QueueClient};

const HANGS: DiskFault = DiskFault::SlowSyncs(Duration::MAX);

/// The time between two calls of the load.
const CALL_INTERVAL: Duration = millis(300);

/// A cluster whose hosts 0 to 2 vote, and a guest that calls it.
struct Cluster {
    world: World,
    nodes: Vec<Node>,
    queues: Handles<Arc<Queue>>,
    guest: Guest,
    leader: u32,
    follower: u32,
}

/// The results of [`Cluster::load`].
#[derive(Default)]
struct Results {
    acknowledged: BTreeSet<u64>,
    /// The errors, each with the time at which its call failed, counted from the start of the load.
    failures: Vec<(Duration, Status)>,
}

impl Cluster {
    async fn start(world: &World, count: u32) -> Self {
        world.spare_hosts(1);
        let own = world.clone();
        let boot = move |node: Node| {
            let disk = own.disk_of(&node);
            let log = RedbLog::open_simulated(&disk, "jobs").expect("it opens");
            let storage = RedbStorage::open_simulated(&disk, "limits").expect("it opens");
            Queue::start(&node, log, storage)
        };
        let (nodes, queues) =
            world.cluster_of_with(count as usize, Config::lan(), |it, _| it, boot).await;
        world.run_for(secs(5)).await;
        let guest = Guest::builder(nodes.iter().map(|node| node.advertised_addr().to_string()));
        let guest = guest.connect_on(world.runtime(count)).await.expect("it connects");
        let leader = (0..3).find(|host| leads(&nodes[*host as usize])).expect("a leader");
        let follower = (leader + 1 + world.choose(2)) % 3;
        Self { world: world.clone(), nodes, queues, guest, leader, follower }
    }

    fn balanced(&self) -> QueueClient<chinwag::Balanced<Queue>> {
        QueueClient(self.guest.balanced().timeout(secs(5)))
    }

    /// Begins balanced calls of all methods at a steady rate for `time`, and waits for their ends.
    async fn load(&self, time: Duration) -> Results {
        let queue = self.balanced();
        let began = self.world.now();
        let call = async |number: u32| {
            self.world.run_for(CALL_INTERVAL * number).await;
            let id = u64::try_from(self.world.now().as_millis()).expect("it fits");
            let result = match number % 5 {
                0 => queue.set_limit("acme".into(), 1_000).await.map(|_| None),
                1 => queue.done().await.map(|_| None),
                2 => queue.workers().await.map(|_| None),
                _ => queue.submit(id, "acme".into()).await.map(|_| Some(id)),
            };
            result.map_err(|status| (self.world.now() - began, status))
        };
        let mut results = Results::default();
        let numbers = (0..).take_while(|number| CALL_INTERVAL * *number < time);
        for result in join_all(numbers.map(call)).await {
            match result {
                Ok(id) => results.acknowledged.extend(id),
                Err(failure) => results.failures.push(failure),
            }
        }
        results
    }

    /// Asserts that, after a fault that begins now, no call fails after 15 s and the jobs have run
    /// after 30 s.
    async fn assert_works_around_fault(&self) {
        let began = self.world.now();
        let results = self.load(secs(25)).await;
        self.world.run_for((began + secs(30)).saturating_sub(self.world.now())).await;
        let waiting = self.waiting(&results).await;
        let late = Vec::from_iter(results.failures.iter().filter(|(at, _)| *at > secs(15)));
        assert!(late.is_empty() && waiting == 0, "{waiting} jobs wait; late failures: {late:?}");
    }

    /// Asserts that no call fails for a while, and that the jobs run.
    async fn assert_serves(&self) {
        let results = self.load(secs(7)).await;
        assert!(results.failures.is_empty(), "{:?}", results.failures);
        self.world.run_for(secs(2)).await;
        assert_eq!(self.waiting(&results).await, 0);
    }

    /// Asserts that every node serves calls and works on slots again.
    async fn assert_all_come_back(&self) {
        self.world.run_for(secs(15)).await;
        for node in &self.nodes {
            let queue = QueueClient(self.guest.client(node.id()));
            queue.submit(node.id().get(), "acme".into()).await.expect("it is back");
        }
        self.assert_serves().await;
    }

    /// Returns the number of acknowledged jobs that have not run.
    async fn waiting(&self, results: &Results) -> usize {
        assert!(!results.acknowledged.is_empty());
        let queue = QueueClient(self.guest.client(u64::from(3 - self.leader - self.follower) + 1));
        let done = queue.done().await.expect("answered").into_owned().expect("a list");
        results.acknowledged.iter().filter(|id| !done.contains(id)).count()
    }

    /// Returns the node of each slot that has a worker.
    async fn workers(&self) -> Vec<u64> {
        self.balanced().workers().await.expect("answered").into_owned().expect("a list")
    }
}

fn leads(node: &Node) -> bool {
    let metrics = node.stats().extensions;
    metrics.iter().any(|it| it.name == "chinwag_raft_replicas_leading" && it.value == 1)
}

#[test]
#[ignore = "slow"]
fn calls_and_jobs_go_around_a_cut_link_between_leader_and_follower() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let before = cluster.workers().await;
        assert!(before.contains(&(u64::from(cluster.follower) + 1)), "it has slots to give up");
        world.now_goes_wrong().lasting(secs(30)).partition([cluster.leader], [cluster.follower]);
        cluster.assert_works_around_fault().await;
        cluster.assert_all_come_back().await;
        assert_eq!(cluster.workers().await, before);
    });
}

#[test]
#[ignore = "slow"]
fn calls_and_jobs_go_around_a_hung_disk() {
    for is_leader in [false, true] {
        check(0..1, move |world| async move {
            let cluster = Cluster::start(&world, 3).await;
            let before = cluster.workers().await;
            let host = if is_leader { cluster.leader } else { cluster.follower };
            world.now_goes_wrong().lasting(secs(30)).disk(host, HANGS);
            cluster.assert_works_around_fault().await;
            cluster.assert_all_come_back().await;
            assert_eq!(cluster.workers().await, before);
        });
    }
}

#[test]
#[ignore = "slow"]
fn when_all_disks_hang_the_error_gives_the_reason_and_all_nodes_come_back() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let before = cluster.workers().await;
        (0..3).for_each(|host| world.now_goes_wrong().lasting(secs(21)).disk(host, HANGS));
        cluster.load(secs(15)).await;
        let refusal = cluster.balanced().submit(0, "acme".into()).await.expect_err("all refuse");
        assert!(refusal.code == Code::Unavailable && !refusal.may_have_run(), "{refusal}");
        assert!(refusal.message.contains("raft queue.jobs"), "{refusal}");
        assert_eq!(cluster.workers().await, [0; 0]);
        cluster.assert_all_come_back().await;
        assert_eq!(cluster.workers().await, before);
    });
}

#[test]
#[ignore = "slow"]
fn without_the_majority_of_raft_limits_and_workers_are_still_served() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 5).await;
        world.now_goes_wrong().kill(1);
        world.now_goes_wrong().kill(2);
        world.run_for(secs(10)).await;
        let queue = QueueClient(cluster.guest.client(1));
        let refusal = queue.submit(0, "acme".into()).await.expect_err("Raft is down");
        assert!(refusal.message.contains("raft queue.jobs is waiting"), "{refusal}");
        for id in [1, 4, 5] {
            let queue = QueueClient(cluster.guest.client(id));
            queue.set_limit("acme".into(), id).await.expect("the store has its majority");
            queue.workers().await.expect("the registry needs none");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_restarted_node_is_unready_until_its_replica_has_loaded() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        world.now_goes_wrong().lasting(secs(10)).disk(0, DiskFault::Slow(millis(100)));
        world.restart(0).await;
        let node = world.node(0).expect("it runs");
        node.ready(secs(60)).await.expect("it is back");
        assert!(node.stats().conditions.iter().any(|it| it.name == "raft queue.jobs"));
        cluster.assert_serves().await;
    });
}

#[test]
#[ignore = "slow"]
fn an_election_fails_no_call_and_moves_no_slot() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let leader = &cluster.nodes[cluster.leader as usize];
        let registry = cluster.queues.get(cluster.follower).expect("it runs").registry.clone();
        // The key of a worker has its slot and the token of its lease.
        let leases = || Vec::from_iter(registry.list("worker/").iter().map(|it| it.key.clone()));
        let before = leases();
        world.now_goes_wrong().lasting(millis(2_000)).pause(cluster.leader);
        cluster.assert_serves().await;
        assert!(!leads(leader), "there was an election");
        assert_eq!(leases(), before);
    });
}
