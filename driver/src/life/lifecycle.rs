//! [`Life`]: a node's lifecycle state, and the futures that wait for it to change.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use chinwag_core::__driver::drain::Phase;
use chinwag_core::rpc;

use crate::base::streak::Streak;
use crate::base::sync::{Registration, WaitList};
use crate::life::leave::Leave;

/// A node's leave, its end, and the count of its running tasks.
pub(crate) struct Life {
    pub(crate) leave: Leave,
    /// Whether the node is leaving, and no member sends it updates of the member list.
    is_view_stale: AtomicBool,
    is_closed: AtomicBool,
    /// The reason for an abrupt end, set before `is_closed`. It stays unset if the node is shut
    /// down or dropped.
    ending: OnceLock<Ending>,
    /// The number of the node's tasks that are still running.
    tasks: AtomicUsize,
    /// The wakers of futures that wait until all the node's tasks have ended.
    pub(crate) enders: WaitList,
    /// The wakers of the tasks to cancel when the node ends
    /// ([`OwnedTask`](crate::life::owned_task::OwnedTask)).
    pub(crate) owned: WaitList,
    /// Counts operations that completed without waiting, so that a loop of them yields now and
    /// then. Calls have their own count, `NodeState::quick_calls`.
    pub(crate) quick_results: Streak,
}

/// The reason why a node ends abruptly, without notifying its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The user called [`Node::abort`](crate::Node::abort).
    Aborted,
    /// The async runtime has dropped the node's tasks.
    RuntimeEnded,
}

impl Life {
    pub(crate) fn new(config: &rpc::Config) -> Arc<Self> {
        Arc::new(Self {
            leave: Leave::new(config),
            is_view_stale: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            ending: OnceLock::new(),
            tasks: AtomicUsize::new(0),
            enders: WaitList::default(),
            owned: WaitList::default(),
            quick_results: Streak::default(),
        })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Returns whether a leave has reached `phase`, or the node has ended.
    pub(crate) fn has_reached_or_ended(&self, phase: Phase) -> bool {
        self.leave.has_reached(phase) || self.is_closed()
    }

    /// Returns whether the node is leaving and no longer learns which members are gone. Its calls
    /// then do not wait for a redial, because that would delay the leave (`docs/protocol.md`
    /// §5.9.5).
    pub(crate) fn is_view_stale(&self) -> bool {
        self.is_view_stale.load(Ordering::SeqCst)
    }

    pub(crate) fn set_view_stale(&self, is_stale: bool) {
        self.is_view_stale.store(is_stale, Ordering::SeqCst);
    }

    /// Marks the node as ended. Returns `false` if it already was.
    #[must_use]
    pub(crate) fn close(&self) -> bool {
        !self.is_closed.swap(true, Ordering::SeqCst)
    }

    /// Records the reason for an abrupt end, unless the node has already ended or has a reason.
    pub(crate) fn set_ending(&self, ending: Ending) {
        if !self.is_closed() {
            self.ending.get_or_init(|| ending);
        }
    }

    /// Returns whether the node was aborted or lost its runtime, and so does not notify its peers.
    pub(crate) fn ends_abruptly(&self) -> bool {
        self.ending.get().is_some()
    }

    /// Returns why the node has ended abruptly, if it has.
    pub(crate) fn ending(&self) -> Option<Ending> {
        self.ending.get().copied()
    }

    /// Returns the error message for an operation that fails because the node has ended.
    pub(crate) fn why_closed(&self) -> &'static str {
        match self.ending.get() {
            None => "this node has shut down",
            Some(Ending::Aborted) => "this node has shut down: it was aborted",
            Some(Ending::RuntimeEnded) => "this node has shut down: its runtime has ended",
        }
    }

    /// Returns `Ready` once every task of the node has ended.
    pub(crate) fn poll_ended(
        &self,
        cx: &mut Context<'_>,
        registration: &mut Registration<'_>,
    ) -> Poll<()> {
        // Register before reading the count, so that the end of the last task is not missed.
        registration.register(cx.waker());
        if self.tasks.load(Ordering::SeqCst) == 0 { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// A guard that counts a task as running, so that [`Node::shutdown`](crate::Node::shutdown) waits
/// for it. Make it the task's last field, so that it is dropped after the task's sockets, handlers
/// and user files.
pub(crate) struct Alive {
    life: Arc<Life>,
}

impl Alive {
    pub(crate) fn new(life: &Arc<Life>) -> Self {
        life.tasks.fetch_add(1, Ordering::SeqCst);
        Self { life: life.clone() }
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        if self.life.tasks.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.life.enders.wake_all();
        }
    }
}
