//! [`PurgeRegistry`]: a replica's saved list of *participants*, the replicas for which purges wait,
//! and the entries that the replica makes in that list (PROTOCOL.md §6.10).
//!
//! C was *deregistered*, so purges no longer wait for it. It restarts behind a partition, and
//! writes `k` at `None`. A and B cannot know that, and their *GC watermark*, the stamp up to which
//! they may have purged, passes `k`. When C joins, it must drop its old documents that A and B
//! lack, because those may be deleted keys. By its stamp alone, `k` would be dropped with them.
//!
//! The invariant is that each write of a replica belongs to a *session*: a numbered period whose
//! start the replica has saved before the write. A session is *unsettled* until the replica has
//! handed over its documents or is deregistered, and the watermark spares the writes of unsettled
//! sessions. It also spares all documents of an *intact* participant, one that was not deregistered
//! since it began to vote.
//!
//! So each start begins a session above the stamps of the replica's stored writes, and that
//! registers the replica again. Only a *new* replica, which has had no session, puts its first one
//! off until it is about to write or vote. If it dies while it copies, no purge waits for it.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp, View};

use super::changes::Intent;
use super::participants::{
    Participants, Promotion, RawRecords, ReplicaId, SESSION_BEFORE, SessionRecord, WriteSession,
};
use super::state::SavedState;
use super::summary::ReplicaSummary;
use super::{DataCenterId, VoterEntry};
use crate::model::document::Version;
use crate::model::limits::GENERATION_MAX;

/// The name of the storage record (mark) that holds the [`PurgeRegistry`].
pub(crate) const MARK: &str = "v1.keepers";

/// The most sessions whose starts a replica remembers. Each restart adds one, so the list needs a
/// limit. Beyond it the oldest start is dropped, and the watermark may then apply to the writes of
/// that session.
const SESSIONS_MAX: usize = 256;

/// The list of participants, and the local replica's own history as one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PurgeRegistry {
    pub(crate) participants: Participants,
    /// The replica's latest sessions, in order. Each start is kept, because news may yet arrive
    /// that the sessions before it are deregistered.
    pub(crate) sessions: Vec<WriteSession>,
    /// The time of the replica's latest finished hand-over. Zombie removal warns if it drops a
    /// newer document (PROTOCOL.md §6.5.6).
    pub(crate) handed_over_at: Timestamp,
}

impl SavedState {
    pub(crate) const fn participants(&self) -> &Participants {
        &self.registry.participants
    }

    pub(crate) const fn own_id(&self) -> ReplicaId {
        ReplicaId { id: self.me, storage: self.agreement.storage }
    }

    pub(crate) fn own_record(&self) -> SessionRecord {
        self.participants().record(self.own_id())
    }

    /// Merges `record` into the local replica's own record. Its numbers can only rise.
    pub(super) fn note_own(&mut self, record: SessionRecord) {
        self.registry.participants.merge(vec![(self.own_id(), record)]);
    }

    /// Returns the participants outside the roster. A purge needs their receipts.
    pub(crate) fn outside_roster(&self) -> impl Iterator<Item = (ReplicaId, SessionRecord)> {
        let open = self.participants().open();
        open.filter(|(participant, _)| !self.roster().includes(participant.id, participant.storage))
    }

    /// Begins the session of a start at `now`, unless the replica is new. `latest_write` is the
    /// greatest stamp of its own documents.
    pub(crate) fn handle_start(&mut self, now: Timestamp, latest_write: Timestamp) {
        // Stamps tell the sessions apart. The stored writes belong to earlier sessions, so this one
        // must begin above them even if the clock is behind now.
        let after_writes = Timestamp::from_raw(latest_write.get().saturating_add(1));
        let is_clock_behind = after_writes > now;

        // A new replica puts off its first session, which later begins at the wall clock. While the
        // clock is behind, that would be below the stored writes, so the session begins now.
        if !self.is_new() || is_clock_behind {
            self.begin_session(after_writes.max(now));
        }
    }

    /// Gives up the replica `id`, as a voter and as a participant.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.ledger.remove(id);
        self.deregister_node(id);
    }

    /// Lets purges go on without the participants that have the node id `id`.
    pub(crate) fn deregister_node(&mut self, id: NodeId) {
        self.deregister(|participant, _| participant.id == id);
    }

    /// Lets purges go on without the participants that `is_selected` selects. A later session
    /// registers such a replica again.
    pub(crate) fn deregister(&mut self, is_selected: impl Fn(ReplicaId, SessionRecord) -> bool) {
        let selected = self.participants().open().filter(|(id, record)| is_selected(*id, *record));
        let ended =
            selected.map(|(id, old)| (id, SessionRecord { deregistered: old.session, ..old }));
        self.registry.participants.merge(ended.collect());
    }

    /// Begins a session for the writes from the stamp `since` on, which makes the replica a
    /// participant (PROTOCOL.md §6.10.1).
    pub(crate) fn begin_session(&mut self, since: Timestamp) {
        let own = self.own_record();
        let number = own.session.max(own.settled()) + 1;
        // Peers would refuse a greater number.
        if number > GENERATION_MAX {
            return;
        }

        // Only the starts of unsettled sessions still matter. Sessions from `number` on were begun
        // under another node id, whose numbers do not apply here.
        let sessions = &mut self.registry.sessions;
        sessions.retain(|session| own.settled() < session.number && session.number < number);
        sessions.push(WriteSession { number, since });
        sessions.drain(..sessions.len().saturating_sub(SESSIONS_MAX));

        self.note_own(SessionRecord::of_session(number));
        self.advance_unsettled();
    }

    /// Returns whether the storage has had no session. It has then neither taken a write nor voted,
    /// so no purge has to wait for it (PROTOCOL.md §6.10.1).
    pub(crate) fn is_new(&self) -> bool {
        self.join.is_joining && self.registry.sessions.is_empty() && !self.own_record().is_open()
    }

    /// Makes a new replica a participant. Does nothing for any other.
    pub(crate) fn begin_first_session(&mut self, wall: WallTime) {
        if self.is_new() {
            self.begin_session(Timestamp::at(wall));
        }
    }

    /// Moves `unsettled` in the local replica's record to its first unsettled session, once the
    /// session named there is settled. Peers need the start of that session to tell which writes
    /// the watermark spares.
    fn advance_unsettled(&mut self) {
        let own = self.own_record();
        if own.has_unsettled_session() {
            return;
        }

        let next = self.registry.sessions.iter().find(|session| session.number > own.settled());
        if let Some(&unsettled) = next {
            self.note_own(SessionRecord { unsettled, ..own });
        }
    }

    /// Records that the replica votes, and has missed no purge. This deregisters the other node ids
    /// under which its disk has run, because purges now wait for that disk under the present id.
    pub(super) fn note_promotion(&mut self) {
        let me = self.own_id();
        let own = self.own_record();
        self.note_own(SessionRecord { promotion: self.promotion(self.me, own.session), ..own });
        self.deregister(|participant, _| participant != me && participant.shares_disk(me));
    }

    /// Returns the promotion of the replica `id` if it began to vote now, in its session `session`.
    pub(super) fn promotion(&self, id: NodeId, session: u64) -> Promotion {
        let roster = self.roster().id();
        let voter = self.roster().voters().get(&id);
        let dc = voter.map_or(DataCenterId::UNKNOWN, VoterEntry::dc);
        Promotion { session, roster: roster.number, lineage: roster.lineage, dc }
    }

    /// Returns whether the local replica has lost its vote, but every purge has still waited for
    /// it. None of its documents can then bring a deleted key back (PROTOCOL.md §6.10.4).
    pub(crate) fn is_intact(&self) -> bool {
        !self.is_voting() && self.records_of_own_disk().any(|(_, record)| record.is_intact())
    }

    /// Returns whether the local storage has ever belonged to a voter, under whichever node id.
    pub(crate) fn has_ever_voted(&self) -> bool {
        let mut voters = self.participants().records().filter(|(_, record)| record.has_voted());
        !self.join.is_joining || voters.any(|(voter, _)| voter.shares_disk(self.own_id()))
    }

    /// Returns the open records of the local storage, which may have run under several node ids.
    fn records_of_own_disk(&self) -> impl Iterator<Item = (ReplicaId, SessionRecord)> {
        self.participants().open().filter(|(participant, _)| participant.shares_disk(self.own_id()))
    }

    /// Returns whether the sender `id` wrote `version` itself, and still has to hand it over.
    pub(crate) fn is_unsettled_at(
        &self,
        id: NodeId,
        summary: &ReplicaSummary,
        version: Version,
    ) -> bool {
        // With different lists, the local one may lack a deregistration of the sender.
        self.shares_participants(summary)
            && self.participants().is_unsettled(summary.replica_id(id), version)
    }

    /// Merges records from another replica.
    pub(crate) fn handle_records(&mut self, records: Vec<(ReplicaId, SessionRecord)>) {
        for (participant, record) in &records {
            // With a later session, the participant may have run again since this replica saw it
            // go. So the time of its absence starts anew.
            let known = self.participants().record(*participant);
            if record.session > known.session.max(SESSION_BEFORE) {
                self.agreement.away.remove(&participant.id);
            }
        }

        self.registry.participants.merge(records);
        self.advance_unsettled();
    }

    /// Records that the replica has handed over its documents at `now` (PROTOCOL.md §6.10.3).
    pub(crate) fn note_hand_over(&mut self, now: Timestamp, intent: Intent) {
        // Only a voter or an intact participant can hand over everything. The documents of any
        // other replica are subject to the watermark, so some of them may not have reached a voter.
        if self.is_voting() || self.is_intact() {
            self.registry.handed_over_at = now;
        }

        let own = self.records_of_own_disk();
        let ended = own.map(|(id, old)| (id, SessionRecord { handed_over: old.session, ..old }));
        self.registry.participants.merge(ended.collect());

        if self.is_deregistered_by_hand_over(intent) {
            let me = self.own_id();
            self.deregister(|participant, _| participant.shares_disk(me));
        }
    }

    /// Returns whether purges may stop waiting for the local replica once it has handed over.
    fn is_deregistered_by_hand_over(&self, intent: Intent) -> bool {
        // Purges keep waiting for a replica that the roster lists, because it may vote again.
        if self.is_in_roster() {
            return false;
        }

        // Only a replica that retires gives up a data centre that has no voter left.
        intent == Intent::Retire || !self.stands_for_dc(self.own_record())
    }
}

/// The stored layout of a `PurgeRegistry`.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct StoredRegistry {
    participants: RawRecords,
    /// The number and the start of each session.
    sessions: Vec<(u64, u64)>,
    handed_over_at: u64,
    /// The ledger's watermark when the mark was saved.
    watermark: u64,
}

impl PurgeRegistry {
    /// Encodes the mark. It must be saved whenever `watermark` rises. A copy that lags behind the
    /// ledger is taken as a sign that a release up to 0.1.4 has run (PROTOCOL.md §6.9.6).
    pub(crate) fn to_mark(&self, watermark: Timestamp) -> Bytes {
        let sessions = self.sessions.iter().map(|session| (session.number, session.since.get()));
        let written = StoredRegistry {
            participants: self.participants.to_raw(),
            sessions: sessions.collect(),
            handed_over_at: self.handed_over_at.get(),
            watermark: watermark.get(),
        };

        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers in memory: nothing can fail"))
    }

    /// Decodes the mark and the watermark in it, or returns `None` if the bytes are invalid.
    pub(crate) fn from_mark(mark: Bytes) -> Option<(Self, Timestamp)> {
        let written = View::<StoredRegistry>::new(mark).ok()?;
        let decode_session = |session: &rkyv::Archived<(u64, u64)>| WriteSession {
            number: session.0.to_native(),
            since: Timestamp::from_raw(session.1.to_native()),
        };

        let registry = Self {
            participants: written.participants.check().ok()?,
            sessions: written.sessions.iter().map(decode_session).collect(),
            handed_over_at: Timestamp::from_raw(written.handed_over_at.to_native()),
        };
        Some((registry, Timestamp::from_raw(written.watermark.to_native())))
    }
}
