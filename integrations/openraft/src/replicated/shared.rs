//! [`Shared`]: the state of a replica that its handlers, its state machine and its calls all use.

use std::io;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chinwag::Bytes;
use chinwag::protocol::time::Instant;

use super::catch_up::CatchUp;
use super::founders::Founders;
use super::identity::{Claim, Identity};
use super::machine::StateMachine;
use super::metrics::Metrics;
use super::rivals::Rivals;
use super::settings::Settings;
use super::snapshots::Snapshots;
use super::wire::{LogId, Position};
use crate::RedbLog;
use crate::log::Mark;
use crate::network::{BoxFuture, Header, Sender};

/// The state that one replica keeps beside openraft's.
pub(super) struct Shared<S> {
    pub(super) log: RedbLog,
    pub(super) identity: Identity,
    pub(super) founders: Arc<Founders>,
    pub(super) snapshots: Snapshots,
    pub(super) metrics: Metrics,
    pub(super) catch_up: CatchUp,
    pub(super) rivals: Rivals,
    /// See [`Settings::silence_max`].
    pub(super) silence_max: Duration,
    leader_heard: Mutex<Option<Instant>>,
    machine: PhantomData<fn(S)>,
}

impl<S> Shared<S> {
    pub(super) fn new(
        log: RedbLog,
        settings: Settings,
        metrics: Metrics,
        founders: Founders,
    ) -> Self {
        Self {
            identity: Identity::new(log.clone()),
            founders: Arc::new(founders),
            log,
            snapshots: Snapshots::new(settings.snapshot_every),
            metrics,
            catch_up: CatchUp::new(settings.silence_max()),
            rivals: Rivals::default(),
            silence_max: settings.silence_max(),
            leader_heard: Mutex::default(),
            machine: PhantomData,
        }
    }

    /// Returns the last entry that this replica knows as committed. The log learns of it before the
    /// writer gets its answer, and openraft's metrics only afterwards.
    pub(super) fn committed(&self) -> Option<Position> {
        self.log.mark::<Option<LogId>>(Mark::Committed).ok()??.map(Into::into)
    }

    /// Returns whether this replica has recently accepted a call of a leader, or has led with a
    /// majority. openraft keeps naming a dead leader until another one is elected.
    pub(super) fn hears_leader(&self, now: Instant) -> bool {
        let heard = *self.leader_heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.is_some_and(|at| now.since(at) < self.silence_max)
    }

    pub(super) fn set_leader_heard(&self, now: Instant) {
        if !self.hears_leader(now) {
            self.catch_up.leader_returned();
        }
        *self.leader_heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(now);
    }
}

impl<S: StateMachine> Sender for Shared<S> {
    fn headers(&self) -> BoxFuture<'_, io::Result<Vec<Header>>> {
        Box::pin(async {
            let claim = self.identity.claim::<S>().await?;
            Ok(claim.map(Claim::header).into_iter().chain(self.snapshots.header()).collect())
        })
    }

    fn saved_entries(&self, indices: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Bytes>>> {
        Box::pin(self.log.saved_entries(indices))
    }

    fn appended(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.log.appended(index))
    }

    fn overdue(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.snapshots.overdue(index))
    }
}
