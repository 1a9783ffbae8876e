//! [`Chooser`]: chooses the member for each attempt of one balanced call.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chinwag_core::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::{Consistency, NodeSelector, Picks, Preference, Topology};
use chinwag_core::time::{Instant, Now};

use super::Balanced;
use crate::base::limits::BALANCED_DIAL_WAIT;
use crate::base::sync::lock;
use crate::call::group::Group;
use crate::call::target::OutboundRequest;
use crate::serve::shared::Shared;
use crate::stats::balancer::{Call, Outcome, Verdict};
use crate::stats::meter::Meter;

/// The most times that `search` asks the selector for a single member before it asks for several.
const TURNS_MAX: usize = 16;

/// The most members that are dialled in advance, before any call has chosen them, after one dial
/// was slow.
const DIALS_AHEAD_MAX: usize = 64;

/// The most members with which one is compared, which bounds the cost in a large cluster.
const COMPARED_MAX: usize = 8;

/// The selector's choice, less the members that are unreachable, sick or busy.
pub(super) struct Chooser<'a> {
    shared: &'a Shared,
    selector: Option<&'a dyn NodeSelector>,
    group: Option<&'a Group>,
    includes_local: bool,
    request: &'a OutboundRequest,
    meter: &'a Meter,
}

enum Choice {
    Healthy(NodeId),
    Sick(NodeId),
}

/// A guard that reports the `outcome` of one attempt to the method's balancer when dropped.
pub(super) struct Observation<'a> {
    chooser: &'a Chooser<'a>,
    call: Call,
    since: Instant,
    outcome: Outcome,
}

impl<'a> Chooser<'a> {
    pub(super) fn new<S>(client: &'a Balanced<S>, request: &'a OutboundRequest) -> Self {
        Self {
            shared: &client.target.shared,
            selector: client.selector.as_deref(),
            group: client.group.as_ref(),
            includes_local: client.may_choose_local(),
            request,
            meter: client.target.meter(request),
        }
    }

    /// Tells the balancer that an attempt at `member` begins now. Returns `None` if the selector
    /// binds calls to members, for example by key. Members then get different work, so their
    /// results cannot be compared.
    pub(super) fn observe(&self, member: NodeId) -> Option<Observation<'_>> {
        if !self.with_selector(|selector| selector.allows_ejection()) {
            return None;
        }
        let since = self.now();
        let view = self.shared.view.topology();
        let call = lock(&self.meter.balancer).begin(since, member, &view);
        Some(Observation { chooser: self, call, since, outcome: Outcome::Abandoned })
    }

    /// Returns a member for the next attempt that is not in `tried`, preferably a reachable one. If
    /// none is left and the `last` attempt ended with `Overloaded`, clears `tried` and chooses
    /// again. Otherwise returns `None`.
    pub(super) async fn choose_for(
        &self,
        last: &Status,
        tried: &mut Picks,
        deadline: Option<Instant>,
    ) -> Option<NodeId> {
        loop {
            let may_return = last.code == Code::Overloaded && !tried.is_empty();
            // A member that was overloaded is more likely to answer than a silent one.
            match self.choose(tried, |member| !(may_return && self.avoids_as_silent(member))) {
                Some(first) if !self.is_connected(first) => {
                    // Boxed, so that this rare path does not enlarge the future of every call.
                    return Some(Box::pin(self.choose_reachable(first, tried, deadline)).await);
                }
                None if may_return => tried.clear(),
                first => return first.map(|first| self.balance(first, tried)),
            }
        }
    }

    /// Returns whether less time is left until `deadline` than any reply of the method has taken.
    pub(super) fn is_too_late(&self, deadline: Option<Instant>) -> bool {
        let quickest = lock(&self.meter.balancer).quickest;
        deadline.zip(quickest).is_some_and(|(at, quickest)| at.since(self.now()) < quickest)
    }

    /// Returns `selected`, or a less busy member outside `tried` that suits the selector as well.
    fn balance(&self, selected: NodeId, tried: &[NodeId]) -> NodeId {
        let preference = self.with_selector(|it| it.allows_ejection().then(|| it.preference()));
        let Some(preference) = preference else { return selected };
        let now = self.now();
        let on = self.topology();
        let selected = match preference {
            Preference::DataCenter => selected,
            Preference::LowLoad => {
                let next = on.after(selected).take(COMPARED_MAX);
                let others = self.usable(next.filter(|id| !self.is_ejected(*id, &on)), tried);
                lock(&self.meter.balancer).limit_to_turn(now, selected, &others)
            }
            // The order may matter to the user, so it holds unless its member is clearly slow.
            _ => {
                let others = self.usable(on.after(selected), tried);
                let balancer = lock(&self.meter.balancer);
                let quicker =
                    others.into_iter().filter(|other| balancer.is_far_slower(selected, *other));
                return balancer.less_busy(now, selected, quicker);
            }
        };
        let equals = self.usable(on.after_in_data_center(selected), tried);
        lock(&self.meter.balancer).less_busy(now, selected, equals.into_iter())
    }

    /// Returns those of the first `COMPARED_MAX` of `members` that are connected, and neither
    /// silent nor `tried`.
    fn usable(&self, members: impl Iterator<Item = NodeId>, tried: &[NodeId]) -> Picks {
        let is_usable = |id: &NodeId| {
            !tried.contains(id) && self.is_connected(*id) && !self.shared.links.is_silent(*id)
        };
        let mut usable = Picks::new();
        usable.extend(members.take(COMPARED_MAX).filter(is_usable));
        usable
    }

    /// Returns the members that may be called. Each method rotates through them by itself, or two
    /// methods that alternate would each reach only every second member.
    fn topology(&self) -> Arc<Topology> {
        let &OutboundRequest { service, method, .. } = self.request;
        match self.group {
            Some(group) => {
                group.rotations(service, method).of(&group.topology(), self.includes_local)
            }
            None => self.meter.rotations.of(&self.shared.view.topology(), self.includes_local),
        }
    }

    pub(super) fn is_connected(&self, member: NodeId) -> bool {
        self.shared.node.is_at(member) || self.shared.links.is_connected(member)
    }

    fn avoids_as_silent(&self, member: NodeId) -> bool {
        self.shared.links.is_silent(member) && self.with_selector(|it| it.allows_ejection())
    }

    /// Returns whether a member of `on` outside `passed` could take the calls of a silent one.
    fn has_substitute(&self, on: &Topology, passed: &[NodeId]) -> bool {
        on.iter().any(|member| !passed.contains(&member) && !self.shared.links.is_silent(member))
    }

    fn with_selector<T>(&self, ask: impl FnOnce(&dyn NodeSelector) -> T) -> T {
        match self.selector {
            Some(selector) => ask(selector),
            None => ask(&***self.shared.selector.load()),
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
        let shared = self.shared;
        let links = &shared.links;
        let runtime = &shared.node.runtime;
        let begun = runtime.now().mono;
        // Leave at least half of the remaining time for the call itself.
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
                let Some(to) = self.destination(member) else { return shared.node.is_at(member) };
                let reach = links.reach(now, to);
                if reach < best.0 {
                    best = (reach, member);
                }
                links.dial_if_due(now, to);
                reach == Reach::Connected || reach == Reach::Untried && now.mono < until
            };
            // This member's dial may yet succeed, so it competes for `best` too.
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
        let links = &self.shared.links;
        let on = self.topology();
        let all = on.iter().filter_map(|member| self.destination(member));
        for to in all.filter(|to| links.reach(now, *to) == Reach::Untried).take(DIALS_AHEAD_MAX) {
            links.dial_if_due(now, to);
            if let Some(link) = to.id.and_then(|id| links.find(id)) {
                links.note_slow_dial(&link);
            }
        }
    }

    /// Returns where to dial `member`, or `None` if it is gone or is this node.
    fn destination(&self, member: NodeId) -> Option<Destination> {
        let addr = self.shared.view.members().get(member)?.addr;
        (!self.shared.node.is_at(member)).then(|| Destination::new(addr, Some(member)))
    }

    /// Returns the selector's first choice that is not in `passed` and for which `accepts` returns
    /// `true`. It is a sick member only if there is no other, and one with a silent connection
    /// comes last.
    fn choose(&self, passed: &[NodeId], accepts: impl FnMut(NodeId) -> bool) -> Option<NodeId> {
        self.search(passed, accepts).map(|(Choice::Healthy(member) | Choice::Sick(member))| member)
    }

    /// Asks the selector for a single member as long as that yields new members, so that
    /// round-robin selection stays even. Then asks for two, three and all members, because a
    /// selector with a fixed order always returns the same single member.
    fn search(&self, passed: &[NodeId], mut accepts: impl FnMut(NodeId) -> bool) -> Option<Choice> {
        let shared = self.shared;
        let on = &*self.topology();
        let of_node = shared.selector.load();
        let selector = self.selector.unwrap_or_else(|| {
            self.warn_of_default_selector(on);
            &***of_node
        });
        let mut sick = None;
        let mut silent = None;
        let mut picks = Picks::new();
        let mut seen = Picks::new();
        for level in [Consistency::One, Consistency::Two, Consistency::Three, Consistency::All] {
            // `All` has a fixed order, in which one member would stand in for all sick ones.
            let picks_from_rest = level == Consistency::All && (sick.is_some() || silent.is_some());
            let turns = match level {
                Consistency::One => TURNS_MAX,
                _ if picks_from_rest => on.len(),
                _ => 1,
            };
            for _ in 0..turns {
                let selected = if picks_from_rest {
                    let rest = on.part(None, |id| !seen.contains(&id));
                    let rest = rest.seeded(shared.node.runtime.seed());
                    selector.select(&rest, Consistency::One, &mut picks)
                } else {
                    selector.select(on, level, &mut picks)
                };
                if selected.is_err() {
                    break;
                }
                let seen_before = seen.len();
                for &pick in picks.iter() {
                    if seen.contains(&pick) {
                        continue;
                    }
                    if !passed.contains(&pick) && accepts(pick) {
                        if self.avoids_as_silent(pick) {
                            // Further picks would advance the selector's rotation, which could
                            // then give every call to the same member.
                            if silent.is_none() && !self.has_substitute(on, passed) {
                                return Some(Choice::Sick(pick));
                            }
                            silent.get_or_insert(Choice::Sick(pick));
                        } else if selector.allows_ejection() && self.is_ejected(pick, on) {
                            sick.get_or_insert(Choice::Sick(pick));
                        } else {
                            return Some(Choice::Healthy(pick));
                        }
                    }
                    seen.push(pick);
                }
                if seen.len() == seen_before {
                    break;
                }
            }
        }
        sick.or(silent)
    }

    /// Returns a member to which a call can move while the member `full` has no capacity. The
    /// member is healthy, is not in `tried`, has no failed or slow dial on record, and has no calls
    /// waiting for it.
    pub(super) fn choose_roomy(&self, full: NodeId, tried: &Picks) -> Option<NodeId> {
        let Shared { links, node, .. } = self.shared;
        let choice = self.search(tried, |member| {
            let reach = self.destination(member).map(|to| links.reach(node.runtime.now(), to));
            member != full
                && (node.is_at(member) || matches!(reach, Some(Reach::Connected | Reach::Untried)))
                && links.find(member).is_none_or(|link| !link.has_waiting_calls())
        });
        if let Some(Choice::Healthy(member)) = choice { Some(member) } else { None }
    }

    /// Returns whether calls pass over `member` for now, and reports when they begin to.
    fn is_ejected(&self, member: NodeId, among: &Topology) -> bool {
        let now = self.now();
        let verdict = lock(&self.meter.balancer).judge(now, member, among);
        if let Verdict::Eject(symptom) = verdict {
            self.shared.links.counters.ejections.add(1);
            let &OutboundRequest { service, method, .. } = self.request;
            tracing::warn!(
                target: "chinwag::call",
                local = self.shared.node.id.get(), %member, service, method, ?symptom,
                "balanced calls pass over a member until a trial call shows that it has recovered"
            );
        }
        verdict != Verdict::Admit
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
                "balanced calls prefer other data centres, because this node has no selector: \
                 give `Builder::selector` either `Nearest` to keep them close, or `Spread`"
            );
        }
    }

    fn now(&self) -> Instant {
        self.shared.node.runtime.now().mono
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
        let now = chooser.now();
        lock(&chooser.meter.balancer).end(now, call, now.since(since), outcome);
    }
}
