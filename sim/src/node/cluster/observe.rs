//! Notices the starts and ends of nodes, and runs the oracles, after every poll of a task.

use std::collections::BTreeMap;

use chinwag::__private::simulated;
use chinwag::error::StartError;
use chinwag::{Node, Timestamp, Watch};

use super::processes::{Process, TaskResult};
use super::watcher::Watcher;
use super::{Cluster, Startup};
use crate::base::host::HostId;
use crate::base::panics::Panic;
use crate::base::trace::record::RecordKind;
use crate::checker::deaths::Truth;
use crate::checker::finding::Finding;
use crate::checker::{Check, Oracle, Violation};

impl Cluster {
    /// Runs the oracles on everything that a poll of a task on `host` may have changed.
    pub(super) fn observe(&mut self, host: HostId) -> Check {
        let is_healthy = |host| self.processes.is_healthy(&self.engine, host);
        self.auditor.check(self.engine.now(), &is_healthy)?;

        if let Some((host, words)) = self.engine.with(|state| state.diagnostics.panics.pop()) {
            let detail = format!("a task of host {host}: {words}");
            return Err(Violation { oracle: Oracle::Panic, detail });
        }

        self.take_started_members(host)?;
        self.take_stack_reports(host)?;
        self.take_task_results()?;

        if let Some(node) = &self.processes[host].impostor {
            self.oracles.impostor(host, node.members().local());
        }
        self.inject_deafness();
        self.observe_node(host)
    }

    /// Runs the oracles on the node of `host`, and notices its end.
    pub(super) fn observe_node(&mut self, host: HostId) -> Check {
        let Some(mut process) = self.processes[host].process.take() else { return Ok(()) };
        let watcher = Watcher {
            host,
            process: &mut process,
            engine: &self.engine,
            processes: &mut self.processes,
            oracles: &mut self.oracles,
            auditor: &mut *self.auditor,
            drift_max: self.clocks.highest_drift_max,
        };
        let looked = watcher.look();

        let has_ended = !process.is_ending && process.node.runtime().has_ended();
        self.processes[host].process = Some(process);
        if has_ended && !self.stop_if_left(host) {
            // The node's own code or the test has aborted the node, or shut it down.
            self.stopped(host, Truth::Down(self.engine.now()), "shut down");
        }
        looked
    }

    /// Records the end of the node on `host` if it has left by itself. Returns whether it has.
    pub(super) fn stop_if_left(&mut self, host: HostId) -> bool {
        let Some(process) = &self.processes[host].process else { return false };
        if process.is_ending || !simulated::has_left(&process.node) {
            return false;
        }

        self.processes[host].left_node = Some(process.node.clone());
        self.stopped(host, Truth::Left, "left");
        true
    }

    /// Judges a `panic` that chinwag has caught on `host`, or in a call from the story.
    pub(crate) fn check_caught_panic(&mut self, host: Option<HostId>, panic: &Panic) -> Check {
        let owner = host.map_or("that the story calls".into(), |host| format!("of host {host}"));
        let place = panic.place.as_deref().unwrap_or("an unknown place");
        let detail = format!("a handler {owner} panics at {place}: {}", panic.message);

        self.record(|| format!("a handler {owner} panics"));
        self.judge().fail_unless_tolerated(Finding::Panic, &detail)
    }

    /// Injects the `Deaf` defect once it is due: cuts all traffic to the node for ever, without
    /// informing the oracles. A network cut avoids changing the driver's receive path.
    fn inject_deafness(&mut self) {
        let Some(node) = self.oracles.tamper.take_deaf_host(self.engine.now()) else { return };

        let others = self.processes.hosts().filter(|&other| other != node);
        self.engine.cut_for_ever(&others.collect::<Vec<_>>(), node);
    }

    /// Processes the queued results of starts, leaves and shutdowns. Drops those of dead processes.
    fn take_task_results(&mut self) -> Check {
        for (host, process, post) in self.processes.take_task_results() {
            match post {
                _ if self.engine.process_number(host) != process => {}
                TaskResult::Started(started) => self.take_started(host, started)?,
                TaskResult::Impostor(started) => self.take_impostor(host, started)?,
                TaskResult::Left(number) => {
                    self.stopped(host, Truth::Left, "left");
                    self.processes[host].exits = true;
                    self.restart_after(host, number);
                }
                TaskResult::ProgramEnded(result) => self.take_exit(host, &result)?,
                TaskResult::ShutDown => {
                    self.stopped(host, Truth::Down(self.engine.now()), "shut down");
                    self.processes[host].exits = true;
                    self.judge().nothing_is_left(host)?;
                }
            }
        }
        Ok(())
    }

    fn take_started(&mut self, host: HostId, started: Result<(Node, Watch), StartError>) -> Check {
        let failed = |detail| Violation { oracle: Oracle::Start, detail };
        let (node, watch) =
            started.map_err(|error| failed(format!("host {host} does not start: {error}")))?;
        self.record_start(host, &node);

        let advice = self.faults.advice_on_exits();
        self.boot(&node, host).map_err(|error| failed(format!("host {host}: {error}{advice}")))?;

        self.adopt(host, node, watch);
        self.arm_power_cut(host);
        Ok(())
    }

    /// Records the start of `node` in the oracles and the trace.
    pub(super) fn record_start(&mut self, host: HostId, node: &Node) {
        self.oracles.started(host);
        self.auditor.view_changes(host, self.processes.hosts().len(), &node.members());

        self.engine.with(|state| state.env.record_clock(host));
        self.engine.inner().state().diagnostics.activity.hosts_by_id.insert(node.id(), host);
        let epoch = node.epoch().get();
        self.engine.trace(host, || RecordKind::Start { epoch });
    }

    /// Makes `node` the node of `host`.
    pub(super) fn adopt(&mut self, host: HostId, node: Node, watch: Watch) {
        let site = &mut self.processes[host];
        site.is_starting = false;
        let keeps_clock = std::mem::take(&mut site.keeps_clock);

        let process = Process {
            node,
            watch,
            version: u64::MAX,
            last_stamp: if keeps_clock { site.floor } else { Timestamp::default() },
            has_left: false,
            is_ending: false,
            known: BTreeMap::new(),
        };
        self.processes.set_process(&self.engine, host, Some(process));
    }

    /// Runs the `boot` callback for the started `node`, in the context of its host and runtime.
    pub(super) fn boot(&self, node: &Node, host: HostId) -> Result<(), String> {
        let Startup::Node { boot, .. } = &self.setup.startup else { return Ok(()) };
        self.engine.enter(Some(host), || node.runtime().enter(|| boot(node, host)))
    }
}
