//! [`Watcher`]: follows the state of the local replica.

use std::fmt;
use std::time::Duration;

use chinwag::Status;
use chinwag::protocol::time::Instant;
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
    /// Returns a [`Watcher`], which answers a query each time that the state of this handle's
    /// replica has changed. The replica must be a voter or a [learner](crate::Settings::learner).
    pub fn watch(&self) -> Watcher<S> {
        let quiet_until = self.router.peers.runtime.now().mono + CHECK_EVERY;
        Watcher { handle: self.clone(), seen: None, quiet_until }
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
    /// The time before which `next_fresh` does not fail, so that a caller's loop does not spin. It
    /// also lets a replica that has just started notice its leader.
    quiet_until: Instant,
}

#[derive(Clone, Copy)]
enum WhileStale {
    Wait,
    FailFrom(Instant),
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
        let result = self.read(query, WhileStale::FailFrom(self.quiet_until)).await;
        if result.is_err() {
            let runtime = &self.handle.router.peers.runtime;
            runtime.sleep_until(self.quiet_until).await;
            self.quiet_until = runtime.now().mono + CHECK_EVERY;
            self.seen = None;
        }
        result
    }

    async fn read(
        &mut self,
        query: S::Query,
        while_stale: WhileStale,
    ) -> Result<S::Answer, Status> {
        let Replicated { router, signals, .. } = &self.handle;
        let read = next(router, signals.as_deref(), self.seen, while_stale, AnyValue::new(query));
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
    while_stale: WhileStale,
    query: AnyValue,
) -> BoxFuture<'a, Result<(u64, AnyValue), Status>> {
    Box::pin(unconstrained(async move {
        let runtime = &router.peers.runtime;
        runtime.cooperate().await;

        let signals = signals.ok_or_else(|| no_replica(router))?;
        let ended = async {
            signals.ended.wait().await;
            Err(no_replica(router))
        };
        let read = runtime.scope(read_changed(router, seen, query));
        match while_stale {
            WhileStale::Wait => or(ended, read).await,
            WhileStale::FailFrom(at) => or(ended, unless_stale(router, at, read)).await,
        }
    }))
}

/// Awaits `read`, but fails if the replica is stale at the time `from` or later.
async fn unless_stale<T>(
    router: &Router,
    from: Instant,
    read: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let runtime = &router.peers.runtime;
    let is_stale = || {
        let replica = router.local().ok_or_else(|| no_replica(router))?;
        Ok::<_, Status>(replica.shared.leadership().is_stale(runtime.now().mono))
    };
    if is_stale()? {
        runtime.sleep_until(from).await;
    }

    let fail = async {
        while !is_stale()? {
            runtime.sleep(CHECK_EVERY).await;
        }
        Err(refusal(router, STALE))
    };
    or(fail, read).await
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
