//! [`Reopening`]: a store's file that is opened again after an error of its disk.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Bytes, NodeRuntime};
use chinwag_store::{Document, Entry, Key, RedbError, RedbStorage, Storage, Version};
use tokio::sync::{RwLock, RwLockReadGuard};

/// The bounds of the wait between two checks of the file. Each opening reads the whole file.
const WAIT_MIN: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(8);

type Result<T> = std::result::Result<T, RedbError>;

/// A storage that recovers from a full or failing disk, while the store's handles stay valid.
///
/// After one error of the disk, a [`RedbStorage`] fails every write. The store keeps trying its
/// storage, so it becomes ready again once [`Reopening::keep_open`] has opened the file anew.
/// Calls wait for that opening, so that the reads and exports of a full disk do not fail.
#[deprecated(note = "`RedbStorage` recovers from a full disk by itself")]
#[derive(Clone)]
pub struct Reopening(Arc<RwLock<Result<RedbStorage>>>);

impl Reopening {
    /// Wraps an open file. Give one clone to the store, and spawn `keep_open` with another.
    pub fn new(storage: RedbStorage) -> Self {
        Self(Arc::new(RwLock::new(Ok(storage))))
    }

    /// Opens the file at `path` again whenever it has failed. It never returns.
    pub async fn keep_open(self, path: PathBuf) {
        let open = || async {
            // A new, empty file would let the running replica vote without its documents.
            if !path.try_exists()? {
                let advice = format!("{} is gone; restart the node", path.display());
                return Err(io::Error::new(io::ErrorKind::NotFound, advice).into());
            }
            RedbStorage::open(&path).await
        };
        self.keep_open_with(open).await;
    }

    /// Like [`Reopening::keep_open`], for a simulated disk. `open` must open the same file.
    pub async fn keep_open_with<F>(self, open: impl Fn() -> F)
    where
        F: Future<Output = Result<RedbStorage>>,
    {
        let mut wait = WAIT_MIN;
        loop {
            NodeRuntime::current().sleep(wait).await;
            // A disk that merely hangs gives no error, so its file stays open.
            let Err(error) = self.load_mark("any").await else {
                wait = WAIT_MIN.max(wait / 2);
                continue;
            };
            let mut file = self.0.write().await;
            *file = Err(error); // closes the file, so that it can be opened
            *file = open().await;
            match &*file {
                Ok(_) => tracing::info!("the store's file is open again"),
                Err(error) => tracing::warn!(%error, "the store's file cannot be opened again"),
            }
            wait = WAIT_MAX.min(wait * 2);
        }
    }

    async fn file(&self) -> Result<RwLockReadGuard<'_, RedbStorage>> {
        let file = self.0.read().await;
        file.as_ref().map_err(Clone::clone)?;
        Ok(RwLockReadGuard::map(file, |file| file.as_ref().expect("it is open")))
    }
}

impl Storage for Reopening {
    type Error = RedbError;

    async fn keyspaces(&self) -> Result<Vec<String>> {
        self.file().await?.keyspaces().await
    }

    async fn scan(&self, keyspace: &str, after: Option<&Key>, max: usize) -> Result<Vec<Entry>> {
        self.file().await?.scan(keyspace, after, max).await
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>> {
        self.file().await?.get(keyspace, keys).await
    }

    async fn merge(&self, keyspace: &str, documents: Vec<(Key, Document)>) -> Result<()> {
        self.file().await?.merge(keyspace, documents).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<()> {
        self.file().await?.purge(keyspace, entries).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>> {
        self.file().await?.load_mark(name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<()> {
        self.file().await?.save_mark(name, mark).await
    }
}
