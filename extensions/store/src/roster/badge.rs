//! [`Badge`]: the sender's phase, storage id and roster id, sent in a message header
//! (PROTOCOL.md §6.8.2).
//!
//! The [glossary](crate::glossary) defines the terms.
//!
//! Releases 0.1.1 and 0.1.2 send no badge, so their *holder* is unknown. Releases up to 0.1.4 know
//! no keepers, so their badge has no *suffix*.

use chinwag::NodeId;
use chinwag::client::Headers;

use super::claims::Invalid;
use super::keepers::KeeperId;
use super::{Origin, Roster, RosterId, StorageId, ledger};
use crate::model::limits::GENERATION_MAX;

/// The name of the message header that carries the sender's badge.
pub(crate) const HEADER: &str = "roster";

/// The length of a badge without its suffix: one byte for the phase, and four little-endian `u64`s.
const SUFFIX_AT: usize = 1 + 4 * size_of::<u64>();
/// The length of the badge header. The suffix has one byte of flags, and two more `u64`s.
const LEN: usize = SUFFIX_AT + 1 + 2 * size_of::<u64>();

/// The flag for [`Suffix::is_intact`].
const INTACT: u8 = 1;
/// The flag for [`Suffix::may_found`].
const MAY_FOUND: u8 = 2;

/// A replica's progress from joining to being a voter that has caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The replica is joining, and does not vote yet.
    Joining,
    /// The replica runs release 0.1.2, has accepted writes alone, and does not vote yet.
    Founding,
    /// The replica has finished joining, but has not caught up with its peers since it started.
    Behind,
    Ready,
}

/// Whether a replica has caught up since its start, and so is ready.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CatchUp {
    Pending,
    Done,
}

/// The summary of a replica's state that its messages carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Badge {
    pub(crate) phase: Phase,
    /// The sender's storage id and roster id. `None` for a replica of release 0.1.1 or 0.1.2.
    pub(crate) holder: Option<Holder>,
    /// `None` for a replica of release 0.1.4 or earlier.
    pub(crate) suffix: Option<Suffix>,
}

/// The fields at the end of a badge, which releases up to 0.1.4 neither send nor read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Suffix {
    /// The digest of the sender's list of keepers.
    pub(crate) keepers: u64,
    /// The number of the sender's latest term in that list.
    pub(crate) term: u64,
    /// Whether the sender is, by that list, a keeper that no purge has passed by.
    pub(crate) is_intact: bool,
    /// Whether the sender's settings let it found a store.
    pub(crate) may_found: bool,
}

impl Suffix {
    /// Decodes the bytes after the holder, or returns `None` if they are too few.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (flags, rest) = bytes.split_first()?;
        let [keepers, term] = rest.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        Some(Self {
            keepers,
            term,
            is_intact: flags & INTACT != 0,
            may_found: flags & MAY_FOUND != 0,
        })
    }
}

/// The id of a replica's storage, and the id of the roster saved in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) storage: StorageId,
    pub(crate) roster: RosterId,
}

impl Badge {
    /// Parses the sender's badge from a message's headers. Without the header `roster`, the sender
    /// runs release 0.1.1 or 0.1.2, and only its phase is read. Trailing bytes are ignored, so that
    /// later releases can add fields.
    pub(crate) fn of(headers: &Headers) -> Result<Self, Invalid> {
        if let Some(header) = headers.get(HEADER) {
            return Self::parse(header).ok_or(Invalid("the header `roster`"));
        }

        let phase = match headers.get(ledger::HEADER).and_then(<[u8]>::first) {
            Some(b'j' | b'e') => Phase::Joining,
            Some(b'f') => Phase::Founding,
            _ => Phase::Ready,
        };
        Ok(Self { phase, holder: None, suffix: None })
    }

    /// Decodes the value of the header `roster`, or returns `None` if it is invalid.
    pub(super) fn parse(header: &[u8]) -> Option<Self> {
        let (phase, rest) = header.split_first()?;
        let phase = match phase {
            b'j' => Phase::Joining,
            b'b' => Phase::Behind,
            b'r' => Phase::Ready,
            _ => return None,
        };

        let [storage, number, origin, digest] =
            rest.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        let roster = RosterId { number, origin: Origin(origin), digest };
        let holder = Some(Holder { storage: StorageId(storage), roster });

        let suffix = header.get(SUFFIX_AT..).and_then(Suffix::parse);
        if suffix.is_some_and(|suffix| suffix.term > GENERATION_MAX) {
            return None;
        }
        Some(Self { phase, holder, suffix })
    }

    /// Encodes the badge as the value of the header `roster`.
    pub(crate) fn to_header(self) -> [u8; LEN] {
        let mut header = [0; LEN];
        header[0] = match self.phase {
            Phase::Joining | Phase::Founding => b'j',
            Phase::Behind => b'b',
            Phase::Ready => b'r',
        };

        if let Some(Holder { storage, roster }) = self.holder {
            let numbers = [storage.0, roster.number, roster.origin.0, roster.digest];
            header[1..SUFFIX_AT].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        }

        if let Some(Suffix { keepers, term, is_intact, may_found }) = self.suffix {
            header[SUFFIX_AT] = u8::from(is_intact) * INTACT + u8::from(may_found) * MAY_FOUND;
            header[SUFFIX_AT + 1..]
                .copy_from_slice([keepers, term].map(u64::to_le_bytes).as_flattened());
        }
        header
    }

    /// Returns the keeper id and the term of the sender `id`, unless it runs 0.1.4 or earlier.
    pub(crate) fn keeper(&self, id: NodeId) -> Option<(KeeperId, u64)> {
        Some((KeeperId { id, storage: self.holder?.storage }, self.suffix?.term))
    }

    pub(crate) const fn is_joining(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::Founding)
    }

    /// Returns whether the sender's current roster is `roster`. Always true for a replica of
    /// release 0.1.1 or 0.1.2, which has no roster.
    pub(crate) fn holds(&self, roster: RosterId) -> bool {
        self.holder.is_none_or(|holder| holder.roster == roster)
    }

    /// Returns whether `roster` lists the sender `id` with its current storage, and the sender is
    /// not joining.
    pub(crate) fn votes_in(&self, roster: &Roster, id: NodeId) -> bool {
        let Some(voter) = roster.voters().get(&id) else { return false };
        // A replica of 0.1.1 or 0.1.2 names no storage, so its node id must do.
        let is_seated = self.holder.is_none_or(|holder| holder.storage == voter.storage);
        is_seated && !self.is_joining()
    }

    /// Returns whether the answer of the sender `id` counts for a quorum: the sender holds
    /// `roster`, is a voter in it, and is not joining.
    pub(crate) fn counts_in(&self, roster: &Roster, id: NodeId) -> bool {
        self.holds(roster.id()) && self.votes_in(roster, id)
    }
}
