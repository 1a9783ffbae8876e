//! Starts, ends and crashes the processes of a [`Cluster`].

use chinwag::__private::simulated;
use chinwag::cluster::OnRuntime;
use chinwag::{Builder, Node, NodeId, Timestamp};

use super::processes::TaskResult;
use super::{Cluster, Startup};
use crate::base::choices::Site;
use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;
use crate::checker::deaths::Truth;
use crate::checker::views::id;
use crate::fault::conditions::POWER_CUT;
use crate::fault::{Concern, Cue, HostFault, Return};
use crate::network::{FIRST_PORT, SEEDS};
use crate::node::names::host_name;

/// The state of a host's power after the end of its process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Power {
    /// The kernel closes the connections of the process, and keeps its unsynced writes.
    Stays,
    Fails,
}

impl Cluster {
    // ---- starts ----

    /// Starts a process on `host`, if one may start there.
    pub(super) fn start(&mut self, host: HostId) {
        if !self.may_start(host) {
            return;
        }
        self.processes[host].is_starting = true;
        self.exit(host);

        let process = self.engine.process_number(host);
        let site = &mut self.processes[host];
        site.started_in = Some(process);
        site.exits = false;
        site.left_node = None;
        site.supervised.restart_at = None;
        site.supervised.started_at = self.engine.now();
        site.crashed_without_node_by = None;
        let floor = if site.keeps_clock { site.persisted } else { Timestamp::default() };

        self.engine.start(host);
        self.auditor.process_starts(host);
        self.record(|| format!("host {host} starts"));
        self.arm_power_cut(host);
        self.engine.cue(host, Cue::Start);

        match &self.setup.startup {
            Startup::Program { program, .. } => self.start_program(host, program.clone()),
            Startup::Node { .. } => self.start_node(host, floor),
        }
    }

    /// Returns whether `host` is present, and has no process that a new one must not replace.
    fn may_start(&self, host: HostId) -> bool {
        let site = &self.processes[host];
        if site.is_lost {
            return false;
        }
        // A program may work on after its node.
        if self.processes.are_programs() && self.inspector().runs(host) {
            return false;
        }
        site.process.is_none() && !site.is_starting && !self.setup.absent.contains(&host)
    }

    /// Builds a node on `host`, whose clock begins at `floor` or later.
    fn start_node(&mut self, host: HostId, floor: Timestamp) {
        let builder = self.builder(host, id(host)).clock_floor(floor);
        self.limit_skew(simulated::drift_max(&builder));

        let runtime = self.engine.runtime(host);
        let start = async move { TaskResult::Started(builder.start_watched_on(runtime).await) };
        self.processes.spawn(&self.engine, host, start);
    }

    /// Returns the configured builder for a node with `id` on `host`.
    pub(super) fn builder(&self, host: HostId, id: NodeId) -> Builder<OnRuntime> {
        let port = FIRST_PORT + self.processes[host].port_offset;
        let seeds = self
            .hosts()
            .take_while(|seed| seed.get() < SEEDS)
            .map(|seed| format!("{}:{FIRST_PORT}", host_name(seed)));
        let data_center =
            self.engine.with(|state| state.env.network.regions.data_center(host).to_owned());

        let builder = Node::builder(id, self.engine.addr_at(host, port))
            .config(self.setup.config.clone())
            .cluster(self.setup.config.cluster.clone())
            .data_center(&data_center)
            .seeds(seeds);
        let Startup::Node { configure, .. } = &self.setup.startup else { return builder };
        self.engine.enter(Some(host), || configure(builder, host))
    }

    /// Restarts `host`, whose process has ended, once the fault `number` is over.
    pub(super) fn restart_after(&mut self, host: HostId, number: usize) {
        self.processes[host].crashed_by = Some(number);
        if self.faults.is_over(number) {
            self.restart_after_fault(host, number, Return::default());
        }
    }

    /// Restarts the process on `host`, if fault `number` is the one that ended it.
    pub(super) fn restart_after_fault(&mut self, host: HostId, number: usize, how: Return) {
        let site = &mut self.processes[host];
        if site.crashed_without_node_by == Some(number) {
            self.engine.start(host);
        }
        if site.crashed_by != Some(number) {
            return;
        }

        site.crashed_by = None;
        site.port_offset += u16::from(how.moves);
        site.keeps_clock = how.keeps_clock;

        self.stop_impostor(host, number);
        self.engine.with(|state| state.host_state(host).clock.step(-how.behind_ms));
        self.start(host);
    }

    // ---- ends ----

    /// Drops the node of `host`, and records its end in the oracles and the trace.
    pub(super) fn stopped(&mut self, host: HostId, truth: Truth, why: &str) {
        self.oracles.deaths.set_truth(host, truth);
        self.engine.trace(host, || RecordKind::Stop { why: why.into() });
        self.processes.set_process(&self.engine, host, None);
    }

    /// Ends the process of a node that has left or shut down on command. If the node has ended
    /// itself, its process runs on until the next start or crash, as a real program may.
    pub(crate) fn exit_if_ordered(&mut self, host: HostId) {
        if self.processes[host].exits {
            self.exit(host);
        }
    }

    /// Ends the process in which the last node of `host` ran, because a program and tokio's tasks
    /// do not end with the node.
    pub(super) fn exit(&mut self, host: HostId) {
        let has_own_tasks = self.engine.uses_tokio() || self.processes.are_programs();
        if self.processes.runs_last_started(&self.engine, host) && has_own_tasks {
            self.kill(host, Power::Stays);
        }
    }

    /// Crashes the process of `host` for fault `number`, by a kill or a power cut.
    pub(super) fn crash(&mut self, host: HostId, number: usize) {
        let named_power = self.faults.of_host(number).map(|fault| match fault {
            HostFault::Kill => Power::Stays,
            _ => Power::Fails,
        });
        if !self.inspector().runs(host) {
            let site = &self.processes[host];
            if !site.is_starting && site.impostor.is_none() {
                self.crash_without_node(host, number, named_power.unwrap_or(Power::Stays));
                self.keep_down(host, number);
            }
            return;
        }

        let power = named_power.unwrap_or_else(|| self.draw_power(host));
        self.run_crash_hooks(host);
        if self.faults.is_drawn(number) {
            self.engine.with(|state| state.disks.of(host).save_blocking_syncs(state.env.now));
        }
        let down_until_end_of = self.inspector().outlasting_leave(host, number).unwrap_or(number);
        self.kill(host, power);

        let site = &mut self.processes[host];
        site.crashed_by = Some(down_until_end_of);
        site.is_starting = false;
        site.commands.clear();
        site.floor = site.process.take().map(|process| process.last_stamp).unwrap_or_default();
        self.stopped(host, Truth::Down(self.engine.now()), "crash");
    }

    fn draw_power(&self, host: HostId) -> Power {
        match self.engine.with(|state| state.env.choose(Site::PowerCut, host, 0, POWER_CUT)) {
            0 => Power::Stays,
            _ => Power::Fails,
        }
    }

    pub(super) fn run_crash_hooks(&self, host: HostId) {
        for hook in &self.on_crash {
            self.engine.enter(Some(host), || hook(host));
        }
    }

    /// Keeps `host`, which is already down, from restarting before the end of fault `number`. It
    /// overrides only the supervisor and chaos, whose restarts a story cannot foresee.
    pub(super) fn keep_down(&mut self, host: HostId, number: usize) {
        let site = &mut self.processes[host];
        let outlasts_chaos = site.crashed_by.is_some_and(|earlier| {
            self.faults.of_chaos(earlier).is_some()
                && self.faults.timed(earlier).until < self.faults.timed(number).until
        });

        let was_to_be_restarted = site.supervised.restart_at.take().is_some();
        if was_to_be_restarted || outlasts_chaos {
            self.restart_after(host, number);
        }
    }

    /// Crashes a host on which no node runs. It can still lose its tokio tasks, or its power.
    fn crash_without_node(&mut self, host: HostId, number: usize, power: Power) {
        let has_tasks =
            self.engine.with(|state| state.scheduler.uses_tokio && state.host_state(host).is_up);
        if has_tasks {
            self.run_crash_hooks(host);
            self.processes[host].crashed_without_node_by = Some(number);
        }

        if has_tasks || power == Power::Fails {
            self.kill(host, power);
        }
    }

    /// Ends all tasks and sockets of `host`, and logs the data that its disk has lost.
    pub(super) fn kill(&mut self, host: HostId, power: Power) {
        self.processes[host].supervised.termination = None;
        self.end_stack(host);
        self.engine.kill(host, power == Power::Stays);
        self.engine.cue(host, Cue::End);

        if power == Power::Fails {
            self.warn_of_real_disk(host);
        }
        for loss in self.engine.with(|state| std::mem::take(&mut state.diagnostics.disk_losses)) {
            self.record(|| format!("host {host}: {loss}"));
        }
    }

    /// Warns if `host`, which has lost power, has used `tokio::fs`. A simulated power cut does not
    /// affect real files.
    fn warn_of_real_disk(&self, host: HostId) {
        let mut state = self.engine.inner().state();
        if state.host_state(host).has_used_real_disk {
            let warning = format!(
                "host {host} loses power, but `tokio::fs` uses the real disk, so a missing sync \
                 stays hidden: use `World::disk`"
            );
            state.diagnostics.warnings.insert(Concern::RealDisk, warning);
        }
    }
}
