//! The rules for one-way messages and flushes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use chinwag::Code;
use chinwag_sim::secs;
use chinwag_tests::log::Log;

use super::excuses::life_of;
use super::{Checker, Rule};
use crate::program::op::{Host, Kind, Letter, Mailbox, Op, RunId, Timeout, id_of};
use crate::program::record::Trouble;

/// How long a message to the shared mailbox may wait while nothing slows the cluster.
const DELAY_MAX: Duration = secs(2);

/// The messages of one run to one mailbox of one host, and their flushes.
#[derive(Default)]
struct Channel<'a> {
    /// The messages whose sends succeeded, in the order of those successes.
    accepted: Vec<&'a Op>,
    flushes: Vec<&'a Op>,
}

/// Whether the handler of a message must begin in mailbox order. A `long` handler is exempt,
/// because it runs in its own task.
fn is_ordered(op: &Op) -> bool {
    op.order.kind.letter() != Some(Letter::LongNote)
}

fn is_same_client(one: &Op, other: &Op) -> bool {
    one.via.made == other.via.made && one.order.kind.service() == other.order.kind.service()
}

impl Checker<'_> {
    pub(super) fn judge_messages(&mut self, warnings: &Log) {
        let history = self.history;
        let mut channels: BTreeMap<(RunId, Host, Mailbox), Channel<'_>> = BTreeMap::new();
        for op in history.ops.iter().filter(|op| !op.order.kind.is_call()) {
            let key = (op.via.run, op.order.to, op.order.kind.service().mailbox());
            let channel = channels.entry(key).or_default();
            match op.order.kind {
                Kind::Flush(_) => channel.flushes.push(op),
                _ if op.is_ok() => channel.accepted.push(op),
                _ => {
                    let is_unsent = op.begins.is_empty();
                    self.require(is_unsent, Rule::FailedSendsHaveSentNothing, "it began", op);
                }
            }
        }
        let mut losers = BTreeSet::new();
        for (&(run, ..), channel) in &mut channels {
            channel.accepted.sort_by_key(|op| op.ended());
            self.judge_delivery(channel);
            self.judge_order(channel);
            for flush in &channel.flushes {
                self.judge_flush(channel, flush);
            }
            let sender = &history.runs[run];
            if sender.left.or(sender.crashed).is_none() {
                let lost = channel.accepted.iter().filter(|op| op.begins.is_empty());
                losers.extend(lost.map(|_| sender.host));
            }
        }
        for host in losers {
            if warnings.of(id_of(host), "one-way message").is_empty() {
                self.find(Rule::FlushAndLogReportEveryLoss, format!("host {host} logs no loss"));
            }
        }
    }

    fn judge_delivery(&mut self, channel: &Channel<'_>) {
        let rule = Rule::AcceptedMessagesBeginOnceAndInOrder;
        for (index, op) in channel.accepted.iter().enumerate() {
            self.require(op.begins.len() <= 1, rule, "it began twice", op);
            let Some(begun) = op.begun() else {
                // The message was lost before any later message began, so its excuse must apply
                // before then too.
                let later = channel.accepted[index..].iter().filter(|it| it.started > op.ended());
                let until = later.filter_map(|it| it.begun()).map(|at| at.time).min();
                let time = op.started.time..until.unwrap_or(Duration::MAX);
                let has_left = self.has_peer_left(op, &time) || self.has_own_node_left(op);
                let rule = if has_left { Rule::LeavesFinishAcceptedWork } else { rule };
                self.require(self.excuses_loss(op, &time), rule, "it never began", op);
                continue;
            };
            let wait = op.started.time..begun.time;
            let is_shared = op.order.kind.service().mailbox() == Mailbox::Shared;
            // A node at its `held_max` drops messages, and their senders resend them after a delay.
            if is_shared && self.plan.is_simulated && self.plan.held_max.is_none() {
                let is_prompt = wait.end - wait.start < DELAY_MAX || self.was_slow(&wait);
                self.require(is_prompt, Rule::SlowWorkDelaysNoOtherWork, "it began late", op);
            }
        }
    }

    /// Whether the promises allow the accepted message `op` to be lost during `time`.
    fn excuses_loss(&self, op: &Op, time: &Range<Duration>) -> bool {
        let is_queued = matches!(op.order.kind, Kind::OneWay(_));
        let may_lack_room = (is_queued || op.via.parent.is_some()) && self.meets_a_leave(op, time);
        self.may_be_refused(op, time) || may_lack_room || self.was_gone(op, time)
    }

    /// Whether the sender may have had no connection yet when the receiver of `op` left. This is
    /// assumed if `op` was queued without waiting or sent while the cluster was slow, and started
    /// less than 1 s before the leave began, or later.
    fn meets_a_leave(&self, op: &Op, time: &Range<Duration>) -> bool {
        self.was(time, |trouble| {
            let Trouble::Left(run) = trouble else { return false };
            let leaver = &self.history.runs[run];
            let leaving = leaver.leaving.expect("it has begun to leave").time;
            let is_recent = op.started.time + secs(1) > leaving;
            let is_queued = matches!(op.order.kind, Kind::OneWay(_));
            let has_stalled = self.was_slow(&life_of(op));
            leaver.host == op.order.to && (is_queued || has_stalled) && is_recent
        })
    }

    fn judge_order(&mut self, channel: &Channel<'_>) {
        let mut begun: Vec<_> = channel.accepted.iter().filter(|op| is_ordered(op)).collect();
        begun.retain(|op| op.begun().is_some());
        begun.sort_by_key(|op| op.begun());
        // The message that was accepted last, of those that have begun so far.
        let mut newest: Option<&Op> = None;
        for &op in begun {
            if let Some(other) = newest.filter(|other| op.ended().tick <= other.last_poll) {
                let time = op.started.time..op.begun().expect("it has begun").time;
                let are_two_runs = other.begins[0].run != op.begins[0].run;
                let is_excused = are_two_runs || self.was_gone(op, &time);
                let why = format!("it was overtaken by #{}", other.id);
                self.require(is_excused, Rule::AcceptedMessagesBeginOnceAndInOrder, &why, op);
            }
            newest = newest.filter(|other| other.last_poll > op.last_poll).or(Some(op));
        }
    }

    fn judge_flush(&mut self, channel: &Channel<'_>, flush: &Op) {
        if flush.failure().is_some() {
            let is_excused = self.excuses_flush(channel, flush);
            self.require(is_excused, Rule::FailuresHaveAnExcuse, "it has none", flush);
        }
        if !flush.is_ok() {
            return;
        }
        let earlier = channel.accepted.iter().take_while(|op| op.ended() < flush.started);
        let own = earlier.filter(|op| is_same_client(op, flush));
        let is_open = |op: &&&Op| match op.begun() {
            Some(at) => at > flush.ended() && is_ordered(op) && self.plan.is_simulated,
            None => true,
        };
        for op in own.filter(is_open) {
            // A flush may succeed after a loss only if one of the same sender has reported a loss.
            let was_told = channel.flushes.iter().any(|other| {
                let is_between = op.started < other.ended() && other.started < flush.ended();
                let is_loss = other.failure().is_some_and(|it| it.code != Code::DeadlineExceeded);
                is_loss && is_between && is_same_client(other, flush)
            });
            let why = format!("flush #{} was Ok at {:.4?}", flush.id, flush.ended().time);
            self.require(was_told, Rule::FlushAndLogReportEveryLoss, &why, op);
        }
    }

    /// Whether the promises allow `flush` to fail: it timed out with an excuse, its own node left,
    /// or a message that it covers may have been lost.
    fn excuses_flush(&self, channel: &Channel<'_>, flush: &Op) -> bool {
        let is_impatient = match flush.via.timeout {
            Timeout::Short(_) => true,
            _ => self.was_slow(&life_of(flush)),
        };
        let is_late = flush.failure().is_some_and(|status| status.code == Code::DeadlineExceeded);
        if is_late && is_impatient && self.has_timed_out(flush) {
            return true;
        }
        // `since` is the start of the last successful flush of this sender. The loss of an older
        // message was already reported, so it does not justify a failure of this flush. That of
        // another sender can, because a receipt does not name each refused message.
        let since = channel
            .flushes
            .iter()
            .filter(|other| other.is_ok() && other.ended() < flush.started)
            .filter(|other| is_same_client(other, flush) || other.ended() < flush.via.made)
            .map(|other| other.started)
            .max()
            .unwrap_or_default();
        let mut recent =
            channel.accepted.iter().filter(|op| since < op.ended() && op.started < flush.ended());
        let may_be_lost = |op: &&Op| {
            op.begins.is_empty() || self.was_gone(op, &(op.started.time..flush.ended().time))
        };
        self.has_own_node_left(flush) || recent.any(may_be_lost)
    }
}
