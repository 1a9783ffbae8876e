//! What the world writes into its trace; nothing of this runs unless a trace is kept.

use chinwag_core::membership::{Event, Plane, State, Transmit};

use super::World;
use crate::base::clock::WALL_START;
use crate::base::trace::record::{Belief, RecordKind, Way, says};
use crate::base::trace::short_digest;
use crate::checker::views::index;
use crate::fault::Fault;
use crate::network::node_at;
use crate::protocol::host::Payload;

impl World {
    pub(super) fn record_send(
        &mut self,
        node: u32,
        peer: u32,
        id: u64,
        transmit: Transmit,
        bytes: &[u8],
    ) {
        self.trace.record(self.now, node, || {
            let way = if transmit.plane == Plane::Stream { Way::Stream } else { Way::Datagram };
            RecordKind::Send {
                peer,
                id,
                way,
                len: u32::try_from(bytes.len()).unwrap_or(u32::MAX),
                digest: short_digest(bytes),
                says: says(bytes),
                frames: Vec::new(),
            }
        });
    }

    pub(super) fn record_arrival(&mut self, node: u32, payload: &Payload) {
        let Payload { from, number, .. } = *payload;
        self.trace.record(self.now, node, || RecordKind::Arrive { peer: from, id: number });
    }

    pub(super) fn record_drop(&mut self, payload: &Payload, why: &str) {
        let Payload { from, number, transmit, .. } = *payload;
        let peer = node_at(transmit.to.addr).unwrap_or(from);
        self.trace.record(self.now, from, || RecordKind::Drop {
            peer,
            id: number,
            why: why.into(),
        });
    }

    pub(super) fn record_clock(&mut self, node: u32) {
        let host = &self.hosts[node as usize];
        let (at, drift_ppm) = (self.now, host.clock.drift_ppm());
        let wall = host.now(at).wall.as_nanos();
        self.trace.record(at, node, || {
            let ahead = i128::from(wall) - i128::from(WALL_START.as_nanos()) - i128::from(at);
            RecordKind::Clock { ahead_ns: i64::try_from(ahead).unwrap_or(i64::MAX), drift_ppm }
        });
    }

    pub(super) fn record_fault(&mut self, number: usize, fault: &Fault) {
        self.trace.record(self.now, fault.node(), || {
            let (from, to) = fault.sides();
            let fault_number = u32::try_from(number).unwrap_or(u32::MAX);
            RecordKind::Begin {
                fault: fault_number,
                family: fault.family().into(),
                from,
                to,
                text: fault.to_string(),
            }
        });
    }

    pub(super) fn record_event(&mut self, node: u32, event: &Event) {
        let Some(member) = event.member() else {
            self.trace.record(self.now, node, || RecordKind::Note { text: format!("{event:?}") });
            return;
        };
        let Some(peer) = index(member.id, self.setup.nodes) else { return };
        self.trace.record(self.now, node, || {
            let state = match member.state {
                State::Alive => Belief::Alive,
                State::Suspect => Belief::Suspect,
                State::Dead => Belief::Dead,
                State::Left => Belief::Left,
            };
            RecordKind::View {
                peer,
                state,
                epoch: member.epoch.get(),
                incarnation: member.incarnation.get(),
                why: member.death.as_ref().map(ToString::to_string),
            }
        });
    }
}
