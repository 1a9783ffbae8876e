//! [`Mesh`]: a long-lived stream from every member that runs an extension.
//!
//! A *reader* opens a stream to a *source*, which keeps a *session* with that reader's state. When
//! the stream's connection is replaced, and a probe passes over the next one, the reader finishes
//! its sending direction. The source then parks (keeps) the session and replies `Moved`, and the
//! reader resumes it on the next connection. So a key rotation or a simultaneous dial loses no
//! data. After a failure, the reader pauses and begins a new session.

mod feeds;
pub(crate) mod protocol;
mod reader;
mod roster;
mod server;
mod sessions;
mod stream_token;
mod wait;
mod waiters;
mod wire;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::iter::from_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;

use chinwag::cluster::{NodeRuntime, WeakNode, WorkGuard};
use chinwag::error::AddServiceError;
use chinwag::extension::WorkGuardExt;
use chinwag::monitoring::Counter;
use chinwag::protocol::time::Instant;
use chinwag::{Client, Node};
use tokio::sync::Notify;

pub(crate) use self::feeds::announces;
use self::feeds::{Feeds, VERSION};
use self::protocol::{Effects, Protocol, Run, TaskWaker};
pub(crate) use self::server::Server;
use self::sessions::Sessions;
pub(crate) use self::wait::Probing;
pub(crate) use self::waiters::ANY_VERSION;
use self::waiters::AckWaiters;
use crate::error::InitError;

/// One extension's streams to and from all other members. The extension's handles, tasks and RPC
/// service share it.
pub(crate) struct Mesh<P: Protocol> {
    pub(crate) node: WeakNode,
    pub(crate) runtime: NodeRuntime,
    started_at: Instant,
    state: Mutex<State<P>>,
    /// Wakes all callers of `Mesh::wait`, so that they check again which members are missing.
    progress: Notify,
}

/// The mutable state of a `Mesh`: the streams that this node serves (`sessions`) and reads
/// (`feeds`).
pub(crate) struct State<P: Protocol> {
    pub(crate) sessions: Sessions<P>,
    pub(crate) feeds: Feeds<P>,
    waiters: AckWaiters,
    /// The members that have not answered whether they run the extension, while this node was
    /// starting it. Frequent waits do not ask them again.
    silent: BTreeSet<Run>,
    /// Whether the node has left or ended, which ends its subscriptions, watches and waits.
    pub(crate) is_closed: bool,
    /// Whether the handlers have ended too. The source then takes nothing more.
    pub(crate) is_finished: bool,
}

impl<P: Protocol> Mesh<P> {
    /// Creates the mesh: adds its RPC service, announces it in the node's metadata, and starts the
    /// task that opens a stream to each member. `broken` counts the streams that fail.
    pub(crate) fn start(
        node: &Node,
        source: P::Source,
        sink: P::Sink,
        broken: Counter,
    ) -> Result<Arc<Self>, InitError> {
        let state = State {
            sessions: Sessions::new(source),
            feeds: Feeds::new(sink, broken),
            waiters: AckWaiters::default(),
            silent: BTreeSet::new(),
            is_closed: false,
            is_finished: false,
        };
        let mesh = Arc::new(Self {
            node: node.downgrade(),
            runtime: node.runtime(),
            started_at: node.now().mono,
            state: Mutex::new(state),
            progress: Notify::new(),
        });

        // Watch before announcing: if the announcement succeeds, the node has not left yet, so the
        // watch cannot miss `LeaveCompleted`.
        let watch = node.watch();
        node.add_service(Server(mesh.clone())).map_err(|error| match error {
            AddServiceError::DuplicateService(_) => InitError::AlreadyAdded,
            error => error.into(),
        })?;
        if let Err(error) = node.pin_metadata_entry(P::NAME, VERSION) {
            node.remove_service::<Server<P>>();
            return Err(error.into());
        }

        // A leave that has begun gives out no guard. The source then ends with the readers.
        let guard = node.work_guard(P::NAME).ok().map(WorkGuard::best_effort);
        node.spawn(roster::follow_view(mesh.clone(), watch, guard));
        Ok(mesh)
    }

    /// Calls `work` with the locked state, and returns its result. The wake-ups and warnings that
    /// `work` records in `Effects` run after the lock is released.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut State<P>, &mut Effects) -> T) -> T {
        let mut effects = Effects::default();
        let result = {
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            let result = work(&mut state, &mut effects);

            for &(member, version) in &effects.acks {
                effects.wakers.extend(from_fn(|| state.waiters.pop(member, version)));
            }
            result
        };

        effects.wakers.iter().for_each(TaskWaker::wake);
        if effects.has_progress {
            self.progress.notify_waiters();
        }
        for warning in effects.warnings {
            self.warn(&warning);
        }
        result
    }

    /// Calls `work` with the locked state, now and each time `waker` is woken, until it
    /// returns `Some`. Returns that value.
    pub(crate) async fn until<T>(
        &self,
        waker: &TaskWaker,
        mut work: impl FnMut(&mut State<P>, &mut Effects) -> Option<T>,
    ) -> T {
        poll_fn(|cx| {
            waker.register(cx.waker());
            self.with(&mut work).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Returns a client for the extension's service at `member`, unless this node has ended.
    pub(crate) fn client(&self, member: Run) -> Option<Client<Server<P>>> {
        self.node.upgrade().map(|node| node.client(member.id))
    }

    fn is_leaving(&self) -> bool {
        self.node.upgrade().is_none_or(|node| node.is_leaving())
    }

    pub(crate) fn warn(&self, warning: &str) {
        let local = self.runtime.id();
        let warning = chinwag::extension::printable(warning);
        tracing::warn!(target: "chinwag::share", %local, service = P::NAME, "{warning}");
    }
}

/// Checks that the message layouts of `P` match those recorded in the file at `path`. They must
/// stay stable, because nodes of different releases exchange these messages.
#[cfg(test)]
pub(crate) fn check_layouts<P: Protocol>(path: &str) -> Result<(), chinwag::error::LayoutsError> {
    chinwag::messages::check_layouts::<Server<P>>(path)
}

#[cfg(test)]
mod tests {
    use chinwag::Code;
    use chinwag::cluster::Epoch;
    use chinwag_tokio::{Guest, Node};

    use super::server::Server;
    use super::wire::{Attach, Open};
    use crate::registry::{Entries, RegistryExtension};

    #[tokio::test]
    async fn guests_other_runs_and_unknown_sessions_are_refused()
    -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder(1, "127.0.0.1:0".parse()?).start().await?;
        node.add_extension(RegistryExtension::new()).await?;
        let guest = Guest::builder([node.local_addr().to_string()]).connect().await?;
        for (client, source, resumes, code) in [
            (guest.client::<Server<Entries>>(1), node.epoch(), None, Code::AppError),
            (node.client(1), Epoch::new(1), None, Code::Unavailable),
            (node.client(1), node.epoch(), Some(1), Code::Cancelled),
        ] {
            let open = Open { reader: node.epoch(), source, resumes };
            let mut call = client.request::<Attach<Entries>>(&open).open().await?;
            assert_eq!(
                call.next().await.and_then(Result::err).map(|status| status.code),
                Some(code)
            );
        }
        Ok(())
    }
}
