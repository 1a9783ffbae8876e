//! The warnings that are known only at the end of a run.

use super::StoryRun;
use crate::base::system::{self, Sleep};
use crate::check::world::World;
use crate::fault::{Concern, Mistake};

impl StoryRun<'_> {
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
