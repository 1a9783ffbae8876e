//! [`Leases`]: the extension and its handle.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{ClusterExtension, Code, Node, NodeId, Status};

use crate::error::LeasesError;
use crate::limits::{NAME_LEN_MAX, SLOTS_MAX, TERM_DEFAULT, TERM_RANGE, VOTERS_MAX};
use crate::machine::{Term, majority};
use crate::service::{Vote, Voting, vote};
use crate::set::Set;
use crate::shared::{Shared, announce, lock};
use crate::slots::Slots;
use crate::task;

/// The settings of leases, for [`Node::add_extension`]. They must be the same on every node.
///
/// To change them, first stop all old voters for one old term. Otherwise an old and a new majority
/// can both grant a slot.
#[derive(Clone, Debug)]
#[must_use = "pass it to `Node::add_extension`"]
pub struct LeasesExtension {
    voters: Vec<NodeId>,
    term: Duration,
}

impl LeasesExtension {
    /// Sets how long a voter's grant lasts; the default is [`TERM_DEFAULT`]. A holder keeps its
    /// leases through a pause or an outage of a little over half a term. A dead holder's slots stay
    /// vacant for one term, and a newly started voter grants no new lease for one term.
    pub fn term(self, term: Duration) -> Self {
        Self { term, ..self }
    }
}

impl ClusterExtension for LeasesExtension {
    type Output = Leases;
    type Error = LeasesError;

    async fn init(mut self, node: &Node) -> Result<Leases, LeasesError> {
        self.voters.sort_unstable();
        if !(1..=VOTERS_MAX).contains(&self.voters.len()) || !self.voters.is_sorted_by(|a, b| a < b)
        {
            return Err(LeasesError::Voters(self.voters.into_iter().map(NodeId::get).collect()));
        }
        if !TERM_RANGE.contains(&self.term) {
            return Err(LeasesError::Term(self.term));
        }
        let shared = Arc::new(Shared::new(node, self.voters, Term(self.term))?);
        node.add_service(Voting::new(shared.clone()))?;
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
    /// different count while any slot is held.
    ///
    /// A second call returns the same slots, and competes again after [`Slots::withdraw`]. To
    /// change the count, drop the slots and their leases on all nodes first.
    ///
    /// # Errors
    /// See [`LeasesError`], and the [limits](crate::limits).
    pub fn spread(&self, name: &str, count: u32) -> Result<Slots, LeasesError> {
        self.open(name, count, true)
    }

    /// Competes for `name` with a single slot, whose holder is the leader. The leadership moves
    /// when a node joins that ranks higher for the name.
    ///
    /// # Errors
    /// As [`Leases::spread`].
    pub fn leader(&self, name: &str) -> Result<Slots, LeasesError> {
        self.spread(name, 1)
    }

    /// Returns the slots of `name` without competing for them, to call their holders.
    ///
    /// # Errors
    /// As [`Leases::spread`].
    pub fn observe(&self, name: &str, count: u32) -> Result<Slots, LeasesError> {
        self.open(name, count, false)
    }

    fn open(&self, name: &str, count: u32, competes: bool) -> Result<Slots, LeasesError> {
        if !(1..=NAME_LEN_MAX).contains(&name.len()) {
            return Err(LeasesError::Name(name.len()));
        }
        if !(1..=SLOTS_MAX).contains(&count) {
            return Err(LeasesError::Count(count));
        }
        let node = self.shared.node.upgrade().ok_or(LeasesError::Leaving)?;
        let mut sets = lock(&self.shared.sets);
        let guard = node.leave_guard(format!("leases {name}")).map_err(|_| LeasesError::Leaving)?;
        let known = sets.get(name).cloned();
        let set = known.clone().unwrap_or_else(|| Set::new(self.shared.clone(), name, count));
        if set.count != count {
            return Err(LeasesError::CountDiffers(set.count));
        }
        if competes && !set.state().is_competing {
            announce(&node, &sets, Some(&set))?;
            set.state().compete();
        }
        let watch = node.watch(); // before the view is read, so that no change is missed
        set.follow(&node);
        let slots = Slots::new(set.clone());
        sets.insert(name.to_owned(), set.clone());
        drop(sets);
        if known.is_none() {
            node.spawn(task::run(&node, set, watch, guard));
        }
        Ok(slots)
    }

    /// Waits until a majority of the voters is ready to grant new leases. If this node is a voter,
    /// it must be ready too. In a rolling restart, wait for this before you stop the next voter.
    ///
    /// # Errors
    /// `AppError` at once if a voter has other settings, or another count for a name that this node
    /// competes for. `Unavailable` after three terms, with the state of each missing voter.
    pub async fn ready(&self) -> Result<(), Status> {
        let Shared { runtime, voters, term, settings, .. } = &*self.shared;
        runtime.cooperate().await;
        let deadline = runtime.now().mono + term.0 * 3;
        let ended = || Status::never_ran(Code::Unavailable, "the node has ended");
        loop {
            let sets = lock(&self.shared.sets).clone().into_values();
            let sets = sets.filter(|set| set.state().is_competing);
            let mut votes: Vec<_> = sets.map(|set| set.vote(Vec::new())).collect();
            let last = votes.pop().unwrap_or(Vote { settings: *settings, ..Vote::default() });
            let ask = |node: Node| {
                let ask = |&id| {
                    let (voter, votes, last, term) =
                        (node.client(id), votes.clone(), last.clone(), *term);
                    runtime.spawn(async move {
                        for each in votes {
                            vote(voter.clone(), term, each).await?;
                        }
                        vote(voter, term, last).await
                    })
                };
                voters.iter().map(ask).collect::<Vec<_>>()
            };
            let calls = self.shared.node.upgrade().map(ask).ok_or_else(ended)?;
            let (mut missing, mut is_own_missing) = (Vec::new(), false);
            for (id, call) in voters.iter().zip(calls) {
                missing.push(match call.await.map_err(|_| ended())? {
                    Ok(answer) if answer.is_ready => continue,
                    Ok(_) => format!("voter {id} has just started"),
                    Err(status) if status.code == Code::AppError => return Err(status),
                    Err(status) => format!("voter {id}: {status}"),
                });
                is_own_missing |= *id == runtime.id();
            }
            if voters.len() - missing.len() >= majority(voters.len()) && !is_own_missing {
                return Ok(());
            }
            if runtime.now().mono >= deadline {
                let message = format!("leases are not ready: {}", missing.join("; "));
                return Err(Status::never_ran(Code::Unavailable, message));
            }
            runtime.sleep(term.window() / 4).await;
        }
    }
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { voters, term, .. } = &*self.shared;
        f.debug_struct("Leases").field("voters", voters).field("term", &term.0).finish()
    }
}
