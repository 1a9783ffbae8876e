//! [`Watcher`]: passes the state and the events of one node to the oracles.

use std::time::Duration;

use chinwag::cluster::State;
use chinwag::{Event, Members, Timestamp};

use super::auditor::Auditor;
use super::processes::{Process, Processes};
use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;
use crate::checker::oracles::Oracles;
use crate::checker::views::OwnState;
use crate::checker::{Check, Oracle, ensure};
use crate::fault::Cue;
use crate::node::engine::Engine;

/// Tolerance of the HLC's upper bound, in microseconds. An HLC that issues more than 4,096
/// timestamps in a microsecond carries into its time part. No run comes near that rate.
const SLACK_MICROS: u64 = 1_000;

/// One look at the node of `host`, whose `process` is taken out of `processes` meanwhile.
pub(super) struct Watcher<'a> {
    pub(super) host: HostId,
    pub(super) process: &'a mut Process,
    pub(super) engine: &'a Engine,
    pub(super) processes: &'a mut Processes,
    pub(super) oracles: &'a mut Oracles,
    pub(super) auditor: &'a mut dyn Auditor,
    /// The highest `drift_max` of any node.
    pub(super) drift_max: Duration,
}

impl Watcher<'_> {
    /// Checks all that has changed on the node since the last look.
    pub(super) fn look(mut self) -> Check {
        self.notice_leave();

        let view = self.process.node.members();
        let has_changed = view.version() != self.process.version;
        if has_changed {
            self.check_own_record(&view)?;
        }

        while let Some(event) = self.process.watch.try_next() {
            // An injected defect may drop or alter the event, or add others.
            let altered = self.oracles.tamper.event(self.host, self.engine.now(), &event);
            for event in altered.as_deref().unwrap_or(std::slice::from_ref(&event)) {
                self.check_event(event)?;
            }
        }

        // The member list must match the events up to here.
        if has_changed {
            self.oracles.views.snapshot(self.host, view.members(), view.members().len())?;
        }
        self.check_clock()
    }

    /// Records a leave that user code has begun, without a `Leave` fault.
    fn notice_leave(&mut self) {
        if self.process.has_left || !self.process.node.is_leaving() {
            return;
        }

        self.process.has_left = true;
        if let Some(termination) = &mut self.processes[self.host].supervised.termination {
            termination.owes_leave = false;
        }
        self.auditor.leave_begins(self.engine.now(), self.host);
    }

    /// Checks what the node says about itself in its new `view`.
    fn check_own_record(&mut self, view: &Members) -> Check {
        self.process.version = view.version();
        self.auditor.view_changes(self.host, self.processes.hosts().len(), view);

        let has_left = self.process.has_left && view.local().state == State::Left;
        let word = OwnState::new(has_left, &self.process.node.stats().membership);
        self.oracles.own(self.engine.now(), self.host, view.local().clone(), word)
    }

    fn check_event(&mut self, event: &Event) -> Check {
        let host = self.host;
        let now = self.engine.now();
        self.oracles.note_event(now, host, event);
        let about = self.oracles.subject(event);
        self.engine.with(|state| {
            let recorder = &mut state.env.recorder;
            recorder.counters.count(event);
            if let Some(member) = event.member() {
                recorder.hash.add_view(now, host, member);
            }
        });

        let Some((subject, member)) = about else {
            return self.oracles.event(now, host, event, false);
        };
        if !self.oracles.views.identities.is_replaced(subject, member) {
            self.engine.trace(host, || RecordKind::view(subject, member));
        }
        self.process.known.insert(subject, member.addr);
        if matches!(event, Event::Died(_)) {
            self.handle_death(subject);
        }

        let are_both_well = !self.process.has_left
            && self.engine.can_read(host)
            && self.processes.is_healthy(self.engine, subject);
        self.oracles.event(now, host, event, are_both_well)
    }

    /// Lets the faults and the defects act that wait for the node to declare `subject` dead.
    fn handle_death(&self, subject: HostId) {
        let host = self.host;
        self.engine.cue(host, Cue::DeclaredDeath);

        if self.oracles.tamper.never_forgives(host, self.engine.now()) {
            self.engine.cut_for_ever(&[subject], host);
            // Cut the other direction too, or the peer would still hear that this node is alive.
            self.engine.cut_for_ever(&[host], subject);
        }
    }

    /// Checks that the node's HLC never runs backwards, and is not too far ahead of the fastest
    /// wall clock. Also stores the bound that the HLC asks to have persisted.
    fn check_clock(&mut self) -> Check {
        let host = self.host;
        let clock = self.process.node.clock();
        let now = self.engine.now();
        let last = self.oracles.tamper.clock_reading(host, now, clock.last());

        // A restored clock reads zero until it issues its first timestamp, which is past the old
        // one.
        let before = std::mem::replace(&mut self.process.last_stamp, last);
        ensure(before <= last || last == Timestamp::default(), Oracle::HlcRises, || {
            format!("host {host} stood at {before}, then at {last}")
        })?;

        let wall_max = self.engine.with(|state| state.env.wall_max());
        let most = u128::from(wall_max + SLACK_MICROS) + 2 * self.drift_max.as_micros();
        ensure(u128::from(last.micros()) <= most, Oracle::HlcBound, || {
            format!(
                "host {host} stands at {last}, and no wall clock was ever past {most} less the \
                    drift allowed"
            )
        })?;

        if let Some(bound) = clock.persist_bound() {
            self.processes[host].persisted = bound;
        }
        Ok(())
    }
}
