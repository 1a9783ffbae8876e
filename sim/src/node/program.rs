//! [`ProgramProcess`]: the simulator's side of the driver's hook for programs that start their own
//! nodes.

use std::sync::Arc;
use std::time::Duration;

use chinwag::__private::simulated::{Process, StartedMember};
use chinwag::runtime::{BoxFuture, Runtime, Timer};

use super::engine::Inner;
use super::names::host_name;
use super::runtime::{Virtual, VirtualTimer};
use crate::base::host::HostId;
use crate::fault::Concern;

/// The time that the start of a node takes. Without it, an immediate restart would repeat its
/// epoch.
const START_TAKES: Duration = Duration::from_millis(1);

/// The process that runs on `host`.
pub(super) struct ProgramProcess {
    pub(super) world: Arc<Inner>,
    pub(super) host: HostId,
}

impl Process for ProgramProcess {
    fn runtime(&self) -> Arc<dyn Runtime> {
        let process = self.world.state().host_state(self.host).process;
        Virtual::new(self.world.clone(), self.host, process)
    }

    fn host_name(&self) -> String {
        host_name(self.host)
    }

    fn delay_start(&self) -> BoxFuture<()> {
        let now = self.world.state().env.now_of(Some(self.host)).mono;
        let mut timer = VirtualTimer::new(&self.world, Some(self.host));
        timer.reset(now + START_TAKES);
        Box::pin(timer)
    }

    fn report_ignored_file(&self, setting: &'static str) {
        let warning = format!("`{setting}` is ignored, because it would use the real disk");
        self.world.state().diagnostics.warnings.insert(Concern::IgnoredSetting(setting), warning);
    }

    fn report_start(&self, member: StartedMember) {
        self.world.state().programs.started_members.push(member);
    }

    fn terminated(&self) -> BoxFuture<()> {
        let timer = VirtualTimer::new(&self.world, None);
        let mut state = self.world.state();
        let process = state.host_state(self.host).process;
        state.expire_at_termination(self.host, process, timer.id());
        Box::pin(timer)
    }
}
