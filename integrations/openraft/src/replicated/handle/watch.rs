//! [`Watcher`]: follows the state of the local replica.

use std::fmt;
use std::time::Duration;

use chinwag::Status;
use futures_lite::future::or;

use super::router::Router;
use super::stale::{member_with_copy, no_replica, read_copy};
use crate::network::BoxFuture;
use crate::replicated::replica::Signals;
use crate::replicated::state::AnyValue;
use crate::{Replicated, StateMachine};

/// The interval at which a waiting watcher checks that its replica is still in the group.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl<S: StateMachine> Replicated<S> {
    /// Returns a watcher of this handle's replica, a voter or a
    /// [learner](crate::Settings::learner).
    pub fn watch(&self) -> Watcher<S> {
        Watcher { handle: self.clone(), seen: None }
    }
}

/// A reader of one replica's state that waits for changes, from [`Replicated::watch`]: feature
/// `redb`.
///
/// It queues nothing. So a slow watcher skips to the newest state, and never delays `apply`.
pub struct Watcher<S: StateMachine> {
    handle: Replicated<S>,
    /// The number of changes in the state that was read last.
    seen: Option<u64>,
}

impl<S: StateMachine> Watcher<S> {
    /// Waits until the state has changed since the last answer, and answers `query` as
    /// [`Replicated::read_stale`] does. The first call waits only until the replica has a copy.
    ///
    /// Every command and every snapshot counts as a change, so an answer can equal the last one.
    /// The wait has no timeout, and goes on while the group has no leader. Dropping the future
    /// loses nothing.
    ///
    /// # Errors
    /// The handle has no replica, the replica has ended or has learned that it was removed from the
    /// group, or the query has failed.
    pub async fn next(&mut self, query: S::Query) -> Result<S::Answer, Status> {
        let Replicated { router, signals, .. } = &self.handle;
        let read = next(router, signals.as_deref(), self.seen, AnyValue::new(query));
        let (count, answer) = read.await?;

        self.seen = Some(count);
        Ok(answer.downcast())
    }
}

impl<S: StateMachine> fmt::Debug for Watcher<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watcher").field(&self.handle.router.name()).finish()
    }
}

/// Answers `query` from a state with more than `seen` changes, and returns their number too.
#[inline(never)]
fn next<'a>(
    router: &'a Router,
    signals: Option<&'a Signals>,
    seen: Option<u64>,
    query: AnyValue,
) -> BoxFuture<'a, Result<(u64, AnyValue), Status>> {
    Box::pin(async move {
        let runtime = &router.peers.runtime;
        runtime.cooperate().await;

        let signals = signals.ok_or_else(|| no_replica(router))?;
        let ended = async {
            signals.ended.wait().await;
            Err(no_replica(router))
        };
        or(ended, runtime.scope(read_changed(router, seen, query))).await
    })
}

async fn read_changed(
    router: &Router,
    seen: Option<u64>,
    query: AnyValue,
) -> Result<(u64, AnyValue), Status> {
    let changes = router.local().ok_or_else(|| no_replica(router))?.shared.changes.clone();
    if let Some(seen) = seen {
        // A replica that was removed gets no more changes, and must not seem merely idle.
        while router.peers.runtime.timeout(CHECK_EVERY, changes.after(seen)).await.is_err() {
            member_with_copy(router).await?;
        }
    }

    read_copy(router, move |state| (changes.count(), state.query(query))).await
}
