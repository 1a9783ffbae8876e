//! The warnings that are known only at the end of a run.

use super::StoryRun;
use crate::base::system::{self, Sleep};
use crate::fault::Concern;

impl StoryRun<'_> {
    /// Takes all warnings of the run.
    pub(super) fn take_warnings(&mut self) -> Vec<(Concern, String)> {
        let mut warnings = self.world.orders(|orders| std::mem::take(&mut orders.warnings));
        warnings.extend(self.cluster.engine.with(|state| std::mem::take(&mut state.warnings)));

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
