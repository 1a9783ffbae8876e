//! [`Stalls`]: delays of single tasks, while the rest of their process runs on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::Location;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::environment::Environment;
use super::timers::Timers;
use crate::base::choices::{Odds, Site};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::short_digest;

/// Every second task stalls, for one of the eight times 1, 2, 4, … 128 ms.
const STALL_ODDS: Odds = Odds { per_million: 500_000, most: 8 };
/// The same while a program terminates, with the times 1, 2, 4 and 8 ms.
const SHUTDOWN_STALL_ODDS: Odds = Odds { most: 4, ..STALL_ODDS };
/// The most time for all stalls that begin during one shutdown, on any host. They excuse no failed
/// shutdown, so they must fit into the slack of any reasonable deadline.
const SHUTDOWN_STALLS_MAX: Duration = Duration::from_millis(100);
/// The time from the beginning of a stall to the next one at its place, as a multiple of the stall.
/// Meanwhile other tasks can overtake the stalled one, and a hot loop makes progress.
const SPACING: u32 = 4;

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

/// The stalls of all hosts.
pub(super) struct Stalls {
    of_hosts: Vec<HostStalls>,
    /// The sum of the stalls that have begun since the last moment at which no program terminated.
    in_shutdown: Duration,
}

#[derive(Default)]
struct HostStalls {
    /// The numbers of the active faults that stall tasks.
    faults: BTreeSet<usize>,
    latest: BTreeMap<PlaceKey, LatestStall>,
}

/// The latest stall at one place.
#[derive(Debug)]
struct LatestStall {
    timer: u64,
    /// The true time before which no other task stalls there.
    next_at: SimTime,
}

impl Stalls {
    pub(super) fn new(hosts: usize) -> Self {
        let of_hosts = (0..hosts).map(|_| HostStalls::default()).collect();
        Self { of_hosts, in_shutdown: Duration::ZERO }
    }

    /// Returns whether a fault stalls tasks of `host`.
    pub(super) fn are_on(&self, host: HostId) -> bool {
        !self.of_hosts[host].faults.is_empty()
    }

    pub(super) fn begin_fault(&mut self, host: HostId, number: usize) {
        self.of_hosts[host].faults.insert(number);
    }

    /// Ends fault `number`. If it is the last one that stalls tasks of `host`, they go on.
    pub(super) fn end_fault(
        &mut self,
        env: &mut Environment,
        timers: &mut Timers,
        host: HostId,
        number: usize,
    ) {
        let stalls = &mut self.of_hosts[host];
        stalls.faults.remove(&number);
        if !stalls.faults.is_empty() {
            return;
        }

        for stall in std::mem::take(&mut stalls.latest).into_values() {
            timers.expire(env, stall.timer);
        }
    }

    /// Gives a shutdown that begins now its whole allowance of stalls.
    pub(super) const fn begin_shutdown(&mut self) {
        self.in_shutdown = Duration::ZERO;
    }

    /// Draws the time for which a task of `host` stalls at `place`, if it does.
    pub(super) fn draw(
        &mut self,
        env: &mut Environment,
        host: HostId,
        place: Place,
    ) -> Option<Duration> {
        if !self.may_stall(env, host, place) {
            return None;
        }
        if !env.is_any_terminating() {
            return draw_time(env, host, place, STALL_ODDS);
        }

        let time = draw_time(env, host, place, SHUTDOWN_STALL_ODDS)?;
        if self.in_shutdown + time > SHUTDOWN_STALLS_MAX {
            return None;
        }
        self.in_shutdown += time;
        Some(time)
    }

    fn may_stall(&self, env: &Environment, host: HostId, place: Place) -> bool {
        if !self.are_on(host) {
            return false;
        }

        let latest = self.of_hosts[host].latest.get(&place.key());
        latest.is_none_or(|stall| env.now >= stall.next_at)
    }

    /// Records a stall of this `time` that begins `now`, and returns the deadline for its `timer`.
    pub(super) fn begin(
        &mut self,
        now: SimTime,
        host: HostId,
        place: Place,
        time: Duration,
        timer: u64,
    ) -> Instant {
        let next_at = now + SPACING * time;
        self.of_hosts[host].latest.insert(place.key(), LatestStall { timer, next_at });
        Instant::ZERO + now.elapsed() + time
    }
}

fn draw_time(env: &mut Environment, host: HostId, place: Place, odds: Odds) -> Option<Duration> {
    let doublings = env.choose(Site::Schedule, host, place.sequence(), odds).checked_sub(1)?;
    Some(Duration::from_millis(1 << doublings))
}
