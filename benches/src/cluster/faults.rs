//! What goes wrong in a [`Cluster`](super::Cluster), when that is asked for: nodes that end, with
//! what their hosts say of it, and a network that loses what is sent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chinwag_core::membership::Dialed;
use chinwag_core::rng::Rng;

use super::{ClusterEvent, Machine, Net, SECOND, latency_max, nanos, node_at};

/// Who dials a host that is gone, or sends to it on a stream, gives up after this long.
const GIVES_UP_AFTER: Duration = Duration::from_millis(1_500);
/// A lost segment of a stream is sent again after this long, and after twice as long each further
/// time: the least that TCP waits.
const SENT_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// The same for the packets that open a connection.
const OPENED_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// A segment is lost so many times in a row at most.
const LOST_MAX: u32 = 4;
/// Two nodes that have sent each other nothing for this long open a connection anew.
const CLOSED_AFTER: Duration = Duration::from_secs(10);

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
    /// The result of a dial.
    Dialed(Dialed),
    /// This was sent on a stream and has come to nobody; why, is said as of a dial.
    Undelivered(P, Dialed),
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

    /// What comes of an attempt to reach a node, and after how long from when it is at the host.
    fn answer(&self, node: u32) -> (u64, Dialed) {
        match self.endings.get(&node) {
            None => (latency_max(), Dialed::Connected),
            Some(Ending::Killed) => (latency_max(), Dialed::Refused),
            Some(Ending::Vanished) => (nanos(GIVES_UP_AFTER), Dialed::Failed),
        }
    }
}

impl<M: Machine> Net<M> {
    /// The node whose turn it is has declared dead the one at this address.
    pub fn declare_dead(&mut self, addr: SocketAddr) {
        let death = Death { at: self.now, observer: self.node, subject: node_at(addr) };
        self.hosts.deaths.push(death);
    }

    /// The node whose turn it is dials an address, and gets a [`Notice::Dialed`].
    pub fn dial(&mut self, to: SocketAddr) {
        let dial = ClusterEvent::Dial { to: node_at(to), from: self.node };
        self.queue.push(self.now + latency_max(), dial);
    }

    /// A dial has come to its host. Dials are never lost.
    pub(super) fn answer_dial(&mut self, from: u32, to: u32) {
        let (after, dialed) = self.hosts.answer(to);
        self.notify(from, to, after, Notice::Dialed(dialed));
    }

    /// What was sent on a stream has come to a host on which nobody takes it.
    pub(super) fn give_up(&mut self, from: u32, to: u32, parcel: M::Parcel) {
        let (after, dialed) = self.hosts.answer(to);
        self.notify(from, to, after, Notice::Undelivered(parcel, dialed));
    }

    pub(super) fn notify(&mut self, node: u32, of: u32, after: u64, notice: Notice<M::Parcel>) {
        self.queue.push(self.now + after, ClusterEvent::Notice { node, of, notice });
    }
}

/// A network that loses datagrams, and segments of streams, which are sent again.
#[derive(Debug)]
pub(super) struct Loss {
    percent: u32,
    rng: Rng,
    /// When the last parcel on each stream arrives: the next may not overtake it.
    streams: BTreeMap<(u32, u32), u64>,
}

impl Loss {
    pub(super) fn new(percent: u32, seed: u64) -> Self {
        Self { percent, rng: Rng::new(seed), streams: BTreeMap::new() }
    }

    /// Whether what is sent next is lost.
    pub(super) fn loses_next(&mut self, now: u64) -> bool {
        now >= LOSES_FROM && self.rng.below(100) < self.percent
    }

    /// When something arrives that is sent on a stream and would be there at `at`.
    pub(super) fn delays(&mut self, (from, to): (u32, u32), at: u64) -> u64 {
        let both = [(from, to), (to, from)];
        let last = both.iter().filter_map(|way| self.streams.get(way)).max();
        let is_open = last.is_some_and(|last| last + nanos(CLOSED_AFTER) >= at);
        // Its opening takes a packet each way.
        let opens = if is_open { 0 } else { self.waits(at, 2, OPENED_AGAIN_AFTER) };
        let at = at + opens + self.waits(at, 1, SENT_AGAIN_AFTER);
        let last = self.streams.entry((from, to)).or_default();
        *last = at.max(*last);
        *last
    }

    /// How long it takes until none of so many packets is lost, if they are sent again after
    /// `first`, and then after twice as long each time.
    fn waits(&mut self, now: u64, packets: usize, first: Duration) -> u64 {
        let is_lost = |loss: &mut Self| (0..packets).any(|_| loss.loses_next(now));
        let times = (0..LOST_MAX).take_while(|_| is_lost(self)).count();
        nanos(first) * ((1 << times) - 1)
    }
}
