//! [`Replica`]: the service of one replica, for handles and for the other replicas.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chinwag::messages::Cbor;
use chinwag::server::{Handler, Methods};
use chinwag::{Code, Context, Service, Status};
use futures_lite::future::or;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::SetOnce;

use super::leader::{Leader, unknown};
use super::read::read;
use super::shards::Shards;
use super::shared::ReplicaShared;
use super::write::write;
use crate::lock;
use crate::member::Member;
use crate::methods::{
    Append, AppendLarge, AppendVerbatim, AppendVerbatimLarge, Install, MayCampaign, PreVote,
    Transfer, Vote,
};
use crate::network::BoxFuture;
use crate::replicated::bridge::Machine;
use crate::replicated::history::GroupClaim;
use crate::replicated::state::{AnyMachine, AnyTypes, AnyValue};
use crate::replicated::wire::{
    Activity, AddLearner, Describe, Ids, LOADING, Outcome, Probe, ProbeAnswer, Progress, Report,
    SetVoters,
};
use crate::service::{check_caller, owned};

/// The openraft instance of a replica.
pub(crate) type RaftMember = Member<AnyTypes, Machine<AnyMachine>>;

/// One run of a replica. It answers only probes until it is admitted to its group.
pub(crate) struct Replica {
    pub(crate) member: OnceLock<Arc<RaftMember>>,
    pub(crate) shared: Arc<ReplicaShared>,
    /// The id of a leader whose log contradicts a committed entry. Setting it ends the replica.
    pub(crate) foreign_leader: SetOnce<u64>,
    /// This replica's answer to a probe, without the fields that come from openraft.
    base_answer: Mutex<ProbeAnswer>,
    /// The lock that the leader holds during a change of the voters or the learners.
    pub(crate) change: Arc<tokio::sync::Mutex<()>>,
    /// See [`Activity::received_len`].
    pub(crate) received_len: Arc<AtomicU64>,
}

impl Replica {
    pub(crate) fn new(run: u64, voters: Ids, shared: ReplicaShared) -> Self {
        let waits_for = LOADING.into();
        let answer = ProbeAnswer { run, voters: vec![voters], waits_for, ..ProbeAnswer::default() };
        Self {
            member: OnceLock::new(),
            shared: Arc::new(shared),
            foreign_leader: SetOnce::new(),
            base_answer: Mutex::new(answer),
            change: Arc::default(),
            received_len: Arc::default(),
        }
    }

    /// Calls `access` with the locked `base_answer`.
    pub(crate) fn with_base_answer<T>(&self, access: impl FnOnce(&mut ProbeAnswer) -> T) -> T {
        access(&mut lock(&self.base_answer))
    }

    /// Returns this replica's answer to a probe.
    pub(crate) fn answer(&self) -> ProbeAnswer {
        let shared = &self.shared;
        let answer = self.with_base_answer(|answer| answer.clone());
        let may_found = answer.may_found && shared.permit.permission().is_given();
        let answer = ProbeAnswer { is_learner: shared.is_learner, may_found, ..answer };
        let Some(member) = self.member.get() else { return answer };

        let leads = self.leader().is_some();
        let now = member.node.runtime().now().mono;
        let is_catching_up = !leads && !shared.leadership().is_caught_up(now);

        let reported = member.raft.server_metrics().borrow_watched().vote.leader_id.into();
        let vote = shared.saved_vote().unwrap_or_default().max(reported);
        let last = member.raft.data_metrics().borrow_watched().last_log.map(Into::into);
        let voters = member.raft.server_metrics().borrow_watched().membership_config.clone();
        let watermark = member.watermark.map(Into::into);
        let group = shared.identity.saved();
        let progress = Progress { vote, last, watermark, group, committed: shared.committed() };

        let differs = shared.snapshots.differs();
        let lag = shared.write_queue.backlog(|backlog| backlog.lag(now, shared.timing.stall_max));
        let activity = Activity {
            transactions: shared.log.transactions(),
            received_len: self.received_len.load(Ordering::Relaxed),
        };

        ProbeAnswer {
            leads,
            voters: voters.get_joint_config().clone(),
            progress: Some(progress),
            waits_for: String::new(),
            differs,
            is_catching_up,
            lag,
            activity: Some(activity),
            ..answer
        }
    }

    /// Returns the voters that this replica's log names.
    pub(crate) fn voters(&self) -> Ids {
        let Some(member) = self.member.get() else { return Ids::new() };
        let metrics = member.raft.server_metrics();
        metrics.borrow_watched().membership_config.voter_ids().collect()
    }

    /// Returns the running member, or an error that says why the replica has none yet.
    pub(crate) fn running_member(&self) -> Result<&Arc<RaftMember>, Status> {
        if let Some(member) = self.member.get() {
            return Ok(member);
        }
        let why =
            self.with_base_answer(|answer| format!("this replica waits for {}", answer.waits_for));
        Err(Status::new(Code::Unavailable, why))
    }

    /// Returns this replica as the leader, if it takes requests.
    pub(crate) fn leader(&self) -> Option<Leader> {
        // The calls for a request would keep the followers from voting, as heartbeats do.
        if self.shared.leadership().pause().is_some() {
            return None;
        }
        if self.shared.abandoned.is_set() {
            return None;
        }
        Leader::of(self.member.get()?, self.shared.timing.silence_max)
    }

    #[inline(never)]
    pub(crate) fn write(
        &self,
        cx: &Context,
        command: AnyValue,
    ) -> BoxFuture<'_, Result<Outcome<AnyValue>, Status>> {
        let remaining = cx.remaining().unwrap_or(Duration::MAX);
        Box::pin(self.lead(move |leader| write(leader, self, command, remaining)))
    }

    #[inline(never)]
    pub(crate) fn read(&self, query: AnyValue) -> BoxFuture<'_, Result<Outcome<AnyValue>, Status>> {
        Box::pin(self.lead(|leader| read(leader, &self.shared, query)))
    }

    /// Runs `work` if this replica is the leader, and otherwise answers `Outcome::NotNow`.
    async fn lead<T, F>(&self, work: impl FnOnce(Leader) -> F) -> Result<Outcome<T>, Status>
    where
        F: Future<Output = Result<Outcome<T>, Status>>,
    {
        let abandoned = async {
            self.shared.abandoned.wait().await;
            Err(unknown("it leaves, and most voters have left"))
        };
        match self.leader() {
            Some(leader) => or(work(leader), abandoned).await,
            None => Ok(Outcome::NotNow("it is no leader with a majority".into())),
        }
    }
}

/// Implements `Service` with the methods that have no type of the state machine. The vtable adds
/// the others, and the name.
macro_rules! services {
    ($($service:ty),*) => {$(
        impl Service for $service {
            const NAME: &'static str = "";

            fn methods(methods: &mut Methods<Self>) {
                methods.add::<SetVoters>().add::<Describe>().add::<Probe>().add::<AddLearner>();
                methods.add::<Vote<AnyTypes>>().add::<PreVote<AnyTypes>>();
                methods.add::<Transfer<AnyTypes>>().add::<MayCampaign>();
                methods.add::<Append<AnyTypes>>().add_stream::<AppendLarge<AnyTypes>>();
                methods.add::<AppendVerbatim<AnyTypes>>();
                methods.add_stream::<AppendVerbatimLarge<AnyTypes>>();
                methods.add_stream::<Install<AnyTypes>>();
            }
        }
    )*};
}

services!(Replica, Shards);

impl Handler<Probe> for Replica {
    async fn handle(&self, cx: &Context, _: Cbor<()>) -> Result<Cbor<ProbeAnswer>, Status> {
        if !self.shared.identity.accepts(GroupClaim::of(cx)) {
            self.shared.rivals.probed_by(cx.caller().id.get());
        }

        // A leader that is cut off must not draw the handles away from its successor.
        if let Some(leader) = self.leader() {
            leader.await_late_answer(self.shared.timing.silence_max).await;
        }
        Ok(self.answer().into())
    }
}

impl Handler<SetVoters> for Replica {
    async fn handle(&self, cx: &Context, voters: Cbor<Ids>) -> Result<Cbor<Outcome<()>>, Status> {
        let voters = owned(voters);
        let change_lock = self.change.clone();
        let change = self.lead(|leader| leader.set_voters(voters, cx.remaining(), change_lock));
        change.await.map(Cbor::new)
    }
}

impl Handler<AddLearner> for Replica {
    async fn handle(&self, cx: &Context, _: Cbor<()>) -> Result<Cbor<Outcome<()>>, Status> {
        check_caller(cx)?;
        let _locked = self.change.lock().await;
        self.lead(|leader| leader.add_learner(cx.caller().id.get())).await.map(Cbor::new)
    }
}

impl Handler<Describe> for Replica {
    async fn handle(&self, _: &Context, _: Cbor<()>) -> Result<Cbor<Outcome<Report>>, Status> {
        self.lead(Leader::report).await.map(Cbor::new)
    }
}
