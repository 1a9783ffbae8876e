//! A story that does not use tokio. `.ci/sample` also builds this file without
//! `--cfg tokio_unstable`, and compares the trace hashes of the two builds.

use chinwag::sim::{check, secs};
use chinwag::{Context, Node, View, message, service};

#[message(name = "nap", reply = ())]
struct Nap;

struct Sleeper;

#[service(name = "sleeper")]
impl Sleeper {
    async fn nap(&self, _: View<Nap>, cx: &Context) {
        cx.node().expect("it runs").sleep(secs(1)).await;
    }
}

#[test]
fn a_story_needs_no_tokio_for_calls_timers_and_crashes() {
    check(0..2, |world| async move {
        let nodes = world.cluster(3, |node: &Node| node.add_service(Sleeper)).await;
        world.now_goes_wrong().lasting(secs(2)).crash(2);
        nodes[0].client::<Sleeper>(2).call(&Nap).await.expect("answered");
        world.run_for(secs(2)).await;
        world.calm().converges_within(secs(60)).await;
        nodes[0].client::<Sleeper>(3).call(&Nap).await.expect("it has restarted");
    });
}
