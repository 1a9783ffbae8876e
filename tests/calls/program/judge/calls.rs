//! The rules for calls, leaves and load.

use std::time::Duration;

use chinwag_sim::{millis, secs};

use super::excuses::life_of;
use super::{Checker, Rule};
use crate::program::load::{FLOOD, HOLD};
use crate::program::op::{Kind, Letter, Op, OpId, Outcome, Timeout};
use crate::program::record::{Group, Trouble};

impl Checker<'_> {
    pub(super) fn judge_calls(&mut self) {
        let history = self.history;
        for op in history.ops.iter().filter(|op| !matches!(op.order.kind, Kind::Flush(_))) {
            self.judge_outcome(op);
            self.judge_handler(op);
        }
        self.judge_leaves();
        for group in history.groups.iter().filter(|_| self.plan.is_simulated) {
            let of = |ids: &[OpId]| ids.iter().map(|&id| &history.ops[id]).collect::<Vec<_>>();
            match group {
                Group::Flood(ids) => self.judge_flood(&of(ids)),
                Group::Batch(ids) => self.judge_batch(&of(ids)),
                Group::Probe(ids) => self.judge_probe(&of(ids)),
            }
        }
    }

    fn judge_outcome(&mut self, op: &Op) {
        if let Some(status) = op.failure() {
            let is_excused = self.excuses(op, status);
            self.require(is_excused, Rule::FailuresHaveAnExcuse, "it has none", op);
        }
        if !op.order.kind.is_call() {
            return;
        }
        let (least, most) = match op.failure() {
            Some(status) => (0, usize::from(status.may_have_run())),
            None => (usize::from(op.is_ok()), 1),
        };
        let is_true = (least..=most).contains(&op.begins.len());
        self.require(is_true, Rule::StatusIsTruthful, "its handler disagrees", op);

        let is_cut = matches!(op.end, Some((_, Outcome::Abandoned))) && self.has_own_node_left(op);
        let is_early = self.history.runs[op.via.run].leaving.is_some_and(|at| op.started < at);
        let is_due = op.from != op.order.to && op.via.parent.is_none() && is_early;
        // A leaving caller must wait for its earlier calls. An abandoned call is excused if its
        // reply or failure may have been ready, but the caller had not polled it yet.
        if is_cut && is_due && op.begun().is_some() && !self.was_gone(op, &life_of(op)) {
            let has_ended = op.handler_end.is_some_and(|(at, _)| at < op.ended());
            let is_short = matches!(op.via.timeout, Timeout::Short(_));
            let holds = has_ended || is_short || self.was_slow(&life_of(op));
            self.require(holds, Rule::LeavesFinishAcceptedWork, "its caller did not wait", op);
        }
    }

    fn judge_handler(&mut self, op: &Op) {
        let Some(begin) = op.begins.first() else { return };
        let letter = op.order.kind.letter();
        let is_banned = matches!(letter, Some(Letter::Banned | Letter::LongBanned));
        self.require(!is_banned, Rule::StatusIsTruthful, "it has passed the interceptor", op);

        // A handler in its own task can be dispatched before its service is removed, and first
        // polled afterwards. That is a violation only if `op` started after the removal.
        let is_exact = self.plan.is_simulated && letter.is_some_and(|it| it != Letter::LongNote);
        let is_late = begin.removed.is_some_and(|removed| is_exact || removed < op.started);
        self.require(!is_late, Rule::RemovedServicesBeginNothing, "it began on one", op);

        let Some((ended, false)) = op.handler_end.filter(|_| letter.is_some()) else { return };
        let run = &self.history.runs[begin.run];
        let is_excused = run.crashed.is_some() || self.has_run_out(begin.run);
        let why = format!("its handler was dropped at {:.4?}", ended.time);
        self.require(is_excused, Rule::LeavesFinishAcceptedWork, &why, op);
    }

    /// Checks that a leave reaches `drain_timeout` only if trouble slowed the cluster. In the
    /// simulator, no leave may exceed that timeout by more than 1 s.
    fn judge_leaves(&mut self) {
        for (id, run) in self.history.runs.iter().enumerate() {
            let Some((from, to)) = run.leaving.zip(run.left) else { continue };
            let (took, limit) = (to.time - from.time, self.plan.rpc.drain_timeout);
            let is_needless = self.has_run_out(id) && !self.was_slow(&(from.time..to.time));
            if is_needless || self.plan.is_simulated && took > limit + secs(1) {
                let case = format!("the leave of host {} took {took:?}", run.host);
                self.find(Rule::LeavesFinishAcceptedWork, case);
            }
        }
    }

    /// Whether any trouble other than overload or a key removal overlaps `ops`, or `ops` is empty.
    fn were_disturbed(&self, ops: &[&Op]) -> bool {
        let Some((first, last)) = ops.first().zip(ops.last()) else { return true };
        let time = first.started.time..last.ended().time;
        self.was(&time, |it| !matches!(it, Trouble::Overload | Trouble::KeyRemoval))
    }

    fn judge_flood(&mut self, ops: &[&Op]) {
        if self.were_disturbed(ops) {
            return;
        }
        // Only the last 6 s count. By then, a queue that only grows would make every call time out.
        let (end, span) = (ops[0].started.time + FLOOD, secs(6));
        let is_counted = |op: &&&Op| op.is_ok() && (end - span..end).contains(&op.ended().time);
        let successes = ops.iter().filter(is_counted).count();
        // Up to two subscriptions and a nested call can take three slots from the flood.
        let slots = self.plan.few_slots().expect("only few slots are flooded") - 3;
        let capacity = slots * usize::try_from(span.as_secs() / HOLD.as_secs()).expect("small");
        if successes * 10 < capacity * 9 {
            let case = format!("{successes} of {capacity} succeeded before {end:.4?}");
            self.find(Rule::OverloadKeepsSuccessesNearCapacity, case);
        }
    }

    fn judge_batch(&mut self, ops: &[&Op]) {
        let begun = ops.iter().filter(|op| op.begun().is_some()).count();
        // Simultaneous dials and a key change can each add a connection with its own slots.
        let most = 3 * self.plan.few_slots().expect("a batch needs few slots");
        if begun > most && !self.were_disturbed(ops) {
            let case = format!("{begun} of {} began, from {}", ops.len(), ops[0]);
            self.find(Rule::DroppedCallsAreNotSent, case);
        }
    }

    /// Checks that no call slot has leaked. A call that waits for a slot takes twice `HOLD`.
    fn judge_probe(&mut self, ops: &[&Op]) {
        // The last of several calls is not checked, because the guest uses one slot for its stream
        // to the member whose view it follows.
        for op in ops.iter().take(ops.len().saturating_sub(1).max(1)) {
            let took: Duration = op.ended().time - op.started.time;
            let is_prompt = took < HOLD + millis(900);
            self.require(is_prompt, Rule::EverythingEndsAndIsFreed, "it found no slot", op);
        }
    }
}
