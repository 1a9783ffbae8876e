//! Finds the node on which to run a timer when openraft is called outside of any node.
//!
//! openraft asks for a timer without saying for which member. But before it waits for metrics, it
//! reads their watch channel in the same poll. So each channel records the node on which it was
//! made, and each thread remembers the node of the channel that it has read last.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use chinwag::NodeRuntime;

thread_local! {
    static LAST_VISITED: RefCell<Weak<NodeRuntime>> = const { RefCell::new(Weak::new()) };
}

/// The node on which a channel was made, if there was one.
#[derive(Debug)]
pub(super) struct Home(Option<Arc<NodeRuntime>>);

impl Home {
    pub(super) fn current() -> Self {
        Self(NodeRuntime::try_current().map(Arc::new))
    }

    /// Makes this the node that [`runtime`] falls back to on the calling thread.
    pub(super) fn visit(&self) {
        if let Some(runtime) = &self.0 {
            let _thread_ends = LAST_VISITED.try_with(|last| last.replace(Arc::downgrade(runtime)));
        }
    }
}

/// Returns the runtime of the current node, or else that of the channel which this thread has read
/// last.
///
/// # Panics
/// If there is neither.
#[track_caller]
pub(super) fn runtime() -> NodeRuntime {
    let visited = || LAST_VISITED.with_borrow(Weak::upgrade).map(Arc::unwrap_or_clone);
    match NodeRuntime::try_current().or_else(visited) {
        Some(runtime) => runtime,
        None => NodeRuntime::current(),
    }
}
