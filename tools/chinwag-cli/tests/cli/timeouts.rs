//! `--timeout` covers the connection to a member, too.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use chinwag_tokio::limits::FOLLOW_TIMEOUT;
use chinwag_tokio::{Config, Node, Tokio};
use tokio::time::sleep;

use crate::cluster::{GENEROUS, PATIENT, ended, tool};
use crate::pods::{fleet, sees};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_paused_member_is_awaited_as_a_seed_and_as_a_target() {
    let cluster = fleet(1, false).await;
    let running = cluster.nodes[0].local_addr().to_string();
    let mut apart = tokio::runtime::Builder::new_multi_thread();
    let apart = apart.worker_threads(1).enable_all().build().expect("a runtime");
    let config = Config { pause_forgiven: GENEROUS * 10, ..Config::lan() };
    let node = Node::builder(2, ([127, 0, 0, 1], 0).into()).cluster("shop").config(config);
    let node = node.seeds([&running]).start_on(Arc::new(Tokio::new(apart.handle().clone())));
    let node = node.await.expect("a port");
    sees(&cluster.nodes[0], 2).await;

    let (resume, paused) = mpsc::channel::<()>();
    apart.spawn(async move { paused.recv() });
    let pause = async move {
        // `ping` ignores the failure of its first request, so the pause must outlast two timeouts.
        sleep(2 * FOLLOW_TIMEOUT + Duration::from_secs(1)).await;
        drop(resume);
    };
    let ping = |seed: &str| {
        ended(tool(
            &[&["ping", "2", "-c", "1", "-s", seed, "--cluster", "shop"][..], &PATIENT].concat(),
        ))
    };
    let (as_seed, as_target, ()) =
        tokio::join!(ping(&node.local_addr().to_string()), ping(&running), pause);
    apart.shutdown_background();
    assert!(as_seed.status.success() && as_target.status.success(), "{as_seed:?}\n{as_target:?}");
}
