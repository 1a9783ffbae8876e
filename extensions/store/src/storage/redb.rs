//! [`RedbStorage`]: documents in one file.
//!
//! ```text
//!   merge, purge, save_mark --- jobs ---> writer thread: what waits becomes one transaction,
//!                                         then every job is answered
//!   get, scan, keyspaces, load_mark ----> the pool of `blocking`: a read transaction each
//!                                              |
//!                                        one file: a journal of recent changes, and redb
//! ```
//!
//! Disk I/O blocks, and an async runtime's threads must not block. So writes run on a dedicated
//! thread, and reads on a thread pool. This module is the only one in the crate that does real I/O.

mod ceilings;
mod cursor;
mod error;
mod file;
mod handle;
mod layout;
mod pacing;
mod reads;
mod recent;
#[cfg(feature = "sim")]
mod simulated;
mod writer;

use std::fmt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

use async_channel::{Receiver, Sender};
use blocking::{Task, unblock};
use chinwag::Bytes;
use chinwag::extension::check_real_files_allowed;
use chinwag_journal::{Head, RealDisk};
use tokio::sync::Semaphore;
use tokio::task::unconstrained;

use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;
use crate::storage::Storage;

pub use error::RedbError;
use file::StoreFile;
use handle::FileHandle;
use pacing::Pacing;
use recent::Database;
use writer::{Job, Write};

/// The default size of redb's page cache, in bytes; [`RedbStorage::open_with`] sets another. It
/// holds the inner tree nodes of a few million keys. redb's own default of 1 GiB is too much for a
/// library to take.
pub const CACHE_LEN_DEFAULT: usize = 64 << 20;
/// The bytes in each segment of a new file's journal. The more writes a checkpoint saves, the more
/// of them share a page of redb.
const SEGMENT_LEN: u32 = 4 << 20;
/// The capacity of the writer thread's queue, in writes. Further callers wait for space, so the
/// memory of pending writes is bounded by the callers' own batches.
const JOBS_MAX: usize = 256;
/// The most reads that wait for a thread or run on one. The pool keeps a read whose caller has
/// given up, so they would otherwise pile up behind a disk that hangs.
const READS_MAX: usize = 256;

/// A storage in one file of redb, an embedded database. Requires the feature `redb`.
///
/// A write that has returned `Ok` survives `kill -9` at any moment. It also survives power loss if
/// the disk honours syncs. Writes that arrive while the disk is busy share the next transaction, so
/// a hundred writers pay for one commit. Only one storage can have the file open at a time.
///
/// After a disk error every call fails until the storage is reopened, because only reopening shows
/// which writes the disk has kept. [`Store::close`](crate::Store::close) says how to do that while
/// the node keeps running. If only the disk's reads fail, a replica notices the fault at the first
/// read of a key that is not in its cache.
///
/// Opening reads and checks the whole file, so damage is an error then and not a wrong result
/// later. That includes the last commit, unless a crash came just after it and took the journal's
/// note that it was synced.
///
/// A file without a journal, from a release before 0.1.7, is replaced by a copy with one when it is
/// first opened. That needs room for the copy, and a writable folder.
///
/// Dropping the storage blocks the thread until the running writes are done and the file is
/// closed. It needs no runtime.
///
/// A full disk needs no restart. Puts fail meanwhile, and the storage reopens its file once there
/// is room. [PROTOCOL.md][rules] §6.12 has the rules for space, and for full and slow disks.
///
/// [rules]: https://github.com/chinwag-rs/chinwag/blob/main/extensions/store/PROTOCOL.md
pub struct RedbStorage {
    /// The writer thread's queue. `None` in the simulator, where calls run on the caller's thread.
    jobs: Option<Sender<Job>>,
    #[cfg(feature = "sim")]
    disk: Option<chinwag_sim::disk::Disk>,
    /// One permit for each of the `READS_MAX` reads.
    reads: Arc<Semaphore>,
    handle: Option<FileHandle>,
    /// A channel that closes when the last `FileHandle` is dropped, and so the file is closed.
    /// `drop` waits on it.
    closed: Receiver<!>,
    path: PathBuf,
}

impl RedbStorage {
    /// Opens the file at `path`, and creates it if it does not exist. Its directory must exist.
    ///
    /// If the file is in use, it waits up to 1 s, because a process or a node that has just ended
    /// may still be closing it. Within one process, await `Node::shutdown` to be sure.
    ///
    /// # Errors
    /// See [`RedbError`]. A file that is refused is not modified. A simulated program always gets
    /// an error, and must call `open_simulated`.
    pub async fn open(path: impl Into<PathBuf>) -> Result<Self, RedbError> {
        Self::open_with(path, CACHE_LEN_DEFAULT).await
    }

    /// Opens the file like [`RedbStorage::open`], with a page cache of at most `cache_len` bytes.
    ///
    /// # Errors
    /// As [`RedbStorage::open`].
    pub async fn open_with(path: impl Into<PathBuf>, cache_len: usize) -> Result<Self, RedbError> {
        check_real_files_allowed("RedbStorage::open_simulated")?;
        Self::open_on_thread(path.into(), cache_len, Head::random(SEGMENT_LEN)).await
    }

    #[inline(never)]
    fn open_on_thread(
        path: PathBuf,
        cache_len: usize,
        head: Head,
    ) -> Task<Result<Self, RedbError>> {
        unblock(move || {
            let database = Database::open(&RealDisk, &path, head, layout::with_cache(cache_len));
            Self::start(database.map_err(RedbError::of_file)?, path, Pacing::by_real_time())
        })
    }

    /// Returns the storage of a database that has just opened, and starts its writer thread.
    fn start(database: Database, path: PathBuf, pacing: Pacing) -> Result<Self, RedbError> {
        let mut storage = Self::without_threads(database, path, pacing)?;
        if let Some(handle) = storage.handle.clone() {
            let jobs = writer::start(handle, JOBS_MAX)?;
            storage.jobs = Some(jobs);
        }
        Ok(storage)
    }

    fn without_threads(
        database: Database,
        path: PathBuf,
        pacing: Pacing,
    ) -> Result<Self, RedbError> {
        let file = StoreFile::new(database, pacing)?;
        if file.is_merely_full() {
            tracing::warn!(
                target: "chinwag::store",
                file = ?path,
                "the disk is full: puts fail until you free space",
            );
        }

        let (open, closed) = async_channel::bounded(1);
        let handle = FileHandle::new(file, open);
        Ok(Self {
            jobs: None,
            #[cfg(feature = "sim")]
            disk: None,
            reads: Arc::new(Semaphore::new(READS_MAX)),
            handle: Some(handle),
            closed,
            path,
        })
    }

    /// Returns the path of the database file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    async fn write(&self, write: Write) -> Result<(), RedbError> {
        let (answers, answer) = async_channel::bounded(1);
        let job = Job { write, answers };
        match &self.jobs {
            Some(jobs) => jobs.send(job).await.map_err(|_| RedbError::Stopped)?,
            None => self.write_without_thread(job).await,
        }
        answer.recv().await.map_err(|_| RedbError::Stopped)?
    }

    async fn write_without_thread(&self, job: Job) {
        let handle = self.handle.as_ref().expect("taken by `drop` alone");
        let perform = || writer::perform(handle, vec![job]);
        #[cfg(feature = "sim")]
        if let Some(disk) = &self.disk {
            return disk.unblock(perform).await;
        }
        perform();
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Database) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<T, RedbError> {
        let permit = unconstrained(self.reads.clone().acquire_owned()).await;
        let handle = self.handle.clone().expect("taken by `drop` alone");

        let read = move || {
            let _permit = permit;
            // The read transaction must end before the handle is dropped, because dropping the last
            // handle signals that the file is closed.
            let read = handle.read(read);
            drop(handle);
            read
        };

        if self.jobs.is_some() { unblock(read).await } else { read() }
    }
}

impl Storage for RedbStorage {
    type Error = RedbError;

    async fn keyspaces(&self) -> Result<Vec<String>, RedbError> {
        self.keyspaces_boxed().await
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> Result<Vec<Entry>, RedbError> {
        self.scan_boxed(keyspace, after, max).await
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>, RedbError> {
        self.get_boxed(keyspace, keys, usize::MAX).await
    }

    async fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<Vec<Option<Document>>, RedbError> {
        self.get_boxed(keyspace, keys, len_max).await
    }

    async fn merge(
        &self,
        keyspace: &str,
        documents: Vec<(Key, Document)>,
    ) -> Result<(), RedbError> {
        self.write_boxed(Write::Merge { keyspace: keyspace.to_owned(), documents }).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), RedbError> {
        let write = Write::Purge { keyspace: keyspace.to_owned(), entries: entries.to_owned() };
        self.write_boxed(write).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, RedbError> {
        self.handle.as_ref().expect("taken by `drop` alone").check()?;
        self.load_mark_boxed(name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), RedbError> {
        self.write_boxed(Write::Mark { name: name.to_owned(), mark }).await
    }
}

/// A boxed read or write. Without the box, each crate that uses the storage would compile it again.
type FileOperation<'a, T> = Pin<Box<dyn Future<Output = Result<T, RedbError>> + Send + Sync + 'a>>;

impl RedbStorage {
    #[inline(never)]
    fn write_boxed(&self, write: Write) -> FileOperation<'_, ()> {
        Box::pin(self.write(write))
    }

    #[inline(never)]
    fn keyspaces_boxed(&self) -> FileOperation<'_, Vec<String>> {
        Box::pin(self.read(reads::keyspaces))
    }

    #[inline(never)]
    fn scan_boxed(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> FileOperation<'_, Vec<Entry>> {
        let keyspace = keyspace.to_owned();
        let after = after.cloned();
        Box::pin(self.read(move |database| reads::scan(database, &keyspace, after.as_ref(), max)))
    }

    #[inline(never)]
    fn get_boxed(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> FileOperation<'_, Vec<Option<Document>>> {
        let keyspace = keyspace.to_owned();
        let keys = keys.to_owned();
        Box::pin(self.read(move |database| reads::documents(database, &keyspace, &keys, len_max)))
    }

    #[inline(never)]
    fn load_mark_boxed(&self, name: &str) -> FileOperation<'_, Option<Bytes>> {
        let name = name.to_owned();
        Box::pin(self.read(move |database| reads::mark(database, &name)))
    }
}

impl Drop for RedbStorage {
    fn drop(&mut self) {
        self.jobs = None;
        self.handle = None;
        // Nothing is ever sent, so this blocks until the last `FileHandle` is dropped.
        let closed: Result<!, _> = self.closed.recv_blocking();
        debug_assert!(closed.is_err());
    }
}

impl fmt::Debug for RedbStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbStorage").field("path", &self.path).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
