//! [`Attempts`]: decides whether a failed balanced call is retried.
//!
//! A member does not *offer* a method if it lacks the method, or is still setting it up
//! (`docs/protocol.md` §5.5.6 and §5.5.8).
//!
//! An *attempt* is one try on one member, and the client limits their number. A call *skips* a
//! member that is leaving or does not offer the method. A skip is *free* if it does not count
//! against that limit.

use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::rng::Rng;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::Picks;
use chinwag_core::time::{Instant, Now, nanos};

use super::Balanced;
use super::chooser::{Attempt, Chooser};
use crate::base::limits::{RETRY_WAIT_DOUBLINGS, RETRY_WAIT_MIN};
use crate::base::runtime::{Alarm, Runtime};
use crate::call::observed::CallName;
use crate::call::target::OutboundRequest;
use crate::message::member_fault;
use crate::serve::inbound::LEAVING;
use crate::serve::needs::is_set_up_refusal;

/// The number of members that a call may ask without using an attempt, because they are leaving.
/// Many members may leave at once.
const SKIPS_MAX: u32 = 32;

/// The longest round trip that a call assumes. A slower refusal shows a busy member, not a far one.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// The retry state of one balanced call: its deadline, the members tried, and how they failed.
pub(super) struct Attempts {
    pub(super) deadline: Option<Instant>,
    pub(super) tried: Picks,
    /// The selector's pick for the first attempt, if that could not begin at once.
    picked: Option<NodeId>,
    /// The number of attempts begun, including the free ones.
    count: u32,
    /// Whether the call keeps its attempt when a member refuses it because that member is leaving
    /// or does not offer the method.
    skips_for_free: bool,
    /// The number of attempts whose member was leaving.
    skipped: u32,
    /// The number of attempts whose member did not offer the method.
    unoffered: u32,
    /// The start of the latest attempt.
    asked_at: Instant,
    /// The shortest time in which a member has answered that it does not offer the method, or
    /// [`ROUND_TRIP_MAX`] if that is less.
    quickest_refusal: Duration,
    /// The members that are left to ask although they have lacked the method, the next one last.
    lacking_left: Vec<NodeId>,
    /// Whether the member of the last attempt was connected when it was chosen.
    was_connected: bool,
    is_upload: bool,
    /// Whether the member of an upload's last attempt had lacked the method before.
    had_record: bool,
    /// The number of attempts that ended with `Overloaded`.
    overloaded: u32,
    /// The status of the last attempt.
    last: Status,
    /// The latest status before `last` that does not merely say that a member lacks the method.
    earlier: Option<Box<Status>>,
    /// Whether the last attempt failed with a status that must not be retried.
    is_final: bool,
    /// Whether a handler may have run in any attempt.
    may_have_run: bool,
}

impl Attempts {
    /// Returns the retry state for a new call.
    pub(super) fn begin<S>(client: &Balanced<S>, now: Now) -> Self {
        Self {
            deadline: client.target.deadline(now.mono),
            tried: Picks::new(),
            picked: None,
            count: 0,
            skips_for_free: client.skips_for_free(),
            skipped: 0,
            unoffered: 0,
            asked_at: now.mono,
            quickest_refusal: ROUND_TRIP_MAX,
            lacking_left: Vec::new(),
            was_connected: false,
            is_upload: false,
            had_record: false,
            overloaded: 0,
            // This is only a placeholder. If no member is tried, `give_up` builds its own error.
            last: Status::unsent(Code::Unavailable, String::new()),
            earlier: None,
            is_final: false,
            may_have_run: false,
        }
    }

    /// Begins a streaming call that sends chunks. It asks each member for the method before it
    /// sends the call, so a member that it skips never uses an attempt.
    pub(super) fn begin_upload<S>(client: &Balanced<S>, now: Now) -> Self {
        Self { skips_for_free: true, is_upload: true, ..Self::begin(client, now) }
    }

    /// Begins the first attempt if that needs no search. Otherwise [`Attempts::next`] does.
    pub(super) fn first<'a>(&mut self, chooser: &'a Chooser<'_>, now: Now) -> Option<Attempt<'a>> {
        match chooser.begin_at_once(now) {
            Ok(attempt) => {
                self.count = 1;
                self.was_connected = true;
                Some(attempt)
            }
            Err(picked) => {
                self.picked = picked;
                None
            }
        }
    }

    /// Returns the member for the next attempt. For a retry, first charges the retry budget and
    /// backs off, where the last status requires it. Returns `None` if the last failure is final,
    /// or if attempts, members, budget or time have run out.
    pub(super) async fn next<S>(
        &mut self,
        client: &Balanced<S>,
        chooser: &Chooser<'_>,
    ) -> Option<NodeId> {
        if self.is_final || self.count - self.free_count() >= client.attempts {
            return None;
        }
        // A retry that is too late would only take the place of a call that can still finish.
        if self.last.code == Code::Overloaded && chooser.is_too_late(self.deadline) {
            return None;
        }
        if is_unoffered(&self.last) {
            // A refusal runs no handler, so its time is an estimate of the round trip.
            let took = chooser.now().mono.since(self.asked_at);
            self.quickest_refusal = self.quickest_refusal.min(took);
        }

        // The other members with a record would have sent a notice if they had the method.
        if self.is_upload && self.had_record && lacks_method(&self.last) {
            self.tried.extend(chooser.lacking_members());
        }

        let picked = self.picked.take();
        let Self { last, tried, lacking_left, deadline, .. } = self;
        let member = chooser.choose_for(last, picked, tried, lacking_left, *deadline).await?;
        if self.would_outlast_deadline(chooser, member) {
            return None;
        }

        if self.count > 0 {
            let counters = &client.target.shared.links.counters;
            if is_charged(&self.last) && !chooser.retries.withdraw() {
                counters.retries_unaffordable.add(1);
                return None;
            }
            if self.last.code == Code::Overloaded {
                self.overloaded += 1;
                if !pause(&*client.target.shared.node.runtime, self.overloaded, self.deadline).await
                {
                    return None;
                }
            }
            counters.retries.add(1);
            tracing::debug!(
                target: "chinwag::call",
                %member, status = %self.last, "the call is tried on another member"
            );
        }

        self.count += 1;
        self.asked_at = chooser.now().mono;
        self.was_connected = chooser.is_connected(member);
        self.had_record = self.is_upload && chooser.has_record(member);
        Some(member)
    }

    /// Returns the number of attempts so far that do not count against the client's limit.
    #[inline]
    fn free_count(&self) -> u32 {
        if self.skips_for_free { self.skipped.min(SKIPS_MAX) + self.unoffered } else { 0 }
    }

    /// Returns whether the search for a member that offers the method must end before `member`. At
    /// its deadline, the call would no longer know that no handler has run, nor why.
    fn would_outlast_deadline(&self, chooser: &Chooser<'_>, member: NodeId) -> bool {
        let Some(deadline) = self.deadline else { return false };
        is_unoffered(&self.last) && chooser.is_too_far(member, self.quickest_refusal, deadline)
    }

    /// Records that the latest attempt has failed with `status`.
    pub(super) fn fail(&mut self, status: Status, is_idempotent: bool) {
        self.may_have_run |= status.may_have_run();
        self.is_final = !is_worth_another(&status, is_idempotent);
        self.skipped += u32::from(self.is_skip(&status));
        self.unoffered += u32::from(is_unoffered(&status));
        if !lacks_method(&status) {
            self.lacking_left.clear();
        }

        let before = std::mem::replace(&mut self.last, status);
        if self.count > 1 && !lacks_method(&before) {
            self.earlier = Some(Box::new(before));
        }
    }

    /// Returns whether `status` shows that the member is leaving. The refusal of a condition other
    /// than the set-up uses an attempt, so that an outage of all members does not multiply the
    /// calls.
    fn is_skip(&self, status: &Status) -> bool {
        match status.code {
            // The member's connection has gone away under the call, and no other could be made.
            Code::Unavailable | Code::PeerGone if status.never_sent() => self.was_connected,
            Code::Unavailable => status.message == LEAVING && !status.may_have_run(),
            _ => false,
        }
    }

    /// Returns the error of the whole call: the last attempt's status, marked as "may have run" if
    /// a handler may have run in any attempt. Yields now and then, so that a loop of failing calls
    /// does not block the thread.
    pub(super) async fn give_up<S>(
        self,
        client: &Balanced<S>,
        request: &OutboundRequest,
    ) -> Status {
        client.target.shared.node.quick_calls.extend().await;

        // No member was chosen, so no attempt has left a status.
        if self.count == 0 {
            let life = &client.target.shared.node.life;
            let why = if life.is_closed() { life.why_closed() } else { "there is no other member" };
            let status = Status::unsent(Code::Unavailable, why);
            CallName::new(request, None).report_failure(&status);
            return status;
        }

        let status = match self.earlier {
            // A member that is still starting must not hide why the others have failed.
            Some(earlier) if lacks_method(&self.last) && !self.is_final => *earlier,
            _ => self.last,
        };
        if self.may_have_run { status.having_run() } else { status }
    }
}

/// Returns whether `status` shows that the member lacks the method, or is still setting it up.
fn is_unoffered(status: &Status) -> bool {
    lacks_method(status) || is_set_up_refusal(status)
}

fn lacks_method(status: &Status) -> bool {
    matches!(status.code, Code::UnknownService | Code::UnknownMethod)
}

/// Returns whether a call that failed with `status` may be retried on another member.
fn is_worth_another(status: &Status, is_idempotent: bool) -> bool {
    match status.code {
        Code::TooLarge | Code::DeadlineExceeded | Code::Cancelled => false,
        Code::ConnectionLost | Code::PeerGone | Code::Unavailable | Code::Overloaded => {
            is_idempotent || !status.may_have_run()
        }
        Code::AppError if member_fault::is_marked(status) => is_idempotent,
        _ => !status.may_have_run(),
    }
}

/// Returns whether a retry after `status` is charged to the retry budget. The retry is free if the
/// member was gone, unavailable or lacks the method, and no handler ran: such a member did no work
/// and is not overloaded.
fn is_charged(status: &Status) -> bool {
    use Code::{PeerGone, Unavailable, UnknownMethod, UnknownService};
    status.may_have_run()
        || !matches!(status.code, Unavailable | PeerGone | UnknownService | UnknownMethod)
}

/// Sleeps for a random backoff. Returns `false` at once if that would reach the deadline.
async fn pause(runtime: &dyn Runtime, overloaded: u32, deadline: Option<Instant>) -> bool {
    let until = runtime.now().mono + backoff(overloaded, runtime.seed());
    let has_time = deadline.is_none_or(|deadline| until < deadline);
    if has_time {
        Alarm::new(runtime).sleep(until).await;
    }
    has_time
}

/// Returns a random wait before a retry. Its upper bound doubles, up to a limit, with `overloaded`,
/// the number of attempts that ended with `Overloaded`. It is random so that callers that were
/// refused together do not retry together.
fn backoff(overloaded: u32, seed: u64) -> Duration {
    let most = RETRY_WAIT_MIN * (1 << (overloaded - 1).min(RETRY_WAIT_DOUBLINGS));
    Duration::from_nanos(Rng::new(seed).below_u64(nanos(most)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::runtime::fake::FakeRuntime;

    #[test]
    fn a_balanced_call_does_not_pause_beyond_its_deadline() {
        let runtime = std::sync::Arc::<FakeRuntime>::default();
        assert!(!runtime.block_on(pause(&*runtime, 3, Some(runtime.now().mono))));
    }

    #[test]
    fn waits_spread_over_a_time_that_doubles_up_to_a_limit() {
        for (overloaded, times) in [(1, 1), (2, 2), (3, 4), (99, 1 << RETRY_WAIT_DOUBLINGS)] {
            let most = nanos(RETRY_WAIT_MIN * times);
            let tenths = (0..200).map(|seed| nanos(backoff(overloaded, seed)) * 10 / most);
            assert!(std::collections::BTreeSet::from_iter(tenths).into_iter().eq(0..10));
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
}
