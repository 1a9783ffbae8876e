//! Faults as data: those that a story can cause, and the settings of random ones.

mod chaos;
pub(crate) mod conditions;
pub(crate) mod families;
mod host;
mod mistakes;
pub(crate) mod odd;
pub(crate) mod plan;
mod quality;
pub(crate) mod swarm;
pub(crate) mod text;
mod trigger;
pub(crate) mod weaker;
mod words;

use std::time::Duration;

pub(crate) use chaos::{Action, OfChaos};
pub use chaos::{Chaos, FaultKind};
#[cfg(test)]
pub(crate) use families::{FAMILIES, ODD_FAMILIES};
pub(crate) use host::Scheduled;
pub use host::{DiskFault, HostFault};
pub(crate) use mistakes::{Concern, Mistake};
pub use odd::{Addresses, Answers};
pub(crate) use odd::{Impostor, Return};
pub(crate) use plan::{Plan, Timed};
pub use quality::Quality;
pub(crate) use quality::{HALF_OPEN_FOR, QUEUE_MAX};
use serde::{Deserialize, Serialize};
pub(crate) use trigger::{AtPoint, Cue, Trigger};
pub(crate) use weaker::weaker;

use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;

/// The longest pause of one process that causes no death under any preset, even together with other
/// mild faults.
pub(crate) const MILD_PAUSE_MAX: Duration = Duration::from_secs(2);

/// A list of node indices. A story may give them in any order.
pub type Nodes = Vec<u32>;

/// A fault, or a user operation, that the simulator can apply to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Fault {
    /// The links from the nodes in `from` to the nodes in `to` lose, delay or damage payloads. An
    /// empty list means all nodes.
    Link {
        /// The sending nodes.
        #[serde(default)]
        from: Nodes,
        /// The receiving nodes.
        #[serde(default)]
        to: Nodes,
        /// The quality of the links during the fault.
        quality: Quality,
    },
    /// A partition: no payload passes between `from` and `to`.
    Cut {
        /// The nodes on one side.
        from: Nodes,
        /// The nodes on the other side.
        to: Nodes,
        /// Whether only the direction from `from` to `to` is blocked.
        #[serde(default)]
        one_way: bool,
    },
    /// A partition that alternates: it is on for `every`, and then off for `every`.
    Flap {
        /// The nodes on one side.
        from: Nodes,
        /// The nodes on the other side.
        to: Nodes,
        /// Whether only the direction from `from` to `to` is blocked.
        #[serde(default)]
        one_way: bool,
        /// The length of each on phase and each off phase, at least 1 ms.
        #[serde(with = "text::span")]
        every: Duration,
    },
    /// The node's process is paused, and runs no timers or I/O, as under SIGSTOP, a long garbage
    /// collection, or a suspended host.
    FullPause(u32),
    /// The node's timers run, but its sends and receives wait until the fault ends (`IoBlock` of
    /// the Lifeguard experiment).
    IoBlock(u32),
    /// The node reads at most one payload per `every`. Other payloads wait in its sockets, whose
    /// buffers can overflow.
    SlowReader {
        /// The index of the node that reads slowly.
        node: u32,
        /// The time between the reads of two payloads.
        #[serde(with = "text::span")]
        every: Duration,
    },
    /// The process dies when the fault begins, and restarts with the same id when the fault ends.
    Crash {
        /// The index of the node that crashes.
        node: u32,
        /// Whether the node restarts on another port.
        #[serde(default)]
        moves: bool,
        /// Whether the node has persisted its clock's bound, so that its timestamps keep rising
        /// after the restart (`docs/protocol.md` §3.9).
        #[serde(default)]
        keeps_clock: bool,
    },
    /// The process dies when the fault begins. When the fault ends, the node restarts on another
    /// port, with its wall clock set back and no persisted state.
    RestartBehind {
        /// The index of the node that restarts.
        node: u32,
        /// The time by which the wall clock is set back.
        #[serde(with = "text::span")]
        behind: Duration,
    },
    /// The process dies, and until the fault ends its host runs a process with another node's id,
    /// as with a copied configuration. So two live nodes have one id.
    Twin {
        /// The index of the node whose process dies.
        node: u32,
        /// The index of the node whose id the replacement process uses.
        of: u32,
    },
    /// The process dies, and until the fault ends a node of another cluster runs with the same
    /// address, id and seeds.
    Foreign(u32),
    /// The node's wall clock steps once, and its clocks drift until the fault ends.
    Clock {
        /// The index of the node whose clock is affected.
        node: u32,
        /// The step of the wall clock, in milliseconds. Negative means back.
        #[serde(default)]
        step_ms: i64,
        /// The rate at which the clocks run fast, in parts per million. Negative means slow.
        #[serde(default)]
        drift_ppm: i64,
    },
    /// The node's wall clock is offset for the whole simulation. The fault's start and end times
    /// are ignored.
    Offset {
        /// The index of the node whose clock is affected.
        node: u32,
        /// The offset of the wall clock, in milliseconds. Negative means behind.
        ms: i64,
    },
    /// The node's DNS lookups of its seeds fail.
    LookupFails(u32),
    /// The process has no file descriptor left, so it can neither open nor accept a connection. Its
    /// kernel still completes incoming handshakes.
    NoDescriptors(u32),
    /// The node's DNS lookups of its seeds get wrong, late or no answers.
    Names {
        /// The index of the node whose lookups are affected.
        node: u32,
        /// The way in which lookups are answered.
        answers: Answers,
    },
    /// The node's traffic uses another address than the advertised one, as behind NAT.
    Addresses {
        /// The index of the node whose addresses are affected.
        node: u32,
        /// The way in which the addresses are unusual.
        odd: Addresses,
    },
    /// Traffic for the address of `node` reaches the node `by` instead.
    TakeOver {
        /// The index of the node whose address is taken over.
        node: u32,
        /// The index of the node that receives the traffic.
        by: u32,
    },
    /// The node has an IPv6 address for the whole simulation. The fault's start and end times are
    /// ignored.
    Ipv6(u32),
    /// The host is suspended: nothing runs, and its monotonic clock stands still.
    Suspend {
        /// The index of the node that is suspended.
        node: u32,
        /// Whether the host's wall clock stops too.
        #[serde(default)]
        wall_stops: bool,
    },
    /// The node leaves the cluster gracefully, and its process ends.
    Leave(u32),
    /// The node replaces its metadata.
    Metadata(u32),
    /// The node broadcasts a payload.
    Broadcast(u32),
    /// The node's timer fires too early about once in 16 times.
    EarlyTimers(u32),
}

// The laboratory needs some of these methods, and users need none.
#[doc(hidden)]
impl Fault {
    /// Returns the name of the fault's family in `FAMILIES` or `ODD_FAMILIES`. A link fault
    /// with several effects gets the first family that matches. Corruption must come first, because
    /// the oracles learn from that name that payloads can be forged.
    pub fn family(&self) -> &'static str {
        match self {
            Self::Link { quality, .. } => match quality {
                Quality { corrupt: 1.., .. } => "corrupt",
                Quality { truncate: 1.., .. } => "truncate",
                Quality { mtu: Some(_), .. } => "mtu",
                Quality { no_datagrams: true, .. } => "no_datagrams",
                Quality { bandwidth: Some(_), .. } => "bandwidth",
                Quality { no_streams: true, .. } => "no_streams",
                Quality { opens_lost: true, .. } => "opens_lost",
                Quality { opens_refused: true, .. } => "opens_refused",
                Quality { proxy: true, .. } => "proxy",
                Quality { half_open: 1.., .. } => "half_open",
                Quality { reset: 1.., .. } => "stream_reset",
                Quality { burst: Some(_), .. } => "burst",
                Quality { loss: 1.., .. } => "loss",
                Quality { duplicate: 1.., .. } => "duplicate",
                Quality { reorder: 1.., .. } => "reorder",
                _ => "delay",
            },
            Self::Cut { one_way: true, .. } => "one_way",
            Self::Cut { .. } => "partition",
            Self::Flap { .. } => "flapping",
            Self::FullPause(_) => "full_pause",
            Self::IoBlock(_) => "io_block",
            Self::SlowReader { .. } => "slow_reader",
            Self::Crash { .. } => "crash",
            Self::RestartBehind { .. } => "restart_behind",
            Self::Twin { .. } => "twin",
            Self::Foreign(_) => "foreign_cluster",
            Self::Clock { .. } => "clock",
            Self::Offset { .. } => "offset",
            Self::LookupFails(_) => "lookup",
            Self::NoDescriptors(_) => "descriptors",
            Self::Names { answers, .. } => answers.family(),
            Self::Addresses { odd, .. } => odd.family(),
            Self::TakeOver { .. } => "take_over",
            Self::Ipv6(_) => "ipv6",
            Self::Suspend { wall_stops: false, .. } => "suspend",
            Self::Suspend { wall_stops: true, .. } => "suspend_wall",
            Self::Leave(_) => "leave",
            Self::Metadata(_) | Self::Broadcast(_) => "user",
            Self::EarlyTimers(_) => "early_timers",
        }
    }

    /// Returns whether this fault can explain that a running member is declared dead. Up to 5 %
    /// loss, small delays, duplicates and clock steps cannot.
    pub(crate) fn excuses_deaths(&self) -> bool {
        match self {
            Self::Link { quality, .. } => {
                let Quality { loss, burst, delay, jitter, mtu, bandwidth, .. } = *quality;
                let is_slow = delay + jitter > Duration::from_millis(50) || bandwidth.is_some();
                let is_lossy = loss > 50_000 || burst.is_some() || mtu.is_some();
                is_slow || is_lossy || quality.corrupt > 0 || quality.no_datagrams
            }
            Self::Cut { .. } | Self::Flap { .. } => true,
            Self::Crash { .. } | Self::RestartBehind { .. } => true,
            // These faults justify only the death of the replaced process. The node whose id is
            // copied must stay a member.
            Self::Twin { .. } | Self::Foreign(_) => true,
            Self::FullPause(_) | Self::IoBlock(_) | Self::SlowReader { .. } => true,
            Self::Clock { drift_ppm, .. } => drift_ppm.abs() > 1_000,
            Self::Leave(_) | Self::Metadata(_) | Self::Broadcast(_) | Self::EarlyTimers(_) => false,
            Self::Offset { .. } | Self::LookupFails(_) | Self::Names { .. } => false,
            Self::TakeOver { .. } | Self::Suspend { .. } => true,
            // A node that sends from another address is still reachable at its advertised one,
            // unless it has moved.
            Self::Addresses { odd, .. } => matches!(odd, Addresses::Moves),
            Self::Ipv6(_) | Self::NoDescriptors(_) => false,
        }
    }

    /// Returns whether this is a fault of the network between nodes, rather than of one host.
    pub(crate) const fn is_between_nodes(&self) -> bool {
        matches!(self, Self::Link { .. } | Self::Cut { .. } | Self::Flap { .. })
    }

    /// Returns the affected host, or `None` for a fault of the network between hosts.
    pub fn host(&self) -> Option<HostId> {
        self.node().map(HostId::new)
    }

    /// Returns [`host`](Self::host) as the number that a plan has.
    pub fn node(&self) -> Option<u32> {
        match self {
            &Self::FullPause(node)
            | &Self::IoBlock(node)
            | &Self::Crash { node, .. }
            | &Self::RestartBehind { node, .. }
            | &Self::Twin { node, .. }
            | &Self::Foreign(node)
            | &Self::Clock { node, .. }
            | &Self::Leave(node)
            | &Self::Metadata(node)
            | &Self::Broadcast(node)
            | &Self::EarlyTimers(node)
            | &Self::SlowReader { node, .. }
            | &Self::Offset { node, .. }
            | &Self::LookupFails(node)
            | &Self::NoDescriptors(node)
            | &Self::Names { node, .. }
            | &Self::Addresses { node, .. }
            | &Self::TakeOver { node, .. }
            | &Self::Ipv6(node)
            | &Self::Suspend { node, .. } => Some(node),
            Self::Link { .. } | Self::Cut { .. } | Self::Flap { .. } => None,
        }
    }

    /// Returns the trace record for the start of this fault, whose number in the plan is `number`.
    pub fn record(&self, number: usize) -> RecordKind {
        RecordKind::begin(number, self.family(), self.hosts(), self.to_string())
    }

    /// Returns whether this is a user operation (leave, metadata change or broadcast) rather than a
    /// failure.
    pub const fn is_operation(&self) -> bool {
        matches!(self, Self::Leave(_) | Self::Metadata(_) | Self::Broadcast(_))
    }

    /// Returns the affected nodes as two lists: senders and receivers, the sides of a cut, or the
    /// affected node and the second node involved, if any. An empty list means all nodes for a link
    /// fault, and otherwise none.
    pub(crate) fn hosts(&self) -> (Vec<HostId>, Vec<HostId>) {
        let (from, to) = self.sides();
        (HostId::each(&from), HostId::each(&to))
    }

    /// Returns [`hosts`](Self::hosts) as the numbers that a plan has.
    pub(crate) fn sides(&self) -> (Nodes, Nodes) {
        match self {
            Self::Link { from, to, .. }
            | Self::Cut { from, to, .. }
            | Self::Flap { from, to, .. } => (from.clone(), to.clone()),
            Self::TakeOver { node, by: other } | Self::Twin { node, of: other } => {
                (vec![*node], vec![*other])
            }
            other => (other.node().into_iter().collect(), Nodes::new()),
        }
    }

    /// Returns this fault restricted to the nodes for which `stays` is true, or `None` if it needs
    /// a node or a side that is gone.
    #[must_use]
    pub fn among(&self, stays: impl Fn(u32) -> bool) -> Option<Self> {
        if self.node().is_some_and(|node| !stays(node)) {
            return None;
        }
        if let Self::TakeOver { by: other, .. } | Self::Twin { of: other, .. } = self
            && !stays(*other)
        {
            return None;
        }

        let mut fault = self.clone();
        match &mut fault {
            Self::Link { from, to, .. } => {
                // An empty side means all nodes, so a side must not become empty here.
                for side in [from, to].into_iter().filter(|side| !side.is_empty()) {
                    side.retain(|&node| stays(node));
                    if side.is_empty() {
                        return None;
                    }
                }
            }
            Self::Cut { from, to, .. } | Self::Flap { from, to, .. } => {
                from.retain(|&node| stays(node));
                to.retain(|&node| stays(node));
                if from.is_empty() || to.is_empty() {
                    return None;
                }
            }
            _ => {}
        }
        Some(fault)
    }

    /// Returns the impostor that replaces the killed process until this fault ends, if there is
    /// one.
    pub const fn impostor(&self) -> Option<Impostor> {
        match *self {
            Self::Twin { of, .. } => Some(Impostor::Twin(of)),
            Self::Foreign(_) => Some(Impostor::Foreign),
            _ => None,
        }
    }

    /// Returns whether the fault statistics count this fault as soon as it begins on a host with a
    /// running process, rather than when it affects a payload or a lookup.
    pub fn applies_at_once(&self) -> bool {
        let stops = matches!(self, Self::FullPause(_) | Self::IoBlock(_) | Self::Suspend { .. });
        let kills = self.restart_kind().is_some();
        stops || kills || matches!(self, Self::Clock { .. } | Self::NoDescriptors(_))
    }

    /// Returns how the node restarts when this fault ends, or `None` if the fault kills no process.
    pub fn restart_kind(&self) -> Option<Return> {
        match *self {
            Self::Crash { moves, keeps_clock, .. } => {
                Some(Return { moves, keeps_clock, behind_ms: 0 })
            }
            Self::RestartBehind { behind, .. } => Some(Return {
                moves: true,
                keeps_clock: false,
                behind_ms: i64::try_from(behind.as_millis()).unwrap_or(i64::MAX),
            }),
            Self::Twin { .. } | Self::Foreign(_) => Some(Return::default()),
            _ => None,
        }
    }

    /// Returns whether this fault makes traffic for a node's advertised address reach no host, or
    /// another node.
    pub(super) const fn diverts_traffic(&self) -> bool {
        matches!(self, Self::TakeOver { .. } | Self::Addresses { odd: Addresses::Moves, .. })
    }

    /// Returns whether this fault blocks all stream traffic, or all new connections, of the
    /// affected nodes.
    pub(super) const fn stops_streams(&self) -> bool {
        match self {
            Self::Link { quality, .. } => {
                quality.no_streams || quality.opens_lost || quality.opens_refused
            }
            Self::NoDescriptors(_) => true,
            _ => false,
        }
    }

    /// Returns an error message if the parameters of a NAT, take-over or twin fault are invalid.
    pub(super) fn wrong(&self) -> Option<&'static str> {
        match self {
            Self::Addresses { odd: Addresses::Nat(every), .. }
                if *every < Duration::from_millis(1) =>
            {
                Some("a translator that changes more often than once in 1ms")
            }
            Self::TakeOver { node, by } if node == by => Some("a node cannot take over itself"),
            Self::Twin { node, of } if node == of => Some("a node cannot be its own twin"),
            _ => None,
        }
    }

    /// Returns whether this fault can delay, lose or misdirect calls, in the network or by stopping
    /// a node.
    pub const fn disturbs_calls(&self) -> bool {
        match self {
            Self::Link { .. } | Self::Cut { .. } | Self::Flap { .. } => true,
            Self::FullPause(_) | Self::IoBlock(_) | Self::SlowReader { .. } => true,
            Self::Crash { .. } | Self::RestartBehind { .. } | Self::Suspend { .. } => true,
            Self::Twin { .. } | Self::Foreign(_) | Self::NoDescriptors(_) => true,
            Self::Addresses { .. } | Self::TakeOver { .. } => true,
            Self::Clock { .. } | Self::Offset { .. } | Self::EarlyTimers(_) => false,
            Self::LookupFails(_) | Self::Names { .. } | Self::Ipv6(_) => false,
            Self::Leave(_) | Self::Metadata(_) | Self::Broadcast(_) => false,
        }
    }
}

#[cfg(test)]
mod tests;
