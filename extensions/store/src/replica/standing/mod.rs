//! [`ReplicaStanding`]: the replica's own saved state, and what it has heard from the other
//! replicas.
//!
//! The saved state has the roster, the purge participants, the ledger and the progress of joining.
//! It survives a restart. A peer's *report* is its latest summary and ledger. Reports are only in
//! memory, as are the peers' clock readings, round trips and receipts.
//!
//! A report is true only of the process that sent it. Suppose that C tells A that it is a ready
//! voter, and then restarts with an empty disk. If A kept that report, it would take the new
//! process for a voter that has the documents.
//!
//! So each report is stored with the *epoch* of its sender, which names one run of that node. The
//! rules in `roster` decide from a `ReplicaSet`, which is built anew for each question from the
//! saved state, the live members and their valid reports. A task that waits for another answer is
//! woken by [`ReplicaStanding::notify_change`].
//!
//! The [glossary](crate::glossary) defines the other terms.
//!
//! # Invariants
//!
//! - `state` is durable: a change is saved before any task sees it (PROTOCOL.md §6.1.4). Once the
//!   replica is open, only an [`Amendment`](amendment::Amendment) changes it, one at a time.
//! - The waiting tasks are woken by each change of the state, and by each report of a live peer.
//! - A peer's report is void once the membership shows another run of that peer.
//! - Sequence numbers only rise, and a ready replica stays ready.
//!
//! # Order of locks
//!
//! 1. `saving`, which is held across `await`s, unlike all others.
//! 2. `is_advertised`, or `heard`.
//! 3. `state`, `clocks`, `round_trips`, `receipts`, `compared_at`, `awaited`, or a lock of the
//!    disk. No other lock is taken while one of these is held.

mod amendment;
mod loading;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::cluster::WeakNode;
use chinwag::error::MetadataError;
use chinwag::extension::{Existence, NodeExt, Permission, Permit};
use chinwag::protocol::time::{Instant, WallTime};
use chinwag::{Bytes, Node, NodeId, Timestamp};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::disk::Disk;
use super::error::{Failure, WriteError};
use super::wire::{PurgeToken, RawFreshness, Seqno};
use super::{condition, members};
use crate::model::config::StoreConfig;
use crate::model::limits::CLOCK_LAST;
use crate::model::{Logged, lock};
use crate::roster::clocks::Clocks;
use crate::roster::founding::Stance;
use crate::roster::ledger::{PeerLedger, RawLedger};
use crate::roster::old_copy::ComparedAt;
use crate::roster::receipts::Receipts;
use crate::roster::replica_set::{PeerReport, ReplicaSet};
use crate::roster::state::SavedState;
use crate::roster::summary::{Phase, ReplicaSummary};
use crate::roster::{join, registry, vetting};
use crate::storage::any::StorageError;

pub(super) use loading::load;

/// A replica's saved state, and the reports of the other replicas.
pub(crate) struct ReplicaStanding {
    me: NodeId,
    node: WeakNode,
    config: StoreConfig,
    /// The permission to found a new store, which an operator may have to give.
    pub(crate) permit: Permit,
    /// Whether this replica has founded a new store since it started.
    has_founded: AtomicBool,
    disk: Arc<Disk>,
    /// The state as it was last saved.
    state: Mutex<Arc<SavedState>>,
    /// The lock held while `state` is changed and saved. The flag says that the stored marks may
    /// differ from `state`: it is true from the start of a save until a save succeeds.
    saving: tokio::sync::Mutex<bool>,
    /// The latest report of each other replica.
    heard: Mutex<BTreeMap<NodeId, PeerReport>>,
    clocks: Mutex<Clocks>,
    /// The shortest time in which each other replica has answered a request for its roots.
    round_trips: Mutex<BTreeMap<NodeId, Duration>>,
    receipts: Mutex<Receipts>,
    compared_at: Mutex<ComparedAt>,
    /// The count of the latest sequence number.
    seqnos: AtomicU64,
    is_ready: AtomicBool,
    /// The voters with which the replica has yet to catch up. They are named to the operator.
    awaited: Mutex<BTreeSet<NodeId>>,
    /// Whether the node's metadata should have the entry `store`.
    is_advertised: Mutex<bool>,
    /// Set once the log has warned that the entry `store` does not fit into the node's metadata.
    is_entry_reported: Logged,
    /// Set once the wrong wall clock has been logged, so that the warning is not repeated.
    is_clock_reported: Logged,
    change: Notify,
}

impl ReplicaStanding {
    /// Creates the standing from the `state` that [`load`] has returned. Sequence numbers start
    /// after `seqnos`.
    pub(super) fn new(
        node: &Node,
        disk: Arc<Disk>,
        config: StoreConfig,
        state: SavedState,
        seqnos: u64,
    ) -> Self {
        let is_single = config.counted_min() <= 1;
        Self {
            me: node.id(),
            node: node.downgrade(),
            config,
            permit: Permit::new(node, condition::NAME.into(), config.may_found, is_single),
            has_founded: AtomicBool::new(false),
            disk,
            state: Mutex::new(Arc::new(state)),
            saving: tokio::sync::Mutex::new(false),
            heard: Mutex::default(),
            clocks: Mutex::default(),
            round_trips: Mutex::default(),
            receipts: Mutex::default(),
            compared_at: Mutex::default(),
            seqnos: AtomicU64::new(seqnos),
            is_ready: AtomicBool::new(false),
            awaited: Mutex::default(),
            is_advertised: Mutex::default(),
            is_entry_reported: Logged::default(),
            is_clock_reported: Logged::default(),
            change: Notify::new(),
        }
    }

    // ---- the saved state ----

    /// Begins and saves the session of this start, as [`SavedState::handle_start`] describes.
    /// `latest_write` is the greatest stamp of the replica's own stored documents.
    pub(super) async fn begin_session(
        &self,
        node: &Node,
        latest_write: Timestamp,
    ) -> Result<(), StorageError> {
        let mut state = SavedState::clone(&self.state());
        state.handle_start(Timestamp::at(node.now().wall), latest_write);

        // Going through `Disk::call` also finds out, before the first write of a document, whether
        // the storage makes its callers wait.
        let mark = state.registry.to_mark(state.ledger.watermark);
        self.disk.call(|storage| storage.save_mark(registry::MARK, mark)).await?;

        *lock(&self.state) = Arc::new(state);
        Ok(())
    }

    /// Returns the state as it was last saved.
    pub(crate) fn state(&self) -> Arc<SavedState> {
        lock(&self.state).clone()
    }

    pub(crate) fn is_joining(&self) -> bool {
        lock(&self.state).join.is_joining
    }

    pub(super) fn is_new(&self) -> bool {
        lock(&self.state).is_new()
    }

    /// Tests the storage by saving a mark again, unchanged. Returns the time that the storage took.
    pub(super) async fn probe_storage(&self) -> Result<Duration, StorageError> {
        // Without the lock, this could overwrite a newer mark that an amendment has just saved.
        let _saving = self.saving.lock().await;
        let began = self.disk.runtime().now().mono;

        let storage = self.disk.storage()?;
        let save = storage.save_mark(join::MARK, self.state().join.to_mark());
        self.disk.tracked(1, save).await?;
        drop(storage);

        Ok(self.disk.runtime().now().mono.since(began))
    }

    /// Saves the mark of [`vetting`], which shows that a joining replica has had the `LocalQuorum`
    /// writes of its data centre. An empty mark voids an earlier one.
    pub(crate) async fn save_vetting(&self, mark: Bytes) -> Result<(), StorageError> {
        self.disk.save_mark(vetting::MARK, mark).await
    }

    /// Returns the mark of [`vetting`], which is empty if there is none.
    pub(crate) async fn load_vetting(&self) -> Result<Bytes, StorageError> {
        let mark = self.disk.call(|storage| storage.load_mark(vetting::MARK)).await?;
        Ok(mark.unwrap_or_default())
    }

    /// Wakes the tasks that wait for a change of the state or of the live replicas.
    pub(crate) fn notify_change(&self) {
        self.change.notify_waiters();
    }

    /// Returns a future that completes after the next [`Self::notify_change`], even if the future
    /// is first polled after that call.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.change.notified()
    }

    // ---- founding ----

    /// Returns the facts that decide whether this replica may found a new store.
    pub(crate) fn stance(&self) -> Stance {
        Stance { permission: self.permit.permission(), is_in_memory: self.config.is_in_memory }
    }

    pub(crate) fn note_founding(&self) {
        self.has_founded.store(true, Ordering::Release);
    }

    /// Returns whether the replica knows of no store, has created one in this run, or has met an
    /// existing one.
    pub(crate) fn existence(&self) -> Result<Existence, Failure> {
        // A lone replica that needs no permit serves already, and founds the store with its first
        // write. So its store does not count as missing, unless an operator has asked for one.
        let is_granted = self.permit.permission() == Permission::Granted;
        if self.replicas(|set| set.lacks_store() && (is_granted || !set.is_alone()))? {
            return Ok(Existence::Missing);
        }

        let has_founded = self.has_founded.load(Ordering::Acquire);
        Ok(if has_founded { Existence::Founded } else { Existence::Found })
    }

    /// Returns the reason to wait, if the replica has found no store and awaits a permit.
    pub(crate) fn missing_permit(&self) -> Option<String> {
        if !self.replicas(|replicas| replicas.awaits_permit()).ok()? {
            return None;
        }
        Some(format!("it has not found the store; {}", Permit::ADVICE))
    }

    // ---- readiness ----

    /// Returns whether the replica has caught up with its peers at least once since it started.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    pub(super) fn note_ready(&self) {
        self.is_ready.store(true, Ordering::Release);
    }

    /// Sets the voters that [`Self::reason_to_wait`] names.
    pub(crate) fn set_awaited(&self, voters: BTreeSet<NodeId>) {
        *lock(&self.awaited) = voters;
    }

    /// Returns the text that tells an operator why the replica is not ready, and what to do.
    pub(super) fn reason_to_wait(&self) -> String {
        // A replica without a store has no voters to name, so these two reasons come first.
        if self.config.may_found == Some(false) && !self.state().roster().exists() {
            let reason = "it has not found the store, and `may_found` is off";
            return format!("{reason}; start a replica that has the data, or one that may found");
        }
        if let Some(reason) = self.missing_permit() {
            return reason;
        }

        let mut reason = self.describe_awaited();
        for remedy in self.replicas(|replicas| replicas.remedies()).unwrap_or_default() {
            reason += "; ";
            reason += remedy;
        }
        reason
    }

    /// Returns the text that names the voters with which the replica has yet to catch up.
    fn describe_awaited(&self) -> String {
        let reason = "it has not caught up with a majority of the replicas";
        let awaited = Vec::from_iter(lock(&self.awaited).iter().map(NodeId::to_string));
        if awaited.is_empty() {
            return reason.to_owned();
        }

        let state = self.state();
        let others = state.roster().ids().filter(|id| *id != self.me);
        let others = Vec::from_iter(others.map(|id| id.to_string())).join(", ");
        format!("{reason}: of the voters {others}, it waits for {}", awaited.join(", "))
    }

    // ---- reports to other replicas ----

    /// Returns the current summary, the header that tells a message's receiver this replica's
    /// phase, storage, roster and list of participants.
    pub(crate) fn summary(&self) -> ReplicaSummary {
        let stance = self.stance();
        let state = lock(&self.state);
        let phase = if self.is_ready() { Phase::Ready } else { Phase::Behind };
        state.summary(phase, stance)
    }

    /// Returns the ledger in wire form, and the value of the header `store` to send with it.
    pub(crate) fn ledger(&self) -> Result<(RawLedger, Vec<u8>), Failure> {
        let state = self.state();
        let raw = state.ledger.to_raw(self.disk.node()?.now().wall);
        Ok((raw, state.ledger.header(state.join.is_joining)))
    }

    /// Returns a new sequence number and the replica's generation, for an outgoing message with
    /// documents. Call it before reading the documents or choosing their versions
    /// (PROTOCOL.md §6.5.2). `token` comes from the receiver's `Stale` reply, if there was one.
    pub(crate) fn freshness(&self, token: Option<PurgeToken>) -> Result<RawFreshness, Failure> {
        let seqno = self.seqno()?;
        let generation = lock(&self.state).ledger.generation;
        Ok(RawFreshness { seqno, generation: generation.into(), token: token.unwrap_or_default() })
    }

    /// Allocates this replica's next sequence number. The node's epoch orders the sequence numbers
    /// of different runs.
    pub(crate) fn seqno(&self) -> Result<Seqno, Failure> {
        let epoch = self.disk.node()?.epoch().get();
        let count = self.seqnos.fetch_add(1, Ordering::Relaxed) + 1;
        Ok(Seqno { epoch, count })
    }

    /// Returns the epoch, which names this run of the node, or 0 if the node has ended.
    pub(super) fn epoch(&self) -> u64 {
        self.node.upgrade().map_or(0, |node| node.epoch().get())
    }

    /// Adds the entry `store` to the metadata of `node`, which marks the node as a replica
    /// (PROTOCOL.md §6.1.1).
    pub(crate) fn advertise(&self, node: &Node) -> Result<(), MetadataError> {
        let mut is_advertised = lock(&self.is_advertised);
        node.set_store_entry(self.entry_value())?;
        *is_advertised = true;
        Ok(())
    }

    /// Rewrites the metadata entry `store` if its value is outdated, or if `Node::set_metadata` has
    /// dropped the entry. Does nothing unless the replica is advertised.
    pub(crate) fn keep_advertised(&self) {
        let Ok(node) = self.disk.node() else { return };

        // The lock stays held, so that this cannot restore an entry that was just withdrawn.
        let is_advertised = lock(&self.is_advertised);
        let value = self.entry_value();
        if !*is_advertised || node.members().local().metadata.get(members::KEY) == Some(value) {
            return;
        }

        match node.set_store_entry(value) {
            // A node that has left needs no entry.
            Ok(()) | Err(MetadataError::HasLeft) => self.is_entry_reported.clear(),
            // Later calls try again, so only the first failure in a row is logged.
            Err(error) if self.is_entry_reported.raise() => tracing::warn!(
                target: "chinwag::store",
                local = %self.me,
                "other replicas refuse this one until the metadata entry `store` fits again: {error}",
            ),
            Err(_) => {}
        }
    }

    /// Removes the entry `store` from the metadata of `node`, and stops restoring it.
    pub(crate) fn withdraw(&self, node: &Node) {
        let mut is_advertised = lock(&self.is_advertised);
        *is_advertised = false;
        // This fails only if the node has left, and then no peer relies on its replica.
        let _has_left = node.remove_metadata_entry(members::KEY);
    }

    /// Returns the value of the entry `store`. Peers read the value for a failed storage as voting,
    /// so a joining replica never shows it.
    fn entry_value(&self) -> &'static str {
        if self.disk.failure().is_some() && !self.is_joining() {
            return members::FAILED;
        }
        members::value(self.is_joining())
    }

    // ---- the other replicas ----

    /// Returns whether `id` is the local node or a live member, with or without a store.
    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        id == self.me || self.node.upgrade().is_some_and(|node| node.members().get(id).is_some())
    }

    /// Returns the ids of the other live replicas.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.node.upgrade().map_or_else(Vec::new, |node| members::replicas(&node))
    }

    /// Calls `ask` with the current replica set. `ask` runs under the lock `heard`, so it must
    /// neither call this function again nor [`Self::hear`].
    pub(crate) fn replicas<T>(&self, ask: impl FnOnce(&ReplicaSet<'_>) -> T) -> Result<T, Failure> {
        Ok(self.replicas_in(&self.disk.node()?, &self.state(), ask))
    }

    /// Calls `ask` like [`Self::replicas`], but with `state` in place of the saved state.
    pub(crate) fn replicas_in<T>(
        &self,
        node: &Node,
        state: &SavedState,
        ask: impl FnOnce(&ReplicaSet<'_>) -> T,
    ) -> T {
        let view = node.members();
        let stance = self.stance();
        let heard = lock(&self.heard);
        let peers = view.members().iter().filter_map(|member| members::peer(member, &heard));
        let peers = peers.collect();

        let data_center = view.local().data_center();
        ask(&ReplicaSet { state, config: &self.config, stance, data_center, peers })
    }

    /// Returns [`ReplicaSet::is_alone`], or `false` if the replica is closed.
    pub(crate) fn is_alone(&self) -> bool {
        self.replicas(|replicas| replicas.is_alone()).unwrap_or(false)
    }

    /// Records the latest summary of `peer`, and its `ledger` if it has sent one. Then wakes
    /// waiting tasks. Ignores a peer that is not a live member.
    pub(crate) fn hear(
        &self,
        peer: NodeId,
        summary: ReplicaSummary,
        ledger: Option<Arc<PeerLedger>>,
    ) -> Result<(), Failure> {
        let view = self.disk.node()?.members();
        let was_joining = self.is_joining();
        let live_epoch = |id| view.get(id).map(|member| member.epoch.get());
        let Some(epoch) = live_epoch(peer) else { return Ok(()) };

        let mut heard = lock(&self.heard);
        // The reports of peers that have died or restarted are void.
        heard.retain(|id, report| live_epoch(*id) == Some(report.epoch));
        // Most messages have only a summary, so the ledger of an earlier one stays.
        let ledger = ledger.or_else(|| heard.get(&peer)?.ledger.clone());
        heard.insert(peer, PeerReport { epoch, summary, ledger, was_joining });
        drop(heard);

        self.notify_change();
        Ok(())
    }

    /// Returns whether the node has found the cluster, and every live replica has sent its ledger.
    pub(crate) fn has_heard_all(&self, node: &Node) -> bool {
        if !members::has_met_others(node) {
            return false;
        }
        self.replicas_in(node, &self.state(), |replicas| replicas.has_all_ledgers())
    }

    /// Locks the record of the tombstones that each participant is known to hold.
    pub(crate) fn receipts(&self) -> MutexGuard<'_, Receipts> {
        lock(&self.receipts)
    }

    /// Locks the record of the latest exchange with each voter.
    pub(crate) fn compared_at(&self) -> MutexGuard<'_, ComparedAt> {
        lock(&self.compared_at)
    }

    /// Records that `peer` has answered a request within `time`.
    pub(crate) fn note_round_trip(&self, peer: NodeId, time: Duration) {
        let peers = self.peers();
        let mut round_trips = lock(&self.round_trips);
        round_trips.retain(|id, _| peers.contains(id));

        let shortest = round_trips.entry(peer).or_insert(time);
        *shortest = time.min(*shortest);
    }

    /// Returns the round trip to `peer` that gossip has measured. Just after a start, gossip has
    /// measured none, so the shortest time of the replica's own requests is used instead.
    pub(crate) fn round_trip(&self, peer: NodeId) -> Option<Duration> {
        let probed = self.node.upgrade()?.members().get(peer)?.rtt;
        probed.or_else(|| lock(&self.round_trips).get(&peer).copied())
    }

    /// Records that the wall clock of `peer` read `wall` at the local time `now`.
    pub(super) fn note_clock(&self, peer: NodeId, now: Instant, wall: WallTime) {
        lock(&self.clocks).hear(peer, now, wall);
    }

    /// Drops the clock readings of the nodes that are not live replicas.
    pub(super) fn drop_clocks_of_absent_peers(&self) {
        let peers = self.peers();
        lock(&self.clocks).retain(&peers);
    }

    /// Returns the peers whose readings contradict the local wall clock, if they are a majority.
    pub(crate) fn clock_witnesses(&self) -> Result<Vec<NodeId>, Failure> {
        let now = self.disk.node()?.now();
        Ok(lock(&self.clocks).contradicting(now.mono, now.wall))
    }

    /// Returns whether a peer has contradicted the local wall clock at or after the time `since`.
    pub(crate) fn was_clock_contradicted(&self, since: Instant) -> Result<bool, Failure> {
        let now = self.disk.node()?.now();
        Ok(lock(&self.clocks).has_contradicted_since(since, now.mono, now.wall))
    }

    /// Returns whether the local wall clock is wrong: past `CLOCK_LAST`, or far from the readings
    /// of most other replicas (PROTOCOL.md §6.2.5).
    pub(crate) fn is_clock_wrong(&self) -> Result<bool, Failure> {
        let now = self.disk.node()?.now();
        let witnesses = lock(&self.clocks).contradicting(now.mono, now.wall);
        let is_wrong = now.wall > CLOCK_LAST || self.is_outvoted_by(&witnesses);

        if !is_wrong {
            self.is_clock_reported.clear();
        }
        Ok(is_wrong)
    }

    /// Logs that the local wall clock is wrong, once until it has been right again.
    pub(crate) fn report_wrong_clock(&self) {
        if self.is_clock_reported.raise() {
            let local = self.me;
            tracing::warn!(target: "chinwag::store", %local, "{}", WriteError::Clock);
        }
    }

    /// Returns whether `witnesses`, the peers whose clocks contradict the local one, are believed.
    fn is_outvoted_by(&self, witnesses: &[NodeId]) -> bool {
        match witnesses {
            // No majority of the peers contradicts the local clock.
            [] => false,
            // With a single peer, either clock may be the wrong one. So writes are refused only
            // while that peer is live, and the operator decides by stopping a replica.
            [only] => self.is_live(*only),
            // Several peers, which are a majority, are less likely to be wrong than one clock.
            _ => true,
        }
    }
}
