//! [`WholePages`]: a storage with a `get_some` of its own.

use chinwag::Bytes;
use chinwag_store::{Document, Entry, Key, Storage, Version};

/// A storage whose `get_some` asks the `get` of another one for all keys, whatever their values.
pub(crate) struct WholePages<S>(pub(crate) S);

impl<S: Storage> Storage for WholePages<S> {
    type Error = S::Error;

    async fn keyspaces(&self) -> Result<Vec<String>, S::Error> {
        self.0.keyspaces().await
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> Result<Vec<Entry>, S::Error> {
        self.0.scan(keyspace, after, max).await
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>, S::Error> {
        self.0.get(keyspace, keys).await
    }

    async fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
        _: usize,
    ) -> Result<Vec<Option<Document>>, S::Error> {
        self.0.get(keyspace, keys).await
    }

    async fn merge(&self, keyspace: &str, documents: Vec<(Key, Document)>) -> Result<(), S::Error> {
        self.0.merge(keyspace, documents).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), S::Error> {
        self.0.purge(keyspace, entries).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, S::Error> {
        self.0.load_mark(name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), S::Error> {
        self.0.save_mark(name, mark).await
    }
}
