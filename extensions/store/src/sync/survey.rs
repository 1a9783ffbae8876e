//! [`Survey`]: a replica that has just started asks the members who has a store, because gossip
//! may not have said so yet (docs/protocol.md §6.3.8).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{NodeId, Status};
use futures_util::future::join_all;

use super::peers;
use crate::replica::{Failure, Replica, members};

/// How soon a replica that has just started looks again whether enough others are known.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(10);

pub(crate) struct Survey {
    replica: Arc<Replica>,
    /// The end of the first `timeout`. From then on gossip is trusted.
    pub(crate) until: Instant,
    /// The number of rounds that have begun.
    rounds: AtomicU64,
    /// Held during a round. All who wait for it share the next one.
    turn: tokio::sync::Mutex<()>,
    has_asked: AtomicBool,
}

impl Survey {
    pub(crate) fn new(replica: Arc<Replica>, until: Instant) -> Self {
        let (rounds, turn, has_asked) = Default::default();
        Self { replica, until, rounds, turn, has_asked }
    }

    /// Waits until the node has found the cluster, and then until every replica that was there at
    /// the call has been heard. It gives up at the end of the first `timeout`.
    pub(crate) async fn ask(self: &Arc<Self>) -> Result<(), Failure> {
        loop {
            let node = self.replica.node()?;
            let now = node.now().mono;
            if now >= self.until {
                return Ok(());
            }
            if members::has_met_others(&node) {
                break;
            }
            let sleep = node.sleep_until(self.until.min(now + LOOK_AGAIN));
            drop(node);
            sleep.await;
        }
        if !self.unheard()?.is_empty() {
            let (survey, before) = (self.clone(), self.rounds.load(Ordering::Acquire));
            // In a task: it holds locks, and the user may stop polling this future.
            self.replica.to_the_end(async move { survey.round(before).await }).await??;
        }
        if !self.has_asked.swap(true, Ordering::AcqRel) {
            self.replica.stir();
        }
        Ok(())
    }

    /// Whether the node has found the cluster, looks for none, or waits no longer.
    pub(crate) fn has_found_cluster(&self) -> Result<bool, Failure> {
        let node = self.replica.node()?;
        Ok(node.now().mono >= self.until || members::has_met_others(&node))
    }

    /// Whether the replica knows of all others that were there when it started, or waits no longer.
    pub(crate) fn is_settled(&self) -> Result<bool, Failure> {
        let node = self.replica.node()?;
        let has_asked = self.has_asked.load(Ordering::Acquire) || node.members().live() == 1;
        Ok(node.now().mono >= self.until || has_asked && self.replica.has_heard_all(&node))
    }

    /// Asks all at once, unless a round has begun since `before` rounds had.
    async fn round(&self, before: u64) -> Result<(), Failure> {
        let _turn = self.turn.lock().await;
        if self.rounds.load(Ordering::Acquire) == before {
            self.rounds.store(before + 1, Ordering::Release);
            join_all(self.unheard()?.into_iter().map(|member| self.hail(member))).await;
        }
        Ok(())
    }

    /// Asks a member, and waits until gossip agrees if it has answered as a replica.
    async fn hail(&self, member: NodeId) -> Result<(), Status> {
        // A member without a store answers with an error.
        peers::hail(&self.replica, member, self.until).await?;
        loop {
            let node = self.replica.node()?;
            let is_known = node.members().get(member).is_none_or(members::is_replica);
            if is_known || node.now().mono >= self.until {
                return Ok(());
            }
            let sleep = node.sleep(LOOK_AGAIN);
            drop(node);
            sleep.await;
        }
    }

    fn unheard(&self) -> Result<Vec<NodeId>, Failure> {
        let view = self.replica.node()?.members();
        self.replica.census(|census| {
            let is_heard =
                |id: &NodeId| census.peer(*id).is_some_and(|it| it.statement().is_some());
            view.members().iter().map(|member| member.id).filter(|id| !is_heard(id)).collect()
        })
    }
}
