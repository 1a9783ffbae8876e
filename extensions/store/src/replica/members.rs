//! Which members are replicas (docs/store.md §1.1).

use chinwag::{Member, Node, NodeId};

/// The entry of metadata that says that a member is a replica, and its value.
pub(crate) const ENTRY: (&str, &str) = ("store", "1");

pub(crate) fn is_replica(member: &Member) -> bool {
    member.metadata.get(ENTRY.0).is_some()
}

/// Whether a node that has just started has found the cluster, or looks for none.
pub(crate) fn has_met_others(node: &Node) -> bool {
    node.members().live() > 1 || node.seeds().is_empty()
}

/// The other live replicas, in the order of their ids.
pub(crate) fn replicas(node: &Node) -> Vec<NodeId> {
    let members = node.members();
    members.members().iter().filter(|member| is_replica(member)).map(|member| member.id).collect()
}
