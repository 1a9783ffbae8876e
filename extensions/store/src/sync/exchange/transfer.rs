//! [`ExchangeClient`]: sends the requests of an anti-entropy exchange within its limits, and moves
//! documents (PROTOCOL.md §6.4.5).
//!
//! Suppose that A is comparing itself with B, when B restarts with an empty disk. B answers the
//! remaining requests with nothing, and A would conclude that it has all of B's writes. A faulty B
//! could also keep the exchange going for ever, with answers that never lead to an end.
//!
//! The invariant is that all answers of an exchange come from the storage with which it began, and
//! that the exchange ends.
//!
//! So the exchange fails if a reply shows another storage, or that the peer has become joining. It
//! also fails at its deadline, after `EXCHANGE_IDLE_MAX` requests in a row that moved nothing
//! newer, or if a reply's resume point does not advance. Fetched documents pass the same checks as
//! those that a peer sends by itself, so a reply that was read before a purge is refused as
//! *stale*.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::client::Reply;
use chinwag::messages::{Message, Received};
use chinwag::protocol::time::Instant;
use chinwag::server::Handler;
use chinwag::{Client, Code, NodeId, Status};
use tokio::sync::Mutex;

use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::{EXCHANGE_IDLE_MAX, EXCHANGE_TIMEOUTS_MAX, FEW_MAX};
use crate::model::range::{Range, hash_of};
use crate::replica::disk::queue::Background;
use crate::replica::wire::{
    self, ArchivedFetched, ArchivedReplicateReply, Fetch, FetchFew, Freshness, Invalid, PurgeToken,
    Replicate, ReplicateReply,
};
use crate::replica::writing::SendingReplica;
use crate::replica::{Failure, Replica};
use crate::roster::summary::ReplicaSummary;
use crate::sync::peers::{self, NOT_A_REPLICA};
use crate::sync::service::StoreService;

/// The error message for an exchange that has reached its deadline.
pub(super) const TOO_LONG: &str = "the exchange took too long, and goes on with the next one";

/// The error message for an exchange that sent `EXCHANGE_IDLE_MAX` requests in a row without
/// transferring a newer document.
const IDLE: &str = "not allowed: an exchange that moves nothing";

/// The error message for an exchange whose peer has stopped voting or has replaced its storage.
pub(super) const EMPTIED: &str = "the peer has lost its storage or its vote during the exchange";

/// The error message for a keyspace that one side has no room for.
const NO_ROOM: &str = "a replica has no room for another keyspace";

/// Returns whether an exchange that failed with `status` should be retried without waiting for the
/// regular interval.
pub(crate) fn is_unfinished(status: &Status) -> bool {
    [TOO_LONG, IDLE, EMPTIED, NOT_A_REPLICA].contains(&&*status.message)
}

/// The client of one exchange.
pub(super) struct ExchangeClient<'a> {
    replica: &'a Arc<Replica>,
    client: Client<StoreService>,
    /// The peer's summary at the start of the exchange.
    summary: ReplicaSummary,
    /// The time after which the exchange sends no more requests.
    deadline: Instant,
    /// The number of requests since a transfer last gave either side a newer document.
    idle: AtomicUsize,
    /// The number of keyspaces that may use this client at once.
    keyspaces: usize,
    /// The lock that a keyspace holds while it uses `Fetch`, or stores a reply.
    fetching: Mutex<()>,
    /// The sizing of the batches for the local storage, and of those for the peer's.
    fetches: Background<'a>,
    pushes: Background<'a>,
}

impl<'a> ExchangeClient<'a> {
    pub(super) fn new(
        replica: &'a Arc<Replica>,
        peer: NodeId,
        summary: ReplicaSummary,
    ) -> Result<Self, Failure> {
        // On a slow link, a batch takes far longer than the timeout of a user's write.
        let time_max = replica.config.timeout.saturating_mul(EXCHANGE_TIMEOUTS_MAX);
        let node = replica.node()?;
        let client = node.client(peer).timeout(time_max);
        let deadline = node.now().mono + time_max;
        let fetches = replica.disk.queue.background();
        let pushes = replica.disk.queue.background();
        Ok(Self {
            replica,
            client,
            summary,
            deadline,
            idle: 0.into(),
            keyspaces: 1,
            fetching: Mutex::new(()),
            fetches,
            pushes,
        })
    }

    /// Lets so many `keyspaces` use this client at once. Each of them may send as many idle
    /// requests as one alone.
    pub(super) fn share_among(&mut self, keyspaces: usize) {
        self.keyspaces = keyspaces;
    }

    /// Fetches and stores the peer's documents in `ranges` of the keyspace `name`.
    pub(super) async fn fetch(&self, name: &str, ranges: &[Range]) -> Result<(), Status> {
        if self.keyspaces == 1 {
            return self.fetch_in_batches(name, ranges).await;
        }
        if ranges.len() <= FEW_MAX && self.fetch_few(name, ranges).await? {
            return Ok(());
        }

        let _alone = self.fetching.lock().await;
        self.fetch_in_batches(name, ranges).await
    }

    /// Fetches and stores the documents in `ranges` if they are few and small. Returns whether it
    /// has done so.
    async fn fetch_few(&self, name: &str, ranges: &[Range]) -> Result<bool, Status> {
        let asked = ranges.iter().map(|range| (range.depth, range.start)).collect();
        let token = self.replica.documents.token()?;
        let reply = match self.ask(&FetchFew { keyspace: name.to_owned(), ranges: asked }).await {
            // Release 0.2.0 lacks the method.
            Err(status) if status.code == Code::UnknownMethod => return Ok(false),
            reply => reply?,
        };
        let Some(fetched) = reply.as_ref() else { return Ok(false) };

        // A user's write would otherwise wait behind a commit of each keyspace.
        let _alone = self.fetching.lock().await;
        self.store_reply(name, fetched, token).await?;
        Ok(true)
    }

    async fn fetch_in_batches(&self, name: &str, mut ranges: &[Range]) -> Result<(), Status> {
        let mut after: Option<Key> = None;
        while !ranges.is_empty() {
            let asked = ranges.iter().map(|range| (range.depth, range.start)).collect();
            let from = after.as_ref().map(|key| key.as_bytes().to_vec());
            let token = self.replica.documents.token()?;
            let fetch = Fetch { keyspace: name.to_owned(), ranges: asked, after: from };
            let reply = self.ask(&fetch).await?;

            let more = self.replica.checked(rest_of(&reply, ranges, after.as_ref()))?;
            self.store_reply(name, &reply, token).await?;

            let Some((at, next)) = more else { return Ok(()) };
            ranges = &ranges[at..];
            after = next;
        }
        Ok(())
    }

    /// Stores the documents of `reply`, in batches of the size that the local storage allows now.
    /// `token` was taken before the request.
    async fn store_reply(
        &self,
        name: &str,
        reply: &ArchivedFetched,
        token: PurgeToken,
    ) -> Result<(), Status> {
        let bounds = self.replica.bounds()?;
        let mut documents = self.replica.checked(wire::documents(&reply.documents, &bounds))?;
        let freshness = self.replica.checked(reply.freshness.check_answer(token))?;

        loop {
            let count = documents.len().min(self.fetches.batch_max());
            let taken = self.take(name, freshness, documents.drain(..count).collect());
            match self.fetches.timed(count, taken).await? {
                ReplicateReply::Kept { .. } => self.replica.counters().fetched += count as u64,
                // The reply is stale, or has documents that could revive a purged key. The replica
                // has not stored all of it, so the exchange must not count.
                _ => return Err(not_allowed("to take in what it gave")),
            }
            if documents.is_empty() {
                return Ok(());
            }
        }
    }

    /// Stores documents from a reply of the peer. Resets the count of idle requests if any document
    /// is newer than the local one. Fails if the local replica has no room for the keyspace.
    pub(super) async fn take(
        &self,
        name: &str,
        freshness: Freshness,
        documents: Vec<(Key, Document)>,
    ) -> Result<ReplicateReply, Status> {
        let is_newer = |(key, document): &(Key, Document)| {
            self.replica.documents.index(name, |index| index.version(key)) < Some(document.version)
        };
        if documents.iter().any(is_newer) {
            self.idle.store(0, Relaxed);
        }

        let sender = SendingReplica { id: self.client.peer(), freshness, summary: self.summary };
        match self.replica.store_from_peer(sender, name, documents).await? {
            ReplicateReply::Full => Err(Status::new(Code::AppError, NO_ROOM)),
            reply => Ok(reply),
        }
    }

    /// Sends the current documents of `keys` to the peer.
    pub(super) async fn push(&self, name: &str, mut keys: Vec<Key>) -> Result<(), Status> {
        let mut is_again = false;
        let mut token = None;
        while !keys.is_empty() {
            self.may_ask()?;
            let freshness = self.replica.standing.freshness(token)?;
            let summary = self.replica.standing.summary();
            let part = &keys[..keys.len().min(self.pushes.batch_max())];
            let got = self.replica.get_some(name, part).await.map_err(Failure::Storage)?;
            let documents = self.replica.docs(&got)?;
            let count = documents.len();
            let message = Replicate { freshness, keyspace: name.to_owned(), documents };

            let sent = self.pushes.timed(count, peers::send(&self.client, &message, summary));
            match *self.body_of(sent.await?)? {
                ArchivedReplicateReply::Kept { newer } => {
                    // The peer has taken at least one document, so the exchange makes progress.
                    if (newer.to_native() as usize) < count {
                        self.idle.store(0, Relaxed);
                    }
                    self.replica.counters().pushed += count as u64;
                    keys.drain(..got.len());
                    is_again = false;
                }

                // A purge happened meanwhile. Read the documents again, and retry once.
                ArchivedReplicateReply::Stale { token: ref given } if !is_again => {
                    is_again = true;
                    token = Some(given.check());
                }
                ArchivedReplicateReply::Full => return Err(Status::new(Code::AppError, NO_ROOM)),
                // The message was stale again, or the peer has refused documents up to its GC
                // watermark.
                _ => return Err(not_allowed("it did not take what it was given")),
            }
        }
        Ok(())
    }

    /// Sends a request to the peer and returns the reply's body. Fails if the exchange has reached
    /// its limits, or if the peer has lost its storage or vote.
    pub(super) async fn ask<M: Message>(&self, question: &M) -> Result<Received<M::Reply>, Status>
    where
        StoreService: Handler<M>,
    {
        self.may_ask()?;
        self.body_of(self.client.request::<M>(question).send().await?)
    }

    /// Returns the body of `reply`. Fails if the peer has replaced its storage or become joining
    /// since the exchange began: an emptied peer would make the local replica seem up to date.
    fn body_of<M: Message>(&self, reply: Reply<M>) -> Result<Received<M::Reply>, Status> {
        let then = self.summary;
        let now = self.replica.checked(ReplicaSummary::of(&reply.headers))?;
        let has_begun_joining = now.is_joining() && !then.is_joining();
        if now.storage != then.storage || has_begun_joining {
            return Err(Status::new(Code::AppError, EMPTIED));
        }
        Ok(reply.body)
    }

    /// Counts one request. Fails if the exchange is past its deadline or has sent too many requests
    /// without progress, so that a peer cannot prolong it forever (PROTOCOL.md §6.4.5).
    fn may_ask(&self) -> Result<(), Status> {
        if self.replica.node()?.now().mono >= self.deadline {
            return Err(Status::new(Code::AppError, TOO_LONG));
        }
        if self.idle.fetch_add(1, Relaxed) >= self.keyspaces * EXCHANGE_IDLE_MAX {
            return Err(Status::new(Code::AppError, IDLE));
        }
        Ok(())
    }
}

/// Returns the resume point of a fetch: an index into `ranges`, and the last key covered in that
/// range. Returns `None` if the fetch is complete. Fails unless the point is past `after`, because
/// the fetch might never end.
fn rest_of(
    reply: &ArchivedFetched,
    ranges: &[Range],
    after: Option<&Key>,
) -> Result<Option<(usize, Option<Key>)>, Invalid> {
    let Some(more) = reply.more.as_ref() else { return Ok(None) };
    let at = more.0.to_native() as usize;
    let next = more.1.as_ref().map(|key| wire::key(key)).transpose()?;
    let range = ranges.get(at).ok_or(Invalid("to go on beyond the end"))?;

    let goes_on = match (next.as_ref().map(|key| (hash_of(key), key)), after) {
        // The fetch resumes at the start of a range, which must not be the first one.
        (None, _) => at > 0,

        // The key is outside the range that the reply names.
        (Some((hash, _)), _) if hash < range.start || hash > range.end() => false,

        // The fetch stays in the first range, whose keys are ordered by hash first.
        (Some(place), Some(after)) if at == 0 => place > (hash_of(after), after),
        // The fetch has reached a later range, or its first key in this one.
        (Some(_), _) => true,
    };
    if goes_on { Ok(Some((at, next))) } else { Err(Invalid("an answer that does not go on")) }
}

pub(super) fn not_allowed(what: &str) -> Status {
    Status::new(Code::AppError, format!("not allowed: {what}"))
}
