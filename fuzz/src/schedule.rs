//! Target `schedule`: the input supplies every random choice of the simulator.
//!
//! A small cluster of [`Membership`](chinwag_core::membership::Membership) machines runs under
//! every kind of fault and every oracle. When the input is used up the faults end, and the cluster
//! must heal.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_lab::search::run::{Faults, Level, RunOutcome, Scenario, run_with};
use chinwag_sim::__internals::base::choices::Bytes;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::trace::record::{Belief, RecordKind};
use chinwag_sim::__internals::checker::Oracle;

use crate::coverage::{Doubt, Reached, UNKNOWN_KIND};
use crate::input::Input;

/// The bytes before the choices. They encode the number of nodes, the duration, the preset and the
/// seed.
pub const HEAD_LEN: usize = 5;

/// Runs the simulation that `data` encodes. Returns the member states and message kinds that it has
/// covered.
///
/// # Panics
/// If an oracle fails.
pub fn run(data: &[u8]) -> Reached {
    let (scenario, choices) = scenario(data);
    let outcome = run_with(&scenario, Box::new(choices));
    // The oracle `vacuity` fails if nothing happened. An input that drops every datagram causes
    // that, and it is no defect of the cluster.
    if let Some(failure) =
        outcome.failure.as_ref().filter(|failure| failure.violation.oracle != Oracle::Vacuity)
    {
        panic!("{failure}\n  {} nodes, seed {}, {:?}", scenario.nodes, scenario.seed, outcome.plan);
    }
    reached(&outcome)
}

/// Decodes an input into a scenario and its choices.
pub fn scenario(data: &[u8]) -> (Scenario, Bytes) {
    let mut input = Input::new(data);
    let (nodes, span, preset, seed) =
        (2 + input.below(4), 5 + input.below(28), input.u8(), input.u16());
    let config = match preset % 4 {
        0 | 1 => Config::lan(),
        2 => Config::local(),
        _ => Config { tombstones_max: 16, ..Config::local() },
    };
    let scenario = Scenario {
        level: Level::Protocol,
        nodes,
        seed: seed.into(),
        span: Duration::from_secs(span as u64),
        config,
        faults: Faults::Swarm(None),
        traces: true,
        ..Scenario::default()
    };
    (scenario, Bytes::new(input.rest()))
}

/// Counts in the trace each change of a member's state, and each received message by its kind and
/// by its sender's state in the receiver's view.
fn reached(outcome: &RunOutcome) -> Reached {
    let mut reached = Reached::default();
    let mut beliefs: BTreeMap<(HostId, HostId), Doubt> = BTreeMap::new();
    let mut says: BTreeMap<u64, &str> = BTreeMap::new();
    for record in &outcome.trace {
        let Some(node) = record.node else { continue };
        match &record.what {
            RecordKind::Start { .. } => beliefs.retain(|&(observer, _), _| observer != node),
            RecordKind::Send { id, says: said, .. } => drop(says.insert(*id, said)),
            RecordKind::View { peer, state, .. } => {
                let belief = match state {
                    Belief::Alive => Doubt::Alive,
                    Belief::Suspect => Doubt::Suspect,
                    Belief::Dead => Doubt::Dead,
                    Belief::Left => Doubt::Left,
                };
                let before = beliefs.insert((node, *peer), belief).unwrap_or_default();
                reached.turn(before, belief);
            }
            RecordKind::Arrive { peer, id } => {
                let belief = beliefs.get(&(node, *peer)).copied().unwrap_or_default();
                let said = says.get(id).copied().unwrap_or_default();
                said.split(", ").for_each(|name| reached.meet(belief, kind_of(name)));
            }
            _ => {}
        }
    }
    reached
}

/// Returns the wire kind of the message that traces call `name` (`docs/protocol.md` §2.4).
fn kind_of(name: &str) -> u8 {
    match name {
        "ping" => 1,
        "ping-req" => 2,
        "ack" => 3,
        "nack" => 4,
        "broadcast" => 6,
        "payload" => 7,
        "sync" => 8,
        "chunk" => 9,
        "busy" => 10,
        "leave" => 11,
        "conflict" => 12,
        name if name.ends_with("claim") || name.ends_with("claims") => 5,
        _ => UNKNOWN_KIND,
    }
}
