//! [`Handles`]: the values that a test's program or `boot` function returns on each host.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::{Arc, Mutex};

use chinwag::Node;
use chinwag::cluster::{Epoch, WeakNode};

use super::world::{IfRunning, World};
use crate::base::host::HostId;
use crate::base::pool::lock;
use crate::node::Hook;

/// The value that the current process of each host has returned from its start; see
/// [`World::processes`] and [`World::cluster_of`]. A value is dropped when its process ends, which
/// frees its resources for the next one. Clones share the values.
pub struct Handles<T> {
    pub(super) world: World,
    by_host: Arc<Mutex<BTreeMap<HostId, Entry<T>>>>,
}

struct Entry<T> {
    /// The node for which `boot` has returned the value. A program's value belongs to no node.
    process: Option<Process>,
    /// The value, unless it was taken.
    value: Option<T>,
}

/// The process to which a value belongs.
struct Process {
    node: WeakNode,
    /// The node's epoch when `boot` returned, for use once the node is dropped. A running node is
    /// asked instead, because it may raise its epoch if it started with its clock set back.
    epoch: Epoch,
}

impl Process {
    fn is(&self, other: &Node) -> bool {
        let epoch = self.node.upgrade().map_or(self.epoch, |node| node.epoch());
        epoch == other.epoch()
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

    pub(super) fn put(&self, host: HostId, node: &Node, handle: T) {
        let process = Process { node: node.downgrade(), epoch: node.epoch() };
        let entry = Entry { process: Some(process), value: Some(handle) };
        let old = lock(&self.by_host).insert(host, entry);
        // Dropping the old value runs user code, so do it after releasing the lock.
        drop(old);
    }

    /// Stores the value of the program on `host`, until its [guard](Handles::guard) is dropped.
    pub(super) fn put_of_program(&self, host: HostId, value: T) {
        let old = lock(&self.by_host).insert(host, Entry { process: None, value: Some(value) });
        drop(old);
    }

    /// Returns a guard whose drop drops the value of `host`.
    pub(super) fn guard(&self, host: HostId) -> impl Drop + use<T> {
        DropGuard::new(self.clone(), move |handles| {
            let old = lock(&handles.by_host).remove(&host);
            drop(old);
        })
    }

    pub(super) fn has(&self, host: HostId) -> bool {
        lock(&self.by_host).contains_key(&host)
    }

    /// Removes and returns the handle of `host`, so that the caller can drop it. Returns `None` in
    /// the same cases as [`Handles::get`].
    pub fn take(&self, host: u32) -> Option<T> {
        self.with_value(HostId::new(host), Option::take)
    }

    /// Starts a process on `host` like [`World::start`], but waits until its program or `boot` has
    /// returned. The process needs no node.
    ///
    /// # Panics
    /// If there is no such host, or it is lost. The test fails after a wait of five minutes, unless
    /// a fault explains it as for [`World::processes`].
    pub async fn start(&self, host: u32) {
        let host = HostId::new(host);
        self.world.start_process(host, IfRunning::Keep).await;
        self.wait_for(host).await;
    }

    /// Kills the process on `host`, if one runs, and [starts](Handles::start) another one at once.
    ///
    /// # Panics
    /// As [`Handles::start`].
    pub async fn restart(&self, host: u32) {
        let host = HostId::new(host);
        self.world.start_process(host, IfRunning::Restart).await;
        self.wait_for(host).await;
    }

    /// Waits until the process on `host` has returned its value.
    async fn wait_for(&self, host: HostId) {
        let has_returned = || self.with_value(host, |_| Some(())).is_some();
        self.world.wait_for_start(host, has_returned).await;
    }

    /// Calls `act` on the value of `host`, if the current process has returned one.
    fn with_value<U>(
        &self,
        host: HostId,
        act: impl FnOnce(&mut Option<T>) -> Option<U>,
    ) -> Option<U> {
        let node = self.world.node(host.get());
        let mut by_host = lock(&self.by_host);
        let entry = by_host.get_mut(&host)?;

        // A value that `boot` has returned is valid only while the same node runs on the host.
        if let Some(process) = &entry.process {
            let node = node.as_ref()?;
            if !process.is(node) {
                return None;
            }
        }
        act(&mut entry.value)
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
    /// Returns a clone of the handle of `host`. Returns `None` if no process runs there, its
    /// start has not finished, or its handle was taken.
    pub fn get(&self, host: u32) -> Option<T> {
        self.with_value(HostId::new(host), |value| value.clone())
    }
}
