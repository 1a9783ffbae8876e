//! Stores the writes of local users, and the documents that peers send.
//!
//! Once the tombstone of a deleted key `k` is purged, nothing on A wins over an old document of
//! `k`. Such a document can still reach A in two ways:
//!
//! - C sent it before the delete, and the message was delayed.
//! - C was forgotten, missed the delete and the purge, and has returned.
//!
//! A cannot simply refuse old documents. C may have taken a write behind a partition, and hold its
//! only copy.
//!
//! The invariant is that A stores no document which revives a purged key, and yet accepts the
//! writes for which purges wait. PROTOCOL.md §6.5.9 and §6.10.4 have the limits of that.
//!
//! So A checks a peer's message twice:
//!
//! 1. A refuses the whole message as *stale* if C read the documents before it confirmed a purge. C
//!    then reads them again (§6.5.2).
//! 2. If C may have missed a purge, A leaves out the documents up to the GC watermark. It makes an
//!    exception for C's *unsettled* writes, which C has made itself and has neither handed over nor
//!    lost by a deregistration (§6.5.5).
//!
//! A local write needs neither check, because it gets a version above the watermark. It first waits
//! for a *permit* from the disk's queue. Both kinds of write then reserve *room*, which is memory
//! for documents that wait for the storage. From its checks until it is in the index, a write holds
//! the *fence* through [`Storing`]. That lock keeps purges out.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::pin::pin;
use std::sync::Arc;

use chinwag::protocol::id::{fnv1a, fnv1a_from};
use chinwag::{Bytes, NodeId, Timestamp};
use futures_util::FutureExt as _;
use tokio::sync::OwnedSemaphorePermit;

use super::disk::queue::{CallerGuard, Entered, Permit};
use super::documents::batch::WriteBatch;
use super::documents::storing::{Storing, room_for};
use super::error::{LimitError, WriteError};
use super::wire::{Freshness, RawFreshness, ReplicateReply};
use super::{Failure, Replica, tasks};
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::KEYSPACES_HELD_MAX;
use crate::roster::participants::SessionRecord;
use crate::roster::state::SavedState;
use crate::roster::summary::ReplicaSummary;
use crate::storage::any::StorageError;

/// A local write that is durable.
pub(crate) struct LocalWrite {
    /// The sequence number and the summary to send with the write. Both were taken before the write
    /// got its versions.
    pub(crate) sent_with: (RawFreshness, ReplicaSummary),
    pub(crate) documents: Vec<(Key, Document)>,
    /// The positions in the batch of the values whose callers had stopped waiting, in ascending
    /// order. Those values were not stored.
    pub(crate) cancelled: Vec<usize>,
}

/// The outcome of a local write that has met no error.
pub(crate) enum WriteOutcome<T> {
    Stored(T),
    /// The local clock seems wrong, so the batch has got no versions. The caller may try again with
    /// fresh readings of the peers' clocks, because the old readings may be at fault.
    WrongClock(WriteBatch),
}

/// The replica that has sent some documents, with its sequence number and its summary from before
/// it read them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendingReplica {
    pub(crate) id: NodeId,
    pub(crate) freshness: Freshness,
    pub(crate) summary: ReplicaSummary,
}

impl Replica {
    /// Waits for the permit of a local user's `batch`, assigns its versions, and stores it durably
    /// (PROTOCOL.md §6.1.7, §6.2.2). Then calls `on_stored` with the documents.
    ///
    /// A write that has its versions finishes even if the user stops waiting. `on_stored` is then
    /// still called, and its result is dropped.
    pub(crate) async fn write<T: Send + 'static>(
        self: &Arc<Self>,
        name: &str,
        batch: WriteBatch,
        caller: &mut CallerGuard<'_>,
        on_stored: impl FnOnce(&[(Key, Document)]) -> T + Send + 'static,
    ) -> Result<WriteOutcome<(LocalWrite, T)>, WriteError> {
        let len = room_for(batch.values.iter().map(|(key, value)| (key, value.as_ref())));
        let replica = self.clone();
        let keyspace = name.to_owned();

        let write = move |batch: WriteBatch, mut permit: Permit| async move {
            let kept = match replica.version_and_store(&keyspace, batch, &mut permit).await? {
                WriteOutcome::Stored(kept) => kept,
                WriteOutcome::WrongClock(batch) => return Ok(WriteOutcome::WrongClock(batch)),
            };
            permit.finish();
            let result = on_stored(&kept.documents);
            Ok(WriteOutcome::Stored((kept, result)))
        };

        // This future is pinned here, because passing it by value would store it three times in
        // each waiting write.
        let with_permit = pin!(async {
            let hash = |(key, _): &(Key, Option<Bytes>)| hash_in_keyspace(name, key);
            let entered = caller.enter(len as usize, &mut batch.values.iter().map(hash));
            match entered {
                Entered::Begun(permit) => self.with_room(len, write(batch, permit)).await,
                Entered::Waiting(place) => {
                    // The write waits in a task of the node, because a caller that stops polling
                    // would get the permit and never give it back.
                    let replica = self.clone();
                    let queued = async move {
                        let permit = place.permit().await;
                        Box::pin(replica.with_room(len, write(batch, permit))).await
                    };
                    self.while_wanted(Box::pin(queued)).await?
                }
            }
        });
        self.disk.unless_stalled(with_permit).await??
    }

    /// Gives versions to the values of `batch` whose callers still wait, and stores them.
    async fn version_and_store(
        &self,
        keyspace: &str,
        batch: WriteBatch,
        permit: &mut Permit,
    ) -> Result<WriteOutcome<LocalWrite>, WriteError> {
        // This replica may be the only one with the write, so purges must wait for it from now on.
        self.become_participant().await?;

        // `storing` holds the fence, so no purge comes between taking the sequence number and
        // choosing the versions from the index.
        let storing = self.documents.begin_storing(keyspace).await?;
        let freshness = self.standing.freshness(None)?;
        let sent_with = (freshness, self.standing.summary());

        let wall = self.node()?.now().wall;
        // A stamp that is far ahead could not spread, and one far behind would lose to older
        // writes.
        if self.standing.is_clock_wrong()? {
            return Ok(WriteOutcome::WrongClock(batch));
        }
        if !storing.ensure_keyspace(batch.keyspaces_max) {
            return Err(LimitError::Keyspaces.into());
        }

        // The watermark may rise after this read. That is safe, because purging and zombie removal
        // up to the new watermark both wait for the fence, and so for this write.
        let watermark = self.standing.state().ledger.watermark;
        let (documents, cancelled) =
            storing.reserve_versions(batch, wall, watermark).ok_or(WriteError::Exhausted)?;
        if documents.is_empty() && !cancelled.is_empty() {
            // All callers have stopped waiting, so none reads this result.
            return Err(WriteError::Closed);
        }
        permit.note_versions();

        // The reservations must end even if the storage fails.
        let stored = storing.store(&documents).await;
        storing.release_versions(&documents);
        stored?;

        self.counters().written += documents.len() as u64;
        Ok(WriteOutcome::Stored(LocalWrite { sent_with, documents, cancelled }))
    }

    /// Stores documents from another replica, unless they are stale or could revive purged keys,
    /// and returns the reply (PROTOCOL.md §6.5.2, §6.5.5). Once begun, the write finishes even
    /// if the caller stops waiting.
    pub(crate) async fn store_from_peer(
        self: &Arc<Self>,
        sender: SendingReplica,
        keyspace: &str,
        documents: Vec<(Key, Document)>,
    ) -> Result<ReplicateReply, Failure> {
        let len = room_for(documents.iter().map(|(key, document)| (key, document.value.as_ref())));
        let replica = self.clone();
        let keyspace = keyspace.to_owned();
        let write = async move {
            replica.save_session_of(&sender).await?;
            Ok(replica.screen_and_store(sender, &keyspace, documents).await?)
        };
        self.disk.unless_stalled(pin!(self.with_room(len, write))).await??
    }

    /// Saves the session of a sender whose documents arrive before its list of participants.
    /// Otherwise this replica could confirm a purge of these keys that does not wait for the sender
    /// (PROTOCOL.md §6.10.2).
    async fn save_session_of(&self, sender: &SendingReplica) -> Result<(), Failure> {
        let participant = sender.summary.replica_id(sender.id);
        let session = sender.summary.session;
        if session > self.standing.state().participants().record(participant).session {
            let records = vec![(participant, SessionRecord::of_session(session))];
            // This case is rare, and without the box it would enlarge the future of every write.
            Box::pin(self.amend(|state| state.handle_records(records))).await?;
        }
        Ok(())
    }

    /// Stores those of a peer's `documents` that cannot revive a purged key. Stores none if the
    /// message is stale.
    async fn screen_and_store(
        &self,
        sender: SendingReplica,
        keyspace: &str,
        mut documents: Vec<(Key, Document)>,
    ) -> Result<ReplicateReply, StorageError> {
        let storing = self.documents.begin_storing(keyspace).await?;
        let epoch = self.standing.epoch();
        // The sender read the documents before it confirmed a purge, so they may be deleted by now.
        if let Some(token) = storing.token_if_stale(sender.id, &sender.freshness, epoch) {
            self.counters().stale += 1;
            return Ok(ReplicateReply::Stale { token });
        }
        // Peers may exceed the users' limit of keyspaces, because each replica checks that alone.
        if !storing.ensure_keyspace(KEYSPACES_HELD_MAX) {
            return Ok(ReplicateReply::Full);
        }

        let superseded = storing.count_superseded(&documents);
        let received = documents.len();
        let state = self.standing.state();
        let generation = sender.freshness.generation;
        // The watermark applies only to a sender that may have missed a purge.
        if let Some(watermark) = state.watermark_for(sender.id, &sender.summary, generation) {
            documents.retain(|entry| !could_revive(entry, watermark, &sender, &state, &storing));
        }
        let has_refused_some = documents.len() < received;

        storing.store_missing(documents).await?;
        // The sender must not count this replica as a holder of documents that it has refused.
        if has_refused_some {
            self.counters().forgotten += 1;
            return Ok(ReplicateReply::Forgotten);
        }

        let newer = u32::try_from(superseded).unwrap_or(u32::MAX);
        Ok(ReplicateReply::Kept { newer })
    }

    /// Reserves `len` bytes of the memory for pending writes (PROTOCOL.md §6.6), waiting if
    /// necessary, and then runs `work` to completion. If the caller is dropped before the bytes are
    /// reserved, `work` never starts.
    async fn with_room<T: Send + 'static>(
        self: &Arc<Self>,
        len: u32,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        let work_holding = |room: OwnedSemaphorePermit| async move {
            let _room = room;
            work.await
        };
        if let Some(room) = self.documents.try_reserve_room(len) {
            return self.finish_inline_or_in_task(work_holding(room)).await;
        }

        // The write waits in a task of the node, because a caller that stops polling would block
        // the semaphore's queue.
        let replica = self.clone();
        let queued = async move {
            let room = replica.documents.reserve_room(len).await?;
            replica.to_the_end(work_holding(room)).await
        };
        self.while_wanted(Box::pin(queued)).await?
    }

    /// Runs `work` like [`Self::to_the_end`], but without a task if it does not have to wait. That
    /// is tried only on a storage that has never made a call wait, such as one in memory.
    async fn finish_inline_or_in_task<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        let node = self.node()?;
        let mut work = Box::pin(work);
        if !self.disk.has_waited()
            && let Some(result) = node.runtime().enter(|| work.as_mut().now_or_never())
        {
            return Ok(result);
        }
        tasks::detach(node, work).await
    }
}

/// Returns whether a document could revive a purged key, if its `sender` may have missed the purges
/// up to `watermark` (PROTOCOL.md §6.5.5).
fn could_revive(
    (key, document): &(Key, Document),
    watermark: Timestamp,
    sender: &SendingReplica,
    state: &SavedState,
    storing: &Storing<'_>,
) -> bool {
    // No purged tombstone is newer than the watermark, and a tombstone revives nothing.
    if document.version.stamp > watermark || document.is_tombstone() {
        return false;
    }
    // The replica has this version or a newer one, so storing it changes nothing.
    if storing.version(key) >= Some(document.version) {
        return false;
    }
    // The sender is an old copy: it was restored from before a purge, and has lost that purge's
    // tombstones. Its sessions look unsettled until it notices that, so they prove nothing
    // (§6.5.9).
    if state.accuses(sender.id, &sender.summary, sender.freshness.generation) {
        return true;
    }
    // An unsettled write may be the only copy, and refusing it would lose it (§6.10.4). Any other
    // document may be one whose tombstone was purged.
    !state.is_unsettled_at(sender.id, &sender.summary, document.version)
}

/// Returns the hash by which the disk's queue keeps the writes of one key in order.
fn hash_in_keyspace(keyspace: &str, key: &Key) -> u64 {
    fnv1a_from(fnv1a(keyspace.as_bytes()), key.as_bytes())
}
