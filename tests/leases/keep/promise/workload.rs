//! [`Workload`]: the tasks with which each node changes the slots that it serves.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chinwag::{Bytes, NodeRuntime};
use chinwag_leases::{BoxError, Checkpoints, Kept, LeaseInfo, Slots};
use chinwag_sim::millis;

use super::SLOTS;
use super::commits::Commits;
use super::ledger::{ChangeId, Ledger};
use super::releases::{Shape, State, Tally, last_change_in};

/// The first slot that gets commits. The lower ones get none, so that they are seldom saved.
pub(super) const FIRST_COMMITTED: u32 = SLOTS / 2;

/// The number of a node's tasks that commit to one slot.
const COMMITTERS: usize = 2;

/// The records and the settings that the tasks of all nodes share.
#[derive(Clone)]
pub(super) struct Workload {
    pub(super) ledger: Ledger,
    commits: Arc<Mutex<Commits>>,
    /// The one slot whose state is not small, if there is one.
    odd_slot: Arc<Mutex<Option<(u32, Shape)>>>,
}

impl Workload {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self { ledger, commits: Arc::default(), odd_slot: Arc::default() }
    }

    pub(super) fn commits(&self) -> MutexGuard<'_, Commits> {
        self.commits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_odd_slot(&self, odd_slot: Option<(u32, Shape)>) {
        *self.odd_slot.lock().expect("whole") = odd_slot;
    }

    /// Starts the tasks of `host` on `runtime`.
    pub(super) fn spawn<S: State>(
        &self,
        (host, runtime): (u32, &NodeRuntime),
        kept: &Kept<S>,
        has_checkpoints: bool,
    ) {
        for slot in 0..SLOTS {
            let key = key_of(kept.slots(), slot);
            let writer =
                Arc::new(Writer { load: self.clone(), kept: kept.clone(), host, slot, key });
            runtime.spawn(writer.clone().change_for_ever());
            if has_checkpoints && slot >= FIRST_COMMITTED {
                for _ in 0..COMMITTERS {
                    runtime.spawn(writer.clone().commit_for_ever());
                }
            }
        }
    }
}

/// Returns a key of `slot`.
pub(super) fn key_of(slots: &Slots, slot: u32) -> String {
    let mut keys = (0..1_000).map(|key| key.to_string());
    keys.find(|key| slots.slot_of(key) == slot).expect("each slot has keys")
}

/// One node's access to one slot.
struct Writer<S> {
    load: Workload,
    kept: Kept<S>,
    host: u32,
    slot: u32,
    key: String,
}

impl<S: State> Writer<S> {
    async fn change_for_ever(self: Arc<Self>) {
        loop {
            pause_up_to(millis(400)).await;
            let _may_be_elsewhere = self.kept.with(&self.key, |state| self.change(state.tally()));
        }
    }

    async fn commit_for_ever(self: Arc<Self>) {
        let mut rng = NodeRuntime::current().rng();
        loop {
            pause_up_to(millis(1_500)).await;
            self.commit(rng.index(4) != 0).await;
        }
    }

    /// Swaps the slot's register if `writes`, and otherwise reads it without changing anything.
    async fn commit(&self, writes: bool) {
        let (number, swap) = self.load.commits().begin(self.slot, writes);
        let mut has_run = false;
        let commit = self.kept.commit(&self.key, |state| {
            has_run = true;
            let tally = state.tally();
            let found = tally.register;
            let Some(value) = swap.value else { return (found, None) };

            tally.register = value;
            (found, Some(self.change(tally)))
        });

        match commit.await {
            Ok((found, change)) => {
                if let Some(change) = change {
                    self.load.ledger.of(self.slot).commit(change);
                }
                self.load.commits().acknowledge(number, found);
            }
            Err(error) => {
                assert_eq!(
                    error.may_have_run(),
                    has_run,
                    "the error of a commit is wrong: {error}"
                );
                if !has_run {
                    self.load.commits().refuse(number);
                }
            }
        }
    }

    fn change(&self, tally: &mut Tally) -> ChangeId {
        let odd_slot = *self.load.odd_slot.lock().expect("whole");
        match odd_slot {
            Some((slot, shape)) if slot == self.slot => tally.reshape(shape),
            _ => tally.reshape(Shape::Padded(0)),
        }

        tally.last = self.load.ledger.change(self.slot, self.host, tally.last);
        tally.last
    }
}

async fn pause_up_to(time: Duration) {
    let runtime = NodeRuntime::current();
    let tenths = u32::try_from(1 + runtime.rng().index(10)).expect("at most 10");
    runtime.sleep(time * tenths / 10).await;
}

/// The checkpoints of `host`, with a record of their saves and loads.
pub(super) struct Recorded<C> {
    pub(super) checkpoints: C,
    pub(super) ledger: Ledger,
    pub(super) host: u32,
}

impl<C: Checkpoints> Checkpoints for Recorded<C> {
    async fn save(&self, lease: &LeaseInfo, number: u64, state: Bytes) -> Result<(), BoxError> {
        let change = last_change_in(state.clone());
        let saved = self.checkpoints.save(lease, number, state).await;

        let mut lineage = self.ledger.of(lease.slot());
        match &saved {
            Ok(()) => lineage.note_save((lease.token(), number), change),
            Err(error) if error.to_string().contains("only on this node's replica") => {
                lineage.saved_only_on = Some(self.host);
            }
            Err(_) => {}
        }
        saved
    }

    async fn load(&self, lease: &LeaseInfo) -> Result<Option<Bytes>, BoxError> {
        let (_, saved) = self.ledger.of(lease.slot()).saved;
        let state = self.checkpoints.load(lease).await?;
        self.ledger.of(lease.slot()).note_load(lease.token(), saved);
        Ok(state)
    }
}
