//! The effects of time on the member table (§4.1, §4.4.1, §4.5).

use super::{Choice, Model, Nanos, State, Window};

impl Model {
    /// Advances to `now`, which ends suspicions and tombstones. `overdue` is how far `now` is past
    /// the tested machine's earliest deadline, or 0.
    pub fn pass(&mut self, now: Nanos, overdue: Nanos) {
        self.open.clear();
        if overdue > self.config.probe_timeout_max {
            self.sleep(overdue);
        }
        // §4.5: "when it runs out, the member is dead".
        while let Some(id) = self.first_to_die(now) {
            self.die(now, id);
        }
        // §4.1: kept for `tombstone_lifetime`.
        while let Some(id) = self.first_to_forget(now) {
            self.forget(id);
        }
        for (&id, record) in &self.records {
            let may_die = record
                .suspicion
                .as_ref()
                .is_some_and(|suspicion| suspicion.deadline.earliest <= now);
            let ends = record.died.map(|died| died.later(self.config.tombstone_lifetime));
            if may_die {
                self.open.insert(id, Choice::Dies);
            } else if ends.is_some_and(|ends| ends.earliest <= now) {
                self.open.insert(id, Choice::Forgotten);
            }
        }
        self.keep_tombstones_max();
    }

    /// Postpones all suspicions by the time for which the node was paused (§4.4.1).
    pub fn sleep(&mut self, slept: Nanos) {
        for record in self.records.values_mut() {
            if let Some(suspicion) = &mut record.suspicion {
                suspicion.sleep(slept);
            }
        }
    }

    /// Returns the earliest time at which a suspicion can run out.
    pub fn first_deadline(&self) -> Option<Nanos> {
        let suspicions = self.records.values().filter_map(|record| record.suspicion.as_ref());
        suspicions.map(|suspicion| suspicion.deadline.earliest).min()
    }

    /// Ends all suspicions that are over at `now`, if one of them was due before `due`. The
    /// protocol leaves the order of overdue work open. The machine begins with the earliest
    /// deadline, and ends all overdue suspicions together.
    pub fn declare_due_dead(&mut self, now: Nanos, due: Nanos) {
        if self.first_to_die(due - 1 + self.config.tolerance).is_none() {
            return;
        }
        while let Some(id) = self.first_to_die(now) {
            self.die(now, id);
        }
    }

    /// Declares `id` dead, because its suspicion has run out.
    pub(super) fn die(&mut self, now: Nanos, id: u64) {
        if let Some(record) = self.records.get_mut(&id) {
            let ran_out = record
                .suspicion
                .take()
                .map_or(now, |suspicion| suspicion.deadline.earliest.min(now));
            record.state = State::Dead;
            record.died = Some(Window { earliest: ran_out, latest: now });
        }
    }

    /// Removes the tombstone of `id`, and remembers the latest forgotten epoch (§4.9.4).
    pub(super) fn forget(&mut self, id: u64) {
        if let Some(record) = self.records.remove(&id) {
            self.watermark = self.watermark.max(Some(record.epoch));
        }
    }

    /// Forgets the oldest tombstones beyond `tombstones_max` (§4.1). If it is unclear which are the
    /// oldest, it leaves that choice open.
    pub(super) fn keep_tombstones_max(&mut self) {
        loop {
            let tombs: Vec<(u64, Window)> = self
                .records
                .iter()
                .filter_map(|(&id, record)| record.died.map(|died| (id, died)))
                .collect();
            let Some(excess) =
                tombs.len().checked_sub(self.config.tombstones_max).filter(|excess| *excess > 0)
            else {
                return;
            };
            // A tombstone may be the oldest if its window begins no later than the earliest end of
            // any window.
            let bound = tombs
                .iter()
                .map(|(_, died)| died.latest)
                .min()
                .expect("there is an excess of them");
            let oldest: Vec<u64> = tombs
                .iter()
                .filter(|(_, died)| died.earliest <= bound)
                .map(|(id, _)| *id)
                .collect();
            if oldest.len() > excess {
                self.open.extend(oldest.into_iter().map(|id| (id, Choice::Forgotten)));
                return;
            }
            for id in oldest {
                self.forget(id);
            }
        }
    }

    fn first_to_die(&self, now: Nanos) -> Option<u64> {
        let deadlines = self.records.iter().filter_map(|(&id, record)| {
            record.suspicion.as_ref().map(|suspicion| (suspicion.deadline.latest, id))
        });
        deadlines.filter(|(latest, _)| *latest <= now).min().map(|(_, id)| id)
    }

    fn first_to_forget(&self, now: Nanos) -> Option<u64> {
        let died = self
            .records
            .iter()
            .filter_map(|(&id, record)| record.died.map(|died| (died.latest, id)));
        died.filter(|(latest, _)| latest + self.config.tombstone_lifetime <= now)
            .min()
            .map(|(_, id)| id)
    }
}
