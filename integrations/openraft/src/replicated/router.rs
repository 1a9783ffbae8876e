//! [`Router`]: finds the leader, and tries a request again where that is safe.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Cbor, Code, Handler, Method, Status};
use futures_lite::future::or;
use futures_util::future::select_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{OnceCell, Semaphore};

use super::founders::Founders;
use super::machine::StateMachine;
use super::name::GroupName;
use super::peers::{Peers, ended};
use super::service::Replica;
use super::wire::{Ids, Outcome, Standing, uses_state};
use crate::service::owned;

/// The time after its last answer for which a leader gets requests without being probed first. A
/// write that is sent to a lost host has an unknown result, while a probe costs only a round trip.
const TRUST_TIME: Duration = Duration::from_secs(1);
/// The time after which a search for the leader also asks random members, if this node is no voter
/// and so may know outdated voters.
const FIRST_ROUND_TIME: Duration = Duration::from_millis(250);
/// The duration of every other round of the search, and the timeout of a probe.
const ROUND_TIME: Duration = Duration::from_secs(2);
/// The time that a replaced leader gets to answer the requests that it has accepted.
const GRACE_TIME: Duration = Duration::from_millis(250);
/// The bounds of the pause between two attempts, which is an eighth of the time since the first.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The number of reads and writes that one handle sends to one shard at once. A slow shard must
/// not use up the open calls of a connection (`docs/rpc.md`, "Limits"), which all shards share.
const SHARD_REQUESTS_MAX: usize = 128;
/// The number of shards above which [`Routers`] forgets those that no handle uses.
const IDLE_ROUTERS_MAX: usize = 4_096;

/// The routers of the shards that a handle and its clones have named. They are kept so that a
/// handle which is made for one request knows the leader, and shares [`SHARD_REQUESTS_MAX`].
pub(super) struct Routers<S: StateMachine>(Mutex<BTreeMap<u64, Arc<Router<S>>>>);

impl<S: StateMachine> Routers<S> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Returns the router of `shard`. A new one has the node and the named voters of `like`.
    pub(super) fn of(&self, shard: u64, like: &Router<S>) -> Arc<Router<S>> {
        let mut routers = lock(&self.0);
        if routers.len() >= IDLE_ROUTERS_MAX && !routers.contains_key(&shard) {
            routers.retain(|_, router| Arc::strong_count(router) > 1);
        }
        let new = || {
            let peers = Peers::new(like.peers.origin.clone(), Some(shard));
            Arc::new(Router::new(peers, like.named.clone(), Weak::new()))
        };
        routers.entry(shard).or_insert_with(new).clone()
    }
}

/// Sends the requests of a handle to the leader of one group of `S`.
pub(super) struct Router<S: StateMachine> {
    pub(super) peers: Peers<S>,
    /// The voters that the program passed when it made the handle.
    named: Ids,
    /// The replica on this node, while it runs.
    local: Weak<Replica<S>>,
    founders: Arc<Founders>,
    /// The id of the local replica's group, once it is saved. It outlives the replica.
    group: Arc<OnceCell<u64>>,
    known: Mutex<Known>,
    /// The permits for reads and writes, if the group is a shard.
    permits: Option<Semaphore>,
}

#[derive(Default)]
struct Known {
    /// The id of the leader, and the time at which it last answered as the leader.
    leader: Option<(u64, Instant)>,
    /// The voters that the last known leader reported.
    voters: Ids,
}

/// For each node, the latest reason why it did not serve a request. A timeout error lists them.
type Reasons = Mutex<BTreeMap<u64, String>>;

/// The node that a search has found to lead.
#[derive(Clone, Copy)]
struct Found {
    leader: u64,
    /// Whether its group has had none of the handle's [`Founders`]. It is probed for each request.
    is_foreign: bool,
}

enum Finding {
    Leader(Found),
    /// A probed node has reported these voters, and the search did not know all of them.
    Voters(Ids),
}

impl<S: StateMachine> Router<S> {
    pub(super) fn new(peers: Peers<S>, named: Ids, local: Weak<Replica<S>>) -> Self {
        let shared = local.upgrade().map(|replica| replica.shared.clone());
        let founders = shared.as_ref().map(|it| it.founders.clone()).unwrap_or_default();
        let group = shared.map(|it| it.identity.saved.clone()).unwrap_or_default();
        let permits = peers.shard.map(|_| Semaphore::new(SHARD_REQUESTS_MAX));
        Self { peers, named, local, founders, group, known: Mutex::default(), permits }
    }

    pub(super) fn name(&self) -> GroupName {
        GroupName::of::<S>(self.peers.shard)
    }

    /// Returns the replica on this node, while it runs.
    pub(super) fn local(&self) -> Option<Arc<Replica<S>>> {
        self.local.upgrade()
    }

    /// Sends `request` to the leader and returns the answer, retrying until `timeout`. A request
    /// that is not idempotent is retried only if it has certainly not run.
    pub(super) async fn ask<K, T>(
        &self,
        request: &K::Request,
        timeout: Duration,
    ) -> Result<T, Status>
    where
        K: Method<Reply = Cbor<Outcome<T>>>,
        T: Serialize + DeserializeOwned + Send + Sync + 'static,
        Replica<S>: Handler<K>,
    {
        let began = self.now();
        let reasons = Reasons::default();
        let deadline = began + timeout;
        let mut may_have_run = false;
        let _permit = match &self.permits {
            Some(permits) if uses_state::<K, S>() => {
                let permit = self.peers.runtime.timeout_at(deadline, permits.acquire()).await;
                Some(permit.map_err(|_| self.no_permit(timeout))?)
            }
            _ => None,
        };
        let failure = loop {
            if self.peers.runtime.has_ended() {
                break ended();
            }
            let found = self.peers.runtime.timeout_at(deadline, self.leader(&reasons)).await;
            let Found { leader, is_foreign } = match found {
                Ok(Some(found)) if self.now() < deadline => found,
                _ if self.peers.runtime.has_ended() => break ended(),
                _ => break gave_up(self.name(), timeout, &reasons),
            };
            if is_foreign && uses_state::<K, S>() {
                break self.founders.refusal(self.name());
            }
            let call = async {
                let client = self.peers.client(leader)?.timeout(deadline.since(self.now()));
                client.call_method::<K>(request).await.map(owned)
            };
            let reason = match or(call, self.replaced(leader)).await {
                Ok(Outcome::Done(value)) => {
                    lock(&self.known).leader = (!is_foreign).then(|| (leader, self.now()));
                    return Ok(value);
                }
                Ok(Outcome::Refused(why)) => break Status::never_ran(Code::AppError, why),
                Ok(Outcome::NotNow(why)) => why,
                Err(status) if !is_passing(status.code) => break explained(status, leader),
                Err(status) => {
                    may_have_run |= status.may_have_run();
                    if may_have_run && !K::IDEMPOTENT {
                        self.forget(leader);
                        break explained(status, leader);
                    }
                    status.to_string()
                }
            };
            self.forget(leader);
            lock(&reasons).insert(leader, reason);
            self.pause(began).await;
        };
        // After the node has ended, nothing above waits. A caller's loop must still let its runtime
        // shut down.
        self.peers.runtime.cooperate().await;
        Err(if may_have_run { failure.having_run() } else { failure })
    }

    fn no_permit(&self, timeout: Duration) -> Status {
        if self.peers.runtime.has_ended() {
            return ended();
        }
        let why = format!(
            "{:?} is slow or has no leader: the request has waited {timeout:?} behind \
             {SHARD_REQUESTS_MAX} others",
            self.name()
        );
        Status::never_ran(Code::Unavailable, why)
    }

    /// Waits until a node other than `leader` leads, and then returns an error for the call that
    /// `leader` has not answered.
    async fn replaced<T>(&self, leader: u64) -> Result<T, Status> {
        loop {
            self.peers.runtime.sleep(GRACE_TIME).await;
            // If the old leader answers no probe, the search counts towards its `GRACE_TIME`.
            let mut silent_since = Some(self.now());
            let probe = async {
                let _any_answer = self.peers.probe(leader, ROUND_TIME).await;
                silent_since = None;
                std::future::pending().await
            };
            if or(self.leader(&Reasons::default()), probe).await.map(|it| it.leader) != Some(leader)
            {
                let since = silent_since.unwrap_or_else(|| self.now());
                self.peers.runtime.sleep_until(since + GRACE_TIME).await;
                let why = format!("node {leader} has lost the leadership, and has not answered");
                return Err(Status::new(Code::Unavailable, why).having_run());
            }
        }
    }

    /// Searches until it finds the leader. Returns `None` if this node has ended.
    async fn leader(&self, reasons: &Reasons) -> Option<Found> {
        if let Some(leader) = self.trusted() {
            return Some(Found { leader, is_foreign: false });
        }
        let (mut voters, mut round_time) = self.first_round();
        let began = self.now();
        let mut looks_further = !self.peers.sees_any(&voters);
        while !self.peers.runtime.has_ended() {
            let sample = if looks_further { self.peers.sample(&voters) } else { Ids::new() };
            let asked = voters.iter().chain(&sample);
            let asked: Vec<_> =
                asked.map(|&id| Box::pin(self.keep_asking(id, &voters, began, reasons))).collect();
            if asked.is_empty() {
                self.pause(began).await;
                continue;
            }
            let first = async { select_all(asked).await.0 };
            let finding = self.peers.runtime.timeout(round_time, first).await;
            match finding {
                Ok(Finding::Leader(leader)) => return Some(leader),
                Ok(Finding::Voters(more)) => voters.extend(more),
                Err(_) => {
                    looks_further = true;
                    round_time = ROUND_TIME;
                }
            }
        }
        None
    }

    /// Returns the nodes that a search asks first, and the time after which it asks others too.
    fn first_round(&self) -> (Ids, Duration) {
        let local = self.local();
        let logged = local.as_ref().map(|replica| replica.voters()).unwrap_or_default();
        let with_reported = &logged | &lock(&self.known).voters;
        if !logged.contains(&self.peers.runtime.id().get()) {
            (&with_reported | &self.named, FIRST_ROUND_TIME)
        } else if local.is_some_and(|replica| replica.shared.hears_leader(self.now())) {
            (logged, ROUND_TIME)
        } else {
            // The voters in the log may have been replaced while this replica was down.
            (with_reported, ROUND_TIME)
        }
    }

    /// Probes the node `id` repeatedly, until it is the leader or reports voters that are not in
    /// `voters`. If it is not in `voters` itself, each probe goes to another random member.
    async fn keep_asking(
        &self,
        mut id: u64,
        voters: &Ids,
        began: Instant,
        reasons: &Reasons,
    ) -> Finding {
        loop {
            if voters.contains(&id) {
                lock(reasons).entry(id).or_insert_with(|| "it has not answered".into());
            }
            let reason = match self.peers.probe(id, ROUND_TIME).await {
                Ok(standing) if self.is_of_rival(&standing) => "it is in another group".into(),
                Ok(standing) => {
                    let theirs = standing.all_voters();
                    if standing.leads {
                        let own = self.group.get().copied();
                        self.founders.observe(&standing, own);
                        let is_foreign = self.founders.are_missing_from(&theirs)
                            && (self.founders.are_awaited()
                                || standing.group().is_some_and(|id| Some(id) != own));
                        let leader = (!is_foreign).then(|| (id, self.now()));
                        *lock(&self.known) = Known { leader, voters: theirs };
                        return Finding::Leader(Found { leader: id, is_foreign });
                    } else if !theirs.is_subset(voters) {
                        return Finding::Voters(theirs);
                    }
                    match standing.progress {
                        Some(_) => "it is no leader with a majority".into(),
                        None => format!("it waits for {}", standing.waits_for),
                    }
                }
                Err(status) if status.code == Code::UnknownService => "it runs no replica".into(),
                Err(status) => format!("it cannot be reached ({})", status.code),
            };
            if voters.contains(&id) {
                lock(reasons).insert(id, reason);
            } else {
                id = self.peers.shuffled(voters).next().unwrap_or(id);
            }
            self.pause(began).await;
            if self.peers.runtime.has_ended() {
                return Finding::Voters(Ids::new());
            }
        }
    }

    /// Returns whether `standing` is of a group that other voters have founded beside this one.
    fn is_of_rival(&self, standing: &Standing) -> bool {
        standing.group().zip(self.group.get().copied()).is_some_and(|(theirs, own)| theirs != own)
            && self.founders.are_missing_from(&standing.all_voters())
    }

    fn trusted(&self) -> Option<u64> {
        let (leader, answered) = lock(&self.known).leader?;
        (self.now() < answered + TRUST_TIME).then_some(leader)
    }

    fn forget(&self, leader: u64) {
        lock(&self.known).leader.take_if(|(known, _)| *known == leader);
    }

    async fn pause(&self, began: Instant) {
        self.peers.runtime.sleep((self.now().since(began) / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }

    fn now(&self) -> Instant {
        self.peers.runtime.now().mono
    }
}

/// Returns whether a failure is temporary or specific to one node, so that a retry may succeed.
fn is_passing(code: Code) -> bool {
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

fn gave_up(group: GroupName, timeout: Duration, reasons: &Reasons) -> Status {
    let reasons: Vec<_> =
        lock(reasons).iter().map(|(id, why)| format!("; node {id}: {why}")).collect();
    let reasons =
        if reasons.is_empty() { "; no replica was found".into() } else { reasons.concat() };
    let why = format!("no leader of {group:?} has answered in {timeout:?}{reasons}");
    Status::never_ran(Code::Unavailable, why)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
