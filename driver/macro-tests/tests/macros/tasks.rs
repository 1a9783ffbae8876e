//! Critical tasks whose errors are anyhow's.

use std::time::Duration;

use anyhow::Context as _;

use crate::cluster;

#[tokio::test]
async fn anyhow_does_not_hide_that_the_leave_has_ended_a_wait_for_readiness() {
    for context in [None, Some("the worker cannot start")] {
        let [node] = cluster().await;
        node.condition("cache").set_waiting("it is empty");
        let own = node.clone();
        let task = async move {
            let ready = own.ready(Duration::from_mins(10)).await;
            match context {
                Some(context) => ready.context(context),
                None => ready.map_err(anyhow::Error::from),
            }
        };
        node.spawn_critical("worker", async move { Ok(task.await?) });

        node.run(async { Ok(()) }, async {}).await.expect("it was stopped");
    }
}
