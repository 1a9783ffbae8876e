//! Control of single hosts of a [`World`]: spare hosts, regions, starts, crashes and disks.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use chinwag::Node;

use super::at::At;
use super::world::{IfRunning, Orders, World, millis};
use crate::base::host::HostId;
use crate::disk::Disk;
use crate::fault::{DiskFault, HostFault};
use crate::network::Regions;

impl World {
    /// Adds `count` hosts beyond those of the cluster's nodes. They have the next indices, and run
    /// no process until [`World::start`], or until they replace a
    /// [lost host](crate::FaultKind::LostHost).
    ///
    /// # Panics
    /// After [`World::cluster`].
    pub fn spare_hosts(&self, count: usize) {
        assert!(!self.has_cluster(), "`World::spare_hosts` comes before `World::cluster`");
        self.orders(|orders| orders.spare_hosts += count);
    }

    /// Places the hosts in `regions`, with the given `round_trips` between them. A region's name is
    /// the data centre of its nodes. Within a region the network is local, unless a round trip
    /// names that region twice.
    ///
    /// Distance is no fault. It holds while the cluster forms and after [`World::calm`], shrinking
    /// keeps it, and it excuses no member's death. The delay of a fault is added to it. The oracle
    /// `accuracy` fails if the round trips are too long for the nodes' `Config`, as from about a
    /// second with `Config::lan`.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// use chinwag::Node;
    /// use chinwag::error::AddServiceError;
    /// use chinwag::sim::{check, millis};
    ///
    /// check(0..1, |world| async move {
    ///     world.regions(
    ///         &[("eu", &[0, 1]), ("us", &[2, 3]), ("ap", &[4])],
    ///         &[("eu", "us", millis(80)), ("us", "ap", millis(120)), ("eu", "ap", millis(200))],
    ///     );
    ///     world.cluster(5, |_: &Node| Ok::<(), AddServiceError>(())).await;
    /// });
    /// ```
    ///
    /// # Panics
    /// After [`World::cluster`], or if called twice. Also unless each host, spare ones included, is
    /// in one region, and each pair of regions has one round trip of at most a minute.
    #[track_caller]
    pub fn regions(&self, regions: &[(&str, &[u32])], round_trips: &[(&str, &str, Duration)]) {
        assert!(!self.has_cluster(), "`World::regions` comes before `World::cluster`");

        let earlier = match Regions::new(regions, round_trips) {
            Ok(regions) => self.orders(|orders| orders.regions.replace(regions)),
            Err(error) => panic!("`World::regions`: {error}"),
        };
        assert!(earlier.is_none(), "one call of `World::regions` lists all regions");
    }

    /// Panics if the test's regions do not hold the hosts of `nodes` nodes and the spare ones.
    pub(super) fn check_regions(&self, nodes: usize) {
        let error = self.orders(|orders| {
            let hosts = u32::try_from(nodes + orders.spare_hosts).unwrap_or(u32::MAX);
            orders.regions.as_ref()?.check_hosts(hosts).err()
        });
        if let Some(error) = error {
            panic!("`World::regions`: {error}");
        }
    }

    /// Starts a node on host `index`, and returns it once `boot` has been called on it. The host is
    /// a spare one, or one whose node has crashed, left or shut down. Other faults continue. If a
    /// node already runs there, returns that node.
    ///
    /// With [`World::processes`], it starts the program, and returns as soon as that has a node.
    /// [`Handles::start`](super::Handles::start) waits for the whole program, and needs no node.
    ///
    /// # Panics
    /// Before [`World::cluster`], and if there is no such host.
    pub async fn start(&self, index: u32) -> Node {
        let host = HostId::new(index);
        self.start_process(host, IfRunning::Keep).await;
        self.wait_for_node(host).await
    }

    /// [Kills](At::kill) the process on host `index`, if one runs, and [starts](World::start)
    /// another one at once.
    ///
    /// # Panics
    /// As [`World::start`].
    pub async fn restart(&self, index: u32) -> Node {
        let host = HostId::new(index);
        self.start_process(host, IfRunning::Restart).await;
        self.wait_for_node(host).await
    }

    /// Returns the disk of host `index`, for the process that runs there, or for the next process
    /// if the host has crashed. The handle fails once that process has crashed; call this again for
    /// a new one.
    ///
    /// # Panics
    /// Before [`World::cluster`], and if there is no such host.
    pub fn disk(&self, index: u32) -> Disk {
        let host = HostId::new(index);
        self.require_host(host);
        Disk::new(self.engine().clone(), host)
    }

    /// Returns [`World::disk`] of the host that `node` runs on. It is meant for `boot`.
    ///
    /// # Panics
    /// If `node` does not listen on the address of a host of this world.
    pub fn disk_of(&self, node: &Node) -> Disk {
        let addrs = [node.local_addr(), node.advertised_addr()];
        let owner = |addr| self.engine().state().env.network.addresses.owner(addr);
        let host = addrs.into_iter().find_map(owner).expect("the node runs in this world");
        self.disk(host.get())
    }

    /// Calls `hook` with the index of each host whose process crashes, before its tasks and
    /// services are dropped. A test with its own storage uses the hook to discard unsynced data,
    /// and to refuse later writes from `Drop`. A [`Disk`] does both by itself.
    ///
    /// Unlike a real crash, a simulated crash runs `Drop`.
    pub fn on_crash(&self, hook: impl Fn(u32) + Send + Sync + 'static) {
        self.orders(|orders| orders.on_crash.push(Arc::new(move |host| hook(host.get()))));
    }

    pub(super) async fn start_process(&self, host: HostId, if_running: IfRunning) {
        self.require_host(host);

        // Let 1 ms pass, so that earlier requests take effect first and the new process gets a new
        // epoch.
        self.run_for(millis(1)).await;

        // The simulator's loop removes the entry when it carries out the start.
        let start = (host, if_running);
        self.orders(|orders| orders.starts.push(start));
        self.wait_until(|orders| if orders.starts.contains(&start) { None } else { Some(()) })
            .await;
    }

    async fn wait_for_node(&self, host: HostId) -> Node {
        self.wait_until(|orders| orders.nodes.get(&host).cloned()).await
    }

    /// Waits until `find` returns a value. It is called whenever a process or node starts or ends.
    async fn wait_until<T>(&self, find: impl Fn(&Orders) -> Option<T>) -> T {
        poll_fn(|cx| {
            self.orders(|orders| {
                let Some(found) = find(orders) else {
                    orders.node_waiters.push(cx.waker().clone());
                    return Poll::Pending;
                };
                Poll::Ready(found)
            })
        })
        .await
    }

    #[track_caller]
    pub(super) fn require_host(&self, host: HostId) {
        let hosts = self.engine().state().env.hosts.len();
        assert!(host.index() < hosts, "{}", no_host(host, hosts));
    }
}

pub(super) fn no_host(host: HostId, hosts: usize) -> String {
    format!("there is no host {host} among {hosts}, counted from 0: see `World::spare_hosts`")
}

impl At {
    /// Kills the process of `node` as by `kill -9`: see [`HostFault::Kill`]. It restarts after the
    /// time given to `lasting`, and otherwise stays dead until [`World::start`].
    pub fn kill(self, node: u32) {
        self.host_fault(node, HostFault::Kill);
    }

    /// Cuts the power of the host `node`: see [`HostFault::PowerOff`]. It restarts as after
    /// [`At::kill`].
    pub fn power_off(self, node: u32) {
        self.host_fault(node, HostFault::PowerOff);
    }

    /// Cuts the power of the host `node` in the middle of its next disk work: see
    /// [`HostFault::PowerOffInWrite`]. This finds bugs that a crash between a write and its sync
    /// exposes.
    pub fn power_off_in_write(self, node: u32) {
        self.host_fault(node, HostFault::PowerOffInWrite);
    }

    /// Makes the disk of the host `node` full, slow or failing: see [`DiskFault`].
    pub fn disk(self, node: u32, fault: DiskFault) {
        self.host_fault(node, HostFault::Disk(fault));
    }

    /// Loses the packets of more than `len` bytes to and from the host `node`: see
    /// [`HostFault::LosesPacketsOver`].
    pub fn lose_packets_over(self, node: u32, len: usize) {
        self.host_fault(node, HostFault::LosesPacketsOver(len));
    }
}
