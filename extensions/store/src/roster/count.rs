//! [`Group`]: how many answers a consistency level needs, and from which replicas (PROTOCOL.md
//! §6.3.8).

use std::collections::{BTreeMap, BTreeSet};

use chinwag::protocol::time::WallTime;
use chinwag::{Consistency, NodeId};

use super::census::{Census, Peer};

/// A set of replicas (all, or one data centre's) with the number of answers that a consistency
/// level needs from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    /// The number of replicas, besides the local one, that must answer.
    pub(crate) needed: usize,
    /// The other live replicas whose answers would count.
    pub(crate) live: Vec<NodeId>,
    /// The live replicas that are seated, and whose answers will count once they vote.
    pub(crate) joining: Vec<NodeId>,
}

impl Group {
    pub(crate) const fn new(needed: usize, live: Vec<NodeId>) -> Self {
        Self { needed, live, joining: Vec::new() }
    }
}

/// The rule for which replicas' answers count towards a consistency level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Counted {
    /// Every answer counts.
    #[default]
    Copies,
    /// An answer counts if its sender holds the same roster as the local replica.
    Replicas,
    /// An answer counts if its sender is a voter, holds the same roster, and is not joining.
    Voters,
}

impl Counted {
    pub(crate) const fn of(level: Consistency) -> Self {
        use Consistency::{All, EachQuorum, LocalQuorum, None, One, Quorum, Three, Two};
        match level {
            None | One | Two | Three => Self::Copies,
            All => Self::Replicas,
            Quorum | LocalQuorum | EachQuorum => Self::Voters,
        }
    }
}

impl Census<'_> {
    /// Returns the groups of replicas that must answer for `level`. Without a roster, `All` and the
    /// quorum levels get a group that cannot be satisfied.
    pub(crate) fn groups(&self, level: Consistency) -> Vec<Group> {
        let any = |needed| vec![Group::new(needed, self.peers.iter().map(|it| it.id).collect())];
        let voters = self.roster().voters();
        let least = self.config.counted_min();
        match level {
            Consistency::None => Vec::new(),
            Consistency::One => any(1),
            Consistency::Two => any(2),
            Consistency::Three => any(3),
            _ if !self.roster().exists() => {
                let total = least.max(1 + self.peers.len() + self.missing().len());
                let needed = if level == Consistency::All { total - 1 } else { total / 2 };
                vec![Group::new(needed.max(1), Vec::new())]
            }
            Consistency::All => {
                let away = self.missing().into_iter().filter(|id| !self.has_left(*id)).count();
                let lacks_voter = usize::from(self.voting().is_empty());
                any((self.peers.len() + away.max(lacks_voter)).max(least.saturating_sub(1)))
            }
            Consistency::Quorum => vec![self.majority(voters.len().max(least), |_| true)],
            Consistency::LocalQuorum => self.by_data_center(false),
            Consistency::EachQuorum if self.has_stranded_site() => {
                vec![Group::new(1, Vec::new())]
            }
            Consistency::EachQuorum => self.by_data_center(true),
        }
    }

    /// Returns the group of the replicas `merging` that a read at a quorum `level` asks besides the
    /// voters (PROTOCOL.md §6.10.5).
    pub(crate) fn merge_group(&self, level: Consistency, merging: &BTreeSet<NodeId>) -> Group {
        let is_asked = |it: &&Peer<'_>| {
            level != Consistency::LocalQuorum || it.data_center == self.data_center
        };
        let peers = merging.iter().filter_map(|id| self.peer(*id)).filter(is_asked);
        let live: Vec<NodeId> = peers.map(|peer| peer.id).collect();
        Group::new(live.len(), live)
    }

    /// Returns a group that needs a majority of the local data centre, followed by one for each
    /// other data centre if `with_others`. Replicas that the configuration expects but the roster
    /// lacks count as local. Voters with an unknown data centre count as local too, but form a
    /// group of their own if `with_others`.
    fn by_data_center(&self, with_others: bool) -> Vec<Group> {
        let voters = self.roster().voters();
        let local = Some(self.data_center);
        let site = |id: NodeId| {
            let site = voters.get(&id)?.data_center.as_deref();
            if with_others { site } else { site.or(local) }
        };
        let mut sizes = BTreeMap::new();
        for id in voters.keys() {
            *sizes.entry(site(*id)).or_insert(0) += 1;
        }
        let configured = self.config.counted_min().saturating_sub(voters.len());
        let here = (local, sizes.remove(&local).unwrap_or(0) + configured);
        if !with_others {
            sizes.clear();
        }
        let sites = [here].into_iter().chain(sizes);
        sites.map(|(name, size)| self.majority(size, |id| site(id) == name)).collect()
    }

    /// Returns the group that needs a majority of `size` voters. `is_among` selects the voters that
    /// belong to it. The local replica's own vote is subtracted if it is one of them.
    fn majority(&self, size: usize, is_among: impl Fn(NodeId) -> bool) -> Group {
        let own = usize::from(self.state.is_voting() && is_among(self.state.me));
        let live = self.voting_peers().map(|peer| peer.id).filter(|id| is_among(*id));
        let ids = self.peers.iter().map(|peer| peer.id);
        let joining = ids.filter(|id| self.is_about_to_vote(*id) && is_among(*id)).collect();
        Group { needed: size / 2 + 1 - own, live: live.collect(), joining }
    }

    /// Returns whether the peer `id` is live and seated, but still joining.
    pub(crate) fn is_about_to_vote(&self, id: NodeId) -> bool {
        self.peer(id).is_some_and(|peer| !self.votes(peer))
            && self.roster().voters().contains_key(&id)
            && !self.is_gone(id)
    }

    /// Returns whether the roster is about to be created or changed, so that an operation with too
    /// few replicas should wait instead of failing.
    pub(crate) fn is_in_flux(&self) -> bool {
        let voters = self.roster().voters().len();
        let least = self.config.counted_min();
        let live = self.peers.len() + 1;
        if !self.roster().exists() {
            return 2 * live > least.max(live + self.missing().len());
        }
        // No roster would give so few replicas a quorum.
        if 2 * live <= least {
            return false;
        }
        // The live replicas will be a majority once all of them vote.
        let is_joining = !self.state.is_voting() || !self.peers.iter().all(|it| self.votes(it));
        if is_joining && 2 * live > voters {
            return true;
        }
        // The live voters are no majority, but are allowed to remove the others.
        if 2 * self.voting().len() <= voters && self.may_change() {
            return true;
        }
        // A voter's data centre is about to be corrected.
        self.has_moved(self.state.me, self.data_center)
            || self.peers.iter().any(|peer| self.has_moved(peer.id, peer.data_center))
    }

    /// Returns whether the replica has just taken the roster of another store, and gossip may yet
    /// show its voters as live.
    pub(crate) fn expects_voters(&self, wall: WallTime) -> bool {
        let is_expected = |id: &NodeId| !self.is_away_for(*id, self.config.timeout, wall);
        let has_lost_merge = self.state.agreement.keeps_all && !self.state.is_seated();
        has_lost_merge && self.missing().iter().any(is_expected)
    }

    /// Returns whether `id` is a voter whose data centre in the roster differs from `data_center`.
    pub(super) fn has_moved(&self, id: NodeId, data_center: &str) -> bool {
        let voter = self.roster().voters().get(&id);
        voter.is_some_and(|voter| voter.data_center.as_deref() != Some(data_center))
    }
}
