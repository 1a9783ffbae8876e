//! Faults for a [`Cluster`](super::Cluster): stopped nodes, and the resulting connection errors.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chinwag_benches::cluster::{Death, Ending};
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::network::LATENCY_MIN;

use super::{ClusterEvent, Machine, Net, nanos, node_at};

/// A stream to a host that is gone fails after this long.
const GIVES_UP_AFTER: Duration = Duration::from_millis(1_500);

/// A transport failure that is reported to a node.
pub enum Notice<P> {
    /// A connection closed because the peer's process ended.
    Disconnected,
    /// This parcel was sent on a stream and could not be delivered.
    Undelivered(P),
}

/// The nodes that have ended, and the deaths that were declared.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    endings: BTreeMap<u32, Ending>,
    deaths: Vec<Death>,
}

impl Hosts {
    pub(super) fn has_ended(&self, node: u32) -> bool {
        self.endings.contains_key(&node)
    }

    pub(super) fn end(&mut self, node: u32, ending: Ending) {
        self.endings.insert(node, ending);
    }

    /// Returns how many of the cluster's `nodes` have not ended.
    pub(super) fn living(&self, nodes: u32) -> usize {
        nodes as usize - self.endings.len()
    }

    pub(super) fn take_deaths(&mut self) -> Vec<Death> {
        std::mem::take(&mut self.deaths)
    }
}

impl<M: Machine> Net<M> {
    /// Records that the current node has declared the node at `addr` dead.
    pub fn declare_dead(&mut self, addr: SocketAddr) {
        let death = Death { at: self.now, observer: self.node, subject: node_at(addr) };
        self.hosts.deaths.push(death);
    }

    /// Notifies the sender of a stream parcel whose destination has ended.
    pub(super) fn give_up(&mut self, from: u32, to: u32, parcel: M::Parcel) {
        let is_refused = self.hosts.endings.get(&to) == Some(&Ending::Killed);
        let after = if is_refused { nanos(LATENCY_MIN) } else { nanos(GIVES_UP_AFTER) };
        self.notify(from, to, after, Notice::Undelivered(parcel));
    }

    pub(super) fn notify(&mut self, node: u32, of: u32, after: u64, notice: Notice<M::Parcel>) {
        self.queue
            .push(SimTime::from_nanos(self.now + after), ClusterEvent::Notice { node, of, notice });
    }
}
