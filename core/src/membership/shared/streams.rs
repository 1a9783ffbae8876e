//! [`Streams`] tracks the members that are reached over connections because datagrams are blocked
//! (`docs/protocol.md` §4.19).

use alloc::collections::BTreeSet;

use crate::id::NodeId;
use crate::membership::{Member, Metadata, Planes};

/// The metadata key by which a node asks the others to reach it over connections.
const KEY: &str = "chinwag.udp";
/// The value of the metadata entry `KEY` while the node's datagrams are blocked.
const BLOCKED: &str = "blocked";

/// The state that decides, for each member, whether messages use a connection instead of datagrams.
#[derive(Debug)]
pub(crate) struct Streams {
    planes: Planes,
    /// Whether no member answers this node's datagrams, although connections work.
    pub(crate) is_blocked: bool,
    /// The members that answered this node over a connection, but not by datagram.
    pub(crate) tested: BTreeSet<NodeId>,
    /// The members whose metadata says that their datagrams are blocked.
    announced: BTreeSet<NodeId>,
}

impl Streams {
    pub(crate) const fn new(planes: Planes) -> Self {
        Self { planes, is_blocked: false, tested: BTreeSet::new(), announced: BTreeSet::new() }
    }

    /// Returns whether the configuration disables datagrams altogether.
    #[inline]
    pub(crate) fn is_configured(&self) -> bool {
        self.planes == Planes::StreamOnly
    }

    /// Returns whether messages to the member `id` use a connection instead of datagrams.
    #[inline]
    pub(crate) fn is_used(&self, id: NodeId) -> bool {
        self.is_configured()
            || self.is_blocked
            || self.tested.contains(&id)
            || self.announced.contains(&id)
    }

    /// Updates, from the metadata of `member`, whether it announces blocked datagrams. A withdrawn
    /// announcement also clears the local test result.
    #[inline]
    pub(crate) fn review(&mut self, member: &Member) {
        if member.has(KEY, BLOCKED) {
            self.announced.insert(member.id);
        } else if self.announced.remove(&member.id) {
            self.tested.remove(&member.id);
        }
    }

    /// Removes all state about the member `id`.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.tested.remove(&id);
        self.announced.remove(&id);
    }

    /// Returns `metadata` with the "blocked" entry added or removed, to match this node's state. If
    /// the entry does not fit, each member detects the block by its own probe.
    pub(crate) fn announce(&self, metadata: Metadata) -> Metadata {
        match (self.is_blocked, metadata.get(KEY)) {
            (true, _) => metadata.with(KEY, BLOCKED).unwrap_or(metadata),
            (false, Some(_)) => metadata.without(KEY),
            (false, None) => metadata,
        }
    }
}
