//! The oracle for calls: it checks a [`History`] against the seven promises of `docs/rpc.md`.
//!
//! Every failure and every lost message needs an *excuse*: a recorded circumstance, such as a
//! crash, in which the promises allow it. `excuses` has those for failed calls and sends, and
//! `messages` has those for lost messages and failed flushes.

mod calls;
mod excuses;
mod messages;

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use chinwag_tests::log::Log;

use super::op::Op;
use super::plan::Plan;
use super::record::History;

/// A property that every history must have. The first seven are the promises, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    AcceptedMessagesBeginOnceAndInOrder,
    FailedSendsHaveSentNothing,
    FlushAndLogReportEveryLoss,
    FailuresHaveAnExcuse,
    LeavesFinishAcceptedWork,
    OverloadKeepsSuccessesNearCapacity,
    SlowWorkDelaysNoOtherWork,
    StatusIsTruthful,
    DroppedCallsAreNotSent,
    RemovedServicesBeginNothing,
    BytesArriveWhole,
    EffectsFollowTheirCauses,
    EverythingEndsAndIsFreed,
    TheProgramDidSomething,
}

/// The rules that a history breaks, each with descriptions of its violations.
pub(super) struct Verdict {
    broken: BTreeMap<Rule, Vec<String>>,
    /// A description of the plan, the episodes and the leaves, for the failure message.
    setting: String,
}

impl Verdict {
    pub(super) fn breaks(&self, rule: Rule) -> bool {
        self.broken.contains_key(&rule)
    }

    #[track_caller]
    pub(super) fn assert_kept(&self) {
        assert!(self.broken.is_empty(), "{self}");
    }
}

impl Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", self.broken.keys())?;
        for (rule, cases) in &self.broken {
            writeln!(f, "  {rule:?}, {} times:", cases.len())?;
            cases.iter().take(2).try_for_each(|case| writeln!(f, "    {case}"))?;
        }
        f.write_str(&self.setting)
    }
}

pub(super) fn judge(history: &History, plan: &Plan, warnings: &Log) -> Verdict {
    let mut checker = Checker { history, plan, broken: BTreeMap::new() };
    checker.judge_calls();
    checker.judge_messages(warnings);
    for damage in &history.damage {
        checker.find(Rule::BytesArriveWhole, damage);
    }
    for disorder in &history.disorders {
        checker.find(Rule::EffectsFollowTheirCauses, disorder);
    }
    for remains in &history.remains {
        checker.find(Rule::EverythingEndsAndIsFreed, remains);
    }
    for op in history.ops.iter().filter(|op| !op.is_over()) {
        checker
            .find(Rule::EverythingEndsAndIsFreed, format_args!("it or its handler goes on: {op}"));
    }
    let handled = history.ops.iter().filter(|op| op.is_ok() && op.begun().is_some()).count();
    if handled < 200 {
        checker.find(Rule::TheProgramDidSomething, format_args!("{handled} operations succeeded"));
    }
    Verdict { broken: checker.broken, setting: setting(history, plan) }
}

fn setting(history: &History, plan: &Plan) -> String {
    let Plan { rpc, held_max, .. } = plan;
    let (slots, budget) = (rpc.in_flight_max, rpc.request_budget);
    let mut text = format!("  in_flight_max {slots}, request_budget {budget}, held {held_max:?}\n");
    for burst in &plan.bursts {
        text += &format!("  burst {:.3?}\n", burst.incidents);
    }
    for episode in &history.episodes {
        text += &format!("  {:.4?} {:?}\n", episode.time, episode.trouble);
    }
    for (id, run) in history.runs.iter().enumerate() {
        if let Some(left) = run.left {
            text += &format!("  run {id} on host {} has left at {:.4?}\n", run.host, left.time);
        }
    }
    text
}

struct Checker<'a> {
    history: &'a History,
    plan: &'a Plan,
    broken: BTreeMap<Rule, Vec<String>>,
}

impl Checker<'_> {
    fn find(&mut self, rule: Rule, case: impl Display) {
        self.broken.entry(rule).or_default().push(case.to_string());
    }

    fn require(&mut self, holds: bool, rule: Rule, otherwise: &str, op: &Op) {
        if !holds {
            self.find(rule, format_args!("{otherwise}: {op}"));
        }
    }
}
