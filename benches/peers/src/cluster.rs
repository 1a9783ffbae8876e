//! Other projects' clusters in virtual time. chinwag's simulator cannot run their machines, so
//! [`Cluster`] drives those on the simulator's queue and network.
//!
//! ```text
//!   Cluster<M>  -- events, in order of time -->  M: Machine   (foca, kinship)
//!       ^                                           |
//!       +---- Net: parcels, alarms, deaths <--------+
//!   Chitchat    tasks on a runtime with virtual time, since its machine needs its tasks
//! ```

mod chitchat;
mod faults;
mod foca;
mod kinship;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use chinwag_benches::cluster::{
    Death, Ending, LOSES_FROM, SEEDS, START_EVERY, Sent, Virtual, loss,
};
use chinwag_lab::timers::Timers;
use chinwag_sim::__internals::base::choices::Seeded;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::queue::Queue;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::network::{LATENCY_MIN, Network, StreamFate};
use chinwag_sim::fault::Fault;

pub use self::chitchat::Chitchat;
use self::faults::Hosts;
pub use self::faults::Notice;
pub use self::foca::Foca;
pub use self::kinship::Kinship;

/// One node's machine. Its driver is the [`Cluster`].
pub trait Machine: Sized {
    /// A payload that travels between nodes.
    type Parcel;
    /// A token that identifies a timer. Machines that report their next deadline do not use it.
    type Alarm;

    /// Starts `node` in a cluster of `nodes` nodes, and begins to join through the seeds.
    fn start(node: u32, nodes: u32, net: &mut Net<Self>) -> Self;

    /// Handles a parcel from the node `from`.
    fn receive(&mut self, from: u32, parcel: Self::Parcel, net: &mut Net<Self>);

    /// Handles an expired alarm.
    fn alarm(&mut self, alarm: Self::Alarm, net: &mut Net<Self>);

    /// Returns the machine's next deadline, in nanoseconds since the cluster began.
    fn deadline(&self) -> Option<u64>;

    /// Handles the machine's deadline when it is reached.
    fn wake(&mut self, net: &mut Net<Self>);

    /// Returns the number of live members in the machine's view, including itself.
    fn live_count(&self) -> usize;

    /// Returns the nodes that this one is connected to. A machine that uses only datagrams has no
    /// connections and gets no [`Notice`].
    fn connections(&self) -> Vec<u32> {
        Vec::new()
    }

    /// Handles a transport failure that concerns the node `of`.
    fn notice(&mut self, of: u32, notice: Notice<Self::Parcel>, net: &mut Net<Self>) {
        let _ = (of, notice, net);
    }
}

enum ClusterEvent<M: Machine> {
    Start(u32),
    Arrive { to: u32, from: u32, parcel: M::Parcel, is_stream: bool },
    Alarm(u32, M::Alarm),
    Begin(Box<Fault>),
    Notice { node: u32, of: u32, notice: Notice<M::Parcel> },
}

/// The network as a machine sees it.
pub struct Net<M: Machine> {
    now: u64,
    /// The node whose event is being handled.
    node: u32,
    queue: Queue<ClusterEvent<M>>,
    spares: Vec<Vec<u8>>,
    sent: Sent,
    network: Network,
    choices: Seeded,
    hosts: Hosts,
}

impl<M: Machine> Net<M> {
    /// Nanoseconds since the cluster began.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Sends a datagram of `len` bytes.
    pub fn send(&mut self, to: SocketAddr, len: usize, parcel: M::Parcel) {
        self.sent.datagrams += 1;
        self.sent.datagram_bytes += len as u64;
        let link = (HostId::new(self.node), HostId::new(node_at(to)));
        let now = SimTime::from_nanos(self.now);
        if let [Some(fate), _] = self.network.datagram(&mut self.choices, now, link, len) {
            self.arrive(to, self.now + nanos(fate.takes), parcel, false);
        }
    }

    /// Sends `len` bytes on an ordered stream. Opening and closing a stream count as zero bytes.
    pub fn stream(&mut self, to: SocketAddr, len: usize, parcel: M::Parcel) {
        self.sent.stream_bytes += len as u64;
        let link = (HostId::new(self.node), HostId::new(node_at(to)));
        let now = SimTime::from_nanos(self.now);
        if let StreamFate::Arrives(at) = self.network.stream(&mut self.choices, now, link, len) {
            self.arrive(to, at.as_nanos(), parcel, true);
        }
    }

    fn arrive(&mut self, to: SocketAddr, at: u64, parcel: M::Parcel, is_stream: bool) {
        let what = ClusterEvent::Arrive { to: node_at(to), from: self.node, parcel, is_stream };
        self.queue.push(SimTime::from_nanos(at), what);
    }

    /// Sets an alarm for the current node.
    pub fn set_alarm(&mut self, after: Duration, alarm: M::Alarm) {
        self.queue
            .push(SimTime::from_nanos(self.now) + after, ClusterEvent::Alarm(self.node, alarm));
    }

    /// Returns an empty buffer, from the pool if possible.
    pub fn buffer(&mut self) -> Vec<u8> {
        self.spares.pop().unwrap_or_default()
    }

    /// Puts a buffer back into the pool.
    pub fn give_back(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.spares.push(buffer);
    }
}

/// A cluster of machines on a bare event queue.
pub struct Cluster<M: Machine> {
    /// The machines of the nodes that have started.
    machines: Vec<M>,
    nodes: u32,
    timers: Timers,
    net: Net<M>,
}

impl<M: Machine> Cluster<M> {
    /// Creates a cluster whose nodes start one after another as it runs.
    pub fn new(nodes: u32) -> Self {
        let mut queue = Queue::default();
        for node in 0..nodes {
            queue.push(
                SimTime::from_nanos(u64::from(node) * START_EVERY),
                ClusterEvent::Start(node),
            );
        }
        let net = Net {
            now: 0,
            node: 0,
            queue,
            spares: Vec::new(),
            sent: Sent::default(),
            network: Network::new(nodes as usize),
            choices: Seeded::new(1),
            hosts: Hosts::default(),
        };
        let timers = Timers::new(nodes as usize);
        Self { machines: Vec::with_capacity(nodes as usize), nodes, timers, net }
    }

    /// Makes the network lose `percent` of all packets from [`LOSES_FROM`] on, chosen by `seed`.
    /// Lost segments delay streams.
    #[must_use]
    pub fn with_loss(mut self, percent: u32, seed: u64) -> Self {
        self.net.choices = Seeded::new(seed);
        if let Some(fault) = loss(percent) {
            self.net
                .queue
                .push(SimTime::from_nanos(LOSES_FROM), ClusterEvent::Begin(Box::new(fault)));
        }
        self
    }

    /// Handles the events of `span` nanoseconds of virtual time.
    fn events(&mut self, span: u64) {
        let until = SimTime::from_nanos(self.net.now + span);
        loop {
            let event = self.net.queue.next().filter(|(at, _)| *at <= until);
            let timer = self.timers.next().filter(|(at, ..)| *at <= until);
            match (event, timer) {
                (None, None) => break,
                (event, Some((at, order, node)))
                    if event.is_none_or(|event| (at, order) < event) =>
                {
                    self.net.now = self.net.now.max(at.as_nanos());
                    self.wake(node.get());
                }
                _ => {
                    let (at, what) = self.net.queue.pop(until).expect("it has just been looked at");
                    self.net.now = self.net.now.max(at.as_nanos());
                    self.happen(what);
                }
            }
        }
        self.net.now = until.as_nanos();
    }

    fn happen(&mut self, what: ClusterEvent<M>) {
        let node = match what {
            ClusterEvent::Start(node) => {
                self.net.node = node;
                self.machines.push(M::start(node, self.nodes, &mut self.net));
                node
            }
            ClusterEvent::Arrive { to, from, parcel, is_stream } => {
                if self.net.hosts.has_ended(to) {
                    if is_stream {
                        self.net.give_up(from, to, parcel);
                    }
                    return;
                }
                self.net.node = to;
                self.machines[to as usize].receive(from, parcel, &mut self.net);
                to
            }
            ClusterEvent::Begin(fault) => return self.net.network.begin(0, &fault),
            ClusterEvent::Alarm(node, _) | ClusterEvent::Notice { node, .. }
                if self.net.hosts.has_ended(node) =>
            {
                return;
            }
            ClusterEvent::Alarm(node, alarm) => {
                self.net.node = node;
                self.machines[node as usize].alarm(alarm, &mut self.net);
                node
            }
            ClusterEvent::Notice { node, of, notice } => {
                self.net.node = node;
                self.machines[node as usize].notice(of, notice, &mut self.net);
                node
            }
        };
        self.rearm(node);
    }

    fn wake(&mut self, node: u32) {
        self.timers.clear(HostId::new(node));
        self.net.node = node;
        self.machines[node as usize].wake(&mut self.net);
        self.rearm(node);
    }

    fn rearm(&mut self, node: u32) {
        let Some(due) = self.machines[node as usize].deadline() else {
            self.timers.clear(HostId::new(node));
            return;
        };
        let due = SimTime::from_nanos(due);
        if self.timers.get(HostId::new(node)) != Some(due) {
            let order = self.net.queue.next_order();
            self.timers.set(HostId::new(node), due, order);
        }
    }
}

impl<M: Machine> Virtual for Cluster<M> {
    fn run_for(&mut self, span: u64) {
        self.events(span);
    }

    fn now(&self) -> u64 {
        self.net.now
    }

    fn is_converged(&self) -> bool {
        let living = self.net.hosts.living(self.nodes);
        let sees_all = |(node, machine): (u32, &M)| {
            machine.live_count() == living || self.net.hosts.has_ended(node)
        };
        self.machines.len() == self.nodes as usize && (0..).zip(&self.machines).all(sees_all)
    }

    fn sent(&self) -> Sent {
        self.net.sent
    }

    fn end(&mut self, node: u32, ending: Ending) -> usize {
        self.timers.clear(HostId::new(node));
        self.net.hosts.end(node, ending);
        if ending == Ending::Killed {
            let own = self.machines[node as usize].connections();
            for (other, machine) in (0..).zip(&self.machines) {
                if own.contains(&other) || machine.connections().contains(&node) {
                    self.net.notify(other, node, nanos(LATENCY_MIN), Notice::Disconnected);
                }
            }
        }
        self.net.hosts.living(self.nodes)
    }

    fn take_deaths(&mut self) -> Vec<Death> {
        self.net.hosts.take_deaths()
    }
}

/// Returns the addresses of the seeds that start before `node`.
fn seeds(node: u32) -> Vec<SocketAddr> {
    (0..SEEDS.min(node)).map(addr).collect()
}

/// Returns the address of `node`.
pub fn addr(node: u32) -> SocketAddr {
    let [_, high, middle, low] = node.to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, high, middle, low)), 7_000)
}

fn node_at(addr: SocketAddr) -> u32 {
    match addr.ip() {
        IpAddr::V4(ip) => u32::from_be_bytes(ip.octets()) & 0x00ff_ffff,
        IpAddr::V6(_) => unreachable!("all addresses are of the fourth version"),
    }
}

fn nanos(of: Duration) -> u64 {
    u64::try_from(of.as_nanos()).expect("short")
}
