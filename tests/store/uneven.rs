//! [`Uneven`]: a storage whose writes take a random time of up to `write_time_max`.

use std::sync::Arc;
use std::time::Duration;

use chinwag::{Bytes, NodeRuntime};
use chinwag_store::{Document, Entry, Key, MemoryStorage, Storage, Version};
use tokio::sync::RwLock;

pub(crate) struct Uneven {
    pub(crate) below: MemoryStorage,
    pub(crate) runtime: NodeRuntime,
    pub(crate) write_time_max: Duration,
    /// Writes hang while a test holds this lock for writing.
    pub(crate) hang: Arc<RwLock<()>>,
}

impl Uneven {
    async fn wait(&self) {
        drop(self.hang.read().await);
        let percent = self.runtime.rng().below(101);
        self.runtime.sleep(self.write_time_max * percent / 100).await;
    }
}

impl Storage for Uneven {
    type Error = <MemoryStorage as Storage>::Error;

    async fn keyspaces(&self) -> Result<Vec<String>, Self::Error> {
        self.below.keyspaces().await
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> Result<Vec<Entry>, Self::Error> {
        self.below.scan(keyspace, after, max).await
    }

    async fn get(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> Result<Vec<Option<Document>>, Self::Error> {
        self.below.get(keyspace, keys).await
    }

    async fn merge(&self, keyspace: &str, all: Vec<(Key, Document)>) -> Result<(), Self::Error> {
        self.wait().await;
        self.below.merge(keyspace, all).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), Self::Error> {
        self.wait().await;
        self.below.purge(keyspace, entries).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, Self::Error> {
        self.below.load_mark(name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), Self::Error> {
        self.wait().await;
        self.below.save_mark(name, mark).await
    }
}
