//! The faults of a chaos that wait for a [`Trigger`].

use std::time::Duration;

use super::{Focus, MILLI, Planner, SECOND, Spot};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::FaultKind::{DiskError, Kill, Partition, Pause, PowerOff};
use crate::fault::{Action, AtPoint, Cue, Fault, FaultKind, HostFault, Scheduled, Trigger};

const SENDS: [Cue; 4] = [Cue::Send, Cue::SendInStream, Cue::SendAfterWrite, Cue::SendAfterConnect];

impl Planner<'_> {
    pub(super) fn cut_in_send(&mut self, spot: Spot) {
        for host in self.one_or_all(spot) {
            let trigger = self.send_trigger(host);
            let lasts = self.draw.time(MILLI / 2, 8 * SECOND);
            let spot = Spot { host, ..spot };
            self.add_with(trigger, |planner| {
                planner.add_action(spot, lasts, Action::CutConnection);
            });
        }
    }

    pub(super) fn crash_in_send(&mut self, spot: Spot) {
        let how = self.way_of_crash();
        for host in self.one_or_all(spot) {
            let trigger = self.send_trigger(host);
            self.add_with(trigger, |planner| planner.crash(Spot { host, ..spot }, how));
        }
    }

    pub(super) fn second_fault(&mut self, spot: Spot) {
        let kinds = self.allowed_of(&[Kill, PowerOff, Pause, Partition]);
        if kinds.is_empty() {
            return;
        }

        // Other kinds seldom restart the very host that is watched.
        if kinds.contains(&Kill) && self.draw.one_in(2) {
            return self.crash_twice(spot);
        }

        for watched in self.one_or_all(spot) {
            let kind = self.pick(&kinds);
            let cue = self.cue_of_second_fault(kind);
            let host = self.host_of_second_fault(spot.at, watched, cue);
            let spot = Spot { host, ..spot };

            let delay = self.draw.time(MILLI, 3 * SECOND);
            let trigger = Trigger { delay, ..self.trigger(watched, cue) };
            self.add_with(trigger, |planner| match kind {
                Kill => planner.crash(spot, HostFault::Kill),
                PowerOff => planner.crash(spot, HostFault::PowerOff),
                Pause => planner.pause(spot),
                _ => planner.partition(spot),
            });
        }
    }

    /// Draws the cue for a second fault of this `kind`.
    fn cue_of_second_fault(&mut self, kind: FaultKind) -> Cue {
        // Only a power cut can lose the data of a sync that has not returned.
        if kind == PowerOff && self.draw.one_in(2) {
            return Cue::SlowSync;
        }
        self.pick(&[Cue::Start, Cue::Start, Cue::End, Cue::DeclaredDeath])
    }

    /// Draws the host that gets a second fault after the `cue` of the host `watched`.
    fn host_of_second_fault(&mut self, at: SimTime, watched: u32, cue: Cue) -> u32 {
        let hits_any = match cue {
            // The watched process has just ended.
            Cue::End => true,
            // The data of the sync is at risk only on the watched host.
            Cue::SlowSync => false,
            _ => self.draw.one_in(3),
        };
        if hits_any { self.pick(&self.targets(at)) } else { watched }
    }

    /// Lets a fault wait for a point of each host. An exempt host is watched too, but its points
    /// are cues only for faults of others.
    pub(super) fn fault_at_point(&mut self, at: SimTime) {
        let (kinds, focus_len) = match &self.focus {
            Focus::Points { count, crashes, .. } => (crashes.clone(), Some(*count)),
            _ => (self.allowed_of(&[Kill, PowerOff, Partition]), None),
        };
        if kinds.is_empty() {
            return;
        }

        let targets = self.targets(at);
        for watched in (0..).take(self.hosts.count) {
            let kind = self.pick(&kinds);
            let is_random = focus_len.is_none() && self.draw.one_in(4);
            let hits_any = is_random || !targets.contains(&watched);
            let host = if hits_any { self.pick(&targets) } else { watched };

            let salt = self.draw.number(0, 1 << 20);
            let is_fatal = host == watched && kind != Partition;
            let at_point = AtPoint { salt, focus_len, is_fatal, name: None };
            let trigger = Trigger { at_point, ..self.trigger(watched, Cue::Point) };
            self.add_with(trigger, |planner| planner.crash_or_cut_off(Spot { at, host }, kind));
        }
    }

    pub(super) fn crash_after_error(&mut self, at: SimTime) {
        let kinds = self.allowed_of(&[Kill, PowerOff]);
        if kinds.is_empty() {
            return;
        }

        for host in self.targets(at) {
            let kind = self.pick(&kinds);
            let delay = self.draw.time(MILLI, 3 * SECOND);
            let trigger = Trigger { delay, ..self.trigger(host, Cue::DiskFailure) };
            self.add_with(trigger, |planner| planner.crash_or_cut_off(Spot { at, host }, kind));

            // Other kinds seldom fail a write of the very host that is watched.
            let is_in_focus = matches!(self.focus, Focus::DiskErrors);
            if self.allowed.contains(&DiskError) && (self.draw.one_in(3) || is_in_focus) {
                let cue = self.pick(&[Cue::Write, Cue::Sync]);
                let trigger = Trigger { skips: self.skips(), ..self.trigger(host, cue) };
                self.fail_operation(at, trigger);
            }
        }
    }

    /// Adds a fault of this `kind`. A crashed host returns soon, so that the run goes on to further
    /// points.
    fn crash_or_cut_off(&mut self, Spot { at, host }: Spot, kind: FaultKind) {
        if kind == Partition {
            let from = vec![host];
            let to = self.draw.others(&from);
            if !to.is_empty() {
                self.add(at, Fault::Cut { from, to, one_way: false });
            }
            return;
        }

        let how = if kind == Kill { HostFault::Kill } else { HostFault::PowerOff };
        let until = at + self.draw.time(50 * MILLI, 6 * SECOND);
        self.push(Scheduled::of_host(at, until, host, how), Action::Plain);
    }

    pub(super) fn allowed_of(&self, kinds: &[FaultKind]) -> Vec<FaultKind> {
        kinds.iter().copied().filter(|kind| self.allowed.contains(kind)).collect()
    }

    /// Crashes a host, and does so again during its next start.
    fn crash_twice(&mut self, spot: Spot) {
        let first = self.way_of_crash();
        let second = self.way_of_crash();
        let delay = self.draw.time(MILLI, SECOND);
        let trigger = Trigger { delay, ..self.trigger(spot.host, Cue::Start) };

        self.crash(spot, first);
        self.add_with(trigger, |planner| planner.crash(spot, second));
    }

    fn way_of_crash(&mut self) -> HostFault {
        let cuts_power = self.allowed.contains(&PowerOff) && self.draw.one_in(2);
        let drawn = if cuts_power { HostFault::PowerOff } else { HostFault::Kill };
        self.only_way_of_crash().unwrap_or(drawn)
    }

    /// Returns the way in which all hosts crash, if the story has left out only the other one.
    pub(super) fn only_way_of_crash(&self) -> Option<HostFault> {
        match self.allowed_of(&[Kill, PowerOff])[..] {
            [Kill] => Some(HostFault::Kill),
            [PowerOff] => Some(HostFault::PowerOff),
            _ => None,
        }
    }

    pub(super) fn disk_error(&mut self, spot: Spot) {
        for host in self.one_or_all(spot) {
            let cue = self.pick(&[Cue::Open, Cue::Read, Cue::Write, Cue::Sync]);
            let trigger = Trigger { skips: self.skips(), ..self.trigger(host, cue) };
            self.fail_operation(spot.at, trigger);
        }
    }

    pub(super) fn accept_error(&mut self, spot: Spot) {
        for host in self.one_or_all(spot) {
            let skips = self.pick(&[0, 0, 1, 2]);
            self.fail_operation(spot.at, Trigger { skips, ..self.trigger(host, Cue::Accept) });
        }
    }

    fn fail_operation(&mut self, at: SimTime, trigger: Trigger) {
        let spot = Spot { at, host: trigger.host.get() };
        self.add_with(trigger, |planner| {
            planner.add_action(spot, Duration::ZERO, Action::FailOperation);
        });
    }

    fn send_trigger(&mut self, host: u32) -> Trigger {
        let cue = self.pick(&SENDS);
        let part = 1 + self.index(99);
        let sent_percent = self.pick(&[0, part, 100]);
        Trigger { skips: self.skips(), sent_percent, ..self.trigger(host, cue) }
    }

    /// Returns a trigger that fires at once at the next `cue` of `host`.
    fn trigger(&self, host: u32, cue: Cue) -> Trigger {
        let at_point = AtPoint::default();
        Trigger {
            host: HostId::new(host),
            cue,
            skips: 0,
            delay: Duration::ZERO,
            sent_percent: 0,
            before: self.end(),
            at_point,
        }
    }

    /// Draws up to 31 skips. It favours few, so that it also hits an operation that is rare.
    fn skips(&mut self) -> u64 {
        let halvings = self.draw.number(0, 5);
        self.draw.number(0, 31 >> halvings)
    }

    /// Makes the fault that `add` adds wait for `trigger`.
    fn add_with(&mut self, trigger: Trigger, add: impl FnOnce(&mut Self)) {
        let first = self.faults.len();
        add(self);
        for mark in self.faults[first..].iter_mut().filter_map(|fault| fault.of_chaos.as_mut()) {
            mark.trigger = Some(trigger);
        }
    }
}
