//! [`ReplicaTask`]: the task that loads a replica's log, gets the replica admitted to its group,
//! runs it, and closes the log at the end.

use std::collections::BTreeMap;
use std::io;
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Code;
use chinwag::cluster::WeakNode;
use chinwag::extension::ConditionExt;
use chinwag::monitoring::Condition;
use futures_lite::future::or;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::type_config::alias::{EntryOf, VoteOf};
use openraft::{Config, Membership, Vote};
use tokio::sync::SetOnce;

use super::departures;
use super::service::{RaftMember, Replica};
use crate::failover::watch_silence;
use crate::log::MetadataKey;
use crate::replicated::TARGET;
use crate::replicated::bridge::machine_of;
use crate::replicated::handle::Operator;
use crate::replicated::history::{
    Bootstrap, EmptyReplica, Owner, cluster_name, first_term, is_left_out, is_other_kind, witness,
};
use crate::replicated::leadership::{GroupMetrics, Monitor, drive};
use crate::replicated::name::GroupName;
use crate::replicated::peers::{Origin, Peers};
use crate::replicated::state::{AnyMachine, AnyTypes};
use crate::replicated::wire::{Ids, LOADING, Position, ProbeAnswer};
use crate::{RedbLog, ReplicaError, handover};

/// The time that founders wait for a silent member which is no voter.
const SILENCE_WAIT: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The bounds of the pause between two rounds of probes, which is an eighth of the time waited so
/// far.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The interval at which a replica that is not admitted yet logs the reason.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// The one-time signals between a replica's task and its handles.
#[derive(Default)]
pub(crate) struct Signals {
    /// Set when the log has been accepted, and its committed entries have been applied.
    pub(crate) started: SetOnce<()>,
    pub(crate) stop: SetOnce<()>,
    pub(crate) ended: SetOnce<ReplicaError>,
    /// The condition of a shard, which `stop` removes also after a failure.
    pub(crate) shard_condition: Option<Condition>,
}

impl Signals {
    /// Waits until the replica has started. Dropping the future stops the replica, because the
    /// caller then gets no handle to stop it with.
    pub(crate) async fn until_started(&self) -> Result<(), ReplicaError> {
        let guard = DropGuard::new(&self.stop, |stop| _ = stop.set(()));
        let started = async {
            self.started.wait().await;
            Ok(())
        };
        let ended = async { Err(self.ended.wait().await.clone()) };
        let result = or(started, ended).await;

        // The wait was not cancelled, so the guard must not stop the replica.
        DropGuard::dismiss(guard);
        result
    }
}

/// The task of a replica whose service was added to its node.
pub(crate) struct ReplicaTask {
    pub(crate) node: WeakNode,
    pub(crate) replica: Arc<Replica>,
    pub(crate) voters: Ids,
    /// Whether the settings leave it possible to found the group. It also takes a permit.
    pub(crate) may_found: bool,
    pub(crate) log: RedbLog,
    pub(crate) signals: Arc<Signals>,
    /// The replica's part in the readiness of its node.
    pub(crate) condition: Condition,
    /// Keeps the replica in its node's list of parts.
    pub(crate) _operator: Arc<Operator>,
}

/// Reports `Stopped` to the handles when the node ends and drops this task.
impl Drop for ReplicaTask {
    fn drop(&mut self) {
        let _may_have_ended = self.signals.ended.set(ReplicaError::Stopped);
    }
}

/// The terms on which a replica takes part in its group.
struct Bootstrapped {
    /// See [`Member::watermark`](crate::member::Member::watermark).
    watermark: Option<Position>,
    /// The group's first term, if this replica starts the first election.
    elects_at: Option<u64>,
}

impl ReplicaTask {
    /// Runs the replica until it is stopped or fails, and then reports its end to the handles.
    pub(crate) async fn run(self, state: AnyMachine, config: Config, series: GroupMetrics) {
        let GroupName { machine: group, shard } = self.replica.shared.name;
        let stop = async {
            self.signals.stop.wait().await;
            if let Some(member) = self.replica.member.get() {
                member.step_down().await;
            }
            witness::save_in_time(&self.replica).await;
            Err(ReplicaError::Stopped)
        };
        let leave = async { witness::save_at_leave(&self.node, &self.replica).await };
        let Err(end) = or(or(stop, leave), self.serve(state, config, series)).await;
        let end = self.replica.shared.witness.explain(end);

        if !matches!(end, ReplicaError::Stopped) {
            let end = chinwag::extension::printable(&end.to_string());
            tracing::error!(target: TARGET, group, shard, "{end}");
            self.replica.shared.metrics.failures.add(1);
        }
        self.set_final_condition(&end);

        if let Some(node) = self.node.upgrade() {
            (self.replica.shared.vtable.remove_service)(&node, shard);
        }
        if let Some(member) = self.replica.member.get() {
            let _already_stopped = member.raft.shutdown().await;
        }
        // A log that belongs to another replica may be in use by that replica, so leave it open.
        if !matches!(end, ReplicaError::OtherOwner { .. }) {
            let _the_end_names_the_failure = self.log.close().await;
        }

        // The signal comes last, so that a caller of `stop` can start the replica again at once.
        let _is_the_first = self.signals.ended.set(end);
    }

    /// Sets or removes the condition of a replica that has come to this `end`.
    fn set_final_condition(&self, end: &ReplicaError) {
        let is_shard = self.replica.shared.name.shard.is_some();
        let has_started = self.signals.started.initialized();

        match end {
            // There is no handle whose `stop` could remove the shard's condition later.
            _ if is_shard && !has_started => self.condition.remove(),
            // The call to start the replica has returned already, and so cannot report the failure.
            ReplicaError::Failed(_) if has_started => {
                self.condition.set_failed_fatally(end.to_string());
            }
            ReplicaError::Failed(_) | ReplicaError::OtherGroup { .. } => {
                self.condition.set_failed(end.to_string());
            }
            ReplicaError::Stopped if has_started && !is_shard => {
                self.condition.set_waiting("the replica was stopped, and not started again");
            }
            // A shard was stopped, or the call to start the replica has failed or was dropped.
            _ => self.condition.remove(),
        }
    }

    /// Gets the replica admitted, and runs it. Returns only with the reason for its end.
    async fn serve(
        &self,
        state: AnyMachine,
        config: Config,
        series: GroupMetrics,
    ) -> Result<!, ReplicaError> {
        let shared = &self.replica.shared;
        let id = self.node.runtime().id().get();
        shared.leadership().contact.is_named_voter = self.voters.contains(&id);
        let mut monitor = Monitor::new(shared.clone(), series, self.condition.clone());

        self.claim_log().await?;
        let mut known = self.voters.clone();
        let Bootstrapped { watermark, elects_at } = self.bootstrap(&mut known).await?;
        if watermark.is_some() {
            shared.founders.save(&self.log).await?;
        }

        let member = self.start_member(state, config, watermark).await?;
        let _may_be_set = self.signals.started.set(());
        shared.leadership().contact.known = known;

        let end = or(self.until_other_group(&member), self.until_failure(&member, elects_at));
        let guards = or(
            shared.rivals.search(&member, shared),
            watch_silence(&member, shared.timing.campaign_after),
        );
        let guards = or(guards, departures::watch(&self.replica, &member));
        let endless = or(drive(&self.replica, &member, &mut monitor), guards);
        Err(or(end, async { match endless.await {} }).await)
    }

    /// Reads the bootstrap of an earlier run from the log, or else waits for a new one. It adds the
    /// voters that other replicas report to `known`.
    async fn bootstrap(&self, known: &mut Ids) -> io::Result<Bootstrapped> {
        let shared = &self.replica.shared;
        let last = shared.entry_log().get_log_state().await?.last_log_id;
        let has_entries = last.is_some_and(|last| last.index > 0);
        shared.founders.load(&self.log, has_entries)?;

        // A vote watermark is a history too, although the replica may not have copied any entry
        // yet.
        let saved_watermark = self.log.metadata::<Option<Position>>(MetadataKey::VoteWatermark)?;
        let reach = last.map(Position::from).max(saved_watermark.flatten());
        let has_history = reach.is_some_and(|reach| reach.index > 0);
        self.replica.with_base_answer(|answer| answer.may_found = self.may_found && !has_history);

        if let Some(watermark) = saved_watermark {
            return Ok(Bootstrapped { watermark, elects_at: None });
        }
        if has_history {
            // The log was written under `crate::start`, which has no bootstrap and saves no vote
            // watermark.
            return Ok(Bootstrapped { watermark: None, elects_at: None });
        }

        self.replica.with_base_answer(|answer| {
            answer.waits_for = "the other replicas to answer".into();
        });
        // `Replicated::start` does not wait for other nodes, so it returns before the bootstrap.
        let _is_the_first = self.signals.started.set(());
        let bootstrap = self.discover_group(known).await;
        self.save_bootstrap(bootstrap).await
    }

    /// Starts openraft, which applies the committed entries, and then lets the service use it.
    async fn start_member(
        &self,
        state: AnyMachine,
        config: Config,
        watermark: Option<Position>,
    ) -> io::Result<Arc<RaftMember>> {
        let shared = &self.replica.shared;
        let node = self.node.clone();
        let log = shared.entry_log();
        let names = shared.vtable.names;
        shared.identity.load()?;

        let machine = machine_of(shared.clone(), state, node.runtime());
        let watermark = watermark.map(Into::into);
        let member =
            RaftMember::start(node, names, config, log, machine, watermark, Some(shared.clone()));
        let member = member.await.map_err(io::Error::other)?;

        // The handlers read openraft's metrics, which show an empty log until it has answered this.
        let answer = member.with_state(|_| ()).await.map_err(io::Error::other)?;
        answer.ok_or_else(|| io::Error::other("openraft has stopped during its start"))?;
        Ok(self.replica.member.get_or_init(|| member).clone())
    }

    /// Waits until the leader of another group has called, and returns the replica's end. That
    /// leader has contradicted a committed entry, or has another group's id and a majority.
    async fn until_other_group(&self, member: &RaftMember) -> ReplicaError {
        let shared = &self.replica.shared;
        let contradicting = async { *self.replica.foreign_leader.wait().await };
        let with_majority = shared.rivals.caller_with_majority(member, shared);
        let leader = or(contradicting, with_majority).await;
        ReplicaError::OtherGroup { leader }
    }

    /// Starts the first election if `elects_at` names its term, and then compacts the log and
    /// tracks the founders. Returns the replica's end when either fails, or openraft ends.
    async fn until_failure(&self, member: &RaftMember, elects_at: Option<u64>) -> ReplicaError {
        if let Some(term) = elects_at {
            self.campaign_first(member, term).await;
        }

        let shared = &self.replica.shared;
        let compact = async {
            let founders = shared.founders.track(member, &self.log);
            let Err(error) = or(shared.snapshots.compact(member, &self.log), founders).await;
            Some(error)
        };
        let ended = async {
            member.ended().await;
            None
        };
        let error = or(ended, compact).await;

        self.failure(member, error).await
    }

    /// Returns why the replica ends, after openraft has ended or compaction has failed with
    /// `error`. If the replica was the leader, asks a successor to campaign.
    async fn failure(&self, member: &RaftMember, error: Option<io::Error>) -> ReplicaError {
        // A node that ends drops its tasks in any order, so openraft may have gone before this one.
        if self.node.runtime().has_ended() {
            return ReplicaError::Stopped;
        }

        let fatal = member.raft.metrics().borrow_watched().running_state.clone().err();
        let cause = fatal.map(io::Error::other).or(error);
        let cause = cause.unwrap_or_else(|| io::Error::other("openraft has panicked"));
        handover::send_timeout_now(member).await;

        // Prefer the log's own error, which is clearer than openraft's wrapping of it.
        match self.log.failure() {
            Some(failure) => io::Error::from(failure).into(),
            None => cause.into(),
        }
    }

    /// Checks that the log belongs to this replica, and saves that if the log has no owner yet.
    async fn claim_log(&self) -> Result<(), ReplicaError> {
        if self.log.metadata::<bool>(MetadataKey::Backup)?.is_some() {
            let why = "its file is a backup; make a new group of it with `Replicated::recover`";
            return Err(ReplicaError::Invalid(why.into()));
        }

        let name = self.replica.shared.name;
        let vtable = self.replica.shared.vtable;
        let own = Owner::new(vtable, name, self.node.runtime().id());
        let saved = self.log.metadata::<Owner>(MetadataKey::Owner)?;
        if let Some(owner) = &saved
            && (owner.group() != own.group() || owner.node() != own.node())
        {
            let group = owner.group().into();
            return Err(ReplicaError::OtherOwner { group, node: owner.node() });
        }
        if is_other_kind(vtable, &self.log)? {
            return Err(ReplicaError::OtherKind { needs_once: !vtable.is_in_once });
        }
        cluster_name::check(&self.node.upgrade().ok_or(ReplicaError::Stopped)?, &self.log)?;
        if saved.is_some() {
            return Ok(());
        }

        // A log with a vote and no owner was written under `crate::start`, which has no shards.
        if name.shard.is_some()
            && self.log.metadata::<VoteOf<AnyTypes>>(MetadataKey::Vote)?.is_some()
        {
            return Err(ReplicaError::Invalid("its file is of a group without a number".into()));
        }
        Ok(self.log.save_metadata(MetadataKey::Owner, own).await?)
    }

    /// Probes the other replicas until their answers admit this one. It adds the voters that they
    /// report to `known`.
    async fn discover_group(&self, known: &mut Ids) -> Bootstrap {
        let shared = &self.replica.shared;
        let GroupName { machine: group, shard } = shared.name;
        let peers = Peers::new(Origin::Node(self.node.clone()), shared.vtable.names, shard);
        let runtime = &peers.runtime;
        let run = self.replica.with_base_answer(|answer| answer.run);
        let id = runtime.id().get();
        let began = runtime.now().mono;

        let mut warn_after = WARN_EVERY;
        // Any member may hold the group, so only a round that has asked all of them may found one.
        let mut asks_all = false;
        loop {
            let waited = runtime.now().mono.since(began);
            let mut asked =
                if asks_all { Ids::from_iter(peers.live()) } else { peers.sample(known) };
            asked.extend(&*known);
            asked.remove(&id);
            let (mut answers, silent) = probe_all(&peers, &asked).await;
            shared.founders.prefer_own_group(&mut answers);

            let permission = shared.permit.permission();
            let empty = EmptyReplica { id, run, shard, voters: &self.voters, permission };
            let decision = empty.decide(&answers);
            let is_moved = shard.is_some() && !shared.is_learner && is_left_out(id, &answers);
            self.record_round(id, &answers, &decision, is_moved);

            let would_found = matches!(decision, Ok(Bootstrap::Found { .. }));
            let was_founded = answers.values().any(|answer| answer.founded_with.contains(&run));
            let is_unasked = |member: &u64| *member != id && !asked.contains(member);
            let missing = match decision {
                // A group exists already, so there is no risk of founding a second one.
                Ok(bootstrap) if !would_found || was_founded => return bootstrap,
                // This round has left out a member, which may hold the group.
                Ok(_) if !asks_all && peers.live().iter().any(is_unasked) => {
                    asks_all = true;
                    continue;
                }
                // A silent member may hold the group too, but delays a founding only for a while.
                Ok(_) if !silent.is_empty() && runtime.now().mono.since(began) < SILENCE_WAIT => {
                    format!("the nodes {silent:?} to say whether they hold an existing group")
                }
                Ok(bootstrap) => return bootstrap,
                Err(missing) => missing,
            };
            asks_all = would_found;

            if waited >= warn_after {
                warn_after += WARN_EVERY;
                tracing::warn!(target: TARGET, group, shard, "the replica waits for {missing}");
            }
            self.publish_wait(missing, is_moved);

            let reported_sets = answers.into_values().flat_map(|answer| answer.voters);
            known.extend(reported_sets.flatten());
            let pause = (waited / 8).clamp(PAUSE_MIN, PAUSE_MAX);
            runtime.sleep(pause).await;
        }
    }

    /// Records the place in the group that one round's `answers` give the replica `id`. `is_moved`
    /// tells whether its shard has other voters now, and so does not need it.
    fn record_round(
        &self,
        id: u64,
        answers: &BTreeMap<u64, ProbeAnswer>,
        decision: &Result<Bootstrap, String>,
        is_moved: bool,
    ) {
        let shared = &self.replica.shared;
        let is_named =
            answers.values().any(|answer| answer.leads && answer.all_voters().contains(&id));
        shared.leadership().contact.is_named_voter |= is_named;

        if let Ok(Bootstrap::Join { group, .. }) = decision {
            for answer in answers.values() {
                shared.founders.observe(answer, *group);
            }
        }

        // A replica that was ready while it waited stays so when it is admitted.
        let is_outside = is_moved && (decision.is_err() || shared.is_outside());
        shared.leadership().contact.is_outside = is_outside;
    }

    /// Shows in the condition and in the answers to probes that the replica waits for `missing`.
    fn publish_wait(&self, missing: String, is_moved: bool) {
        // A shard that was moved away does not count for the readiness of its node.
        if is_moved {
            self.condition.set_ready();
        } else {
            self.condition.set_waiting(format!("the replica waits for {missing}"));
        }
        self.replica.with_base_answer(|answer| answer.waits_for = missing);
    }

    /// Saves in the log the terms on which this replica founds or joins its group.
    async fn save_bootstrap(&self, bootstrap: Bootstrap) -> io::Result<Bootstrapped> {
        if let Bootstrap::Join { .. } = bootstrap {
            // This replica knows of a history now, but cannot report it until openraft runs.
            self.replica.with_base_answer(|answer| {
                answer.may_found = false;
                answer.waits_for = LOADING.into();
            });
        }

        let mut log = self.replica.shared.entry_log();
        // An earlier run may have died after it wrote entry 0 and before it saved the vote
        // watermark.
        log.truncate_after(None).await?;

        let (vote, group, bootstrapped) = match bootstrap {
            Bootstrap::Found { with, is_first } => {
                // All founders write the same entry, so any of them can win the first election.
                let voters = Membership::new_with_defaults(vec![self.voters.clone()], []);
                let first = EntryOf::<AnyTypes>::new_membership(Position::default().into(), voters);
                log.blocking_append([first]).await.map_err(io::Error::other)?;

                // Runs are random numbers, so the greatest one gives the group a random first term.
                let random = with.iter().copied().max().unwrap_or_default();
                let term = first_term(random);
                self.replica.with_base_answer(|answer| answer.founded_with = with);

                let elects_at = if is_first { Some(term) } else { None };
                (Vote::new(term, 0), None, Bootstrapped { watermark: None, elects_at })
            }
            Bootstrap::Join { vote, watermark, group } => (
                Vote::new(vote.term, vote.node),
                group,
                Bootstrapped { watermark, elects_at: None },
            ),
        };

        log.save_vote(&vote).await?;
        self.log.save_metadata(MetadataKey::Group, group).await?;
        // The vote watermark comes last, because it tells the next run that the bootstrap is
        // complete.
        self.log.save_metadata(MetadataKey::VoteWatermark, bootstrapped.watermark).await?;
        Ok(bootstrapped)
    }

    /// Asks for pre-votes repeatedly while the other founders start, so that the first election
    /// need not wait for an election timeout.
    async fn campaign_first(&self, member: &RaftMember, first_term: u64) {
        let runtime = self.node.runtime();
        let metrics = member.raft.metrics();

        let mut pause = PAUSE_MIN;
        while pause < 2 * PAUSE_MAX
            && member.may_campaign()
            && metrics.borrow_watched().current_term == first_term
        {
            let with_pre_vote = true;
            let _has_stopped = member.raft.trigger().elect(with_pre_vote).await;
            runtime.sleep(pause).await;
            pause += pause / 2;
        }
    }
}

/// Probes the nodes `ids` at once. Returns the answers, and the nodes that have neither answered
/// nor said that they run no replica.
async fn probe_all(peers: &Peers, ids: &Ids) -> (BTreeMap<u64, ProbeAnswer>, Ids) {
    let results = join_all(ids.iter().map(|&id| peers.probe(id, PROBE_TIMEOUT))).await;

    let mut answers = BTreeMap::new();
    let mut silent = Ids::new();
    for (&id, result) in ids.iter().zip(results) {
        match result {
            Ok(answer) => _ = answers.insert(id, answer),
            Err(status) if status.code == Code::UnknownService => {}
            Err(_) => _ = silent.insert(id),
        }
    }
    (answers, silent)
}
