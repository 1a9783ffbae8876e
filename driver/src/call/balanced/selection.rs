//! [`Selection`]: the selector, the members and their connections, read once for one choice.
//!
//! It gathers the facts for [`fitness`]. A *pick* is a member that the selector proposes.

use std::sync::Arc;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rng::Rng;
use chinwag_core::select::{Consistency, NodeSelector, Picks, Preference, Topology};
use chinwag_core::time::Now;

use super::fitness::{CallTraits, Connection, Facts, Fitness, fitness};
use super::inputs::Dials;
use crate::balance::balancer::{Candidates, Symptom, TrackedCall};
use crate::balance::balancers::Balancers;
use crate::base::sync::lock;
use crate::link::routes::Routes;
use crate::shared::Shared;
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
    pub(super) call: CallTraits,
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
    pub(super) fn begin_balanced(&self, picked: NodeId) -> Option<TrackedCall> {
        self.with_balancers(|balancers| {
            if balancers.ejects(self.now.mono, picked, &self.among) {
                return None;
            }
            let member = self.balance_with(balancers, picked, |_| true);
            Some(balancers.begin(self.now.mono, member, self.among.priority()))
        })
    }

    /// Returns `picked`, or a less busy member outside `tried` that suits the selector as well.
    pub(super) fn balance(&self, picked: NodeId, tried: &[NodeId]) -> NodeId {
        let is_allowed = |id| !tried.contains(&id);
        self.with_balancers(|balancers| self.balance_with(balancers, picked, is_allowed))
    }

    fn balance_with(
        &self,
        balancers: &mut Balancers,
        picked: NodeId,
        is_allowed: impl Fn(NodeId) -> bool,
    ) -> NodeId {
        let Some(preference) = self.preference else { return picked };
        let is_usable = |id| is_allowed(id) && self.is_ready_at_best(id);
        balancers.balance(self.now.mono, picked, preference, &self.among, is_usable)
    }

    /// Returns a member outside `tried` that is not avoided, and shares its data centre with none
    /// of `failed`. Returns `None` if the selector has preferences of its own.
    ///
    /// The member is drawn at random. Asking the selector would advance its rotation past the
    /// healthy members of those data centres, and they would get no calls.
    pub(super) fn choose_elsewhere(
        &self,
        failed: &[NodeId],
        tried: &[NodeId],
        dials: &mut Dials,
    ) -> Option<NodeId> {
        if self.preference != Some(Preference::Indifferent) {
            return None;
        }

        let members = &self.among.members;
        let failed = Vec::from_iter(failed.iter().filter_map(|id| members.data_center(*id)));
        let others = members.data_centers().filter(|(name, _)| !failed.contains(name));
        let mut left = Vec::from_iter(others.flat_map(|(_, ids)| ids));
        left.retain(|id| !tried.contains(id));
        if failed.is_empty() || left.is_empty() {
            return None;
        }

        let mut rng = Rng::new(self.shared.node.runtime.seed());
        while !left.is_empty() {
            let drawn = left.swap_remove(rng.index(left.len()));
            if !self.rule_out(drawn, dials) {
                let is_allowed = |id| left.contains(&id);
                return Some(self.with_balancers(|all| self.balance_with(all, drawn, is_allowed)));
            }
        }
        None
    }

    pub(super) fn allows_ejection(&self) -> bool {
        self.preference.is_some()
    }

    pub(super) fn is_connected(&self, member: NodeId) -> bool {
        self.shared.node.is_at(member) || self.routes.is_connected(member)
    }

    /// Returns the fitness of `member`. Asks the balancer and the table of connections only if
    /// their answer counts, because both take a lock, and the balancer reports an ejection when
    /// asked.
    pub(super) fn fitness(&self, member: NodeId) -> Fitness {
        let mut facts = self.facts_at_best(member);
        let at_best = fitness(self.call, facts);
        if at_best.is_avoided() {
            return at_best;
        }

        facts.is_ejected = self.ejects(member);
        if !facts.is_ejected && at_best == Fitness::NotDialled && self.is_unreachable(member) {
            facts.connection = Connection::Unreachable;
        }
        fitness(self.call, facts)
    }

    /// Returns whether `member` is `Ready` unless it is ejected. Each call asks that of several
    /// members, so the usual case takes a shortcut: another node that answers and has no record.
    #[inline]
    pub(super) fn is_ready_at_best(&self, member: NodeId) -> bool {
        let is_usual = self.among.lacking.is_none() && self.routes.is_answering(member);
        is_usual || self.fitness_at_best(member) == Fitness::Ready
    }

    /// Returns the fitness that `member` has unless it is ejected or unreachable. The balancer's
    /// lock may be held.
    #[inline(never)]
    pub(super) fn fitness_at_best(&self, member: NodeId) -> Fitness {
        fitness(self.call, self.facts_at_best(member))
    }

    #[inline(always)]
    fn facts_at_best(&self, member: NodeId) -> Facts {
        let node = &self.shared.node;
        let is_local = node.is_at(member);
        let connection = if is_local || self.routes.is_answering(member) {
            Connection::Answering
        } else if self.routes.is_silent(member) {
            Connection::Silent
        } else {
            Connection::NotDialled
        };

        Facts {
            connection,
            record: self.among.lacking.and_then(|lacking| lacking.age(self.now.mono, member)),
            is_leaving: is_local && node.life.leave.has_reached(Phase::Announced),
            is_ejected: false,
        }
    }

    fn ejects(&self, member: NodeId) -> bool {
        self.allows_ejection()
            && self.with_balancers(|balancers| balancers.ejects(self.now.mono, member, &self.among))
    }

    fn is_unreachable(&self, member: NodeId) -> bool {
        let Some(to) = destination(self.shared, member) else { return false };
        self.shared.links.reach(self.now, to) >= Reach::Slow
    }

    /// Returns whether calls avoid `member`. Adds it to `dials` if it is unreachable, because no
    /// call may come to dial it again.
    pub(super) fn rule_out(&self, member: NodeId, dials: &mut Dials) -> bool {
        let fitness = self.fitness(member);
        if fitness == Fitness::Unreachable {
            dials.push(member);
        }
        fitness.is_avoided()
    }

    /// Returns the members that have lacked the method, in the reverse of the order in which to ask
    /// them, so that `pop` yields the next one.
    pub(super) fn lacking_in_reverse(&self) -> Vec<NodeId> {
        let mut picks = Picks::new();
        _ = self.selector.select(&self.among.members, Consistency::All, &mut picks);
        // A silent member is listed too, because it may answer again before its turn.
        picks.retain(|member| {
            let facts = Facts { connection: Connection::Answering, ..self.facts_at_best(*member) };
            fitness(self.call, facts).is_lacking()
        });

        // A call may lack the time to ask all. The next one then begins with those that are left.
        if self.allows_ejection()
            && let Some(lacking) = self.among.lacking
        {
            picks.sort_by_cached_key(|member| lacking.refused_at(*member));
        }
        picks.iter().rev().copied().collect()
    }

    /// Returns the members that calls do not avoid, and keeps them for the next calls.
    pub(super) fn find_substitutes(&self, dials: &mut Dials) -> Arc<Topology> {
        self.among.find_substitutes(self.now.mono, |member| self.rule_out(member, dials))
    }

    /// Runs `work` under the balancer's lock. Reports new ejections after the lock is released,
    /// because logging runs user code.
    #[inline]
    fn with_balancers<T>(&self, work: impl FnOnce(&mut Balancers) -> T) -> T {
        let mut balancers = lock(&self.meter.balancers);
        let result = work(&mut balancers);
        if !balancers.main.ejections.is_empty() {
            let ejections = std::mem::take(&mut balancers.main.ejections);
            drop(balancers);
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

/// Returns where to dial `member`, or `None` if it is gone or is this node.
pub(super) fn destination(shared: &Shared, member: NodeId) -> Option<Destination> {
    let addr = shared.view.members().get(member)?.addr;
    (!shared.node.is_at(member)).then(|| Destination::new(addr, Some(member)))
}
