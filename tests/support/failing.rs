//! [`Failing`]: a disk that fails in the ways in which real ones do.

use std::convert::Infallible;
use std::io;

use chinwag::Bytes;
use chinwag_store::{Document, Entry, Key, Storage, Version};

/// How an operation fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The operation does nothing, and returns an error.
    Before,
    /// The operation takes effect, and returns an error.
    After,
    /// The operation panics.
    Panics,
    /// Reads succeed, and writes fail.
    Full,
}

impl DiskFault {
    /// Every fault.
    pub const ALL: [Self; 4] = [Self::Before, Self::After, Self::Panics, Self::Full];
}

/// A storage that fails on demand.
pub struct Failing<S> {
    /// The storage that does the work.
    pub below: S,
    /// Returns the fault that the disk has now.
    pub fault: Box<dyn Fn() -> Option<DiskFault> + Send + Sync>,
}

impl<S> Failing<S> {
    async fn around<T>(&self, work: impl Future<Output = Result<T, Infallible>>) -> io::Result<T> {
        let fault = (self.fault)();
        if fault == Some(DiskFault::Before) {
            return Err(io::Error::other("before"));
        }
        assert!(fault != Some(DiskFault::Panics), "a defect of the storage");
        let Ok(done) = work.await;
        if fault == Some(DiskFault::After) { Err(io::Error::other("after")) } else { Ok(done) }
    }

    async fn write(&self, work: impl Future<Output = Result<(), Infallible>>) -> io::Result<()> {
        if (self.fault)() == Some(DiskFault::Full) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.around(work).await
    }
}

impl<S: Storage<Error = Infallible>> Storage for Failing<S> {
    type Error = io::Error;

    async fn keyspaces(&self) -> Result<Vec<String>, Self::Error> {
        self.around(self.below.keyspaces()).await
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> Result<Vec<Entry>, Self::Error> {
        self.around(self.below.scan(keyspace, after, max)).await
    }

    async fn get(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> Result<Vec<Option<Document>>, Self::Error> {
        self.around(self.below.get(keyspace, keys)).await
    }

    async fn merge(
        &self,
        keyspace: &str,
        documents: Vec<(Key, Document)>,
    ) -> Result<(), Self::Error> {
        self.write(self.below.merge(keyspace, documents)).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), Self::Error> {
        self.write(self.below.purge(keyspace, entries)).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, Self::Error> {
        self.around(self.below.load_mark(name)).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), Self::Error> {
        self.write(self.below.save_mark(name, mark)).await
    }
}
