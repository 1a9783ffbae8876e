//! [`RedbLog`]: the log, the vote and the latest snapshot of one member, in one file.
//!
//! ```text
//!   openraft --> storage --> open_log: recent entries, and a queue of changes
//!                               |  one writer: all that waits becomes one transaction
//!                            tables: the layout in redb, behind a journal of `recent` changes
//! ```

mod codec;
mod error;
mod executor;
mod image;
mod offline;
mod open_log;
mod originals;
mod recent;
#[cfg(feature = "sim")]
mod simulated;
mod storage;
mod tables;
mod tail;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chinwag::Bytes;
use chinwag::extension::check_real_files_allowed;
use chinwag_journal::{Head, RealDisk};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::unconstrained;

pub(crate) use self::codec::{CodecFns, decodable_len, decode, encode, encode_decodable};
pub use self::error::{LogError, LogFault};
use self::executor::Executor;
pub(crate) use self::offline::Files;
use self::open_log::OpenLog;
use self::originals::Originals;
pub(crate) use self::storage::EntryLog;
use self::tables::{Change, Database, SnapshotSlot};
pub(crate) use self::tables::{MetadataKey, StoredSnapshot};
use crate::network::SyncFuture;

/// The bytes in each segment of a new file's journal. They are few, because each of hundreds of
/// shards takes them twice on the disk, and up to twice in memory.
const SEGMENT_LEN: u32 = 256 << 10;

/// A Raft log in one file, by redb, an embedded database: feature `redb`.
///
/// Give it to [`Replicated::start`](crate::Replicated::start), or to [`start`](crate::start) with a
/// state machine of your own. It implements openraft's `RaftLogStorage`. Clones share the file, and
/// one member of one group may use it.
///
/// An entry is acknowledged when it is synced. Entries that arrive while the disk is busy share the
/// next transaction. The commit index is saved with the next transaction too, and costs no sync.
///
/// The file has a journal, with which a transaction takes one sync. A log without one, from an
/// older release, is replaced by a copy with a journal when it is first opened. That needs room for
/// the copy, and a writable folder.
///
/// Opening reads and checks the whole file. After an error of the disk every call fails, until the
/// file is opened again.
#[derive(Clone)]
pub struct RedbLog {
    inner: Arc<OpenLog>,
}

impl RedbLog {
    /// Opens the file, and creates it if there is none. Its directory must exist. If the file is in
    /// use, it waits up to 1 s, because a process that has just ended may still be closing it.
    ///
    /// On Windows, and on a file system that cannot sync directories, a power cut can lose a file
    /// that was just created.
    ///
    /// # Errors
    /// See [`LogFault`]. The contents of a file that is refused are kept. A simulated program
    /// always gets an error, and must call `open_simulated`.
    pub async fn open(path: impl Into<PathBuf>) -> Result<Self, LogError> {
        Self::open_file(path.into()).await
    }

    #[inline(never)]
    fn open_file(path: PathBuf) -> SyncFuture<'static, Result<Self, LogError>> {
        Box::pin(async move {
            if let Err(error) = check_real_files_allowed("RedbLog::open_simulated") {
                return Err(LogError { path, fault: error.into() });
            }

            let open = move || {
                let head = Head::random(SEGMENT_LEN);
                let database = tables::open(&RealDisk, &path, head, tables::LAYOUT);
                Self::new(database, path, Executor::Pool)
            };
            blocking::unblock(open).await
        })
    }

    /// Returns an empty log that is lost with its last clone. A group on such logs keeps its state
    /// only while a majority runs.
    pub fn in_memory() -> Self {
        let database = Database::in_memory(tables::LAYOUT).map_err(LogFault::of_file);
        Self::new(database, "memory".into(), Executor::InPlace).expect("memory has no faults")
    }

    /// Finishes all writes, and closes the file for all clones. Dropping the last clone also closes
    /// it, but does not wait.
    ///
    /// # Errors
    /// The disk has failed, now or earlier. The file is closed all the same.
    pub async fn close(&self) -> Result<(), LogError> {
        self.close_boxed().await
    }

    #[inline(never)]
    fn close_boxed(&self) -> SyncFuture<'_, Result<(), LogError>> {
        Box::pin(unconstrained(self.inner.close()))
    }

    fn new(
        database: Result<Database, LogFault>,
        path: PathBuf,
        executor: Executor,
    ) -> Result<Self, LogError> {
        let log = database.and_then(|database| {
            OpenLog::new(database, path.clone(), executor).map_err(LogFault::of_redb)
        });
        let log = log.map_err(|fault| LogError { path, fault })?;
        Ok(Self { inner: Arc::new(log) })
    }

    /// Returns the error with which every call fails, if the log has failed or is closed.
    pub(crate) fn failure(&self) -> Option<LogError> {
        self.inner.metadata(MetadataKey::Vote).err()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.inner.path
    }

    /// Returns the number of transactions that have begun since the file was opened.
    pub(crate) fn transactions(&self) -> u64 {
        self.inner.transactions().0
    }

    /// Returns the number of the transaction for which changes wait, if there is one.
    pub(crate) fn running_transaction(&self) -> Option<u64> {
        let (number, is_running) = self.inner.transactions();
        is_running.then_some(number)
    }

    /// Returns the time that the disk needs for a small transaction, such as a vote.
    pub(crate) fn sync_time(&self) -> Duration {
        self.inner.sync_time()
    }

    pub(crate) fn metadata<T: Serialize + DeserializeOwned>(
        &self,
        key: MetadataKey,
    ) -> io::Result<Option<T>> {
        self.inner.metadata(key)?.map(decode).transpose()
    }

    /// Saves `value` under `key`, and waits until it is on the disk.
    pub(crate) async fn save_metadata<T: Serialize + DeserializeOwned>(
        &self,
        key: MetadataKey,
        value: T,
    ) -> io::Result<()> {
        let change = Change::Metadata(key, encode(&value)?);
        Ok(self.inner.write(change).await?)
    }

    /// Queues `value` under `key`. If saving it fails, so do all later calls.
    pub(crate) fn save_metadata_later<T: Serialize + DeserializeOwned>(
        &self,
        key: MetadataKey,
        value: &T,
    ) -> io::Result<()> {
        Ok(self.inner.write_later(Change::Metadata(key, encode(value)?))?)
    }

    pub(crate) async fn snapshot(&self) -> io::Result<Option<StoredSnapshot>> {
        Ok(self.inner.read(0..0, |reader| reader.copy(SnapshotSlot::Snapshot)).await?)
    }

    /// Replaces the saved snapshot, unless the saved one covers at least as many entries. Returns
    /// whether it was replaced.
    pub(crate) async fn save_snapshot(&self, snapshot: StoredSnapshot) -> io::Result<bool> {
        Ok(self.inner.save_copy(SnapshotSlot::Snapshot, snapshot).await?)
    }

    /// Returns the index after the last entry of the witness with which the file was opened.
    pub(crate) fn witness_end(&self) -> Option<u64> {
        self.inner.witness_end
    }

    /// Returns the witness, unless the snapshot has passed it.
    pub(crate) async fn witness(&self) -> io::Result<Option<StoredSnapshot>> {
        Ok(self.inner.read(0..0, |reader| reader.copy(SnapshotSlot::Witness)).await?)
    }

    /// Replaces the witness, unless the snapshot covers at least as many entries.
    pub(crate) async fn save_witness(&self, witness: StoredSnapshot) -> io::Result<()> {
        self.inner.save_copy(SnapshotSlot::Witness, witness).await?;
        Ok(())
    }

    /// Returns the entries with these indices as they are saved, without those that the log lacks.
    pub(crate) async fn saved_entries(&self, indices: Range<u64>) -> io::Result<Vec<Bytes>> {
        Ok(self.inner.entries(indices, usize::MAX).await?)
    }

    /// Returns the entry at `index` and some entries after it, as they are saved.
    pub(crate) async fn saved_entries_from(&self, index: u64) -> io::Result<Vec<Bytes>> {
        Ok(self.inner.entries(index..index + 256, 256 << 10).await?)
    }

    /// Waits until all earlier changes are on the disk.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        Ok(self.inner.flush(None).await?)
    }

    /// Waits until the log reaches the entry at `index`, saved or not.
    pub(crate) async fn appended(&self, index: u64) {
        self.inner.appended(index).await;
    }

    /// Returns the greatest index whose entry, together with the later ones up to the index `last`,
    /// has more than `len` bytes. Returns `None` if all entries up to `last` have no more.
    pub(crate) async fn last_outweighing(&self, last: u64, len: usize) -> io::Result<Option<u64>> {
        let indices = 0..last.saturating_add(1);
        Ok(self.inner.read(indices, move |reader| reader.last_outweighing(len)).await?)
    }

    pub(crate) fn originals(&self) -> &Originals {
        &self.inner.originals
    }

    /// Runs `work` on the log's executor, which for a real file is a thread pool for blocking work.
    pub(crate) async fn unblock<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        self.inner.executor.run(work).await
    }
}

impl fmt::Debug for RedbLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbLog").field("path", &self.inner.path).finish_non_exhaustive()
    }
}
