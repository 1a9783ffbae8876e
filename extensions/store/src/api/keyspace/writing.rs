//! Writes at a consistency level (PROTOCOL.md §6.3.1 to §6.3.4).
//!
//! A write starts with an `AccessPlan`, which picks the peers that its level needs. If too few
//! replicas are alive, the write fails there, before anything is stored.
//!
//! A write that is stored locally reaches the other replicas, even if its caller gets an error.
//! `sync/spread.rs` sends the write in the background, and `sync/exchange.rs` later copies any
//! writes that a replica has missed.

use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::select::SelectError;
use chinwag::{Bytes, Consistency, Node, NodeId, Status};
use futures_util::FutureExt as _;
use futures_util::future::join_all;

use super::{Keyspace, refused};
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::replica::Failure;
use crate::replica::disk::queue::CallerGuard;
use crate::replica::documents::batch::{Callers, WriteBatch};
use crate::replica::error::{TooFew, WriteError};
use crate::replica::wire::{ArchivedReplicateReply, Doc, PurgeToken, Replicate};
use crate::replica::writing::{LocalWrite, WriteOutcome};
use crate::roster::count::CountRule;
use crate::roster::replica_set::ReplicaSet;
use crate::roster::summary::ReplicaSummary;
use crate::storage::any::StorageError;
use crate::sync::peers;
use crate::sync::selection::{Access, AccessPlan};

/// The result of a successful write or delete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The version of the write. For a batch, the version of its last key.
    pub version: Version,
    /// The replicas known to have durably stored the write or a newer version: the local one first,
    /// then the others in the order of their replies. There are at least as many as the consistency
    /// level requires.
    pub replicas: Vec<NodeId>,
    /// The number of written keys for which another replica already had a newer version, which
    /// stays. It is the maximum over `replicas`. A count above 0 means that a clock ran behind.
    /// If a replica fails just then, a write can also get the 1 that a concurrent one has caused.
    pub superseded: usize,
}

impl Written {
    /// Returns whether a replica already had a newer version of any written key.
    pub const fn is_superseded(&self) -> bool {
        self.superseded > 0
    }
}

/// A guard that holds the peers that have not acknowledged a write. On drop it queues the written
/// keys for background sending to them (PROTOCOL.md §6.3.3), whether the write has finished or
/// its caller has stopped waiting.
struct Unacked {
    keyspace: Keyspace,
    others: Vec<NodeId>,
    keys: Vec<Key>,
}

impl Unacked {
    fn new(keyspace: Keyspace, documents: &[(Key, Document)]) -> Self {
        let others = keyspace.shared.replica.standing.peers();
        let keys = documents.iter().map(|(key, _)| key.clone()).collect();
        Self { keyspace, others, keys }
    }
}

impl Drop for Unacked {
    fn drop(&mut self) {
        let Keyspace { shared, name, .. } = &self.keyspace;
        for &other in &self.others {
            shared.spread.push(&shared.replica, other, name, self.keys.iter().cloned());
        }
    }
}

impl Keyspace {
    /// Stores `values` locally, and then sends them to the replicas that `level` requires.
    pub(super) async fn write(
        &self,
        values: Vec<(Key, Option<Bytes>)>,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let shared = &self.shared;
        let node = self.shared.replica.node_for_user().await?;

        // Select the replicas before writing, so that an error for too few replicas has no effect.
        let until = node.now().mono + shared.config.timeout;
        let plan = shared.plan(&node, (level, Access::Write), until);
        let plan = plan.await.map_err(WriteError::Select)?;
        if self.must_announce(&plan) {
            Box::pin(self.announce(until)).await?;
        }

        let mut caller = shared.replica.disk.queue.caller();
        let waiting = Arc::new(());
        let callers = Callers::One(Arc::downgrade(&waiting));
        let batch = WriteBatch { values, callers, keyspaces_max: self.keyspaces_max };
        let written = match self.store(node, batch, &mut caller).await {
            Ok((stored, mut rest)) => {
                let documents = &stored.kept.documents;
                let write = PendingWrite { keyspace: self, stored: &stored, documents };
                write.finish(level, plan, &mut rest).await
            }
            Err(error) => Err(error),
        };
        caller.finish();
        written
    }

    /// Writes the values of several callers as one batch, and returns a result for each.
    ///
    /// Returns `None`, and writes nothing, if a key is exhausted or the batch would have to wait
    /// for replicas.
    pub(super) async fn write_each(
        &self,
        batch: WriteBatch,
        level: Consistency,
    ) -> Option<Vec<Result<Written, WriteError>>> {
        let shared = &self.shared;
        let count = batch.values.len();
        let node = shared.replica.node().ok()?;

        // The plan is polled only once, because a group does not wait for replicas.
        let until = node.now().mono + shared.config.timeout;
        let plan = shared.plan(&node, (level, Access::Write), until).now_or_never()?;
        let plan = plan.ok()?;
        if self.must_announce(&plan) {
            return None;
        }

        let mut caller = shared.replica.disk.queue.caller();
        let results = match self.store(node, batch, &mut caller).await {
            Ok((stored, rest)) => {
                let mut results = self.send_each(&stored, level, plan, rest).await;
                for at in stored.kept.cancelled {
                    // No caller reads this result. It keeps the others in their places.
                    results.insert(at, Err(WriteError::Closed));
                }
                Some(results)
            }
            Err(WriteError::Exhausted) => None,
            Err(error) => Some(vec![Err(error); count]),
        };
        caller.finish();
        results
    }

    /// Sends the documents of a group until `level` is reached, and returns a result for each.
    async fn send_each(
        &self,
        stored: &Stored,
        level: Consistency,
        plan: AccessPlan,
        mut rest: Unacked,
    ) -> Vec<Result<Written, WriteError>> {
        let documents = &stored.kept.documents;
        let count = documents.len();
        let write = PendingWrite { keyspace: self, stored, documents };
        let common = write.finish(level, plan.clone(), &mut rest).await;
        drop(rest);

        let share = |(_, document): &(Key, Document)| share_of(&common, document.version);
        let may_differ = may_differ_by_key(&common, count);
        if !may_differ {
            return documents.iter().map(share).collect();
        }

        // Each document is sent again alone, to get its own result. If that fails, the result of
        // the group stands.
        let plan = &plan;
        let share = &share;
        let alone = |at: usize| async move {
            let sending = PendingWrite { keyspace: self, stored, documents: &documents[at..=at] };
            let mut rest = Unacked::new(self.clone(), &[]);
            let result = sending.finish(level, plan.clone(), &mut rest).await;
            result.or_else(|_| share(&documents[at]))
        };
        join_all((0..count).map(alone)).await
    }

    /// Returns whether a write by `plan` must first wait for [`Self::announce`].
    fn must_announce(&self, plan: &AccessPlan) -> bool {
        if !plan.state.join.is_joining {
            return false;
        }

        let must_wait = |replicas: &ReplicaSet<'_>| {
            // A replica that has met no store knows no voter that it could wait for. But one whose
            // volume may be missing would lose the write when the volume returns.
            let has_voters = plan.counted != CountRule::Copies || replicas.has_met_store();
            (has_voters || replicas.may_lack_volume()) && !self.shared.is_announced(replicas)
        };
        self.shared.replica.standing.replicas(must_wait).unwrap_or(false)
    }

    /// Makes the replica a participant, and waits until a voter knows that. Its write could
    /// otherwise outlive the purge of a later delete (PROTOCOL.md §6.10.1).
    async fn announce(&self, until: Instant) -> Result<(), WriteError> {
        let shared = &self.shared;
        let replica = self.shared.replica.clone();
        let saved = shared.replica.to_the_end(async move { replica.become_participant().await });
        shared.replica.disk.unless_stalled(saved).await???;

        let is_announced = |replicas: &ReplicaSet<'_>| shared.is_announced(replicas).then_some(());
        let announced = shared.wait_for(until, is_announced).await?;
        announced.ok_or(WriteError::Select(SelectError::NotEnoughNodes { live: 0, required: 1 }))
    }

    /// Gives the values of `batch` their versions, and stores them locally.
    async fn store(
        &self,
        node: Node,
        mut batch: WriteBatch,
        caller: &mut CallerGuard<'_>,
    ) -> Result<(Stored, Unacked), WriteError> {
        let begun = node.now().mono;
        let (kept, rest) = loop {
            let keyspace = self.clone();
            let on_stored = move |documents: &[_]| Unacked::new(keyspace, documents);
            match self.shared.replica.write(&self.name, batch, caller, on_stored).await? {
                WriteOutcome::Stored(stored) => break stored,
                WriteOutcome::WrongClock(unwritten) => batch = unwritten,
            }
            Box::pin(self.shared.clock_refresh.check()).await?;
        };

        let now = node.now().mono;
        let local_time = now.since(begun);
        let until = now + self.shared.config.timeout;
        Ok((Stored { node, local_time, until, kept }, rest))
    }
}

/// A write that is stored locally.
struct Stored {
    node: Node,
    /// The time that the local copy has taken.
    local_time: Duration,
    /// The deadline for the replicas' acknowledgements.
    until: Instant,
    kept: LocalWrite,
}

/// Some `documents` of a stored write, which are being sent to the replicas that its consistency
/// level requires.
struct PendingWrite<'a> {
    keyspace: &'a Keyspace,
    stored: &'a Stored,
    documents: &'a [(Key, Document)],
}

impl PendingWrite<'_> {
    /// Sends the write until `level` is reached, and a quorum too if the replica is departing.
    async fn finish(
        &self,
        level: Consistency,
        plan: AccessPlan,
        rest: &mut Unacked,
    ) -> Result<Written, WriteError> {
        let shared = &self.keyspace.shared;
        let replica = &shared.replica;
        let Some(version) = self.documents.last().map(|(_, document)| document.version) else {
            // No keys, so nothing to wait for.
            let version = Version { stamp: chinwag::Timestamp::default(), node: replica.me };
            return Ok(Written { version, replicas: vec![replica.me], superseded: 0 });
        };

        let written = self.reach(level, plan, rest, version).await?;

        // The last hand-over may have missed this write, which then needs a quorum of its own.
        let has_handed_over =
            || shared.is_sealed() || replica.standing.state().own_record().has_handed_over();
        if level == Consistency::Quorum || !has_handed_over() {
            return Ok(written);
        }
        Box::pin(self.hand_over(written, rest)).await
    }

    /// Sends the write by `plan` until `level` is reached. Plans anew when the roster changes.
    async fn reach(
        &self,
        level: Consistency,
        mut plan: AccessPlan,
        rest: &mut Unacked,
        version: Version,
    ) -> Result<Written, WriteError> {
        let shared = &self.keyspace.shared;
        let Stored { ref node, until, .. } = *self.stored;

        // Replicas may have come and gone while the write waited for the storage.
        if plan.view != node.members().version()
            && let Ok(fresh) = shared.selection.plan(&shared.replica, node, level, Access::Write)
            && shared.replica.node().is_ok()
        {
            plan = fresh;
        }

        loop {
            let few = match self.replicate(&plan, rest, version).await {
                Ok(written) => return Ok(written),
                Err(few) => few,
            };

            let may_repeat =
                plan.is_worth_repeating(&shared.replica, &few.failures) && node.now().mono < until;
            if !may_repeat {
                return Err(WriteError::Replicas { version, few });
            }
            let next = Box::pin(self.plan(level)).await;
            plan = next.ok_or(WriteError::Replicas { version, few })?;
        }
    }

    /// Sends a write that the last hand-over may have missed to a quorum (PROTOCOL.md §6.10.3).
    async fn hand_over(
        &self,
        mut written: Written,
        rest: &mut Unacked,
    ) -> Result<Written, WriteError> {
        let version = written.version;
        let answered = written.replicas.len();
        let few = TooFew { answered, needed: answered + 1, failures: Vec::new() };
        let plan = self.plan(Consistency::Quorum).await;
        let plan = plan.ok_or(WriteError::Replicas { version, few })?;

        let mut more = self.reach(Consistency::Quorum, plan, rest, version).await?;
        more.replicas.retain(|id| !written.replicas.contains(id));
        written.replicas.extend(more.replicas);
        let superseded = written.superseded.max(more.superseded);
        Ok(Written { superseded, ..written })
    }

    /// Returns a new plan, unless too few replicas are live. The plan of a closed store would ask
    /// no replica.
    async fn plan(&self, level: Consistency) -> Option<AccessPlan> {
        let shared = &self.keyspace.shared;
        let plan = shared.plan(&self.stored.node, (level, Access::Write), self.stored.until).await;
        if shared.replica.node().is_ok() { plan.ok() } else { None }
    }

    /// Sends the write to peers until as many have acknowledged it as `plan` requires, or fails
    /// with `TooFew`. Removes the peers that acknowledged from `rest`, which sends the write to the
    /// others in the background.
    async fn replicate(
        &self,
        plan: &AccessPlan,
        rest: &mut Unacked,
        version: Version,
    ) -> Result<Written, TooFew> {
        let shared = &self.keyspace.shared;
        let replica = &shared.replica;

        // The local copy counts only if the roster (the list of voting replicas) has not changed
        // since the plan was made.
        if plan.is_void(replica) {
            let needed = plan.quota.needed() + 1;
            return Err(TooFew { answered: 1, needed, failures: Vec::new() });
        }

        let values = self.documents.iter().filter_map(|(_, document)| document.value.as_ref());
        let len = values.map(|value| value.len()).sum();
        let Stored { ref node, local_time, until, .. } = *self.stored;
        let waits = plan.write_waits(shared, node, len, local_time);
        let send = |peer| self.send(plan, peer);
        let gathered = plan.gather(shared, node, &waits, until, send).await;
        replica.counters().replicated += (rest.keys.len() * gathered.answers.len()) as u64;

        let mut replicas = vec![replica.me];
        replicas.extend(gathered.answers.iter().map(|(peer, _)| *peer));
        rest.others.retain(|other| !replicas.contains(other));

        if gathered.lacking > 0 {
            return Err(plan.too_few(gathered));
        }
        plan.note_remote_copy(shared, len, &waits, &replicas);

        let superseded = gathered.answers.iter().map(|(_, newer)| *newer).max().unwrap_or(0);
        Ok(Written { version, replicas, superseded })
    }

    /// Sends the documents to `peer` and waits for its acknowledgement. Returns the number of keys
    /// for which the peer already had a newer version.
    ///
    /// If the peer refuses the message as predating a purge, rereads the documents and retries
    /// once.
    async fn send(&self, plan: &AccessPlan, peer: NodeId) -> Result<usize, Status> {
        let Keyspace { shared, name, .. } = self.keyspace;
        let replica = &shared.replica;
        let Stored { ref node, until, ref kept, .. } = *self.stored;
        let begun = node.now().mono;
        let client = peers::client(node, peer, until);

        let documents =
            self.documents.iter().map(|(key, document)| Doc::new(key, document)).collect();
        let (freshness, mut summary) = kept.sent_with;
        let mut message = Replicate { freshness, keyspace: name.to_string(), documents };

        let mut is_again = false;
        loop {
            let send = || peers::send(&client, &message, summary);
            let reply = peers::until_admitted(replica, send).await?;
            let theirs = replica.checked(ReplicaSummary::of(&reply.headers))?;
            plan.check(replica, (peer, theirs), until).await?;

            match *reply.body {
                ArchivedReplicateReply::Kept { newer } => {
                    shared.write_hedge_delay.note(node.now().mono.since(begun));
                    let superseded = newer.to_native() as usize;
                    return Ok(superseded.min(self.documents.len()));
                }
                ArchivedReplicateReply::Stale { ref token } if !is_again => {
                    is_again = true;
                    summary = replica.standing.summary();
                    message = self.read_again(token.check()).await?;
                }
                ArchivedReplicateReply::Stale { .. } => {
                    return Err(refused("it refuses its own ticket"));
                }
                ArchivedReplicateReply::Forgotten => {
                    shared.spread.request_exchange(peer);
                    return Err(refused(
                        "deletes were purged without this replica, which has yet to catch up",
                    ));
                }
                ArchivedReplicateReply::Full => {
                    return Err(refused("it has no room for another keyspace"));
                }
            }
        }
    }

    /// Rebuilds the message from the current local documents of the written keys, after a peer has
    /// refused it as stale. The original documents may predate a purge that this replica has
    /// confirmed, with or without that peer. `token` comes from the refusal, and proves that the
    /// documents were read after it (PROTOCOL.md §6.5.2).
    async fn read_again(&self, token: PurgeToken) -> Result<Replicate, Status> {
        let replica = &self.keyspace.shared.replica;
        let freshness = replica.standing.freshness(Some(token))?;

        let keys: Vec<Key> = self.documents.iter().map(|(key, _)| key.clone()).collect();
        let got = self.keyspace.read_local(&keys, replica.config.timeout).await;
        let got = got.map_err(Failure::Storage)?;

        let held: Vec<_> = keys.into_iter().zip(got).collect();
        let keyspace = self.keyspace.name.to_string();
        let documents = Doc::all_of(&held);
        Ok(Replicate { freshness, keyspace, documents })
    }
}

impl From<Failure> for WriteError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Storage(error) => Self::Storage(error),
            Failure::Closed => Self::Closed,
        }
    }
}

impl From<StorageError> for WriteError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

/// Returns the result of one write in a group whose result is `common`. The write has `version`.
fn share_of(common: &Result<Written, WriteError>, version: Version) -> Result<Written, WriteError> {
    match common.clone() {
        Ok(written) => Ok(Written { version, superseded: written.superseded.min(1), ..written }),
        Err(WriteError::Replicas { few, .. }) => Err(WriteError::Replicas { version, few }),
        Err(error) => Err(error),
    }
}

/// Returns whether the `count` writes of a group whose result is `common` may have different
/// results. An answer does not say which keys were superseded or refused.
fn may_differ_by_key(common: &Result<Written, WriteError>, count: usize) -> bool {
    match common {
        // The number is ambiguous unless it covers no key or all keys.
        Ok(written) => (1..count).contains(&written.superseded),
        Err(WriteError::Replicas { few, .. }) => count > 1 && is_refusal(few),
        Err(_) => false,
    }
}

/// Returns whether a replica has refused a batch, which may be due to only one of its keys.
fn is_refusal(few: &TooFew) -> bool {
    few.failures.iter().any(|(_, status)| status.code == chinwag::Code::AppError)
}
