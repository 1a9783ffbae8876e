//! [`OwnerChecks`]: which members would take a new call of a subscription's method
//! (`docs/protocol.md` §5.17.4). It has no clock and sends nothing.
//!
//! A *check* is a request that asks a member for a method, and runs no handler. All subscriptions
//! of a node share the checks. Each is repeated once in a *round*, for as long as one needs it.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::time::Duration;

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Code, Status};
use chinwag_core::time::Instant;

use crate::base::partial_outage;

use super::balancer::CHECK_INTERVAL;

/// The length of a round. A subscriber misses events for that long after a change that no member
/// reports, such as the end of a set-up.
pub(crate) const ROUND: Duration = Duration::from_secs(1);

/// A method, and the run of the member that is asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question {
    pub(crate) member: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
}

/// A check that must be sent, or has been.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Check {
    pub(crate) question: Question,
    number: u64,
    asked_at: Instant,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OwnerVerdict {
    /// A call by key would stay with the member, even if that lacks the method.
    Takes,
    /// A call by key would stay with the member, which refuses the method for an unmet condition.
    RefusesMethod,
    /// The member lacks the service.
    Lacks,
    /// The member is not ready, is leaving, or cannot be connected to.
    Unavailable,
    /// The member is overloaded, or has not answered.
    Unknown,
}

/// The latest verdicts that the subscriptions of a node need.
#[derive(Debug, Default)]
pub(crate) struct OwnerChecks {
    records: BTreeMap<Question, Record>,
    last_number: u64,
    unsent: Vec<Check>,
}

#[derive(Debug, Default)]
struct Record {
    /// The latest verdict, and the start of its check.
    latest: Option<(OwnerVerdict, Instant)>,
    stage: Stage,
    /// Whether a subscription has needed the verdict in this round.
    is_needed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Due,
    /// The check with this number is open.
    Asked(u64),
    Answered,
}

impl OwnerChecks {
    /// Returns the latest verdict on `question`, if its check began after `since`. Queues a check
    /// if one is due.
    pub(crate) fn verdict(
        &mut self,
        now: Instant,
        question: Question,
        since: Instant,
    ) -> Option<OwnerVerdict> {
        let record = self.records.entry(question).or_default();
        record.is_needed = true;
        if record.stage == Stage::Due {
            self.last_number += 1;
            record.stage = Stage::Asked(self.last_number);
            self.unsent.push(Check { question, number: self.last_number, asked_at: now });
        }

        let (verdict, asked_at) = record.latest?;
        (asked_at > since).then_some(verdict)
    }

    /// Returns the checks to send. Each must be answered with `handle_verdict`.
    pub(crate) fn take_unsent(&mut self) -> Vec<Check> {
        take(&mut self.unsent)
    }

    /// Records the result of `check`. Returns whether it differs from the one before.
    pub(crate) fn handle_verdict(&mut self, check: Check, verdict: OwnerVerdict) -> bool {
        let Some(record) = self.records.get_mut(&check.question) else { return false };
        // A notice has overtaken the check.
        if record.stage != Stage::Asked(check.number) {
            return false;
        }

        record.stage = Stage::Answered;
        let before = record.latest.replace((verdict, check.asked_at));
        before.is_none_or(|(before, _)| before != verdict)
    }

    /// Handles the news that `member` has added `service`. Returns whether a verdict is outdated.
    pub(crate) fn handle_notice(&mut self, member: NodeId, service: &str) -> bool {
        let len_before = self.records.len();
        self.records.retain(|asked, _| asked.member != member || asked.service != service);
        self.records.len() < len_before
    }

    /// Forgets the verdicts that the last round has not needed, and lets the others be renewed.
    pub(crate) fn begin_round(&mut self, now: Instant) {
        self.records.retain(|_, record| replace(&mut record.is_needed, false));

        for record in self.records.values_mut() {
            // A member that adds the service sends a notice, so it is asked less often.
            let awaits_notice = record.latest.is_some_and(|(verdict, asked_at)| {
                verdict == OwnerVerdict::Lacks && now < asked_at + CHECK_INTERVAL
            });
            if record.stage == Stage::Answered && !awaits_notice {
                record.stage = Stage::Due;
            }
        }
    }
}

impl OwnerVerdict {
    /// Returns the verdict of a check that has ended with `result`.
    pub(crate) fn of(result: &Result<(), Status>) -> Self {
        let Err(status) = result else { return Self::Takes };
        match status.code {
            Code::UnknownMethod | Code::PermissionDenied => Self::Takes,
            Code::Unavailable if partial_outage::is_marked(status) => Self::RefusesMethod,
            Code::UnknownService => Self::Lacks,
            Code::Unavailable => Self::Unavailable,
            _ => Self::Unknown,
        }
    }
}
