//! [`Folder`]: the heads and parts of one slot in the store.

use std::ops::Bound;

use chinwag::Bytes;
use chinwag_store::limits::{BATCH_MAX, VALUE_LEN_MAX};
use chinwag_store::{Consistency, Key, Keyspace, Located, ReadError, Store, WriteError};

use crate::error::BoxError;
use crate::keep::checkpoints::{LeaseInfo, Unreadable};

/// The keyspace of all checkpoints. Its name has the version of their format.
const KEYSPACE: &str = "chinwag.checkpoints.1";

/// The bytes of a head before the end of its state.
const HEADER_LEN: usize = 12;

/// The most bytes of a state in one value that waits for a quorum. At 100 kB/s, the least rate of a
/// hand-over, a part reaches a replica in half of the store's default timeout.
const PART_LEN: usize = 250_000;
const _: () = assert!(HEADER_LEN + PART_LEN <= VALUE_LEN_MAX);

/// The keys of one slot.
pub(super) struct Folder<'a> {
    store: &'a Store,
    lease: &'a LeaseInfo,
    keyspace: Keyspace,
    prefix: String,
}

/// A head or a part in a [`Folder`].
pub(super) struct FolderEntry {
    key: Key,
    pub(super) token: u64,
    /// The number of the save of a part, or `None` for a head.
    number: Option<u64>,
}

/// The value of a head.
struct Manifest<'a> {
    number: u64,
    parts: u32,
    end: &'a [u8],
}

impl<'a> Folder<'a> {
    pub(super) fn of(store: &'a Store, lease: &'a LeaseInfo) -> Result<Self, BoxError> {
        let name = lease.name();
        let prefix = format!("{}:{name}/{}/{}/", name.len(), lease.count(), lease.slot());
        Ok(Self { store, lease, keyspace: store.keyspace(KEYSPACE)?, prefix })
    }

    /// Returns whether a head alone can hold `state`.
    pub(super) fn fits_head(state: &[u8]) -> bool {
        HEADER_LEN + state.len() <= VALUE_LEN_MAX
    }

    /// Writes `state` at `Quorum`, as the save `number` of the lease with `token`.
    pub(super) async fn write(
        &self,
        (token, number): (u64, u64),
        mut state: Bytes,
    ) -> Result<(), BoxError> {
        if state.len() > PART_LEN {
            Box::pin(self.delete_failed_saves(token)).await?;
        }

        let mut parts = 0_u32;
        while state.len() > PART_LEN {
            let key = self.part_key(token, number, parts);
            self.keyspace.put(key, state.split_to(PART_LEN), Consistency::Quorum).await?;
            parts += 1;
        }

        let head = Manifest { number, parts, end: &state }.encode();
        self.keyspace.put(self.head_key(token), head, Consistency::Quorum).await?;
        Ok(())
    }

    /// Writes `state` to the local replica, as a head without parts.
    pub(super) async fn write_locally(
        &self,
        (token, number): (u64, u64),
        state: &[u8],
    ) -> Result<(), WriteError> {
        let head = Manifest { number, parts: 0, end: state }.encode();
        self.keyspace.put(self.head_key(token), head, Consistency::None).await.map(drop)
    }

    /// Deletes the parts of the lease with `token` that its head does not need (rule 5).
    async fn delete_failed_saves(&self, token: u64) -> Result<(), BoxError> {
        let key = self.head_key(token);
        let head = self.keyspace.get(&key, Consistency::None).await?;
        let needed = head.as_deref().and_then(Manifest::decode).map(|head| head.number);

        let entries = self.list_locally().await?;
        let is_spare =
            |it: &&FolderEntry| it.token == token && it.number.is_some() && it.number != needed;
        let spare = Vec::from_iter(entries.iter().filter(is_spare));
        if spare.is_empty() {
            return Ok(());
        }

        // A head that needs those parts may be on other replicas, or on its way to the local disk.
        match head {
            Some(head) => self.keyspace.put(key, head, Consistency::Quorum).await?,
            None => self.keyspace.delete(key, Consistency::Quorum).await?,
        };
        Ok(self.delete(&spare).await?)
    }

    pub(super) async fn delete(&self, entries: &[&FolderEntry]) -> Result<(), WriteError> {
        for batch in entries.chunks(BATCH_MAX) {
            let keys = Vec::from_iter(batch.iter().map(|entry| entry.key.clone()));
            self.keyspace.delete_many(keys, Consistency::Quorum).await?;
        }
        Ok(())
    }

    /// Returns the state of the head with the highest token, if the slot has a head (rule 2).
    pub(super) async fn read(&self) -> Result<Option<Bytes>, BoxError> {
        let found = self.locate(&self.prefix, usize::MAX).await?;
        let entries = found.iter().filter_map(|located| self.parse(located.key.clone()));
        let heads = entries.filter(|entry| entry.number.is_none());
        let Some(token) = heads.map(|head| head.token).max() else { return Ok(None) };

        let key = self.head_key(token);
        let head = self.value(&found, &key).await?;
        let damaged = || Unreadable(format!("the head {key} is too short"));
        let Manifest { number, parts, end } = Manifest::decode(&head).ok_or_else(damaged)?;

        let mut state = Vec::new();
        for index in 0..parts {
            let key = self.part_key(token, number, index);
            state.extend_from_slice(&self.value(&found, &key).await?);
        }
        state.extend_from_slice(end);
        Ok(Some(state.into()))
    }

    /// Reads `key`, which should be among the sorted keys `found`. A part is missing if a late save
    /// has replaced its head since the listing. The load is then repeated.
    async fn value(&self, found: &[Located], key: &str) -> Result<Bytes, BoxError> {
        let missing = || format!("the key {key} is missing");
        let place = found.binary_search_by_key(&key.as_bytes(), |located| located.key.as_bytes());
        let located = &found[place.map_err(|_| missing())?];
        Ok(self.keyspace.get_located(located).await?.ok_or_else(missing)?)
    }

    /// Returns the count of some checkpoints of the slot's name, if none has the slot's own count.
    pub(super) async fn other_count(&self) -> Result<Option<String>, ReadError> {
        let name = self.lease.name();
        let any_count = format!("{}:{name}/", name.len());
        let own_count = format!("{any_count}{}/", self.lease.count());
        if !self.keyspace.keys(Key::prefix_range(&own_count), 1).await?.items.is_empty() {
            return Ok(None);
        }

        let Some(first) = self.locate(&any_count, 1).await?.pop() else { return Ok(None) };
        if !self.locate(&own_count, 1).await?.is_empty() {
            return Ok(None);
        }

        let rest = first.key.as_bytes().get(any_count.len()..).unwrap_or_default();
        Ok(String::from_utf8_lossy(rest).split('/').next().map(str::to_owned))
    }

    async fn locate(&self, prefix: &str, max: usize) -> Result<Vec<Located>, ReadError> {
        self.store.locate(&self.keyspace, prefix.as_bytes(), max).await
    }

    /// Returns the heads and parts that the local replica has.
    pub(super) async fn list_locally(&self) -> Result<Vec<FolderEntry>, ReadError> {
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

    fn head_key(&self, token: u64) -> String {
        format!("{}{token}", self.prefix)
    }

    fn part_key(&self, token: u64, number: u64, index: u32) -> String {
        format!("{}{token}/{number}/{index}", self.prefix)
    }

    fn parse(&self, key: Key) -> Option<FolderEntry> {
        let text = str::from_utf8(key.as_bytes()).ok()?;
        let mut fields = text.strip_prefix(&self.prefix)?.split('/').map(str::parse);
        let token = fields.next()?.ok()?;
        let number = fields.next().transpose().ok()?;
        Some(FolderEntry { key, token, number })
    }
}

impl FolderEntry {
    /// Returns whether this belongs to a save before the save `number` of the lease with `token`.
    pub(super) fn is_older_than(&self, token: u64, number: u64) -> bool {
        match self.number {
            Some(own) => (self.token, own) < (token, number),
            None => self.token < token,
        }
    }
}

impl<'a> Manifest<'a> {
    fn encode(&self) -> Vec<u8> {
        [&self.number.to_be_bytes()[..], &self.parts.to_be_bytes(), self.end].concat()
    }

    fn decode(value: &'a [u8]) -> Option<Self> {
        let (number, rest) = value.split_first_chunk()?;
        let (parts, end) = rest.split_first_chunk()?;
        Some(Self { number: u64::from_be_bytes(*number), parts: u32::from_be_bytes(*parts), end })
    }
}
