//! [`Selection`]: the selector, the members and their connections, read once for one choice.
//!
//! The terms *pick*, *record*, *stale* and *check* are those of [`chooser`](super::chooser).

use std::sync::Arc;

use chinwag_core::drain::Phase;
use chinwag_core::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::Priority;
use chinwag_core::select::{Consistency, NodeSelector, Picks, Preference, Topology};
use chinwag_core::time::Now;

use super::destination;
use crate::balance::balancer::{Balancer, Call, Candidates, Symptom};
use crate::base::sync::lock;
use crate::link::routes::Routes;
use crate::serve::shared::Shared;
use crate::stats::meter::Meter;

/// The state on which one choice of a member is based. It must not be held across an `await`.
pub(super) struct Selection<'a> {
    pub(super) shared: &'a Shared,
    pub(super) service: &'static str,
    pub(super) method: &'static str,
    pub(super) meter: &'a Meter,
    pub(super) now: Now,
    pub(super) among: Candidates<'a>,
    pub(super) routes: Routes,
    pub(super) selector: &'a dyn NodeSelector,
    /// The selector's preference, or `None` if it allows no ejection.
    pub(super) preference: Option<Preference>,
    /// Whether the call can afford to try a member that may lack the method. It can if such a
    /// refusal uses none of its attempts, and it sends no chunks, which would be lost.
    pub(super) may_ask_again: bool,
    pub(super) is_by_key: bool,
}

impl Selection<'_> {
    /// Asks the selector for one member, which advances its rotation.
    #[inline]
    pub(super) fn pick(&self) -> Option<NodeId> {
        let mut picks = Picks::new();
        self.selector.select(&self.among.members, Consistency::One, &mut picks).ok()?;
        picks.first().copied()
    }

    /// Begins a call at `picked` or a less busy member, under one lock. Returns `None` if `picked`
    /// is ejected.
    #[inline]
    pub(super) fn begin_balanced(&self, picked: NodeId, priority: Priority) -> Option<Call> {
        self.with_balancer(|balancer| {
            if balancer.ejects(self.now.mono, picked, &self.among) {
                return None;
            }
            let member = self.balance_with(balancer, picked, &[]);
            Some(balancer.begin(self.now.mono, member, priority))
        })
    }

    /// Returns `picked`, or a less busy member outside `tried` that suits the selector as well.
    pub(super) fn balance(&self, picked: NodeId, tried: &[NodeId]) -> NodeId {
        self.with_balancer(|balancer| self.balance_with(balancer, picked, tried))
    }

    fn balance_with(&self, balancer: &mut Balancer, picked: NodeId, tried: &[NodeId]) -> NodeId {
        let Some(preference) = self.preference else { return picked };
        let is_usable =
            |id| !tried.contains(&id) && self.is_answering(id) && !self.avoids_as_lacking(id);
        balancer.balance(self.now.mono, picked, preference, &self.among, is_usable)
    }

    pub(super) fn allows_ejection(&self) -> bool {
        self.preference.is_some()
    }

    pub(super) fn is_connected(&self, member: NodeId) -> bool {
        self.shared.node.is_at(member) || self.routes.is_connected(member)
    }

    #[inline]
    pub(super) fn is_answering(&self, member: NodeId) -> bool {
        self.routes.is_answering(member) || self.shared.node.is_at(member)
    }

    /// Returns whether the call goes to `member` last, because its host or its link seems lost.
    pub(super) fn avoids_as_silent(&self, member: NodeId) -> bool {
        (self.allows_ejection() || self.is_by_key) && self.routes.is_silent(member)
    }

    /// Returns whether the call goes to `member` last, because that member has lacked the method.
    #[inline]
    pub(super) fn avoids_as_lacking(&self, member: NodeId) -> bool {
        let Some(lacking) = self.among.lacking else { return false };

        // A selector that binds calls to members must find the same member on every node. Nodes
        // have different stale records, so the call ignores those if it can afford a refusal.
        if self.may_ask_again && !self.allows_ejection() {
            lacking.contains_recent(self.now.mono, member)
        } else {
            lacking.contains(member)
        }
    }

    /// Returns whether `member` is this node, and the other nodes no longer send it calls by key.
    #[inline]
    pub(super) fn avoids_as_leaving(&self, member: NodeId) -> bool {
        let node = &self.shared.node;
        self.is_by_key && node.is_at(member) && node.life.leave.has_reached(Phase::Announced)
    }

    /// Returns whether the call goes to `member` only if no other member is left.
    #[inline]
    pub(super) fn is_last_resort(&self, member: NodeId) -> bool {
        self.avoids_as_lacking(member) || self.avoids_as_leaving(member)
    }

    pub(super) fn ejects(&self, member: NodeId) -> bool {
        self.allows_ejection()
            && self.with_balancer(|balancer| balancer.ejects(self.now.mono, member, &self.among))
    }

    /// Returns whether all calls pass over `member`, because it lacks the method, or is silent,
    /// ejected or unreachable.
    pub(super) fn avoids(&self, member: NodeId) -> bool {
        self.avoids_as_lacking(member)
            || self.avoids_as_silent(member)
            || self.ejects(member)
            || self.redials(member)
    }

    /// Returns the members that have lacked the method, in the reverse of the order in which to ask
    /// them, so that `pop` yields the next one.
    pub(super) fn lacking_in_reverse(&self) -> Vec<NodeId> {
        let mut picks = Picks::new();
        _ = self.selector.select(&self.among.members, Consistency::All, &mut picks);
        picks.retain(|member| self.avoids_as_lacking(*member));

        // A call may lack the time to ask all. The next one then begins with those that are left.
        if self.allows_ejection()
            && let Some(lacking) = self.among.lacking
        {
            picks.sort_by_cached_key(|member| lacking.refused_at(*member));
        }
        picks.iter().rev().copied().collect()
    }

    /// Returns the members that calls do not avoid, and keeps them for the next calls.
    pub(super) fn find_substitutes(&self) -> Arc<Topology> {
        self.among.find_substitutes(self.now.mono, |member| self.avoids(member))
    }

    /// Returns whether the last dial to `member` has failed or was slow. If so, dials again when
    /// that is due, because no call may come to do it.
    fn redials(&self, member: NodeId) -> bool {
        if self.is_connected(member) {
            return false;
        }
        let Some(to) = destination(self.shared, member) else { return false };
        let links = &self.shared.links;
        let is_unreachable = matches!(links.reach(self.now, to), Reach::Slow | Reach::Failed);
        if is_unreachable {
            links.dial_if_due(self.now, to);
        }
        is_unreachable
    }

    /// Runs `work` under the balancer's lock. Reports new ejections after the lock is released,
    /// because logging runs user code.
    #[inline]
    fn with_balancer<T>(&self, work: impl FnOnce(&mut Balancer) -> T) -> T {
        let mut balancer = lock(&self.meter.balancer);
        let result = work(&mut balancer);
        if !balancer.ejections.is_empty() {
            let ejections = std::mem::take(&mut balancer.ejections);
            drop(balancer);
            self.report(&ejections);
        }
        result
    }

    #[cold]
    fn report(&self, ejections: &[(NodeId, Symptom)]) {
        for (member, symptom) in ejections {
            self.shared.links.counters.ejections.add(1);
            let Self { service, method, .. } = *self;
            tracing::warn!(
                target: "chinwag::call",
                local = self.shared.node.id.get(), %member, service, method, ?symptom,
                "balanced calls pass over a member until a trial call shows that it has recovered"
            );
        }
    }
}
