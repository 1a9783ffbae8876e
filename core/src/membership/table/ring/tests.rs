//! The ring under churn, and its random draws.

extern crate std;

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// A ring, and the positions that its `moved` callback has reported.
#[derive(Default)]
struct Watched {
    ring: Ring,
    positions: BTreeMap<Slot, u32>,
}

impl Watched {
    fn with(len: Slot) -> Self {
        let mut watched = Self::default();
        for slot in 0..len {
            watched.insert(slot);
        }
        watched
    }

    fn insert(&mut self, slot: Slot) {
        let Self { ring, positions } = self;
        ring.insert(slot, |slot, at| _ = positions.insert(slot, at));
        assert!(positions.contains_key(&slot), "the new slot's position is reported");
        self.check();
    }

    fn remove(&mut self, slot: Slot) {
        let Self { ring, positions } = self;
        let at = positions[&slot];
        ring.remove(at, |slot, at| _ = positions.insert(slot, at));
        positions.remove(&slot);
        self.check();
    }

    /// Checks that the reported positions match the ring.
    fn check(&self) {
        assert_eq!(self.ring.len(), self.positions.len());
        for (&slot, &at) in &self.positions {
            assert_eq!(
                self.ring.slots.get(at as usize),
                Some(&slot),
                "{slot} is said to stand at {at}"
            );
        }
    }

    fn members(&self) -> BTreeSet<Slot> {
        self.positions.keys().copied().collect()
    }

    fn random_member(&self, rng: &mut Rng) -> Option<Slot> {
        self.positions.keys().nth(rng.index(self.positions.len())).copied()
    }
}

#[test]
fn an_empty_ring_has_nobody_to_draw() {
    let mut rng = Rng::new(1);
    let mut watched = Watched::default();
    assert_eq!(watched.ring.random(&mut rng), None);

    watched.insert(7);
    assert_eq!(watched.ring.random(&mut rng), Some(7));

    watched.remove(7);
    assert_eq!(watched.ring.random(&mut rng), None);
}

#[test]
fn churn_loses_nobody_and_reports_each_move() {
    let mut rng = Rng::new(5);
    let mut watched = Watched::with(20);
    for fresh in 100..1_000 {
        if rng.below(2) == 0 {
            watched.insert(fresh);
        } else if let Some(gone) = watched.random_member(&mut rng) {
            watched.remove(gone);
        }

        let slots: BTreeSet<Slot> = watched.ring.slots.iter().copied().collect();
        assert_eq!(slots, watched.members());
    }
}

#[test]
fn random_draws_everybody_alike() {
    let mut rng = Rng::new(8);
    let watched = Watched::with(5);
    let mut counts = [0u32; 5];
    for _ in 0..10_000 {
        counts[watched.ring.random(&mut rng).unwrap() as usize] += 1;
    }
    assert!(counts.iter().all(|count| (1_800..2_200).contains(count)), "{counts:?}");
}
