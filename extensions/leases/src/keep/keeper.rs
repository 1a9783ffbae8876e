//! [`Keeper`]: takes the leases of a name, and serves each in a task of its own.

use std::sync::Arc;

use chinwag::cluster::{Leaving, WorkGuard};
use futures_lite::future::or;

use super::cell::{Cell, Cells};
use super::checkpoints::LeaseInfo;
use super::departure::{Departure, Fallback};
use super::health::SlotsCondition;
use super::loader::Loader;
use super::saver::Saver;
use super::state::{cbor_in, wrap_cbor};
use crate::lease::Lease;
use crate::service::HandedState;
use crate::slots::{Held, Slots};
use crate::warnings::Warning;

pub(super) struct Keeper {
    pub(super) slots: Slots,
    pub(super) cells: Arc<Cells>,
    pub(super) loader: Loader,
    pub(super) health: Arc<SlotsCondition>,
}

impl Keeper {
    /// Takes leases until the node leaves. `guard` delays the leave for the last checkpoints.
    pub(super) async fn run(self: Arc<Self>, mut leaving: Leaving, guard: Option<Arc<WorkGuard>>) {
        let set = self.slots.set();
        loop {
            while let Some(lease) = self.slots.next().await {
                set.shared.runtime.spawn(self.clone().hold(lease, guard.clone()));
            }

            // A program that has withdrawn may compete again.
            let competes = set.wait_for(|state, _| state.is_open.then_some(true));
            let leaves = async {
                (&mut leaving).await;
                false
            };
            if !or(competes, leaves).await {
                return;
            }
        }
    }

    /// Serves the slot of `lease` until that is ending, and then passes the slot's state on.
    async fn hold(self: Arc<Self>, mut lease: Lease, guard: Option<Arc<WorkGuard>>) {
        let set = self.slots.set();
        let registered = self.cells.add(LeaseInfo::new(set.clone(), lease.lease_id()));
        let cell = &*registered;
        let checkpointing = self.loader.checkpointing.clone();
        let saving =
            checkpointing.map(|it| Saver::spawn(cell.clone(), it, self.health.clone(), guard));

        // `serve` comes first, so that even an ending lease opens its state, and can save it.
        let mut handed = lease.take_handed_state();
        or(self.serve(cell, lease.predecessor(), &mut handed), lease.ending()).await;

        let closed = cell.close();
        finish_commits(cell).await;

        let mut fallback = saving.map_or(Fallback::Nothing, Fallback::Save);
        let passing = match closed {
            Ok(Some(bytes)) => lease.pass(wrap_cbor(bytes)),
            // The state of a program without `keep` moves on unchanged.
            Ok(None) if matches!(handed, HandedState::State { .. }) => {
                if self.loader.checkpointing.is_some() {
                    fallback = Fallback::Unsavable;
                }
                lease.pass(handed.clone())
            }
            Ok(None) => return lease.pass(HandedState::Nothing).finish(None),
            Err(error) => {
                set.shared.hand_overs_failed.add(1);
                let message = format!("a slot cannot move to another node: {error}");
                cell.lease.warn(Warning::NotEncoded, message);
                lease.pass(HandedState::Pushed).only_to_this_node()
            }
        };

        drop(handed);
        Departure { cell, health: &self.health, passing, fallback, has_arrived: false }.run().await;
    }

    /// Loads the state of `cell`, and loads it again whenever a panic has discarded it. Never ends.
    /// `predecessor` is the token of the lease that has passed the slot on.
    async fn serve<T>(&self, cell: &Cell, predecessor: Option<u64>, handed: &mut HandedState) -> T {
        if let Some(bytes) = cbor_in(handed) {
            cell.receive(bytes.clone());
        }

        let slot = cell.lease.slot();
        let earlier = predecessor.and_then(|token| self.cells.get(Held { slot, token }));
        if !earlier.is_some_and(|earlier| cell.open_stranded(&earlier)) {
            cell.open(self.loader.load(&cell.lease, &self.health, handed).await);
        }

        loop {
            cell.emptied().await;
            let message = "a closure that changes the state has panicked, so the slot loads again";
            cell.lease.warn(Warning::Spoiled, message);

            cell.open(self.loader.load(&cell.lease, &self.health, handed).await);
        }
    }
}

/// Holds the ending lease of `cell` until its commits have ended. Fails those whose save hangs, or
/// outlasts the lease.
async fn finish_commits(cell: &Cell) {
    let lease = &cell.lease;
    let runtime = lease.runtime();
    let term = lease.term();
    let deadline = runtime.now().mono + term.ending_max();

    while cell.has_commits() && lease.is_held() && runtime.now().mono < deadline {
        let until = deadline + term.window() * 2;
        lease.set().update(|state, _| state.holder.extend_until(lease.lease_id(), until));
        _ = runtime.timeout(term.window() / 2, cell.commits_ended()).await;
    }
    cell.fail_commits();
}
