//! Single hosts of a [`World`]: spare ones, their starts, their deaths and their disks.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use chinwag::Node;

use super::world::{At, World, millis};
use crate::disk::Disk;
use crate::fault::{DiskFault, HostFault};

impl World {
    /// Gives the world `count` more hosts than its cluster has nodes. They have the next indices,
    /// and stay empty until [`World::start`].
    ///
    /// # Panics
    /// After [`World::cluster`].
    pub fn spare_hosts(&self, count: usize) {
        assert!(!self.has_cluster(), "`World::spare_hosts` comes before `World::cluster`");
        self.orders(|orders| orders.spare_hosts += count);
    }

    /// Starts a node on host `index`, and returns it once `boot` was called on it. The host is a
    /// spare one, or one whose node has crashed, left or was shut down. Other faults go on. If a
    /// node runs there, it is returned.
    ///
    /// # Panics
    /// Before [`World::cluster`], and if there is no such host.
    pub async fn start(&self, index: u32) -> Node {
        self.start_host(index, false).await
    }

    /// [Kills](At::kill) the process on host `index`, if one runs, and [starts](World::start)
    /// another one at once.
    ///
    /// # Panics
    /// As [`World::start`].
    pub async fn restart(&self, index: u32) -> Node {
        self.start_host(index, true).await
    }

    /// Returns the disk of host `index`, as the process that runs there sees it, or the next one if
    /// the host has crashed. The handle fails once that process has crashed: ask again then.
    ///
    /// # Panics
    /// Before [`World::cluster`], and if there is no such host.
    pub fn disk(&self, index: u32) -> Disk {
        self.require_host(index);
        Disk::new(self.engine().clone(), index)
    }

    /// Returns [`World::disk`] of the host that `node` runs on. It is meant for `boot`.
    ///
    /// # Panics
    /// If `node` does not listen on the address of a host of this world.
    pub fn disk_of(&self, node: &Node) -> Disk {
        let addrs = [node.local_addr(), node.advertised_addr()];
        let owner = |addr| self.engine().state().network.addresses.owner(addr);
        self.disk(addrs.into_iter().find_map(owner).expect("the node runs in this world"))
    }

    /// Calls `hook` with the index of each host whose process crashes, before its tasks and
    /// services are dropped. A test with a storage of its own discards unsynced data there, and
    /// refuses what `Drop` writes afterwards. A [`Disk`] does both by itself.
    pub fn on_crash(&self, hook: impl Fn(u32) + Send + Sync + 'static) {
        self.orders(|orders| orders.on_crash.push(Arc::new(hook)));
    }

    async fn start_host(&self, index: u32, restarts: bool) -> Node {
        self.require_host(index);
        // What was asked for until now happens first, and the new run gets an epoch of its own.
        self.run_for(millis(1)).await;
        self.orders(|orders| orders.starts.push((index, restarts)));
        poll_fn(|cx| {
            self.orders(|orders| {
                let is_obeyed = !orders.starts.contains(&(index, restarts));
                match orders.nodes.get(&index).filter(|_| is_obeyed) {
                    Some(node) => Poll::Ready(node.clone()),
                    None => {
                        orders.node_waiters.push(cx.waker().clone());
                        Poll::Pending
                    }
                }
            })
        })
        .await
    }

    fn require_host(&self, index: u32) {
        let hosts = self.engine().state().host_states.len();
        assert!((index as usize) < hosts, "{}", no_host(index, hosts));
    }
}

pub(super) fn no_host(index: u32, hosts: usize) -> String {
    format!("there is no host {index} among {hosts}, counted from 0: see `World::spare_hosts`")
}

impl At {
    /// The process dies as by `kill -9`: see [`HostFault::Kill`]. It starts again when the time
    /// that this lasts is over; without one it stays dead until [`World::start`].
    pub fn kill(self, node: u32) {
        self.host_fault(node, HostFault::Kill);
    }

    /// The host loses power: see [`HostFault::PowerOff`]. It comes back as after [`At::kill`].
    pub fn power_off(self, node: u32) {
        self.host_fault(node, HostFault::PowerOff);
    }

    /// The host loses power in the middle of its next work on the disk: see
    /// [`HostFault::PowerOffInWrite`]. This finds what a crash between a write and its sync breaks.
    pub fn power_off_in_write(self, node: u32) {
        self.host_fault(node, HostFault::PowerOffInWrite);
    }

    /// The disk of the host is full, slow or failing: see [`DiskFault`].
    pub fn disk(self, node: u32, fault: DiskFault) {
        self.host_fault(node, HostFault::Disk(fault));
    }
}
