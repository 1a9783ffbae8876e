//! Waiting until a condition holds for every member that runs the extension.

use std::sync::Arc;
use std::time::Duration;

use chinwag::{Condition, Health};
use futures_util::future::join_all;

use super::feeds::announces;
use super::protocol::{Protocol, Run};
use super::server::Server;
use super::wire::Probe;
use super::{Mesh, State};
use crate::error::SyncError;
use crate::limits::{MEMBER_WAIT_MAX, TIMEOUT_DEFAULT};

/// The time after this node adds an extension during which other members are likely to be adding it
/// too. During this time, every wait asks members directly if they have not announced it.
const STARTING_TIME: Duration = Duration::from_secs(5);

/// The time between two looks at whether the node has joined.
const JOINING_INTERVAL: Duration = Duration::from_millis(100);

/// The policy for when a wait asks members directly whether they run the extension, if their
/// metadata does not announce it. Metadata travels by gossip, so without asking, a wait would miss
/// a member that has just added the extension.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probing {
    Always,
    /// Ask only during `STARTING_TIME`. This is for frequent waits, which must not call every
    /// member without the extension each time.
    WhileStarting,
}

/// The reason why `Mesh::wait` has failed: it timed out on some members, or this node has left or
/// ended.
pub(crate) enum Unmet {
    Missing(Vec<Run>),
    Closed,
}

impl<P: Protocol> Mesh<P> {
    /// Meets `condition`, for good, once the node has joined and `is_done` holds for each member.
    pub(crate) async fn report_first_sync(
        self: Arc<Self>,
        condition: Condition,
        is_done: fn(&State<P>, Run) -> bool,
    ) {
        condition.set_waiting("it has not heard from every member yet");
        while self.node.upgrade().is_some_and(|node| node.health() == Health::Joining) {
            self.runtime.sleep(JOINING_INTERVAL).await;
        }
        loop {
            match self.sync(Probing::Always, TIMEOUT_DEFAULT, is_done).await {
                Ok(()) => return condition.set_ready(),
                Err(SyncError::Closed) => return,
                Err(error) => condition.set_waiting(error.to_string()),
            }
        }
    }

    /// Waits like [`Mesh::wait`], and converts a failure into the public `SyncError`.
    pub(crate) async fn sync(
        &self,
        probing: Probing,
        timeout: Duration,
        is_done: impl Fn(&State<P>, Run) -> bool,
    ) -> Result<(), SyncError> {
        self.wait(probing, timeout, is_done).await.map_err(|unmet| match unmet {
            Unmet::Missing(runs) => {
                SyncError::TimedOut { missing: runs.iter().map(|run| run.id).collect(), timeout }
            }
            Unmet::Closed => SyncError::Closed,
        })
    }

    /// Waits up to `timeout` until `is_done` holds for each member that runs the extension. Members
    /// that have finished their stream because they are leaving are skipped. `probing` says whether
    /// to first ask the members that have not announced the extension if they run it.
    pub(crate) async fn wait(
        &self,
        probing: Probing,
        timeout: Duration,
        is_done: impl Fn(&State<P>, Run) -> bool,
    ) -> Result<(), Unmet> {
        self.runtime.cooperate().await;
        let now = self.runtime.now().mono;
        let unannounced = match probing {
            Probing::WhileStarting if now.since(self.started_at) > STARTING_TIME => Vec::new(),
            _ => self.probe(timeout.min(MEMBER_WAIT_MAX)).await,
        };
        let mut is_over = false;
        loop {
            // Created before the state is read, so that no notification is missed.
            let progress = self.progress.notified();
            let view = self.node.upgrade().ok_or(Unmet::Closed)?.view();
            let missing = self.with(|state, _| {
                let waiting = view.members().iter().filter(|member| {
                    let run = Run::of(member);
                    !is_done(state, run)
                        && !state.feeds.has_finished(run)
                        && (announces::<P>(member) || unannounced.contains(&run))
                });
                (!state.is_closed).then(|| waiting.map(Run::of).collect::<Vec<_>>())
            });
            match missing.ok_or(Unmet::Closed)? {
                missing if missing.is_empty() => return Ok(()),
                missing if is_over => return Err(Unmet::Missing(missing)),
                _ => _ = self.runtime.timeout_at(now + timeout, progress).await,
            }
            is_over = self.runtime.now().mono >= now + timeout;
        }
    }

    /// Calls each member whose metadata does not announce the extension. Returns the members that
    /// reply within `timeout`, which shows that they run it.
    async fn probe(&self, timeout: Duration) -> Vec<Run> {
        let clients: Vec<_> = {
            let Some(node) = self.node.upgrade() else { return Vec::new() };
            let view = node.view();
            let silent = view.members().iter().filter(|it| it.metadata.get(P::NAME).is_none());
            silent.map(|it| (Run::of(it), node.client::<Server<P>>(it.id))).collect()
        };
        let answers = clients.into_iter().map(|(run, client)| async move {
            client.timeout(timeout).call(&Probe).await.ok().map(|_| run)
        });
        join_all(answers).await.into_iter().flatten().collect()
    }
}
