//! What a node-level world writes into its trace; nothing of this runs unless a trace is kept.

use chinwag::{Member, State as Life};

use super::state::State;
use crate::base::clock::WALL_START;
use crate::base::trace::record::{Belief, RecordKind};
use crate::fault::Fault;

impl State {
    pub(super) fn record_fault(&mut self, number: usize, fault: &Fault) {
        self.trace.record(self.now, fault.node(), || {
            let (from, to) = fault.sides();
            RecordKind::Begin {
                fault: u32::try_from(number).unwrap_or(u32::MAX),
                family: fault.family().into(),
                from,
                to,
                text: fault.to_string(),
            }
        });
    }

    pub(super) fn record_clock(&mut self, host: u32) {
        let clock = self.host_state(host).clock;
        let at = self.now;
        self.trace.record(at, host, || {
            let wall = clock.read(at).wall.as_nanos();
            let ahead = i128::from(wall) - i128::from(WALL_START.as_nanos()) - i128::from(at);
            RecordKind::Clock {
                ahead_ns: i64::try_from(ahead).unwrap_or(i64::MAX),
                drift_ppm: clock.drift_ppm(),
            }
        });
    }

    pub(super) fn record_view(&mut self, host: u32, peer: u32, member: &Member) {
        self.trace.record(self.now, host, || {
            let state = match member.state {
                Life::Alive => Belief::Alive,
                Life::Suspect => Belief::Suspect,
                Life::Dead => Belief::Dead,
                Life::Left => Belief::Left,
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
