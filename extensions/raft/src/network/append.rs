//! The calls that carry one request of AppendEntries to a follower, and their timeouts.
//!
//! A request is cut into batches by its bytes. A batch travels as one message if it fits, and
//! otherwise as a stream.

use std::future::pending;
use std::time::Duration;

use chinwag::codec::CborCodec;
use chinwag::messages::{Cbor, Codec, Method, Streaming};
use chinwag::{Bytes, Code, Raw, Status};
use futures_lite::future::or;
use openraft::entry::RaftEntry;
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::VoteOf;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::batch::AppendBatch;
use super::{FOLLOWS, Header, Peer, ReplicaHooks, Urgency, unreachable, unsent};
use crate::group::RaftGroup;
use crate::member::Fsm;
use crate::messages::AppendEntriesResponse;
use crate::methods::{
    Append, AppendLarge, AppendVerbatim, AppendVerbatimLarge, Appended, IgnoredInBatch,
};
use crate::service::owned;
use crate::shards::MemberClient;
use crate::{harmless, verbatim};

/// The size in bytes up to which a batch of entries is short, even for a thin link. A member of
/// [`start`](crate::start) sends it with the node's default call timeout.
pub(super) const SHORT_LEN_MAX: usize = 64 << 10;
/// The timeout per byte of any other batch, which suits a link of 80 kbit/s. Without one, a
/// member of [`start`](crate::start) could never purge the entries of a batch that hangs.
const TIME_PER_BYTE: Duration = Duration::from_micros(100);

impl<C: RaftGroup, M: Fsm<C>> Peer<C, M> {
    /// Sends `batch`. It can take several calls, because openraft limits a request by its number of
    /// entries and chinwag by its bytes. Its timeout also covers the `len_ahead` bytes of earlier
    /// requests that are in flight.
    pub(super) async fn append_all(
        &self,
        mut batch: AppendBatch<C>,
        len_ahead: usize,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let vote = batch.request.vote.clone();
        let mut is_first = true;
        loop {
            let rest = batch.split_off(C::BATCH_LEN_MAX);
            let AppendBatch { request, encoded } = batch;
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
        let Some((hooks, index)) = self.hooks.as_ref().zip(index) else { return pending().await };
        hooks.overdue(index).await;
        Err(Status::new(Code::Overloaded, "the follower cannot keep up, and gets a snapshot"))
    }

    /// Returns the bytes of each entry: as the log has saved them, if there are hooks to ask it.
    pub(super) async fn encoded(&self, entries: &[C::Entry]) -> Result<Vec<Bytes>, Status> {
        let Some((hooks, first)) = self.hooks.as_ref().zip(entries.first()) else {
            let encode = |entry| CborCodec::encode(entry).map(Bytes::from).map_err(unsent);
            return entries.iter().map(encode).collect();
        };

        let indices = first.index()..first.index() + entries.len() as u64;
        let saved = hooks.saved_entries(indices).await.map_err(unsent)?;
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
        if self.hooks.as_ref().is_some_and(|hooks| hooks.withholds_appends()) {
            return Err(Status::unsent(Code::Unavailable, "this leader steps aside"));
        }

        if let Some(hooks) = &self.hooks
            && !encoded.is_empty()
        {
            return self.append_verbatim(&**hooks, &batch, encoded, len_ahead).await;
        }

        let body = CborCodec::encode(&batch).map_err(unsent)?.into();
        let len = encoded.iter().map(Bytes::len).sum();
        self.send::<Append<C>, AppendLarge<C>, _>(body, len, len_ahead, None).await
    }

    /// Sends the `saved` entries of `batch`, and again if the follower ignores harmless fields.
    async fn append_verbatim(
        &self,
        hooks: &dyn ReplicaHooks<C>,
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
        if let Some(field) = needed_field(hooks, &ignored, saved) {
            let why = harmless::refusal(self.id, field);
            hooks.record_refusal(&why);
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
        match &self.hooks {
            // The answer to a heartbeat counts even if a full link delays it.
            Some(hooks) if self.is_for_heartbeats => Some(hooks.silence_max()),
            // The follower answers after its running transaction and the next one.
            Some(hooks) if len > 0 => Some(link_time + 2 * hooks.stall_max()),
            None if len > SHORT_LEN_MAX => Some(link_time),
            _ => None,
        }
    }

    /// Returns a client for a batch that is sent behind `len_ahead` bytes of earlier ones.
    async fn batch_client(
        &self,
        urgency: Urgency,
        len_ahead: usize,
        header: Option<&Header>,
    ) -> Result<MemberClient, Status> {
        let mut client = self.client(urgency).await?;
        if let Some((key, value)) = header {
            client = client.header(key, value)?;
        }
        if len_ahead > 0 { client.header(FOLLOWS, &[]) } else { Ok(client) }
    }
}

/// Returns a field of the `saved` entries that a follower has `ignored`, and that is not harmless.
fn needed_field<'a, C: RaftGroup>(
    hooks: &dyn ReplicaHooks<C>,
    ignored: &'a IgnoredInBatch,
    saved: &[Bytes],
) -> Option<&'a str> {
    ignored.0.iter().find_map(|(position, fields)| match saved.get(*position) {
        Some(entry) => hooks.needed_field(fields, entry),
        None => Some(fields.name()),
    })
}
