//! The writer thread, which commits the queued writes together in one transaction.

use std::collections::BTreeMap;
use std::thread;

use async_channel::{Receiver, Sender};
use chinwag::Bytes;

use super::ceilings::StampCeilings;
use super::error::RedbError;
use super::handle::FileHandle;
use super::reads;
use super::recent::{self, Database};
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::DOCUMENT_LEN_MIN;
use crate::model::lock;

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
    /// Returns the bytes of document values, or of the mark, that this write stores. Each key
    /// counts for at least `DOCUMENT_LEN_MIN`.
    fn len(&self) -> usize {
        match self {
            Self::Merge { documents, .. } => documents
                .iter()
                .map(|(_, document)| document.value.as_ref().map_or(0, Bytes::len))
                .map(|len| len.max(DOCUMENT_LEN_MIN))
                .sum(),
            Self::Purge { entries, .. } => entries.len() * DOCUMENT_LEN_MIN,
            Self::Mark { mark, .. } => mark.len(),
        }
    }

    /// Returns whether this write may use the journal's last room on a full disk.
    fn is_urgent(&self, database: &Database) -> Result<bool, redb::Error> {
        Ok(match self {
            Self::Merge { documents, .. } => {
                documents.iter().all(|(_, document)| document.is_tombstone())
            }
            Self::Purge { .. } => true,
            // A replica saves an unchanged mark to find out whether its disk works again.
            Self::Mark { name, mark } => reads::mark(database, name)?.as_ref() != Some(mark),
        })
    }

    /// Returns the keys whose stored versions decide this write's effect, each with its keyspace.
    fn places_to_compare(&self, ceilings: &StampCeilings) -> Vec<(&str, &Key)> {
        match self {
            Self::Merge { keyspace, documents } => documents
                .iter()
                .filter(|(key, document)| !ceilings.is_above(key, document.version.stamp))
                .map(|(key, _)| (keyspace.as_str(), key))
                .collect(),
            Self::Purge { keyspace, entries } => {
                entries.iter().map(|(key, _)| (keyspace.as_str(), key)).collect()
            }
            Self::Mark { .. } => Vec::new(),
        }
    }

    /// Appends the changes that this write makes to `body`. `versions` has the current versions of
    /// the places to compare. It is updated, and so are the `ceilings`.
    fn encode<'a>(
        &'a self,
        versions: &mut BTreeMap<(&'a str, &'a Key), Option<Version>>,
        ceilings: &mut StampCeilings,
        body: &mut Vec<u8>,
    ) -> Result<(), redb::Error> {
        match self {
            Self::Merge { keyspace, documents } => {
                for (key, document) in documents {
                    let current = versions.entry((keyspace, key)).or_default();
                    if *current < Some(document.version) {
                        *current = Some(document.version);
                        ceilings.raise(key, document.version.stamp);
                        recent::put_document(body, keyspace, key, Some(document))?;
                    }
                }
            }
            Self::Purge { keyspace, entries } => {
                for (key, version) in entries {
                    let current = versions.entry((keyspace, key)).or_default();
                    if *current == Some(*version) {
                        *current = None;
                        recent::put_document(body, keyspace, key, None)?;
                    }
                }
            }
            Self::Mark { name, mark } => recent::put_mark(body, name, mark)?,
        }
        Ok(())
    }
}

/// Starts the writer thread and returns the sender of its queue, which holds `jobs_max` jobs. The
/// thread ends when all senders are dropped and the queue is empty.
pub(super) fn start(handle: FileHandle, jobs_max: usize) -> Result<Sender<Job>, RedbError> {
    let (sends, jobs) = async_channel::bounded(jobs_max);
    // A dedicated thread, because `Runtime` cannot run blocking work. It ends with the storage.
    thread::Builder::new().name("chinwag-redb".to_owned()).spawn(move || run(&handle, &jobs))?;
    Ok(sends)
}

fn run(handle: &FileHandle, jobs: &Receiver<Job>) {
    while let Ok(first) = jobs.recv_blocking() {
        perform(handle, gather(first, jobs));
        handle.warn_if_deleted();
    }
}

/// Commits `group`, and answers its jobs.
///
/// A replica tests a failed storage by saving a mark each second. So a mark first tries to recover
/// the file, and gets the error of that attempt. This also works through a user's wrapper.
pub(super) fn perform(handle: &FileHandle, group: Vec<Job>) {
    let is_mark = |job: &Job| matches!(job.write, Write::Mark { .. });
    let is_test = handle.check().is_err() && group.iter().any(is_mark);
    let recovered = if is_test { handle.recover() } else { Ok(()) };

    let done = handle.write(|database| commit(database, &mut lock(&handle.ceilings), &group));
    for job in group {
        let result = if is_mark(&job) && recovered.is_err() { &recovered } else { &done };
        // Sending fails if the caller has stopped waiting. The write's outcome stands anyway.
        let _ = job.answers.try_send(result.clone());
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
/// is the disk, so the others would fail too. Only one call may run at a time, because it compares
/// versions before it commits.
fn commit(
    database: &Database,
    ceilings: &mut StampCeilings,
    group: &[Job],
) -> Result<(), redb::Error> {
    if group.is_empty() {
        return Ok(());
    }

    // On a full disk, a group is committed only if all of its writes are urgent.
    if let Err(lack_of_space) = database.check_space() {
        for job in group {
            if !job.write.is_urgent(database)? {
                return Err(lack_of_space);
            }
        }
    }

    let places = Vec::from_iter(group.iter().flat_map(|job| job.write.places_to_compare(ceilings)));
    let stored = reads::versions(database, &places)?;
    let mut versions = places.into_iter().zip(stored).collect();
    let mut body = Vec::new();
    for job in group {
        job.write.encode(&mut versions, ceilings, &mut body)?;
    }

    // A replica cannot start without saving a mark, so documents must leave room for that.
    if versions.is_empty() {
        database.commit(body.into())
    } else {
        database.commit_leaving_reserve(body.into())
    }
}
