//! Feeds the [`Census`] with the membership and the roster, and records what it decides.

use std::collections::BTreeMap;
use std::sync::Arc;

use chinwag::protocol::time::Instant;
use chinwag::{Node, NodeId};

use super::error::ForgetError;
use super::{Failure, Replica, members};
use crate::model::config::Config;
use crate::model::lock;
use crate::roster::census::{Access, Census, Leavers, ReplicaState, Reported};
use crate::roster::count::Count;
use crate::roster::phase::Phase;
use crate::roster::{Change, Roster};

/// A census, and what it has taken in last.
pub(super) struct FedCensus {
    census: Census,
    fed: Option<(u64, Arc<Roster>)>,
}

impl FedCensus {
    pub(super) const fn new(config: Config) -> Self {
        Self { census: Census::new(config), fed: None }
    }
}

impl Replica {
    /// Gives `ask` the census as of now.
    pub(crate) fn census<T>(
        &self,
        ask: impl FnOnce(&mut Census, Instant, &Roster) -> T,
    ) -> Result<T, Failure> {
        let node = self.node()?;
        let FedCensus { census, fed } = &mut *lock(&self.census);
        // Read under the lock, so that the census never goes back to an older view.
        let (view, now, roster) = (node.members(), node.now().mono, self.roster());
        let is_fed = |(version, of): &(u64, Arc<Roster>)| {
            *version == view.version() && Arc::ptr_eq(of, &roster)
        };
        if !fed.as_ref().is_some_and(is_fed) {
            let live: Vec<_> = view.members().iter().filter_map(members::sighting).collect();
            census.handle_view(now, &live, &roster);
            let mut votes = lock(&self.votes);
            census.absent(&roster).for_each(|(node, _)| votes.went(node));
            *fed = Some((view.version(), roster.clone()));
        }
        Ok(ask(census, now, &roster))
    }

    /// Returns the replicas that most witnesses count, and that the roster lacks.
    pub(super) fn reported(&self, census: &Census, roster: &Roster, access: Access) -> Reported {
        let is_new = |node| node != self.me && !roster.members.contains_key(&node);
        let witnesses = census.witnesses(self.phase(), access);
        lock(&self.votes).reported(&witnesses, is_new)
    }

    /// Returns the replicas that a read at `Quorum` counts.
    pub(crate) fn count(&self) -> Result<Count, Failure> {
        self.count_for(Access::Read, Leavers::AllButOne)
    }

    /// Returns the replicas that a level counts (docs/protocol.md §6.3.8).
    pub(crate) fn count_for(&self, access: Access, leavers: Leavers) -> Result<Count, Failure> {
        let own = self.phase();
        self.census(|census, now, roster| {
            census.count(now, roster, &self.reported(census, roster, access), own, leavers)
        })
    }

    /// Returns the state of every other replica that is known.
    pub(crate) fn states(&self) -> Result<BTreeMap<NodeId, ReplicaState>, Failure> {
        self.census(|census, now, roster| {
            census.states(now, roster, &self.reported(census, roster, Access::Read))
        })
    }

    /// Notes the phase in which `peer` has answered.
    pub(crate) fn hear_phase(&self, peer: NodeId, phase: Phase) -> Result<(), Failure> {
        self.census(|census, _, _| census.handle_phase(peer, phase))
    }

    /// Whether this replica can know who counts: each live one has said whom it knows.
    pub(crate) fn has_heard_all(&self, node: &Node) -> bool {
        members::has_met_others(node) && self.peers().into_iter().all(|peer| self.has_heard(peer))
    }

    /// Whether `peer` has said whom it knows.
    pub(crate) fn has_heard(&self, peer: NodeId) -> bool {
        lock(&self.votes).has_heard(peer)
    }

    /// Records who is lost or removed by now, so that a restart does not undo it (docs/protocol.md
    /// §6.3.12).
    pub(crate) async fn record_changes(&self) -> Result<(), Failure> {
        let own = self.phase();
        let changes = self.census(|census, now, roster| census.poll_changes(now, roster, own))?;
        if changes.is_empty() { Ok(()) } else { self.record(changes).await }
    }

    /// Removes a replica that is not live, on an operator's word (docs/protocol.md §6.3.12).
    pub(crate) async fn remove(&self, id: NodeId) -> Result<(), ForgetError> {
        self.node()?;
        if id == self.me || self.peers().contains(&id) {
            return Err(ForgetError::Live(id));
        }
        if !self.roster().members.contains_key(&id) && lock(&self.votes).naming(id) == 0 {
            return Err(ForgetError::Unknown(id));
        }
        Ok(self.record(vec![(id, Change::Removed)]).await?)
    }

    async fn record(&self, mut changes: Vec<(NodeId, Change)>) -> Result<(), Failure> {
        let recorded = self.amend(|roster| {
            // One may have come back while the roster was being saved for another reason.
            let peers = self.peers();
            changes.retain(|(node, _)| !peers.contains(node));
            for (node, change) in &changes {
                roster.add(*node, |node| self.is_live(node));
                roster.record(*node, *change);
            }
        });
        recorded.await?;
        for (node, _) in changes.iter().filter(|(_, change)| *change == Change::Removed) {
            let local = self.me;
            tracing::info!(target: "chinwag::store", %local, "replica {node} is removed");
        }
        Ok(())
    }
}
