//! The calls by which a replica keeps its view of the store equal to a peer's.
//!
//! Suppose that C was cut off while A and B added a voter. C still holds the old roster, so neither
//! side counts the other's answers for a quorum. The calls of this module repair that:
//!
//! - To *greet* a peer is to send it the local roster (`Agree`). Both sides adopt the newer one. If
//!   their lists of purge participants differ, both also merge them. A Paxos message is a greeting
//!   with a motion attached, so the lists are merged before a vote counts (PROTOCOL.md §6.10.2).
//! - To *hail* a peer is to swap *ledgers* with it (`Roots`), the saved records of the GC watermark
//!   and of departed replicas. A greeting follows if the rosters or the lists differ.
//!
//! Both sides notice a difference by the *summary*, a header with the sender's phase, its storage
//! id, its roster's id and a hash of its list of participants (§6.8.2).

use std::sync::Arc;
use std::time::Duration;

use chinwag::client::Reply;
use chinwag::cluster::State;
use chinwag::error::HeadersError;
use chinwag::messages::Message;
use chinwag::protocol::time::{Instant, WallTime};
use chinwag::server::Handler;
use chinwag::{Client, Code, Node, NodeId, Status};

use super::evidence::{self, RequestId};
use super::service::StoreService;
use crate::model::limits::ROSTER_MAX;
use crate::replica::Replica;
use crate::replica::wire::{Agree, MergeRecords, Motion, Roots, Vote};
use crate::roster::Roster;
use crate::roster::ledger::{self, PeerLedger};
use crate::roster::summary::{self, ReplicaSummary};

/// The error message with which a replica refuses a caller that it does not know as a replica.
pub(crate) const NOT_A_REPLICA: &str = "the caller is not a replica in the membership of this node";

/// The delay before retrying a call that was refused with `NOT_A_REPLICA`.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Returns a client whose calls to `peer` end at `until`, whatever the node's `call_timeout` is.
pub(crate) fn client(node: &Node, peer: NodeId, until: Instant) -> Client<StoreService> {
    node.client(peer).without_timeout().until(until)
}

/// Sends `message` to a replica, with the local `summary` in a header. The summary must have been
/// taken before the message's documents were read, because the receiver decides by it whether they
/// may be from before a purge.
pub(crate) async fn send<M>(
    client: &Client<StoreService>,
    message: &M,
    summary: ReplicaSummary,
) -> Result<Reply<M>, Status>
where
    M: Message,
    StoreService: Handler<M>,
{
    let request = client.request::<M>(message);
    request.header(summary::HEADER, &summary.to_header()).map_err(unsent)?.send().await
}

/// Calls `ask`, and retries while the peer refuses with `NOT_A_REPLICA`: gossip may not have told
/// the peer about a newly started replica yet. Any other result ends the retries, including the
/// call's own timeout.
pub(crate) async fn until_admitted<T, F>(
    replica: &Replica,
    ask: impl Fn() -> F,
) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    loop {
        let result = ask().await;
        let is_refused =
            |status: &Status| status.code == Code::AppError && status.message == NOT_A_REPLICA;
        if !result.as_ref().is_err_and(is_refused) {
            return result;
        }

        // A peer that refuses a run which has left will not admit it later.
        if replica.node()?.members().local().state == State::Left {
            return result;
        }

        // The program may have dropped the metadata entry by which the peer knows a replica.
        replica.standing.keep_advertised();
        let sleep = replica.node()?.sleep(AGAIN_AFTER);
        sleep.await;
    }
}

/// Swaps ledgers with `peer` by the deadline `until`, and greets it if their rosters or lists of
/// participants differ.
pub(crate) async fn hail(replica: &Replica, peer: NodeId, until: Instant) -> Result<(), Status> {
    // Keep only the client, so that waiting for the reply does not keep the node alive.
    let client = client(&replica.node()?, peer, until);
    let (_, _, summary) = until_admitted(replica, || ask_roots(replica, &client)).await?;
    // Both hold the same roster and participants, so a greeting would change nothing.
    if replica.standing.state().agrees(&summary) {
        return Ok(());
    }
    greet(replica, peer, until).await
}

/// Sends the local ledger to a peer in a `Roots` request, and records the peer's ledger. Returns
/// the reply with the roots of the peer's Merkle trees, its validated ledger, and its summary.
pub(crate) async fn ask_roots(
    replica: &Replica,
    client: &Client<StoreService>,
) -> Result<(Reply<Roots>, Arc<PeerLedger>, ReplicaSummary), Status> {
    let summary = replica.standing.summary().to_header();
    let (ledger, header) = replica.standing.ledger()?;
    let roots = Roots { ledger };
    let request =
        client.request::<Roots>(&roots).header(ledger::HEADER, &header).map_err(unsent)?;
    let request = request.header(summary::HEADER, &summary).map_err(unsent)?;

    let begun = replica.runtime().now().mono;
    let reply = request.send().await?;
    replica.standing.note_round_trip(client.peer(), replica.runtime().now().mono.since(begun));

    let (ledger, summary) =
        replica.handle_ledger(client.peer(), &reply.body.ledger, &reply.headers).await?;
    Ok((reply, ledger, summary))
}

/// Greets `peer` by the deadline `until`, so that both adopt the newer roster and merge their lists
/// of participants.
pub(crate) async fn greet(replica: &Replica, peer: NodeId, until: Instant) -> Result<(), Status> {
    let greeting = (&Motion::Greet, RequestId::default());
    agree(replica, peer, replica.standing.state().roster(), greeting, until).await.map(drop)
}

/// Sends `roster` and the Paxos request `motion` to `peer`, and adopts the peer's roster if it is
/// newer. Both also merge their participants. Returns the peer's vote and summary.
pub(crate) async fn agree(
    replica: &Replica,
    peer: NodeId,
    roster: &Roster,
    (motion, request): (&Motion, RequestId),
    until: Instant,
) -> Result<(Vote, ReplicaSummary), Status> {
    let client = client(&replica.node()?, peer, until);
    let message = Agree { roster: roster.to_raw(), motion: motion.into() };
    let ask = || async {
        let call = client.request::<Agree>(&message);
        let call = call.header(evidence::HEADER, &request.0.to_le_bytes()).map_err(unsent)?;
        let summary = replica.standing.summary().to_header();
        call.header(summary::HEADER, &summary).map_err(unsent)?.send().await
    };
    let reply = until_admitted(replica, ask).await?;

    let (theirs, vote) = replica.checked(reply.body.check())?;
    let summary = replica.checked(ReplicaSummary::of(&reply.headers))?;

    replica.adopt(&theirs).await?;
    let latest = if replica.standing.state().shares_participants(&summary) {
        summary
    } else {
        merge_records(replica, &client).await?
    };
    replica.standing.hear(peer, latest, None)?;

    if replica.standing.is_joining() && !reply.body.away.is_empty() {
        // A joining replica takes over the times since which the peer has seen voters absent, if
        // they are earlier. If each deployment uses new ids, no replica might otherwise live long
        // enough to remove a dead voter.
        let away = reply.body.away.iter().take(ROSTER_MAX);
        let away: Vec<(NodeId, WallTime)> = away
            .map(|absentee| (NodeId::new(absentee.0.to_native()), absentee.1.reading()))
            .collect();
        let noted = replica.amend(|state| {
            for (id, since) in away {
                if let Some(known) = state.agreement.away.get_mut(&id) {
                    known.since = known.since.min(since);
                }
            }
        });
        noted.await?;
    }
    Ok((vote, summary))
}

/// Merges the local list of participants with a peer's, on both sides. Returns the peer's new
/// summary.
async fn merge_records(
    replica: &Replica,
    client: &Client<StoreService>,
) -> Result<ReplicaSummary, Status> {
    let message = MergeRecords { participants: replica.standing.state().participants().to_raw() };
    let reply = client.request::<MergeRecords>(&message).send().await?;
    let theirs = replica.checked(reply.body.check())?;
    replica.review_after(|state| state.handle_records(theirs.records().collect())).await?;
    replica.checked(ReplicaSummary::of(&reply.headers))
}

/// Converts a failure to add a header into an `Internal` status.
pub(crate) fn unsent(error: HeadersError) -> Status {
    Status::new(Code::Internal, error.to_string())
}
