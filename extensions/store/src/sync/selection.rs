//! [`Selection`]: which replicas a read or write asks, and whose answers count (docs/protocol.md
//! §6.3.1, §6.3.8).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chinwag::protocol::time::Instant;
use chinwag::{Code, Consistency, Node, NodeId, SelectError, Status, Topology};

use super::gather::{Gathered, Quota};
use super::peers;
use crate::model::lock;
use crate::replica::Replica;
use crate::replica::error::TooFew;
use crate::replica::members::is_replica;
use crate::roster::badge::Badge;
use crate::roster::count::Counted;
use crate::roster::state::State;

/// Why an answer does not count. The next plan leaves its sender out, or has the newer roster.
const DOES_NOT_COUNT: &str = "it is joining, or holds another roster";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// How one attempt meets a level.
pub(crate) struct Plan {
    pub(crate) quota: Quota,
    pub(crate) counted: Counted,
    /// The state of the local replica when the plan was made.
    pub(crate) state: Arc<State>,
}

impl Plan {
    /// Returns whether the local replica has another roster or phase by now.
    pub(crate) fn is_void(&self, replica: &Replica) -> bool {
        self.counted != Counted::Copies && {
            let (then, now) = (&self.state, replica.state());
            now.roster().id() != then.roster().id() || now.is_voting() != then.is_voting()
        }
    }

    /// Returns whether another attempt may succeed after these failures.
    pub(crate) fn is_worth_repeating(
        &self,
        replica: &Replica,
        failures: &[(NodeId, Status)],
    ) -> bool {
        self.is_void(replica) || failures.iter().any(|(_, status)| status.message == DOES_NOT_COUNT)
    }

    /// Returns the error of an attempt that has too few answers.
    pub(crate) fn too_few<T>(&self, gathered: Gathered<T>) -> TooFew {
        let own = usize::from(self.counted != Counted::Voters || self.state.is_voting());
        let (answered, needed) = (gathered.met + own, self.quota.needed() + own);
        TooFew { answered, needed, failures: gathered.failures }
    }

    /// Checks that the answer of `peer` counts (docs/protocol.md §6.8.2). If it does not, both
    /// replicas have the newer roster when this returns.
    pub(crate) async fn check(
        &self,
        replica: &Arc<Replica>,
        (peer, badge): (NodeId, Badge),
        until: Instant,
    ) -> Result<(), Status> {
        let roster = self.state.roster();
        let counts = match self.counted {
            Counted::Copies => true,
            Counted::Replicas => badge.holds(roster.id()),
            Counted::Voters => badge.counts_in(roster, peer),
        };
        if counts {
            return Ok(());
        }
        replica.hear(peer, badge, None)?;
        if !badge.holds(roster.id()) {
            // In a task: it locks the state, and the user may stop polling this future.
            let own = replica.clone();
            replica.to_the_end(async move { peers::greet(&own, peer, until).await }).await??;
        }
        Err(Status::new(Code::AppError, DOES_NOT_COUNT))
    }
}

/// Selects among replicas by the node's selector.
#[derive(Default)]
pub(crate) struct Selection {
    /// Of the latest view that somebody selected from: whose turn it is goes on from view to view.
    topology: Mutex<Option<Arc<Topology>>>,
    /// The missing replicas that the log has named last.
    reported: Mutex<Vec<NodeId>>,
}

impl Selection {
    /// Returns who is asked for a level, and how many must answer.
    pub(crate) fn plan(
        &self,
        replica: &Replica,
        node: &Node,
        level: Consistency,
        access: Access,
    ) -> Result<Plan, SelectError> {
        let state = replica.state();
        let local = |state| Ok(Plan { quota: Quota::default(), counted: Counted::Copies, state });
        // If the store was closed meanwhile, whatever follows says so.
        if level == Consistency::None || replica.node().is_err() {
            return local(state);
        }
        let counted = Counted::of(level);
        let (groups, is_alone) =
            replica.census_of(node, &state, |it| (it.groups(level), it.is_alone()));
        if is_alone && access == Access::Read && counted != Counted::Copies {
            return local(state);
        }
        if let Some(group) = groups.iter().find(|group| group.live.len() < group.needed) {
            let (live, required) = (group.live.len(), group.needed);
            return Err(SelectError::NotEnoughNodes { live, required });
        }
        let seat_of = |id| Some((id, groups.iter().position(|group| group.live.contains(&id))?));
        let topology = self.topology(node);
        let mut order: Vec<_> = picked_first(&topology, node, level).filter_map(seat_of).collect();
        let members = node.members();
        order.sort_by_key(|(id, _)| {
            members.get(*id).is_none_or(|member| member.state != chinwag::State::Alive)
        });
        let needs = groups.iter().map(|group| group.needed).collect();
        Ok(Plan { quota: Quota { needs, order }, counted, state })
    }

    /// Logs who is missing when a level has too few replicas: once, until others are.
    pub(crate) fn report(&self, replica: &Replica) {
        let Ok(missing) = replica.census(|census| census.missing()) else { return };
        if std::mem::replace(&mut *lock(&self.reported), missing.clone()) == missing {
            return;
        }
        let ids: Vec<String> = missing.iter().map(NodeId::to_string).collect();
        if !ids.is_empty() {
            tracing::warn!(
                target: "chinwag::store",
                local = %replica.me,
                "too few replicas for a read or write; missing: {}. Start them, or remove one that \
                 is gone for good with `Store::forget` or `chinwag store forget`",
                ids.join(", "),
            );
        }
    }

    fn topology(&self, node: &Node) -> Arc<Topology> {
        let members = node.members();
        let mut last = lock(&self.topology);
        if let Some(topology) = &*last
            && topology.version() == members.version()
        {
            return topology.clone();
        }
        let local = members.local();
        let replicas = members.members().iter().filter(|member| is_replica(member));
        let others = replicas.map(|member| (member.id, member.data_center()));
        let (version, id, data_center) = (members.version(), local.id, local.data_center());
        let next = Arc::new(match &*last {
            Some(before) => before.next(version, id, data_center, others),
            None => Topology::new(version, id, data_center, others).seeded(id.get()),
        });
        *last = Some(next.clone());
        next
    }
}

/// Returns all live replicas: first those that the node's selector picks.
fn picked_first(
    topology: &Topology,
    node: &Node,
    level: Consistency,
) -> impl Iterator<Item = NodeId> {
    let picks: Vec<NodeId> =
        node.select_on(topology, level).unwrap_or_default().iter().copied().collect();
    let picked: BTreeSet<NodeId> = picks.iter().copied().collect();
    picks.into_iter().chain(topology.iter().filter(move |id| !picked.contains(id)))
}
