//! [`Setup`]: the parameters of a simulated cluster.

use std::sync::Arc;

use chinwag::cluster::OnRuntime;
use chinwag::runtime::BoxFuture;
use chinwag::{Builder, Config, Node};

use crate::checker::mutant::Mutant;
use crate::node::supervisor::Supervisor;

/// A callback that sets up a node after each start of its process. It gets the host's index.
pub(crate) type Boot = Arc<dyn Fn(&Node, u32) -> Result<(), String> + Send + Sync>;
/// A callback that adjusts a node's builder before the node starts. It gets the host's index.
pub(crate) type Configure =
    Arc<dyn Fn(Builder<OnRuntime>, u32) -> Builder<OnRuntime> + Send + Sync>;

/// A callback for an event of a process, such as a crash. It gets the host's index.
pub(crate) type Hook = Arc<dyn Fn(u32) + Send + Sync>;

/// The code of a process from its start to its exit, given the host's index.
pub(crate) type Program = Arc<dyn Fn(u32) -> BoxFuture<Result<(), String>> + Send + Sync>;

/// A callback that tells whether the running program of a host has completed its start.
pub(crate) type HasReturned = Arc<dyn Fn(u32) -> bool + Send + Sync>;

/// The way in which a process starts.
#[derive(Clone)]
pub(crate) enum Startup {
    /// The cluster builds a node, whose id is its host plus one.
    Node {
        configure: Configure,
        boot: Boot,
    },
    Program {
        program: Program,
        has_returned: HasReturned,
        supervisor: Supervisor,
    },
}

/// The parameters of a simulated cluster.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    pub(crate) seed: u64,
    pub(crate) config: Config,
    /// Only the callbacks of [`Startup::Node`] may change once the cluster exists, because
    /// `Processes` keeps a copy of the variant, its `has_returned` and its supervisor.
    pub(crate) startup: Startup,
    pub(crate) story_lines: usize,
    pub(crate) traces: bool,
    pub(crate) mutant: Option<Mutant>,
    /// The hosts on which no node is ever started.
    pub(crate) absent: Vec<u32>,
}
