//! [`Stalls`]: delays of single tasks, while the rest of their process runs on.
//!
//! A *place* is the name of an awaited point, or of a method whose answer has arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::state::State;
use crate::base::choices::{Odds, Site};
use crate::base::clock::nanos;
use crate::base::trace::short_digest;

/// Every second task stalls, for one of the eight times 1, 2, 4, … 128 ms.
const STALL_ODDS: Odds = Odds { per_million: 500_000, most: 8 };
/// The time from the beginning of a stall to the next one at its place, as a multiple of the stall.
/// Meanwhile other tasks can overtake the stalled one, and a hot loop makes progress.
const SPACING: u64 = 4;

/// The stalls of one host.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    /// The numbers of the active faults that stall tasks.
    faults: BTreeSet<usize>,
    latest: BTreeMap<&'static str, LatestStall>,
}

/// The latest stall at one place.
#[derive(Debug)]
struct LatestStall {
    timer: u64,
    /// The true time, in nanoseconds, before which no other task stalls there.
    next_at: u64,
}

impl Stalls {
    pub(super) fn are_on(&self) -> bool {
        !self.faults.is_empty()
    }
}

impl State {
    pub(super) fn begin_stalling(&mut self, host: u32, number: usize) {
        self.host_state(host).stalls.faults.insert(number);
    }

    /// Ends fault `number`. If it is the last one that stalls tasks of `host`, they go on.
    pub(super) fn end_stalling(&mut self, host: u32, number: usize) {
        let stalls = &mut self.host_state(host).stalls;
        stalls.faults.remove(&number);
        if stalls.are_on() {
            return;
        }

        for stall in std::mem::take(&mut stalls.latest).into_values() {
            self.expire_timer(stall.timer);
        }
    }

    /// Draws the time for which the running task of `host` stalls at `place`, if it does.
    pub(super) fn draw_stall(&mut self, host: u32, place: &'static str) -> Option<Duration> {
        let stalls = &self.host_states[host as usize].stalls;
        let is_too_soon = stalls.latest.get(place).is_some_and(|stall| self.now < stall.next_at);
        if !stalls.are_on() || is_too_soon || self.is_any_terminating() {
            return None;
        }

        // Each place has its own sequence of choices. The scheduler uses the sequences 0 and 1.
        let sequence = short_digest(place.as_bytes()).max(2);
        let doublings = self.choose(Site::Schedule, host, sequence, STALL_ODDS).checked_sub(1)?;
        Some(Duration::from_millis(1 << doublings))
    }

    /// Lets `timer` expire at the end of a stall of this `time`.
    pub(super) fn begin_stall(
        &mut self,
        host: u32,
        place: &'static str,
        time: Duration,
        timer: u64,
    ) {
        self.reset_timer(timer, Instant::ZERO + Duration::from_nanos(self.now) + time);

        let next_at = self.now + SPACING * nanos(time);
        self.host_state(host).stalls.latest.insert(place, LatestStall { timer, next_at });
    }
}
