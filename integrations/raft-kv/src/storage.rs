//! [`Storage`]: the log and the state machine, as simple as they can be. A real service keeps its
//! log in a database, and does not block its task while it writes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::RangeBounds;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag::codec::CborCodec;
use chinwag::{Bytes, Codec};
use futures_lite::{Stream, StreamExt};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{
    EntryPayload, LogState, RaftLogReader, RaftSnapshotBuilder, Snapshot, StoredMembership,
};
use serde::{Deserialize, Serialize};

use crate::types::{Command, Types};

/// The log and the map of one replica. Clones share them. The default is empty and in memory, so a
/// replica that uses it must never start again under the same id.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    durable: Arc<Mutex<Durable>>,
    machine: Arc<Mutex<Machine>>,
    file: Option<PathBuf>,
}

/// What a replica must not forget.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Durable {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    log: BTreeMap<u64, EntryOf<Types>>,
    snapshot: Option<Machine>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Machine {
    meta: SnapshotMetaOf<Types>,
    map: BTreeMap<String, String>,
}

impl Storage {
    /// Opens the storage in the file at `path`, which is written whole at every change.
    ///
    /// # Errors
    /// The file exists and cannot be read.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let durable = match fs::read(&path) {
            Ok(bytes) => CborCodec::decode(bytes.into()).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Durable::default(),
            Err(error) => return Err(error),
        };
        let file = Some(std::path::absolute(path)?);
        Ok(Self { durable: Arc::new(Mutex::new(durable)), file, ..Self::default() }.restarted())
    }

    /// Returns what a new process finds: the log, and the map as of the last snapshot.
    pub fn restarted(&self) -> Self {
        let machine = lock(&self.durable).snapshot.clone().unwrap_or_default();
        Self { machine: Arc::new(Mutex::new(machine)), ..self.clone() }
    }

    /// Returns this replica's value of `key`, which may be stale.
    pub fn get(&self, key: &str) -> Option<String> {
        lock(&self.machine).map.get(key).cloned()
    }

    /// Makes a change, and returns when it is on the disk.
    fn save(&self, change: impl FnOnce(&mut Durable)) -> io::Result<()> {
        let mut durable = lock(&self.durable);
        change(&mut durable);
        let Some(path) = &self.file else { return Ok(()) };
        let new = path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(&CborCodec::encode(&*durable).map_err(io::Error::other)?)?;
        file.sync_all()?;
        fs::rename(new, path)?;
        match path.parent() {
            Some(folder) if cfg!(unix) => File::open(folder)?.sync_all(),
            _ => Ok(()),
        }
    }

    /// A snapshot that was built while a later one was installed does not replace that one.
    fn save_snapshot(&self, machine: Machine) -> io::Result<()> {
        self.save(|durable| {
            let saved = durable.snapshot.as_ref().and_then(|saved| saved.meta.last_log_id);
            if saved <= machine.meta.last_log_id {
                durable.snapshot = Some(machine);
            }
        })
    }
}

impl RaftLogReader<Types> for Storage {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        Ok(lock(&self.durable).log.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(lock(&self.durable).vote)
    }
}

impl RaftLogStorage<Types> for Storage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let Durable { log, purged, .. } = &*lock(&self.durable);
        let last_log_id = log.last_key_value().map(|(_, entry)| entry.log_id).or(*purged);
        Ok(LogState { last_purged_log_id: *purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.save(|durable| durable.vote = Some(*vote))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let entries = entries.into_iter().map(|entry| (entry.log_id.index, entry));
        flushed.io_completed(self.save(|durable| durable.log.extend(entries)));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.save(|durable| drop(durable.log.split_off(&last.map_or(0, |last| last.index + 1))))
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.save(|durable| {
            (durable.log, durable.purged) = (durable.log.split_off(&(last.index + 1)), Some(last));
        })
    }
}

impl RaftStateMachine<Types> for Storage {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let meta = lock(&self.machine).meta.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let earlier = lock(&self.machine).apply(entry);
            if let Some(responder) = responder {
                responder.send(earlier);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        data: Bytes,
    ) -> io::Result<()> {
        let map = CborCodec::decode(data).map_err(io::Error::other)?;
        let machine = Machine { meta: meta.clone(), map };
        self.save_snapshot(machine.clone())?;
        *lock(&self.machine) = machine;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Bytes>>> {
        lock(&self.durable).snapshot.as_ref().map(Machine::snapshot).transpose()
    }
}

impl RaftSnapshotBuilder<Types> for Storage {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Bytes>> {
        let machine = lock(&self.machine).clone();
        let snapshot = machine.snapshot()?;
        self.save_snapshot(machine)?;
        Ok(snapshot)
    }
}

impl Machine {
    /// Returns the earlier value of the key that `entry` writes.
    fn apply(&mut self, entry: EntryOf<Types>) -> Option<String> {
        self.meta.last_log_id = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Normal(Command { key, value: Some(value) }) => {
                self.map.insert(key, value)
            }
            EntryPayload::Normal(Command { key, value: None }) => self.map.remove(&key),
            EntryPayload::Membership(members) => {
                self.meta.last_membership = StoredMembership::new(Some(entry.log_id), members);
                None
            }
            EntryPayload::Blank => None,
        }
    }

    fn snapshot(&self) -> io::Result<SnapshotOf<Types, Bytes>> {
        let data = CborCodec::encode(&self.map).map_err(io::Error::other)?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot: data.into() })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
