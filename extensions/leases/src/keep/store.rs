//! Checkpoints in the replicated store.
//!
//! The keys of a slot begin with the length of the name, the name, the count and the slot, as in
//! `8:counters/64/7/`. Two kinds of keys follow that prefix:
//!
//! - A *head* is `TOKEN`. Its value has the number of the save (8 bytes, big-endian), the count of
//!   its parts (4 bytes), and the end of the state.
//! - A *part* is `TOKEN/NUMBER/INDEX`. Only a state that is too long for its head has parts.
//!
//! The rules are:
//!
//! 1. A save writes its parts at `Quorum`, and then its head. So a head never lacks a part.
//! 2. A load takes the head with the highest token, after `catch_up`. So a late save of an earlier
//!    lease never wins.
//! 3. The saves of one lease replace one head, in order, because one replica writes them all. A new
//!    head for each save would leave a tombstone each time, and the store keeps those for an hour.
//! 4. A save deletes older ones only if its lease is still held after its head is written. Each
//!    later lease then catches up with that head. Otherwise its replica could get the deletes
//!    before the head, and find no checkpoint.

use std::ops::Bound;

use chinwag::Bytes;
use chinwag_store::limits::{BATCH_MAX, VALUE_LEN_MAX};
use chinwag_store::{Consistency, Key, Keyspace, ReadError, Store};

use super::checkpoints::{Checkpoints, LeaseInfo};
use crate::error::BoxError;

/// The keyspace of all checkpoints. Its name has the version of their format.
const KEYSPACE: &str = "chinwag.checkpoints.1";

/// The most bytes of a state in one value. At 100 kB/s, the least rate of a hand-over, a part
/// reaches a replica in half of the store's default timeout.
const PART_LEN: usize = 250_000;
const _: () = assert!(PART_LEN + 12 <= VALUE_LEN_MAX);

/// Keeps checkpoints in the keyspace `chinwag.checkpoints.1`. Each holder needs a replica, and each
/// save or load a majority of the store's voters.
impl Checkpoints for Store {
    async fn save(&self, lease: &LeaseInfo, number: u64, state: Bytes) -> Result<(), BoxError> {
        let folder = Folder::of(self, lease)?;
        let token = lease.token();
        folder.write(token, number, state).await?;

        // The checkpoint is saved. If the older ones cannot be deleted now, the next save does it.
        let Ok(entries) = folder.list().await else { return Ok(()) };
        if !lease.is_held() {
            return Ok(()); // rule 4
        }
        if entries.iter().any(|entry| entry.token > token) {
            return Err("the slot has one with a higher token; were the clocks set back?".into());
        }

        let older = entries.into_iter().filter(|entry| entry.is_older_than(token, number));
        let keys = Vec::from_iter(older.map(|entry| entry.key));
        for batch in keys.chunks(BATCH_MAX) {
            _ = folder.keyspace.delete_many(batch, Consistency::Quorum).await;
        }
        Ok(())
    }

    async fn load(&self, lease: &LeaseInfo) -> Result<Option<Bytes>, BoxError> {
        let folder = Folder::of(self, lease)?;
        self.catch_up().await?;

        let heads = folder.list().await?.into_iter().filter(|entry| entry.number.is_none());
        match heads.map(|head| head.token).max() {
            Some(token) => folder.read(token).await.map(Some),
            None => Ok(None),
        }
    }
}

/// The keys of one slot.
struct Folder {
    keyspace: Keyspace,
    prefix: String,
}

/// A head or a part in a [`Folder`].
struct Entry {
    key: Key,
    token: u64,
    /// The number of the save of a part, or `None` for a head.
    number: Option<u64>,
}

impl Folder {
    fn of(store: &Store, lease: &LeaseInfo) -> Result<Self, BoxError> {
        let name = lease.name();
        let prefix = format!("{}:{name}/{}/{}/", name.len(), lease.count(), lease.slot());
        Ok(Self { keyspace: store.keyspace(KEYSPACE)?, prefix })
    }

    fn head_key(&self, token: u64) -> String {
        format!("{}{token}", self.prefix)
    }

    fn part_key(&self, token: u64, number: u64, index: u32) -> String {
        format!("{}{token}/{number}/{index}", self.prefix)
    }

    async fn write(&self, token: u64, number: u64, mut state: Bytes) -> Result<(), BoxError> {
        let mut parts = 0_u32;
        while state.len() > PART_LEN {
            let key = self.part_key(token, number, parts);
            self.keyspace.put(key, state.split_to(PART_LEN), Consistency::Quorum).await?;
            parts += 1;
        }

        let head = [&number.to_be_bytes()[..], &parts.to_be_bytes(), &state].concat();
        self.keyspace.put(self.head_key(token), head, Consistency::Quorum).await?;
        Ok(())
    }

    /// Returns the state that the lease with `token` has saved last.
    async fn read(&self, token: u64) -> Result<Bytes, BoxError> {
        let head = self.value(self.head_key(token)).await?;
        let damaged = || format!("the head {} is too short", self.head_key(token));
        let (number, rest) = head.split_first_chunk().ok_or_else(damaged)?;
        let (parts, end) = rest.split_first_chunk().ok_or_else(damaged)?;

        let mut state = Vec::new();
        for index in 0..u32::from_be_bytes(*parts) {
            let key = self.part_key(token, u64::from_be_bytes(*number), index);
            state.extend_from_slice(&self.value(key).await?);
        }
        state.extend_from_slice(end);
        Ok(state.into())
    }

    /// Reads a value from the local replica. A part is missing there if its head has arrived after
    /// `catch_up`. The load is then repeated.
    async fn value(&self, key: String) -> Result<Bytes, BoxError> {
        let value = self.keyspace.get(&key, Consistency::None).await?;
        value.ok_or_else(|| format!("the key {key} is missing").into())
    }

    /// Returns the heads and parts that the local replica has.
    async fn list(&self) -> Result<Vec<Entry>, ReadError> {
        let (mut start, end) = Key::prefix_range(&self.prefix);
        let mut entries = Vec::new();
        loop {
            // A listing reads a whole page from the storage, even beyond the end of its range.
            let page = self.keyspace.keys((start, end.clone()), 16).await?;
            entries.extend(page.items.into_iter().filter_map(|key| self.parse(key)));

            let Some(next) = page.next else { return Ok(entries) };
            start = Bound::Excluded(next);
        }
    }

    fn parse(&self, key: Key) -> Option<Entry> {
        let text = str::from_utf8(key.as_bytes()).ok()?;
        let mut fields = text.strip_prefix(&self.prefix)?.split('/').map(str::parse);
        let token = fields.next()?.ok()?;
        let number = fields.next().transpose().ok()?;
        Some(Entry { key, token, number })
    }
}

impl Entry {
    /// Returns whether this belongs to a save before the save `number` of the lease with `token`.
    fn is_older_than(&self, token: u64, number: u64) -> bool {
        match self.number {
            Some(own) => (self.token, own) < (token, number),
            None => self.token < token,
        }
    }
}
