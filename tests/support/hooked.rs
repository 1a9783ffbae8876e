//! [`Hooked`]: a storage that runs a test's code before and after each call.

use std::error::Error;

use chinwag::Bytes;
use chinwag_store::{Document, Entry, Key, MemoryStorage, Storage, Version};

/// A storage that passes each call to another one, between its [`Hooks`].
#[derive(Default)]
pub struct Hooked<H, S = MemoryStorage> {
    /// The storage that does the work. It is dropped before the hooks.
    pub below: S,
    /// The code that delays, fails or records the calls.
    pub hooks: H,
}

/// The code that runs around each call of a [`Hooked`] storage.
pub trait Hooks: Send + Sync + 'static {
    /// The error of a failed call.
    type Error: Error + Send + Sync + 'static;
    /// The value that one call carries from `before` to `after`.
    type State: Send;

    /// Runs before the call. If it fails, the call has no effect.
    fn before(
        &self,
        call: Call<'_>,
    ) -> impl Future<Output = Result<Self::State, Self::Error>> + Send;

    /// Runs after the call has taken effect. If it fails, the caller gets the error.
    fn after(&self, _state: Self::State) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }
}

/// A call of a [`Storage`], with the arguments that hooks read.
#[derive(Clone, Copy)]
pub enum Call<'a> {
    /// [`Storage::keyspaces`].
    Keyspaces,
    /// [`Storage::scan`].
    Scan,
    /// [`Storage::get`], with its keys.
    Get(&'a [Key]),
    /// [`Storage::merge`], with its documents.
    Merge(&'a [(Key, Document)]),
    /// [`Storage::purge`], with its entries.
    Purge(&'a [(Key, Version)]),
    /// [`Storage::load_mark`].
    LoadMark,
    /// [`Storage::save_mark`], with the name and the mark.
    SaveMark(&'a str, &'a Bytes),
}

impl Call<'_> {
    /// Returns whether the call changes the storage.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Merge(_) | Self::Purge(_) | Self::SaveMark(..))
    }

    /// Returns whether the call reads documents or their entries.
    pub fn reads_documents(self) -> bool {
        matches!(self, Self::Scan | Self::Get(_))
    }
}

impl<H: Hooks, S: Storage<Error = !>> Storage for Hooked<H, S> {
    type Error = H::Error;

    async fn keyspaces(&self) -> Result<Vec<String>, H::Error> {
        let state = self.hooks.before(Call::Keyspaces).await?;
        let Ok(names) = self.below.keyspaces().await;
        self.hooks.after(state).await?;
        Ok(names)
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> Result<Vec<Entry>, H::Error> {
        let state = self.hooks.before(Call::Scan).await?;
        let Ok(entries) = self.below.scan(keyspace, after, max).await;
        self.hooks.after(state).await?;
        Ok(entries)
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>, H::Error> {
        let state = self.hooks.before(Call::Get(keys)).await?;
        let Ok(documents) = self.below.get(keyspace, keys).await;
        self.hooks.after(state).await?;
        Ok(documents)
    }

    async fn merge(&self, keyspace: &str, documents: Vec<(Key, Document)>) -> Result<(), H::Error> {
        let state = self.hooks.before(Call::Merge(&documents)).await?;
        let Ok(()) = self.below.merge(keyspace, documents).await;
        self.hooks.after(state).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), H::Error> {
        let state = self.hooks.before(Call::Purge(entries)).await?;
        let Ok(()) = self.below.purge(keyspace, entries).await;
        self.hooks.after(state).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, H::Error> {
        let state = self.hooks.before(Call::LoadMark).await?;
        let Ok(mark) = self.below.load_mark(name).await;
        self.hooks.after(state).await?;
        Ok(mark)
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), H::Error> {
        let state = self.hooks.before(Call::SaveMark(name, &mark)).await?;
        let Ok(()) = self.below.save_mark(name, mark).await;
        self.hooks.after(state).await
    }
}
