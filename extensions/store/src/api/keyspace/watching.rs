//! Watches the local replica for changes (docs/protocol.md §6.3.11).

use std::fmt;
use std::sync::Arc;

use chinwag::Bytes;

use super::Keyspace;
use crate::model::key::Key;
use crate::replica::error::ReadError;
use crate::replica::watchers::{Interest, Turn};

/// The current value or the deletion of one key, returned by [`Watcher::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The whole key, with its prefix.
    pub key: Key,
    /// The newest value that the local replica has; `None` if the key is deleted.
    pub value: Option<Bytes>,
}

/// A subscription that yields the current documents under a key prefix, and then their changes. See
/// [`Keyspace::watch`].
pub struct Watcher {
    keyspace: Keyspace,
    interest: Arc<Interest>,
    /// The key whose value `next` is reading. It stays set if that read fails or is cancelled, so
    /// that the next call retries the key.
    turn: Option<Turn>,
}

impl Keyspace {
    /// Watches the keys that begin with `prefix`, which may be empty.
    ///
    /// The watcher first yields the documents that the local replica has now, in key order. It then
    /// yields each change that this replica stores, whichever replica wrote it. Call
    /// [`Store::ready`](crate::Store::ready) first, so that the documents are not stale.
    ///
    /// A slow watcher delays no write and never fails. It skips to the newest value of each key,
    /// and never goes back to an older one. Changes of different keys come in any order, and a
    /// value may come twice.
    ///
    /// ```
    /// # use std::collections::BTreeMap;
    /// # use chinwag_store::{Keyspace, ReadError};
    /// # async fn mirror(flags: &Keyspace) -> Result<(), ReadError> {
    /// let (mut watcher, mut mirror) = (flags.watch("shop/"), BTreeMap::new());
    /// while !watcher.is_loaded() {
    ///     let update = watcher.next().await?;
    ///     match update.value {
    ///         Some(value) => mirror.insert(update.key, value),
    ///         None => mirror.remove(&update.key),
    ///     };
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self, prefix: impl AsRef<[u8]>) -> Watcher {
        let interest = self.shared.replica.watch(self.name.clone(), prefix.as_ref());
        Watcher { keyspace: self.clone(), interest, turn: None }
    }
}

impl Watcher {
    /// Returns the next document or change, and waits if there is none. It is cancel-safe: dropping
    /// the future loses no update.
    ///
    /// # Errors
    /// [`ReadError::Closed`] once the store is closed or its node has ended.
    /// [`ReadError::Storage`] if the storage failed; the next call tries the same key again.
    pub async fn next(&mut self) -> Result<Update, ReadError> {
        let Keyspace { shared, name } = &self.keyspace;
        loop {
            drop(shared.replica.node_for_user().await?);
            self.turn = self.turn.take().or_else(|| shared.replica.next_turn(&self.interest));
            let Some(Turn { key, .. }) = self.turn.clone() else {
                self.interest.bell.notified().await;
                continue;
            };
            let found = shared.replica.get(name, vec![key.clone()]).await?;
            let value = found.into_iter().flatten().find_map(|document| document.value);
            if value.is_none() {
                self.interest.note_absent(&key);
            }
            self.turn = None;
            return Ok(Update { key, value });
        }
    }

    /// Returns whether [`Watcher::next`] has yielded every key that had a document when the watch
    /// began. Until then, `next` does not wait for changes.
    pub fn is_loaded(&self) -> bool {
        self.interest.has_passed_initial() && self.turn.as_ref().is_none_or(|turn| !turn.is_initial)
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher").field("keyspace", &self.keyspace.name).finish_non_exhaustive()
    }
}
