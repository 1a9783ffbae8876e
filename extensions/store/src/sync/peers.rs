//! Who else is a replica (docs/store.md §1.1), and which of them a level selects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{
    Client, Code, Consistency, Handler, Message, Node, NodeId, SelectError, State, Status, Topology,
};

use crate::model::limits::ROSTER_MAX;
use crate::model::lock;
use crate::replica::members::is_replica;
use crate::replica::wire::Roots;
use crate::replica::{Expected, Replica};
use crate::sync::gather::Plan;
use crate::sync::service::StoreService;

/// How a replica refuses a call of a node that is no replica as far as it knows.
pub(crate) const NOT_A_REPLICA: &str = "the caller is not a replica in the membership of this node";

/// How long a caller waits before it asks again whether it is known as a replica.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Calls a replica for a user. A replica that has just started is not known to all others yet: it
/// asks again until it is, or until the deadline of `client`.
pub(crate) async fn call<M>(
    replica: &Replica,
    client: &Client<StoreService>,
    message: &M,
) -> Result<chinwag::Received<M::Reply>, Status>
where
    M: Message,
    StoreService: Handler<M>,
{
    loop {
        match client.call(message).await {
            Err(status) if status.code == Code::AppError && status.message == NOT_A_REPLICA => {
                let sleep = replica.node()?.sleep(AGAIN_AFTER);
                sleep.await;
            }
            result => return result,
        }
    }
}

/// Has `peer` speak to this replica, if it has not yet: then it may be given documents
/// (docs/store.md §1.4).
pub(crate) async fn greet(replica: &Replica, peer: NodeId, until: Instant) -> Result<(), Status> {
    let roster = replica.roster();
    if roster.has_met(peer) {
        return Ok(());
    }
    // Whoever waits for an answer must not keep the node.
    let client = replica.node()?.client::<StoreService>(peer).until(until);
    let greeting = Roots { roster: roster.to_claim(replica.node()?.now().wall) };
    let reply = call(replica, &client, &greeting).await?;
    replica.listen(peer, &reply.roster).await.map(drop)
}

/// Selects among replicas by the node's selector.
#[derive(Default)]
pub(crate) struct Selection {
    seen: Mutex<LastTopology>,
}

#[derive(Default)]
struct LastTopology {
    /// Of the latest view that somebody selected from: whose turn it is goes on from view to view.
    topology: Option<Arc<Topology>>,
    /// The data centre in which each replica was seen last.
    data_centers: BTreeMap<NodeId, String>,
}

impl Selection {
    /// Returns who is asked for a level, and how many must answer (docs/store.md §3.1, §3.8).
    pub(crate) fn plan(
        &self,
        replica: &Replica,
        node: &Node,
        level: Consistency,
    ) -> Result<Plan, SelectError> {
        if level == Consistency::None {
            return Ok(Plan::default());
        }
        let topology = self.topology(node);
        // It fails if the node has ended, and then all calls do.
        let expected = replica.expected().unwrap_or_default();
        let needs = needs(level, expected.count, topology.local_data_center(), || {
            self.by_data_center(&topology, &expected)
        });
        let group_of = |id: NodeId| {
            let of = topology.data_center(id);
            needs.iter().position(|(name, _)| name.is_none() || name.as_deref() == of)
        };
        let order = order(&topology, node, level).into_iter();
        let order: Vec<(NodeId, usize)> =
            order.filter_map(|id| Some((id, group_of(id)?))).collect();
        let needs: Vec<usize> = needs.into_iter().map(|(_, need)| need).collect();
        for (group, &required) in needs.iter().enumerate() {
            let live = order.iter().filter(|(_, of)| *of == group).count();
            if live < required {
                return Err(SelectError::NotEnoughNodes { live, required });
            }
        }
        Ok(Plan { needs, order })
    }

    /// Returns how many replicas there are in each data centre. Of which one this run has not seen
    /// it, counts as one of the local data centre, and so does the local replica.
    fn by_data_center(&self, topology: &Topology, expected: &Expected) -> BTreeMap<String, usize> {
        let seen = lock(&self.seen);
        let mut counts = BTreeMap::new();
        for id in &expected.others {
            if let Some(name) = seen.data_centers.get(id) {
                *counts.entry(name.clone()).or_default() += 1;
            }
        }
        let known: usize = counts.values().sum();
        *counts.entry(topology.local_data_center().to_owned()).or_default() +=
            expected.count - known.min(expected.count);
        counts
    }

    fn topology(&self, node: &Node) -> Arc<Topology> {
        let members = node.members();
        let mut seen = lock(&self.seen);
        if let Some(topology) = &seen.topology
            && topology.version() == members.version()
        {
            return topology.clone();
        }
        let local = members.local();
        let replicas = || members.members().iter().filter(|member| is_replica(member));
        if seen.data_centers.len() > ROSTER_MAX {
            seen.data_centers.clear();
        }
        seen.data_centers.extend(replicas().map(|it| (it.id, it.data_center().to_owned())));
        let others = replicas().map(|member| (member.id, member.data_center()));
        let (version, id, data_center) = (members.version(), local.id, local.data_center());
        let next = Arc::new(match &seen.topology {
            Some(before) => before.next(version, id, data_center, others),
            None => Topology::new(version, id, data_center, others),
        });
        seen.topology = Some(next.clone());
        next
    }
}

/// Whether a level depends on how many replicas there are.
pub(crate) const fn counts(level: Consistency) -> bool {
    !matches!(level, Consistency::None | Consistency::One | Consistency::Two | Consistency::Three)
}

/// Returns how many others must answer: in all, or in each data centre that is named.
fn needs(
    level: Consistency,
    count: usize,
    local: &str,
    by_data_center: impl FnOnce() -> BTreeMap<String, usize>,
) -> Vec<(Option<String>, usize)> {
    let in_all = |need| vec![(None, need)];
    match level {
        Consistency::None => Vec::new(),
        Consistency::One => in_all(1),
        Consistency::Two => in_all(2),
        Consistency::Three => in_all(3),
        Consistency::Quorum => in_all(count / 2),
        Consistency::All => in_all(count.saturating_sub(1)),
        Consistency::LocalQuorum | Consistency::EachQuorum => {
            let is_asked = |name: &String| level == Consistency::EachQuorum || name == local;
            // The local replica is one of its own majority.
            let majority = |name: &str, count: usize| count / 2 + usize::from(name != local);
            let counts = by_data_center().into_iter().filter(|(name, _)| is_asked(name));
            let need = |(name, count): (String, usize)| {
                let need = majority(&name, count);
                (Some(name), need)
            };
            counts.map(need).collect()
        }
    }
}

/// Returns all live replicas: first those that the node's selector picks, last those that are
/// suspected.
fn order(topology: &Topology, node: &Node, level: Consistency) -> Vec<NodeId> {
    let picks = node.select_on(topology, level).unwrap_or_default();
    let picked: BTreeSet<NodeId> = picks.iter().copied().collect();
    let others = topology.iter().filter(|id| !picked.contains(id));
    let mut order: Vec<NodeId> = picks.iter().copied().chain(others).collect();
    let members = node.members();
    order.sort_by_key(|id| members.get(*id).is_none_or(|member| member.state != State::Alive));
    order
}

#[cfg(test)]
mod tests;
