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

/// The settings of leases: the voters and the term. Get them from [`Leases::voters`], and pass them
/// to [`Node::add_extension`]. Give every node the same settings.
///
/// # Changing the settings
///
/// A rolling restart can change the voters, if the new list keeps at least one old voter.
/// `docs/leases.md` has the steps. The metric `chinwag_leases_voter_lists` is above 1 while the
/// nodes have different lists. A voter is missing while `chinwag_leases_voters_ready` is below
/// `chinwag_leases_voters`.
///
/// A rolling restart cannot change the term, because a voter refuses nodes that have another term.
/// To change it, stop all voters, and wait for 1.2 old terms so that all leases expire. Then start
/// the nodes with the new term.
///
/// # A wrong list of voters
///
/// Suppose that a voter starts with a wrong list. If no majority of that list is running, only this
/// voter is affected. Otherwise the other nodes take the mistake for a change of the voters, and
/// from then on each lease needs a majority of the wrong list too.
///
/// To repair this, restart the voter with the right list. If you cannot, stop the voter and then
/// evict it. Also evict other stopped voters on the wrong list, until at most half of that list
/// remains. Never evict a voter that may still run behind a partition, because a slot can then get
/// two holders.
///
/// # Clocks that were set back
///
/// [Tokens](crate::Lease::token) come from the wall clock, and must rise. So if all wall clocks are
/// set back behind the latest tokens, new leases must wait until the clocks reach their earlier
/// time. To avoid that wait, you can stop all nodes and then start them again. But the new tokens
/// are then lower than the old ones, so a database that checks tokens refuses the new holders.
#[derive(Clone, Debug)]
#[must_use = "pass it to `Node::add_extension`"]
pub struct LeasesExtension {
    voters: Vec<NodeId>,
    term: Duration,
}

impl LeasesExtension {
    /// Sets the term, which is how long a lease lasts without a renewal. The default is
    /// [`TERM_DEFAULT`].
    ///
    /// A holder keeps its leases through a pause or an outage of a little over half a term. A dead
    /// holder's slots have no holder for 1.2 terms. A voter that has just started also waits 1.2
    /// terms before it grants a slot that has no holder.
    ///
    /// For example, with a term of 500 ms, a killed holder is replaced in 0.6 s, and a lost host in
    /// 1 to 2 s. In return, renewals are eight times as frequent as by default, round trips must
    /// stay under 60 ms, and a pause of half a second ends a lease.
    pub fn term(self, term: Duration) -> Self {
        Self { term, ..self }
    }

    /// Returns a handle through which `guest` can call the holders of the slots of `name`.
    ///
    /// Use the same voters, term and `count` as the nodes. The handle goes on working when the
    /// nodes change their voters.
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

/// The handle through which a node competes for leases. [`Node::add_extension`] returns it.
///
/// A *lease* is one node's exclusive right to a *slot*, which stands for a job or for a share of
/// the keys. A majority of the [voters](Leases::voters) grants the lease for one
/// [term](LeasesExtension::term), and the node renews it in the background. Use [`Leases::elect`]
/// for one leader or a lock, and [`Leases::spread`] to divide many slots among the nodes.
///
/// The handle is cheap to clone, and does not keep the node alive. A voter keeps voting after this
/// handle is dropped.
#[derive(Clone)]
pub struct Leases {
    shared: Arc<Shared>,
}

impl Leases {
    /// Returns the extension's settings, with `voters` as the nodes that grant leases.
    ///
    /// A majority of the voters must be running, so three voters tolerate the loss of one, and five
    /// the loss of two. Nodes that are not voters can hold leases too. If a voter has a name
    /// instead of a number, get its id from [`NodeId::from_name`].
    pub fn voters(voters: impl IntoIterator<Item = impl Into<NodeId>>) -> LeasesExtension {
        LeasesExtension { voters: voters.into_iter().map(Into::into).collect(), term: TERM_DEFAULT }
    }

    /// Starts competing for the `count` slots of `name`, and returns their handle.
    ///
    /// The slots are divided among all nodes that compete for them, so some slots move whenever a
    /// node joins. For a leader that stays when nodes join, use [`Leases::elect`].
    ///
    /// All nodes must pass the same `count`, because the count decides which slot a key belongs to.
    /// The voters refuse another count while any slot of the name is held. So to change the count,
    /// use a new name, or first drop the handles and leases of this name on all nodes. Slots that
    /// have [checkpoints](Slots::keep_with_checkpoints) always need a new name.
    ///
    /// A second call returns another handle for the same slots. If the node has
    /// [withdrawn](Slots::withdraw), that call makes it compete again.
    ///
    /// # Errors
    /// See [`LeasesError`], and the [limits](crate::limits).
    pub fn spread(&self, name: &str, count: u32) -> Result<Slots, LeasesError> {
        self.open(name, count, Some(Placement::ByRank))
    }

    /// Starts competing to be the leader for `name`, and returns the handle of the name's only
    /// slot.
    ///
    /// [`Slots::next`] returns the lease when this node has won, and [`Slots::holder`] names the
    /// leader. The leader keeps its lease when other nodes join. If it gives the lease up, another
    /// competing node gets the next one.
    ///
    /// A node should not win a lease that its program no longer waits for. So a node that is not
    /// the leader stops competing once no task has waited in [`Slots::next`] for a whole term, and
    /// competes again at the next call. If the program has never called `next`, that term begins
    /// when a leader is known.
    ///
    /// To use the slot as a lock, call this method each time that you need the lock. To unlock,
    /// drop both the lease and the handle. Each election takes 16 of the 512 bytes of the node's
    /// metadata. So a node can compete for only about 30 locks at once, and more fail with
    /// [`LeasesError::Metadata`].
    ///
    /// # Errors
    /// As [`Leases::spread`].
    pub fn elect(&self, name: &str) -> Result<Slots, LeasesError> {
        self.open(name, 1, Some(Placement::Election))
    }

    /// Returns a handle for calling the holders of the slots of `name`, without competing for the
    /// slots. Unlike [`Leases::spread`], this also works while the node is leaving.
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
    /// it must be ready too.
    ///
    /// A voter grants no new lease for 1.2 terms after its start. So in a rolling restart, wait for
    /// this method before you stop the next voter.
    ///
    /// The condition `leases` of [`Node::readiness`] reports the same facts. The one difference is
    /// that the condition stays met if a minority of the voters refuses this node, whereas this
    /// method fails.
    ///
    /// # Errors
    /// `AppError` at once if the settings conflict: a voter has another term, a voter has another
    /// count for a name that this node competes for, or a competing node gets its leases from other
    /// voters.
    ///
    /// `Unavailable` if the voters are not ready after three terms. The message has the state of
    /// each missing voter.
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
