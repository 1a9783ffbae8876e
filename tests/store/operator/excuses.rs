//! Watches for the events after which the guide promises less: a replica is given up, or empty
//! replicas found a second store.
//!
//! A host is *given up* when it is forgotten, is absent for `forget_after`, or loses its disk
//! without a hand-over. The writes that only such hosts hold may be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::View;
use chinwag_sim::secs;
use chinwag_store::ReplicaState::{Left, Ready, Removed};

use super::sites::keys_on;
use super::{HOSTS, LONG, Operator};
use crate::deployment::{Agreement, id_of};
use crate::keeping::FORGETS;

#[derive(Default)]
pub(super) struct Excuses {
    /// The latest time at which each host ran, and all running replicas saw it. A host that is
    /// given up has none until it runs again.
    seen_at: BTreeMap<u32, Duration>,
    /// The hosts that no longer count as holders of writes (see `Operator::give_up`). A host counts
    /// again once all replicas see it as ready, or once its disk is replaced.
    given_up: BTreeSet<u32>,
    /// The origin of the roster on each storage, by the storage's id.
    origins: BTreeMap<u64, u64>,
    /// The origins of the rosters that have lost a merge in this episode.
    merged: BTreeSet<u64>,
}

impl Operator {
    /// Stops counting `host` as a holder of the writes so far. Excuses the loss of those whose last
    /// holder it was, and returns their number.
    pub(super) fn give_up(&self, host: u32) -> usize {
        let Excuses { given_up, seen_at, .. } = &mut *self.excuses.borrow_mut();
        seen_at.remove(&host);
        given_up.insert(host);
        let disk = |host: u32| self.deployment.disks.of(id_of(host));
        let mut keys = keys_on(&disk(host), self.site_users.remove_holder(host));
        for holder in (0..self.unused.get()).filter(|it| !given_up.contains(it)) {
            keys = &keys - &keys_on(&disk(holder), keys.clone());
        }
        self.site_users.note_given_up(&keys);
        keys.len()
    }

    /// Replaces the disk of `host` by an empty one, which is a holder from its first write. After a
    /// hand-over, this excuses no loss.
    pub(super) fn destroy(&self, host: u32) {
        if self.has_handed_over(host) {
            self.site_users.remove_holder(host);
        } else {
            self.give_up(host);
        }
        self.deployment.disks.lose(id_of(host));
        self.excuses.borrow_mut().given_up.remove(&host);
    }

    /// Returns how often replicas have warned of forgetting `host`.
    pub(super) fn warnings_about(&self, host: u32) -> usize {
        let text = format!("replica {} {FORGETS}", id_of(host));
        (0..HOSTS).map(|at| self.log.of(id_of(at).get(), &text).len()).sum()
    }

    /// Returns the hosts whose hand-over is pending for any running replica.
    pub(super) fn pending(&self) -> Vec<u32> {
        let stores = (0..HOSTS).filter_map(|host| self.deployment.running(host));
        let ids: BTreeSet<_> = stores.flat_map(|store| store.pending_hand_overs()).collect();
        (0..HOSTS).filter(|host| ids.contains(&id_of(*host))).collect()
    }

    /// Returns whether the store says that the disk of `host` can be deleted.
    fn has_handed_over(&self, host: u32) -> bool {
        let has_left = |at| matches!(self.deployment.state(at, host), Some(Left | Removed));
        (0..HOSTS).any(has_left) && !self.pending().contains(&host)
    }

    /// Gives up each host that some replica may not have seen for `forget_after`. A host that has
    /// handed over is not given up, because that would excuse the losses of a faulty hand-over.
    pub(super) fn watch_absences(&self) {
        let (deployment, now) = (&self.deployment, self.deployment.world.now());
        let view = |host: &u32| Some((*host, deployment.running(*host)?.replicas()));
        let views: Vec<_> = self.replicas.borrow().iter().filter_map(view).collect();
        for host in 0..self.unused.get() {
            let runs = deployment.running(host).is_some();
            let mut excuses = self.excuses.borrow_mut();
            if !runs && excuses.given_up.contains(&host) && !excuses.seen_at.contains_key(&host) {
                continue;
            }
            if runs && views.iter().all(|(at, live)| *at == host || live.contains(&id_of(host))) {
                excuses.seen_at.insert(host, now);
            }
            // This runs twice a second, and must not come later than the store's own timer.
            let is_overdue = now + secs(1) >= *excuses.seen_at.entry(host).or_insert(now) + LONG;
            let is_given_up = excuses.given_up.contains(&host);
            let counts_it = |at: &u32| deployment.state(*at, host) == Some(Ready);
            if is_given_up
                && deployment.is_ready(host)
                && self.replicas.borrow().iter().all(counts_it)
            {
                excuses.given_up.remove(&host);
            } else if is_overdue && (runs || !self.has_handed_over(host)) {
                drop(excuses);
                self.give_up(host);
            }
        }
    }

    /// Detects the start of a merge: a replica saves a roster with another origin than its last.
    pub(super) fn watch_merges(&self) {
        let mut excuses = self.excuses.borrow_mut();
        for mark in self.deployment.take_saved_rosters() {
            let mark = View::<Agreement>::new(mark).expect("the layout of the releases");
            let origin = mark.roster.origin.to_native();
            let before = excuses.origins.insert(mark.storage.to_native(), origin).unwrap_or(0);
            let has_lost = before != 0 && before != origin && self.may_split.get();
            if has_lost && excuses.merged.insert(before) {
                self.note("a merge has begun");
                self.users.excuse_deletes();
            }
        }
    }

    /// Returns whether two stores have merged in this episode, and then excuses its stale reads.
    pub(super) fn excuse_second_store(&self) -> bool {
        self.watch_merges();
        let has_merged = !std::mem::take(&mut self.excuses.borrow_mut().merged).is_empty();
        if has_merged {
            self.users.excuse_findings();
            self.site_users.excuse_findings();
        }
        has_merged
    }
}
