//! Hooks for the state-space search and the fuzz targets that test connections (`docs/protocol.md`
//! §5.12.10): constant timestamps, a printable state, and the reserved memory.

use super::Connection;

impl Connection {
    /// Makes all further messages carry the timestamp 0. Otherwise different orders of sending
    /// would never lead to equal states, and the search could not merge them.
    pub fn stop_stamps(&mut self) {
        self.stamps.are_zero = true;
    }

    /// Returns the bytes reserved for the peer's requests, for streams, and for untaken answers.
    pub fn reserved_len(&self) -> usize {
        let Self { budgets, streams, .. } = self;
        let for_streams =
            streams.reserves.held() + streams.own_reserves.held() + streams.pool.held();
        budgets.requests.held() + for_streams + budgets.untaken.held()
    }

    /// Returns the state that can affect later behaviour, for comparing states. It leaves out the
    /// side, the limits, the counters, the clock, the heartbeat, the calls set aside and the size
    /// of writes.
    pub fn state(&self) -> impl core::fmt::Debug {
        #[rustfmt::skip]
        let Self {
            side: _, config: _, stamps: _, stats: _, heartbeat: _, unsent: _, write_size: _,
            refusals: _, one_ways: _, guest_unread: _,
            phase, frame_buffer, scheduler, streams, answers, budgets, reports,
            events, pending, calls, inbound, deadlines, methods, pings, away, channels,
        } = self;
        (
            (phase, frame_buffer, scheduler, streams, answers, budgets, reports),
            (events, pending, calls, inbound, deadlines, methods, pings, away, channels),
        )
    }
}
