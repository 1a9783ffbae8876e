//! Processes that run in the place of a node and are not its own: a second node of another one's
//! id, and a node of another cluster. No oracle follows what they believe; what the others believe
//! of them is held to the truth.

use chinwag::{Node, StartError};

use super::{Cluster, Post};
use crate::checker::views::id;
use crate::checker::{Check, Violation};
use crate::fault::{Fault, Impostor};

impl Cluster {
    /// Another process begins to run in the place of `host`, whose own has just died.
    pub(super) fn put_in(&mut self, host: u32, fault: &Fault) {
        let Some(impostor) = fault.puts_in() else { return };
        self.engine.start(host);
        let on = self.engine.runtime(host);
        let builder = self.builder(host, id(impostor.id_of(host)));
        let builder = match impostor {
            Impostor::Twin(_) => builder,
            Impostor::Foreign => builder.cluster(Impostor::CLUSTER),
        };
        self.spawn(host, async move { Post::Impostor(builder.start_on(on).await) });
    }

    /// That process ends, if the fault with this number has put one in.
    pub(super) fn put_out(&mut self, host: u32, number: usize) {
        if self.plan.faults[number].fault.puts_in().is_some() {
            self.engine.kill(host, true);
            let impostor = self.sites[host as usize].impostor.take();
            drop(impostor);
        }
    }

    /// Takes in the node that has started there. A second node of an id runs what the first does.
    pub(super) fn take_impostor(&mut self, host: u32, started: Result<Node, StartError>) -> Check {
        let failed = |error: String| Violation {
            oracle: "start",
            detail: format!("the other process in the place of node {host}: {error}"),
        };
        let node = started.map_err(|error| failed(error.to_string()))?;
        if node.id() != id(host) {
            self.boot(&node, host).map_err(failed)?;
        }
        self.sites[host as usize].impostor = Some(node);
        Ok(())
    }
}
