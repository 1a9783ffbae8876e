//! [`Network`] and [`Peer`]: openraft's calls to other members.

use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chinwag::codec::CborCodec;
use chinwag::{
    Bytes, Cbor, Client, Code, Codec, Handler, Method, Raw, Status, StreamHandler, Streaming,
    WeakNode,
};
use openraft::entry::RaftEntry;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::group::RaftGroup;
use crate::member::{Machine, Member};
use crate::methods::{Append, AppendLarge, Install, PreVote, Transfer, Vote};
use crate::service::owned;
use crate::transfer::SnapshotData;

/// The size in bytes up to which a batch of entries is sent with the node's default call timeout.
const SHORT_LEN_MAX: usize = 64 << 10;
/// The timeout per byte of a larger batch, which suits a link of 80 kbit/s. A batch needs a
/// timeout, because openraft purges no entry while it is being sent.
const TIME_PER_BYTE: Duration = Duration::from_micros(100);

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The key and the value of a call's header.
pub(crate) type Header = (&'static str, Vec<u8>);

/// The data that a replica of `Replicated` adds to openraft's calls. A member that was started by
/// [`start`](crate::start) adds none.
pub(crate) trait Sender: Send + Sync {
    /// Returns the headers for the next call.
    fn headers(&self) -> BoxFuture<'_, io::Result<Vec<Header>>>;
}

/// openraft's factory of connections to other members. It holds the node weakly, because the node's
/// service holds openraft.
pub(crate) struct Network<C, M> {
    node: WeakNode,
    sender: Option<Arc<dyn Sender>>,
    types: PhantomData<fn(C, M)>,
}

impl<C, M> Network<C, M> {
    pub(crate) fn new(node: WeakNode, sender: Option<Arc<dyn Sender>>) -> Self {
        Self { node, sender, types: PhantomData }
    }
}

impl<C: RaftGroup, M: Machine<C>> RaftNetworkFactory<C> for Network<C, M> {
    type Network = Peer<C, M>;

    async fn new_client(&mut self, target: u64, _: &C::Node) -> Peer<C, M> {
        Peer {
            client: self.node.upgrade().map(|node| node.client(target)),
            sender: self.sender.clone(),
        }
    }
}

/// The connection to one other member.
pub(crate) struct Peer<C: RaftGroup, M: Machine<C>> {
    /// The client for that member, or `None` if this node has ended.
    client: Option<Client<Member<C, M>>>,
    sender: Option<Arc<dyn Sender>>,
}

impl<C: RaftGroup, M: Machine<C>> RaftNetworkV2<C> for Peer<C, M> {
    type SnapshotData = M::SnapshotData;

    /// Sends the entries in one or more calls, because openraft limits a request by its number of
    /// entries and chinwag by its bytes. openraft's timeout is ignored: it is one heartbeat
    /// interval, within which a slow disk or link would never finish a batch.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let AppendEntriesRequest { vote, mut prev_log_id, mut entries, leader_commit } = request;
        let mut is_first = true;
        loop {
            let (count, len) = first_batch(&entries, C::BATCH_LEN_MAX);
            let rest = entries.split_off(count);
            let last = entries.last().map(RaftEntry::log_id);
            let batch = AppendEntriesRequest {
                vote: vote.clone(),
                prev_log_id: prev_log_id.clone(),
                entries,
                leader_commit: leader_commit.clone(),
            };
            match self.append(batch, len).await {
                Ok(AppendEntriesResponse::Success) if !rest.is_empty() => {}
                // Earlier batches have succeeded, and openraft would take this answer for that of
                // the whole request.
                Ok(AppendEntriesResponse::Conflict) | Err(_) if !is_first => {
                    return Ok(AppendEntriesResponse::PartialSuccess(prev_log_id));
                }
                result => return Ok(result.map_err(unreachable)?),
            }
            (prev_log_id, entries, is_first) = (last, rest, false);
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        self.call::<Vote<C>, _>(&request.into(), &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        self.call::<PreVote<C>, _>(&request.into(), &option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        self.call::<Transfer<C>, _>(&request.into(), &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, M::SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let request = Cbor::new((vote, snapshot.meta));
        let sent = self.stream::<Install<C>, _>(&request, snapshot.snapshot);
        futures_lite::future::or(async { Err(cancel.await.into()) }, async {
            Ok(sent.await.map_err(unreachable)?)
        })
        .await
    }
}

impl<C: RaftGroup, M: Machine<C>> Peer<C, M> {
    /// Returns a client with the headers for one call.
    async fn client(&self) -> Result<Client<Member<C, M>>, Status> {
        let ended = || Status::unsent(Code::Unavailable, "this node has ended");
        let mut client = self.client.clone().ok_or_else(ended)?;
        if let Some(sender) = &self.sender {
            for (key, value) in sender.headers().await.map_err(unsent)? {
                client = client.header(key, &value).map_err(unsent)?;
            }
        }
        Ok(client)
    }

    async fn call<K, R>(&self, request: &K::Request, option: &RPCOption) -> Result<R, RPCError<C>>
    where
        K: Method<Reply = Cbor<R>>,
        R: Serialize + DeserializeOwned + Send + Sync + 'static,
        Member<C, M>: Handler<K>,
    {
        let client = self.client().await.map_err(unreachable)?.timeout(option.hard_ttl());
        Ok(owned(client.call_method::<K>(request).await.map_err(unreachable)?))
    }

    /// Sends one batch, whose entries have `len` bytes, as a single message or else as a stream.
    async fn append(
        &self,
        batch: AppendEntriesRequest<C>,
        len: usize,
    ) -> Result<AppendEntriesResponse<C>, Status> {
        let batch = Cbor::new(batch);
        if len <= C::BATCH_LEN_MAX {
            let client = self.client().await?;
            let timeout = TIME_PER_BYTE * u32::try_from(len).unwrap_or(u32::MAX);
            let client = if len > SHORT_LEN_MAX { client.timeout(timeout) } else { client };
            match client.call_method::<Append<C>>(&batch).await {
                // The node's message limit is below the size of this batch, so stream it.
                Err(status) if status.code == Code::TooLarge => {}
                reply => return reply.map(owned),
            }
        }
        let bytes = Bytes::from(CborCodec::encode(&*batch).map_err(unsent)?);
        self.stream::<AppendLarge<C>, _>(&Cbor::new(()), bytes).await
    }

    /// Opens a stream with `request`, sends `data` in chunks, and returns the reply. It has no
    /// timeout, because none fits every length: the call ends when the peer or the connection does.
    async fn stream<K, R>(
        &self,
        request: &K::Request,
        mut data: impl SnapshotData,
    ) -> Result<R, Status>
    where
        K: Streaming<In = Raw, Reply = Cbor<R>>,
        R: Serialize + DeserializeOwned + Send + Sync + 'static,
        Member<C, M>: StreamHandler<K>,
    {
        let client = self.client().await?.without_timeout();
        let mut call = client.open_with::<K>(request, &[]).await?;
        loop {
            let chunk = data.read(K::CHUNK_LEN_MAX as usize).await.map_err(unsent)?;
            if chunk.is_empty() {
                return Ok(owned(call.reply().await?.body));
            }
            // Return a failed send at once. Asking for the reply would tell the peer that the data
            // is complete.
            call.send(&Raw(chunk)).await?;
        }
    }
}

/// Returns the number and the bytes of the entries that go into one request: as many as fit, and at
/// least one.
fn first_batch<E: Serialize + DeserializeOwned>(entries: &[E], len_max: usize) -> (usize, usize) {
    let (mut count, mut len) = (0, 0);
    for entry in entries {
        // An entry that cannot be encoded fails when it is sent.
        let entry_len = CborCodec::encode(entry).map_or(len_max, |bytes| bytes.len());
        if count > 0 && len + entry_len > len_max {
            break;
        }
        (count, len) = (count + 1, len + entry_len);
    }
    (count, len)
}

/// Wraps `status` as `Unreachable`, the only error after which openraft waits before it retries.
#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn unreachable<C: RaftGroup>(status: Status) -> Unreachable<C> {
    Unreachable::new(&status)
}

fn unsent(error: impl std::fmt::Display) -> Status {
    Status::unsent(Code::Internal, format!("the data to send was not read: {error}"))
}
