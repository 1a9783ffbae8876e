//! Reads documents from the storage in parts that fit into a message.
//!
//! Suppose that B asks A for 1,024 keys whose values have 1 MiB each. One read of all would take 1
//! GiB of A's memory, for an answer that no message can carry. And if A's disk hangs, B would wait
//! for A although it could copy from C.
//!
//! So a read stops with the document that reaches a limit of bytes, and the caller asks again for
//! the remaining keys. A read that has taken `timeout` goes on only if the storage still completes
//! a write, which tells a slow disk from a hung one.
//!
//! The [glossary](crate::glossary) defines the terms.

use futures_lite::future::or;

use super::wire::Doc;
use super::{Failure, Replica};
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::{BATCH_LEN_MAX, STAMP_SENT_MAX};
use crate::roster::raw::later;
use crate::storage::any::StorageError;

impl Replica {
    /// Reads the documents of a prefix of `keys`: as many as fit into one message, and at least
    /// one. This bounds memory use however large the documents are.
    pub(crate) async fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> Result<Vec<(Key, Option<Document>)>, StorageError> {
        self.get_within(keyspace, keys, BATCH_LEN_MAX).await
    }

    /// Reads documents like [`Replica::get_some`], but stops after the document with which keys and
    /// values reach `len_max` bytes.
    pub(crate) async fn get_within(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<Vec<(Key, Option<Document>)>, StorageError> {
        let mut found = Vec::new();
        let mut len = 0;

        while found.len() < keys.len() && len < len_max {
            let read = self.documents.get_part(keyspace, &keys[found.len()..], len_max - len);
            let part = self.read_part(read).await?;
            len += part.len;
            found.extend(part.documents);
        }
        Ok(found)
    }

    /// Awaits `read`, which is one call of the storage. Once that has taken `timeout`, tests the
    /// storage with a small write, and fails if that write fails or hangs too (PROTOCOL.md §6.4.6).
    ///
    /// A peer that catches up copies from one replica at a time, and allows much time for a slow
    /// link. This early error lets it turn to another replica.
    pub(crate) async fn read_part<T>(
        &self,
        read: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let hung = async {
            self.runtime().sleep(self.config.timeout).await;
            Box::pin(self.disk.unless_stalled(self.standing.probe_storage())).await??;
            // The probe has succeeded, so the storage is only slow.
            std::future::pending().await
        };
        or(read, hung).await
    }

    /// Converts `found` to wire documents for background replication and exchanges, and skips the
    /// missing keys. Also skips a document whose stamp is nearly as far in the future as receivers
    /// accept, because a receiver with a slightly slower clock would refuse the whole batch
    /// (PROTOCOL.md §6.2.3).
    pub(crate) fn docs(&self, found: &[(Key, Option<Document>)]) -> Result<Vec<Doc>, Failure> {
        let stamp_max = later(self.node()?.now().wall, STAMP_SENT_MAX);
        let sendable = found.iter().filter(|(_, document)| {
            document.as_ref().is_some_and(|document| document.version.stamp <= stamp_max)
        });
        Ok(Doc::all_of(sendable))
    }
}
