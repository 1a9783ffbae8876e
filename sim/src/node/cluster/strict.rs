//! The oracles that fail a seed in a strict world, and otherwise only warn. Times are nanoseconds
//! of true time.

use super::Cluster;
use crate::base::panics::Panic;
use crate::checker::{Check, Violation};
use crate::fault::Concern;

/// The time after its end for which a fault excuses a failed shutdown.
const FAULT_EXCUSES_FOR: u64 = 30_000_000_000;
/// The time for which the restart of a peer excuses it.
const RESTART_EXCUSES_FOR: u64 = 10_000_000_000;
/// The last line of a crash loop's report, for a story without `calm`.
const EXPECTED_ERRORS_ADVICE: &str =
    "\n  If the story expects these errors, await `world.calm().converges_within(..)` after them.";

impl Cluster {
    fn fail_if_strict(&self, oracle: &'static str, detail: String) -> Check {
        let mut state = self.engine.inner().state();
        if state.rules.are_strict() {
            return Err(Violation { oracle, detail });
        }
        let warning = || format!("{detail}\n  With `world.strict()`, this fails the seed.");
        state.warnings.entry(Concern::Tolerated(oracle)).or_insert_with(warning);
        Ok(())
    }

    /// Judges a `panic` that chinwag has caught on `host`, or in a call from the story.
    pub(crate) fn check_caught_panic(&mut self, host: Option<u32>, panic: &Panic) -> Check {
        let owner = host.map_or("that the story calls".into(), |host| format!("of host {host}"));
        let place = panic.place.as_deref().unwrap_or("an unknown place");
        let detail = format!("a handler {owner} panics at {place}: {}", panic.message);
        self.record(|| format!("a handler {owner} panics"));
        self.fail_if_strict("panic", detail)
    }

    pub(crate) fn check_spinning(&self) -> Check {
        let Some(task) = self.engine.find_spinning_task() else { return Ok(()) };
        let detail = format!(
            "{task} has not waited for a simulated second. Look for a loop whose `await` is always \
             ready, as on a closed channel"
        );
        self.fail_if_strict("spin", detail)
    }

    /// Returns whether it is too early to tell if a program will fail again.
    pub(crate) fn may_be_in_crash_loop(&self) -> bool {
        let now = self.engine.now();
        self.sites.iter().any(|site| site.supervised.failures.may_recur(now))
    }

    /// Checks at the end of a story that no program keeps failing after `calm`. A story that has
    /// never disturbed its hosts needs no `calm`.
    pub(crate) fn check_crash_loops(&self) -> Check {
        let (calm_at, when, advice) = match (self.calm_at, self.undisturbed_since()) {
            (Some(at), _) => (at, "after `calm`", ""),
            (None, Some(since)) => (since, "without any fault", EXPECTED_ERRORS_ADVICE),
            (None, None) => return Ok(()),
        };
        let lacks_host = self.hosts_in_service().any(|host| self.is_down_for_good(host));
        if lacks_host || !self.is_faultless_since(calm_at) {
            return Ok(());
        }
        for (host, site) in self.sites.iter().enumerate() {
            if let Some(error) = site.supervised.failures.find_loop(calm_at, self.engine.now()) {
                let detail = format!(
                    "the program on host {host} keeps exiting {when}, with the error: \
                     {error}{advice}"
                );
                return self.fail_if_strict("crash_loop", detail);
            }
        }
        Ok(())
    }

    /// Returns the time at which the last host has first become ready, unless the story has ever
    /// disturbed its hosts. Until then, a program may fail because it needs a peer.
    fn undisturbed_since(&self) -> Option<u64> {
        if self.is_disturbed {
            return None;
        }

        let ready_at = |host| self.engine.with(|state| state.host_state(host).first_ready_at);
        self.hosts_in_service().try_fold(0, |latest, host| Some(ready_at(host)?.max(latest)))
    }

    /// Returns whether the cluster is healthy, and no earlier fault has left the process of `host`
    /// a broken file or connection. Call it when the process is asked to terminate.
    pub(super) fn is_fit_for_shutdown(&self, host: u32) -> bool {
        let is_harmed = self.engine.with(|state| {
            state.host_state(host).disk.has_failed || state.holds_broken_stream(host)
        });
        !is_harmed
            && self.chaos.damaged_host.is_none()
            && self.unconverged().is_none()
            && self.well_views().iter().all(|(_, node)| node.readiness().is_ready())
    }

    /// Judges a shutdown that was asked of a fit process `at` that time, and has failed. `how` is a
    /// phrase such as `exits with the error: no database`.
    pub(super) fn check_failed_shutdown(&self, host: u32, at: u64, how: &str) -> Check {
        let has_run = |peer: u32| {
            let started_at = self.sites[peer as usize].supervised.started_at;
            let is_settled =
                self.process_number(peer) == 0 || started_at + RESTART_EXCUSES_FOR <= at;
            self.has_process(peer) && !self.is_ending(peer) && is_settled
        };
        let peers_have_run = self.hosts_in_service().filter(|peer| *peer != host).all(has_run);
        if !peers_have_run || !self.is_faultless_since(at.saturating_sub(FAULT_EXCUSES_FOR)) {
            return Ok(());
        }
        let detail = format!(
            "the program on host {host} is asked to terminate in a healthy cluster (see \
             `Process::terminated`), and {how}"
        );
        self.fail_if_strict("shutdown", detail)
    }

    pub(super) fn hosts_in_service(&self) -> impl Iterator<Item = u32> {
        (0..self.hosts()).filter(|host| self.is_in_service(*host))
    }
}
