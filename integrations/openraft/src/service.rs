//! The service of a [`Member`]: hands the calls of other members to this node's openraft.

use std::fmt::Display;
use std::sync::Arc;

use chinwag::codec::CborCodec;
use chinwag::{
    Bytes, Cbor, Code, Codec, Context, Handler, Incoming, Method, Methods, Never, Outgoing, Raw,
    Received, Service, State, Status, StreamHandler,
};
use openraft::Snapshot;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;

use crate::group::RaftGroup;
use crate::member::{Machine, Member};
use crate::methods::{
    Append, AppendLarge, AppendVerbatim, AppendVerbatimLarge, Install, MayStand, PreVote, Transfer,
    Vote,
};
use crate::transfer::{Chunks, SnapshotData};
use crate::verbatim;

impl<C: RaftGroup, M: Machine<C>> Service for Member<C, M> {
    const NAME: &'static str = C::SERVICE;

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Append<C>>().add::<Vote<C>>().add::<PreVote<C>>().add::<Transfer<C>>();
        methods.add::<MayStand>().add_stream::<AppendLarge<C>>().add_stream::<Install<C>>();
        methods.add::<AppendVerbatim<C>>().add_stream::<AppendVerbatimLarge<C>>();
    }
}

macro_rules! handlers {
    ($($method:ident => $function:ident $(if $check:ident)?,)*) => {$(
        impl<C: RaftGroup, M: Machine<C>> Handler<$method<C>> for Member<C, M> {
            async fn handle(
                &self,
                cx: &Context,
                request: Received<<$method<C> as Method>::Request>,
            ) -> Result<<$method<C> as Method>::Reply, Status> {
                admit(cx)?;
                $($check(self, &request)?;)?
                self.raft.$function(owned(request)).await.map(Cbor::new).map_err(failed)
            }
        }
    )*};
}

handlers! {
    Append => append_entries,
    Vote => vote if reaches_floor,
    PreVote => pre_vote if reaches_floor,
    Transfer => handle_transfer_leader,
}

impl<C: RaftGroup, M: Machine<C>> Handler<MayStand> for Member<C, M> {
    async fn handle(&self, _: &Context, _: Cbor<()>) -> Result<Cbor<bool>, Status> {
        let (id, metrics) = (self.node.runtime().id().get(), self.raft.metrics());
        let metrics = metrics.borrow_watched();
        let votes = metrics.membership_config.voter_ids().any(|voter| voter == id);
        Ok(Cbor::new(self.may_stand() && votes && metrics.running_state.is_ok()))
    }
}

impl<C: RaftGroup, M: Machine<C>> StreamHandler<AppendLarge<C>> for Member<C, M> {
    const IS_LONG: bool = true;

    async fn handle(
        &self,
        cx: &Context,
        _: Cbor<()>,
        incoming: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<<AppendLarge<C> as Method>::Reply, Status> {
        let request = CborCodec::decode(collect::<C>(cx, incoming).await?).map_err(failed)?;
        self.raft.append_entries(request).await.map(Cbor::new).map_err(failed)
    }
}

/// The log of a plain member may be of any kind, so it gets only the decoded entries.
impl<C: RaftGroup, M: Machine<C>> Handler<AppendVerbatim<C>> for Member<C, M> {
    async fn handle(
        &self,
        cx: &Context,
        body: Received<Raw>,
    ) -> Result<<Append<C> as Method>::Reply, Status> {
        let (request, _) = verbatim::unpack::<C>(&body).map_err(failed)?;
        Handler::<Append<C>>::handle(self, cx, request.into()).await
    }
}

impl<C: RaftGroup, M: Machine<C>> StreamHandler<AppendVerbatimLarge<C>> for Member<C, M> {
    const IS_LONG: bool = true;

    async fn handle(
        &self,
        cx: &Context,
        _: Cbor<()>,
        incoming: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<<Append<C> as Method>::Reply, Status> {
        let body = collect::<C>(cx, incoming).await?;
        Handler::<AppendVerbatim<C>>::handle(self, cx, body).await
    }
}

impl<C: RaftGroup, M: Machine<C>> StreamHandler<Install<C>> for Member<C, M> {
    async fn handle(
        &self,
        cx: &Context,
        request: Received<<Install<C> as Method>::Request>,
        incoming: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<<Install<C> as Method>::Reply, Status> {
        admit(cx)?;
        let (vote, meta) = owned(request);
        let mut chunks = Chunks::new(incoming, C::TRANSFER_LEN_MAX);
        let snapshot = M::SnapshotData::receive(&mut chunks).await.map_err(failed)?;
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        installed.map(Cbor::new).map_err(failed)
    }
}

/// Reads a whole stream into memory, if its sender may take part in a group.
pub(crate) async fn collect<C: RaftGroup>(
    cx: &Context,
    incoming: Incoming<Raw>,
) -> Result<Bytes, Status> {
    admit(cx)?;
    Bytes::receive(&mut Chunks::new(incoming, C::TRANSFER_LEN_MAX)).await.map_err(failed)
}

/// Refuses a caller that cannot take part in a group: a guest, or a node that has left.
pub(crate) fn admit(cx: &Context) -> Result<(), Status> {
    let caller = cx.caller();
    // A guest chooses its own id, so it could pose as a voter.
    if caller.is_guest {
        return Err(Status::new(Code::AppError, "a guest cannot take part in a Raft group"));
    }
    // A leader that has left can still send while it drains, and its heartbeats would delay the
    // next election.
    let view = cx.node().map(|node| node.members()).filter(|view| view.get(caller.id).is_none());
    let mut gone = view.iter().flat_map(|view| view.gone()).map(|gone| &gone.member);
    if gone.any(|it| (it.id, it.epoch, it.state) == (caller.id, caller.epoch, State::Left)) {
        return Err(Status::new(Code::AppError, "the caller has left the cluster"));
    }
    Ok(())
}

fn reaches_floor<C: RaftGroup, M: Machine<C>>(
    member: &Member<C, M>,
    request: &VoteRequest<C>,
) -> Result<(), Status> {
    if request.last_log_id < member.floor {
        return Err(failed("the candidate lacks entries that this member may have lost"));
    }
    Ok(())
}

/// Takes the value out of a body that has just arrived, without cloning it. openraft's types need
/// not be `Clone`.
pub(crate) fn owned<T>(body: Cbor<T>) -> T {
    Arc::into_inner(body.into_arc()).expect("a body that was not cloned has one owner")
}

pub(crate) fn failed(error: impl Display) -> Status {
    Status::new(Code::Internal, format!("the Raft member did not take it: {error}"))
}
