//! [`State`]: what a replica saves besides its documents, and how that changes (docs/protocol.md
//! §6.8.1, §6.8.3).

use std::collections::BTreeMap;

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp, View};

use super::badge::{Badge, Holder, Phase};
use super::join::JoinMark;
use super::ledger::Ledger;
use super::{Lineage, Roster, RosterClaim, RosterId, StorageId};

/// The name of the mark that holds the [`Agreement`].
pub(crate) const MARK: &str = "v1.roster";

/// The three marks of a replica.
///
/// They are saved in the order of the fields, and a crash may come between two of them. So the
/// ledger clears the flags of a new voter before the roster has it, and [`State::open`] makes a
/// replica joining that is outside its roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) me: NodeId,
    pub(crate) ledger: Ledger,
    pub(crate) agreement: Agreement,
    pub(crate) join: JoinMark,
}

/// The roster that a replica holds, and its part in agreeing on the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Agreement {
    pub(crate) storage: StorageId,
    pub(crate) roster: Roster,
    /// Whether the replica is joining from another origin, and so drops no document.
    pub(crate) keeps_all: bool,
    /// The greatest ballot that it has promised or accepted under `roster`.
    pub(crate) promised: u64,
    pub(crate) accepted: Option<(u64, Roster)>,
    /// The voters that are no live replicas.
    pub(crate) away: BTreeMap<NodeId, Away>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Away {
    pub(crate) since: WallTime,
    /// Whether it has left under an earlier release, which does not remove itself.
    pub(crate) is_old_leaver: bool,
}

impl State {
    /// Returns the state of a storage. One without an agreement gets the id `drawn` if it is
    /// joining; otherwise an earlier release has used it.
    pub(crate) fn open(
        me: NodeId,
        (ledger, agreement, join): (Ledger, Option<Agreement>, JoinMark),
        drawn: StorageId,
    ) -> Self {
        let storage = if join.is_joining { drawn } else { StorageId::UPGRADED };
        let agreement = agreement.unwrap_or(Agreement { storage, ..Agreement::default() });
        let mut state = Self { me, ledger, agreement, join };
        state.join.is_joining |= state.roster().exists() && !state.is_seated();
        state
    }

    pub(crate) const fn roster(&self) -> &Roster {
        &self.agreement.roster
    }

    pub(crate) fn is_seated(&self) -> bool {
        self.roster().seats(self.me, self.agreement.storage)
    }

    /// Returns whether the local replica's answers count.
    pub(crate) fn is_voting(&self) -> bool {
        !self.join.is_joining && self.is_seated()
    }

    pub(crate) const fn badge(&self, is_ready: bool) -> Badge {
        let phase = match (self.join.is_joining, is_ready) {
            (true, _) => Phase::Joining,
            (false, false) => Phase::Behind,
            (false, true) => Phase::Ready,
        };
        let holder = Holder { storage: self.agreement.storage, roster: self.roster().id() };
        Badge { phase, holder: Some(holder) }
    }

    /// Returns the floor up to which documents of a sender are refused, or `None` if all are taken
    /// (docs/protocol.md §6.5.5). `cleansed` is the generation that the sender is cleansed of.
    pub(crate) fn floor_for(&self, id: NodeId, badge: &Badge, cleansed: u64) -> Option<Timestamp> {
        let (roster, absence) = (self.roster(), self.ledger.standing(id).absence);
        if roster.exists() && !badge.counts_in(roster, id) {
            return Some(self.ledger.floor);
        }
        (cleansed < absence.generation).then_some(absence.horizon)
    }

    /// Adopts a roster if it is newer than the one held (docs/protocol.md §6.8.1).
    pub(crate) fn handle_roster(&mut self, roster: &Roster) {
        if roster.id() <= self.roster().id() {
            return;
        }
        let before = std::mem::replace(&mut self.agreement.roster, roster.clone());
        (self.agreement.promised, self.agreement.accepted) = (0, None);
        self.agreement.away.retain(|id, _| roster.voters().contains_key(id));
        self.welcome(&before);
        let upgraded = (!self.join.is_joining).then_some(Lineage::UPGRADED);
        let lineage = if before.exists() { Some(before.id().origin) } else { upgraded };
        let origin = roster.id().origin;
        if !self.is_seated() {
            self.start_joining();
            self.agreement.keeps_all |= lineage.is_some_and(|lineage| lineage != origin);
        } else if origin != Lineage::UPGRADED && lineage != Some(origin) {
            // It is one of the founders, and no purge has happened without it.
            self.finish_joining();
        }
    }

    /// Clears what the ledger holds against the voters that `before` lacks.
    fn welcome(&mut self, before: &Roster) {
        let Agreement { roster, away, .. } = &mut self.agreement;
        for (&id, voter) in roster.voters() {
            if id == self.me || before.seats(id, voter.storage) {
                continue;
            }
            // The first roster of an upgraded store has leavers, and replicas with an absence.
            if before.exists() || !self.ledger.members.contains_key(&id) {
                *self.ledger.entry(id) = Default::default();
                away.remove(&id);
            } else if self.ledger.standing(id).is_removed() {
                self.ledger.meet(id);
            }
        }
    }

    pub(crate) const fn start_joining(&mut self) {
        if !self.join.is_joining {
            (self.join.is_joining, self.agreement.keeps_all) = (true, false);
        }
    }

    pub(crate) fn finish_joining(&mut self) {
        self.join = JoinMark::default();
        self.ledger.cleansed = self.ledger.cleansed.max(self.ledger.own.generation);
    }

    /// Promises to accept no lower ballot, and returns whether it has. A ballot is promised once,
    /// so two proposers with the same one cannot both get a majority.
    pub(crate) fn handle_prepare(&mut self, under: RosterId, ballot: u64) -> bool {
        let is_granted = self.votes_under(under) && ballot > self.agreement.promised;
        if is_granted {
            self.agreement.promised = ballot;
        }
        is_granted
    }

    /// Accepts the roster that is to follow `under`, and returns whether it has. The replica must
    /// have caught up under that roster.
    pub(crate) fn handle_accept(&mut self, under: RosterId, ballot: u64, next: Roster) -> bool {
        let is_next = next.id().number == under.number + 1;
        let is_granted = self.votes_under(under) && is_next && ballot >= self.agreement.promised;
        if is_granted {
            (self.agreement.promised, self.agreement.accepted) = (ballot, Some((ballot, next)));
        }
        is_granted
    }

    /// Returns whether the local replica holds this roster, and votes in it.
    pub(crate) fn votes_under(&self, roster: RosterId) -> bool {
        self.is_voting() && self.roster().id() == roster
    }

    /// Confirms a purge of tombstones up to `horizon` under a roster, and returns whether it has.
    pub(crate) fn handle_confirm(&mut self, under: RosterId, horizon: Timestamp) -> bool {
        let is_confirmed = self.votes_under(under);
        if is_confirmed {
            self.raise_floor(horizon);
        }
        is_confirmed
    }

    pub(crate) fn raise_floor(&mut self, floor: Timestamp) {
        let voters = self.agreement.roster.voters();
        self.ledger.raise_floor(floor, |id| voters.contains_key(&id));
    }

    /// Notes that a voter has been away since `since`, unless an earlier time is known.
    pub(crate) fn note_away(&mut self, id: NodeId, since: WallTime) -> &mut Away {
        let away = self.agreement.away.entry(id).or_insert(Away { since, is_old_leaver: false });
        away.since = away.since.min(since);
        away
    }
}

/// An agreement as it is stored.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Written {
    storage: u64,
    roster: RosterClaim,
    keeps_all: bool,
    promised: u64,
    accepted: Option<(u64, RosterClaim)>,
    /// The id, the time in nanoseconds, and whether it is an old leaver.
    away: Vec<(u64, u64, bool)>,
}

impl Agreement {
    pub(crate) fn to_mark(&self) -> Bytes {
        let away = |(id, it): (&NodeId, &Away)| (id.get(), it.since.as_nanos(), it.is_old_leaver);
        let written = Written {
            storage: self.storage.0,
            roster: self.roster.to_claim(),
            keeps_all: self.keeps_all,
            promised: self.promised,
            accepted: self.accepted.as_ref().map(|(ballot, next)| (*ballot, next.to_claim())),
            away: self.away.iter().map(away).collect(),
        };
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers and names in memory: nothing can fail"))
    }

    /// Reads a mark; `None` if the bytes are none.
    pub(crate) fn from_mark(mark: Bytes) -> Option<Self> {
        let written = View::<Written>::new(mark).ok()?;
        let accepted = match written.accepted.as_ref() {
            Some(accepted) => Some((accepted.0.to_native(), accepted.1.check().ok()?)),
            None => None,
        };
        let away = |it: &rkyv::Archived<(u64, u64, bool)>| {
            let since = WallTime::from_nanos(it.1.to_native());
            (NodeId::new(it.0.to_native()), Away { since, is_old_leaver: it.2 })
        };
        Some(Self {
            storage: StorageId(written.storage.to_native()),
            roster: written.roster.check().ok()?,
            keeps_all: written.keeps_all,
            promised: written.promised.to_native(),
            accepted,
            away: written.away.iter().map(away).collect(),
        })
    }
}
