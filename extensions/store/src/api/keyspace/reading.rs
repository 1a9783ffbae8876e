//! Reads at a consistency level, with read repair (PROTOCOL.md §6.3.5).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Consistency, Node, NodeId, Status};
use futures_util::FutureExt as _;
use futures_util::future::{try_join, try_maybe_done};

use super::{Keyspace, refused};
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::replica::Failure;
use crate::replica::disk::stall::Hung;
use crate::replica::error::{ReadError, TooFew};
use crate::replica::wire::{self, Named, Read, ReplicateReply};
use crate::replica::writing::SendingReplica;
use crate::roster::count::CountRule;
use crate::roster::summary::ReplicaSummary;
use crate::storage::any::StorageError;
use crate::sync::gather::Waits;
use crate::sync::peers;
use crate::sync::selection::{Access, AccessPlan};

/// The parameters of one attempt to read keys from other replicas, shared by its requests to each
/// peer.
struct Reading<'a> {
    keyspace: &'a Keyspace,
    node: &'a Node,
    plan: &'a AccessPlan,
    until: Instant,
    /// The keys to read, each with its local version. The version is `None` if the local replica
    /// lacks the key or `is_remote` is set.
    asked: &'a [(Key, Option<Version>)],
    /// Whether the result ignores the local storage and uses only the replies of voters (replicas
    /// that count for quorums). Set on a joining replica, which may still hold documents that were
    /// deleted elsewhere (PROTOCOL.md §6.8.2).
    is_remote: bool,
    /// The first failure of the local storage to take a peer's documents.
    repair_failure: OnceLock<StorageError>,
}

/// One peer's result for a read: whether it had documents newer than the local ones, and those
/// documents if they were not stored locally.
#[derive(Default)]
struct PeerRead {
    is_newer: bool,
    /// The peer's documents. Filled only if `Reading::is_remote` is set; otherwise they go straight
    /// into the local storage.
    documents: Vec<(Key, Document)>,
}

impl Keyspace {
    /// Reads `keys` at `level`. A replica without its first copy asks a quorum for the keys that
    /// it would miss (PROTOCOL.md §6.4.7).
    pub(super) async fn read(
        &self,
        keys: Vec<Key>,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<Option<Document>>, ReadError> {
        // This is checked before the read, because the copy may end in between.
        let may_miss =
            CountRule::of(level) == CountRule::Copies && !self.shared.readiness.has_first_copy();

        let mut documents = self.read_at(&keys, level, timeout).await?;
        if may_miss && documents.contains(&None) {
            Box::pin(self.read_misses(keys, &mut documents, timeout)).await?;
        }
        Ok(documents)
    }

    /// Reads those of `keys` at `Quorum` that have no entry in `documents`, and fills them in.
    async fn read_misses(
        &self,
        keys: Vec<Key>,
        documents: &mut [Option<Document>],
        timeout: Duration,
    ) -> Result<(), ReadError> {
        let misses = keys.into_iter().zip(documents).filter(|(_, document)| document.is_none());
        let (keys, places): (Vec<_>, Vec<_>) = misses.unzip();

        let found = self.read_at(&keys, Consistency::Quorum, timeout).await?;
        for (place, document) in places.into_iter().zip(found) {
            *place = document;
        }
        Ok(())
    }

    /// Waits up to `timeout` for enough live replicas, and as long again for their answers.
    async fn read_at(
        &self,
        keys: &[Key],
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<Option<Document>>, ReadError> {
        let shared = &self.shared;
        let node = shared.replica.node_for_user().await?;

        let plan_by = |until| shared.plan(&node, (level, Access::Read), until);
        let mut plan = plan_by(node.now().mono + timeout).await.map_err(ReadError::Select)?;
        let until = node.now().mono + timeout;

        loop {
            let few = match self.read_by(&node, &plan, keys, until, timeout).await? {
                Ok(documents) => return Ok(documents),
                Err(few) => few,
            };

            let may_repeat =
                plan.is_worth_repeating(&shared.replica, &few.failures) && node.now().mono < until;
            if !may_repeat {
                return Err(ReadError::Replicas(few));
            }
            plan = Box::pin(plan_by(until)).await.map_err(ReadError::Select)?;
        }
    }

    /// Reads `keys` from the local replica, for at most `timeout`.
    pub(super) async fn read_local(
        &self,
        keys: &[Key],
        timeout: Duration,
    ) -> Result<Vec<Option<Document>>, StorageError> {
        self.shared.replica.documents.get_cached(&self.name, keys, timeout).await
    }

    /// Makes one attempt to read `keys` from the replicas that `plan` selects, by the deadline
    /// `until`. A read of the local storage may take `timeout`. Returns the newest document of each
    /// key.
    ///
    /// The inner error means that too few replicas replied, or that the roster (the list of voting
    /// replicas) changed meanwhile. The outer error is a failure of the local storage.
    pub(super) async fn read_by(
        &self,
        node: &Node,
        plan: &AccessPlan,
        keys: &[Key],
        until: Instant,
        timeout: Duration,
    ) -> Result<Result<Vec<Option<Document>>, TooFew>, ReadError> {
        let replica = &self.shared.replica;
        let config = &self.shared.config;
        let is_merging = plan.merging.contains(&replica.me) && plan.state.is_intact();
        let is_remote = plan.counted != CountRule::Copies && !plan.state.is_voting() && !is_merging;

        let mut local = pin!(try_maybe_done(async {
            if is_remote {
                Ok(vec![None; keys.len()])
            } else {
                self.read_local(keys, timeout).await
            }
        }));
        if plan.quota.needed() == 0 || keys.is_empty() {
            local.as_mut().await?;
            return Ok(Ok(local.take_output().expect("it is done")));
        }

        // The request names the local versions, so that a peer sends only newer documents.
        let indexed = replica.documents.indexed_versions(&self.name, keys);
        let versions = match indexed {
            Some(versions) if !is_remote => versions,
            // The index is doubtful, or may list documents that the result must ignore.
            _ => {
                local.as_mut().await?;
                let held = local.as_mut().output_mut().expect("it is done");
                held.iter().map(|document| Some(document.as_ref()?.version)).collect()
            }
        };
        let asked: Vec<(Key, Option<Version>)> = keys.iter().cloned().zip(versions).collect();
        let repair_failure = OnceLock::new();
        let reading =
            Reading { keyspace: self, node, plan, until, asked: &asked, is_remote, repair_failure };
        let backup = self.shared.read_hedge_delay.wait(config.timeout);
        let waits = Waits { backup, remote: Vec::new(), lagging: Vec::new() };
        let ask = |peer| reading.ask(peer);
        let gathering = plan.gather(&self.shared, node, &waits, until, ask);

        // The storage is never behind the index, so the peers need not wait for the local read.
        let ((), gathered) = try_join(local.as_mut(), gathering.map(Ok)).await?;
        let mut held = local.take_output().expect("it is done");

        if gathered.lacking > 0 {
            // An answer also fails if the local storage cannot take its documents. The peer is not
            // to blame for that.
            if let Some(error) = reading.repair_failure.get() {
                return Err(error.clone().into());
            }
            return Ok(Err(plan.too_few(gathered)));
        }
        if is_remote {
            return Ok(Ok(newest_documents(keys, gathered.answers)));
        }

        // The newer documents of the peers are in the local storage by now.
        if gathered.answers.iter().any(|(_, answer)| answer.is_newer) {
            held = self.read_local(keys, timeout).await?;
            self.repair(gathered.answers.iter().map(|(peer, _)| *peer), &asked, &held);
        }

        if plan.is_void(replica) {
            return Ok(Err(plan.too_few(gathered)));
        }
        Ok(Ok(held))
    }

    /// Queues the keys whose local version changed during a read, for background sending to each
    /// peer in `answered`. Those peers may lack a newer document that came from another peer.
    ///
    /// `asked` has the local versions before the read, and `held` the documents after it.
    fn repair(
        &self,
        answered: impl Iterator<Item = NodeId>,
        asked: &[(Key, Option<Version>)],
        held: &[Option<Document>],
    ) {
        let mut changed = Vec::new();
        for ((key, version_before), document) in asked.iter().zip(held) {
            let version_after = document.as_ref().map(|document| document.version);
            if *version_before != version_after {
                changed.push(key.clone());
            }
        }

        let replica = &self.shared.replica;
        let spread = &self.shared.spread;
        for peer in answered {
            spread.push(replica, peer, &self.name, changed.iter().cloned());
        }
    }
}

/// Returns the newest document that `answers` have for each of `keys`.
fn newest_documents(keys: &[Key], answers: Vec<(NodeId, PeerRead)>) -> Vec<Option<Document>> {
    let mut newest = BTreeMap::<Key, Document>::new();
    for (key, document) in answers.into_iter().flat_map(|(_, answer)| answer.documents) {
        if newest.get(&key).is_none_or(|held| held.version < document.version) {
            newest.insert(key, document);
        }
    }
    keys.iter().map(|key| newest.get(key).cloned()).collect()
}

impl Reading<'_> {
    /// Requests from `peer` the documents that are newer than the local ones, and stores them
    /// locally. If `is_remote` is set, returns them instead, provided that `peer` is a voter. Keys
    /// that are older on `peer` are queued for sending to it (PROTOCOL.md §6.3.5).
    async fn ask(&self, peer: NodeId) -> Result<PeerRead, Status> {
        let Self { keyspace: Keyspace { shared, name, .. }, node, plan, until, asked, .. } = *self;
        let client = peers::client(node, peer, until);
        let replica = &shared.replica;
        let begun = node.now().mono;

        // A reply may cover only the first keys of its request, so the next request has the rest.
        let mut answer = PeerRead::default();
        let mut at = 0;
        while at < asked.len() {
            let keys = asked[at..].iter().map(|(key, version)| Named::new(key, *version)).collect();
            let token = replica.documents.token()?;
            let question = Read { keyspace: name.to_string(), keys };
            let ask = || client.request::<Read>(&question).send();
            let reply = peers::until_admitted(replica, ask).await?;

            let summary = replica.checked(ReplicaSummary::of(&reply.headers))?;
            let found = reply.body;
            plan.check(replica, (peer, summary), until).await?;
            let answered = found.answered.to_native() as usize;
            if answered == 0 {
                return Err(replica.refuse("an answer to no key"));
            }

            let documents = replica.checked(wire::documents(&found.newer, &replica.bounds()?))?;
            let freshness = replica.checked(found.freshness.check_answer(token))?;
            plan.check_age(replica, (peer, summary), freshness.generation, until).await?;
            answer.is_newer |= !documents.is_empty();
            if !self.is_remote {
                self.take(SendingReplica { id: peer, freshness, summary }, documents).await?;
            } else if self.may_supply(peer, &summary) {
                answer.documents.extend(documents);
            }

            let older =
                found.older.iter().filter_map(|older| asked.get(at + older.to_native() as usize));
            let behind: Vec<Key> = older.map(|(key, _)| key.clone()).collect();
            replica.counters().repaired += behind.len() as u64;
            shared.spread.push(replica, peer, name, behind.into_iter());
            at = at.saturating_add(answered);
        }

        shared.read_hedge_delay.note(node.now().mono.since(begun));
        Ok(answer)
    }

    /// Returns whether a read that ignores the local storage may use the documents of `peer`. That
    /// takes a voter, or a replica that has missed no purge (PROTOCOL.md §6.10.4).
    fn may_supply(&self, peer: NodeId, summary: &ReplicaSummary) -> bool {
        let state = &self.plan.state;
        summary.votes_in(state.roster(), peer) || state.is_intact_peer(summary)
    }

    /// Stores a peer's `documents` locally, by the deadline of the read.
    async fn take(
        &self,
        from: SendingReplica,
        documents: Vec<(Key, Document)>,
    ) -> Result<(), Status> {
        if documents.is_empty() {
            return Ok(());
        }

        let Keyspace { shared, name, .. } = self.keyspace;
        shared.replica.counters().repaired += documents.len() as u64;
        let taking = shared.replica.store_from_peer(from, name, documents);
        let taken = self.node.runtime().timeout_at(self.until, taking).await;
        let taken = taken.unwrap_or_else(|_| Err(StorageError::new(Hung::TooLate).into()));
        if let Err(Failure::Storage(error)) = &taken {
            self.repair_failure.get_or_init(|| error.clone());
        }

        match taken? {
            ReplicateReply::Kept { .. } => Ok(()),
            // Old documents were refused because they may have been deleted. A level that does not
            // count voters can do without them.
            ReplicateReply::Forgotten if self.plan.counted != CountRule::Voters => Ok(()),
            // The reply predates a purge, the peer may not supply old documents, or the local
            // replica has too many keyspaces.
            ReplicateReply::Stale { .. } | ReplicateReply::Forgotten | ReplicateReply::Full => {
                Err(refused("its answer may not be taken in"))
            }
        }
    }
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Storage(error) => Self::Storage(error),
            Failure::Closed => Self::Closed,
        }
    }
}
