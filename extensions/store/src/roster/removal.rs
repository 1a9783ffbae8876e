//! Decides which voters are removed from the roster, and which leavers it keeps (PROTOCOL.md
//! §6.8.6).

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::protocol::time::{WallTime, nanos};

use super::census::Census;
use super::changes::Intent;
use super::keepers::{KeeperId, Record};

/// The roster size at which a voter that leaves stays in the roster, because two voters could not
/// tolerate another failure.
const KEEPS_LEAVERS: usize = 3;

/// How long a leaver among three voters may be restarting. Until then, it is not removed to let
/// another voter depart. A shorter `forget_after` takes precedence.
const RESTART_MAX: Duration = Duration::from_secs(3_600);

impl Census<'_> {
    /// Returns an absent voter that should be removed now: it is gone, is marked as lost, is new,
    /// has left and is not kept, or has been absent for `forget_after`.
    pub(super) fn overdue(&self, wall: WallTime) -> Option<NodeId> {
        let is_overdue = |id: &NodeId| {
            let is_dropped = self.state.ledger.standing(*id).is_lost
                || self.has_left(*id) && !self.keeps(*id)
                || self.is_new(*id) && !self.is_last_of_site(*id);
            let patience = if is_dropped { Duration::ZERO } else { self.config.forget_after };
            self.is_away_for(*id, patience, wall)
        };
        let ids = || self.roster().voters().keys().copied();
        ids().find(|id| self.is_gone(*id)).or_else(|| ids().find(is_overdue))
    }

    /// Returns whether the voter `id` has begun no term, and so has never voted.
    fn is_new(&self, id: NodeId) -> bool {
        let Some(voter) = self.roster().voters().get(&id) else { return false };
        let keeper = KeeperId { id, storage: voter.storage };
        self.state.keepers().record(keeper) == Record::of_new_replica()
    }

    /// Returns the absent voter that the local one should remove before it departs, because its
    /// departure would otherwise end the majority. That voter may be a kept leaver.
    pub(super) fn to_remove_first(&self, intent: Intent, wall: WallTime) -> Option<NodeId> {
        let voters = self.roster().voters();
        let others = self.present_peers().len();
        let size_after = match intent {
            Intent::Stay | Intent::HandOver => return None,
            // No roster would let the others reach `Quorum`, so the leavers keep their votes.
            Intent::Leave if 2 * others <= self.config.counted_min() => return None,
            Intent::Leave if voters.len() == KEEPS_LEAVERS => voters.len(),
            Intent::Leave if self.is_last_of_site(self.state.me) => voters.len(),
            Intent::Leave | Intent::Retire => voters.len().saturating_sub(1),
        };
        if !self.state.is_voting() || 2 * others > size_after {
            return None;
        }
        let patience = if voters.len() > KEEPS_LEAVERS { Duration::ZERO } else { RESTART_MAX };
        let is_due = |id: &NodeId| self.has_left(*id) && self.is_away_for(*id, patience, wall);
        self.overdue(wall).or_else(|| voters.keys().copied().find(is_due))
    }

    /// Returns whether the local replica should propose its own removal now: it is retiring, or
    /// leaving and not kept, and a majority of the other voters is live.
    pub(super) fn may_go(&self, intent: Intent) -> bool {
        let others = self.roster().voters().len().saturating_sub(1);
        self.wants_to_go(intent) && 2 * self.voting_peers().count() > others
    }

    /// Returns whether the voters that have `promised`, and so have working disks, are a majority
    /// once the local replica has departed. Live voters of an earlier release cannot promise.
    pub(crate) fn can_do_without_me(&self, promised: &BTreeSet<NodeId>) -> bool {
        let working = self.voting_peers().filter(|it| it.is_old || promised.contains(&it.id));
        2 * working.count() > self.roster().voters().len().saturating_sub(1)
    }

    fn wants_to_go(&self, intent: Intent) -> bool {
        self.state.is_seated()
            && (intent == Intent::Retire || intent == Intent::Leave && !self.keeps(self.state.me))
    }

    /// Returns whether a leaving replica can still expect a roster change: its own removal, or that
    /// of the voter from [`Self::to_remove_first`].
    pub(crate) fn may_yet_leave(&self, wall: WallTime) -> bool {
        let majority_remains = 2 * self.present_peers().len() >= self.roster().voters().len();
        let may_go = self.wants_to_go(Intent::Leave) && majority_remains;
        (may_go || self.to_remove_first(Intent::Leave, wall).is_some()) && self.may_change_soon()
    }

    /// Returns whether enough voters are live to agree on a roster change, once those that are
    /// still joining vote.
    pub(crate) fn may_change_soon(&self) -> bool {
        let mut acceptors = self.present_peers();
        acceptors.retain(|id| self.peer(*id).is_some_and(|peer| !peer.is_old));
        if self.state.is_seated() {
            acceptors.insert(self.state.me);
        }
        // A joining voter needs another voter to catch up with.
        !self.voting().is_empty() && self.decide(&acceptors)
    }

    /// Returns whether the voter `id` stays in the roster when it leaves: it is one of three, or it
    /// is the last of its data centre and the other live voters are a majority.
    fn keeps(&self, id: NodeId) -> bool {
        let size = self.roster().voters().len();
        let others = || self.present_peers().len() + usize::from(id != self.state.me);
        size == KEEPS_LEAVERS || self.is_last_of_site(id) && 2 * others() > size
    }

    /// Returns whether `id` is the only voter of a known data centre.
    pub(super) fn is_last_of_site(&self, id: NodeId) -> bool {
        let site = self.roster().voters().get(&id).and_then(|it| it.data_center.as_deref());
        site.is_some_and(|site| self.roster().voters_in(site).count() == 1)
    }

    /// Returns the other live voters. Those that are still joining are included, because they will
    /// vote shortly.
    fn present_peers(&self) -> BTreeSet<NodeId> {
        let is_present = |id: &NodeId| self.peer(*id).is_some() && !self.is_gone(*id);
        self.roster().voters().keys().copied().filter(is_present).collect()
    }

    pub(super) fn is_away_for(&self, id: NodeId, time: Duration, wall: WallTime) -> bool {
        let Some(away) = self.state.agreement.away.get(&id) else { return false };
        !self.is_live(id) && wall.as_nanos().saturating_sub(away.since.as_nanos()) >= nanos(time)
    }

    /// Returns how many other voters must receive a departing replica's documents, so that a
    /// majority holds them.
    pub(crate) fn recipients_min(&self) -> usize {
        (self.roster().voters().len() / 2 + usize::from(!self.state.is_voting())).max(1)
    }

    /// Returns the other live voters of the local data centre, and how many of them must receive a
    /// departing replica's documents. They need its `LocalQuorum` writes, because a roster change
    /// copies only `Quorum` writes. With one data centre those are the same, so none is required.
    pub(crate) fn local_recipients(&self) -> (Vec<NodeId>, usize) {
        let site: Vec<NodeId> = self.roster().voters_in(self.data_center).collect();
        if site.len() == self.roster().voters().len() {
            return (Vec::new(), 0);
        }
        let others = site.iter().filter(|id| **id != self.state.me).count();
        let live = self.voting_peers().map(|peer| peer.id).filter(|id| site.contains(id));
        let live: Vec<NodeId> = live.collect();
        let needed = live.len().min(others / 2 + 1);
        (live, needed)
    }
}
