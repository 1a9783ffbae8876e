//! [`Handles`]: the values that a test's `boot` function returns on each host.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::{Epoch, Node, WeakNode};

use super::world::World;
use crate::base::pool::lock;
use crate::node::Hook;

/// The value that `boot` returned on each host, for the process that currently runs there; see
/// [`World::cluster_of`]. A value is dropped when its process ends, which frees its resources for
/// the next process. Clones are cheap, and share the values.
pub struct Handles<T> {
    world: World,
    by_host: Arc<Mutex<BTreeMap<u32, (Process, T)>>>,
}

/// The process to which a value belongs.
struct Process {
    node: WeakNode,
    /// The epoch when `boot` returned. It rises later if the process has started on a late clock.
    epoch: Epoch,
}

impl Process {
    fn is(&self, other: &Node) -> bool {
        self.node.upgrade().map_or(self.epoch, |node| node.epoch()) == other.epoch()
    }
}

impl<T> Clone for Handles<T> {
    fn clone(&self) -> Self {
        Self { world: self.world.clone(), by_host: Arc::clone(&self.by_host) }
    }
}

impl<T> Handles<T> {
    pub(super) fn new(world: World) -> Self {
        Self { world, by_host: Arc::default() }
    }

    pub(super) fn put(&self, host: u32, node: &Node, handle: T) {
        let process = Process { node: node.downgrade(), epoch: node.epoch() };
        let old = lock(&self.by_host).insert(host, (process, handle));
        // Dropping the old value runs user code, so do it after releasing the lock.
        drop(old);
    }

    pub(super) fn has(&self, host: u32) -> bool {
        lock(&self.by_host).contains_key(&host)
    }

    /// Removes and returns the handle of `host`, so that the caller can drop it. Returns `None` in
    /// the same cases as [`Handles::get`].
    pub fn take(&self, host: u32) -> Option<T> {
        let node = self.world.node(host)?;
        let mut handles = lock(&self.by_host);
        handles.get(&host).filter(|(of, _)| of.is(&node))?;
        handles.remove(&host).map(|(_, handle)| handle)
    }
}

impl<T: Send + 'static> Handles<T> {
    /// Returns a hook that drops the value of a host.
    pub(super) fn remover(&self) -> Hook {
        let by_host = Arc::clone(&self.by_host);
        Arc::new(move |host| {
            let old = lock(&by_host).remove(&host);
            drop(old);
        })
    }
}

impl<T: Clone> Handles<T> {
    /// Returns a clone of the handle of the node on `host`. Returns `None` if no node runs there,
    /// its `boot` has not finished, or its handle was taken.
    pub fn get(&self, host: u32) -> Option<T> {
        let node = self.world.node(host)?;
        let handles = lock(&self.by_host);
        handles.get(&host).filter(|(of, _)| of.is(&node)).map(|(_, handle)| handle.clone())
    }
}
