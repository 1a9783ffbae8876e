//! Queries on the [`Table`]: runs, destinations, random members, and batched lookups.

use core::ops::Range;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::State;
use crate::membership::shared::outbox::Destination;
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::rng::Rng;
use crate::wire::datagram::{Run, update_ids};
use crate::wire::{Reader, VERSION_MAX, VERSION_MIN};

/// The number of claims whose members are looked up in one batch: about as many cache misses as a
/// CPU core can have in flight.
const AHEAD_MAX: usize = 16;
/// The number of live members up to which a table stays in the CPU caches, so that batched lookups
/// gain nothing.
const CACHED_MAX: usize = 128;

/// The probable table slots of the members in a payload's next claims, looked up in a batch to
/// overlap cache misses.
#[derive(Default)]
pub(crate) struct Lookahead {
    slots: [Slot; AHEAD_MAX],
    /// The range of `slots` that `next` has not returned yet.
    left: Range<usize>,
}

impl Lookahead {
    /// Returns the probable slot of the member in the claim at the front of `payload`, or `None` in
    /// a small table. Call it exactly once per claim.
    #[inline]
    pub(crate) fn next(&mut self, table: &Table, payload: Reader<'_>) -> Option<Slot> {
        if self.left.is_empty() && table.live_count() > CACHED_MAX {
            let mut ids = [NodeId::new(0); AHEAD_MAX];
            let filled = ids.iter_mut().zip(update_ids(payload)).map(|(place, id)| *place = id);
            self.left = 0..filled.count();
            table.guess_all(&ids[self.left.clone()], &mut self.slots);
        }
        self.slots.get(self.left.next()?).copied()
    }
}

impl Table {
    /// Returns the run (id and epoch) of the member in `slot`.
    pub(crate) fn run(&self, slot: Slot) -> Run {
        let record = self.get(slot);
        Run { id: record.id, epoch: record.epoch }
    }

    /// Returns the address and id to which messages for the member in `slot` are sent.
    pub(crate) fn destination(&self, slot: Slot) -> Destination {
        Destination::new(self.addr(slot), Some(self.get(slot).id))
    }

    /// Returns the slot of the record with the id and epoch of `run`, in any state.
    pub(crate) fn find_run(&self, run: Run) -> Option<Slot> {
        self.find(run.id).filter(|&slot| self.get(slot).epoch == run.epoch)
    }

    /// Returns the slot of the record with the id and epoch of `run`, if it is live and not the
    /// local node.
    pub(crate) fn find_live(&self, run: Run) -> Option<Slot> {
        self.find_live_from(None, run)
    }

    /// Does the same as [`find_live`](Self::find_live), but tries the slot `guess` first.
    #[inline]
    pub(crate) fn find_live_from(&self, guess: Option<Slot>, run: Run) -> Option<Slot> {
        let slot = self.find_from(guess, run.id).filter(|&slot| slot != LOCAL)?;
        let record = self.get(slot);
        (record.epoch == run.epoch && record.state.is_live()).then_some(slot)
    }

    /// Returns up to `count` distinct random live members other than `except`. It may return fewer
    /// even if enough exist.
    pub(crate) fn draw_live(
        &self,
        rng: &mut Rng,
        count: usize,
        except: Slot,
    ) -> SmallVec<Slot, 12> {
        let mut drawn = SmallVec::new();
        // Bound the number of draws: in a small cluster, many hit the same members.
        for _ in 0..count * 4 {
            if drawn.len() >= count {
                break;
            }
            let Some(slot) = self.random_live(rng) else { break };
            if slot != except && !drawn.contains(&slot) {
                drawn.push(slot);
            }
        }
        drawn
    }

    /// Returns whether the local node has left the cluster or was evicted.
    #[inline]
    pub(crate) fn has_left(&self) -> bool {
        self.local().state == State::Left
    }

    /// Returns the protocol version to use with `peer`: the highest that both sides support. An
    /// unknown peer gets the lowest, which every compatible build supports. `guess` is the table
    /// slot to try first.
    #[inline]
    pub(crate) fn version_of(&self, peer: Option<NodeId>, guess: Option<Slot>) -> u8 {
        let slot = peer.and_then(|id| self.find_from(guess, id));
        let theirs = slot.map_or(VERSION_MIN, |slot| self.get(slot).versions & 0xf);
        theirs.clamp(VERSION_MIN, VERSION_MAX)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::membership::tests::bench::Bench;
    use crate::time::Instant;
    use crate::wire::datagram::next_update;

    #[test]
    fn looking_ahead_finds_the_slots_of_single_look_ups() {
        let speaker = Bench::new(250);
        let hearer = Bench::new(200);
        let mut bytes = Vec::new();
        for slot in (1..=250).rev() {
            speaker.claims.write_record(slot, Instant::ZERO, true, &mut bytes);
        }
        let table = hearer.claims.table();
        let mut reader = Reader::new(&bytes);
        let mut ahead = Lookahead::default();
        let mut right = 0;
        while !reader.is_empty() {
            let guess = ahead.next(table, reader);
            let id = next_update(&mut reader).unwrap().id;
            assert_eq!(table.find_from(guess, id), table.find(id));
            right += usize::from(guess == table.find(id));
        }
        assert!(right >= 190, "{right} of 200 known members were guessed");
    }
}
