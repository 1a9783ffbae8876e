//! The hook through which `chinwag-sim` runs a program's own start-up code. It is not part of the
//! API.

use std::cell::RefCell;
use std::io;
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::drain::Phase;

use crate::base::observer;
use crate::base::runtime::{Ambient, BoxFuture, Runtime};
use crate::life::watch::Watch;
use crate::node::builder::Builder;
use crate::node::handle::Node;

pub use crate::base::caught_panic::{record_caught_panic, take_caught_panic};
pub use crate::base::observer::{Observer, Stall, install_observer};

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn Process>>> = const { RefCell::new(None) };
}

/// A simulated process whose program starts its own node.
pub trait Process: Send + Sync {
    /// Returns the runtime that replaces the adapter's.
    fn runtime(&self) -> Arc<dyn Runtime>;

    /// Returns the name of the simulated host.
    fn host_name(&self) -> String;

    /// Returns a future that a member awaits before it binds its sockets.
    fn delay_start(&self) -> BoxFuture<()>;

    /// Reports that the builder's `setting` is ignored, because it names a file on the real disk.
    fn report_ignored_file(&self, setting: &'static str);

    /// Reports a member that has started, and has not sent anything yet.
    fn report_start(&self, member: StartedMember);

    /// Returns a future that completes once the process is asked to terminate.
    fn terminated(&self) -> BoxFuture<()> {
        Box::pin(std::future::pending())
    }
}

/// A member that a simulated program has started.
#[non_exhaustive]
pub struct StartedMember {
    /// A handle that does not keep the node alive. Dropping its last clone still ends the node.
    pub node: Node,
    /// A watch with every event of the node.
    pub watch: Watch,
    /// The name of the node's cluster.
    pub cluster: String,
    /// The value of [`Builder::drift_max`](crate::Builder::drift_max).
    pub drift_max: Duration,
}

impl StartedMember {
    pub(super) fn new(node: &Node, drift_max: Duration) -> Self {
        let shared = node.shared();
        Self {
            node: Node::from_handle(shared.clone().separate_handle()),
            watch: shared.view.watch(),
            cluster: shared.node.cluster.clone(),
            drift_max,
        }
    }
}

/// Runs `work` as code of `process`.
pub fn enter<T>(process: Arc<dyn Process>, work: impl FnOnce() -> T) -> T {
    let _restore = DropGuard::new(CURRENT.replace(Some(process)), |outer| CURRENT.set(outer));
    work()
}

/// Returns the value of [`Builder::drift_max`].
pub fn drift_max(builder: &Builder) -> Duration {
    builder.drift_max
}

/// Returns whether `node` has completed a leave.
pub fn has_left(node: &Node) -> bool {
    node.shared().node.life.leave.has_reached(Phase::Left)
}

/// Returns [`Process::terminated`] of the caller's process, if that is simulated.
pub fn terminated() -> Option<BoxFuture<()>> {
    current().map(|process| process.terminated())
}

/// Fails in a simulated program, with an error that names the function to call `instead`.
pub fn check_real_files_allowed(instead: &str) -> io::Result<()> {
    if current().is_none() {
        return Ok(());
    }
    let text = format!(
        "a simulated program cannot wait for the real disk; call `{instead}` (feature `sim`) with \
         the host's disk"
    );
    Err(io::Error::new(io::ErrorKind::Unsupported, text))
}

/// Returns whether the caller runs in the simulator: in a story, or on one of its hosts.
pub(super) fn is_running() -> bool {
    observer::installed().is_some_and(Observer::is_running)
}

/// Returns the simulated process in which the caller runs.
pub(super) fn current() -> Option<Arc<dyn Process>> {
    CURRENT.try_with(|current| current.borrow().clone()).ok()?
}

/// Returns the runtime of the caller's simulated process, or else that of the adapter `R`.
pub(super) fn runtime_or<R: Ambient>() -> io::Result<Arc<dyn Runtime>> {
    current().map_or_else(R::current, |process| Ok(process.runtime()))
}
