//! [`Judge`]: the oracles for programs.

use std::time::Duration;

use super::crash_loop::EXCUSED_FOR;
use super::inspector::Inspector;
use super::supervised::Exit;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::checker::finding::Finding;
use crate::checker::{Check, Oracle, Violation, ensure};

/// The time after its end for which a fault excuses a failed shutdown.
const FAULT_EXCUSES_FOR: Duration = Duration::from_secs(30);
/// The time for which the restart of a peer excuses it.
const RESTART_EXCUSES_FOR: Duration = Duration::from_secs(10);
/// The last line of a crash loop's report, for a story without `calm`.
const EXPECTED_ERRORS_ADVICE: &str =
    "\n  If the story expects these errors, await `world.calm().converges_within(..)` after them.";

/// The checks of a cluster's programs. They change nothing.
#[derive(Clone, Copy)]
pub(crate) struct Judge<'a>(pub(super) Inspector<'a>);

impl Judge<'_> {
    pub(crate) fn fail_unless_tolerated(self, finding: Finding, detail: &str) -> Check {
        if self.0.engine.inner().state().diagnostics.tolerated.contains(&finding) {
            return Ok(());
        }
        Err(Violation { oracle: finding.oracle(), detail: format!("{detail}{}", finding.advice()) })
    }

    pub(crate) fn check_spinning(self) -> Check {
        let Some(task) = self.0.engine.find_spinning_task() else { return Ok(()) };
        let detail = format!(
            "{task} has not waited for a simulated second. Look for a loop whose `await` is always \
             ready, as on a closed channel"
        );
        self.fail_unless_tolerated(Finding::Spin, &detail)
    }

    // ---- starts ----

    pub(super) fn program_failure(self, host: HostId, error: &str) -> Violation {
        let advice = self.0.faults.advice_on_exits();
        let detail = format!("the program on host {host} fails: {error}{advice}");
        Violation { oracle: Oracle::Start, detail }
    }

    /// Fails if a program still cannot start well after `calm`. It is for the end of a story, which
    /// may not have waited for convergence.
    pub(crate) fn check_starts(self) -> Check {
        let Inspector { faults, processes, .. } = self.0;
        let Some(calm_at) = faults.calm_at else { return Ok(()) };
        if !faults.is_faultless_since(calm_at) {
            return Ok(());
        }

        for host in processes.hosts() {
            if let Some(Exit { started_at, text, .. }) = self.0.failed_start(host)
                && *started_at >= calm_at + EXCUSED_FOR
            {
                let detail =
                    format!("the program on host {host} cannot start after `calm`: it {text}");
                return Err(Violation { oracle: Oracle::Start, detail });
            }
        }
        Ok(())
    }

    // ---- crash loops ----

    /// Returns whether it is too early to tell if a program will fail again.
    pub(crate) fn may_be_in_crash_loop(self) -> bool {
        let Inspector { engine, processes, .. } = self.0;
        let now = engine.now();
        processes.hosts().any(|host| processes[host].supervised.failures.may_recur(now))
    }

    /// Checks at the end of a story that no program keeps failing after `calm`. A story that has
    /// never disturbed its hosts needs no `calm`.
    pub(crate) fn check_crash_loops(self) -> Check {
        let Inspector { engine, faults, processes, .. } = self.0;
        let (calm_at, when, advice) = match (faults.calm_at, self.undisturbed_since()) {
            (Some(at), _) => (at, "after `calm`", ""),
            (None, Some(since)) => (since, "without any fault", EXPECTED_ERRORS_ADVICE),
            (None, None) => return Ok(()),
        };

        // A program may rightly fail for want of a peer, or during a fault.
        let lacks_host = processes.in_service().any(|host| self.0.is_down_for_good(host));
        if lacks_host || !faults.is_faultless_since(calm_at) {
            return Ok(());
        }

        for host in processes.hosts() {
            let failures = &processes[host].supervised.failures;
            if let Some(error) = failures.find_loop(calm_at, engine.now()) {
                let detail = format!(
                    "the program on host {host} keeps exiting {when}, with the error: \
                     {error}{advice}"
                );
                return self.fail_unless_tolerated(Finding::CrashLoop, &detail);
            }
        }
        Ok(())
    }

    /// Returns the time at which the last host has first become ready, unless the story has ever
    /// disturbed its hosts. Until then, a program may fail because it needs a peer.
    fn undisturbed_since(self) -> Option<SimTime> {
        let Inspector { engine, faults, processes, .. } = self.0;
        if faults.is_disturbed {
            return None;
        }

        let ready_at = |host| engine.with(|state| state.host_state(host).first_ready_at);
        processes
            .in_service()
            .try_fold(SimTime::ZERO, |latest, host| Some(ready_at(host)?.max(latest)))
    }

    // ---- shutdowns ----

    /// Returns whether the cluster is healthy, and no earlier fault has left the process of `host`
    /// a broken file or connection. Call it when the process is asked to terminate.
    pub(super) fn is_fit_for_shutdown(self, host: HostId) -> bool {
        let Inspector { engine, faults, processes, .. } = self.0;
        let is_harmed = engine
            .with(|state| state.disks.of(host).has_failed || state.tcp.holds_broken_stream(host));

        !is_harmed
            && faults.damaged_host.is_none()
            && self.0.unconverged().is_none()
            && processes.healthy_nodes(engine).iter().all(|(_, node)| node.readiness().is_ready())
    }

    /// Judges a shutdown that was asked of a fit process `at` that time, and has failed. `how` is a
    /// phrase such as `exits with the error: no database`.
    pub(super) fn check_failed_shutdown(self, host: HostId, at: SimTime, how: &str) -> Check {
        let Inspector { faults, processes, .. } = self.0;
        let mut peers = processes.in_service().filter(|peer| *peer != host);
        let peers_have_run = peers.all(|peer| self.has_run_steadily(peer, at));
        if !peers_have_run || !faults.is_faultless_since(at - FAULT_EXCUSES_FOR) {
            return Ok(());
        }

        let detail = format!(
            "the program on host {host} is asked to terminate in a healthy cluster (see \
             `Process::terminated`), and {how}"
        );
        self.fail_unless_tolerated(Finding::Shutdown, &detail)
    }

    /// Returns whether `host` runs and stays, and has not restarted since shortly before `at`.
    fn has_run_steadily(self, host: HostId, at: SimTime) -> bool {
        let started_at = self.0.processes[host].supervised.started_at;
        let is_first = self.0.engine.process_number(host) == 0;
        let is_settled = is_first || started_at + RESTART_EXCUSES_FOR <= at;
        self.0.runs(host) && !self.0.is_ending(host) && is_settled
    }

    /// Fails if `host` still has a task or a socket. Skips the check if a test has taken the host's
    /// runtime, because the leftovers may then belong to the test.
    pub(crate) fn nothing_is_left(self, host: HostId) -> Check {
        let engine = self.0.engine;
        if engine.is_shared(host) {
            return Ok(());
        }

        let tasks = engine.tasks_of(host);
        let sockets = engine.sockets_of(host);
        ensure(tasks == 0 && sockets == 0, Oracle::Leaks, || {
            let names = engine.with(|state| state.scheduler.tasks.names_of(host)).join(" ");
            format!(
                "host {host} was shut down and left {tasks} tasks and {sockets} sockets: {names}"
            )
        })
    }
}
