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
    /// replica first [catches up](Self::catch_up). The backup is not a snapshot of one moment: of
    /// the writes that run during the call, it may have some and lack others. The call's memory use
    /// does not depend on the size of the store.
    ///
    /// `output` must implement `AsyncWrite` of the crate `futures-io`. Wrap a file in
    /// `blocking::Unblock`, or adapt one of tokio's writers with `tokio_util::compat`. The call
    /// flushes `output`, but neither closes nor syncs it, so sync a file yourself.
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
    /// Each key of the backup gets its saved value back, even if the key was changed or deleted
    /// after the [export](Self::export). Other keys stay as they are. You can import into a new
    /// store, or into the store that the backup came from.
    ///
    /// First wait until the replica is [ready](Self::ready). It then knows the present timestamps
    /// of the keys, and gives the imported values later ones.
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
