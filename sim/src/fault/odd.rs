//! Rare faults that real networks have: wrong DNS answers, changing addresses, impostors and
//! suspended hosts.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Fault, text};

/// A way in which the DNS lookups of one node go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Answers {
    /// Every second name is not found: each name whose index, added to the node's index, gives an
    /// odd number.
    Partial,
    /// Each name resolves to the address of one of the seeds, and to the next seed at each new
    /// lookup.
    Changing,
    /// Each name resolves to the node's own address and to an address without a host.
    Foreign,
    /// Each answer is delayed by this time.
    Slow(#[serde(with = "text::span")] Duration),
    /// A lookup that begins during the fault is never answered, even after the fault ends.
    Never,
}

/// A way in which a node's traffic uses other addresses than the advertised ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Addresses {
    /// NAT rewrites the node's source address, and changes that address at this interval. Traffic
    /// to the current or the previous address reaches the node.
    Nat(#[serde(with = "text::span")] Duration),
    /// The host has two addresses, and sends from the one that the node does not advertise. Both
    /// addresses reach the node.
    Other,
    /// The node sees the IPv4 sources of datagrams and connections as IPv4-mapped IPv6 addresses,
    /// as on a dual-stack socket.
    Mapped,
    /// The host has a new address until the fault ends, while its process keeps running. Traffic to
    /// the old address is lost, and the host's connections fall silent.
    Moves,
}

/// The names of the fault families that only the odd swarm draws
/// ([`swarm::odd`](super::swarm::odd)).
pub const ODD_FAMILIES: [&str; 21] = [
    "no_streams",
    "opens_lost",
    "opens_refused",
    "proxy",
    "names_partial",
    "names_changing",
    "names_foreign",
    "names_slow",
    "names_never",
    "nat",
    "other_address",
    "mapped",
    "host_moves",
    "take_over",
    "ipv6",
    "suspend",
    "suspend_wall",
    "restart_behind",
    "twin",
    "foreign_cluster",
    "descriptors",
];

impl Answers {
    /// Returns the name of this fault's family in [`ODD_FAMILIES`].
    pub const fn family(self) -> &'static str {
        match self {
            Self::Partial => "names_partial",
            Self::Changing => "names_changing",
            Self::Foreign => "names_foreign",
            Self::Slow(_) => "names_slow",
            Self::Never => "names_never",
        }
    }
}

impl Addresses {
    /// Returns the name of this fault's family in [`ODD_FAMILIES`].
    pub const fn family(self) -> &'static str {
        match self {
            Self::Nat(_) => "nat",
            Self::Other => "other_address",
            Self::Mapped => "mapped",
            Self::Moves => "host_moves",
        }
    }
}

/// The way in which a node restarts after a fault has killed its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct Return {
    /// Whether the node restarts on another port.
    pub(crate) moves: bool,
    /// Whether the node's clock resumes from its persisted bound.
    pub(crate) keeps_clock: bool,
    /// The milliseconds by which the wall clock is set back at the restart.
    pub(crate) behind_ms: i64,
}

/// A process that runs on a node's host after a fault has killed the node's own process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Impostor {
    /// A second process with the id of the node that has this index.
    Twin(u32),
    /// A node of another cluster.
    Foreign,
}

impl Impostor {
    /// The cluster name that a `Foreign` impostor uses.
    pub(crate) const CLUSTER: &'static str = "another cluster";

    /// Returns the index of the node whose id the impostor uses when it replaces `node`.
    pub(crate) const fn id_of(self, node: u32) -> u32 {
        match self {
            Self::Twin(of) => of,
            Self::Foreign => node,
        }
    }
}

impl Fault {
    /// Returns the impostor that replaces the killed process until this fault ends, if there is
    /// one.
    pub(crate) const fn puts_in(&self) -> Option<Impostor> {
        match *self {
            Self::Twin { of, .. } => Some(Impostor::Twin(of)),
            Self::Foreign(_) => Some(Impostor::Foreign),
            _ => None,
        }
    }

    /// Returns whether the fault statistics count this fault as soon as it begins on a host with a
    /// running process, rather than when it affects a payload or a lookup.
    pub(crate) fn applies_at_once(&self) -> bool {
        let stops = matches!(self, Self::FullPause(_) | Self::IoBlock(_) | Self::Suspend { .. });
        let kills = self.comes_back().is_some();
        stops || kills || matches!(self, Self::Clock { .. } | Self::NoDescriptors(_))
    }

    /// Returns how the node restarts when this fault ends, or `None` if the fault kills no process.
    pub(crate) fn comes_back(&self) -> Option<Return> {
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
    pub(super) const fn strays(&self) -> bool {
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
}
