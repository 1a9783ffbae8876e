//! [`Switched`]: a disk that a test can hang, fail and repair.

use std::io;
use std::sync::{Arc, Mutex};

use chinwag::Bytes;
use chinwag_store::{Document, Entry, Key, Storage, Version};
use tokio::sync::Notify;

use crate::cluster::Disk;

pub(crate) struct Switched {
    pub(crate) below: Disk,
    pub(crate) switch: Arc<Switch>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskState {
    #[default]
    Working,
    /// Reads and writes wait.
    Hung,
    /// Writes wait.
    HungInWrites,
    /// Reads and writes fail.
    Failed,
    /// Writes fail.
    Full,
}

impl DiskState {
    pub(crate) const SICK: [Self; 4] = [Self::Hung, Self::HungInWrites, Self::Failed, Self::Full];
}

/// The state of one disk, which a test can change while the disk is in use.
#[derive(Default)]
pub(crate) struct Switch {
    state: Mutex<DiskState>,
    changed: Notify,
}

impl Switch {
    pub(crate) fn set(&self, state: DiskState) {
        *self.state.lock().expect("whole") = state;
        self.changed.notify_waiters();
    }

    async fn allows_read(&self) -> io::Result<()> {
        self.allows(&[DiskState::Working, DiskState::HungInWrites, DiskState::Full]).await
    }

    async fn allows_write(&self) -> io::Result<()> {
        self.allows(&[DiskState::Working]).await
    }

    async fn allows(&self, harmless: &[DiskState]) -> io::Result<()> {
        loop {
            let changed = self.changed.notified();
            let state = *self.state.lock().expect("whole");
            match state {
                _ if harmless.contains(&state) => return Ok(()),
                DiskState::Failed | DiskState::Full => return Err(io::Error::other("a bad disk")),
                _ => changed.await,
            }
        }
    }
}

impl Storage for Switched {
    type Error = io::Error;

    async fn keyspaces(&self) -> io::Result<Vec<String>> {
        self.below.keyspaces().await.map_err(io::Error::other)
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> io::Result<Vec<Entry>> {
        self.switch.allows_read().await?;
        self.below.scan(keyspace, after, max).await.map_err(io::Error::other)
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> io::Result<Vec<Option<Document>>> {
        self.switch.allows_read().await?;
        self.below.get(keyspace, keys).await.map_err(io::Error::other)
    }

    async fn merge(&self, keyspace: &str, all: Vec<(Key, Document)>) -> io::Result<()> {
        self.switch.allows_write().await?;
        self.below.merge(keyspace, all).await.map_err(io::Error::other)
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> io::Result<()> {
        self.switch.allows_write().await?;
        self.below.purge(keyspace, entries).await.map_err(io::Error::other)
    }

    async fn load_mark(&self, name: &str) -> io::Result<Option<Bytes>> {
        self.below.load_mark(name).await.map_err(io::Error::other)
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> io::Result<()> {
        self.switch.allows_write().await?;
        self.below.save_mark(name, mark).await.map_err(io::Error::other)
    }
}
