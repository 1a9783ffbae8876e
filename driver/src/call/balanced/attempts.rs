//! [`Attempts`]: the machine that decides what one balanced call does next. It has no clock, sends
//! nothing and never waits. It gets the time and its [`Inputs`], and returns a [`Step`].
//!
//! ```text
//!     ┌────────────────────────── the attempt has failed ───────────────────────────┐
//!     v                                                                             │
//! choose a member ──> await its dial, ──> pause, after ──> check it, for ──> send ──┘
//!                     or pass over it     an overload      an upload
//! ```
//!
//! - An *attempt* is one try on one member, and the client limits their number.
//! - An *upload* is a streaming call that sends chunks. It cannot move once it is sent, so it first
//!   *checks* that its member has the method.
//! - A member does not *offer* a method if it lacks the method, or is still starting a part that
//!   the method needs (`docs/protocol.md` §5.5.6 and §5.5.8).
//! - A call *skips* a member that is leaving or does not offer the method. A skip is *free* if it
//!   does not count against the limit of attempts.
//!
//! [`fitness`](super::fitness) defines the other terms, and the order in which members are chosen.
//! [`failures`](super::failures) says what the status of a failed attempt means.

use std::mem::replace;
use std::time::Duration;

use chinwag_core::__driver::drain::LEAVING;
use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::rng::Rng;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::Picks;
use chinwag_core::time::{Instant, nanos};

use super::dial_wait::DialWait;
use super::failures::{Failures, is_unoffered, is_worth_another, lacks_method, may_move_key};
use super::inputs::{Dials, Inputs, Wanted};
use crate::balance::balancer::RecordAge;
use crate::base::limits::{
    BALANCED_DIAL_WAIT, RETRY_ATTEMPTS_DEFAULT, RETRY_WAIT_DOUBLINGS, RETRY_WAIT_MIN,
};

/// The number of members that a call may ask without using an attempt, because they are leaving.
/// Many members may leave at once.
const SKIPS_MAX: u32 = 32;

/// The longest round trip that a call assumes. A slower refusal shows a busy member, not a far one.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// The round trips of a dial without encryption: one for TCP, and one for the hello.
const DIAL_ROUND_TRIPS: u32 = 2;

/// The time after a subscription has found no server in which the next counts as a reopening. A
/// loop without a pause of its own reopens every 100 ms (`docs/protocol.md` §5.17).
const REOPENING_GAP_MAX: Duration = Duration::from_millis(250);

/// The state of one balanced call. Call [`poll`](Self::poll), carry out the step, and poll again.
/// After a failed `Send` or `Check`, first call [`handle_failure`](Self::handle_failure).
pub(super) struct Attempts {
    rules: Rules,
    deadline: Option<Instant>,
    stage: Stage,
    /// The members that the call does not choose again, unless an overload leaves no other.
    tried: Picks,
    counts: Counts,
    latest: Latest,
    /// `None` until an attempt has failed.
    failures: Option<Failures>,
    /// The shortest time in which a member has answered that it does not offer the method, or
    /// [`ROUND_TRIP_MAX`] if that is less.
    quickest_refusal: Duration,
    /// The members that are left to ask although they have lacked the method, the next one last.
    lacking_left: Vec<NodeId>,
    /// Whether the members with a recent record have been added to `tried`.
    has_skipped_refusers: bool,
}

/// The settings of a call that decide its retries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) kind: Kind,
    pub(super) attempts_max: u32,
    pub(super) is_by_key: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A unary call whose handler may run twice.
    Idempotent,
    /// Any other unary call, or a stream of neither of the kinds below.
    AtMostOnce,
    /// A subscription without chunks from the caller.
    Subscription,
    Upload,
}

/// The next action of a call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Send the call to this member.
    Send(NodeId),
    /// Make sure that this member has the method, and then send the upload there.
    Check(NodeId),
    /// Wait until the dial to `member` has ended, but not beyond `until`.
    AwaitDial { member: NodeId, until: Instant },
    /// Dial the members that are not dialled yet, and mark those dials as slow. One dial was, and
    /// each further one would delay another call.
    DialOthers,
    /// Wait until this time.
    Pause(Instant),
    /// Fail with this status. `None` means that there was no member to try.
    GiveUp(Option<Status>),
}

enum Stage {
    /// The next poll chooses a member. `picked` is the selector's proposal, if it has been asked.
    Choosing {
        picked: Option<NodeId>,
    },
    AwaitingDial(Box<DialWait>),
    DiallingOthers(Box<DialWait>),
    /// The next attempt goes to this member, after the pause.
    Pausing(NodeId),
}

/// The numbers of attempts.
#[derive(Default)]
struct Counts {
    /// All attempts that have begun, including the free ones.
    begun: u32,
    /// The attempts whose member was leaving.
    leaving: u32,
    /// The attempts whose member did not offer the method.
    unoffered: u32,
    /// The attempts that ended with `Overloaded`.
    overloaded: u32,
}

/// The circumstances in which the latest attempt began.
struct Latest {
    asked_at: Instant,
    was_connected: bool,
    /// Whether it asks a member with a record on behalf of the others that have one.
    is_recheck: bool,
}

impl Rules {
    /// Returns whether the call can afford to try a member that may lack the method.
    #[inline]
    pub(super) fn may_ask_again(self) -> bool {
        self.kind != Kind::Upload && self.skips_for_free()
    }

    /// Returns whether skips use no attempt. A low limit counts every member that gets the call,
    /// but one that an upload skips gets only a check.
    #[inline]
    fn skips_for_free(self) -> bool {
        self.attempts_max >= RETRY_ATTEMPTS_DEFAULT || self.kind == Kind::Upload
    }
}

impl Attempts {
    #[inline]
    pub(super) fn new(now: Instant, rules: Rules, deadline: Option<Instant>) -> Self {
        Self {
            rules,
            deadline,
            stage: Stage::Choosing { picked: None },
            tried: Picks::new(),
            counts: Counts::default(),
            latest: Latest { asked_at: now, was_connected: false, is_recheck: false },
            failures: None,
            quickest_refusal: ROUND_TRIP_MAX,
            lacking_left: Vec::new(),
            has_skipped_refusers: false,
        }
    }

    /// Records that the selector's first proposal was `Ready`, and the call has been sent there
    /// without a poll.
    #[inline]
    pub(super) fn handle_sent_at_once(&mut self) {
        self.counts.begun = 1;
        self.latest.was_connected = true;
    }

    /// Records the selector's first proposal if that was not `Ready`. Asking the selector again
    /// would advance its rotation.
    #[inline]
    pub(super) fn handle_first_pick(&mut self, picked: Option<NodeId>) {
        self.stage = Stage::Choosing { picked };
    }

    /// Records that the latest attempt has failed at `member` with `status`.
    pub(super) fn handle_failure(&mut self, member: NodeId, status: Status) {
        self.tried.push(member);
        let is_leaving = self.shows_leave(&status);
        let is_unoffered = is_unoffered(&status);
        self.counts.leaving += u32::from(is_leaving);
        self.counts.unoffered += u32::from(is_unoffered);
        if !lacks_method(&status) {
            self.lacking_left.clear();
        }

        let mut failures = Failures::new(self.failures.take(), member, status);
        if !is_leaving && !is_unoffered {
            failures.failed.push(member);
        }
        self.failures = Some(failures);
    }

    /// Returns the next step. The members that it adds to `dials` must be dialled before that.
    pub(super) fn poll(&mut self, now: Instant, inputs: &dyn Inputs, dials: &mut Dials) -> Step {
        match replace(&mut self.stage, Stage::Choosing { picked: None }) {
            Stage::Choosing { picked } => self.choose(now, picked, inputs, dials),
            Stage::AwaitingDial(wait) if inputs.is_connected(wait.member) => {
                self.admit(now, wait.member, inputs)
            }
            Stage::AwaitingDial(wait) if now >= wait.until => {
                self.stage = Stage::DiallingOthers(wait);
                Step::DialOthers
            }
            Stage::AwaitingDial(mut wait) | Stage::DiallingOthers(mut wait) => {
                match wait.pass_over(now, inputs, dials) {
                    Ok(()) => self.connect(now, wait, inputs, dials),
                    Err(fallback) => self.admit(now, fallback, inputs),
                }
            }
            Stage::Pausing(member) => self.begin(now, member, inputs),
        }
    }

    /// Returns the deadline that all attempts share.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    #[inline]
    pub(super) fn tried(&self) -> &[NodeId] {
        &self.tried
    }

    pub(super) fn last_failure(&self) -> Option<&Status> {
        self.failures.as_ref().map(|failures| &failures.last)
    }

    /// Returns whether the call is a subscription that has met a member without its method.
    pub(super) fn is_refused_subscription(&self) -> bool {
        self.rules.kind == Kind::Subscription && self.counts.unoffered > 0
    }

    /// Chooses the member for the next attempt, and goes on with it. Gives up if the call may not
    /// be retried, or no member is left.
    fn choose(
        &mut self,
        now: Instant,
        picked: Option<NodeId>,
        inputs: &dyn Inputs,
        dials: &mut Dials,
    ) -> Step {
        if let Some(failures) = &mut self.failures {
            // Decide before any wait, during which a lost member could be connected to again.
            failures.is_charged = is_charged(&failures.last, failures.member, inputs);
        }

        if let Some(Failures { last, .. }) = &self.failures {
            if !self.may_retry(now, last, inputs) {
                return self.give_up();
            }
            if is_unoffered(last) {
                // A refusal runs no handler, so its time is an estimate of the round trip.
                self.quickest_refusal = self.quickest_refusal.min(now.since(self.latest.asked_at));
            }
            if self.latest.is_recheck && lacks_method(last) && !self.has_skipped_refusers {
                self.skip_recent_refusers(inputs);
            }
        }

        let next = self.next_lacking(inputs).or_else(|| self.search(picked, inputs, dials));
        let Some(member) = next else { return self.give_up() };
        if inputs.is_connected(member) {
            return self.admit(now, member, inputs);
        }

        // Leave at least half of the remaining time for the call itself.
        let half = self.deadline.map_or(Duration::MAX, |deadline| deadline.since(now) / 2);
        let until = now + BALANCED_DIAL_WAIT.min(half);
        let wait = DialWait::new(member, until, self.tried.clone());
        self.connect(now, Box::new(wait), inputs, dials)
    }

    /// Returns whether another attempt may follow one that has failed with `last`.
    fn may_retry(&self, now: Instant, last: &Status, inputs: &dyn Inputs) -> bool {
        if !is_worth_another(last, self.rules.kind == Kind::Idempotent) {
            return false;
        }
        if self.rules.is_by_key && !may_move_key(last) {
            return false;
        }
        if self.attempts_used() >= self.rules.attempts_max {
            return false;
        }
        // A retry that is too late would only take the place of a call that can still finish.
        last.code != Code::Overloaded || !self.is_too_late(now, inputs)
    }

    /// Returns the number of attempts so far that count against the client's limit.
    fn attempts_used(&self) -> u32 {
        let Counts { begun, leaving, unoffered, .. } = self.counts;
        if self.rules.skips_for_free() { begun - leaving.min(SKIPS_MAX) - unoffered } else { begun }
    }

    /// Returns whether less time is left than any reply of the method has taken.
    fn is_too_late(&self, now: Instant, inputs: &dyn Inputs) -> bool {
        let Some(deadline) = self.deadline else { return false };
        inputs.quickest_reply().is_some_and(|quickest| deadline.since(now) < quickest)
    }

    /// Adds the members with a recent record to `tried`, because they would have sent a notice if
    /// they had the method now. A stale record may have missed its notice.
    fn skip_recent_refusers(&mut self, inputs: &dyn Inputs) {
        self.has_skipped_refusers = true;

        // The caller's fallback needs one `UnknownMethod`, if any member would answer that.
        let failures = self.failures.as_ref();
        let mut needs_answer = failures.is_some_and(|failures| failures.unknown_method.is_none());
        for member in inputs.lacking_in_reverse().into_iter().rev() {
            let Some(record) = inputs.record(member) else { continue };
            if record.has_service && needs_answer && !inputs.is_silent(member) {
                needs_answer = false;
            } else if record.age == RecordAge::Recent {
                self.tried.push(member);
            }
        }
    }

    /// Takes the next member from `lacking_left` that is untried and not silent.
    fn next_lacking(&mut self, inputs: &dyn Inputs) -> Option<NodeId> {
        while let Some(member) = self.lacking_left.pop() {
            if !self.tried.contains(&member) && !inputs.is_silent(member) {
                return Some(member);
            }
        }
        None
    }

    /// Returns the best member that the call has not tried. After `Overloaded` it may return to one
    /// that it has tried, if the others are less likely to serve it.
    fn search(
        &mut self,
        mut picked: Option<NodeId>,
        inputs: &dyn Inputs,
        dials: &mut Dials,
    ) -> Option<NodeId> {
        // The cause of a failure may affect a whole data centre (`docs/protocol.md` §5.5.13).
        if let Some(Failures { failed, .. }) = &self.failures
            && !failed.is_empty()
            && let Some(member) = inputs.choose_elsewhere(failed, &self.tried, dials)
        {
            return Some(member);
        }

        if self.last_failure().is_some_and(|last| last.code == Code::Overloaded) {
            let wanted = Wanted::NoWorseThanOverloaded;
            if let Some(choice) = inputs.choose(picked.take(), &self.tried, wanted, dials) {
                return Some(choice.member);
            }
            self.tried.clear();
        }

        let choice = inputs.choose(picked, &self.tried, Wanted::Any, dials)?;
        if choice.fitness.is_lacking() {
            // No better member is left. A search for each of these would take quadratic time.
            self.lacking_left = inputs.lacking_in_reverse();
        }
        Some(choice.member)
    }

    /// Goes on with the member of `wait` if it is connected, or waits for its dial. Passes over
    /// members whose last dial was slow or has failed, because no call waits for their next one.
    fn connect(
        &mut self,
        now: Instant,
        mut wait: Box<DialWait>,
        inputs: &dyn Inputs,
        dials: &mut Dials,
    ) -> Step {
        loop {
            let DialWait { member, until, .. } = *wait;
            match inputs.reach(member) {
                // An attempt at a member that is gone fails at once, and says why.
                None | Some(Reach::Connected) => return self.admit(now, member, inputs),
                Some(Reach::Untried) => {
                    dials.push(member);
                    self.stage = Stage::AwaitingDial(wait);
                    return Step::AwaitDial { member, until };
                }
                Some(Reach::Slow | Reach::Failed) => {}
            }

            if let Err(fallback) = wait.pass_over(now, inputs, dials) {
                return self.admit(now, fallback, inputs);
            }
        }
    }

    /// Begins an attempt at `member`. A retry must first be in time and within the budget, and
    /// pauses after an overload.
    fn admit(&mut self, now: Instant, member: NodeId, inputs: &dyn Inputs) -> Step {
        let Some(Failures { last, is_charged, .. }) = &self.failures else {
            return self.begin(now, member, inputs);
        };

        // At its deadline, the call would no longer know that no handler has run, nor why.
        if is_unoffered(last) && self.is_too_far(now, member, inputs) {
            return self.give_up();
        }
        if *is_charged && !inputs.take_retry() {
            return self.give_up();
        }
        if last.code != Code::Overloaded {
            return self.begin(now, member, inputs);
        }

        self.counts.overloaded += 1;
        let until = now + backoff(self.counts.overloaded, inputs.seed());
        if self.deadline.is_some_and(|deadline| until >= deadline) {
            return self.give_up();
        }
        self.stage = Stage::Pausing(member);
        Step::Pause(until)
    }

    /// Returns whether an answer of `member` would probably come after the deadline.
    fn is_too_far(&self, now: Instant, member: NodeId, inputs: &dyn Inputs) -> bool {
        let Some(deadline) = self.deadline else { return false };

        let round_trip = inputs.round_trip(member).unwrap_or(self.quickest_refusal);
        let round_trips = if inputs.is_connected(member) { 1 } else { 1 + DIAL_ROUND_TRIPS };
        let expected = round_trip * round_trips;
        deadline.since(now) < expected + expected / 4
    }

    fn begin(&mut self, now: Instant, member: NodeId, inputs: &dyn Inputs) -> Step {
        self.counts.begun += 1;
        self.latest = Latest {
            asked_at: now,
            was_connected: inputs.is_connected(member),
            is_recheck: self.asks_one_refuser(now, inputs) && inputs.record(member).is_some(),
        };
        if self.rules.kind == Kind::Upload { Step::Check(member) } else { Step::Send(member) }
    }

    /// Returns whether one member with a record is asked on behalf of all with a recent one.
    fn asks_one_refuser(&self, now: Instant, inputs: &dyn Inputs) -> bool {
        match self.rules.kind {
            Kind::Upload => true,
            // A loop that misses a new server finds it with its next opening.
            Kind::Subscription => {
                inputs.no_server_at().is_some_and(|at| now < at + REOPENING_GAP_MAX)
            }
            // The call would miss a server whose notice is still on its way.
            Kind::Idempotent | Kind::AtMostOnce => false,
        }
    }

    /// Returns whether `status` shows that the member is leaving. A member that is merely not ready
    /// uses an attempt, so that an outage of all members does not multiply the calls.
    fn shows_leave(&self, status: &Status) -> bool {
        match status.code {
            // The member's connection has gone away under the call, and no other could be made.
            Code::Unavailable | Code::PeerGone if status.never_sent() => self.latest.was_connected,
            Code::Unavailable => status.message == LEAVING && !status.may_have_run(),
            _ => false,
        }
    }

    fn give_up(&mut self) -> Step {
        Step::GiveUp(self.failures.take().map(Failures::into_status))
    }
}

/// Returns whether the retry of an attempt that has failed at `member` with `status` is charged to
/// the budget (`docs/protocol.md` §5.5.11). The budget keeps retries from adding to the work of
/// busy members. A refusal was no work, and the work of a lost member must be done by another.
fn is_charged(status: &Status, member: NodeId, inputs: &dyn Inputs) -> bool {
    // The code cannot show a lost member, because a handler can return `ConnectionLost` too.
    status.code == Code::Overloaded || (status.may_have_run() && inputs.is_still_connected(member))
}

/// Returns a random wait before a retry. Its upper bound doubles, up to a limit, with `overloaded`,
/// the number of attempts that ended with `Overloaded`. It is random so that callers that were
/// refused together do not retry together.
fn backoff(overloaded: u32, seed: u64) -> Duration {
    let most = RETRY_WAIT_MIN * (1 << (overloaded - 1).min(RETRY_WAIT_DOUBLINGS));
    Duration::from_nanos(Rng::new(seed).below_u64(nanos(most)))
}

#[cfg(test)]
mod tests;
