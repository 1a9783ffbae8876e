//! [`Chooser`]: chooses the member for each attempt of one balanced call.
//!
//! - A *pick* is a member that the selector proposes. The call may pass over it.
//! - A member *lacks* the method if it has refused a call as `UnknownService` or `UnknownMethod`.
//!   The node keeps a *record* of that, and chooses the member last (`docs/protocol.md` §5.5.8).
//! - A record is *stale* if no recent refusal has renewed it. A *check* is a request that only asks
//!   whether a member has the method.
//! - An *upload* is a streaming call that sends chunks. A *run* is one lifetime of a member's
//!   process.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chinwag_core::endpoint::Reach;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Code, Priority, Status};
use chinwag_core::select::{NodeSelector, Picks, Topology};
use chinwag_core::time::{Instant, Now};

use super::method_check::{self, Asked};
use super::search::{Choice, search};
use super::selection::Selection;
use super::{Balanced, Policy, destination};
use crate::balance::ServiceCalls;
use crate::balance::balancer::{Call, Candidates, Lacking, Outcome};
use crate::balance::retries::RetryBudget;
use crate::base::limits::BALANCED_DIAL_WAIT;
use crate::base::sync::lock;
use crate::call::group::Group;
use crate::call::target::{OutboundRequest, Target};
use crate::serve::shared::{Shared, SharedRef};
use crate::stats::meter::Meter;

/// The most members that are dialled in advance, before any call has chosen them, after one dial
/// was slow.
const DIALS_AHEAD_MAX: usize = 64;

/// The round trips of a dial without encryption: one for TCP, and one for the hello.
const DIAL_ROUND_TRIPS: u32 = 2;

/// The inputs from which one call chooses its members. It follows the selector, but passes over
/// members that are unreachable, sick or busy.
pub(super) struct Chooser<'a> {
    shared: &'a Shared,
    selector: Option<&'a dyn NodeSelector>,
    group: Option<&'a Group>,
    includes_local: bool,
    is_by_key: bool,
    /// Whether the call can afford to try a member that may lack the method. It can if such a
    /// refusal uses none of its attempts, and it sends no chunks, which would be lost.
    may_ask_again: bool,
    priority: Priority,
    lacking: &'a Lacking,
    pub(super) retries: &'a RetryBudget,
    service: &'static str,
    method: &'static str,
    pub(super) meter: &'a Meter,
}

/// One attempt of a unary call.
pub(super) struct Attempt<'a> {
    pub(super) member: NodeId,
    pub(super) begun: Now,
    /// `None` if the selector binds calls to members, for example by key. Members then get
    /// different work, so their results cannot be compared.
    pub(super) observation: Option<Observation<'a>>,
}

/// A guard that reports the `outcome` of one attempt to the method's balancer when dropped.
pub(super) struct Observation<'a> {
    chooser: &'a Chooser<'a>,
    call: Call,
    since: Instant,
    outcome: Outcome,
}

/// The member to call if none can be connected to in time: the one whose dial is most likely to
/// succeed.
struct Fallback {
    member: NodeId,
    reach: Reach,
}

impl<'a> Chooser<'a> {
    pub(super) fn new<S>(client: &'a Balanced<S>, request: &OutboundRequest) -> Self {
        let ServiceCalls { lacking, retries } = client.target.shared.balanced.of(request.service);
        Self {
            shared: &client.target.shared,
            selector: client.policy.selector(),
            group: client.group.as_ref(),
            includes_local: client.may_choose_local(),
            is_by_key: matches!(client.policy, Policy::Key(_)),
            may_ask_again: client.skips_for_free(),
            priority: client.target.options.class.priority(),
            lacking,
            retries,
            service: request.service,
            method: request.method,
            meter: client.target.meter(request),
        }
    }

    /// Returns the chooser of an upload, which avoids a member that has lacked the method even if
    /// the record of that is stale.
    pub(super) fn never_asking_again(self) -> Self {
        Self { may_ask_again: false, ..self }
    }

    /// Adds the call's share to the retry budget, and updates the records of the members that have
    /// lacked the method. Call it once, before the first choice.
    #[inline]
    pub(super) fn begin_call(&self, shared: &SharedRef, now: Now) {
        self.retries.deposit();
        if let Some(lacking) = self.lacking.of(self.method) {
            method_check::review(shared, self.service, lacking, now.mono);
        }
    }

    /// Records whether the member of `attempt` has the method, after that has ended with `failure`
    /// or with a reply.
    #[inline]
    pub(super) fn note_answer(&self, attempt: &Attempt<'_>, failure: Option<&Status>) {
        if failure.is_some() || self.lacking.of(self.method).is_some() {
            let Self { service, method, .. } = *self;
            let asked = Asked { member: attempt.member, service, method, at: attempt.begun.mono };
            asked.note(self.shared, failure);
        }
    }

    /// Makes sure that the peer of `target` has the method, before an upload begins there. Asks the
    /// peer unless its current run has confirmed that.
    pub(super) async fn confirm(
        &self,
        target: &Target,
        deadline: Option<Instant>,
    ) -> Result<(), Status> {
        if self.is_confirmed(target.peer) {
            return Ok(());
        }

        method_check::check(target, self.service, self.method, deadline).await?;
        if let Some(epoch) = self.connected_run(target.peer) {
            lock(&self.meter.balancer).confirmed.insert(target.peer, epoch);
        }
        Ok(())
    }

    /// Returns whether a check has found the method in the connected run of `member`, and that
    /// member has not refused the method since.
    fn is_confirmed(&self, member: NodeId) -> bool {
        let Some(epoch) = self.connected_run(member) else { return false };
        !self.has_record(member)
            && lock(&self.meter.balancer).confirmed.get(&member) == Some(&epoch)
    }

    pub(super) fn has_record(&self, member: NodeId) -> bool {
        self.lacking.of(self.method).is_some_and(|lacking| lacking.contains(member))
    }

    /// Returns the members that the call avoids, because they have lacked the method.
    pub(super) fn lacking_members(&self) -> Vec<NodeId> {
        self.with_selection(self.now(), |selection| selection.lacking_in_reverse())
    }

    /// Returns the run that a call to `member` would reach. The view may still list an earlier one.
    fn connected_run(&self, member: NodeId) -> Option<Epoch> {
        Some(self.shared.links.find(member)?.peer()?.epoch)
    }

    /// Begins a call's first attempt in the usual case, in which the selector picks a member that
    /// is connected and healthy. Otherwise fails with the pick, for [`Chooser::choose_for`].
    pub(super) fn begin_at_once(&self, now: Now) -> Result<Attempt<'_>, Option<NodeId>> {
        self.with_selection(now, |selection| {
            let picked = selection.pick();
            let is_usual =
                |id: &NodeId| selection.is_answering(*id) && !selection.is_last_resort(*id);
            let member = picked.filter(is_usual).ok_or(picked)?;

            if !selection.allows_ejection() {
                return Ok(Attempt { member, begun: now, observation: None });
            }
            let call = selection.begin_balanced(member, self.priority).ok_or(picked)?;
            Ok(self.observe(now, call))
        })
    }

    /// Tells the balancer that an attempt at `member` begins now.
    pub(super) fn begin(&self, member: NodeId) -> Attempt<'_> {
        let begun = self.now();
        if !self.with_selector(|selector| selector.allows_ejection()) {
            return Attempt { member, begun, observation: None };
        }
        let call = lock(&self.meter.balancer).begin(begun.mono, member, self.priority);
        self.observe(begun, call)
    }

    fn observe(&self, begun: Now, call: Call) -> Attempt<'_> {
        let member = call.member;
        let since = begun.mono;
        let observation = Observation { chooser: self, call, since, outcome: Outcome::Abandoned };
        Attempt { member, begun, observation: Some(observation) }
    }

    /// Returns a member for the next attempt that is not in `tried`, preferably a reachable one. If
    /// none is left and the `last` attempt ended with `Overloaded`, clears `tried` and chooses
    /// again. Otherwise returns `None`. `picked` is the selector's pick, if it has been asked.
    ///
    /// Once only members that have lacked the method are left, `lacking_left` holds them. A search
    /// for each would take quadratic time when no member has the method.
    pub(super) async fn choose_for(
        &self,
        last: &Status,
        picked: Option<NodeId>,
        tried: &mut Picks,
        lacking_left: &mut Vec<NodeId>,
        deadline: Option<Instant>,
    ) -> Option<NodeId> {
        let member = self.with_selection(self.now(), |selection| {
            next_lacking(selection, lacking_left, tried)
                .or_else(|| choose_untried(selection, last, picked, tried, lacking_left))
        })?;
        if self.is_connected(member) {
            return Some(member);
        }

        // Boxed, so that this rare path does not enlarge the future of every call.
        Some(Box::pin(self.choose_reachable(member, tried, deadline)).await)
    }

    /// Returns whether less time is left until `deadline` than any reply of the method has taken.
    pub(super) fn is_too_late(&self, deadline: Option<Instant>) -> bool {
        let quickest = lock(&self.meter.balancer).quickest;
        deadline.zip(quickest).is_some_and(|(at, quickest)| at.since(self.now().mono) < quickest)
    }

    /// Returns whether an answer of `member` would probably come after `deadline`. `usual` is the
    /// round trip to assume if probes have not measured that member's.
    pub(super) fn is_too_far(&self, member: NodeId, usual: Duration, deadline: Instant) -> bool {
        if self.shared.node.is_at(member) {
            return false;
        }

        let measured = self.shared.view.members().get(member).and_then(|member| member.rtt);
        let round_trips = if self.is_connected(member) { 1 } else { 1 + DIAL_ROUND_TRIPS };
        let expected = measured.unwrap_or(usual) * round_trips;
        deadline.since(self.now().mono) < expected + expected / 4
    }

    #[inline]
    fn with_selection<T>(&self, now: Now, choose: impl FnOnce(&Selection<'_>) -> T) -> T {
        let Self { shared, service, method, meter, may_ask_again, is_by_key, .. } = *self;
        let mut among = self.candidates();
        among.lacking = self.lacking.of(method);
        if self.selector.is_none() {
            self.warn_of_default_selector(&among.members);
        }

        self.with_selector(|selector| {
            let routes = shared.links.routes();
            let preference = selector.allows_ejection().then(|| selector.preference());
            choose(&Selection {
                shared,
                service,
                method,
                meter,
                now,
                among,
                routes,
                selector,
                preference,
                may_ask_again,
                is_by_key,
            })
        })
    }

    /// Returns the members that may be called. Each method rotates through them by itself, or two
    /// methods that alternate would each reach only every second member.
    #[inline]
    fn candidates(&self) -> Candidates<'a> {
        let sets = match self.group {
            Some(group) => group.candidates(self.service, self.method),
            None => &self.meter.candidates,
        };
        sets.of(self.shared.view.version(), self.includes_local, || self.follow_view())
    }

    /// Tells the balancer of a changed view, and returns the members of the cluster or group in it.
    #[cold]
    fn follow_view(&self) -> Arc<Topology> {
        let view = self.shared.view.topology();
        lock(&self.meter.balancer).prune(&view);
        self.group.map_or_else(|| view.clone(), Group::topology)
    }

    pub(super) fn is_connected(&self, member: NodeId) -> bool {
        self.shared.node.is_at(member) || self.shared.links.is_connected(member)
    }

    #[inline]
    fn with_selector<T>(&self, ask: impl FnOnce(&dyn NodeSelector) -> T) -> T {
        let of_node;
        ask(match self.selector {
            Some(selector) => selector,
            None => {
                of_node = self.shared.selector.load();
                &***of_node
            }
        })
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
        let links = &self.shared.links;
        let runtime = &self.shared.node.runtime;

        // Leave at least half of the remaining time for the call itself.
        let begun = runtime.now().mono;
        let half = deadline.map_or(Duration::MAX, |deadline| deadline.since(begun) / 2);
        let until = begun + BALANCED_DIAL_WAIT.min(half);

        let mut passed = tried.clone();
        let mut fallback = Fallback { member: first, reach: Reach::Failed };
        let mut next = Some(first);
        while let Some(member) = next {
            let Some(to) = destination(self.shared, member) else { return member };
            let reach = links.reach(runtime.now(), to);
            links.dial_if_due(runtime.now(), to);
            let is_connected = match reach {
                Reach::Connected => true,
                Reach::Untried => links.wait_for_dial(to, until).await,
                // The last dial was slow or has failed, so no call waits for the next one.
                _ => false,
            };
            if is_connected {
                return member;
            }

            passed.push(member);
            let now = runtime.now();
            if reach == Reach::Untried && now.mono >= until {
                self.dial_others(now);
            }

            let mut is_worth_trying =
                |member| self.is_worth_trying(member, now, until, &mut fallback);
            // This member's dial may yet succeed, so it can become the fallback too.
            is_worth_trying(member);
            let choice = self.with_selection(now, |selection| {
                search(selection, None, &passed, &mut is_worth_trying)
            });
            next = choice.map(Choice::member);
        }
        fallback.member
    }

    /// Returns whether `member` is connected, or may be by `until`, when the call stops waiting for
    /// dials. Also dials the member if that is due, and makes it the `fallback` if it is a better
    /// one.
    fn is_worth_trying(
        &self,
        member: NodeId,
        now: Now,
        until: Instant,
        fallback: &mut Fallback,
    ) -> bool {
        let Some(to) = destination(self.shared, member) else {
            // This node needs no dial. Any other member without an address is gone.
            return self.shared.node.is_at(member);
        };

        let links = &self.shared.links;
        let reach = links.reach(now, to);
        if reach < fallback.reach {
            *fallback = Fallback { member, reach };
        }
        links.dial_if_due(now, to);

        match reach {
            Reach::Connected => true,
            Reach::Untried => now.mono < until,
            _ => false,
        }
    }

    /// Starts background dials to up to `DIALS_AHEAD_MAX` members that have not been dialled yet,
    /// and marks the dials as slow so that calls skip these members until they are connected.
    ///
    /// Runs after one dial was slow. Others may be slow too, as for a guest (a caller that is not a
    /// member) behind a load balancer, and each would delay another call.
    fn dial_others(&self, now: Now) {
        let links = &self.shared.links;
        let members = self.candidates().members;
        let destinations = members.iter().filter_map(|member| destination(self.shared, member));
        let untried = destinations.filter(|to| links.reach(now, *to) == Reach::Untried);

        for to in untried.take(DIALS_AHEAD_MAX) {
            links.dial_if_due(now, to);
            if let Some(link) = to.id.and_then(|id| links.find(id)) {
                links.note_slow_dial(&link);
            }
        }
    }

    /// Returns a member to which a call can move while the member `full` has no capacity. The
    /// member is healthy, is not in `tried`, has no failed or slow dial on record, and has no calls
    /// waiting for it.
    pub(super) fn choose_roomy(&self, full: NodeId, tried: &Picks) -> Option<NodeId> {
        let now = self.now();
        let mut has_room = |member| self.can_take_over(member, full, now);
        let choice =
            self.with_selection(now, |selection| search(selection, None, tried, &mut has_room));
        if let Some(Choice::Healthy(member)) = choice { Some(member) } else { None }
    }

    /// Returns whether `member` would probably take a call at once that now waits for `full`.
    fn can_take_over(&self, member: NodeId, full: NodeId, now: Now) -> bool {
        let Shared { links, node, .. } = self.shared;
        let reach = destination(self.shared, member).map(|to| links.reach(now, to));
        if member == full {
            return false;
        }

        let is_reachable =
            node.is_at(member) || matches!(reach, Some(Reach::Connected | Reach::Untried));
        is_reachable && links.find(member).is_none_or(|link| !link.has_waiting_calls())
    }

    /// Warns once if the default selector has to choose between the data centres of `on`. A guest
    /// measures no distances, so no other selector would serve it better.
    fn warn_of_default_selector(&self, on: &Topology) {
        let may_warn = &self.shared.may_warn_of_selector;
        if may_warn.load(Relaxed)
            && !self.shared.has_selector.load(Relaxed)
            && !self.shared.node.is_guest
            && on.data_centers().filter(|(_, members)| members.len() > 0).count() > 1
            && may_warn.swap(false, Relaxed)
        {
            tracing::warn!(
                target: "chinwag::call",
                local = self.shared.node.id.get(),
                "balanced calls prefer other data centres, because their client has no selector: \
                 give `Balanced::selector` either `Nearest` to keep them close, or `Spread`"
            );
        }
    }

    pub(super) fn now(&self) -> Now {
        self.shared.node.runtime.now()
    }
}

/// Takes the next member to ask from `lacking_left`, the members that have lacked the method. Skips
/// those that the call has tried, and those whose connection is silent.
fn next_lacking(
    selection: &Selection<'_>,
    lacking_left: &mut Vec<NodeId>,
    tried: &Picks,
) -> Option<NodeId> {
    while let Some(member) = lacking_left.pop() {
        if !tried.contains(&member) && !selection.avoids_as_silent(member) {
            return Some(member);
        }
    }
    None
}

/// Searches for a member outside `tried`. The arguments are those of [`Chooser::choose_for`].
fn choose_untried(
    selection: &Selection<'_>,
    last: &Status,
    mut picked: Option<NodeId>,
    tried: &mut Picks,
    lacking_left: &mut Vec<NodeId>,
) -> Option<NodeId> {
    loop {
        // After `Overloaded`, the call may return to a member that it has tried. That one is more
        // likely to answer than a member that is silent, is leaving or has lacked the method.
        let may_return = last.code == Code::Overloaded && !tried.is_empty();
        let is_unlikely = |id| selection.avoids_as_silent(id) || selection.is_last_resort(id);
        let mut accepts = |member| !(may_return && is_unlikely(member));

        let choice = search(selection, picked.take(), tried, &mut accepts);
        if let Some(Choice::Lacking(_)) = choice {
            // No better member is left, so later attempts go through this list without a search.
            *lacking_left = selection.lacking_in_reverse();
        }

        match choice.map(Choice::member) {
            Some(member) if selection.is_connected(member) => {
                return Some(selection.balance(member, tried));
            }
            Some(unconnected) => return Some(unconnected),
            None if may_return => tried.clear(),
            None => return None,
        }
    }
}

impl Observation<'_> {
    pub(super) fn end(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        let Self { chooser, call, since, outcome } = *self;
        let now = chooser.now().mono;
        lock(&chooser.meter.balancer).end(now, call, now.since(since), outcome);
    }
}
