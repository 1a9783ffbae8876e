//! Processes that run in the place of a node and are not its own: a second node of another one's
//! id, and a node of another cluster. No oracle follows what they believe; what the others believe
//! of them is held to the truth.

use chinwag::{Node, StartError};

use super::Cluster;
use crate::base::pool::lock;
use crate::checker::views::id;
use crate::checker::{Check, Violation};
use crate::fault::{Fault, Impostor};

impl Cluster {
    /// Another process begins to run in the place of `host`, whose own has just died.
    pub(super) fn put_in(&mut self, host: u32, fault: &Fault) {
        let Some(impostor) = fault.puts_in() else { return };
        self.engine.start(host);
        let run = self.process_number(host);
        let runtime = self.engine.runtime(host);
        let builder = self.builder(host, id(impostor.id_of(host)));
        let builder = match impostor {
            Impostor::Twin(_) => builder,
            Impostor::Foreign => builder.cluster(Impostor::CLUSTER),
        };
        let (post, on) = (self.post.clone(), runtime.clone());
        runtime.spawn(Box::pin(async move {
            let started = builder.start_on(on).await;
            lock(&post).impostors.push((host, run, started));
        }));
    }

    /// That process ends, if the fault with this number has put one in.
    pub(super) fn put_out(&mut self, host: u32, number: usize) {
        if self.plan.faults[number].fault.puts_in().is_some() {
            self.engine.kill(host, true);
            let impostor = self.sites[host as usize].impostor.take();
            drop(impostor);
        }
    }

    /// Takes in who has started. A second node of an id runs what the first one does.
    pub(super) fn take_impostors(
        &mut self,
        started: Vec<(u32, u32, Result<Node, StartError>)>,
    ) -> Check {
        for (host, run, started) in started {
            if self.process_number(host) != run {
                continue;
            }
            let failed = |error: String| Violation {
                oracle: "start",
                detail: format!("the other process in the place of node {host}: {error}"),
            };
            let node = started.map_err(|error| failed(error.to_string()))?;
            if node.id() != id(host) {
                self.boot(&node, host).map_err(failed)?;
            }
            self.sites[host as usize].impostor = Some(node);
        }
        Ok(())
    }
}
