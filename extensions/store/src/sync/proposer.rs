//! [`Proposer`]: creates the first roster, and proposes each change to the voters by Paxos
//! (PROTOCOL.md §6.8.3, §6.8.7).
//!
//! Suppose that the voters are A, B, C and D, and a partition separates A and B from C and D. If
//! each side could change the roster by itself, A and B would remove D, and C and D would remove A.
//! Each side would then be a majority of its own roster, and `Quorum` reads on one would miss the
//! writes of the other.
//!
//! The invariant is that each roster has at most one successor, which differs from it in one voter
//! (within the limits of §6.8.8).
//!
//! So each change is one instance of single-decree Paxos among the voters of the present roster.
//! Every replica runs this task. `ReplicaSet::change` says which change is due, and the task runs
//! ballots until none is, with a random back-off after a failed one. All ballots for one change
//! carry the same *request* id, because the voters must compare their documents after they first
//! see it (see `acceptor`). A joining replica proposes its own addition, but only if it could then
//! vote (see `greetings`).
//!
//! To *found* is to create a roster without Paxos, because no voter exists that could vote on it.
//! `ReplicaSet::founding` says when that is allowed. Such a roster gets a random *lineage*, the id
//! of its chain of rosters, which shows when they meet that two stores were founded separately.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chinwag::extension::Permission;
use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, nanos};
use chinwag::{NodeId, Status};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::evidence::RequestId;
use super::greetings::Greetings;
use super::shared::{Shared, UPKEEP_EVERY};
use super::{acceptor, peers};
use crate::replica::Failure;
use crate::replica::wire::{Motion, Vote};
use crate::roster::changes::Intent;
use crate::roster::replica_set::ReplicaSet;
use crate::roster::state::SavedState;
use crate::roster::{Lineage, Roster, RosterChange, RosterId};

/// The upper bound of the random back-off after the first failed ballot. It doubles with each
/// further failure. Twice the duration of the ballot is added to it.
const PAUSE_FIRST: Duration = Duration::from_millis(10);

/// The longest pause after any failed ballot.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The largest random step from the highest known ballot number to a new one. Random steps make
/// ties between proposers rare.
const BALLOT_STEP_MAX: u64 = 16;

/// How long new replicas with seeds wait before they create a first roster. A seed that is also new
/// may answer before a seed that already has the store.
const FOUNDING_WAIT_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Proposer {
    shared: Arc<Shared>,
    rng: Rng,
    /// The roster to which `ballot` and `failures` apply. They are reset when the roster changes.
    under: RosterId,
    /// The highest Paxos ballot number that this proposer has used or seen.
    ballot: u64,
    failures: u32,
    /// The change that was due at the previous step, and the number of the user's commands until
    /// then. If either changes, a new `request` is drawn.
    due: Option<(RosterChange, u64)>,
    /// The id under which `due` is requested of the voters.
    request: RequestId,
    /// The time at which the replica began its delay before creating a first roster.
    founds_since: Option<Instant>,
    greetings: Greetings,
}

impl Proposer {
    pub(crate) fn new(shared: Arc<Shared>, rng: Rng) -> Self {
        Self {
            shared,
            rng,
            under: RosterId::default(),
            due: None,
            request: RequestId::default(),
            ballot: 0,
            failures: 0,
            founds_since: None,
            greetings: Greetings::default(),
        }
    }

    /// Creates the roster and proposes changes to it as they become due, until the store is closed.
    pub(crate) async fn run(mut self) -> Result<(), Failure> {
        let shared = self.shared.clone();
        shared.discovery.ask().await?;

        loop {
            let changed = shared.replica.standing.changed();
            let next = match self.step().await {
                Ok(next) => next,
                // The storage may recover, so the step is tried again.
                Err(Failure::Storage(_)) => Some(shared.replica.node()?.now().mono + UPKEEP_EVERY),
                Err(closed) => return Err(closed),
            };
            if let Some(until) = next {
                shared.pause(changed, until).await?;
            }
        }
    }

    /// Creates the roster or runs one ballot, if either is due. Returns the time until which to
    /// wait for a state change before the next step, or `None` to continue at once.
    async fn step(&mut self) -> Result<Option<Instant>, Failure> {
        let shared = self.shared.clone();
        let replica = &shared.replica;
        let intent = shared.intent();
        let now = replica.node()?.now();
        let idle = Some(now.mono + UPKEEP_EVERY);

        // The node cannot tell which voters are absent before it has found the cluster.
        if intent == Intent::Stay && !shared.discovery.has_found_cluster()? {
            return Ok(idle);
        }
        // With a failed storage, the replica could not save a chosen roster, and would repeat its
        // ballot without end.
        if replica.disk.failure().is_some() {
            return Ok(idle);
        }

        // The greetings served the addition. If the replica must join again, they start anew.
        if replica.standing.state().is_in_roster() {
            self.greetings = Greetings::default();
        }

        let drawn = Lineage::drawn(self.rng.next_u64());
        let (under, proposal, may_found) = replica.standing.replicas(|replicas| {
            let has_copied = !shared.readiness.compared(replicas.state).is_empty();
            let change = replicas.change(intent, now.wall, has_copied);
            let proposal = change.map(|change| (change.clone(), replicas.proposal(change, drawn)));
            (replicas.roster().id(), proposal, replicas.founding(drawn).is_some())
        })?;

        let due = proposal.as_ref().map(|(change, _)| (change.clone(), shared.commands()));
        if due != self.due {
            // A new request id makes the voters catch up again before they accept.
            self.due = due;
            self.request = RequestId(self.rng.next_u64());
        }

        // A departing replica founds no store.
        if may_found && intent == Intent::Stay {
            return self.found(drawn).await;
        }

        let Some((change, next)) = proposal else { return Ok(idle) };
        let removes = if let RosterChange::Remove(id) = change { Some(id) } else { None };
        // Each roster has a Paxos instance of its own.
        if self.under != under {
            self.under = under;
            self.ballot = 0;
            self.failures = 0;
        }

        // An addition raises the quorum, so a joining replica proposes its own only if it could
        // then vote.
        let is_joining = removes.is_none() && replica.standing.is_joining();
        if is_joining && !shared.readiness.could_vote_without(&BTreeSet::new())? {
            return Ok(idle);
        }
        let must_wait = is_joining && !self.greetings.allows_addition(&shared).await?;
        // Purges have not waited for a storage that an early release removed, so it must not pass
        // for one that has missed none (PROTOCOL.md §6.9.6).
        if is_joining && !must_wait {
            replica.amend(SavedState::deregister_legacy_session).await?;
        }

        let chosen = if must_wait { None } else { self.propose(removes, next).await? };
        match chosen {
            Some(chosen) => replica.adopt(&chosen).await?,
            None => self.back_off(now.mono).await?,
        }
        Ok(None)
    }

    /// Creates and adopts a new roster without a ballot, with the random lineage `drawn`. Returns
    /// `None` on success, or the time at which to try again if it must wait.
    async fn found(&mut self, drawn: Lineage) -> Result<Option<Instant>, Failure> {
        let replica = &self.shared.replica;
        let discovery = &self.shared.discovery;
        discovery.ask().await?;
        let (now, has_seeds) = {
            let node = replica.node()?;
            (node.now().mono, !node.seeds().is_empty())
        };
        let (roster, is_alone) =
            replica.standing.replicas(|set| (set.founding(drawn), set.is_alone()))?;
        // Discovery may have found a store, or a replica that should found instead.
        let Some(roster) = roster else { return Ok(Some(now + UPKEEP_EVERY)) };

        // A lone, unused replica creates no roster, because it may be an emptied one that finds the
        // others late. With an operator's permit it founds at once: the operator has said that the
        // store is new, and the permit would be lost in a restart.
        let is_granted = replica.standing.permit.permission() == Permission::Granted;
        let is_wanted = is_granted || self.shared.is_roster_wanted();
        let is_unused = is_alone && replica.documents.is_empty() && !is_wanted;
        if is_unused && replica.standing.is_joining() {
            return Ok(Some(now + UPKEEP_EVERY));
        }

        // A seed that already has the store may answer later than one that is new.
        if has_seeds && !is_alone && !roster.is_upgraded() {
            let wait = FOUNDING_WAIT_MAX.min(self.shared.config.timeout / 4);
            let until = *self.founds_since.get_or_insert(now) + wait;
            if now < until {
                return Ok(Some(until));
            }
        }

        // Founders vote at once, so purges must wait for each of them, and all must know that. A
        // founder that has begun no session yet is invited to begin one, and a later step founds
        // the roster.
        let state = replica.standing.state();
        let new = replica.standing.replicas(|replicas| replicas.new_peers_in(&roster))?;
        if state.is_new() || !new.is_empty() {
            replica.become_participant().await?;
            let motion = (&Motion::Prepare { ballot: 1, removes: None }, self.request);
            let until = now + self.shared.config.timeout;
            let invite = |id| peers::agree(replica, id, state.roster(), motion, until);
            join_all(new.into_iter().map(invite)).await;
            return Ok(Some(now + UPKEEP_EVERY));
        }

        self.founds_since = None;
        if replica.standing.replicas(|replicas| replicas.lacks_store())? {
            replica.standing.note_founding();
        }
        replica.adopt(&roster).await?;
        Ok(None)
    }

    /// Runs one Paxos ballot for `next`, which removes the voter `removes`, if any. Returns the
    /// chosen roster, which may be an earlier accepted proposal, or `None` if the ballot failed.
    async fn propose(
        &mut self,
        removes: Option<NodeId>,
        next: Roster,
    ) -> Result<Option<Roster>, Failure> {
        let known = self.ballot.max(self.shared.replica.standing.state().agreement.promised);
        let ballot = known + 1 + self.rng.below_u64(BALLOT_STEP_MAX);
        self.ballot = ballot;

        let Some(promises) = self.poll(Motion::Prepare { ballot, removes }).await? else {
            return Ok(None);
        };

        // A proposal that a voter has accepted may already be chosen, so it takes precedence.
        let accepted = promises.into_iter().filter_map(|vote| vote.accepted);
        let latest = accepted.max_by_key(|(ballot, _)| *ballot);
        let next = latest.map_or(next, |(_, earlier)| earlier);

        let gone = self.shared.replica.standing.replicas(|replicas| replicas.gone())?;
        let votes = self.poll(Motion::Accept { ballot, next: next.clone(), gone }).await?;
        Ok(votes.map(|_| next))
    }

    /// Sends `motion` to the live voters, and returns the granted votes as soon as they are enough.
    /// Returns `None` if too few grant it, a competing ballot is seen, or the roster changes.
    async fn poll(&mut self, motion: Motion) -> Result<Option<Vec<Vote>>, Failure> {
        let shared = &*self.shared;
        let state = self.shared.replica.standing.state();
        let motion = &motion;
        let replica = &shared.replica;
        let roster = state.roster();
        let request = self.request;
        // Another roster was adopted meanwhile, so this ballot is obsolete.
        if roster.id() != self.under {
            return Ok(None);
        }

        let until = replica.node()?.now().mono + shared.config.timeout;
        let ask = |id: NodeId| async move {
            if id == replica.me {
                let vote = acceptor::vote(shared, (id, request), roster.id(), motion.clone());
                return Ok((id, vote.await?));
            }

            let (mut vote, summary) =
                peers::agree(replica, id, roster, (motion, request), until).await?;
            // A vote counts only if its sender is a voter of this very roster.
            vote.is_granted &= summary.votes_in(roster, id);
            Ok::<_, Status>((id, vote))
        };
        let acceptors = replica.standing.replicas(|replicas| replicas.voting())?;
        let mut asking: FuturesUnordered<_> = acceptors.into_iter().map(ask).collect();

        let mut granted = BTreeSet::new();
        let mut votes = Vec::new();
        let is_departure = state.is_in_roster()
            && matches!(motion, Motion::Prepare { removes, .. } if *removes == Some(replica.me));
        loop {
            let (current, is_decided) = replica
                .standing
                .replicas(|replicas| (replicas.roster().id(), replicas.can_decide(&granted)))?;
            if current != self.under {
                return Ok(None);
            }

            // A voter that removes itself also needs promises from a majority of the remaining
            // voters. A promise is saved, so it shows that its sender's disk works.
            let is_needed = is_departure
                && !replica.standing.replicas(|replicas| replicas.can_do_without_me(&granted))?;
            if is_decided && !is_needed {
                return Ok(Some(votes));
            }

            match asking.next().await {
                Some(Ok((id, vote))) if vote.is_granted => {
                    granted.insert(id);
                    votes.push(vote);
                }
                Some(Ok((_, vote))) if vote.promised >= self.ballot => {
                    // Another proposer is ahead, and the next ballot must exceed its number.
                    self.ballot = vote.promised;
                    return Ok(None);
                }
                // This voter has failed or refused, but the others may still be enough.
                Some(_) => {}
                // All have answered, and too few have granted the motion.
                None => return Ok(None),
            }
        }
    }

    /// Sleeps for a random, growing time after a failed ballot that started at `begun`, so that one
    /// of several proposers can win. Wakes early if the roster changes.
    async fn back_off(&mut self, begun: Instant) -> Result<(), Failure> {
        let now = self.shared.replica.node()?.now().mono;
        let longest = PAUSE_FIRST * (1 << self.failures.min(8)) + 2 * now.since(begun);
        self.failures += 1;
        let pause = Duration::from_nanos(self.rng.below_u64(nanos(longest.min(PAUSE_MAX))));

        let under = self.under;
        let has_moved = |replicas: &ReplicaSet<'_>| {
            if replicas.roster().id() == under { None } else { Some(()) }
        };
        self.shared.wait_for(now + pause, has_moved).await.map(drop)
    }
}
