//! The faults of a chaos that concern processes, disks and clocks. A method that returns a time
//! returns the earliest one for the next fault of its kind.

use std::time::Duration;

use super::{MILLI, Planner, Replacement, SECOND, Spot};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Action, DiskFault, Fault, FaultKind, HostFault, Nodes, Scheduled, Timed};

/// The time for which a power cut waits for its write.
const ARMED_FOR: Duration = Duration::from_mins(1);

impl Planner<'_> {
    pub(super) fn start_order(&mut self) -> SimTime {
        let spread = self.pick(&[2 * MILLI, 100 * MILLI, 2 * SECOND, 8 * SECOND, 20 * SECOND]);
        for host in self.hosts.targets.clone() {
            let delay = self.draw.uniform_time(Duration::from_nanos(1), spread.min(self.span / 2));
            let until = SimTime::after(delay);
            self.push(
                Scheduled::of_host(SimTime::ZERO, until, host, HostFault::Kill),
                Action::LateStart,
            );
        }
        self.end()
    }

    pub(super) fn pause(&mut self, Spot { at, host }: Spot) {
        let fault = match self.index(5) {
            0..3 => Fault::FullPause(host),
            3 => Fault::IoBlock(host),
            _ => Fault::SlowReader { node: host, every: self.draw.time(10 * MILLI, SECOND) },
        };
        self.add(at, fault);
    }

    pub(super) fn long_silence(&mut self, spot: Spot) -> SimTime {
        let until = spot.at + self.draw.time(20 * SECOND, 300 * SECOND);
        self.silence(spot, until);
        until
    }

    /// Cuts off one host, or stops it, for most of the chaos. No other fault comes, because a
    /// restart would also reset the counters and queues that grow meanwhile.
    pub(super) fn add_long_outage(&mut self) {
        self.kind = FaultKind::LongSilence;
        let at = SimTime::after(self.draw.uniform_time(self.span / 30, self.span / 10));
        let host = self.pick(&self.targets(at));
        let until = self.end() - self.draw.uniform_time(Duration::ZERO, self.span / 10);

        // A host whose process is dead refuses connections, so its peers retry faster.
        if self.allowed.contains(&FaultKind::Kill) && self.draw.one_in(3) {
            self.push(Scheduled::of_host(at, until, host, HostFault::Kill), Action::Plain);
        } else {
            self.silence(Spot { at, host }, until);
        }
    }

    fn silence(&mut self, Spot { at, host }: Spot, until: SimTime) {
        let from = vec![host];
        let to = self.draw.others(&from);
        let fault = if self.draw.one_in(2) || to.is_empty() {
            Fault::FullPause(host)
        } else {
            Fault::Cut { from, to, one_way: false }
        };
        self.push(Timed { at, until, fault }.into(), Action::Plain);
    }

    pub(super) fn crash(&mut self, Spot { at, host }: Spot, how: HostFault) {
        let until = at + self.downtime();
        self.push(Scheduled::of_host(at, until, host, how), Action::Plain);
    }

    pub(super) fn power_off_in_write(&mut self, spot: Spot) {
        let until = spot.at + ARMED_FOR;
        for host in self.one_or_all(spot) {
            let cut = Scheduled::of_host(spot.at, until, host, HostFault::PowerOffInWrite);
            let down_for = self.draw.time(50 * MILLI, 6 * SECOND);
            self.push(cut, Action::CutInWrite { down_for });
        }
    }

    pub(super) fn mass_crash(&mut self, at: SimTime) {
        let mut hosts = self.shuffled_targets(at);
        if self.draw.one_in(2) && hosts.len() > 2 {
            let count = 2 + self.index(hosts.len() - 2);
            hosts.truncate(count);
        }

        // The way is drawn even if only one is allowed, so that the later draws stay the same.
        let drawn = self.pick(&[HostFault::Kill, HostFault::PowerOff, HostFault::PowerOff]);
        let how = self.only_way_of_crash().unwrap_or(drawn);
        for host in hosts {
            self.crash(Spot { at, host }, how);
        }
    }

    pub(super) fn rolling_restart(&mut self, mut at: SimTime) -> SimTime {
        let downtime = self.draw.time(20 * MILLI, 5 * SECOND);
        let pause = self.draw.time(100 * MILLI, 5 * SECOND);

        for host in self.shuffled_targets(at) {
            let leave = Timed { at, until: at + downtime, fault: Fault::Leave(host) };
            self.push(leave.into(), Action::RestartInTurn { before: self.end() });
            at += downtime + pause;
        }
        at
    }

    pub(super) fn lost_host(&mut self, Spot { at, host }: Spot) -> SimTime {
        let Some(&spare) = self.hosts.spares.get(self.replacements.len()) else {
            return self.end();
        };
        let until = at + self.duration();
        let loss = Action::Loss { spare: HostId::new(spare) };
        self.push(Scheduled::of_host(at, until, host, HostFault::PowerOff), loss);
        self.replacements.push(Replacement { at: until, lost: host, spare });
        until
    }

    pub(super) fn full_disk(&mut self, spot: Spot) {
        self.spoil_disk(spot, DiskFault::Full);
    }

    pub(super) fn failing_disk(&mut self, spot: Spot) {
        let fault = self.pick(&[DiskFault::Failing, DiskFault::FailingSyncs]);
        self.spoil_disk(spot, fault);
    }

    pub(super) fn slow_disk(&mut self, spot: Spot) {
        let fault = match self.index(4) {
            // Queued operations outlast this fault, so each is short.
            0 => DiskFault::Slow(self.draw.time(MILLI, 15 * MILLI)),
            1 => DiskFault::SlowSyncs(self.draw.time(50 * MILLI, 5 * SECOND)),
            _ => DiskFault::SlowSyncs(Duration::MAX),
        };
        self.spoil_disk(spot, fault);
    }

    pub(super) fn sync_latency(&mut self) -> SimTime {
        let fault = HostFault::Disk(DiskFault::SlowSyncs(self.draw.time(2 * MILLI, 32 * MILLI)));
        for host in self.hosts.targets.clone() {
            self.push(
                Scheduled::of_host(SimTime::ZERO, self.end(), host, fault),
                Action::VarySyncs,
            );
        }
        self.end()
    }

    pub(super) fn stalled_tasks(&mut self) -> SimTime {
        for host in self.hosts.targets.clone() {
            self.add_action(Spot { at: SimTime::ZERO, host }, self.span, Action::StallTasks);
        }
        self.end()
    }

    pub(super) fn damaged_byte(&mut self, spot: Spot) {
        let place = self.draw.number(0, 1 << 20);
        self.add_action(spot, Duration::ZERO, Action::DamageByte { place });
    }

    /// Steps a clock by `ms_min` to `ms_max` in either direction. Its drift adds at most 6 ms.
    pub(super) fn wrong_clock(&mut self, Spot { at, host }: Spot, ms_min: u64, ms_max: u64) {
        let size_ms = i64::from(self.draw.parts(ms_min, ms_max));
        let step_ms = size_ms * self.pick(&[1, -1]);
        let drift_ppm = self.draw.signed(100);
        let fault = Fault::Clock { node: host, step_ms, drift_ppm };

        let until = at + self.draw.time(2 * SECOND, 60 * SECOND);
        self.push(Timed { at, until, fault }.into(), Action::WrongClock);
    }

    fn spoil_disk(&mut self, spot: Spot, fault: DiskFault) {
        let hosts = self.one_or_all(spot);
        // A service may do nothing while all its disks fail, which would hide other bugs.
        let longest = if hosts.len() > 1 { 7 * SECOND } else { 30 * SECOND };
        for host in hosts {
            let until = spot.at + self.draw.time(SECOND, longest);
            let spoiled = Scheduled::of_host(spot.at, until, host, HostFault::Disk(fault));
            self.push(spoiled, Action::Plain);
        }
    }

    /// Draws the hosts for a fault. Often they are all, because only one host may be doing work.
    pub(super) fn one_or_all(&mut self, spot: Spot) -> Nodes {
        if self.draw.one_in(2) { self.targets(spot.at) } else { vec![spot.host] }
    }

    /// Draws the time for which a crashed host is down. Some return before any peer has noticed.
    fn downtime(&mut self) -> Duration {
        if self.draw.one_in(4) { self.draw.time(MILLI, 250 * MILLI) } else { self.duration() }
    }
}
