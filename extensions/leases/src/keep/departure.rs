//! [`Departure`]: the way of a state after its lease, to the next holder or into a checkpoint.

use std::future::pending;
use std::time::Duration;

use futures_lite::future::or;

use super::cell::Cell;
use super::health::SlotsCondition;
use super::saver::Saving;
use crate::error::HandOverError;
use crate::hand_over::{self, End, PendingHandOver};

/// The time after which a state is saved although its hand-over goes on. Without a majority of the
/// voters, that can last until a leave has no time left, or the next holder has loaded.
const HAND_OVER_WAIT: Duration = Duration::from_secs(1);

/// The longest time for which other nodes wait for a last save, unless its node leaves. It is the
/// time that a leave has by default.
const LAST_SAVE_WAIT_MAX: Duration = Duration::from_secs(30);

/// The means that keeps a departing state if no node takes it.
pub(super) enum Fallback {
    /// The saver of the cell, whose handle reports a loss itself.
    Save(Saving),
    /// The slots have no checkpoints. A state without an heir is meant to end.
    Nothing,
    /// The slots have checkpoints, but the state is no CBOR, and so cannot become one.
    Unsavable,
}

/// A state that is being passed on. Dropping this releases the slot, and reports a loss.
pub(super) struct Departure<'a> {
    pub(super) cell: &'a Cell,
    pub(super) health: &'a SlotsCondition,
    pub(super) passing: PendingHandOver,
    pub(super) fallback: Fallback,
    pub(super) has_arrived: bool,
}

impl Departure<'_> {
    /// Hands the state over, and saves it once more unless another node soon takes it.
    pub(super) async fn run(mut self) {
        let cell = self.cell;
        let lease = &cell.lease;
        let call_soon = async {
            lease.runtime().sleep(HAND_OVER_WAIT).await;
            cell.make_last_call();
            pending().await
        };
        let end = or(self.offer_while_unsaved(), call_soon).await;

        match hand_over::report(lease.set(), lease.lease_id(), end) {
            Ok(_) => self.arrive().await,
            Err(error @ HandOverError::NoSuccessor)
                if matches!(self.fallback, Fallback::Nothing) =>
            {
                hand_over::log_loss(lease.set(), lease.slot(), &error);
            }
            Err(error) => {
                // The slot stays reserved during the save, so that its next holder loads that.
                if matches!(error, HandOverError::Lapsed) {
                    self.passing.unreserve();
                }
                self.save_once_more().await;
            }
        }
    }

    /// Offers the slot until the hand-over has ended. If no node competes, goes on until the state
    /// is saved, because one may begin to compete while the database is down.
    async fn offer_while_unsaved(&mut self) -> End {
        let lease = &self.cell.lease;
        let is_awaited = is_awaited(self.cell);
        loop {
            let end = if let Some(end) = self.passing.offer_until_deadline().await {
                end
            } else {
                let fallback = &self.fallback;
                let must_reserve = || matches!(fallback, Fallback::Save(it) if is_awaited(it));
                self.passing.offer_to_the_end(must_reserve).await
            };

            let Fallback::Save(saving) = &mut self.fallback else { return end };
            if !matches!(end, Err(HandOverError::NoSuccessor)) || self.passing.has_waiting_heir() {
                return end;
            }

            self.cell.make_last_call();
            if saving.ends_soon(lease).await {
                return end;
            }
        }
    }

    /// Leaves the state to the lease that has taken the slot, and which saves it.
    async fn arrive(&mut self) {
        let lease = &self.cell.lease;
        if self.passing.is_local() {
            // The next lease takes the state out of this cell.
            self.passing.unreserve();
            let taken = lease.runtime().timeout(lease.term().ending_max(), self.cell.emptied());
            if taken.await.is_err() {
                return self.health.report_loss(lease, "the slots are no longer kept");
            }
        }

        self.cell.forget();
        self.has_arrived = true;
    }

    async fn save_once_more(&mut self) {
        let Fallback::Save(saving) = &mut self.fallback else { return };
        let is_awaited = is_awaited(self.cell);

        self.cell.make_last_call();
        while is_awaited(saving) && !saving.ends_soon(&self.cell.lease).await {}
    }
}

impl Drop for Departure<'_> {
    fn drop(&mut self) {
        let why = match self.fallback {
            _ if self.has_arrived => return,
            Fallback::Unsavable => "`load` has not inherited the state, and no node has taken it",
            Fallback::Nothing if self.passing.has_waiting_heir() => {
                "the state cannot be encoded, or is too large to reach another node"
            }
            Fallback::Nothing | Fallback::Save(_) => return,
        };
        self.health.report_loss(&self.cell.lease, why);
    }
}

/// Returns a function that tells whether to wait on for the last save of `cell`. The wait begins
/// now. In a leave, the saver gives up by itself.
fn is_awaited(cell: &Cell) -> impl Fn(&Saving) -> bool {
    let lease = &cell.lease;
    let deadline = lease.runtime().now().mono + LAST_SAVE_WAIT_MAX;
    move |saving| {
        if lease.is_leaving() {
            return !saving.has_ended();
        }
        saving.is_promising() && lease.runtime().now().mono < deadline
    }
}
