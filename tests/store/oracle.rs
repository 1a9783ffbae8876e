//! The swarm's oracle. It compares the results that users got with the final documents (PROTOCOL.md
//! §6.3.2, §6.3.6, §6.5).
//!
//! For each key, it checks these promises:
//!
//! - Every value that is stored or was read comes from a write. That write's error did not say that
//!   nothing was stored.
//! - The final document is at least as new as each write that must survive.
//! - If the key is absent in the end, a delete was at least as new as each write that must survive.
//! - A read at `Quorum` or `All` sees the writes that were acknowledged at these levels before it
//!   began. This is checked only in runs in which no replica is gone or forgotten.
//!
//! A replica is *gone* if it has lost its storage, or is down at the end. A stored write *must
//! survive* if its writer is not gone, or if more replicas acknowledged it than are gone. In a run
//! that forgets replicas, it must survive only if all replicas acknowledged it.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::{Bytes, NodeId};
use chinwag_store::{Document, IsKept, Key, Version, WriteError, Written};

/// One write of a user.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) key: u64,
    /// The written value, or `None` for a delete.
    pub(crate) value: Option<Bytes>,
    pub(crate) host: NodeId,
    pub(crate) outcome: WriteResult,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteResult {
    /// The write may be stored: its process died before the result, or its error says so.
    Unknown,
    /// The error says that no replica has stored the write.
    Nowhere,
    /// The result says that `replicas` replicas have stored the write.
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

/// The reads and writes of all users in one run.
#[derive(Debug, Default)]
pub(crate) struct UserLog {
    writes: Vec<Write>,
    /// Keys and values that reads gave.
    reads: BTreeSet<(u64, Bytes)>,
    /// For each key, the greatest version that was acknowledged at `Quorum` or `All`.
    promised: BTreeMap<u64, Version>,
    /// For each read at `Quorum` or `All`: its key, the version that it had to see, and the version
    /// that it saw.
    looked: Vec<(u64, Version, Option<Version>)>,
}

/// The events of a run that excuse the loss of a write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Past {
    /// Hosts that have lost their storage, or are down in the end.
    pub(crate) gone: BTreeSet<NodeId>,
    /// Whether absent replicas were forgotten.
    pub(crate) forgets: bool,
    /// The number of replicas.
    pub(crate) count: usize,
}

impl UserLog {
    /// Records the start of a write, and returns its number.
    pub(crate) fn begin(&mut self, key: u64, value: Option<Bytes>, host: NodeId) -> usize {
        self.writes.push(Write { key, value, host, outcome: WriteResult::Unknown });
        self.writes.len() - 1
    }

    /// Records the result of a write. `is_promised` says that its level was `Quorum` or `All`.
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

    /// Returns the oldest version that a read at `Quorum` or `All` may return if it begins now.
    pub(crate) fn promised(&self, key: u64) -> Option<Version> {
        self.promised.get(&key).copied()
    }

    /// Records the result of a read, and the version that was `promised` at its start.
    pub(crate) fn read(&mut self, key: u64, found: Option<Document>, promised: Option<Version>) {
        let version = found.as_ref().map(|found| found.version);
        self.looked.extend(promised.map(|promised| (key, promised, version)));
        self.reads.extend(found.and_then(|found| Some((key, found.value?))));
    }

    /// Returns the number of reads that had to see an earlier write.
    pub(crate) fn looked(&self) -> usize {
        self.looked.len()
    }

    /// Counts the writes that succeeded, failed but were stored, were not stored, and are unknown.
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

    /// Checks that each read saw the writes that were acknowledged before it began.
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

    /// Checks the final documents `held` and all reads, and returns the first violation.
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

/// Returns whether a delete with the version `than` or a newer one may have been stored.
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

/// Checks that a write of `value` may have been stored, and reported no other `version`.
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
