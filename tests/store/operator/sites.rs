//! [`SiteUsers`]: programs that read and write at `LocalQuorum` and `EachQuorum` on every replica,
//! and the oracles that judge their results. They also write at `None` and `One`, and make
//! backlogs. Each write has a key of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::Consistency::{self, EachQuorum, LocalQuorum, Quorum};
use chinwag::NodeId;
use chinwag_store::{Key, Keyspace, MemoryStorage, Storage, Store};
use futures_lite::future::block_on;

use super::super::deployment::Deployment;

/// The number of latest writes whose keys a read asks for.
const RECENT: usize = 16;

/// The number of documents in a backlog, and the bytes of each.
const BACKLOG: (usize, usize) = (8, 20_000);

type Site = &'static str;

#[derive(Clone)]
pub(super) struct SiteUsers {
    site: fn(u32) -> Site,
    record: Arc<Mutex<Record>>,
}

#[derive(Default)]
struct Record {
    acknowledged: BTreeMap<u64, Write>,
    next_key: u64,
    /// The sites that every `EachQuorum` write must reach.
    required: BTreeSet<Site>,
    /// Whether a site is changing in a way for which the guide promises nothing of local reads.
    is_disorderly: bool,
    /// The keys whose last holder was destroyed, forgotten, or absent for `forget_after`.
    given_up: BTreeSet<u64>,
    /// The number of results that an oracle has judged.
    judged: u64,
    /// The first finding of each oracle.
    violations: BTreeMap<&'static str, String>,
}

#[derive(Clone, Debug)]
struct Write {
    level: Consistency,
    /// The hosts that acknowledged the write, and were not given up since.
    holders: Vec<u32>,
    /// The sites whose majority acknowledged the write.
    sites: BTreeSet<Site>,
    spread: Spread,
}

/// The replicas that are known to hold a write. That decides which reads must see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spread {
    /// A majority holds the write in each site that acknowledged it.
    Majority,
    /// Only a minority may hold the write, because of its level or an unsafe change of its site.
    Unknown,
    Everywhere,
}

fn keyspace(store: &Store) -> Keyspace {
    store.keyspace("sites").expect("a name")
}

/// Returns those of `keys` that are on `disk`.
pub(super) fn keys_on(disk: &MemoryStorage, keys: BTreeSet<u64>) -> BTreeSet<u64> {
    let asked: Vec<Key> = keys.iter().copied().map(Key::from).collect();
    let found = block_on(disk.get("sites", &asked)).expect("infallible");
    keys.into_iter().zip(found).filter_map(|(key, found)| found.map(|_| key)).collect()
}

pub(super) fn host_of(id: NodeId) -> u32 {
    u32::try_from(id.get() - 1).expect("few")
}

impl SiteUsers {
    pub(super) fn new(site: fn(u32) -> Site) -> Self {
        Self { site, record: Arc::default() }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("whole")
    }

    /// Begins a read or a write on each replica.
    pub(super) fn act(&self, deployment: &Deployment, has_sites: bool) {
        let world = &deployment.world;
        for host in 0..deployment.hosts {
            let node = world.node(host);
            let (Some(node), Some(store)) = (node, deployment.running(host)) else { continue };
            if world.choose(8) == 0 {
                let level = [Consistency::None, Consistency::One][world.choose(2) as usize];
                let (users, store) = (self.clone(), store.clone());
                node.spawn(async move { _ = users.write(&store, host, level, 1).await });
            }
            if !has_sites {
                continue;
            }
            let level = [LocalQuorum, EachQuorum][world.choose(2) as usize];
            let (users, is_write) = (self.clone(), world.choose(2) == 0);
            node.spawn(async move {
                _ = match is_write {
                    true => users.write(&store, host, level, 1).await,
                    false => users.read(&store, host, level).await,
                };
            });
        }
    }

    /// Begins the writes of a backlog on `host`.
    pub(super) fn write_much(&self, deployment: &Deployment, host: u32, level: Consistency) {
        let (Some(node), Some(store)) = (deployment.world.node(host), deployment.running(host))
        else {
            return;
        };
        for _ in 0..BACKLOG.0 {
            let (users, store) = (self.clone(), store.clone());
            node.spawn(async move { _ = users.write(&store, host, level, BACKLOG.1).await });
        }
    }

    pub(super) async fn read(
        &self,
        store: &Store,
        host: u32,
        level: Consistency,
    ) -> Result<(), String> {
        let keys: Vec<u64> =
            self.record().acknowledged.keys().rev().take(RECENT).copied().collect();
        let everywhere = self.keys(|write| write.spread == Spread::Everywhere);
        let found = keyspace(store).get_many(keys.clone(), level).await;
        let found = found.map_err(|why| format!("host {host} cannot read at {level:?}: {why}"))?;
        let mut record = self.record();
        for (key, found) in keys.into_iter().zip(found) {
            let Some(write) = record.acknowledged.get(&key).cloned() else { continue };
            let is_asked = level == EachQuorum || write.sites.contains(&(self.site)(host));
            if everywhere.contains(&key) || is_asked && write.spread == Spread::Majority {
                record.judged += 1;
                if found.is_none() {
                    let what = format!("host {host} at {level:?}: key {key}, {write:?}");
                    record.violations.entry("a site's read misses a write").or_insert(what);
                }
            }
        }
        Ok(())
    }

    pub(super) async fn write(
        &self,
        store: &Store,
        host: u32,
        level: Consistency,
        len: usize,
    ) -> Result<(), String> {
        let (key, required, was_disorderly) = {
            let mut record = self.record();
            record.next_key += 1;
            (record.next_key, record.required.clone(), record.is_disorderly)
        };
        let written = keyspace(store).put(key, vec![7; len], level).await;
        let written =
            written.map_err(|why| format!("host {host} cannot write at {level:?}: {why}"))?;
        let holders: Vec<u32> = written.replicas.into_iter().map(host_of).collect();
        let mut record = self.record();
        let mut sites = BTreeSet::from([(self.site)(host)]);
        if level == EachQuorum {
            sites.extend(holders.iter().copied().map(self.site));
            record.judged += 1;
            let skipped = required.intersection(&record.required).find(|it| !sites.contains(*it));
            if let Some(what) = skipped.map(|site| format!("{site} is not among {holders:?}")) {
                record.violations.entry("a site is skipped").or_insert(what);
            }
        }
        let is_orderly =
            matches!(level, LocalQuorum | EachQuorum) && !was_disorderly && !record.is_disorderly;
        let spread = if is_orderly { Spread::Majority } else { Spread::Unknown };
        record.acknowledged.insert(key, Write { level, holders, sites, spread });
        Ok(())
    }

    fn keys(&self, is_wanted: impl Fn(&Write) -> bool) -> Vec<u64> {
        let record = self.record();
        record.acknowledged.iter().filter(|(_, it)| is_wanted(it)).map(|(key, _)| *key).collect()
    }

    /// Notes that a site changes by several voters at once, or during a fault.
    pub(super) fn note_disorder(&self) {
        let mut record = self.record();
        record.is_disorderly = true;
        for write in record.acknowledged.values_mut().filter(|it| it.spread == Spread::Majority) {
            write.spread = Spread::Unknown;
        }
    }

    /// Notes that a site may lose its last voter.
    pub(super) fn note_abandoned(&self, site: Site) {
        self.note_disorder();
        self.record().required.remove(site);
    }

    /// Removes `host` from the acknowledgements. Returns the keys that have none left, and are
    /// neither known to be on every replica nor given up.
    pub(super) fn remove_holder(&self, host: u32) -> BTreeSet<u64> {
        for write in self.record().acknowledged.values_mut() {
            write.holders.retain(|holder| *holder != host);
        }
        let keys = self.keys(|it| it.holders.is_empty() && it.spread != Spread::Everywhere);
        &BTreeSet::from_iter(keys) - &self.record().given_up
    }

    /// Notes that the disk of the host `from` is now in the host `to`.
    pub(super) fn note_moved(&self, from: u32, to: u32) {
        let mut record = self.record();
        let holders = record.acknowledged.values_mut().flat_map(|it| &mut it.holders);
        holders.filter(|holder| **holder == from).for_each(|holder| *holder = to);
    }

    pub(super) fn note_given_up(&self, keys: &BTreeSet<u64>) {
        self.record().given_up.extend(keys);
    }

    /// Drops the violations so far, which a second store explains. Lost writes are judged later.
    pub(super) fn excuse_findings(&self) {
        self.record().violations.clear();
    }

    /// Returns whether the guide allows the loss of `key`. The operator keeps to the limits within
    /// which no `Quorum` write is lost.
    pub(super) fn may_be_lost(&self, key: u64) -> bool {
        let record = self.record();
        record.given_up.contains(&key) && record.acknowledged[&key].level != Quorum
    }

    /// Notes that all changes are over, and that the replicas on `hosts` are the voters.
    pub(super) fn note_order(&self, hosts: &[u32]) {
        let mut record = self.record();
        record.is_disorderly = false;
        record.required = hosts.iter().copied().map(self.site).collect();
    }

    /// Returns the keys of all acknowledged writes.
    pub(super) fn written(&self) -> Vec<u64> {
        self.keys(|_| true)
    }

    /// Returns those of `keys` that one of `stores` lacks.
    pub(super) async fn lacking(keys: &[u64], stores: &[Store]) -> BTreeSet<u64> {
        let mut lacking = BTreeSet::new();
        for store in stores {
            for keys in keys.chunks(1_000) {
                let found = keyspace(store).get_many(keys.to_vec(), Consistency::None).await;
                let found = keys.iter().zip(found.expect("a local read"));
                lacking.extend(found.filter(|(_, it)| it.is_none()).map(|(key, _)| *key));
            }
        }
        lacking
    }

    /// Judges `keys` after the replicas had time to converge. All replicas hold those that are not
    /// `lost`.
    pub(super) fn judge_spread(&self, keys: &[u64], lost: &BTreeSet<u64>) {
        for key in keys {
            let is_excused = self.may_be_lost(*key);
            let mut record = self.record();
            let write = record.acknowledged.remove(key).expect("it was acknowledged");
            record.given_up.remove(key);
            record.judged += 1;
            if !lost.contains(key) {
                record.acknowledged.insert(*key, Write { spread: Spread::Everywhere, ..write });
            } else if !is_excused {
                let what = format!("key {key} at {:?} on {:?}", write.level, write.holders);
                record.violations.entry("a write is lost").or_insert(what);
            }
        }
    }

    /// Returns how many results were judged, or the violations.
    pub(super) fn verdict(&self) -> Result<u64, String> {
        let record = self.record();
        let found = record.violations.iter().map(|(oracle, what)| format!("{oracle}: {what}"));
        let found = found.collect::<Vec<_>>().join("; ");
        if found.is_empty() { Ok(record.judged) } else { Err(found) }
    }
}
