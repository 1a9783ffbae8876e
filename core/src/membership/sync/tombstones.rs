//! Decides when a node asks for a peer's whole table (`docs/protocol.md` §4.7.2). Digests cover
//! only live members, so other exchanges can skip the tombstones of dead and left ones.

use crate::id::NodeId;
use crate::membership::sync::parts::is_large;
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};

/// The number of initial exchanges in which a new node asks for the whole table. One is not enough:
/// the first peer may be new itself.
const FIRST_EXCHANGES: u8 = 2;

/// The maximum number of answered exchanges in a resync (a series of requests for whole tables). A
/// resync normally ends when the oldest member answers, but that member may be unreachable.
const RESYNC_ANSWERS_MAX: u8 = 8;

/// Whether this node may still lack tombstones that its peers have. It asks for whole tables in its
/// first exchanges, and again in a *resync*, when it has met a member that it should have known, or
/// has lost all members.
#[derive(Debug, Default)]
pub(super) struct TombstoneSync {
    /// The number of this node's exchanges that were answered completely, up to
    /// [`FIRST_EXCHANGES`].
    completed: u8,
    /// The number of further answers after which the resync ends at the latest; 0 if no resync is
    /// running.
    answers_left: u8,
    /// Whether the resync's last request was meant for the oldest member.
    has_asked_oldest: bool,
}

impl TombstoneSync {
    /// Returns whether any exchange of this node has been answered completely.
    pub(super) const fn has_completed(&self) -> bool {
        self.completed > 0
    }

    /// Returns whether the next request is for the whole table. A new node asks for it in its first
    /// exchanges, except in a large cluster, where that would cost too much while the cluster
    /// forms.
    pub(super) fn wants_all(&self, table: &Table) -> bool {
        match is_large(table) {
            true => self.answers_left > 0 && self.has_completed(),
            false => self.answers_left > 0 || self.completed < FIRST_EXCHANGES,
        }
    }

    /// Begins a resync (a series of requests for whole tables) if the newly discovered member `id`
    /// is the oldest, and returns whether it did. The peers asked so far did not know that member,
    /// so they may also lack the tombstones that it holds.
    pub(super) fn handle_member(&mut self, table: &Table, id: NodeId) -> bool {
        let is_oldest = oldest(table).is_some_and(|slot| table.get(slot).id == id);
        if is_oldest {
            self.begin_resync();
        }
        is_oldest
    }

    pub(super) const fn begin_resync(&mut self) {
        self.answers_left = RESYNC_ANSWERS_MAX;
        self.has_asked_oldest = false;
    }

    /// Returns the member to ask in the next regular exchange, or `None` for a random one.
    pub(super) fn next_peer(&mut self, table: &Table) -> Option<Slot> {
        self.has_asked_oldest = self.answers_left > 0 && !self.has_asked_oldest;
        // Ask a random member until one exchange has completed. Until then, the oldest member may
        // be a seed that has just answered that it is busy.
        if self.has_asked_oldest && self.has_completed() { oldest(table) } else { None }
    }

    /// Counts a completed exchange with `peer`, which may end the resync. `is_whole` says whether
    /// the answer covered the peer's whole table.
    pub(super) fn handle_answer(&mut self, table: &Table, peer: NodeId, is_whole: bool) {
        let ends_resync = self.answers_left > 0
            && (is_whole || !self.has_completed())
            && oldest(table).is_none_or(|slot| table.get(slot).id == peer);
        self.answers_left = if ends_resync { 0 } else { self.answers_left.saturating_sub(1) };
        self.completed = FIRST_EXCHANGES.min(self.completed + 1);
    }
}

/// Returns the live member that started first, and so probably has the most tombstones. Returns
/// `None` if that is this node, or if the table is large. In a large cluster few members restart
/// together, so a random member is nearly always old enough.
fn oldest(table: &Table) -> Option<Slot> {
    if is_large(table) {
        return None;
    }
    let live = table.iter().filter(|(slot, record)| *slot == LOCAL || record.state.is_live());
    live.min_by_key(|(_, record)| record.epoch).map(|(slot, _)| slot).filter(|&slot| slot != LOCAL)
}
