//! [`SiteUsers`]: programs that read and write at `LocalQuorum` and `EachQuorum` on every replica,
//! and the oracles that judge their results. Each write has a key of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::Consistency::{self, EachQuorum, LocalQuorum};
use chinwag::NodeId;
use chinwag_store::{Keyspace, Store};

use super::super::deployment::Deployment;

/// A read asks for the keys of so many latest writes.
const RECENT: usize = 16;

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
    /// The hosts that may have been removed while they were away, or before they had handed over.
    cut_off: BTreeSet<u32>,
    /// The number of results that an oracle has judged.
    judged: u64,
    /// The first finding of each oracle.
    violations: BTreeMap<&'static str, String>,
}

#[derive(Clone, Debug)]
struct Write {
    /// The hosts that acknowledged the write.
    holders: Vec<u32>,
    /// The sites whose majority acknowledged the write.
    sites: BTreeSet<Site>,
    spread: Spread,
}

/// What is known of the copies of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spread {
    /// A majority of each site that acknowledged it has it.
    Majority,
    /// A disorderly change may have left it on a minority.
    Unknown,
    Everywhere,
}

fn keyspace(store: &Store) -> Keyspace {
    store.keyspace("sites").expect("a name")
}

fn host_of(id: NodeId) -> u32 {
    u32::try_from(id.get() - 1).expect("few")
}

impl SiteUsers {
    pub(super) fn new(site: fn(u32) -> Site) -> Self {
        Self { site, record: Arc::default() }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("whole")
    }

    /// Begins a read or a write on each replica that is not leaving.
    pub(super) fn act(&self, deployment: &Deployment) {
        let world = &deployment.world;
        for host in 0..deployment.hosts {
            let node = world.node(host).filter(|node| !node.is_leaving());
            let (Some(node), Some(store)) = (node, deployment.running(host)) else { continue };
            let level = [LocalQuorum, EachQuorum][world.choose(2) as usize];
            let (users, is_write) = (self.clone(), world.choose(2) == 0);
            node.spawn(async move {
                _ = match is_write {
                    true => users.write(&store, host, level).await,
                    false => users.read(&store, host, level).await,
                };
            });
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
    ) -> Result<(), String> {
        let (key, required, was_disorderly) = {
            let mut record = self.record();
            record.next_key += 1;
            (record.next_key, record.required.clone(), record.is_disorderly)
        };
        let written = keyspace(store).put(key, "x", level).await;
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
        let is_orderly = !was_disorderly && !record.is_disorderly;
        let spread = if is_orderly { Spread::Majority } else { Spread::Unknown };
        record.acknowledged.insert(key, Write { holders, sites, spread });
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

    /// Notes that these hosts may be removed without a hand-over.
    pub(super) fn note_cut_off(&self, hosts: &[u32]) {
        self.record().cut_off.extend(hosts);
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
        let mut record = self.record();
        let cut_off = std::mem::take(&mut record.cut_off);
        for key in keys {
            let write = record.acknowledged.remove(key).expect("it was acknowledged");
            record.judged += 1;
            let is_excused = write.spread != Spread::Everywhere
                && write.holders.iter().all(|host| cut_off.contains(host));
            if !lost.contains(key) {
                record.acknowledged.insert(*key, Write { spread: Spread::Everywhere, ..write });
            } else if !is_excused {
                let what = format!("key {key}, {write:?}");
                record.violations.entry("a site's write is lost").or_insert(what);
            }
        }
    }

    /// Returns how many results were judged, or what an oracle has found.
    pub(super) fn verdict(&self) -> Result<u64, String> {
        let record = self.record();
        let found = record.violations.iter().map(|(oracle, what)| format!("{oracle}: {what}"));
        let found = found.collect::<Vec<_>>().join("; ");
        if found.is_empty() { Ok(record.judged) } else { Err(found) }
    }
}
