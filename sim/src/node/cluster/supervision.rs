//! The work of a [`Supervisor`]: it asks processes to terminate, kills them after their grace
//! period, and restarts those that end. Times are nanoseconds of true time.

use super::crash_loop::{EXCUSED_FOR, Failure, Failures};
use super::{Cluster, Startup};
use crate::base::clock::nanos;
use crate::base::trace::record::RecordKind;
use crate::checker::deaths::Truth;
use crate::checker::{Check, Violation, ensure};
use crate::fault::Concern;
use crate::node::state::Step;
use crate::node::supervisor::Supervisor;

/// The time after its start in which an error of a ready program still counts as a failed start.
const SETTLES_WITHIN: u64 = 2_000_000_000;

/// The number of processes that were asked to terminate, by the way in which they then ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terminations {
    pub(crate) clean: u64,
    pub(crate) failed: u64,
    pub(crate) killed: u64,
}

impl std::ops::AddAssign for Terminations {
    fn add_assign(&mut self, other: Self) {
        self.clean += other.clean;
        self.failed += other.failed;
        self.killed += other.killed;
    }
}

/// The supervisor's record of one host.
#[derive(Default)]
pub(super) struct Supervised {
    /// The request to terminate that the running process has got.
    pub(super) termination: Option<Termination>,
    /// The time at which the next process starts, if the last one has ended by itself.
    pub(super) restart_at: Option<u64>,
    /// The last end of the program that nobody had asked for.
    last_exit: Option<Exit>,
    /// The time at which the last process has started.
    pub(super) started_at: u64,
    terminations: Terminations,
    pub(super) failures: Failures,
}

#[derive(Clone, Copy)]
pub(super) struct Termination {
    /// The number of the fault at whose end the host restarts.
    pub(super) fault: usize,
    asked_at: u64,
    /// The result of [`Cluster::is_fit_for_shutdown`] at that time.
    was_fit: bool,
    /// Whether the program was ready when it was asked, and its node has not begun to leave.
    pub(super) owes_leave: bool,
}

struct Exit {
    started_at: u64,
    /// Whether the program was ready, and has still failed within [`SETTLES_WITHIN`].
    has_failed_early: bool,
    /// The number of the process.
    process: u32,
    /// A phrase such as `exits with the error: no database`.
    text: String,
}

impl Cluster {
    pub(super) fn supervisor(&self) -> Option<Supervisor> {
        match self.setup.startup {
            Startup::Program { supervisor, .. } => supervisor,
            Startup::Node { .. } => None,
        }
    }

    /// Returns the terminations of each host so far.
    pub(crate) fn terminations(&self) -> Vec<Terminations> {
        self.sites.iter().map(|site| site.supervised.terminations).collect()
    }

    /// Asks the running process of `host` to terminate, for the leave with this `number`.
    pub(super) fn terminate(&mut self, host: u32, number: usize, supervisor: Supervisor) {
        let fault = self.outlasting_leave(host, number).unwrap_or(number);
        if let Some(earlier) = &mut self.sites[host as usize].supervised.termination {
            earlier.fault = fault;
            return;
        }
        let asked_at = self.engine.now();
        let is_member = self.node(host).is_some_and(|node| !node.is_leaving());
        let owes_leave = supervisor.requires_leave && is_member && !self.is_program_starting(host);
        let was_fit = self.is_fit_for_shutdown(host);
        let termination = Termination { fault, asked_at, was_fit, owes_leave };
        self.sites[host as usize].supervised.termination = Some(termination);
        let kill_at = asked_at.saturating_add(nanos(supervisor.grace_period));
        self.engine.with(|state| {
            state.ask_to_terminate(host);
            state.schedule(kill_at, Step::Supervise(host));
        });
    }

    /// Returns the leave for which `host` is terminating, if it ends after the fault `number`.
    pub(super) fn outlasting_leave(&self, host: u32, number: usize) -> Option<usize> {
        let leave = self.sites[host as usize].supervised.termination?.fault;
        let ends_later = self.plan.faults[leave].until > self.plan.faults[number].until;
        (ends_later && !self.is_over[leave]).then_some(leave)
    }

    /// Restarts or kills the process of `host`, if that is due.
    pub(super) fn supervise(&mut self, host: u32) -> Check {
        let Some(Supervisor { grace_period, .. }) = self.supervisor() else { return Ok(()) };
        let now = self.engine.now();
        let supervised = &self.sites[host as usize].supervised;
        if supervised.restart_at.is_some_and(|at| at <= now) {
            self.start(host);
            return Ok(());
        }
        let Some(Termination { fault, asked_at, was_fit, .. }) = supervised.termination else {
            return Ok(());
        };
        if now - asked_at < nanos(grace_period) {
            return Ok(());
        }
        let text = format!("is killed, because it has not terminated within {grace_period:?}");
        if was_fit {
            self.check_failed_shutdown(host, asked_at, &text)?;
        }
        if self.is_faultless_since(asked_at) {
            let warning = format!("the program on host {host} {text}: see `Process::terminated`");
            self.engine.with(|state| state.warnings.insert(Concern::GracePeriod, warning));
        }
        self.sites[host as usize].supervised.terminations.killed += 1;
        self.on_crash.iter().for_each(|hook| self.engine.enter(Some(host), || hook(host)));
        self.end_process(host, &text);
        self.restart_after(host, fault);
        Ok(())
    }

    /// Ends the process of `host`, whose program has returned `result`, and plans its restart.
    pub(super) fn take_exit(&mut self, host: u32, result: &Result<(), String>) -> Check {
        self.observe_node(host)?;
        let process = self.process_number(host);
        let was_ready = self.last_ready_process(host) == Some(process);
        let site = &self.sites[host as usize];
        let termination = site.supervised.termination;
        let is_shut_down =
            site.exits || site.process.as_ref().is_some_and(|process| process.is_ending);
        let text = match result {
            Ok(()) => "exits".to_owned(),
            Err(error) => format!("exits with the error: {error}"),
        };
        self.end_process(host, &text);
        if is_shut_down {
            return Ok(());
        }
        if let Some(Termination { fault, asked_at, was_fit, owes_leave }) = termination {
            if was_fit && result.is_err() {
                self.check_failed_shutdown(host, asked_at, &text)?;
            }
            ensure(!owes_leave || result.is_err(), "leave", || {
                format!(
                    "the program on host {host} has terminated without `node.leave()`, so its \
                     peers take it for crashed. If it should, use \
                     `Supervisor::allow_exit_without_leave`"
                )
            })?;
            let terminations = &mut self.sites[host as usize].supervised.terminations;
            match result {
                Ok(()) => terminations.clean += 1,
                Err(_) => terminations.failed += 1,
            }
            self.restart_after(host, fault);
            return Ok(());
        }
        let Some(delay) = self.supervisor().and_then(|supervisor| supervisor.restart_delay) else {
            return result.as_ref().copied().map_err(|error| self.program_failure(host, error));
        };
        if was_ready && result.is_err() {
            self.note_unexplained_exit(host, &text);
        }
        let at = self.engine.now();
        let restart_at = at.saturating_add(nanos(delay));
        let supervised = &mut self.sites[host as usize].supervised;
        let started_at = supervised.started_at;
        let has_failed_early = was_ready && result.is_err() && at - started_at < SETTLES_WITHIN;
        supervised.last_exit = Some(Exit { started_at, has_failed_early, process, text });
        supervised.restart_at = Some(restart_at);
        if let Err(error) = result.clone() {
            supervised.failures.0.push(Failure { started_at, exited_at: at, restart_at, error });
        }
        self.engine.with(|state| state.schedule(restart_at, Step::Supervise(host)));
        Ok(())
    }

    /// Prepares a warning that the ready program of `host` has failed, unless a fault or a peer
    /// that is not ready may be the cause. Its restart would otherwise hide the error.
    fn note_unexplained_exit(&mut self, host: u32, how: &str) {
        if self.is_disturbed || self.unexplained_exit.is_some() {
            return;
        }

        let is_ready = |peer| self.last_ready_process(peer) == Some(self.process_number(peer));
        if self.hosts_in_service().filter(|peer| *peer != host).all(is_ready) {
            let warning = format!("before any fault, the program on host {host} {how}");
            self.unexplained_exit = Some(warning);
        }
    }

    /// Ends the process of `host` with its node, and logs the phrase `how`.
    fn end_process(&mut self, host: u32, how: &str) {
        self.record(|| format!("host {host} {how}"));
        self.trace(host, || RecordKind::Note { text: format!("it {how}") });
        self.stop_if_left(host);
        self.kill(host, true);
        self.sites[host as usize].is_starting = false;
        if self.node(host).is_some() {
            self.stopped(host, Truth::Down(self.engine.now()), "shut down");
        }
    }

    /// Describes why the program of `host` is not ready, unless it is ready or not meant to run.
    pub(super) fn describe_unready(&self, host: u32) -> Option<String> {
        let supervised = &self.sites[host as usize].supervised;
        let state = if supervised.termination.is_some() {
            "has not exited since it was asked to: see `Process::terminated`".to_owned()
        } else if let Some(exit) = self.failed_start(host) {
            format!("cannot start: it {}", exit.text)
        } else if supervised.restart_at.is_some() {
            format!("waits for its restart: it {}", supervised.last_exit.as_ref()?.text)
        } else if self.is_program_starting(host) {
            "has not called `Process::ready`".to_owned()
        } else {
            return None;
        };
        Some(format!("the program on host {host} {state}"))
    }

    /// Returns the last exit on `host`, if it ended a start, and the supervisor is still trying.
    fn failed_start(&self, host: u32) -> Option<&Exit> {
        let supervised = &self.sites[host as usize].supervised;
        let exit = supervised.last_exit.as_ref()?;
        let is_trying = if exit.has_failed_early {
            let is_new = self.engine.now() - supervised.started_at < SETTLES_WITHIN;
            let is_next = self.process_number(host) == exit.process + 1;
            is_next && (supervised.restart_at.is_some() || (self.has_process(host) && is_new))
        } else {
            self.last_ready_process(host) < Some(exit.process)
                && (supervised.restart_at.is_some() || self.is_program_starting(host))
        };
        is_trying.then_some(exit)
    }

    fn last_ready_process(&self, host: u32) -> Option<u32> {
        self.engine.with(|state| state.host_state(host).last_ready_process)
    }

    /// Fails if a program still cannot start well after `calm`. It is for the end of a story, which
    /// may not have waited for convergence.
    pub(crate) fn check_starts(&self) -> Check {
        let Some(calm_at) = self.calm_at else { return Ok(()) };
        if !self.is_faultless_since(calm_at) {
            return Ok(());
        }
        for host in 0..self.hosts() {
            if let Some(Exit { started_at, text, .. }) = self.failed_start(host)
                && *started_at >= calm_at + EXCUSED_FOR
            {
                let detail =
                    format!("the program on host {host} cannot start after `calm`: it {text}");
                return Err(Violation { oracle: "start", detail });
            }
        }
        Ok(())
    }

    /// Returns whether no incident has been active after `time`.
    pub(super) fn is_faultless_since(&self, time: u64) -> bool {
        self.fault_ended_at <= time
            && !self.active_faults().any(|(number, _)| self.is_incident(number))
    }

    /// Returns whether fault `number` can excuse a program's failure. A leave cannot, nor can a
    /// fault that is part of a healthy host's life.
    pub(super) fn is_incident(&self, number: usize) -> bool {
        let mark = self.chaos.faults.get(&number);
        let is_background = mark.is_some_and(|mark| mark.kind.is_background());
        !is_background && !self.plan.faults[number].fault.is_operation()
    }
}
