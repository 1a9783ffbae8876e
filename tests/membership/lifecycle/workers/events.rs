//! The loop over a watch of `docs/service.md`.

use chinwag::Node;

pub(crate) fn log_events(node: &Node) {
    let mut watch = node.watch();
    let mut leaving = node.leaving();
    node.spawn_critical("events", async move {
        loop {
            tokio::select! {
                biased;
                () = &mut leaving => return Ok(()),
                Some(event) = watch.next() => tracing::info!("{event:?}"),
            }
        }
    });
}
