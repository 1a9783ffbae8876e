//! The warnings about parts of a story that have no effect, or that make it slow.

use std::io::Write;

use super::StoryRun;
use crate::base::system::{self, Sleep};
use crate::check::outcome::SWARM_FIRST;
use crate::check::world::World;
use crate::fault::{Concern, Mistake};
use crate::node::owner;

/// The number of polls at one instant at which a test with tokio is warned of a busy loop.
pub(super) const POLLS_TO_WARN: u32 = 20_000;

impl StoryRun<'_> {
    /// Prints a warning that a busy loop makes the test seem to hang. The warning bypasses the
    /// harness's capture of output.
    pub(super) fn warn_of_busy_loop(&self) {
        let host = self.cluster.engine.inner().state().scheduler.polled_last;
        _ = writeln!(
            std::io::stderr(),
            "chinwag-sim: seed {} at {:?}: tasks have run {POLLS_TO_WARN} times without a pause, \
             the last one of {}. If one spins, as in a `select!` on a closed channel, this run \
             will be very slow.",
            self.world.seed(),
            self.world.now(),
            owner(host)
        );
    }

    /// Warns that the story has called `calm` right after `method`, which is `chaos` or `swarm`.
    pub(super) fn warn_of_calmed(&self, concern: Concern, method: &str) {
        let warning = format!(
            "a {method} never begins, because `calm` ends it first: await `World::run_for` between \
             them"
        );
        self.world.orders(|orders| orders.warnings.push((concern, warning)));
    }

    /// Warns of the test's own faults that have not begun.
    pub(super) fn warn_of_future_faults(&self, mistake: Mistake) {
        let now = self.cluster.engine.now();
        let mut own = self.faults.range(..SWARM_FIRST).map(|(_, fault)| fault);
        if let Some(fault) = own.find(|fault| fault.timed.at > now) {
            self.world.warn(mistake, fault, fault.timed.at);
        }
    }

    /// Takes all warnings of the run.
    pub(super) fn take_warnings(&mut self) -> Vec<(Concern, String)> {
        let mut warnings = self.world.orders(|orders| std::mem::take(&mut orders.warnings));
        warnings.extend(
            self.cluster.engine.with(|state| std::mem::take(&mut state.diagnostics.warnings)),
        );

        if let Some(warning) = self.cluster.unexplained_exit.take() {
            warnings.push((Concern::UnexplainedExit, warning));
        }

        if let Some(Sleep { host, time }) = system::longest_sleep() {
            let warning = format!(
                "host {host} blocks its thread for {time:?}, but that sleep has held up nothing, \
                 because it takes no simulated time. Await a timer, or use the fault `pause`"
            );
            warnings.push((Concern::Sleep, warning));
        }
        warnings
    }
}

/// Warns of the calls that a story has made after its last wait. They never take effect.
pub(super) fn warn_of_late_calls(world: &World) {
    if let Some(fault) = world.orders(|orders| orders.faults.first().cloned()) {
        world.warn(Mistake::AfterTheEnd, &fault, fault.timed.at);
    }

    world.orders(|orders| {
        let calls = [
            ("chaos", !orders.chaos.is_empty(), "a chaos never begins"),
            ("swarm", orders.swarm.is_some(), "a swarm never begins"),
            ("calm", orders.calm, "`calm` has no effect"),
        ];
        for (method, is_pending, result) in calls {
            if is_pending {
                let warning =
                    format!("{result}, because the run ends first: is an `.await` missing?");
                orders.warnings.push((Concern::LateCall(method), warning));
            }
        }
    });
}
