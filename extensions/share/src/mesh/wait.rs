//! Waiting until a condition holds for every member that runs the extension.

use std::collections::BTreeSet;
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::Snapshot;
use chinwag::monitoring::{Condition, Health};
use chinwag::protocol::time::Instant;
use chinwag::{Code, Member};
use futures_lite::future::or;
use futures_util::future::join_all;

use super::feeds::announces;
use super::protocol::{Protocol, Run, TaskWaker};
use super::waiters::ANY_VERSION;
use super::wire::Probe;
use super::{Mesh, State};
use crate::error::SyncError;
use crate::limits::{MEMBER_WAIT_MAX, TIMEOUT_DEFAULT};

/// The time after this node adds an extension during which other members are likely to be adding it
/// too. Only during this time does `Probing::WhileStarting` ask members directly.
const STARTING_TIME: Duration = Duration::from_secs(5);

/// The time between two checks whether the node has joined.
const JOINING_INTERVAL: Duration = Duration::from_millis(100);

/// The policy for when a wait asks members directly whether they run the extension, if their
/// metadata does not announce it. Metadata travels by gossip, so without asking, a wait would miss
/// a member that has just added the extension.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probing {
    Always,
    /// Ask only during `STARTING_TIME`, and not the members that were silent before. This is for
    /// frequent waits, which must not call every member without the extension each time.
    WhileStarting,
    /// Do not ask, and so open no connection to a member without the extension.
    Never,
}

impl<P: Protocol> Mesh<P> {
    /// Meets `condition`, for good, once the node has joined and `is_done` holds for each member.
    /// Members that take too long are flagged instead, so that one bad link keeps no node out.
    pub(crate) async fn report_first_sync(
        self: Arc<Self>,
        condition: Condition,
        probing: Probing,
        is_done: fn(&State<P>, Run) -> bool,
    ) {
        condition.set_waiting("it has not heard from every member yet");
        self.until_joined().await;

        let late = loop {
            let late = self.wait(probing, TIMEOUT_DEFAULT, ANY_VERSION, is_done).await;
            let Some(late) = late else { return };
            let Some(view) = self.node.upgrade().map(|node| node.members()) else { return };

            // A node that hears none of several members is at fault itself.
            let member_count = self.with(|state, _| state.members(&view, &[]).count());
            if late.len() < member_count.max(2) {
                break late;
            }
            condition.set_waiting(timed_out(&late, TIMEOUT_DEFAULT).to_string());
        };

        for run in late {
            self.warn(&format!("readiness no longer waits to hear from member {}", run.id));
            self.with(|state, effects| state.feeds.give_up(run, effects));
        }
        condition.set_ready();
    }

    /// Waits until the node has joined, and then like [`Mesh::sync`]. `timeout` covers both.
    pub(crate) async fn ready(
        &self,
        timeout: Duration,
        is_done: impl Fn(&State<P>, Run) -> bool,
    ) -> Result<(), SyncError> {
        let deadline = self.runtime.now().mono + timeout;
        if self.runtime.timeout_at(deadline, self.until_joined()).await.is_err() {
            self.runtime.cooperate().await;
            let has_ended = self.runtime.has_ended();
            return Err(if has_ended { SyncError::Closed } else { timed_out(&[], timeout) });
        }

        let remaining = deadline.since(self.runtime.now().mono);
        let missing = self.wait(Probing::Always, remaining, ANY_VERSION, is_done).await;
        synced(missing, timeout)
    }

    /// Waits until the node no longer looks for its cluster.
    async fn until_joined(&self) {
        while self.node.upgrade().is_some_and(|node| node.health() == Health::Joining) {
            self.runtime.sleep(JOINING_INTERVAL).await;
        }
    }

    /// Waits like [`Mesh::wait`], and converts a failure into the public `SyncError`.
    pub(crate) async fn sync(
        &self,
        probing: Probing,
        timeout: Duration,
        version: u64,
        is_done: impl Fn(&State<P>, Run) -> bool,
    ) -> Result<(), SyncError> {
        synced(self.wait(probing, timeout, version, is_done).await, timeout)
    }

    /// Waits up to `timeout` until `is_done` holds for each member that runs the extension and
    /// has not finished its stream. `version` and the result are as for [`Mesh::wait_for_none`].
    pub(crate) async fn wait(
        &self,
        probing: Probing,
        timeout: Duration,
        version: u64,
        is_done: impl Fn(&State<P>, Run) -> bool,
    ) -> Option<Vec<Run>> {
        let deadline = self.runtime.now().mono + timeout;
        let unannounced = self.probe(probing, timeout.min(MEMBER_WAIT_MAX)).await;
        let missing = |state: &State<P>, view: &Snapshot| {
            state.members(view, &unannounced).filter(|run| !is_done(state, *run)).collect()
        };
        self.wait_for_none(deadline, version, missing).await
    }

    /// Waits until `missing` returns no member, or until `deadline`. Returns the members that are
    /// still missing then, or `None` if this node has left or ended.
    ///
    /// `missing` is called again after a change of a member or a stream, and when one chosen
    /// missing member acknowledges `version` or a later one.
    pub(crate) async fn wait_for_none(
        &self,
        deadline: Instant,
        version: u64,
        missing: impl Fn(&State<P>, &Snapshot) -> Vec<Run>,
    ) -> Option<Vec<Run>> {
        self.runtime.cooperate().await;
        loop {
            // Created before the state is read, so that no notification is missed.
            let progress = self.progress.notified();
            let view = self.node.upgrade()?.members();
            let waker = TaskWaker::default();

            // One lock covers the check and the entry, so that no acknowledgement is missed.
            let (missing, id) = self.with(|state, _| {
                if state.is_closed {
                    return None;
                }
                let missing = missing(state, &view);
                let id =
                    missing.last().map(|run| state.waiters.insert(*run, version, waker.clone()));
                Some((missing, id))
            })?;

            let Some(id) = id else { return Some(missing) };
            let _entry =
                DropGuard::new(id, |id| _ = self.with(|state, _| state.waiters.remove(id)));
            if self.runtime.now().mono >= deadline {
                return Some(missing);
            }

            // The acknowledgement removes the entry.
            let acked = self.until(&waker, |state, _| (!state.waiters.has(id)).then_some(()));
            _ = self.runtime.timeout_at(deadline, or(progress, acked)).await;
        }
    }

    /// Calls the members whose metadata does not announce the extension, if `probing` says so.
    /// Returns those that reply within `timeout`, which shows that they run it.
    pub(crate) async fn probe(&self, probing: Probing, timeout: Duration) -> Vec<Run> {
        let is_starting = || self.runtime.now().mono.since(self.started_at) <= STARTING_TIME;
        let skipped = match probing {
            Probing::Always => BTreeSet::new(),
            Probing::WhileStarting if is_starting() => self.with(|state, _| state.silent.clone()),
            Probing::WhileStarting | Probing::Never => return Vec::new(),
        };

        let Some(view) = self.node.upgrade().map(|node| node.members()) else { return Vec::new() };
        let unknown = view.members().iter().filter(|member| member.metadata.get(P::NAME).is_none());
        let asked = unknown.map(Run::of).filter(|run| !skipped.contains(run));

        let answers = asked.map(|run| async move {
            let answer = self.client(run)?.timeout(timeout).call(&Probe).await;

            // A member counts as silent only if it has had the full time to answer.
            let is_silent =
                answer.as_ref().is_err_and(|status| status.code == Code::DeadlineExceeded);
            if is_silent && timeout == MEMBER_WAIT_MAX && probing == Probing::WhileStarting {
                self.with(|state, _| state.silent.insert(run));
            }

            if answer.is_ok() { Some(run) } else { None }
        });
        join_all(answers).await.into_iter().flatten().collect()
    }
}

/// Converts the result of [`Mesh::wait`].
fn synced(missing: Option<Vec<Run>>, timeout: Duration) -> Result<(), SyncError> {
    let missing = missing.ok_or(SyncError::Closed)?;
    if missing.is_empty() { Ok(()) } else { Err(timed_out(&missing, timeout)) }
}

fn timed_out(missing: &[Run], timeout: Duration) -> SyncError {
    SyncError::TimedOut { missing: missing.iter().map(|run| run.id).collect(), timeout }
}

impl<P: Protocol> State<P> {
    /// Returns the members of `view` that announce the extension or are among `unannounced`, except
    /// those that have finished their stream because they are leaving.
    pub(crate) fn members(
        &self,
        view: &Snapshot,
        unannounced: &[Run],
    ) -> impl Iterator<Item = Run> {
        let runs_it =
            |member: &&Member| announces::<P>(member) || unannounced.contains(&Run::of(member));
        let runs = view.members().iter().filter(runs_it).map(Run::of);
        runs.filter(|run| !self.feeds.has_finished(*run))
    }
}
