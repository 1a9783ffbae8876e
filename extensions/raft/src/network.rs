//! [`Network`] and [`Peer`]: openraft's calls to other members.

mod append;
mod batch;
mod heartbeat;
mod hooks;
mod pipeline;
mod search;
mod window;

use std::future::ready;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chinwag::cluster::WeakNode;
use chinwag::messages::{Cbor, Method, Streaming};
use chinwag::{Code, NodeRuntime, Raw, Status};
use futures_lite::future::or;
use futures_lite::{Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::batch::AppendBatch;
#[cfg(feature = "redb")]
pub(crate) use self::batch::first_batch;
pub(crate) use self::hooks::ReplicaHooks;
use self::pipeline::Pipeline;
pub(crate) use self::search::{LogEnd, LogEndSearch};
pub(crate) use self::window::InflightBudget;
use self::window::InflightWindow;
use crate::group::RaftGroup;
use crate::member::Fsm;
use crate::methods::{Install, PreVote, Transfer, Vote};
use crate::roles::Roles;
use crate::service::owned;
use crate::shards::{MemberClient, ServiceNames};
use crate::transfer::SnapshotData;

/// The key of the empty header of a batch that may overtake an earlier one. The follower then waits
/// for that one.
pub(crate) const FOLLOWS: &str = "raft follows";

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The body of a public `async fn` whose future is `Sync`. An `async fn` is compiled by each crate
/// that awaits it, but a function that returns a box only by this one.
#[cfg(feature = "redb")]
pub(crate) type SyncFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

/// The answer to one request of a stream of appends.
type Answer<C> = Result<AppendResult<C>, RPCError<C>>;

/// The key and the value of a call's header.
pub(crate) type Header = (&'static str, Vec<u8>);

/// openraft's factory of connections to other members. It holds the node weakly, because the node's
/// service holds openraft.
pub(crate) struct Network<C: RaftGroup, M> {
    node: WeakNode,
    names: ServiceNames,
    hooks: Option<Arc<dyn ReplicaHooks<C>>>,
    roles: Roles<C>,
    search: Arc<LogEndSearch<C>>,
    machine: PhantomData<fn(M)>,
}

impl<C: RaftGroup, M> Network<C, M> {
    pub(crate) fn new(
        node: WeakNode,
        names: ServiceNames,
        hooks: Option<Arc<dyn ReplicaHooks<C>>>,
        roles: Roles<C>,
        search: LogEndSearch<C>,
    ) -> Self {
        Self { node, names, hooks, roles, search: Arc::new(search), machine: PhantomData }
    }
}

impl<C: RaftGroup, M: Fsm<C>> RaftNetworkFactory<C> for Network<C, M> {
    type Network = Peer<C, M>;

    async fn new_client(&mut self, target: u64, _: &C::Node) -> Peer<C, M> {
        let shard = self.hooks.as_ref().and_then(|hooks| hooks.shard());
        let node = self.node.upgrade();
        let client = node.map(|node| MemberClient::new(node.client(target), self.names, shard));

        Peer {
            id: target,
            client,
            hooks: self.hooks.clone(),
            roles: self.roles.clone(),
            search: Arc::downgrade(&self.search),
            runtime: self.node.runtime(),
            is_for_heartbeats: false,
            has_searched: false,
            kept_window: Mutex::new(None),
            machine: PhantomData,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &C::Node) -> Peer<C, M> {
        Peer { is_for_heartbeats: true, ..self.new_client(target, node).await }
    }
}

/// The connection to one other member.
pub(crate) struct Peer<C: RaftGroup, M: Fsm<C>> {
    id: u64,
    /// The client for that member, or `None` if this node has ended.
    client: Option<MemberClient>,
    hooks: Option<Arc<dyn ReplicaHooks<C>>>,
    roles: Roles<C>,
    /// Weak, because a call that outlasts openraft must not keep the log open.
    search: Weak<LogEndSearch<C>>,
    runtime: NodeRuntime,
    /// Whether openraft sends only heartbeats through it, from a task of their own.
    is_for_heartbeats: bool,
    /// Whether that member has answered the first entries.
    has_searched: bool,
    /// The window of a [`Pipeline`] that has ended without a failure, for the next one.
    kept_window: Mutex<Option<InflightWindow>>,
    machine: PhantomData<fn(M)>,
}

/// Whether a call may pass the writes that fill its connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    Urgent,
    Ordinary,
}

impl<C: RaftGroup, M: Fsm<C>> RaftNetworkV2<C> for Peer<C, M> {
    type SnapshotData = M::SnapshotData;

    /// Applies openraft's timeout only to a heartbeat, so that the next one can be sent. It is one
    /// heartbeat interval, within which a slow disk or link would never finish a batch.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Answer<C> {
        let prev = request.prev_log_id.clone();
        let last = request.last_log_id();
        let encoded = self.encoded(&request.entries).await.map_err(unreachable)?;

        let append = self.append_all(AppendBatch { request, encoded }, 0);
        let reply = if self.is_for_heartbeats {
            let in_time = self.runtime.timeout(option.hard_ttl(), append).await;
            in_time.map_err(|elapsed| Unreachable::new(&elapsed))?
        } else {
            append.await
        };
        Ok(reply?.into_result(prev, last))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Answer<C>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    {
        self.answers(Box::pin(requests), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        if let Some(search) = self.search.upgrade() {
            let _is_of_an_earlier_election = search.take_end(self.id);
        }

        let reply = self.call::<Vote<C>, _>(&Cbor::new(request.into()), &option).await?;
        if let Some(search) = self.search.upgrade() {
            search.record_end(self.id, reply.last_log_id.clone());
        }
        Ok(reply)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        self.call::<PreVote<C>, _>(&Cbor::new(request.into()), &option).await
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

        let cancelled = async { Err(cancel.await.into()) };
        let installed = async {
            let client = self.client(Urgency::Ordinary).await.map_err(unreachable)?;
            let sent = Self::stream::<Install<C>, _>(client, &request, snapshot.snapshot);
            Ok(sent.await.map_err(unreachable)?)
        };
        or(cancelled, installed).await
    }
}

impl<C: RaftGroup, M: Fsm<C>> Peer<C, M> {
    /// Sends `requests`, and returns their answers in order. Only a replica of `Replicated` can
    /// tell when its log grows, and so has several requests in flight.
    fn answers(
        &mut self,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Answer<C>>, RPCError<C>>> {
        if !self.is_for_heartbeats && !self.has_searched {
            return Box::pin(async {
                let answer = self.first_answer(requests, option).await;
                Ok(Box::pin(stream::iter(answer)) as BoxStream<'_, _>)
            });
        }

        match self.hooks.clone() {
            Some(hooks) if self.is_for_heartbeats => {
                let heartbeats = self.heartbeats(hooks, requests, option.hard_ttl());
                Box::pin(ready(Ok(heartbeats)))
            }
            Some(hooks) => Box::pin(ready(Ok(Pipeline::start(self, hooks, requests)))),
            None => stream_append_sequential(self, requests, option),
        }
    }

    /// Sends only the first of `requests`. openraft then begins another stream.
    async fn first_answer(
        &mut self,
        mut requests: BoxStream<'static, AppendEntriesRequest<C>>,
        option: RPCOption,
    ) -> Option<Answer<C>> {
        let request = requests.next().await?;
        if request.entries.is_empty() {
            return Some(self.append_entries(request, option).await);
        }

        let answer = search::send(self, request).await;
        self.has_searched = answer.is_ok();
        Some(answer)
    }

    fn heartbeats(
        &self,
        hooks: Arc<dyn ReplicaHooks<C>>,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
        interval: Duration,
    ) -> BoxStream<'_, Answer<C>> {
        Box::pin(requests.then(move |request| {
            let hooks = hooks.clone();
            async move { heartbeat::send(self, &*hooks, request, interval).await }
        }))
    }

    /// Returns a client with the headers for one call. Heartbeats and votes are urgent. Entries
    /// have a long timeout, and so do not compete with ordinary calls either.
    async fn client(&self, urgency: Urgency) -> Result<MemberClient, Status> {
        let ended = || Status::unsent(Code::Unavailable, "this node has ended");
        let mut client = self.client.clone().ok_or_else(ended)?;
        if urgency == Urgency::Urgent {
            client = client.urgent();
        }

        if let Some(hooks) = &self.hooks {
            for (key, value) in hooks.headers().await.map_err(unsent)? {
                client = client.header(key, &value)?;
            }
        }
        Ok(client)
    }

    async fn call<K, R>(&self, request: &K::Request, option: &RPCOption) -> Result<R, RPCError<C>>
    where
        K: Method<Reply = Cbor<R>>,
        R: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let client = self.client(Urgency::Urgent).await.map_err(unreachable)?;
        let client = client.timeout(option.hard_ttl());
        let reply = client.call_method::<K>(request).await.map_err(unreachable)?;
        Ok(owned(reply))
    }

    /// Opens a stream with `request`, sends `data` in chunks, and returns the reply. It has no
    /// timeout, because none fits every length: the call ends when the peer or the connection does.
    async fn stream<K, R>(
        client: MemberClient,
        request: &K::Request,
        mut data: impl SnapshotData,
    ) -> Result<R, Status>
    where
        K: Streaming<In = Raw, Reply = Cbor<R>>,
        R: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let mut call = client.open::<K>(request).await?;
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

/// Wraps `status` as `Unreachable`, the only error after which openraft waits before it retries.
#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn unreachable<C: RaftGroup>(status: Status) -> Unreachable<C> {
    Unreachable::new(&status)
}

fn unsent(error: impl std::fmt::Display) -> Status {
    Status::unsent(Code::Internal, format!("the data to send was not read: {error}"))
}
