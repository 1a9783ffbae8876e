//! [`RaftService`]: passes the calls of other members to this node's openraft.
//!
//! A [`Member`] of [`start`](crate::start) is such a service by itself. A replica of `Replicated`
//! wraps its member in another, which adds the checks that keep two groups apart. Both have the
//! same [`handlers`].

mod handlers;

use std::fmt::Display;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use chinwag::cluster::State;
use chinwag::codec::{CborCodec, CodecError};
use chinwag::messages::{Cbor, Codec};
use chinwag::server::Methods;
use chinwag::{Bytes, Code, Context, Service, Status};
use futures_lite::future::or;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest};
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::{LogIdOf, SnapshotOf, VoteOf};
use openraft::vote::RaftVote;
use openraft::{LogIdOptionExt, RaftState};

use crate::group::RaftGroup;
use crate::member::{Fsm, Member};
use crate::messages::{AppendEntriesResponse, VoteRequest};
use crate::methods::{
    Append, AppendLarge, AppendVerbatim, AppendVerbatimLarge, Appended, Install, MayCampaign,
    PreVote, Transfer, Vote,
};
use crate::verbatim;

/// The data of the snapshots that the service `S` receives.
type DataOf<S, C> = <<S as RaftService<C>>::Machine as RaftStateMachine<C>>::SnapshotData;

/// The steps of the [`handlers`] in which a replica differs from a plain [`Member`]. The defaults
/// are those of the plain member.
pub(crate) trait RaftService<C: RaftGroup> {
    type Machine: Fsm<C>;

    /// Returns the running member, or an error that says why there is none yet.
    fn member(&self) -> Result<&Member<C, Self::Machine>, Status>;

    /// Like [`member`](Self::member), but first refuses a caller of another group.
    fn member_for(&self, _: &Context) -> Result<&Member<C, Self::Machine>, Status> {
        self.member()
    }

    /// Fails unless the member runs, and the caller passes [`check_caller`]. It does not check the
    /// caller's group or its vote.
    fn check_leader(&self, cx: &Context) -> Result<(), Status> {
        self.member()?;
        check_caller(cx)
    }

    /// Returns the counter that shows the progress of a stream, if there is one.
    fn received_len(&self) -> Option<Arc<AtomicU64>> {
        None
    }

    fn decode_append(&self, body: Bytes) -> Result<AppendEntriesRequest<C>, CodecError> {
        CborCodec::decode(body)
    }

    async fn handle_append(
        &self,
        _: &Context,
        request: AppendEntriesRequest<C>,
    ) -> Result<AppendEntriesResponse<C>, Status> {
        self.member()?.append(request).await
    }

    /// The log of a plain member may be of any kind, so it gets only the decoded entries.
    async fn handle_append_verbatim(
        &self,
        cx: &Context,
        body: &[u8],
    ) -> Result<Appended<C>, Status> {
        let (request, _) = verbatim::unpack::<C>(body, CborCodec::decode).map_err(failed)?;
        self.check_leader(cx)?;
        self.handle_append(cx, request).await.map(Appended::Answer)
    }

    async fn handle_install(
        &self,
        _: &Context,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, DataOf<Self, C>>,
    ) -> Result<SnapshotResponse<C>, Status> {
        self.member()?.install(vote, snapshot).await
    }

    /// Refuses or records a transfer of the leadership, before openraft gets it.
    fn prepare_transfer(&self, _: &TransferLeaderRequest<C>) -> Result<(), Status> {
        Ok(())
    }
}

impl<C: RaftGroup, M: Fsm<C>> RaftService<C> for Member<C, M> {
    type Machine = M;

    fn member(&self) -> Result<&Self, Status> {
        Ok(self)
    }
}

impl<C: RaftGroup, M: Fsm<C>> Service for Member<C, M> {
    const NAME: &'static str = C::SERVICE;

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Append<C>>().add::<Vote<C>>().add::<PreVote<C>>().add::<Transfer<C>>();
        methods.add::<MayCampaign>().add_stream::<AppendLarge<C>>().add_stream::<Install<C>>();
        methods.add::<AppendVerbatim<C>>().add_stream::<AppendVerbatimLarge<C>>();
    }
}

impl<C: RaftGroup, M: Fsm<C>> Member<C, M> {
    /// Returns whether this member would take the leadership over.
    fn would_lead(&self) -> bool {
        let id = self.node.runtime().id().get();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let votes = metrics.membership_config.voter_ids().any(|voter| voter == id);
        self.may_campaign() && votes && metrics.running_state.is_ok()
    }

    /// Returns openraft's form of `request`, unless its caller is refused or the candidate's log
    /// ends below the vote watermark.
    async fn check_candidate(
        &self,
        cx: &Context,
        request: VoteRequest<C>,
    ) -> Result<openraft::raft::VoteRequest<C>, Status> {
        check_caller(cx)?;
        if request.last_log_id < self.watermark {
            return Err(failed("the candidate lacks entries that this member may have lost"));
        }

        let own = self.with_state(|state| state.vote_ref().clone()).await.map_err(failed)?;
        let own = own.ok_or_else(|| failed("openraft has stopped"))?;
        Ok(request.for_voter(own))
    }

    /// Passes `request` to openraft, which holds all answers back while it installs a snapshot. A
    /// heartbeat that names only synced entries does not wait for that, so that a large snapshot
    /// costs no election.
    pub(crate) async fn append(
        &self,
        request: AppendEntriesRequest<C>,
    ) -> Result<AppendEntriesResponse<C>, Status> {
        let leader = request.vote.leader_id().clone();
        let is_synced = request.entries.is_empty() && self.has_synced_up_to(&request);

        let early = async {
            // openraft runs this after the heartbeat, which has then renewed the leader's lease.
            let follows = move |state: &RaftState<C>| *state.vote_ref().leader_id() == leader;
            if is_synced && self.with_state(follows).await? == Some(true) {
                return Ok(AppendEntriesResponse::Success);
            }
            pending().await
        };
        let answer = async { self.raft.append_entries(request).await.map(Into::into) };
        or(answer, early).await.map_err(failed)
    }

    /// Returns whether the disk has the vote of the leader of `request`, and the log up to the
    /// entry before that request.
    fn has_synced_up_to(&self, request: &AppendEntriesRequest<C>) -> bool {
        let Some(synced) = self.raft.watch_log_progress().get() else { return false };
        let is_same_leader = synced.vote.leader_id == *request.vote.leader_id();
        is_same_leader && synced.vote.committed && synced.last_log_id >= request.prev_log_id
    }

    /// Runs `read` on openraft's state, after all earlier requests. Returns `None` if openraft ends
    /// first. Unlike `Raft::with_raft_state`, it logs no error when its future is dropped.
    pub(crate) async fn with_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<C>) -> T + Send + 'static,
    ) -> Result<Option<T>, Fatal<C>> {
        let (sender, answer) = tokio::sync::oneshot::channel();
        self.raft.external_request(move |state| _ = sender.send(read(state))).await?;
        Ok(answer.await.ok())
    }

    /// Installs `snapshot`, and returns when all entries that it covers are on the disk.
    pub(crate) async fn install(
        &self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, M::SnapshotData>,
    ) -> Result<SnapshotResponse<C>, Status> {
        if let Some(end) = snapshot.meta.last_log_id.clone() {
            self.truncate_superseded(vote.clone(), end).await?;
        }
        self.raft.install_full_snapshot(vote, snapshot).await.map_err(failed)
    }

    /// Removes the entries that a snapshot up to `end`, from the leader with `vote`, shows to be
    /// uncommitted: those with a lesser index and a later leader. openraft 0.10.2 would keep them
    /// until its purge, which panics in a debug build, and which a crash can lose.
    async fn truncate_superseded(&self, vote: VoteOf<C>, end: LogIdOf<C>) -> Result<(), Status> {
        let leader = end.committed_leader_id().clone();
        let first = self.with_state(move |state| first_superseded(state, &end)).await;
        let Some(index) = first.map_err(failed)?.flatten() else { return Ok(()) };

        // A follower truncates its log at the entry in which a heartbeat conflicts with it.
        let prev_log_id = Some(LogIdOf::<C>::new(leader, index));
        let heartbeat =
            AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
        let _conflict_or_higher_vote = self.raft.append_entries(heartbeat).await.map_err(failed)?;
        Ok(())
    }
}

/// Returns the index of the first entry whose id is greater than `end`, if the log ends before the
/// index of `end`.
fn first_superseded<C: RaftGroup>(state: &RaftState<C>, end: &LogIdOf<C>) -> Option<u64> {
    let last = state.log_ids.last()?.index();
    if last >= end.index() {
        return None;
    }

    let uncommitted = state.local_committed().next_index()..=last;
    uncommitted.rev().take_while(|index| state.log_ids.get(*index).as_ref() > Some(end)).last()
}

/// Refuses a caller that cannot take part in a group: a guest, or a node that has left.
pub(crate) fn check_caller(cx: &Context) -> Result<(), Status> {
    // A guest chooses its own id, so it could pose as a voter.
    if cx.caller().is_guest {
        return Err(Status::new(Code::AppError, "a guest cannot take part in a Raft group"));
    }

    // A leader that has left can still send while it drains, and its heartbeats would delay the
    // next election.
    if has_caller_left(cx) {
        return Err(Status::new(Code::AppError, "the caller has left the cluster"));
    }
    Ok(())
}

/// Returns whether this node knows that the caller's process has left the cluster.
fn has_caller_left(cx: &Context) -> bool {
    let caller = cx.caller();
    let Some(view) = cx.node().map(|node| node.members()) else { return false };
    if view.get(caller.id).is_some() {
        return false;
    }

    let mut gone = view.gone().iter().map(|gone| &gone.member);
    gone.any(|member| {
        let is_caller = member.id == caller.id && member.epoch == caller.epoch;
        is_caller && member.state == State::Left
    })
}

/// Takes the value out of a body that has just arrived, without cloning it. openraft's types need
/// not be `Clone`.
pub(crate) fn owned<T>(body: Cbor<T>) -> T {
    Arc::into_inner(body.into_arc()).expect("a body that was not cloned has one owner")
}

pub(crate) fn failed(error: impl Display) -> Status {
    Status::new(Code::Internal, format!("the Raft member did not take it: {error}"))
}
