//! [`PendingHandOver`]: the hand-over of a lease to the next holder.
//!
//! The slot and its state are offered to one competing node after another. Each of those nodes is
//! called an *heir*.

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::runtime::BoxFuture;
use chinwag::{Code, NodeId, Status};
use futures_lite::future::or;
use tokio::task::unconstrained;
use tracing::warn;

use crate::error::HandOverError;
use crate::limits::OFFERS_LEN_MAX;
use crate::machine::LeaseId;
use crate::peers;
use crate::service::{Candidacy, HandedState, Inheritance, Outcome, Transfer, Voting};
use crate::set::Set;
use crate::shared::LOG;
use crate::warnings::{self, Warning};

/// After a failed move, a slot stays for this multiple of the time that its state has travelled.
/// The first `reply_time` of an offer does not count, because an heir that is down takes it too.
const STAY_FACTOR: u32 = 20;

/// The rate in kB/s below which the move of a state to one heir is abandoned.
const RATE_MIN: u64 = 100;

/// The rate that replaces [`RATE_MIN`] for a leaving node's first heir, if there is a second. A
/// leaving node has little time.
const RATE_MIN_HURRIED: u64 = 500;

/// A lease that is being handed over. It is no longer held, and is released when this value is
/// dropped.
pub(crate) struct PendingHandOver {
    set: Arc<Set>,
    transfer: Transfer,
    /// The time after which the slot is no longer reserved, once every heir was tried. Time in the
    /// queue of an heir is added to it.
    deadline: Instant,
    /// The end of a longer reservation, because no node has competed for a while.
    awaits_heir_until: Instant,
    /// Whether the state cannot travel, so that only this node can take the slot.
    is_local: bool,
    /// Whether a willing heir has not got the state, because that is too large or travels too long.
    is_stuck: bool,
    /// The node that gets the next offer, whatever its rank.
    first: Option<NodeId>,
    /// Whether an elected leader gives up a healthy lease. The other candidates then come first.
    resigns: bool,
    /// The time for which the slot is not moved again if it returns to this node.
    stay: Duration,
    /// The last heir that has failed, and the reason.
    failure: Option<(NodeId, Status)>,
    /// The failure that is reported in place of `Lapsed` or `NoSuccessor`. Either its offer was too
    /// large, or the heir may have taken it.
    reported_failure: Option<(NodeId, Status)>,
}

/// The end of a hand-over: the node that holds the slot now, or the reason why none will.
pub(crate) type End = Result<NodeId, HandOverError>;

impl PendingHandOver {
    /// Stops holding the lease `lease_id`, whose heir will get `inheritance`.
    pub(crate) fn new(set: Arc<Set>, lease_id: LeaseId, inheritance: Inheritance) -> Self {
        let (signal, resigns, now) = set.update(|state, now| {
            let is_held = state.holder.held(now, lease_id.slot) == Some(lease_id);
            state.holder.pass(lease_id);

            let signal = state.signals.remove(&lease_id);
            if signal.is_some() {
                state.active_until = Some(now.mono + set.shared.term.0);
            }

            let resigns = is_held && mem::take(&mut state.leads);
            (signal, resigns, now.mono)
        });
        if let Some(signal) = signal {
            signal.raise(None);
        }

        let transfer = Transfer { name: set.name.clone(), count: set.count, lease_id, inheritance };
        let deadline = now + set.shared.term.ending_max();
        Self {
            set,
            transfer,
            deadline,
            awaits_heir_until: Instant::ZERO,
            is_local: false,
            is_stuck: false,
            first: None,
            resigns,
            stay: Duration::ZERO,
            failure: None,
            reported_failure: None,
        }
    }

    /// Offers the slot to no other node, because its state cannot travel.
    pub(crate) fn only_to_this_node(mut self) -> Self {
        self.is_local = true;
        self.stay = self.reply_time() * STAY_FACTOR;
        self
    }

    pub(crate) fn is_local(&self) -> bool {
        self.is_local
    }

    /// Stops the renewals. When the grants expire, a node can win the slot without the state.
    pub(crate) fn unreserve(&self) {
        self.set.update(|state, _| state.holder.unreserve(self.transfer.lease_id));
    }

    /// Returns whether another node wants the state, but its size or its form keeps it from there.
    pub(crate) fn has_waiting_heir(&self) -> bool {
        (self.is_stuck || self.is_local) && !self.set.state().others.candidates.is_empty()
    }

    /// Hands the slot over in a background task. Without state, the slot is only released unless
    /// another node should hold it. An offer is faster than waiting for that node's own request.
    ///
    /// `first` is the next holder that `Lease::ending` has reported to the application, if any.
    pub(crate) fn finish(mut self, first: Option<NodeId>) {
        let set = self.set.clone();
        let slot = self.transfer.lease_id.slot;
        self.first = first;

        if self.state_len().is_some() {
            set.shared.runtime.spawn(async move {
                let set = self.set.clone();
                // No application gets this error, and `report` does not log it.
                if let Err(error @ HandOverError::NoSuccessor) = self.hand_over().await {
                    log_loss(&set, slot, &error);
                }
            });
        } else if self.resigns && !set.state().others.candidates.is_empty() {
            set.shared.runtime.spawn(async move {
                // Candidates that all fail at once would otherwise keep the voters busy.
                self.set.shared.runtime.sleep(self.set.shared.term.window() / 2).await;
                self.offer_to_each().await;
            });
        } else if first.is_some() || set.next_owner(&set.state(), slot).is_some() {
            set.shared.runtime.spawn(async move { _ = self.offer_until_deadline().await });
        }
    }

    /// Hands the slot over with its state, and counts and logs the end. If no heir has taken it by
    /// the deadline, returns `Failed` and goes on in a background task, unless the node leaves.
    async fn hand_over(mut self) -> End {
        let set = self.set.clone();
        let lease_id = self.transfer.lease_id;
        if let Some(end) = self.offer_until_deadline().await {
            return report(&set, lease_id, end);
        }
        if set.shared.is_leaving() {
            return report(&set, lease_id, self.offer_to_the_end(|| false).await);
        }

        let (heir, mut status) = self.failure.clone().unwrap_or_else(|| {
            let why = "no competing node reaches a majority of the voters";
            (set.shared.runtime.id(), Status::new(Code::Unavailable, why))
        });
        status.message.push_str("; the state is kept, and offered until the slot has a new holder");
        set.shared.runtime.spawn(async move {
            let end = self.offer_to_the_end(|| false).await;
            _ = report(&self.set, lease_id, end);
        });
        Err(HandOverError::Failed(heir, status.having_run()))
    }

    /// Boxes `hand_over`, so that the crates that await it do not compile it again.
    #[inline(never)]
    pub(crate) fn hand_over_boxed(self) -> BoxFuture<End> {
        Box::pin(unconstrained(self.hand_over()))
    }

    /// Offers the slot until the hand-over has ended. Returns `None` if the deadline comes first.
    pub(crate) async fn offer_until_deadline(&mut self) -> Option<End> {
        loop {
            let end = self.offer_to_each().await;
            let shared = &self.set.shared;
            if end.is_some() || shared.runtime.now().mono >= self.deadline {
                return end;
            }
            shared.runtime.sleep(shared.term.window() / 8).await;
        }
    }

    /// Goes on offering the slot after the deadline, until the hand-over has ended. The slot stays
    /// reserved only while no node competes, or `must_reserve` returns `true`.
    pub(crate) async fn offer_to_the_end(&mut self, must_reserve: impl Fn() -> bool) -> End {
        let set = self.set.clone();
        let runtime = &set.shared.runtime;

        let mut is_reserved = true;
        loop {
            if is_reserved && runtime.now().mono >= self.awaits_heir_until && !must_reserve() {
                self.unreserve();
                is_reserved = false;
            }

            runtime.sleep(set.shared.term.window() / 2).await;
            if let Some(end) = self.offer_to_each().await {
                return end;
            }
        }
    }

    /// Offers the slot once to each competing node by rank, including this node. Returns `None` if
    /// a later offer may still succeed.
    async fn offer_to_each(&mut self) -> Option<End> {
        let set = self.set.clone();
        if set.is_closed() {
            return Some(Err(HandOverError::Lapsed));
        }

        // The first node to compete again would win an unreserved slot before it got the offer.
        set.read(|state, now| {
            if !state.wants_leases() && state.others.candidates.is_empty() {
                self.awaits_heir_until = now.mono + set.shared.term.ending_max();
            }
        });

        let local = set.shared.runtime.id();
        let named = self.first.take();
        let mut may_succeed_later = false;
        let mut queue = VecDeque::from_iter(named);
        let mut tried = BTreeSet::new();
        loop {
            if queue.is_empty() {
                // Further nodes may have begun to compete during the last offers.
                queue = self.heirs(&tried);
            }
            let Some(heir) = queue.pop_front() else { break };
            tried.insert(heir);

            let began = set.shared.runtime.now().mono;
            let outcome = if heir != local {
                let may_be_new = self.resigns || named == Some(heir);
                self.offer_to(heir, may_be_new).await
            } else if self.state_len().is_some() || self.is_local {
                self.take_back().await.map(Some)
            } else {
                // A program that drops each lease at once would get the next one without a pause.
                return Some(Err(HandOverError::NoSuccessor));
            };

            let took = set.shared.runtime.now().mono.since(began);
            self.stay += took.saturating_sub(self.reply_time()) * STAY_FACTOR;

            match outcome {
                Ok(Some(Outcome::Taken)) => return Some(Ok(heir)),
                Ok(Some(Outcome::Superseded)) => return Some(self.fail(HandOverError::Lapsed)),
                Ok(Some(Outcome::Declined)) => {}
                Ok(None) => may_succeed_later = true,
                // The same offer would be too large again.
                Err(status) if status.code == Code::TooLarge => {
                    self.stay += self.reply_time() * STAY_FACTOR;
                    self.reported_failure = Some((heir, status.clone()));
                    self.failure = Some((heir, status));
                }
                Err(status) => {
                    self.failure = Some((heir, status));
                    may_succeed_later = true;
                }
            }
        }

        // While this node competes, it can still take the slot back itself.
        if may_succeed_later || set.state().placement.is_some() {
            return None;
        }
        Some(self.fail(HandOverError::NoSuccessor))
    }

    /// Ends the hand-over with `error`, unless the failure of an offer says more.
    fn fail(&mut self, error: HandOverError) -> End {
        match self.reported_failure.take() {
            Some((heir, why)) => Err(HandOverError::Failed(heir, why)),
            None => Err(error),
        }
    }

    /// Returns the nodes that may take the slot and are not in `tried`, the highest-ranked first.
    fn heirs(&self, tried: &BTreeSet<NodeId>) -> VecDeque<NodeId> {
        let local = self.set.shared.runtime.id();
        if self.is_local {
            return if tried.is_empty() { VecDeque::from([local]) } else { VecDeque::new() };
        }

        let (heirs, is_stalled) = self.set.read(|state, _| {
            let slot = self.transfer.lease_id.slot;
            let mut owners = Vec::from_iter(self.set.owners(state, slot, usize::MAX));
            if self.resigns {
                // By rank, two failing candidates would pass the slot between them for ever.
                owners.sort_by_key(|id| (*id <= local, *id));
            }

            if state.gives_way() {
                owners.push(local);
            }

            let heirs = owners.into_iter().chain(state.others.reserves_of(local));
            let untried = VecDeque::from_iter(heirs.filter(|id| !tried.contains(id)));
            (untried, state.holder.is_stalled())
        });

        if is_stalled {
            // Many heirs may be out of reach. Their timeouts must pass together, because the
            // voters' grants expire meanwhile.
            for heir in &heirs {
                _ = peers::poll(&self.set, *heir);
            }
        }
        heirs
    }

    /// Offers the slot to this node, where it then stays for a while if a move has failed.
    async fn take_back(&self) -> Result<Outcome, Status> {
        let Transfer { name, lease_id, inheritance, .. } = &self.transfer;
        let set = &self.set;
        let outcome = set.inherit(*lease_id, inheritance.clone()).await?;

        let local = set.shared.runtime.id();
        let slot = lease_id.slot;
        let time = self.stay;
        let stays = outcome == Outcome::Taken && time > set.shared.term.0;
        if stays && (self.is_local || self.failure.is_some()) {
            set.update(|state, now| state.holder.keep(slot, now.mono + time));
        }
        if stays && let Some((heir, status)) = &self.failure {
            let why = format!("its state has not reached node {heir}");
            let status = status.to_string();
            warn!(
                target: LOG, %local, name, slot, status, "a slot stays here for {time:.0?}: {why}"
            );
        }
        Ok(outcome)
    }

    /// Offers the slot to another node. Returns `None` if that node cannot have it now, but may
    /// later. `may_be_new` admits an heir that has run for less than a term.
    async fn offer_to(
        &mut self,
        heir: NodeId,
        may_be_new: bool,
    ) -> Result<Option<Outcome>, Status> {
        let set = self.set.clone();
        let shared = &set.shared;
        let candidacy = peers::ask(&set, heir).await?;

        // After announcing its leave, a voter answers only the nodes that it is calling.
        let brings_vote = shared.is_leaving() && shared.voters.0.contains(&shared.runtime.id());
        match candidacy {
            Candidacy::Absent => return Ok(Some(Outcome::Declined)),
            Candidacy::CutOff if !brings_vote => return Ok(None),
            // A node that has just started may crash again, so this one keeps the slot if it can.
            Candidacy::New if !may_be_new && set.state().is_candidate() => return Ok(None),
            Candidacy::CutOff | Candidacy::New | Candidacy::Stable => {}
        }

        self.queue_and_send(heir).await
    }

    /// Waits until few enough bytes are on their way to `heir`, and sends the offer with a timeout
    /// that grows with those bytes. Returns `None` if `heir` has stopped competing meanwhile.
    async fn queue_and_send(&mut self, heir: NodeId) -> Result<Option<Outcome>, Status> {
        let set = self.set.clone();
        let shared = &set.shared;

        let queued_at = shared.runtime.now().mono;
        let lane = shared.lane(heir);
        let len = self.state_len().unwrap_or(0);
        let permits = u32::try_from(len).unwrap_or(u32::MAX).min(OFFERS_LEN_MAX);
        // The end of a leave can drop this future, which then counts as stuck.
        let was_stuck = mem::replace(&mut self.is_stuck, true);
        let permit = lane.acquire_many(permits).await;

        let waited = shared.runtime.now().mono.since(queued_at);
        self.deadline = self.deadline + waited;
        let late = || Status::new(Code::DeadlineExceeded, "the heir or its link is too slow");
        let _permit = permit.map_err(|_| late())?;

        // An heir may have begun to leave during a long wait.
        if waited > shared.term.window() && !set.state().others.candidates.contains(&heir) {
            self.is_stuck = was_stuck;
            return Ok(None);
        }

        let is_hurried = shared.is_leaving() && set.state().others.candidates.len() > 1;
        let rate = if is_hurried && self.failure.is_none() { RATE_MIN_HURRIED } else { RATE_MIN };
        let timeout = async {
            shared.runtime.sleep(self.reply_time()).await;
            let under_way = u64::from(OFFERS_LEN_MAX) - lane.available_permits() as u64;
            shared.runtime.sleep(Duration::from_millis(under_way.max(len) / rate)).await;
            lane.close(); // the waiting offers go to other heirs
            Err(late().having_run())
        };

        let outcome = or(self.send(heir), timeout).await;
        let code = outcome.as_ref().err().map(|status| status.code);
        self.is_stuck = was_stuck || matches!(code, Some(Code::TooLarge | Code::DeadlineExceeded));
        if let Err(status) = &outcome
            && status.code != Code::AppError
            && status.may_have_run()
        {
            // The heir may have the state, so it must not be reported as certainly lost.
            self.reported_failure = Some((heir, status.clone()));
        }
        outcome.map(Some)
    }

    /// Returns the time limit of an offer without state. An heir tries for two windows.
    fn reply_time(&self) -> Duration {
        (self.set.shared.term.window() * 4).max(Duration::from_secs(2))
    }

    async fn send(&self, heir: NodeId) -> Result<Outcome, Status> {
        let client = self.set.shared.client::<Voting>(heir)?.without_timeout();
        Ok(client.call(&self.transfer).await?.into_owned()?)
    }

    /// Returns the size of the state in bytes, or `None` if the slot is passed on without state.
    fn state_len(&self) -> Option<u64> {
        match &self.transfer.inheritance.handed {
            HandedState::State { bytes, .. } => Some(bytes.len() as u64),
            HandedState::Nothing | HandedState::Pushed => None,
        }
    }
}

impl Drop for PendingHandOver {
    fn drop(&mut self) {
        self.set.update(|state, now| state.holder.release(now.mono, self.transfer.lease_id));
    }
}

/// Counts the `end` of the hand-over of the state of `lease_id`, and logs a loss. Returns `end`.
pub(crate) fn report(set: &Set, lease_id: LeaseId, end: End) -> End {
    match &end {
        Ok(_) => set.shared.handed_over.add(1),
        Err(HandOverError::NoSuccessor) => set.shared.hand_overs_failed.add(1),
        Err(error) => {
            set.shared.hand_overs_failed.add(1);
            log_loss(set, lease_id.slot, error);
        }
    }
    end
}

pub(crate) fn log_loss(set: &Set, slot: u32, error: &HandOverError) {
    warnings::warn(set, slot, Warning::HandOver(mem::discriminant(error)), error);
}
