//! [`Ledger`]: every change of every slot, and the excuses for losing one.
//!
//! A state names its last change, and each change names the one before it. So the state that a
//! closure finds shows exactly which changes are gone.

use std::collections::BTreeSet;
use std::iter;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chinwag_sim::World;

use super::SLOTS;

/// The number of a change among those of its slot. 0 stands for the state that `load` makes.
pub(super) type ChangeId = usize;

/// The token of a checkpoint's lease, and the number of its save.
pub(super) type Version = (u64, u64);

/// A reason for which the promise, or one of its stated prices, allows the loss of unsaved changes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Excuse {
    /// A node that may have had the state has crashed.
    Crash,
    /// Such a node was paused or cut off, or most voters were away.
    LostLease,
    /// Such a node has reported the loss, by failing its `run`.
    FailedRun,
    /// The slots have no checkpoints, and all nodes have stopped.
    NoHeir,
    /// The last save is only on one replica, whose node has started later than the others.
    LateReplica,
}

#[derive(Default)]
struct Change {
    before: ChangeId,
    is_committed: bool,
    /// Whether it was lost once. A late save can bring it back.
    is_dropped: bool,
}

/// The history of one slot.
pub(super) struct Lineage {
    slot: u32,
    changes: Vec<Change>,
    /// The last change of the state that a closure has last seen.
    pub(super) tip: ChangeId,
    /// The time and the host of that closure.
    pub(super) seen: Option<(Duration, u32)>,
    /// The excuse that lasts longest, after the time until which the state may be lost for it.
    excuse: Option<(Duration, Excuse)>,
    /// The time and the facts of each loss without an excuse. A `run` may still fail for it.
    unexcused: Vec<(Duration, String)>,
    /// The save with the highest version among those that have succeeded.
    pub(super) saved: (Version, ChangeId),
    /// The highest token of a lease that has loaded, and the change that was saved before it began.
    loaded: (u64, ChangeId),
    /// The host whose last save has reached only its own replica, since the latest stop of all.
    pub(super) saved_only_on: Option<u32>,
}

#[derive(Clone)]
pub(super) struct Ledger {
    world: World,
    slots: Arc<Vec<Mutex<Lineage>>>,
}

impl Ledger {
    pub(super) fn new(world: &World) -> Self {
        let slots = (0..SLOTS).map(|slot| Mutex::new(Lineage::new(slot))).collect();
        Self { world: world.clone(), slots: Arc::new(slots) }
    }

    pub(super) fn of(&self, slot: u32) -> MutexGuard<'_, Lineage> {
        self.slots[slot as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the state of `slot` that a closure on `host` has `found`, and records a change of it.
    pub(super) fn change(&self, slot: u32, host: u32, found: ChangeId) -> ChangeId {
        let now = self.world.now();
        let mut lineage = self.of(slot);
        if found != lineage.tip {
            lineage.check_loss(found, now);
        }

        lineage.tip = lineage.changes.len();
        lineage.changes.push(Change { before: found, ..Change::default() });
        lineage.seen = Some((now, host));
        lineage.tip
    }
}

impl Lineage {
    fn new(slot: u32) -> Self {
        Self {
            slot,
            changes: vec![Change::default()],
            tip: 0,
            seen: None,
            excuse: None,
            unexcused: Vec::new(),
            saved: ((0, 0), 0),
            loaded: (0, 0),
            saved_only_on: None,
        }
    }

    /// Allows the loss of unsaved changes, until the state is seen after the time `until`.
    pub(super) fn excuse(&mut self, excuse: Excuse, until: Duration) {
        if self.excuse.is_none_or(|(earlier, _)| earlier < until) {
            self.excuse = Some((until, excuse));
        }
    }

    /// Excuses the losses that were found from `time` on.
    pub(super) fn forgive_since(&mut self, time: Duration) {
        self.unexcused.retain(|(at, _)| *at < time);
    }

    pub(super) fn assert_excused(&self) {
        if let Some((_, facts)) = self.unexcused.first() {
            panic!("changes are lost in silence: {facts}");
        }
    }

    /// Records that `commit` has acknowledged `change`.
    pub(super) fn commit(&mut self, change: ChangeId) {
        let slot = self.slot;
        let change = &mut self.changes[change];
        assert!(!change.is_dropped, "a committed change is lost before its answer, in slot {slot}");
        change.is_committed = true;
    }

    pub(super) fn note_save(&mut self, version: Version, change: ChangeId) {
        self.saved = self.saved.max((version, change));
    }

    /// Records that the lease with `token` has loaded, and that `saved` was saved before that.
    pub(super) fn note_load(&mut self, token: u64, saved: ChangeId) {
        if token >= self.loaded.0 {
            self.loaded = (token, saved);
        }
    }

    /// Checks that the state after the change `found` may take the place of the last one seen.
    fn check_loss(&mut self, found: ChangeId, now: Duration) {
        let kept = self.changes_up_to(found);
        let saved = self.changes_up_to(self.loaded.1);
        let lost = Vec::from_iter(self.changes_up_to(self.tip).difference(&kept).copied());

        let Self { slot, tip, seen, excuse, .. } = *self;
        let facts = format!(
            "at {now:?}, slot {slot} has change {found} in place of {tip}; last seen {seen:?}, \
             last excuse {excuse:?}"
        );
        let is_excused = seen.zip(excuse).is_some_and(|((at, _), (until, _))| at <= until);
        if !is_excused {
            self.unexcused.push((now, facts.clone()));
        }

        for id in lost {
            let change = &mut self.changes[id];
            assert!(!change.is_committed, "a committed change is lost: {facts}");
            assert!(change.is_dropped || !saved.contains(&id), "a saved change is lost: {facts}");
            change.is_dropped = true;
        }
    }

    /// Returns `last` and all changes that have led to it.
    fn changes_up_to(&self, last: ChangeId) -> BTreeSet<ChangeId> {
        let chain = iter::successors(Some(last), |id| Some(self.changes[*id].before));
        chain.take_while(|id| *id != 0).collect()
    }
}
