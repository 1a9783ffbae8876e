//! [`Router`]: sends a request to the leader, and tries it again where that is safe.
//!
//! A request first waits in a [`RequestQueue`], which limits the requests that one handle has
//! in flight. The [`LeaderFinder`] then names the leader. A *refusal* is a node's reason for not
//! serving the request, which the final error lists.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chinwag::codec::{CborCodec, CodecError};
use chinwag::extension::IgnoredFields;
use chinwag::messages::{Cbor, Codec, Method};
use chinwag::protocol::time::Instant;
use chinwag::{Bytes, Code, Status};
use futures_lite::future::or;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::unconstrained;

use super::catch_up::ReadIndexRounds;
use super::finder::{FoundLeader, LeaderFinder, ROUND_TIME, Reasons, pause_after};
use crate::network::BoxFuture;
use crate::replicated::name::GroupName;
use crate::replicated::once::Slots;
use crate::replicated::peers::{Peers, ended};
use crate::replicated::replica::{Replica, check_voter_count};
use crate::replicated::request_queue::{Limit, RequestQueue};
use crate::replicated::state::AnyValue;
use crate::replicated::state::vtable::NeededField;
use crate::replicated::wire::{
    Describe, Ids, OVERLOADED, Outcome, Report, RequestKind, SetVoters, Verbatim,
};
use crate::service::owned;
use crate::shards::MemberClient;
use crate::{harmless, lock};

/// The time that a replaced leader gets to answer the requests that it has accepted.
const GRACE_TIME: Duration = Duration::from_millis(250);
/// The number of writes, and of reads, that one handle sends to one shard at once. A slow shard
/// must not use up the open calls of a connection (`docs/rpc.md`, "Limits"), which shards share.
const SHARD_REQUESTS_MAX: u32 = 128;
/// The number of writes that one handle sends to an unsharded group at once. It leaves room for
/// [`PASSING_READS_MAX`] among the 11,520 long calls of a connection.
const WRITES_MAX: u32 = 10_240;
/// The number of a handle's reads that travel as long calls, and so pass the waiting writes.
/// Further reads are an overload of their own, and wait for the connection.
const PASSING_READS_MAX: usize = 768;
/// A timeout with which a connection counts a call as long.
const LONG_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of shards above which [`Routers`] forgets those that no handle uses.
const IDLE_ROUTERS_MAX: usize = 4_096;

/// The routers of the shards that a handle and its clones have named. They are kept so that a
/// handle which is made for one request knows the leader, and shares [`SHARD_REQUESTS_MAX`].
#[derive(Default)]
pub(crate) struct Routers(Mutex<BTreeMap<u64, Arc<Router>>>);

impl Routers {
    /// Returns the router of `shard`. A new one has the node and the named voters of `like`.
    pub(crate) fn of(&self, shard: u64, like: &Router) -> Arc<Router> {
        let mut routers = lock(&self.0);
        if routers.len() >= IDLE_ROUTERS_MAX && !routers.contains_key(&shard) {
            routers.retain(|_, router| Arc::strong_count(router) > 1);
        }

        let new = || {
            let peers = Peers::new(like.peers.origin.clone(), like.peers.names, Some(shard));
            Arc::new(Router::new(peers, like.finder.named.clone(), Weak::new()))
        };
        routers.entry(shard).or_insert_with(new).clone()
    }
}

/// Sends the requests of a handle to the leader of one group.
pub(crate) struct Router {
    pub(crate) peers: Arc<Peers>,
    pub(super) finder: Arc<LeaderFinder>,
    pub(super) rounds: ReadIndexRounds,
    writes: Arc<RequestQueue>,
    /// The queue for reads, if the group is a shard.
    reads: Option<Arc<RequestQueue>>,
    passing_reads: Semaphore,
    /// The free slots of the handle's sessions, if the group runs [`Once`](crate::Once).
    pub(crate) slots: Slots,
}

/// A request to the leader, without the types of its method.
struct LeaderRequest<'a> {
    kind: RequestKind,
    is_idempotent: bool,
    /// Sends the request, or these bytes in its place.
    send: &'a (dyn Fn(MemberClient, Option<Bytes>) -> Attempt<'a> + Sync),
    encode: &'a (dyn Fn() -> Result<Vec<u8>, CodecError> + Sync),
    needed_field: NeededField,
}

/// One call of a request, to the node that seems to lead.
type Attempt<'a> = BoxFuture<'a, Result<Outcome<AnyValue>, Status>>;

impl Router {
    pub(crate) fn new(peers: Peers, named: Ids, local: Weak<Replica>) -> Self {
        let queue = |count_max| RequestQueue::new(peers.runtime.clone(), Limit::Count(count_max));
        let is_shard = peers.shard.is_some();
        let writes = queue(if is_shard { SHARD_REQUESTS_MAX } else { WRITES_MAX });
        let reads = if is_shard { Some(queue(SHARD_REQUESTS_MAX)) } else { None };
        let passing_reads = Semaphore::new(PASSING_READS_MAX);

        let peers = Arc::new(peers);
        let finder = Arc::new(LeaderFinder::new(peers.clone(), named, local));
        let rounds = ReadIndexRounds::default();
        Self { peers, finder, rounds, writes, reads, passing_reads, slots: Slots::default() }
    }

    pub(crate) fn name(&self) -> GroupName {
        GroupName { machine: self.peers.names.unnumbered, shard: self.peers.shard }
    }

    /// Returns the replica on this node, while it runs.
    pub(crate) fn local(&self) -> Option<Arc<Replica>> {
        self.finder.local()
    }

    /// Sends `request` to the leader and returns the answer, retrying until `timeout`. A request
    /// that is not idempotent is retried only if it has certainly not run.
    pub(crate) async fn ask<K, Q, T>(
        &self,
        request: &Cbor<Q>,
        timeout: Duration,
    ) -> Result<T, Status>
    where
        K: Method<Request = Cbor<Q>, Reply = Cbor<Outcome<T>>>,
        Q: Serialize + DeserializeOwned + Send + Sync + 'static,
        T: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        self.ask_since::<K, Q, T>(request, self.now(), timeout).await
    }

    /// [`Router::ask`] as one step of an operation whose `timeout` runs from `began`.
    pub(crate) async fn ask_since<K, Q, T>(
        &self,
        request: &Cbor<Q>,
        began: Instant,
        timeout: Duration,
    ) -> Result<T, Status>
    where
        K: Method<Request = Cbor<Q>, Reply = Cbor<Outcome<T>>>,
        Q: Serialize + DeserializeOwned + Send + Sync + 'static,
        T: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let send = |leader: MemberClient, bytes: Option<Bytes>| -> Attempt<'_> {
            Box::pin(async move {
                let reply = match bytes {
                    Some(bytes) => leader.call_method::<Verbatim<K>>(&bytes.into()).await?,
                    None => leader.call_method::<K>(request).await?,
                };
                Ok(owned(reply).map(AnyValue::new))
            })
        };
        let request = LeaderRequest {
            kind: RequestKind::of::<K>(),
            is_idempotent: K::IDEMPOTENT,
            send: &send,
            encode: &|| CborCodec::encode(&**request),
            needed_field: IgnoredFields::needed_by::<Q>,
        };
        Ok(self.route_boxed(request, began, timeout).await?.downcast())
    }

    #[inline(never)]
    pub(crate) fn set_voters(
        &self,
        voters: Ids,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            self.peers.runtime.cooperate().await;
            check_voter_count(&voters).map_err(|why| Status::never_ran(Code::AppError, why))?;
            self.ask::<SetVoters, _, _>(&Cbor::new(voters), timeout).await
        })
    }

    #[inline(never)]
    pub(crate) fn report(&self, timeout: Duration) -> BoxFuture<'_, Result<Report, Status>> {
        Box::pin(async move { self.ask::<Describe, _, _>(&Cbor::new(()), timeout).await })
    }

    #[inline(never)]
    fn route_boxed<'a>(
        &'a self,
        request: LeaderRequest<'a>,
        began: Instant,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<AnyValue, Status>> {
        Box::pin(unconstrained(self.route(request, began, timeout)))
    }

    /// Waits in the queue, and then calls the leader until the request succeeds, must not be
    /// repeated, or runs out of time. The error says whether any attempt may have run.
    async fn route(
        &self,
        request: LeaderRequest<'_>,
        began: Instant,
        timeout: Duration,
    ) -> Result<AnyValue, Status> {
        let mut refusals = Reasons::new();
        let deadline = began + timeout;
        let mut may_have_run = false;

        // The request keeps its permit through all its attempts.
        let guards = match self.queue(request.kind) {
            Some(queue) => {
                let guards = queue.enter(0, deadline.since(self.now())).await;
                Some(guards.ok_or_else(|| self.timed_out_in_queue(began, timeout))?)
            }
            None => None,
        };

        let failure = loop {
            if self.peers.runtime.has_ended() {
                break ended();
            }

            let found = self.peers.runtime.timeout_at(deadline, self.finder.leader()).await;
            let FoundLeader { leader, is_foreign } = match found {
                Ok(Some(Ok(found))) if self.now() < deadline => found,
                Ok(Some(Err(denial))) => break denial,
                _ if self.peers.runtime.has_ended() => break ended(),
                _ if self.finder.is_abandoned() => break abandoned(self.name()),
                _ => break self.timed_out(began, timeout, &mut refusals),
            };
            // This leader's group has had none of the handle's founders, so its state is not the
            // one that the caller means.
            if is_foreign && request.kind.uses_state() {
                break self.finder.founders.refusal(self.name());
            }

            // A replaced leader may never answer, so the call also ends when another node leads.
            let call = self.attempt(&request, leader, deadline);
            let reason = match or(call, self.replaced(leader, request.kind)).await {
                Ok(Outcome::Done(value)) => {
                    self.finder.confirm(FoundLeader { leader, is_foreign });
                    if let Some(guards) = guards {
                        guards.caller.finish();
                    }
                    return Ok(value);
                }
                Ok(Outcome::Refused(why)) => break Status::never_ran(Code::AppError, why),
                // The node does lead, so a search would find no better one.
                Ok(Outcome::NotNow(why)) if why == OVERLOADED => {
                    self.finder.confirm(FoundLeader { leader, is_foreign });
                    let why = format!("the leader, node {leader}, has not begun the write: {why}");
                    break Status::never_ran(Code::Overloaded, why);
                }
                Ok(Outcome::NotNow(why)) => why,
                Ok(Outcome::Ignores(_)) => "its program has changed".into(),
                Err(status) if !is_transient(status.code) => break explained(status, leader),
                // A leader that answers other requests is only busy, so no search is needed.
                Err(status) if self.is_busy(leader, &status, began) => {
                    // A busy leader gets the request again only if it has certainly not run. That
                    // holds for an idempotent request too.
                    if status.may_have_run() {
                        break explained(status, leader);
                    }
                    let pause = pause_after(self.now().since(began));
                    self.peers.runtime.sleep_until(deadline.min(self.now() + pause)).await;
                    continue;
                }
                Err(status) => {
                    // A request that may have run is repeated only if running twice does no harm.
                    may_have_run |= status.may_have_run();
                    if may_have_run && !request.is_idempotent {
                        self.finder.forget(leader);
                        break explained(status, leader);
                    }
                    status.to_string()
                }
            };

            // Search again. No pause is needed if another leader is known already.
            self.finder.forget(leader);
            refusals.insert(leader, reason);
            if self.finder.trusted().is_none() {
                self.peers.runtime.sleep(pause_after(self.now().since(began))).await;
            }
        };

        // After the node has ended, nothing above waits. A caller's loop must still let its runtime
        // shut down.
        self.peers.runtime.cooperate().await;
        Err(if may_have_run { failure.having_run() } else { failure })
    }

    /// Returns the queue in which requests of this kind wait, if they have one.
    fn queue(&self, kind: RequestKind) -> Option<&Arc<RequestQueue>> {
        match kind {
            RequestKind::Write => Some(&self.writes),
            RequestKind::Read => self.reads.as_ref(),
            RequestKind::Report | RequestKind::Other => None,
        }
    }

    /// Sends `request` to `leader`, and again if the leader ignores only harmless fields.
    async fn attempt(
        &self,
        request: &LeaderRequest<'_>,
        leader: u64,
        deadline: Instant,
    ) -> Result<Outcome<AnyValue>, Status> {
        let call = |bytes, checksum| self.call(request, bytes, checksum, leader, deadline);
        let mut ignored = match call(None, None).await? {
            Outcome::Ignores(ignored) => ignored,
            outcome => return Ok(outcome),
        };

        let unsent = |why: CodecError| Status::unsent(Code::Internal, why.to_string());
        let bytes = Bytes::from((request.encode)().map_err(unsent)?);
        // A type that serializes a new `HashSet` gives other bytes each time.
        if !ignored.are_in(&bytes) {
            ignored = match call(Some(bytes.clone()), None).await? {
                Outcome::Ignores(ignored) => ignored,
                outcome => return Ok(outcome),
            };
        }

        if let Some(field) = (request.needed_field)(&ignored, &bytes) {
            return Err(Status::never_ran(Code::SchemaMismatch, harmless::refusal(leader, field)));
        }
        call(Some(bytes), Some(ignored.checksum())).await
    }

    /// Calls `leader` once. If there are `bytes`, it sends those very bytes as the request.
    /// `checksum` is that of their fields which are harmless.
    ///
    /// Writes that wait at the leader can use all of a connection's short calls. So a read travels
    /// as a long call, and is cancelled at its deadline. As urgent calls, slow reads would use up
    /// the room of heartbeats and leases.
    async fn call(
        &self,
        request: &LeaderRequest<'_>,
        bytes: Option<Bytes>,
        checksum: Option<u64>,
        leader: u64,
        deadline: Instant,
    ) -> Result<Outcome<AnyValue>, Status> {
        let (key, value) = harmless::header(checksum);
        let client = self.peers.client(leader)?.header(key, &value)?;
        let remaining = deadline.since(self.now());

        if matches!(request.kind, RequestKind::Read | RequestKind::Report)
            && let Ok(_permit) = self.passing_reads.try_acquire()
        {
            let call = (request.send)(client.timeout(remaining.max(LONG_TIMEOUT)), bytes);
            let late = |_| Status::new(Code::DeadlineExceeded, "it has not answered").having_run();
            return self.peers.runtime.timeout_at(deadline, call).await.map_err(late)?;
        }
        (request.send)(client.timeout(remaining), bytes).await
    }

    /// Returns whether a call has run out of time or room while `leader` has answered others.
    fn is_busy(&self, leader: u64, failure: &Status, began: Instant) -> bool {
        matches!(failure.code, Code::DeadlineExceeded | Code::Overloaded)
            && self.finder.answering_since(began) == Some(leader)
    }

    /// Returns the error of a request that has waited in its queue until its deadline.
    fn timed_out_in_queue(&self, began: Instant, timeout: Duration) -> Status {
        if self.peers.runtime.has_ended() {
            return ended();
        }
        if let Some(leader) = self.finder.answering_since(began) {
            return overloaded(leader, timeout);
        }
        let name = self.name();
        let why = format!(
            "{name:?} is slow or has no leader: the request has waited {timeout:?} behind others"
        );
        Status::never_ran(Code::Unavailable, why)
    }

    /// Returns the error of a request whose deadline has passed between two attempts, or during the
    /// search for a leader.
    fn timed_out(&self, began: Instant, timeout: Duration, refusals: &mut Reasons) -> Status {
        // A busy leader refuses requests for a moment if its heartbeats are late. Its refusal is
        // outdated once it has answered again.
        if let Some(leader) = self.finder.answering_since(began)
            && refusals.keys().all(|id| *id == leader)
        {
            return overloaded(leader, timeout);
        }

        refusals.extend(self.finder.reasons());
        gave_up(self.name(), timeout, refusals)
    }

    /// Waits until a node other than `leader` leads, and then returns an error for the call that
    /// `leader` has not answered. A read can be repeated, and so gets no [`GRACE_TIME`].
    async fn replaced<T>(&self, leader: u64, kind: RequestKind) -> Result<T, Status> {
        loop {
            self.peers.runtime.sleep(GRACE_TIME).await;

            // If the old leader answers no probe, the search counts towards its `GRACE_TIME`.
            let mut silent_since = Some(self.now());
            let probe = async {
                let _any_answer = self.peers.probe(leader, ROUND_TIME).await;
                silent_since = None;
                std::future::pending().await
            };
            // The probe never completes, so only the search ends this wait.
            let found = or(self.finder.leader(), probe).await;
            match found {
                Some(Ok(found)) if found.leader == leader => continue,
                // A refused search does not show that the leader has changed.
                Some(Err(_)) => continue,
                _ => {}
            }

            // The old leader may still answer, which spares the caller an unknown outcome.
            if !matches!(kind, RequestKind::Read) {
                let since = silent_since.unwrap_or_else(|| self.now());
                self.peers.runtime.sleep_until(since + GRACE_TIME).await;
            }
            let why = format!("node {leader} has lost the leadership, and has not answered");
            return Err(Status::new(Code::Unavailable, why).having_run());
        }
    }

    fn now(&self) -> Instant {
        self.peers.runtime.now().mono
    }
}

/// Returns whether a failure is temporary or specific to one node, so that a retry may succeed.
pub(crate) fn is_transient(code: Code) -> bool {
    use Code::*;
    matches!(
        code,
        Unavailable
            | PeerGone
            | ConnectionLost
            | Overloaded
            | DeadlineExceeded
            | UnknownService
            | UnknownMethod
    )
}

/// Rewrites the message of a failed call to the leader in the terms of a Raft group.
fn explained(mut status: Status, leader: u64) -> Status {
    match status.code {
        Code::DeadlineExceeded => {
            status.message =
                format!("the leader, node {leader}, is slow, gone or without a majority");
        }
        Code::TooLarge => {
            status.message = "the request or its answer exceeds `message_len_max`".into();
        }
        _ => {}
    }
    status
}

fn abandoned(group: GroupName) -> Status {
    let why = format!("this node leaves, and most voters of {group:?} have left");
    Status::never_ran(Code::Unavailable, why)
}

fn overloaded(leader: u64, waited: Duration) -> Status {
    let why = format!("the leader, node {leader}, is busy: the request got no turn in {waited:?}");
    Status::never_ran(Code::Overloaded, why)
}

fn gave_up(group: GroupName, timeout: Duration, reasons: &Reasons) -> Status {
    let reasons: Vec<_> = reasons.iter().map(|(id, why)| format!("; node {id}: {why}")).collect();
    let reasons =
        if reasons.is_empty() { "; no replica was found".into() } else { reasons.concat() };
    let why = format!("no leader of {group:?} has answered in {timeout:?}{reasons}");
    Status::never_ran(Code::Unavailable, why)
}
