//! [`ReplicaSummary`]: the header in which a replica's messages carry its phase, its storage id and
//! the id of its roster (PROTOCOL.md §6.8.2).
//!
//! A, B and C are the voters. While A is cut off, D and E are added, and C, D and E store `k` at
//! `Quorum`. A then reaches B, and reads `k`. A and B are a majority of the roster that A knows,
//! and both lack `k`.
//!
//! The invariant is that all answers of one quorum come from voters of one roster. So an answer
//! counts only if its summary shows the receiver's own roster, the storage that this roster lists
//! for the sender, and that the sender has finished joining. B's summary shows a newer roster, so A
//! adopts that one and reads again.
//!
//! The summary also has a hash of the sender's list of *participants*, the replicas for which
//! purges wait, because a purge needs equal lists too.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::NodeId;
use chinwag::client::Headers;
use chinwag::extension::Permission;

use super::founding::Stance;
use super::participants::ReplicaId;
use super::raw::Invalid;
use super::{Lineage, Roster, RosterId, StorageId};
use crate::model::limits::GENERATION_MAX;

/// The name of the message header that carries the sender's summary.
pub(crate) const HEADER: &str = "roster";

/// The offset of the flags. One byte for the phase and four little-endian `u64`s come first.
const FLAGS_AT: usize = 1 + 4 * size_of::<u64>();
/// The length of the summary header. Two more `u64`s follow the byte of flags.
const LEN: usize = FLAGS_AT + 1 + 2 * size_of::<u64>();

/// The flag for [`ReplicaSummary::is_intact`].
const INTACT: u8 = 1;
/// The flags for [`ReplicaSummary::stance`]. Release 0.2.0 knows only the first. So a replica of
/// that release never waits for a peer that awaits a permit, and its peers take it to be on files.
const MAY_FOUND: u8 = 2;
const AWAITS_PERMIT: u8 = 4;
const IN_MEMORY: u8 = 8;

/// A replica's progress from joining to being a voter that has caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The replica is joining, and does not vote yet.
    Joining,
    /// The replica has finished joining, but has not caught up with its peers since it started.
    Behind,
    Ready,
}

/// The summary of a replica's state that its messages carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaSummary {
    pub(crate) phase: Phase,
    pub(crate) storage: StorageId,
    /// The roster that the sender has saved.
    pub(crate) roster: RosterId,
    /// The digest of the sender's list of participants.
    pub(crate) participants: u64,
    /// The number of the sender's latest session in that list.
    pub(crate) session: u64,
    /// Whether the sender has lost its vote, but by that list every purge has still waited for it.
    pub(crate) is_intact: bool,
    /// The facts that decide whether the sender may found a new store.
    pub(crate) stance: Stance,
}

impl ReplicaSummary {
    /// Parses the sender's summary from a message's headers.
    pub(crate) fn of(headers: &Headers) -> Result<Self, Invalid> {
        headers.get(HEADER).and_then(Self::parse).ok_or(Invalid("the header `roster`"))
    }

    /// Decodes the value of the header `roster`, or returns `None` if it is invalid. Trailing bytes
    /// are ignored, so that later releases can add fields.
    pub(super) fn parse(header: &[u8]) -> Option<Self> {
        let (phase, rest) = header.split_first()?;
        let phase = match phase {
            b'j' => Phase::Joining,
            b'b' => Phase::Behind,
            b'r' => Phase::Ready,
            _ => return None,
        };

        let [storage, number, lineage, digest] =
            rest.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        let (flags, rest) = header.get(FLAGS_AT..)?.split_first()?;
        let [participants, session] = rest.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        if session > GENERATION_MAX {
            return None;
        }

        let permission = match flags & (MAY_FOUND | AWAITS_PERMIT) {
            0 => Permission::Forbidden,
            AWAITS_PERMIT => Permission::Awaited,
            _ => Permission::Allowed,
        };

        Some(Self {
            phase,
            storage: StorageId(storage),
            roster: RosterId { number, lineage: Lineage(lineage), digest },
            participants,
            session,
            is_intact: flags & INTACT != 0,
            stance: Stance { permission, is_in_memory: flags & IN_MEMORY != 0 },
        })
    }

    /// Encodes the summary as the value of the header `roster`.
    pub(crate) fn to_header(self) -> [u8; LEN] {
        let mut header = [0; LEN];
        header[0] = match self.phase {
            Phase::Joining => b'j',
            Phase::Behind => b'b',
            Phase::Ready => b'r',
        };

        let ids = [self.storage.0, self.roster.number, self.roster.lineage.0, self.roster.digest];
        header[1..FLAGS_AT].copy_from_slice(ids.map(u64::to_le_bytes).as_flattened());

        let permission = match self.stance.permission {
            Permission::Allowed | Permission::Granted => MAY_FOUND,
            Permission::Awaited => AWAITS_PERMIT,
            Permission::Forbidden => 0,
        };
        let in_memory = u8::from(self.stance.is_in_memory) * IN_MEMORY;
        header[FLAGS_AT] = u8::from(self.is_intact) * INTACT + permission + in_memory;

        let registry = [self.participants, self.session];
        header[FLAGS_AT + 1..].copy_from_slice(registry.map(u64::to_le_bytes).as_flattened());
        header
    }

    /// Returns the replica id of the sender `id`.
    pub(crate) const fn replica_id(&self, id: NodeId) -> ReplicaId {
        ReplicaId { id, storage: self.storage }
    }

    pub(crate) const fn is_joining(&self) -> bool {
        matches!(self.phase, Phase::Joining)
    }

    /// Returns whether the sender's current roster is `roster`.
    pub(crate) fn holds(&self, roster: RosterId) -> bool {
        self.roster == roster
    }

    /// Returns whether `roster` lists the sender `id` with its current storage, and the sender is
    /// not joining.
    pub(crate) fn votes_in(&self, roster: &Roster, id: NodeId) -> bool {
        roster.includes(id, self.storage) && !self.is_joining()
    }

    /// Returns whether the answer of the sender `id` counts for a quorum: the sender holds
    /// `roster`, is a voter in it, and is not joining.
    pub(crate) fn counts_in(&self, roster: &Roster, id: NodeId) -> bool {
        self.holds(roster.id()) && self.votes_in(roster, id)
    }
}
