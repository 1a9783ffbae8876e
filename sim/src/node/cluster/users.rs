//! Simulated user commands to nodes: leave, set metadata, broadcast and shut down.

use std::pin::pin;
use std::task::{Context, Waker};

use chinwag::cluster::Metadata;

use super::Cluster;
use super::processes::TaskResult;
use crate::base::host::HostId;
use crate::checker::Check;
use crate::fault::Fault;

impl Cluster {
    /// Executes the user command that fault `number` stands for: leave, set metadata or broadcast.
    pub(super) fn command(&mut self, number: usize) {
        let fault = self.faults.timed(number).fault.clone();
        let Some(host) = fault.host() else { return };
        if let Fault::Leave(_) = fault {
            self.leave(host, number);
            return;
        }

        let Some(node) = self.node(host).cloned() else { return };
        self.engine.with(|state| state.env.network.count_fault(fault.family()));
        match fault {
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

    /// Ends whatever runs on `host` in an orderly way, until fault `number` is over.
    fn leave(&mut self, host: HostId, number: usize) {
        self.faults.calm_at = None;

        if !self.inspector().runs(host) {
            self.keep_down(host, number);
        } else if let Some(supervisor) = self.processes.supervisor() {
            self.terminate(host, number, supervisor);
        } else {
            self.leave_node(host, number);
        }
    }

    /// Lets the node on `host` leave, and then shut down.
    fn leave_node(&mut self, host: HostId, number: usize) {
        let Some(process) = &mut self.processes[host].process else { return };
        process.has_left = true;
        process.is_ending = true;
        let node = process.node.clone();

        self.engine.with(|state| state.env.network.count_fault(Fault::Leave(host.get()).family()));
        self.auditor.leave_begins(self.engine.now(), host);
        if self.oracles.tamper.hangs_up(host, self.engine.now()) {
            for peer in self.processes.hosts() {
                self.engine.break_streams(host, peer, true);
            }
        }

        self.processes.spawn(&self.engine, host, async move {
            let _report = node.leave().await;
            node.shutdown().await;
            TaskResult::Left(number)
        });
    }

    /// Returns whether to postpone fault `number`: it is a leave of a node with the `HangsUp`
    /// defect, and no call to that node is open for the defect to break.
    pub(super) fn must_postpone(&self, number: usize) -> bool {
        let Fault::Leave(node) = self.faults.timed(number).fault else { return false };
        let host = HostId::new(node);
        self.oracles.tamper.hangs_up(host, self.engine.now()) && !self.auditor.is_called(host)
    }

    /// Begins to shut down the node on `host`. The check for leaked tasks and sockets follows
    /// later.
    pub(crate) fn shut_down(&mut self, host: HostId) -> Check {
        self.faults.calm_at = None;
        self.faults.is_disturbed = true;

        // Neither the supervisor nor chaos restarts a host that the story has shut down.
        let site = &mut self.processes[host];
        site.supervised.restart_at = None;
        site.crashed_by.take_if(|number| self.faults.of_chaos(*number).is_some());

        let Some(process) = &mut site.process else { return self.shut_down_without_node(host) };
        process.is_ending = true;
        let node = process.node.clone();
        self.processes.spawn(&self.engine, host, async move {
            node.shutdown().await;
            TaskResult::ShutDown
        });
        Ok(())
    }

    /// Ends a program without a node, or the process of a node that has left by itself.
    fn shut_down_without_node(&mut self, host: HostId) -> Check {
        self.end_program(host);
        let Some(node) = self.processes[host].left_node.take() else { return Ok(()) };

        // Check for leaks only if the shutdown is complete. Until then, tasks may still be ending.
        if pin!(node.shutdown()).poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            self.judge().nothing_is_left(host)?;
        }
        self.exit(host);
        Ok(())
    }
}
