//! [`Saver`]: saves the checkpoints of one lease, one after the other.

use std::hash::{DefaultHasher, Hasher as _};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use chinwag::cluster::WorkGuard;
use chinwag::node_runtime::JoinHandle;
use chinwag::protocol::time::Instant;
use futures_lite::future::{or, yield_now};

use super::attempt;
use super::cell::Cell;
use super::changes::Need;
use super::checkpoints::{Checkpointing, LeaseInfo, SavedLocally};
use super::health::SlotsCondition;
use super::traffic::{CallKind, CallPermit};
use crate::error::BoxError;
use crate::shared::lock;
use crate::warnings::{Step, Warning};

/// The handle of a running [`Saver`]. Dropping it ends the saver, and reports the loss of the
/// changes that are neither saved nor handed over by then.
pub(super) struct Saving {
    task: JoinHandle<()>,
    cell: Arc<Cell>,
    health: Arc<SlotsCondition>,
    progress: Arc<Progress>,
}

/// The facts that a [`Saver`] shares with its handle.
#[derive(Default)]
struct Progress {
    /// The reason why the latest save has failed, if it has.
    failure: Mutex<Option<String>>,
    /// Whether the last save fails, and no slot was saved for a while.
    is_hopeless: AtomicBool,
}

impl Saving {
    pub(super) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Returns whether the last save of the lease has not ended, and may soon succeed.
    pub(super) fn is_promising(&self) -> bool {
        !self.has_ended() && !self.progress.is_hopeless.load(Relaxed)
    }

    /// Waits for the saver's end for at most half a window of `lease`. Returns whether it has come.
    pub(super) async fn ends_soon(&mut self, lease: &LeaseInfo) -> bool {
        let time = lease.term().window() / 2;
        self.has_ended() || lease.runtime().timeout(time, &mut self.task).await.is_ok()
    }
}

impl Drop for Saving {
    fn drop(&mut self) {
        self.task.abort();

        if self.cell.unsaved_since().is_some() {
            let failure = lock(&self.progress.failure).take();
            let why = failure.as_deref().unwrap_or("the save has not ended in time");
            self.health.report_loss(&self.cell.lease, why);
        }
    }
}

/// The task that saves one cell.
pub(super) struct Saver {
    cell: Arc<Cell>,
    checkpointing: Arc<Checkpointing>,
    progress: Arc<Progress>,
    /// The number of the latest save, even if it has failed.
    number: u64,
    /// The size of the state at the latest save, in bytes.
    len: Option<usize>,
    /// The hash of the state of the latest save, if that has succeeded.
    saved_hash: Option<u64>,
    /// Delays a leave until the saver has ended.
    _guard: Option<Arc<WorkGuard>>,
}

/// The place that a state has reached.
#[derive(Clone, Copy)]
enum Saved {
    Durably,
    /// See [`SavedLocally`].
    Locally,
}

impl Saver {
    /// Starts a task that saves the state of `cell`.
    pub(super) fn spawn(
        cell: Arc<Cell>,
        checkpointing: Arc<Checkpointing>,
        health: Arc<SlotsCondition>,
        guard: Option<Arc<WorkGuard>>,
    ) -> Saving {
        let runtime = cell.lease.runtime().clone();
        let progress = Arc::new(Progress::default());
        let mut saver = Self {
            cell: cell.clone(),
            checkpointing,
            progress: progress.clone(),
            number: 0,
            len: None,
            saved_hash: None,
            _guard: guard,
        };

        let task = runtime.spawn(async move {
            saver.save_until_last_call().await;
            saver.save_once_more().await;
        });
        Saving { task, cell, health, progress }
    }

    async fn save_until_last_call(&mut self) {
        let cell = self.cell.clone();
        let checkpointing = self.checkpointing.clone();
        let Checkpointing { interval, traffic, .. } = &*checkpointing;
        let runtime = cell.lease.runtime();
        let term = cell.lease.term();
        let retry_pause = (*interval).clamp(term.window(), term.0);

        let mut due = Instant::ZERO;
        loop {
            cell.needs_save(Need::Routine).await;
            let len = self.len;
            let pressed = async { Err(cell.needs_save(Need::Commit).await) };
            let routine = async {
                runtime.sleep_until(due).await;
                Ok(traffic.permit(CallKind::RoutineSave, len).await)
            };
            let permit = match or(pressed, routine).await {
                Ok(permit) => permit,
                Err(Need::LastCall) => return,
                Err(_) => traffic.permit(CallKind::UrgentSave, len).await,
            };

            let began = runtime.now().mono;
            let is_saved = self.save(permit).await;
            due = if is_saved { began + *interval } else { runtime.now().mono + retry_pause };
        }
    }

    /// Tries until the state is saved. A leaving node gives up when that has become hopeless.
    async fn save_once_more(&mut self) {
        let cell = self.cell.clone();
        let checkpointing = self.checkpointing.clone();
        let traffic = &checkpointing.traffic;
        let runtime = cell.lease.runtime();
        let term = cell.lease.term();

        let called_at = runtime.now().mono;
        while cell.unsaved_since().is_some() {
            let permit = traffic.permit(CallKind::UrgentSave, self.len).await;
            if self.save(permit).await {
                return;
            }

            // While other slots are saved, the database is only overloaded.
            let progress_at = traffic.saved_at().map_or(called_at, |at| at.max(called_at));
            let is_hopeless = runtime.now().mono >= progress_at + term.ending_max();
            self.progress.is_hopeless.store(is_hopeless, Relaxed);
            if is_hopeless && cell.lease.is_leaving() {
                return;
            }
            runtime.sleep(if is_hopeless { term.0 / 2 } else { term.window() }).await;
        }
    }

    /// Saves the state if it has changed, and ends its commits. Returns `false` if that fails.
    async fn save(&mut self, permit: CallPermit<'_>) -> bool {
        let cell = self.cell.clone();
        let lease = &cell.lease;
        let saved = attempt::once(lease, Step::SaveCheckpoint, self.try_save(permit)).await;

        let confirmation = match &saved {
            Ok(Saved::Durably) if lease.is_held() => Ok(()),
            // The next holder may have loaded before this save.
            Ok(Saved::Durably) => Err("the lease has ended during the save".to_owned()),
            Ok(Saved::Locally) => Err(SavedLocally.to_string()),
            Err(error) => {
                lease.set().shared.saves_failed.add(1);
                Err(error.to_string())
            }
        };
        let is_saved = saved.is_ok();
        let commits = cell.end_save(is_saved, &confirmation);
        *lock(&self.progress.failure) = saved.err().map(|error| error.to_string());

        if commits > 0 {
            // Callers that commit again at once get to share the next save, also those of other
            // slots whose saves have ended together with this one.
            yield_now().await;
            yield_now().await;
        }
        is_saved
    }

    async fn try_save(&mut self, permit: CallPermit<'_>) -> Result<Saved, BoxError> {
        let Some(state) = self.cell.begin_save()? else { return Ok(Saved::Durably) };
        let lease = &self.cell.lease;
        let Checkpointing { checkpoints, traffic, .. } = &*self.checkpointing;
        self.len = Some(state.len());
        traffic.note_len(state.len());

        // A closure can mark the state without changing it. The first save of a lease is never
        // skipped, because a late save of an earlier lease can replace the loaded checkpoint.
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(lease.token());
        hasher.write(&state);
        let hash = hasher.finish();
        if self.saved_hash == Some(hash) {
            return Ok(Saved::Durably);
        }

        // A save that fails may still replace the one before it.
        self.saved_hash = None;
        self.number += 1;
        let number = self.number;
        let permit = permit.resized(state.len()).await;
        let save = async {
            match checkpoints.save(lease, number, state).await {
                Ok(()) => Ok(Saved::Durably),
                Err(error) if error.is::<SavedLocally>() => Ok(Saved::Locally),
                Err(error) => Err(error),
            }
        };

        let saved = permit.run(save).await?;
        match saved {
            Saved::Durably => self.saved_hash = Some(hash),
            Saved::Locally => lease.warn(Warning::SavedLocally, SavedLocally),
        }
        Ok(saved)
    }
}
