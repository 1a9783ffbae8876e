//! [`Outlet`]: backpressure for `publish`. Calls wait in order until the send queues have space.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chinwag::monitoring::Counter;
use chinwag::protocol::time::Instant;
use futures_lite::future::yield_now;
use tokio::sync::Mutex;

use super::Messages;
use super::backlog::Message;
use super::wire::OVERHEAD_LEN;
use crate::error::PublishError;
use crate::limits::MEMBER_WAIT_MAX;
use crate::mesh::protocol::{Bell, Effects};
use crate::mesh::{Mesh, Probing, State};

/// The number of bytes published after which `publish` yields to other tasks. Otherwise a
/// publishing loop could fill a local subscription's queue before its task can read.
const TURN_LEN: usize = 64 * 1024;

pub(super) struct Outlet {
    mesh: Arc<Mesh<Messages>>,
    /// Wakes the first waiting `publish` call when a send queue has space. The other waiting calls
    /// queue on this mutex.
    room: Mutex<Bell>,
    /// Bytes published since the last yield.
    turn_len: AtomicUsize,
    published: Counter,
    stall_timeout: Duration,
    /// The deadline of the first `publish` call's wait for the members' subscriptions.
    /// `is_introduced` says whether that wait is over.
    introduces_until: OnceLock<Instant>,
    is_introduced: AtomicBool,
}

impl Outlet {
    pub(super) fn new(
        mesh: Arc<Mesh<Messages>>,
        published: Counter,
        stall_timeout: Duration,
    ) -> Self {
        let room = Mutex::new(mesh.with(|state, _| state.sessions.source.room.clone()));
        let (turn_len, introduces_until, is_introduced) = Default::default();
        Self { mesh, room, turn_len, published, stall_timeout, introduces_until, is_introduced }
    }

    /// Queues `message` for all subscribers, and first waits if a send queue is full. The first
    /// call also waits briefly to learn the other members' subscriptions. It is cancel safe: the
    /// message is queued only in the poll that returns `Ok`.
    pub(super) async fn publish(&self, message: Message<'_>) -> Result<(), PublishError> {
        if !self.is_introduced.load(Ordering::Relaxed) {
            Box::pin(self.introduce()).await;
        }
        let len = OVERHEAD_LEN + message.bytes.len();
        if self.turn_len.fetch_add(len, Ordering::Relaxed) > TURN_LEN {
            self.turn_len.store(len, Ordering::Relaxed);
            yield_now().await;
        }
        match self.mesh.with(|state, effects| self.push(state, message, effects)) {
            Some(result) => result,
            None => self.publish_with_room(message).await,
        }
    }

    /// Waits up to `MEMBER_WAIT_MAX` until the other members have sent their subscriptions.
    /// Otherwise this node could publish and end before they learn that it runs the extension, and
    /// they would not even report a gap.
    async fn introduce(&self) {
        if self.mesh.node.upgrade().is_none_or(|node| node.view().members().is_empty()) {
            return;
        }
        let now = self.mesh.runtime.now().mono;
        let left = self.introduces_until.get_or_init(|| now + MEMBER_WAIT_MAX).since(now);
        let has_attached = |state: &State<Messages>, run| state.sessions.source.knows(run);
        _ = self.mesh.wait(Probing::WhileStarting, left, has_attached).await;
        self.is_introduced.store(true, Ordering::Relaxed);
    }

    /// Queues `message` for remote and local subscribers, or fails if this node has left or ended.
    /// Returns `None`, and queues nothing, if a remote subscriber's send queue is full.
    fn push(
        &self,
        state: &mut State<Messages>,
        message: Message<'_>,
        effects: &mut Effects,
    ) -> Option<Result<(), PublishError>> {
        if state.is_finished {
            return Some(Err(PublishError::Closed));
        }
        state.sessions.source.push(message, effects).then(|| {
            if !state.is_closed {
                state.feeds.sink.deliver_own(self.mesh.runtime.id(), message, effects);
            }
            self.published.add(1);
            Ok(())
        })
    }

    async fn publish_with_room(&self, message: Message<'_>) -> Result<(), PublishError> {
        let (room, runtime) = (self.room.lock().await, &self.mesh.runtime);
        let mut wake_at = runtime.now().mono;
        loop {
            let mut due_at = wake_at;
            let attempt = self.mesh.until(&room, |state, effects| {
                due_at = self.break_stalled(state, message.topic, effects).unwrap_or(due_at);
                self.push(state, message, effects)
            });
            if let Ok(result) = runtime.timeout_at(wake_at, attempt).await {
                return result;
            }
            wake_at = due_at;
        }
    }

    /// Ends the stream of each subscriber of `topic` whose full send queue has not drained for
    /// `stall_timeout`. Returns the earliest deadline of the remaining full queues, if any.
    fn break_stalled(
        &self,
        state: &mut State<Messages>,
        topic: &str,
        effects: &mut Effects,
    ) -> Option<Instant> {
        let (now, timeout) = (self.mesh.runtime.now().mono, self.stall_timeout);
        let stalled = state.sessions.source.stalled(topic, now).into_iter();
        let (overdue, others): (Vec<_>, Vec<_>) =
            stalled.map(|(run, since)| (run, since + timeout)).partition(|(_, at)| *at <= now);
        for (run, _) in overdue {
            state.sessions.end(run, effects);
            effects.warn(format!(
                "member {} has taken no messages for {timeout:?}, so its subscriptions get a gap: \
                 it has stalled, or its link needs a longer `stall_timeout`",
                run.id
            ));
        }
        others.into_iter().map(|(_, at)| at).min()
    }
}
