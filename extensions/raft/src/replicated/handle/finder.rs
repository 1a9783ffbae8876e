//! [`LeaderFinder`]: knows the leader of one group, or searches for it.
//!
//! All requests of a handle share one search, so their number does not affect the rate of probes.
//! The search is a task, and so outlives the request that has begun it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Code, Status};
use futures_lite::future::or;
use futures_util::future::select_all;
use tokio::sync::{OnceCell, SetOnce};

use crate::lock;
use crate::replicated::history::Founders;
use crate::replicated::peers::Peers;
use crate::replicated::replica::{Abandoned, Replica};
use crate::replicated::wire::{Ids, ProbeAnswer};

/// The time after its last answer for which a leader gets requests without being probed first. A
/// write that is sent to a lost host has an unknown result, while a probe costs only a round trip.
const TRUST_TIME: Duration = Duration::from_secs(1);
/// The time after which a search for the leader also asks random members, if this node is no voter
/// and so may know outdated voters.
const FIRST_ROUND_TIME: Duration = Duration::from_millis(250);
/// The duration of every other round of the search, and the timeout of a probe.
pub(crate) const ROUND_TIME: Duration = Duration::from_secs(2);
/// The bounds of [`pause_after`].
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The pause between two probes of a node while no request waits.
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// One handle's knowledge of the leader of a group.
pub(crate) struct LeaderFinder {
    peers: Arc<Peers>,
    /// The voters that the program passed when it made the handle.
    pub(crate) named: Ids,
    /// The replica on this node, while it runs.
    local: Weak<Replica>,
    pub(crate) founders: Arc<Founders>,
    /// The id of the local replica's group, once it is saved. It outlives the replica.
    group: Arc<OnceCell<u64>>,
    /// Set when the local replica leaves, and most voters have left.
    abandoned: Abandoned,
    known: Mutex<Known>,
    running: Mutex<Weak<LeaderSearch>>,
}

/// One search for the leader. Its task owns it.
struct LeaderSearch {
    began: Instant,
    /// The time at which the latest request has begun to wait for it.
    joined_at: Mutex<Instant>,
    found: SearchResult,
    reasons: Mutex<Reasons>,
    denials: Mutex<Denials>,
}

/// The nodes that have refused a probe of one search as `PermissionDenied`.
#[derive(Default)]
struct Denials {
    by_node: BTreeMap<u64, Status>,
    /// Whether any node has answered a probe.
    is_admitted_somewhere: bool,
}

impl Denials {
    /// Returns the refusal if most of `voters` have given one. A few that refuse by mistake must do
    /// no more harm than dead ones.
    fn of_majority(&self, voters: &Ids) -> Option<Status> {
        let count = voters.iter().filter(|id| self.by_node.contains_key(id)).count();
        if 2 * count > voters.len() { self.first() } else { None }
    }

    /// Returns the refusal if it is the only answer so far.
    fn of_all_that_answer(&self) -> Option<Status> {
        if self.is_admitted_somewhere { None } else { self.first() }
    }

    fn first(&self) -> Option<Status> {
        self.by_node.values().next().cloned()
    }
}

/// The result of a search, of which each waiting request has a clone. tokio's `watch` would wake
/// them in a random order, so that a simulation could not be repeated.
type SearchResult = Arc<SetOnce<Option<Result<FoundLeader, Status>>>>;

impl LeaderSearch {
    fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.found) > 1
    }
}

/// Wakes the requests if the node ends and drops the task.
impl Drop for LeaderSearch {
    fn drop(&mut self) {
        let _may_have_ended = self.found.set(None);
    }
}

#[derive(Default)]
struct Known {
    /// The id of the leader, and the time at which it last answered as the leader.
    leader: Option<(u64, Instant)>,
    /// The voters that the last known leader reported.
    voters: Ids,
}

/// For each node, the latest reason why it did not serve a request. A timeout error lists them.
pub(crate) type Reasons = BTreeMap<u64, String>;

/// The node that a search has found to lead.
#[derive(Clone, Copy)]
pub(crate) struct FoundLeader {
    pub(crate) leader: u64,
    /// Whether its group has had none of the handle's [`Founders`]. It is probed for each request.
    pub(crate) is_foreign: bool,
}

enum ProbeOutcome {
    Leader(FoundLeader),
    /// A probed node has reported these voters, and the search did not know all of them.
    Voters(Ids),
    /// Most voters refuse this caller.
    Denied(Status),
}

impl LeaderFinder {
    pub(crate) fn new(peers: Arc<Peers>, named: Ids, local: Weak<Replica>) -> Self {
        let shared = local.upgrade().map(|replica| replica.shared.clone());
        let founders = shared.as_ref().map(|shared| shared.founders.clone()).unwrap_or_default();
        let abandoned = shared.as_ref().map(|shared| shared.abandoned.clone()).unwrap_or_default();
        let group = shared.map(|shared| shared.identity.saved.clone()).unwrap_or_default();
        Self {
            peers,
            named,
            local,
            founders,
            group,
            abandoned,
            known: Mutex::default(),
            running: Mutex::default(),
        }
    }

    /// Returns the replica on this node, while it runs.
    pub(crate) fn local(&self) -> Option<Arc<Replica>> {
        self.local.upgrade()
    }

    /// Returns whether this node leaves, and most voters have left.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.abandoned.is_set()
    }

    /// Waits until the leader is known. Returns `None` if this node has ended or is abandoned, and
    /// an error if the group refuses this caller.
    pub(crate) async fn leader(self: &Arc<Self>) -> Option<Result<FoundLeader, Status>> {
        let abandoned = async {
            self.abandoned.wait().await;
            None
        };
        if self.is_abandoned() { None } else { or(self.find(), abandoned).await }
    }

    async fn find(self: &Arc<Self>) -> Option<Result<FoundLeader, Status>> {
        if let Some(leader) = self.trusted() {
            return Some(Ok(FoundLeader { leader, is_foreign: false }));
        }

        while !self.peers.runtime.has_ended() {
            if let Some(found) = self.join_search().wait().await {
                return Some(found.clone());
            }
            self.peers.runtime.cooperate().await;
        }
        None
    }

    /// Records that a node has just answered as the leader.
    pub(crate) fn confirm(&self, found: FoundLeader) {
        let leader = self.trust(found);
        lock(&self.known).leader = leader;
    }

    /// Returns the value of [`Known::leader`] after `found` has answered. A foreign leader is not
    /// kept, so that each request probes it.
    fn trust(&self, found: FoundLeader) -> Option<(u64, Instant)> {
        if found.is_foreign { None } else { Some((found.leader, self.now())) }
    }

    /// Makes the next request search, unless another leader than `leader` is known already.
    pub(crate) fn forget(&self, leader: u64) {
        lock(&self.known).leader.take_if(|(known, _)| *known == leader);
    }

    /// Returns the leader, if it has answered in the second half of the wait since `began`.
    pub(crate) fn answering_since(&self, began: Instant) -> Option<u64> {
        let (leader, answered) = lock(&self.known).leader?;
        let is_recent = self.now().since(answered) < answered.since(began);
        if is_recent { Some(leader) } else { None }
    }

    /// Returns why the running search has found no leader yet.
    pub(crate) fn reasons(&self) -> Reasons {
        let search = lock(&self.running).upgrade();
        search.map(|search| lock(&search.reasons).clone()).unwrap_or_default()
    }

    /// Returns the future result of the running search, and starts one if there is none.
    fn join_search(self: &Arc<Self>) -> SearchResult {
        let now = self.now();
        let mut running = lock(&self.running);
        if let Some(search) = running.upgrade() {
            *lock(&search.joined_at) = now;
            return search.found.clone();
        }

        let found = SearchResult::default();
        let search = Arc::new(LeaderSearch {
            began: now,
            joined_at: Mutex::new(now),
            found: found.clone(),
            reasons: Mutex::default(),
            denials: Mutex::default(),
        });
        *running = Arc::downgrade(&search);
        drop(running);

        self.peers.runtime.spawn(self.clone().run(search));
        found
    }

    /// Runs `search` until it finds the leader, or is no longer needed.
    async fn run(self: Arc<Self>, search: Arc<LeaderSearch>) {
        if let Some(replica) = self.dependent_replica() {
            replica.shared.leadership().contact.search_began = Some(search.began);
        }

        let unneeded = async {
            self.until_unneeded(&search).await;
            None
        };
        let found = or(self.search(&search), unneeded).await;

        if let Some(replica) = self.local() {
            replica.shared.leadership().contact.search_began = None;
        }
        let _is_the_first = search.found.set(found);
    }

    /// Waits until neither a request nor the local replica needs `search`.
    async fn until_unneeded(&self, search: &LeaderSearch) {
        loop {
            self.peers.runtime.sleep(IDLE_PAUSE).await;

            // Requests with short timeouts must not each begin at the highest rate of probes.
            let is_recent = self.now().since(*lock(&search.joined_at)) < IDLE_PAUSE;
            if !is_recent && !search.is_awaited() && self.dependent_replica().is_none() {
                return;
            }
        }
    }

    /// Returns the local replica if a long search makes it unready. Its node may then refuse all
    /// requests, so the search must go on without them. A shard's replica that does not vote was
    /// moved away, and stays ready.
    fn dependent_replica(&self) -> Option<Arc<Replica>> {
        let replica = self.local()?;
        let gets_log =
            replica.shared.is_learner || replica.voters().contains(&self.peers.runtime.id().get());
        let is_dependent = self.peers.shard.is_none() && (!gets_log || replica.shared.is_outside());
        if is_dependent { Some(replica) } else { None }
    }

    /// Searches until it finds the leader, or is refused. Returns `None` if this node has ended.
    async fn search(&self, search: &LeaderSearch) -> Option<Result<FoundLeader, Status>> {
        let (mut voters, mut round_time) = self.first_round();
        // If none of these voters is a live member, the first round asks other members too.
        let mut looks_further = !self.peers.sees_any(&voters);

        while !self.peers.runtime.has_ended() {
            let sample = if looks_further { self.peers.sample(&voters) } else { Ids::new() };
            let asked = voters.iter().chain(&sample);
            let asked: Vec<_> =
                asked.map(|&id| Box::pin(self.keep_asking(id, &voters, search))).collect();
            if asked.is_empty() {
                self.pause(search).await;
                continue;
            }

            let first = async { select_all(asked).await.0 };
            let finding = self.peers.runtime.timeout(round_time, first).await;
            match finding {
                Ok(ProbeOutcome::Leader(leader)) => return Some(Ok(leader)),
                Ok(ProbeOutcome::Denied(status)) => return Some(Err(status)),
                Ok(ProbeOutcome::Voters(more)) => voters.extend(more),
                // The round has found no leader, so the voters may all have been replaced.
                Err(_) => {
                    // A distant voter that admits this caller may have missed a short first round.
                    let denial = lock(&search.denials).of_all_that_answer();
                    // While a voter is live, `of_majority` decides.
                    if round_time == ROUND_TIME
                        && !self.peers.sees_any(&voters)
                        && let Some(status) = denial
                    {
                        return Some(Err(status));
                    }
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

        // This node is no voter, so all its knowledge of the voters may be outdated.
        if !logged.contains(&self.peers.runtime.id().get()) {
            return (&with_reported | &self.named, FIRST_ROUND_TIME);
        }

        let hears_leader =
            local.is_some_and(|replica| replica.shared.leadership().hears_leader(self.now()));
        if hears_leader {
            (logged, ROUND_TIME)
        } else {
            // The voters in the log may have been replaced while this replica was down.
            (with_reported, ROUND_TIME)
        }
    }

    /// Probes the node `id` repeatedly, until it is the leader or reports voters that are not in
    /// `voters`. If it is not in `voters` itself, each probe goes to another random member.
    async fn keep_asking(&self, mut id: u64, voters: &Ids, search: &LeaderSearch) -> ProbeOutcome {
        loop {
            // A request can time out before the first probe ends, and then needs a reason too.
            if voters.contains(&id) {
                lock(&search.reasons).entry(id).or_insert_with(|| "it has not answered".into());
            }

            let probed = self.peers.probe(id, ROUND_TIME).await;
            if probed.is_ok() {
                let mut denials = lock(&search.denials);
                denials.by_node.remove(&id);
                denials.is_admitted_somewhere = true;
            }

            let reason = match probed {
                Ok(answer) if self.is_of_rival(&answer) => "it is in another group".into(),
                Ok(answer) if answer.leads => {
                    return ProbeOutcome::Leader(self.record_leader(id, &answer));
                }
                Ok(answer) => {
                    let theirs = answer.all_voters();
                    if !theirs.is_subset(voters) {
                        return ProbeOutcome::Voters(theirs);
                    }
                    match answer.progress {
                        Some(_) => "it is no leader with a majority".into(),
                        None => format!("it waits for {}", answer.waits_for),
                    }
                }
                Err(status) if status.code == Code::UnknownService => "it runs no replica".into(),
                Err(status) if status.code == Code::PermissionDenied => {
                    let reason = format!("it refuses this caller ({status})");
                    let mut denials = lock(&search.denials);
                    denials.by_node.insert(id, status);
                    if let Some(status) = denials.of_majority(voters) {
                        return ProbeOutcome::Denied(status);
                    }
                    reason
                }
                Err(status) => format!("it cannot be reached ({})", status.code),
            };

            if voters.contains(&id) {
                lock(&search.reasons).insert(id, reason);
            } else {
                id = self.peers.shuffled(voters).next().unwrap_or(id);
            }

            self.pause(search).await;
            if self.peers.runtime.has_ended() {
                return ProbeOutcome::Voters(Ids::new());
            }
        }
    }

    /// Records that the node `id` has answered a probe as the leader, and returns it as found.
    fn record_leader(&self, id: u64, answer: &ProbeAnswer) -> FoundLeader {
        let voters = answer.all_voters();
        let own_group = self.group.get().copied();
        self.founders.observe(answer, own_group);

        // The founders may have been replaced since. So a group without them is foreign only if
        // none was ever seen to vote, or if it is not the group of the local replica.
        let is_other_group = answer.group().is_some_and(|group| Some(group) != own_group);
        let is_foreign = self.founders.are_missing_from(&voters)
            && (self.founders.are_awaited() || is_other_group);
        let found = FoundLeader { leader: id, is_foreign };

        let leader = self.trust(found);
        *lock(&self.known) = Known { leader, voters };
        found
    }

    /// Returns whether `answer` is of a group that other voters have founded beside this one.
    fn is_of_rival(&self, answer: &ProbeAnswer) -> bool {
        let (Some(theirs), Some(&own)) = (answer.group(), self.group.get()) else { return false };
        theirs != own && self.founders.are_missing_from(&answer.all_voters())
    }

    /// Returns the leader, if it has answered within [`TRUST_TIME`].
    pub(crate) fn trusted(&self) -> Option<u64> {
        let (leader, answered) = lock(&self.known).leader?;
        if self.now() < answered + TRUST_TIME { Some(leader) } else { None }
    }

    /// Waits until the next probe is due.
    async fn pause(&self, search: &LeaderSearch) {
        let idle_end = self.now() + IDLE_PAUSE;
        loop {
            let elapsed = self.now().since(search.began);
            self.peers.runtime.sleep(pause_after(elapsed)).await;

            // An idle search pauses in short steps, so that a new request soon gets its probe.
            if search.is_awaited() || self.now() >= idle_end {
                return;
            }
        }
    }

    fn now(&self) -> Instant {
        self.peers.runtime.now().mono
    }
}

/// Returns the pause before the next attempt, if the first one was `elapsed` ago.
pub(crate) fn pause_after(elapsed: Duration) -> Duration {
    (elapsed / 8).clamp(PAUSE_MIN, PAUSE_MAX)
}
