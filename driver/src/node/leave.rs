//! The methods with which a [`Node`] leaves, and with which its tasks take part in that.

use std::time::Duration;

use chinwag_core::__driver::drain::{Drain, Phase};

use crate::base::debug_as_display;
use crate::life::guards::{LeaveGuard, LeaveGuardError, Leaving, WorkGuard};
use crate::life::leave::{GuardKind, LeaveReport};
use crate::life::lifecycle::Ending;
use crate::message::answer::depth_here;
use crate::node::drain;
use crate::node::handle::Node;
use crate::serve::context::Context;

/// # Leaving
impl Node {
    /// Returns whether a leave has begun, by [`Node::leave`] or by an eviction. While
    /// [guards](Node::leave_guard) delay its announcement, the node still takes calls.
    pub fn is_leaving(&self) -> bool {
        self.shared().node.life.leave.has_reached(Phase::Begun)
    }

    /// Returns the longest time for which this node works on after its leave has begun: its
    /// [`drain_timeout`](chinwag_core::rpc::Config::drain_timeout).
    pub fn drain_timeout(&self) -> Duration {
        self.shared().node.rpc.drain_timeout
    }

    /// Waits until a leave has begun or the node has ended. The future does not keep the node
    /// alive, and does not delay the leave.
    pub fn leaving(&self) -> Leaving {
        Leaving::new(&self.shared().node.life, Phase::Begun)
    }

    /// Returns a guard that gives its holder time to act before the node leaves, for example to
    /// hand over data or to release a lease.
    ///
    /// [`Node::leave`] announces nothing until all guards are dropped. Meanwhile calls work in both
    /// directions, and the other members still list the node, so never wait for a successor. The
    /// wait ends after [`LEAVE_GUARD_WAIT_MAX`](crate::limits::LEAVE_GUARD_WAIT_MAX), with a
    /// warning that has the `name` of each remaining guard. For longer work, use
    /// [`Node::work_guard`]. An eviction and [`Node::shutdown`] do not wait for guards.
    ///
    /// ```
    /// # async fn hand_over() {}
    /// # fn example(node: &chinwag::Node) -> Result<(), chinwag::error::LeaveGuardError> {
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
        LeaveGuard::new(&self.shared().node.life, name.into(), GuardKind::Leave)
    }

    /// Returns a guard for work that a leave has to wait for, however long it takes within
    /// `drain_timeout`.
    ///
    /// It delays the announcement as a [`Node::leave_guard`] does. If it is still held then, it
    /// counts like an open handler: the node refuses new calls, and its holder can go on using the
    /// cluster. [`WorkGuard::drained`] lets the holder act after the handlers. If the guard is
    /// still held after `drain_timeout`, [`Node::run`] fails.
    ///
    /// ```
    /// # async fn flush() {}
    /// # fn example(node: &chinwag::Node) -> Result<(), chinwag::error::LeaveGuardError> {
    /// let guard = node.work_guard("write buffer")?;
    /// node.spawn(async move {
    ///     guard.drained().await; // no handler writes any more
    ///     flush().await;
    /// });
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`LeaveGuardError`] once a leave has begun, or the node has ended. But a handler that the
    /// leave waits for still gets a guard, which it can pass to a task that outlives it. That
    /// task can use other members, but cannot count on sending one-way messages to its own node.
    pub fn work_guard(&self, name: impl Into<String>) -> Result<WorkGuard, LeaveGuardError> {
        let shared = self.shared();
        let name = name.into();
        let life = &shared.node.life;
        // During a leave, a handler gets a guard only if the leave still waits for handlers or
        // peers. It does not wait for the node's new calls to itself, which may never stop.
        let is_awaited = || {
            !life.leave.has_reached(Phase::Announced)
                || shared.node.awaits_own_calls()
                || drain::has_handlers(shared)
                || shared.links.awaits_go_away()
        };
        let guard = match LeaveGuard::new(life, name.clone(), GuardKind::Work) {
            Err(_) if depth_here() > 0 && is_awaited() => {
                LeaveGuard::new(life, name, GuardKind::OfHandler)
            }
            guard => guard,
        };
        guard.map(WorkGuard)
    }

    /// Leaves the cluster gracefully, in four steps:
    ///
    /// 1. **Preparation.** [`Node::leaving`] returns. The node waits up to 5 s for
    ///    [guards](Node::leave_guard), while everything works as before.
    /// 2. **Announcement.** The others report the node as left. New calls are refused as
    ///    [`Unavailable`](crate::Code::Unavailable), never run.
    ///    [Subscriptions](crate::messages::Streaming::IS_SUBSCRIPTION) from and to the node end.
    /// 3. **Drain.** The node waits for open handlers, accepted one-way messages and
    ///    [work guards](Node::work_guard). They can still use the cluster.
    /// 4. **End.** The node is *drained*. It finishes its own calls and messages, and closes its
    ///    connections. New calls and messages wait for the end of the leave, and then fail as
    ///    `Unavailable`. A stream without a deadline that the node only reads is cancelled once it
    ///    has been idle for 2 s.
    ///
    /// All steps share [`drain_timeout`](chinwag_core::rpc::Config::drain_timeout), which is 30 s
    /// by default. Calls that are still open then end as
    /// [`ConnectionLost`](crate::Code::ConnectionLost). A peer that does not confirm that it
    /// makes no more calls, for example a dead one, is given up after 5 s of silence
    /// (`keepalive_calls`). Of the node's calls to itself, the leave waits for those that began
    /// before the announcement, except streams without a deadline. Handlers should end 2 s before
    /// the timeout, to leave time for the extensions and for the tasks that await
    /// [`WorkGuard::drained`].
    ///
    /// A second call waits for the same leave. To stop waiting, drop the future or call
    /// [`Node::shutdown`]. A handler that awaits the leave blocks it, so [spawn](Node::spawn) the
    /// leave there. To reuse the node's port in the same process, await [`Node::shutdown`] after
    /// the leave.
    ///
    /// A peer that has died unnoticed can delay the leave for up to 15 s, if this node has a call
    /// open to it, or if it has confirmed but not yet closed its connection. After the
    /// announcement, a peer can call this node only while it handles a call from this node, and
    /// cannot use a one-way message for that.
    ///
    /// # Errors
    /// [`LeaveError`] when the node ends first.
    pub async fn leave(&self) -> Result<LeaveReport, LeaveError> {
        let life = &self.shared().node.life;
        drain::begin(self.shared(), Drain::leave);
        Leaving::new(life, Phase::WorkEnded).await;

        // The leave pauses in this phase until a caller waits for its end.
        life.leave.with(|state| state.drain.finish());
        life.leave.waiters.wake_all();
        Leaving::new(life, Phase::Left).await;

        // Both waits also end with the node, and the leave is then incomplete.
        match life.leave.report() {
            Some(report) if life.leave.has_reached(Phase::Left) => Ok(report),
            _ => Err(LeaveError::of(life.ending())),
        }
    }
}

impl Context {
    /// Waits until the handler's node has announced its leave, or has ended.
    ///
    /// A handler that waits long for an event, as in a long poll, should return then. Otherwise it
    /// delays the leave until `drain_timeout` runs out, while its caller could already ask another
    /// node. A [subscription](crate::messages::Streaming::IS_SUBSCRIPTION) does not need this,
    /// because the leave ends it.
    pub fn leaving(&self) -> Leaving {
        Leaving::new(&self.shared().node.life, Phase::Announced)
    }
}

/// The reason why the node ended before its leave was complete.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// [`Node::shutdown`] was called.
    #[error("the node ended before its leave was complete: it was shut down")]
    ShutDown,
    /// [`Node::abort`] was called.
    #[error("the node ended before its leave was complete: it was aborted")]
    Aborted,
    /// The runtime has dropped the node's tasks.
    #[error("the node ended before its leave was complete: its runtime has ended")]
    RuntimeEnded,
}

impl LeaveError {
    const fn of(ending: Option<Ending>) -> Self {
        match ending {
            None => Self::ShutDown,
            Some(Ending::Aborted) => Self::Aborted,
            Some(Ending::RuntimeEnded) => Self::RuntimeEnded,
        }
    }
}

debug_as_display!(LeaveError);
