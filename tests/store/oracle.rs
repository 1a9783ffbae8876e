//! The results that users of stores got, and what must hold of them in the end
//! (PROTOCOL.md §6.3.2, §6.3.6, §6.5).
//!
//! For each key:
//!
//! * what a replica holds, or a read has shown, was written, and not by a write of which its user
//!   was told that it is nowhere;
//! * what is there in the end is not older than any write that a replica which is there in the end,
//!   and kept its storage, has had durably, by the results that users got: that is of each write
//!   that succeeded, or failed and was kept, if the host it was written on is such a one, or more
//!   replicas had it than are gone;
//! * if nothing is there, it was deleted, and no write that must have survived is newer than all
//!   deletes.
//!
//! The second is more than the store promises of `Quorum`: one of the replicas that acknowledged is
//! enough. Where replicas are forgotten, it holds of what was acknowledged by all of them.
//!
//! Where all replicas keep their storages and are counted all the time, a read at `Quorum` or `All`
//! sees what was acknowledged at one of these levels before it began.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::{Bytes, NodeId};
use chinwag_store::{Document, IsKept, Key, Version, WriteError, Written};

/// One write of a user.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) key: u64,
    /// What was written; `None` is a delete.
    pub(crate) value: Option<Bytes>,
    pub(crate) host: NodeId,
    pub(crate) outcome: WriteResult,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteResult {
    /// The process died first, or the error says that it may be kept.
    Unknown,
    /// It is nowhere.
    Nowhere,
    /// So many replicas have it.
    Kept { version: Version, replicas: usize, is_ok: bool },
}

impl From<Result<Written, WriteError>> for WriteResult {
    fn from(result: Result<Written, WriteError>) -> Self {
        match result {
            Ok(written) => Self::Kept {
                version: written.version,
                replicas: written.replicas.len(),
                is_ok: true,
            },
            Err(WriteError::Replicas { version, few }) => {
                Self::Kept { version, replicas: few.answered, is_ok: false }
            }
            Err(error) if error.is_kept() == IsKept::No => Self::Nowhere,
            Err(_) => Self::Unknown,
        }
    }
}

/// All that users did.
#[derive(Debug, Default)]
pub(crate) struct UserLog {
    writes: Vec<Write>,
    /// Keys and values that reads gave.
    reads: BTreeSet<(u64, Bytes)>,
    /// Of each key the greatest version that was acknowledged at `Quorum` or `All`.
    promised: BTreeMap<u64, Version>,
    /// Reads at these levels: the key, what was promised as they began, and what they found.
    looked: Vec<(u64, Version, Option<Version>)>,
}

/// What the replicas of a run have gone through.
#[derive(Clone, Debug, Default)]
pub(crate) struct Past {
    /// Hosts that have lost their storage, or are down in the end.
    pub(crate) gone: BTreeSet<NodeId>,
    /// Replicas that were away were forgotten.
    pub(crate) forgets: bool,
    /// How many replicas there are.
    pub(crate) count: usize,
}

impl UserLog {
    /// A write begins; gives its number.
    pub(crate) fn begin(&mut self, key: u64, value: Option<Bytes>, host: NodeId) -> usize {
        self.writes.push(Write { key, value, host, outcome: WriteResult::Unknown });
        self.writes.len() - 1
    }

    /// It has ended; `is_promised` if it was at `Quorum` or `All`.
    pub(crate) fn end(&mut self, number: usize, outcome: WriteResult, is_promised: bool) {
        let write = &mut self.writes[number];
        write.outcome = outcome;
        if let WriteResult::Kept { version, is_ok: true, .. } = outcome
            && is_promised
        {
            let promised = self.promised.entry(write.key).or_insert(version);
            *promised = version.max(*promised);
        }
    }

    /// What a read at `Quorum` or `All` that begins now must see.
    pub(crate) fn promised(&self, key: u64) -> Option<Version> {
        self.promised.get(&key).copied()
    }

    /// What a read gave, and what it had to see.
    pub(crate) fn read(&mut self, key: u64, found: Option<Document>, promised: Option<Version>) {
        let version = found.as_ref().map(|found| found.version);
        self.looked.extend(promised.map(|promised| (key, promised, version)));
        self.reads.extend(found.and_then(|found| Some((key, found.value?))));
    }

    /// How many reads had to see something.
    pub(crate) fn looked(&self) -> usize {
        self.looked.len()
    }

    /// How many ended well, failed and were kept, were nowhere, and nobody knows of.
    pub(crate) fn counts(&self) -> [usize; 4] {
        let mut counts = [0; 4];
        for write in &self.writes {
            counts[match write.outcome {
                WriteResult::Kept { is_ok: true, .. } => 0,
                WriteResult::Kept { is_ok: false, .. } => 1,
                WriteResult::Nowhere => 2,
                WriteResult::Unknown => 3,
            }] += 1;
        }
        counts
    }

    /// Whether each read has seen what was acknowledged before it began.
    pub(crate) fn check_reads(&self) -> Result<(), String> {
        let missed = self.looked.iter().filter(|(_, promised, found)| *found < Some(*promised));
        for (key, promised, found) in missed {
            let writes: Vec<&Write> = self.writes.iter().filter(|it| it.key == *key).collect();
            if found.is_some() || !is_deleted(&writes, *promised) {
                return Err(format!("a read of {key} found {found:?} after {promised:?}"));
            }
        }
        Ok(())
    }

    /// What does not hold, if anything.
    pub(crate) fn check(
        &self,
        held: &BTreeMap<(String, Key), Document>,
        past: &Past,
    ) -> Result<(), String> {
        let mut by_key = BTreeMap::<u64, Vec<&Write>>::new();
        self.writes.iter().for_each(|write| by_key.entry(write.key).or_default().push(write));
        let document = |key: u64| held.get(&("k".to_owned(), Key::from(key)));
        for (_, key) in held.keys() {
            let number = key.as_u64().unwrap_or(u64::MAX);
            if !by_key.contains_key(&number) {
                return Err(format!("{key:?} was never written"));
            }
        }
        for (key, value) in &self.reads {
            let writes = by_key.get(key).map(Vec::as_slice).unwrap_or_default();
            is_written(writes, &Some(value.clone()), None)
                .map_err(|why| format!("{key} was read: {why}"))?;
        }
        if past.gone.is_empty() && !past.forgets {
            self.check_reads()?;
        }
        for (key, writes) in by_key {
            check_key(&writes, document(key), past).map_err(|why| {
                let lines: Vec<String> =
                    writes.iter().map(|write| format!("\n  {write:?}")).collect();
                format!("key {key}: {why}; held: {:?}; writes: {}", document(key), lines.concat())
            })?;
        }
        Ok(())
    }
}

/// Whether there may have been a delete that is not older.
fn is_deleted(writes: &[&Write], than: Version) -> bool {
    writes.iter().filter(|write| write.value.is_none()).any(|write| match write.outcome {
        WriteResult::Kept { version, .. } => version >= than,
        WriteResult::Unknown => true,
        WriteResult::Nowhere => false,
    })
}

fn check_key(writes: &[&Write], held: Option<&Document>, past: &Past) -> Result<(), String> {
    let survives = |write: &Write, replicas: usize| {
        if past.forgets {
            return replicas == past.count;
        }
        !past.gone.contains(&write.host) || replicas > past.gone.len()
    };
    let must_survive = |write: &&Write| match write.outcome {
        WriteResult::Kept { version, replicas, .. } if survives(write, replicas) => Some(version),
        _ => None,
    };
    let last = writes.iter().filter_map(must_survive).max();
    let Some(held) = held else {
        return match last {
            Some(last) if !is_deleted(writes, last) => Err("a write is lost".to_owned()),
            _ => Ok(()),
        };
    };
    is_written(writes, &held.value, Some(held.version))?;
    if Some(held.version) < last {
        return Err(format!("a write is lost, or a delete undone: the last one is {last:?}"));
    }
    Ok(())
}

/// That is a write that may be seen, with that version where its user knows it.
fn is_written(
    writes: &[&Write],
    value: &Option<Bytes>,
    version: Option<Version>,
) -> Result<(), String> {
    let mut why = format!("{value:?} was never written");
    for write in writes.iter().filter(|write| write.value == *value) {
        match write.outcome {
            WriteResult::Nowhere => why = format!("{value:?} is nowhere, its user was told"),
            WriteResult::Kept { version: reported, .. }
                if version.is_some_and(|version| version != reported) =>
            {
                why = format!("its version is {reported}, its user was told");
            }
            _ => return Ok(()),
        }
    }
    Err(why)
}
