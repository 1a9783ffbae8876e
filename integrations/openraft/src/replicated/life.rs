//! [`Life`]: the task that loads a replica's log, gets the replica admitted to its group, runs it,
//! and closes the log at the end.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chinwag::WeakNode;
use futures_lite::future::or;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::type_config::alias::EntryOf;
use openraft::{Config, Membership, Vote};
use tokio::sync::SetOnce;

use super::admission::{Admission, Applicant};
use super::bridge::{Machine, Types};
use super::error::ReplicaError;
use super::machine::StateMachine;
use super::peers::{Origin, Peers};
use super::service::{MemberOf, Replica};
use super::wire::{Ids, Position};
use crate::log::Mark;
use crate::{RedbLog, handover};

const TARGET: &str = "chinwag::raft";
/// The time that a majority of the voters waits for the rest before it founds a group without them.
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
pub(super) struct Signals {
    /// Set when the log has been accepted, and its committed entries have been applied.
    pub(super) started: SetOnce<()>,
    pub(super) stop: SetOnce<()>,
    pub(super) ended: SetOnce<ReplicaError>,
}

impl Signals {
    /// Waits until the replica has started. Dropping the future stops the replica, because the
    /// caller then gets no handle to stop it with.
    pub(super) async fn until_started(&self) -> Result<(), ReplicaError> {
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
pub(super) struct Life<S: StateMachine> {
    pub(super) node: WeakNode,
    pub(super) replica: Arc<Replica<S>>,
    pub(super) voters: Ids,
    pub(super) may_found: bool,
    pub(super) log: RedbLog,
    pub(super) signals: Arc<Signals>,
}

/// Reports `Stopped` to the handles when the node ends and drops this task.
impl<S: StateMachine> Drop for Life<S> {
    fn drop(&mut self) {
        let _may_have_ended = self.signals.ended.set(ReplicaError::Stopped);
    }
}

impl<S: StateMachine> Life<S> {
    pub(super) async fn run(self, state: S, config: Config) {
        let stop = async {
            self.signals.stop.wait().await;
            if let Some(member) = self.replica.member.get() {
                member.withdraw().await;
            }
            Err(ReplicaError::Stopped)
        };
        let Err(end) = or(stop, self.serve(state, config)).await;
        if !matches!(end, ReplicaError::Stopped) {
            tracing::error!(target: TARGET, group = S::NAME, "{end}");
        }
        if let Some(node) = self.node.upgrade() {
            node.remove_service::<Replica<S>>();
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

    async fn serve(&self, state: S, config: Config) -> Result<Infallible, ReplicaError> {
        self.claim_log().await?;
        let mut log = self.log.clone();
        let last = RaftLogStorage::<Types<S>>::get_log_state(&mut log).await?.last_log_id;
        let (floor, elects) = match self.log.mark::<Option<Position>>(Mark::Floor)? {
            Some(floor) => (floor, false),
            // The log was written under `crate::start`, which has no admission and saves no floor.
            None if last.is_some_and(|last| last.index > 0) => (None, false),
            None => {
                let _is_the_first = self.signals.started.set(());
                self.enter(self.apply_for_admission().await).await?
            }
        };
        let machine = Machine::new(state, log.clone());
        let member =
            MemberOf::start(self.node.clone(), config, log, machine, floor.map(Into::into));
        let member = member.await.map_err(io::Error::other)?;
        self.replica.member.get_or_init(|| member.clone());
        let _may_be_set = self.signals.started.set(());
        if elects {
            self.stand_first(&member).await;
        }
        member.ended().await;
        handover::abdicate(&member.raft, &self.node).await;
        let cause = member.raft.metrics().borrow_watched().running_state.clone().err();
        let cause =
            cause.map_or_else(|| io::Error::other("openraft has panicked"), io::Error::other);
        // Prefer the log's own error, which is clearer than openraft's wrapping of it.
        Err(self.log.failure().map_or(cause, io::Error::from).into())
    }

    async fn claim_log(&self) -> Result<(), ReplicaError> {
        let own = (S::NAME.to_owned(), self.node.runtime().id().get());
        match self.log.mark::<(String, u64)>(Mark::Owner)? {
            None => Ok(self.log.save_mark(Mark::Owner, own).await?),
            Some(owner) if owner == own => Ok(()),
            Some((group, node)) => Err(ReplicaError::OtherOwner { group, node }),
        }
    }

    /// Probes the other replicas until their answers admit this one.
    async fn apply_for_admission(&self) -> Admission {
        let peers = Peers::<S>::new(Origin::Node(self.node.clone()));
        let (runtime, run) = (&peers.runtime, self.replica.standing(|it| it.run));
        let (id, began) = (runtime.id().get(), runtime.now().mono);
        let (mut known, mut warn_after) = (self.voters.clone(), WARN_EVERY);
        loop {
            let waited = runtime.now().mono.since(began);
            let asked: Vec<u64> =
                (&known | &peers.sample(&known)).into_iter().filter(|&it| it != id).collect();
            let answers = join_all(asked.iter().map(|&id| peers.probe(id, PROBE_TIMEOUT))).await;
            let answers: BTreeMap<_, _> = asked
                .into_iter()
                .zip(answers)
                .filter_map(|(id, it)| Some((id, it.ok()?)))
                .collect();
            let applicant = Applicant {
                id,
                run,
                voters: &self.voters,
                may_found: self.may_found,
                has_waited: waited >= FOUNDING_WAIT,
            };
            let missing = match applicant.decide(&answers) {
                Ok(admission) => return admission,
                Err(missing) => missing,
            };
            if waited >= warn_after {
                warn_after += WARN_EVERY;
                tracing::warn!(target: TARGET, group = S::NAME, "the replica waits for {missing}");
            }
            self.replica.standing(|it| it.waits_for = missing);
            known.extend(answers.into_values().flat_map(|it| it.voters).flatten());
            runtime.sleep((waited / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Saves an admission in the log. Returns the floor, and whether this replica starts the first
    /// election.
    async fn enter(&self, admission: Admission) -> io::Result<(Option<Position>, bool)> {
        let mut log = self.log.clone();
        // An earlier run may have died after it wrote entry 0 and before it saved the floor.
        RaftLogStorage::<Types<S>>::truncate_after(&mut log, None).await?;
        let (floor, elects) = match admission {
            Admission::Found { with, is_first } => {
                // All founders write the same entry, so any of them can win the first election.
                let voters = Membership::new_with_defaults(vec![self.voters.clone()], []);
                let first = EntryOf::<Types<S>>::new_membership(Position::default().into(), voters);
                let appended = RaftLogStorageExt::<Types<S>>::blocking_append(&mut log, [first]);
                appended.await.map_err(io::Error::other)?;
                self.replica.standing(|it| it.founded_with = with);
                (None, is_first)
            }
            Admission::Join { vote, floor } => {
                RaftLogStorage::<Types<S>>::save_vote(&mut log, &Vote::new(vote.term, vote.node))
                    .await?;
                (floor, false)
            }
        };
        self.log.save_mark(Mark::Floor, floor).await?;
        Ok((floor, elects))
    }

    /// Asks for pre-votes repeatedly while the other founders start, so that the first election
    /// need not wait for an election timeout.
    async fn stand_first(&self, member: &MemberOf<S>) {
        let (runtime, metrics) = (self.node.runtime(), member.raft.metrics());
        let mut pause = PAUSE_MIN;
        while pause < 2 * PAUSE_MAX
            && member.may_stand()
            && metrics.borrow_watched().current_term == 0
        {
            let _has_stopped = member.raft.trigger().elect(true).await;
            runtime.sleep(pause).await;
            pause += pause / 2;
        }
    }
}
