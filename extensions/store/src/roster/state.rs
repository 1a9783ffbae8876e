//! [`State`]: the cluster state that a replica saves besides its documents, and the rules for
//! changing it (PROTOCOL.md §6.8.1, §6.8.3).
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::BTreeMap;

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp, View};

use super::badge::{Badge, CatchUp, Phase};
use super::founding::Stance;
use super::join::JoinMark;
use super::keeping::Keeping;
use super::ledger::{Ledger, LedgerEntry};
use super::{Origin, Roster, RosterClaim, RosterId, StorageId};

/// The name of the storage record (mark) that holds the [`Agreement`].
pub(crate) const MARK: &str = "v1.roster";

/// A replica's saved cluster state, in four storage records: keepers, ledger, agreement and join
/// progress.
///
/// The records are saved in that order, and a crash can come between two of them. So a new voter's
/// flags are cleared in the ledger before the roster lists it, and [`State::open`] marks the
/// replica as joining if its roster does not list it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) me: NodeId,
    pub(crate) keeping: Keeping,
    pub(crate) ledger: Ledger,
    pub(crate) agreement: Agreement,
    pub(crate) join: JoinMark,
}

/// A replica's current roster (list of voters), and its Paxos acceptor state for the next roster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Agreement {
    pub(crate) storage: StorageId,
    pub(crate) roster: Roster,
    /// Whether the replica last joined from an unrelated chain of rosters (another origin). A file
    /// without keepers has only this sign of a merge.
    pub(crate) keeps_all: bool,
    /// The greatest Paxos ballot that the replica has promised or accepted under `roster`.
    pub(crate) promised: u64,
    pub(crate) accepted: Option<(u64, Roster)>,
    /// The voters and keepers that are not live, each with the time since which it is away.
    pub(crate) away: BTreeMap<NodeId, Away>,
}

/// The record of a voter or keeper that is not live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Away {
    pub(crate) since: WallTime,
    /// Whether the voter left a store that had no roster, so that it could not remove itself.
    pub(crate) is_old_leaver: bool,
}

impl State {
    /// Builds the state from the records of a storage. Without a saved agreement, a joining replica
    /// gets the random storage id `drawn`. One that is not joining has run release 0.1.1 or 0.1.2,
    /// and gets `StorageId::UPGRADED`.
    pub(crate) fn open(
        me: NodeId,
        (ledger, agreement, join): (Ledger, Option<Agreement>, JoinMark),
        keeping: Option<Keeping>,
        drawn: StorageId,
    ) -> Self {
        let storage = if join.is_joining { drawn } else { StorageId::UPGRADED };
        let agreement = agreement.unwrap_or(Agreement { storage, ..Agreement::default() });
        let mut state = Self { me, keeping: keeping.unwrap_or_default(), ledger, agreement, join };

        // A crash may have come between saving the roster and saving the join mark.
        if state.roster().exists() && !state.is_seated() {
            state.join.is_joining = true;
        }

        state.ensure_own_record();
        if state.is_seated() {
            // A file of a release up to 0.1.9 can have a seat without this step.
            state.release_unprotected_term();
        }
        state
    }

    pub(crate) const fn roster(&self) -> &Roster {
        &self.agreement.roster
    }

    /// Returns whether the roster lists the local replica with its present storage.
    pub(crate) fn is_seated(&self) -> bool {
        self.roster().seats(self.me, self.agreement.storage)
    }

    /// Returns whether the local replica counts for a quorum: it is in the roster and not joining.
    pub(crate) fn is_voting(&self) -> bool {
        !self.join.is_joining && self.is_seated()
    }

    /// Returns the badge for outgoing messages. The caller provides `catch_up` and `stance`,
    /// because they are not part of the saved state.
    pub(crate) fn badge(&self, catch_up: CatchUp, stance: Stance) -> Badge {
        let phase = match catch_up {
            _ if self.join.is_joining => Phase::Joining,
            CatchUp::Pending => Phase::Behind,
            CatchUp::Done => Phase::Ready,
        };

        Badge {
            phase,
            storage: self.agreement.storage,
            roster: self.roster().id(),
            keepers: self.keepers().digest(),
            term: self.own_record().term,
            is_intact: self.is_intact(),
            stance,
        }
    }

    /// Returns whether the sender of `badge` holds the local roster and list of keepers.
    pub(crate) fn agrees(&self, badge: &Badge) -> bool {
        badge.holds(self.roster().id()) && self.shares_keepers(badge)
    }

    /// Returns whether the sender of `badge` holds the local list of keepers, by the hash in the
    /// badge.
    pub(crate) fn shares_keepers(&self, badge: &Badge) -> bool {
        badge.keepers == self.keepers().digest()
    }

    /// Returns whether the sender of `badge` is a keeper that no purge has passed by. Its own word
    /// counts only if both hold the same list of keepers.
    pub(crate) fn is_intact_peer(&self, badge: &Badge) -> bool {
        badge.is_intact && self.shares_keepers(badge)
    }

    /// Returns the timestamp up to which documents from the sender `id` are refused because they
    /// could revive purged keys, or `None` if all are accepted (PROTOCOL.md §6.5.5).
    /// `cleansed` numbers the latest missed purge that the sender has cleaned up after.
    pub(crate) fn floor_for(&self, id: NodeId, badge: &Badge, cleansed: u64) -> Option<Timestamp> {
        // Every purge has waited for this sender, so none of its documents can revive a key.
        if self.is_intact_peer(badge) {
            return None;
        }

        // A sender that does not vote in the local roster may have missed any purge.
        let roster = self.roster();
        if roster.exists() && !badge.counts_in(roster, id) {
            return Some(self.ledger.floor);
        }

        // Only an old store has purged without waiting for a voter. It noted that as an absence.
        let absence = self.ledger.get(id).absence;
        (cleansed < absence.generation).then_some(absence.horizon)
    }

    /// Adopts `roster` if it is newer than the current one, and resets the Paxos state. The replica
    /// becomes joining if `roster` does not list it (PROTOCOL.md §6.8.1).
    pub(crate) fn handle_roster(&mut self, roster: &Roster) {
        if roster.id() <= self.roster().id() {
            return;
        }

        let origin = roster.id().origin;
        let former_origin = self.origin_of_store();
        if !self.join.is_joining && !roster.seats(self.me, self.agreement.storage) {
            self.prepare_to_lose_seat(origin);
        }

        // Promises and acceptances were about the successor of the former roster.
        let former = std::mem::replace(&mut self.agreement.roster, roster.clone());
        self.agreement.promised = 0;
        self.agreement.accepted = None;
        self.reset_added_voters(&former);

        if !self.is_seated() {
            self.start_joining();
            let has_lost_merge = former_origin.is_some_and(|former| former != origin);
            self.agreement.keeps_all |= has_lost_merge;
        } else if self.is_founder_of(origin, former_origin) {
            // A founder has missed no purge of the new store, so it votes at once.
            self.finish_joining();
        }
    }

    /// Returns the origin of the store that the replica belongs to, if any. One that has finished
    /// joining without a roster belongs to an old store.
    fn origin_of_store(&self) -> Option<Origin> {
        if self.roster().exists() {
            return Some(self.roster().id().origin);
        }
        if self.join.is_joining { None } else { Some(Origin::UPGRADED) }
    }

    /// Updates the records of a voter that is about to adopt a roster of `origin` without itself.
    fn prepare_to_lose_seat(&mut self, origin: Origin) {
        // The absent replicas may have come and gone since this one was removed.
        self.agreement.away.retain(|_, away| away.is_old_leaver);

        // The store loses a merge. Its voters may hold the only copies of writes, so they must be
        // keepers before their roster is replaced (PROTOCOL.md §6.9.6).
        if origin != self.roster().id().origin {
            self.enter_earlier_voters();
        }
    }

    /// Returns whether the replica, which a roster of `origin` seats, is one of its founders.
    fn is_founder_of(&self, origin: Origin, former_origin: Option<Origin>) -> bool {
        // An upgrade goes on with an existing store, whose purges the replica may have missed.
        let is_other_store = origin != Origin::UPGRADED && former_origin != Some(origin);
        // A new replica is no keeper yet, so it must join first (PROTOCOL.md §6.9.7).
        is_other_store && !self.is_new()
    }

    /// Clears the ledger's flags and missed purges for the voters that the roster `former` did not
    /// seat. These records are about their earlier lives. The first roster only clears the removal
    /// of known nodes.
    fn reset_added_voters(&mut self, former: &Roster) {
        let Agreement { roster, away, .. } = &mut self.agreement;
        for (&id, voter) in roster.voters() {
            if id == self.me || former.seats(id, voter.storage) {
                continue;
            }

            // In an upgraded store's first roster, keep the records of leaves and missed purges.
            if former.exists() || !self.ledger.members.contains_key(&id) {
                *self.ledger.entry(id) = LedgerEntry::default();
                away.remove(&id);
            } else if self.ledger.get(id).is_removed() {
                self.ledger.note_running(id);
            }
        }
    }

    /// Ends the replica's voting. `keeps_all` was about an earlier join, so it is cleared. A
    /// replica that is joining already stays as it is.
    pub(crate) const fn start_joining(&mut self) {
        if !self.join.is_joining {
            self.join.is_joining = true;
            self.agreement.keeps_all = false;
        }
    }

    /// Lets the replica vote. It now counts as having missed no purge.
    pub(crate) fn finish_joining(&mut self) {
        self.join = JoinMark::default();
        self.note_admission();
        self.ledger.cleansed = self.ledger.cleansed.max(self.ledger.own.generation);
    }

    /// Handles a Paxos prepare: promises to accept no ballot below `ballot`, and returns whether it
    /// promised. The replica must vote in the roster `under`. Each ballot is promised only once, so
    /// two proposers with the same ballot cannot both get a majority.
    pub(crate) fn handle_prepare(&mut self, under: RosterId, ballot: u64) -> bool {
        let is_granted = self.votes_under(under) && ballot > self.agreement.promised;
        if is_granted {
            self.agreement.promised = ballot;
        }
        is_granted
    }

    /// Handles a Paxos accept of `next` as the successor of the roster `under`, and returns whether
    /// it accepted. The caller must ensure that the replica has caught up under that roster.
    pub(crate) fn handle_accept(&mut self, under: RosterId, ballot: u64, next: Roster) -> bool {
        let is_next = next.id().number == under.number + 1;
        let is_granted = self.votes_under(under) && is_next && ballot >= self.agreement.promised;
        if is_granted {
            self.agreement.promised = ballot;
            self.agreement.accepted = Some((ballot, next));
        }
        is_granted
    }

    /// Returns whether `roster` is the local replica's current roster, and the replica votes in it.
    pub(crate) fn votes_under(&self, roster: RosterId) -> bool {
        self.is_voting() && self.roster().id() == roster
    }

    /// Confirms a purge of tombstones by raising the floor to `horizon`, the greatest of their
    /// stamps. Returns `false` and changes nothing unless the replica is a voter, and holds the
    /// roster and the keepers of the `janitor`, which has checked their receipts.
    pub(crate) fn handle_confirm(&mut self, janitor: &Badge, horizon: Timestamp) -> bool {
        let is_confirmed = self.is_voting() && self.agrees(janitor);
        if is_confirmed {
            self.raise_floor(horizon);
        }
        is_confirmed
    }

    /// Raises the floor, and notes an absence for every node outside the roster.
    pub(crate) fn raise_floor(&mut self, floor: Timestamp) {
        let roster = &self.agreement.roster;
        self.ledger.raise_floor(floor, |id| roster.lists(id));
    }

    /// Records that the voter `id` has been absent since `since`, keeping an earlier recorded time.
    /// Returns the voter's record.
    pub(crate) fn note_away(&mut self, id: NodeId, since: WallTime) -> &mut Away {
        let away = self.agreement.away.entry(id).or_insert(Away { since, is_old_leaver: false });
        away.since = away.since.min(since);
        away
    }
}

/// The stored layout of an `Agreement`.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Written {
    storage: u64,
    roster: RosterClaim,
    keeps_all: bool,
    promised: u64,
    accepted: Option<(u64, RosterClaim)>,
    /// For each absent voter: its id, the wall time in nanoseconds since which it is absent, and
    /// [`Away::is_old_leaver`].
    away: Vec<(u64, u64, bool)>,
}

impl Agreement {
    /// Encodes the agreement for the storage.
    pub(crate) fn to_mark(&self) -> Bytes {
        let encode_away =
            |(id, away): (&NodeId, &Away)| (id.get(), away.since.as_nanos(), away.is_old_leaver);
        let written = Written {
            storage: self.storage.0,
            roster: self.roster.to_claim(),
            keeps_all: self.keeps_all,
            promised: self.promised,
            accepted: self.accepted.as_ref().map(|(ballot, next)| (*ballot, next.to_claim())),
            away: self.away.iter().map(encode_away).collect(),
        };

        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers and names in memory: nothing can fail"))
    }

    /// Decodes a stored agreement, or returns `None` if the bytes are invalid.
    pub(crate) fn from_mark(mark: Bytes) -> Option<Self> {
        let written = View::<Written>::new(mark).ok()?;
        let accepted = match written.accepted.as_ref() {
            Some(accepted) => Some((accepted.0.to_native(), accepted.1.check().ok()?)),
            None => None,
        };
        let decode_away = |entry: &rkyv::Archived<(u64, u64, bool)>| {
            let id = NodeId::new(entry.0.to_native());
            let since = WallTime::from_nanos(entry.1.to_native());
            (id, Away { since, is_old_leaver: entry.2 })
        };

        Some(Self {
            storage: StorageId(written.storage.to_native()),
            roster: written.roster.check().ok()?,
            keeps_all: written.keeps_all,
            promised: written.promised.to_native(),
            accepted,
            away: written.away.iter().map(decode_away).collect(),
        })
    }
}
