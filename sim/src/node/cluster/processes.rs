//! [`Processes`]: the process and the node of each host, as far as the cluster knows them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Index, IndexMut};
use std::sync::{Arc, Mutex};

use chinwag::error::StartError;
use chinwag::{Node, NodeId, Timestamp, Watch};
use chinwag_core::membership::{Snapshot, State};

use super::setup::{HasReturned, Setup, Startup};
use super::supervised::{Supervised, Terminations};
use crate::base::host::HostId;
use crate::base::pool::lock;
use crate::checker::agreement::HostView;
use crate::network::SEEDS;
use crate::node::engine::Engine;
use crate::node::supervisor::Supervisor;

/// The records of all hosts. Index it by a host.
pub(crate) struct Processes {
    /// It is `None` if the cluster builds the nodes itself.
    programs: Option<Programs>,
    sites: Vec<Operated>,
    /// Unprocessed results of spawned tasks, as `(host, process number, result)`.
    post: Arc<Mutex<Vec<(HostId, u32, TaskResult)>>>,
    /// The number of hosts, counted from the last, that start only on command.
    pub(crate) spare_hosts: usize,
    /// Whether a node has started or stopped. The reader of this flag clears it.
    pub(crate) has_new_nodes: bool,
    /// The cluster name of the first node that a program has started.
    pub(super) cluster_name: Option<String>,
}

/// The part of [`Startup::Program`] that concerns running programs.
struct Programs {
    has_returned: HasReturned,
    supervisor: Supervisor,
}

/// A running node, and the state that the cluster keeps to check it.
pub(super) struct Process {
    pub(super) node: Node,
    pub(super) watch: Watch,
    /// The version of the last member list that was checked.
    pub(super) version: u64,
    pub(super) last_stamp: Timestamp,
    pub(super) has_left: bool,
    /// Whether the cluster has ordered the node to leave or shut down. A `TaskResult` reports the
    /// end.
    pub(super) is_ending: bool,
    /// The address of each peer in this node's latest event about it, by host. Dead peers stay.
    pub(super) known: BTreeMap<HostId, SocketAddr>,
}

/// The cluster's record of one host: its process, and the state that outlives a restart.
#[derive(Default)]
pub(crate) struct Operated {
    pub(super) process: Option<Process>,
    /// The latest view of the `Stack` that the process drives in place of a node.
    pub(super) stack: Option<Snapshot>,
    /// Whether a process has started on this host, and has not had a node yet.
    pub(super) is_starting: bool,
    /// The name or id of the newest node that a program has started here.
    pub(super) member_name: Option<String>,
    /// The number of the last process in which a node or a program was started.
    pub(super) started_in: Option<u32>,
    /// Whether the node has left or shut down on command, so that its process exits.
    pub(super) exits: bool,
    /// The node that has left by itself in the last process, until the test shuts it down.
    pub(super) left_node: Option<Node>,
    pub(super) port_offset: u16,
    /// The number of the fault that ended the process. The process restarts when that fault ends.
    pub(super) crashed_by: Option<usize>,
    /// Like `crashed_by`, for a process that had no node. The host then restarts without a node.
    pub(super) crashed_without_node_by: Option<usize>,
    pub(super) persisted: Timestamp,
    pub(super) keeps_clock: bool,
    /// A node that runs here in place of the host's own: a duplicate id, or from another cluster.
    pub(super) impostor: Option<Node>,
    /// The last HLC timestamp of the crashed process. If `keeps_clock` is set, the next process
    /// must not fall below it.
    pub(super) floor: Timestamp,
    /// The numbers of the user commands (leave, metadata, broadcast) queued during a pause.
    pub(super) commands: Vec<usize>,
    pub(super) supervised: Supervised,
    /// Whether the host is gone for good, so that no process starts on it again.
    pub(super) is_lost: bool,
}

/// The result of a task that the cluster has spawned on a host.
pub(super) enum TaskResult {
    Started(Result<(Node, Watch), StartError>),
    /// The result of starting an impostor, a node that runs in place of the host's own.
    Impostor(Result<Node, StartError>),
    /// The node has left, as ordered by the fault with this number.
    Left(usize),
    ShutDown,
    ProgramEnded(Result<(), String>),
}

impl Processes {
    pub(super) fn new(setup: &Setup) -> Self {
        let programs = match &setup.startup {
            Startup::Node { .. } => None,
            Startup::Program { has_returned, supervisor, .. } => {
                Some(Programs { has_returned: has_returned.clone(), supervisor: *supervisor })
            }
        };
        Self {
            programs,
            sites: (0..setup.nodes).map(|_| Operated::default()).collect(),
            post: Arc::default(),
            spare_hosts: 0,
            has_new_nodes: false,
            cluster_name: None,
        }
    }

    pub(super) fn hosts(
        &self,
    ) -> impl ExactSizeIterator<Item = HostId> + DoubleEndedIterator + use<> {
        HostId::all(self.sites.len())
    }

    /// Returns whether the hosts run programs, which start their own nodes.
    pub(crate) const fn are_programs(&self) -> bool {
        self.programs.is_some()
    }

    pub(super) fn supervisor(&self) -> Option<Supervisor> {
        Some(self.programs.as_ref()?.supervisor)
    }

    // ---- one host ----

    /// Returns the node on `host`, if one runs there.
    pub(super) fn node(&self, host: HostId) -> Option<&Node> {
        self[host].process.as_ref().map(|process| &process.node)
    }

    pub(crate) fn is_lost(&self, host: HostId) -> bool {
        self[host].is_lost
    }

    /// Returns whether `host` starts only at the end of a fault.
    pub(crate) fn is_kept_down(&self, host: HostId) -> bool {
        self[host].crashed_by.is_some()
    }

    /// Returns whether `host` is neither lost, nor a spare one that has never started.
    pub(super) fn is_in_service(&self, host: HostId) -> bool {
        let is_spare = host.index() >= self.sites.len() - self.spare_hosts;
        !self.is_lost(host) && (!is_spare || self[host].started_in.is_some())
    }

    /// Returns whether a node or a program runs on `host`.
    pub(super) fn runs(&self, engine: &Engine, host: HostId) -> bool {
        self.node(host).is_some() || (self.are_programs() && self.runs_last_started(engine, host))
    }

    /// Returns whether the last process that the cluster has started on `host` still runs.
    pub(super) fn runs_last_started(&self, engine: &Engine, host: HostId) -> bool {
        self[host].started_in == Some(engine.process_number(host))
    }

    /// Returns whether the program of `host` runs, and has not completed its start.
    pub(super) fn is_program_starting(&self, engine: &Engine, host: HostId) -> bool {
        let Some(Programs { has_returned, .. }) = &self.programs else { return false };
        self.runs_last_started(engine, host) && !self[host].exits && !has_returned(host)
    }

    /// Returns whether `host` is healthy: its node runs, is not leaving, and is neither paused nor
    /// blocked from I/O. Network faults are not considered.
    pub(super) fn is_healthy(&self, engine: &Engine, host: HostId) -> bool {
        let Operated { process, stack, .. } = &self[host];
        let has_node = process.as_ref().is_some_and(|process| !process.has_left);
        let has_stack = stack.as_ref().is_some_and(|view| view.local().state != State::Left);
        engine.can_read(host) && (has_node || has_stack)
    }

    /// Tells the engine whether a point may crash `host`. Call it when its process has changed.
    pub(super) fn update_can_crash(&self, engine: &Engine, host: HostId) {
        let runs = self.runs(engine, host);
        engine.inner().state().host_state(host).can_crash = runs;
    }

    /// Replaces the node of `host`, after its start or its end.
    pub(super) fn set_process(&mut self, engine: &Engine, host: HostId, process: Option<Process>) {
        self.has_new_nodes = true;
        self[host].process = process;
        self.update_can_crash(engine, host);
        self.seed_spare_hosts();
    }

    /// Runs `work` on the runtime of `host`, and queues its result in `post`. It is not spawned on
    /// the node, because a node's tasks end with the node.
    pub(super) fn spawn(
        &self,
        engine: &Engine,
        host: HostId,
        work: impl Future<Output = TaskResult> + Send + 'static,
    ) {
        let post = self.post.clone();
        let process = engine.process_number(host);
        engine.runtime(host).spawn(Box::pin(async move {
            let done = work.await;
            lock(&post).push((host, process, done));
        }));
    }

    // ---- all hosts ----

    /// Takes the results of the spawned tasks, each with its host and the number of its process.
    pub(super) fn take_task_results(&self) -> Vec<(HostId, u32, TaskResult)> {
        std::mem::take(&mut *lock(&self.post))
    }

    pub(super) fn in_service(&self) -> impl Iterator<Item = HostId> {
        self.hosts().filter(|host| self.is_in_service(*host))
    }

    /// Returns the nodes of the [healthy](Self::is_healthy) hosts.
    pub(super) fn healthy_nodes(&self, engine: &Engine) -> Vec<(HostId, &Node)> {
        let well = self.hosts().filter(|&host| self.is_healthy(engine, host));
        well.filter_map(|host| Some((host, self.node(host)?))).collect()
    }

    /// Returns the views of the nodes and the stacks of the [healthy](Self::is_healthy) hosts.
    pub(super) fn healthy_views(&self, engine: &Engine) -> Vec<(HostId, &dyn HostView)> {
        let view_of = |host| -> Option<&dyn HostView> {
            match self.node(host) {
                Some(node) => Some(node),
                None => Some(self[host].stack.as_ref()?),
            }
        };
        let well = self.hosts().filter(|&host| self.is_healthy(engine, host));
        well.filter_map(|host| Some((host, view_of(host)?))).collect()
    }

    pub(super) fn other_host_with(&self, id: NodeId, host: HostId) -> Option<HostId> {
        let has_id = |other| self.node(other).is_some_and(|node| node.id() == id);
        self.hosts().find(|&other| other != host && has_id(other))
    }

    /// Gives the nodes on spare hosts the running nodes as seeds, if none of the usual seeds runs.
    fn seed_spare_hosts(&self) {
        let staying = |host| self.node(host).filter(|node| !node.is_leaving());
        let mut usual_seeds = self.hosts().take(SEEDS as usize);
        if self.are_programs() || usual_seeds.any(|seed| staying(seed).is_some()) {
            return;
        }

        for node in self.hosts().rev().take(self.spare_hosts).filter_map(staying) {
            for seed in self.hosts().filter_map(staying).take(SEEDS as usize) {
                // `add_seed` fails only if the node has ended.
                _ = node.add_seed(seed.advertised_addr().to_string());
            }
        }
    }

    /// Returns the terminations of each host so far.
    pub(crate) fn terminations(&self) -> Vec<Terminations> {
        self.sites.iter().map(|site| site.supervised.terminations).collect()
    }

    /// Returns the label of each host in a timeline, with the newest id that its program chose.
    pub(crate) fn lanes(&self) -> Vec<String> {
        let lanes = self.sites.iter().enumerate().map(|(host, site)| match &site.member_name {
            Some(name) => format!("host {host}: {name}"),
            None => format!("host {host}"),
        });
        lanes.collect()
    }
}

impl Index<HostId> for Processes {
    type Output = Operated;

    fn index(&self, host: HostId) -> &Operated {
        &self.sites[host]
    }
}

impl IndexMut<HostId> for Processes {
    fn index_mut(&mut self, host: HostId) -> &mut Operated {
        &mut self.sites[host]
    }
}

impl Operated {
    /// Returns whether the cluster has ordered the running node to leave or to shut down.
    pub(super) fn is_node_ending(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_ending)
    }

    /// Returns whether the node has ended on command, or is about to.
    pub(super) fn is_ordered_to_end(&self) -> bool {
        self.exits || self.is_node_ending()
    }
}
