//! [`TimedDisk`]: a storage whose writes take time for each sync and each key.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Bytes, NodeRuntime};
use chinwag_sim::secs;
use chinwag_store::{Document, Entry, Key, MemoryStorage, Storage, Version};

/// How concurrent writes share the disk.
#[derive(Clone, Copy, Debug, Default)]
pub enum Commits {
    /// Each write is a transaction, which waits for the earlier ones.
    InTurn,
    /// All writes that arrive during a transaction form the next one.
    Grouped,
    /// Each write is a transaction, which waits for no other.
    #[default]
    Parallel,
}

/// The speed of a disk. By default, writes take no time.
#[derive(Clone, Copy, Default)]
pub struct Speed {
    /// The time of a transaction without keys.
    pub sync: Duration,
    /// The time that each key adds.
    pub key: Duration,
    /// The way in which writes form transactions.
    pub commits: Commits,
}

impl Speed {
    /// Returns the speed of a disk whose syncs take no time.
    pub fn keys_per_second(keys: u32, commits: Commits) -> Self {
        Self { sync: Duration::ZERO, key: secs(1) / keys, commits }
    }
}

/// A storage in memory, with the [`Speed`] of a disk.
#[derive(Default)]
pub struct TimedDisk {
    below: MemoryStorage,
    speed: Mutex<Speed>,
    /// The start and the end of each transaction.
    transactions: Mutex<Vec<(Instant, Instant)>>,
}

impl TimedDisk {
    /// Sets the speed of the writes that begin from now on.
    pub fn set_speed(&self, speed: Speed) {
        *self.speed.lock().expect("whole") = speed;
    }

    /// Adds `keys` to a transaction, and returns its position.
    fn schedule(&self, keys: usize, now: Instant) -> usize {
        let speed = *self.speed.lock().expect("whole");
        let time = speed.key * u32::try_from(keys).expect("few");
        let mut all = self.transactions.lock().expect("whole");
        match (speed.commits, all.last_mut()) {
            (Commits::Grouped, Some((start, end))) if *start > now => *end = *end + time,
            (Commits::Parallel, _) | (_, None) => all.push((now, now + speed.sync + time)),
            (_, Some((_, end))) => {
                let start = now.max(*end);
                all.push((start, start + speed.sync + time));
            }
        }
        all.len() - 1
    }

    async fn commit(&self, keys: usize) {
        let runtime = NodeRuntime::current();
        let at = self.schedule(keys, runtime.now().mono);
        let end = || self.transactions.lock().expect("whole")[at].1;
        while runtime.now().mono < end() {
            runtime.sleep_until(end()).await;
        }
    }
}

impl Storage for TimedDisk {
    type Error = Infallible;

    async fn keyspaces(&self) -> Result<Vec<String>, Infallible> {
        self.below.keyspaces().await
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> Result<Vec<Entry>, Infallible> {
        self.below.scan(keyspace, after, max).await
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>, Infallible> {
        self.below.get(keyspace, keys).await
    }

    async fn merge(&self, keyspace: &str, all: Vec<(Key, Document)>) -> Result<(), Infallible> {
        self.commit(all.len()).await;
        self.below.merge(keyspace, all).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), Infallible> {
        self.commit(entries.len()).await;
        self.below.purge(keyspace, entries).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, Infallible> {
        self.below.load_mark(name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), Infallible> {
        self.commit(1).await;
        self.below.save_mark(name, mark).await
    }
}
