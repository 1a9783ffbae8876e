//! [`Keeper`]: takes the leases of a name, and serves each in a task of its own.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::{Leaving, WorkGuard};
use futures_lite::future::or;

use super::cell::{Cell, Cells};
use super::checkpoints::LeaseInfo;
use super::loader::{Loader, cargo_of};
use super::saver::{Saver, Saving};
use crate::error::HandOverError;
use crate::hand_over::Passing;
use crate::lease::Lease;
use crate::service::Cargo;
use crate::slots::Slots;
use crate::warnings::Trouble;

/// The time after which a state is saved although its hand-over goes on. Without a majority of the
/// voters, that can last until a leave has no time left, or the next holder has loaded.
const HAND_OVER_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Keeper {
    pub(super) slots: Slots,
    pub(super) cells: Arc<Cells>,
    pub(super) loader: Loader,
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
        let filed = self.cells.add(LeaseInfo::new(set.clone(), lease.ticket()));
        let cell = &filed.cell;
        let checkpointing = self.loader.checkpointing.clone();
        let saving = checkpointing.map(|settings| Saver::spawn(cell.clone(), settings, guard));

        // `serve` comes first, so that even an ending lease opens its state, and can save it.
        let mut cargo = lease.take_cargo();
        or(self.serve(cell, &mut cargo), lease.ending()).await;

        match cell.close() {
            Ok(Some(bytes)) => cargo = cargo_of(bytes),
            // A state of another type that `load` has not converted yet moves on unchanged.
            Ok(None) => {}
            Err(error) => {
                set.shared.hand_overs_failed.add(1);
                let message = format!("the state was not handed over: {error}");
                cell.lease.warn(Trouble::NotEncoded, message);
            }
        }

        let has_state = matches!(cargo, Cargo::State { .. });
        let passing = lease.pass(cargo);
        match saving {
            Some(saving) if has_state => hand_over_or_save(&cell.lease, passing, saving).await,
            Some(saving) => {
                saving.task.abort();
                passing.finish(None);
            }
            None => passing.finish(None),
        }
    }

    /// Loads the state of `cell`, and loads it again whenever a panic has discarded it. Never ends.
    async fn serve<T>(&self, cell: &Cell, cargo: &mut Cargo) -> T {
        loop {
            cell.open(self.loader.load(&cell.lease, cargo).await);

            cell.spoiled().await;
            let message = "the closure of `with` has panicked, so the slot loads again";
            cell.lease.warn(Trouble::Spoiled, message);
        }
    }
}

/// Hands a state over, and saves it once more unless another node soon takes it.
async fn hand_over_or_save(lease: &LeaseInfo, mut passing: Passing, saving: Saving) {
    let Saving { last_call, task } = saving;
    let runtime = lease.runtime();

    // The end of the offers drops this future, and so makes the last call too.
    let call_soon = async move {
        runtime.sleep(HAND_OVER_WAIT).await;
        drop(last_call);
        pending().await
    };
    let end = or(passing.offer_until_deadline(), call_soon).await;

    match &end {
        // The heir saves the state.
        Some(Ok(_)) => task.abort(),
        Some(Err(HandOverError::Lapsed)) | None => {}
        // The slot stays reserved meanwhile, so that its next holder loads this checkpoint.
        Some(Err(_)) => _ = runtime.timeout(lease.term().ending_max(), task).await,
    }
    _ = passing.conclude(end).await;
}
