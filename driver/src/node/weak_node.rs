//! [`WeakNode`]: a handle that does not keep its node alive.

use std::fmt;
use std::sync::{Arc, Weak};

use crate::life::node_runtime::NodeRuntime;
use crate::node::handle::Node;
use crate::shared::Shared;

/// A handle to a [`Node`] that does not keep the node alive, made by [`Node::downgrade`]. Store it
/// in tasks and services, so that the node still ends when the user drops the last `Node`.
///
/// Hold the result of [`upgrade`](Self::upgrade) for one step of work, never across an unbounded
/// wait.
#[derive(Clone)]
pub struct WeakNode {
    runtime: NodeRuntime,
    /// The node's state. The reference is weak to avoid a cycle: the node's own interceptors,
    /// selectors and seed providers may hold a `WeakNode`.
    shared: Weak<Shared>,
}

impl WeakNode {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self { runtime: NodeRuntime::new(&shared.node.tasks), shared: Arc::downgrade(shared) }
    }

    /// Returns the node's time, tasks and randomness, as [`Node::runtime`].
    pub fn runtime(&self) -> NodeRuntime {
        self.runtime.clone()
    }

    /// Returns the node, or `None` once it has ended, for example by the drop of its last handle or
    /// by [`Node::shutdown`].
    pub fn upgrade(&self) -> Option<Node> {
        let shared = self.shared.upgrade().filter(|shared| !shared.node.life.is_closed())?;
        shared.handle().map(Node::from_handle)
    }
}

impl fmt::Debug for WeakNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WeakNode").field("id", &self.runtime.id()).finish_non_exhaustive()
    }
}
