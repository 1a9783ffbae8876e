//! Waits for all members that run the extension.

use std::time::Duration;

use futures_util::future::join_all;

use super::feeds::announces;
use super::protocol::{Protocol, Run};
use super::server::Server;
use super::wire::Probe;
use super::{Mesh, State};
use crate::error::SyncError;
use crate::limits::MEMBER_WAIT_MAX;

/// The time after the start of an extension in which other members are likely to start it too.
const STARTING_TIME: Duration = Duration::from_secs(5);

/// When a wait asks the members that have announced nothing. An announcement travels by gossip, so
/// without asking, a wait would miss a member that has added the extension a moment ago.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probing {
    Always,
    /// For frequent waits, which must not call those members each time.
    WhileStarting,
}

/// The end of a wait that has not succeeded.
pub(crate) enum Unmet {
    Missing(Vec<Run>),
    Closed,
}

impl<P: Protocol> Mesh<P> {
    /// [`Mesh::wait`] with the error for users.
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

    /// Waits until `is_done` holds for each member of the view that runs the extension.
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
            // Made before the state is read, so that no progress is missed.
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

    /// Returns the members that answer for the extension, although they do not announce it yet.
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
