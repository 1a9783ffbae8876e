//! Rare faults that real networks have: wrong DNS answers, changing addresses, impostors and
//! suspended hosts.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::text;
use crate::base::host::HostId;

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

impl Answers {
    /// Returns the name of this fault's family in `ODD_FAMILIES`.
    pub(crate) const fn family(self) -> &'static str {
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
    /// Returns the name of this fault's family in `ODD_FAMILIES`.
    pub(crate) const fn family(self) -> &'static str {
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
pub struct Return {
    /// Whether the node restarts on another port.
    pub moves: bool,
    /// Whether the node's clock resumes from its persisted bound.
    pub keeps_clock: bool,
    /// The milliseconds by which the wall clock is set back at the restart.
    pub behind_ms: i64,
}

/// A process that runs on a node's host after a fault has killed the node's own process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impostor {
    /// A second process with the id of the node that has this index.
    Twin(u32),
    /// A node of another cluster.
    Foreign,
}

impl Impostor {
    /// The cluster name that a `Foreign` impostor uses.
    pub const CLUSTER: &'static str = "another cluster";

    /// Returns the host of the node whose id the impostor uses when it replaces `node`.
    pub const fn id_of(self, node: HostId) -> HostId {
        match self {
            Self::Twin(of) => HostId::new(of),
            Self::Foreign => node,
        }
    }
}
