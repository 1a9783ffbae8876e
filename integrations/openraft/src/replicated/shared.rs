//! [`Shared`]: the state of a replica that its handlers, its state machine and its calls all use.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::codec::CodecError;
use chinwag::protocol::time::Instant;
use chinwag::{Bytes, NodeRuntime};
use openraft::raft::AppendEntriesRequest;

use super::catch_up::CatchUp;
use super::erased::AnyTypes;
use super::founders::Founders;
use super::gate::{Gate, Limit};
use super::identity::{Claim, Identity};
use super::lock;
use super::metrics::Metrics;
use super::name::GroupName;
use super::quorum_loss::Hindrance;
use super::rivals::Rivals;
use super::settings::Settings;
use super::shell::Shell;
use super::snapshots::Snapshots;
use super::stalls::Stalls;
use super::wire::{LogId, Position};
use crate::RedbLog;
use crate::log::{EntryLog, Mark};
use crate::network::{BoxFuture, Header, Sender};

/// The state that one replica keeps beside openraft's.
pub(super) struct Shared {
    pub(super) shell: &'static Shell,
    pub(super) name: GroupName,
    pub(super) is_learner: bool,
    pub(super) log: RedbLog,
    pub(super) identity: Identity,
    pub(super) founders: Arc<Founders>,
    pub(super) snapshots: Snapshots,
    pub(super) metrics: Metrics,
    pub(super) catch_up: CatchUp,
    pub(super) rivals: Rivals,
    pub(super) stalls: Stalls,
    /// The queue in which writes wait for room in the backlog.
    pub(super) gate: Arc<Gate>,
    /// See [`Settings::sync_time_max`].
    pub(super) sync_time_max: Duration,
    /// See [`Settings::silence_max`].
    pub(super) silence_max: Duration,
    leader_heard: Mutex<Option<Instant>>,
    /// The time since which the replica's handle has been searching for the leader.
    search_began: Mutex<Option<Instant>>,
    is_outside: AtomicBool,
    /// The reason for which this leader has paused its heartbeats, if it has.
    stepping_aside: Mutex<Option<Hindrance>>,
    /// The term of the latest leader that has announced a hand-over to this replica.
    handed_over: AtomicU64,
}

impl Shared {
    pub(super) fn new(
        shell: &'static Shell,
        runtime: NodeRuntime,
        log: RedbLog,
        settings: Settings,
        metrics: Metrics,
        founders: Founders,
    ) -> Self {
        Self {
            shell,
            name: GroupName { machine: shell.names.unnumbered, shard: settings.shard },
            is_learner: settings.is_learner,
            identity: Identity::new(log.clone()),
            founders: Arc::new(founders),
            log,
            snapshots: Snapshots::new(settings.snapshot_every),
            metrics,
            catch_up: CatchUp::new(settings.silence_max()),
            rivals: Rivals::default(),
            stalls: Stalls::new(settings.stall_max()),
            gate: Gate::new(runtime, Limit::Measured),
            sync_time_max: settings.sync_time_max(),
            silence_max: settings.silence_max(),
            leader_heard: Mutex::default(),
            search_began: Mutex::default(),
            is_outside: AtomicBool::new(false),
            stepping_aside: Mutex::default(),
            handed_over: AtomicU64::new(0),
        }
    }

    /// Returns the log in openraft's traits.
    pub(super) fn entry_log(&self) -> EntryLog<AnyTypes> {
        EntryLog::new(self.log.clone(), self.shell.entries)
    }

    /// Returns the last entry that this replica knows as committed. The log learns of it before the
    /// writer gets its answer, and openraft's metrics only afterwards.
    pub(super) fn committed(&self) -> Option<Position> {
        self.log.mark::<Option<LogId>>(Mark::Committed).ok()??.map(Into::into)
    }

    /// Returns whether the log has waited too long for its disk.
    pub(super) fn is_disk_hung(&self, now: Instant) -> bool {
        self.stalls.is_disk_hung(&self.log, now)
    }

    /// Returns whether this replica has recently accepted a call of a leader, or has led with a
    /// majority. openraft keeps naming a dead leader until another one is elected.
    pub(super) fn hears_leader(&self, now: Instant) -> bool {
        self.leader_silence(now) < self.silence_max
    }

    /// Returns the time since this replica has last heard a leader.
    pub(super) fn leader_silence(&self, now: Instant) -> Duration {
        let heard = *lock(&self.leader_heard);
        heard.map_or(Duration::MAX, |at| now.since(at))
    }

    /// Returns whether another replica has said that this one is no voter, and no leader has called
    /// since. It is never true of a learner.
    pub(super) fn is_outside(&self) -> bool {
        self.is_outside.load(Ordering::Relaxed)
    }

    /// Returns whether the replica's handle has searched for longer than an election takes.
    pub(super) fn finds_no_leader(&self, now: Instant) -> bool {
        lock(&self.search_began).is_some_and(|began| now.since(began) >= 2 * self.silence_max)
    }

    pub(super) fn set_search_began(&self, began: Option<Instant>) {
        *lock(&self.search_began) = began;
    }

    /// Returns whether this leader has paused its heartbeats, so that another can be elected.
    pub(super) fn is_stepping_aside(&self) -> bool {
        lock(&self.stepping_aside).is_some()
    }

    pub(super) fn set_stepping_aside(&self, reason: Option<Hindrance>) {
        *lock(&self.stepping_aside) = reason;
    }

    /// Returns whether the leader of `term` has handed over.
    pub(super) fn was_handed_over(&self, term: u64) -> bool {
        self.handed_over.load(Ordering::Relaxed) >= term
    }

    pub(super) fn set_handed_over(&self, term: u64) {
        self.handed_over.fetch_max(term, Ordering::Relaxed);
    }

    pub(super) fn set_outside(&self, is_outside: bool) {
        self.is_outside.store(is_outside, Ordering::Relaxed);
    }

    pub(super) fn set_leader_heard(&self, now: Instant) {
        if self.is_outside.swap(false, Ordering::Relaxed) || !self.hears_leader(now) {
            self.catch_up.leader_returned();
        }
        *lock(&self.leader_heard) = Some(now);
    }
}

impl Sender<AnyTypes> for Shared {
    fn shard(&self) -> Option<u64> {
        self.name.shard
    }

    fn stall_max(&self) -> Duration {
        self.stalls.stall_max
    }

    fn withholds_appends(&self) -> bool {
        *lock(&self.stepping_aside) == Some(Hindrance::CannotCommit)
    }

    fn headers(&self) -> BoxFuture<'_, io::Result<Vec<Header>>> {
        Box::pin(async {
            let claim = self.identity.claim(self.shell).await?;
            Ok(claim.map(Claim::header).into_iter().chain(self.snapshots.header()).collect())
        })
    }

    fn saved_entries(&self, indices: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Bytes>>> {
        Box::pin(self.log.saved_entries(indices))
    }

    fn encode_append(
        &self,
        request: AppendEntriesRequest<AnyTypes>,
    ) -> Result<Vec<u8>, CodecError> {
        self.shell.encode_append(request)
    }

    fn appended(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.log.appended(index))
    }

    fn overdue(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.snapshots.overdue(index))
    }
}
