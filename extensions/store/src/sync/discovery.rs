//! [`StoreDiscovery`]: a newly started replica asks every member whether it runs a store, because
//! gossip may not have delivered that metadata yet (PROTOCOL.md §6.3.8).
//!
//! Suppose that A starts with an empty storage, and its settings let it found a store alone. It
//! sees the members B and C, but not yet the metadata that marks them as replicas. A would take
//! itself for the only replica: it would report their keys as missing, and found a second store at
//! its first write.
//!
//! The invariant is that during the *startup period*, its first `timeout`, a replica without a
//! roster asks the members that it sees before it founds a store, or plans an operation at `All` or
//! a quorum level.
//!
//! So the replica *hails* each member that has not *reported*: it sends its ledger, its record of
//! replicas and purges, and expects the member's in return. If the member answers as a replica, the
//! local one waits until gossip says so too, because all other decisions go by gossip. After the
//! startup period no member is asked, so a silent one cannot block the store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Code, Member, NodeId, Status};
use futures_util::future::join_all;

use super::peers;
use crate::model::lock;
use crate::replica::{Failure, Replica, members};

/// The polling interval at which a newly started replica checks whether it knows enough members.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// How often a replica that has answered is asked again while its metadata has not arrived. The
/// metadata never arrives if that replica's store closes first.
const ASK_AGAIN: Duration = Duration::from_secs(1);

pub(crate) struct StoreDiscovery {
    replica: Arc<Replica>,
    /// The end of the startup period, one `timeout` after the start. From then on, gossip alone
    /// tells which members are replicas.
    pub(crate) until: Instant,
    /// The number of rounds that have begun. A round queries all members not yet heard from.
    rounds: AtomicU64,
    /// The lock held during a round. All callers that wait for it share the next round.
    round_lock: tokio::sync::Mutex<()>,
    has_asked: AtomicBool,
    /// The members that have answered that they have no store, as they were known when asked. No
    /// other lock is taken while this one is held.
    without_store: Mutex<BTreeMap<NodeId, Member>>,
}

impl StoreDiscovery {
    pub(crate) fn new(replica: Arc<Replica>, until: Instant) -> Self {
        Self {
            replica,
            until,
            rounds: AtomicU64::new(0),
            round_lock: tokio::sync::Mutex::new(()),
            has_asked: AtomicBool::new(false),
            without_store: Mutex::default(),
        }
    }

    /// Records that `member` has called the store's service. It may have opened a store since it
    /// answered that it has none, so the next round asks it again.
    pub(crate) fn note_call_of(&self, member: NodeId) {
        lock(&self.without_store).remove(&member);
    }

    /// Waits until the node has found the cluster, and then queries every member that has not yet
    /// reported as a replica. Stops waiting at the end of the startup period (`until`).
    pub(crate) async fn ask(self: &Arc<Self>) -> Result<(), Failure> {
        loop {
            let node = self.replica.node()?;
            let now = node.now().mono;
            if now >= self.until {
                return Ok(());
            }
            if members::has_met_others(&node) {
                break;
            }

            let sleep = node.sleep_until(self.until.min(now + LOOK_AGAIN));
            drop(node);
            sleep.await;
        }

        if !self.unheard()?.is_empty() {
            let discovery = self.clone();
            let before = self.rounds.load(Ordering::Acquire);
            // Run in a node task: the round holds locks, and the user may stop polling this future.
            self.replica.to_the_end(async move { discovery.round(before).await }).await??;
        }

        // The first round can change the answer of `is_settled`, for which other tasks wait.
        if !self.has_asked.swap(true, Ordering::AcqRel) {
            self.replica.standing.notify_change();
        }
        Ok(())
    }

    /// Returns whether the node sees another member, has no seeds, or is past the startup period.
    pub(crate) fn has_found_cluster(&self) -> Result<bool, Failure> {
        let node = self.replica.node()?;
        Ok(node.now().mono >= self.until || members::has_met_others(&node))
    }

    /// Returns whether the initial discovery of replicas is over: the members were queried and
    /// every live replica has reported, or the startup period has ended.
    pub(crate) fn is_settled(&self) -> Result<bool, Failure> {
        let node = self.replica.node()?;
        // A node that is the only live member has no other to ask.
        let has_asked = self.has_asked.load(Ordering::Acquire) || node.members().live() == 1;
        let is_overdue = node.now().mono >= self.until;
        Ok(is_overdue || (has_asked && self.replica.standing.has_heard_all(&node)))
    }

    /// Queries all members that have not reported as replicas, concurrently. Does nothing if
    /// another round has begun since the round counter was `before`.
    async fn round(&self, before: u64) -> Result<(), Failure> {
        let _round = self.round_lock.lock().await;
        if self.rounds.load(Ordering::Acquire) == before {
            self.rounds.store(before + 1, Ordering::Release);
            join_all(self.unheard()?.iter().map(|member| self.hail(member))).await;
        }
        Ok(())
    }

    /// Queries `member`. If it answers as a replica, waits until its gossiped metadata says so too,
    /// its store has closed, or the startup period ends.
    async fn hail(&self, member: &Member) -> Result<(), Status> {
        let answer = peers::hail(&self.replica, member.id, self.until).await;
        if answer.as_ref().is_err_and(|status| status.code == Code::UnknownService) {
            lock(&self.without_store).insert(member.id, member.clone());
        }
        answer?;

        let mut ask_again = self.replica.node()?.now().mono + ASK_AGAIN;
        loop {
            let node = self.replica.node()?;
            let is_known = node.members().get(member.id).is_none_or(members::is_replica);
            let now = node.now().mono;
            if is_known || now >= self.until {
                return Ok(());
            }

            let sleep = node.sleep(LOOK_AGAIN);
            drop(node);
            sleep.await;

            if now >= ask_again {
                let answer = peers::hail(&self.replica, member.id, self.until).await;
                // The member has closed its store, so its metadata will never say that it has one.
                if answer.is_err_and(|status| status.code == Code::UnknownService) {
                    return Ok(());
                }
                ask_again = now + ASK_AGAIN;
            }
        }
    }

    /// Returns the members that may run a store, but have not reported as replicas.
    fn unheard(&self) -> Result<Vec<Member>, Failure> {
        let view = self.replica.node()?.members();
        let mut unheard: Vec<Member> = self.replica.standing.replicas(|replicas| {
            let members = view.members().iter();
            members.filter(|member| !replicas.has_ledger_of(member.id)).cloned().collect()
        })?;

        // A replica without a roster could found a second store, so it trusts no earlier answer.
        if self.replica.standing.state().roster().exists() {
            unheard.retain(|member| !self.lacks_store(member));
        }
        Ok(unheard)
    }

    /// Returns whether this run of `member` has answered that it has no store, and its metadata has
    /// not changed since.
    fn lacks_store(&self, member: &Member) -> bool {
        let is_same =
            |asked: &Member| asked.epoch == member.epoch && asked.metadata == member.metadata;
        lock(&self.without_store).get(&member.id).is_some_and(is_same)
    }
}
