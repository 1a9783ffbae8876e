//! [`Outlet`]: what publishing does about a member whose send queue is full: wait, or end its
//! stream.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chinwag::monitoring::Counter;
use chinwag::protocol::time::Instant;
use futures_lite::future::yield_now;
use futures_util::future::BoxFuture;

use super::backlog::WhenFull;
use super::wire::{OVERHEAD_LEN, Publication};
use super::{Messages, TopicsExtension};
use crate::error::PublishError;
use crate::limits::MEMBER_WAIT_MAX;
use crate::mesh::protocol::{Effects, Run, Source, TaskWaker};
use crate::mesh::{ANY_VERSION, Mesh, Probing, State};

/// The number of bytes published after which `publish` yields to other tasks. Otherwise a
/// publishing loop could fill a local subscription's queue before its task can read.
const TURN_LEN: usize = 64 * 1024;

/// The bounds on the interval at which a waiting `publish` checks for stalled members.
const STALL_CHECK_MIN: Duration = Duration::from_millis(1);
const STALL_CHECK_MAX: Duration = Duration::from_millis(100);

/// The multiple of `stall_timeout` for which `publish` waits for a stream that is changing its
/// connection, which takes several round trips.
const MOVE_PATIENCE: u32 = 5;

pub(super) struct Outlet {
    mesh: Arc<Mesh<Messages>>,
    settings: TopicsExtension,
    /// Bytes published since the last yield.
    turn_len: AtomicUsize,
    /// The number of `publish` calls that have had to wait so far.
    waits: AtomicU64,
    published: Counter,
    /// The deadline of the first `publish` call's wait for the members' subscriptions.
    /// `is_introduced` says whether that wait is over.
    introduces_until: OnceLock<Instant>,
    is_introduced: AtomicBool,
}

impl Outlet {
    pub(super) fn new(
        mesh: Arc<Mesh<Messages>>,
        published: Counter,
        settings: TopicsExtension,
    ) -> Self {
        Self {
            mesh,
            settings,
            turn_len: AtomicUsize::new(0),
            waits: AtomicU64::new(0),
            published,
            introduces_until: OnceLock::new(),
            is_introduced: AtomicBool::new(false),
        }
    }

    /// Queues `message` for all subscribers, after ending the streams of those that are more than
    /// `lag_len_max` behind.
    pub(super) fn publish_now(&self, message: Publication<'_>) -> Result<(), PublishError> {
        self.mesh.with(|state, effects| {
            loop {
                let full = match self.push(state, message, WhenFull::Disconnect, effects) {
                    Push::Done(result) => return result,
                    Push::Full(runs) => runs,
                };

                for run in full {
                    state.sessions.end(run, effects);
                    effects.warn(format!(
                        "member {} is {} bytes (`lag_len_max`) behind, so its subscriptions get a \
                         gap: it has stalled, or this node publishes faster than it can receive",
                        run.id, self.settings.lag_len_max
                    ));
                }
            }
        })
    }

    /// Queues `message` for all subscribers, and first waits if a send queue is full. The first
    /// call also waits briefly to learn the other members' subscriptions. It is cancel safe: the
    /// message is queued only in the poll that returns `Ok`.
    pub(super) async fn publish(&self, message: Publication<'_>) -> Result<(), PublishError> {
        if !self.is_introduced.load(Ordering::Relaxed) {
            self.introduce().await;
        }

        let len = OVERHEAD_LEN + message.bytes.len();
        if self.turn_len.fetch_add(len, Ordering::Relaxed) > TURN_LEN {
            self.turn_len.store(len, Ordering::Relaxed);
            yield_now().await;
        }

        match self.mesh.with(|state, effects| self.push(state, message, WhenFull::Wait, effects)) {
            Push::Done(result) => result,
            Push::Full(_) => self.publish_with_space(message).await,
        }
    }

    /// Waits up to `MEMBER_WAIT_MAX` until the other members have sent their subscriptions.
    /// Otherwise this node could publish and end before they learn that it runs the extension, and
    /// they would not even report a gap.
    #[inline(never)]
    fn introduce(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.mesh.node.upgrade().is_none_or(|node| node.members().members().is_empty()) {
                return;
            }

            // All calls share one deadline, so a call that is dropped does not restart the wait.
            let now = self.mesh.runtime.now().mono;
            let deadline = *self.introduces_until.get_or_init(|| now + MEMBER_WAIT_MAX);
            let left = deadline.since(now);

            let has_attached = |state: &State<Messages>, run| state.sessions.source.has_begun(run);
            _ = self.mesh.wait(Probing::WhileStarting, left, ANY_VERSION, has_attached).await;
            self.is_introduced.store(true, Ordering::Relaxed);
        })
    }

    /// Queues `message` for remote and local subscribers, unless a send queue is full or this node
    /// has left or ended.
    fn push(
        &self,
        state: &mut State<Messages>,
        message: Publication<'_>,
        when_full: WhenFull,
        effects: &mut Effects,
    ) -> Push {
        if state.is_finished {
            return Push::Done(Err(PublishError::Closed));
        }
        if let Err(full) = state.sessions.source.push(message, when_full, effects) {
            return Push::Full(full);
        }

        if !state.is_closed {
            state.feeds.sink.deliver_own(self.mesh.runtime.id(), message, effects);
        }
        self.published.add(1);
        Push::Done(Ok(()))
    }

    #[inline(never)]
    fn publish_with_space<'a>(
        &'a self,
        message: Publication<'a>,
    ) -> BoxFuture<'a, Result<(), PublishError>> {
        Box::pin(async move {
            let number = self.waits.fetch_add(1, Ordering::Relaxed);
            let waker = TaskWaker::default();
            let mut call =
                WaitingCall { outlet: self, number, waker: waker.clone(), waits_for: None };

            // A stalled queue wakes no call, so the timeout makes this one check for a stall.
            loop {
                let attempt =
                    self.mesh.until(&waker, |state, effects| call.poll(state, message, effects));
                if let Ok(result) = self.mesh.runtime.timeout(self.check_interval(), attempt).await
                {
                    return result;
                }
            }
        })
    }

    fn check_interval(&self) -> Duration {
        self.settings.stall_timeout.clamp(STALL_CHECK_MIN, STALL_CHECK_MAX)
    }

    /// Ends the stream of `run`, whose send queue is full, if that queue has not moved for
    /// `stall_timeout`. Returns whether it did.
    fn end_if_stalled(&self, state: &mut State<Messages>, run: Run, effects: &mut Effects) -> bool {
        let now = self.mesh.runtime.now().mono;
        let timeout = self.settings.stall_timeout;
        let divisor = if state.sessions.is_parked(run) { MOVE_PATIENCE } else { 1 };
        let Some(waiters) = state.sessions.source.waiters(run) else { return true };
        if waiters.count_stall(now, self.check_interval(), divisor) < timeout {
            return false;
        }

        state.sessions.end(run, effects);
        effects.warn(format!(
            "member {} has taken no messages for {timeout:?}, so its subscriptions get a gap: it \
             has stalled, or its link needs a longer `stall_timeout`",
            run.id
        ));
        true
    }
}

/// The outcome of one attempt to queue a message.
enum Push {
    Done(Result<(), PublishError>),
    /// Nothing is queued, because the send queues of these subscribers are full.
    Full(Vec<Run>),
}

/// A `publish` call that waits for space. It holds no lock and reserves nothing, so it affects no
/// other call, even if it is never polled again.
struct WaitingCall<'a> {
    outlet: &'a Outlet,
    /// The call's sequence number, which is its place among a send queue's waiters.
    number: u64,
    waker: TaskWaker,
    /// The member among whose waiters the call is registered.
    waits_for: Option<Run>,
}

impl WaitingCall<'_> {
    /// Tries to queue `message`. Returns `None` after registering at a full send queue.
    fn poll(
        &mut self,
        state: &mut State<Messages>,
        message: Publication<'_>,
        effects: &mut Effects,
    ) -> Option<Result<(), PublishError>> {
        self.unregister(state);

        // If every full queue was stalled, their streams have ended, and the next push can succeed.
        while self.waits_for.is_none() {
            let mut full = match self.outlet.push(state, message, WhenFull::Wait, effects) {
                Push::Done(result) => return Some(result),
                Push::Full(runs) => runs,
            };
            full.retain(|run| !self.outlet.end_if_stalled(state, *run, effects));
            self.waits_for = full.first().copied();
        }

        let waiters = state.sessions.source.waiters(self.waits_for?)?;
        waiters.insert(self.number, self.waker.clone(), OVERHEAD_LEN + message.bytes.len());
        None
    }

    fn unregister(&mut self, state: &mut State<Messages>) {
        if let Some(run) = self.waits_for.take()
            && let Some(waiters) = state.sessions.source.waiters(run)
        {
            waiters.remove(self.number);
        }
    }
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        if self.waits_for.is_some() {
            self.outlet.mesh.with(|state, _| self.unregister(state));
        }
    }
}
