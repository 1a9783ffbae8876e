//! The graceful leave of a [`Node`]: wait for leave guards, notify the other members, and let open
//! calls finish.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use chinwag_core::time::Instant;

use crate::base::debug_as_display;
use crate::base::leave_hook::{LeaveGuard, LeaveGuardError, Leaving};
use crate::base::life::LeaveReport;
use crate::base::limits::LEAVE_GUARD_WAIT_MAX;
use crate::base::owned_task::OwnedTask;
use crate::base::runtime::Alarm;
use crate::node::handle::Node;
use crate::serve::context::Context;
use crate::serve::shared::Shared;

/// The maximum number of guard names in the warning about guards that outlast the leave's wait.
const LOGGED_NAMES_MAX: usize = 16;

impl Node {
    /// Returns whether a leave has begun, by [`Node::leave`] or by an eviction. While
    /// [guards](Node::leave_guard) delay its announcement, the node still takes calls.
    pub fn is_leaving(&self) -> bool {
        self.shared().node.life.is_leaving()
    }

    /// Waits until a leave has begun or the node has ended. The future does not keep the node
    /// alive, and does not delay the leave.
    pub fn leaving(&self) -> Leaving {
        self.shared().node.life.hook.leaving()
    }

    /// Returns a guard that gives its holder time to act before the node leaves, for example to
    /// hand over data or to release a lease.
    ///
    /// [`Node::leave`] announces nothing until all guards are dropped. Meanwhile calls work in both
    /// directions, and the other members still list the node, so never wait for a successor. The
    /// wait ends after [`LEAVE_GUARD_WAIT_MAX`], with a warning that has the `name` of each
    /// remaining guard. An eviction and [`Node::shutdown`] do not wait for guards.
    ///
    /// ```
    /// # async fn hand_over() {}
    /// # fn example(node: &chinwag::Node) -> Result<(), chinwag::LeaveGuardError> {
    /// let guard = node.leave_guard("shard handover")?;
    /// node.spawn(async move {
    ///     guard.leaving().await;
    ///     hand_over().await;
    ///     drop(guard); // the leave goes on
    /// });
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`LeaveGuardError`] once a leave has begun, or the node has ended.
    pub fn leave_guard(&self, name: impl Into<String>) -> Result<LeaveGuard, LeaveGuardError> {
        self.shared().node.life.hook.guard(name.into())
    }

    /// Leaves the cluster gracefully. The node first waits for its [guards](Node::leave_guard), if
    /// any. Then it notifies the other members, which report it as left, not as dead. From then on
    /// it refuses their new calls as [`Unavailable`](crate::Code::Unavailable) without running
    /// them, so balanced clients go elsewhere. Open calls and streams continue in both directions,
    /// and handlers may still call other nodes.
    ///
    /// Returns when both of these hold:
    ///
    /// - Enough members have acknowledged the leave, or the wait for them has timed out.
    /// - No call is open on any connection, or
    ///   [`drain_timeout`](chinwag_core::rpc::Config::drain_timeout) has passed since the leave
    ///   began (30 s, unless set with [`Builder::rpc`](crate::Builder::rpc)). Calls that are still
    ///   open then end as [`ConnectionLost`](crate::Code::ConnectionLost).
    ///
    /// The leave also waits for one-way messages and their handlers, but not for the node's calls
    /// to itself. A peer that does not confirm that it makes no more calls, for example a dead one,
    /// is given up after 5 s of silence (`keepalive_calls`). A handler that awaits the leave blocks
    /// it, so [spawn](Node::spawn) the leave there.
    ///
    /// To stop waiting, drop the future, or call [`Node::shutdown`], which always ends the node. A
    /// second call waits for the same leave.
    ///
    /// # Errors
    /// [`LeaveError`] when the node ends first.
    pub async fn leave(&self) -> Result<LeaveReport, LeaveError> {
        let shared = self.shared();
        let until = begin(shared);
        shared.node.life.quick_results.extend().await;
        let mut registration = shared.node.life.leavers.registration();
        poll_fn(|cx| shared.node.life.poll_draining(cx, &mut registration)).await;
        let runtime = &*shared.node.runtime;
        let began = runtime.now().mono;
        // A node that no member answers gets no go-away frames from its peers, so it does not wait
        // for them (docs/protocol.md §4.11.7).
        let has_peers = shared.membership(|it| it.is_cut_off()) != Some(true);
        let (mut alarm, mut peers_alarm) = (Alarm::new(runtime), Alarm::new(runtime));
        poll_fn(|cx| {
            // A closed node polls no timer: its runtime may have ended.
            let is_time_up = shared.node.life.is_closed() || alarm.poll(cx, Some(until)).is_ready();
            let heard_at = shared.links.awaited_peers_heard_at().map_or(began, |at| at.max(began));
            let peers_until = (heard_at + shared.node.rpc.keepalive_calls).min(until);
            let awaits_peers =
                has_peers && !is_time_up && peers_alarm.poll(cx, Some(peers_until)).is_pending();
            shared.poll_left(cx, &mut registration, is_time_up, awaits_peers)
        })
        .await
        .ok_or(LeaveError)
    }
}

impl Context {
    /// Waits until the handler's node begins to leave, like [`Node::leaving`]. A long-running
    /// stream should end then, or it delays the leave until `drain_timeout`.
    pub fn leaving(&self) -> Leaving {
        self.shared().node.life.hook.leaving()
    }
}

/// Begins a leave, unless one has begun. Other members are notified only once the application has
/// dropped its leave guards, or the wait for them has timed out. Returns the deadline for open
/// calls to finish.
fn begin(shared: &Arc<Shared>) -> Instant {
    let now = shared.node.runtime.now().mono;
    let life = &shared.node.life;
    let (until, has_begun) = life.begin_leave(now + shared.node.rpc.drain_timeout);
    if !life.hook.is_guarded() {
        shared.drain();
    } else if has_begun {
        // Spawned as a task, so that the leave continues if the caller drops its future.
        let task = drain_after_guards(shared.clone(), until.min(now + LEAVE_GUARD_WAIT_MAX));
        OwnedTask::spawn(&shared.node, Box::pin(task));
    }
    until
}

/// Begins the leave of a node that another member has evicted, without waiting for leave guards.
pub(super) fn begin_evicted(shared: &Shared) {
    let until = shared.node.runtime.now().mono + shared.node.rpc.drain_timeout;
    _ = shared.node.life.begin_leave(until);
    shared.drain();
}

async fn drain_after_guards(shared: Arc<Shared>, until: Instant) {
    let life = &shared.node.life;
    let mut alarm = Alarm::new(&*shared.node.runtime);
    let mut registration = life.hook.waiters.registration();
    poll_fn(|cx| match life.hook.poll_unguarded(cx, &mut registration) {
        Poll::Ready(()) => Poll::Ready(()),
        Poll::Pending => alarm.poll(cx, Some(until)),
    })
    .await;
    let (held, was_evicted) = (life.hook.held(), life.is_draining());
    shared.drain();
    if held.is_empty() || was_evicted {
        return;
    }
    let named = |(name, &count): (&String, &usize)| match count {
        1 => format!("{name:?}"),
        _ => format!("{name:?} ({count} times)"),
    };
    let mut names: Vec<_> = held.iter().take(LOGGED_NAMES_MAX).map(named).collect();
    if held.len() > LOGGED_NAMES_MAX {
        names.push(format!("and {} more", held.len() - LOGGED_NAMES_MAX));
    }
    tracing::warn!(
        target: "chinwag::node",
        local = %shared.node.id,
        "the leave goes on although guards are still held: {}",
        names.join(", ")
    );
}

/// The node ended before its leave was complete.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node ended before its leave was complete: it was shut down, or its runtime has ended")]
pub struct LeaveError;

debug_as_display!(LeaveError);
