//! [`Ledger`]: the replicas that this one has met, and its floor (docs/protocol.md §6.1.4).
//!
//! The releases 0.1.1 and 0.1.2 count by it, so it keeps their layout and their absences (§6.9).

use std::collections::{BTreeMap, BTreeSet};

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp, View, message};

use crate::model::limits::{CLOCK_APART_MAX, GENERATION_MAX, ROSTER_MAX};
use crate::roster::claims::{Bounds, ClockClaim, GenerationClaim, Invalid, StampClaim, later};

/// The contents of the mark `roster`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    pub(crate) members: BTreeMap<NodeId, Standing>,
    /// The absence of all nodes that are not among `members`.
    pub(crate) rest: Absence,
    /// Of this replica itself, as others have reported it.
    pub(crate) own: Absence,
    /// The generation of `own` that this replica is cleansed of.
    pub(crate) cleansed: u64,
    /// The greatest stamp of a purged tombstone. Writes of this replica are past it.
    pub(crate) floor: Timestamp,
}

/// What is known of another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) absence: Absence,
    /// It left, and has not spoken as a replica since.
    pub(crate) has_left: bool,
    /// With `has_left`, it is removed or forgotten.
    pub(crate) is_lost: bool,
}

impl Standing {
    /// Returns whether it is no voter, or a voter that was forgotten. Both flags say so, which
    /// 0.1.1 reads as a leave.
    pub(crate) const fn is_removed(&self) -> bool {
        self.has_left && self.is_lost
    }
}

/// What was purged without a node (docs/protocol.md §6.9.5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Absence {
    /// How many purges, as far as is known: rises with each of them.
    pub(crate) generation: u64,
    /// The greatest stamp of what was purged: the horizon.
    pub(crate) horizon: Timestamp,
}

impl Absence {
    pub(crate) fn merge(&mut self, other: Self) {
        self.generation = self.generation.max(other.generation);
        self.horizon = self.horizon.max(other.horizon);
    }
}

/// Set in the mark of a node that has left.
const LEFT: u8 = 1;
/// Set in the mark of a node that was away for too long.
const LOST: u8 = 2;
/// Set beside [`LEFT`] while a node is not removed. A release without removals drops this flag, and
/// counts no leaver. Those that it has noted are therefore read as removed: counting them again
/// could end the quorum.
const WAITING: u8 = 4;

/// A ledger as it is stored.
#[derive(Clone, Debug, rkyv::Archive, rkyv::Serialize)]
struct Written {
    /// Node, generation and horizon of its absence, and [`LEFT`], [`LOST`] and [`WAITING`].
    members: Vec<(u64, u64, u64, u8)>,
    rest: (u64, u64),
    own: (u64, u64),
    cleansed: u64,
    floor: u64,
}

/// What a replica says of itself in an exchange: who has spoken to it, and what it has noted about
/// them.
#[message]
#[derive(Clone, Debug)]
pub(crate) struct LedgerClaim {
    pub(crate) members: Vec<(u64, AbsenceClaim)>,
    /// Those of them that have left, and have not spoken since.
    pub(crate) left: Vec<u64>,
    /// Of all that are not among `members`.
    pub(crate) rest: AbsenceClaim,
    pub(crate) is_cleansed: bool,
    /// The generation of its own absence that it is cleansed of.
    pub(crate) cleansed: GenerationClaim,
    pub(crate) floor: StampClaim,
    /// What its wall clock reads.
    pub(crate) wall: ClockClaim,
}

/// An absence as a peer says it.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct AbsenceClaim {
    pub(crate) generation: GenerationClaim,
    pub(crate) horizon: StampClaim,
}

impl From<Absence> for AbsenceClaim {
    fn from(Absence { generation, horizon }: Absence) -> Self {
        Self { generation: generation.into(), horizon: horizon.into() }
    }
}

impl ArchivedAbsenceClaim {
    pub(crate) fn check(&self, bounds: &Bounds, field: &'static str) -> Result<Absence, Invalid> {
        let generation = self.generation.check(field)?;
        Ok(Absence { generation, horizon: self.horizon.check_horizon(bounds, field)? })
    }
}

/// [`LedgerClaim`] after it was checked: the statement of one peer about itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Statement {
    pub(crate) members: BTreeMap<NodeId, Absence>,
    /// Those of them that have left.
    pub(crate) left: BTreeSet<NodeId>,
    /// Those of `left` that it has removed.
    pub(crate) removed: BTreeSet<NodeId>,
    pub(crate) rest: Absence,
    pub(crate) is_cleansed: bool,
    pub(crate) cleansed: u64,
    pub(crate) floor: Timestamp,
}

impl Statement {
    /// What the peer has noted about `node`.
    pub(crate) fn absence(&self, node: NodeId) -> Absence {
        self.members.get(&node).copied().unwrap_or(self.rest)
    }
}

impl ArchivedLedgerClaim {
    /// Checks a statement, whose sender has set the header [`HEADER`] to `header`.
    pub(crate) fn check(
        &self,
        bounds: &Bounds,
        header: Option<&[u8]>,
    ) -> Result<Statement, Invalid> {
        if self.members.len().max(self.left.len()) > ROSTER_MAX {
            return Err(Invalid("the number of nodes in the roster"));
        }
        let mut members = BTreeMap::new();
        for member in self.members.iter() {
            let absence = member.1.check(bounds, "an absence in the roster")?;
            members.insert(NodeId::new(member.0.to_native()), absence);
        }
        let mut left: BTreeSet<_> =
            self.left.iter().map(|node| NodeId::new(node.to_native())).collect();
        left.retain(|node| members.contains_key(node));
        Ok(Statement {
            members,
            // 0.1.1 has no header, and counts no leaver.
            removed: header.map_or_else(|| left.clone(), |header| removed(header, &left)),
            left,
            rest: self.rest.check(bounds, "the absence of all others")?,
            is_cleansed: self.is_cleansed,
            cleansed: self.cleansed.check("the generation that the sender is cleansed of")?,
            floor: self.floor.check_horizon(bounds, "the floor")?,
        })
    }
}

/// The name of the header in which a replica says whether it is joining. Beside a statement, the
/// ids of the leavers that are not removed follow.
pub(crate) const HEADER: &str = "store";

/// The most leavers in a header. They fit into the least room that a node may have for headers.
const WAITING_MAX: usize = 16;

/// Returns those of `left` that the sender of `header` has removed. A header that is not a whole
/// list of ids removes none.
fn removed(header: &[u8], left: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let (ids, rest) = header.get(1..).unwrap_or_default().as_chunks();
    if header.is_empty() || !rest.is_empty() || ids.len() > WAITING_MAX {
        return BTreeSet::new();
    }
    let is_waiting = |node: &NodeId| ids.contains(&node.get().to_le_bytes());
    left.iter().copied().filter(|node| !is_waiting(node)).collect()
}

/// The name of the mark.
pub(crate) const MARK: &str = "roster";

impl Ledger {
    /// Returns the header that goes with the statement of a replica.
    pub(crate) fn header(&self, is_joining: bool) -> Vec<u8> {
        let mut header = vec![if is_joining { b'j' } else { b'1' }];
        let waiting = self.members.iter().filter(|(_, it)| it.has_left && !it.is_removed());
        if waiting.clone().count() > WAITING_MAX {
            header.push(0);
        } else {
            header.extend(waiting.flat_map(|(node, _)| node.get().to_le_bytes()));
        }
        header
    }

    /// Returns the flags and the absence of a node.
    pub(crate) fn standing(&self, node: NodeId) -> Standing {
        let stranger = Standing { absence: self.rest, ..Standing::default() };
        self.members.get(&node).copied().unwrap_or(stranger)
    }

    /// Notes that a node runs as a replica.
    pub(crate) fn meet(&mut self, node: NodeId) {
        let standing = self.entry(node);
        (standing.has_left, standing.is_lost) = (false, false);
    }

    /// Notes that a node has left, if it is a member.
    pub(crate) fn note_left(&mut self, node: NodeId) {
        self.members.entry(node).and_modify(|standing| standing.has_left = true);
    }

    /// Notes that a node is removed or forgotten.
    pub(crate) fn remove(&mut self, node: NodeId) {
        let standing = self.entry(node);
        (standing.has_left, standing.is_lost) = (true, true);
    }

    /// Whether this replica is past all that was purged without it, as far as it knows.
    pub(crate) fn is_cleansed(&self) -> bool {
        self.own.generation <= self.cleansed
    }

    /// Returns the standing of a node, which it adds if need be. In a full ledger, another node
    /// makes room: a removed one if there is any (docs/protocol.md §6.6).
    pub(crate) fn entry(&mut self, node: NodeId) -> &mut Standing {
        if self.members.len() >= ROSTER_MAX && !self.members.contains_key(&node) {
            let order = |it: &Standing| (!it.is_removed(), !it.has_left, it.absence.horizon);
            let first = self.members.iter().min_by_key(|(_, it)| order(it)).map(|(node, _)| *node);
            if let Some(standing) = first.and_then(|first| self.members.remove(&first)) {
                self.rest.merge(standing.absence);
            }
        }
        let stranger = self.standing(node);
        self.members.entry(node).or_insert(stranger)
    }

    /// Raises the floor, and notes an absence for each node that is no voter. An earlier release
    /// that opens this storage then has such a node cleanse itself (docs/protocol.md §6.9.5).
    pub(crate) fn raise_floor(&mut self, floor: Timestamp, is_voter: impl Fn(NodeId) -> bool) {
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        let others = self.members.iter_mut().filter(|(node, _)| !is_voter(**node));
        for absence in others.map(|(_, standing)| &mut standing.absence).chain([&mut self.rest]) {
            let generation = (absence.generation + 1).min(GENERATION_MAX);
            absence.merge(Absence { generation, horizon: floor });
        }
    }

    /// Takes out times that are too far ahead of `wall`, and generations that no further one can
    /// follow. Returns whether there were any (docs/protocol.md §6.7).
    pub(crate) fn put_right(&mut self, wall: WallTime) -> bool {
        let latest = later(wall, CLOCK_APART_MAX);
        let before = self.clone();
        let standings = self.members.values_mut().map(|standing| &mut standing.absence);
        for absence in standings.chain([&mut self.rest, &mut self.own]) {
            if absence.generation >= GENERATION_MAX || absence.horizon > latest {
                *absence = Absence::default();
            }
        }
        if self.cleansed >= GENERATION_MAX {
            self.cleansed = 0;
        }
        if self.floor > latest {
            self.floor = Timestamp::at(wall);
        }
        *self != before
    }

    /// What is said of it in an exchange.
    pub(crate) fn to_claim(&self, wall: WallTime) -> LedgerClaim {
        let member = |(node, standing): (&NodeId, &Standing)| (node.get(), standing.absence.into());
        let has_left = self.members.iter().filter(|(_, standing)| standing.has_left);
        LedgerClaim {
            members: self.members.iter().map(member).collect(),
            left: has_left.map(|(node, _)| node.get()).collect(),
            rest: self.rest.into(),
            is_cleansed: self.is_cleansed(),
            cleansed: self.cleansed.into(),
            floor: self.floor.into(),
            wall: wall.into(),
        }
    }

    fn written(&self) -> Written {
        let pair = |absence: Absence| (absence.generation, absence.horizon.get());
        let member = |(node, standing): (&NodeId, &Standing)| {
            let (generation, horizon) = pair(standing.absence);
            let left = if standing.has_left { LEFT } else { 0 };
            let lost = if standing.is_lost { LOST } else { 0 };
            let waiting = if standing.has_left && !standing.is_lost { WAITING } else { 0 };
            (node.get(), generation, horizon, left | lost | waiting)
        };
        Written {
            members: self.members.iter().map(member).collect(),
            rest: pair(self.rest),
            own: pair(self.own),
            cleansed: self.cleansed,
            floor: self.floor.get(),
        }
    }

    /// As it was stored; `None` if it is larger than a ledger may be.
    fn read(written: &rkyv::Archived<Written>) -> Option<Self> {
        let stamp = |raw: u64| Timestamp::from_raw(raw).min(Timestamp::MAX);
        // Generations count purges: half of the numbers are enough, and leave room to count on.
        let absence = |generation: u64, horizon| Absence {
            generation: generation.min(u64::MAX / 2),
            horizon: stamp(horizon),
        };
        let member = |member: &rkyv::Archived<(u64, u64, u64, u8)>| {
            let absence = absence(member.1.to_native(), member.2.to_native());
            let has_left = member.3 & LEFT != 0;
            let is_lost = member.3 & LOST != 0 || has_left && member.3 & WAITING == 0;
            (NodeId::new(member.0.to_native()), Standing { absence, has_left, is_lost })
        };
        (written.members.len() <= ROSTER_MAX).then(|| Self {
            members: written.members.iter().map(member).collect(),
            rest: absence(written.rest.0.to_native(), written.rest.1.to_native()),
            own: absence(written.own.0.to_native(), written.own.1.to_native()),
            cleansed: written.cleansed.to_native(),
            floor: stamp(written.floor.to_native()),
        })
    }

    /// The bytes of the mark.
    pub(crate) fn to_mark(&self) -> Bytes {
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&self.written());
        Bytes::copy_from_slice(&bytes.expect("numbers in memory: nothing that could fail"))
    }

    /// What the bytes of a mark say; `None` if they are none.
    pub(crate) fn from_mark(mark: Bytes) -> Option<Self> {
        Self::read(&*View::<Written>::new(mark).ok()?)
    }
}

#[cfg(test)]
mod tests;
