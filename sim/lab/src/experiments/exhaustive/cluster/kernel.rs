//! Kernel notices about a killed process: closed and refused connections (`docs/protocol.md`
//! §4.15). Each notice is a step of its own, so it may arrive at any time, even after the process
//! has restarted.

use std::net::SocketAddr;

use chinwag_core::membership::{Cause, Dialed, Member, StreamPeer};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::{Check, Oracle, ensure};
use chinwag_sim::__internals::network::node_at;

use super::Cluster;
use crate::protocol::kernel::Notice;

impl Cluster {
    /// Returns the member record that `node` has of itself, if its process runs.
    fn running(&self, node: HostId) -> Option<Member> {
        Some(self.processes.get(node.index())?.machine.as_ref()?.local())
    }

    /// Prepares the crash of `node`: drops its undelivered notices and, if `kills` is set, queues a
    /// lost-connection notice for every other running node.
    pub(super) fn close_connections(&mut self, node: HostId) {
        self.notices.retain(|(to, _)| *to != node);
        let Some(Member { id, epoch, addr, .. }) = self.running(node) else { return };
        for other in self.hosts() {
            if self.kills && other != node && self.running(other).is_some() {
                self.notices.push((other, Notice::Lost(StreamPeer { id, epoch, addr })));
            }
        }
    }

    pub(super) fn dial(&mut self, node: HostId, addr: SocketAddr) {
        let is_up = node_at(addr).and_then(|there| self.running(there)).is_some();
        let dialed = if is_up { Dialed::Connected } else { Dialed::Refused };
        self.notices.push((node, Notice::Dialed(addr, dialed)));
    }

    pub(super) fn notify(&mut self, at: usize) -> Check {
        let (node, notice) = self.notices.remove(at);
        self.record(|| format!("{node}: {notice:?}"));

        let process = &mut self.processes[node];
        let now = process.now();
        if let Some(machine) = &mut process.machine {
            notice.deliver(machine, now);
        }
        self.settle(node)
    }

    /// Fails if `member` is reported dead by refused connection, while `node` still runs that
    /// epoch.
    pub(super) fn check_refusal(&self, node: HostId, member: &Member) -> Check {
        let is_refused = member.death.as_ref().is_some_and(|death| death.cause == Cause::Refused);
        let runs = || self.running(node).is_some_and(|own| own.epoch == member.epoch);
        ensure(!(is_refused && runs()), Oracle::Accuracy, || {
            format!("node {node} runs, and is refused")
        })
    }
}
