//! Impostors: processes that run on a host in place of its own node. An impostor either duplicates
//! another node's id or belongs to another cluster. The oracles do not check an impostor's view,
//! only what the other nodes believe about it.

use chinwag::Node;
use chinwag::error::StartError;

use super::Cluster;
use super::processes::TaskResult;
use crate::base::host::HostId;
use crate::checker::views::id;
use crate::checker::{Check, Oracle, Violation};
use crate::fault::{Fault, Impostor};

impl Cluster {
    /// Starts the impostor of `fault`, if it has one, on `host`, whose own process has just
    /// crashed.
    pub(super) fn start_impostor(&mut self, host: HostId, fault: &Fault) {
        let Some(impostor) = fault.impostor() else { return };
        self.engine.start(host);
        let runtime = self.engine.runtime(host);

        let builder = self.builder(host, id(impostor.id_of(host)));
        let builder = match impostor {
            Impostor::Twin(_) => builder,
            Impostor::Foreign => builder.cluster(Impostor::CLUSTER),
        };

        let start = async move { TaskResult::Impostor(builder.start_on(runtime).await) };
        self.processes.spawn(&self.engine, host, start);
    }

    /// Kills the impostor on `host`, if fault `number` is one that starts an impostor.
    pub(super) fn stop_impostor(&mut self, host: HostId, number: usize) {
        if self.faults.timed(number).fault.impostor().is_some() {
            self.engine.kill(host, true);
            let impostor = self.processes[host].impostor.take();
            drop(impostor);
        }
    }

    /// Stores the impostor that has started on `host`, or fails if it did not start. An impostor
    /// with another node's id also runs the `boot` callback.
    pub(super) fn take_impostor(
        &mut self,
        host: HostId,
        started: Result<Node, StartError>,
    ) -> Check {
        let failed = |error: String| Violation {
            oracle: Oracle::Start,
            detail: format!("the other process in the place of host {host}: {error}"),
        };
        let node = started.map_err(|error| failed(error.to_string()))?;

        if node.id() != id(host) {
            self.boot(&node, host).map_err(failed)?;
        }
        self.processes[host].impostor = Some(node);
        Ok(())
    }
}
