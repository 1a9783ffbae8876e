//! Writing at a level (docs/protocol.md §6.3.1 to §6.3.4).

use chinwag::protocol::time::Instant;
use chinwag::{Bytes, Consistency, Node, NodeId, Status};

use super::{Keyspace, refused};
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_LEN_MAX, VALUE_LEN_MAX};
use crate::replica::Failure;
use crate::replica::error::{LimitError, TooFew, WriteError};
use crate::replica::wire::{ArchivedReplicateReply, Doc, OriginClaim, Replicate, Ticket};
use crate::roster::badge::Badge;
use crate::storage::any::StorageError;
use crate::sync::gather::gather;
use crate::sync::peers;
use crate::sync::selection::{Access, Plan};
use crate::sync::service::StoreService;

/// A write that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// Its version; of several keys, that of the last.
    pub version: Version,
    /// Which replicas are known to have it durably, or something newer: the local one first, then
    /// others in the order of their answers. At least as many as the level names.
    pub replicas: Vec<NodeId>,
    /// Keys for which a replica had something newer, on the one of these that had most: by the
    /// order of versions the write came before it. A clock ran behind.
    pub superseded: usize,
}

impl Written {
    /// Whether something newer was there already, for the key or for one of the keys.
    pub const fn is_superseded(&self) -> bool {
        self.superseded > 0
    }
}

/// Replicas that are not known to have a write: they get it in the background (docs/protocol.md
/// §6.3.3) when this is dropped. That is at the end, or when the caller stops waiting.
struct Rest {
    keyspace: Keyspace,
    others: Vec<NodeId>,
    keys: Vec<Key>,
}

impl Rest {
    fn new(keyspace: Keyspace, documents: &[(Key, Document)]) -> Self {
        let others = keyspace.shared.replica.peers();
        Self { keyspace, others, keys: documents.iter().map(|(key, _)| key.clone()).collect() }
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        let Keyspace { shared, name } = &self.keyspace;
        for &other in &self.others {
            shared.spread.push(&shared.replica, other, name, self.keys.iter().cloned());
        }
    }
}

impl Keyspace {
    pub(super) async fn write(
        &self,
        values: Vec<(Key, Option<Bytes>)>,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        check(&values)?;
        let (shared, replica) = (&self.shared, &self.shared.replica);
        let node = replica.node_for_user().await?;
        let plan_by = |until| shared.plan(&node, (level, Access::Write), until);
        // Before anything is written: too few replicas is an error that leaves nothing behind.
        let mut plan =
            plan_by(node.now().mono + shared.config.timeout).await.map_err(WriteError::Select)?;
        let keyspace = self.clone();
        let kept = |documents: &[_]| Rest::new(keyspace, documents);
        let (origin, documents, mut rest) = replica.write(&self.name, values, kept).await?;
        let Some(version) = documents.last().map(|(_, document)| document.version) else {
            // No keys, so nothing to wait for.
            let version = Version { stamp: chinwag::Timestamp::default(), node: replica.me };
            return Ok(Written { version, replicas: vec![replica.me], superseded: 0 });
        };
        let until = node.now().mono + shared.config.timeout;
        let sending = Sending { keyspace: self, node: &node, until, origin, documents: &documents };
        loop {
            let few = match sending.replicate(&plan, &mut rest, version).await {
                Ok(written) => return Ok(written),
                Err(few) => few,
            };
            let repeats =
                plan.is_worth_repeating(replica, &few.failures) && node.now().mono < until;
            let next = if repeats { Box::pin(plan_by(until)).await.ok() } else { None };
            // The plan of a closed store asks no replica.
            let next = next.filter(|_| replica.node().is_ok());
            plan = next.ok_or(WriteError::Replicas { version, few })?;
        }
    }
}

/// A write on its way to replicas that are waited for.
struct Sending<'a> {
    keyspace: &'a Keyspace,
    node: &'a Node,
    /// When its user has waited for long enough.
    until: Instant,
    /// The sender as it was before the versions were chosen.
    origin: (OriginClaim, Badge),
    documents: &'a [(Key, Document)],
}

impl Sending<'_> {
    /// Waits until as many have the write as the plan needs. All others get it in the background.
    async fn replicate(
        &self,
        plan: &Plan,
        rest: &mut Rest,
        version: Version,
    ) -> Result<Written, TooFew> {
        let (shared, replica) = (&self.keyspace.shared, &self.keyspace.shared.replica);
        // The local copy counts only under the roster that this replica held after storing it.
        if plan.is_void(replica) {
            return Err(TooFew {
                answered: 1,
                needed: plan.quota.needed() + 1,
                failures: Vec::new(),
            });
        }
        let (patience, is_void) =
            (shared.patience.wait(shared.config.timeout), || plan.is_void(replica));
        let gathered =
            gather(self.node, &plan.quota, patience, is_void, |it| self.send(plan, it)).await;
        replica.counters().replicated += (rest.keys.len() * gathered.answers.len()) as u64;
        let mut replicas = vec![replica.me];
        replicas.extend(gathered.answers.iter().map(|(peer, _)| *peer));
        rest.others.retain(|other| !replicas.contains(other));
        if gathered.lacking > 0 {
            return Err(plan.too_few(gathered));
        }
        let superseded = gathered.answers.iter().map(|(_, newer)| *newer).max().unwrap_or(0);
        Ok(Written { version, replicas, superseded })
    }

    /// Has one replica keep the documents. Says for how many of them it has something newer.
    async fn send(&self, plan: &Plan, peer: NodeId) -> Result<usize, Status> {
        let Keyspace { shared, name } = self.keyspace;
        let (replica, begun) = (&shared.replica, self.node.now().mono);
        let client = self.node.client::<StoreService>(peer).until(self.until);
        let documents = self.documents.iter().map(|(key, it)| Doc::new(key, it)).collect();
        let (origin, mut badge) = self.origin;
        let mut message = Replicate { origin, keyspace: name.to_string(), documents };
        let mut is_again = false;
        loop {
            let send = || peers::send(&client, &message, badge);
            let reply = peers::until_admitted(replica, send).await?;
            let theirs = replica.checked(Badge::of(&reply.headers))?;
            plan.check(replica, (peer, theirs), self.until).await?;
            match *reply.body {
                ArchivedReplicateReply::Kept { newer } => {
                    shared.patience.note(self.node.now().mono.since(begun));
                    return Ok((newer.to_native() as usize).min(self.documents.len()));
                }
                ArchivedReplicateReply::Stale { ref ticket } if !is_again => {
                    (is_again, badge) = (true, replica.badge());
                    message = self.read_again(ticket.check()).await?;
                }
                ArchivedReplicateReply::Stale { .. } => {
                    return Err(refused("it refuses its own ticket"));
                }
                ArchivedReplicateReply::Forgotten => {
                    shared.spread.ring(peer);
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

    /// What this replica holds now of the keys. What it wrote may be from before a purge that it
    /// has confirmed, and that the receiver has or has not taken part in (docs/protocol.md §6.5.2).
    async fn read_again(&self, ticket: Ticket) -> Result<Replicate, Status> {
        let replica = &self.keyspace.shared.replica;
        let origin = replica.origin(Some(ticket))?;
        let keys: Vec<Key> = self.documents.iter().map(|(key, _)| key.clone()).collect();
        let got = replica.get(&self.keyspace.name, keys.clone()).await.map_err(Failure::Storage)?;
        let held: Vec<_> = keys.into_iter().zip(got).collect();
        let (keyspace, documents) = (self.keyspace.name.to_string(), Doc::all_of(&held));
        Ok(Replicate { origin, keyspace, documents })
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

fn check(values: &[(Key, Option<Bytes>)]) -> Result<(), LimitError> {
    let len_of = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
    if let Some(len) =
        values.iter().map(|(_, value)| len_of(value)).find(|len| *len > VALUE_LEN_MAX)
    {
        return Err(LimitError::Value(len));
    }
    let len = values.iter().map(|(key, value)| key.as_bytes().len() + len_of(value)).sum();
    if len > BATCH_LEN_MAX { Err(LimitError::BatchLen(len)) } else { Ok(()) }
}
