//! Draws the faults of a [`Chaos`]. Times count from its beginning.
//!
//! A draw enables a random subset of the kinds, because one kind can hide the bugs of another: a
//! restart also repairs a stale table. Each enabled kind then comes at least once, and keeps
//! coming at a rate that the draw picks.

mod focus;
mod hosts;
mod kinds;
mod network;
mod triggered;

use std::collections::BTreeSet;
use std::time::Duration;

use self::focus::Focus;
use super::{Draw, MILLI, SECOND};
use crate::base::choices::{Choices, Key, Odds, Site};
use crate::base::time::SimTime;
use crate::fault::{Action, Chaos, Fault, FaultKind, HostFault, Nodes, OfChaos, Scheduled, Timed};

/// The family number of the choices that concern all kinds. Those of the kinds follow it.
const FAMILY_FIRST: u32 = 200;
/// The factor by which a kind in focus comes more often than if it were the only kind.
const FOCUS_SPEED_UP: u32 = 2;

/// The hosts of the world at the time of a draw.
pub(crate) struct Hosts {
    /// The number of all hosts.
    pub(crate) count: usize,
    /// The hosts that may get faults. There is at least one.
    pub(crate) targets: Nodes,
    /// The hosts that may replace lost ones.
    pub(crate) spares: Nodes,
}

/// Draws the faults of the story's chaos number `call`, which counts from 0.
pub(crate) fn plan(
    choices: &mut dyn Choices,
    chaos: &Chaos,
    hosts: &Hosts,
    call: u32,
) -> Vec<Scheduled> {
    let draw = Draw { call, ..Draw::new(choices, hosts.count, Duration::ZERO, FAMILY_FIRST) };
    let mut planner = Planner {
        draw,
        hosts,
        span: chaos.time,
        allowed: chaos.kinds.clone(),
        focus: Focus::None,
        kind: FaultKind::StartOrder,
        replacements: Vec::new(),
        faults: Vec::new(),
    };

    let background = planner.take_background_kinds();
    let kinds = planner.choose_kinds();

    // The faults of all counted kinds together come about every 1 to 6 s.
    let counted = kinds.iter().filter(|kind| !kind.comes_on_top()).count().max(1);
    let overall_gap = planner.draw.time(SECOND, 6 * SECOND);

    // Losses are drawn first, so that later faults can hit the replacements.
    let (losses, others): (Vec<_>, Vec<_>) =
        kinds.into_iter().partition(|kind| *kind == FaultKind::LostHost);
    for kind in losses.into_iter().chain(others).chain(background) {
        let mean_gap = if planner.focus.includes(kind) {
            overall_gap / FOCUS_SPEED_UP
        } else {
            overall_gap * count(counted)
        };
        planner.add_kind(kind, mean_gap);
    }
    planner.faults
}

/// The time at which a fault begins, and the host that it mainly concerns.
#[derive(Clone, Copy)]
struct Spot {
    at: SimTime,
    host: u32,
}

/// A spare host that runs in place of a lost one from the time `at`.
struct Replacement {
    at: SimTime,
    lost: u32,
    spare: u32,
}

struct Planner<'a> {
    draw: Draw<'a>,
    hosts: &'a Hosts,
    span: Duration,
    /// The kinds that this draw may enable.
    allowed: BTreeSet<FaultKind>,
    focus: Focus,
    /// The kind that is being drawn.
    kind: FaultKind,
    /// The planned replacements, earliest first.
    replacements: Vec<Replacement>,
    faults: Vec<Scheduled>,
}

impl Planner<'_> {
    /// Returns the time at which the chaos ends.
    fn end(&self) -> SimTime {
        SimTime::after(self.span)
    }

    fn choose(&mut self, family: u32, odds: Odds) -> u32 {
        let key = Key { site: Site::Family, who: family, whom: self.draw.call, nth: 0 };
        self.draw.choices.choose(key, odds)
    }

    /// Adds the faults of `kind`, which come about every `mean_gap`.
    fn add_kind(&mut self, kind: FaultKind, mean_gap: Duration) {
        self.kind = kind;
        self.draw.family = family_of(kind);
        self.draw.nth = 0;

        let gap_max = self.gap_max(kind, mean_gap);
        let mut edges = self.edges();
        edges.sort_by_key(|edge| edge.at);

        let (mut earliest, mut latest) = self.first_times(gap_max);
        loop {
            let first = edges.partition_point(|edge| edge.at < earliest);
            let end = edges.partition_point(|edge| edge.at <= latest);
            let spot = self.spot(earliest, latest, &edges[first..end]);
            if spot.at >= self.end() {
                return;
            }

            earliest = self.add_event(spot) + MILLI;
            latest = earliest + gap_max;
        }
    }

    /// Returns the longest time between two faults of `kind`.
    fn gap_max(&self, kind: FaultKind, mean_gap: Duration) -> Duration {
        match kind {
            FaultKind::LostHost => self.span / count(self.hosts.spares.len().max(1)),
            // One of these stops most hosts.
            FaultKind::MassCrash | FaultKind::RollingRestart => 4 * mean_gap,
            // These find a bug only on the right host, at the right moment.
            FaultKind::Partition | FaultKind::Pause | FaultKind::PowerOffInWrite => mean_gap,
            FaultKind::CrashInSend | FaultKind::SecondFault | FaultKind::DamagedByte => mean_gap,
            // These are brief, and each tries only one of many operations.
            FaultKind::CutInSend | FaultKind::DiskError => mean_gap / 2,
            // The cues of these are rare, so a fault should nearly always be waiting.
            FaultKind::FaultAtPoint => mean_gap / 4,
            FaultKind::CrashAfterError => mean_gap / 2,
            _ => 2 * mean_gap,
        }
    }

    /// Returns the earliest and the latest time for the first fault of the current kind.
    fn first_times(&self, gap_max: Duration) -> (SimTime, SimTime) {
        match self.focus {
            Focus::Points { from, .. } if self.kind == FaultKind::FaultAtPoint => (from, from),
            _ if begins_at_once(self.kind) => (SimTime::ZERO, SimTime::ZERO),
            _ => (SimTime::ZERO, SimTime::after(gap_max.min(self.span * 8 / 10))),
        }
    }

    /// Returns the beginnings and ends of the faults of single hosts so far.
    fn edges(&self) -> Vec<Spot> {
        let mut edges = Vec::new();
        // The time of a fault with a trigger is not known yet.
        let untriggered = self.faults.iter().filter(|fault| fault.trigger().is_none());
        for Scheduled { timed, .. } in untriggered {
            if let Some(host) = timed.fault.node() {
                edges.extend([timed.at, timed.until].map(|at| Spot { at, host }));
            }
        }
        edges
    }

    /// Draws the time and host of a fault. One in three closely follows one of `edges`, because
    /// many bugs need a second fault during a failover or a recovery.
    fn spot(&mut self, earliest: SimTime, latest: SimTime, edges: &[Spot]) -> Spot {
        let mut at = latest - self.draw.uniform_time(Duration::ZERO, latest.since(earliest));

        if self.draw.one_in(3) && !edges.is_empty() {
            let edge = self.pick(edges);
            at = latest.min(edge.at + self.draw.time(MILLI / 4, 2 * SECOND));
            if self.draw.one_in(2) && self.targets(at).contains(&edge.host) {
                return Spot { at, host: edge.host };
            }
        }

        Spot { at, host: self.pick(&self.targets(at)) }
    }

    /// Adds one occurrence of the current kind, and returns the earliest time for the next.
    fn add_event(&mut self, spot: Spot) -> SimTime {
        match self.kind {
            FaultKind::StartOrder => return self.start_order(),
            FaultKind::LongSilence => return self.long_silence(spot),
            FaultKind::RollingRestart => return self.rolling_restart(spot.at),
            FaultKind::LostHost => return self.lost_host(spot),
            FaultKind::StalledTask => return self.stalled_tasks(),
            FaultKind::SyncLatency => return self.sync_latency(),
            FaultKind::PacketLoss => self.packet_loss(spot),
            FaultKind::SlowLink => self.slow_link(spot),
            FaultKind::BadDatagrams => self.bad_datagrams(spot),
            FaultKind::BadConnections => self.bad_connections(spot),
            FaultKind::Partition => self.partition(spot),
            FaultKind::BadLookups => self.bad_lookups(spot),
            FaultKind::Pause => self.pause(spot),
            FaultKind::Kill => self.crash(spot, HostFault::Kill),
            FaultKind::PowerOff => self.crash(spot, HostFault::PowerOff),
            FaultKind::PowerOffInWrite => self.power_off_in_write(spot),
            FaultKind::MassCrash => self.mass_crash(spot.at),
            FaultKind::FullDisk => self.full_disk(spot),
            FaultKind::FailingDisk => self.failing_disk(spot),
            FaultKind::SlowDisk => self.slow_disk(spot),
            FaultKind::ClockSkew => self.wrong_clock(spot, 10, 200),
            FaultKind::ClockJump => self.wrong_clock(spot, 510, 3_600_000),
            FaultKind::CutInSend => self.cut_in_send(spot),
            FaultKind::CrashInSend => self.crash_in_send(spot),
            FaultKind::SecondFault => self.second_fault(spot),
            FaultKind::DiskError => self.disk_error(spot),
            FaultKind::AcceptError => self.accept_error(spot),
            FaultKind::DamagedByte => self.damaged_byte(spot),
            FaultKind::FaultAtPoint => self.fault_at_point(spot.at),
            FaultKind::CrashAfterError => self.crash_after_error(spot.at),
        }
        spot.at
    }

    /// Returns the hosts that may get a fault at the time `at`.
    fn targets(&self, at: SimTime) -> Nodes {
        let mut targets = self.hosts.targets.clone();
        for replacement in self.replacements.iter().take_while(|replacement| replacement.at <= at) {
            targets.retain(|host| *host != replacement.lost);
            targets.push(replacement.spare);
        }
        targets
    }

    fn shuffled_targets(&mut self, at: SimTime) -> Nodes {
        let mut targets = self.targets(at);
        for last in 1..targets.len() {
            let other = self.index(last + 1);
            targets.swap(other, last);
        }
        targets
    }

    /// Draws a number in `0..count`.
    fn index(&mut self, count: usize) -> usize {
        usize::try_from(self.draw.number(0, count as u64 - 1)).unwrap_or(0)
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }

    /// Draws the usual duration of a fault, on both sides of common timeouts.
    fn duration(&mut self) -> Duration {
        self.draw.time(250 * MILLI, 30 * SECOND)
    }

    /// Adds `fault` for a usual duration. Most partitions and pauses outlast a lease or an election
    /// timeout, because their bugs need a failover.
    fn add(&mut self, at: SimTime, fault: Fault) {
        let may_be_long = matches!(self.kind, FaultKind::Partition | FaultKind::Pause);
        let is_long = may_be_long && self.draw.one_in(2);
        let lasts = if is_long { self.draw.time(5 * SECOND, 18 * SECOND) } else { self.duration() };
        let until = at + lasts;
        self.push(Timed { at, until, fault }.into(), Action::Plain);
    }

    /// Adds a fault whose whole effect is `action`. The oracles see it as a lack of descriptors,
    /// which excuses no death either.
    fn add_action(&mut self, Spot { at, host }: Spot, lasts: Duration, action: Action) {
        let timed = Timed { at, until: at + lasts, fault: Fault::NoDescriptors(host) };
        self.push(timed.into(), action);
    }

    /// Adds the part of `fault` that lies within the time of the chaos.
    fn push(&mut self, mut fault: Scheduled, action: Action) {
        fault.timed.until = fault.timed.until.min(self.end());
        fault.of_chaos = Some(OfChaos { kind: self.kind, action, trigger: None });
        if fault.timed.at < self.end() {
            self.faults.push(fault);
        }
    }
}

/// Returns whether the first fault of `kind` comes at the beginning, to meet a program's start too.
const fn begins_at_once(kind: FaultKind) -> bool {
    kind.is_background() || matches!(kind, FaultKind::FaultAtPoint | FaultKind::CrashAfterError)
}

fn count(len: usize) -> u32 {
    u32::try_from(len).expect("there are few kinds and hosts")
}

const fn family_of(kind: FaultKind) -> u32 {
    FAMILY_FIRST + 1 + kind as u32
}
