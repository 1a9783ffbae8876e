//! The handlers of Raft's own calls, which serve both kinds of [`RaftService`].
//!
//! They are a macro, because the orphan rule forbids `impl<S: RaftService> Handler<..> for S`. A
//! generic wrapper would make each user's crate compile the handlers of `Replicated` again.

use chinwag::messages::{Cbor, Method, Never, Received};
use chinwag::server::{Handler, StreamHandler};
use chinwag::{Bytes, Code, Context, Incoming, Outgoing, Raw, Status};
use openraft::Snapshot;

use super::{DataOf, RaftService, check_caller, failed, owned};
use crate::group::RaftGroup;
use crate::member::{Fsm, Member};
use crate::methods::{
    Append, AppendLarge, AppendVerbatim, AppendVerbatimLarge, CborBytes, Install, MayCampaign,
    PreVote, Transfer, Vote,
};
#[cfg(feature = "redb")]
use crate::replicated::{AnyTypes, Replica};
use crate::transfer::{Chunks, SnapshotData};

type Request<K> = Received<<K as Method>::Request>;
type Reply<K> = Result<<K as Method>::Reply, Status>;

/// Implements the handlers for `$service`, whose group has the types `$c`.
macro_rules! handlers {
    (impl[$($generics:tt)*] $service:ty, $c:ty) => {
        impl<$($generics)*> Handler<Append<$c>> for $service {
            async fn handle(&self, cx: &Context, body: CborBytes) -> Reply<Append<$c>> {
                let request = self.decode_append(body.into_inner()).map_err(|why| {
                    let why = format!("the entries do not decode as CBOR: {why}");
                    Status::new(Code::SchemaMismatch, why)
                })?;
                self.check_leader(cx)?;
                self.handle_append(cx, request).await.map(Cbor::new)
            }
        }

        impl<$($generics)*> StreamHandler<AppendLarge<$c>> for $service {
            const IS_LONG: bool = true;

            async fn handle(
                &self,
                cx: &Context,
                _: Cbor<()>,
                incoming: Incoming<Raw>,
                _: Outgoing<Never>,
            ) -> Reply<AppendLarge<$c>> {
                let body = collect(self, cx, incoming).await?;
                let request = self.decode_append(body).map_err(failed)?;
                self.handle_append(cx, request).await.map(Cbor::new)
            }
        }

        impl<$($generics)*> Handler<AppendVerbatim<$c>> for $service {
            async fn handle(&self, cx: &Context, body: Received<Raw>) -> Reply<AppendVerbatim<$c>> {
                self.handle_append_verbatim(cx, &body).await.map(Cbor::new)
            }
        }

        impl<$($generics)*> StreamHandler<AppendVerbatimLarge<$c>> for $service {
            const IS_LONG: bool = true;

            async fn handle(
                &self,
                cx: &Context,
                _: Cbor<()>,
                incoming: Incoming<Raw>,
                _: Outgoing<Never>,
            ) -> Reply<AppendVerbatimLarge<$c>> {
                let body = collect(self, cx, incoming).await?;
                self.handle_append_verbatim(cx, &body).await.map(Cbor::new)
            }
        }

        impl<$($generics)*> StreamHandler<Install<$c>> for $service {
            async fn handle(
                &self,
                cx: &Context,
                request: Request<Install<$c>>,
                incoming: Incoming<Raw>,
                _: Outgoing<Never>,
            ) -> Reply<Install<$c>> {
                self.check_leader(cx)?;
                let (vote, meta) = owned(request);

                let mut chunks = Chunks::new(incoming, <$c>::TRANSFER_LEN_MAX, self.received_len());
                let snapshot = DataOf::<Self, $c>::receive(&mut chunks).await.map_err(failed)?;
                self.handle_install(cx, vote, Snapshot { meta, snapshot }).await.map(Cbor::new)
            }
        }

        impl<$($generics)*> Handler<Vote<$c>> for $service {
            async fn handle(&self, cx: &Context, request: Request<Vote<$c>>) -> Reply<Vote<$c>> {
                let member = self.member_for(cx)?;
                let request = member.check_candidate(cx, owned(request)).await?;
                member.raft.vote(request).await.map(Cbor::new).map_err(failed)
            }
        }

        impl<$($generics)*> Handler<PreVote<$c>> for $service {
            async fn handle(&self, cx: &Context, body: Request<PreVote<$c>>) -> Reply<PreVote<$c>> {
                let member = self.member_for(cx)?;
                let request = member.check_candidate(cx, owned(body)).await?;
                member.raft.pre_vote(request).await.map(Cbor::new).map_err(failed)
            }
        }

        impl<$($generics)*> Handler<Transfer<$c>> for $service {
            async fn handle(
                &self,
                cx: &Context,
                request: Request<Transfer<$c>>,
            ) -> Reply<Transfer<$c>> {
                let raft = &self.member_for(cx)?.raft;
                self.prepare_transfer(&request)?;
                check_caller(cx)?;
                raft.handle_transfer_leader(owned(request)).await.map(Cbor::new).map_err(failed)
            }
        }

        impl<$($generics)*> Handler<MayCampaign> for $service {
            async fn handle(&self, cx: &Context, _: Cbor<()>) -> Reply<MayCampaign> {
                Ok(Cbor::new(self.member_for(cx)?.would_lead()))
            }
        }
    };
}

handlers!(impl[C: RaftGroup, M: Fsm<C>] Member<C, M>, C);
#[cfg(feature = "redb")]
handlers!(impl[] Replica, AnyTypes);

/// Reads the streamed body of an append into memory, if its sender may lead `service`.
async fn collect<C: RaftGroup>(
    service: &impl RaftService<C>,
    cx: &Context,
    incoming: Incoming<Raw>,
) -> Result<Bytes, Status> {
    service.check_leader(cx)?;
    let mut chunks = Chunks::new(incoming, C::TRANSFER_LEN_MAX, service.received_len());
    Bytes::receive(&mut chunks).await.map_err(failed)
}
