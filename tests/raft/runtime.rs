//! Tests of the openraft runtime `OnNode`, inside and outside a node's tasks.

use std::assert_matches;
use std::collections::BTreeSet;

use chinwag::Node;
use chinwag_openraft::{OnNode, RedbLog};
use chinwag_sim::{check, millis, secs};
use openraft::metrics::WaitError;

use crate::bare;

#[tokio::test(flavor = "multi_thread")]
async fn metrics_are_printed_serialised_and_awaited_in_a_plain_task() {
    let mut nodes: Vec<chinwag_tokio::Node> = Vec::new();
    let mut rafts = Vec::new();
    for id in [1, 2] {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let node = chinwag_tokio::Node::builder(id, ([127, 0, 0, 1], 0).into()).seeds(seeds);
        let config = chinwag::Config { pause_forgiven: secs(60), ..Default::default() };
        let node = node.config(config).start().await.expect("starts");
        let config = openraft::Config { heartbeat_interval: 900, ..bare::config() };
        rafts.push(bare::start(&node, config, RedbLog::in_memory()).await.expect("starts").0);
        nodes.push(node);
    }
    nodes[0].wait_for(|view| view.live() == 2, secs(60)).await.expect("joined");
    let (raft, wall) = (rafts[0].clone(), || nodes[0].now().wall.as_nanos());
    let began = wall();
    raft.initialize(BTreeSet::from([1, 2])).await.expect("a new group");
    let handler = tokio::spawn(async move {
        let metrics = raft.wait(Some(secs(60))).leader_with_quorum_acked(None, "a leader").await;
        let metrics = metrics.expect("it leads");
        let never = raft.wait(Some(millis(20))).metrics(|_| false, "never").await;
        assert_matches!(never, Err(WaitError::Timeout(..)));
        (metrics.to_string(), serde_json::to_value(&metrics).expect("serialised"))
    });
    let (text, json) = handler.await.expect("no panic");
    assert!(text.contains("Leader"), "{text}");
    // The two clocks are read at different moments, and a busy host can pause in between.
    let (acked, slack) = (json["last_quorum_acked"].as_u64().expect("a time"), 30_000_000_000);
    assert!((began - slack..wall() + slack).contains(&acked), "{json}");
}

#[test]
fn the_runtime_passes_the_tests_that_openraft_has_for_one() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<(), String>(())).await;
        macro_rules! suite {
            ($($test:ident)*) => {
                async { $(openraft_rt::testing::Suite::<OnNode>::$test().await;)* }
            };
        }
        let tests = suite! {
            test_spawn_join_handle test_thread_rng
            test_watch_init_value test_watch_overwrite_init_value test_watch_send_error_no_receiver
            test_watch_send_if_modified test_watch_wait_until_ge test_watch_wait_until
            test_watch_changed_marks_as_seen test_watch_borrow_and_update_marks_seen
            test_watch_changed_returns_immediately_when_unseen
            test_watch_multiple_borrow_then_changed test_watch_wait_loop_pattern
            test_watch_multiple_receivers test_watch_subscribe test_watch_send_if_different
            test_watch_send_if_greater
        };
        nodes[0].runtime().scope(tests).await;
    });
}
