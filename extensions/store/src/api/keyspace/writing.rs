//! Writing at a level (docs/protocol.md §6.3.1 to §6.3.4).

use std::sync::Arc;

use chinwag::protocol::time::Instant;
use chinwag::{Bytes, Client, Consistency, Node, NodeId, Status};

use super::{Keyspace, refused};
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_LEN_MAX, VALUE_LEN_MAX};
use crate::replica::Failure;
use crate::replica::error::{LimitError, TooFew, WriteError};
use crate::replica::wire::{ArchivedReplicateReply, Doc, OriginClaim, Replicate, Ticket};
use crate::roster::Roster;
use crate::roster::census::Access;
use crate::storage::any::StorageError;
use crate::sync::gather::{Plan, gather};
use crate::sync::peers;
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
        let replica = &self.shared.replica;
        let node = replica.node()?;
        // Before anything is written: too few replicas is an error that leaves nothing behind.
        let planned = self.shared.plan(&node, level, Access::Write).await;
        let mut plan = planned.map_err(WriteError::Select)?;
        // Before the versions are chosen: if this replica confirms a purge in between, it names all
        // that may get these documents (docs/protocol.md §6.1.4, §6.5.3).
        let roster = replica.roster();
        let keyspace = self.clone();
        let kept = |documents: &[_]| Rest::new(keyspace, documents);
        let (origin, documents, rest) = replica.write(&self.name, values, kept).await?;
        let Some(version) = documents.last().map(|(_, document)| document.version) else {
            // No keys, so nothing to wait for.
            let version = Version { stamp: chinwag::Timestamp::default(), node: replica.me };
            return Ok(Written { version, replicas: vec![replica.me], superseded: 0 });
        };
        // A replica that has come meanwhile may have caught up without these documents.
        if !Arc::ptr_eq(&roster, &replica.roster()) {
            let again = self.shared.selection.plan(replica, &node, level, Access::Write).ok();
            plan = again.filter(|again| again.needed() > plan.needed()).unwrap_or(plan);
        }
        let until = node.now().mono + self.shared.config.timeout;
        let sending = Sending { keyspace: self, until, roster, origin, documents: &documents };
        self.replicate(&node, &plan, &sending, rest, version).await
    }

    /// Waits until as many have it as the level needs. All others get it in the background.
    async fn replicate(
        &self,
        node: &Node,
        plan: &Plan,
        sending: &Sending<'_>,
        mut rest: Rest,
        version: Version,
    ) -> Result<Written, WriteError> {
        let shared = &self.shared;
        let send = |peer| {
            let client = node.client::<StoreService>(peer).until(sending.until);
            async move {
                let begun = node.now().mono;
                let newer = sending.send(&client).await?;
                shared.patience.note(node.now().mono.since(begun));
                Ok(newer)
            }
        };
        let patience = shared.patience.wait(shared.config.timeout);
        let gathered = gather(node, plan, patience, |_, _| 0, send).await;
        shared.replica.counters().replicated += (rest.keys.len() * gathered.answers.len()) as u64;
        let superseded = gathered.answers.iter().map(|(_, newer)| *newer).max().unwrap_or(0);
        let mut replicas = vec![shared.replica.me];
        replicas.extend(gathered.answers.iter().map(|(peer, _)| *peer));
        rest.others.retain(|other| !replicas.contains(other));
        drop(rest);
        if gathered.lacking == 0 {
            return Ok(Written { version, replicas, superseded });
        }
        let (needed, answered) = (plan.needed() + 1, gathered.met + 1);
        let few = TooFew { answered, needed, failures: gathered.failures };
        Err(WriteError::Replicas { version, few })
    }
}

/// A write on its way to replicas that are waited for.
struct Sending<'a> {
    keyspace: &'a Keyspace,
    /// When its user has waited for long enough.
    until: Instant,
    /// As it was before the versions were chosen.
    roster: Arc<Roster>,
    origin: OriginClaim,
    documents: &'a [(Key, Document)],
}

impl Sending<'_> {
    /// Has one replica keep the documents. Says for how many of them it has something newer.
    async fn send(&self, client: &Client<StoreService>) -> Result<usize, Status> {
        let Keyspace { shared, name } = self.keyspace;
        let replica = &shared.replica;
        let mut message = if self.roster.has_met(client.peer()) {
            let documents = self.documents.iter().map(|(key, document)| Doc::new(key, document));
            let (origin, keyspace) = (self.origin, name.to_string());
            Replicate { origin, keyspace, documents: documents.collect() }
        } else {
            // In a task: it locks the roster, and the user may stop polling this future.
            let (own, peer, until) = (replica.clone(), client.peer(), self.until);
            replica.to_the_end(async move { peers::greet(&own, peer, until).await }).await??;
            self.read_again(None).await?
        };
        let mut is_again = false;
        loop {
            let taken = peers::call(replica, client, &message).await?.body;
            match *taken {
                ArchivedReplicateReply::Kept { newer } => {
                    return Ok((newer.to_native() as usize).min(self.documents.len()));
                }
                ArchivedReplicateReply::Stale { ref ticket } if !is_again => {
                    is_again = true;
                    message = self.read_again(Some(ticket.check())).await?;
                }
                ArchivedReplicateReply::Stale { .. } => {
                    return Err(refused("it refuses its own ticket"));
                }
                ArchivedReplicateReply::Forgotten => {
                    shared.spread.ring(client.peer());
                    return Err(refused("this replica was forgotten, and is being cleansed"));
                }
                ArchivedReplicateReply::Full => {
                    return Err(refused("it has no room for another replica or keyspace"));
                }
            }
        }
    }

    /// What this replica holds now of the keys. What it wrote may be from before a purge that it
    /// has confirmed, and that the receiver has or has not taken part in (docs/protocol.md §6.5.2).
    async fn read_again(&self, ticket: Option<Ticket>) -> Result<Replicate, Status> {
        let replica = &self.keyspace.shared.replica;
        let origin = replica.origin(ticket)?;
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
