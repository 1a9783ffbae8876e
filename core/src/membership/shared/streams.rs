//! [`Streams`]: the members that get over connections what others get in datagrams
//! (`docs/protocol.md` §4.19).

use alloc::collections::BTreeSet;

use crate::id::NodeId;
use crate::membership::{Member, Metadata, Planes};

/// The metadata entry by which a node asks the others to reach it over connections.
const KEY: &str = "chinwag.udp";
/// Its value.
const BLOCKED: &str = "blocked";

/// For whom datagrams are of no use.
#[derive(Debug)]
pub(crate) struct Streams {
    planes: Planes,
    /// Whether no member answers this node's datagrams, although connections work.
    pub(crate) is_blocked: bool,
    /// Members that have answered over a connection, and not this node's datagrams.
    pub(crate) tested: BTreeSet<NodeId>,
    /// Members that say that their datagrams are blocked.
    announced: BTreeSet<NodeId>,
}

impl Streams {
    pub(crate) const fn new(planes: Planes) -> Self {
        Self { planes, is_blocked: false, tested: BTreeSet::new(), announced: BTreeSet::new() }
    }

    /// Whether the configuration rules datagrams out.
    #[inline]
    pub(crate) fn is_configured(&self) -> bool {
        self.planes == Planes::StreamOnly
    }

    /// Whether messages to the member `id` go over a connection.
    #[inline]
    pub(crate) fn is_used(&self, id: NodeId) -> bool {
        self.is_configured()
            || self.is_blocked
            || self.tested.contains(&id)
            || self.announced.contains(&id)
    }

    /// The record of `member` has changed.
    #[inline]
    pub(crate) fn review(&mut self, member: &Member) {
        if member.has(KEY, BLOCKED) {
            self.announced.insert(member.id);
        } else if self.announced.remove(&member.id) {
            self.tested.remove(&member.id);
        }
    }

    /// The member is not remembered any more.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.tested.remove(&id);
        self.announced.remove(&id);
    }

    /// Returns `metadata` with the entry that says whether this node is blocked. If there is no
    /// room for it, each member finds that out by its own probe.
    pub(crate) fn announce(&self, metadata: Metadata) -> Metadata {
        match (self.is_blocked, metadata.get(KEY)) {
            (true, _) => metadata.with(KEY, BLOCKED).unwrap_or(metadata),
            (false, Some(_)) => metadata.without(KEY),
            (false, None) => metadata,
        }
    }
}
