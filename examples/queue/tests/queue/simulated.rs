//! The queue in the simulator, under the oracle of the life cycle.

use std::cell::Cell;
use std::sync::Arc;

use chinwag::{Code, Config, Node, NodeRuntime, Status};
use chinwag_openraft::RedbLog;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::MemoryStorage;
use chinwag_tests::life::parts::Parts;
use chinwag_tests::life::{self, App};
use chinwag_tests::log::Log;
use futures_util::future::join;
use queue::{Error, Queue, QueueClient};

async fn start(node: Node) -> Result<Arc<Queue>, Error> {
    Queue::start(&node, RedbLog::in_memory(), MemoryStorage::new()).await
}

/// The program's handlers run the queue's own handlers.
struct Hosted(Arc<Queue>, NodeRuntime);

impl App for Hosted {
    async fn start(node: &Node) -> Result<(Self, Parts), Error> {
        let queue = start(node.clone()).await?;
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
        let (nodes, _) = world.cluster_of_with(3, Config::lan(), life::encrypt, start).await;
        let [one, two] = [1, 2].map(|id| QueueClient(nodes[2].client(id)));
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
        let (nodes, _) = world.cluster_of_with(4, Config::lan(), life::encrypt, start).await;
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
    let (nodes, _) = world.cluster_of_with(4, Config::lan(), life::encrypt, start).await;
    lines.take("");
    let is_over = Cell::new(false);
    let restarts = async {
        for (host, pause) in [(0, 0), (1, 3), (2, 0)] {
            nodes[host as usize].leave().await.expect("it leaves");
            world.shut_down(host).await;
            world.run_for(secs(pause)).await;
            let node = world.start(host).await;
            world.run_for(millis(100)).await;
            node.ready(secs(30)).await.expect("it is back");
        }
        is_over.set(true);
    };
    let load = async {
        let queue = QueueClient(nodes[3].balanced().selector(chinwag::Spread));
        for id in (0..).take_while(|_| !is_over.get()) {
            queue.submit(id, "acme".into()).await.expect("no call fails");
            world.run_for(millis(300)).await;
        }
    };
    join(restarts, load).await;
    let loud = lines.take("").into_iter().filter(|line| !line.starts_with("INFO"));
    assert_eq!(Vec::from_iter(loud), [""; 0]);
}
