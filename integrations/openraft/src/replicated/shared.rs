//! [`Shared`]: the state of a replica that its handlers, its state machine and its calls all use.

use std::io;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::{Mutex, OnceLock, PoisonError};

use chinwag::Bytes;
use chinwag::protocol::time::Instant;

use super::identity::{Claim, Identity};
use super::machine::StateMachine;
use super::metrics::Metrics;
use super::snapshots::Snapshots;
use super::wire::LogId;
use crate::RedbLog;
use crate::network::{BoxFuture, Header, Sender};

/// The state that one replica keeps beside openraft's.
pub(super) struct Shared<S> {
    pub(super) log: RedbLog,
    pub(super) identity: Identity,
    pub(super) snapshots: Snapshots,
    pub(super) metrics: Metrics,
    /// The last committed entry that the first leader to call this run has named. A follower has
    /// caught up when it has applied that entry.
    pub(super) first_commit: OnceLock<Option<LogId>>,
    leader_heard: Mutex<Option<Instant>>,
    machine: PhantomData<fn(S)>,
}

impl<S> Shared<S> {
    pub(super) fn new(log: RedbLog, snapshot_every: u64, metrics: Metrics) -> Self {
        Self {
            identity: Identity::new(log.clone()),
            log,
            snapshots: Snapshots::new(snapshot_every),
            metrics,
            first_commit: OnceLock::new(),
            leader_heard: Mutex::default(),
            machine: PhantomData,
        }
    }

    /// Returns the time at which this replica last accepted a call of a leader. openraft keeps
    /// naming a dead leader until another one is elected.
    pub(super) fn leader_heard(&self) -> Option<Instant> {
        *self.leader_heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_leader_heard(&self, now: Instant) {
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
}
