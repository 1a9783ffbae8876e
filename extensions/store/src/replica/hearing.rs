//! Records the status that other replicas report, and builds the [`Census`] from it.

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
    /// Calls `ask` with the current census: the saved state together with the live replicas. `ask`
    /// runs under a lock, so it must not call back into the replica.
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

    /// Returns this replica's ledger (its record of other replicas and purges) in wire form, and
    /// the value of the header `store` to send with it.
    pub(crate) fn statement(&self) -> Result<(LedgerClaim, Vec<u8>), Failure> {
        let State { ledger, join, .. } = &*self.state();
        Ok((ledger.to_claim(self.node()?.now().wall), ledger.header(join.is_joining)))
    }

    /// Validates the ledger (record of replicas and purges) that `peer` has sent, records it with
    /// the peer's clock reading, and updates the saved state from it. Returns the validated ledger
    /// and the peer's badge (its phase and roster id).
    pub(crate) async fn listen(
        &self,
        peer: NodeId,
        claim: &ArchivedLedgerClaim,
        headers: &Headers,
    ) -> Result<(Arc<Statement>, Badge), Status> {
        let now = self.node()?.now();
        // Record the clock before validating: if the local clock is wrong, validation may fail, and
        // this reading reveals the cause.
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

    /// Records the latest badge (phase and roster id) of `peer`, and its ledger if `statement` has
    /// one. Then wakes waiting tasks. Ignores a peer that is not a live member.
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

    /// Returns whether the node has found the cluster, and every live replica has sent its ledger.
    pub(crate) fn has_heard_all(&self, node: &Node) -> bool {
        let has_heard =
            |census: &Census<'_>| census.peers.iter().all(|it| it.statement().is_some());
        members::has_met_others(node) && self.census_of(node, &self.state(), has_heard)
    }

    /// Applies `change` to the state, updates the records of live, absent and removed replicas from
    /// the current membership, and saves both together.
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

    /// Returns whether the local wall clock is wrong: past `CLOCK_LAST`, or far from the clocks of
    /// most other replicas (PROTOCOL.md §6.2.5). Logs a warning when it becomes wrong.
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

    /// Returns the latest tombstone timestamp that this replica agrees to purge: half of its
    /// `purge_after` ago (PROTOCOL.md §6.5.3). The other half allows for clock differences.
    pub(crate) fn purged_before(&self) -> Result<Timestamp, Failure> {
        let wall = self.node()?.now().wall.as_nanos();
        let age = nanos(self.config.purge_after / 2);
        Ok(Timestamp::at(WallTime::from_nanos(wall.saturating_sub(age))))
    }

    /// Returns the current ticket (purge counter). Taken before a request is sent, it proves that
    /// the reply's documents were read after all purges so far (PROTOCOL.md §6.5.2).
    pub(crate) fn ticket(&self) -> Result<Ticket, Failure> {
        let purges = self.purges.load(std::sync::atomic::Ordering::Acquire);
        Ok(Ticket { epoch: self.node()?.epoch().get(), purges })
    }
}
