//! An anti-entropy exchange: compares the local replica with one peer, and transfers only the
//! differences (PROTOCOL.md §6.4).
//!
//! Suppose that A and B store the key `k` while C is down. Only an exchange is sure to bring `k` to
//! C. But copying every difference is wrong too. Suppose that C holds `k` and is forgotten, and A
//! and B then delete `k` and purge the tombstone. If C returns after all, its document is a
//! *zombie*: sending it would undo the delete.
//!
//! The module keeps two invariants. An exchange counts as a *comparison*, on which votes and
//! readiness rely, only if the local replica has had every document that a voter held at the
//! exchange's start. And a joining replica that may have missed a purge pushes no document up to
//! the peer's *GC watermark*, the stamp up to which tombstones may have been purged. Only its
//! *unsettled* writes are exempt: those that it took itself and has neither handed over nor given
//! up.
//!
//! An exchange begins with the roots of the Merkle trees, one for each keyspace. It then *walks*
//! the keyspaces: it descends where the hash sums differ, and fetches the peer's newer documents.
//! The local documents that the peer lacks are the *surplus*, and `Surplus::choose` decides whether
//! to send them. An interrupted walk is resumed by the next exchange, which then counts from the
//! first one's start. The module `pull` has the quicker exchange of `Store::catch_up`.
//!
//! A joining replica that is in the roster first makes an extra walk with a voter, in which it
//! drops its surplus up to that voter's watermark (§6.5.6). It skips that walk if it is *intact*,
//! which means that every purge since it began to vote has waited for it.

mod bootstrap;
mod opening;
mod pull;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::{Code, NodeId, Status, Timestamp};
use futures_util::future::join_all;

use crate::model::document::{Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, COMPARE_MAX, LISTED_MAX, RANGES_MAX};
use crate::model::lock;
use crate::model::range::{CHILDREN, DEPTH_MAX, Range, hash_of};
use crate::replica::documents::index::Listed;
use crate::replica::wire::{ArchivedCompared, Compare};
use crate::replica::{Failure, Replica};
use crate::roster::ledger::PeerLedger;
use crate::roster::participants::ReplicaId;
use crate::roster::state::SavedState;
use crate::roster::summary::{Phase, ReplicaSummary};
use crate::roster::{RosterId, StorageId};
use crate::sync::evidence::Tick;
use crate::sync::peers;
use crate::sync::shared::Shared;

use opening::Opening;
pub(crate) use transfer::is_unfinished;
use transfer::{EMPTIED, ExchangeClient};

/// The number of `Compare` requests after which pending differences are transferred even if they do
/// not fill a message. An interrupted exchange resumes from the last such checkpoint.
const ROUNDS_MAX: usize = 16;

/// The goal of an exchange: to make both replicas equal, or only to send the local documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExchangeGoal {
    Equalise,
    /// The local replica is about to depart. It only sends documents, and only to a voter.
    HandOver,
}

/// A running comparison of the local replica with one peer, which transfers the differences.
pub(crate) struct Exchange<'a> {
    shared: &'a Shared,
    replica: &'a Arc<Replica>,
    transfer: ExchangeClient<'a>,
    peer: NodeId,
    params: ExchangeParams,
    /// The start of the exchange, in the order of the replica's events.
    begun: Tick,
    /// The wall time of `begun`.
    began_at: Timestamp,
    /// The number of dropped documents that are newer than the replica's latest hand-over.
    lost: AtomicUsize,
}

/// The parameters of an exchange. An interrupted exchange is resumed only with equal parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ExchangeParams {
    /// The peer's epoch, which changes when the peer restarts. `None` if the peer is not a member.
    epoch: Option<u64>,
    /// The peer's phase, storage id and roster id at the start of the exchange. Its list of
    /// participants is left out: that changes whenever any replica starts, which voids no
    /// comparison.
    phase: Phase,
    storage: StorageId,
    roster: RosterId,
    fetches: bool,
    surplus: Surplus,
}

/// The action for local documents that the peer lacks, or holds in an older version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Surplus {
    /// Do not send the documents. A peer that is catching up fetches them itself from one replica.
    Kept,
    /// Send the documents stamped after this timestamp, and the unsettled writes.
    Sent(Timestamp),
    /// Drop the documents stamped at or before this timestamp, except tombstones and unsettled
    /// writes. The local replica is joining, and they may have been deleted and purged in its
    /// absence.
    Dropped(Timestamp),
}

impl Surplus {
    /// Chooses the action for an exchange of the local replica, whose state is `state`, with a peer
    /// that has this `summary` and `watermark`.
    fn choose(
        purpose: ExchangeGoal,
        state: &SavedState,
        summary: ReplicaSummary,
        watermark: Timestamp,
    ) -> Self {
        // The replica has lost its vote but has missed no purge, so its documents cannot revive a
        // deleted key.
        if state.is_intact() {
            return Self::Sent(Timestamp::default());
        }

        // A peer that is catching up fetches the documents itself. A hand-over cannot rely on that.
        if summary.phase != Phase::Ready && purpose != ExchangeGoal::HandOver {
            return Self::Kept;
        }

        // Documents up to the peer's watermark may have been deleted and purged without this
        // replica.
        if state.join.is_joining {
            return Self::Sent(watermark);
        }
        // Every purge waits for a voter, so it sends everything.
        Self::Sent(Timestamp::default())
    }
}

/// The progress of an exchange with one peer, kept so that the next exchange can resume there
/// (PROTOCOL.md §6.4.5). Keyspaces are compared in name order, each from its greatest hash
/// down.
#[derive(Debug)]
pub(crate) struct Walk {
    params: ExchangeParams,
    /// The start of the first exchange of this walk. Later writes may be missed.
    begun: Tick,
    /// The wall time of `begun`.
    began_at: Timestamp,
    keyspace: String,
    /// The greatest key hash in `keyspace` that remains to be compared.
    last: u64,
    /// The first error for which an earlier keyspace was skipped. It is returned at the end.
    refusal: Option<Status>,
}

/// The pending work of an exchange in one keyspace: ranges to compare, and differences to transfer.
#[derive(Default)]
struct Differences {
    /// The hash ranges that differ and must be compared in more detail, in ascending order.
    compare: Vec<Range>,
    /// The hash ranges whose documents must be fetched from the peer.
    fetch: Vec<Range>,
    /// Keys that the peer lacks, or holds in an older version.
    surplus: Vec<Entry>,
}

impl Differences {
    /// Returns whether nothing is waiting to be fetched, sent or dropped. Ranges to compare may
    /// remain.
    const fn is_moved(&self) -> bool {
        self.fetch.is_empty() && self.surplus.is_empty()
    }
}

impl<'a> Exchange<'a> {
    /// Runs one exchange with `peer`: compares all keyspaces, and transfers the differences as
    /// `purpose` and the two replicas' phases allow. Returns the tick after which writes may have
    /// been missed. That tick is from before the call if an interrupted exchange was resumed.
    pub(crate) async fn run(
        shared: &'a Shared,
        peer: NodeId,
        purpose: ExchangeGoal,
    ) -> Result<Tick, Status> {
        let replica = &shared.replica;
        let opening = Opening::with(shared, peer).await?;
        let Opening { begun, summary, ref theirs, ref roots, .. } = opening;

        let is_handing_over = purpose == ExchangeGoal::HandOver;
        // A replica that is catching up uses one peer at a time, or each would send it everything.
        let is_behind = replica.standing.summary().phase != Phase::Ready && !is_handing_over;
        let _only_one = if is_behind { Some(shared.catching_up.lock().await) } else { None };

        let state = replica.standing.state();
        let is_voter = opening.is_with_voter(&state);
        // Only the copies on voters count for a hand-over.
        if is_handing_over && !summary.votes_in(state.roster(), peer) {
            return Err(Status::new(Code::AppError, EMPTIED));
        }
        if summary.is_joining()
            && replica.standing.replicas(|replicas| !replicas.voting().is_empty())?
        {
            // A joining peer fetches and sends documents in the exchanges that it starts itself
            // with a live voter.
            return Ok(begun);
        }

        let surplus = Surplus::choose(purpose, &state, summary, theirs.watermark);
        let mut exchange = Self::new(shared, &opening, !is_handing_over, surplus)?;

        // Only a voter's documents show which keys were deleted, so only a voter serves for this.
        if is_voter && is_behind && shared.readiness.must_drop_zombies(&state) {
            exchange.drop_zombies(&state, theirs, roots).await?;
        }
        let walked = exchange.keyspaces(roots).await;
        let Walk { begun, began_at, .. } =
            walked.inspect_err(|status| exchange.note_failure(status))?;

        // A hand-over fetches nothing, so it does not show that this replica has caught up.
        if is_voter && !is_handing_over {
            exchange.note_complete(&state, began_at);
            // The peer's ledger `theirs` describes its documents at the start of this exchange. A
            // resumed walk may have missed some of those.
            if begun == exchange.begun && state.join.is_joining {
                exchange.inherit_missed(&state, theirs).await?;
            }
            shared.readiness.evidence().note_compared(state.roster().id(), peer, begun);
            shared.readiness.note_copied();
            replica.standing.notify_change();
        }
        Ok(begun)
    }

    fn new(
        shared: &'a Shared,
        opening: &Opening,
        fetches: bool,
        surplus: Surplus,
    ) -> Result<Self, Failure> {
        let replica = &shared.replica;
        let Opening { peer, begun, began_at, summary, .. } = *opening;
        let epoch = replica.node()?.members().get(peer).map(|member| member.epoch.get());
        let ReplicaSummary { phase, storage, roster, .. } = summary;
        let params = ExchangeParams { epoch, phase, storage, roster, fetches, surplus };

        let transfer = ExchangeClient::new(replica, peer, summary)?;
        let lost = AtomicUsize::new(0);
        Ok(Self { shared, replica, transfer, peer, params, begun, began_at, lost })
    }

    /// Records that a sick peer, whose exchanges keep failing, has answered and failed once more.
    /// Purges then go on without this exchange (PROTOCOL.md §6.5.9).
    fn note_failure(&self, status: &Status) {
        // An exchange that only needs more time can still finish, so purges keep waiting for it.
        let is_slow = status.code == Code::DeadlineExceeded || is_unfinished(status);
        if !is_slow && self.shared.sick_peers().contains(&self.peer) {
            lock(&self.shared.setbacks).note_refusal(self.peer, self.began_at);
        }
    }

    /// Records that the replica has had every document which the peer held at the time `began_at`
    /// (PROTOCOL.md §6.5.9).
    fn note_complete(&self, before: &SavedState, began_at: Timestamp) {
        let standing = &self.replica.standing;
        let roster = before.roster();
        standing.compared_at().retain(|voter, _| roster.includes(voter.id, voter.storage));
        let peer = ReplicaId { id: self.peer, storage: self.params.storage };
        standing.compared_at().insert(peer, began_at);
    }

    /// Saves the peer's records of the purges that the absent voters have confirmed or missed,
    /// unless the roster has changed meanwhile. The local replica can then recognise a restored
    /// storage of theirs.
    async fn inherit_missed(
        &self,
        before: &SavedState,
        theirs: &PeerLedger,
    ) -> Result<(), Failure> {
        let standing = &self.replica.standing;
        let roster = before.roster();
        let inherited = self.replica.amend(|state| {
            if state.roster().id() == roster.id() {
                let _closed = standing.replicas(|replicas| replicas.inherit_missed(state, theirs));
            }
        });
        inherited.await
    }

    /// Cleans up after missed purges: adopts the peer's watermark, and drops the local documents up
    /// to it that the peer lacks or holds in an older version. Tombstones and unsettled writes stay
    /// (PROTOCOL.md §6.5.6).
    ///
    /// A *generation* is a counter for each replica that rises with the purges. An *old copy* is a
    /// storage that was restored from before a purge, and so shows a lower generation than its
    /// peers have saved (§6.5.9).
    async fn drop_zombies(
        &mut self,
        state: &SavedState,
        theirs: &PeerLedger,
        roots: &BTreeMap<String, u64>,
    ) -> Result<(), Status> {
        let replica = self.replica;

        // The peer may have missed the same purges as this replica. It then reports a lower
        // generation for this replica than most voters do, and a later exchange must drop the
        // zombies.
        let agreed = replica.standing.replicas(|replicas| replicas.own_missed_purges())?;
        let missed = theirs.missed(replica.me);
        if agreed.generation > missed.generation.max(state.ledger.generation) {
            // The peer may also be right, and the other voters' ledgers may be from before this
            // replica was added. They are fetched again, because they would otherwise block each
            // exchange.
            let until = replica.node()?.now().mono + replica.config.timeout;
            let others = replica.standing.peers();
            join_all(others.into_iter().map(|id| peers::hail(replica, id, until))).await;
            return Ok(());
        }

        // An old copy has stayed in the roster, so it must keep the writes that never reached the
        // peer. It drops only up to the peer's *horizon* for it, the stamp up to which the peer has
        // had its documents.
        let is_old_copy = !state.ledger.has_latest_generation() && state.is_accused_by(theirs);
        let stamp_max = if is_old_copy { missed.horizon } else { theirs.watermark };

        replica.raise_watermark(theirs.watermark).await?;
        // There are no zombies if nothing was purged, or if every purge has waited for this
        // replica.
        if stamp_max > Timestamp::default() && !replica.standing.state().is_intact() {
            // This walk drops the surplus. The caller's walk then uses the original parameters.
            let surplus = replace(&mut self.params.surplus, Surplus::Dropped(stamp_max));
            let walked = self.keyspaces(roots).await;
            // An old copy drops only documents that the peer has had, so it loses no write.
            if !is_old_copy {
                self.report_loss();
            }
            walked?;
            self.params.surplus = surplus;
        }

        let generation = state.ledger.own.generation;
        // Saving the generation ends the cleanup. An old copy saves it only when it votes, so that
        // it still knows that it is an old copy if it restarts before then.
        if !is_old_copy {
            replica
                .amend(|state| state.ledger.generation = state.ledger.generation.max(generation))
                .await?;
        }
        self.shared.readiness.note_zombies_dropped(state.roster().id(), generation);
        Ok(())
    }

    fn report_loss(&self) {
        let lost = self.lost.load(Relaxed);
        if lost > 0 {
            tracing::warn!(
                target: "chinwag::store",
                local = %self.replica.me,
                "this replica has dropped {lost} documents that it had not handed over, because \
                 the store has purged without it; those that nobody deleted meanwhile are lost",
            );
        }
    }

    /// Synchronizes all keyspaces with the peer, resuming an interrupted exchange if possible.
    /// `roots` has the peer's root hashes. A refused keyspace is skipped, and its error returned
    /// last. Otherwise returns the finished walk.
    async fn keyspaces(&self, roots: &BTreeMap<String, u64>) -> Result<Walk, Status> {
        let own = self.replica.documents.keyspaces();
        let mut walk = self.resume_or_begin_walk();
        let mut names: BTreeSet<&String> = own.iter().chain(roots.keys()).collect();
        names.retain(|name| **name >= walk.keyspace);

        for name in names {
            if *name != walk.keyspace {
                walk.keyspace = name.clone();
                walk.last = u64::MAX;
            }

            let theirs = roots.get(name).copied().unwrap_or(0);
            match self.keyspace(name, theirs, &mut walk.last).await {
                Ok(()) => {}

                // A refusal of one keyspace must not keep the others from being compared.
                Err(status) if status.code == Code::AppError && !is_unfinished(&status) => {
                    walk.refusal.get_or_insert(status);
                }

                // The next exchange with this peer can resume the walk.
                Err(status) => {
                    let mut walks = lock(&self.shared.walks);
                    walks.retain(|peer, _| self.replica.standing.is_live(*peer));
                    walks.insert(self.peer, walk);
                    return Err(status);
                }
            }
        }

        walk.refusal.take().map_or(Ok(walk), Err)
    }

    /// Takes the interrupted walk with the peer if it has the same parameters, or else begins a new
    /// one.
    fn resume_or_begin_walk(&self) -> Walk {
        let params = self.params;
        let stopped = lock(&self.shared.walks).remove(&self.peer);
        match stopped {
            Some(walk) if walk.params == params => walk,
            _ => Walk {
                params,
                begun: self.begun,
                began_at: self.began_at,
                keyspace: String::new(),
                last: u64::MAX,
                refusal: None,
            },
        }
    }

    /// Synchronizes the keyspace `name`, whose root hash at the peer is `theirs`, by descending
    /// into the hash ranges that differ. Covers the hashes up to `last`, and lowers `last` as a
    /// checkpoint. Differences are transferred once they fill a message, which bounds memory use.
    async fn keyspace(&self, name: &str, theirs: u64, last: &mut u64) -> Result<(), Status> {
        self.replica.documents.rebuild_if_doubtful(name).await.map_err(Failure::Storage)?;
        if self.should_copy(name, theirs) {
            self.copy(name).await?;
        }

        let mut differences = Differences::default();
        self.look(name, Range::ALL, theirs, &mut differences).await?;
        for round in 1.. {
            let Some(next) = differences.compare.last().copied() else { break };

            // The checkpoint may pass a range only after its differences have been transferred.
            // All hashes above `next` have been compared, because the greatest ranges go first.
            if differences.is_moved() || round % ROUNDS_MAX == 0 {
                self.move_all(name, &mut differences).await?;
                *last = next.end().min(*last);
            }
            self.compare_next(name, *last, &mut differences).await?;
        }

        self.move_all(name, &mut differences).await
    }

    /// Returns whether to copy the keyspace `name` in key order before comparing it. `theirs` is
    /// its root hash at the peer.
    fn should_copy(&self, name: &str, theirs: u64) -> bool {
        // Do not copy from a joining peer: its own copy may have only the first keys so far.
        let may_copy = self.params.fetches
            && self.replica.standing.is_joining()
            && self.params.phase != Phase::Joining;
        let ours = self.replica.documents.index(name, |index| index.sum(Range::ALL).sum);
        // There is nothing to copy if the keyspace is empty at the peer, or already equal.
        may_copy && theirs != 0 && theirs != ours
    }

    /// Sends one `Compare` request for the greatest pending ranges, and queues the differences that
    /// the reply shows. Subranges that start above the checkpoint `last` are skipped.
    async fn compare_next(
        &self,
        name: &str,
        last: u64,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let first = differences.compare.len().saturating_sub(COMPARE_MAX);
        let ranges = differences.compare.split_off(first);
        let asked = ranges.iter().map(|range| (range.depth, range.start)).collect();
        let reply =
            self.transfer.ask(&Compare { keyspace: name.to_owned(), ranges: asked }).await?;
        if reply.len() != ranges.len() {
            return Err(self.replica.refuse("the number of answers"));
        }

        for (range, compared) in ranges.into_iter().zip(reply.iter()) {
            match compared {
                ArchivedCompared::Children(sums) => {
                    // Require exactly 16 sums of a range that can be split, or the descent might
                    // not end.
                    if sums.len() != CHILDREN || range.children().count() != CHILDREN {
                        return Err(self.replica.refuse("the number of sums"));
                    }

                    let open = range.children().take_while(|child| child.start <= last);
                    for (child, sum) in open.zip(sums.iter()) {
                        self.look(name, child, sum.to_native(), differences).await?;
                    }
                }
                ArchivedCompared::Listed(list) => {
                    // A range of one hash cannot be split, so its list may be longer.
                    let len_max = if range.depth == DEPTH_MAX { BATCH_MAX } else { LISTED_MAX };
                    if list.len() > len_max {
                        return Err(self.replica.refuse("the number of entries"));
                    }

                    let theirs = list.iter().map(listed_of).collect();
                    self.compare(name, range, theirs, differences).await?;
                }
            }
        }
        Ok(())
    }

    /// Compares the local hash sum of `range` with the peer's sum `theirs`. If they differ, queues
    /// the whole range for transfer when one side is empty, and otherwise for a finer comparison.
    async fn look(
        &self,
        name: &str,
        range: Range,
        theirs: u64,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let ours = self.replica.documents.index(name, |index| index.sum(range));
        // Equal sums mean equal entries. But a sum of 0 stands for an empty range, and local
        // entries can add up to 0 by chance.
        if ours.sum == theirs && (theirs != 0 || ours.count == 0) {
            return Ok(());
        }

        if theirs == 0 {
            // The peer has nothing in this range, so it lacks every local entry.
            return self.missing(name, range, &BTreeMap::new(), differences).await;
        }
        // The local replica has nothing in this range, so a finer comparison would save nothing.
        if ours.count == 0 {
            if self.params.fetches {
                differences.fetch.push(range);
            }
            return self.move_some(name, differences).await;
        }

        // Both sides have entries here, and some of them may be equal.
        differences.compare.push(range);
        Ok(())
    }

    /// Compares `range` entry by entry with the peer's list `theirs`. Queues the peer's newer
    /// entries for fetching, and the newer local entries as surplus (to send or drop).
    async fn compare(
        &self,
        name: &str,
        range: Range,
        theirs: Vec<Listed>,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let mut by_hash = BTreeMap::<u64, Vec<Version>>::new();
        for Listed { hash, version } in theirs {
            if hash < range.start || hash > range.end() {
                return Err(self.replica.refuse("a hash of another range"));
            }
            by_hash.entry(hash).or_default().push(version);
        }

        for (hash, versions) in &by_hash {
            let ours = self.replica.documents.index(name, |index| index.list(Range::one(*hash)));
            let is_ours = |version: &Version| ours.iter().any(|entry| entry.version == *version);
            // If each side has one key with this hash, the greater version is newer. If keys
            // collide, all of them are fetched.
            let is_older = |version: &Version| {
                ours.len() == 1 && versions.len() == 1 && ours[0].version > *version
            };
            let is_wanted = |version: &Version| !is_ours(version) && !is_older(version);

            if self.params.fetches && versions.iter().any(is_wanted) {
                differences.fetch.push(Range::one(*hash));
                self.move_some(name, differences).await?;
            }
        }

        self.missing(name, range, &by_hash, differences).await
    }

    /// Adds to `differences.surplus` the local entries in `range` that the peer lacks or holds in
    /// an older version. `theirs` has the peer's versions by key hash. Transfers full batches on
    /// the way.
    async fn missing(
        &self,
        name: &str,
        range: Range,
        theirs: &BTreeMap<u64, Vec<Version>>,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        // The surplus is neither sent nor dropped, so it need not be listed.
        if self.params.surplus == Surplus::Kept {
            return Ok(());
        }

        let mut after: Option<Key> = None;
        loop {
            let entries = self.replica.documents.keys(name, range, after.as_ref(), BATCH_MAX);
            let is_last = entries.len() < BATCH_MAX;
            after = entries.last().map(|entry| entry.key.clone());

            for entry in entries {
                match theirs.get(&hash_of(&entry.key)) {
                    // The peer holds this version.
                    Some(versions) if versions.contains(&entry.version) => {}

                    // The peer holds a newer version, which is certain only if it lists one key.
                    Some(versions) if versions.len() == 1 && versions[0] > entry.version => {}
                    _ => differences.surplus.push(entry),
                }
            }

            self.move_some(name, differences).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Transfers the pending differences if they fill a message, and otherwise does nothing.
    async fn move_some(&self, name: &str, differences: &mut Differences) -> Result<(), Status> {
        if differences.fetch.len() >= RANGES_MAX || differences.surplus.len() >= BATCH_MAX {
            self.move_all(name, differences).await?;
        }
        Ok(())
    }

    /// Fetches the pending ranges, and then sends or drops the surplus as the parameters say.
    async fn move_all(&self, name: &str, differences: &mut Differences) -> Result<(), Status> {
        let fetch = take(&mut differences.fetch);
        let mut surplus = take(&mut differences.surplus);
        for ranges in fetch.chunks(RANGES_MAX) {
            self.transfer.fetch(name, ranges).await?;
        }

        // The watermark does not apply to the replica's own unsettled writes, because this may be
        // their only copy.
        let state = self.replica.standing.state();
        let is_unsettled =
            |entry: &Entry| state.participants().is_unsettled(state.own_id(), entry.version);

        match self.params.surplus {
            Surplus::Kept => {}
            Surplus::Sent(watermark) => {
                surplus.retain(|entry| entry.version.stamp > watermark || is_unsettled(entry));
                for entries in surplus.chunks(BATCH_MAX) {
                    let keys = entries.iter().map(|entry| entry.key.clone()).collect();
                    self.transfer.push(name, keys).await?;
                }
            }
            Surplus::Dropped(watermark) => {
                // Tombstones stay, because they cannot revive a deleted key.
                surplus.retain(|entry| !entry.is_tombstone && !is_unsettled(entry));
                let documents = surplus.into_iter().map(|entry| (entry.key, entry.version));

                // Only the documents that were not handed over count as lost.
                let handed_over_at = state.registry.handed_over_at;
                let (older, newer) =
                    documents.partition(|(_, version)| version.stamp <= handed_over_at);
                self.replica.drop_zombies(name, older, watermark).await?;
                let lost = self.replica.drop_zombies(name, newer, watermark).await?;
                self.lost.fetch_add(lost, Relaxed);
            }
        }
        Ok(())
    }
}

/// Converts an entry of a `Compare` reply: a key hash, a timestamp and the writer's node id.
fn listed_of(entry: &rkyv::Archived<(u64, u64, u64)>) -> Listed {
    let hash = entry.0.to_native();
    let stamp = Timestamp::from_raw(entry.1.to_native());
    let node = NodeId::new(entry.2.to_native());
    Listed { hash, version: Version { stamp, node } }
}

#[cfg(test)]
mod tests;
