//! [`Virtual`]: a cluster of any project in virtual time. [`Chinwag`] runs in its simulator.

mod chinwag;

use chinwag_sim::fault::{Fault, Quality};

pub use self::chinwag::Chinwag;

/// One second, in nanoseconds.
pub const SECOND: u64 = 1_000_000_000;
/// The number of seeds. They are the first nodes of the cluster.
pub const SEEDS: u32 = 3;
/// Seconds of virtual time that a cluster gets to converge.
pub const JOINS_FOR_MAX: u64 = 1_800;
/// The interval between node starts, in nanoseconds.
pub const START_EVERY: u64 = SECOND / 1_000;

/// The nanoseconds from a cluster's start until packet loss begins. All nodes must join first,
/// because foca contacts its seeds once and leaves retries to its user.
pub const LOSES_FROM: u64 = 30 * SECOND;

/// A cluster in virtual time.
pub trait Virtual {
    /// Runs the cluster for `span` nanoseconds of virtual time.
    fn run_for(&mut self, span: u64);

    /// Returns the nanoseconds since the cluster began.
    fn now(&self) -> u64;

    /// Returns whether all nodes have started and see each other, ignoring stopped nodes.
    fn is_converged(&self) -> bool;

    /// Returns the traffic sent so far.
    fn sent(&self) -> Sent;

    /// Stops a node permanently, and returns the number of remaining nodes.
    fn end(&mut self, node: u32, ending: Ending) -> usize;

    /// The deaths that were declared since this was called last. The first call begins the record.
    fn take_deaths(&mut self) -> Vec<Death>;
}

/// The traffic that all nodes have sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sent {
    /// The number of datagrams sent.
    pub datagrams: u64,
    /// The total length of the datagrams sent, in bytes.
    pub datagram_bytes: u64,
    /// The total length of the stream payloads sent, in bytes.
    pub stream_bytes: u64,
}

impl Sent {
    /// Returns the traffic that was added after the reading `then`.
    #[must_use]
    pub fn since(self, then: Self) -> Self {
        Self {
            datagrams: self.datagrams - then.datagrams,
            datagram_bytes: self.datagram_bytes - then.datagram_bytes,
            stream_bytes: self.stream_bytes - then.stream_bytes,
        }
    }
}

/// The way in which a node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The host is gone too, so packets get no response.
    Vanished,
    /// Its process is killed: the kernel closes its connections, and refuses new ones.
    Killed,
}

/// One node has declared another one dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Death {
    /// The time, in nanoseconds since the cluster began.
    pub at: u64,
    /// The node that has declared it.
    pub observer: u32,
    /// The node that it says is dead.
    pub subject: u32,
}

/// Returns the fault that loses `percent` of all packets, or `None` for 0.
pub fn loss(percent: u32) -> Option<Fault> {
    let quality = Quality { loss: percent * 10_000, ..Quality::default() };
    (percent > 0).then_some(Fault::Link { from: Vec::new(), to: Vec::new(), quality })
}
