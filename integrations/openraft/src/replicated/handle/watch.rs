//! [`Watcher`]: follows the state of the local replica.

use std::fmt;
use std::time::Duration;

use chinwag::Status;
use futures_lite::future::or;
use tokio::task::unconstrained;

use super::router::Router;
use super::stale::{member_with_copy, no_replica, read_copy, refusal};
use crate::network::BoxFuture;
use crate::replicated::replica::Signals;
use crate::replicated::state::AnyValue;
use crate::{Replicated, StateMachine};

/// The interval at which a waiting watcher checks that its replica is still in the group, and not
/// stale.
const CHECK_EVERY: Duration = Duration::from_secs(1);

const STALE: &str = "this replica hears no leader or is far behind, so its state may be outdated";

impl<S: StateMachine> Replicated<S> {
    /// Returns a watcher of this handle's replica, a voter or a
    /// [learner](crate::Settings::learner).
    pub fn watch(&self) -> Watcher<S> {
        Watcher { handle: self.clone(), last: Last::Nothing }
    }
}

/// A reader of one replica's state that waits for changes, from [`Replicated::watch`]: feature
/// `redb`.
///
/// It queues nothing. So a slow watcher skips to the newest state, and never delays `apply`.
pub struct Watcher<S: StateMachine> {
    handle: Replicated<S>,
    last: Last,
}

/// The result of a watcher's last call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Last {
    Nothing,
    /// It has read a state with this number of changes.
    Answered(u64),
    /// [`Watcher::next_fresh`] has failed.
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WhileStale {
    Wait,
    Fail,
}

impl<S: StateMachine> Watcher<S> {
    /// Waits until the state has changed since the last answer, and answers `query` as
    /// [`Replicated::read_stale`] does. The first call waits only until the replica has a copy.
    ///
    /// Every command and every snapshot counts as a change, so an answer can equal the last one.
    /// The wait has no timeout, and goes on while the replica is cut off: use
    /// [`next_fresh`](Self::next_fresh) to notice that. Dropping the future loses nothing.
    ///
    /// # Errors
    /// The handle has no replica, the replica has ended or has learned that it was removed from the
    /// group, or the query has failed.
    pub async fn next(&mut self, query: S::Query) -> Result<S::Answer, Status> {
        self.read(query, WhileStale::Wait).await
    }

    /// Does the same as [`next`](Self::next), but also fails while the replica is *stale*: it has
    /// heard no leader for 4 s, or its state is about 8 s old. An election takes less than that.
    /// Both times grow with the [election timeout](crate::Settings::election_timeout).
    ///
    /// Call it again after an error. It then fails once a second, and answers without waiting for a
    /// change when the replica has recovered.
    ///
    /// # Errors
    /// `Unavailable` while the replica is stale, and the errors of `next`.
    pub async fn next_fresh(&mut self, query: S::Query) -> Result<S::Answer, Status> {
        let result = self.read(query, WhileStale::Fail).await;
        if result.is_err() {
            self.last = Last::Failed;
        }
        result
    }

    async fn read(
        &mut self,
        query: S::Query,
        while_stale: WhileStale,
    ) -> Result<S::Answer, Status> {
        let Replicated { router, signals, .. } = &self.handle;
        let read = next(router, signals.as_deref(), self.last, while_stale, AnyValue::new(query));
        let (count, answer) = read.await?;

        self.last = Last::Answered(count);
        Ok(answer.downcast())
    }
}

impl<S: StateMachine> fmt::Debug for Watcher<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watcher").field(&self.handle.router.name()).finish()
    }
}

/// Answers `query` from a state that is newer than the `last`, and returns its number of changes.
#[inline(never)]
fn next<'a>(
    router: &'a Router,
    signals: Option<&'a Signals>,
    last: Last,
    while_stale: WhileStale,
    query: AnyValue,
) -> BoxFuture<'a, Result<(u64, AnyValue), Status>> {
    Box::pin(unconstrained(async move {
        let runtime = &router.peers.runtime;
        runtime.cooperate().await;

        // A caller's loop must not spin, whatever the error was.
        if last == Last::Failed {
            runtime.sleep(CHECK_EVERY).await;
        }

        let signals = signals.ok_or_else(|| no_replica(router))?;
        let ended = async {
            signals.ended.wait().await;
            Err(no_replica(router))
        };
        let read = runtime.scope(read_changed(router, last, query));
        match while_stale {
            WhileStale::Wait => or(ended, read).await,
            WhileStale::Fail => or(ended, or(fail_when_stale(router), read)).await,
        }
    }))
}

async fn fail_when_stale<T>(router: &Router) -> Result<T, Status> {
    let runtime = &router.peers.runtime;
    loop {
        let replica = router.local().ok_or_else(|| no_replica(router))?;
        if replica.shared.leadership().is_stale(runtime.now().mono) {
            return Err(refusal(router, STALE));
        }

        // The replica may end during the pause, and this wait must not keep it alive.
        drop(replica);
        runtime.sleep(CHECK_EVERY).await;
    }
}

async fn read_changed(
    router: &Router,
    last: Last,
    query: AnyValue,
) -> Result<(u64, AnyValue), Status> {
    let changes = router.local().ok_or_else(|| no_replica(router))?.shared.changes.clone();
    if let Last::Answered(seen) = last {
        // A replica that was removed gets no more changes, and must not seem merely idle.
        while router.peers.runtime.timeout(CHECK_EVERY, changes.after(seen)).await.is_err() {
            member_with_copy(router).await?;
        }
    }

    read_copy(router, move |state| (changes.count(), state.query(query))).await
}
