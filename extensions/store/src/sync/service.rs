//! [`StoreService`]: the handlers for requests from other replicas.
//!
//! Each handler admits only a replica, validates the request before it acts on it, and then calls
//! the module that has the rule (PROTOCOL.md §6.6). What the handlers decide themselves is the
//! order of their steps. Most replies carry a *summary*, a header with this replica's roster and
//! phase, by which the caller decides whether the reply counts for a quorum (§6.8.2).
//!
//! Suppose that A sends a write of the key `k` to B. Before B has stored it, B adopts a roster with
//! a new voter D, and D compares itself with B. If B's reply named the earlier roster, A would
//! count a copy that D's comparison has missed. Or suppose that A reads `k` from a joining B, which
//! finds nothing, and then finishes its copy and votes. If the reply named that later phase, A
//! would count an outdated answer.
//!
//! The invariant is that the reply to a write shows no earlier state than that in which the
//! documents were stored, and the reply to a read no later state than that in which they were read.
//! So:
//!
//! - A handler that stores documents takes the summary after it has stored them, and one that reads
//!   them takes it before.
//! - A handler that returns documents takes its *sequence number* before it reads them. The caller
//!   can then refuse a reply that was read before a purge (§6.5.2).
//! - `Confirm`, the first phase of a purge, takes its sequence number after it has stored the
//!   tombstones. Every message with a greater number then reflects the deletes.

use std::sync::Arc;

use chinwag::cluster::Snapshot;
use chinwag::server::{Caller, Handler, Methods};
use chinwag::{Code, Context, Service, Status, Timestamp, View};

use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::{
    BATCH_LEN_MAX, BATCH_MAX, COMPARE_MAX, FEW_LEN_MAX, FEW_MAX, RANGES_MAX, SCANNED_LEN_MAX,
    SCANNED_MAX,
};
use crate::model::range::Range;
use crate::replica::members;
use crate::replica::wire::{
    self, Agree, Agreed, ArchivedRawFreshness, AskReceipts, Compare, Compared, Confirm, Confirmed,
    Doc, Fetch, FetchFew, Fetched, Invalid, List, ListReply, MergeRecords, Motion, Named, Purge,
    RawFreshness, Read, ReadReply, ReceiptsReply, Replicate, ReplicateReply, Roots, RootsReply,
    Scan, Scanned,
};
use crate::replica::writing::SendingReplica;
use crate::replica::{Failure, Replica};
use crate::roster::ledger::WATERMARK_MIN;
use crate::roster::ledger::{self, RawLedger};
use crate::roster::old_copy::Confirmations;
use crate::roster::participants::RawRecords;
use crate::roster::raw::Bounds;
use crate::roster::summary::{self, ReplicaSummary};
use crate::storage::any::StorageError;
use crate::sync::evidence::RequestId;
use crate::sync::peers::{NOT_A_REPLICA, unsent};
use crate::sync::shared::Shared;
use crate::sync::{acceptor, collector, horizons};

/// The RPC service that handles requests from other replicas.
pub(crate) struct StoreService {
    replica: Arc<Replica>,
    shared: Arc<Shared>,
    /// The lock under which `FetchFew` reads. Those requests come many at once, and a storage may
    /// make its writes wait for all reads that have begun (PROTOCOL.md §6.1.9).
    reading_few: tokio::sync::Mutex<()>,
}

impl Service for StoreService {
    const NAME: &'static str = "chinwag.store";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Replicate>().add::<Read>();
        methods.add::<Roots>().add::<Compare>().add::<Fetch>().add::<Scan>();
        methods.add::<Confirm>().add::<Purge>().add::<Agree>().add::<MergeRecords>();
        methods.add::<AskReceipts>().add::<List>().add::<FetchFew>();
    }
}

impl StoreService {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { replica: shared.replica.clone(), shared, reading_few: tokio::sync::Mutex::new(()) }
    }

    /// Refuses a caller that the local member table does not list as a replica (PROTOCOL.md
    /// §6.6.1). Otherwise returns the timestamp bounds for validating the request. A replica that
    /// has left still reads, writes and hands over until its process ends.
    fn admit(&self, cx: &Context) -> Result<Bounds, Status> {
        self.admit_if(cx, members::is_live_or_leaving)
    }

    /// Admits a caller that wants to purge or to change the roster, which a leaver may not.
    fn admit_live(&self, cx: &Context) -> Result<Bounds, Status> {
        self.admit_if(cx, members::is_live)
    }

    fn admit_if(
        &self,
        cx: &Context,
        is_replica: fn(&Snapshot, &Caller) -> bool,
    ) -> Result<Bounds, Status> {
        let node = self.replica.node()?;
        let caller = cx.caller();
        // A guest (a caller that is not a member) can claim a member's id.
        if caller.is_guest || !is_replica(&node.members(), &caller) {
            self.replica.counters().strangers += 1;
            self.shared.discovery.note_call_of(caller.id);
            return Err(Status::new(Code::AppError, NOT_A_REPLICA));
        }
        Ok(Bounds::at(node.now().wall))
    }

    /// Checks the caller of a read-only request like `admit`, and sets the local summary on the
    /// reply before any data is read (PROTOCOL.md §6.8.2).
    fn admit_question(&self, cx: &Context) -> Result<Bounds, Status> {
        let bounds = self.admit(cx)?;
        self.attach_summary(cx)?;
        Ok(bounds)
    }

    fn attach_summary(&self, cx: &Context) -> Result<(), Status> {
        let summary = self.replica.standing.summary();
        cx.set_header(summary::HEADER, &summary.to_header()).map_err(unsent)
    }

    /// Returns the local ledger in wire form for a reply, and sets the reply's headers `roster` and
    /// `store`.
    fn state(&self, cx: &Context) -> Result<RawLedger, Status> {
        self.attach_summary(cx)?;
        let (ledger, header) = self.replica.standing.ledger()?;
        cx.set_header(ledger::HEADER, &header).map_err(unsent)?;
        Ok(ledger)
    }

    fn sender(
        &self,
        cx: &Context,
        freshness: &ArchivedRawFreshness,
    ) -> Result<SendingReplica, Status> {
        let freshness = self.replica.checked(freshness.check())?;
        let summary = self.replica.checked(ReplicaSummary::of(cx.headers()))?;
        Ok(SendingReplica { id: cx.caller().id, freshness, summary })
    }
}

fn storage_failed(error: StorageError) -> Status {
    Failure::Storage(error).into()
}

impl Handler<Replicate> for StoreService {
    async fn handle(&self, cx: &Context, given: View<Replicate>) -> Result<ReplicateReply, Status> {
        let bounds = self.admit(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&given.keyspace))?;
        let documents = self.replica.checked(wire::documents(&given.documents, &bounds))?;
        let sender = self.sender(cx, &given.freshness)?;
        let taken = self.replica.store_from_peer(sender, keyspace, documents).await?;
        // Take the summary after storing, so that a replica that catches up under a later roster
        // finds the documents.
        self.attach_summary(cx)?;
        Ok(taken)
    }
}

impl Handler<Read> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<Read>) -> Result<ReadReply, Status> {
        let bounds = self.admit_question(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&asked.keyspace))?;
        let questions = self.replica.checked(wire::questions(&asked.keys, &bounds))?;

        let freshness = self.replica.standing.freshness(None)?;
        self.replica.documents.rebuild_if_doubtful(keyspace).await.map_err(storage_failed)?;
        let held: Vec<_> = self
            .replica
            .documents
            .index(keyspace, |index| questions.iter().map(|(key, _)| index.version(key)).collect());

        let mut newer = Vec::new();
        let mut older = Vec::new();
        for (((key, version), held), at) in questions.iter().zip(held).zip(0_u32..) {
            // The caller has sent its own version of each key. It gets the newer documents, and the
            // positions of the keys for which this replica needs read repair.
            if held > *version {
                newer.push((at, key.clone()));
            } else if held < *version {
                older.push(at);
            }
        }

        let keys: Vec<Key> = newer.iter().map(|(_, key)| key.clone()).collect();
        let got = self.replica.get_some(keyspace, &keys).await.map_err(storage_failed)?;

        // The reply covers only the keys before the first document that did not fit.
        let answered = newer.get(got.len()).map_or(count(questions.len()), |(at, _)| *at);
        older.retain(|at| *at < answered);
        Ok(ReadReply { freshness, answered, newer: Doc::all_of(&got), older })
    }
}

impl Handler<List> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<List>) -> Result<ListReply, Status> {
        self.admit_question(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&asked.keyspace))?;
        let after = asked.after.as_ref().map(|key| wire::key(key));
        let after = self.replica.checked(after.transpose())?;
        let max = usize::try_from(asked.max.to_native()).unwrap_or(BATCH_MAX).min(BATCH_MAX);

        let versions = self.replica.documents.versions(keyspace, &asked.prefix, after, max);
        let keys = Named::all_of(&versions.await.map_err(storage_failed)?);
        Ok(ListReply { keys, is_sick: self.replica.disk.failure().is_some() })
    }
}

impl Handler<Roots> for StoreService {
    async fn handle(&self, cx: &Context, roots: View<Roots>) -> Result<RootsReply, Status> {
        self.admit(cx)?;
        let replica = &self.replica;
        replica.handle_ledger(cx.caller().id, &roots.ledger, cx.headers()).await?;
        let ledger = self.state(cx)?;
        Ok(RootsReply { ledger, roots: replica.documents.roots().into_iter().collect() })
    }
}

impl Handler<Compare> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<Compare>) -> Result<Vec<Compared>, Status> {
        self.admit_question(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&asked.keyspace))?;
        let ranges = self.replica.checked(wire::ranges(&asked.ranges, COMPARE_MAX))?;
        self.replica.documents.rebuild_if_doubtful(keyspace).await.map_err(storage_failed)?;
        let documents = &self.replica.documents;
        Ok(ranges.into_iter().map(|range| documents.contents(keyspace, range).into()).collect())
    }
}

impl Handler<Fetch> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<Fetch>) -> Result<Fetched, Status> {
        self.admit_question(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&asked.keyspace))?;
        let ranges = self.replica.checked(wire::ranges(&asked.ranges, RANGES_MAX))?;
        let after = asked.after.as_ref().map(|key| wire::key(key));
        let after = self.replica.checked(after.transpose())?;

        let freshness = self.replica.standing.freshness(None)?;
        self.replica.documents.rebuild_if_doubtful(keyspace).await.map_err(storage_failed)?;
        self.fetch(freshness, keyspace, &ranges, after).await
    }
}

impl StoreService {
    /// Reads the documents in `ranges` until one reply is full. The first range resumes after the
    /// key `after`.
    async fn fetch(
        &self,
        freshness: RawFreshness,
        keyspace: &str,
        ranges: &[Range],
        mut after: Option<Key>,
    ) -> Result<Fetched, Status> {
        let mut fetched = Fetched { freshness, documents: Vec::new(), more: None };
        let mut len = 0;
        for (range, at) in ranges.iter().zip(0_u32..) {
            let room = if len < BATCH_LEN_MAX { BATCH_MAX - fetched.documents.len() } else { 0 };
            let entries = self.replica.documents.keys(keyspace, *range, after.as_ref(), room);
            let keys: Vec<Key> = entries.into_iter().map(|entry| entry.key).collect();
            let got = self.replica.get_some(keyspace, &keys).await.map_err(storage_failed)?;

            // The reply is full, or a document did not fit, so the caller must resume here.
            if got.len() == room || got.len() < keys.len() {
                let last = got.last().map(|(key, _)| key).or(after.as_ref());
                fetched.more = Some((at, last.map(|key| key.as_bytes().to_vec())));
            }

            let documents = self.replica.docs(&got)?;
            len += documents.iter().map(len_of).sum::<usize>();
            fetched.documents.extend(documents);
            if fetched.more.is_some() {
                break;
            }
            after = None;
        }
        Ok(fetched)
    }
}

impl Handler<FetchFew> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<FetchFew>) -> Result<Option<Fetched>, Status> {
        self.admit_question(cx)?;
        let replica = &self.replica;
        let keyspace = replica.checked(wire::keyspace(&asked.keyspace))?;
        let ranges = replica.checked(wire::ranges(&asked.ranges, FEW_MAX))?;

        let _reading = self.reading_few.lock().await;
        let freshness = replica.standing.freshness(None)?;
        replica.documents.rebuild_if_doubtful(keyspace).await.map_err(storage_failed)?;

        // One key too many is enough to decline.
        let in_range = |range| replica.documents.keys(keyspace, range, None, FEW_MAX + 1);
        let entries = ranges.into_iter().flat_map(in_range).take(FEW_MAX + 1);
        let keys = Vec::from_iter(entries.map(|entry| entry.key));
        if keys.len() > FEW_MAX {
            return Ok(None);
        }

        let got = replica.get_within(keyspace, &keys, FEW_LEN_MAX).await.map_err(storage_failed)?;
        let documents = replica.docs(&got)?;
        if got.len() < keys.len() || documents.iter().map(len_of).sum::<usize>() > FEW_LEN_MAX {
            return Ok(None);
        }
        Ok(Some(Fetched { freshness, documents, more: None }))
    }
}

impl Handler<Scan> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<Scan>) -> Result<Scanned, Status> {
        self.admit_question(cx)?;
        let replica = &self.replica;
        let keyspace = replica.checked(wire::keyspace(&asked.keyspace))?;
        let last = asked.after.as_ref().map(|key| wire::key(key));
        let last = replica.checked(last.transpose())?;

        let freshness = replica.standing.freshness(None)?;
        let (documents, tombstones) = replica.documents.held();
        let total = (documents + tombstones) as u64;
        let mut scanned = Scanned { freshness, documents: Vec::new(), last: None, total };

        // A new copy begins only if the caller has fewer than half as many keys as this replica.
        // Otherwise a comparison is cheaper.
        let here =
            replica.documents.index(keyspace, |index| index.documents() + index.tombstones());
        if last.is_some() || asked.held.to_native() < (here as u64).div_ceil(2) {
            let last = self.scan(keyspace, last, &mut scanned.documents).await?;
            scanned.last = last.map(|key| key.as_bytes().to_vec());
        }
        Ok(scanned)
    }
}

impl StoreService {
    /// Appends one page of the documents after the key `last` to `documents`, in key order. Returns
    /// the page's last key if more may follow, and `None` at the end of the keyspace.
    async fn scan(
        &self,
        keyspace: &str,
        mut last: Option<Key>,
        documents: &mut Vec<Doc>,
    ) -> Result<Option<Key>, Failure> {
        let mut room = SCANNED_LEN_MAX;
        for _ in 0..SCANNED_MAX / BATCH_MAX {
            let page = self.replica.disk.scan(keyspace, last, BATCH_MAX);
            let entries = self.replica.read_part(page).await?;
            let keys: Vec<Key> = entries.into_iter().map(|entry| entry.key).collect();
            let got = self.replica.get_within(keyspace, &keys, room).await?;
            let sent = self.replica.docs(&got)?;
            room = room.saturating_sub(sent.iter().map(len_of).sum());
            documents.extend(sent);

            if got.len() == keys.len() && keys.len() < BATCH_MAX {
                return Ok(None);
            }
            last = got.last().map(|(key, _)| key.clone());
            if room == 0 || got.len() < keys.len() {
                break;
            }
        }
        Ok(last)
    }
}

impl Handler<Confirm> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<Confirm>) -> Result<Confirmed, Status> {
        let bounds = self.admit_live(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&asked.keyspace))?;
        let tombstones = self.replica.checked(wire::entries(&asked.tombstones, &bounds))?;
        let sender = self.sender(cx, &asked.freshness)?;

        let purge_stamp =
            tombstones.iter().map(|(_, version)| version.stamp).max().unwrap_or_default();
        let documents =
            tombstones.into_iter().map(|(key, version)| (key, Document { version, value: None }));
        let taken = self.replica.store_from_peer(sender, keyspace, documents.collect()).await?;

        // The replica confirms only tombstones that it has stored. It refuses recent ones, because
        // the coordinator's clock may be ahead, and a watermark in the future would push the stamps
        // of local writes there.
        let is_held = matches!(taken, ReplicateReply::Kept { .. })
            && purge_stamp <= self.replica.purged_before()?
            && self.confirm(sender, purge_stamp).await?;
        let stale = if let ReplicateReply::Stale { token } = taken { Some(token) } else { None };

        // Take the sequence number last, so that messages with later sequence numbers reflect these
        // tombstones.
        let freshness = self.replica.standing.freshness(None)?;
        Ok(Confirmed { is_held, stale, freshness, ledger: self.state(cx)? })
    }
}

impl StoreService {
    /// Confirms a purge by raising the GC watermark to `purge_stamp`, the greatest stamp of its
    /// tombstones, and returns whether it did (PROTOCOL.md §6.5.3).
    async fn confirm(
        &self,
        coordinator: SendingReplica,
        purge_stamp: Timestamp,
    ) -> Result<bool, Failure> {
        // A coordinator that does not vote in the local roster may overlook a participant.
        if !coordinator.summary.counts_in(self.replica.standing.state().roster(), coordinator.id) {
            return Ok(false);
        }
        // Without recent exchanges, a voter that is later restored from a snapshot could keep the
        // purged keys.
        if !horizons::reach(&self.shared, purge_stamp).await? {
            return Ok(false);
        }
        self.replica.confirm(&coordinator.summary, purge_stamp).await
    }
}

impl Handler<Agree> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<Agree>) -> Result<Agreed, Status> {
        self.admit(cx)?;
        let replica = &self.replica;
        let caller = cx.caller().id;
        let roster = replica.checked(asked.roster.check())?;
        let motion = replica.checked(asked.motion.check())?;
        // A replica that has left may still greet, to announce its hand-over, but may not propose.
        if !matches!(motion, Motion::Greet) {
            self.admit_live(cx)?;
        }
        let summary = replica.checked(ReplicaSummary::of(cx.headers()))?;
        let request = replica.checked(RequestId::of(cx.headers()))?;

        replica.adopt(&roster).await?;
        replica.standing.hear(caller, summary, None)?;
        let vote = acceptor::vote(&self.shared, (caller, request), roster.id(), motion).await?;

        self.attach_summary(cx)?;
        let state = replica.standing.state();
        let away = state.agreement.away.iter().map(|(id, away)| (id.get(), away.since.into()));
        Ok(Agreed {
            roster: state.roster().to_raw(),
            is_granted: vote.is_granted,
            promised: vote.promised.into(),
            accepted: vote.accepted.map(|(ballot, next)| (ballot.into(), next.to_raw())),
            away: away.collect(),
        })
    }
}

impl Handler<MergeRecords> for StoreService {
    async fn handle(&self, cx: &Context, given: View<MergeRecords>) -> Result<RawRecords, Status> {
        self.admit(cx)?;
        let replica = self.replica.clone();
        let theirs = self.replica.checked(given.participants.check())?;
        // The merge finishes even if the call is dropped, because a leaver does not wait long and
        // cannot try again.
        let merged = async move {
            replica.review_after(|state| state.handle_records(theirs.records().collect())).await
        };
        self.replica.to_the_end(merged).await??;
        self.attach_summary(cx)?;
        Ok(self.replica.standing.state().participants().to_raw())
    }
}

impl Handler<AskReceipts> for StoreService {
    async fn handle(
        &self,
        cx: &Context,
        asked: View<AskReceipts>,
    ) -> Result<Option<ReceiptsReply>, Status> {
        let bounds = self.admit(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&asked.keyspace))?;
        let tombstones = self.replica.checked(wire::entries(&asked.tombstones, &bounds))?;
        self.replica.documents.rebuild_if_doubtful(keyspace).await.map_err(storage_failed)?;

        // With these receipts, a purge may happen without this voter, whose watermark then stays as
        // it is. A joining replica that drops its zombies by this voter must still get the
        // tombstones, but it skips that step at a watermark of 0 (PROTOCOL.md §6.5.8).
        self.replica.amend(|state| state.raise_watermark(WATERMARK_MIN)).await?;

        let reply = collector::answer(&self.replica, asked.replica_id(), keyspace, &tombstones)?;
        let is_own = asked.replica_id() == self.replica.standing.state().own_id();
        // A voter's own receipts count as a confirmation. Its *generation* rises, so that a
        // snapshot from before them can be recognised (PROTOCOL.md §6.5.9).
        if is_own && reply.as_ref().is_some_and(|reply| reply.are_held.contains(&true)) {
            self.replica.amend(|state| self.replica.count_confirmation(state)).await?;
        }

        // The summary is taken last. Its list of participants then includes the writer of every
        // document that these tombstones have replaced, and the caller takes the receipts only if
        // it has the same list.
        self.attach_summary(cx)?;
        Ok(reply)
    }
}

impl Handler<Purge> for StoreService {
    async fn handle(&self, cx: &Context, asked: View<Purge>) -> Result<(), Status> {
        let bounds = self.admit_live(cx)?;
        let keyspace = self.replica.checked(wire::keyspace(&asked.keyspace))?;
        let tombstones = self.replica.checked(wire::entries(&asked.tombstones, &bounds))?;
        let seqnos = self.replica.checked(wire::seqnos(&asked.seqnos))?;

        let state = self.replica.standing.state();
        let is_known = |node| {
            self.replica.standing.is_live(node)
                || state.ledger.members.contains_key(&node)
                || state.participants().records().any(|(participant, _)| participant.id == node)
        };
        // The replica keeps a sequence number for each node, so unknown ids could fill that table.
        if !seqnos.iter().all(|(node, _)| is_known(*node)) {
            return Err(self.replica.refuse("a node of a turn"));
        }

        let before = self.replica.purged_before()?;
        if tombstones.iter().any(|(_, version)| version.stamp > before) {
            // The tombstone is too young to be purged. The request is not counted as invalid,
            // because the local clock may have been set back since the confirmation.
            return Err(Invalid("the age of a tombstone").into());
        }

        if let Some(confirmations) = Confirmations::of(cx.headers()) {
            self.replica.amend(|state| state.handle_confirmations(&confirmations)).await?;
        }
        let _count = self.replica.purge(keyspace, tombstones, seqnos).await?;
        Ok(())
    }
}

fn len_of(doc: &Doc) -> usize {
    doc.key.len() + doc.value.as_ref().map_or(0, Vec::len)
}

fn count(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
