//! Carries out the faults of a chaos that differ from those of a story: see [`Action`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::protocol::clock::DRIFT_MAX_DEFAULT;

use super::Cluster;
use crate::base::clock::nanos;
use crate::base::trace::record::RecordKind;
use crate::fault::swarm::chaos::Hosts;
use crate::fault::{Action, Chaos, Fault, FaultKind, OfChaos, Timed};
use crate::node::state::Step;

/// Nanoseconds after which a step of a rolling restart checks again whether it may begin.
const TURN_CHECKED_EVERY: u64 = 100_000_000;

/// The state of the faults that chaos has drawn.
#[derive(Default)]
pub(crate) struct ChaosState {
    /// The mark of each such fault, by its number.
    pub(super) faults: BTreeMap<usize, OfChaos>,
    /// The number of faults of each kind that have begun.
    pub(crate) begun: BTreeMap<FaultKind, u64>,
    /// The host that a rolling restart has told to leave last.
    pub(super) restarted_last: Option<u32>,
    /// The number of the fault that makes each host's clock wrong.
    wrong_clocks: BTreeMap<u32, usize>,
    /// The lowest `drift_max` of any node, if it is below the default.
    drift_max: Option<Duration>,
    /// The numbers of the faults whose triggers have not fired.
    pub(super) unfired: BTreeSet<usize>,
    /// The one host on which bytes are damaged.
    pub(super) damaged_host: Option<u32>,
}

impl Cluster {
    /// Returns the hosts that `chaos` may use from now on. A spare host on which the story runs
    /// something else, such as a guest, replaces no other.
    pub(crate) fn hosts_for(&self, chaos: &Chaos) -> Hosts {
        let count = self.sites.len();
        let mut hosts = Hosts { count, targets: Vec::new(), spares: Vec::new() };
        for host in (0..self.hosts()).filter(|host| !chaos.exempt.contains(host)) {
            let is_reserved = self.chaos.faults.iter().any(|(number, fault)| {
                fault.action == Action::Loss { spare: host } && !self.is_over[*number]
            });
            if self.is_in_service(host) || is_reserved {
                hosts.targets.push(host);
            } else if !self.is_lost(host)
                && !self.engine.with(|state| state.host_state(host).is_shared)
            {
                hosts.spares.push(host);
            }
        }
        hosts
    }

    /// Returns whether `host` is neither lost, nor a spare one that has never started.
    pub(super) fn is_in_service(&self, host: u32) -> bool {
        let is_spare = host as usize >= self.sites.len() - self.spare_hosts;
        !self.is_lost(host) && (!is_spare || self.sites[host as usize].started_in.is_some())
    }

    pub(crate) fn is_lost(&self, host: u32) -> bool {
        self.sites[host as usize].is_lost
    }

    /// Returns whether `host` starts only at the end of a fault.
    pub(crate) fn is_kept_down(&self, host: u32) -> bool {
        self.sites[host as usize].crashed_by.is_some()
    }

    pub(super) fn action_of(&self, number: usize) -> Action {
        self.chaos.faults.get(&number).map_or(Action::Plain, |fault| fault.action)
    }

    /// Returns whether fault `number` begins now, and prepares it if so. A fault of chaos may be
    /// postponed or dropped instead.
    pub(super) fn admit(&mut self, number: usize) -> bool {
        let Some(&OfChaos { kind, action, trigger }) = self.chaos.faults.get(&number) else {
            return true;
        };
        if let Some(trigger) = trigger
            && self.chaos.unfired.contains(&number)
        {
            self.engine.with(|state| state.triggers.arm(number, trigger));
            return false;
        }
        if let Some(host) = self.plan.faults[number].fault.node() {
            let is_possible = match action {
                _ if !self.is_in_service(host) => false,
                Action::RestartInTurn { before } if self.is_restart_under_way() => {
                    self.postpone(number, before);
                    return false;
                }
                Action::RestartInTurn { .. } => self.has_process(host) && !self.is_ending(host),
                Action::Loss { spare } => self.is_free(spare),
                Action::DamageByte { place } => self.damage_byte(host, place),
                _ => true,
            };
            if !is_possible {
                self.is_over[number] = true;
                return false;
            }
            match action {
                Action::RestartInTurn { .. } => self.chaos.restarted_last = Some(host),
                // It counts once a write has triggered it.
                Action::CutInWrite { .. } => return true,
                Action::WrongClock => self.prepare_wrong_clock(number, host, kind),
                _ => {}
            }
        }
        *self.chaos.begun.entry(kind).or_default() += 1;
        true
    }

    /// Begins fault `number` if its action is its whole effect, and returns whether it is.
    pub(super) fn begin_action(&mut self, number: usize) -> bool {
        let family = match self.action_of(number) {
            Action::CutConnection => {
                self.engine.with(|state| state.cut_connection(number));
                "stream_reset"
            }
            Action::FailOperation => "error",
            Action::DamageByte { .. } => "disk",
            Action::StallTasks => {
                let host = self.plan.faults[number].fault.node().expect("an action has a host");
                self.engine.with(|state| state.begin_stalling(host, number));
                "stalls"
            }
            _ => return false,
        };
        let scheduled = self.scheduled(number);
        let fault = &scheduled.timed.fault;
        self.record(|| format!("begins: {scheduled}"));
        self.oracles.deaths.fault(&scheduled.timed, false);
        let record = || RecordKind::begin(number, family, fault.sides(), scheduled.to_string());
        self.trace(fault.node(), record);
        true
    }

    /// Undoes or completes the action of fault `number`, which ends now.
    pub(super) fn end_action(&mut self, number: usize) {
        let Some(host) = self.plan.faults[number].fault.node() else { return };
        match self.action_of(number) {
            Action::WrongClock => self.correct_clock(number, host),
            Action::Loss { spare } => self.replace(host, spare),
            Action::CutConnection => self.engine.with(|state| state.reset_cut_connection(number)),
            Action::StallTasks => self.engine.with(|state| state.end_stalling(host, number)),
            Action::CutInWrite { .. } if self.crashes_due.contains(&number) => {
                self.crashes_due.remove(&number);
                self.engine.with(|state| state.disarm_power_cut(host, number));
                self.arm_power_cut(host);
            }
            _ => {}
        }
    }

    // ---- rolling restarts ----

    fn is_restart_under_way(&self) -> bool {
        let Some(host) = self.chaos.restarted_last else { return false };
        let is_ready = self.has_process(host)
            && !self.is_ending(host)
            && !self.is_program_starting(host)
            && self.node(host).is_none_or(|node| node.readiness().is_ready());
        !is_ready && !self.is_down_for_good(host)
    }

    /// Moves fault `number` to a later time, or drops it if that is not `before` the given one.
    fn postpone(&mut self, number: usize, before: u64) {
        let timed = &mut self.plan.faults[number];
        timed.at += TURN_CHECKED_EVERY;
        timed.until = before.min(timed.until + TURN_CHECKED_EVERY);
        if timed.at >= before {
            self.is_over[number] = true;
            return;
        }
        self.engine.with(|state| {
            state.schedule(timed.at, Step::Begin(number));
            state.schedule(timed.until, Step::End(number));
        });
    }

    // ---- power cuts in writes ----

    /// Arms a power cut of chaos that waits for a write of `host`, if there is one. A node that
    /// the world builds cannot crash in its start, so its cuts are disarmed until it runs.
    pub(super) fn arm_power_cut(&self, host: u32) {
        let can_crash = self.runs_programs() || self.has_process(host);
        for &number in
            self.crashes_due.iter().filter(|number| self.chaos.faults.contains_key(number))
        {
            let timed = &self.plan.faults[number];
            if !can_crash {
                self.engine.with(|state| state.disarm_power_cut(host, number));
            } else if timed.fault.node() == Some(host) && timed.until > self.engine.now() {
                self.engine.with(|state| state.arm_early_power_cut(host, number));
            }
        }
    }

    /// Counts fault `number` and sets its times, if it is a power cut of chaos. It happens now.
    pub(super) fn record_power_cut(&mut self, number: usize) {
        let Action::CutInWrite { down_for } = self.action_of(number) else { return };
        *self.chaos.begun.entry(FaultKind::PowerOffInWrite).or_default() += 1;
        let timed = &mut self.plan.faults[number];
        timed.at = self.engine.now();
        timed.until = timed.until.min(timed.at + down_for);
        self.engine.with(|state| state.schedule(timed.until, Step::End(number)));
    }

    // ---- damaged bytes ----

    /// Damages a byte on `host`, and returns whether it could. All damage stays on one host,
    /// because no program survives the loss of every copy.
    fn damage_byte(&mut self, host: u32, place: u64) -> bool {
        if self.chaos.damaged_host.is_some_and(|damaged| damaged != host) {
            return false;
        }
        let damage = self.engine.with(|state| state.host_state(host).disk.files.damage_byte(place));
        let Some(damage) = damage else { return false };
        self.chaos.damaged_host = Some(host);
        self.record(|| format!("host {host}: {damage}"));
        true
    }

    // ---- clocks ----

    /// Ends the earlier fault of the clock of `host`, so that errors do not add up. Scales a skew
    /// to the nodes' `drift_max`.
    fn prepare_wrong_clock(&mut self, number: usize, host: u32, kind: FaultKind) {
        if let Some(earlier) = self.chaos.wrong_clocks.insert(host, number) {
            self.end(earlier);
        }
        if kind == FaultKind::ClockSkew
            && let Some(drift_max) = self.chaos.drift_max
            && let Fault::Clock { step_ms, drift_ppm, .. } = &mut self.plan.faults[number].fault
        {
            let allowed = nanos(drift_max).cast_signed();
            let usual = nanos(DRIFT_MAX_DEFAULT).cast_signed();
            *step_ms = *step_ms * allowed / usual;
            *drift_ppm = *drift_ppm * allowed / usual;
        }
    }

    /// Takes back the step and the drift of fault `number` from the wall clock of `host`.
    fn correct_clock(&self, number: usize, host: u32) {
        let Timed { at, ref fault, .. } = self.plan.faults[number];
        let Fault::Clock { step_ms, drift_ppm, .. } = *fault else { return };
        self.engine.with(|state| {
            let drifted = ((state.now - at).cast_signed() * drift_ppm).div_euclid(1_000_000);
            state.host_state(host).clock.step_nanos(-step_ms * 1_000_000 - drifted);
        });
    }

    /// Keeps skews within the `drift_max` of a new node. Ends those that were drawn for more.
    pub(super) fn limit_skew(&mut self, drift_max: Duration) {
        self.drift_max = self.drift_max.max(drift_max);
        if drift_max >= self.chaos.drift_max.unwrap_or(DRIFT_MAX_DEFAULT) {
            return;
        }
        self.chaos.drift_max = Some(drift_max);
        for number in self.chaos.wrong_clocks.clone().into_values() {
            if self.chaos.faults[&number].kind == FaultKind::ClockSkew {
                self.end(number);
            }
        }
    }

    // ---- lost hosts ----

    /// Returns whether `spare` has never started, and is not about to replace a host.
    fn is_free(&self, spare: u32) -> bool {
        let takes_it = |number| self.action_of(number) == Action::Loss { spare };
        self.sites[spare as usize].started_in.is_none()
            && !self.active_faults().any(|(number, _)| takes_it(number))
    }

    /// Cuts the power of `host` for fault `number`, and keeps it from ever starting again.
    pub(super) fn lose(&mut self, host: u32, number: usize) {
        self.crash(host, number);
        // A crash spares a node whose start is under way.
        if std::mem::take(&mut self.sites[host as usize].is_starting) {
            self.kill(host, false);
        }
        let site = &mut self.sites[host as usize];
        site.is_lost = true;
        site.crashed_by = None;
        site.crashed_without_node_by = None;
    }

    fn replace(&mut self, lost: u32, spare: u32) {
        self.engine.with(|state| {
            state.move_names(lost, spare);
            let original = state.host_state(lost).replaces.unwrap_or(lost);
            state.host_state(spare).replaces = Some(original);
        });
        self.trace(spare, || RecordKind::Note { text: format!("it replaces host {lost}") });
        self.start(spare);
    }
}
