//! [`Leader`]: serves the requests of handles while this replica is the leader.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Code, NodeRuntime, Status};
use futures_lite::future::zip;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftDataMetrics;
use openraft::{
    ChangeMembers, EmptyNode, EntryPayload, LogIdOptionExt, Membership, Precondition, RaftMetrics,
};
use tokio::sync::Mutex;

use super::service::RaftMember;
use crate::handover::{ASK_TIMEOUT, would_lead};
use crate::replicated::peers::Peers;
use crate::replicated::state::AnyTypes;
use crate::replicated::wire::{Ids, LogId, Outcome, Report};

/// The most voters of a group. The leader starts to call each new one, even if no node has its id,
/// and thousands of those would keep it from its heartbeats.
const VOTERS_MAX: usize = 64;

/// A replica that was the leader when this value was made. It may lose the leadership at any time.
pub(crate) struct Leader(pub(crate) Arc<RaftMember>);

impl Leader {
    pub(crate) fn of(member: &Arc<RaftMember>, silence_max: Duration) -> Option<Self> {
        let metrics = member.raft.metrics();
        let serves = can_serve(member, &metrics.borrow_watched(), silence_max);
        if serves { Some(Self(member.clone())) } else { None }
    }

    /// Waits for the next answer of a majority, if openraft's lease has ended. Only that answer
    /// tells a full link from a cut one. Gives up when the silence has lasted `silence_max`.
    pub(crate) async fn await_late_answer(&self, silence_max: Duration) {
        let runtime = self.0.node.runtime();
        let mut metrics = self.0.raft.metrics();
        let answered_at = metrics.borrow_watched().last_quorum_acked;
        let silence = since_quorum_ack(&metrics.borrow_watched(), &runtime);
        let lease = Duration::from_millis(self.0.raft.config().election_timeout_max);
        if silence < lease {
            return;
        }

        let answer = metrics.wait_until(|now| now.last_quorum_acked != answered_at);
        let _may_be_cut_off = runtime.timeout(silence_max.saturating_sub(silence), answer).await;
    }

    pub(crate) async fn report(self) -> Result<Outcome<Report>, Status> {
        let before = self.metrics();
        let voters: Ids = before.membership_config.voter_ids().collect();
        let ready = those(&voters, |id| self.is_ready(id, before.local_committed));
        let differing = those(&voters, |id| self.differs(id));
        let (ready, differing) = zip(ready, differing).await;

        // The replica may have lost the leadership while it has waited for the voters.
        let now = self.metrics();
        if !now.state.is_leader() {
            return Ok(deposed());
        }

        let leader = now.id;
        let term = now.current_term;
        let behind = behind(&now);
        let learners = self.learners();
        Ok(Outcome::Done(Report { leader, term, voters, ready, behind, differing, learners }))
    }

    /// Returns whether, within [`ASK_TIMEOUT`], the voter `id` says that it would lead and has
    /// caught up, and confirms the entry `committed`.
    pub(crate) async fn is_ready(&self, id: u64, committed: Option<LogId>) -> bool {
        let has_confirmed = |now: &RaftDataMetrics<AnyTypes>| {
            let confirmed = now.replication.as_ref().and_then(|all| *all.get(&id)?);
            confirmed >= committed
        };
        let peers = Peers::of(&self.0);
        let caught_up = async {
            while peers.probe(id, ASK_TIMEOUT).await.is_ok_and(|answer| answer.is_catching_up) {
                peers.runtime.sleep(ASK_TIMEOUT / 10).await;
            }
        };

        let is_ready = async {
            let (is_willing, ()) = zip(would_lead(&self.0, id), caught_up).await;
            is_willing && self.0.raft.data_metrics().wait_until(has_confirmed).await.is_ok()
        };
        self.0.node.runtime().timeout(ASK_TIMEOUT, is_ready).await.unwrap_or(false)
    }

    /// Returns whether the voter `id` is a follower and says that its snapshot differs.
    async fn differs(&self, id: u64) -> bool {
        let peers = Peers::of(&self.0);
        id != peers.runtime.id().get()
            && peers.probe(id, ASK_TIMEOUT).await.is_ok_and(|answer| answer.differs)
    }

    /// Makes `wanted` the voters. `remaining` is the time until the caller's deadline, and
    /// `change_lock` is the lock that allows one change at a time. The change runs in a task of its
    /// own, so that it does not stop halfway when the caller gives up.
    pub(crate) async fn set_voters(
        self,
        wanted: Ids,
        remaining: Option<Duration>,
        change_lock: Arc<Mutex<()>>,
    ) -> Result<Outcome<()>, Status> {
        if let Err(why) = check_voter_count(&wanted) {
            return Ok(Outcome::Refused(why));
        }

        let runtime = self.0.node.runtime();
        // Give up a little early, so that the caller still learns which replicas were missing.
        let deadline = remaining.map(|time| runtime.now().mono + (time - time / 10));

        // Concurrent changes would remove each other's learners.
        let change_lock = change_lock.lock_owned().await;
        let change = runtime.spawn(async move {
            let outcome = self.change_voters(&wanted, deadline).await;

            // New replicas that are late go on copying, so that a later call can succeed.
            let live = Ids::from_iter(Peers::of(&self.0).live());
            let dead = &wanted - &live;
            self.remove_learners(&dead).await;
            drop(change_lock);
            outcome
        });
        change.await.map_err(unknown)?
    }

    async fn change_voters(
        &self,
        wanted: &Ids,
        deadline: Option<Instant>,
    ) -> Result<Outcome<()>, Status> {
        let raft = &self.0.raft;
        let voters = self.metrics().membership_config;
        if voters.get_joint_config() == std::slice::from_ref(wanted) {
            // The entry that names these voters may be uncommitted. A blank entry commits it.
            return raft.write_blank().await.map(|_| Outcome::Done(())).map_err(unknown);
        }

        // New replicas first copy the log without a vote, so that they never slow the group down.
        let present: Ids = voters.voter_ids().collect();
        let new = wanted - &present;
        let learners = new.iter().map(|&id| (id, EmptyNode::default())).collect::<BTreeMap<_, _>>();
        let goal = match raft.change_membership(ChangeMembers::AddNodes(learners), true).await {
            Ok(added) => Some(added.log_id),
            Err(why) => return Ok(Outcome::NotNow(why.to_string())),
        };

        // The change waits for every new replica, and for a majority of the wanted voters.
        let is_settled = |now: &RaftMetrics<AnyTypes>| {
            let late = late_replicas(now, wanted, goal);
            let is_ready = late.is_disjoint(&new) && 2 * late.len() < wanted.len();
            is_ready || !now.state.is_leader()
        };
        let patience = deadline.map(|deadline| deadline.since(self.0.node.runtime().now().mono));
        let settled = raft.wait(patience).metrics(is_settled, "the new voters").await;

        let now = self.metrics();
        if !now.state.is_leader() {
            return Ok(deposed());
        }
        if settled.is_err() {
            let late = late_replicas(&now, wanted, goal);
            return Ok(Outcome::Refused(format!(
                "the voters are unchanged: the replicas {late:?} have not caught up in time; start \
                 them, and repeat the call or allow a longer timeout"
            )));
        }

        self.replace_voters(wanted).await.map(Outcome::Done)
    }

    /// Commits an entry with both sets of voters, and then one with `wanted` alone.
    ///
    /// openraft would add or remove one voter in one entry. But a replica that has lost its log
    /// asks the voters in the newest entry, which may be uncommitted while the old voters go on
    /// without it. And the first entry tells a voter that it is being removed.
    async fn replace_voters(&self, wanted: &Ids) -> Result<(), Status> {
        let present = self.metrics().membership_config;
        let mut entry = *present.log_id();

        if let Some(old) = present.get_joint_config().last()
            && old != wanted
        {
            let replicas = present.nodes().map(|(&id, _)| id);
            let both = Membership::new_with_defaults(vec![old.clone(), wanted.clone()], replicas);
            entry = Some(self.commit_voters(both, entry).await?);
        }

        let learners = present.membership().non_write_voter_ids();
        let new = Membership::new_with_defaults(vec![wanted.clone()], learners);
        self.commit_voters(new, entry).await.map(drop)
    }

    /// Commits `voters` and returns their entry, unless another change has followed `previous`.
    async fn commit_voters(
        &self,
        voters: Membership<u64, EmptyNode>,
        previous: Option<LogId>,
    ) -> Result<LogId, Status> {
        let is_unchanged = Precondition::LastMembershipLogId { last_membership_log_id: previous };
        let committed = self.0.raft.append_membership(voters, EntryPayload::Blank, [is_unchanged]);
        Ok(committed.await.map_err(unknown)?.log_id)
    }

    /// Begins to send the log to the replica `id`, unless it gets the log already.
    pub(crate) async fn add_learner(self, id: u64) -> Result<Outcome<()>, Status> {
        let gets_log = self.metrics().membership_config.membership().get_node(&id).is_some();
        if !gets_log {
            let waits_for_copy = false;
            let added = self.0.raft.add_learner(id, EmptyNode::default(), waits_for_copy);
            added.await.map_err(unknown)?;
        }
        Ok(Outcome::Done(()))
    }

    /// Stops calling those of the replicas `ids` that do not vote.
    pub(crate) async fn remove_learners(&self, ids: &Ids) {
        let learners = ids & &self.learners();
        if !learners.is_empty() {
            let removal =
                self.0.raft.change_membership(ChangeMembers::RemoveNodes(learners), false);
            let _a_leader_tries_again = removal.await;
        }
    }

    /// Returns the replicas that get the log and do not vote.
    pub(crate) fn learners(&self) -> Ids {
        self.metrics().membership_config.membership().non_write_voter_ids().collect()
    }

    fn metrics(&self) -> RaftMetrics<AnyTypes> {
        self.0.raft.metrics().borrow_watched().clone()
    }
}

/// Returns the reason why a group cannot have so many `voters`, if there is one.
pub(crate) fn check_voter_count(voters: &Ids) -> Result<(), String> {
    match voters.len() {
        0 => Err("a group needs at least one voter".into()),
        1..=VOTERS_MAX => Ok(()),
        count => Err(format!("a group has at most {VOTERS_MAX} voters, not {count}")),
    }
}

/// Runs `test` for all `ids` at once, and returns those for which it is true.
async fn those<F: Future<Output = bool>>(ids: &Ids, test: impl Fn(u64) -> F) -> Ids {
    let results = join_all(ids.iter().copied().map(test)).await;
    let passed = ids.iter().zip(results).filter(|(_, is_true)| *is_true);
    passed.map(|(&id, _)| id).collect()
}

/// Returns those of the replicas `ids` that have not confirmed the entry `goal` to the leader.
fn late_replicas(leader: &RaftMetrics<AnyTypes>, ids: &Ids, goal: Option<LogId>) -> Ids {
    let confirmed = |id: u64| leader.replication.as_ref().and_then(|all| *all.get(&id)?);
    ids.iter().copied().filter(|&id| confirmed(id) < goal).collect()
}

/// Returns whether the member is the leader, has heard a majority within `silence_max`, and is
/// still a voter. A leader that is being removed would not learn the result of further writes.
pub(crate) fn can_serve(
    member: &RaftMember,
    now: &RaftMetrics<AnyTypes>,
    silence_max: Duration,
) -> bool {
    now.state.is_leader()
        && now.membership_config.voter_ids().any(|id| id == now.id)
        && since_quorum_ack(now, &member.node.runtime()) < silence_max
        // With an entry of its own it has applied all earlier ones. Those include entry 1, which
        // gives the group the id that must be saved before any write is accepted.
        && now.last_applied.is_some_and(|last| last.leader_id == now.vote.leader_id)
}

/// Returns for each replica the number of the leader's entries that it has not confirmed. It is
/// empty for the metrics of a follower.
pub(crate) fn behind(leader: &RaftMetrics<AnyTypes>) -> BTreeMap<u64, u64> {
    let end = leader.last_log_index.map_or(0, |last| last + 1);
    let confirmed = leader.replication.iter().flatten();
    confirmed.map(|(&id, last)| (id, end.saturating_sub(last.next_index()))).collect()
}

/// Returns the time since a majority last acknowledged the leader. It reads the clock, because the
/// metrics stand still while openraft waits for the disk, which can be for ever.
pub(crate) fn since_quorum_ack(leader: &RaftMetrics<AnyTypes>, runtime: &NodeRuntime) -> Duration {
    // A lone voter is its own majority.
    if leader.membership_config.voter_ids().eq([leader.id]) {
        return Duration::ZERO;
    }
    leader.last_quorum_acked.map_or(Duration::MAX, |at| runtime.now().mono.since(at.on(runtime)))
}

pub(crate) fn deposed<T>() -> Outcome<T> {
    Outcome::NotNow("it is no leader with a majority any more".into())
}

/// Returns the status for a request whose result the leader does not know. As after any failure of
/// a handler, the caller sees that the request may have run.
pub(crate) fn unknown(why: impl Display) -> Status {
    Status::new(Code::Unavailable, format!("the leader does not know the result: {why}"))
}
