//! [`Life`]: the task that loads a replica's log, gets the replica admitted to its group, runs it,
//! and closes the log at the end.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Code, Condition, WeakNode};
use futures_lite::future::or;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::type_config::alias::{EntryOf, VoteOf};
use openraft::{Config, Membership, Vote};
use tokio::sync::SetOnce;

use super::service::{RaftMember, Replica};
use super::ticks::pause_ticks;
use crate::log::Mark;
use crate::replicated::TARGET;
use crate::replicated::bridge::machine_of;
use crate::replicated::handle::Operator;
use crate::replicated::history::{
    Admission, Applicant, Owner, first_term, is_left_out, is_other_kind,
};
use crate::replicated::leadership::{GroupMetrics, Monitor, drive};
use crate::replicated::name::GroupName;
use crate::replicated::peers::{Origin, Peers};
use crate::replicated::state::{AnyMachine, AnyTypes};
use crate::replicated::wire::{Ids, LOADING, Position, ProbeAnswer};
use crate::{RedbLog, ReplicaError, handover};

/// The time that founders wait for missing voters and for silent members.
const FOUNDING_WAIT: Duration = Duration::from_secs(2);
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
        struct StopOnDrop<'a>(&'a Signals);

        impl Drop for StopOnDrop<'_> {
            fn drop(&mut self) {
                let _may_be_stopping = self.0.stop.set(());
            }
        }

        let guard = StopOnDrop(self);
        let started = async {
            self.started.wait().await;
            Ok(())
        };
        let started = or(started, async { Err(self.ended.wait().await.clone()) }).await;
        std::mem::forget(guard);
        started
    }
}

/// The task of a replica whose service was added to its node.
pub(crate) struct Life {
    pub(crate) node: WeakNode,
    pub(crate) replica: Arc<Replica>,
    pub(crate) voters: Ids,
    pub(crate) may_found: bool,
    pub(crate) log: RedbLog,
    pub(crate) signals: Arc<Signals>,
    /// The replica's part in the readiness of its node.
    pub(crate) condition: Condition,
    /// Keeps the replica in its node's list of parts.
    pub(crate) _operator: Arc<Operator>,
}

/// Reports `Stopped` to the handles when the node ends and drops this task.
impl Drop for Life {
    fn drop(&mut self) {
        let _may_have_ended = self.signals.ended.set(ReplicaError::Stopped);
    }
}

impl Life {
    pub(crate) async fn run(self, state: AnyMachine, config: Config, series: GroupMetrics) {
        let GroupName { machine: group, shard } = self.replica.shared.name;
        let stop = async {
            self.signals.stop.wait().await;
            if let Some(member) = self.replica.member.get() {
                member.withdraw().await;
            }
            Err(ReplicaError::Stopped)
        };
        let Err(end) = or(stop, self.serve(state, config, series)).await;
        if !matches!(end, ReplicaError::Stopped) {
            tracing::error!(target: TARGET, group, shard, "{end}");
            self.replica.shared.metrics.failures.add(1);
        }
        match end {
            // There is no handle whose `stop` could remove the shard's condition later.
            _ if shard.is_some() && !self.signals.started.initialized() => self.condition.remove(),
            ReplicaError::Failed(_) if self.signals.started.initialized() => {
                self.condition.set_failed_fatally(end.to_string());
            }
            ReplicaError::Failed(_) | ReplicaError::OtherGroup { .. } => {
                self.condition.set_failed(end.to_string());
            }
            ReplicaError::Stopped if self.signals.started.initialized() && shard.is_none() => {
                self.condition.set_waiting("the replica was stopped, and not started again");
            }
            // A shard was stopped, or the call to start the replica has failed or was dropped.
            _ => self.condition.remove(),
        }
        if let Some(node) = self.node.upgrade() {
            (self.replica.shared.shell.remove_service)(&node, shard);
        }
        if let Some(member) = self.replica.member.get() {
            let _already_stopped = member.raft.shutdown().await;
        }
        // A log that belongs to another replica may be in use by that replica, so leave it open.
        if !matches!(end, ReplicaError::OtherOwner { .. }) {
            let _the_end_names_the_failure = self.log.close().await;
        }
        let _is_the_first = self.signals.ended.set(end);
    }

    async fn serve(
        &self,
        state: AnyMachine,
        config: Config,
        series: GroupMetrics,
    ) -> Result<Infallible, ReplicaError> {
        let shared = &self.replica.shared;
        let id = self.node.runtime().id().get();
        shared.leadership().contact.is_named_voter = self.voters.contains(&id);
        let mut monitor = Monitor::new(shared.clone(), series, self.condition.clone());
        self.claim_log().await?;
        let last = shared.entry_log().get_log_state().await?.last_log_id;
        shared.founders.load(&self.log, last.is_some_and(|last| last.index > 0))?;
        let mut known = self.voters.clone();
        let saved_floor = self.log.mark::<Option<Position>>(Mark::Floor)?;
        let reach = last.map(Position::from).max(saved_floor.flatten());
        let has_history = reach.is_some_and(|reach| reach.index > 0);
        self.replica.with_base_answer(|answer| answer.may_found = self.may_found && !has_history);
        let (floor, first_term) = match saved_floor {
            Some(floor) => (floor, None),
            // The log was written under `crate::start`, which has no admission and saves no floor.
            None if has_history => (None, None),
            None => {
                self.replica.with_base_answer(|answer| {
                    answer.waits_for = "the other replicas to answer".into();
                });
                let _is_the_first = self.signals.started.set(());
                self.enter(self.apply_for_admission(&mut known).await).await?
            }
        };
        if floor.is_some() {
            shared.founders.save(&self.log).await?;
        }
        let member = self.start_member(state, config, floor).await?;
        let _may_be_set = self.signals.started.set(());
        let foreign = async {
            let contradicting = async { *self.replica.foreign_leader.wait().await };
            let leader = or(contradicting, shared.rivals.caller_with_majority(&member, shared));
            ReplicaError::OtherGroup { leader: leader.await }
        };
        let ended = async {
            if let Some(term) = first_term {
                self.stand_first(&member, term).await;
            }
            let compact = async {
                let founders = shared.founders.track(&member, &self.log);
                let Err(error) = or(shared.snapshots.compact(&member, &self.log), founders).await;
                Some(error)
            };
            let ended = async {
                member.ended().await;
                None
            };
            self.failure(&member, or(ended, compact).await).await
        };
        shared.leadership().contact.known = known;
        let guards = or(shared.rivals.search(&member, shared), pause_ticks(&member));
        let endless = or(drive(&self.replica, &member, &mut monitor), guards);
        Err(or(or(foreign, ended), async { match endless.await {} }).await)
    }

    /// Starts openraft, which applies the committed entries, and then lets the service use it.
    async fn start_member(
        &self,
        state: AnyMachine,
        config: Config,
        floor: Option<Position>,
    ) -> io::Result<Arc<RaftMember>> {
        let shared = &self.replica.shared;
        let node = self.node.clone();
        let log = shared.entry_log();
        let names = shared.shell.names;
        shared.identity.load()?;
        let machine = machine_of(shared.clone(), state, node.runtime());
        let floor = floor.map(Into::into);
        let member =
            RaftMember::start(node, names, config, log, machine, floor, Some(shared.clone()));
        let member = member.await.map_err(io::Error::other)?;
        // The handlers read openraft's metrics, which show an empty log until it has answered this.
        let answer = member.with_state(|_| ()).await.map_err(io::Error::other)?;
        answer.ok_or_else(|| io::Error::other("openraft has stopped during its start"))?;
        Ok(self.replica.member.get_or_init(|| member).clone())
    }

    /// Returns why the replica ends, after openraft has ended or compaction has failed with
    /// `error`. If the replica was the leader, asks a successor to stand.
    async fn failure(&self, member: &RaftMember, error: Option<io::Error>) -> ReplicaError {
        // A node that ends drops its tasks in any order, so openraft may have gone before this one.
        if self.node.runtime().has_ended() {
            return ReplicaError::Stopped;
        }
        let cause = member.raft.metrics().borrow_watched().running_state.clone().err();
        let cause = cause.map(io::Error::other).or(error);
        let cause = cause.unwrap_or_else(|| io::Error::other("openraft has panicked"));
        handover::abdicate(member).await;
        // Prefer the log's own error, which is clearer than openraft's wrapping of it.
        self.log.failure().map_or(cause, io::Error::from).into()
    }

    async fn claim_log(&self) -> Result<(), ReplicaError> {
        if self.log.mark::<bool>(Mark::Backup)?.is_some() {
            let why = "its file is a backup; make a new group of it with `Replicated::recover`";
            return Err(ReplicaError::Invalid(why.into()));
        }
        let name = self.replica.shared.name;
        let shell = self.replica.shared.shell;
        let own = Owner::new(shell, name, self.node.runtime().id());
        match self.log.mark::<Owner>(Mark::Owner)? {
            Some(owner) if owner.group() != own.group() || owner.node() != own.node() => {
                Err(ReplicaError::OtherOwner { group: owner.group().into(), node: owner.node() })
            }
            _ if is_other_kind(shell, &self.log)? => {
                Err(ReplicaError::OtherKind { needs_once: !shell.is_in_once })
            }
            // The log was written under `crate::start`, which saves no owner and has no shards.
            None if name.shard.is_some()
                && self.log.mark::<VoteOf<AnyTypes>>(Mark::Vote)?.is_some() =>
            {
                Err(ReplicaError::Invalid("its file is of a group without a number".into()))
            }
            None => Ok(self.log.save_mark(Mark::Owner, own).await?),
            Some(_) => Ok(()),
        }
    }

    /// Probes the other replicas until their answers admit this one. It adds the voters that they
    /// report to `known`.
    async fn apply_for_admission(&self, known: &mut Ids) -> Admission {
        let shared = &self.replica.shared;
        let GroupName { machine: group, shard } = shared.name;
        let peers = Peers::new(Origin::Node(self.node.clone()), shared.shell.names, shard);
        let runtime = &peers.runtime;
        let run = self.replica.with_base_answer(|answer| answer.run);
        let id = runtime.id().get();
        let began = runtime.now().mono;
        let founders = &shared.founders;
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
            founders.prefer_own_group(&mut answers);
            let is_named =
                answers.values().any(|answer| answer.leads && answer.all_voters().contains(&id));
            shared.leadership().contact.is_named_voter |= is_named;
            let applicant = Applicant {
                id,
                run,
                shard,
                voters: &self.voters,
                may_found: self.may_found,
                has_waited: waited >= FOUNDING_WAIT,
            };
            let decision = applicant.decide(&answers);
            if let Ok(Admission::Join { group, .. }) = decision {
                answers.values().for_each(|answer| founders.observe(answer, group));
            }
            let is_moved = shard.is_some() && !shared.is_learner && is_left_out(id, &answers);
            // A replica that was ready while it waited stays so when it is admitted.
            let is_outside = is_moved && (decision.is_err() || shared.is_outside());
            shared.leadership().contact.is_outside = is_outside;
            let would_found = matches!(decision, Ok(Admission::Found { .. }));
            let was_founded = answers.values().any(|answer| answer.founded_with.contains(&run));
            let is_unasked = |member: &u64| *member != id && !asked.contains(member);
            let missing = match decision {
                Ok(admission) if !would_found || was_founded => return admission,
                Ok(_) if !asks_all && peers.live().iter().any(is_unasked) => {
                    asks_all = true;
                    continue;
                }
                Ok(_) if !silent.is_empty() && runtime.now().mono.since(began) < FOUNDING_WAIT => {
                    format!("the nodes {silent:?} to say whether they hold an existing group")
                }
                Ok(admission) => return admission,
                Err(missing) => missing,
            };
            asks_all = would_found;
            if waited >= warn_after {
                warn_after += WARN_EVERY;
                tracing::warn!(target: TARGET, group, shard, "the replica waits for {missing}");
            }
            if is_moved {
                self.condition.set_ready();
            } else {
                self.condition.set_waiting(format!("the replica waits for {missing}"));
            }
            self.replica.with_base_answer(|answer| answer.waits_for = missing);
            known.extend(answers.into_values().flat_map(|answer| answer.voters).flatten());
            runtime.sleep((waited / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Saves an admission in the log. Returns the floor, and the group's first term if this replica
    /// starts the first election.
    async fn enter(&self, admission: Admission) -> io::Result<(Option<Position>, Option<u64>)> {
        if let Admission::Join { .. } = admission {
            // This replica knows of a history now, but cannot report it until openraft runs.
            self.replica.with_base_answer(|answer| {
                answer.may_found = false;
                answer.waits_for = LOADING.into();
            });
        }
        let mut log = self.replica.shared.entry_log();
        // An earlier run may have died after it wrote entry 0 and before it saved the floor.
        log.truncate_after(None).await?;
        let (vote, floor, group, elects_at) = match admission {
            Admission::Found { with, is_first } => {
                // All founders write the same entry, so any of them can win the first election.
                let voters = Membership::new_with_defaults(vec![self.voters.clone()], []);
                let first = EntryOf::<AnyTypes>::new_membership(Position::default().into(), voters);
                log.blocking_append([first]).await.map_err(io::Error::other)?;
                let term = first_term(with.iter().copied().max().unwrap_or_default());
                self.replica.with_base_answer(|answer| answer.founded_with = with);
                (Vote::new(term, 0), None, None, is_first.then_some(term))
            }
            Admission::Join { vote, floor, group } => {
                (Vote::new(vote.term, vote.node), floor, group, None)
            }
        };
        log.save_vote(&vote).await?;
        self.log.save_mark(Mark::Group, group).await?;
        // The floor comes last, because it tells the next run that the admission is complete.
        self.log.save_mark(Mark::Floor, floor).await?;
        Ok((floor, elects_at))
    }

    /// Asks for pre-votes repeatedly while the other founders start, so that the first election
    /// need not wait for an election timeout.
    async fn stand_first(&self, member: &RaftMember, first_term: u64) {
        let runtime = self.node.runtime();
        let metrics = member.raft.metrics();
        let mut pause = PAUSE_MIN;
        while pause < 2 * PAUSE_MAX
            && member.may_stand()
            && metrics.borrow_watched().current_term == first_term
        {
            let _has_stopped = member.raft.trigger().elect(true).await;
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
