//! Tests of `top` in a real terminal.

use chinwag_admin::Admin;

use crate::cluster::{Cluster, failure, tool};
use crate::terminal::Terminal;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_screen_is_live_and_the_terminal_is_as_before_afterwards() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let Some(terminal) = Terminal::run(&cluster, &["top"]).await else { return };

    terminal.shows(&["shop", "3 members", "db-3", "OPEN", "q quits"]).await;
    let caches = Vec::from_iter(cluster.nodes.iter().map(|node| node.condition("cache")));
    let down = terminal.shows(&["cache cannot serve", "3 unready", "it is starting"]).await;
    assert!(!down.contains("alive"), "{down}");
    caches.iter().for_each(|cache| cache.set_ready());
    terminal.shows(&["3 ready", "alive"]).await;
    cluster.nodes[2].leave().await.expect("it is the first time");
    terminal.shows(&["2 members, 1 gone", "node db-3 (3) left"]).await;
    terminal.tmux(&["send-keys", "C-c"]).await;
    let after = terminal.shows(&["ended with 0", " icanon", " echo "]).await;
    assert!(!after.contains("members"), "{after}");
}

#[tokio::test]
#[ignore = "slow"]
async fn without_a_terminal_top_says_so() {
    let (exit, line) = failure(tool(&["top"])).await;
    assert_eq!((exit, line.contains("draws in a terminal")), (1, true), "{line}");
}
