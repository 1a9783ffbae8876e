//! Collects the [`StoryOutcome`] of a run that has ended.

use super::{StoryRun, warnings};
use crate::base::time::SimTime;
use crate::check::outcome::{Failed, SWARM_FIRST, StoryOutcome};
use crate::check::world::World;
use crate::checker::Violation;
use crate::fault::Mistake;
use crate::node::bridge::EventLoop;

impl StoryRun<'_> {
    /// Adds the DNS names that do not exist to `violation`. A misspelt one may be its cause.
    pub(super) fn with_unknown_names(&self, mut violation: Violation) -> Violation {
        if let Some(names) = self.cluster.engine.inner().state().names.describe_unknown() {
            violation.detail += &format!("\n  note: {names}");
        }
        violation
    }

    pub(super) fn outcome(&mut self, failed: Option<Failed>) -> StoryOutcome {
        self.cluster.log_activity();
        if let Some(failed) = &failed {
            self.cluster.engine.trace(None, || failed.violation.record());
        } else {
            self.warn_of_future_faults(Mistake::AfterTheEnd);
            warnings::warn_of_late_calls(self.world);
        }

        // A report shows the faults as they happened. Shrinking needs them as they were planned.
        if self.input.traces {
            for (&number, &in_cluster) in &self.numbers_in_cluster {
                self.faults.insert(number, self.cluster.faults.scheduled(in_cluster));
            }
        }

        let trace = self.cluster.engine.with(|state| std::mem::take(&mut state.env.recorder.trace));
        let warnings = self.take_warnings();
        let drawn = self.numbers_in_cluster.range(SWARM_FIRST..);
        let unused = drawn.filter(|(_, in_cluster)| !self.cluster.faults.has_begun(**in_cluster));
        StoryOutcome {
            failed,
            tolerated: self.world.orders(|orders| orders.tolerated.clone()),
            has_spawned: self.cluster.engine.has_spawned(),
            partitions: self.partitions,
            unused: unused.map(|(number, _)| *number).collect(),
            hash: self.cluster.engine.hash(),
            faults: std::mem::take(&mut self.faults),
            trace: trace.into_records(),
            lines: std::mem::take(&mut self.cluster.oracles.story).into_lines(),
            lanes: self.cluster.processes.lanes(),
            ended_at: self.cluster.engine.now(),
            warnings,
            terminations: self.cluster.processes.terminations(),
            begun: std::mem::take(&mut self.cluster.faults.begun),
            points: self.cluster.engine.with(|state| std::mem::take(&mut state.points.reached)),
            demanded_points: self.world.orders(|orders| orders.demanded_points.clone()),
        }
    }
}

/// Returns the outcome of a story that has ended before its world had hosts.
pub(super) fn passed_before(world: &World, tokio: Option<&EventLoop>) -> StoryOutcome {
    warnings::warn_of_late_calls(world);
    world.orders(|orders| StoryOutcome {
        tolerated: orders.tolerated.clone(),
        has_spawned: tokio.is_some_and(EventLoop::has_spawned),
        warnings: std::mem::take(&mut orders.warnings),
        demanded_points: orders.demanded_points.clone(),
        ..StoryOutcome::default()
    })
}

pub(super) fn failed_before(violation: Violation, place: Option<String>) -> StoryOutcome {
    StoryOutcome {
        failed: Some(Failed { violation, place, at: SimTime::ZERO }),
        ..StoryOutcome::default()
    }
}
