//! [`CatchUp`]: whether the state of a replica is close to its leader's.
//!
//! The commit index in the leader's calls cannot tell, because a call can wait long before it is
//! sent. So a replica asks the leader, which may be itself, for its last entry. When it has synced
//! and applied that entry, it has all that was written when it asked. That also shows a disk that
//! hangs.
//!
//! If all disks are slow, every replica lags, and none would serve better than another. So a
//! replica may be further behind while the leader finishes its own writes slowly.

use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;

use super::lock;
use super::peers::Peers;
use super::service::RaftMember;
use super::shared::Shared;
use super::wire::Position;
use crate::runtime::grid;

/// The interval at which a replica asks.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The interval after a question that no leader has answered.
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// The age of one replica's state.
pub(super) struct CatchUp {
    /// The age up to which a state counts as caught up. It covers a change of the leader.
    age_max: Duration,
    /// The latest time of which this replica has applied all committed entries.
    complete_at: Mutex<Option<Instant>>,
    /// The [`lag`](super::wire::Standing::lag) that the leader has last reported.
    leader_lag: Mutex<Duration>,
    has_leader: Notify,
    has_advanced: Notify,
}

impl CatchUp {
    pub(super) fn new(silence_max: Duration) -> Self {
        Self {
            age_max: silence_max + 2 * ASK_EVERY,
            complete_at: Mutex::default(),
            leader_lag: Mutex::default(),
            has_leader: Notify::new(),
            has_advanced: Notify::new(),
        }
    }

    /// Returns whether the replica has caught up, and has not fallen behind since.
    pub(super) fn is_done(&self, now: Instant) -> bool {
        // The age spans two waits for an entry: the last completed one, and the running one.
        // The bound is for a write that has sat through a long stall.
        let shared_lag = 2 * lock(&self.leader_lag).min(2 * self.age_max);
        self.complete_at().is_some_and(|at| now.since(at).saturating_sub(shared_lag) < self.age_max)
    }

    /// Waits until [`CatchUp::is_done`] may have become true. Only one task may wait.
    pub(super) async fn advanced(&self) {
        self.has_advanced.notified().await;
    }

    /// Records the first sign of a leader after a silence, in which the replica may have missed any
    /// number of entries.
    pub(super) fn leader_returned(&self) {
        *self.complete_at() = None;
        self.has_leader.notify_one();
    }

    /// Asks the leader for its last entry and waits for that entry, again and again.
    pub(super) async fn track(&self, member: &RaftMember, shared: &Shared) -> Infallible {
        let runtime = member.node.runtime();
        loop {
            let round = async {
                let asked = runtime.now().mono;
                if !shared.hears_leader(asked) {
                    return grid::sleep(&runtime, ASK_EVERY).await;
                }
                let mut pause = RETRY_EVERY;
                if let Some(last) = self.ask_leader(member, shared).await {
                    let has_entry = async {
                        synced(member, last).await;
                        applied(member, last).await;
                    };
                    let renew_lag = async {
                        loop {
                            grid::sleep(&runtime, ASK_EVERY).await;
                            self.ask_leader(member, shared).await;
                        }
                    };
                    or(has_entry, renew_lag).await;
                    *self.complete_at() = Some(asked);
                    self.has_advanced.notify_one();
                    pause = ASK_EVERY;
                }
                grid::sleep_until(&runtime, asked + pause).await;
            };
            or(self.has_leader.notified(), round).await;
        }
    }

    /// Probes the leader that this replica knows, and records its lag. Returns its last entry, if
    /// it answers as the leader.
    async fn ask_leader(&self, member: &RaftMember, shared: &Shared) -> Option<Position> {
        let leader = member.raft.server_metrics().borrow_watched().vote.leader_id.node_id;
        let answer = Peers::of(member).probe(leader, shared.silence_max).await.ok();
        let answer = answer.filter(|it| it.leads && it.is_in(shared.identity.saved()));
        *lock(&self.leader_lag) = answer.as_ref().map_or(Duration::ZERO, |it| it.lag);
        answer?.progress?.last
    }

    fn complete_at(&self) -> MutexGuard<'_, Option<Instant>> {
        lock(&self.complete_at)
    }
}

/// Waits until `member` has `entry` or a later one on its disk, or openraft has ended.
async fn synced(member: &RaftMember, entry: Position) {
    let (mut progress, entry) = (member.raft.watch_log_progress(), Some(entry.into()));
    let _may_have_ended =
        progress.wait_until(|it| it.as_ref().is_some_and(|it| it.last_log_id >= entry)).await;
}

/// Waits until `member` has applied `entry` or a later one. Never returns if openraft ends first.
pub(super) async fn applied(member: &RaftMember, entry: Position) {
    if member.raft.watch_apply_progress().wait_until_ge(&Some(entry.into())).await.is_err() {
        std::future::pending::<()>().await;
    }
}
