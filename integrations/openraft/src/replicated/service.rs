//! [`Replica`]: the service of one replica, for handles and for the other replicas.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chinwag::{Cbor, Code, Context, Handler, Method, Received, Status};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::SetOnce;

use super::bridge::{Machine, Types};
use super::identity::Claim;
use super::leader::Leader;
use super::lock;
use super::machine::StateMachine;
use super::shared::Shared;
use super::wire::{
    Activity, AddLearner, Describe, Ids, LOADING, Outcome, Probe, Progress, Read, SetVoters,
    Standing, Write,
};
use super::write::write;
use crate::member::Member;
use crate::methods::{
    Append, AppendLarge, AppendVerbatim, AppendVerbatimLarge, Install, MayStand, PreVote, Transfer,
    Vote,
};
use crate::service::{admit, owned};
use crate::shards::sharded_service;

pub(super) type MemberOf<S> = Member<Types<S>, Machine<S>>;

/// One run of a replica. It answers only probes until it is admitted to its group.
pub(super) struct Replica<S: StateMachine> {
    pub(super) member: OnceLock<Arc<MemberOf<S>>>,
    pub(super) shared: Arc<Shared<S>>,
    /// The id of a leader whose log contradicts a committed entry. Setting it ends the replica.
    pub(super) foreign_leader: SetOnce<u64>,
    /// The answer with the longest log that a backup has seen. It still counts when its replica is
    /// down.
    pub(super) longest_seen: Mutex<Standing>,
    /// This replica's answer to a probe, without the fields that come from openraft.
    standing: Mutex<Standing>,
    /// The lock that the leader holds during a change of the voters or the learners.
    pub(super) change: Arc<tokio::sync::Mutex<()>>,
    /// See [`Activity::received_len`].
    pub(super) received_len: AtomicU64,
}

impl<S: StateMachine> Replica<S> {
    pub(super) fn new(run: u64, voters: Ids, shared: Shared<S>) -> Self {
        let waits_for = LOADING.into();
        let standing = Standing { run, voters: vec![voters], waits_for, ..Standing::default() };
        Self {
            member: OnceLock::new(),
            shared: Arc::new(shared),
            foreign_leader: SetOnce::new(),
            standing: Mutex::new(standing),
            longest_seen: Mutex::default(),
            change: Arc::default(),
            received_len: AtomicU64::new(0),
        }
    }

    pub(super) fn standing<T>(&self, access: impl FnOnce(&mut Standing) -> T) -> T {
        access(&mut lock(&self.standing))
    }

    /// Returns this replica's answer to a probe.
    pub(super) fn answer(&self) -> Standing {
        let (shared, standing) = (&self.shared, self.standing(|it| it.clone()));
        let standing = Standing { is_learner: shared.is_learner, ..standing };
        let Some(member) = self.member.get() else { return standing };
        let leads = self.leader().is_some();
        let now = member.node.runtime().now().mono;
        let vote = member.raft.server_metrics().borrow_watched().vote.leader_id.into();
        let last = member.raft.data_metrics().borrow_watched().last_log.map(Into::into);
        let voters = member.raft.server_metrics().borrow_watched().membership_config.clone();
        let (floor, group) = (member.floor.map(Into::into), shared.identity.saved());
        Standing {
            leads,
            voters: voters.get_joint_config().clone(),
            progress: Some(Progress { vote, last, floor, group, committed: shared.committed() }),
            waits_for: String::new(),
            differs: shared.snapshots.differs(),
            is_catching_up: !leads && !shared.catch_up.is_done(now),
            lag: shared.backlog.lag(now, shared.stalls.stall_max),
            activity: Some(Activity {
                transactions: shared.log.transactions(),
                received_len: self.received_len.load(Ordering::Relaxed),
            }),
            ..standing
        }
    }

    /// Returns the voters that this replica's log names.
    pub(super) fn voters(&self) -> Ids {
        let metrics = self.member.get().map(|member| member.raft.server_metrics());
        metrics
            .map_or_else(Ids::new, |it| it.borrow_watched().membership_config.voter_ids().collect())
    }

    /// Returns the running member, or an error that says why the replica has none yet.
    pub(super) fn member(&self) -> Result<&Arc<MemberOf<S>>, Status> {
        self.member.get().ok_or_else(|| {
            let why = self.standing(|it| format!("this replica waits for {}", it.waits_for));
            Status::new(Code::Unavailable, why)
        })
    }

    /// Returns this replica as the leader, if it takes requests.
    pub(super) fn leader(&self) -> Option<Leader<S>> {
        // The calls for a request would keep the followers from voting, as heartbeats do.
        if self.shared.is_stepping_aside() {
            return None;
        }
        self.member.get().and_then(Leader::of)
    }

    /// Runs `work` if this replica is the leader, and otherwise answers `Outcome::NotNow`.
    async fn lead<T, F>(
        &self,
        work: impl FnOnce(Leader<S>) -> F,
    ) -> Result<Cbor<Outcome<T>>, Status>
    where
        F: Future<Output = Result<Outcome<T>, Status>>,
    {
        match self.leader() {
            Some(leader) => work(leader).await.map(Cbor::new),
            None => Ok(Cbor::new(Outcome::NotNow("it is no leader with a majority".into()))),
        }
    }
}

sharded_service!(impl[S: StateMachine] Replica<S>, S::NAME, |methods| {
    methods.add::<Write<S>>().add::<Read<S>>().add::<SetVoters<S>>();
    methods.add::<Describe<S>>().add::<Probe<S>>().add::<AddLearner<S>>();
    methods.add::<Append<Types<S>>>().add::<Vote<Types<S>>>().add::<PreVote<Types<S>>>();
    methods.add::<Transfer<Types<S>>>().add::<MayStand>();
    methods.add_stream::<AppendLarge<Types<S>>>().add_stream::<Install<Types<S>>>();
    methods.add::<AppendVerbatim<Types<S>>>().add_stream::<AppendVerbatimLarge<Types<S>>>();
});

impl<S: StateMachine> Handler<Probe<S>> for Replica<S> {
    async fn handle(&self, cx: &Context, _: Cbor<()>) -> Result<Cbor<Standing>, Status> {
        if !self.shared.identity.accepts(Claim::of(cx)) {
            self.shared.rivals.probed_by(cx.caller().id.get());
        }
        Ok(self.answer().into())
    }
}

impl<S: StateMachine> Handler<Write<S>> for Replica<S> {
    async fn handle(
        &self,
        cx: &Context,
        command: Cbor<S::Command>,
    ) -> Result<Cbor<Outcome<S::Output>>, Status> {
        let remaining = cx.remaining().unwrap_or(Duration::MAX);
        self.lead(|leader| write(leader, self, owned(command), remaining)).await
    }
}

impl<S: StateMachine> Handler<SetVoters<S>> for Replica<S> {
    async fn handle(&self, cx: &Context, voters: Cbor<Ids>) -> Result<Cbor<Outcome<()>>, Status> {
        let (voters, turn) = (owned(voters), self.change.clone());
        self.lead(|leader| leader.set_voters(voters, cx.remaining(), turn)).await
    }
}

impl<S: StateMachine> Handler<AddLearner<S>> for Replica<S> {
    async fn handle(&self, cx: &Context, _: Cbor<()>) -> Result<Cbor<Outcome<()>>, Status> {
        admit(cx)?;
        let _turn = self.change.lock().await;
        self.lead(|leader| leader.add_learner(cx.caller().id.get())).await
    }
}

/// Implements the handlers that only the leader serves.
macro_rules! of_leader {
    ($($method:ident => |$leader:ident, $request:pat_param| $work:expr;)*) => {$(
        impl<S: StateMachine> Handler<$method<S>> for Replica<S> {
            async fn handle(
                &self,
                _: &Context,
                $request: Received<<$method<S> as Method>::Request>,
            ) -> Result<<$method<S> as Method>::Reply, Status> {
                self.lead(|$leader| $work).await
            }
        }
    )*};
}

of_leader! {
    Read => |leader, query| leader.read(owned(query));
    Describe => |leader, _| leader.report();
}
