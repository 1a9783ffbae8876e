//! Decides when a keeper stops holding back purges, and what depends on it until then (PROTOCOL.md
//! §6.10).

use std::collections::BTreeSet;

use chinwag::NodeId;
use chinwag::protocol::time::WallTime;

use super::Site;
use super::census::{Census, Peer};
use super::keepers::{Record, Seat};
use super::state::State;

impl Census<'_> {
    /// Updates the keepers in `state`, a copy of the saved state, from the live replicas
    /// (PROTOCOL.md §6.10.3).
    pub(super) fn review_keepers(&self, state: &mut State, wall: WallTime) {
        state.keeping.keepers.outdate_hand_overs(|seat, last| {
            self.peer(seat.id).and_then(|it| it.heard).is_some_and(|it| it.epoch > last.epoch)
        });
        state.keeping.keepers.release(|seat, record| {
            self.votes_again(seat, record)
                || self.is_emptied(seat)
                || self.has_successor(seat, record)
                || self.state.is_voting()
                    && self.is_away_for(seat.id, self.config.forget_after, wall)
        });
        for (seat, _) in self.state.keepers().open().filter(|(it, _)| !self.is_live(it.id)) {
            state.note_away(seat.id, wall);
        }
        let (voters, keepers) = (self.roster().voters(), &state.keeping.keepers);
        state.agreement.away.retain(|id, _| voters.contains_key(id) || keepers.contains(*id));
    }

    fn votes_again(&self, seat: Seat, record: Record) -> bool {
        let roster = self.roster();
        let votes = |id: NodeId| match self.peer(id) {
            Some(peer) => peer.heard.is_some_and(|it| it.badge.counts_in(roster, id)),
            None => id == self.state.me && self.state.is_voting(),
        };
        // The list can arrive before the roster that removes the keeper.
        roster.id().number >= record.removed
            && roster.voters().iter().any(|(id, it)| seat.is_held_by(*id, it.storage) && votes(*id))
    }

    /// Returns whether the keeper's id runs with another storage.
    fn is_emptied(&self, seat: Seat) -> bool {
        let own = (seat.id == self.state.me).then_some(self.state.agreement.storage);
        let storage = own.or_else(|| Some(self.peer(seat.id)?.heard?.badge.holder?.storage));
        storage.is_some_and(|storage| storage != seat.storage)
    }

    /// Returns whether the keeper handed over before its removal, no voter has seen it run since,
    /// and its data centre goes on without it. A stopped data centre could restart while it is cut
    /// off, and write at `LocalQuorum` under its old roster.
    fn has_successor(&self, seat: Seat, record: Record) -> bool {
        record.has_handed_over()
            && !self.is_live(seat.id)
            && self.has_voter_in(record.site)
            && self.is_unanimous()
    }

    /// Returns whether all voters are live, and hold the local roster and list of keepers.
    fn is_unanimous(&self) -> bool {
        self.voting().len() == self.roster().voters().len()
            && self.voting_peers().all(|it| it.heard.is_some_and(|it| self.state.agrees(&it.badge)))
    }

    fn has_voter_in(&self, site: Site) -> bool {
        site == Site::UNKNOWN || self.roster().voters().values().any(|it| it.site() == site)
    }

    /// Returns whether a data centre without voters may hold writes that no voter has.
    pub(super) fn has_stranded_site(&self) -> bool {
        let mut open = self.state.keepers().open();
        open.any(|(_, record)| !record.has_handed_over() && !self.has_voter_in(record.site))
    }

    /// Returns whether `id` is a keeper, or a voter that is not gone, and has not handed over.
    pub(crate) fn owes_hand_over(&self, id: NodeId) -> bool {
        let (keepers, origin) = (self.state.keepers(), self.roster().id().origin);
        let voter = self.roster().voters().get(&id).filter(|_| !self.is_gone(id));
        let as_voter = voter.map(|it| Seat { id, storage: it.storage, origin });
        let as_keeper = keepers.open().map(|(seat, _)| seat).filter(|seat| seat.id == id);
        let mut seats = as_keeper.chain(as_voter);
        seats.any(|seat| !keepers.record(seat).has_handed_over() && !self.is_mounted(seat))
    }

    /// Returns whether a live replica runs on the storage of `seat`, under whichever id.
    fn is_mounted(&self, seat: Seat) -> bool {
        let peers =
            self.peers.iter().filter_map(|it| Some((it.id, it.heard?.badge.holder?.storage)));
        let own = (self.state.me, self.state.agreement.storage);
        peers.chain([own]).any(|(id, storage)| seat.is_held_by(id, storage))
    }

    /// Returns the absent voters and keepers that have not handed over. A voter that has left while
    /// it was cut off looks like one that has crashed.
    pub(crate) fn pending_hand_overs(&self) -> Vec<NodeId> {
        let keepers = self.state.keepers().open().map(|(seat, _)| seat.id);
        let ids: BTreeSet<NodeId> = self.missing().into_iter().chain(keepers).collect();
        ids.into_iter().filter(|id| !self.is_live(*id) && self.owes_hand_over(*id)).collect()
    }

    /// Returns whether the local joining replica drops none of its documents (PROTOCOL.md §6.10.4).
    /// Voters of 0.1.4 alone hold back no purge for a keeper, so their rule applies then.
    pub(crate) fn keeps_all(&self) -> bool {
        let is_upgraded = |it: &Peer<'_>| it.heard.is_none_or(|it| it.badge.suffix.is_some());
        match self.voting_peers().any(is_upgraded) || self.voting().is_empty() {
            true => self.state.is_intact(),
            false => self.state.agreement.keeps_all,
        }
    }

    /// Returns the live replicas of a store that has lost a merge, if they do not vote yet and the
    /// local replica may be of that store too (PROTOCOL.md §6.10.5).
    pub(crate) fn merging(&self) -> BTreeSet<NodeId> {
        let is_affected = self.state.join.is_joining || self.state.has_changed_store();
        let is_joining = |id: &NodeId| match self.peer(*id) {
            Some(peer) => !self.votes(peer),
            None => *id == self.state.me,
        };
        let seats = self.state.keepers().open().map(|(seat, _)| seat);
        let foreign = seats.filter(|seat| is_affected && seat.origin != self.roster().id().origin);
        foreign.map(|seat| seat.id).filter(is_joining).collect()
    }
}
