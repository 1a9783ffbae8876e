//! [`Ledger`]: a replica's saved record of past purges, and of the other replicas (PROTOCOL.md
//! §6.1.4).
//!
//! A, B and C hold `k`. C stops and is forgotten, so A and B can delete `k` and purge its
//! tombstone. Then A restarts, and C returns after all. No document on A shows that `k` was ever
//! deleted, so without a record of the purge, A would take `k` from C.
//!
//! The invariant is that the saved *GC watermark* is at least the stamp of every tombstone that the
//! replica has purged, because the replica raises it when it confirms the purge. It only rises,
//! except in a repair after a wrong clock. A can therefore refuse C's documents up to that stamp.
//!
//! The ledger also has a *generation* and a *horizon* for each other node, in its [`MissedPurges`].
//! The generation is a counter that rises with the purges. A voter that shows a lower one than its
//! peers have saved has missed a purge, and its documents up to the horizon may be deleted keys.
//! `rest` stands for all nodes that the ledger does not list, and `own` is the peers' record of the
//! local replica.
//!
//! Two flags say why a node is absent:
//!
//! - A node has *left* if it has stopped on purpose.
//! - It is *lost* if the voters no longer wait for it, for example because it was replaced.
//! - A node with both flags is *removed*: taken out of the roster, or forgotten by an operator.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp, View, message};

use crate::model::limits::{CLOCK_APART_MAX, GENERATION_MAX, ROSTER_MAX};
use crate::roster::raw::{Bounds, Invalid, RawClock, RawCounter, RawStamp, later};

/// A replica's record of the other replicas and of the purges that each has missed. It is saved in
/// the storage under the name `roster`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    pub(crate) members: BTreeMap<NodeId, LedgerEntry>,
    /// The missed purges assumed for every node that is not in `members`.
    pub(crate) rest: MissedPurges,
    /// The purges that this replica has missed, as other replicas report them.
    pub(crate) own: MissedPurges,
    /// The generation that this replica's storage reflects. It rises with each purge that the
    /// replica confirms (PROTOCOL.md §6.5.9), and to that of `own` once the replica has cleaned up
    /// after the purges that it has missed.
    pub(crate) generation: u64,
    /// The GC watermark: the stamp up to which tombstones may have been purged. New local writes
    /// get later timestamps.
    pub(crate) watermark: Timestamp,
}

/// The ledger's entry for another replica: its missed purges, and whether it has left or is
/// removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LedgerEntry {
    pub(crate) missed: MissedPurges,
    /// Whether the node has left, and has not been heard from as a replica since.
    pub(crate) has_left: bool,
    /// Whether the node is no longer waited for, so that a live majority removes it at once.
    /// Together with `has_left`, means that it was removed from the roster or forgotten.
    pub(crate) is_lost: bool,
}

impl LedgerEntry {
    /// Returns whether the node was removed from the roster, or forgotten by an operator. This is
    /// stored by setting both flags.
    pub(crate) const fn is_removed(&self) -> bool {
        self.has_left && self.is_lost
    }

    /// Returns whether the node has left, but is not removed yet.
    const fn awaits_removal(&self) -> bool {
        self.has_left && !self.is_lost
    }

    /// Returns the flags in their stored form.
    const fn flags(&self) -> u8 {
        let left = if self.has_left { LEFT } else { 0 };
        let lost = if self.is_lost { LOST } else { 0 };
        let waiting = if self.awaits_removal() { WAITING } else { 0 };
        left | lost | waiting
    }

    /// Builds an entry from its stored `flags`. A leaver without [`WAITING`] is read as removed.
    const fn from_flags(missed: MissedPurges, flags: u8) -> Self {
        let has_left = flags & LEFT != 0;
        let is_lost = flags & LOST != 0 || (has_left && flags & WAITING == 0);
        Self { missed, has_left, is_lost }
    }
}

/// The record by which a node is found to have missed a purge: because a store has purged without
/// it (PROTOCOL.md §6.9.5), or because it was restored from an old copy (§6.5.9).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MissedPurges {
    /// The generation that the node must show. It follows the one that the node reports as a voter,
    /// and rises with each purge that happens while the node is outside the roster.
    pub(crate) generation: u64,
    /// The timestamp up to which the documents of the node may be deleted keys, if it shows a lower
    /// generation.
    pub(crate) horizon: Timestamp,
}

impl MissedPurges {
    /// Makes this record cover the purges of `other` too.
    pub(crate) fn merge(&mut self, other: Self) {
        self.generation = self.generation.max(other.generation);
        self.horizon = self.horizon.max(other.horizon);
    }
}

/// The stored flag for a node that has left.
const LEFT: u8 = 1;
/// The stored flag for a node that was away for too long, is replaced or, with `LEFT`, is removed.
const LOST: u8 = 2;
/// The stored flag, set with [`LEFT`], for a node that has left but is not yet removed. An earlier
/// release that knows no removals drops this flag, and never counts a node that has left towards a
/// quorum. So `LEFT` alone is read as removed, because counting such nodes again could make a
/// quorum impossible.
const WAITING: u8 = 4;

/// The stored layout of a ledger.
#[derive(Clone, Debug, rkyv::Archive, rkyv::Serialize)]
struct StoredLedger {
    /// For each node: its id, the generation and horizon of its missed purges, and the flags
    /// [`LEFT`], [`LOST`] and [`WAITING`].
    members: Vec<(u64, u64, u64, u8)>,
    /// The generation and horizon for all nodes that are not in `members`.
    rest: (u64, u64),
    /// The generation and horizon for the local replica.
    own: (u64, u64),
    generation: u64,
    watermark: u64,
}

/// A replica's ledger in wire form, not yet validated: the replicas that it knows, and the purges
/// that each has missed.
#[message]
#[derive(Clone, Debug)]
pub(crate) struct RawLedger {
    pub(crate) members: Vec<(u64, RawMissedPurges)>,
    /// The ids in `members` that have left, and have not been heard from since.
    pub(crate) left: Vec<u64>,
    /// The missed purges assumed for every node that is not in `members`.
    pub(crate) rest: RawMissedPurges,
    #[layout(rename = "is_cleansed")]
    pub(crate) has_latest_generation: bool,
    /// The number (generation) of the latest missed purge that the sender has cleaned up after.
    #[layout(rename = "cleansed")]
    pub(crate) generation: RawCounter,
    #[layout(rename = "floor")]
    pub(crate) watermark: RawStamp,
    /// The sender's wall clock time.
    pub(crate) wall: RawClock,
}

/// A node's missed purges in wire form, not yet validated.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawMissedPurges {
    pub(crate) generation: RawCounter,
    pub(crate) horizon: RawStamp,
}

impl From<MissedPurges> for RawMissedPurges {
    fn from(MissedPurges { generation, horizon }: MissedPurges) -> Self {
        Self { generation: generation.into(), horizon: horizon.into() }
    }
}

impl ArchivedRawMissedPurges {
    /// Validates the generation and the horizon. The error names `field`.
    fn check(&self, bounds: &Bounds, field: &'static str) -> Result<MissedPurges, Invalid> {
        let generation = self.generation.check(field)?;
        Ok(MissedPurges { generation, horizon: self.horizon.check_purge_record(bounds, field)? })
    }
}

/// A validated [`RawLedger`]: a peer's report of the replicas that it knows, and of past purges.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerLedger {
    pub(crate) members: BTreeMap<NodeId, MissedPurges>,
    /// The nodes in `members` that have left.
    pub(crate) left: BTreeSet<NodeId>,
    /// The nodes in `left` that the peer has marked as removed.
    pub(crate) removed: BTreeSet<NodeId>,
    pub(crate) rest: MissedPurges,
    pub(crate) has_latest_generation: bool,
    pub(crate) generation: u64,
    pub(crate) watermark: Timestamp,
}

impl PeerLedger {
    /// Returns the purges that `node` has missed according to the peer.
    pub(crate) fn missed(&self, node: NodeId) -> MissedPurges {
        self.members.get(&node).copied().unwrap_or(self.rest)
    }
}

impl ArchivedRawLedger {
    /// Validates a peer's ledger. `header` is the value of [`HEADER`] in the same message.
    pub(crate) fn check(&self, bounds: &Bounds, header: &[u8]) -> Result<PeerLedger, Invalid> {
        if self.members.len().max(self.left.len()) > ROSTER_MAX {
            return Err(Invalid("the number of nodes in the roster"));
        }

        let mut members = BTreeMap::new();
        for member in self.members.iter() {
            let missed = member.1.check(bounds, "an absence in the roster")?;
            members.insert(NodeId::new(member.0.to_native()), missed);
        }

        let mut left: BTreeSet<_> =
            self.left.iter().map(|node| NodeId::new(node.to_native())).collect();
        left.retain(|node| members.contains_key(node));

        Ok(PeerLedger {
            members,
            removed: removed_among(&left, header),
            left,
            rest: self.rest.check(bounds, "the absence of all others")?,
            has_latest_generation: self.has_latest_generation,
            generation: self.generation.check("the generation that the sender is cleansed of")?,
            watermark: self.watermark.check_purge_record(bounds, "the floor")?,
        })
    }
}

/// The name of the header whose first byte says whether the sender is joining. In a message with a
/// ledger, the ids of the nodes that have left but are not yet removed follow.
pub(crate) const HEADER: &str = "store";

/// The most ids of departed nodes in the header `store`. This many fit into the smallest header
/// limit that a node can have.
const WAITING_MAX: usize = 16;

/// Returns the nodes in `left` that the sender has removed: those that `header` does not list.
/// Returns an empty set if the header's list is malformed or too long.
fn removed_among(left: &BTreeSet<NodeId>, header: &[u8]) -> BTreeSet<NodeId> {
    let (ids, rest) = header.get(1..).unwrap_or_default().as_chunks();
    if header.is_empty() || !rest.is_empty() || ids.len() > WAITING_MAX {
        return BTreeSet::new();
    }

    let is_waiting = |node: &NodeId| ids.contains(&node.get().to_le_bytes());
    left.iter().copied().filter(|node| !is_waiting(node)).collect()
}

/// The name of the storage record (mark) that holds the ledger.
pub(crate) const MARK: &str = "roster";

/// The lowest watermark above 0. A receipt raises the watermark to it, because a joining replica
/// drops no deleted keys while the watermark is 0. It says that a purge may follow, not that one
/// has happened.
pub(crate) const WATERMARK_MIN: Timestamp = Timestamp::from_raw(1);

impl Ledger {
    /// Returns the value of the header `store` to send with this ledger: a byte for `is_joining`,
    /// then the ids of the nodes that have left but are not removed. If they exceed `WAITING_MAX`,
    /// one zero byte replaces the list.
    pub(crate) fn header(&self, is_joining: bool) -> Vec<u8> {
        let mut header = vec![if is_joining { b'j' } else { b'1' }];

        let waiting = self.members.iter().filter(|(_, entry)| entry.awaits_removal());
        if waiting.clone().count() > WAITING_MAX {
            // The receiver finds this list malformed, and so takes no node for removed.
            header.push(0);
        } else {
            header.extend(waiting.flat_map(|(node, _)| node.get().to_le_bytes()));
        }
        header
    }

    /// Returns the ledger's entry for `node`. An unknown node gets no flags, and the missed purges
    /// in `rest`.
    pub(crate) fn get(&self, node: NodeId) -> LedgerEntry {
        let stranger = LedgerEntry { missed: self.rest, ..LedgerEntry::default() };
        self.members.get(&node).copied().unwrap_or(stranger)
    }

    /// Records that `node` is running as a replica: adds it if necessary, and clears its left and
    /// removed flags.
    pub(crate) fn note_running(&mut self, node: NodeId) {
        let entry = self.entry(node);
        entry.has_left = false;
        entry.is_lost = false;
    }

    /// Marks `node` as having left, if the ledger has an entry for it. A node that was only lost
    /// must have returned in order to leave, so it does not become removed.
    pub(crate) fn note_left(&mut self, node: NodeId) {
        if let Some(entry) = self.members.get_mut(&node)
            && !entry.has_left
        {
            entry.is_lost = false;
            entry.has_left = true;
        }
    }

    /// Marks the absent `node` as no longer waited for. A node that has left stays as it is,
    /// because both flags together would mean that it is removed.
    pub(crate) fn note_lost(&mut self, node: NodeId) {
        let entry = self.entry(node);
        if !entry.has_left {
            entry.is_lost = true;
        }
    }

    /// Marks `node` as removed from the roster or forgotten. Its entry stays in the ledger.
    pub(crate) fn remove(&mut self, node: NodeId) {
        let entry = self.entry(node);
        entry.has_left = true;
        entry.is_lost = true;
    }

    /// Returns whether this replica has cleaned up after every purge that it is known to have
    /// missed.
    pub(crate) fn has_latest_generation(&self) -> bool {
        self.own.generation <= self.generation
    }

    /// Returns the entry for `node`, adding it if necessary. A full ledger evicts another node
    /// first (PROTOCOL.md §6.6).
    pub(crate) fn entry(&mut self, node: NodeId) -> &mut LedgerEntry {
        if self.members.len() >= ROSTER_MAX && !self.members.contains_key(&node) {
            self.evict_one();
        }

        let stranger = self.get(node);
        self.members.entry(node).or_insert(stranger)
    }

    /// Drops the entry that matters least: a removed node before one that has only left, and that
    /// before any other. Among equals, the lowest horizon goes, because it raises `rest` least.
    fn evict_one(&mut self) {
        let least_needed = self
            .members
            .iter()
            .min_by_key(|(_, entry)| (!entry.is_removed(), !entry.has_left, entry.missed.horizon));
        let Some((&node, &entry)) = least_needed else { return };

        // The node is unknown from now on, so `rest` must cover the purges that it has missed.
        self.members.remove(&node);
        self.rest.merge(entry.missed);
    }

    /// Raises the watermark, and records a missed purge for each node that is not a voter
    /// (PROTOCOL.md §6.9.5). Does nothing if `watermark` is not higher.
    pub(crate) fn raise_watermark(
        &mut self,
        watermark: Timestamp,
        is_voter: impl Fn(NodeId) -> bool,
    ) {
        if watermark <= self.watermark {
            return;
        }

        self.watermark = watermark;
        let others = self.members.iter_mut().filter(|(node, _)| !is_voter(**node));
        let all_missed = others.map(|(_, entry)| &mut entry.missed);
        for missed in all_missed.chain([&mut self.rest]) {
            let generation = (missed.generation + 1).min(GENERATION_MAX);
            missed.merge(MissedPurges { generation, horizon: watermark });
        }
    }

    /// Resets timestamps more than `CLOCK_APART_MAX` after `wall`, and counters that have reached
    /// `GENERATION_MAX`. Returns whether anything changed (PROTOCOL.md §6.7).
    pub(crate) fn reset_impossible_values(&mut self, wall: WallTime) -> bool {
        let latest = later(wall, CLOCK_APART_MAX);
        let before = self.clone();

        let all_missed = self.members.values_mut().map(|entry| &mut entry.missed);
        for missed in all_missed.chain([&mut self.rest, &mut self.own]) {
            if missed.generation >= GENERATION_MAX || missed.horizon > latest {
                *missed = MissedPurges::default();
            }
        }

        if self.generation >= GENERATION_MAX {
            self.generation = 0;
        }
        if self.watermark > latest {
            self.watermark = Timestamp::at(wall);
        }

        *self != before
    }

    /// Returns the ledger in wire form, with `wall` as the local clock reading.
    pub(crate) fn to_raw(&self, wall: WallTime) -> RawLedger {
        let member = |(node, entry): (&NodeId, &LedgerEntry)| (node.get(), entry.missed.into());
        let has_left = self.members.iter().filter(|(_, entry)| entry.has_left);
        RawLedger {
            members: self.members.iter().map(member).collect(),
            left: has_left.map(|(node, _)| node.get()).collect(),
            rest: self.rest.into(),
            has_latest_generation: self.has_latest_generation(),
            generation: self.generation.into(),
            watermark: self.watermark.into(),
            wall: wall.into(),
        }
    }

    /// Encodes the ledger for the storage.
    pub(crate) fn to_mark(&self) -> Bytes {
        let pair = |missed: MissedPurges| (missed.generation, missed.horizon.get());
        let member = |(node, entry): (&NodeId, &LedgerEntry)| {
            let (generation, horizon) = pair(entry.missed);
            (node.get(), generation, horizon, entry.flags())
        };

        let written = StoredLedger {
            members: self.members.iter().map(member).collect(),
            rest: pair(self.rest),
            own: pair(self.own),
            generation: self.generation,
            watermark: self.watermark.get(),
        };

        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers in memory: nothing that could fail"))
    }

    /// Decodes a stored ledger. Returns `None` if the bytes are invalid or have more than
    /// `ROSTER_MAX` nodes, which only damage explains. The store then fails to open.
    pub(crate) fn from_mark(mark: Bytes) -> Option<Self> {
        let written = View::<StoredLedger>::new(mark).ok()?;
        if written.members.len() > ROSTER_MAX {
            return None;
        }

        let stamp = |raw: u64| Timestamp::from_raw(raw).min(Timestamp::MAX);
        // The generations of missed purges are incremented, so the cap at half of the range
        // prevents an overflow. The replica's own generation is only incremented below a limit, so
        // it needs no cap.
        let missed = |generation: u64, horizon| MissedPurges {
            generation: generation.min(u64::MAX / 2),
            horizon: stamp(horizon),
        };

        let mut members = BTreeMap::new();
        for member in written.members.iter() {
            // The tuple is (node id, generation, horizon, flags).
            let node = NodeId::new(member.0.to_native());
            let missed = missed(member.1.to_native(), member.2.to_native());
            members.insert(node, LedgerEntry::from_flags(missed, member.3));
        }

        Some(Self {
            members,
            rest: missed(written.rest.0.to_native(), written.rest.1.to_native()),
            own: missed(written.own.0.to_native(), written.own.1.to_native()),
            generation: written.generation.to_native(),
            watermark: stamp(written.watermark.to_native()),
        })
    }
}

#[cfg(test)]
mod tests;
