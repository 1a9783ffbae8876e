//! [`Snapshots`]: when a replica takes snapshots, which entries it keeps behind them, and whether
//! they equal the leader's.
//!
//! Every replica copies its state at the same indices, which the [`Schedule`] gives. The
//! leader's calls carry the index and the hash of its latest snapshot, so a follower can tell that
//! the same commands have given it another state.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::Context;
use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;

use super::digest::digest;
use super::schedule::Schedule;
use crate::network::Header;
use crate::replicated::TARGET;
use crate::replicated::name::GroupName;
use crate::replicated::replica::RaftMember;
use crate::{RedbLog, lock, wait_until};

/// The key of the header that holds the index and the hash of the caller's latest snapshot.
const HEADER: &str = "raft snapshot";

/// The number of entries that one transaction purges, while new entries wait for it.
const PURGE_STEP: u64 = 5_000;

/// The interval at which a snapshot is requested again. openraft ignores the request while it is
/// building another.
const REQUEST_EVERY: Duration = Duration::from_secs(1);

/// The size and the hash of a snapshot's data.
#[derive(Clone, Copy)]
pub(crate) struct SnapshotSummary {
    len: usize,
    hash: Option<u64>,
}

impl SnapshotSummary {
    /// Summarises data that the codec has decoded. It reads all bytes.
    pub(crate) fn of(data: &[u8]) -> Self {
        Self { len: data.len(), hash: digest(data) }
    }
}

/// The schedule of one replica's snapshots, and the result of comparing them.
pub(crate) struct Snapshots {
    state: Mutex<SnapshotsState>,
    /// Notified when `SnapshotsState::copied` has changed.
    has_copy: Notify,
    /// Notified when `SnapshotsState::overdue` has changed.
    has_overdue: Notify,
}

struct SnapshotsState {
    schedule: Schedule,
    /// The index at which the state machine has last copied its state.
    copied: u64,
    /// The index and the summary of the latest saved snapshot.
    latest: Option<(u64, SnapshotSummary)>,
    /// The index of the latest copy that did not encode.
    failed: Option<u64>,
    /// Whether the last comparison with a leader's snapshot has shown a difference.
    differs: bool,
    /// The index up to which entries must go, even if a follower lacks them.
    overdue: Option<u64>,
}

impl Snapshots {
    pub(crate) fn new(every: Option<u64>) -> Self {
        let schedule = Schedule::new(every);
        let state = SnapshotsState {
            schedule,
            copied: 0,
            latest: None,
            failed: None,
            differs: false,
            overdue: None,
        };
        Self { state: Mutex::new(state), has_copy: Notify::new(), has_overdue: Notify::new() }
    }

    /// Counts the applied entry at `index`, which has `len` bytes. Returns whether the state
    /// machine must copy its state now.
    pub(crate) fn count(&self, index: u64, len: usize) -> bool {
        let mut state = lock(&self.state);
        let snapshot_len = state.latest.map_or(0, |(_, summary)| summary.len);
        state.schedule.count(index, len, snapshot_len)
    }

    /// Records that a snapshot has replaced the state.
    pub(crate) fn restored(&self) {
        lock(&self.state).schedule.restart();
    }

    /// Records that the state machine holds a copy of its state at `index`, and wakes
    /// [`Snapshots::compact`].
    pub(crate) fn copied(&self, index: u64) {
        lock(&self.state).copied = index;
        self.has_copy.notify_one();
    }

    /// Records that the log holds a snapshot up to `index`, unless it has a later one.
    pub(crate) fn saved(&self, index: u64, summary: SnapshotSummary) {
        let mut state = lock(&self.state);
        if state.latest.is_none_or(|(latest, _)| latest < index) {
            state.latest = Some((index, summary));
        }
    }

    /// Records and logs that the copy at `index` does not encode.
    pub(crate) fn failed(&self, name: GroupName, index: u64, why: &io::Error) {
        lock(&self.state).failed = Some(index);

        let GroupName { machine: group, shard } = name;
        tracing::error!(
            target: TARGET, group, shard, index, error = why.to_string(),
            "the replica's snapshot does not encode, so its log grows until one does"
        );
    }

    /// Returns whether a copy has failed to encode since the latest saved snapshot.
    pub(crate) fn is_failing(&self) -> bool {
        let state = lock(&self.state);
        state.failed > state.latest.map(|(index, _)| index)
    }

    /// Returns the header that describes the latest snapshot, if there is one.
    pub(crate) fn header(&self) -> Option<Header> {
        let (index, summary) = lock(&self.state).latest?;
        let hash = summary.hash?;
        let value = [index.to_le_bytes(), hash.to_le_bytes()].concat();
        Some((HEADER, value))
    }

    /// Compares the latest snapshot with the one that the leader's call describes, if both have the
    /// same index. Logs when a difference appears or disappears.
    pub(crate) fn compare(&self, cx: &Context, name: GroupName) {
        let Some((index, hash)) = described_by(cx) else { return };
        let mut state = lock(&self.state);
        let Some((own_index, own)) = state.latest else { return };
        if own_index != index {
            return;
        }

        // Every call of the leader repeats the comparison, so only a change is logged.
        let differs = own.hash != Some(hash);
        if differs == state.differs {
            return;
        }
        state.differs = differs;
        drop(state);

        let leader = cx.caller().id.get();
        let GroupName { machine: group, shard } = name;
        if differs {
            tracing::error!(
                target: TARGET, group, shard, leader, index,
                "the replica's snapshot differs from the leader's; `apply` may not be deterministic"
            );
        } else {
            tracing::info!(
                target: TARGET, group, shard, leader, index,
                "the replica's snapshot equals the leader's again"
            );
        }
    }

    /// Returns whether the last comparison with a leader's snapshot has shown a difference.
    pub(crate) fn differs(&self) -> bool {
        lock(&self.state).differs
    }

    /// Waits until the entry at `index` must be purged, although a follower lacks it. That is so
    /// once followers have delayed a purge until the next snapshot.
    pub(crate) async fn overdue(&self, index: u64) {
        wait_until(&self.has_overdue, || Some(index) <= lock(&self.state).overdue).await;
    }

    /// Asks openraft to save each copy of the state, and then purges old entries. Returns only
    /// when openraft or the log has failed.
    pub(crate) async fn compact(&self, member: &RaftMember, log: &RedbLog) -> io::Result<!> {
        let raft = &member.raft;
        let runtime = member.node.runtime();
        // The last entry that the previous round has asked openraft to purge.
        let mut requested = None;

        loop {
            self.has_copy.notified().await;
            let copied = lock(&self.state).copied;

            let mut metrics = raft.data_metrics();
            loop {
                raft.trigger().snapshot().await.map_err(io::Error::other)?;
                let saved = metrics.wait_until(|metrics| metrics.snapshot.index() >= Some(copied));
                let is_saved = runtime.timeout(REQUEST_EVERY, saved).await.is_ok();
                if is_saved || lock(&self.state).failed >= Some(copied) {
                    break;
                }
            }
            if self.is_failing() {
                continue;
            }

            // Both the number and the bytes of the entries that stay must reach their minimum.
            let Some((index, summary)) = lock(&self.state).latest else { continue };
            let kept = lock(&self.state).schedule.kept(summary.len);
            let by_len = log.last_outweighing(index, kept.len).await?;
            let by_count = index.checked_sub(kept.entries);
            let Some(last) = by_len.min(by_count) else { continue };

            // openraft delays a purge while a follower lacks the entries.
            let next = metrics.borrow_watched().purged.next_index();
            let is_delayed = requested.is_some_and(|earlier: u64| next <= earlier);
            requested = Some(last);

            purge_in_steps(member, log, next, last).await?;
            if is_delayed {
                lock(&self.state).overdue = Some(last);
                self.has_overdue.notify_waiters();
            }
        }
    }
}

/// Asks openraft to purge the entries from `next` to `last`, and waits for the disk after each
/// [`PURGE_STEP`] of them.
async fn purge_in_steps(
    member: &RaftMember,
    log: &RedbLog,
    mut next: u64,
    last: u64,
) -> io::Result<()> {
    while next <= last {
        next = (next + PURGE_STEP).min(last + 1);
        member.raft.trigger().purge_log(next - 1).await.map_err(io::Error::other)?;
        // openraft has queued the purge when it answers this.
        member.with_state(|_| ()).await.map_err(io::Error::other)?;
        log.flush().await?;
    }
    Ok(())
}

/// Returns the index and the hash in a call's header.
fn described_by(cx: &Context) -> Option<(u64, u64)> {
    let (index, rest) = cx.headers().get(HEADER)?.split_first_chunk()?;
    let hash = rest.first_chunk()?;
    Some((u64::from_le_bytes(*index), u64::from_le_bytes(*hash)))
}
