//! [`Identities`]: which member runs on which host.

use std::collections::{BTreeMap, BTreeSet};

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::Member;

use crate::base::host::HostId;

/// The number under which the oracles track a node id, from 0. Ids that programs choose are
/// numbered in the order of their first use. Any other id has the number of its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject(u32);

impl Subject {
    /// Returns the subject of the id that the simulator gives to the node on `host`.
    pub const fn of(host: HostId) -> Self {
        Self(host.get())
    }

    /// Returns the host that has this id, unless programs choose their ids.
    pub const fn default_host(self) -> HostId {
        HostId::new(self.0)
    }

    pub(super) const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The ids that programs have chosen, and the hosts on which they have run.
#[derive(Debug, Default)]
pub(crate) struct Identities {
    subjects: BTreeMap<NodeId, Subject>,
    /// The id of the newest node of each host.
    newest: BTreeMap<HostId, NodeId>,
    /// The host of each run.
    hosts: BTreeMap<(NodeId, Epoch), HostId>,
    /// The ids that two nodes have had at the same time.
    duplicates: BTreeSet<NodeId>,
}

impl Identities {
    /// Records that a node with `id` has started on `host`, and returns the number of known ids.
    pub(super) fn start(&mut self, host: HostId, id: NodeId) -> usize {
        let next = u32::try_from(self.subjects.len()).unwrap_or(u32::MAX);
        self.subjects.entry(id).or_insert(Subject(next));
        self.newest.insert(host, id);
        self.subjects.len()
    }

    /// Records the run in `own`, the record that the node on `host` has of itself.
    pub(super) fn add_run(&mut self, host: HostId, own: &Member) {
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
        self.subjects.is_empty()
    }

    pub(super) fn subject(&self, id: NodeId) -> Option<Subject> {
        self.subjects.get(&id).copied()
    }

    pub(super) fn newest(&self, host: HostId) -> Option<NodeId> {
        self.newest.get(&host).copied()
    }

    /// Returns whether a node with another id has started on `host` since `member` ran there.
    pub(crate) fn is_replaced(&self, host: HostId, member: &Member) -> bool {
        self.newest(host).is_some_and(|id| id != member.id)
    }

    pub(super) fn host_of(&self, member: &Member) -> Option<HostId> {
        self.hosts.get(&(member.id, member.epoch)).copied()
    }
}
