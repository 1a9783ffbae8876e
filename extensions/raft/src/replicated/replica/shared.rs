//! [`ReplicaShared`]: the state of a replica that its handlers, its state machine and its calls all
//! use.

use std::io;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use chinwag::extension::{IgnoredFields, Permit};
use chinwag::messages::Cbor;
use chinwag::protocol::time::Instant;
use chinwag::{Bytes, Node};
use openraft::type_config::alias::VoteOf;
use tokio::sync::{Notify, watch};

use super::departures::Abandoned;
use super::ignored_fields::Refusals;
use super::read::OpenBatch;
use crate::log::{EntryLog, MetadataKey};
use crate::network::{BoxFuture, Header, InflightBudget, LogEnd, ReplicaHooks};
use crate::replicated::history::witness::Witness;
use crate::replicated::history::{Founders, GroupClaim, GroupIdentity, Rivals};
use crate::replicated::leadership::{Leadership, Metrics, Pause, Timing};
use crate::replicated::name::GroupName;
use crate::replicated::request_queue::{Limit, RequestQueue};
use crate::replicated::state::{AnyTypes, Applied, ChangeCounter, Queries, Snapshots, Vtable};
use crate::replicated::wire::{Ballot, Ids, LogId, Position, Probe};
use crate::shards::MemberClient;
use crate::{RaftGroup, RedbLog, Settings, lock};

/// The state that one replica keeps beside openraft's.
pub(crate) struct ReplicaShared {
    pub(crate) vtable: &'static Vtable,
    pub(crate) name: GroupName,
    pub(crate) is_learner: bool,
    pub(crate) log: RedbLog,
    pub(crate) identity: GroupIdentity,
    pub(crate) founders: Arc<Founders>,
    pub(crate) permit: Permit,
    pub(crate) applied: Applied,
    pub(crate) queries: Queries,
    pub(crate) open_batch: OpenBatch,
    pub(crate) snapshots: Snapshots,
    pub(crate) witness: Witness,
    pub(crate) changes: Arc<ChangeCounter>,
    pub(crate) metrics: Metrics,
    pub(crate) refusals: Refusals,
    /// The latest reason for which a follower has refused this leader's entries.
    pub(crate) refused_by_follower: watch::Sender<String>,
    pub(crate) abandoned: Abandoned,
    pub(crate) rivals: Rivals,
    /// The queue in which writes wait for room in the backlog.
    pub(crate) write_queue: Arc<RequestQueue>,
    /// The budget of bytes in flight. A shard gets the one of all shards when it is added.
    pub(crate) budget: OnceLock<Arc<InflightBudget>>,
    pub(crate) timing: Timing,
    leadership: Mutex<Leadership>,
    /// Wakes the driver of the leadership when a leader calls after a silence.
    pub(crate) leader_returned: Notify,
    /// The number of the log's running transaction, and the time at which it was first seen.
    transaction: Mutex<Option<(u64, Instant)>>,
    /// The term of the latest leader that has announced a hand-over to this replica.
    pub(crate) handed_over: AtomicU64,
}

impl ReplicaShared {
    pub(crate) fn new(
        vtable: &'static Vtable,
        node: &Node,
        log: RedbLog,
        settings: Settings,
        metrics: Metrics,
        founders: Ids,
    ) -> Self {
        let name = GroupName { machine: vtable.names.unnumbered, shard: settings.shard };
        let is_single = founders.len() == 1;
        let permit = Permit::new(node, format!("raft {name}"), settings.may_found, is_single);

        Self {
            vtable,
            name,
            is_learner: settings.is_learner,
            identity: GroupIdentity::new(log.clone()),
            founders: Arc::new(Founders::new(founders)),
            permit,
            log,
            applied: Applied::default(),
            queries: Queries::default(),
            open_batch: OpenBatch::default(),
            snapshots: Snapshots::new(settings.snapshot_every),
            witness: Witness::default(),
            changes: Arc::default(),
            metrics,
            refusals: Refusals::default(),
            refused_by_follower: watch::Sender::default(),
            abandoned: Abandoned::default(),
            rivals: Rivals::default(),
            write_queue: RequestQueue::new(node.runtime(), Limit::Measured),
            budget: OnceLock::new(),
            timing: settings.timing(),
            leadership: Mutex::new(Leadership::new(settings.timing())),
            leader_returned: Notify::new(),
            transaction: Mutex::default(),
            handed_over: AtomicU64::new(0),
        }
    }

    /// Returns the log in openraft's traits.
    pub(crate) fn entry_log(&self) -> EntryLog<AnyTypes> {
        EntryLog::of_replica(self.log.clone(), self.vtable.entries, AnyTypes::BATCH_LEN_MAX)
    }

    /// Returns the last entry that this replica knows as committed. The log learns of it before the
    /// writer gets its answer, and openraft's metrics only afterwards.
    pub(crate) fn committed(&self) -> Option<Position> {
        let saved = self.log.metadata::<Option<LogId>>(MetadataKey::Committed).ok()?;
        saved.flatten().map(Into::into)
    }

    /// Returns the vote in the log. The log learns of it before a candidate or a new leader gets
    /// its answer, and openraft's metrics only afterwards.
    pub(crate) fn saved_vote(&self) -> Option<Ballot> {
        let vote = self.log.metadata::<VoteOf<AnyTypes>>(MetadataKey::Vote).ok()??;
        Some(vote.leader_id.into())
    }

    pub(crate) fn leadership(&self) -> MutexGuard<'_, Leadership> {
        lock(&self.leadership)
    }

    /// Returns whether this replica has learned that it is no voter.
    pub(crate) fn is_outside(&self) -> bool {
        self.leadership().contact.is_outside
    }

    /// Returns whether every call for `stall_max` has found the log in the same transaction.
    pub(crate) fn is_disk_hung(&self, now: Instant) -> bool {
        let running = self.log.running_transaction();
        let mut seen = lock(&self.transaction);
        if seen.map(|(number, _)| number) != running {
            *seen = running.map(|number| (number, now));
        }
        seen.is_some_and(|(_, since)| now.since(since) >= self.timing.stall_max)
    }
}

impl ReplicaHooks<AnyTypes> for ReplicaShared {
    fn shard(&self) -> Option<u64> {
        self.name.shard
    }

    fn stall_max(&self) -> Duration {
        self.timing.stall_max
    }

    fn silence_max(&self) -> Duration {
        self.timing.silence_max
    }

    fn withholds_heartbeats(&self) -> bool {
        self.leadership().pause().is_some()
    }

    fn withholds_appends(&self) -> bool {
        self.leadership().pause() == Some(Pause::CannotCommit)
    }

    fn budget(&self) -> Arc<InflightBudget> {
        self.budget.get_or_init(Arc::default).clone()
    }

    fn headers(&self) -> BoxFuture<'_, io::Result<Vec<Header>>> {
        Box::pin(async {
            let claim = self.identity.claim(self.vtable).await?;
            let group = claim.map(GroupClaim::header);
            let snapshot = self.snapshots.header();
            Ok(group.into_iter().chain(snapshot).collect())
        })
    }

    fn saved_entries(&self, indices: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Bytes>>> {
        Box::pin(self.log.saved_entries(indices))
    }

    fn needed_field<'a>(&self, ignored: &'a IgnoredFields, saved: &[u8]) -> Option<&'a str> {
        (self.vtable.needed_field)(ignored, saved)
    }

    fn record_refusal(&self, why: &str) {
        self.refused_by_follower.send_replace(why.to_owned());
    }

    fn ask_for_end(&self, follower: MemberClient) -> BoxFuture<'_, Option<LogEnd<AnyTypes>>> {
        let follower = follower.urgent().timeout(self.timing.silence_max);
        Box::pin(async move {
            let answer = follower.call_method::<Probe>(&Cbor::new(())).await.ok()?;
            Some(answer.progress?.last.map(Into::into))
        })
    }

    fn appended(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.log.appended(index))
    }

    fn overdue(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(self.snapshots.overdue(index))
    }
}
