//! Processes whose program starts its own node, or none.

use chinwag::__private::simulated::StartedMember;
use chinwag::Node;

use super::processes::TaskResult;
use super::{Cluster, Program};
use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;
use crate::checker::{Check, Oracle, ensure};

impl Cluster {
    pub(super) fn start_program(&self, host: HostId, program: Program) {
        // Do not report the program's own tasks and sockets as leaks of its node.
        self.engine.with(|state| state.host_state(host).is_shared = true);
        self.processes.update_can_crash(&self.engine, host);

        let run = async move { TaskResult::ProgramEnded(program(host).await) };
        self.processes.spawn(&self.engine, host, run);
    }

    /// Ends the program on `host`, if one runs. It has no node that could shut down first.
    pub(super) fn end_program(&mut self, host: HostId) {
        if self.inspector().runs(host) {
            self.exit(host);
            self.processes[host].is_starting = false;
            self.engine.trace(host, || RecordKind::Stop { why: "shut down".into() });
        }
    }

    /// Registers with the oracles the nodes that the program on `host` started in its last poll.
    pub(super) fn take_started_members(&mut self, host: HostId) -> Check {
        let members = std::mem::take(&mut self.engine.inner().state().programs.started_members);
        for member in members {
            // The power may have failed during that poll.
            if self.inspector().runs(host) {
                self.take_started_member(host, member)?;
            }
        }
        Ok(())
    }

    fn take_started_member(&mut self, host: HostId, member: StartedMember) -> Check {
        let StartedMember { node, watch, cluster, drift_max, .. } = member;

        // The program's earlier node may have ended in the same poll.
        self.observe_node(host)?;
        self.stop_if_left(host);
        self.check_new_member(host, &cluster)?;

        self.identify(host, &node);
        self.record_start(host, &node);
        self.adopt(host, node, watch);
        self.limit_skew(drift_max);
        Ok(())
    }

    /// Fails unless `host` has no other node, and all nodes so far have named this `cluster`.
    fn check_new_member(&mut self, host: HostId, cluster: &str) -> Check {
        ensure(self.node(host).is_none_or(|old| old.runtime().has_ended()), Oracle::Start, || {
            format!(
                "the program on host {host} starts a second node while its first one runs: give \
                 each member a host of its own"
            )
        })?;

        let first = self.processes.cluster_name.get_or_insert_with(|| cluster.to_owned());
        ensure(first == cluster, Oracle::Start, || {
            format!(
                "the program on host {host} names its cluster {cluster:?}, and an earlier one \
                 {first:?}: a world has one cluster"
            )
        })
    }

    /// Records the id and the name that the program on `host` has given its `node`.
    fn identify(&mut self, host: HostId, node: &Node) {
        if self.processes.other_host_with(node.id(), host).is_some() {
            self.oracles.views.identities.add_duplicate(node.id());
        }
        self.oracles.views.set_id(host, node.id());

        let own = node.members().local().clone();
        self.record(|| match own.name() {
            "" => format!("host {host} starts a node with the id {}", own.id),
            name => format!("host {host} starts a node named {name:?}"),
        });

        let name = if own.name().is_empty() { own.id.to_string() } else { own.name().to_owned() };
        self.processes[host].member_name = Some(name);
    }
}
