//! An encrypted cluster with all extensions, and a service that runs a story's code in a handler.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Config, Node, Status, service};
use chinwag_sim::check::Handles;
use chinwag_sim::{World, millis, secs};
use chinwag_tests::life::desk::Peer;
use chinwag_tests::life::parts::Parts;
use chinwag_tests::life::{Error, Ledger, encrypt, lock};
use futures_util::future::join;

type Job = Pin<Box<dyn Future<Output = Result<(), Status>> + Send>>;

/// Runs one job as the handler of a call.
struct Runner(Mutex<Option<Job>>);

#[service(name = "runner")]
impl Runner {
    #[method(name = "run")]
    async fn run(&self) -> Result<(), Status> {
        let job = lock(&self.0).take();
        job.expect("it is called once").await
    }
}

/// Starts `count` nodes with all extensions, and waits until they are ready. During a leave, each
/// hand-over of a slot takes `slowness`.
pub(crate) async fn with_extensions(
    world: &World,
    count: usize,
    slowness: Duration,
) -> (Vec<Node>, Handles<Parts>) {
    let ledger = Arc::new(Ledger::new(world));
    let boot = move |node: Node| {
        let ledger = ledger.clone();
        async move {
            let parts = Parts::add_to(&node).await?;
            parts.serve_slots(&node, ledger, slowness);
            node.ready(secs(30)).await?;
            Ok::<_, Error>(parts)
        }
    };
    world.cluster_of_with(count, Config::lan(), encrypt, boot).await
}

/// Starts `count` nodes that have only the service [`Peer`].
pub(crate) async fn bare(world: &World, count: usize) -> Vec<Node> {
    world.cluster_with(count, Config::lan(), encrypt, |node: &Node| node.add_service(Peer)).await
}

pub(crate) async fn time_of_leave(world: &World, node: &Node) -> Duration {
    let start = world.now();
    node.leave().await.expect("it leaves");
    world.now() - start
}

/// Has `leaver` leave while it handles a call of node 1. The handler runs `job` a second after the
/// others have heard of the leave, and the leave must end within a second of that.
pub(crate) async fn in_last_handler(
    world: &World,
    leaver: &Node,
    job: impl Future<Output = Result<(), Status>> + Send + 'static,
) {
    let caller = world.node(0).expect("it runs");
    let (own, id) = (caller.clone(), leaver.id());
    let job = async move {
        own.wait_for(|view| view.get(id).is_none(), secs(10)).await.expect("it is announced");
        own.sleep(secs(1)).await;
        job.await
    };
    leaver.add_service(Runner(Mutex::new(Some(Box::pin(job))))).expect("added");
    let call = async {
        RunnerClient(caller.client(id).timeout(secs(30))).run().await.expect("the handler works");
        world.now()
    };
    let leave = async {
        world.run_for(millis(100)).await;
        leaver.leave().await.expect("it leaves");
        world.now()
    };
    let (answered_at, left_at) = join(call, leave).await;
    assert!(left_at < answered_at + secs(1), "answered at {answered_at:?}, left at {left_at:?}");
}
