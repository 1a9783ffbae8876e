//! [`Balanced`]: a client that calls the member that a selector chooses, and retries a failed call
//! on another member.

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

/// The most times that `choose` asks the selector for a single member before it asks for several.
const TURNS_MAX: usize = 16;

/// The most members that are dialled in advance, before any call has chosen them, after one dial
/// was slow.
const DIALS_AHEAD_MAX: usize = 64;

/// The number of members without the service or method that a call may ask without using an
/// attempt. New members often add their services some time after they have joined.
const SKIPS_MAX: u32 = 32;

/// The least time for which a call waits for one member before it moves to another.
const MOVE_WAIT_MIN: Duration = Duration::from_millis(50);

/// A client that spreads calls to the service `S` over the members; see
/// [`Node::balanced`](crate::Node::balanced). Clones share one retry budget.
///
/// A member whose last dial failed, or took longer than [`BALANCED_DIAL_WAIT`], is skipped until a
/// dial succeeds. Skipping does not count as an attempt, and the dial is repeated in the
/// background. Such a member is called only if no other member is left.
///
/// If the chosen member has no capacity, the call waits until its deadline. Each time it has waited
/// for `room_wait_max` or half of its remaining time, it moves to a member for which no call is
/// waiting, if there is one. Moving does not count as an attempt either.
///
/// A failed call is retried on another member
///
/// * if it is certain that no handler has run ([`Status::may_have_run`] is `false`): the member was
///   gone, overloaded, going away, or has no such service or method;
/// * if the method is [`IDEMPOTENT`](Message::IDEMPOTENT) and the connection or the member was lost
///   while it was under way.
///
/// A call is not retried if the handler answered (even with an error), if its deadline has passed,
/// or if it is too large. [`attempts`](Balanced::attempts) limits the number of attempts, which all
/// share one deadline. The retry budget limits them too: each call adds a fifth of a retry to it,
/// so the load rises by only a fifth when every call fails. A retry is not charged to the budget if
/// the member was gone, was leaving, or has no such service or method.
///
/// After an `Overloaded` status, the call waits for a random time before the retry: up to 10 ms at
/// first, and the bound doubles each time. The call may then return to a member that it has already
/// tried.
pub struct Balanced<S> {
    target: Target,
    /// The selector that chooses members. `None` means the node's selector.
    selector: Option<Arc<dyn NodeSelector>>,
    /// The group of members that may be called. `None` means all members.
    group: Option<Group>,
    attempts: u32,
    budget: Arc<RetryBudget>,
    service: PhantomData<fn() -> S>,
}

call_options!(Balanced);

impl<S: Service> Balanced<S> {
    /// Creates a client with the default settings and a new retry budget. `target.peer` is ignored,
    /// because each attempt chooses its own member.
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

    /// Creates a client for calls made inside a handler. All such clients of a node share one retry
    /// budget.
    pub(super) fn nested(target: Target) -> Self {
        Self { budget: target.shared.nested_retries.clone(), ..Self::new(target) }
    }

    /// Sets the selector that chooses members. The default is the node's selector. If the selector
    /// has a fixed order for a key ([`Rendezvous`](crate::Rendezvous)), retries follow that order.
    #[must_use]
    pub fn selector(mut self, selector: impl NodeSelector + 'static) -> Self {
        self.selector = Some(Arc::new(selector));
        self
    }

    /// Restricts calls to the members of `group`.
    #[must_use]
    pub fn among(mut self, group: &Group) -> Self {
        self.group = Some(group.clone());
        self
    }

    /// Sets the maximum number of attempts per call, including the first. 0 counts as 1. The
    /// default is [`RETRY_ATTEMPTS_DEFAULT`]. Unless the limit is lower than that, up to 32
    /// members that lack the service or the method do not count.
    #[must_use]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts.max(1);
        self
    }

    /// Calls a member that the selector chooses, retries as described for this type, and returns
    /// the reply.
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

    /// Calls like [`Balanced::call`], but accepts any [`Method`].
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
    /// If the method has no chunks from the caller, as in a subscription, and a member refuses the
    /// call before its handler runs, the call moves to another member. A call that sends chunks
    /// stays with the first member that is reached, so use [`among`](Balanced::among) if only some
    /// members have the service.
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

    /// Opens a call like [`Balanced::open`], but accepts any [`Streaming`] method, and sends
    /// `attachments` (raw bytes) with the request.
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

    /// Opens the streaming call on the next member, and retries while `attempts` allows it. The
    /// future is boxed because it is recursive: the returned call runs this function again if its
    /// member refuses it.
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
                let admitted = target.admit_stream().await;
                match admitted.and_then(|()| stream_call::open::<M>(&target, request.clone())) {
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

    /// Makes one attempt at a unary call, starting at `member`, and returns the result. Each time
    /// the call has waited unsent for a while, it moves to a member for which no call is
    /// waiting, if there is one. Only the last member is added to `tried`.
    async fn attempt(
        &self,
        mut member: NodeId,
        tried: &mut Picks,
        outbound: &OutboundRequest,
        deadline: Option<Instant>,
    ) -> Result<ReplyParts, Status> {
        let node = &self.target.shared.node;
        let later = || {
            // A call with a short timeout must move while it still has time.
            let now = node.runtime.now().mono;
            let half = deadline.map_or(Duration::MAX, |deadline| deadline.since(now) / 2);
            now + node.rpc.room_wait_max.min(half.max(MOVE_WAIT_MIN))
        };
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

    /// Returns a member to which a call can move while the member `full` has no capacity. The
    /// member is not in `tried`, has no failed or slow dial on record, and has no calls waiting for
    /// it.
    fn choose_roomy(&self, full: NodeId, tried: &Picks) -> Option<NodeId> {
        let Shared { links, node, .. } = &**self.target.shared;
        self.choose(tried, |member| {
            let reach = self.destination(member).map(|to| links.reach(node.runtime.now(), to));
            member != full
                && matches!(reach, Some(Reach::Connected | Reach::Untried))
                && links.find(member).is_none_or(|link| !link.has_waiting_calls())
        })
    }

    /// Sleeps for a random backoff before a retry. `overloaded` is the number of attempts that
    /// ended with `Overloaded`. Returns `false`, without sleeping, if the backoff would reach
    /// `deadline`.
    pub(super) async fn pause(&self, overloaded: u32, deadline: Option<Instant>) -> bool {
        let runtime = &*self.target.shared.node.runtime;
        let until = runtime.now().mono + backoff(overloaded, runtime.seed());
        let has_time = deadline.is_none_or(|deadline| until < deadline);
        if has_time {
            Alarm::new(runtime).sleep(until).await;
        }
        has_time
    }

    /// Returns a member for the next attempt that is not in `tried`, preferably a reachable one. If
    /// none is left and the `last` attempt ended with `Overloaded`, clears `tried` and chooses
    /// again. Otherwise returns `None`.
    async fn choose_for(
        &self,
        last: &Status,
        tried: &mut Picks,
        deadline: Option<Instant>,
    ) -> Option<NodeId> {
        loop {
            match self.choose(tried, |_| true) {
                Some(first) if !self.target.shared.links.is_connected(first) => {
                    // Boxed, so that this rare path does not enlarge the future of every call.
                    return Some(Box::pin(self.choose_reachable(first, tried, deadline)).await);
                }
                None if last.code == Code::Overloaded && !tried.is_empty() => tried.clear(),
                first => return first,
            }
        }
    }

    /// Returns `first` if it can be connected to after a short wait, or else the selector's next
    /// choice outside `tried` that can. If there is none, returns the member whose dial is most
    /// likely to succeed. A node that is leaving returns `first` at once.
    async fn choose_reachable(
        &self,
        first: NodeId,
        tried: &Picks,
        deadline: Option<Instant>,
    ) -> NodeId {
        let shared = &self.target.shared;
        let (links, runtime) = (&shared.links, &shared.node.runtime);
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

    /// Starts background dials to up to `DIALS_AHEAD_MAX` members that have not been dialled yet,
    /// and marks the dials as slow so that calls skip these members until they are connected.
    ///
    /// Runs after one dial was slow. Others may be slow too, as for a guest (a caller that is not a
    /// member) behind a load balancer, and each would delay another call.
    fn dial_others(&self, now: Now) {
        let Shared { links, view, .. } = &**self.target.shared;
        let (group, everybody) = (self.group.as_ref().map(Group::topology), view.topology());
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
        let addr = self.target.shared.view.members().get(member)?.addr;
        Some(Destination::new(addr, Some(member)))
    }

    /// Returns the selector's first choice that is not in `passed` and for which `accepts` returns
    /// `true`.
    ///
    /// Asks the selector for a single member as long as that yields new members, so that
    /// round-robin selection stays even. Then asks for two, three and all members, because a
    /// selector with a fixed order always returns the same single member.
    fn choose(&self, passed: &[NodeId], mut accepts: impl FnMut(NodeId) -> bool) -> Option<NodeId> {
        let shared = &self.target.shared;
        let group = self.group.as_ref().map(Group::topology);
        let everybody = shared.view.topology();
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

/// The retry state of one balanced call: its deadline, the members tried, and how they failed.
struct Attempts {
    deadline: Option<Instant>,
    tried: Picks,
    count: u32,
    /// The number of attempts whose member lacked the service or the method.
    unknown: u32,
    /// The number of attempts that ended with `Overloaded`.
    overloaded: u32,
    /// The status of the last attempt.
    last: Status,
    /// Whether the last attempt failed with a status that must not be retried.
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
            unknown: 0,
            overloaded: 0,
            last: Status::unsent(Code::Unavailable, "there is no other member"),
            is_final: false,
            may_have_run: false,
        }
    }

    /// Returns the member for the next attempt. For a retry, first charges the retry budget and
    /// backs off, where the last status requires it. Returns `None` if the last failure is final,
    /// or if attempts, members, budget or time have run out.
    async fn next<S: Service>(&mut self, client: &Balanced<S>) -> Option<NodeId> {
        let skips = if client.attempts < RETRY_ATTEMPTS_DEFAULT { 0 } else { SKIPS_MAX };
        if self.is_final || self.count - self.unknown.min(skips) >= client.attempts {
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
        self.unknown +=
            u32::from(matches!(status.code, Code::UnknownService | Code::UnknownMethod));
        self.last = status;
    }

    /// Returns the error of the whole call: the last attempt's status, marked as "may have run" if
    /// a handler may have run in any attempt. Yields now and then, so that a loop of failing calls
    /// does not block the thread.
    async fn give_up<S>(self, client: &Balanced<S>) -> Status {
        client.target.shared.node.quick_calls.extend().await;
        if self.may_have_run { self.last.having_run() } else { self.last }
    }
}

/// Returns whether a call that failed with `status` may be retried on another member.
fn is_worth_another(status: &Status, is_idempotent: bool) -> bool {
    match status.code {
        Code::TooLarge | Code::DeadlineExceeded | Code::Cancelled => false,
        Code::ConnectionLost | Code::PeerGone | Code::Unavailable | Code::Overloaded => {
            is_idempotent || !status.may_have_run()
        }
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
