//! [`Faults`]: the plan of a run, and how far each of its faults has come.
//!
//! A fault's *number* is its index in the plan. A *story* is the async function of a test. It names
//! faults itself, or lets a *chaos* or a *swarm* draw them at random. It ends them with `calm`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Action, Fault, FaultKind, HostFault, OfChaos, Plan, Scheduled, Timed, Trigger};

/// The time by which a rolling restart postpones a host's leave that may not begin yet.
const RESTART_POSTPONEMENT: Duration = Duration::from_millis(100);

/// The faults of a run, and the operator's actions.
#[derive(Default)]
pub(crate) struct Faults {
    pub(crate) plan: Plan,
    /// The entry of each fault, by its number.
    entries: Vec<Entry>,
    /// The numbers of the power cuts that are waiting for a disk write to trigger them.
    pub(super) power_cuts_awaiting_write: BTreeSet<usize>,
    /// The number of faults of each kind that chaos has begun.
    pub(crate) begun: BTreeMap<FaultKind, u64>,
    /// The host that a rolling restart has most recently asked to leave.
    pub(super) restarted_last: Option<HostId>,
    /// The only host whose disk chaos may corrupt, so that the copies on other hosts stay intact.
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
    /// The real fault, if [`Fault`] cannot express it. The plan then holds a placeholder, which the
    /// oracles treat in the same way.
    of_host: Option<HostFault>,
    /// The kind, action and trigger of the fault, if a chaos has drawn it.
    of_chaos: Option<OfChaos>,
    source: Source,
    /// Whether the fault has a trigger that has not fired.
    awaits_trigger: bool,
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
            awaits_trigger: of_chaos.is_some_and(|mark| mark.trigger.is_some()),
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

    /// Returns whether fault `number` can excuse a program's failure. An operation, such as a
    /// leave, cannot. Nor can a background fault, which healthy hosts have too.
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
        if entry.awaits_trigger { entry.of_chaos?.trigger } else { None }
    }

    /// Returns whether a queued end event of fault `number` still applies. A fault that was
    /// postponed, or waits for its trigger, gets a new end event.
    pub(super) fn is_end_due(&self, number: usize, now: SimTime) -> bool {
        now >= self.timed(number).until && !self.entries[number].awaits_trigger
    }

    pub(super) fn set_begun(&mut self, number: usize) {
        self.entries[number].has_begun = true;
        self.is_disturbed = true;
    }

    pub(super) fn set_over(&mut self, number: usize) {
        self.entries[number].is_over = true;
    }

    /// Delays fault `number`, and returns whether it still begins before `deadline`. Otherwise the
    /// fault is dropped.
    pub(super) fn postpone(&mut self, number: usize, deadline: SimTime) -> bool {
        let timed = &mut self.plan.faults[number];
        timed.at += RESTART_POSTPONEMENT;
        timed.until = deadline.min(timed.until + RESTART_POSTPONEMENT);

        let is_in_time = timed.at < deadline;
        if !is_in_time {
            self.set_over(number);
        }
        is_in_time
    }

    /// Fires the trigger of fault `number`, and returns it. The fault then begins after the
    /// trigger's delay. `point` names the place in the program that has fired it, if any.
    pub(super) fn fire(
        &mut self,
        number: usize,
        now: SimTime,
        point: Option<&'static str>,
    ) -> Trigger {
        let entry = &mut self.entries[number];
        entry.awaits_trigger = false;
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

    /// Returns whether a `LostHost` fault that is not over has `spare` as its replacement.
    pub(super) fn is_spare_reserved(&self, spare: HostId) -> bool {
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
