//! [`Shared`]: what the handles of a store and its tasks share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::Sender;
use chinwag::protocol::time::Instant;
use chinwag::{Consistency, Node, NodeId, SelectError};

use super::exchange::Walk;
use super::gather::{Patience, Plan};
use super::peers::Selection;
use super::readiness::Readiness;
use super::spread::Spread;
use super::survey::{LOOK_AGAIN, Survey};
use crate::model::config::Config;
use crate::replica::error::ForgetError;
use crate::replica::{Failure, Replica};
use crate::roster::census::Access;
use crate::roster::count::counts;
use crate::roster::phase::Phase;

/// How often a replica looks at what no event reports: its own metadata, and times that run out.
const UPKEEP_EVERY: Duration = Duration::from_secs(1);

/// What the handles of a store and its tasks share.
pub(crate) struct Shared {
    pub(crate) replica: Arc<Replica>,
    pub(crate) spread: Arc<Spread>,
    pub(crate) config: Config,
    pub(crate) selection: Selection,
    pub(crate) patience: Patience,
    pub(crate) readiness: Readiness,
    /// Where the exchanges go on that have stopped halfway.
    pub(crate) walks: Mutex<BTreeMap<NodeId, Walk>>,
    survey: Arc<Survey>,
}

impl Shared {
    /// Also returns what whoever runs exchanges holds as long as it does.
    pub(crate) fn new(
        replica: Arc<Replica>,
        spread: Arc<Spread>,
        config: Config,
        started: Instant,
    ) -> (Self, Sender<()>) {
        let survey = Arc::new(Survey::new(replica.clone(), started + config.timeout));
        let (readiness, sender) = Readiness::new(replica.clone(), survey.clone(), started);
        let (selection, patience, walks) = Default::default();
        (Self { replica, spread, config, selection, patience, readiness, walks, survey }, sender)
    }

    /// Returns who is asked for a level. Soon after the start it waits for replicas that are not
    /// known yet (docs/protocol.md §6.3.8).
    pub(crate) async fn plan(
        &self,
        node: &Node,
        level: Consistency,
        access: Access,
    ) -> Result<Plan, SelectError> {
        if counts(level) && self.is_starting(node.now().mono) {
            // Boxed, since it is rare and would make the future of every read and write larger.
            let _closed = Box::pin(self.survey.ask()).await;
        } else if counts(level) && self.replica.phase() != Phase::Voting {
            let until = node.now().mono + self.config.timeout;
            let _closed = Box::pin(self.survey.hear_replicas(until)).await;
        }
        let is_settled = || !counts(level) || self.replica.has_heard_all(node);
        loop {
            let planned = self.selection.plan(&self.replica, node, level, access);
            let now = node.now().mono;
            if !self.is_starting(now) || planned.is_ok() && is_settled() {
                return planned.inspect_err(|_| self.selection.report(&self.replica));
            }
            node.sleep_until(self.survey.until.min(now + LOOK_AGAIN)).await;
        }
    }

    /// Whether the replica is within its first `timeout`, in which it waits for what it lacks.
    pub(crate) fn is_starting(&self, now: Instant) -> bool {
        now < self.survey.until
    }

    /// Removes a replica that is gone for good (docs/protocol.md §6.3.12).
    pub(crate) async fn forget(self: &Arc<Self>, id: NodeId) -> Result<(), ForgetError> {
        let shared = self.clone();
        // In a task: it locks the roster, and the user may stop polling this future.
        let forgotten = self.replica.to_the_end(async move {
            shared.replica.remove(id).await?;
            shared.replica.peers().into_iter().for_each(|peer| shared.spread.ring(peer));
            shared.readiness.advance().await;
            Ok(())
        });
        forgotten.await?
    }

    /// Runs until the store is closed.
    pub(crate) async fn upkeep(&self) -> Result<(), Failure> {
        let replica = &self.replica;
        if replica.phase() != Phase::Voting {
            self.survey.ask().await?;
        }
        loop {
            replica.keep_advertised();
            let _counted = replica.record_changes().await;
            self.readiness.advance().await;
            let (node, until) = (replica.node()?, self.survey.until);
            let now = node.now().mono;
            let next = now + UPKEEP_EVERY;
            let sleep = node.sleep_until(if now < until { next.min(until) } else { next });
            drop(node);
            sleep.await;
            self.readiness.wanted().into_iter().for_each(|peer| self.spread.ring(peer));
        }
    }
}
