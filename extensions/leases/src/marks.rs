//! The metadata entry by which nodes tell each other which lease names they compete for.
//!
//! The entry has one *mark* of eight characters per name, and a second one per election. A colon
//! and the hash of the node's settings follow, unless its metadata is full. Marks depend on that
//! hash, so a reader needs it while the list of voters is changed. A node that competes although
//! its store is unready adds one more mark, for all names.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::cluster::State;
use chinwag::protocol::id::fnv1a_from;
use chinwag::protocol::rng::mix;
use chinwag::{Member, Node, NodeId};

use crate::error::LeasesError;
use crate::limits::NAMES_MAX;

/// The key of the metadata entry.
const KEY: &str = "chinwag.leases";
const MARK_LEN: usize = 8;
/// The placeholder for a name whose slots the node cannot take at present. It matches no name, and
/// keeps the mark's space reserved.
const STALLED: &str = "stalled.";
/// The placeholder for the second mark of an election that the node does not lead.
const FOLLOWER: &str = "follower";
/// The mark of a node that is a candidate only because it knows none whose store is ready.
const NO_STORE: &str = "nostore.";
/// The most nodes that are no candidates to which one node offers its slots. While the voters are
/// away, all holders are such nodes, and each would otherwise keep calling all others.
const RESERVES_MAX: usize = 8;

/// The marks of one lease name, for nodes with one hash of their settings.
pub(crate) struct Marks {
    /// The mark of a node that competes for the slots.
    pub(crate) competes: String,
    /// The mark of the node that has won the election.
    leads: String,
}

/// A node's part in the competition for one name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Participation {
    /// Whether slots can be assigned to the node.
    pub(crate) is_candidate: bool,
    /// Whether the slots have their checkpoints in a store that is unready on this node.
    pub(crate) lacks_store: bool,
    /// Whether the node leads, if the name is an election.
    pub(crate) leads: Option<bool>,
}

impl Marks {
    pub(crate) fn new(settings: u64, name: &str, count: u32) -> Self {
        let hash = mix(fnv1a_from(fnv1a_from(settings, &count.to_le_bytes()), name.as_bytes()));
        Self {
            competes: format!("{:08x}", hash >> 32),
            leads: format!("{:08x}", hash & 0xffff_ffff),
        }
    }

    /// Returns the part of the metadata entry that announces `role`.
    fn of(&self, role: Participation) -> String {
        let first = if role.is_candidate { &self.competes } else { STALLED };
        let second = match role.leads {
            Some(true) => self.leads.as_str(),
            Some(false) => FOLLOWER,
            None => "",
        };
        [first, second].concat()
    }
}

/// Writes the metadata entry of `node`. `names` has the marks of each name that it competes for,
/// and its role there.
pub(crate) fn announce(
    node: &Node,
    settings: u64,
    names: &[(&Marks, Participation)],
) -> Result<(), LeasesError> {
    if names.is_empty() {
        return Ok(node.remove_metadata_entry(KEY)?);
    }
    if names.len() > NAMES_MAX {
        return Err(LeasesError::TooManyNames);
    }

    let marks: String = names.iter().map(|(marks, role)| marks.of(*role)).collect();
    let is_last_resort = names.iter().any(|(_, role)| role.is_candidate && role.lacks_store);
    let all_marks = [marks.as_str(), if is_last_resort { NO_STORE } else { "" }].concat();

    // If the metadata is too full for the whole entry, a shorter one may still fit.
    let pin = |entry: &str| node.pin_metadata_entry(KEY, entry);
    let whole = pin(&format!("{all_marks}:{settings:016x}"));
    Ok(whole.or_else(|_| pin(&all_marks)).or_else(|_| pin(&marks))?)
}

/// The other members that compete for one name, according to their metadata.
#[derive(Default)]
pub(crate) struct Competitors {
    /// The members to which slots can be assigned. Suspect members are excluded, so that their
    /// slots can move before they are declared dead.
    pub(crate) candidates: Vec<NodeId>,
    /// Whether some candidate does not announce that its store is unready.
    pub(crate) have_ready_store: bool,
    /// The candidate that has won the election, if the name is one.
    pub(crate) leader: Option<NodeId>,
    /// The members that may become candidates again: suspect ones, and those that are stalled for
    /// any name. They are sorted by id.
    reserves: Vec<NodeId>,
    /// The competitors with other settings than this node's, by the hash of those.
    pub(crate) foreign: BTreeMap<u64, Vec<NodeId>>,
}

impl Competitors {
    /// Reads the competitors for the lease `name` with `count` slots from `members`. `settings` is
    /// this node's hash. Members with a hash in `conflicts` are only listed as foreign.
    pub(crate) fn read(
        members: &[Member],
        (name, count): (&str, u32),
        settings: u64,
        conflicts: &BTreeSet<u64>,
    ) -> Self {
        let mut found = Self::default();
        let mut known = BTreeMap::new();
        for member in members {
            let Some(entry) = member.metadata.get(KEY) else { continue };

            // A member that announces no hash is assumed to have this node's settings.
            let (entry, hash) = entry.split_once(':').unwrap_or((entry, ""));
            let hash = u64::from_str_radix(hash, 16).unwrap_or(settings);
            let marks = known.entry(hash).or_insert_with(|| Marks::new(hash, name, count));
            let has = |mark: &str| {
                entry.as_bytes().chunks(MARK_LEN).any(|listed| listed == mark.as_bytes())
            };

            let competes = has(&marks.competes);
            let is_conflict = conflicts.contains(&hash);
            if is_conflict || (competes && hash != settings) {
                found.foreign.entry(hash).or_default().push(member.id);
            }
            if is_conflict {
                continue;
            }

            if competes && member.state == State::Alive {
                found.candidates.push(member.id);
                found.have_ready_store |= !has(NO_STORE);
                if found.leader.is_none() && has(&marks.leads) {
                    found.leader = Some(member.id);
                }
            } else if competes || has(STALLED) {
                found.reserves.push(member.id);
            }
        }
        found
    }

    /// Returns the reserves to which the node `local` offers its slots: those whose ids follow its
    /// own, so that different nodes call different ones.
    pub(crate) fn reserves_of(&self, local: NodeId) -> impl Iterator<Item = NodeId> {
        let first_higher = self.reserves.partition_point(|id| *id < local);
        let (lower, higher) = self.reserves.split_at(first_higher);
        higher.iter().chain(lower).copied().take(RESERVES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_offers_its_slots_to_the_few_reserves_that_follow_it() {
        let reserves = (1..=100).filter(|id| *id != 95).map(NodeId::new).collect();
        let others = Competitors { reserves, ..Competitors::default() };
        let ids: Vec<_> = others.reserves_of(NodeId::new(95)).map(NodeId::get).collect();
        assert_eq!(ids, [96, 97, 98, 99, 100, 1, 2, 3]);
    }
}
