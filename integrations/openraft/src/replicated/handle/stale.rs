//! [`Replicated::read_stale`].

use std::time::Duration;

use chinwag::{Code, Status};
use openraft::LogIdOptionExt;

use super::router::Router;
use crate::network::BoxFuture;
use crate::replicated::state::AnyValue;
use crate::replicated::wire::Outcome;
use crate::{Replicated, StateMachine};

/// The interval at which a read checks whether a new replica has its first copy.
const CHECK_EVERY: Duration = Duration::from_millis(20);

impl<S: StateMachine> Replicated<S> {
    /// Answers `query` from the state of this handle's replica, a voter or a
    /// [learner](crate::Settings::learner). It calls no other node, and so needs no majority.
    ///
    /// The state has only committed writes, but can lack any number of the latest, also this
    /// handle's own. After a restart it can be older than before. The replica's condition in
    /// `node.readiness()` tells whether it keeps up. A new replica first waits for its copy.
    ///
    /// # Errors
    /// The handle has no running replica, the replica gets no copy or has learned that it was
    /// removed from the group, or the query has failed.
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
    Box::pin(async move {
        let runtime = &router.peers.runtime;
        let name = router.name();
        let refusal =
            |why| Status::never_ran(Code::Unavailable, format!("{name:?} was not read: {why}"));
        let no_replica = || refusal("this handle has no running replica; use the one from `start`");

        let read = async {
            loop {
                let replica = router.local().ok_or_else(no_replica)?;
                if replica.shared.is_outside() {
                    return Err(refusal("this replica is neither a voter nor a learner"));
                }

                if let Some(member) = replica.member.get() {
                    if member.floor.is_some() && replica.shared.founders.are_awaited() {
                        return Err(replica.shared.founders.refusal(name));
                    }

                    // A new replica has its copy once it has applied the entries up to its floor.
                    let applied = member.raft.watch_apply_progress().get();
                    let has_copy = applied.index() > Some(0) && applied >= member.floor;
                    if has_copy {
                        let outcome =
                            runtime.scope(replica.shared.queries.ask(member, query)).await?;
                        return match outcome {
                            Outcome::Done(answer) => Ok(answer),
                            _ => Err(no_replica()),
                        };
                    }
                }

                // The replica may end during the pause, and this read must not keep it alive.
                drop(replica);
                runtime.sleep(CHECK_EVERY).await;
            }
        };

        runtime.cooperate().await;
        let late =
            |_| refusal("this replica is busy or has no copy; only voters and learners get one");
        runtime.timeout(timeout, read).await.map_err(late)?
    })
}
