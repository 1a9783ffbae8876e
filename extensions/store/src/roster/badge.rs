//! [`Badge`]: what a message says of its sender (docs/protocol.md §6.8.2).

use chinwag::{Headers, NodeId};

use super::claims::Invalid;
use super::{Lineage, Roster, RosterId, StorageId, ledger};

/// The name of the header.
pub(crate) const HEADER: &str = "roster";

/// The bytes of the header: the phase, and four numbers in little-endian order.
const LEN: usize = 1 + 4 * size_of::<u64>();

/// How far a replica has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It does not vote.
    Joining,
    /// It runs 0.1.2, has taken writes alone, and does not vote yet.
    Founding,
    /// It votes, and has not caught up since it started.
    Behind,
    Ready,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Badge {
    pub(crate) phase: Phase,
    /// `None` for a replica of an earlier release.
    pub(crate) holder: Option<Holder>,
}

/// The storage of a replica, and the roster that it has saved there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) storage: StorageId,
    pub(crate) roster: RosterId,
}

impl Badge {
    /// Reads the headers of a message. Bytes after the known ones are left to later releases.
    pub(crate) fn of(headers: &Headers) -> Result<Self, Invalid> {
        if let Some(header) = headers.get(HEADER) {
            return Self::parse(header).ok_or(Invalid("the header `roster`"));
        }
        let phase = match headers.get(ledger::HEADER).and_then(<[u8]>::first) {
            Some(b'j' | b'e') => Phase::Joining,
            Some(b'f') => Phase::Founding,
            _ => Phase::Ready,
        };
        Ok(Self { phase, holder: None })
    }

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
        let roster = RosterId { number, origin: Lineage(origin), digest };
        Some(Self { phase, holder: Some(Holder { storage: StorageId(storage), roster }) })
    }

    /// Returns the header of the local replica's badge.
    pub(crate) fn to_header(self) -> [u8; LEN] {
        let mut header = [0; LEN];
        header[0] = match self.phase {
            Phase::Joining | Phase::Founding => b'j',
            Phase::Behind => b'b',
            Phase::Ready => b'r',
        };
        if let Some(Holder { storage, roster }) = self.holder {
            let numbers = [storage.0, roster.number, roster.origin.0, roster.digest];
            header[1..].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        }
        header
    }

    pub(crate) const fn is_joining(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::Founding)
    }

    /// Returns whether the sender holds this roster. A replica of an earlier release holds none,
    /// and passes for holding any.
    pub(crate) fn holds(&self, roster: RosterId) -> bool {
        self.holder.is_none_or(|holder| holder.roster == roster)
    }

    /// Returns whether the sender, whose id is `id`, is in `roster` and is not joining.
    pub(crate) fn votes_in(&self, roster: &Roster, id: NodeId) -> bool {
        let is_seated =
            |voter: &super::Voter| self.holder.is_none_or(|holder| holder.storage == voter.storage);
        !self.is_joining() && roster.voters().get(&id).is_some_and(is_seated)
    }

    /// Returns whether the sender's answer counts under `roster`.
    pub(crate) fn counts_in(&self, roster: &Roster, id: NodeId) -> bool {
        self.holds(roster.id()) && self.votes_in(roster, id)
    }
}
