//! The writer thread, which commits the queued writes together in one transaction.

use std::thread;

use async_channel::{Receiver, Sender};
use chinwag::Bytes;
use redb::Database;

use super::Lease;
use super::error::RedbError;
use super::layout::Tables;
use crate::model::document::{Document, Version};
use crate::model::key::Key;

/// The bytes of values at which a transaction takes no further jobs. It bounds a transaction's
/// memory, and how long its first job waits for the others.
const GROUP_LEN_MAX: usize = 16 << 20;

/// A write queued for the writer thread, with the channel that returns its result to the caller.
pub(super) struct Job {
    pub(super) write: Write,
    pub(super) answers: Sender<Result<(), RedbError>>,
}

pub(super) enum Write {
    Merge { keyspace: String, documents: Vec<(Key, Document)> },
    Purge { keyspace: String, entries: Vec<(Key, Version)> },
    Mark { name: String, mark: Bytes },
}

impl Write {
    /// Returns the bytes of document values, or of the mark, that this write stores. Keys do not
    /// count.
    fn len(&self) -> usize {
        match self {
            Self::Merge { documents, .. } => documents
                .iter()
                .filter_map(|(_, document)| document.value.as_ref())
                .map(Bytes::len)
                .sum(),
            Self::Purge { .. } => 0,
            Self::Mark { mark, .. } => mark.len(),
        }
    }

    fn apply(&self, tables: &mut Tables<'_>) -> Result<(), RedbError> {
        match self {
            Self::Merge { keyspace, documents } => tables.merge(keyspace, documents),
            Self::Purge { keyspace, entries } => tables.purge(keyspace, entries),
            Self::Mark { name, mark } => tables.save_mark(name, mark),
        }
    }
}

/// Starts the writer thread and returns the sender of its queue, which holds `jobs_max` jobs. The
/// thread ends when all senders are dropped and the queue is empty.
pub(super) fn start(lease: Lease, jobs_max: usize) -> Result<Sender<Job>, RedbError> {
    let (sends, jobs) = async_channel::bounded(jobs_max);
    // A dedicated thread, because `Runtime` cannot run blocking work. It ends with the storage.
    thread::Builder::new().name("chinwag-redb".to_owned()).spawn(move || run(&lease, &jobs))?;
    Ok(sends)
}

fn run(lease: &Lease, jobs: &Receiver<Job>) {
    while let Ok(first) = jobs.recv_blocking() {
        let group = gather(first, jobs);
        let done = lease.run(|database| commit(database, &group));
        for job in group {
            // Sending fails if the caller has stopped waiting. The write's outcome stands anyway.
            let _ = job.answers.try_send(done.clone());
        }
    }
}

/// Returns the jobs for one transaction: `first` and the jobs already queued, until their values
/// reach `GROUP_LEN_MAX` bytes. Discards jobs whose callers have stopped waiting.
fn gather(first: Job, jobs: &Receiver<Job>) -> Vec<Job> {
    let mut len = 0;
    let mut group = Vec::new();
    let mut next = Some(first);
    while let Some(job) = next {
        if !job.answers.is_closed() {
            len += job.write.len();
            group.push(job);
        }
        next = if len < GROUP_LEN_MAX { jobs.try_recv().ok() } else { None };
    }
    group
}

/// Commits all jobs of `group` in one transaction. If one job fails, none is committed: the cause
/// is the disk, so the others would fail too.
pub(super) fn commit(database: &Database, group: &[Job]) -> Result<(), RedbError> {
    if group.is_empty() {
        return Ok(());
    }
    let mut writes = database.begin_write()?;
    // After a crash, redb would silently roll back a damaged one-phase commit.
    writes.set_two_phase_commit(true);
    {
        let mut tables = Tables::open(&writes)?;
        for job in group {
            job.write.apply(&mut tables)?;
        }
    }
    Ok(writes.commit()?)
}
