//! [`Users`]: programs that read, write and delete at `Quorum` on every replica, and the oracles
//! that judge their results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::Consistency::Quorum;
use chinwag::Timestamp;
use chinwag_store::{Bytes, Document, Key, Keyspace, Store, Version, WriteError};

use super::super::backup::documents_in;
use super::super::cluster::contents;
use super::super::deployment::{Deployment, id_of};
use super::sites::host_of;

/// The number of latest keys that users write. Older keys stay as they are, so that no later write
/// hides a lost one.
const RECENT: u32 = 3;

/// The most reads and writes that begin at once on one replica, which runs them as a group.
const CONCURRENT_MAX: u32 = 4;

// The oracles that must hold even while a second store exists.
const MISSES_ITS_OWN: &str = "a read misses a write: its own replica has acknowledged it";
const TWO_VALUES: &str = "a version has two values";

#[derive(Clone, Default)]
pub(super) struct Users(Arc<Mutex<Record>>);

#[derive(Default)]
struct Record {
    /// The latest acknowledged write of each key.
    acknowledged: BTreeMap<u64, Acknowledged>,
    /// The value of each write that was acknowledged or read, by its key and version.
    values: BTreeMap<(u64, Version), Option<Bytes>>,
    /// The hosts that acknowledged each write, unless the operator has stopped them since.
    holders: BTreeSet<(u32, Version)>,
    /// The version of each delete that may be stored, by its key, host and round. It is `None`
    /// while the result is unknown.
    deletes: BTreeMap<(u64, u32, u32), Option<Version>>,
    /// The writes that were acknowledged before a host started with an empty disk, until that host
    /// is ready.
    due_at_ready: BTreeMap<u32, BTreeMap<u64, Acknowledged>>,
    /// The deletes that have begun in this episode, each by its key, host and round.
    deleted_lately: BTreeSet<(u64, u32, u32)>,
    split: Option<Split>,
    splits: u32,
    /// The number of keys that a read had to find in their acknowledged state.
    judged: u64,
    /// The first finding of each oracle.
    violations: BTreeMap<&'static str, String>,
}

#[derive(Clone, Copy, Debug)]
struct Acknowledged {
    version: Version,
    is_delete: bool,
}

/// A partition that is in force.
struct Split {
    number: u32,
    apart: Vec<u32>,
    /// The first host that has written at `Quorum` during this partition.
    writer: Option<u32>,
}

impl Record {
    fn may_be_deleted(&self, key: u64, after: Version) -> bool {
        let mut deletes = self.deletes.range((key, 0, 0)..(key + 1, 0, 0));
        deletes.any(|(_, version)| version.is_none_or(|version| version >= after))
    }

    /// Returns whether `found` is the write `due` of `key`, or a later state.
    fn is_current(&self, key: u64, due: Acknowledged, found: Option<&Document>) -> bool {
        // Once a delete is purged, the key is absent or shows the tombstone of an earlier delete.
        found.is_some_and(|found| found.version >= due.version)
            || found.is_none_or(Document::is_tombstone) && self.may_be_deleted(key, due.version)
    }

    fn judge_read(&mut self, host: u32, key: u64, due: Acknowledged, found: Option<&Document>) {
        self.judged += 1;
        let oracle = match found {
            _ if self.is_current(key, due, found) => return,
            Some(found) if due.is_delete && !found.is_tombstone() => "a deleted key returns",
            _ if self.holders.contains(&(host, due.version)) => MISSES_ITS_OWN,
            _ => "a read misses a write",
        };
        let what = format!("host {host} finds {found:?} for key {key} after {due:?}");
        self.violations.entry(oracle).or_insert(what);
    }

    /// Judges a result that has no version. Values are unique, so an earlier write or read gives
    /// the version. A value that neither has shown yet passes.
    fn judge_unversioned(
        &mut self,
        oracle: &'static str,
        host: u32,
        (key, due): (u64, Acknowledged),
        found: Option<&Bytes>,
    ) {
        let first = Version { stamp: Timestamp::default(), node: 0.into() };
        let known =
            self.values.range((key, first)..(key + 1, first)).rfind(|it| it.1.as_ref() == found);
        let is_current = match found {
            Some(_) => known.is_none_or(|((_, version), _)| *version >= due.version),
            None => self.may_be_deleted(key, due.version),
        };
        if !is_current {
            let what = format!("host {host} finds {found:?} for key {key} after {due:?}");
            self.violations.entry(oracle).or_insert(what);
        }
    }

    fn judge_value(&mut self, key: u64, Document { version, value }: &Document) {
        let known = self.values.entry((key, *version)).or_insert_with(|| value.clone());
        if known != value {
            let what = format!("key {key} at {version} is {known:?} and {value:?}");
            self.violations.entry(TWO_VALUES).or_insert(what);
        }
    }

    /// Judges a write that began during the partition `number`.
    fn judge_write(&mut self, host: u32, number: u32) {
        let Some(split) = self.split.as_mut().filter(|it| it.number == number) else { return };
        let first = *split.writer.get_or_insert(host);
        if split.apart.contains(&first) != split.apart.contains(&host) {
            self.violations.entry("two sides write").or_insert(format!("hosts {first} and {host}"));
        }
    }
}

impl Users {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.0.lock().expect("whole")
    }

    /// Begins a read on each replica and, less often, a write or a delete. Sometimes a replica
    /// begins several at once.
    pub(super) fn act(&self, deployment: &Deployment, round: u32) {
        let world = &deployment.world;
        for host in 0..deployment.hosts {
            let (Some(node), Some(store)) = (world.node(host), deployment.running(host)) else {
                continue;
            };
            let (latest, keyspace) = (round / 4, store.keyspace("k").expect("a name"));
            let recent = || u64::from(latest.saturating_sub(world.choose(RECENT)));
            // An export repairs its replica, which could hide other defects, so it is rare.
            if world.choose(200) == 0 {
                let users = self.clone();
                node.spawn(async move { _ = users.export(&store, host).await });
            }
            let count = if world.choose(8) == 0 { CONCURRENT_MAX } else { 1 };
            for round in (round * CONCURRENT_MAX..).take(count as usize) {
                // A read repairs what it finds, so few of them read everything.
                let keys = if world.choose(8) == 0 { self.keys() } else { vec![recent()] };
                let (users, reader) = (self.clone(), keyspace.clone());
                match keys[..] {
                    [key] if count > 1 => node.spawn(users.get(reader, host, key)),
                    _ => node.spawn(async move { _ = users.read(&reader, host, keys).await }),
                }
                let (users, key, what) = (self.clone(), recent(), world.choose(8));
                if what < 4 || count > 1 {
                    let keyspace = keyspace.clone();
                    node.spawn(async move {
                        _ = users.write(&keyspace, (key, host, round), what == 0).await;
                    });
                }
            }
        }
    }

    /// Returns the keys of all acknowledged writes and deletes.
    pub(super) fn keys(&self) -> Vec<u64> {
        self.record().acknowledged.keys().copied().collect()
    }

    pub(super) async fn read(
        &self,
        keyspace: &Keyspace,
        host: u32,
        keys: Vec<u64>,
    ) -> Result<(), String> {
        let due = |key: &u64| self.record().acknowledged.get(key).copied();
        let due: Vec<_> = keys.iter().map(due).collect();
        let found = keyspace.documents(keys.clone(), Quorum).await;
        let found = found.map_err(|error| format!("host {host} cannot read: {error}"))?;
        for ((key, due), found) in keys.into_iter().zip(due).zip(found) {
            found.iter().for_each(|found| self.record().judge_value(key, found));
            due.inspect(|due| self.record().judge_read(host, key, *due, found.as_ref()));
        }
        Ok(())
    }

    /// Reads one key with `get`, which concurrent callers do as a group.
    async fn get(self, keyspace: Keyspace, host: u32, key: u64) {
        let due = self.record().acknowledged.get(&key).copied();
        if let (Some(due), Ok(found)) = (due, keyspace.get(key, Quorum).await) {
            self.record().judge_unversioned(
                "a get misses a write",
                host,
                (key, due),
                found.as_ref(),
            );
        }
    }

    pub(super) async fn export(&self, store: &Store, host: u32) -> Result<(), String> {
        let (due, mut backup) = (self.record().acknowledged.clone(), Vec::new());
        store
            .export(&mut backup)
            .await
            .map_err(|why| format!("host {host} cannot export: {why}"))?;
        let exported = BTreeMap::from_iter(documents_in(&backup, "k"));
        for (key, due) in due {
            self.record().judge_unversioned(
                "an export misses a write",
                host,
                (key, due),
                exported.get(&Key::from(key)),
            );
        }
        Ok(())
    }

    /// Writes or deletes a key. The host and the round make the write unique.
    pub(super) async fn write(
        &self,
        keyspace: &Keyspace,
        write @ (key, host, round): (u64, u32, u32),
        is_delete: bool,
    ) -> Result<(), String> {
        let split = self.record().split.as_ref().map(|split| split.number);
        let value = Bytes::from(format!("{round} by {host}"));
        let result = if is_delete {
            self.record().deletes.insert(write, None);
            self.record().deleted_lately.insert(write);
            keyspace.delete(key, Quorum).await
        } else {
            keyspace.put(key, value.clone(), Quorum).await
        };
        let mut record = self.record();
        match &result {
            Ok(chinwag_store::Written { version, .. })
            | Err(WriteError::Replicas { version, .. }) => {
                record.deletes.entry(write).and_modify(|it| *it = Some(*version));
            }
            Err(WriteError::Select(_)) => _ = record.deletes.remove(&write),
            Err(_) => {}
        }
        let written = result.map_err(|error| format!("host {host} cannot write: {error}"))?;
        let version = written.version;
        record.judge_value(key, &Document { version, value: (!is_delete).then_some(value) });
        // The first replica is the writer, which need not be a voter.
        record.holders.extend(written.replicas[1..].iter().map(|id| (host_of(*id), version)));
        if record.acknowledged.get(&key).is_none_or(|latest| latest.version < version) {
            record.acknowledged.insert(key, Acknowledged { version, is_delete });
        }
        split.inspect(|number| record.judge_write(host, *number));
        Ok(())
    }

    /// Notes that `hosts` start, and may have lost their votes or disks before.
    pub(super) fn note_started(&self, hosts: &[u32]) {
        self.record().holders.retain(|(host, _)| !hosts.contains(host));
    }

    /// Notes that `host` starts with an empty disk now.
    pub(super) fn note_empty(&self, host: u32) {
        let record = &mut *self.record();
        record.due_at_ready.insert(host, record.acknowledged.clone());
    }

    /// Judges the disks of the replicas that started empty and have become ready since the last
    /// call. Reading a disk takes no simulated time.
    pub(super) fn judge_ready(&self, deployment: &Deployment, is_ready: fn(&Store, u32) -> bool) {
        let mut record = self.record();
        for host in Vec::from_iter(record.due_at_ready.keys().copied()) {
            if !deployment.running(host).is_some_and(|store| is_ready(&store, host)) {
                continue;
            }
            let held = contents(&deployment.disks.of(id_of(host)));
            for (key, due) in record.due_at_ready.remove(&host).unwrap_or_default() {
                let found = held.get(&("k".to_owned(), Key::from(key)));
                if !record.is_current(key, due, found) {
                    let what = format!("host {host} has {found:?} for key {key} after {due:?}");
                    record.violations.entry("a ready replica lacks a write").or_insert(what);
                }
            }
        }
    }

    /// Notes that these hosts are cut off from all others, or with `None` that no host is.
    pub(super) fn note_split(&self, apart: Option<Vec<u32>>) {
        let mut record = self.record();
        record.splits += 1;
        record.split = apart.map(|apart| Split { number: record.splits, apart, writer: None });
    }

    pub(super) fn note_episode(&self) {
        self.record().deleted_lately.clear();
    }

    /// Stops judging the keys that were deleted in this episode, until they are written again. One
    /// of two stores may have purged the tombstone while the other held the key. A delete that
    /// has failed counts too, unless its version is known to precede the last acknowledged write.
    pub(super) fn excuse_deletes(&self) {
        let Record { acknowledged, deletes, deleted_lately, .. } = &mut *self.record();
        for (&(key, ..), version) in deletes.iter().filter(|(it, _)| deleted_lately.contains(it)) {
            acknowledged.retain(|at, it| *at != key || version.is_some_and(|own| own < it.version));
        }
    }

    /// Drops the findings that a second store explains. All keys are read again afterwards.
    pub(super) fn excuse_findings(&self) {
        let mut record = self.record();
        record.violations.retain(|oracle, _| [MISSES_ITS_OWN, TWO_VALUES].contains(oracle));
        record.due_at_ready.clear();
    }

    /// Returns how many results were judged, or the violations.
    pub(super) fn verdict(&self) -> Result<u64, String> {
        let record = self.record();
        let found = record.violations.iter().map(|(oracle, what)| format!("{oracle}: {what}"));
        let found = found.collect::<Vec<_>>().join("; ");
        if found.is_empty() { Ok(record.judged) } else { Err(found) }
    }
}
