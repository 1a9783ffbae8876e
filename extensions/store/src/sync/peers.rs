//! How other replicas are called, and which of them a level selects.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{
    Client, Code, Consistency, Handler, Headers, HeadersError, Message, Node, NodeId, Reply,
    SelectError, State, Status, Topology,
};

use super::gather::Plan;
use super::service::StoreService;
use crate::model::lock;
use crate::replica::Replica;
use crate::replica::members::is_replica;
use crate::replica::wire::Roots;
use crate::roster::PeerRoster;
use crate::roster::census::{Access, Leavers};
use crate::roster::count::Group;
use crate::roster::phase::{HEADER, Phase};

/// How a replica refuses a call of a node that is no replica as far as it knows.
pub(crate) const NOT_A_REPLICA: &str = "the caller is not a replica in the membership of this node";

/// How long a caller waits before it asks again whether it is known as a replica.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Calls a replica for a user.
pub(crate) async fn call<M>(
    replica: &Replica,
    client: &Client<StoreService>,
    message: &M,
) -> Result<Reply<M>, Status>
where
    M: Message,
    StoreService: Handler<M>,
{
    until_admitted(replica, || client.request::<M>(message).send()).await
}

/// A replica that has just started is not known to all others yet: it asks again until it is, or
/// until the deadline of the call.
async fn until_admitted<T, F>(replica: &Replica, ask: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    loop {
        match ask().await {
            Err(status) if status.code == Code::AppError && status.message == NOT_A_REPLICA => {}
            result => return result,
        }
        replica.keep_advertised();
        let sleep = replica.node()?.sleep(AGAIN_AFTER);
        sleep.await;
    }
}

/// Has `peer` speak to this replica, if it has not yet: then it may be given documents
/// (docs/protocol.md §6.1.4).
pub(crate) async fn greet(replica: &Replica, peer: NodeId, until: Instant) -> Result<(), Status> {
    if replica.roster().has_met(peer) { Ok(()) } else { hail(replica, peer, until).await }
}

/// Has `peer` say whom it knows.
pub(crate) async fn hail(replica: &Replica, peer: NodeId, until: Instant) -> Result<(), Status> {
    // Whoever waits for an answer must not keep the node.
    let client = replica.node()?.client::<StoreService>(peer).until(until);
    let reply = until_admitted(replica, || ask_roots(replica, &client)).await?;
    listen(replica, peer, &reply).await.map(drop)
}

/// Tells a peer whom this replica knows, and returns its answer.
pub(crate) async fn ask_roots(
    replica: &Replica,
    client: &Client<StoreService>,
) -> Result<Reply<Roots>, Status> {
    let (roster, header) = replica.statement()?;
    let roots = Roots { roster };
    client.request::<Roots>(&roots).header(HEADER, &header).map_err(unsent)?.send().await
}

/// Takes in what `peer` has answered of itself.
pub(crate) async fn listen(
    replica: &Replica,
    peer: NodeId,
    reply: &Reply<Roots>,
) -> Result<PeerRoster, Status> {
    let heard = replica.listen(peer, &reply.body.roster, &reply.headers).await?;
    replica.hear_phase(peer, phase_of(&reply.headers))?;
    Ok(heard)
}

/// Returns the phase that an answer states. Gossip lags, so only this counts for a vote.
pub(crate) fn phase_of(headers: &Headers) -> Phase {
    Phase::parse(headers.get(HEADER).unwrap_or_default())
}

/// Returns the error of a call whose header had no room.
pub(crate) fn unsent(error: HeadersError) -> Status {
    Status::new(Code::Internal, error.to_string())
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
    /// Returns who is asked for a level, and how many must answer (docs/protocol.md §6.3.1,
    /// §6.3.8).
    pub(crate) fn plan(
        &self,
        replica: &Replica,
        node: &Node,
        level: Consistency,
        access: Access,
    ) -> Result<Plan, SelectError> {
        if level == Consistency::None {
            return Ok(Plan::default());
        }
        let topology = self.topology(node);
        let leavers = if level == Consistency::All { Leavers::None } else { Leavers::AllButOne };
        let Ok(count) = replica.count_for(access, leavers) else {
            // The store was closed meanwhile, and whatever follows says so.
            return Ok(Plan::default());
        };
        let groups = count.groups(level, topology.local_data_center());
        let seat_of = |id: NodeId| {
            let of = |(at, group): (usize, &Group)| {
                let seat = group.seats.iter().find(|seat| seat.id == id)?;
                Some((id, at, seat.is_joining))
            };
            groups.iter().enumerate().find_map(of)
        };
        let mut order: Vec<_> = picked_first(&topology, node, level).filter_map(seat_of).collect();
        let members = node.members();
        order.sort_by_key(|(id, _, is_joining)| {
            let is_suspected = members.get(*id).is_none_or(|member| member.state != State::Alive);
            (is_suspected, *is_joining && access == Access::Read)
        });
        let order: Vec<_> = order.into_iter().map(|(id, group, _)| (id, group)).collect();
        let needs: Vec<usize> = groups.iter().map(|group| group.needed).collect();
        for (group, &required) in needs.iter().enumerate() {
            let live = order.iter().filter(|(_, of)| *of == group).count();
            if live < required {
                return Err(SelectError::NotEnoughNodes { live, required });
            }
        }
        Ok(Plan { needs, order, groups })
    }

    /// Logs who is missing when a level has too few replicas: once, until others are.
    pub(crate) fn report(&self, replica: &Replica) {
        let Ok(missing) = replica.count().map(|it| it.missing()) else { return };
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
