//! The fault scenario that is run against each pair of server and client.

use std::time::Duration;

use chinwag_sim::{World, millis, secs};

pub(crate) const TIMEOUT: Duration = secs(2);
/// The time for which each handler sleeps.
pub(crate) const WORK: Duration = millis(100);

/// Calls from host 0 to host 1 through a partition, a kill and a restart. `count` makes one call,
/// which is answered with the number of calls that the server's process has handled.
pub(crate) async fn partition_and_kill<F>(world: &World, count: impl Fn() -> F)
where
    F: Future<Output = Result<u32, tower::BoxError>> + Send + 'static,
{
    let call = async || {
        let (began, node) = (world.now(), world.node(0).expect("it runs"));
        let answer = node.runtime().spawn(count()).await.expect("the node runs");
        (answer, world.now() - began)
    };
    let (answer, took) = call().await;
    assert_eq!(answer.expect("answered"), 1);
    assert!((WORK..WORK + millis(10)).contains(&took), "{took:?}");

    world.now_goes_wrong().partition([0], [1]);
    let (answer, took) = call().await;
    assert!(answer.is_err() && took.abs_diff(TIMEOUT) <= millis(1), "{answer:?} after {took:?}");
    world.calm().converges_within(secs(60)).await;
    assert!(call().await.0.expect("the partition is over") >= 2);

    world.at(world.now() + WORK / 2).kill(1);
    for when in ["during the call", "before the call"] {
        let (answer, took) = call().await;
        assert!(answer.is_err() && took < WORK, "killed {when}: {answer:?} after {took:?}");
    }
    world.start(1).await;
    world.run_for(secs(1)).await;
    assert_eq!(call().await.0.expect("the new process answers"), 1);
}
