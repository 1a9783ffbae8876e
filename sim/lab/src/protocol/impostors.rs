//! Impostors: processes that run on a host in place of its own node. An impostor either duplicates
//! another node's id or belongs to another cluster. The oracles do not check an impostor's view,
//! only what the other nodes believe about it.

use std::sync::Arc;

use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::Check;
use chinwag_sim::__internals::fault::Impostor;
use chinwag_sim::fault::Fault;

use super::World;
use crate::protocol::host::Payload;

impl World {
    /// Starts the impostor of `fault`, if it has one, in place of `node`, which has just crashed.
    pub(super) fn start_impostor(&mut self, node: HostId, fault: &Fault) -> Check {
        let Some(impostor) = fault.impostor() else { return Ok(()) };
        let host = &mut self.hosts[node];
        host.impostor = Some(impostor);
        host.hlc = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));

        let keeps_clock = false;
        self.clocks.started(node, keeps_clock);
        self.start(node)
    }

    /// Returns whether the process on the host of `node` rejects the connection of this stream
    /// payload: the hello is from another cluster, or meant for another node id. Reports a foreign
    /// cluster to the state machine.
    pub(super) fn turns_away(&mut self, node: HostId, payload: &Payload) -> bool {
        let is_foreign = |host: HostId| self.hosts[host].impostor == Some(Impostor::Foreign);
        let is_sender_foreign = is_foreign(payload.from);
        let is_receiver_foreign = is_foreign(node);

        let host = &mut self.hosts[node];
        let now = host.now(self.now);
        let Some(machine) = &mut host.machine else { return false };

        if is_sender_foreign != is_receiver_foreign {
            let own = self.setup.config.cluster.as_str();
            let cluster = if is_sender_foreign { Impostor::CLUSTER } else { own };
            machine.handle_foreign_hello(now, payload.peer.addr, cluster);
            return true;
        }

        // Only an impostor can have another id than the node of its host.
        let wanted = payload.transmit.to.id;
        host.impostor.is_some() && wanted.is_some_and(|wanted| wanted != machine.local().id)
    }
}
