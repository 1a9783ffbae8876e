//! [`Stalls`]: delays of single tasks, while the rest of their process runs on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use chinwag::__private::simulated::Stall;
use chinwag::protocol::time::Instant;

use super::engine::Inner;
use super::runtime::VirtualTimer;
use super::state::State;
use crate::base::choices::{Odds, Site};
use crate::base::clock::nanos;
use crate::base::trace::{Topic, short_digest};
use crate::fault::Rules;

/// Every second task stalls, for one of the eight times 1, 2, 4, … 128 ms.
const STALL_ODDS: Odds = Odds { per_million: 500_000, most: 8 };
/// The same while a program terminates, with the times 1, 2, 4 and 8 ms.
const SHUTDOWN_STALL_ODDS: Odds = Odds { most: 4, ..STALL_ODDS };
/// The most time for all stalls that begin during one shutdown, on any host. They excuse no failed
/// shutdown, so they must fit into the slack of any reasonable deadline.
const SHUTDOWN_STALLS_MAX: Duration = Duration::from_millis(100);
/// The time from the beginning of a stall to the next one at its place, as a multiple of the stall.
/// Meanwhile other tasks can overtake the stalled one, and a hot loop makes progress.
const SPACING: u64 = 4;

/// A place in a program at which a task can stall.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// An awaited point.
    Point(&'static str),
    /// A method whose answer has arrived.
    Answer(&'static str),
    /// The start of a task that was spawned at this location.
    Start(&'static Location<'static>),
}

/// The places with the same key share their spacing. A point can share it with a method.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PlaceKey {
    Name(&'static str),
    Location(&'static Location<'static>),
}

impl Place {
    const fn key(self) -> PlaceKey {
        match self {
            Self::Point(name) | Self::Answer(name) => PlaceKey::Name(name),
            Self::Start(location) => PlaceKey::Location(location),
        }
    }

    /// Returns the number of this place's sequence of choices. The scheduler uses 0 and 1.
    fn sequence(self) -> u32 {
        let name = match self {
            Self::Point(name) | Self::Answer(name) => name,
            // A token must not depend on the path or the line of a source file.
            Self::Start(_) => "the start of a task",
        };
        short_digest(name.as_bytes()).max(2)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Point(name) => write!(f, "{name:?}"),
            Self::Answer(method) => write!(f, "an answer of {method:?}"),
            Self::Start(location) => {
                write!(f, "the start of a task that was spawned at {location}")
            }
        }
    }
}

/// The stalls of one host.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    /// The numbers of the active faults that stall tasks.
    faults: BTreeSet<usize>,
    latest: BTreeMap<PlaceKey, LatestStall>,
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

/// Returns the stall of a task of `host` at `place`, if it draws one.
pub(super) fn stall(world: &Arc<Inner>, host: u32, place: Place) -> Option<Stall> {
    let time = world.state().draw_stall(host, place)?;
    let timer = VirtualTimer::new(world, None);

    let mut state = world.state();
    state.begin_stall(host, place, time, timer.id());
    state.log_activity(Some(host), Topic::Stall, format_args!("stalls for {time:?} at {place}"));
    Some(Box::pin(timer))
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

    /// Draws the time for which a task of `host` stalls at `place`, if it does.
    fn draw_stall(&mut self, host: u32, place: Place) -> Option<Duration> {
        if !self.may_stall(host, place) {
            return None;
        }
        if !self.is_any_terminating() {
            return self.draw_stall_time(host, place, STALL_ODDS);
        }

        let time = self.draw_stall_time(host, place, SHUTDOWN_STALL_ODDS)?;
        if self.stalled_in_shutdown + time > SHUTDOWN_STALLS_MAX {
            return None;
        }
        self.stalled_in_shutdown += time;
        Some(time)
    }

    fn may_stall(&self, host: u32, place: Place) -> bool {
        let stalls = &self.host_states[host as usize].stalls;
        if !stalls.are_on() {
            return false;
        }

        let needs_version_4 = matches!(place, Place::Start(_)) || self.is_any_terminating();
        if needs_version_4 && self.rules < Rules::StrictV4 {
            return false;
        }
        stalls.latest.get(&place.key()).is_none_or(|stall| self.now >= stall.next_at)
    }

    fn draw_stall_time(&mut self, host: u32, place: Place, odds: Odds) -> Option<Duration> {
        let doublings = self.choose(Site::Schedule, host, place.sequence(), odds).checked_sub(1)?;
        Some(Duration::from_millis(1 << doublings))
    }

    /// Lets `timer` expire at the end of a stall of this `time`.
    fn begin_stall(&mut self, host: u32, place: Place, time: Duration, timer: u64) {
        self.reset_timer(timer, Instant::ZERO + Duration::from_nanos(self.now) + time);

        let next_at = self.now + SPACING * nanos(time);
        self.host_state(host).stalls.latest.insert(place.key(), LatestStall { timer, next_at });
    }
}
