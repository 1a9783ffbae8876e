//! [`TimedDisk`]: a storage whose writes take time for each sync and each key.

use std::sync::Mutex;
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::protocol::time::Instant;
use chinwag_sim::secs;

use crate::hooked::{Call, Hooked, Hooks};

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
pub type TimedDisk = Hooked<Schedule>;

impl TimedDisk {
    /// Sets the speed of the writes that begin from now on.
    pub fn set_speed(&self, speed: Speed) {
        *self.hooks.speed.lock().expect("whole") = speed;
    }
}

/// The hooks of a [`TimedDisk`], which delay each write until its transaction ends.
#[derive(Default)]
pub struct Schedule {
    speed: Mutex<Speed>,
    /// The start and the end of each transaction.
    transactions: Mutex<Vec<(Instant, Instant)>>,
}

impl Schedule {
    /// Adds `keys` to a transaction, and returns its position.
    fn add(&self, keys: usize, now: Instant) -> usize {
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
        let at = self.add(keys, runtime.now().mono);
        let end = || self.transactions.lock().expect("whole")[at].1;
        while runtime.now().mono < end() {
            runtime.sleep_until(end()).await;
        }
    }
}

impl Hooks for Schedule {
    type Error = !;
    type State = ();

    async fn before(&self, call: Call<'_>) -> Result<(), !> {
        match call {
            Call::Merge(documents) => self.commit(documents.len()).await,
            Call::Purge(entries) => self.commit(entries.len()).await,
            Call::SaveMark(..) => self.commit(1).await,
            Call::Keyspaces | Call::Scan | Call::Get(_) | Call::LoadMark => {}
        }
        Ok(())
    }
}
