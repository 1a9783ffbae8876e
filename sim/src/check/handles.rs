//! [`Handles`]: what the nodes of a story's cluster hold beside services.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::{Epoch, Node};

use super::world::World;
use crate::base::pool::lock;
use crate::node::Hook;

/// What `boot` has returned on each host, for the process that runs there now; see
/// [`World::cluster_of`]. A value is dropped when its process ends, so the next process finds free
/// what it held. Cheap to clone; every clone holds the same.
pub struct Handles<T> {
    world: World,
    by_host: Arc<Mutex<BTreeMap<u32, (Epoch, T)>>>,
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
        let old = lock(&self.by_host).insert(host, (node.epoch(), handle));
        // Users' code runs as it is dropped, so not under the lock.
        drop(old);
    }

    pub(super) fn has(&self, host: u32) -> bool {
        lock(&self.by_host).contains_key(&host)
    }

    /// Takes the handle of a host away, and so drops what only it holds alive; `None` as in
    /// [`Handles::get`].
    pub fn take(&self, host: u32) -> Option<T> {
        let epoch = self.world.node(host)?.epoch();
        let mut handles = lock(&self.by_host);
        handles.get(&host).filter(|(of, _)| *of == epoch)?;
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
    /// Returns the handle of the node that runs on a host; `None` while none runs there, while
    /// its `boot` is not done, and once its handle was taken.
    pub fn get(&self, host: u32) -> Option<T> {
        let epoch = self.world.node(host)?.epoch();
        let handles = lock(&self.by_host);
        handles.get(&host).filter(|(of, _)| *of == epoch).map(|(_, handle)| handle.clone())
    }
}
