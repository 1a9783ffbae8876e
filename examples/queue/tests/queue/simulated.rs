//! The queue in the simulator, through random faults, restarts and overlapping leaves.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use chinwag::raft::RedbLog;
use chinwag::sim::{Handles, World, check, millis, secs, step};
use chinwag::store::{MemoryStorage, RedbStorage};
use chinwag::{Code, Config, Node, NodeRuntime, Status};
use chinwag_tests::life::parts::Parts;
use chinwag_tests::life::{self, App};
use chinwag_tests::log::Log;
use chinwag_tests::programs::programs;
use chinwag_tests::{keys, seeds};
use futures_lite::future::or;
use futures_util::future::{FutureExt, join, join_all};
use queue::{Error, NodeSettings, Queue, QueueClient};

/// The id on each host. The first three vote.
const IDS: [u64; 4] = [3, 1, 2, 900];

/// Does on a simulated host what `main` does on a real one.
async fn program(world: World, host: u32) -> Result<Node, Error> {
    let log = RedbLog::open_simulated(&world.disk(host), "jobs")?;
    let disk = RedbStorage::open_simulated(&world.disk(host), "limits")?;
    let settings = NodeSettings {
        id: IDS[host as usize],
        listen: "0.0.0.0:7000".parse()?,
        seeds: "queue:7000".into(),
        secret: keys::secret(1),
    };
    let node = queue::start_node(settings).await?;
    Queue::set_up(&node, log, disk).await?;
    Ok(node.into())
}

async fn start(world: &World, count: usize) -> Handles<Node> {
    world.name("queue", 0..3);
    let own = world.clone();
    let nodes = programs(world, count, move |host| program(own.clone(), host)).await;
    world.calm().converges_within(secs(60)).await;
    nodes
}

#[test]
#[ignore = "slow"]
fn accepted_jobs_survive_a_swarm_and_a_power_cut_of_all_hosts() {
    check(seeds!(quick: 1, whole: 2), |world| async move {
        let nodes = start(&world, 3).await;
        let queue_on = |host| Some(QueueClient(nodes.get(host)?.balanced()));
        queue_on(0).expect("it runs").submit(0, "acme".into()).await.expect("no fault has begun");
        let mut accepted = vec![0];
        world.swarm(secs(10));
        for id in 1..=5 {
            world.run_for(secs(2)).await;
            let Some(queue) = queue_on(world.choose(3)) else { continue };
            let submit = async { queue.submit(id, "acme".into()).await.ok().map(|_| id) };
            // Time out from outside, because the call's own timer stops if its host is paused.
            let give_up = world.run_for(secs(2)).map(|()| None);
            accepted.extend(or(submit, give_up).await);
        }
        world.calm().lasts(millis(100)).await;
        // The random faults have left the clocks apart. Align them again, as leases require.
        let clocks = [0, 1, 2].map(|host| world.runtime(host).now().wall.as_nanos());
        let latest = clocks.into_iter().max().expect("there are three");
        for (host, clock) in (0..).zip(clocks) {
            world.now_goes_wrong().power_off(host);
            world.now_goes_wrong().clock(host, step(Duration::from_nanos(latest - clock)));
        }
        for node in join_all((0..3).map(|host| world.start(host))).await {
            node.ready(secs(30)).await.expect("it is back");
        }
        nodes.start(0).await;
        let queue = queue_on(0).expect("it runs");
        for _ in 0..20 {
            if let Ok(done) = queue.done().await {
                accepted.retain(|id| !done.iter().any(|it| it == id));
            }
            if accepted.is_empty() {
                return;
            }
            world.run_for(secs(1)).await;
        }
        panic!("the accepted jobs {accepted:?} are lost");
    });
}

/// The queue as the workload of [`life::run`], which makes nodes leave while they handle calls.
struct Hosted(Arc<Queue>, NodeRuntime);

impl App for Hosted {
    async fn start(node: &Node) -> Result<(Self, Parts), Error> {
        let queue = Queue::set_up(node, RedbLog::in_memory(), MemoryStorage::new()).await?;
        let Queue { store, leases, registry, topics, .. } = &*queue;
        let parts =
            Parts::on(node, store.clone(), leases.clone(), registry.clone(), topics.clone())?;
        Ok((Self(queue, node.runtime()), parts))
    }

    async fn work(&self, number: u64) -> Result<(), Status> {
        let tenant = format!("tenant {}", number % 3);
        self.0.set_limit(tenant.clone(), 100 + number).await?;
        self.0.submit(number, tenant).await
    }

    async fn verify(&self, numbers: &[u64]) {
        for _ in 0..20 {
            if self.0.done().await.expect("a leader answers") == numbers {
                return;
            }
            self.1.sleep(secs(1)).await;
        }
        panic!("of {numbers:?}, only {:?} are done", self.0.done().await);
    }
}

#[test]
#[ignore = "slow"]
fn overlapping_leaves_fail_no_handler_and_lose_no_job() {
    check(0..1, life::run::<Hosted>);
}

#[test]
fn a_new_limit_reaches_the_cache_of_another_node() {
    check(0..1, |world| async move {
        let node = start(&world, 3).await.get(0).expect("it runs");
        let [one, two] = [1, 2].map(|id| QueueClient(node.client(id)));
        one.submit(1, "acme".into()).await.expect("the default limit has room");
        two.set_limit("acme".into(), 0).await.expect("it is set");
        world.run_for(secs(3)).await;
        let refused = one.submit(2, "acme".into()).await.expect_err("the limit is 0");
        assert_eq!(refused.code, Code::AppError);
        one.submit(1, "acme".into()).await.expect("a repeated job is no new one");
        assert_eq!(one.done().await.expect("answered").into_owned().expect("a list"), [1]);
        assert_eq!(one.workers().await.expect("answered").len(), 8);
    });
}

#[test]
#[ignore = "slow"]
fn a_worker_with_a_broken_link_becomes_ready_and_bypasses_its_cache() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        // `cluster_of_with` puts hosts 3 and 4 into different data centres. If they shared one, the
        // cut link would keep host 4 from joining the store.
        let boot = |node: Node| Queue::set_up(&node, RedbLog::in_memory(), MemoryStorage::new());
        let (nodes, _) = world.cluster_of_with(4, Config::lan(), life::encrypt, boot).await;
        world.now_goes_wrong().partition([3], [4]);
        let worker = world.start(4).await;
        world.run_for(secs(20)).await;
        worker.ready(secs(20)).await.expect("one link does not keep it out");
        let [four, five] = [4, 5].map(|id| QueueClient(nodes[0].client(id)));
        five.submit(1, "acme".into()).await.expect("the default limit has room");
        four.set_limit("acme".into(), 0).await.expect("it is set");
        let refused = five.submit(2, "acme".into()).await.expect_err("the limit is 0");
        assert_eq!(refused.code, Code::AppError);
    });
}

#[test]
#[ignore = "slow"]
fn a_rollout_logs_no_warning_or_error() {
    check(0..1, roll_out);
}

/// Restarts each voter while a fourth node submits jobs. The second one stays away for longer than
/// an election timeout.
async fn roll_out(world: World) {
    let lines = Log::infos();
    let nodes = start(&world, 4).await;
    let node_on = |host| nodes.get(host).expect("it runs");
    lines.take("");
    let is_over = Cell::new(false);
    let restarts = async {
        for (host, pause) in [(0, 0), (1, 3), (2, 0)] {
            node_on(host).leave().await.expect("it leaves");
            world.shut_down(host).await;
            world.run_for(secs(pause)).await;
            let began = world.now();
            nodes.start(host).await;
            assert!(world.now() - began < secs(30), "it is back");
        }
        is_over.set(true);
    };
    let load = async {
        let queue = QueueClient(node_on(3).balanced().selector(chinwag::select::Spread));
        for id in (0..).take_while(|_| !is_over.get()) {
            queue.submit(id, "acme".into()).await.expect("no call fails");
            world.run_for(millis(300)).await;
        }
    };
    join(restarts, load).await;
    let loud = lines.take("").into_iter().filter(|line| !line.starts_with("INFO"));
    assert_eq!(Vec::from_iter(loud), [""; 0]);
}
