//! [`AnswerGroup`]: how many answers a consistency level needs, and from which replicas
//! (PROTOCOL.md §6.3.8).
//!
//! A, B and C are the voters, and C is cut off. If only live voters counted, C would take itself
//! for a majority of one. It would write `k` at `Quorum`, and a `Quorum` read on A would miss `k`.
//!
//! The invariant is that any two `Quorum`s of one roster share a voter, and so do any two
//! `LocalQuorum`s of one data centre. So a quorum is a majority of all voters, live or not, and
//! liveness decides only which of them are asked. The answer of a *joining* replica, which is still
//! catching up, counts for no quorum, not even on that replica itself.
//!
//! The *configured minimum*, `replicas_at_least`, counts instead if the roster is smaller. The
//! replicas that the roster lacks for that number are *unlisted*, and count like absent voters of
//! the local data centre.
//!
//! A level becomes a list of groups, such as one for each data centre. An operation succeeds once
//! every group has given the answers that it needs.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::protocol::time::WallTime;
use chinwag::{Consistency, NodeId};

use super::is_majority;
use super::replica_set::ReplicaSet;

/// A set of replicas (all, or one data centre's) with the number of answers that a consistency
/// level needs from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AnswerGroup {
    /// The number of replicas, besides the local one, that must answer.
    pub(crate) needed: usize,
    /// The other live replicas whose answers would count.
    pub(crate) live: Vec<NodeId>,
    /// The live replicas that are in the roster, and whose answers will count once they vote.
    pub(crate) joining: Vec<NodeId>,
}

impl AnswerGroup {
    pub(crate) const fn new(needed: usize, live: Vec<NodeId>) -> Self {
        Self { needed, live, joining: Vec::new() }
    }

    /// Returns a group that cannot be satisfied, because no replica's answer would count.
    const fn unreachable(needed: usize) -> Self {
        Self::new(needed, Vec::new())
    }
}

/// The rule for which replicas' answers count towards a consistency level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CountRule {
    /// Every answer counts.
    #[default]
    Copies,
    /// An answer counts if its sender holds the same roster as the local replica.
    Replicas,
    /// An answer counts if its sender is a voter, holds the same roster, and is not joining.
    Voters,
}

impl CountRule {
    /// Returns the rule for `level`. Levels with a fixed number only ask for copies, so any replica
    /// will do.
    pub(crate) const fn of(level: Consistency) -> Self {
        use Consistency::{All, EachQuorum, LocalQuorum, None, One, Quorum, Three, Two};
        match level {
            None | One | Two | Three => Self::Copies,
            All => Self::Replicas,
            Quorum | LocalQuorum | EachQuorum => Self::Voters,
        }
    }
}

impl ReplicaSet<'_> {
    /// Returns the groups of replicas that must answer for `level`. Without a roster, `All` and the
    /// quorum levels get a group that cannot be satisfied.
    pub(crate) fn groups(&self, level: Consistency) -> Vec<AnswerGroup> {
        match level {
            Consistency::None => Vec::new(),
            Consistency::One => vec![self.any_peers(1)],
            Consistency::Two => vec![self.any_peers(2)],
            Consistency::Three => vec![self.any_peers(3)],
            // The remaining levels count voters, and there are none yet.
            _ if !self.roster().exists() => vec![self.group_without_roster(level)],
            Consistency::All => vec![self.all_replicas()],
            Consistency::Quorum => vec![self.overall_majority()],
            // A single local voter would be a majority by itself, with only one copy.
            Consistency::LocalQuorum if self.has_lone_local_voter() => self.lone_voter_and_others(),
            Consistency::LocalQuorum => vec![self.local_majority()],
            // A stranded data centre has lost its last voter, but was not given up. It still
            // counts, and has no voter that could answer.
            Consistency::EachQuorum if self.has_stranded_dc() => vec![AnswerGroup::unreachable(1)],
            Consistency::EachQuorum => self.majority_of_each_dc(),
        }
    }

    /// Returns the live replicas in other data centres, of which one should confirm a write at
    /// `level` (PROTOCOL.md §6.3.14). They are voters, if there are any.
    pub(crate) fn remote_copies(&self, level: Consistency) -> Vec<NodeId> {
        use Consistency::{One, Quorum, Three, Two};
        // The other levels either ask for no remote copy, or name their data centres themselves.
        if !matches!(level, One | Two | Three | Quorum) {
            return Vec::new();
        }

        let remote = || self.peers.iter().filter(|peer| peer.data_center != self.data_center);
        let voters = Vec::from_iter(remote().filter(|peer| self.votes(peer)).map(|peer| peer.id));
        // At `One` to `Three`, a copy on a joining replica counts too.
        if voters.is_empty() && level != Quorum {
            return remote().map(|peer| peer.id).collect();
        }
        voters
    }

    /// Returns the group that needs the answers of `needed` peers, voters or not.
    fn any_peers(&self, needed: usize) -> AnswerGroup {
        AnswerGroup::new(needed, self.peers.iter().map(|peer| peer.id).collect())
    }

    /// Returns the group for `All` or a quorum `level` while no roster exists. It cannot be
    /// satisfied. Its size is an estimate, which the caller's error shows.
    fn group_without_roster(&self, level: Consistency) -> AnswerGroup {
        let known = 1 + self.peers.len() + self.missing().len();
        let total = known.max(self.config.counted_min());

        let counted = if level == Consistency::All { total - 1 } else { total / 2 };
        let needed = counted.max(self.founders_min().saturating_sub(1)).max(1);
        if self.peers.len() < needed {
            self.any_peers(needed)
        } else {
            AnswerGroup::unreachable(needed)
        }
    }

    /// Returns the group for `All`: every peer, every voter that has not left, and at least one
    /// voter. If one of these is not live, the group needs more answers than it can get.
    fn all_replicas(&self) -> AnswerGroup {
        let silent_voters = self.missing().into_iter().filter(|id| !self.has_left(*id)).count();
        let lacks_any_voter = self.voting().is_empty();
        let absent = silent_voters.max(usize::from(lacks_any_voter));

        let configured_peers = self.config.counted_min().saturating_sub(1);
        self.any_peers((self.peers.len() + absent).max(configured_peers))
    }

    /// Returns the group that a read at a quorum `level` asks besides the voters: the replicas
    /// `merging`, which come from a store that has lost a merge and do not vote yet (PROTOCOL.md
    /// §6.10.5). Any of them may have the latest write, so all must answer.
    pub(crate) fn merge_group(
        &self,
        level: Consistency,
        merging: &BTreeSet<NodeId>,
    ) -> AnswerGroup {
        let stays_local = level == Consistency::LocalQuorum && !self.has_lone_local_voter();
        let peers = merging.iter().filter_map(|id| self.peer(*id));
        let asked = peers.filter(|peer| !stays_local || peer.data_center == self.data_center);

        let live: Vec<NodeId> = asked.map(|peer| peer.id).collect();
        AnswerGroup::new(live.len(), live)
    }

    /// Returns the group for `Quorum`: a majority of all voters, live or not.
    fn overall_majority(&self) -> AnswerGroup {
        let size = self.roster().size() + self.unlisted_replicas();
        self.majority(size, |_| true)
    }

    /// Returns the group for `LocalQuorum`: a majority of the local data centre. A voter with an
    /// unknown data centre counts as local, and so do the unlisted replicas.
    fn local_majority(&self) -> AnswerGroup {
        self.majority(self.local_size(), |id| self.may_be_local(id))
    }

    /// Returns the number of replicas that count for a majority of the local data centre.
    fn local_size(&self) -> usize {
        let voters = self.roster().ids().filter(|id| self.may_be_local(*id)).count();
        voters + self.unlisted_replicas()
    }

    /// Returns whether one of several voters is alone in the local data centre. The data centre's
    /// name may merely be misspelt on that voter, so it is no `LocalQuorum` by itself.
    fn has_lone_local_voter(&self) -> bool {
        self.local_size() == 1 && self.roster().size() > 1
    }

    /// Returns the groups for a majority of all voters that includes the lone local one. That voter
    /// is required because it may hold the only copies of `LocalQuorum` writes from a time when its
    /// data centre had more voters.
    fn lone_voter_and_others(&self) -> Vec<AnswerGroup> {
        let local = self.local_majority();

        let mut others = self.overall_majority();
        others.needed = others.needed.saturating_sub(local.needed);
        others.live.retain(|id| !self.may_be_local(*id));
        others.joining.retain(|id| !self.may_be_local(*id));
        vec![local, others]
    }

    /// Returns the groups for `EachQuorum`: a majority of each data centre, the local one first.
    /// The voters with an unknown data centre form a group of their own.
    fn majority_of_each_dc(&self) -> Vec<AnswerGroup> {
        let voters = self.roster().voters();
        let mut sizes = BTreeMap::new();
        for voter in voters.values() {
            *sizes.entry(voter.data_center.as_deref()).or_insert(0) += 1;
        }

        // The local data centre has a group even without voters, and gets the unlisted replicas.
        let local = Some(self.data_center);
        let local_size = sizes.remove(&local).unwrap_or(0) + self.unlisted_replicas();

        let dc_of = |id: NodeId| voters.get(&id)?.data_center.as_deref();
        let dcs = [(local, local_size)].into_iter().chain(sizes);
        dcs.map(|(name, size)| self.majority(size, |id| dc_of(id) == name)).collect()
    }

    /// Returns the number of replicas that the configured minimum expects, but the roster lacks.
    fn unlisted_replicas(&self) -> usize {
        self.config.counted_min().saturating_sub(self.roster().size())
    }

    /// Returns the group that needs a majority of `size` voters. `is_among` selects the voters that
    /// belong to it. The local replica's own vote is subtracted if it is one of them.
    fn majority(&self, size: usize, is_among: impl Fn(NodeId) -> bool) -> AnswerGroup {
        let own_vote = usize::from(self.state.is_voting() && is_among(self.state.me));
        let needed = size / 2 + 1 - own_vote;

        let live = self.other_voters().filter(|id| is_among(*id)).collect();

        let peers = self.peers.iter().map(|peer| peer.id);
        let joining = peers.filter(|id| self.is_about_to_vote(*id) && is_among(*id)).collect();

        AnswerGroup { needed, live, joining }
    }

    /// Returns whether the peer `id` is live and in the roster, but still joining.
    pub(crate) fn is_about_to_vote(&self, id: NodeId) -> bool {
        self.peer(id).is_some_and(|peer| !self.votes(peer))
            && self.roster().lists(id)
            && !self.is_gone(id)
    }

    /// Returns whether the roster is about to be created or changed, so that an operation with too
    /// few replicas should wait instead of failing.
    pub(crate) fn is_in_flux(&self) -> bool {
        let size = self.roster().size();
        let configured_min = self.config.counted_min();
        let live = self.peers.len() + 1;

        // The live replicas will create a roster if they are a majority of all that are expected,
        // and enough to found a store. One that has not reported yet may bring a roster.
        if !self.roster().exists() {
            let expected = configured_min.max(live + self.missing().len());
            let may_find_store = !self.has_all_ledgers();
            return is_majority(live, expected) && (live >= self.founders_min() || may_find_store);
        }
        // No roster would give so few replicas a quorum.
        if !is_majority(live, configured_min) {
            return false;
        }

        // The live replicas will be a majority once all of them vote.
        let do_all_vote = self.state.is_voting() && self.peers.iter().all(|peer| self.votes(peer));
        if !do_all_vote && is_majority(live, size) {
            return true;
        }
        // The live voters are no majority, but may remove the others, which are gone.
        if !is_majority(self.voting().len(), size) && self.may_change() {
            return true;
        }

        // A voter's data centre is about to be corrected.
        self.has_moved(self.state.me, self.data_center)
            || self.peers.iter().any(|peer| self.has_moved(peer.id, peer.data_center))
    }

    /// Returns whether the replica has just lost a merge and adopted the roster of the other store,
    /// so that gossip may yet show the voters of that store as live.
    pub(crate) fn expects_voters(&self, wall: WallTime) -> bool {
        let has_lost_merge = self.state.agreement.keeps_all && !self.state.is_in_roster();
        if !has_lost_merge {
            return false;
        }

        // A voter that gossip has not shown for a whole `timeout` is taken to be down.
        self.missing().into_iter().any(|id| !self.is_away_for(id, self.config.timeout, wall))
    }

    /// Returns whether `id` is a voter whose data centre in the roster differs from `data_center`.
    pub(super) fn has_moved(&self, id: NodeId, data_center: &str) -> bool {
        let voter = self.roster().voters().get(&id);
        voter.is_some_and(|voter| voter.data_center.as_deref() != Some(data_center))
    }
}
