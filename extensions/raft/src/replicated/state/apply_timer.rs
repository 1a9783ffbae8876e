//! [`ApplyTimer`]: measures the time of each command, and keeps slow ones from blocking the node.

use std::sync::Arc;
use std::time::Duration;

use chinwag::NodeRuntime;
use futures_lite::future::yield_now;

use crate::replicated::request_queue::RequestQueue;

/// The time for which commands may occupy a thread. Heartbeats and replies may need that thread.
const SLICE: Duration = Duration::from_millis(40);
/// The pause after a slice. A mere yield would not make the runtime poll its sockets.
const PAUSE: Duration = Duration::from_micros(100);

/// The clock of one replica's state machine.
pub(crate) struct ApplyTimer {
    runtime: NodeRuntime,
    queue: Arc<RequestQueue>,
    /// The time that commands have taken since the last pause.
    busy: Duration,
}

impl ApplyTimer {
    pub(crate) fn new(runtime: NodeRuntime, queue: Arc<RequestQueue>) -> Self {
        Self { runtime, queue, busy: Duration::ZERO }
    }

    /// Runs `apply`, and records its time. That may include a pause, in which other shards on this
    /// thread take their turns.
    pub(crate) async fn measure<T>(&mut self, apply: impl FnOnce() -> T) -> T {
        let began = self.runtime.now().mono;
        self.queue.backlog(|backlog| backlog.handle_apply_start(began));
        let output = apply();

        let mut now = self.runtime.now().mono;
        // A simulated clock advances only between polls.
        if cfg!(feature = "sim") && now == began {
            yield_now().await;
            now = self.runtime.now().mono;
        }

        self.busy += now.since(began);
        if self.busy >= SLICE {
            self.busy = Duration::ZERO;
            self.runtime.sleep(PAUSE).await;
            now = self.runtime.now().mono;
        }

        self.queue.backlog(|backlog| backlog.handle_apply_end(now));
        output
    }
}
