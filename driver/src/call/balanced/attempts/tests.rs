use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use super::Kind::*;
use super::*;
use crate::call::balanced::fitness::Fitness::{self, *};
use crate::call::balanced::inputs::{Accepts, Choice, Record};

/// The time that each answer and each successful dial takes.
const ROUND_TRIP: Duration = Duration::from_millis(100);

/// The way in which a member ends each attempt.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Reply,
    /// It fails, and no handler has run.
    Refuse(Code),
    /// It fails, and its handler may have run.
    Fail(Code),
    /// Its connection ends while its handler runs.
    Crash,
    Leave,
    /// Its dial never ends, so the call is never sent.
    Hang,
}

use Answer::*;

const LACK: Answer = Refuse(Code::UnknownService);
const OLD: Answer = Refuse(Code::UnknownMethod);
const BUSY: Answer = Refuse(Code::Overloaded);
const LOST: Answer = Fail(Code::ConnectionLost);

/// Members with ids from 1 on, which the selector proposes in that order.
struct Members {
    members: RefCell<Vec<(Fitness, Answer)>>,
    retries_left: Cell<u32>,
}

fn index_of(member: NodeId) -> usize {
    usize::try_from(member.get() - 1).expect("few")
}

impl Members {
    fn get(&self, member: NodeId) -> (Fitness, Answer) {
        self.members.borrow()[index_of(member)]
    }

    fn fitness(&self, member: NodeId) -> Fitness {
        let (fitness, _) = self.get(member);
        fitness
    }

    fn set_fitness(&self, member: NodeId, new: Fitness) {
        let (fitness, _) = &mut self.members.borrow_mut()[index_of(member)];
        *fitness = new;
    }

    fn ids(&self) -> Vec<NodeId> {
        (1..).map(NodeId::new).take(self.members.borrow().len()).collect()
    }

    fn best(&self, passed: &[NodeId], mut accepts: impl FnMut(NodeId) -> bool) -> Option<Choice> {
        let mut avoided = Vec::new();
        for member in self.ids().into_iter().filter(|id| !passed.contains(id) && accepts(*id)) {
            let choice = Choice { member, fitness: self.fitness(member) };
            if !choice.fitness.is_avoided() || choice.fitness == Unreachable {
                return Some(choice);
            }
            avoided.push(choice);
        }
        avoided.into_iter().min_by_key(|choice| choice.fitness)
    }
}

impl Inputs for Members {
    fn choose(
        &self,
        _: Option<NodeId>,
        tried: &[NodeId],
        wanted: Wanted,
        _: &mut Dials,
    ) -> Option<Choice> {
        self.best(tried, |id| wanted == Wanted::Any || !self.fitness(id).is_worse_than_overloaded())
    }

    fn choose_if(
        &self,
        passed: &[NodeId],
        accepts: Accepts<'_>,
        dials: &mut Dials,
    ) -> Option<NodeId> {
        Some(self.best(passed, |id| accepts(id, dials))?.member)
    }

    /// All members are in one data centre.
    fn choose_elsewhere(&self, _: &[NodeId], _: &[NodeId], _: &mut Dials) -> Option<NodeId> {
        None
    }

    fn lacking_in_reverse(&self) -> Vec<NodeId> {
        self.ids().into_iter().rev().filter(|id| self.record(*id).is_some()).collect()
    }

    /// A record is stale if its member has the method by now.
    fn record(&self, member: NodeId) -> Option<Record> {
        let (fitness, answer) = self.get(member);
        let age = if answer == Reply { RecordAge::Stale } else { RecordAge::Recent };
        fitness.is_lacking().then_some(Record { age, has_service: answer == OLD })
    }

    /// A subscription has found no server just before the call.
    fn no_server_at(&self) -> Option<Instant> {
        Some(Instant::ZERO)
    }

    fn is_silent(&self, member: NodeId) -> bool {
        self.fitness(member) == Silent
    }

    fn is_connected(&self, member: NodeId) -> bool {
        self.reach(member) == Some(Reach::Connected)
    }

    fn is_still_connected(&self, member: NodeId) -> bool {
        let (_, answer) = self.get(member);
        self.is_connected(member) && answer != Crash
    }

    fn reach(&self, member: NodeId) -> Option<Reach> {
        Some(match self.get(member) {
            (NotDialled, _) => Reach::Untried,
            (Unreachable, Hang) => Reach::Slow,
            (Unreachable, _) => Reach::Failed,
            _ => Reach::Connected,
        })
    }

    fn round_trip(&self, _: NodeId) -> Option<Duration> {
        None
    }

    fn quickest_reply(&self) -> Option<Duration> {
        Some(ROUND_TRIP)
    }

    fn take_retry(&self) -> bool {
        self.retries_left.replace(self.retries_left.get().saturating_sub(1)) > 0
    }

    fn seed(&self) -> u64 {
        1
    }
}

#[derive(Clone, Copy, Debug)]
struct Call {
    kind: Kind,
    attempts_max: u32,
    is_by_key: bool,
    timeout_ms: u64,
    /// The retries that the budget allows.
    retries: u32,
}

const CALL: Call =
    Call { kind: AtMostOnce, attempts_max: 3, is_by_key: false, timeout_ms: 5_000, retries: 100 };
const IDEMPOTENT: Call = Call { kind: Idempotent, ..CALL };
const BY_KEY: Call = Call { is_by_key: true, ..CALL };
const SUBSCRIPTION: Call = Call { kind: Subscription, ..CALL };
const UPLOAD: Call = Call { kind: Upload, ..CALL };

/// Carries out the steps of `call`, and returns them as text.
fn run(call: Call, members: &[(Fitness, Answer)]) -> String {
    let members = Members { members: members.to_vec().into(), retries_left: call.retries.into() };
    let mut now = Instant::ZERO;
    let rules =
        Rules { kind: call.kind, attempts_max: call.attempts_max, is_by_key: call.is_by_key };
    let mut attempts =
        Attempts::new(now, rules, Some(now + Duration::from_millis(call.timeout_ms)));

    let mut steps = Vec::new();
    loop {
        let mut dials = Dials::new();
        let step = attempts.poll(now, &members, &mut dials);
        steps.extend(BTreeSet::from_iter(dials).iter().map(|id| format!("dial {}", id.get())));
        steps.push(describe(now, &step));

        match step {
            Step::Send(member) | Step::Check(member) => {
                let (_, answer) = members.get(member);
                let Some(status) = status_of(answer) else { return steps.join(", ") };
                now = now + ROUND_TRIP;
                attempts.handle_failure(member, status);
            }
            Step::AwaitDial { member, until } if members.get(member) == (NotDialled, Hang) => {
                now = until;
                members.set_fitness(member, Unreachable);
            }
            Step::AwaitDial { member, .. } => {
                now = now + ROUND_TRIP;
                members.set_fitness(member, Ready);
            }
            Step::DialOthers => {}
            Step::Pause(until) => now = until,
            Step::GiveUp(_) => return steps.join(", "),
        }
    }
}

fn describe(now: Instant, step: &Step) -> String {
    match step {
        Step::Send(member) => format!("send {}", member.get()),
        Step::Check(member) => format!("check {}", member.get()),
        Step::AwaitDial { until, .. } => format!("await it for {:?}", until.since(now)),
        Step::DialOthers => "dial others".into(),
        Step::Pause(_) => "pause".into(),
        Step::GiveUp(None) => "no member".into(),
        Step::GiveUp(Some(status)) if status.may_have_run() => format!("{:?}, ran", status.code),
        Step::GiveUp(Some(status)) => format!("{:?}", status.code),
    }
}

fn status_of(answer: Answer) -> Option<Status> {
    match answer {
        Reply => None,
        Refuse(code) => Some(Status::never_ran(code, "")),
        Fail(code) => Some(Status::new(code, "").having_run()),
        Crash => status_of(LOST),
        Leave => Some(Status::never_ran(Code::Unavailable, LEAVING)),
        Hang => Some(Status::unsent(Code::Unavailable, "")),
    }
}

/// A call, the members, and the expected steps.
type Row<'a> = (Call, &'a [(Fitness, Answer)], &'a str);

fn check(table: &[Row<'_>]) {
    for (call, members, expected) in table {
        assert_eq!(run(*call, members), *expected, "{call:?} to {members:?}");
    }
}

#[test]
fn a_failed_call_is_retried_within_its_attempts_and_the_budget() {
    let lost = [(Ready, LOST); 4];
    let down = (Ready, Refuse(Code::Unavailable));
    check(&[
        (CALL, &[], "no member"),
        (CALL, &[(Ready, Reply)], "send 1"),
        (CALL, &lost, "send 1, ConnectionLost, ran"),
        (IDEMPOTENT, &lost, "send 1, send 2, send 3, ConnectionLost, ran"),
        (Call { retries: 1, ..IDEMPOTENT }, &lost, "send 1, send 2, ConnectionLost, ran"),
        (Call { retries: 0, ..CALL }, &[down; 4], "send 1, send 2, send 3, Unavailable"),
        (IDEMPOTENT, &[(Ready, LOST), down], "send 1, send 2, Unavailable, ran"),
        (CALL, &[down, (Ready, LACK)], "send 1, send 2, Unavailable"),
    ]);
}

/// §5.5.10.
#[test]
fn a_key_moves_only_if_its_owner_is_absent_or_overloaded() {
    let after = |answer| [(Ready, answer), (Ready, Reply)];
    check(&[
        (BY_KEY, &after(LACK), "send 1, send 2"),
        (BY_KEY, &after(Leave), "send 1, send 2"),
        (BY_KEY, &after(Refuse(Code::PeerGone)), "send 1, send 2"),
        (BY_KEY, &after(Refuse(Code::ConnectionLost)), "send 1, send 2"),
        (BY_KEY, &after(BUSY), "send 1, pause, send 2"),
        (Call { kind: Idempotent, ..BY_KEY }, &after(Crash), "send 1, send 2"),
        (BY_KEY, &after(OLD), "send 1, UnknownMethod"),
        (Call { kind: Upload, ..BY_KEY }, &after(OLD), "check 1, UnknownMethod"),
        (BY_KEY, &after(Refuse(Code::SchemaMismatch)), "send 1, SchemaMismatch"),
        (BY_KEY, &after(Refuse(Code::AppError)), "send 1, AppError"),
        (BY_KEY, &after(Refuse(Code::Internal)), "send 1, Internal"),
    ]);
}

/// §5.5.11.
#[test]
fn a_retry_is_charged_only_if_its_member_is_busy_or_has_worked_in_vain() {
    let broke = Call { retries: 0, ..IDEMPOTENT };
    let after = |answer| [(Ready, answer), (Ready, Reply)];
    check(&[
        (broke, &after(BUSY), "send 1, Overloaded"),
        (broke, &after(LOST), "send 1, ConnectionLost, ran"),
        (broke, &after(Crash), "send 1, send 2"),
        (broke, &after(Refuse(Code::ConnectionLost)), "send 1, send 2"),
        (broke, &after(Refuse(Code::SchemaMismatch)), "send 1, send 2"),
        (broke, &after(Refuse(Code::AppError)), "send 1, send 2"),
    ]);
}

/// §5.5.12.
#[test]
fn a_missing_method_is_reported_rather_than_an_absent_member() {
    for (other, expected) in [
        (LACK, "UnknownMethod"),
        (Refuse(Code::Unavailable), "UnknownMethod"),
        (Refuse(Code::PeerGone), "UnknownMethod"),
        (Refuse(Code::SchemaMismatch), "SchemaMismatch"),
        (Refuse(Code::AppError), "AppError"),
        (Fail(Code::PeerGone), "PeerGone, ran"),
    ] {
        for answers in [[OLD, other], [other, OLD]] {
            let steps = run(IDEMPOTENT, &answers.map(|answer| (Ready, answer)));
            assert_eq!(steps, format!("send 1, send 2, {expected}"), "{answers:?}");
        }
    }
    check(&[(BY_KEY, &[(Ready, BUSY), (Ready, OLD)], "send 1, pause, send 2, Overloaded")]);
}

#[test]
fn skips_are_free_unless_the_limit_is_low_and_end_before_the_deadline() {
    let late = [(Ready, LACK), (Ready, Leave), (Ready, LACK), (Ready, Reply)];
    let hasty = Call { timeout_ms: 300, ..CALL };
    check(&[
        (CALL, &late, "send 1, send 2, send 3, send 4"),
        (Call { attempts_max: 2, ..CALL }, &late, "send 1, send 2, Unavailable"),
        (Call { attempts_max: 1, ..UPLOAD }, &late, "check 1, check 2, check 3, check 4"),
        (hasty, &[(Ready, LACK); 4], "send 1, send 2, UnknownService"),
    ]);

    let steps = run(Call { timeout_ms: 60_000, ..CALL }, &[(Ready, Leave); 50]);
    assert!(steps.ends_with("send 35, Unavailable"), "{steps}");
}

#[test]
fn members_with_a_record_are_asked_last_and_only_one_by_an_upload_or_a_subscription() {
    let costly = (LackingAtACost, LACK);
    let old = (LackingAtACost, OLD);
    check(&[
        (CALL, &[(Lacking, LACK), (Lacking, Reply), (Ready, LACK)], "send 3, send 1, send 2"),
        (CALL, &[(Silent, Reply), (Lacking, LACK)], "send 2, send 1"),
        (UPLOAD, &[costly; 3], "check 1, UnknownService"),
        (UPLOAD, &[costly, costly, (Ready, LACK)], "check 3, check 1, UnknownService"),
        (UPLOAD, &[costly, costly, (Silent, Reply)], "check 1, check 3"),
        (UPLOAD, &[costly, costly, (LackingAtACost, Reply)], "check 1, check 3"),
        (UPLOAD, &[costly, costly, old, old], "check 1, check 3, UnknownMethod"),
        (UPLOAD, &[old, costly, old], "check 1, UnknownMethod"),
        (SUBSCRIPTION, &[(Lacking, LACK); 3], "send 1, UnknownService"),
    ]);
}

#[test]
fn an_overloaded_call_pauses_and_may_return_to_its_member() {
    let always_first = "send 1, pause, send 1, pause, send 1, Overloaded";
    check(&[
        (CALL, &[(Ready, BUSY), (Ready, Reply)], "send 1, pause, send 2"),
        (CALL, &[(Ready, BUSY), (Ejected, Reply)], "send 1, pause, send 2"),
        (CALL, &[(Ready, BUSY), (Lacking, Reply), (Silent, Reply)], always_first),
        (Call { retries: 0, ..CALL }, &[(Ready, BUSY); 2], "send 1, Overloaded"),
        (Call { timeout_ms: 199, ..CALL }, &[(Ready, BUSY); 2], "send 1, Overloaded"),
    ]);
}

#[test]
fn a_pause_does_not_reach_the_deadline() {
    let members = Members { members: vec![(Ready, BUSY)].into(), retries_left: 1.into() };
    let first = NodeId::new(1);
    let rules = Rules { kind: AtMostOnce, attempts_max: 3, is_by_key: false };
    let mut attempts = Attempts::new(Instant::ZERO, rules, Some(Instant::ZERO));
    attempts.handle_sent_at_once();
    attempts.handle_failure(first, Status::never_ran(Code::Overloaded, ""));
    assert_matches!(attempts.admit(Instant::ZERO, first, &members), Step::GiveUp(Some(_)));
}

#[test]
fn a_call_awaits_only_a_first_dial_and_only_briefly() {
    let down = (Unreachable, Refuse(Code::Unavailable));
    let slow = (NotDialled, Hang);
    let once = Call { attempts_max: 1, timeout_ms: 600, ..CALL };
    check(&[
        (CALL, &[(NotDialled, Reply), (Ready, Reply)], "dial 1, await it for 1s, send 1"),
        (CALL, &[down, (Silent, Reply)], "dial 1, send 2"),
        (CALL, &[down, (NotDialled, Reply)], "dial 1, dial 2, await it for 1s, send 2"),
        (
            CALL,
            &[slow, (NotDialled, Reply), (Ejected, Reply)],
            "dial 1, await it for 1s, dial others, dial 1, dial 2, send 3",
        ),
        (once, &[down; 2], "dial 1, dial 2, send 1, Unavailable"),
        (
            once,
            &[down, slow],
            "dial 1, dial 2, await it for 300ms, dial others, dial 2, send 2, Unavailable",
        ),
    ]);
}

#[test]
fn waits_spread_over_a_time_that_doubles_up_to_a_limit() {
    for (overloaded, times) in [(1, 1), (2, 2), (3, 4), (99, 1 << RETRY_WAIT_DOUBLINGS)] {
        let most = nanos(RETRY_WAIT_MIN * times);
        let tenths = (0..200).map(|seed| nanos(backoff(overloaded, seed)) * 10 / most);
        assert!(BTreeSet::from_iter(tenths).into_iter().eq(0..10));
    }
}

#[test]
fn only_what_another_member_may_do_is_tried_there() {
    let ran = |code| Status::new(code, "");
    let never_ran = |code| Status::never_ran(code, "");
    for (status, plain, idempotent) in [
        (ran(Code::AppError), false, false),
        (ran(Code::Internal), false, false),
        (ran(Code::ConnectionLost), false, true),
        (ran(Code::PeerGone), false, true),
        (never_ran(Code::PeerGone), true, true),
        (never_ran(Code::Overloaded), true, true),
        (ran(Code::Overloaded), false, true),
        (ran(Code::UnknownService), true, true),
        (ran(Code::UnknownMethod), true, true),
        (ran(Code::SchemaMismatch), true, true),
        (ran(Code::Unavailable), true, true),
        (never_ran(Code::AppError), true, true),
        (never_ran(Code::TooLarge), false, false),
        (never_ran(Code::DeadlineExceeded), false, false),
        (ran(Code::Cancelled), false, false),
    ] {
        assert_eq!(is_worth_another(&status, false), plain, "{status:?}");
        assert_eq!(is_worth_another(&status, true), idempotent, "{status:?}, idempotent");
    }
}
