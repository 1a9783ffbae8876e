//! Stores and purges documents. Both happen under the gate, the lock that orders writes against
//! purges.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chinwag::protocol::id::{fnv1a, fnv1a_from};
use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp};
use tokio::sync::OwnedSemaphorePermit;

use super::batch::Batch;
use super::error::{LimitError, WriteError};
use super::queue::{Caller, Entered, Turn};
use super::{Failure, Gate, Replica};
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::{CLOCK_APART_MAX, DOCUMENT_LEN_MIN, TAKEN_LEN_MAX};
use crate::model::lock;
use crate::replica::index::Index;
use crate::replica::shelf::Shelf;
use crate::replica::wire::{Freshness, FreshnessClaim, ReadTurn, ReplicateReply, Ticket};
use crate::roster::badge::Badge;
use crate::roster::claims::later;
use crate::roster::keepers::Record;
use crate::storage::any::StorageError;

/// A local write that is durable.
pub(crate) struct Kept {
    /// The sender information for replicating it.
    pub(crate) origin: (FreshnessClaim, Badge),
    pub(crate) documents: Vec<(Key, Document)>,
    /// The ascending positions of the batch's values that were left out.
    pub(crate) cancelled: Vec<usize>,
}

/// The replica that sent some documents, with its status from before it read them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub(crate) id: NodeId,
    pub(crate) origin: Freshness,
    pub(crate) badge: Badge,
}

/// Returns the bytes of memory to reserve for documents, given as keys and value lengths. The
/// result is capped at `TAKEN_LEN_MAX`.
fn room_for<'a>(documents: impl Iterator<Item = (&'a Key, usize)>) -> u32 {
    let len_of = |(key, value_len): (&Key, usize)| {
        DOCUMENT_LEN_MIN.max(size_of::<(Key, Document)>() + key.as_bytes().len() + value_len)
    };
    u32::try_from(documents.map(len_of).sum::<usize>().min(TAKEN_LEN_MAX)).unwrap_or(u32::MAX)
}

impl Replica {
    /// Stores documents from another replica, unless they are stale or could revive purged keys,
    /// and returns the reply (PROTOCOL.md §6.5.2, §6.5.5). Once begun, the write finishes even
    /// if the caller stops waiting.
    pub(crate) async fn take(
        self: &Arc<Self>,
        from: Sender,
        keyspace: &str,
        documents: Vec<(Key, Document)>,
    ) -> Result<ReplicateReply, Failure> {
        let value_of = |document: &(Key, Document)| document.1.value.as_ref().map_or(0, Bytes::len);
        let len = room_for(documents.iter().map(|it| (&it.0, value_of(it))));
        let (replica, keyspace) = (self.clone(), keyspace.to_owned());
        let taken = async move {
            replica.enter_sender(&from).await?;
            Ok(replica.take_in(from, &keyspace, documents).await?)
        };
        self.unless_stalled(pin!(self.with_room(len, taken))).await??
    }

    /// Saves the term of a sender whose documents arrive before its list of keepers. They could
    /// otherwise be deleted and purged without it (PROTOCOL.md §6.10.2).
    async fn enter_sender(&self, from: &Sender) -> Result<(), Failure> {
        if let Some((keeper, term)) = from.badge.keeper(from.id)
            && term > self.state().keepers().record(keeper).term
        {
            let entered = self.amend(|it| it.handle_keepers(vec![(keeper, Record::of_term(term))]));
            // The future is boxed, because it is rare and would enlarge that of every write.
            Box::pin(entered).await?;
        }
        Ok(())
    }

    async fn take_in(
        &self,
        from: Sender,
        keyspace: &str,
        mut documents: Vec<(Key, Document)>,
    ) -> Result<ReplicateReply, StorageError> {
        let gate = self.enter(keyspace).await?;
        let epoch = self.node.upgrade().map_or(0, |node| node.epoch().get());
        if !gate.admits(from.id, &from.origin, epoch) {
            self.counters().stale += 1;
            return Ok(ReplicateReply::Stale { ticket: Ticket { epoch, purges: gate.purges() } });
        }
        if !self.make_room(keyspace) {
            return Ok(ReplicateReply::Full);
        }
        let held = |key: &Key| self.index(keyspace, |index| index.version(key));
        let newer = self.index(keyspace, |index| {
            documents.iter().filter(|(key, it)| index.version(key) > Some(it.version)).count()
        });
        let (count, state) = (documents.len(), self.state());
        if let Some(floor) = state.floor_for(from.id, &from.badge, from.origin.cleansed) {
            // Tombstones are always accepted, because they cannot revive a deleted key.
            documents.retain(|(key, it)| {
                it.version.stamp > floor
                    || it.is_tombstone()
                    || held(key) >= Some(it.version)
                    || state.is_unsettled_at(from.id, &from.badge, it.version)
            });
        }
        let is_refused = documents.len() < count;
        self.store_missing(keyspace, documents).await?;
        if is_refused {
            self.counters().forgotten += 1;
            return Ok(ReplicateReply::Forgotten);
        }
        Ok(ReplicateReply::Kept { newer: u32::try_from(newer).unwrap_or(u32::MAX) })
    }

    /// Stores those of a peer's `documents` that the replica lacks. If another task is storing one
    /// of them, waits for that task instead.
    async fn store_missing(
        &self,
        keyspace: &str,
        mut documents: Vec<(Key, Document)>,
    ) -> Result<(), StorageError> {
        if self.shelf(keyspace, |shelf| shelf.was_rebuilt) {
            return self.store(keyspace, &documents).await;
        }
        while !documents.is_empty() {
            let released = self.arriving.released();
            self.index(keyspace, |index| {
                documents.retain(|(key, it)| index.version(key) < Some(it.version));
            });
            if let Some(claim) = self.arriving.claim(&mut documents) {
                let load = TAKEN_LEN_MAX - self.room.available_permits();
                let began = self.runtime().now().mono;
                self.store(keyspace, &claim.documents).await?;
                self.queue.note_write_of_peer(load, began);
            } else if !documents.is_empty() {
                released.await;
            }
        }
        Ok(())
    }

    /// Waits for the turn of a local user's `batch`, assigns its versions, and stores it durably
    /// (PROTOCOL.md §6.1.7, §6.2.2). Then calls `kept` with the documents, even if the user has
    /// stopped waiting since they got their versions. In that case the result of `kept` is dropped.
    pub(crate) async fn write<T: Send + 'static>(
        self: &Arc<Self>,
        name: &str,
        batch: Batch,
        caller: &mut Caller<'_>,
        kept: impl FnOnce(&[(Key, Document)]) -> T + Send + 'static,
    ) -> Result<(Kept, T), WriteError> {
        let value_of = |value: &(Key, Option<Bytes>)| value.1.as_ref().map_or(0, Bytes::len);
        let len = room_for(batch.values.iter().map(|it| (&it.0, value_of(it))));
        let replica = self.clone();
        let keyspace = name.to_owned();
        let write = move |batch: Batch, mut turn: Turn| async move {
            let written = replica.write_down(&keyspace, batch, &mut turn).await?;
            turn.finish();
            let kept = kept(&written.documents);
            Ok((written, kept))
        };
        // Passed by value, this future would take its size three times in each waiting write.
        let in_turn = pin!(async {
            let hash = |(key, _): &(Key, _)| fnv1a_from(fnv1a(name.as_bytes()), key.as_bytes());
            let entered = caller.enter(len as usize, &mut batch.values.iter().map(hash));
            match entered {
                Entered::Begun(turn) => self.with_room(len, write(batch, turn)).await,
                Entered::Waiting(place) => {
                    // Wait in a node task: a caller that stops polling would keep its turn.
                    let replica = self.clone();
                    let queued = async move {
                        let turn = place.turn().await;
                        Box::pin(replica.with_room(len, write(batch, turn))).await
                    };
                    self.while_wanted(Box::pin(queued)).await?
                }
            }
        });
        self.unless_stalled(in_turn).await??
    }

    /// Reserves `len` bytes of the memory for pending writes (PROTOCOL.md §6.6), waiting if
    /// necessary, and then runs `work` to completion. If the caller is dropped before the bytes are
    /// reserved, `work` never starts.
    async fn with_room<T: Send + 'static>(
        self: &Arc<Self>,
        len: u32,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        let holding = |room: OwnedSemaphorePermit| async move {
            let _room = room;
            work.await
        };
        if let Ok(room) = self.room.clone().try_acquire_many_owned(len) {
            return self.finish_inline_or_in_task(holding(room)).await;
        }
        // Wait in a node task: a caller that stops polling would block the semaphore's queue.
        let replica = self.clone();
        let queued = async move {
            let room = replica.room.clone().acquire_many_owned(len).await;
            replica.to_the_end(holding(room.map_err(|_| Failure::Closed)?)).await
        };
        self.while_wanted(Box::pin(queued)).await?
    }

    async fn write_down(
        &self,
        keyspace: &str,
        mut batch: Batch,
        turn: &mut Turn,
    ) -> Result<Kept, WriteError> {
        self.become_keeper().await?;
        let _gate = self.enter(keyspace).await?;
        // The gate is held, so no purge happens between taking the turn and reading the index.
        let origin = (self.freshness(None)?, self.badge());
        let wall = self.node()?.now().wall;
        if self.is_clock_wrong()? {
            return Err(WriteError::Clock);
        }
        if !self.make_room(keyspace) {
            return Err(LimitError::Keyspaces.into());
        }

        // One lock covers both steps. So a write that begins after a caller has stopped waiting
        // finds that caller's version reserved, or the caller's value is left out.
        let (cancelled, chosen) = self.shelf(keyspace, |shelf| {
            let cancelled = batch.remove_cancelled();
            (cancelled, self.choose(shelf, wall, batch.values))
        });
        let documents = chosen.ok_or(WriteError::Exhausted)?;
        if documents.is_empty() && !cancelled.is_empty() {
            // No caller reads this result.
            return Err(WriteError::Closed);
        }

        turn.note_versions();
        let stored = self.store(keyspace, &documents).await;
        self.shelf(keyspace, |shelf| {
            documents.iter().for_each(|(key, document)| shelf.release(key, document.version));
        });
        stored?;
        self.counters().written += documents.len() as u64;
        Ok(Kept { origin, documents, cancelled })
    }

    fn choose(
        &self,
        shelf: &mut Shelf,
        wall: WallTime,
        values: Vec<(Key, Option<Bytes>)>,
    ) -> Option<Vec<(Key, Document)>> {
        let floor = self.state().ledger.floor;
        let mut documents = Vec::with_capacity(values.len());
        for (key, value) in values {
            // The hybrid logical clock never runs backwards. If the wall clock jumped far ahead and
            // back, that clock stays ahead until a restart, so use the wall clock instead
            // (PROTOCOL.md §6.2.5).
            let causal = self.clock.now();
            let now =
                if causal > later(wall, CLOCK_APART_MAX) { Timestamp::at(wall) } else { causal };
            let Some(version) = shelf.reserve(&key, now, floor, self.me) else {
                documents.iter().for_each(|(key, document): &(Key, Document)| {
                    shelf.release(key, document.version);
                });
                return None;
            };
            documents.push((key, Document { version, value }));
        }
        Some(documents)
    }

    /// Merges `documents` into the storage, then into the index. A storage error marks the index
    /// for rebuilding. The caller must hold the lock `gate` for reading, to exclude purges.
    async fn store(
        &self,
        keyspace: &str,
        documents: &[(Key, Document)],
    ) -> Result<(), StorageError> {
        // `close` waits until this handle is dropped.
        let storage = self.storage()?;
        let _change = self.changing.begin(documents);
        let merged = storage.merge(keyspace.to_owned(), documents.to_vec());
        if let Err(error) = self.counted(self.tracked(documents.len(), merged).await) {
            self.note_failed_write(keyspace, &error);
            return Err(error);
        }
        self.watched(keyspace, |shelf, watching| {
            for (key, document) in documents {
                let put = |index: &mut Index| index.put(document.entry(key.clone()));
                watching.change(&mut shelf.index, key, put);
            }
        });
        Ok(())
    }

    /// Purges tombstones that all keepers have held. From now on, a node's messages are refused
    /// as stale if their sequence number is below its entry in `turns` (PROTOCOL.md §6.5.3).
    ///
    /// Returns the number purged, or `None` without purging if there are too many nodes to track.
    pub(crate) async fn purge(
        self: &Arc<Self>,
        keyspace: &str,
        tombstones: Vec<(Key, Version)>,
        turns: Vec<(NodeId, ReadTurn)>,
    ) -> Result<Option<usize>, Failure> {
        let (replica, keyspace) = (self.clone(), keyspace.to_owned());
        let purged = async move {
            let mut gate = replica.gate.write().await;
            if !gate.require(turns, |node| replica.is_live(node)) {
                return Ok(None);
            }
            replica.purges.store(gate.purges(), Ordering::Release);
            let is_tombstone = |(key, version): &(Key, Version)| {
                replica.index(&keyspace, |index| index.is_tombstone(key, *version))
            };
            let purged = tombstones.into_iter().filter(is_tombstone).collect();
            let count = replica.forget(&keyspace, purged).await?;
            replica.counters().purged += count as u64;
            Ok::<_, StorageError>(Some(count))
        };
        Ok(self.to_the_end(purged).await??)
    }

    /// Raises the floor (the greatest purged timestamp) before a joining replica drops outdated
    /// documents. Then waits for the writes that were admitted under the old floor
    /// (PROTOCOL.md §6.5.6).
    pub(crate) async fn raise_floor(&self, floor: Timestamp) -> Result<(), Failure> {
        self.amend(|state| state.raise_floor(floor)).await?;
        drop(self.gate.write().await);
        Ok(())
    }

    /// Drops the `documents` stamped at or before `horizon`, which others may have deleted and
    /// purged while this replica was not a voter (PROTOCOL.md §6.5.6). Drops nothing unless
    /// the replica is still joining. Returns the number dropped.
    pub(crate) async fn cleanse(
        self: &Arc<Self>,
        keyspace: &str,
        documents: Vec<(Key, Version)>,
        horizon: Timestamp,
    ) -> Result<usize, Failure> {
        let (replica, keyspace) = (self.clone(), keyspace.to_owned());
        let dropped = async move {
            let _gate = replica.gate.write().await;
            // The replica may have become a founding voter meanwhile, and a voter drops nothing.
            let is_joining = replica.is_joining();
            let is_old = |(_, version): &(Key, Version)| is_joining && version.stamp <= horizon;
            let old = Vec::from_iter(documents.into_iter().filter(is_old));
            // One of them may be a write that only a sick voter could give back.
            if !old.is_empty() && !replica.load_vetting().await?.is_empty() {
                replica.save_vetting(Bytes::new()).await?;
            }
            let count = replica.forget(&keyspace, old).await?;
            replica.counters().dropped += count as u64;
            Ok::<_, StorageError>(count)
        };
        Ok(self.to_the_end(dropped).await??)
    }

    /// Removes `entries` from the storage, then from the index, and returns the number removed. The
    /// caller must hold the lock `gate` for writing, to exclude writes of documents.
    async fn forget(
        &self,
        keyspace: &str,
        entries: Vec<(Key, Version)>,
    ) -> Result<usize, StorageError> {
        if entries.is_empty() {
            return Ok(0);
        }
        let storage = self.storage()?;
        let _change = self.changing.begin(&entries);
        let purged = storage.purge(keyspace.to_owned(), entries.clone());
        if let Err(error) = self.counted(self.tracked(entries.len(), purged).await) {
            self.note_failed_write(keyspace, &error);
            return Err(error);
        }
        Ok(self.watched(keyspace, |shelf, watching| {
            let purge = |(key, version): &&(Key, Version)| {
                watching.change(&mut shelf.index, key, |index| index.purge(key, *version))
            };
            entries.iter().filter(purge).count()
        }))
    }

    /// Locks the gate for reading, which blocks purges. First rebuilds the index of `keyspace` if a
    /// storage error has made it unreliable.
    async fn enter(
        &self,
        keyspace: &str,
    ) -> Result<tokio::sync::RwLockReadGuard<'_, Gate>, StorageError> {
        loop {
            self.make_sure(keyspace).await?;
            let gate = self.gate.read().await;
            if !self.is_doubtful(keyspace) {
                return Ok(gate);
            }
        }
    }

    /// Marks the index for rebuilding, unless the write surely had no effect. Otherwise a replica
    /// with a full disk would read all its keys again for each write of a peer.
    fn note_failed_write(&self, keyspace: &str, error: &StorageError) {
        if !error.is_refusal() {
            self.shelf(keyspace, |shelf| shelf.is_doubtful = true);
        }
    }

    fn is_doubtful(&self, keyspace: &str) -> bool {
        lock(&self.shelves).get(keyspace).is_some_and(|shelf| shelf.is_doubtful)
    }

    /// Rebuilds the index of `keyspace` from the storage if a storage error has made it unreliable
    /// (PROTOCOL.md §6.1.3).
    pub(crate) async fn make_sure(&self, keyspace: &str) -> Result<(), StorageError> {
        if !self.is_doubtful(keyspace) {
            return Ok(());
        }
        let _gate = self.gate.write().await;
        if self.is_doubtful(keyspace) {
            // Writes wait for the rebuild, so it counts as one long write.
            let (index, _) = self.tracked(0, self.read_index(keyspace)).await?;
            self.watched(keyspace, |shelf, watching| {
                watching.replace(&mut shelf.index, index);
                shelf.is_doubtful = false;
                shelf.was_rebuilt = true;
            });
        }
        Ok(())
    }

    pub(super) fn shelf<T>(&self, keyspace: &str, act: impl FnOnce(&mut Shelf) -> T) -> T {
        act(lock(&self.shelves).entry(keyspace.to_owned()).or_default())
    }
}
