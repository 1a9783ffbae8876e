//! [`Shared`]: what the handles of a store and its tasks share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Consistency, Node, NodeId, SelectError};
use futures_lite::future::or;
use tokio::sync::futures::Notified;

use super::exchange::Walk;
use super::gather::Patience;
use super::readiness::Readiness;
use super::selection::{Access, Plan, Selection};
use super::spread::Spread;
use super::survey::Survey;
use crate::model::config::Config;
use crate::model::lock;
use crate::replica::{Failure, Replica};
use crate::roster::census::Census;
use crate::roster::changes::Intent;
use crate::roster::count::Counted;

/// How often a replica looks at what no event reports: its own metadata, and times that run out.
pub(crate) const UPKEEP_EVERY: Duration = Duration::from_secs(1);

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
    /// Held by the one exchange that moves documents while the replica catches up.
    pub(crate) catching_up: tokio::sync::Mutex<()>,
    pub(crate) survey: Arc<Survey>,
    intent: Mutex<Intent>,
    /// Whether a write has needed a roster. Until then a lone replica founds none.
    is_roster_wanted: AtomicBool,
}

impl Shared {
    pub(crate) fn new(replica: Arc<Replica>, spread: Arc<Spread>, started: Instant) -> Self {
        let config = replica.config;
        let survey = Arc::new(Survey::new(replica.clone(), started + config.timeout));
        Self {
            readiness: Readiness::new(replica.clone(), survey.clone()),
            replica,
            spread,
            config,
            selection: Selection::default(),
            patience: Patience::default(),
            walks: Mutex::default(),
            catching_up: tokio::sync::Mutex::default(),
            survey,
            intent: Mutex::default(),
            is_roster_wanted: AtomicBool::new(false),
        }
    }

    pub(crate) fn intent(&self) -> Intent {
        *lock(&self.intent)
    }

    pub(crate) fn set_intent(&self, intent: Intent) {
        *lock(&self.intent) = intent;
        self.replica.stir();
    }

    pub(crate) fn is_roster_wanted(&self) -> bool {
        self.is_roster_wanted.load(Ordering::Relaxed)
    }

    /// Returns who is asked for a level. It waits soon after the start, and while the roster is
    /// about to change, but not past `until` (docs/protocol.md §6.3.8).
    pub(crate) async fn plan(
        &self,
        node: &Node,
        (level, access): (Consistency, Access),
        until: Instant,
    ) -> Result<Plan, SelectError> {
        let (replica, counts) = (&self.replica, Counted::of(level) != Counted::Copies);
        // Boxed, since it is rare and would make the future of every read and write larger.
        let is_unsure = counts && self.is_starting(node.now().mono) && self.is_unsure(level);
        if is_unsure {
            let _closed = Box::pin(self.survey.ask()).await;
        }
        loop {
            let stirred = replica.stirred();
            let planned = self.selection.plan(replica, node, level, access);
            if planned.is_ok() && !is_unsure {
                return planned;
            }
            let now = node.now().mono;
            let is_starting = self.is_starting(now);
            let waits = match planned {
                Ok(_) => is_starting && !replica.has_heard_all(node),
                Err(_) => {
                    is_starting || counts && replica.census(|it| it.is_in_flux()).unwrap_or(false)
                }
            };
            if !waits || now >= until || replica.node().is_err() {
                return planned.inspect_err(|_| self.selection.report(replica));
            }
            let wants_roster = access == Access::Write && planned.is_err();
            if wants_roster && !self.is_roster_wanted.swap(true, Ordering::Relaxed) {
                replica.stir();
            }
            let _closed = Box::pin(self.pause(stirred, until)).await;
        }
    }

    /// Returns whether a level depends on replicas that this one may not have heard of yet.
    fn is_unsure(&self, level: Consistency) -> bool {
        let lacks_roster =
            |census: &Census<'_>| !census.roster().exists() || census.has_old_peers();
        level == Consistency::All || self.replica.census(lacks_roster).unwrap_or(false)
    }

    /// Whether the replica is within its first `timeout`, in which it waits for what it lacks.
    pub(crate) fn is_starting(&self, now: Instant) -> bool {
        now < self.survey.until
    }

    /// Waits until the replica is stirred, its first `timeout` ends, or it is `until`.
    pub(crate) async fn pause(&self, stirred: Notified<'_>, until: Instant) -> Result<(), Failure> {
        let node = self.replica.node()?;
        let is_starting = self.is_starting(node.now().mono);
        let sleep =
            node.sleep_until(if is_starting { until.min(self.survey.until) } else { until });
        // Whoever waits must not keep the node.
        drop(node);
        or(stirred, sleep).await;
        Ok(())
    }

    /// Waits until `outcome` finds one in the census, and returns it; `None` at `until`.
    pub(crate) async fn wait_for<T>(
        &self,
        until: Instant,
        outcome: impl Fn(&Census<'_>) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        loop {
            let stirred = self.replica.stirred();
            let found = self.replica.census(&outcome)?;
            if found.is_some() || self.replica.node()?.now().mono >= until {
                return Ok(found);
            }
            self.pause(stirred, until).await?;
        }
    }
}
