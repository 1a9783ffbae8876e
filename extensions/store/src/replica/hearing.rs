//! The statements of other replicas, and the [`Census`] that follows from them.

use std::sync::Arc;

use chinwag::protocol::time::{WallTime, nanos};
use chinwag::{Headers, Node, NodeId, Status, Timestamp};

use super::{Failure, Replica, members};
use crate::model::limits::CLOCK_LAST;
use crate::model::lock;
use crate::replica::error::WriteError;
use crate::replica::wire::Ticket;
use crate::roster::badge::Badge;
use crate::roster::census::{Census, Heard};
use crate::roster::claims::Bounds;
use crate::roster::ledger::{ArchivedLedgerClaim, HEADER, LedgerClaim, Statement};
use crate::roster::state::State;

impl Replica {
    /// Gives `ask` the census as of now. It must not call back into the replica.
    pub(crate) fn census<T>(&self, ask: impl FnOnce(&Census<'_>) -> T) -> Result<T, Failure> {
        Ok(self.census_of(&self.node()?, &self.state(), ask))
    }

    pub(crate) fn census_of<T>(
        &self,
        node: &Node,
        state: &State,
        ask: impl FnOnce(&Census<'_>) -> T,
    ) -> T {
        let (view, heard) = (node.members(), lock(&self.heard));
        let peers = view.members().iter().filter_map(|it| members::peer(it, &heard)).collect();
        ask(&Census { state, config: &self.config, data_center: view.local().data_center(), peers })
    }

    /// Returns what this replica says of itself, and the header that goes with it.
    pub(crate) fn statement(&self) -> Result<(LedgerClaim, Vec<u8>), Failure> {
        let State { ledger, join, .. } = &*self.state();
        Ok((ledger.to_claim(self.node()?.now().wall), ledger.header(join.is_joining)))
    }

    /// Takes in the statement of `peer`, and returns it with the peer's badge.
    pub(crate) async fn listen(
        &self,
        peer: NodeId,
        claim: &ArchivedLedgerClaim,
        headers: &Headers,
    ) -> Result<(Arc<Statement>, Badge), Status> {
        let now = self.node()?.now();
        // In any case: a replica with a wrong clock may refuse all else, and learns why.
        lock(&self.clocks).hear(peer, now.mono, claim.wall.reading());
        let statement = self.checked(claim.check(&Bounds::at(now.wall), headers.get(HEADER)))?;
        let (statement, badge) = (Arc::new(statement), self.checked(Badge::of(headers))?);
        let peers = self.peers();
        lock(&self.clocks).retain(&peers);
        self.hear(peer, badge, Some(statement.clone()))?;
        let informed = self.review_after(|state| {
            if let Ok(node) = self.node() {
                *state = self.census_of(&node, state, |census| census.informed(peer, &statement));
            }
        });
        informed.await?;
        Ok((statement, badge))
    }

    /// Notes the badge of `peer`, and its statement if there is a new one.
    pub(crate) fn hear(
        &self,
        peer: NodeId,
        badge: Badge,
        statement: Option<Arc<Statement>>,
    ) -> Result<(), Failure> {
        let (view, was_joining) = (self.node()?.members(), self.is_joining());
        let Some(epoch) = view.get(peer).map(|member| member.epoch.get()) else { return Ok(()) };
        {
            let mut heard = lock(&self.heard);
            heard.retain(|id, it| {
                view.get(*id).is_some_and(|member| member.epoch.get() == it.epoch)
            });
            let statement = statement.or_else(|| heard.get(&peer)?.statement.clone());
            heard.insert(peer, Heard { epoch, badge, statement, was_joining });
        }
        self.stir();
        Ok(())
    }

    /// Returns whether the node has found the cluster, and each live replica has made a statement.
    pub(crate) fn has_heard_all(&self, node: &Node) -> bool {
        let has_heard =
            |census: &Census<'_>| census.peers.iter().all(|it| it.statement().is_some());
        members::has_met_others(node) && self.census_of(node, &self.state(), has_heard)
    }

    /// Makes a change, and saves it together with who is live, away and removed by now.
    pub(crate) async fn review_after(
        &self,
        change: impl FnOnce(&mut State) + Send,
    ) -> Result<(), Failure> {
        let reviewed = self.amend(|state| {
            change(state);
            if let Ok(node) = self.node() {
                let (wall, leavers) = (node.now().wall, members::leavers(&node));
                *state = self.census_of(&node, state, |census| census.reviewed(wall, &leavers));
            }
        });
        reviewed.await
    }

    /// Whether this node's wall clock is wrong, by its own reading or by the clocks of most other
    /// replicas (docs/protocol.md §6.2.5).
    pub(crate) fn is_clock_wrong(&self) -> Result<bool, Failure> {
        let now = self.node()?.now();
        let witnesses = lock(&self.clocks).contradicting(now.mono, now.wall);
        let is_wrong = now.wall > CLOCK_LAST
            || match witnesses[..] {
                [] => false,
                // Either clock may be the wrong one. The operator decides by stopping a replica.
                [only] => self.is_live(only),
                _ => true,
            };
        if !is_wrong {
            self.is_clock_reported.clear();
        } else if self.is_clock_reported.raise() {
            let local = self.me;
            tracing::warn!(target: "chinwag::store", %local, "{}", WriteError::Clock);
        }
        Ok(is_wrong)
    }

    /// The latest stamp of a tombstone that this replica helps to purge: half of its own
    /// `purge_after` ago (docs/protocol.md §6.5.3). Half, since clocks differ.
    pub(crate) fn purged_before(&self) -> Result<Timestamp, Failure> {
        let wall = self.node()?.now().wall.as_nanos();
        let age = nanos(self.config.purge_after / 2);
        Ok(Timestamp::at(WallTime::from_nanos(wall.saturating_sub(age))))
    }

    /// What is asked now is answered past all purges until now (docs/protocol.md §6.5.2).
    pub(crate) fn ticket(&self) -> Result<Ticket, Failure> {
        let purges = self.purges.load(std::sync::atomic::Ordering::Acquire);
        Ok(Ticket { epoch: self.node()?.epoch().get(), purges })
    }
}
