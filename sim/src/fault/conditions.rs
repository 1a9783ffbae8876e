//! [`Conditions`]: the active faults of one host. Both levels of the simulator use it, as both use
//! [`Network`](crate::network::Network) for the faults between hosts.

use std::time::Duration;

use crate::base::choices::Odds;
use crate::base::clock::HostClock;
use crate::base::time::SimTime;
use crate::fault::{Answers, Fault};

/// The probability that a crash is a power cut, after which the host neither resets nor refuses
/// connections.
pub const POWER_CUT: Odds = Odds::chance(300_000);

/// The active faults of one host. Faults may overlap, so each kind has a count or a list.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    pauses: u32,
    io_blocks: u32,
    early_timers: u32,
    failing_lookups: u32,
    answers: Vec<Answers>,
    /// The time between two reads for each active `SlowReader` fault.
    read_intervals: Vec<Duration>,
    /// The number of DNS lookups that the host has begun. `Answers::Changing` rotates its answers
    /// by this number.
    pub lookups: u32,
}

impl Conditions {
    /// Applies `fault` to the host and its clock at the virtual time `now`. Returns whether the
    /// clock has changed, so that timers have to be set again.
    pub fn begin(&mut self, fault: &Fault, clock: &mut HostClock, now: SimTime) -> bool {
        if let Some(count) = self.count_of(fault) {
            *count += 1;
        }

        match *fault {
            Fault::SlowReader { every, .. } => self.read_intervals.push(every),
            Fault::Names { answers, .. } => self.answers.push(answers),
            Fault::Suspend { wall_stops, .. } => clock.stop(now, wall_stops),
            Fault::Clock { step_ms, drift_ppm, .. } => {
                clock.drift(now, drift_ppm);
                clock.step(step_ms);
            }
            _ => {}
        }
        changes_clock(fault)
    }

    /// Ends a fault that has begun. Returns whether the clock has changed.
    pub fn end(&mut self, fault: &Fault, clock: &mut HostClock, now: SimTime) -> bool {
        if let Some(count) = self.count_of(fault) {
            *count -= 1;
        }

        match *fault {
            Fault::SlowReader { every, .. } => remove_one(&mut self.read_intervals, &every),
            Fault::Names { answers, .. } => remove_one(&mut self.answers, &answers),
            Fault::Suspend { .. } => clock.resume(now),
            Fault::Clock { .. } => clock.drift(now, 0),
            _ => {}
        }
        changes_clock(fault)
    }

    fn count_of(&mut self, fault: &Fault) -> Option<&mut u32> {
        match fault {
            Fault::FullPause(_) | Fault::Suspend { .. } => Some(&mut self.pauses),
            Fault::IoBlock(_) => Some(&mut self.io_blocks),
            Fault::EarlyTimers(_) => Some(&mut self.early_timers),
            Fault::LookupFails(_) => Some(&mut self.failing_lookups),
            _ => None,
        }
    }

    /// Returns whether the process is paused or its host is suspended.
    pub const fn is_paused(&self) -> bool {
        self.pauses > 0
    }

    /// Returns whether an `IoBlock` fault keeps the process from sending and receiving.
    pub const fn is_blocked(&self) -> bool {
        self.io_blocks > 0
    }

    /// Returns whether the process is neither paused nor blocked, and so can receive.
    pub const fn can_read(&self) -> bool {
        !self.is_paused() && !self.is_blocked()
    }

    /// Returns whether the host's timers may fire too early.
    pub const fn has_early_timers(&self) -> bool {
        self.early_timers > 0
    }

    pub(crate) const fn fails_lookups(&self) -> bool {
        self.failing_lookups > 0
    }

    /// Returns the active fault of the host's DNS answers, if any. Of several, the latest applies.
    pub(crate) fn answers(&self) -> Option<Answers> {
        self.answers.last().copied()
    }

    /// Returns the time between two reads, if a `SlowReader` fault is active. Of several, the
    /// slowest applies.
    pub fn read_interval(&self) -> Option<Duration> {
        self.read_intervals.iter().max().copied()
    }
}

fn changes_clock(fault: &Fault) -> bool {
    matches!(fault, Fault::Suspend { .. } | Fault::Clock { .. })
}

fn remove_one<T: PartialEq>(list: &mut Vec<T>, item: &T) {
    if let Some(at) = list.iter().position(|other| other == item) {
        list.remove(at);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn of_two_faults_that_overlap_the_later_end_counts() {
        type Holds = fn(&Conditions) -> bool;
        let slow = Fault::SlowReader { node: 0, every: Duration::from_nanos(5) };
        let rows: [(Fault, Holds); 6] = [
            (Fault::FullPause(0), Conditions::is_paused),
            (Fault::Suspend { node: 0, wall_stops: true }, Conditions::is_paused),
            (Fault::IoBlock(0), Conditions::is_blocked),
            (Fault::EarlyTimers(0), Conditions::has_early_timers),
            (Fault::LookupFails(0), Conditions::fails_lookups),
            (slow, |conditions| conditions.read_interval() == Some(Duration::from_nanos(5))),
        ];
        for (fault, holds) in rows {
            let mut conditions = Conditions::default();
            let mut clock = HostClock::right();
            assert!(!holds(&conditions), "{fault:?}");
            conditions.begin(&fault, &mut clock, SimTime::from_nanos(1));
            conditions.begin(&fault, &mut clock, SimTime::from_nanos(2));
            conditions.end(&fault, &mut clock, SimTime::from_nanos(3));
            assert!(holds(&conditions), "{fault:?}");
            conditions.end(&fault, &mut clock, SimTime::from_nanos(4));
            assert_eq!(conditions, Conditions::default(), "{fault:?}");
        }
    }
}
