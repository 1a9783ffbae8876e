//! What the parts of the machine ask the [`Table`] for, beside its records.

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

/// Claims whose subjects are looked up together: about as many misses as a core has under way.
const AHEAD_MAX: usize = 16;
/// Live members up to which a table stays in the caches, so that looking ahead gains nothing.
const CACHED_MAX: usize = 128;

/// Where the subjects of the next claims of a payload probably are.
#[derive(Default)]
pub(crate) struct Lookahead {
    slots: [Slot; AHEAD_MAX],
    /// The part of `slots` that has not been asked for.
    left: Range<usize>,
}

impl Lookahead {
    /// The guess for the claim at the front of `payload`. Ask once for each claim.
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
    /// The run that is held of the member in `slot`.
    pub(crate) fn run(&self, slot: Slot) -> Run {
        let record = self.get(slot);
        Run { id: record.id, epoch: record.epoch }
    }

    /// Where messages to the member in `slot` go.
    pub(crate) fn destination(&self, slot: Slot) -> Destination {
        Destination::new(self.addr(slot), Some(self.get(slot).id))
    }

    /// The slot of `run`, if that is the run that is held of its member, whatever has become of it.
    pub(crate) fn find_run(&self, run: Run) -> Option<Slot> {
        self.find(run.id).filter(|&slot| self.get(slot).epoch == run.epoch)
    }

    /// The slot of `run`, if it is held and live, and not the local node.
    pub(crate) fn find_live(&self, run: Run) -> Option<Slot> {
        self.find_live_from(None, run)
    }

    /// [`find_live`](Self::find_live), with a guess of where the record is.
    #[inline]
    pub(crate) fn find_live_from(&self, guess: Option<Slot>, run: Run) -> Option<Slot> {
        let slot = self.find_from(guess, run.id).filter(|&slot| slot != LOCAL)?;
        let record = self.get(slot);
        (record.epoch == run.epoch && record.state.is_live()).then_some(slot)
    }

    /// Up to `count` distinct live members other than `except`, drawn at random.
    pub(crate) fn draw_live(
        &self,
        rng: &mut Rng,
        count: usize,
        except: Slot,
    ) -> SmallVec<[Slot; 12]> {
        let mut drawn = SmallVec::new();
        // A bounded number of draws: in a small cluster many hit the same members.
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

    /// Whether the local node has left the cluster, or was evicted.
    #[inline]
    pub(crate) fn has_left(&self) -> bool {
        self.local().state == State::Left
    }

    /// The highest version that both this build and `peer` speak; the lowest towards strangers,
    /// which every build that can talk to this one speaks. `guess` is where its record is, if
    /// that is known.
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
        let (speaker, hearer, mut bytes) = (Bench::new(250), Bench::new(200), Vec::new());
        for slot in (1..=250).rev() {
            speaker.claims.write_record(slot, Instant::ZERO, true, &mut bytes);
        }
        let (table, mut reader) = (hearer.claims.table(), Reader::new(&bytes));
        let (mut ahead, mut right) = (Lookahead::default(), 0);
        while !reader.is_empty() {
            let guess = ahead.next(table, reader);
            let id = next_update(&mut reader).unwrap().id;
            assert_eq!(table.find_from(guess, id), table.find(id));
            right += usize::from(guess == table.find(id));
        }
        assert!(right >= 190, "{right} of 200 known members were guessed");
    }
}
