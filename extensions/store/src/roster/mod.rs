//! Who counts (docs/protocol.md §6.8). This layer has no clock and does no I/O.
//!
//! | type | job |
//! |---|---|
//! | [`Roster`] | the numbered list of voters on which replicas agree |
//! | [`state::State`] | what one replica saves, and how it adopts, promises and accepts |
//! | [`badge::Badge`] | what a message says of its sender |
//! | [`census::Census`] | the saved state beside the live replicas; it decides counts and changes |

pub(crate) mod badge;
pub(crate) mod census;
pub(crate) mod changes;
pub(crate) mod claims;
pub(crate) mod clocks;
pub(crate) mod count;
pub(crate) mod join;
pub(crate) mod ledger;
pub(crate) mod state;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use chinwag::protocol::id::fnv1a;
use chinwag::protocol::rng::mix;
use chinwag::{NodeId, message};

use crate::model::limits::ROSTER_MAX;
use claims::{GenerationClaim, Invalid};

/// The voters of a store at one time. The default has the number 0, and stands for no roster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roster {
    id: RosterId,
    voters: BTreeMap<NodeId, Voter>,
}

/// The name of a roster. The greater one replaces the lesser.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RosterId {
    pub(crate) number: u64,
    pub(crate) origin: Lineage,
    /// A hash of the voters. It orders two rosters that were made without a common majority.
    pub(crate) digest: u64,
}

/// The origin of a roster. Rosters of one origin follow from each other by agreement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lineage(pub(crate) u64);

impl Lineage {
    /// The origin of a store that an earlier release began.
    pub(crate) const UPGRADED: Self = Self(0);

    /// Returns an origin that is not [`Lineage::UPGRADED`].
    pub(crate) const fn drawn(random: u64) -> Self {
        Self(random | 1)
    }
}

/// The random id of a storage. An emptied storage gets another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StorageId(pub(crate) u64);

impl StorageId {
    /// The id of every storage that an earlier release began.
    pub(crate) const UPGRADED: Self = Self(0);

    /// Returns an id that is not [`StorageId::UPGRADED`].
    pub(crate) const fn drawn(random: u64) -> Self {
        Self(random | 1)
    }
}

/// A replica in a roster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Voter {
    pub(crate) storage: StorageId,
    /// `None` for a replica of an earlier release that was absent at the founding.
    pub(crate) data_center: Option<Arc<str>>,
}

/// The difference between a roster and the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds a voter, or corrects its data centre.
    Seat(NodeId, Voter),
    Remove(NodeId),
}

impl Roster {
    pub(crate) fn new(number: u64, origin: Lineage, voters: BTreeMap<NodeId, Voter>) -> Self {
        let digest = voters.iter().fold(0, |digest, (id, voter)| {
            let site = voter.data_center.as_ref().map_or(0, |name| fnv1a(name.as_bytes()));
            [id.get(), voter.storage.0, site].into_iter().fold(digest, |sum, it| mix(sum ^ it))
        });
        Self { id: RosterId { number, origin, digest }, voters }
    }

    pub(crate) const fn id(&self) -> RosterId {
        self.id
    }

    pub(crate) const fn exists(&self) -> bool {
        self.id.number > 0
    }

    pub(crate) const fn voters(&self) -> &BTreeMap<NodeId, Voter> {
        &self.voters
    }

    /// Returns whether the replica with this id and storage is a voter.
    pub(crate) fn seats(&self, id: NodeId, storage: StorageId) -> bool {
        self.voters.get(&id).is_some_and(|voter| voter.storage == storage)
    }

    /// Returns the roster that follows this one by `change`.
    pub(crate) fn next(&self, change: Change, origin: Lineage) -> Self {
        let mut voters = self.voters.clone();
        match change {
            Change::Seat(id, voter) => voters.insert(id, voter),
            Change::Remove(id) => voters.remove(&id),
        };
        Self::new(self.id.number + 1, origin, voters)
    }

    pub(crate) fn to_claim(&self) -> RosterClaim {
        let voter = |(id, voter): (&NodeId, &Voter)| {
            (id.get(), voter.storage.0, voter.data_center.as_deref().map(str::to_owned))
        };
        let (number, origin) = (self.id.number.into(), self.id.origin.0);
        RosterClaim { number, origin, voters: self.voters.iter().map(voter).collect() }
    }
}

/// Lists the ids of the voters.
impl fmt::Display for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.voters.keys().map(NodeId::to_string).collect();
        f.write_str(&ids.join(", "))
    }
}

/// A roster in a message or a mark.
#[message]
#[derive(Clone, Debug)]
pub(crate) struct RosterClaim {
    pub(crate) number: GenerationClaim,
    pub(crate) origin: u64,
    /// The id, storage and data centre of each voter.
    pub(crate) voters: Vec<(u64, u64, Option<String>)>,
}

/// The most bytes of a data centre's name: all that a node's metadata holds.
const DATA_CENTER_LEN_MAX: usize = 512;

impl ArchivedRosterClaim {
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
            let data_center: Option<Arc<str>> = voter.2.as_ref().map(|name| name.as_str().into());
            if data_center.as_ref().is_some_and(|name| name.len() > DATA_CENTER_LEN_MAX) {
                return Err(Invalid("the name of a data centre"));
            }
            let storage = StorageId(voter.1.to_native());
            voters.insert(NodeId::new(voter.0.to_native()), Voter { storage, data_center });
        }
        Ok(Roster::new(number, Lineage(self.origin.to_native()), voters))
    }
}

#[cfg(test)]
mod tests;
