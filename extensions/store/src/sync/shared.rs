//! [`Shared`]: the state shared by a store's handles and background tasks, and the ways to wait for
//! a change of it.
//!
//! None of this state is saved. Each wait takes its notification before it tests its condition, so
//! it cannot miss a change in between.
//!
//! One rule lives here, in `Shared::plan`. Suppose that A, B and C start together, and a user
//! writes at `Quorum` on A before they have agreed on a roster. The write would fail, although it
//! could succeed a moment later. So an operation waits for more replicas during the *startup
//! period*, the replica's first `timeout`, and while the roster is about to change. Otherwise it
//! fails at once if too few are live (PROTOCOL.md §6.3.8).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::protocol::time::{Instant, WallTime};
use chinwag::select::SelectError;
use chinwag::{Consistency, Node, NodeId};
use futures_lite::future::or;
use tokio::sync::futures::Notified;

use super::clock_refresh::ClockRefresh;
use super::cuts::Cuts;
use super::discovery::StoreDiscovery;
use super::exchange::Walk;
use super::gather::HedgeDelay;
use super::readiness::ReadinessTracker;
use super::selection::{Access, AccessPlan, ReplicaPicker};
use super::setbacks::Setbacks;
use super::spread::Spreader;
use crate::model::config::StoreConfig;
use crate::model::lock;
use crate::replica::error::ReadError;
use crate::replica::{Failure, Replica};
use crate::roster::changes::Intent;
use crate::roster::count::CountRule;
use crate::roster::replica_set::ReplicaSet;

/// The interval at which a replica checks for changes that no event reports: to its own metadata,
/// and expired deadlines.
pub(crate) const UPKEEP_EVERY: Duration = Duration::from_secs(1);

/// The state shared by a store's handles and background tasks.
pub(crate) struct Shared {
    pub(crate) replica: Arc<Replica>,
    pub(crate) spread: Arc<Spreader>,
    pub(crate) config: StoreConfig,
    pub(crate) selection: ReplicaPicker,
    /// The response times of reads, which set the delay before a backup request.
    pub(crate) read_hedge_delay: HedgeDelay,
    /// Writes have their own response times, because they may ask farther replicas than reads.
    pub(crate) write_hedge_delay: HedgeDelay,
    pub(crate) readiness: ReadinessTracker,
    /// The resume point of each peer's interrupted exchange.
    pub(crate) walks: Mutex<BTreeMap<NodeId, Walk>>,
    /// The failed exchanges. No other lock is taken while this one is held.
    pub(crate) setbacks: Mutex<Setbacks>,
    /// The peers without a working connection. No other lock is taken while this one is held.
    pub(super) cuts: Mutex<Cuts>,
    /// The lock that limits the replica to one transferring exchange at a time while it catches up.
    pub(crate) catching_up: tokio::sync::Mutex<()>,
    pub(crate) discovery: Arc<StoreDiscovery>,
    pub(crate) clock_refresh: Arc<ClockRefresh>,
    /// Whether the replica plans to stay, or which step of its departure it has reached.
    intent: Mutex<Intent>,
    /// The number of the user's commands that can change the roster.
    commands: AtomicU64,
    /// Whether the replica's last hand-over has begun. Each write then also needs a `Quorum`,
    /// because that hand-over may miss it.
    is_sealed: AtomicBool,
    /// Whether a write has needed a roster. Until then, a new, empty replica that is alone creates
    /// none.
    is_roster_wanted: AtomicBool,
    /// The replica's latest session that a voter is known to hold, or 0.
    announced_session: AtomicU64,
}

impl Shared {
    pub(crate) fn new(replica: Arc<Replica>, spread: Arc<Spreader>, started: Instant) -> Self {
        let config = replica.config;
        let discovery = Arc::new(StoreDiscovery::new(replica.clone(), started + config.timeout));
        Self {
            readiness: ReadinessTracker::new(replica.clone(), discovery.clone()),
            clock_refresh: Arc::new(ClockRefresh::new(replica.clone())),
            replica,
            spread,
            config,
            selection: ReplicaPicker::default(),
            read_hedge_delay: HedgeDelay::default(),
            write_hedge_delay: HedgeDelay::default(),
            walks: Mutex::default(),
            setbacks: Mutex::default(),
            cuts: Mutex::default(),
            catching_up: tokio::sync::Mutex::default(),
            discovery,
            intent: Mutex::default(),
            commands: AtomicU64::new(0),
            is_sealed: AtomicBool::new(false),
            is_roster_wanted: AtomicBool::new(false),
            announced_session: AtomicU64::new(0),
        }
    }

    /// Returns the sick peers: all exchanges with them have failed for `timeout`.
    pub(crate) fn sick_peers(&self) -> BTreeSet<NodeId> {
        lock(&self.setbacks).failing_for(self.config.timeout)
    }

    pub(crate) fn intent(&self) -> Intent {
        *lock(&self.intent)
    }

    pub(crate) fn set_intent(&self, intent: Intent) {
        self.note_command();
        *lock(&self.intent) = intent;
        self.replica.standing.notify_change();
    }

    /// Counts a command of the user. The next ballot then gets a new request id, so the voters
    /// compare their documents again before they accept.
    pub(crate) fn note_command(&self) {
        self.commands.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn commands(&self) -> u64 {
        self.commands.load(Ordering::Acquire)
    }

    pub(crate) fn set_sealed(&self, is_sealed: bool) {
        self.is_sealed.store(is_sealed, Ordering::SeqCst);
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.is_sealed.load(Ordering::SeqCst)
    }

    pub(crate) fn is_roster_wanted(&self) -> bool {
        self.is_roster_wanted.load(Ordering::Relaxed)
    }

    /// Returns whether purges are known to wait for this replica. That stays so for the rest of its
    /// session, also when no voter is live any more.
    pub(crate) fn is_announced(&self, replicas: &ReplicaSet<'_>) -> bool {
        let session = replicas.state.own_record().session;
        if replicas.is_announced() {
            self.announced_session.fetch_max(session, Ordering::Relaxed);
        }
        self.announced_session.load(Ordering::Relaxed) >= session
    }

    /// Plans which replicas a read or write at `level` asks. Shortly after the start, or while the
    /// roster is about to change, waits up to `until` for enough replicas instead of failing
    /// (PROTOCOL.md §6.3.8).
    pub(crate) async fn plan(
        &self,
        node: &Node,
        (level, access): (Consistency, Access),
        mut until: Instant,
    ) -> Result<AccessPlan, SelectError> {
        let replica = &self.replica;
        let counts = CountRule::of(level) != CountRule::Copies;

        // The waits are boxed: they are rare, and would enlarge the future of every read and write.
        let is_unsure = counts && self.is_starting(node.now().mono) && self.is_unsure(level);
        if is_unsure {
            let discovered = Box::pin(replica.disk.unless_stalled(self.discovery.ask())).await;
            // Discovery may have used up the time in which a lone replica founds its store.
            if discovered.is_ok() && access == Access::Write && replica.standing.is_alone() {
                until = node.now().mono + self.config.timeout;
            }
        }

        loop {
            let changed = replica.standing.changed();
            let planned = self.selection.plan(replica, node, level, access);
            if planned.is_ok() && !is_unsure {
                return planned;
            }

            let now = node.now().mono;
            let is_starting = self.is_starting(now);
            let waits = match planned {
                // A replica that has not reported yet could change the plan.
                Ok(_) => is_starting && !replica.standing.has_heard_all(node),
                // Too few replicas are live, but more may be starting or about to vote.
                Err(_) => is_starting || (counts && self.may_improve(node.now().wall)),
            };
            if !waits || now >= until || replica.node().is_err() {
                if planned.is_err() {
                    self.selection.report(replica);
                }
                return planned;
            }

            // A new, empty replica that is alone creates its roster only once a write needs it.
            let wants_roster = access == Access::Write && planned.is_err();
            if wants_roster && !self.is_roster_wanted.swap(true, Ordering::Relaxed) {
                replica.standing.notify_change();
            }
            let _closed = Box::pin(self.pause(changed, until)).await;
        }
    }

    /// Waits at most `timeout` until the replica has its first copy of the store.
    pub(crate) async fn first_copy(&self) -> Result<(), ReadError> {
        let until = self.replica.runtime().now().mono + self.config.timeout;

        loop {
            let changed = self.replica.standing.changed();
            if self.readiness.has_first_copy() {
                return Ok(());
            }
            if self.replica.node_for_user().await?.now().mono >= until {
                return Err(ReadError::NotCopied);
            }
            self.pause(changed, until).await?;
        }
    }

    /// Returns whether the roster is changing, or further voters are expected at the time `wall`.
    fn may_improve(&self, wall: WallTime) -> bool {
        let may_improve =
            |replicas: &ReplicaSet<'_>| replicas.is_in_flux() || replicas.expects_voters(wall);
        self.replica.standing.replicas(may_improve).unwrap_or(false)
    }

    /// Returns whether `level` depends on replicas that this one may not have discovered yet: for
    /// `All`, or without a roster.
    fn is_unsure(&self, level: Consistency) -> bool {
        level == Consistency::All || !self.replica.standing.state().roster().exists()
    }

    /// Returns whether the replica started less than one `timeout` ago. In that period, operations
    /// wait for missing replicas instead of failing.
    pub(crate) fn is_starting(&self, now: Instant) -> bool {
        now < self.discovery.until
    }

    /// Waits until `changed` reports a state change, the startup period ends, or `until` is
    /// reached.
    pub(crate) async fn pause(&self, changed: Notified<'_>, until: Instant) -> Result<(), Failure> {
        let node = self.replica.node()?;
        let is_starting = self.is_starting(node.now().mono);
        let until = if is_starting { until.min(self.discovery.until) } else { until };
        let sleep = node.sleep_until(until);
        // Drop the handle, so that waiting does not keep the node alive.
        drop(node);
        or(changed, sleep).await;
        Ok(())
    }

    /// Calls `outcome` with the replica set after each change, until it returns `Some`. Returns
    /// that value, or `None` at the deadline `until`.
    pub(crate) async fn wait_for<T>(
        &self,
        until: Instant,
        outcome: impl Fn(&ReplicaSet<'_>) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        loop {
            let changed = self.replica.standing.changed();
            let found = self.replica.standing.replicas(&outcome)?;
            if found.is_some() || self.replica.node()?.now().mono >= until {
                return Ok(found);
            }
            self.pause(changed, until).await?;
        }
    }
}
