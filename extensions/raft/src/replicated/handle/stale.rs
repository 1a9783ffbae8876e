//! [`Replicated::read_stale`], and the checks of every read of the local replica.

use std::sync::Arc;
use std::time::Duration;

use chinwag::{Code, Status};
use openraft::LogIdOptionExt;
use tokio::task::unconstrained;

use super::router::Router;
use crate::network::BoxFuture;
use crate::replicated::replica::RaftMember;
use crate::replicated::state::{AnyMachine, AnyValue};
use crate::{Replicated, StateMachine};

/// The interval at which a read checks whether a new replica has its first copy.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The reason why a wait for the local state has timed out.
pub(super) const NO_COPY: &str =
    "this replica is busy or has no copy; only voters and learners get one";

impl<S: StateMachine> Replicated<S> {
    /// Answers `query` from the state of this handle's replica, which must be a voter or a
    /// [learner](crate::Settings::learner). It calls no other node, so it works without a majority.
    ///
    /// The answer never reflects a write that the group could still lose. But it can miss any
    /// number of the latest writes, even those made through this handle. After a restart, the
    /// answer can also be older than one from before the restart. To see the latest writes, call
    /// [`catch_up`](Self::catch_up) first. The replica's condition in `node.readiness()` shows
    /// whether the replica keeps up with the leader.
    ///
    /// On a new replica, the call waits until the replica has its first copy of the state.
    ///
    /// # Errors
    /// Fails if the handle has no running replica, if the replica gets no copy within the
    /// [timeout](Self::timeout), or if the replica has learned that it was removed from the group.
    /// It also fails if [`StateMachine::query`] panics.
    pub async fn read_stale(&self, query: S::Query) -> Result<S::Answer, Status> {
        Ok(read_stale(&self.router, AnyValue::new(query), self.timeout).await?.downcast())
    }
}

#[inline(never)]
fn read_stale(
    router: &Router,
    query: AnyValue,
    timeout: Duration,
) -> BoxFuture<'_, Result<AnyValue, Status>> {
    Box::pin(unconstrained(async move {
        let runtime = &router.peers.runtime;
        let read = runtime.scope(read_copy(router, |state| state.query(query)));

        runtime.cooperate().await;
        runtime.timeout(timeout, read).await.map_err(|_| refusal(router, NO_COPY))?
    }))
}

/// Waits until the local replica has a copy of the state, and runs `query` on it.
pub(super) async fn read_copy<T: Send + 'static>(
    router: &Router,
    query: impl FnOnce(&AnyMachine) -> T + Send + 'static,
) -> Result<T, Status> {
    let member = member_with_copy(router).await?;
    let queries = router.local().ok_or_else(|| no_replica(router))?.shared.queries.clone();

    queries.ask(&member, query).await?.ok_or_else(|| no_replica(router))
}

/// Waits until the local replica has a copy of the state, and returns its member.
pub(super) async fn member_with_copy(router: &Router) -> Result<Arc<RaftMember>, Status> {
    loop {
        let replica = router.local().ok_or_else(|| no_replica(router))?;
        if replica.shared.is_outside() {
            return Err(refusal(router, "this replica is neither a voter nor a learner"));
        }

        if let Some(member) = replica.member.get() {
            if member.watermark.is_some() && replica.shared.founders.are_awaited() {
                return Err(replica.shared.founders.refusal(router.name()));
            }

            // A new replica has its copy once it has applied the entries up to its vote watermark.
            let applied = member.raft.watch_apply_progress().get();
            let has_copy = applied.index() > Some(0) && applied >= member.watermark;
            if has_copy {
                return Ok(member.clone());
            }
        }

        // The replica may end during the pause, and this wait must not keep it alive.
        drop(replica);
        router.peers.runtime.sleep(CHECK_EVERY).await;
    }
}

pub(super) fn no_replica(router: &Router) -> Status {
    refusal(router, "this handle has no running replica; use the one from `start`")
}

/// Returns the error of a read of the local replica that has failed for the reason `why`.
pub(super) fn refusal(router: &Router, why: &str) -> Status {
    Status::never_ran(Code::Unavailable, format!("{:?} was not read: {why}", router.name()))
}
