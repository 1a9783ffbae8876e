//! [`Chooser`]: one balanced call's access to the selector, the members and their records. It
//! begins the usual call at once, and records how attempts end.
//!
//! A *pick* is a member that the selector proposes, and a *run* is one lifetime of a member's
//! process. The other terms are those of [`fitness`](super::fitness) and
//! [`attempts`](super::attempts).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::__driver::select::InTurn;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Priority, Status};
use chinwag_core::select::{NodeSelector, Topology};
use chinwag_core::time::{Instant, Now};

use super::Balanced;
use super::attempts::Rules;
use super::fitness::{CallTraits, Routing};
use super::inputs::{Dials, Wanted};
use super::method_check::{self, Asked};
use super::search::search;
use super::selection::{Selection, destination};
use crate::balance::ServiceCalls;
use crate::balance::balancer::{
    CHECK_INTERVAL, Candidates, Lacking, LackingMethod, Outcome, TrackedCall,
};
use crate::balance::retries::RetryBudget;
use crate::base::sync::lock;
use crate::call::group::Group;
use crate::call::outbound::OutboundRequest;
use crate::call::target::Target;
use crate::shared::{Shared, SharedRef};
use crate::stats::meter::Meter;

/// The most members that are dialled in advance, before any call has chosen them, after one dial
/// was slow.
const DIALS_AHEAD_MAX: usize = 64;

/// The state from which one call chooses its members.
pub(super) struct Chooser<'a> {
    pub(super) shared: &'a Shared,
    selector: Option<&'a dyn NodeSelector>,
    group: Option<&'a Group>,
    includes_local: bool,
    is_by_key: bool,
    /// As [`CallTraits::may_ask_again`].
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
    call: TrackedCall,
    since: Instant,
    outcome: Outcome,
}

impl<'a> Chooser<'a> {
    pub(super) fn new<S>(client: &'a Balanced<S>, request: &OutboundRequest, rules: Rules) -> Self {
        let ServiceCalls { lacking, retries } = client.target.shared.balanced.of(request.service);
        Self {
            shared: &client.target.shared,
            selector: client.policy.selector(),
            group: client.group.as_ref(),
            includes_local: client.may_choose_local(),
            is_by_key: rules.is_by_key,
            may_ask_again: rules.may_ask_again(),
            priority: client.target.options.class.priority(),
            lacking,
            retries,
            service: request.service,
            method: request.method,
            meter: client.target.meter(request),
        }
    }

    /// Adds the call's share to the retry budget, and updates the records of the members that have
    /// lacked the method. Call it once, before the first choice.
    #[inline]
    pub(super) fn begin_call(&self, shared: &SharedRef, now: Now) {
        self.retries.deposit();
        if let Some(lacking) = self.lacking.of(self.method) {
            method_check::review(shared, self.service, self.method, lacking, now.mono);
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

        let others = self.due_beside(target.peer);
        method_check::check_with_others(target, &others, self.service, self.method, deadline)
            .await?;
        if let Some(epoch) = self.connected_run(target.peer) {
            lock(&self.meter.balancers).main.confirmed.insert(target.peer, epoch);
        }
        Ok(())
    }

    /// Returns the answering members whose records are due for a check, if `member` has a record
    /// too. The call has no better member then, and would ask each stale one in a round trip of its
    /// own. A record is due well before it is stale, so none turns stale during the checks.
    fn due_beside(&self, member: NodeId) -> Vec<NodeId> {
        let Some(records) = self.records().filter(|records| records.contains(member)) else {
            return Vec::new();
        };

        let now = self.now().mono;
        let routes = self.shared.links.routes();
        let is_answering = |id| self.shared.node.is_at(id) || routes.is_answering(id);
        let is_due = |id| records.refused_at(id).is_some_and(|at| at + CHECK_INTERVAL <= now);
        let members = self.candidates().members;
        members.iter().filter(|id| *id != member && is_due(*id) && is_answering(*id)).collect()
    }

    /// Returns whether a check has found the method in the connected run of `member`, and that
    /// member has not refused the method since.
    fn is_confirmed(&self, member: NodeId) -> bool {
        let Some(epoch) = self.connected_run(member) else { return false };
        !self.has_record(member)
            && lock(&self.meter.balancers).main.confirmed.get(&member) == Some(&epoch)
    }

    fn has_record(&self, member: NodeId) -> bool {
        self.lacking.of(self.method).is_some_and(|lacking| lacking.contains(member))
    }

    /// Returns the records by which the call avoids members. A key has one owner for all methods of
    /// a service, so a call by key does not avoid a member that lacks only its method.
    #[inline]
    pub(super) fn records(&self) -> Option<LackingMethod<'a>> {
        let records = self.lacking.of(self.method)?;
        Some(if self.is_by_key { records.of_whole_service() } else { records })
    }

    /// Returns the run that a call to `member` would reach. The view may still list an earlier one.
    fn connected_run(&self, member: NodeId) -> Option<Epoch> {
        Some(self.shared.links.find(member)?.peer()?.epoch)
    }

    /// Begins a call's first attempt in the usual case, in which the selector's pick is `Ready`.
    /// Otherwise fails with the pick.
    pub(super) fn begin_at_once(&self, now: Now) -> Result<Attempt<'_>, Option<NodeId>> {
        self.with_selection(now, |selection| {
            let picked = selection.pick();
            let member = picked.filter(|id| selection.is_ready_at_best(*id)).ok_or(picked)?;

            if !selection.allows_ejection() {
                return Ok(Attempt { member, begun: now, observation: None });
            }
            let call = selection.begin_balanced(member).ok_or(picked)?;
            Ok(self.observe(now, call))
        })
    }

    /// Tells the balancer that an attempt at `member` begins now.
    pub(super) fn begin(&self, member: NodeId) -> Attempt<'_> {
        let begun = self.now();
        if !self.with_selector(|selector| selector.allows_ejection()) {
            return Attempt { member, begun, observation: None };
        }
        let call = lock(&self.meter.balancers).begin(begun.mono, member, self.priority);
        self.observe(begun, call)
    }

    fn observe(&self, begun: Now, call: TrackedCall) -> Attempt<'_> {
        let member = call.member;
        let since = begun.mono;
        let observation = Observation { chooser: self, call, since, outcome: Outcome::Abandoned };
        Attempt { member, begun, observation: Some(observation) }
    }

    #[inline]
    pub(super) fn with_selection<T>(
        &self,
        now: Now,
        choose: impl FnOnce(&Selection<'_>) -> T,
    ) -> T {
        let Self { shared, service, method, meter, may_ask_again, is_by_key, .. } = *self;
        let mut among = self.candidates();
        among.lacking = self.records();

        self.with_selector(|selector| {
            let routes = shared.links.routes();
            let preference = selector.allows_ejection().then(|| selector.preference());
            let routing = match preference {
                Some(_) => Routing::Free,
                None if is_by_key => Routing::ByKey,
                None => Routing::Bound,
            };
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
                call: CallTraits { routing, may_ask_again },
            })
        })
    }

    /// Returns the members that may be called. Each method rotates through them by itself, or two
    /// methods that alternate would each reach only every second member.
    #[inline]
    pub(super) fn candidates(&self) -> Candidates<'a> {
        let sets = match self.group {
            Some(group) => group.candidates(self.service, self.method),
            None => &self.meter.candidates,
        };
        let version = self.shared.view.version();
        sets.of(version, self.includes_local, self.priority, || self.follow_view())
    }

    /// Tells the balancer of a changed view, and returns the members of the cluster or group in it.
    #[cold]
    fn follow_view(&self) -> Arc<Topology> {
        let view = self.shared.view.topology();
        lock(&self.meter.balancers).prune(&view);
        self.group.map_or_else(|| view.clone(), Group::topology)
    }

    #[inline]
    fn with_selector<T>(&self, ask: impl FnOnce(&dyn NodeSelector) -> T) -> T {
        let of_node;
        ask(match self.selector {
            Some(selector) => selector,
            None if self.shared.has_selector.load(Relaxed) => {
                of_node = self.shared.selector.load();
                &***of_node
            }
            None => &InTurn,
        })
    }

    /// Returns `Connected`, or else how the dials to `member` went. Returns `None` if it is gone.
    pub(super) fn reach(&self, now: Now, member: NodeId) -> Option<Reach> {
        if self.shared.node.is_at(member) {
            return Some(Reach::Connected);
        }
        Some(self.shared.links.reach(now, destination(self.shared, member)?))
    }

    /// Dials `members` in the background, except those that have a connection or are backing off.
    #[inline]
    pub(super) fn dial(&self, now: Now, members: &[NodeId]) {
        for to in members.iter().filter_map(|member| destination(self.shared, *member)) {
            self.shared.links.dial_if_due(now, to);
        }
    }

    /// Starts background dials to up to `DIALS_AHEAD_MAX` members that have not been dialled yet,
    /// and marks the dials as slow so that calls skip these members until they are connected.
    ///
    /// Runs after one dial was slow. Others may be slow too, as for a guest (a caller that is not a
    /// member) behind a load balancer, and each would delay another call.
    pub(super) fn dial_others(&self) {
        let now = self.now();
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
    /// member is not avoided, is not in `tried`, and has no calls waiting for it.
    pub(super) fn choose_roomy(&self, full: NodeId, tried: &[NodeId]) -> Option<NodeId> {
        let now = self.now();
        let mut dials = Dials::new();
        let mut has_room = |member, _: &mut Dials| member != full && self.has_room(now, member);
        let choice = self.with_selection(now, |selection| {
            search(selection, None, tried, Wanted::Any, &mut has_room, &mut dials)
        });
        self.dial(now, &dials);

        choice.filter(|choice| !choice.fitness.is_avoided()).map(|choice| choice.member)
    }

    /// Returns whether `member` would probably take a call at once.
    fn has_room(&self, now: Now, member: NodeId) -> bool {
        matches!(self.reach(now, member), Some(Reach::Connected | Reach::Untried))
            && self.shared.links.find(member).is_none_or(|link| !link.has_waiting_calls())
    }

    pub(super) fn now(&self) -> Now {
        self.shared.node.runtime.now()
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
        lock(&chooser.meter.balancers).end(now, call, chooser.priority, now.since(since), outcome);
    }
}
