//! [`OpenLog`]: makes each change readable at once, and saves the changes in order, several per
//! transaction.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::Bytes;
use tokio::sync::{Notify, OwnedMutexGuard, RwLock, oneshot};

use super::error::{LogError, LogFault};
use super::executor::Executor;
use super::originals::Originals;
use super::tables::{
    self, Change, Database, FileReader, MetadataKey, SnapshotSlot, StoredSnapshot,
};
use super::tail::Tail;
use crate::{lock, wait_until};

/// The bytes of entries that may be queued for the disk before `append` waits.
const QUEUED_LEN_MAX: usize = 16 << 20;
/// The bytes of entries up to which a transaction takes about as long as that of a vote.
const SMALL_LEN_MAX: usize = 32 << 10;
/// The bytes up to which it takes at most three times as long, because it may bypass the journal.
const MEDIUM_LEN_MAX: usize = 1 << 20;
/// The longest pause between two parts of a snapshot, even if the disk has hung for longer.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A callback that runs when a change is on the disk, or has failed.
type Done = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// An open log file, with its recent entries and the queue of changes that are not saved yet.
pub(super) struct OpenLog {
    pub(super) path: PathBuf,
    pub(super) executor: Executor,
    pub(super) originals: Originals,
    state: Mutex<OpenLogState>,
    /// Notified when entries were queued.
    has_grown: Notify,
    /// Shared by the jobs that hold the database, for which [`OpenLog::close`] must wait.
    borrowers: Arc<RwLock<()>>,
    /// The [`StoredSnapshot::end`] of the saved snapshot. It is locked while any copy is saved.
    snapshot_end: Arc<tokio::sync::Mutex<Option<u64>>>,
    /// The [`StoredSnapshot::end`] of the witness that the file had when it was opened.
    pub(super) witness_end: Option<u64>,
}

struct OpenLogState {
    /// The open database, or the fault that ended its use. A fault is permanent, because only
    /// opening the file again shows which changes the disk has kept.
    database: Result<Arc<Database>, LogFault>,
    metadata: BTreeMap<MetadataKey, Bytes>,
    tail: Tail,
    /// The changes that the next transaction will save.
    queued: WriteGroup,
    /// The encoded id of the last committed entry. It is saved with the next transaction, but
    /// starts none.
    committed: Option<Bytes>,
    has_writer: bool,
    /// The number of truncations and purges that were queued.
    removals: u64,
    /// The last two estimates of the time of a small transaction.
    sync_times: [Duration; 2],
}

/// The changes of one transaction.
#[derive(Default)]
struct WriteGroup {
    number: u64,
    changes: Vec<Change>,
    /// The total bytes of the entries in `changes`.
    len: usize,
    has_snapshot: bool,
    waiters: Vec<Done>,
}

impl OpenLog {
    pub(super) fn new(
        database: Database,
        path: PathBuf,
        executor: Executor,
    ) -> Result<Self, redb::Error> {
        let reader = FileReader::new(&database, 0..u64::MAX)?;
        let state = OpenLogState {
            metadata: reader.metadata()?,
            tail: Tail::new(reader.indices()?),
            database: Ok(Arc::new(database)),
            queued: WriteGroup::default(),
            committed: None,
            has_writer: false,
            removals: 0,
            sync_times: [Duration::ZERO; 2],
        };
        let snapshot_end = reader.end(SnapshotSlot::Snapshot)?;
        let witness_end = reader.end(SnapshotSlot::Witness)?;

        Ok(Self {
            path,
            executor,
            originals: Originals::default(),
            state: Mutex::new(state),
            has_grown: Notify::new(),
            borrowers: Arc::default(),
            snapshot_end: Arc::new(snapshot_end.into()),
            witness_end,
        })
    }

    pub(super) fn metadata(&self, key: MetadataKey) -> Result<Option<Bytes>, LogError> {
        Ok(self.open_state()?.metadata.get(&key).cloned())
    }

    pub(super) fn last_index(&self) -> Option<u64> {
        lock(&self.state).tail.last_index()
    }

    /// Returns the number of transactions that have begun, and whether the last one still runs.
    pub(super) fn transactions(&self) -> (u64, bool) {
        let state = lock(&self.state);
        (state.queued.number, state.has_writer)
    }

    /// Returns the shorter of two measurements, because one stall does not show a slow disk.
    pub(super) fn sync_time(&self) -> Duration {
        let [earlier, latest] = lock(&self.state).sync_times;
        earlier.min(latest)
    }

    pub(super) async fn appended(&self, index: u64) {
        wait_until(&self.has_grown, || self.last_index() >= Some(index)).await;
    }

    /// Returns the encoded entries in `range`. Stops after the entry with which they reach
    /// `len_max` bytes.
    pub(super) async fn entries(
        &self,
        range: Range<u64>,
        len_max: usize,
    ) -> Result<Vec<Bytes>, LogError> {
        let (saved, recent) = loop {
            let ((older, recent), removals) = {
                let state = self.open_state()?;
                (state.tail.read(&range), state.removals)
            };
            if older.is_empty() {
                break (Vec::new(), recent);
            }

            let saved = self.read(older, move |reader| reader.entries(len_max)).await?;
            // The file is read later than the tail. Only a removal can have changed these entries.
            if lock(&self.state).removals == removals {
                break (saved, recent);
            }
        };

        let mut entries = Vec::new();
        let mut len = 0;
        for entry in saved.into_iter().chain(recent) {
            if len >= len_max {
                break;
            }
            len += entry.len();
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Returns whether the log has an entry at each of these `indices`.
    pub(super) async fn has_all(self: &Arc<Self>, indices: Range<u64>) -> Result<bool, LogError> {
        // A reader sees only saved changes.
        self.flush(None).await?;
        let count = self.read(indices.clone(), |reader| reader.count()).await?;
        Ok(count == indices.end - indices.start)
    }

    /// Runs `work` on the executor. It sees only the saved entries with these `indices`.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        indices: Range<u64>,
        work: impl FnOnce(FileReader) -> Result<T, redb::Error> + Send + 'static,
    ) -> Result<T, LogError> {
        let borrowed = self.borrowers.clone().read_owned().await;
        let database = self.database()?;

        let read = move || {
            // Even this can wait for the disk: redb holds a lock while it extends the file.
            let reader = FileReader::new(&database, indices)?;
            drop(database);
            drop(borrowed);
            work(reader)
        };
        self.executor.run(read).await.map_err(|error| self.error(LogFault::of_redb(error)))
    }

    /// Saves `snapshot` in `slot` with one transaction for each part, so that entries wait for at
    /// most one part. Returns `false`, and saves nothing, if the saved snapshot is as recent: at a
    /// start, and when a later one was installed while this one was built.
    pub(super) async fn save_copy(
        self: &Arc<Self>,
        slot: SnapshotSlot,
        snapshot: StoredSnapshot,
    ) -> Result<bool, LogError> {
        let mut saved_end = self.snapshot_end.clone().lock_owned().await;
        if *saved_end >= Some(snapshot.end) {
            return Ok(false);
        }

        // All parts but the last bypass the queue.
        let mut parts = Vec::from_iter(snapshot.parts(slot));
        if parts.len() > 1 {
            // A cancelled call may have queued its last part, which still needs the spare table.
            self.flush(None).await?;
            for part in parts.drain(..parts.len() - 1) {
                let write = self.write_aside(part, saved_end);
                saved_end = self.sharing_the_disk(write).await?;
            }
        }

        for part in parts {
            self.write(part).await?;
        }
        if slot == SnapshotSlot::Snapshot {
            *saved_end = Some(snapshot.end);
        }
        Ok(true)
    }

    /// Awaits `work`. If the queue has used the disk meanwhile, leaves the disk to it for as long
    /// again.
    async fn sharing_the_disk<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(runtime) = chinwag::NodeRuntime::try_current() else { return work.await };

        let began = runtime.now().mono;
        let (begun_before, _) = self.transactions();
        let output = work.await;

        let (begun, is_running) = self.transactions();
        if is_running || begun > begun_before {
            let took = runtime.now().mono.since(began);
            runtime.sleep(took.min(PAUSE_MAX)).await;
        }
        output
    }

    /// Saves a part of a snapshot without holding up the queue. The job keeps the lock `saved_end`,
    /// so that no other snapshot begins before it ends, even if this call is cancelled.
    async fn write_aside(
        &self,
        part: Change,
        saved_end: OwnedMutexGuard<Option<u64>>,
    ) -> Result<OwnedMutexGuard<Option<u64>>, LogError> {
        let borrowed = self.borrowers.clone().read_owned().await;
        let database = self.database()?;

        let write = move || {
            let written = tables::commit_aside(&database, part);
            drop(database);
            drop(borrowed);
            written.map(|()| saved_end).map_err(LogFault::of_redb)
        };

        match self.executor.run(write).await {
            Ok(saved_end) => Ok(saved_end),
            Err(fault) => {
                let database = self.fail(&fault);
                self.executor.run(move || drop(database)).await;
                Err(self.error(fault))
            }
        }
    }

    pub(super) fn set_committed(&self, committed: Bytes) {
        let mut state = lock(&self.state);
        state.metadata.insert(MetadataKey::Committed, committed.clone());
        state.committed = Some(committed);
    }

    /// Queues entries, and calls `done` when they are saved. Waits only while more than
    /// `QUEUED_LEN_MAX` bytes are queued.
    pub(super) async fn append(
        self: &Arc<Self>,
        entries: Vec<(u64, Bytes)>,
        done: Done,
    ) -> Result<(), LogError> {
        self.submit(Some(Change::Append(entries)), done)?;
        self.has_grown.notify_waiters();

        let is_behind = lock(&self.state).queued.len > QUEUED_LEN_MAX;
        if is_behind {
            self.flush(None).await?;
        }
        Ok(())
    }

    /// Queues `change`, and waits until it is on the disk.
    pub(super) async fn write(self: &Arc<Self>, change: Change) -> Result<(), LogError> {
        self.flush(Some(change)).await
    }

    /// Queues `change` without waiting for it. If it fails, so do all later calls.
    pub(super) fn write_later(self: &Arc<Self>, change: Change) -> Result<(), LogError> {
        self.submit(Some(change), Box::new(drop))
    }

    pub(super) async fn close(self: &Arc<Self>) -> Result<(), LogError> {
        let flushed = self.flush(None).await;
        let database = self.fail(&LogFault::Closed);

        // The file closes with the last reference to the database, so the jobs must drop theirs
        // first. Closing writes to the disk, and therefore runs on the executor.
        drop(self.borrowers.write().await);
        self.executor.run(move || drop(database)).await;

        match flushed {
            // Closing a log twice is no error.
            Err(LogError { fault: LogFault::Closed, .. }) => Ok(()),
            flushed => flushed,
        }
    }

    /// Queues `change`, if any, and waits until it and all earlier changes are on the disk.
    pub(super) async fn flush(self: &Arc<Self>, change: Option<Change>) -> Result<(), LogError> {
        let (sender, result) = oneshot::channel();
        self.submit(change, Box::new(|done| drop(sender.send(done))))?;
        result.await.unwrap_or_else(|_| Err(self.error(LogFault::Closed)))
    }

    /// Queues `change`, if any, and calls `done` at the end of the next transaction.
    fn submit(self: &Arc<Self>, change: Option<Change>, done: Done) -> Result<(), LogError> {
        let mut state = self.open_state()?;
        if let Some(change) = change {
            // The change would reach only a copy in memory.
            if state.metadata.contains_key(&MetadataKey::Backup) {
                return Err(self.error(LogFault::of_file(chinwag_journal::Error::Backup)));
            }
            state.queue(change);
        }
        state.queued.waiters.push(done);

        let needs_writer = !state.has_writer;
        state.has_writer = true;
        // The writer takes the lock too, and may run in place.
        drop(state);
        if needs_writer {
            Writer { log: self.clone(), is_done: false }.start();
        }
        Ok(())
    }

    /// Makes all queued and future operations fail with `fault`. Returns the database if it was
    /// still open.
    fn fail(&self, fault: &LogFault) -> Option<Arc<Database>> {
        let mut state = lock(&self.state);
        // The first fault stays, because it is the cause.
        if state.database.is_err() {
            return None;
        }

        let database = std::mem::replace(&mut state.database, Err(fault.clone()));
        let waiters = take(&mut state.queued).waiters;
        drop(state);

        for done in waiters {
            done(Err(self.error(fault.clone())));
        }
        database.ok()
    }

    /// Returns the database, unless the log has failed or is closed.
    fn database(&self) -> Result<Arc<Database>, LogError> {
        lock(&self.state).database.clone().map_err(|fault| self.error(fault))
    }

    /// Locks the state, unless the log has failed or is closed.
    fn open_state(&self) -> Result<MutexGuard<'_, OpenLogState>, LogError> {
        let state = lock(&self.state);
        if let Err(fault) = &state.database {
            return Err(self.error(fault.clone()));
        }
        Ok(state)
    }

    fn error(&self, fault: LogFault) -> LogError {
        LogError { path: self.path.clone(), fault }
    }
}

impl OpenLogState {
    /// Records that the transaction of `group` has taken `time`, and is on the disk.
    fn saved(&mut self, group: &WriteGroup, time: Duration) {
        self.tail.saved(group.number);

        // The time of a large transaction says little about that of a vote.
        if group.len > MEDIUM_LEN_MAX || group.has_snapshot {
            return;
        }

        let estimate = if group.len <= SMALL_LEN_MAX { time } else { time / 3 };
        let [_, previous] = self.sync_times;
        self.sync_times = [previous, estimate];
    }

    /// Makes `change` visible to readers, and adds it to the next transaction.
    fn queue(&mut self, change: Change) {
        match &change {
            Change::Append(entries) => {
                for (index, entry) in entries {
                    self.tail.push(*index, entry.clone(), self.queued.number);
                    self.queued.len += entry.len();
                }
            }
            Change::Truncate(start) => {
                self.removals += 1;
                self.tail.retain(0..*start);
            }
            Change::Purge { end, last_id } => {
                self.removals += 1;
                self.tail.retain(*end..u64::MAX);
                self.metadata.insert(MetadataKey::Purged, last_id.clone());
            }
            Change::Metadata(key, value) => drop(self.metadata.insert(*key, value.clone())),
            Change::SnapshotPart(_) => self.queued.has_snapshot = true,
        }

        self.queued.changes.push(change);
    }
}

/// The job that saves queued changes until there are none. A log has at most one writer.
struct Writer {
    log: Arc<OpenLog>,
    is_done: bool,
}

impl Writer {
    fn start(self) {
        match &self.log.executor {
            Executor::Pool => blocking::unblock(|| self.run_on_thread()).detach(),
            Executor::InPlace => self.run(),
            #[cfg(feature = "sim")]
            Executor::Simulated(_) => match chinwag::NodeRuntime::try_current() {
                Some(runtime) => drop(runtime.spawn(self.run_as_task(runtime.clone()))),
                None => self.run(),
            },
        }
    }

    fn run(mut self) {
        while let Some((group, commit)) = self.next_group() {
            self.finish(group, commit(), Duration::ZERO);
        }
    }

    #[expect(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "a real disk is timed, on a thread that belongs to no node"
    )]
    fn run_on_thread(mut self) {
        while let Some((group, commit)) = self.next_group() {
            let began = std::time::Instant::now();
            let result = commit();
            self.finish(group, result, began.elapsed());
        }
    }

    #[cfg(feature = "sim")]
    async fn run_as_task(mut self, runtime: chinwag::NodeRuntime) {
        while let Some((group, commit)) = self.next_group() {
            let began = runtime.now().mono;
            let result = self.log.executor.run(commit).await;
            self.finish(group, result, runtime.now().mono.since(began));
        }
    }

    /// Takes all queued changes. Returns their group and a closure that commits them, or `None` if
    /// nothing is queued or the log has failed.
    fn next_group(
        &mut self,
    ) -> Option<(WriteGroup, impl FnOnce() -> Result<(), LogFault> + use<>)> {
        let mut state = lock(&self.log.state);
        let database = match &state.database {
            Ok(database) if !state.queued.waiters.is_empty() => database.clone(),
            _ => {
                state.has_writer = false;
                self.is_done = true;
                return None;
            }
        };

        let mut group = take(&mut state.queued);
        state.queued.number = group.number + 1;

        let mut changes = take(&mut group.changes);
        // Every entry up to the commit index is in this transaction or in an earlier one.
        if let Some(id) = state.committed.take() {
            changes.push(Change::Metadata(MetadataKey::Committed, id));
        }

        let commit = move || {
            // A flush without a change only waits for the earlier transactions.
            if changes.is_empty() {
                return Ok(());
            }
            tables::commit(&database, &changes).map_err(LogFault::of_redb)
        };
        Some((group, commit))
    }

    /// Records the `result` of the transaction of `group`, and passes it to the group's waiters.
    fn finish(&self, group: WriteGroup, result: Result<(), LogFault>, time: Duration) {
        match &result {
            Ok(()) => lock(&self.log.state).saved(&group, time),
            Err(fault) => drop(self.log.fail(fault)),
        }

        let result = result.map_err(|fault| self.log.error(fault));
        for done in group.waiters {
            done(result.clone());
        }
    }
}

/// Fails the log if the writer has panicked or its node has ended, so that no caller waits
/// forever.
impl Drop for Writer {
    fn drop(&mut self) {
        if !self.is_done {
            self.log.fail(&LogFault::Closed);
        }
    }
}

#[cfg(test)]
mod tests;
