//! [`Mesh`]: a standing stream from every member that runs an extension.
//!
//! When a stream's connection is replaced, the reader finishes its direction. The source then parks
//! the session and answers `Moved`, and the reader resumes it on the next connection. So new keys
//! and crossing dials lose nothing. Any other end begins a new session, after a pause.

mod feeds;
pub(crate) mod protocol;
mod reader;
mod roster;
mod server;
mod sessions;
mod ticket;
mod wait;
mod wire;

use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;

use chinwag::Node;
use chinwag::cluster::{NodeRuntime, WeakNode};
use chinwag::error::AddServiceError;
use chinwag::monitoring::Counter;
use chinwag::protocol::time::Instant;
use tokio::sync::Notify;

use self::feeds::{Feeds, VERSION};
use self::protocol::{Bell, Effects, Protocol};
use self::server::Server;
use self::sessions::Sessions;
pub(crate) use self::wait::{Probing, Unmet};
use crate::error::InitError;

/// The state that an extension's handles, tasks and service share.
pub(crate) struct Mesh<P: Protocol> {
    pub(crate) node: WeakNode,
    pub(crate) runtime: NodeRuntime,
    started_at: Instant,
    state: Mutex<State<P>>,
    /// Wakes those who wait for members.
    progress: Notify,
}

/// Everything under the lock of a mesh.
pub(crate) struct State<P: Protocol> {
    pub(crate) sessions: Sessions<P>,
    pub(crate) feeds: Feeds<P>,
    /// Whether the node has left or ended.
    pub(crate) is_closed: bool,
}

impl<P: Protocol> Mesh<P> {
    /// Adds the service, announces it, and begins to follow the view. `broken` counts the streams
    /// that break.
    pub(crate) fn start(
        node: &Node,
        source: P::Source,
        sink: P::Sink,
        broken: Counter,
    ) -> Result<Arc<Self>, InitError> {
        let (sessions, feeds) = (Sessions::new(source), Feeds::new(sink, broken));
        let mesh = Arc::new(Self {
            node: node.downgrade(),
            runtime: node.runtime(),
            started_at: node.now().mono,
            state: Mutex::new(State { sessions, feeds, is_closed: false }),
            progress: Notify::new(),
        });
        // Taken first: if the announcement succeeds, the end of a leave is still to come.
        let watch = node.watch();
        node.add_service(Server(mesh.clone())).map_err(|error| match error {
            AddServiceError::DuplicateService(_) => InitError::AlreadyAdded,
            error => error.into(),
        })?;
        if let Err(error) = node.pin_metadata_entry(P::NAME, VERSION) {
            node.remove_service::<Server<P>>();
            return Err(error.into());
        }
        node.spawn(roster::follow_view(mesh.clone(), watch));
        Ok(mesh)
    }

    /// Runs `work` under the lock, and its effects afterwards.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut State<P>, &mut Effects) -> T) -> T {
        let mut effects = Effects::default();
        let result = {
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            work(&mut state, &mut effects)
        };
        effects.bells.iter().for_each(Bell::ring);
        if effects.has_progress {
            self.progress.notify_waiters();
        }
        for warning in effects.warnings {
            self.warn(&warning);
        }
        result
    }

    /// Runs `work` now and whenever `bell` rings, until it returns something.
    pub(crate) async fn until<T>(
        &self,
        bell: &Bell,
        mut work: impl FnMut(&mut State<P>, &mut Effects) -> Option<T>,
    ) -> T {
        poll_fn(|cx| {
            bell.register(cx.waker());
            self.with(&mut work).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn warn(&self, warning: &str) {
        let local = self.runtime.id();
        tracing::warn!(target: "chinwag::share", %local, service = P::NAME, "{warning}");
    }
}

/// Compares the messages of `P` with a file, because nodes of different releases exchange them.
#[cfg(test)]
pub(crate) fn check_layouts<P: Protocol>(path: &str) -> Result<(), chinwag::error::LayoutsError> {
    chinwag::messages::check_layouts::<Server<P>>(path)
}

#[cfg(test)]
mod tests;
