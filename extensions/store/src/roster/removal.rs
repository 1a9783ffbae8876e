//! Decides which voters are removed from the roster, and which stay in it although they have
//! stopped (PROTOCOL.md §6.8.6).
//!
//! A to E are the voters. D and E stop for good, and then C crashes. If D and E had kept their
//! votes, A and B would be two of five, and `Quorum` would fail. But removal can do harm too. Among
//! A, B and C alone, C stops for a restart, and B crashes. If C had given up its vote, A could
//! neither reach a quorum nor add C again.
//!
//! The invariant is that a voter removes itself only if the other live voters are a majority of the
//! next roster. Within that, the rules depend on how a replica *departs*, which is its *intent*.
//! Either way it first hands over its documents to other voters.
//!
//! - A replica that *retires* departs for good, and gives up its vote.
//! - A *leaver* stops with its node, and may restart soon. It gives up its vote unless it is
//!   *kept*. It is kept if it is one of exactly three voters. It is also kept as the last voter of
//!   a data centre, so that `EachQuorum` still counts that one, provided that the other live voters
//!   are a majority.
//! - A voter that is merely silent may be cut off, so it usually stays for `forget_after`. One that
//!   is *gone*, that is, forgotten or running with another storage, is removed at once.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::protocol::time::{WallTime, nanos};

use super::changes::Intent;
use super::is_majority;
use super::participants::SessionRecord;
use super::replica_set::ReplicaSet;

/// The roster size at which a voter that leaves stays in the roster, because two voters could not
/// tolerate another failure.
const KEEPS_LEAVERS: usize = 3;

/// How long a leaver among three voters may be restarting. Until then, it is not removed to let
/// another voter depart. A shorter `forget_after` takes precedence.
const RESTART_MAX: Duration = Duration::from_hours(1);

impl ReplicaSet<'_> {
    /// Returns a voter that should be removed now: one that is gone, or else one that has been
    /// absent for longer than the roster waits for it.
    pub(super) fn overdue(&self, wall: WallTime) -> Option<NodeId> {
        let roster = self.roster();
        if let Some(id) = roster.ids().find(|id| self.is_gone(*id)) {
            return Some(id);
        }

        roster.ids().find(|id| self.is_away_for(*id, self.grace_period_of(*id), wall))
    }

    /// Returns the time for which the voter `id` stays in the roster while it is absent.
    fn grace_period_of(&self, id: NodeId) -> Duration {
        // A lost voter has a successor in its data centre, or a legacy store has given it up.
        let is_lost = self.state.ledger.get(id).is_lost;
        // Such a leaver would have removed itself, had it been able to.
        let is_unkept_leaver = self.has_left(id) && !self.keeps_leaver(id);
        // A voter that has never voted or written has only copies of documents. It matters only as
        // the last voter of a data centre.
        let is_dispensable = self.is_new(id) && !self.is_last_of_dc(id);

        if is_lost || is_unkept_leaver || is_dispensable {
            Duration::ZERO
        } else {
            self.config.absence_max()
        }
    }

    /// Returns whether the voter `id` has begun no write session, and so has neither written nor
    /// voted.
    fn is_new(&self, id: NodeId) -> bool {
        let Some(participant) = self.roster().replica_id(id) else { return false };
        self.state.participants().record(participant) == SessionRecord::of_new_replica()
    }

    /// Returns the absent voter that the local one should remove before it departs, because its
    /// departure would otherwise end the majority. That voter may be a kept leaver.
    pub(super) fn to_remove_first(&self, intent: Intent, wall: WallTime) -> Option<NodeId> {
        if !self.state.is_voting() || !self.must_shrink_before(intent) {
            return None;
        }
        // An overdue voter is to be removed anyway, so it goes before a kept leaver.
        if let Some(id) = self.overdue(wall) {
            return Some(id);
        }

        // A leaver among three voters gets time to restart, because two voters tolerate no failure.
        let roster = self.roster();
        let grace_period = if roster.size() > KEEPS_LEAVERS { Duration::ZERO } else { RESTART_MAX };
        roster.ids().find(|id| self.has_left(*id) && self.is_away_for(*id, grace_period, wall))
    }

    /// Returns whether the other live voters would be no majority after the local replica has
    /// departed with `intent`, and a smaller roster is the remedy.
    fn must_shrink_before(&self, intent: Intent) -> bool {
        let size = self.roster().size();
        let others = self.present_peers().len();

        let size_after = match intent {
            // The replica stays a voter for now.
            Intent::Stay | Intent::HandOver => return false,
            // No roster would let the others reach `Quorum`, so the leavers keep their votes.
            Intent::Leave if !is_majority(others, self.config.counted_min()) => return false,
            // The local replica may be kept, and then counts as one more absent voter.
            Intent::Leave if size == KEEPS_LEAVERS || self.is_last_of_dc(self.state.me) => size,
            // The local replica removes itself.
            Intent::Leave | Intent::Retire => size.saturating_sub(1),
        };
        !is_majority(others, size_after)
    }

    /// Returns whether the local replica should propose its own removal now: it is retiring, or
    /// leaving and not kept, and a majority of the other voters is live.
    pub(super) fn may_remove_itself(&self, intent: Intent) -> bool {
        self.leaves_roster(intent) && self.is_majority_without_me(self.voting_peers().count())
    }

    /// Returns whether the voters that have `promised`, and so have working disks, are a majority
    /// once the local replica has departed.
    pub(crate) fn can_do_without_me(&self, promised: &BTreeSet<NodeId>) -> bool {
        let working = self.voting_peers().filter(|peer| promised.contains(&peer.id));
        self.is_majority_without_me(working.count())
    }

    /// Returns whether `count` voters are a majority of the roster once it has one voter fewer.
    fn is_majority_without_me(&self, count: usize) -> bool {
        is_majority(count, self.roster().size().saturating_sub(1))
    }

    /// Returns whether the local replica is in the roster, and should leave it because of `intent`.
    fn leaves_roster(&self, intent: Intent) -> bool {
        if !self.state.is_in_roster() {
            return false;
        }

        match intent {
            Intent::Stay | Intent::HandOver => false,
            Intent::Leave => !self.keeps_leaver(self.state.me),
            Intent::Retire => true,
        }
    }

    /// Returns whether a leaving replica can still expect a roster change: its own removal, or that
    /// of the voter from [`Self::to_remove_first`].
    pub(crate) fn may_yet_leave(&self, wall: WallTime) -> bool {
        // Half of the present roster is a majority of the next one, which has one voter fewer.
        let majority_remains = 2 * self.present_peers().len() >= self.roster().size();
        let removes_itself = self.leaves_roster(Intent::Leave) && majority_remains;
        let removes_another = self.to_remove_first(Intent::Leave, wall).is_some();

        (removes_itself || removes_another) && self.may_change_soon()
    }

    /// Returns whether enough voters are live to agree on a roster change, once those that are
    /// still joining vote.
    pub(crate) fn may_change_soon(&self) -> bool {
        let mut acceptors = self.present_peers();
        if self.state.is_in_roster() {
            acceptors.insert(self.state.me);
        }

        // A joining voter needs another voter to catch up with.
        !self.voting().is_empty() && self.can_decide(&acceptors)
    }

    /// Returns whether the voter `id` stays in the roster when it leaves.
    fn keeps_leaver(&self, id: NodeId) -> bool {
        // Two voters could not tolerate another failure.
        let size = self.roster().size();
        if size == KEEPS_LEAVERS {
            return true;
        }
        // The data centre has other voters, so this one would only raise the quorum.
        if !self.is_last_of_dc(id) {
            return false;
        }

        // The last voter stays so that `EachQuorum` still counts its data centre, but only if the
        // other live voters are a majority without it. The local replica is one of them, unless it
        // is the leaver.
        let others = self.present_peers().len() + usize::from(id != self.state.me);
        is_majority(others, size)
    }

    /// Returns whether `id` is the only voter of a known data centre.
    pub(super) fn is_last_of_dc(&self, id: NodeId) -> bool {
        let Some(voter) = self.roster().voters().get(&id) else { return false };
        let Some(data_center) = &voter.data_center else { return false };
        self.roster().voters_in(data_center).count() == 1
    }

    /// Returns the other live voters. Those that are still joining are included, because they will
    /// vote shortly.
    fn present_peers(&self) -> BTreeSet<NodeId> {
        let voters = self.roster().ids();
        voters.filter(|id| self.peer(*id).is_some() && !self.is_gone(*id)).collect()
    }

    /// Returns whether `id` is not live, and its saved absence has lasted at least `time` at
    /// `wall`.
    pub(super) fn is_away_for(&self, id: NodeId, time: Duration, wall: WallTime) -> bool {
        let Some(away) = self.state.agreement.away.get(&id) else { return false };
        let away_nanos = wall.as_nanos().saturating_sub(away.since.as_nanos());
        !self.is_live(id) && away_nanos >= nanos(time)
    }

    /// Returns how many other voters must receive a departing replica's documents, so that a
    /// majority holds them.
    pub(crate) fn recipients_min(&self) -> usize {
        let majority = self.roster().size() / 2 + 1;
        let own_copy = usize::from(self.state.is_voting());
        // Even the only voter must find a recipient, because its own copy is about to go.
        (majority - own_copy).max(1)
    }

    /// Returns the other live voters of the local data centre, and how many of them must receive a
    /// departing replica's documents. They need its `LocalQuorum` writes, because a roster change
    /// copies only `Quorum` writes. With one data centre those are the same, so none is required.
    pub(crate) fn local_recipients(&self) -> (Vec<NodeId>, usize) {
        let local: Vec<NodeId> = self.roster().voters_in(self.data_center).collect();
        if local.len() == self.roster().size() {
            return (Vec::new(), 0);
        }

        let live: Vec<NodeId> = self.other_voters().filter(|id| local.contains(id)).collect();

        // A majority of the other local voters is enough. If fewer are live, each live one is
        // needed.
        let majority = self.other_local_voters().count() / 2 + 1;
        let needed = live.len().min(majority);
        (live, needed)
    }
}
