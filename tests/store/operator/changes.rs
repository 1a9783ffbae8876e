//! The changes that the operator makes, each as the guide describes it.

use std::collections::BTreeSet;

use chinwag::{Consistency, NodeId};
use chinwag_sim::{millis, secs};
use chinwag_store::{ReplicaState, Store};
use chinwag_tests::wait::holds_by;
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

use super::super::cluster::contents;
use super::super::deployment::{End, id_of};
use super::deaths::DEATHS;
use super::sites::host_of;
use super::{HOSTS, LONG, Operator, REPLICAS_MAX, Size};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    Rollout,
    ScaleOut,
    /// Empty replicas start while they are cut off, and found a second store if they may.
    StartApart,
    ScaleIn,
    Retire,
    /// Replicas are stopped and forgotten, one after the other.
    Forget,
    RestartAll,
    /// All replicas start without their volumes, and later with them.
    StartWithoutVolumes,
    EmptyDisk,
    /// A host dies, and a new one is added to its site.
    ReplaceHost,
    /// Several hosts are replaced in turn, and none is forgotten.
    RepeatedDeaths,
    /// A new replica dies or is cut off while it joins, and returns later.
    InterruptedJoin,
    /// All disks move to nodes with new ids, and the old ids are forgotten.
    NewIds,
    /// Half of the hosts or more die at once, and are forgotten on one replica.
    LoseMajority,
    LongAbsence,
    /// The replicas of a site leave in turn. After tombstones could have been purged, they return
    /// or are forgotten.
    StopSite,
    /// A replica restarts on a copy of its disk from before a purge.
    RestoreVolume,
}

impl Change {
    /// The number of changes that a usual run draws from.
    pub(super) const KINDS: usize = 15;

    /// Returns whether the change starts replicas that have no data.
    pub(super) const fn has_empty_disks(self) -> bool {
        use Change::{EmptyDisk, LongAbsence, ReplaceHost, Rollout, ScaleOut, StartApart};
        matches!(self, Rollout | ScaleOut | StartApart | EmptyDisk | ReplaceHost | LongAbsence)
            || matches!(self, Self::RepeatedDeaths | Self::InterruptedJoin)
    }
}

impl Operator {
    /// Returns the changes that are possible now.
    pub(super) fn changes(&self) -> Vec<Change> {
        let (count, unused) = (self.count(), (HOSTS - self.unused.get()) as usize);
        let sites: BTreeSet<_> = self.replicas.borrow().iter().copied().map(self.site).collect();
        let changes = [
            (Change::RestartAll, true),
            (Change::StartWithoutVolumes, self.size == Size::Unmounted),
            (Change::EmptyDisk, count >= 2),
            (Change::LongAbsence, count >= 3 && unused > 0),
            (Change::ReplaceHost, count >= 3 && unused >= 5),
            (Change::RepeatedDeaths, count >= 3 && unused >= DEATHS),
            (Change::InterruptedJoin, count < REPLICAS_MAX && unused > 0),
            (Change::Rollout, unused >= count),
            (Change::NewIds, unused >= count),
            (Change::ScaleOut, count < REPLICAS_MAX && unused >= 4),
            (Change::StartApart, count <= REPLICAS_MAX && unused >= 4),
            (Change::StartApart, count <= 4 && unused >= 4),
            (Change::ScaleIn, count > 3),
            (Change::RestoreVolume, self.size == Size::OldVolumes),
            (Change::Retire, count > self.fewest),
            (Change::Forget, count > self.fewest),
            (Change::LoseMajority, count >= 2 * self.fewest),
            // `StopSite` has extra weight, because only half of the runs have several sites.
            (Change::StopSite, sites.len() > 1),
            (Change::StopSite, sites.len() > 1),
            (Change::StopSite, sites.len() > 1),
        ];
        changes.into_iter().filter(|(_, is_possible)| *is_possible).map(|(it, _)| it).collect()
    }

    pub(super) async fn make(&self, change: Change) {
        let end = self.draw(&[End::Leave, End::Crash]);
        self.pause(&[0, 1_000, 3_000, 3_000]).await;
        if !self.is_calm.get() && (change, end) != (Change::RestartAll, End::Crash) {
            self.site_users.note_disorder();
        }
        let spare = self.count().saturating_sub(self.fewest);
        match change {
            Change::Rollout => {
                // Each pace is `(surge, unavailable)`. Stopping a replica before its successor is
                // ready needs at least three voters.
                let paces = [(1, 0), (2, 0), (0, 1), (2, 1)];
                self.roll(self.draw(&paces[..if self.count() < 3 { 2 } else { 4 }])).await;
            }
            Change::ScaleOut => {
                let count = self.draw(&[1, 2, 4]).min(REPLICAS_MAX - self.count());
                self.add(count).await;
            }
            Change::StartApart => self.start_apart().await,
            Change::ScaleIn => {
                let hosts = self.some(self.draw(&[1, 2, 4]).min(self.count() - 3));
                self.stop(&hosts, End::Leave).await;
            }
            Change::Retire => {
                let hosts = self.some(self.draw(&[1, 2, 3]).min(spare));
                self.note_departure(&hosts);
                join_all(hosts.into_iter().map(|host| self.retire(host))).await;
            }
            Change::Forget => self.shrink(self.draw(&[1, 2, REPLICAS_MAX]).min(spare), end).await,
            Change::RestartAll => self.restart_all(end).await,
            Change::StartWithoutVolumes => self.start_without_volumes().await,
            Change::EmptyDisk => self.empty_disk(self.some(1)[0], end).await,
            Change::ReplaceHost => self.replace_host(self.some(1)[0]).await,
            Change::RepeatedDeaths => self.lose_hosts_repeatedly().await,
            Change::InterruptedJoin if end != End::Crash || self.size == Size::NewWriters => {
                self.cut_off_new_writer().await;
            }
            Change::InterruptedJoin => self.interrupt_join().await,
            Change::NewIds => self.change_ids().await,
            Change::LoseMajority => {
                self.lose_majority(self.draw(&[self.count().div_ceil(2), spare])).await;
            }
            Change::LongAbsence => self.stop_for_long(end).await,
            Change::StopSite => self.stop_site().await,
            Change::RestoreVolume => self.restore_volume(self.some(1)[0], end).await,
        }
    }

    /// Replaces every replica by one with a new id.
    async fn roll(&self, (surge, unavailable): (usize, usize)) {
        for old in self.some(self.count()).chunks(surge + unavailable) {
            let (first, rest) = old.split_at(unavailable.min(old.len()));
            let new = (self.unused.get()..).take(old.len());
            self.note_changing(&first.iter().copied().chain(new).collect::<Vec<_>>());
            zip(self.stop(first, End::Leave), self.add(old.len())).await;
            if !self.are_ready().await {
                return;
            }
            self.stop(rest, End::Leave).await;
        }
    }

    /// Starts empty replicas behind a partition. A larger store begins with a higher roster number,
    /// so the empty store can win the merge.
    async fn start_apart(&self) {
        let count = self.draw(&[1, 2, 3, 4, 4]).min(REPLICAS_MAX + 2 - self.count());
        let (hosts, time) = (Vec::from_iter((self.unused.get()..).take(count)), secs(14));
        self.site_users.note_disorder();
        self.deployment.split(&hosts, time);
        self.add(count).await;
        self.deployment.world.run_for(time).await;
    }

    /// Cuts a new replica off once it has met the store. It takes a put below `Quorum`, and a voter
    /// deletes that key soon enough to purge the tombstone before the replica is back.
    async fn cut_off_new_writer(&self) {
        let deployment = &self.deployment;
        let voter = self.some(1)[0];
        let host = self.unused.get();
        // Pause the users. Their writes would make the new replica known to the voters before it is
        // cut off.
        self.are_users_paused.set(true);
        self.site_users.note_disorder();
        self.add(1).await;
        let has_met = || deployment.state(host, voter) == Some(ReplicaState::Ready);
        let deadline = deployment.world.now() + secs(5);
        let _may_fail = holds_by(&deployment.world, deadline, millis(2), async || has_met()).await;
        self.pause(&[0, 5, 20, 100]).await;
        self.are_users_paused.set(false);
        if !has_met() {
            return;
        }
        let key = u64::from(host) << 32;
        let level = self.draw(&[Consistency::None, Consistency::One]);
        self.note(&format!("{host} is cut off, and puts {key} at {level:?}"));
        deployment.split(&[host], secs(30));
        let keyspace = deployment.keyspace(host);
        let put = async move { _ = keyspace.put(key, "cut off", level).await };
        deployment.world.node(host).expect("it runs").spawn(put);
        self.pause(&[5_000]).await;
        if deployment.running(voter).is_some() {
            let keyspace = deployment.keyspace(voter);
            let users = self.users.clone();
            let delete = async move { _ = users.write(&keyspace, (key, voter, 0), true).await };
            deployment.world.node(voter).expect("it runs").spawn(delete);
        }
        self.pause(&[25_000]).await;
    }

    /// Stops and forgets `count` replicas, each after the one before it is removed.
    async fn shrink(&self, count: usize, end: End) {
        let hosts = self.some(count);
        if end == End::Crash {
            self.note_changing(&hosts);
        }
        for host in hosts {
            self.stop(&[host], end).await;
            if !self.forget_stopped(self.some(1)[0], self.is_connected.get()).await {
                return;
            }
        }
    }

    /// Forgets all stopped voters on the host `survivor`, and returns whether they are removed
    /// in time. With `has_majority`, they must be removed as soon as the calls have succeeded.
    async fn forget_stopped(&self, survivor: u32, has_majority: bool) -> bool {
        let until = self.deployment.world.now() + 5 * LONG;
        let stopped =
            |ids: Vec<NodeId>| Vec::from_iter(ids.into_iter().filter(|it| !self.is_replica(*it)));
        while self.deployment.world.now() < until {
            let store = self.deployment.running(survivor);
            if let Some(store) = store.filter(|store| stopped(store.replicas()).is_empty()) {
                let (absent, mut has_succeeded) = (stopped(store.missing()), true);
                if absent.is_empty() {
                    return true;
                }
                self.note(&format!("forget {absent:?} on host {survivor}"));
                for id in absent {
                    has_succeeded &= self.forget(&store, host_of(id)).await;
                }
                if has_majority && has_succeeded {
                    if !stopped(store.missing()).is_empty() {
                        self.fail("forget returns early: the voter is not removed");
                    }
                    return true;
                }
            }
            self.pause(&[1_000]).await;
        }
        false
    }

    /// Forgets `host` on `store`, and returns whether the call has succeeded.
    async fn forget(&self, store: &Store, host: u32) -> bool {
        let (is_loss, warnings) = (self.give_up(host) > 0, self.warnings_about(host));
        let has_succeeded = store.forget(id_of(host)).await.is_ok();
        if is_loss
            && has_succeeded
            && self.is_connected.get()
            && self.warnings_about(host) == warnings
        {
            self.fail(&format!("a loss is not named: host {host} had writes of its own"));
        }
        has_succeeded
    }

    /// Forgets or starts each stopped replica whose hand-over is pending, or leaves it to
    /// `forget_after`.
    pub(super) async fn settle_hand_overs(&self) {
        for host in self.pending().into_iter().filter(|host| !self.is_replica(id_of(*host))) {
            match self.deployment.world.choose(8) {
                0..3 if self.count() < REPLICAS_MAX => {
                    // Sometimes wait long enough that a premature purge would happen.
                    self.pause(&[0, 9_000]).await;
                    self.site_users.note_disorder();
                    self.start(&[host]).await;
                }
                0..7 => {
                    self.note(&format!("forget {host}"));
                    let survivor = self.deployment.store(self.replicas.borrow()[0]);
                    self.forget(&survivor, host).await;
                }
                _ => {}
            }
        }
    }

    async fn restart_all(&self, end: End) {
        let replicas = self.some(self.count());
        if end == End::Leave {
            self.note_departure(&replicas);
        }
        for hosts in replicas.chunks(self.draw(&[1, 2, usize::MAX])) {
            self.note(&format!("{end:?} {hosts:?}"));
            self.deployment.down(hosts.iter().copied(), end).await;
            self.pause(&[0, 700]).await;
        }
        for host in self.some(self.count()) {
            self.note(&format!("start {host}"));
            self.deployment.up([host]).await;
            self.pause(&[0, 500, 3_000]).await;
        }
    }

    async fn start_without_volumes(&self) {
        let deployment = &self.deployment;
        let hosts = self.some(self.count());

        self.note("start without volumes");
        deployment.down(hosts.iter().copied(), End::Crash).await;
        hosts.iter().for_each(|host| deployment.unmount(*host));
        deployment.up(hosts.iter().copied()).await;

        let is_ready = |host: &u32| deployment.running(*host).is_some_and(|it| it.is_ready());
        if deployment.within(secs(self.draw(&[3, 12])), || hosts.iter().any(is_ready)).await {
            self.fail("an empty store is ready");
        }

        self.note("start with volumes");
        deployment.down(hosts.iter().copied(), End::Crash).await;
        hosts.iter().for_each(|host| deployment.mount(*host));
        deployment.up(hosts).await;
    }

    pub(super) async fn empty_disk(&self, host: u32, end: End) {
        self.deployment.within(2 * LONG, || self.is_whole()).await;
        self.stop(&[host], end).await;
        self.note(&format!("empty {host}"));
        self.destroy(host);
        self.users.note_empty(host);
        self.start(&[host]).await;
    }

    pub(super) async fn replace_host(&self, host: u32) {
        self.deployment.within(2 * LONG, || self.is_whole()).await;
        self.stop(&[host], End::Crash).await;
        self.pause(&[0, 3_000, 10_000]).await;
        while (self.site)(self.unused.get()) != (self.site)(host) {
            self.unused.set(self.unused.get() + 1);
        }
        self.add(1).await;
    }

    async fn change_ids(&self) {
        let old = self.some(self.count());
        self.stop(&old, End::Crash).await;
        for (from, to) in old.iter().zip(self.unused.get()..) {
            self.deployment.move_disk(*from, to);
            self.site_users.note_moved(*from, to);
        }
        self.add(old.len()).await;
        let survivor = self.some(1)[0];
        let sees_all = || {
            self.deployment.running(survivor).is_some_and(|it| it.replicas().len() + 1 == old.len())
        };
        self.deployment.until(2 * LONG, "the new ids see each other", sees_all).await;
        self.forget_stopped(survivor, false).await;
    }

    /// Lets `count` hosts die once all replicas have all writes, so that none may be lost.
    async fn lose_majority(&self, count: usize) {
        let (deployment, replicas) = (&self.deployment, self.replicas.borrow().clone());
        self.are_users_paused.set(true);
        // A write waits up to one timeout for enough replicas, and another for their answers.
        self.pause(&[4_100]).await;
        let digests = |host: &u32| deployment.running(*host).map(|store| store.digests());
        let are_equal = || {
            let first = digests(&replicas[0]);
            first.is_some() && replicas.iter().all(|host| digests(host) == first)
        };
        deployment.until(3 * LONG, "the replicas converge", are_equal).await;
        self.stop(&self.some(count), End::Crash).await;
        self.are_users_paused.set(false);
        self.forget_stopped(self.some(1)[0], false).await;
    }

    async fn stop_for_long(&self, end: End) {
        let hosts = self.some(self.draw(&[1, 2]).min((self.count() - 1) / 2));
        self.stop(&hosts, end).await;
        self.deployment.world.run_for(LONG + secs(15)).await;
        let count = self.draw(&[0, 1]);
        let new = (self.unused.get()..).take(count);
        self.note_changing(&hosts.iter().copied().chain(new).collect::<Vec<_>>());
        self.add(count).await;
        self.start(&hosts).await;
    }

    async fn stop_site(&self) {
        let mut hosts = self.some(self.count());
        let site = (self.site)(hosts[0]);
        hosts.retain(|host| (self.site)(*host) == site);
        // The site's last voter keeps its vote if the other sites' voters still form a majority.
        let is_kept = self.is_calm.get() && self.is_whole() && self.count() - hosts.len() >= 2;
        if !is_kept {
            self.site_users.note_abandoned(site);
        }
        for &host in &hosts {
            self.note(&format!("Leave {host} of {site}"));
            self.take_out(&[host]);
            self.deployment.down([host], End::Leave).await;
        }
        // A further leave can cost the stopped site its last vote.
        if !is_kept && self.draw(&[true, false]) {
            let other = self.some(1);
            self.stop(&other, End::Leave).await;
            self.start(&other).await;
        }
        self.pause(&[12_000]).await;
        if is_kept {
            let host = self.some(1)[0];
            if let Err(why) = self.retrying(secs(8), async || self.uses_quorum(host).await).await {
                self.fail(&format!("a leave ends the majority: {why}"));
            }
            if self.draw(&[true, false, false]) {
                self.site_users.note_abandoned(site);
                self.forget_stopped(host, true).await;
                return;
            }
        }
        self.start(&hosts).await;
    }

    pub(super) async fn add(&self, count: usize) {
        let hosts: Vec<u32> = (self.unused.get()..).take(count).collect();
        self.unused.set(self.unused.get() + u32::try_from(count).expect("few"));
        let is_empty = |host: &&u32| contents(&self.deployment.disks.of(id_of(**host))).is_empty();
        hosts.iter().filter(is_empty).for_each(|host| self.users.note_empty(*host));
        self.start(&hosts).await;
    }

    pub(super) async fn start(&self, hosts: &[u32]) {
        self.note(&format!("start {hosts:?}"));
        self.note_changing(hosts);
        self.users.note_started(hosts);
        self.replicas.borrow_mut().extend(hosts);
        self.deployment.up(hosts.iter().copied()).await;
    }

    pub(super) async fn stop(&self, hosts: &[u32], end: End) {
        self.note(&format!("{end:?} {hosts:?}"));
        self.note_departure(hosts);
        self.take_out(hosts);
        self.deployment.down(hosts.iter().copied(), end).await;
    }

    /// Retires a replica. It stays if a power cut or a long wait ends the call.
    pub(super) async fn retire(&self, host: u32) {
        let Some(store) = self.deployment.running(host) else { return };
        let node = self.deployment.world.node(host).expect("it runs");
        self.note(&format!("retire {host}"));
        let given_up = node.sleep(secs(20));
        node.spawn(async move { or(async { _ = store.retire().await }, given_up).await });
        let (epoch, world) = (node.epoch(), &self.deployment.world);
        drop(node);
        self.deployment.within(secs(21), || self.deployment.running(host).is_none()).await;
        let is_same_run = world.node(host).is_some_and(|node| node.epoch() == epoch);
        if is_same_run && self.deployment.running(host).is_none() {
            self.take_out(&[host]);
            self.deployment.down([host], End::Crash).await;
        }
    }

    fn take_out(&self, hosts: &[u32]) {
        self.replicas.borrow_mut().retain(|host| !hosts.contains(host));
    }

    /// Returns whether no replica counts a voter that is stopped for good.
    pub(super) fn is_whole(&self) -> bool {
        let mut stores = (0..HOSTS).filter_map(|host| self.deployment.running(host));
        stores.all(|store| store.missing().iter().all(|it| self.is_replica(*it)))
    }

    /// Informs the oracles if two of `hosts`, which change at once, are in one site.
    fn note_changing(&self, hosts: &[u32]) {
        if BTreeSet::from_iter(hosts.iter().copied().map(self.site)).len() < hosts.len() {
            self.site_users.note_disorder();
        }
    }

    /// Informs the oracles of each site that has no ready replica once `hosts` have departed.
    pub(super) fn note_departure(&self, hosts: &[u32]) {
        self.note_changing(hosts);
        let mut staying = self.replicas.borrow().clone();
        staying.retain(|host| !hosts.contains(host) && self.deployment.is_ready(*host));
        for site in hosts.iter().copied().map(self.site) {
            if staying.iter().all(|host| (self.site)(*host) != site) {
                self.site_users.note_abandoned(site);
            }
        }
    }
}
