//! The counters of a simulated run, at the protocol level or the node level.

use chinwag_core::membership::Event;

/// Counts of the inputs, traffic and events of a simulated run so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunCounters {
    /// The number of inputs that state machines have handled: datagrams, stream payloads and their
    /// failures, timers and seeds. It excludes lost payloads, payloads for a dead process, and the
    /// steps of the fault plan.
    pub events: u64,
    /// The number of datagrams sent.
    pub datagrams: u64,
    /// The total length of the datagrams sent, in bytes.
    pub datagram_bytes: u64,
    /// The number of stream payloads sent.
    pub streams: u64,
    /// The total length of the stream payloads sent, in bytes.
    pub stream_bytes: u64,
    /// The number of events emitted to users, by kind: joined, suspected, recovered, died, left,
    /// updated, conflict, isolated.
    pub emitted: [u64; 8],
    /// The number of broadcasts delivered to users.
    pub broadcasts: u64,
}

/// The names of the event kinds in [`RunCounters::emitted`], in the same order.
pub const EVENT_NAMES: [&str; 8] =
    ["joined", "suspected", "recovered", "died", "left", "updated", "conflict", "isolated"];

/// Returns the index of the event's kind in [`EVENT_NAMES`], or `None` if it has no entry there.
pub fn event_index(event: &Event) -> Option<usize> {
    Some(match event {
        Event::Joined(_) => 0,
        Event::Suspected(_) => 1,
        Event::Recovered(_) => 2,
        Event::Died(_) => 3,
        Event::Left(_) => 4,
        Event::Updated(_) => 5,
        Event::Conflict { .. } => 6,
        Event::Isolated => 7,
        _ => return None,
    })
}

impl RunCounters {
    /// Counts an event that a node emits.
    pub fn count(&mut self, event: &Event) {
        match event_index(event) {
            Some(kind) => self.emitted[kind] += 1,
            None => self.broadcasts += u64::from(matches!(event, Event::Broadcast { .. })),
        }
    }
}
