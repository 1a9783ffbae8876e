//! What goes wrong in a [`Cluster`](super::Cluster), when that is asked for: nodes that end, with
//! what their hosts say of it, and a network that loses what is sent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::network::LATENCY_MIN;

use super::{ClusterEvent, Machine, Net, SECOND, nanos, node_at};

/// A stream to a host that is gone fails after this long.
const GIVES_UP_AFTER: Duration = Duration::from_millis(1_500);

/// Nanoseconds from the start of a cluster until its network begins to lose what is sent, so that
/// all can join: foca's nodes ask their seeds once, and whoever runs them has to ask again.
pub const LOSES_FROM: u64 = 30 * SECOND;

/// The way in which a node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Its host is gone as well: nothing answers there any more.
    Vanished,
    /// Its process is killed: the kernel closes its connections, and refuses new ones.
    Killed,
}

/// One node has declared another one dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Death {
    /// When, in nanoseconds since the cluster began.
    pub at: u64,
    /// The node that has declared it.
    pub observer: u32,
    /// The node that it says is dead.
    pub subject: u32,
}

/// What a node learns of the host of another one.
pub enum Notice<P> {
    /// A connection with the node there has ended, because its process has.
    Disconnected,
    /// This was sent on a stream and has reached nobody.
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

    /// How many of so many nodes have not ended.
    pub(super) fn living(&self, nodes: u32) -> usize {
        nodes as usize - self.endings.len()
    }

    pub(super) fn take_deaths(&mut self) -> Vec<Death> {
        std::mem::take(&mut self.deaths)
    }
}

impl<M: Machine> Net<M> {
    /// The node whose turn it is has declared dead the one at this address.
    pub fn declare_dead(&mut self, addr: SocketAddr) {
        let death = Death { at: self.now, observer: self.node, subject: node_at(addr) };
        self.hosts.deaths.push(death);
    }

    /// What was sent on a stream has come to a host on which nobody takes it.
    pub(super) fn give_up(&mut self, from: u32, to: u32, parcel: M::Parcel) {
        let is_refused = self.hosts.endings.get(&to) == Some(&Ending::Killed);
        let after = if is_refused { nanos(LATENCY_MIN) } else { nanos(GIVES_UP_AFTER) };
        self.notify(from, to, after, Notice::Undelivered(parcel));
    }

    pub(super) fn notify(&mut self, node: u32, of: u32, after: u64, notice: Notice<M::Parcel>) {
        self.queue.push(self.now + after, ClusterEvent::Notice { node, of, notice });
    }
}

/// Returns the fault that loses `percent` of all packets, unless that is none.
pub(super) fn loss(percent: u32) -> Option<Fault> {
    let quality = Quality { loss: percent * 10_000, ..Quality::default() };
    (percent > 0).then_some(Fault::Link { from: Vec::new(), to: Vec::new(), quality })
}
