//! Which members are replicas (docs/protocol.md §6.1.1).

use std::collections::BTreeMap;

use chinwag::{Member, Node, NodeId, State};

use crate::roster::census::{Heard, Peer};

/// The key of the metadata entry that says that a member is a replica.
pub(crate) const KEY: &str = "store";

/// Returns the value of that entry. Both have one byte, so a change always fits. Earlier releases
/// write neither, and read them as joining and voting.
pub(crate) const fn value(is_joining: bool) -> &'static str {
    if is_joining { "e" } else { "2" }
}

fn is_old(value_of_entry: &str) -> bool {
    matches!(value_of_entry, "1" | "j" | "f")
}

/// Returns what is known of a member, if it is a replica.
pub(crate) fn peer<'a>(member: &'a Member, heard: &'a BTreeMap<NodeId, Heard>) -> Option<Peer<'a>> {
    let entry = member.metadata.get(KEY)?;
    Some(Peer {
        id: member.id,
        data_center: member.data_center(),
        is_old: is_old(entry),
        says_joining: matches!(entry, "e" | "j" | "f"),
        heard: heard.get(&member.id).filter(|heard| heard.epoch == member.epoch.get()),
    })
}

pub(crate) fn is_replica(member: &Member) -> bool {
    member.metadata.get(KEY).is_some()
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

/// Returns the members that have left and are still remembered, each with whether it had a store
/// of an earlier release.
pub(crate) fn leavers(node: &Node) -> Vec<(NodeId, bool)> {
    let members = node.members();
    let gone = members.gone().iter().map(|gone| &gone.member);
    let leaver = |member: &Member| (member.id, member.metadata.get(KEY).is_some_and(is_old));
    gone.filter(|member| member.state == State::Left).map(leaver).collect()
}
