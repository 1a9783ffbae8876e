//! [`RaftService`]: hands the calls of other members to this node's openraft.

use std::fmt::Display;
use std::sync::Arc;

use chinwag::codec::CborCodec;
use chinwag::{
    Cbor, Code, Codec, Context, Handler, Incoming, Method, Methods, Never, Outgoing, Raw, Received,
    Service, Status, StreamHandler,
};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, Snapshot};

use crate::group::RaftGroup;
use crate::methods::{Append, AppendLarge, Install, PreVote, Transfer, Vote};
use crate::transfer::{Chunks, SnapshotData};

/// A state machine whose snapshots can be sent.
pub(crate) trait Machine<C: RaftGroup>:
    RaftStateMachine<C, SnapshotData: SnapshotData>
{
}

impl<C: RaftGroup, M: RaftStateMachine<C, SnapshotData: SnapshotData>> Machine<C> for M {}

pub(crate) struct RaftService<C: RaftGroup, M: Machine<C>>(pub(crate) Raft<C, M>);

impl<C: RaftGroup, M: Machine<C>> Service for RaftService<C, M> {
    const NAME: &'static str = C::SERVICE;

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Append<C>>().add::<Vote<C>>().add::<PreVote<C>>().add::<Transfer<C>>();
        methods.add_stream::<AppendLarge<C>>().add_stream::<Install<C>>();
    }
}

macro_rules! handlers {
    ($($method:ident => $function:ident),*) => {$(
        impl<C: RaftGroup, M: Machine<C>> Handler<$method<C>> for RaftService<C, M> {
            async fn handle(
                &self,
                cx: &Context,
                request: Received<<$method<C> as Method>::Request>,
            ) -> Result<<$method<C> as Method>::Reply, Status> {
                admit(cx)?;
                self.0.$function(owned(request)).await.map(Cbor::new).map_err(failed)
            }
        }
    )*};
}

handlers!(
    Append => append_entries, Vote => vote, PreVote => pre_vote, Transfer => handle_transfer_leader
);

impl<C: RaftGroup, M: Machine<C>> StreamHandler<AppendLarge<C>> for RaftService<C, M> {
    const IS_LONG: bool = true;

    async fn handle(
        &self,
        cx: &Context,
        _: Cbor<()>,
        incoming: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<<AppendLarge<C> as Method>::Reply, Status> {
        admit(cx)?;
        let bytes = Chunks::new(incoming, C::TRANSFER_LEN_MAX).collect().await.map_err(failed)?;
        let request = CborCodec::decode(bytes.into()).map_err(failed)?;
        self.0.append_entries(request).await.map(Cbor::new).map_err(failed)
    }
}

impl<C: RaftGroup, M: Machine<C>> StreamHandler<Install<C>> for RaftService<C, M> {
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
        let installed = self.0.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        installed.map(Cbor::new).map_err(failed)
    }
}

/// A guest may have any id, and is never a member of a group.
fn admit(cx: &Context) -> Result<(), Status> {
    match cx.caller().is_guest {
        true => Err(Status::new(Code::AppError, "a guest cannot take part in a Raft group")),
        false => Ok(()),
    }
}

/// The value of a body that has just arrived. openraft's types need not be `Clone`.
pub(crate) fn owned<T>(body: Cbor<T>) -> T {
    Arc::into_inner(body.into_arc()).expect("a body that was not cloned has one owner")
}

fn failed(error: impl Display) -> Status {
    Status::new(Code::Internal, format!("the Raft member did not take it: {error}"))
}
