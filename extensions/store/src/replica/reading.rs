//! Reads documents from the storage in parts that fit into a message.
//!
//! The index knows no sizes, so a read fetches a few documents at a time until it has enough bytes.
//!
//! The [glossary](crate::glossary) defines the terms.

use chinwag::Bytes;
use futures_lite::future::or;

use super::wire::Doc;
use super::{Failure, Replica};
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::{BATCH_LEN_MAX, STAMP_SENT_MAX};
use crate::roster::claims::later;
use crate::storage::any::StorageError;

/// The most documents per storage read when their sizes are unknown: at most 16 MiB of values.
const READ_MAX: usize = 16;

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

        for part in keys.chunks(READ_MAX) {
            let documents = self.read_part(self.disk.get(keyspace, part.to_vec())).await?;
            for (key, document) in part.iter().zip(documents) {
                if len >= len_max {
                    return Ok(found);
                }
                let value = document.as_ref().and_then(|document| document.value.as_ref());
                len += key.as_bytes().len() + value.map_or(0, Bytes::len);
                found.push((key.clone(), document));
            }
        }
        Ok(found)
    }

    /// Awaits one of the reads for a message. A replica that catches up uses one peer at a time, so
    /// it must not wait for a hung disk as long as it would for a slow link. A read that is late
    /// goes on if the storage still takes a write (PROTOCOL.md §6.4.6).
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

    /// Converts `found` to wire documents for background replication and exchanges, skipping
    /// missing keys. It also skips documents stamped near the future limit of receivers: a receiver
    /// with a slightly slower clock would refuse the whole batch (PROTOCOL.md §6.2.3).
    pub(crate) fn docs(&self, found: &[(Key, Option<Document>)]) -> Result<Vec<Doc>, Failure> {
        let stamp_max = later(self.node()?.now().wall, STAMP_SENT_MAX);
        let sendable = found.iter().filter(|(_, document)| {
            document.as_ref().is_some_and(|document| document.version.stamp <= stamp_max)
        });
        Ok(Doc::all_of(sendable))
    }
}
