//! Exports a replica's documents to a stream, and imports them as new writes (PROTOCOL.md §6.11).

mod error;
mod format;

use std::ops::Bound;

use chinwag::{Bytes, Consistency};
use futures_lite::{AsyncRead, AsyncWrite};

use super::store::Store;
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::BATCH_MAX;
use crate::replica::error::{ReadError, WriteError};
pub use error::{ExportError, ImportError};
use format::{BackupBlock, BackupReader, BackupWriter};

/// The result of a successful [`Store::import`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// The number of documents that were written.
    pub documents: u64,
    /// The number of those for which another replica had a newer write or delete, which stays. It
    /// is counted like [`Written::superseded`](crate::Written::superseded).
    pub superseded: u64,
}

impl Store {
    /// Writes the documents of all keyspaces to `output`, and returns their number.
    ///
    /// The backup reflects every `Quorum` write and delete that ended before the call, because the
    /// replica first [catches up](Self::catch_up). It is no snapshot: it can have any of the writes
    /// during the call. Memory use does not depend on the size of the store.
    ///
    /// `output` has the trait of `futures-io`. Wrap a file in `blocking::Unblock`, or one of
    /// tokio's writers with `tokio_util::compat`. It is flushed, but neither closed nor synced.
    ///
    /// # Errors
    /// [`ExportError`].
    pub async fn export(&self, output: impl AsyncWrite + Unpin) -> Result<u64, ExportError> {
        let dropped = self.shared.replica.counters().dropped;
        self.catch_up().await?;

        let mut writer = BackupWriter::begin(output).await?;
        let mut count = 0;
        for name in self.held_keyspaces() {
            let keyspace = self.keyspace(&name).map_err(ReadError::from)?;
            let mut next = Some(Bound::Unbounded);
            while let Some(from) = next {
                let page = keyspace.scan((from, Bound::Unbounded), BATCH_MAX).await?;
                let values = values_of(page.items);
                writer.write(&name, &values).await?;
                count += values.len() as u64;
                next = page.next.map(Bound::Excluded);
            }
        }

        // The replica may have lost its vote or dropped documents during the scan. The backup then
        // gets no final block, so an import of it fails.
        self.check_voter(dropped)?;
        writer.finish().await?;
        Ok(count)
    }

    /// Writes each document of a backup as a new write at `level`, in batches.
    ///
    /// That replaces later values of these keys, and undoes their deletes. Other keys stay as they
    /// are. The store may be a new one, or the one that was [exported](Self::export). Wait until
    /// the replica is [ready](Self::ready), so that it knows the versions that it must exceed.
    ///
    /// # Errors
    /// [`ImportError`]. An import is not atomic, but it can be repeated.
    pub async fn import(
        &self,
        input: impl AsyncRead + Unpin,
        level: Consistency,
    ) -> Result<Imported, ImportError> {
        drop(self.shared.replica.node_for_user().await.map_err(WriteError::from)?);

        let mut reader = BackupReader::begin(input).await?;
        let mut imported = Imported::default();
        while let Some(BackupBlock { keyspace, documents }) = reader.next().await? {
            let keyspace = self.keyspace(&keyspace).map_err(WriteError::from)?;
            imported.documents += documents.len() as u64;
            let written = keyspace.for_import().put_many(documents, level).await?;
            imported.superseded += written.superseded as u64;
        }
        Ok(imported)
    }
}

/// Returns the keys and values of `documents`, without tombstones.
fn values_of(documents: Vec<(Key, Document)>) -> Vec<(Key, Bytes)> {
    documents.into_iter().filter_map(|(key, document)| Some((key, document.value?))).collect()
}
