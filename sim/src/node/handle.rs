//! [`EngineHandle`]: the access of a workload's tasks to their simulated hosts.

use std::sync::Arc;
use std::time::Duration;

use chinwag::Runtime as _;
use chinwag::runtime::BoxFuture;

use super::engine::{Engine, Inner};
use super::runtime::Virtual;
use crate::base::choices::{Odds, Site};
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// A handle of an [`Engine`] that tasks can hold.
#[derive(Clone)]
pub struct EngineHandle(Arc<Inner>);

impl EngineHandle {
    /// Returns a handle of `engine`.
    pub fn of(engine: &Engine) -> Self {
        Self(engine.inner().clone())
    }

    /// Returns the true time.
    pub fn now(&self) -> SimTime {
        self.0.state().env.now
    }

    /// Makes a random choice for `host`. `site` and `what` select the random sequence.
    pub fn choose(&self, site: Site, host: HostId, what: u32, odds: Odds) -> u32 {
        self.0.state().env.choose(site, host, what, odds)
    }

    /// Blocks the process of `host` for `time`, as if its running task had slept on its thread.
    pub fn stall(&self, host: HostId, time: Duration) {
        self.0.state().env.stall(host, time);
    }

    /// Returns how long the process of `host` was stalled until just now.
    pub fn stalled_for(&self, host: HostId) -> Duration {
        self.0.state().env.stalled_for(host)
    }

    /// Returns the number of pauses that have begun on `host`.
    pub fn pauses_begun(&self, host: HostId) -> u32 {
        self.0.state().host_state(host).pauses_begun
    }

    /// Spawns `task` in the process of `host`, outside of its node.
    pub fn spawn(&self, host: HostId, task: BoxFuture<()>) {
        let process = self.0.state().host_state(host).process;
        Virtual::new(self.0.clone(), host, process).spawn(task);
    }
}
