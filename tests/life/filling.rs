//! [`Filling`]: a storage whose disk can be full.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chinwag::Bytes;
use chinwag_store::{Document, Entry, Key, MemoryStorage, Storage, Version};

/// A storage in memory that refuses writes while its flag is set.
pub(crate) struct Filling(MemoryStorage, Arc<AtomicBool>);

impl Filling {
    pub(crate) fn new(is_full: Arc<AtomicBool>) -> Self {
        Self(MemoryStorage::new(), is_full)
    }

    fn writable(&self) -> io::Result<&MemoryStorage> {
        let is_full = self.1.load(Ordering::SeqCst);
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(&self.0) }
    }
}

impl Storage for Filling {
    type Error = io::Error;

    async fn keyspaces(&self) -> io::Result<Vec<String>> {
        self.0.keyspaces().await.map_err(io::Error::other)
    }

    async fn scan(&self, name: &str, after: Option<&Key>, max: usize) -> io::Result<Vec<Entry>> {
        self.0.scan(name, after, max).await.map_err(io::Error::other)
    }

    async fn get(&self, name: &str, keys: &[Key]) -> io::Result<Vec<Option<Document>>> {
        self.0.get(name, keys).await.map_err(io::Error::other)
    }

    async fn merge(&self, name: &str, documents: Vec<(Key, Document)>) -> io::Result<()> {
        self.writable()?.merge(name, documents).await.map_err(io::Error::other)
    }

    async fn purge(&self, name: &str, entries: &[(Key, Version)]) -> io::Result<()> {
        self.writable()?.purge(name, entries).await.map_err(io::Error::other)
    }

    async fn load_mark(&self, name: &str) -> io::Result<Option<Bytes>> {
        self.0.load_mark(name).await.map_err(io::Error::other)
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> io::Result<()> {
        self.writable()?.save_mark(name, mark).await.map_err(io::Error::other)
    }
}
