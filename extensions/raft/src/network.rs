//! [`Network`] and [`Peer`]: openraft's calls to other members.

mod batch;
mod heartbeat;
mod pipeline;
mod search;
mod window;

use std::future::{Future, pending, ready};
use std::io;
use std::marker::PhantomData;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chinwag::cluster::WeakNode;
use chinwag::codec::CborCodec;
use chinwag::extension::IgnoredFields;
use chinwag::messages::{Cbor, Codec, Method, Streaming};
use chinwag::{Bytes, Code, NodeRuntime, Raw, Status};
use futures_lite::future::or;
use futures_lite::{Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::entry::RaftEntry;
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

use self::batch::Batch;
#[cfg(feature = "redb")]
pub(crate) use self::batch::first_batch;
use self::pipeline::Pipeline;
pub(crate) use self::search::{LogEnd, Search};
pub(crate) use self::window::Borrowed;
use self::window::Window;
use crate::group::RaftGroup;
use crate::member::Machine;
use crate::messages::AppendEntriesResponse;
use crate::methods::{
    Append, AppendLarge, AppendVerbatim, AppendVerbatimLarge, Appended, IgnoredInBatch, Install,
    PreVote, Transfer, Vote,
};
use crate::roles::Roles;
use crate::service::owned;
use crate::shards::{Callee, ServiceNames};
use crate::transfer::SnapshotData;
use crate::{harmless, verbatim};

/// The size in bytes up to which a batch of entries is short, even for a thin link. A member of
/// [`start`](crate::start) sends it with the node's default call timeout.
const SHORT_LEN_MAX: usize = 64 << 10;
/// The timeout per byte of any other batch, which suits a link of 80 kbit/s. Without one, a
/// member of [`start`](crate::start) could never purge the entries of a batch that hangs.
const TIME_PER_BYTE: Duration = Duration::from_micros(100);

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

/// The data that a replica of `Replicated` adds to openraft's calls. A member that was started by
/// [`start`](crate::start) adds none.
pub(crate) trait Sender<C: RaftGroup>: Send + Sync {
    /// Returns the number of the group, if it has one.
    fn shard(&self) -> Option<u64>;

    /// Returns the longest time that a transaction of a working follower may take.
    fn stall_max(&self) -> Duration;

    /// Returns the time for which the answer to a heartbeat counts.
    fn silence_max(&self) -> Duration;

    /// Returns whether the leader has paused its heartbeats, so that another is elected.
    fn withholds_heartbeats(&self) -> bool;

    /// Returns whether appends must fail, because they would keep the followers from an election.
    fn withholds_appends(&self) -> bool;

    /// Returns the account of the bytes in flight that this group shares with others.
    fn borrowed(&self) -> Arc<Borrowed>;

    /// Returns the headers for the next call.
    fn headers(&self) -> BoxFuture<'_, io::Result<Vec<Header>>>;

    /// Returns the entries with these indices as the log has saved them, without those it lacks.
    fn saved_entries(&self, indices: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Bytes>>>;

    /// Returns a field among `ignored` without which this program reads the `saved` entry as
    /// another.
    fn needed_field<'a>(&self, ignored: &'a IgnoredFields, saved: &[u8]) -> Option<&'a str>;

    /// Records `why` a follower takes no further entries, for the writes that wait for it.
    fn record_refusal(&self, why: &str);

    /// Returns the end of the log of `follower`, or `None` if it does not tell.
    fn ask_for_end(&self, follower: Callee) -> BoxFuture<'_, Option<LogEnd<C>>>;

    /// Waits until the log reaches the entry with this index.
    fn appended(&self, index: u64) -> BoxFuture<'_, ()>;

    /// Waits until the entry with this index must be purged, although a follower lacks it.
    fn overdue(&self, index: u64) -> BoxFuture<'_, ()>;
}

/// openraft's factory of connections to other members. It holds the node weakly, because the node's
/// service holds openraft.
pub(crate) struct Network<C: RaftGroup, M> {
    node: WeakNode,
    names: ServiceNames,
    sender: Option<Arc<dyn Sender<C>>>,
    roles: Roles<C>,
    search: Arc<Search<C>>,
    machine: PhantomData<fn(M)>,
}

impl<C: RaftGroup, M> Network<C, M> {
    pub(crate) fn new(
        node: WeakNode,
        names: ServiceNames,
        sender: Option<Arc<dyn Sender<C>>>,
        roles: Roles<C>,
        search: Search<C>,
    ) -> Self {
        Self { node, names, sender, roles, search: Arc::new(search), machine: PhantomData }
    }
}

impl<C: RaftGroup, M: Machine<C>> RaftNetworkFactory<C> for Network<C, M> {
    type Network = Peer<C, M>;

    async fn new_client(&mut self, target: u64, _: &C::Node) -> Peer<C, M> {
        let shard = self.sender.as_ref().and_then(|sender| sender.shard());
        let client =
            self.node.upgrade().map(|node| Callee::new(node.client(target), self.names, shard));

        Peer {
            id: target,
            client,
            sender: self.sender.clone(),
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
pub(crate) struct Peer<C: RaftGroup, M: Machine<C>> {
    id: u64,
    /// The client for that member, or `None` if this node has ended.
    client: Option<Callee>,
    sender: Option<Arc<dyn Sender<C>>>,
    roles: Roles<C>,
    /// Weak, because a call that outlasts openraft must not keep the log open.
    search: Weak<Search<C>>,
    runtime: NodeRuntime,
    /// Whether openraft sends only heartbeats through it, from a task of their own.
    is_for_heartbeats: bool,
    /// Whether that member has answered the first entries.
    has_searched: bool,
    /// The window of a [`Pipeline`] that has ended without a failure, for the next one.
    kept_window: Mutex<Option<Window>>,
    machine: PhantomData<fn(M)>,
}

/// Whether a call may pass the writes that fill its connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    Urgent,
    Ordinary,
}

impl<C: RaftGroup, M: Machine<C>> RaftNetworkV2<C> for Peer<C, M> {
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

        let append = self.append_all(Batch { request, encoded }, 0);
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

impl<C: RaftGroup, M: Machine<C>> Peer<C, M> {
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

        match self.sender.clone() {
            Some(sender) if self.is_for_heartbeats => {
                let heartbeats = self.heartbeats(sender, requests, option.hard_ttl());
                Box::pin(ready(Ok(heartbeats)))
            }
            Some(sender) => Box::pin(ready(Ok(Pipeline::start(self, sender, requests)))),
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
        sender: Arc<dyn Sender<C>>,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
        interval: Duration,
    ) -> BoxStream<'_, Answer<C>> {
        Box::pin(requests.then(move |request| {
            let sender = sender.clone();
            async move { heartbeat::send(self, &*sender, request, interval).await }
        }))
    }

    /// Sends `batch`. It can take several calls, because openraft limits a request by its number of
    /// entries and chinwag by its bytes. Its timeout also covers the `len_ahead` bytes of earlier
    /// requests that are in flight.
    async fn append_all(
        &self,
        mut batch: Batch<C>,
        len_ahead: usize,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let vote = batch.request.vote.clone();
        let mut is_first = true;
        loop {
            let rest = batch.split_off(C::BATCH_LEN_MAX);
            let Batch { request, encoded } = batch;
            let prev_log_id = request.prev_log_id.clone();
            let first_index = request.entries.first().map(RaftEntry::index);

            let too_late = or(self.fail_when_deposed(&vote), self.fail_when_overdue(first_index));
            let result = or(too_late, self.append(request, &encoded, len_ahead)).await;

            batch = match (result, rest) {
                (Ok(AppendEntriesResponse::Success), Some(rest)) => rest,
                // Earlier parts have succeeded, and openraft would take this answer for that of
                // the whole request.
                (Ok(AppendEntriesResponse::Conflict) | Err(_), _) if !is_first => {
                    return Ok(AppendEntriesResponse::PartialSuccess(prev_log_id));
                }
                (result, _) => return Ok(result.map_err(unreachable)?),
            };
            is_first = false;
        }
    }

    /// Fails once this member no longer leads with `vote`. openraft would let the call go on, and
    /// an open call delays the leave of its node.
    async fn fail_when_deposed<T>(&self, vote: &VoteOf<C>) -> Result<T, Status> {
        self.roles.clone().deposed(vote).await;
        Err(Status::new(Code::Unavailable, "this member no longer leads"))
    }

    /// Fails once the entry at `index` must be purged. openraft purges nothing that a follower
    /// lacks until a call to that follower fails, and then sends it a snapshot.
    async fn fail_when_overdue<T>(&self, index: Option<u64>) -> Result<T, Status> {
        let Some((sender, index)) = self.sender.as_ref().zip(index) else { return pending().await };
        sender.overdue(index).await;
        Err(Status::new(Code::Overloaded, "the follower cannot keep up, and gets a snapshot"))
    }

    /// Returns a client with the headers for one call. Heartbeats and votes are urgent. Entries
    /// have a long timeout, and so do not compete with ordinary calls either.
    async fn client(&self, urgency: Urgency) -> Result<Callee, Status> {
        let ended = || Status::unsent(Code::Unavailable, "this node has ended");
        let mut client = self.client.clone().ok_or_else(ended)?;
        if urgency == Urgency::Urgent {
            client = client.urgent();
        }

        if let Some(sender) = &self.sender {
            for (key, value) in sender.headers().await.map_err(unsent)? {
                client = client.header(key, &value)?;
            }
        }
        Ok(client)
    }

    /// Returns a client for a batch that is sent behind `len_ahead` bytes of earlier ones.
    async fn batch_client(
        &self,
        urgency: Urgency,
        len_ahead: usize,
        header: Option<&Header>,
    ) -> Result<Callee, Status> {
        let mut client = self.client(urgency).await?;
        if let Some((key, value)) = header {
            client = client.header(key, value)?;
        }
        if len_ahead > 0 { client.header(FOLLOWS, &[]) } else { Ok(client) }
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

    /// Returns the bytes of each entry: as the log has saved them, if the sender can tell.
    async fn encoded(&self, entries: &[C::Entry]) -> Result<Vec<Bytes>, Status> {
        let Some((sender, first)) = self.sender.as_ref().zip(entries.first()) else {
            let encode = |entry| CborCodec::encode(entry).map(Bytes::from).map_err(unsent);
            return entries.iter().map(encode).collect();
        };

        let indices = first.index()..first.index() + entries.len() as u64;
        let saved = sender.saved_entries(indices).await.map_err(unsent)?;
        if saved.len() != entries.len() {
            return Err(unsent("the log has lost them"));
        }
        Ok(saved)
    }

    /// Sends one batch, whose entries have the bytes `encoded`. A replica sends these very bytes.
    async fn append(
        &self,
        batch: AppendEntriesRequest<C>,
        encoded: &[Bytes],
        len_ahead: usize,
    ) -> Result<AppendEntriesResponse<C>, Status> {
        if self.sender.as_ref().is_some_and(|sender| sender.withholds_appends()) {
            return Err(Status::unsent(Code::Unavailable, "this leader steps aside"));
        }

        if let Some(sender) = &self.sender
            && !encoded.is_empty()
        {
            return self.append_verbatim(&**sender, &batch, encoded, len_ahead).await;
        }

        let body = CborCodec::encode(&batch).map_err(unsent)?.into();
        let len = encoded.iter().map(Bytes::len).sum();
        self.send::<Append<C>, AppendLarge<C>, _>(body, len, len_ahead, None).await
    }

    /// Sends the `saved` entries of `batch`, and again if the follower ignores harmless fields.
    async fn append_verbatim(
        &self,
        sender: &dyn Sender<C>,
        batch: &AppendEntriesRequest<C>,
        saved: &[Bytes],
        len_ahead: usize,
    ) -> Result<AppendEntriesResponse<C>, Status> {
        let body = verbatim::pack(batch, saved).map_err(unsent)?;
        let len = saved.iter().map(Bytes::len).sum();
        let send = |checksum| {
            let header = Some(harmless::header(checksum));
            let body = body.clone();
            self.send::<AppendVerbatim<C>, AppendVerbatimLarge<C>, _>(body, len, len_ahead, header)
        };

        let ignored = match send(None).await? {
            Appended::Answer(answer) => return Ok(answer),
            Appended::Ignores(ignored) => ignored,
        };
        if let Some(field) = needed_field(sender, &ignored, saved) {
            let why = harmless::refusal(self.id, field);
            sender.record_refusal(&why);
            return Err(Status::new(Code::SchemaMismatch, why));
        }

        match send(Some(ignored.checksum())).await? {
            Appended::Answer(answer) => Ok(answer),
            Appended::Ignores(_) => Err(Status::new(Code::Unavailable, "its program has changed")),
        }
    }

    /// Sends the `body` of a batch whose entries have `len` bytes: as a message of the method `K`
    /// if it fits, and otherwise by streaming it to the method `L`.
    async fn send<K, L, R>(
        &self,
        body: Bytes,
        len: usize,
        len_ahead: usize,
        header: Option<Header>,
    ) -> Result<R, Status>
    where
        K: Method<Request: From<Bytes>, Reply = Cbor<R>>,
        L: Streaming<Request = Cbor<()>, In = Raw, Reply = Cbor<R>>,
        R: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        if len <= C::BATCH_LEN_MAX {
            let total = len_ahead + len;
            // A request without entries is urgent, unless it must stay behind earlier entries.
            let urgency = if total == 0 { Urgency::Urgent } else { Urgency::Ordinary };
            let client = self.batch_client(urgency, len_ahead, header.as_ref()).await?;
            let client = match self.batch_timeout(total) {
                Some(timeout) => client.timeout(timeout),
                None => client,
            };

            match client.call_method::<K>(&body.clone().into()).await {
                // The node's message limit is below the size of this batch, so stream it.
                Err(status) if status.code == Code::TooLarge => {}
                reply => return reply.map(owned),
            }
        }

        let client = self.batch_client(Urgency::Ordinary, len_ahead, header.as_ref()).await?;
        Self::stream::<L, _>(client, &Cbor::new(()), body).await
    }

    /// Returns the timeout of a batch that has `len` bytes together with the batches ahead of it.
    /// Returns `None` if the node's default applies.
    fn batch_timeout(&self, len: usize) -> Option<Duration> {
        let link_time = TIME_PER_BYTE * u32::try_from(len).unwrap_or(u32::MAX);
        match &self.sender {
            // The answer to a heartbeat counts even if a full link delays it.
            Some(sender) if self.is_for_heartbeats => Some(sender.silence_max()),
            // The follower answers after its running transaction and the next one.
            Some(sender) if len > 0 => Some(link_time + 2 * sender.stall_max()),
            None if len > SHORT_LEN_MAX => Some(link_time),
            _ => None,
        }
    }

    /// Opens a stream with `request`, sends `data` in chunks, and returns the reply. It has no
    /// timeout, because none fits every length: the call ends when the peer or the connection does.
    async fn stream<K, R>(
        client: Callee,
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

/// Returns a field of the `saved` entries that a follower has `ignored`, and that is not harmless.
fn needed_field<'a, C: RaftGroup>(
    sender: &dyn Sender<C>,
    ignored: &'a IgnoredInBatch,
    saved: &[Bytes],
) -> Option<&'a str> {
    ignored.0.iter().find_map(|(position, fields)| match saved.get(*position) {
        Some(entry) => sender.needed_field(fields, entry),
        None => Some(fields.name()),
    })
}

/// Wraps `status` as `Unreachable`, the only error after which openraft waits before it retries.
#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn unreachable<C: RaftGroup>(status: Status) -> Unreachable<C> {
    Unreachable::new(&status)
}

fn unsent(error: impl std::fmt::Display) -> Status {
    Status::unsent(Code::Internal, format!("the data to send was not read: {error}"))
}
