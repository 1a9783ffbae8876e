//! Finds the cluster members that are replicas, by their metadata (PROTOCOL.md §6.1.1).
//!
//! Not every member runs the store. One that does has the metadata entry `store`, which gossip
//! spreads. Its value is `e` while the replica is joining, `x` on a voter whose storage has failed,
//! and `2` otherwise.
//!
//! Release 0.2.0 allowed users to set an entry of that name for their own purposes. So a member
//! counts as a replica only if the value has exactly one byte.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::cluster::{Snapshot, State};
use chinwag::server::Caller;
use chinwag::{Member, Node, NodeId};

use crate::roster::replica_set::{LivePeer, PeerReport};

/// The key of the metadata entry that says that a member is a replica.
pub(crate) const KEY: &str = "store";

/// The value of the entry `store` on a voter whose storage has failed.
pub(crate) const FAILED: &str = "x";

/// Returns the value of the entry `store` on any other replica. All values have one byte, so a new
/// value always fits into the metadata.
pub(crate) const fn value(is_joining: bool) -> &'static str {
    if is_joining { "e" } else { "2" }
}

/// Returns the value of the entry `store`, or `None` if `member` is not a replica.
pub(crate) fn entry(member: &Member) -> Option<&str> {
    member.metadata.get(KEY).filter(|value| value.len() == 1)
}

/// Builds a `LivePeer` from a member's metadata and its report in `heard`. A report from another
/// run of the member is ignored. Returns `None` if the member is not a replica.
pub(crate) fn peer<'a>(
    member: &'a Member,
    heard: &'a BTreeMap<NodeId, PeerReport>,
) -> Option<LivePeer<'a>> {
    Some(LivePeer {
        id: member.id,
        data_center: member.data_center(),
        says_joining: entry(member)? == value(true),
        heard: heard.get(&member.id).filter(|heard| heard.epoch == member.epoch.get()),
    })
}

pub(crate) fn is_replica(member: &Member) -> bool {
    entry(member).is_some()
}

/// Returns whether `caller` is a live replica.
pub(crate) fn is_live(view: &Snapshot, caller: &Caller) -> bool {
    view.get(caller.id).is_some_and(is_replica)
}

/// Returns whether `caller` is a live replica, or the run of a replica that has left. Such a run
/// still hands over its documents (PROTOCOL.md §6.6.1).
pub(crate) fn is_live_or_leaving(view: &Snapshot, caller: &Caller) -> bool {
    is_live(view, caller) || view.gone().iter().any(|gone| has_left_as(&gone.member, caller))
}

/// Returns whether `member` is a replica that has left, in the run that `caller` belongs to.
fn has_left_as(member: &Member, caller: &Caller) -> bool {
    let is_same_run = member.id == caller.id && member.epoch == caller.epoch;
    is_same_run && member.state == State::Left && is_replica(member)
}

/// Returns whether the node sees another live member, or has no seeds through which to find one.
pub(crate) fn has_met_others(node: &Node) -> bool {
    node.members().live() > 1 || node.seeds().is_empty()
}

/// Returns the ids of the other live replicas, sorted.
pub(crate) fn replicas(node: &Node) -> Vec<NodeId> {
    let members = node.members();
    members.members().iter().filter(|member| is_replica(member)).map(|member| member.id).collect()
}

/// Returns the live voters that say that their storage has failed. They can include the local one.
pub(crate) fn failed(node: &Node) -> BTreeSet<NodeId> {
    let view = node.members();
    let all = view.members().iter().chain([view.local()]);
    let failed = all.filter(|member| entry(member) == Some(FAILED));
    failed.map(|member| member.id).collect()
}

/// Returns the members that have left and are still in the member table.
pub(crate) fn leavers(node: &Node) -> Vec<NodeId> {
    let members = node.members();
    let gone = members.gone().iter().map(|gone| &gone.member);
    let left = gone.filter(|member| member.state == State::Left);
    left.map(|member| member.id).collect()
}
