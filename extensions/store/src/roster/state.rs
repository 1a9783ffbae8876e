//! [`SavedState`]: the cluster state that a replica saves besides its documents, and the rules for
//! changing it (PROTOCOL.md §6.8.1, §6.8.3).
//!
//! A, B and C are the voters. A and B accept the addition of D, so that roster is chosen. Then B
//! restarts. If B had forgotten its acceptance, B and C could accept the addition of E instead. Two
//! different rosters would have the same number, and each could get successors of its own.
//!
//! The invariant is that a restart takes back nothing that the replica has told a peer: no promise,
//! no acceptance and no confirmation of a purge. Its roster is only ever replaced by a newer one.
//!
//! So the methods here change a copy of the state, which the caller saves before it acts on it. The
//! replica promises and accepts only while it votes, and only for the successor of its own roster.
//! It adopts any newer roster at once. If that roster lacks it, the replica becomes *joining*: it
//! does not vote until it has been added again and has caught up.
//!
//! A *lineage* is the random id of a chain of rosters. If two chains meet, their stores *merge*,
//! and the replicas with the lesser roster join the other store. A *participant* is a replica for
//! which purges wait. The *GC watermark* is the stamp up to which tombstones may have been purged.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp, View};

use super::founding::Stance;
use super::join::JoinMark;
use super::ledger::{Ledger, LedgerEntry};
use super::participants::SessionRecord;
use super::registry::PurgeRegistry;
use super::summary::{Phase, ReplicaSummary};
use super::{Lineage, RawRoster, Roster, RosterId, StorageId};

/// The name of the storage record (mark) that holds the [`Agreement`].
pub(crate) const MARK: &str = "v1.roster";

/// A replica's saved cluster state, in four marks (metadata records of the storage): the registry
/// of participants, the ledger, the agreement and the join progress.
///
/// The marks are saved in that order, and a crash can come between two of them. The ledger precedes
/// the agreement, so a voter that is added again is no longer flagged as removed when the roster
/// lists it. The join progress can lag, so [`SavedState::open`] marks the replica as joining if its
/// roster does not list it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SavedState {
    pub(crate) me: NodeId,
    pub(crate) registry: PurgeRegistry,
    pub(crate) ledger: Ledger,
    pub(crate) agreement: Agreement,
    pub(crate) join: JoinMark,
}

/// A replica's current roster (list of voters), and its Paxos acceptor state for the next roster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Agreement {
    pub(crate) storage: StorageId,
    pub(crate) roster: Roster,
    /// Whether the replica's latest join began with a lost merge: it adopted a roster of another
    /// lineage. Files of releases up to 0.1.4 have no participants, and so no other sign of a
    /// merge.
    pub(crate) keeps_all: bool,
    /// The greatest Paxos ballot that the replica has promised or accepted under `roster`.
    pub(crate) promised: u64,
    /// The latest successor of `roster` that the replica has accepted, with its ballot.
    pub(crate) accepted: Option<(u64, Roster)>,
    /// The voters and participants that are not live, each with the time since which it is away.
    pub(crate) away: BTreeMap<NodeId, Away>,
}

/// The record of a voter or participant that is not live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Away {
    pub(crate) since: WallTime,
    /// Whether the voter left a store that had no roster, so that it could not remove itself.
    pub(crate) is_legacy_leaver: bool,
}

impl SavedState {
    /// Builds the state from the records of a storage. Without a saved agreement, a joining replica
    /// gets the random storage id `drawn`. One that is not joining has run release 0.1.1 or 0.1.2,
    /// and gets `StorageId::UPGRADED`.
    pub(crate) fn open(
        me: NodeId,
        (ledger, agreement, join): (Ledger, Option<Agreement>, JoinMark),
        registry: Option<PurgeRegistry>,
        drawn: StorageId,
    ) -> Self {
        let storage = if join.is_joining { drawn } else { StorageId::UPGRADED };
        let agreement = agreement.unwrap_or(Agreement { storage, ..Agreement::default() });
        let registry = registry.unwrap_or_default();
        let mut state = Self { me, registry, ledger, agreement, join };

        // A crash may have come between saving the roster and saving the join mark.
        if state.roster().exists() && !state.is_in_roster() {
            state.join.is_joining = true;
        }

        state.upgrade_on_open();

        // A storage that has no record of its own even after the legacy rules is a new replica.
        if state.own_record() == SessionRecord::default() {
            state.note_own(SessionRecord::of_new_replica());
        }
        state
    }

    pub(crate) const fn roster(&self) -> &Roster {
        &self.agreement.roster
    }

    /// Returns whether the roster lists the local replica with its present storage.
    pub(crate) fn is_in_roster(&self) -> bool {
        self.roster().includes(self.me, self.agreement.storage)
    }

    /// Returns whether the local replica counts for a quorum: it is in the roster and not joining.
    pub(crate) fn is_voting(&self) -> bool {
        !self.join.is_joining && self.is_in_roster()
    }

    /// Returns the summary for outgoing messages. The caller provides `stance`, and the `phase`
    /// that applies unless the replica is joining, because they are not part of the saved state.
    pub(crate) fn summary(&self, phase: Phase, stance: Stance) -> ReplicaSummary {
        ReplicaSummary {
            phase: if self.join.is_joining { Phase::Joining } else { phase },
            storage: self.agreement.storage,
            roster: self.roster().id(),
            participants: self.participants().digest(),
            session: self.own_record().session,
            is_intact: self.is_intact(),
            stance,
        }
    }

    /// Returns whether the sender of `summary` holds the local roster and list of participants.
    pub(crate) fn agrees(&self, summary: &ReplicaSummary) -> bool {
        summary.holds(self.roster().id()) && self.shares_participants(summary)
    }

    /// Returns whether the sender of `summary` holds the local list of participants, by the hash in
    /// the summary.
    pub(crate) fn shares_participants(&self, summary: &ReplicaSummary) -> bool {
        summary.participants == self.participants().digest()
    }

    /// Returns whether the sender of `summary` does not vote, but is *intact*: every purge since it
    /// last voted has waited for it. Its claim counts only if both hold the same list of
    /// participants, because it may otherwise not know that it was deregistered.
    pub(crate) fn is_intact_peer(&self, summary: &ReplicaSummary) -> bool {
        summary.is_intact && self.shares_participants(summary)
    }

    /// Returns the timestamp up to which documents from the sender `id` are refused because they
    /// could revive purged keys, or `None` if all are accepted (PROTOCOL.md §6.5.5). `generation`
    /// is the sender's own count of the purges that its storage reflects.
    pub(crate) fn watermark_for(
        &self,
        id: NodeId,
        summary: &ReplicaSummary,
        generation: u64,
    ) -> Option<Timestamp> {
        // Every purge has waited for this sender, so none of its documents can revive a key.
        if self.is_intact_peer(summary) {
            return None;
        }

        // A sender that does not vote in the local roster may have missed any purge.
        let roster = self.roster();
        if roster.exists() && !summary.counts_in(roster, id) {
            return Some(self.ledger.watermark);
        }

        // A voter has missed a purge only if it was restored from an old copy (§6.5.9), or if a
        // legacy store has purged without it (§6.9.5). It then shows a lower generation than the
        // ledger has for it.
        let missed = self.ledger.get(id).missed;
        (generation < missed.generation).then_some(missed.horizon)
    }

    /// Adopts `roster` if it is newer than the current one, and resets the Paxos state. The replica
    /// becomes joining if `roster` does not list it (PROTOCOL.md §6.8.1).
    pub(crate) fn handle_roster(&mut self, roster: &Roster) {
        // Rosters arrive repeatedly and in any order.
        if roster.id() <= self.roster().id() {
            return;
        }

        let lineage = roster.id().lineage;
        let former_lineage = self.lineage_of_store();
        if !self.join.is_joining && !roster.includes(self.me, self.agreement.storage) {
            self.prepare_for_removal(lineage);
        }

        // Promises and acceptances were about the successor of the former roster.
        let former = std::mem::replace(&mut self.agreement.roster, roster.clone());
        self.agreement.promised = 0;
        self.agreement.accepted = None;
        self.reset_added_voters(&former);

        if !self.is_in_roster() {
            // Purges can go on without a replica outside the roster, so it must catch up to vote.
            self.start_joining();
            let has_lost_merge = former_lineage.is_some_and(|former| former != lineage);
            self.agreement.keeps_all |= has_lost_merge;
        } else if self.is_founder_of(lineage, former_lineage) {
            // A founder has missed no purge of the new store, so it votes at once.
            self.finish_joining();
        }
    }

    /// Returns the lineage of the store that the replica belongs to, if any. One that has finished
    /// joining without a roster belongs to a legacy store.
    fn lineage_of_store(&self) -> Option<Lineage> {
        if self.roster().exists() {
            return Some(self.roster().id().lineage);
        }
        if self.join.is_joining { None } else { Some(Lineage::UPGRADED) }
    }

    /// Updates the records of a voter that is about to adopt a roster of `lineage` without itself.
    fn prepare_for_removal(&mut self, lineage: Lineage) {
        // The saved times of absence are outdated, because those replicas may have come and gone
        // since this one was removed.
        self.agreement.away.retain(|_, away| away.is_legacy_leaver);

        // Another lineage means that the local store loses a merge. Its voters may hold the only
        // copies of writes, so they must be participants before their roster is replaced
        // (PROTOCOL.md §6.9.6).
        if lineage != self.roster().id().lineage {
            self.register_legacy_voters();
        }
    }

    /// Returns whether the replica is a founder of the store with `lineage`. Call it only if a
    /// roster of that store includes the replica.
    fn is_founder_of(&self, lineage: Lineage, former_lineage: Option<Lineage>) -> bool {
        // An upgrade goes on with an existing store, whose purges the replica may have missed.
        let is_other_store = lineage != Lineage::UPGRADED && former_lineage != Some(lineage);
        // A new replica is not a participant yet, so it must join first (PROTOCOL.md §6.9.7).
        is_other_store && !self.is_new()
    }

    /// Clears the ledger's flags and missed purges for the voters that the roster `former` did not
    /// include, because those records are from before their addition.
    fn reset_added_voters(&mut self, former: &Roster) {
        let Agreement { roster, away, .. } = &mut self.agreement;
        for (&id, voter) in roster.voters() {
            if id == self.me || former.includes(id, voter.storage) {
                continue;
            }

            // A legacy store's first roster adds nobody, so the known nodes keep their records of
            // leaves and missed purges. Only the flags of a removal are cleared, because the roster
            // contradicts them.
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
        self.note_promotion();
        self.ledger.generation = self.ledger.generation.max(self.ledger.own.generation);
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

    /// Confirms a purge by raising the watermark to `purge_stamp`, the greatest stamp of its
    /// tombstones. Returns `false` and changes nothing unless the replica votes, and holds the same
    /// roster and participants as the coordinator `sender`. With another list, the coordinator may
    /// have overlooked a participant for which the purge must wait.
    pub(crate) fn handle_confirm(
        &mut self,
        sender: &ReplicaSummary,
        purge_stamp: Timestamp,
    ) -> bool {
        let is_confirmed = self.is_voting() && self.agrees(sender);
        if is_confirmed {
            self.raise_watermark(purge_stamp);
        }
        is_confirmed
    }

    /// Raises the watermark, and notes a missed purge for every node outside the roster.
    pub(crate) fn raise_watermark(&mut self, watermark: Timestamp) {
        let roster = &self.agreement.roster;
        self.ledger.raise_watermark(watermark, |id| roster.lists(id));
    }

    /// Records that the voter `id` has been absent since `since`, keeping an earlier recorded time.
    /// Returns the voter's record.
    pub(crate) fn note_away(&mut self, id: NodeId, since: WallTime) -> &mut Away {
        let away = self.agreement.away.entry(id).or_insert(Away { since, is_legacy_leaver: false });
        away.since = away.since.min(since);
        away
    }
}

/// The stored layout of an `Agreement`.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct StoredAgreement {
    storage: u64,
    roster: RawRoster,
    keeps_all: bool,
    promised: u64,
    accepted: Option<(u64, RawRoster)>,
    /// For each absent voter: its id, the wall time in nanoseconds since which it is absent, and
    /// [`Away::is_legacy_leaver`].
    away: Vec<(u64, u64, bool)>,
}

impl Agreement {
    /// Encodes the agreement for the storage.
    pub(crate) fn to_mark(&self) -> Bytes {
        let encode_away =
            |(id, away): (&NodeId, &Away)| (id.get(), away.since.as_nanos(), away.is_legacy_leaver);
        let written = StoredAgreement {
            storage: self.storage.0,
            roster: self.roster.to_raw(),
            keeps_all: self.keeps_all,
            promised: self.promised,
            accepted: self.accepted.as_ref().map(|(ballot, next)| (*ballot, next.to_raw())),
            away: self.away.iter().map(encode_away).collect(),
        };

        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers and names in memory: nothing can fail"))
    }

    /// Decodes a stored agreement, or returns `None` if the bytes are invalid.
    pub(crate) fn from_mark(mark: Bytes) -> Option<Self> {
        let written = View::<StoredAgreement>::new(mark).ok()?;
        let accepted = match written.accepted.as_ref() {
            Some(accepted) => Some((accepted.0.to_native(), accepted.1.check().ok()?)),
            None => None,
        };
        let decode_away = |entry: &rkyv::Archived<(u64, u64, bool)>| {
            let id = NodeId::new(entry.0.to_native());
            let since = WallTime::from_nanos(entry.1.to_native());
            (id, Away { since, is_legacy_leaver: entry.2 })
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
