//! [`Faults`]: the plan of a run, and how far each of its faults has come.
//!
//! A fault's *number* is its index in the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Action, Fault, FaultKind, HostFault, OfChaos, Plan, Scheduled, Timed, Trigger};

/// The time after which a step of a rolling restart checks again whether it may begin.
const TURN_CHECKED_EVERY: Duration = Duration::from_millis(100);

/// The faults of a run, and the operator's actions.
#[derive(Default)]
pub(crate) struct Faults {
    pub(crate) plan: Plan,
    /// The entry of each fault, by its number.
    entries: Vec<Entry>,
    /// The numbers of the power cuts that are waiting for a disk write to trigger them.
    pub(super) crashes_due: BTreeSet<usize>,
    /// The number of faults of each kind that chaos has begun.
    pub(crate) begun: BTreeMap<FaultKind, u64>,
    /// The host that a rolling restart has asked to leave last.
    pub(super) restarted_last: Option<HostId>,
    /// The one host on which bytes are damaged.
    pub(super) damaged_host: Option<HostId>,
    /// The time at which an incident last ended.
    pub(super) incident_ended_at: SimTime,
    /// The time of the last `calm`, unless the story has stopped a process since then.
    pub(super) calm_at: Option<SimTime>,
    /// Whether a fault has ever begun, or the story has stopped a process.
    pub(super) is_disturbed: bool,
}

/// The origin of a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The story, or the plan with which the cluster was created.
    Given,
    /// A test's swarm or chaos, at random.
    Drawn,
}

/// The facts about one fault that the plan lacks.
struct Entry {
    /// The fault of a host for which the plan holds a placeholder.
    of_host: Option<HostFault>,
    of_chaos: Option<OfChaos>,
    source: Source,
    /// Whether the fault has a trigger that has not fired.
    is_unfired: bool,
    has_begun: bool,
    /// Whether the fault has ended, or will never begin.
    is_over: bool,
}

impl Faults {
    /// Returns the number of the next fault that is added.
    pub(crate) const fn next_number(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn add(&mut self, scheduled: Scheduled, source: Source) {
        let Scheduled { timed, of_host, of_chaos } = scheduled;
        self.plan.faults.push(timed);
        self.entries.push(Entry {
            of_host,
            of_chaos,
            source,
            is_unfired: of_chaos.is_some_and(|mark| mark.trigger.is_some()),
            has_begun: false,
            is_over: false,
        });
    }

    // ---- one fault ----

    pub(super) fn timed(&self, number: usize) -> &Timed {
        &self.plan.faults[number]
    }

    /// Returns the fault with this `number`. Chaos may have changed its times and strength.
    pub(crate) fn scheduled(&self, number: usize) -> Scheduled {
        let Entry { of_host, of_chaos, .. } = self.entries[number];
        Scheduled { timed: self.timed(number).clone(), of_host, of_chaos }
    }

    pub(super) fn of_host(&self, number: usize) -> Option<HostFault> {
        self.entries[number].of_host
    }

    pub(super) fn of_chaos(&self, number: usize) -> Option<OfChaos> {
        self.entries[number].of_chaos
    }

    pub(super) fn action(&self, number: usize) -> Action {
        self.entries[number].of_chaos.map_or(Action::Plain, |mark| mark.action)
    }

    pub(super) fn is_drawn(&self, number: usize) -> bool {
        self.entries[number].source == Source::Drawn
    }

    /// Returns whether fault `number` can excuse a program's failure. A leave cannot, nor can a
    /// fault that is part of a healthy host's life.
    pub(super) fn is_incident(&self, number: usize) -> bool {
        let is_background = self.of_chaos(number).is_some_and(|mark| mark.kind.is_background());
        !is_background && !self.timed(number).fault.is_operation()
    }

    /// Returns whether `calm` leaves the begun fault `number` alone.
    pub(super) fn outlasts_calm(&self, number: usize) -> bool {
        let Timed { until, fault, .. } = self.timed(number);
        let is_given = !self.is_drawn(number);
        // A story's own leave ends when the story has planned it.
        if is_given && fault.is_operation() {
            return true;
        }

        let is_crash = fault.restart_kind().is_some() && fault.impostor().is_none();
        *until == SimTime::NEVER
            && ((is_given && is_crash) || matches!(fault, Fault::Offset { .. }))
    }

    // ---- its progress ----

    pub(crate) fn has_begun(&self, number: usize) -> bool {
        self.entries[number].has_begun
    }

    pub(super) fn is_over(&self, number: usize) -> bool {
        self.entries[number].is_over
    }

    /// Returns the trigger of fault `number`, if it has not fired yet.
    pub(super) fn unfired_trigger(&self, number: usize) -> Option<Trigger> {
        let entry = &self.entries[number];
        if entry.is_unfired { entry.of_chaos?.trigger } else { None }
    }

    /// Returns whether a step for the end of fault `number` still applies. A fault that was
    /// postponed, or waits for its trigger, gets another step.
    pub(super) fn is_end_due(&self, number: usize, now: SimTime) -> bool {
        now >= self.timed(number).until && !self.entries[number].is_unfired
    }

    pub(super) fn set_begun(&mut self, number: usize) {
        self.entries[number].has_begun = true;
        self.is_disturbed = true;
    }

    pub(super) fn set_over(&mut self, number: usize) {
        self.entries[number].is_over = true;
    }

    /// Moves fault `number` to a later time, and returns whether that is still `before` the given
    /// one. Otherwise the fault is dropped.
    pub(super) fn postpone(&mut self, number: usize, before: SimTime) -> bool {
        let timed = &mut self.plan.faults[number];
        timed.at += TURN_CHECKED_EVERY;
        timed.until = before.min(timed.until + TURN_CHECKED_EVERY);

        let is_in_time = timed.at < before;
        if !is_in_time {
            self.set_over(number);
        }
        is_in_time
    }

    /// Moves fault `number` to the time that its trigger has decided `now`, and returns the
    /// trigger. `point` is the point that has fired it, if any.
    pub(super) fn fire(
        &mut self,
        number: usize,
        now: SimTime,
        point: Option<&'static str>,
    ) -> Trigger {
        let entry = &mut self.entries[number];
        entry.is_unfired = false;
        let mark = entry.of_chaos.as_mut();
        let trigger = mark.and_then(|mark| mark.trigger.as_mut()).expect("only a trigger fires");
        trigger.at_point.name = point;

        let timed = &mut self.plan.faults[number];
        let lasts = timed.until.since(timed.at);
        timed.at = now + trigger.delay;
        timed.until = trigger.before.min(timed.at + lasts).max(timed.at);
        *trigger
    }

    /// Counts fault `number` and sets its times, if it is a power cut of chaos that happens `now`.
    /// Returns its new end.
    pub(super) fn record_power_cut(&mut self, number: usize, now: SimTime) -> Option<SimTime> {
        let Action::CutInWrite { down_for } = self.action(number) else { return None };
        self.count_begun(FaultKind::PowerOffInWrite);

        let timed = &mut self.plan.faults[number];
        timed.at = now;
        timed.until = timed.until.min(now + down_for);
        Some(timed.until)
    }

    pub(super) fn count_begun(&mut self, kind: FaultKind) {
        *self.begun.entry(kind).or_default() += 1;
    }

    // ---- all faults ----

    /// Returns the faults that have begun and not ended, with their numbers.
    pub(super) fn active(&self) -> impl Iterator<Item = (usize, &Timed)> {
        let all = self.plan.faults.iter().enumerate();
        all.filter(|(number, _)| self.has_begun(*number) && !self.is_over(*number))
    }

    /// Returns whether no incident has been active after `time`.
    pub(super) fn is_faultless_since(&self, time: SimTime) -> bool {
        self.incident_ended_at <= time && !self.active().any(|(number, _)| self.is_incident(number))
    }

    /// Returns whether a loss that is not over yet has `spare` as its replacement.
    pub(super) fn reserves(&self, spare: HostId) -> bool {
        let mut numbers = 0..self.next_number();
        numbers.any(|number| self.action(number) == Action::Loss { spare } && !self.is_over(number))
    }

    /// Returns a line for the report of a failed start, if a fault may be its cause.
    pub(super) fn advice_on_exits(&self) -> &'static str {
        if !self.entries.iter().any(|entry| entry.has_begun) {
            return "";
        }
        "\n  If it may exit during a fault, run it with `World::processes` and \
         `Supervisor::restarting_after`."
    }
}
