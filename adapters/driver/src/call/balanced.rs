//! [`Balanced`]: calls to whichever member a selector chooses, and to another one when that did not
//! work.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rng::Rng;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::{Consistency, NodeSelector, Picks};
use chinwag_core::time::{Instant, Now, nanos};

use crate::base::limits::{
    BALANCED_DIAL_WAIT, RETRY_ATTEMPTS_DEFAULT, RETRY_WAIT_DOUBLINGS, RETRY_WAIT_MIN,
};
use crate::base::retries::RetryBudget;
use crate::base::runtime::{Alarm, BoxFuture};
use crate::call::client::{outbound, receive};
use crate::call::group::Group;
use crate::call::options::call_options;
use crate::call::stream_call::{self, StreamCall};
use crate::call::target::{OutboundRequest, Target};
use crate::link::call::Call;
use crate::message::answer::ReplyParts;
use crate::message::method::{Message, Method, Received, Streaming, stream_fingerprint};
use crate::serve::service::{Handler, Service, StreamHandler};
use crate::serve::shared::Shared;

/// How often a choice asks the selector for one member before it asks for several.
const TURNS_MAX: usize = 16;

/// Members that are dialled at once after a slow dial, before a call has chosen them.
const DIALS_AHEAD_MAX: usize = 64;

/// Calls to the service `S` of any member; see [`Node::balanced`](crate::Node::balanced). Clones
/// share one budget for retries.
///
/// A member whose last dial failed, or took longer than [`BALANCED_DIAL_WAIT`], is skipped until a
/// dial succeeds. That costs no attempt, and the dial is repeated in the background. Such a member
/// is called only if no other one is left.
///
/// A call waits for room at its member until its deadline. After each `room_wait_max` of that, it
/// moves to a member for which no call waits, if there is one. That costs no attempt either.
///
/// A call that failed is tried on another member
///
/// * if it is certain that no handler has run ([`Status::may_have_run`] is `false`): the member was
///   gone, overloaded, going away, or has no such service or method;
/// * if the method is [`IDEMPOTENT`](Message::IDEMPOTENT) and the connection or the member was lost
///   while it was under way.
///
/// It is not tried again when the handler answered, with whatever; when its time is over; when it
/// is too large. There are as many attempts as [`attempts`](Balanced::attempts) says, all of them
/// within one deadline, and no more retries than the budget has: each call adds a fifth of one to
/// it, so that when everything fails, the load rises by a fifth and not to a multiple.
/// A retry is free if the member was gone, was leaving, or has no such service or method.
///
/// After a member that was overloaded the call waits before it goes on, for a random part of 10 ms
/// at first and of twice as much each time, and may then return to a member that it has tried.
pub struct Balanced<S> {
    target: Target,
    /// The node's own, unless there is one here.
    selector: Option<Arc<dyn NodeSelector>>,
    /// Everybody, unless there is one here.
    group: Option<Group>,
    attempts: u32,
    budget: Arc<RetryBudget>,
    service: PhantomData<fn() -> S>,
}

call_options!(Balanced);

impl<S: Service> Balanced<S> {
    /// Whom it calls is said for each attempt.
    pub(crate) fn new(target: Target) -> Self {
        Self {
            target: Target { is_balanced: true, ..target },
            selector: None,
            group: None,
            attempts: RETRY_ATTEMPTS_DEFAULT,
            budget: Arc::default(),
            service: PhantomData,
        }
    }

    /// The same for a handler: all handlers of the node share one budget.
    pub(super) fn nested(target: Target) -> Self {
        Self { budget: target.shared.nested_retries.clone(), ..Self::new(target) }
    }

    /// Who chooses. Default the node's selector. One that always chooses the same for a key
    /// ([`Rendezvous`](crate::Rendezvous)) has its next choice be the next attempt's.
    #[must_use]
    pub fn selector(mut self, selector: impl NodeSelector + 'static) -> Self {
        self.selector = Some(Arc::new(selector));
        self
    }

    /// Calls members of `group` alone.
    #[must_use]
    pub fn among(mut self, group: &Group) -> Self {
        self.group = Some(group.clone());
        self
    }

    /// Attempts at one call, the first one included: at least 1. Default
    /// [`RETRY_ATTEMPTS_DEFAULT`].
    #[must_use]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts.max(1);
        self
    }

    /// Calls some member, and waits for the answer.
    ///
    /// # Errors
    /// The status of the last attempt. [`Code::Unavailable`] if there is no other member at all.
    /// [`Status::may_have_run`] is `true` if that holds for any attempt.
    pub async fn call<M: Message>(&self, message: &M) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.call_method::<M>(message).await
    }

    /// [`Balanced::call`] of any [`Method`].
    ///
    /// # Errors
    /// As [`Balanced::call`].
    pub async fn call_method<M: Method>(
        &self,
        request: &M::Request,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        let outbound = outbound::<S, M>(request, self.target.options.headers.clone())?;
        let mut attempts = Attempts::begin(self);
        while let Some(member) = attempts.next(self).await {
            match self.attempt(member, &mut attempts.tried, &outbound, attempts.deadline).await {
                Ok(arrived) => return receive::<M>(arrived.body),
                Err(status) => attempts.fail(status, M::IDEMPOTENT),
            }
        }
        Err(attempts.give_up(self).await)
    }

    /// Opens a streaming call on some member, as [`Client::open`](crate::Client::open) does.
    ///
    /// If the caller sends no chunks, as in a subscription, a call that a member refuses before
    /// its handler runs moves to another member. A call that sends chunks stays with the first
    /// member that is reached, so use [`among`](Balanced::among) if only some have the service.
    ///
    /// # Errors
    /// As [`Balanced::call`].
    pub async fn open<M: Streaming<Request = M>>(
        &self,
        request: &M,
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.open_with::<M>(request, &[]).await
    }

    /// [`Balanced::open`] of any [`Streaming`] method, with bytes beside the request.
    ///
    /// # Errors
    /// As [`Balanced::call`].
    pub async fn open_with<M: Streaming>(
        &self,
        request: &M::Request,
        attachments: &[Bytes],
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        let outbound = OutboundRequest {
            fingerprint: stream_fingerprint::<M>(),
            attachments: attachments.to_vec().into(),
            ..outbound::<S, M>(request, self.target.options.headers.clone())?
        };
        self.clone().open_next(outbound, Attempts::begin(self)).await
    }

    /// Opens the call on the next member that takes it. The future is boxed because the call that
    /// it returns can come back here.
    fn open_next<M: Streaming>(
        self,
        request: OutboundRequest,
        mut attempts: Attempts,
    ) -> BoxFuture<Result<StreamCall<M>, Status>> {
        Box::pin(async move {
            while let Some(member) = attempts.next(&self).await {
                attempts.tried.push(member);
                let mut target = self.target.at(member);
                target.end_all_at(attempts.deadline);
                match stream_call::open::<M>(&target, request.clone()) {
                    Ok(call) if M::SHAPE.streams_in => return Ok(call),
                    Ok(call) => {
                        return Ok(call.when_refused(move |status| {
                            attempts.fail(status, false);
                            self.open_next(request, attempts)
                        }));
                    }
                    Err(status) => attempts.fail(status, false),
                }
            }
            Err(attempts.give_up(&self).await)
        })
    }

    /// Calls `member`, and adds to `tried` whom it has called in the end. A call that has waited
    /// for `room_wait_max` without being sent moves to a member for which no call waits.
    async fn attempt(
        &self,
        mut member: NodeId,
        tried: &mut Picks,
        outbound: &OutboundRequest,
        deadline: Option<Instant>,
    ) -> Result<ReplyParts, Status> {
        let node = &self.target.shared.node;
        let later = || node.runtime.now().mono + node.rpc.room_wait_max;
        loop {
            let mut target = self.target.at(member);
            target.end_all_at(deadline);
            let (mut timer, mut next) = (None, None);
            let mut waiting = |call: &Call, cx: &mut Context<'_>| {
                let (alarm, at) =
                    timer.get_or_insert_with(|| (Alarm::new(&*node.runtime), Some(later())));
                while at.is_some() && alarm.poll(cx, *at).is_ready() {
                    let is_waiting = call.is_waiting();
                    let roomy = is_waiting.then(|| self.choose_roomy(member, tried)).flatten();
                    next = roomy.filter(|_| call.withdraw());
                    *at = (is_waiting && next.is_none()).then(later);
                }
            };
            let result = target.send_with(outbound, Some(&mut waiting)).await;
            let Some(next) = next else {
                tried.push(member);
                return result;
            };
            member = next;
        }
    }

    /// Returns another member than `full` that can be reached, and for which no call waits.
    fn choose_roomy(&self, full: NodeId, tried: &Picks) -> Option<NodeId> {
        let Shared { links, node, .. } = &**self.target.shared;
        self.choose(tried, |member| {
            let reach = self.destination(member).map(|to| links.reach(node.runtime.now(), to));
            member != full
                && matches!(reach, Some(Reach::Connected | Reach::Untried))
                && links.find(member).is_none_or(|link| !link.has_waiting_calls())
        })
    }

    /// Waits until members that were overloaded may have room again. `false` if the deadline would
    /// pass first.
    pub(super) async fn pause(&self, overloaded: u32, deadline: Option<Instant>) -> bool {
        let runtime = &*self.target.shared.node.runtime;
        let until = runtime.now().mono + backoff(overloaded, runtime.seed());
        let has_time = deadline.is_none_or(|deadline| until < deadline);
        if has_time {
            Alarm::new(runtime).sleep(until).await;
        }
        has_time
    }

    /// The member for the next attempt: a new one, or where all were overloaded any of them.
    async fn choose_for(
        &self,
        last: &Status,
        tried: &mut Picks,
        deadline: Option<Instant>,
    ) -> Option<NodeId> {
        loop {
            match self.choose(tried, |_| true) {
                Some(first) if !self.target.shared.links.is_connected(first) => {
                    // Boxed, so that calls to connected members do not carry the room for it.
                    return Some(Box::pin(self.choose_reachable(first, tried, deadline)).await);
                }
                None if last.code == Code::Overloaded && !tried.is_empty() => tried.clear(),
                first => return first,
            }
        }
    }

    /// Returns `first` once it is connected, or else the selector's next choice that is. If none
    /// is, returns the one whose dial is most likely to succeed.
    async fn choose_reachable(
        &self,
        first: NodeId,
        tried: &Picks,
        deadline: Option<Instant>,
    ) -> NodeId {
        let shared = &self.target.shared;
        let (links, runtime) = (&shared.links, &shared.node.runtime);
        if shared.node.life.is_draining() {
            return first;
        }
        let begun = runtime.now().mono;
        let half = deadline.map_or(Duration::MAX, |deadline| deadline.since(begun) / 2);
        let until = begun + BALANCED_DIAL_WAIT.min(half);
        let mut passed = tried.clone();
        let mut best = (Reach::Failed, first);
        let mut next = Some(first);
        while let Some(member) = next {
            let Some(to) = self.destination(member) else { return member };
            let reach = links.reach(runtime.now(), to);
            links.dial_if_due(runtime.now(), to);
            if reach == Reach::Connected
                || reach == Reach::Untried && links.wait_for_dial(to, until).await
            {
                return member;
            }
            passed.push(member);
            let now = runtime.now();
            if reach == Reach::Untried && now.mono >= until {
                self.dial_others(now);
            }
            let mut is_worth_trying = |member| {
                let Some(to) = self.destination(member) else { return false };
                let reach = links.reach(now, to);
                if reach < best.0 {
                    best = (reach, member);
                }
                links.dial_if_due(now, to);
                reach == Reach::Connected || reach == Reach::Untried && now.mono < until
            };
            is_worth_trying(member);
            next = self.choose(&passed, is_worth_trying);
        }
        best.1
    }

    /// A dial was slow, and others may be too, as for a guest behind a load balancer. They begin
    /// now and no call waits for them, so that each does not hold up a call of its own.
    fn dial_others(&self, now: Now) {
        let Shared { links, board, .. } = &**self.target.shared;
        let (group, everybody) = (self.group.as_ref().map(Group::topology), board.topology());
        let on = group.as_ref().unwrap_or(&everybody);
        let all = on.iter().filter_map(|member| self.destination(member));
        for to in all.filter(|to| links.reach(now, *to) == Reach::Untried).take(DIALS_AHEAD_MAX) {
            links.dial_if_due(now, to);
            if let Some(link) = to.id.and_then(|id| links.find(id)) {
                links.note_slow_dial(&link);
            }
        }
    }

    fn destination(&self, member: NodeId) -> Option<Destination> {
        let addr = self.target.shared.board.members().get(member)?.addr;
        Some(Destination::new(addr, Some(member)))
    }

    /// Returns the selector's first choice that is not in `passed` and that `accepts` takes.
    ///
    /// It asks for one member while that brings new ones, so that a rotation stays even. Then it
    /// asks for two, three and all, which a selector with a fixed order needs.
    fn choose(&self, passed: &[NodeId], mut accepts: impl FnMut(NodeId) -> bool) -> Option<NodeId> {
        let shared = &self.target.shared;
        let group = self.group.as_ref().map(Group::topology);
        let everybody = shared.board.topology();
        let on = group.as_ref().unwrap_or(&everybody);
        let (mut picks, mut seen) = (Picks::new(), Picks::new());
        for level in [Consistency::One, Consistency::Two, Consistency::Three, Consistency::All] {
            for _ in 0..if level == Consistency::One { TURNS_MAX } else { 1 } {
                let selected = match &self.selector {
                    Some(selector) => selector.select(on, level, &mut picks),
                    None => shared.selector.load().select(on, level, &mut picks),
                };
                let seen_before = seen.len();
                for &pick in picks.iter().filter(|_| selected.is_ok()) {
                    if seen.contains(&pick) {
                        continue;
                    }
                    if !passed.contains(&pick) && accepts(pick) {
                        return Some(pick);
                    }
                    seen.push(pick);
                }
                if seen.len() == seen_before {
                    break;
                }
            }
        }
        None
    }
}

/// The attempts at one call so far.
struct Attempts {
    deadline: Option<Instant>,
    tried: Picks,
    count: u32,
    /// The number of attempts that ended with `Overloaded`.
    overloaded: u32,
    /// The status of the last attempt.
    last: Status,
    /// Whether the last attempt has failed in a way that rules out another one.
    is_final: bool,
    /// Whether a handler may have run in any attempt.
    may_have_run: bool,
}

impl Attempts {
    fn begin<S>(client: &Balanced<S>) -> Self {
        client.budget.deposit();
        Self {
            deadline: client.target.deadline(client.target.shared.node.runtime.now().mono),
            tried: Picks::new(),
            count: 0,
            overloaded: 0,
            last: Status::unsent(Code::Unavailable, "there is no other member"),
            is_final: false,
            may_have_run: false,
        }
    }

    /// Returns the member for the next attempt, or `None` if there is to be none.
    async fn next<S: Service>(&mut self, client: &Balanced<S>) -> Option<NodeId> {
        if self.is_final || self.count >= client.attempts {
            return None;
        }
        let member = client.choose_for(&self.last, &mut self.tried, self.deadline).await?;
        if self.count > 0 {
            let counters = &client.target.shared.links.counters;
            if is_charged(&self.last) && !client.budget.withdraw() {
                counters.retries_unaffordable.add(1);
                return None;
            }
            if self.last.code == Code::Overloaded {
                self.overloaded += 1;
                if !client.pause(self.overloaded, self.deadline).await {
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
        Some(member)
    }

    fn fail(&mut self, status: Status, is_idempotent: bool) {
        self.may_have_run |= status.may_have_run();
        self.is_final = !is_worth_another(&status, is_idempotent);
        self.last = status;
    }

    /// Returns the status of the whole call.
    async fn give_up<S>(self, client: &Balanced<S>) -> Status {
        client.target.shared.node.quick_calls.extend().await;
        if self.may_have_run { self.last.having_run() } else { self.last }
    }
}

/// Whether another member may do what this one did not.
fn is_worth_another(status: &Status, is_idempotent: bool) -> bool {
    match status.code {
        Code::TooLarge | Code::DeadlineExceeded | Code::Cancelled => false,
        Code::ConnectionLost | Code::PeerGone | Code::Unavailable | Code::Overloaded => {
            is_idempotent || !status.may_have_run()
        }
        _ => !status.may_have_run(),
    }
}

/// Whether a retry after `status` is charged to the budget. It is not if the call only went to the
/// wrong member, because that member has done no work for it and is not overloaded.
fn is_charged(status: &Status) -> bool {
    use Code::{PeerGone, Unavailable, UnknownMethod, UnknownService};
    status.may_have_run()
        || !matches!(status.code, Unavailable | PeerGone | UnknownService | UnknownMethod)
}

impl<S> Clone for Balanced<S> {
    fn clone(&self) -> Self {
        Self {
            target: self.target.clone(),
            selector: self.selector.clone(),
            group: self.group.clone(),
            attempts: self.attempts,
            budget: self.budget.clone(),
            service: PhantomData,
        }
    }
}

impl<S> fmt::Debug for Balanced<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balanced")
            .field("attempts", &self.attempts)
            .field("budget", &self.budget)
            .finish_non_exhaustive()
    }
}

/// Returns how long a call waits after members were `overloaded` so many times. It is random,
/// because callers that are refused together must not come back together.
fn backoff(overloaded: u32, seed: u64) -> Duration {
    let most = RETRY_WAIT_MIN * (1 << (overloaded - 1).min(RETRY_WAIT_DOUBLINGS));
    Duration::from_nanos(Rng::new(seed).below_u64(nanos(most)))
}

#[cfg(test)]
mod tests {
    use super::*;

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
