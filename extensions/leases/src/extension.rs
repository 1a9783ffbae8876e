//! [`Leases`]: the extension and its handle.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chinwag::extension::{ConditionExt, Grace, NodeExt, WorkGuardExt};
use chinwag::protocol::time::Instant;
use chinwag::{ClusterExtension, Code, Guest, Node, NodeId, Status};

use crate::error::LeasesError;
use crate::guest::GuestSlots;
use crate::limits::{NAME_LEN_MAX, SLOTS_MAX, TERM_DEFAULT, TERM_RANGE};
use crate::machine::{Term, VoterList};
use crate::operator::Operator;
use crate::readiness::{self, Questions, VoterMonitor, VoterPoll};
use crate::service::Voting;
use crate::set::{Placement, Set};
use crate::shared::{Shared, ended, lock, settings_hash};
use crate::slots::Slots;
use crate::{leave, task};

/// The settings of leases, for [`Node::add_extension`]. They should be the same on every node.
///
/// A rolling restart can change the voters, if the new list keeps one of them: see
/// `docs/leases.md`. It cannot change the term, because a voter refuses nodes with another one.
/// For that, first stop all voters for 1.2 old terms.
///
/// A wrong list of voters affects only the node that has it, unless a majority of that list is
/// running. The other nodes then need that majority too. Restart the node with the right list, or
/// stop it and then evict it. If you evict it while it runs behind a partition, a slot can get two
/// holders. Also evict other stopped voters on the wrong list, until at most half of that list
/// remains.
///
/// If all wall clocks were set back behind the fencing tokens, wait until they reach their earlier
/// time. To avoid that wait, you can stop all nodes and then start them again. But new tokens are
/// then lower than old ones, so a database that checks tokens refuses the new ones.
///
/// A voter is missing while the metric `chinwag_leases_voters_ready` is below
/// `chinwag_leases_voters`. The nodes have different lists while `chinwag_leases_voter_lists` is
/// above 1.
#[derive(Clone, Debug)]
#[must_use = "pass it to `Node::add_extension`"]
pub struct LeasesExtension {
    voters: Vec<NodeId>,
    term: Duration,
}

impl LeasesExtension {
    /// Sets how long a lease lasts without a renewal; the default is [`TERM_DEFAULT`]. A holder
    /// keeps its leases through a pause or an outage of a little over half a term. A dead holder's
    /// slots stay vacant for 1.2 terms, and a new voter grants no vacant slot for as long.
    ///
    /// With a term of 500 ms, a killed holder is replaced in 0.6 s, and a lost host in 1 to 2 s. In
    /// return, renewals are eight times as frequent as by default, round trips must stay under
    /// 60 ms, and a pause of half a second ends a lease.
    pub fn term(self, term: Duration) -> Self {
        Self { term, ..self }
    }

    /// Returns the slots of `name` for a `guest`, to call their holders. Give it the voters, the
    /// term and the `count` that the nodes have. It goes on working through a change of the voters.
    ///
    /// # Errors
    /// The settings, the name or the count are outside the [limits](crate::limits).
    pub fn observe(self, guest: &Guest, name: &str, count: u32) -> Result<GuestSlots, LeasesError> {
        let (voters, term) = self.checked()?;
        check_slots(name, count)?;
        Ok(GuestSlots::new(guest, name, count, term, settings_hash(&voters, term)))
    }

    fn checked(mut self) -> Result<(VoterList, Term), LeasesError> {
        self.voters.sort_unstable();
        let voters = VoterList(self.voters);
        if !voters.is_valid() {
            return Err(LeasesError::Voters(voters.0.into_iter().map(NodeId::get).collect()));
        }
        if !TERM_RANGE.contains(&self.term) {
            return Err(LeasesError::Term(self.term));
        }
        Ok((voters, Term(self.term)))
    }
}

impl ClusterExtension for LeasesExtension {
    type Output = Leases;
    type Error = LeasesError;

    async fn init(self, node: &Node) -> Result<Leases, LeasesError> {
        self.start(node)
    }
}

impl LeasesExtension {
    /// The body of `init`. In an `async fn`, each crate that awaits it would compile it again.
    #[inline(never)]
    fn start(self, node: &Node) -> Result<Leases, LeasesError> {
        let (voters, term) = self.checked()?;
        let shared = Arc::new(Shared::new(node, voters, term)?);
        let monitor = VoterMonitor::new(node, shared.clone())?;
        node.add_service(Voting(shared.clone()))?;
        node.add_service(Operator(shared.clone()))?;
        node.parts().add("leases", &shared);

        let condition = node.condition("leases");
        condition.set_grace(Grace::Usual);
        node.spawn(monitor.run(condition, node.watch()));
        if let Ok(guard) = node.work_guard("leases") {
            node.spawn(leave::run(shared.clone(), guard.best_effort()));
        }
        Ok(Leases { shared })
    }
}

/// The handle through which a node competes for leases. It is cheap to clone, and does not keep the
/// node alive. A voter keeps voting after this handle is dropped.
#[derive(Clone)]
pub struct Leases {
    shared: Arc<Shared>,
}

impl Leases {
    /// Returns the extension's settings, with `voters` as the nodes that grant leases. A majority
    /// of them must be running, so choose three or five. For a named node, use
    /// [`NodeId::from_name`].
    pub fn voters(voters: impl IntoIterator<Item = impl Into<NodeId>>) -> LeasesExtension {
        LeasesExtension { voters: voters.into_iter().map(Into::into).collect(), term: TERM_DEFAULT }
    }

    /// Starts competing for the `count` slots of `name`, and returns their handle. The slots are
    /// spread over all competing nodes. These nodes must agree on `count`: the voters refuse a
    /// different count while any slot is held. Slots move when nodes join. For a leader that stays,
    /// use [`Leases::elect`].
    ///
    /// A second call returns the same slots, and competes again after [`Slots::withdraw`]. To
    /// change the count, drop the slots and their leases on all nodes first.
    ///
    /// # Errors
    /// See [`LeasesError`], and the [limits](crate::limits).
    pub fn spread(&self, name: &str, count: u32) -> Result<Slots, LeasesError> {
        self.open(name, count, Some(Placement::ByRank))
    }

    /// Competes for `name` with a single slot, whose holder stays the leader for as long as its
    /// lease is healthy. No join ends the lease, and [`Slots::holder`] names the leader.
    ///
    /// The node stops competing one term after [`Slots::next`] last waited. Before the first call,
    /// that term begins once a leader is known. A lease that is given up goes to another candidate.
    ///
    /// To use the slot as a lock, call this method each time, and afterwards drop both the lease
    /// and the handle. Each election takes 16 of the 512 bytes of the node's metadata. So a node
    /// can compete for only about 30 locks at once, and more fail with [`LeasesError::Metadata`].
    ///
    /// # Errors
    /// As [`Leases::spread`].
    pub fn elect(&self, name: &str) -> Result<Slots, LeasesError> {
        self.open(name, 1, Some(Placement::Election))
    }

    /// Returns the slots of `name` without competing, to call their holders, also in a leave.
    ///
    /// # Errors
    /// As [`Leases::spread`].
    pub fn observe(&self, name: &str, count: u32) -> Result<Slots, LeasesError> {
        self.open(name, count, None)
    }

    fn open(
        &self,
        name: &str,
        count: u32,
        placement: Option<Placement>,
    ) -> Result<Slots, LeasesError> {
        check_slots(name, count)?;

        let node = self.shared.node.upgrade().ok_or(LeasesError::Leaving)?;
        let mut sets = lock(&self.shared.sets);
        let is_over = self.shared.is_drained.load(Relaxed)
            && sets.values().all(|set| set.is_settled(&set.state()));
        // A leaving node may still observe slots, but may not begin to compete.
        if is_over || self.shared.runtime.has_ended() || (placement.is_some() && node.is_leaving())
        {
            return Err(LeasesError::Leaving);
        }

        let known = sets.get(name).cloned();
        let set = known.clone().unwrap_or_else(|| Set::new(self.shared.clone(), name, count));
        if set.count != count {
            return Err(LeasesError::CountDiffers(set.count));
        }

        if let Some(placement) = placement
            && set.state().placement != Some(placement)
        {
            // The announcement can fail, so it comes before the change of the state.
            let role = set.state().role_with(placement);
            self.shared.announce(&node, &sets, Some((&set, role)))?;
            set.update(|state, _| {
                state.placement = Some(placement);
                state.is_open = true;
                state.active_until = Some(Instant::FAR_FUTURE);
                set.rank(state);
            });
        }

        let slots = Slots::new(set.clone());
        let watch = node.watch(); // before the view is read, so that no change is missed
        set.follow(&node);
        sets.insert(name.to_owned(), set.clone());
        drop(sets);

        self.shared.recheck.notify_one();
        if known.is_none() {
            node.spawn(task::run(set, watch));
        }
        Ok(slots)
    }

    /// Waits until a majority of the voters is ready to grant new leases. If this node is a voter,
    /// it must be ready too. In a rolling restart, wait for this before you stop the next voter.
    /// The condition `leases` of [`Node::readiness`] keeps track of the same facts, except that it
    /// tolerates a minority of voters that refuse this node.
    ///
    /// # Errors
    /// `AppError` at once if a voter has another term, or another count for a name that this node
    /// competes for, or if a competitor gets its leases from other voters. `Unavailable` after
    /// three terms, with the state of each missing voter.
    pub async fn ready(&self) -> Result<(), Status> {
        self.ready_boxed().await
    }

    #[inline(never)]
    fn ready_boxed(&self) -> Pin<Box<dyn Future<Output = Result<(), Status>> + Send + Sync + '_>> {
        Box::pin(async move {
            let Shared { runtime, term, .. } = &*self.shared;
            runtime.cooperate().await;

            let deadline = runtime.now().mono + term.0 * 3;
            while !runtime.has_ended() {
                let poll = VoterPoll::take(&self.shared, Questions::StateAndCounts).await;
                let conflict = readiness::conflict(&self.shared);
                let conflict = conflict.map(|why| Status::new(Code::AppError, why));
                if let Some(refusal) = poll.refusal().or(conflict) {
                    return Err(refusal);
                }

                let Some(missing) = poll.missing(&self.shared) else { return Ok(()) };
                if runtime.now().mono >= deadline {
                    let message = format!("leases are not ready: {missing}");
                    return Err(Status::never_ran(Code::Unavailable, message));
                }
                runtime.sleep(term.window() / 4).await;
            }

            Err(ended())
        })
    }
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { voters, term, .. } = &*self.shared;
        f.debug_struct("Leases").field("voters", &voters.0).field("term", &term.0).finish()
    }
}

/// Fails if a lease's `name` or its `count` of slots is outside the limits.
fn check_slots(name: &str, count: u32) -> Result<(), LeasesError> {
    if !(1..=NAME_LEN_MAX).contains(&name.len()) {
        return Err(LeasesError::Name(name.len()));
    }
    if !(1..=SLOTS_MAX).contains(&count) {
        return Err(LeasesError::Count(count));
    }
    Ok(())
}
