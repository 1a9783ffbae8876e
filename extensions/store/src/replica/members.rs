//! Which members are replicas (docs/protocol.md §6.1.1).

use chinwag::{Member, Node, NodeId, State};

use crate::roster::census::Sighting;
use crate::roster::phase::Phase;

/// The entry of metadata that says that a member is a replica, and its value for a voter.
pub(crate) const ENTRY: (&str, &str) = ("store", Phase::Voting.as_str());

/// Returns what gossip says of a member, if it is a replica.
pub(crate) fn sighting(member: &Member) -> Option<Sighting<'_>> {
    let phase = Phase::parse(member.metadata.get(ENTRY.0)?.as_bytes());
    let (id, epoch, data_center) = (member.id, member.epoch.get(), member.data_center());
    Some(Sighting { id, epoch, phase, data_center })
}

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

/// The members that have left and are still remembered.
pub(crate) fn leavers(node: &Node) -> Vec<NodeId> {
    let members = node.members();
    let gone = members.gone().iter().map(|gone| &gone.member);
    gone.filter(|member| member.state == State::Left).map(|member| member.id).collect()
}
