//! The work of a [`Supervisor`]: it asks processes to terminate, kills them after their grace
//! period, and restarts those that end.

use super::Cluster;
use super::crash_loop::Failure;
use super::lifecycle::Power;
use super::supervised::{Exit, SETTLES_WITHIN, Termination};
use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;
use crate::checker::deaths::Truth;
use crate::checker::{Check, Oracle, ensure};
use crate::fault::Concern;
use crate::node::events::Step;
use crate::node::supervisor::Supervisor;

/// The end of a supervised program.
struct Ending<'a> {
    /// The number of its process.
    process: u32,
    was_ready: bool,
    result: &'a Result<(), String>,
    /// A phrase such as `exits with the error: no database`.
    text: String,
}

impl Cluster {
    /// Asks the running process of `host` to terminate, for the leave with this `number`.
    pub(super) fn terminate(&mut self, host: HostId, number: usize, supervisor: Supervisor) {
        let fault = self.inspector().outlasting_leave(host, number).unwrap_or(number);
        if let Some(earlier) = &mut self.processes[host].supervised.termination {
            earlier.fault = fault;
            return;
        }

        let asked_at = self.engine.now();
        let is_member = self.node(host).is_some_and(|node| !node.is_leaving());
        let owes_leave = supervisor.requires_leave
            && is_member
            && !self.processes.is_program_starting(&self.engine, host);
        let was_fit = self.judge().is_fit_for_shutdown(host);
        let termination = Termination { fault, asked_at, was_fit, owes_leave };
        self.processes[host].supervised.termination = Some(termination);

        let kill_at = asked_at + supervisor.grace_period;
        self.engine.with(|state| {
            state.ask_to_terminate(host);
            state.env.schedule(kill_at, Step::Supervise(host));
        });
    }

    /// Restarts or kills the process of `host`, if that is due.
    pub(super) fn supervise(&mut self, host: HostId) -> Check {
        let Some(supervisor) = self.processes.supervisor() else { return Ok(()) };
        let now = self.engine.now();
        let supervised = &self.processes[host].supervised;

        if supervised.restart_at.is_some_and(|at| at <= now) {
            self.start(host);
        } else if let Some(termination) = supervised.termination
            && now.since(termination.asked_at) >= supervisor.grace_period
        {
            self.kill_after_grace(host, termination, supervisor)?;
        }
        Ok(())
    }

    /// Kills the process of `host`, which has not ended within the grace period of `termination`.
    fn kill_after_grace(
        &mut self,
        host: HostId,
        Termination { fault, asked_at, was_fit, .. }: Termination,
        Supervisor { grace_period, .. }: Supervisor,
    ) -> Check {
        let text = format!("is killed, because it has not terminated within {grace_period:?}");
        if was_fit {
            self.judge().check_failed_shutdown(host, asked_at, &text)?;
        }
        if self.faults.is_faultless_since(asked_at) {
            let warning = format!("the program on host {host} {text}: see `Process::terminated`");
            self.engine
                .with(|state| state.diagnostics.warnings.insert(Concern::GracePeriod, warning));
        }

        self.processes[host].supervised.terminations.killed += 1;
        self.run_crash_hooks(host);
        self.end_process(host, &text);
        self.restart_after(host, fault);
        Ok(())
    }

    /// Ends the process of `host`, whose program has returned `result`, and plans its restart.
    pub(super) fn take_exit(&mut self, host: HostId, result: &Result<(), String>) -> Check {
        self.observe_node(host)?;

        let process = self.engine.process_number(host);
        let was_ready = self.engine.last_ready_process(host) == Some(process);
        let text = match result {
            Ok(()) => "exits".to_owned(),
            Err(error) => format!("exits with the error: {error}"),
        };
        let ending = Ending { process, was_ready, result, text };

        // `end_process` drops the request to terminate and the node, so these are read first.
        let termination = self.processes[host].supervised.termination;
        let is_shut_down = self.processes[host].is_ordered_to_end();
        self.end_process(host, &ending.text);

        match termination {
            _ if is_shut_down => Ok(()),
            Some(termination) => self.take_asked_exit(host, termination, &ending),
            None => self.take_unasked_exit(host, ending),
        }
    }

    /// Judges the exit with which the program of `host` has answered `termination`.
    fn take_asked_exit(
        &mut self,
        host: HostId,
        Termination { fault, asked_at, was_fit, owes_leave }: Termination,
        Ending { result, text, .. }: &Ending<'_>,
    ) -> Check {
        if was_fit && result.is_err() {
            self.judge().check_failed_shutdown(host, asked_at, text)?;
        }
        ensure(!owes_leave || result.is_err(), Oracle::Leave, || {
            format!(
                "the program on host {host} has terminated without `node.leave()`, so its peers \
                 take it for crashed. If it should, use `Supervisor::allow_exit_without_leave`"
            )
        })?;

        let terminations = &mut self.processes[host].supervised.terminations;
        match result {
            Ok(()) => terminations.clean += 1,
            Err(_) => terminations.failed += 1,
        }
        self.restart_after(host, fault);
        Ok(())
    }

    /// Plans the restart of a program that has exited by itself. If the supervisor restarts
    /// nothing, an error fails the seed.
    fn take_unasked_exit(&mut self, host: HostId, ending: Ending<'_>) -> Check {
        let Ending { process, was_ready, result, text } = ending;
        let supervisor = self.processes.supervisor();
        let Some(delay) = supervisor.and_then(|supervisor| supervisor.restart_delay) else {
            let Err(error) = result else { return Ok(()) };
            return Err(self.judge().program_failure(host, error));
        };

        let has_failed_when_ready = was_ready && result.is_err();
        if has_failed_when_ready {
            self.note_unexplained_exit(host, &text);
        }

        let exited_at = self.engine.now();
        let restart_at = exited_at + delay;
        let supervised = &mut self.processes[host].supervised;
        let started_at = supervised.started_at;
        let has_failed_early =
            has_failed_when_ready && exited_at.since(started_at) < SETTLES_WITHIN;
        supervised.last_exit = Some(Exit { started_at, has_failed_early, process, text });
        if let Err(error) = result.clone() {
            supervised.failures.0.push(Failure { started_at, exited_at, restart_at, error });
        }

        supervised.restart_at = Some(restart_at);
        self.engine.with(|state| state.env.schedule(restart_at, Step::Supervise(host)));
        Ok(())
    }

    /// Prepares a warning that the ready program of `host` has failed, unless a fault or a peer
    /// that is not ready may be the cause. Its restart would otherwise hide the error.
    fn note_unexplained_exit(&mut self, host: HostId, how: &str) {
        if self.faults.is_disturbed || self.unexplained_exit.is_some() {
            return;
        }

        let engine = &self.engine;
        let is_ready = |peer| engine.last_ready_process(peer) == Some(engine.process_number(peer));
        if self.processes.in_service().filter(|peer| *peer != host).all(is_ready) {
            let warning = format!("before any fault, the program on host {host} {how}");
            self.unexplained_exit = Some(warning);
        }
    }

    /// Ends the process of `host` with its node, and logs the phrase `how`.
    fn end_process(&mut self, host: HostId, how: &str) {
        self.record(|| format!("host {host} {how}"));
        self.engine.trace(host, || RecordKind::Note { text: format!("it {how}") });

        self.stop_if_left(host);
        self.kill(host, Power::Stays);
        self.processes[host].is_starting = false;
        if self.node(host).is_some() {
            self.stopped(host, Truth::Down(self.engine.now()), "shut down");
        }
    }
}
