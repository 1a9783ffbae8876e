//! [`Scope`]: the node that a task belongs to, and a thread-local that holds the current one.

use std::any::Any;
use std::cell::RefCell;
use std::future::Future;
use std::mem::DropGuard;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};

use chinwag_core::id::NodeId;

use crate::base::runtime::Runtime;
use crate::life::lifecycle::Life;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Scope>>> = const { RefCell::new(None) };
}

/// The context of a node's tasks: the node's runtime, lifecycle state and id. It owns no user
/// values, so holding it keeps none alive.
pub(crate) struct Scope {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) life: Arc<Life>,
    pub(crate) id: NodeId,
    /// A weak reference to the node's handle, type-erased because the type belongs to a higher
    /// layer. A guest has none.
    handle: OnceLock<Weak<dyn Any + Send + Sync>>,
    /// The number of the node's tasks that have panicked.
    panics: AtomicU64,
}

impl Scope {
    pub(crate) fn new(runtime: Arc<dyn Runtime>, life: Arc<Life>, id: NodeId) -> Arc<Self> {
        Arc::new(Self { runtime, life, id, handle: OnceLock::new(), panics: AtomicU64::new(0) })
    }

    pub(crate) fn count_panic(&self) {
        self.panics.fetch_add(1, Relaxed);
    }

    pub(crate) fn panics(&self) -> u64 {
        self.panics.load(Relaxed)
    }

    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    /// Runs `work` with this scope as the current one.
    pub(crate) fn enter<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        enter(&mut Some(self.clone()), work)
    }

    /// Spawns one of the driver's own tasks in this scope. The task is not cancelled when the node
    /// ends, and must notice that itself.
    #[track_caller]
    pub(crate) fn spawn_driver(
        self: &Arc<Self>,
        task: impl Future<Output = ()> + Send + Unpin + 'static,
    ) {
        self.runtime.spawn(Box::pin(Scoped::new(self.clone(), task)));
    }

    pub(crate) fn set_handle<T: Any + Send + Sync>(&self, handle: &Arc<T>) {
        self.handle.get_or_init(|| Arc::<T>::downgrade(handle));
    }

    pub(crate) fn handle<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.handle.get()?.upgrade()?.downcast().ok()
    }
}

/// Runs `work` with the scope in `slot` as the thread's current scope. The `Arc` is swapped in and
/// out, not cloned, so a poll does not write to a reference count that all cores share.
fn enter<T>(slot: &mut Option<Arc<Scope>>, work: impl FnOnce() -> T) -> T {
    fn swap(slot: &mut Option<Arc<Scope>>) {
        // A thread that is ending may still drop tasks. They see no current scope.
        _ = CURRENT.try_with(|current| std::mem::swap(&mut *current.borrow_mut(), slot));
    }

    swap(slot);
    let _restore = DropGuard::new(slot, swap);
    work()
}

/// A future that is polled and dropped with its node's scope as the current one.
pub(crate) struct Scoped<F> {
    scope: Option<Arc<Scope>>,
    /// The wrapped future. `None` only during the drop.
    future: Option<F>,
}

impl<F> Scoped<F> {
    pub(crate) fn new(scope: Arc<Scope>, future: F) -> Self {
        Self { scope: Some(scope), future: Some(future) }
    }
}

impl<F: Future + Unpin> Future for Scoped<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Self { scope, future } = &mut *self;
        let future = future.as_mut().expect("only the drop takes the future");
        enter(scope, || Pin::new(future).poll(cx))
    }
}

impl<F> Drop for Scoped<F> {
    fn drop(&mut self) {
        enter(&mut self.scope, || self.future = None);
    }
}
