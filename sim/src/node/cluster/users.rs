//! Simulated user commands to nodes: leave, set metadata, broadcast and shut down.

use std::pin::pin;
use std::task::{Context, Waker};

use chinwag::Metadata;

use super::{Cluster, Post};
use crate::checker::mutant::Defect;
use crate::checker::{Check, ensure};
use crate::fault::Fault;

impl Cluster {
    /// Executes the user command that fault `number` stands for: leave, set metadata or broadcast.
    pub(super) fn command(&mut self, number: usize) {
        let fault = self.plan.faults[number].fault.clone();
        let Some(host) = fault.node() else { return };
        if let Fault::Leave(_) = fault {
            self.calm_at = None;
            if !self.has_process(host) {
                return self.keep_down(host, number);
            }
            if let Some(supervisor) = self.supervisor() {
                return self.terminate(host, number, supervisor);
            }
        }
        let Some(process) = &mut self.sites[host as usize].process else {
            if matches!(fault, Fault::Leave(_)) && self.end_program(host) {
                self.restart_after(host, number);
            }
            return;
        };
        let node = process.node.clone();
        self.engine.with(|state| state.network.count_fault(fault.family()));
        match fault {
            Fault::Leave(_) => {
                process.has_left = true;
                process.is_ending = true;
                #[cfg(feature = "lab")]
                self.ledger.leaves(host, Some(self.engine.now()));
                if self.has(host, Defect::HangsUp) {
                    (0..self.hosts()).for_each(|to| _ = self.engine.break_streams(host, to, true));
                }
                self.spawn(host, async move {
                    let _report = node.leave().await;
                    node.shutdown().await;
                    Post::Left(number)
                });
            }
            Fault::Metadata(_) => {
                let changed = node.members().local().metadata.with("edit", &number.to_string());
                // A node that has left returns an error, which needs no handling here.
                let _ = node.set_metadata(changed.unwrap_or_else(|_| Metadata::new()));
            }
            Fault::Broadcast(_) => {
                let payload = (number as u64).to_le_bytes();
                if node.broadcast(&payload).is_ok() {
                    self.oracles.views.broadcast(&payload);
                }
            }
            _ => {}
        }
    }

    /// Returns whether to postpone fault `number`: it is a leave of a node with the `HangsUp`
    /// defect, and no call to that node is open for the defect to break.
    #[cfg(feature = "lab")]
    pub(super) fn puts_off(&self, number: usize) -> bool {
        let Fault::Leave(host) = self.plan.faults[number].fault else { return false };
        self.has(host, Defect::HangsUp) && !self.ledger.is_called(host)
    }

    /// Begins to shut down the node on `host`. The check for leaked tasks and sockets follows
    /// later.
    pub(crate) fn shut_down(&mut self, host: u32) -> Check {
        self.calm_at = None;
        self.is_disturbed = true;
        let site = &mut self.sites[host as usize];
        site.supervised.restart_at = None;
        site.crashed_by.take_if(|number| self.chaos.faults.contains_key(number));
        let Some(process) = &mut self.sites[host as usize].process else {
            return self.shut_down_without_node(host);
        };
        process.is_ending = true;
        let node = process.node.clone();
        self.spawn(host, async move {
            node.shutdown().await;
            Post::ShutDown
        });
        Ok(())
    }

    /// Ends a program without a node, or the process of a node that has left by itself.
    fn shut_down_without_node(&mut self, host: u32) -> Check {
        self.end_program(host);
        let Some(node) = self.sites[host as usize].left_node.take() else { return Ok(()) };
        // Check for leaks only if the shutdown is complete. Until then, tasks may still be ending.
        if pin!(node.shutdown()).poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            self.nothing_is_left(host)?;
        }
        self.exit(host);
        Ok(())
    }

    /// Fails if `host` still has a task or a socket. Skips the check if a test has taken the host's
    /// runtime, because the leftovers may then belong to the test.
    pub(crate) fn nothing_is_left(&self, host: u32) -> Check {
        if self.engine.with(|state| state.host_state(host).is_shared) {
            return Ok(());
        }
        let tasks = self.engine.tasks_of(host);
        let sockets = self.engine.sockets_of(host);
        ensure((tasks, sockets) == (0, 0), "leaks", || {
            let names = self.engine.with(|state| state.tasks.names_of(host)).join(" ");
            format!(
                "host {host} was shut down and left {tasks} tasks and {sockets} sockets: {names}"
            )
        })
    }
}
