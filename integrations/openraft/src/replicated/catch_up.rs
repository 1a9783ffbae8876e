//! [`CatchUp`]: whether the state of a replica is close to its leader's.
//!
//! The commit index in the leader's calls cannot tell, because a call can wait long before it is
//! sent. So a replica asks the leader, which may be itself, for its last entry. When it has synced
//! and applied that entry, it has all that was written when it asked. That also shows a disk that
//! hangs.

use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;

use super::machine::StateMachine;
use super::peers::Peers;
use super::service::MemberOf;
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
    has_leader: Notify,
    has_advanced: Notify,
}

impl CatchUp {
    pub(super) fn new(silence_max: Duration) -> Self {
        let (complete_at, has_leader, has_advanced) = Default::default();
        Self { age_max: silence_max + 2 * ASK_EVERY, complete_at, has_leader, has_advanced }
    }

    /// Returns whether the replica has caught up, and has not fallen behind since.
    pub(super) fn is_done(&self, now: Instant) -> bool {
        self.complete_at().is_some_and(|at| now.since(at) < self.age_max)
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
    pub(super) async fn track<S: StateMachine>(
        &self,
        member: &MemberOf<S>,
        shared: &Shared<S>,
    ) -> Infallible {
        let runtime = member.node.runtime();
        loop {
            let round = async {
                let asked = runtime.now().mono;
                if !shared.hears_leader(asked) {
                    return grid::sleep(&runtime, ASK_EVERY).await;
                }
                let mut pause = RETRY_EVERY;
                if let Some(last) = last_of_leader(member, shared).await {
                    synced(member, last).await;
                    applied(member, last).await;
                    *self.complete_at() = Some(asked);
                    self.has_advanced.notify_one();
                    pause = ASK_EVERY;
                }
                grid::sleep_until(&runtime, asked + pause).await;
            };
            or(self.has_leader.notified(), round).await;
        }
    }

    fn complete_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.complete_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the last entry of the leader that this replica knows, if it answers as the leader.
async fn last_of_leader<S: StateMachine>(
    member: &MemberOf<S>,
    shared: &Shared<S>,
) -> Option<Position> {
    let leader = member.raft.server_metrics().borrow_watched().vote.leader_id.node_id;
    let answer = Peers::of(member).probe(leader, shared.silence_max).await.ok()?;
    answer.progress?.last.filter(|_| answer.leads && answer.is_in(shared.identity.saved()))
}

/// Waits until `member` has `entry` or a later one on its disk, or openraft has ended.
async fn synced<S: StateMachine>(member: &MemberOf<S>, entry: Position) {
    let (mut progress, entry) = (member.raft.watch_log_progress(), Some(entry.into()));
    let _may_have_ended =
        progress.wait_until(|it| it.as_ref().is_some_and(|it| it.last_log_id >= entry)).await;
}

/// Waits until `member` has applied `entry` or a later one. Never returns if openraft ends first.
pub(super) async fn applied<S: StateMachine>(member: &MemberOf<S>, entry: Position) {
    if member.raft.watch_apply_progress().wait_until_ge(&Some(entry.into())).await.is_err() {
        std::future::pending::<()>().await;
    }
}
