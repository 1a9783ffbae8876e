//! [`Identities`]: which member runs on which host.

use std::collections::{BTreeMap, BTreeSet};

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::Member;

/// The ids that programs have chosen, and the hosts on which they have run. Each id has an *index*,
/// in the order of first use.
#[derive(Debug, Default)]
pub(crate) struct Identities {
    indices: BTreeMap<NodeId, u32>,
    /// The id of the newest node of each host.
    newest: BTreeMap<u32, NodeId>,
    /// The host of each run.
    hosts: BTreeMap<(NodeId, Epoch), u32>,
    /// The ids that two nodes have had at the same time.
    duplicates: BTreeSet<NodeId>,
}

impl Identities {
    /// Records that a node with `id` has started on `host`, and returns the number of known ids.
    pub(super) fn start(&mut self, host: u32, id: NodeId) -> usize {
        let next = u32::try_from(self.indices.len()).unwrap_or(u32::MAX);
        self.indices.entry(id).or_insert(next);
        self.newest.insert(host, id);
        self.indices.len()
    }

    /// Records the run in `own`, the record that the node on `host` has of itself.
    pub(super) fn add_run(&mut self, host: u32, own: &Member) {
        self.hosts.insert((own.id, own.epoch), host);
    }

    pub(crate) fn add_duplicate(&mut self, id: NodeId) {
        self.duplicates.insert(id);
    }

    pub(super) fn is_duplicate(&self, id: NodeId) -> bool {
        self.duplicates.contains(&id)
    }

    /// Returns whether no program has chosen an id. Each node's id is then its host's index plus 1.
    pub(super) fn is_empty(&self) -> bool {
        self.indices.is_empty()
    }

    pub(super) fn index(&self, id: NodeId) -> Option<u32> {
        self.indices.get(&id).copied()
    }

    pub(super) fn newest(&self, host: u32) -> Option<NodeId> {
        self.newest.get(&host).copied()
    }

    /// Returns whether a node with another id has started on `host` since `member` ran there.
    pub(crate) fn is_replaced(&self, host: u32, member: &Member) -> bool {
        self.newest(host).is_some_and(|id| id != member.id)
    }

    pub(super) fn host_of(&self, member: &Member) -> Option<u32> {
        self.hosts.get(&(member.id, member.epoch)).copied()
    }
}
