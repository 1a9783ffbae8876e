//! [`Setup`]: the parameters of a simulated cluster.

use std::sync::Arc;

use chinwag::cluster::OnRuntime;
use chinwag::runtime::BoxFuture;
use chinwag::{Builder, Config, Node};

use crate::base::host::HostId;
use crate::node::supervisor::Supervisor;

/// A callback that sets up a node after each start of its process. It gets the host's index.
pub type Boot = Arc<dyn Fn(&Node, HostId) -> Result<(), String> + Send + Sync>;
/// A callback that adjusts a node's builder before the node starts. It gets the host's index.
pub type Configure = Arc<dyn Fn(Builder<OnRuntime>, HostId) -> Builder<OnRuntime> + Send + Sync>;

/// A callback for an event of a process, such as a crash. It gets the host's index.
pub(crate) type Hook = Arc<dyn Fn(HostId) + Send + Sync>;

/// The code of a process from its start to its exit, given the host's index.
pub(crate) type Program = Arc<dyn Fn(HostId) -> BoxFuture<Result<(), String>> + Send + Sync>;

/// A callback that tells whether the running program of a host has completed its start.
pub(crate) type HasReturned = Arc<dyn Fn(HostId) -> bool + Send + Sync>;

/// The way in which a process starts.
#[derive(Clone)]
pub enum Startup {
    /// The cluster builds a node, whose id is its host plus one.
    Node {
        /// Adjusts the builder of the node.
        configure: Configure,
        /// Sets up the node once it has started.
        boot: Boot,
    },
    /// The cluster runs a program, which builds its own node.
    Program {
        /// The code of the process.
        program: Program,
        /// Tells whether the program has completed its start.
        has_returned: HasReturned,
        /// The settings of the process manager.
        supervisor: Supervisor,
    },
}

/// The parameters of a simulated cluster.
#[derive(Clone)]
pub struct Setup {
    /// The number of hosts.
    pub nodes: usize,
    /// The seed of the run.
    pub seed: u64,
    /// The configuration of each node.
    pub config: Config,
    /// Only the callbacks of [`Startup::Node`] may change once the cluster exists, because
    /// `Processes` keeps a copy of the variant, its `has_returned` and its supervisor.
    pub startup: Startup,
    /// The number of lines that the run's log keeps.
    pub story_lines: usize,
    /// Whether the run records a trace.
    pub traces: bool,
    /// The hosts on which no node is ever started.
    pub absent: Vec<HostId>,
}
