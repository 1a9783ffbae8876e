//! Decides which replicas are *voters*, whose answers count for a quorum (PROTOCOL.md §6.8), and
//! for which replicas a purge of tombstones waits (§6.10). This layer has no clock and does no I/O.
//!
//! A, B and C are the voters, and A and B store `k` at `Quorum`. A restarts with an empty disk. If
//! a vote belonged to the node id, A and C would now form a majority that lacks `k`.
//!
//! The invariant is that each majority of the voters includes a holder of every `Quorum` write, as
//! long as fewer than half of them are forgotten or lose their disks.
//!
//! So the *roster*, the list of voters, names each voter by its node id and by a random id of its
//! storage. An emptied replica has a new storage id, and must copy the documents before it votes
//! again. Rosters are numbered, and each differs from the previous one in one voter, so that their
//! majorities overlap. The voters agree on each step by Paxos.
//!
//! | type | job |
//! |---|---|
//! | [`Roster`] | the numbered list of voters on which replicas agree |
//! | [`participants::Participants`] | the replicas for which purges wait, voters or not |
//! | [`receipts::Receipts`] | the tombstones that each participant is known to hold |
//! | [`state::SavedState`] | one replica's saved state, and its Paxos acceptor rules |
//! | [`summary::ReplicaSummary`] | a header with the sender's phase, storage id and roster id |
//! | [`replica_set::ReplicaSet`] | the saved state and live replicas; decides quorums and changes |
//!
//! The [glossary](crate::glossary) defines the other terms.

pub(crate) mod changes;
pub(crate) mod clocks;
pub(crate) mod count;
mod deregistration;
pub(crate) mod founding;
pub(crate) mod join;
pub(crate) mod ledger;
mod legacy;
pub(crate) mod old_copy;
pub(crate) mod participants;
pub(crate) mod raw;
pub(crate) mod receipts;
pub(crate) mod registry;
mod remedies;
mod removal;
pub(crate) mod replica_set;
pub(crate) mod state;
pub(crate) mod summary;
pub(crate) mod vetting;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use chinwag::protocol::id::fnv1a;
use chinwag::protocol::rng::mix;
use chinwag::{NodeId, message};

use crate::model::limits::ROSTER_MAX;
use participants::ReplicaId;
use raw::{Invalid, RawCounter};

/// A numbered list of the voters: the replicas that count for a quorum. The default has the number
/// 0 and means that there is no roster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roster {
    id: RosterId,
    voters: BTreeMap<NodeId, VoterEntry>,
}

/// The identity of a roster, ordered by its fields. A roster with a greater id replaces one with a
/// lesser id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RosterId {
    pub(crate) number: u64,
    pub(crate) lineage: Lineage,
    /// A hash of the voters. It orders two rosters that were made without a common majority.
    pub(crate) digest: u64,
}

/// The random id of a chain of rosters, called their lineage. Within one chain, each roster was
/// agreed by the voters of the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lineage(pub(crate) u64);

impl Lineage {
    /// The lineage of the rosters of a store that was created by release 0.1.1 or 0.1.2.
    pub(crate) const UPGRADED: Self = Self(0);

    /// Makes a lineage from a random number. The result is never [`Lineage::UPGRADED`].
    pub(crate) const fn drawn(random: u64) -> Self {
        Self(random | 1)
    }
}

/// The random id of a storage. An emptied storage gets a new id, and so counts as a new replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StorageId(pub(crate) u64);

impl StorageId {
    /// The id of every storage that was created by release 0.1.1 or 0.1.2.
    pub(crate) const UPGRADED: Self = Self(0);

    /// Makes an id from a random number. The result is never [`StorageId::UPGRADED`].
    pub(crate) const fn drawn(random: u64) -> Self {
        Self(random | 1)
    }
}

/// A replica's entry in a roster: its storage id and its data centre.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterEntry {
    pub(crate) storage: StorageId,
    /// The voter's data centre. `None` for a replica of release 0.1.1 or 0.1.2 that was absent when
    /// the first roster was created.
    pub(crate) data_center: Option<Arc<str>>,
}

impl VoterEntry {
    /// Returns the hash of the voter's data centre, or [`DataCenterId::UNKNOWN`].
    pub(crate) fn dc(&self) -> DataCenterId {
        let Some(name) = &self.data_center else { return DataCenterId::UNKNOWN };
        DataCenterId(fnv1a(name.as_bytes()))
    }
}

/// The hash of a data centre's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataCenterId(pub(crate) u64);

impl DataCenterId {
    pub(crate) const UNKNOWN: Self = Self(0);
}

/// The difference between a roster and the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RosterChange {
    /// Adds a voter, or corrects its data centre.
    Add(NodeId, VoterEntry),
    Remove(NodeId),
}

impl Roster {
    /// Creates a roster. Its id includes a hash of the voters, so that two different rosters with
    /// the same number and lineage still have an order.
    pub(crate) fn new(number: u64, lineage: Lineage, voters: BTreeMap<NodeId, VoterEntry>) -> Self {
        let mut digest = 0;
        for (id, voter) in &voters {
            for field in [id.get(), voter.storage.0, voter.dc().0] {
                digest = mix(digest ^ field);
            }
        }

        Self { id: RosterId { number, lineage, digest }, voters }
    }

    pub(crate) const fn id(&self) -> RosterId {
        self.id
    }

    pub(crate) const fn exists(&self) -> bool {
        self.id.number > 0
    }

    /// Returns whether the roster descends from that of a [`legacy`] store.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.id.lineage == Lineage::UPGRADED
    }

    pub(crate) const fn voters(&self) -> &BTreeMap<NodeId, VoterEntry> {
        &self.voters
    }

    /// Returns the number of voters.
    pub(crate) fn size(&self) -> usize {
        self.voters.len()
    }

    /// Returns the ids of the voters, in ascending order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.voters.keys().copied()
    }

    /// Returns whether a voter has the node id `id`, with whichever storage.
    pub(crate) fn lists(&self, id: NodeId) -> bool {
        self.voters.contains_key(&id)
    }

    /// Returns the node id and the storage id of each voter.
    pub(crate) fn replica_ids(&self) -> impl Iterator<Item = ReplicaId> {
        self.voters.iter().map(|(id, voter)| ReplicaId { id: *id, storage: voter.storage })
    }

    /// Returns the node id and the storage id of the voter `id`, if there is one.
    pub(crate) fn replica_id(&self, id: NodeId) -> Option<ReplicaId> {
        Some(ReplicaId { id, storage: self.voters.get(&id)?.storage })
    }

    /// Returns the voters that are known to be in `data_center`.
    pub(crate) fn voters_in(&self, data_center: &str) -> impl Iterator<Item = NodeId> {
        let voters = self.voters.iter();
        let local =
            voters.filter(move |(_, voter)| voter.data_center.as_deref() == Some(data_center));
        local.map(|(id, _)| *id)
    }

    /// Returns whether the replica with this id and storage is a voter.
    pub(crate) fn includes(&self, id: NodeId, storage: StorageId) -> bool {
        self.voters.get(&id).is_some_and(|voter| voter.storage == storage)
    }

    /// Returns the next roster: this one with `change` applied, the next number, and `lineage`. The
    /// caller passes this roster's own lineage, unless most of its voters are gone (PROTOCOL.md
    /// §6.8.4).
    ///
    /// Only one voter changes, so each majority of this roster overlaps each majority of the next.
    /// The result is only a proposal, and the caller decides whether `change` is allowed.
    pub(crate) fn next(&self, change: RosterChange, lineage: Lineage) -> Self {
        let mut voters = self.voters.clone();
        match change {
            RosterChange::Add(id, voter) => voters.insert(id, voter),
            RosterChange::Remove(id) => voters.remove(&id),
        };

        Self::new(self.id.number + 1, lineage, voters)
    }

    /// Returns the roster in serialized form.
    pub(crate) fn to_raw(&self) -> RawRoster {
        let voter = |(id, voter): (&NodeId, &VoterEntry)| {
            (id.get(), voter.storage.0, voter.data_center.as_deref().map(str::to_owned))
        };

        let number = self.id.number.into();
        let lineage = self.id.lineage.0;
        RawRoster { number, lineage, voters: self.voters.iter().map(voter).collect() }
    }
}

/// Returns whether `count` is more than half of `total`.
const fn is_majority(count: usize, total: usize) -> bool {
    2 * count > total
}

/// Lists the ids of the voters.
impl fmt::Display for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.voters.keys().map(NodeId::to_string).collect();
        f.write_str(&ids.join(", "))
    }
}

/// A roster in serialized form, for a message or the storage. It is not yet validated.
#[message]
#[derive(Clone, Debug)]
pub(crate) struct RawRoster {
    pub(crate) number: RawCounter,
    #[layout(rename = "origin")]
    pub(crate) lineage: u64,
    /// The id, storage and data centre of each voter.
    pub(crate) voters: Vec<(u64, u64, Option<String>)>,
}

/// The maximum length of a data centre's name, in bytes. It equals the limit of a node's metadata.
const DATA_CENTER_LEN_MAX: usize = 512;

impl ArchivedRawRoster {
    /// Validates a roster. The number 0 stands for no roster, and only that one has no voters.
    pub(crate) fn check(&self) -> Result<Roster, Invalid> {
        let number = self.number.check("the number of the roster")?;
        if self.voters.len() > ROSTER_MAX || self.voters.is_empty() != (number == 0) {
            return Err(Invalid("the number of voters"));
        }
        if number == 0 {
            return Ok(Roster::default());
        }

        let mut voters = BTreeMap::new();
        for voter in self.voters.iter() {
            // The tuple is (node id, storage id, data centre).
            let data_center: Option<Arc<str>> = voter.2.as_ref().map(|name| name.as_str().into());
            if data_center.as_ref().is_some_and(|name| name.len() > DATA_CENTER_LEN_MAX) {
                return Err(Invalid("the name of a data centre"));
            }

            let storage = StorageId(voter.1.to_native());
            voters.insert(NodeId::new(voter.0.to_native()), VoterEntry { storage, data_center });
        }
        Ok(Roster::new(number, Lineage(self.lineage.to_native()), voters))
    }
}

#[cfg(test)]
mod tests;
