//! What a search over connections needs (`docs/protocol.md` §5.12.10): stamps that stand still,
//! and a whole machine as text.

use super::Connection;

impl Connection {
    /// All that it sends from now on has the same stamp: else whatever is sent in another order
    /// would leave another state, and no two orders could be seen to come to the same one.
    #[doc(hidden)]
    pub fn stop_stamps(&mut self) {
        self.stamps.are_zero = true;
    }

    /// All that this machine holds and can matter later: not who it is, its limits, its counters
    /// and its clock.
    #[doc(hidden)]
    pub fn state(&self) -> impl core::fmt::Debug {
        #[rustfmt::skip]
        let Self {
            side: _, config: _, stamps: _, stats: _, heartbeat: _, unsent: _,
            phase, outbox, flows, streams, answers, charges, mailbox, reports,
            events, room, calls, inbound, deadlines, methods, pings, away,
        } = self;
        (
            (phase, outbox, flows, streams, answers, charges, mailbox, reports),
            (events, room, calls, inbound, deadlines, methods, pings, away),
        )
    }
}
