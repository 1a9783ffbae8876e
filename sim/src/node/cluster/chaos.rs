//! Carries out the faults of a chaos that differ from those of a story: see [`Action`].

use std::time::Duration;

use super::lifecycle::Power;
use super::{Cluster, clocks};
use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;
use crate::fault::{Action, FaultKind, OfChaos};
use crate::node::events::Step;

impl Cluster {
    /// Returns whether fault `number` begins now, and prepares it if so. A fault of chaos may be
    /// postponed or dropped instead.
    pub(super) fn admit(&mut self, number: usize) -> bool {
        let Some(OfChaos { kind, action, .. }) = self.faults.of_chaos(number) else { return true };
        if let Some(trigger) = self.faults.unfired_trigger(number) {
            self.engine.with(|state| state.env.triggers.arm(number, trigger));
            return false;
        }

        if let Some(host) = self.faults.timed(number).fault.host() {
            if !self.admit_on(host, number, action) {
                return false;
            }
            match action {
                Action::RestartInTurn { .. } => self.faults.restarted_last = Some(host),
                // It counts once a write has triggered it.
                Action::CutInWrite { .. } => return true,
                Action::WrongClock => self.prepare_wrong_clock(number, host, kind),
                _ => {}
            }
        }

        self.faults.count_begun(kind);
        true
    }

    /// Returns whether the `action` of fault `number` is possible on `host` now. If it is not, the
    /// fault is postponed or dropped.
    fn admit_on(&mut self, host: HostId, number: usize, action: Action) -> bool {
        let inspector = self.inspector();
        let is_possible = match action {
            _ if !self.processes.is_in_service(host) => false,
            Action::RestartInTurn { before } if inspector.is_restart_under_way() => {
                if self.faults.postpone(number, before) {
                    self.reschedule(number);
                }
                return false;
            }
            Action::RestartInTurn { .. } => inspector.runs(host) && !inspector.is_ending(host),
            Action::Loss { spare } => inspector.is_free(spare),
            Action::DamageByte { place } => self.damage_byte(host, place),
            _ => true,
        };

        if !is_possible {
            self.faults.set_over(number);
        }
        is_possible
    }

    /// Schedules the begin and the end of fault `number`, whose times have changed.
    fn reschedule(&self, number: usize) {
        let timed = self.faults.timed(number);
        self.engine.with(|state| {
            state.env.schedule(timed.at, Step::Begin(number));
            state.env.schedule(timed.until, Step::End(number));
        });
    }

    /// Moves fault `number` to the time that its [trigger](crate::fault::Trigger) has just decided.
    pub(super) fn fire(&mut self, number: usize) {
        let point = self.engine.with(|state| state.env.triggers.points.remove(&number));
        let trigger = self.faults.fire(number, self.engine.now(), point);

        self.engine.with(|state| state.host_state(trigger.host).is_send_interrupted = false);
        self.reschedule(number);

        // Ready tasks run before a scheduled step, and would complete an interrupted send.
        if trigger.delay.is_zero() {
            self.begin(number);
        }
    }

    /// Begins fault `number` if its action is its whole effect, and returns whether it is.
    pub(super) fn begin_action(&mut self, number: usize) -> bool {
        let family = match self.faults.action(number) {
            Action::CutConnection => {
                self.engine.with(|state| state.tcp.cut(&state.env, number));
                "stream_reset"
            }
            Action::FailOperation => "error",
            Action::DamageByte { .. } => "disk",
            Action::StallTasks => {
                let host = self.faults.timed(number).fault.host().expect("an action has a host");
                self.engine.with(|state| state.stalls.begin_fault(host, number));
                "stalls"
            }
            _ => return false,
        };

        let scheduled = self.faults.scheduled(number);
        let fault = &scheduled.timed.fault;
        self.record(|| format!("begins: {scheduled}"));
        self.oracles.deaths.fault(&scheduled.timed, false);

        let record = || RecordKind::begin(number, family, fault.hosts(), scheduled.to_string());
        self.engine.trace(fault.host(), record);
        true
    }

    /// Undoes or completes the action of fault `number`, which ends now.
    pub(super) fn end_action(&mut self, number: usize) {
        let timed = self.faults.timed(number);
        let Some(host) = timed.fault.host() else { return };

        match self.faults.action(number) {
            Action::WrongClock => self.engine.with(|state| {
                let now = state.env.now;
                clocks::correct(&mut state.host_state(host).clock, timed, now);
            }),
            Action::Loss { spare } => self.replace(host, spare),
            Action::CutConnection => {
                self.engine.with(|state| state.tcp.reset_cut(&mut state.env, number));
            }
            Action::StallTasks => self.engine.with(|state| {
                state.stalls.end_fault(&mut state.env, &mut state.timers, host, number);
            }),
            Action::CutInWrite { .. }
                if self.faults.power_cuts_awaiting_write.contains(&number) =>
            {
                self.faults.power_cuts_awaiting_write.remove(&number);
                self.engine.with(|state| state.disks.of(host).disarm_power_cut(number));
                // Another power cut may have waited behind this one.
                self.arm_power_cut(host);
            }
            _ => {}
        }
    }

    /// Arms a power cut of chaos that waits for a write of `host`, if there is one. A node that
    /// the world builds cannot crash in its start, so its cuts are disarmed until it runs.
    pub(super) fn arm_power_cut(&self, host: HostId) {
        let can_crash = self.processes.are_programs() || self.inspector().runs(host);
        let due = self.faults.power_cuts_awaiting_write.iter().copied();

        for number in due.filter(|number| self.faults.of_chaos(*number).is_some()) {
            let timed = self.faults.timed(number);
            if !can_crash {
                self.engine.with(|state| state.disks.of(host).disarm_power_cut(number));
            } else if timed.fault.host() == Some(host) && timed.until > self.engine.now() {
                self.engine
                    .with(|state| state.disks.of(host).arm_early_power_cut(&mut state.env, number));
            }
        }
    }

    /// Damages a byte on `host`, and returns whether it could. All damage stays on one host,
    /// because no program survives the loss of every copy.
    fn damage_byte(&mut self, host: HostId, place: u64) -> bool {
        if self.faults.damaged_host.is_some_and(|damaged| damaged != host) {
            return false;
        }
        let damage = self.engine.with(|state| state.disks.of(host).files.damage_byte(place));
        let Some(damage) = damage else { return false };

        self.faults.damaged_host = Some(host);
        self.record(|| format!("host {host}: {damage}"));
        true
    }

    // ---- clocks ----

    /// Ends the earlier fault of the clock of `host`, so that errors do not add up. Scales a skew
    /// to the nodes' `drift_max`.
    fn prepare_wrong_clock(&mut self, number: usize, host: HostId, kind: FaultKind) {
        if let Some(earlier) = self.clocks.replace(host, number) {
            self.end(earlier);
        }
        if kind == FaultKind::ClockSkew {
            self.clocks.scale(&mut self.faults.plan.faults[number].fault);
        }
    }

    /// Keeps skews within the `drift_max` of a new node. Ends those that were drawn for more.
    pub(super) fn limit_skew(&mut self, drift_max: Duration) {
        for number in self.clocks.add_node(drift_max) {
            if self.faults.of_chaos(number).is_some_and(|mark| mark.kind == FaultKind::ClockSkew) {
                self.end(number);
            }
        }
    }

    // ---- lost hosts ----

    /// Cuts the power of `host` for fault `number`, and keeps it from ever starting again.
    pub(super) fn lose(&mut self, host: HostId, number: usize) {
        self.crash(host, number);
        // A crash spares a node whose start is under way.
        if std::mem::take(&mut self.processes[host].is_starting) {
            self.kill(host, Power::Fails);
        }

        let site = &mut self.processes[host];
        site.is_lost = true;
        site.crashed_by = None;
        site.crashed_without_node_by = None;
    }

    fn replace(&mut self, lost: HostId, spare: HostId) {
        self.engine.with(|state| {
            state.names.move_all(lost, spare);
            let original = state.host_state(lost).replaces.unwrap_or(lost);
            state.host_state(spare).replaces = Some(original);
        });

        self.engine.trace(spare, || RecordKind::Note { text: format!("it replaces host {lost}") });
        self.start(spare);
    }
}
