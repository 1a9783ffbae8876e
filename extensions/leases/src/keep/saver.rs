//! [`Saver`]: saves the checkpoints of one lease, one after the other.

use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use chinwag::cluster::WorkGuard;
use chinwag::node_runtime::JoinHandle;
use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use tokio::sync::oneshot;

use super::attempt;
use super::cell::Cell;
use super::checkpoints::Checkpointing;
use crate::error::BoxError;
use crate::warnings::Step;

/// The handle of a running [`Saver`].
pub(super) struct Saving {
    /// Dropping this makes the saver save once more, without waiting for the interval, and end.
    pub(super) last_call: oneshot::Sender<()>,
    pub(super) task: JoinHandle<()>,
}

pub(super) struct Saver {
    cell: Arc<Cell>,
    checkpointing: Checkpointing,
    /// The number of the latest save, even if it has failed.
    number: u64,
    /// The hash of the state of the latest save, if that has succeeded.
    saved_hash: Option<u64>,
    /// Delays a leave until the saver has ended.
    _guard: Option<Arc<WorkGuard>>,
}

impl Saver {
    /// Starts a task that saves the state of `cell`.
    pub(super) fn spawn(
        cell: Arc<Cell>,
        checkpointing: Checkpointing,
        guard: Option<Arc<WorkGuard>>,
    ) -> Saving {
        let runtime = cell.lease.runtime().clone();
        let saver = Self { cell, checkpointing, number: 0, saved_hash: None, _guard: guard };

        let (last_call, called) = oneshot::channel();
        Saving { last_call, task: runtime.spawn(saver.run(called)) }
    }

    async fn run(mut self, mut last_call: oneshot::Receiver<()>) {
        let runtime = self.cell.lease.runtime().clone();
        let term = self.cell.lease.term();
        let interval = self.checkpointing.interval;
        let retry_pause = interval.clamp(term.window(), term.0);

        let mut due = Instant::ZERO;
        while self.wait_for_change(due, &mut last_call).await {
            let began = runtime.now().mono;
            let is_saved = self.save().await;
            due = if is_saved { began + interval } else { runtime.now().mono + retry_pause };
        }

        let deadline = runtime.now().mono + term.ending_max();
        while !self.save().await && runtime.now().mono < deadline {
            runtime.sleep(term.window()).await;
        }
    }

    /// Waits until the state is unsaved and `due` has come. Returns `false` at the last call.
    async fn wait_for_change(&self, due: Instant, last_call: &mut oneshot::Receiver<()>) -> bool {
        let called = async {
            _ = last_call.await;
            false
        };
        let changed = async {
            self.cell.unsaved().await;
            self.cell.lease.runtime().sleep_until(due).await;
            true
        };
        or(called, changed).await
    }

    /// Saves the state if it has changed. Returns `false` if that fails.
    async fn save(&mut self) -> bool {
        let cell = self.cell.clone();
        let saved = attempt::once(&cell.lease, Step::SaveCheckpoint, self.try_save()).await;
        if saved.is_none() {
            cell.mark_unsaved();
        }
        saved.is_some()
    }

    async fn try_save(&mut self) -> Result<(), BoxError> {
        let Some(state) = self.cell.take_unsaved()? else { return Ok(()) };

        // A closure that only reads marks the state as unsaved too.
        let mut hasher = DefaultHasher::new();
        hasher.write(&state);
        let hash = hasher.finish();
        if self.saved_hash == Some(hash) {
            return Ok(());
        }

        // A save that fails may still replace the one before it.
        self.saved_hash = None;
        self.number += 1;
        self.checkpointing.checkpoints.save(&self.cell.lease, self.number, state).await?;
        self.saved_hash = Some(hash);
        Ok(())
    }
}
