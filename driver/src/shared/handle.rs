//! The references to [`Shared`], and the shutdown of a node when its last [`Handle`] is dropped.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use crate::base::sharded::{Apart, Sharded};
use crate::life::lifecycle::Ending;
use crate::shared::Shared;

/// A reference to [`Shared`] with a separate reference count. Each thread and each connection has
/// one, so that the clones made for every call do not contend for one node-wide count.
#[derive(Clone)]
pub(crate) struct SharedRef(Arc<Apart<Arc<Shared>>>);

impl From<Arc<Shared>> for SharedRef {
    fn from(shared: Arc<Shared>) -> Self {
        Self(Arc::new(Apart(shared)))
    }
}

impl Deref for SharedRef {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Arc<Shared> {
        &self.0.0
    }
}

/// The owner of a running node, shared by all clones of the user's handle. No task holds it, so
/// dropping the last clone shuts the node down.
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    of_threads: Sharded<SharedRef>,
}

impl Handle {
    /// Returns this thread's reference to the node's state.
    pub(crate) fn shared_here(&self) -> SharedRef {
        self.of_threads.here(|| self.shared.clone().into()).clone()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// A guard that shuts the node down when its runtime ends. The task that lives as long as the node
/// holds it, and is dropped early only if the runtime has ended.
pub(crate) struct EndsWithRuntime(pub(crate) Arc<Shared>);

impl Drop for EndsWithRuntime {
    fn drop(&mut self) {
        self.0.node.life.set_ending(Ending::RuntimeEnded);
        self.0.close();
    }
}

impl Shared {
    /// Creates the handle whose drop shuts the node down. Call it only once.
    pub(crate) fn bind(self: Arc<Self>) -> Arc<Handle> {
        let handle = self.separate_handle();
        let bound = handle.shared.handle.set(Arc::downgrade(&handle));
        debug_assert!(bound.is_ok(), "a node has one handle, made once");
        if !handle.shared.node.is_guest {
            handle.shared.node.tasks.set_handle(&handle);
        }
        handle
    }

    /// Returns a handle with its own reference count. The node ends when any such count is zero.
    pub(crate) fn separate_handle(self: Arc<Self>) -> Arc<Handle> {
        Arc::new(Handle { shared: self, of_threads: Sharded::default() })
    }

    /// Returns the node's handle, or `None` once the user has dropped all its clones.
    pub(crate) fn handle(&self) -> Option<Arc<Handle>> {
        self.handle.get()?.upgrade()
    }

    /// Shuts the node down, once: marks it closed, wakes every task so that it ends, and drops the
    /// services.
    pub(crate) fn close(&self) {
        if !self.node.life.close() {
            return;
        }
        self.node.inbox.task_waker.wake();
        self.links.close();
        self.view.close();
        self.node.life.owned.wake_all();
        self.node.seed_waiters.wake_all();
        self.node.life.leave.wake_all();
        // The next two steps run user code, which may panic, so they come after all wake-ups.
        self.registry.close();
        if !std::thread::panicking() {
            tracing::info!(target: "chinwag::node", local = %self.node.id, "node shuts down");
        }
    }

    /// Runs `work`, a part of a task that the node depends on. If it panics, for example in a log
    /// subscriber, shuts the node down and resumes the panic. Otherwise the member list would
    /// silently stop updating.
    pub(crate) fn close_on_panic<T>(&self, work: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            self.close();
            resume_unwind(panic)
        })
    }
}
