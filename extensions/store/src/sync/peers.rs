//! How other replicas are called and greeted.

use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::time::{Instant, WallTime};
use chinwag::{Client, Code, Handler, HeadersError, Message, NodeId, Reply, Status};

use super::service::StoreService;
use crate::model::limits::ROSTER_MAX;
use crate::replica::Replica;
use crate::replica::wire::{Agree, Motion, Roots, Vote};
use crate::roster::Roster;
use crate::roster::badge::{self, Badge};
use crate::roster::ledger::{self, Statement};

/// How a replica refuses a call of a node that is no replica as far as it knows.
pub(crate) const NOT_A_REPLICA: &str = "the caller is not a replica in the membership of this node";

/// How long a caller waits before it asks again whether it is known as a replica.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Calls a replica with the badge that the local one had before it read what the message holds.
pub(crate) async fn send<M>(
    client: &Client<StoreService>,
    message: &M,
    badge: Badge,
) -> Result<Reply<M>, Status>
where
    M: Message,
    StoreService: Handler<M>,
{
    client
        .request::<M>(message)
        .header(badge::HEADER, &badge.to_header())
        .map_err(unsent)?
        .send()
        .await
}

/// A replica that has just started is not known to all others yet: it asks again until it is, or
/// until the deadline of the call.
pub(crate) async fn until_admitted<T, F>(
    replica: &Replica,
    ask: impl Fn() -> F,
) -> Result<T, Status>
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

/// Swaps statements with `peer`, and rosters if they differ.
pub(crate) async fn hail(replica: &Replica, peer: NodeId, until: Instant) -> Result<(), Status> {
    // Whoever waits for an answer must not keep the node.
    let client = replica.node()?.client::<StoreService>(peer).until(until);
    let (_, _, badge) = until_admitted(replica, || ask_roots(replica, &client)).await?;
    if badge.holds(replica.state().roster().id()) {
        Ok(())
    } else {
        greet(replica, peer, until).await
    }
}

/// Makes this replica's statement to a peer. Returns the answer, with its statement and badge.
pub(crate) async fn ask_roots(
    replica: &Replica,
    client: &Client<StoreService>,
) -> Result<(Reply<Roots>, Arc<Statement>, Badge), Status> {
    let (badge, (roster, header)) = (replica.badge().to_header(), replica.statement()?);
    let roots = Roots { roster };
    let request =
        client.request::<Roots>(&roots).header(ledger::HEADER, &header).map_err(unsent)?;
    let reply = request.header(badge::HEADER, &badge).map_err(unsent)?.send().await?;
    let (statement, badge) =
        replica.listen(client.peer(), &reply.body.roster, &reply.headers).await?;
    Ok((reply, statement, badge))
}

/// Has this replica and `peer` adopt the newer of their rosters.
pub(crate) async fn greet(replica: &Replica, peer: NodeId, until: Instant) -> Result<(), Status> {
    agree(replica, peer, replica.state().roster(), &Motion::Greet, until).await.map(drop)
}

/// Puts a motion to `peer` under `roster`, and returns its vote and badge.
pub(crate) async fn agree(
    replica: &Replica,
    peer: NodeId,
    roster: &Roster,
    motion: &Motion,
    until: Instant,
) -> Result<(Vote, Badge), Status> {
    let client = replica.node()?.client::<StoreService>(peer).until(until);
    let message = Agree { roster: roster.to_claim(), motion: motion.into() };
    let reply = until_admitted(replica, || send(&client, &message, replica.badge())).await?;
    let (theirs, vote) = replica.checked(reply.body.check())?;
    let badge = replica.checked(Badge::of(&reply.headers))?;
    replica.adopt(&theirs).await?;
    replica.hear(peer, badge, None)?;
    if replica.is_joining() && !reply.body.away.is_empty() {
        // With new ids at each deployment, no replica would otherwise see a dead one for long.
        let away = reply.body.away.iter().take(ROSTER_MAX);
        let away: Vec<(NodeId, WallTime)> =
            away.map(|it| (NodeId::new(it.0.to_native()), it.1.reading())).collect();
        let noted = replica.amend(|state| {
            for (id, since) in away {
                state.agreement.away.entry(id).and_modify(|it| it.since = it.since.min(since));
            }
        });
        noted.await?;
    }
    Ok((vote, badge))
}

/// Returns the error of a call whose header had no room.
pub(crate) fn unsent(error: HeadersError) -> Status {
    Status::new(Code::Internal, error.to_string())
}
