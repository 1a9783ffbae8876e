//! The way of a linearizable read through the leader.
//!
//! Reads that arrive together form a *batch*. Its *round* is a task that has a majority confirm the
//! leadership, waits until the read index is applied, and answers all queries in one request to the
//! state machine.
//!
//! A round closes its batch before it asks for the confirmation, because an answer to an earlier
//! question can be older than another leader's write. It does not wait for the round before it.
//! openraft already shares one heartbeat among the rounds that wait, so a queue of rounds would
//! only add a round trip.

use std::future::ready;
use std::sync::{Arc, Mutex};

use chinwag::{Code, Status};
use futures_lite::future::{or, yield_now};
use openraft::{LinearizerOption, ReadPolicy};
use tokio::sync::oneshot;

use super::leader::{Leader, deposed};
use super::service::RaftMember;
use super::shared::ReplicaShared;
use crate::replicated::bridge::caught;
use crate::replicated::state::{AnyMachine, AnyValue};
use crate::replicated::wire::Outcome;
use crate::{StateMachine, lock};

/// The batch whose round has not begun, if there is one.
#[derive(Default)]
pub(crate) struct OpenBatch(Mutex<Option<ReadBatch>>);

struct ReadBatch {
    reads: Vec<PendingRead>,
    interest: Interest,
}

/// A guard that each caller of a batch holds. The round is cancelled when the last one is dropped.
type Interest = Arc<oneshot::Sender<()>>;

/// A query, and the way back to its caller. A read that is dropped unanswered is refused.
struct PendingRead {
    query: AnyValue,
    reply: oneshot::Sender<Result<AnyValue, Status>>,
}

/// Answers `query`, if a majority confirms the leadership in time.
pub(crate) async fn read(
    Leader(member): Leader,
    shared: &Arc<ReplicaShared>,
    query: AnyValue,
) -> Result<Outcome<AnyValue>, Status> {
    let (reply, replied) = oneshot::channel();
    let _interest = join_batch(member, shared, PendingRead { query, reply });

    match replied.await {
        Ok(answer) => answer.map(Outcome::Done),
        Err(_) => Ok(deposed()),
    }
}

/// Adds `read` to the open batch, or opens one and spawns its round.
fn join_batch(member: Arc<RaftMember>, shared: &Arc<ReplicaShared>, read: PendingRead) -> Interest {
    let mut open = lock(&shared.open_batch.0);
    if let Some(batch) = &mut *open {
        batch.reads.push(read);
        return batch.interest.clone();
    }

    let (interest, is_unwanted) = oneshot::channel();
    let interest = Arc::new(interest);
    *open = Some(ReadBatch { reads: vec![read], interest: interest.clone() });
    drop(open);

    let shared = shared.clone();
    member.node.runtime().spawn(async move {
        or(run_round(&member, &shared), async { drop(is_unwanted.await) }).await;
    });
    interest
}

async fn run_round(member: &RaftMember, shared: &ReplicaShared) {
    // tokio runs a new task next, ahead of the other readers that are ready to join.
    yield_now().await;

    let reads = shared.open_batch.close();
    if !reaches_read_index(member, shared).await {
        return;
    }

    let asked = member.raft.external_state_machine_request(move |machine| {
        for read in reads {
            read.answer(machine.state());
        }
        Box::pin(ready(()))
    });
    let _drops_the_reads_if_stopped = asked.await;
}

/// Waits until the state has every write that ended before this call. Returns `false` if no
/// majority confirms the leadership in time.
async fn reaches_read_index(member: &RaftMember, shared: &ReplicaShared) -> bool {
    // The leader's lease is not enough, because followers may end it early.
    let read_index =
        LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(shared.timing.silence_max);
    member.raft.ensure_linearizable(read_index).await.is_ok()
}

impl OpenBatch {
    /// Returns the reads of the open batch. The next read opens another.
    fn close(&self) -> Vec<PendingRead> {
        lock(&self.0).take().map(|batch| batch.reads).unwrap_or_default()
    }
}

impl PendingRead {
    /// Runs the query, unless its caller has given up. A panic fails only this read.
    fn answer(self, state: &AnyMachine) {
        if self.reply.is_closed() {
            return;
        }

        let answer = caught("query", || state.query(self.query));
        let answer = answer.map_err(|panic| Status::new(Code::Internal, panic.to_string()));
        let _may_have_given_up = self.reply.send(answer);
    }
}
