//! [`ReplicaPicker`]: which replicas a read or write asks, and whose answers count (PROTOCOL.md
//! §6.3.1, §6.3.8, §6.3.14).
//!
//! Suppose that A was cut off while D and E joined the voters A, B and C. A still holds the roster
//! of three. It writes the key `k` at `Quorum`, and B confirms. Two copies are a majority of three,
//! but not of five, so a `Quorum` read from C, D and E would miss `k`.
//!
//! The invariant is that all answers which count for a quorum come from voters that hold the roster
//! by which the quorum was computed. (Just after two stores have merged, a read also needs the
//! joining replicas of the losing one.) `All` also counts joining replicas with that roster. `One`
//! to `Three` only ask for copies, so every answer counts for them.
//!
//! Each attempt at a read or write has an `AccessPlan`, which fixes the roster, the number of
//! answers and the order of the replicas. The order follows the node's selector or the distance. A
//! write at `One` to `Three` or `Quorum` has a replica of another data centre among the first.
//! Suspects come after the others, and replicas that are about to vote come last.
//!
//! Each answer has a *summary*, a header with its sender's roster and phase, which
//! `AccessPlan::check` tests. If the rosters differ, both sides adopt the newer one. The attempt
//! ends early when an answer does not count, or when the plan is *void* because the local roster
//! has changed. The caller then makes a new plan.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::extension::{NodeExt, Reach};
use chinwag::protocol::time::Instant;
use chinwag::select::{Candidate, SelectError, Topology};
use chinwag::{Code, Consistency, Node, NodeId, Status};
use futures_lite::future::or;

use super::cuts::CUT_WAIT;
use super::gather::{Gathered, Quota, Waits, gather};
use super::shared::Shared;
use super::{nearest, peers};
use crate::model::lock;
use crate::replica::error::TooFew;
use crate::replica::members::is_replica;
use crate::replica::{Failure, Replica};
use crate::roster::count::{AnswerGroup, CountRule};
use crate::roster::replica_set::ReplicaSet;
use crate::roster::state::SavedState;
use crate::roster::summary::ReplicaSummary;

/// The error message for an answer that does not count for the consistency level. A retry leaves
/// the sender out, or uses the newer roster.
const DOES_NOT_COUNT: &str = "it is joining, or holds another roster";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// The plan for one attempt at a read or write: which replicas to ask, and which answers count.
#[derive(Clone)]
pub(crate) struct AccessPlan {
    pub(crate) quota: Quota,
    pub(crate) counted: CountRule,
    /// The state of the local replica when the plan was made.
    pub(crate) state: Arc<SavedState>,
    /// The joining replicas that a read relies on too, because they bring the writes of another
    /// store (PROTOCOL.md §6.10.5). The local replica may be among them.
    pub(crate) merging: BTreeSet<NodeId>,
    /// The version of the member list from which the plan was made.
    pub(crate) view: u64,
    /// The replicas at the end of the order that are asked only once they vote. Their addition has
    /// raised the quorum, so they are needed if a voter is sick.
    joining: BTreeSet<NodeId>,
    /// The replicas in other data centres, of which one should confirm a write.
    remote: Vec<NodeId>,
    /// The number of replicas at the front of the order that are neither suspect nor joining.
    alive_count: usize,
}

impl AccessPlan {
    /// Returns the waits of a write of `len` bytes whose local copy has taken `local_time`.
    ///
    /// The wait for a remote replica is computed from its round trip, and not from recent response
    /// times. A request that is given up has no response time, so those would shrink to the time of
    /// the local answers.
    pub(crate) fn write_waits(
        &self,
        shared: &Shared,
        node: &Node,
        len: usize,
        local_time: Duration,
    ) -> Waits {
        let timeout = shared.config.timeout;
        let mut remote = Vec::new();
        let mut lagging = Vec::new();
        for &peer in &self.remote {
            // The peer's disk may have to finish another write first.
            let wait = nearest::answer_time_max(&shared.replica, peer) + 2 * local_time;
            let wait = wait.min(timeout / 2);

            let now = node.now().mono;
            // Waiting is in vain for a peer that keeps answering too late, or that has no working
            // connection.
            if shared.spread.misses().is_lagging(peer, now, wait, len) {
                lagging.push(peer);
            } else if !lock(&shared.cuts).has(now, peer) {
                remote.push((peer, wait));
            }
        }

        Waits { backup: shared.write_hedge_delay.wait(timeout), remote, lagging }
    }

    /// Records which remote replica has confirmed a write of `len` bytes, or that none has done so
    /// within `waits`.
    pub(crate) fn note_remote_copy(
        &self,
        shared: &Shared,
        len: usize,
        waits: &Waits,
        confirmed: &[NodeId],
    ) {
        if self.remote.is_empty() {
            return;
        }

        let now = shared.replica.runtime().now().mono;
        let mut misses = shared.spread.misses();
        // One remote copy is all that the write waited for, so no peer has delayed it in vain.
        if let Some(peer) = self.remote.iter().find(|peer| confirmed.contains(peer)) {
            return misses.clear(*peer);
        }

        misses.retain(&self.remote);
        for &(peer, wait) in &waits.remote {
            misses.note_miss(peer, now, wait, len);
        }
        for &peer in &waits.lagging {
            misses.note_skip(peer, now);
        }
    }

    /// Returns the quota with the `lagging` replicas behind the others that are alive.
    fn quota_beside(&self, lagging: &[NodeId]) -> Cow<'_, Quota> {
        if lagging.is_empty() {
            return Cow::Borrowed(&self.quota);
        }

        let mut quota = self.quota.clone();
        quota.order[..self.alive_count].sort_by_key(|(id, _)| lagging.contains(id));
        Cow::Owned(quota)
    }

    /// Runs [`gather`] by this plan. It ends early if a new plan would do better, because the only
    /// request that remains may be one to a sick voter.
    pub(crate) async fn gather<T: Send, A: Future<Output = Result<T, Status>> + Send>(
        &self,
        shared: &Shared,
        node: &Node,
        waits: &Waits,
        until: Instant,
        ask: impl Fn(NodeId) -> A + Sync,
    ) -> Gathered<T> {
        let has_news = &AtomicBool::new(false);
        let ask = &ask;
        let ask_voter = |peer| async move {
            if self.joining.contains(&peer) {
                Box::pin(self.wait_for_vote(shared, peer, until)).await?;
            }

            // A request to a peer that is cut off fails early, unless a connection comes up.
            let is_cut = lock(&shared.cuts).has(node.now().mono, peer);
            let answer = if is_cut {
                Box::pin(or(ask(peer), fail_unless_connected(node, peer, until))).await
            } else {
                ask(peer).await
            };

            if answer.as_ref().is_err_and(|status| status.message == DOES_NOT_COUNT) {
                has_news.store(true, Ordering::Relaxed);
            }
            answer
        };

        let is_void = || has_news.load(Ordering::Relaxed) || self.is_void(&shared.replica);
        let quota = self.quota_beside(&waits.lagging);
        gather(node, &quota, waits, is_void, ask_voter).await
    }

    /// Waits until the joining `peer` is no longer about to vote, or the roster changes. Fails at
    /// the deadline `until`.
    async fn wait_for_vote(
        &self,
        shared: &Shared,
        peer: NodeId,
        until: Instant,
    ) -> Result<(), Status> {
        let has_changed = |replicas: &ReplicaSet<'_>| {
            let is_outdated = replicas.roster().id() != self.state.roster().id();
            if is_outdated || !replicas.is_about_to_vote(peer) { Some(()) } else { None }
        };
        let changed = shared.wait_for(until, has_changed).await?;
        changed.ok_or_else(|| Status::new(Code::AppError, DOES_NOT_COUNT))
    }

    /// Returns whether the plan is outdated, because the local roster or voting status has changed
    /// since it was made. A plan for which every answer counts is never outdated.
    pub(crate) fn is_void(&self, replica: &Replica) -> bool {
        if self.counted == CountRule::Copies {
            return false;
        }

        let then = &self.state;
        let now = replica.standing.state();
        now.roster().id() != then.roster().id()
            || now.is_voting() != then.is_voting()
            // The list of participants decides which replicas are `merging`.
            || (!self.merging.is_empty() && now.participants() != then.participants())
    }

    /// Returns whether a retry with a new plan may succeed: this plan is outdated, or an answer was
    /// rejected because its sender is joining or holds another roster.
    pub(crate) fn is_worth_repeating(
        &self,
        replica: &Replica,
        failures: &[(NodeId, Status)],
    ) -> bool {
        self.is_void(replica) || failures.iter().any(|(_, status)| status.message == DOES_NOT_COUNT)
    }

    /// Builds the error for an attempt with too few answers. The numbers include the local replica
    /// if its answer counts.
    pub(crate) fn too_few<T>(&self, gathered: Gathered<T>) -> TooFew {
        let own = usize::from(self.counted != CountRule::Voters || self.state.is_voting());
        let answered = gathered.met + own;
        let needed = self.quota.needed() + own;
        TooFew { answered, needed, failures: gathered.failures }
    }

    /// Checks by its summary that the answer of `peer` counts for the consistency level
    /// (PROTOCOL.md §6.8.2). If it does not and the rosters differ, both replicas adopt the newer
    /// roster before the error is returned.
    pub(crate) async fn check(
        &self,
        replica: &Arc<Replica>,
        (peer, summary): (NodeId, ReplicaSummary),
        until: Instant,
    ) -> Result<(), Status> {
        let roster = self.state.roster();
        // After a merge of stores, the lists of participants must be equal too, because they show
        // which replicas bring writes that no voter has.
        let agrees = summary.holds(roster.id())
            && (self.merging.is_empty() || self.state.shares_participants(&summary));
        let counts = match self.counted {
            // `One` to `Three` promise only copies, which any replica can hold.
            CountRule::Copies => true,
            // `All` includes the joining replicas, but another roster may have further voters.
            CountRule::Replicas => agrees,
            // A joining replica may lack writes, so it counts only if the read needs it for the
            // writes of a merged store.
            CountRule::Voters => {
                agrees && (summary.votes_in(roster, peer) || self.merging.contains(&peer))
            }
        };
        if counts {
            return Ok(());
        }

        replica.standing.hear(peer, summary, None)?;
        if !agrees {
            // Run in a node task: this locks the state, and the user may stop polling this future.
            let own = replica.clone();
            let greeted = replica.to_the_end(async move { peers::greet(&own, peer, until).await });
            replica.disk.unless_stalled(greeted).await.map_err(Failure::Storage)???;
        }
        Err(Status::new(Code::AppError, DOES_NOT_COUNT))
    }

    /// Checks that a read at `All` or a quorum level relies on no *old copy*: a storage that was
    /// restored from before a purge, and has not noticed that yet. It could serve deleted keys
    /// (PROTOCOL.md §6.5.9).
    ///
    /// An old copy shows a lower *generation*, its count of confirmed purges, than its peers have
    /// saved. Both `peer`, which has answered with `generation`, and the local replica are checked.
    pub(crate) async fn check_age(
        &self,
        replica: &Arc<Replica>,
        (peer, summary): (NodeId, ReplicaSummary),
        generation: u64,
        until: Instant,
    ) -> Result<(), Status> {
        if self.counted == CountRule::Copies {
            return Ok(());
        }

        let standing = &replica.standing;
        let is_starting = self.state.is_voting() && !standing.is_ready();
        let is_unheard =
            |set: &ReplicaSet<'_>| set.peer(peer).is_some() && !set.has_ledger_of(peer);
        // Only the peer's ledger can show that the local storage is an old copy, so it is fetched
        // first.
        if is_starting && standing.replicas(is_unheard)? {
            // Run in a node task: this locks the state, and the user may stop polling this future.
            let own = replica.clone();
            let hailed = replica.to_the_end(async move { peers::hail(&own, peer, until).await });
            Box::pin(replica.disk.unless_stalled(hailed)).await.map_err(Failure::Storage)???;
        }

        let is_doubted = standing.state().accuses_starting(peer, summary.phase, generation)
            || (is_starting && standing.replicas(|replicas| replicas.may_be_old_copy())?);
        if is_doubted { Err(Status::new(Code::AppError, DOES_NOT_COUNT)) } else { Ok(()) }
    }
}

/// Fails after a short wait, well before `until`. Never returns if `peer` is connected by then.
async fn fail_unless_connected<T>(node: &Node, peer: NodeId, until: Instant) -> Result<T, Status> {
    node.sleep(CUT_WAIT.min(until.since(node.now().mono) / 2)).await;
    if node.probe_reach(peer) == Reach::Connected {
        return std::future::pending().await;
    }
    let why = "this node's connections to it are refused or silent";
    Err(Status::new(Code::Unavailable, why).having_run())
}

/// Chooses the replicas that a read or write asks, by the node's selector or by distance.
#[derive(Default)]
pub(crate) struct ReplicaPicker {
    /// The cached topology of the replicas in the latest membership view. The next topology is
    /// derived from it, so the selector's rotation continues across views.
    topology: Mutex<Option<Arc<Topology>>>,
    /// The number of orders by distance so far.
    rotation: AtomicUsize,
    /// The missing replicas that were last logged, kept to avoid repeating the warning.
    reported: Mutex<BTreeSet<NodeId>>,
}

impl ReplicaPicker {
    /// Plans which replicas to ask for `level`, suspects last, and how many must answer. Fails if
    /// too few replicas are live.
    pub(crate) fn plan(
        &self,
        replica: &Replica,
        node: &Node,
        level: Consistency,
        access: Access,
    ) -> Result<AccessPlan, SelectError> {
        let state = replica.standing.state();
        let view = node.members().version();
        let local = |state| {
            Ok(AccessPlan {
                quota: Quota::default(),
                counted: CountRule::Copies,
                state,
                merging: BTreeSet::new(),
                view,
                joining: BTreeSet::new(),
                remote: Vec::new(),
                alive_count: 0,
            })
        };

        // If the store was closed meanwhile, the operation's next step returns that error.
        if level == Consistency::None || replica.node().is_err() {
            return local(state);
        }

        let counted = CountRule::of(level);
        let is_counted_read = access == Access::Read && counted != CountRule::Copies;
        let (groups, merging, mut remote, is_alone) =
            replica.standing.replicas_in(node, &state, |replicas| {
                let mut groups = replicas.groups(level);
                let merging = if is_counted_read { replicas.merging() } else { BTreeSet::new() };
                if counted == CountRule::Voters && !merging.is_empty() {
                    groups.push(replicas.merge_group(level, &merging));
                }
                let is_write = access == Access::Write;
                let remote = if is_write { replicas.remote_copies(level) } else { Vec::new() };
                (groups, merging, remote, replicas.is_alone())
            });

        // The replica knows of no other and has no roster yet, so its own documents are the whole
        // store.
        if is_alone && is_counted_read {
            return local(state);
        }
        if let Some(group) = groups.iter().find(|group| group.live.len() < group.needed) {
            let live = group.live.len();
            return Err(SelectError::NotEnoughNodes { live, required: group.needed });
        }

        let members = node.members();
        let is_alive = |id: &NodeId| {
            members.get(*id).is_some_and(|member| member.state == chinwag::cluster::State::Alive)
        };
        let mut order = self.order(node, level, &groups);

        remote.retain(is_alive);
        if !remote.is_empty() {
            // One remote copy is enough, so only one of the first requests must be remote. The
            // exception is `One` to `Three` without a selector, which ask remote replicas first, as
            // the default selector does.
            let spreads = counted == CountRule::Copies && !node.has_selector();
            let local_max = if spreads { 0 } else { groups[0].needed.saturating_sub(1) };
            nearest::limit_local(&mut order, local_max, |(id, _)| !remote.contains(id));
        }

        // The sort is stable, so it only moves the replicas that are not alive to the end.
        order.sort_by_key(|(id, _)| !is_alive(id));
        let alive_count = order.partition_point(|(id, _)| is_alive(id));

        // Joining replicas come last, because they are asked only once they vote.
        let mut joining = BTreeSet::new();
        for (at, group) in groups.iter().enumerate() {
            for &id in group.joining.iter().filter(|id| !merging.contains(id)) {
                joining.insert(id);
                order.push((id, at));
            }
        }

        let needs = groups.iter().map(|group| group.needed).collect();
        let quota = Quota { needs, order, backs_up_everywhere: !remote.is_empty() };
        Ok(AccessPlan { quota, counted, state, merging, view, joining, remote, alive_count })
    }

    /// Returns the replicas of `groups` in the order in which they are asked, each with the index
    /// of its group.
    fn order(
        &self,
        node: &Node,
        level: Consistency,
        groups: &[AnswerGroup],
    ) -> Vec<(NodeId, usize)> {
        let voter_of = |id| {
            let group = groups.iter().position(|group| group.live.contains(&id))?;
            Some((id, group))
        };
        let topology = self.topology(node);
        // Within one data centre all replicas are equally near, so the selector decides.
        if topology.data_centers().len() == 1 {
            return picked_first(&topology, node, level, topology.iter())
                .filter_map(voter_of)
                .collect();
        }

        let rotation = self.rotation.fetch_add(1, Ordering::Relaxed);
        let nearest = nearest::by_distance(&topology, rotation).into_iter();
        // A selector that the user has set comes before the distance.
        if node.has_selector() {
            return picked_first(&topology, node, level, nearest).filter_map(voter_of).collect();
        }
        nearest.filter_map(voter_of).collect()
    }

    /// Logs the absent replicas after an operation found too few replicas, unless the same list was
    /// logged last time.
    pub(crate) fn report(&self, replica: &Replica) {
        let Ok(missing) = replica.standing.replicas(|replicas| replicas.awaited_absentees()) else {
            return;
        };
        let reported = std::mem::replace(&mut *lock(&self.reported), missing.clone());
        if reported == missing {
            return;
        }

        let ids: Vec<String> = missing.iter().map(NodeId::to_string).collect();
        if !ids.is_empty() {
            tracing::warn!(
                target: "chinwag::store",
                local = %replica.me,
                "too few replicas for a read or write; missing: {}. Start them, or remove one that \
                 is gone for good with `Store::forget` or `chinwag store forget`",
                ids.join(", "),
            );
        }
    }

    fn topology(&self, node: &Node) -> Arc<Topology> {
        let members = node.members();
        let mut last = lock(&self.topology);
        if let Some(topology) = &*last
            && topology.version() == members.version()
        {
            return topology.clone();
        }

        let local = members.local();
        let replicas = members.members().iter().filter(|member| is_replica(member));
        let others = replicas.map(|member| Candidate {
            id: member.id,
            data_center: member.data_center(),
            rtt: member.rtt,
        });

        let version = members.version();
        let id = local.id;
        let data_center = local.data_center();
        let next = Arc::new(match &*last {
            Some(before) => before.next(version, id, data_center, others),
            None => Topology::new(version, id, data_center, others).seeded(id.get()),
        });
        *last = Some(next.clone());
        next
    }
}

/// Returns the replicas that the node's selector picks for `level`, and then the rest of `all`.
fn picked_first(
    topology: &Topology,
    node: &Node,
    level: Consistency,
    all: impl Iterator<Item = NodeId>,
) -> impl Iterator<Item = NodeId> {
    let picks: Vec<NodeId> =
        node.select_on(topology, level).unwrap_or_default().iter().copied().collect();
    let picked: BTreeSet<NodeId> = picks.iter().copied().collect();
    picks.into_iter().chain(all.filter(move |id| !picked.contains(id)))
}
