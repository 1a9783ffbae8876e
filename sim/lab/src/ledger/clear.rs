//! [`Clear`]: tracks the time since which no fault has disturbed calls.

use std::time::Duration;

use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::fault::Timed;
use chinwag_sim::fault::Fault;

/// The time after a fault until calls count as undisturbed again. It covers detecting a silent
/// connection (`keepalive_calls` and `keepalive_timeout`) and opening a new one (`hello_timeout`,
/// and the wait between two attempts).
pub(crate) const RECOVERS_WITHIN: Duration = Duration::from_secs(30);

/// Tracks the faults that can delay, lose or misdirect calls, and when their effects end.
#[derive(Debug, Default)]
pub(crate) struct Clear {
    active: u32,
    /// The true (simulator) time at which the effects of past faults are over.
    settled_at: SimTime,
}

impl Clear {
    /// Records that the fault `timed` begins at `now`. Ignores faults that do not disturb calls.
    pub(crate) fn begin(&mut self, now: SimTime, timed: &Timed) {
        if !timed.fault.disturbs_calls() {
            return;
        }
        if is_state(timed) {
            self.settles_after(now);
        } else {
            self.active += 1;
        }
    }

    /// Records that `timed` ends at `now`. [`Clear::begin`] must have been called for that fault.
    pub(crate) fn end(&mut self, now: SimTime, timed: &Timed) {
        if timed.fault.disturbs_calls() {
            self.active -= u32::from(!is_state(timed));
            self.settles_after(now);
        }
    }

    /// Returns the true time from which calls count as undisturbed. It may be in the future.
    /// Returns `None` while a disturbing fault is active.
    pub(crate) fn since(&self) -> Option<SimTime> {
        (self.active == 0).then_some(self.settled_at)
    }

    fn settles_after(&mut self, now: SimTime) {
        self.settled_at = now + RECOVERS_WITHIN;
    }
}

/// Returns whether `timed` crashes, pauses or blocks one node for ever. The other nodes adapt to
/// that, so it does not count as an active fault.
fn is_state(timed: &Timed) -> bool {
    let stops = matches!(
        timed.fault,
        Fault::Crash { .. }
            | Fault::RestartBehind { .. }
            | Fault::FullPause(_)
            | Fault::IoBlock(_)
            | Fault::Suspend { .. }
    );
    stops && timed.until == SimTime::NEVER
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_undisturbed_once_all_faults_are_over_for_long_enough() {
        let recovers = RECOVERS_WITHIN;
        let at = SimTime::from_nanos;
        let of = |fault, until| Timed { at: SimTime::ZERO, until, fault };
        let cut =
            of(Fault::Cut { from: vec![0], to: vec![1], one_way: false }, SimTime::from_nanos(10));
        let pause = of(Fault::FullPause(1), SimTime::from_nanos(20));
        let mut clear = Clear::default();
        assert_eq!(clear.since(), Some(SimTime::ZERO));
        clear.begin(SimTime::from_nanos(5), &cut);
        clear.begin(SimTime::from_nanos(6), &pause);
        clear.end(SimTime::from_nanos(10), &cut);
        assert_eq!(clear.since(), None);
        clear.end(SimTime::from_nanos(20), &pause);
        assert_eq!(clear.since(), Some(at(20) + recovers));
        clear.begin(SimTime::from_nanos(30), &of(Fault::Leave(1), SimTime::NEVER));
        clear.begin(SimTime::from_nanos(40), &of(Fault::IoBlock(2), SimTime::NEVER));
        assert_eq!(clear.since(), Some(at(40) + recovers));
        clear.begin(
            SimTime::from_nanos(50),
            &of(
                Fault::Link {
                    from: vec![],
                    to: vec![],
                    quality: chinwag_sim::fault::Quality::default(),
                },
                SimTime::NEVER,
            ),
        );
        assert_eq!(clear.since(), None);
    }
}
