//! The `Cluster` methods that the laboratory's workload needs for the calm (the recovery phase
//! after all faults) and for the end of a run.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use chinwag::Node;

use super::Cluster;
use crate::base::choices::Tape;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::TraceHash;
use crate::base::trace::record::Trace;
use crate::checker::Check;
use crate::checker::counters::RunCounters;
use crate::network::{AddressBook, FIRST_PORT};

/// All that a cluster has recorded of its run.
pub struct Recording {
    /// The hash of the run's steps.
    pub hash: TraceHash,
    /// The counts of membership events.
    pub counters: RunCounters,
    /// The number of times that each family of faults has taken effect.
    pub applied: BTreeMap<&'static str, u64>,
    /// The random choices, if the run has recorded them.
    pub tape: Option<Tape>,
    /// The trace, which is empty unless [`Setup::traces`](super::Setup::traces) is set.
    pub trace: Trace,
}

impl Cluster {
    /// Runs the cluster up to and including the time `until`.
    pub fn run_until(&mut self, until: SimTime) -> Check {
        while self.step(until)? {}
        self.engine.with(|state| state.env.now = until.max(state.env.now));
        Ok(())
    }

    /// Returns the present addresses of all hosts.
    pub fn addresses(&self) -> AddressBook {
        self.engine.with(|state| state.env.network.addresses.clone())
    }

    /// Returns the port on which the node of `host` listens.
    pub fn port(&self, host: HostId) -> u16 {
        FIRST_PORT + self.processes[host].port_offset
    }

    /// Returns the last address that the node on `observer` has reported for the host `subject`.
    pub fn known_addr(&self, observer: HostId, subject: HostId) -> Option<SocketAddr> {
        let process = self.processes[observer].process.as_ref()?;
        process.known.get(&subject).copied()
    }

    /// Returns the healthy hosts: their node runs, is not leaving, and is not paused or blocked.
    pub fn healthy_hosts(&self) -> Vec<HostId> {
        self.processes
            .hosts()
            .filter(|&host| self.processes.is_healthy(&self.engine, host))
            .collect()
    }

    /// Returns the healthy hosts with their nodes.
    pub fn healthy_nodes(&self) -> Vec<(HostId, &Node)> {
        self.processes.healthy_nodes(&self.engine)
    }

    /// Returns why the views of the healthy nodes are still wrong, or `None` if they are correct.
    pub fn unconverged(&self) -> Option<String> {
        self.inspector().unconverged()
    }

    /// Drops the cluster's handles of all nodes, impostors included. The nodes do not leave first.
    pub fn shutdown(&mut self) {
        for host in self.processes.hosts() {
            let site = &mut self.processes[host];
            drop((site.process.take(), site.impostor.take()));
        }
    }

    /// Checks that the ended node of `host` has left no task or socket behind.
    pub fn nothing_is_left(&self, host: HostId) -> Check {
        self.judge().nothing_is_left(host)
    }

    /// Takes the records of the run, at its end.
    pub fn take_recording(&mut self) -> Recording {
        self.engine.with(|state| Recording {
            hash: state.env.recorder.hash,
            counters: state.env.recorder.counters,
            applied: state.env.network.applied_by_family(),
            tape: state.env.random.choices.take_tape(),
            trace: std::mem::take(&mut state.env.recorder.trace),
        })
    }
}
