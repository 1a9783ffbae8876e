//! [`StoreExtension`]: the store as it is added to a node.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use chinwag::protocol::rng::{Rng, mix};
use chinwag::protocol::time::{Instant, nanos};
use chinwag::{ClusterExtension, Event, Node, NodeId, State, Watch};
use futures_lite::future::or;

use crate::api::store::{Shared, Store};
use crate::model::config::Config;
use crate::model::limits::EXCHANGES_MAX;
use crate::model::lock;
use crate::replica::members;
use crate::replica::{Failure, OpenError, Replica};
use crate::storage::Storage;
use crate::storage::any::AnyStorage;
use crate::sync::exchange::{Exchange, TOO_LONG};
use crate::sync::janitor::Janitor;
use crate::sync::peers;
use crate::sync::service::StoreService;
use crate::sync::spread::Spread;

/// A replica of the store, to be added to a node:
/// `node.add_extension(StoreExtension::new(storage)).await?` gives the [`Store`].
pub struct StoreExtension {
    storage: Arc<dyn AnyStorage>,
    config: Config,
}

impl StoreExtension {
    /// A replica that keeps its documents in `storage`, which is its alone.
    pub fn new(storage: impl Storage) -> Self {
        Self { storage: Arc::new(Arc::new(storage)), config: Config::default() }
    }

    /// How long a read or write waits for other replicas. Default 5 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = timeout;
        self
    }

    /// How often the replica compares itself with another one, drawn by chance, half of that more
    /// or less. Default 10 s: when nothing differs, an exchange is two messages of a few
    /// hundred bytes.
    #[must_use]
    pub fn exchange_interval(mut self, interval: Duration) -> Self {
        self.config.exchange_interval = interval;
        self
    }

    /// How often tombstones are purged. Default 1 min.
    #[must_use]
    pub fn purge_interval(mut self, interval: Duration) -> Self {
        self.config.purge_interval = interval;
        self
    }

    /// How old tombstones must be before they may be purged. Default 1 h: time for a new member to
    /// become known, and for whoever asks why something is gone.
    #[must_use]
    pub fn purge_after(mut self, age: Duration) -> Self {
        self.config.purge_after = age;
        self
    }

    /// For how long a node that is away without having left holds back all purges (docs/store.md
    /// §5.5). Default a week.
    #[must_use]
    pub fn forget_after(mut self, time: Duration) -> Self {
        self.config.forget_after = time;
        self
    }
}

impl StoreExtension {
    /// Fixes how many replicas `Quorum` and `All` count, this one included, or as many as are live
    /// if these are more (docs/store.md §3.8). By default they count the durable roster. The number
    /// must be the same on all replicas.
    #[must_use]
    pub fn replicas(mut self, count: usize) -> Self {
        self.config.replicas = Some(count);
        self
    }

    /// Says how many replicas there are at least, this one included: `Quorum` and `All` count so
    /// many before the durable roster names them (docs/store.md §3.8). Default 1: a replica that
    /// starts first, and alone, is all there is.
    #[must_use]
    pub fn replicas_at_least(mut self, count: usize) -> Self {
        self.config.replicas_min = count;
        self
    }
}

impl ClusterExtension for StoreExtension {
    type Output = Store;
    type Error = OpenError;

    async fn init(self, node: &Node) -> Result<Store, OpenError> {
        let Self { storage, config } = self;
        let replica = Arc::new(Replica::open(node, storage, config).await?);
        let (spread, bell) = Spread::new(config.timeout);
        let now = node.now();
        let (shared, open) = Shared::new(replica.clone(), Arc::new(spread), config, now.mono);
        let shared = Arc::new(shared);
        let watch = node.watch();
        node.add_service(StoreService { replica: replica.clone() }).map_err(OpenError::Service)?;
        if let Err(error) = node.set_metadata_entry(members::ENTRY.0, members::ENTRY.1) {
            node.remove_service::<StoreService>();
            return Err(OpenError::Metadata(error));
        }
        let seed = mix(node.id().get() ^ mix(node.epoch().get() ^ now.mono.as_nanos()));
        node.spawn(clean(Janitor::new(replica, config), shared.clone()));
        node.spawn(Exchanger::new(shared.clone(), Rng::new(seed), watch, bell, open).run());
        Ok(Store { shared })
    }
}

async fn clean(mut janitor: Janitor, shared: Arc<Shared>) {
    loop {
        let Ok(sleep) = shared.replica.node().map(|node| node.sleep(shared.config.purge_interval))
        else {
            return;
        };
        sleep.await;
        if janitor.round().await.is_err() {
            return;
        }
    }
}

/// Begins exchanges: with a replica drawn by chance now and then, and soon with one that came, or
/// that something could not be sent to.
struct Exchanger {
    shared: Arc<Shared>,
    rng: Rng,
    watch: Watch,
    bell: Receiver<()>,
    /// With whom exchanges are under way.
    running: Arc<Mutex<BTreeSet<NodeId>>>,
    /// When the next exchange with a replica drawn by chance is, whoever is due meanwhile: a
    /// replica that fails is due again and again.
    regular_at: Instant,
    /// Dropped with this: whoever waits for the replica to be ready waits no more.
    _open: Sender<()>,
}

enum Wake {
    Time,
    Bell,
    Event(Option<Event>),
}

impl Exchanger {
    fn new(
        shared: Arc<Shared>,
        rng: Rng,
        watch: Watch,
        bell: Receiver<()>,
        open: Sender<()>,
    ) -> Self {
        let running = Arc::default();
        Self { shared, rng, watch, bell, running, regular_at: Instant::FAR_FUTURE, _open: open }
    }

    async fn run(mut self) {
        self.look().await;
        self.shared.check_ready();
        let Some(now) = self.now() else { return };
        self.regular_at = now + self.about(self.shared.config.exchange_interval);
        while let Some(peer) = self.wait().await {
            if self.begin(peer).is_err() {
                return;
            }
        }
    }

    /// Notes who has left and who is there, where no event says so: at the start, and after events
    /// were shed. An exchange is due with each replica that is there: this one may have missed
    /// anything.
    async fn look(&self) {
        let Ok(node) = self.shared.replica.node() else { return };
        let view = node.view();
        drop(node);
        let left = view.gone().iter().filter(|gone| gone.member.state == State::Left);
        let left: Vec<NodeId> = left.map(|gone| gone.member.id).collect();
        for node in left {
            let _counted = self.shared.replica.note_left(node).await;
        }
        for peer in self.shared.replica.peers() {
            self.shared.replica.came_back(peer);
            self.shared.spread.ring(peer);
        }
    }

    /// Begins an exchange beside those that are under way (docs/store.md §4.3).
    fn begin(&self, peer: NodeId) -> Result<(), Failure> {
        let node = self.shared.replica.node()?;
        lock(&self.running).insert(peer);
        let under_way =
            UnderWay { peer, running: self.running.clone(), shared: self.shared.clone() };
        node.spawn(async move {
            let shared = &under_way.shared;
            let done = Exchange::run(&shared.replica, peer, shared.config.timeout).await;
            let counters = &shared.replica.counters;
            match done {
                Ok(is_whole) => {
                    counters.exchanges.add(1);
                    if is_whole {
                        shared.compared(peer);
                    }
                }
                Err(status) => {
                    counters.exchanges_failed.add(1);
                    // It will know this replica soon; or there is more to move than one exchange
                    // may take time for.
                    if [peers::NOT_A_REPLICA, TOO_LONG].contains(&&*status.message) {
                        shared.spread.ring(peer);
                    }
                }
            }
        });
        Ok(())
    }

    /// With whom to exchange next. `None` once the node has ended.
    async fn wait(&mut self) -> Option<NodeId> {
        let soon = (self.shared.config.exchange_interval / SOONER).min(SOON_MAX);
        let mut due_at = Instant::FAR_FUTURE;
        let mut is_due = self.is_due();
        loop {
            if std::mem::take(&mut is_due) {
                // Not all at once: whoever came is new to everybody.
                due_at = due_at.min(self.now()? + self.about(soon));
            }
            // While there is no room, the end of an exchange rings.
            let has_room = lock(&self.running).len() < EXCHANGES_MAX;
            let regular_at = if has_room { self.regular_at } else { Instant::FAR_FUTURE };
            let sleep = self.shared.replica.node().ok()?.sleep_until(due_at.min(regular_at));
            let time = async {
                sleep.await;
                Wake::Time
            };
            let bell = async {
                // The sender is in what is shared: it does not close.
                let _ = self.bell.recv().await;
                Wake::Bell
            };
            let event = async { Wake::Event(self.watch.next().await) };
            match or(event, or(time, bell)).await {
                Wake::Time => {
                    due_at = Instant::FAR_FUTURE;
                    let now = self.now()?;
                    if let Some(peer) = self.next(now) {
                        return Some(peer);
                    }
                }
                Wake::Bell => is_due = self.is_due(),
                Wake::Event(event) => {
                    self.hear(event?).await.ok()?;
                    is_due = self.is_due();
                }
            }
        }
    }

    fn now(&self) -> Option<Instant> {
        Some(self.shared.replica.node().ok()?.now().mono)
    }

    /// Whether an exchange is due that has room.
    fn is_due(&self) -> bool {
        let running = lock(&self.running);
        running.len() < EXCHANGES_MAX && self.shared.spread.is_due(&running)
    }

    /// A replica drawn by chance if it is time for one, or else who is due; nobody if there is no
    /// room for one more.
    fn next(&mut self, now: Instant) -> Option<NodeId> {
        let running = lock(&self.running).clone();
        if running.len() >= EXCHANGES_MAX {
            return None;
        }
        let is_regular = now >= self.regular_at;
        if is_regular {
            self.regular_at = now + self.about(self.shared.config.exchange_interval);
        }
        let drawn = if is_regular { self.draw(&running) } else { None };
        drawn.or_else(|| self.shared.spread.next_due(&running))
    }

    /// Notes what happened; a replica that comes is due.
    async fn hear(&mut self, event: Event) -> Result<(), Failure> {
        let shared = self.shared.clone();
        let (replica, spread) = (&shared.replica, &shared.spread);
        match &event {
            Event::Left(member) => {
                let _counted = replica.note_left(member.id).await;
            }
            Event::Joined(member) | Event::Updated(member) | Event::Recovered(member)
                if members::is_replica(member) =>
            {
                replica.came_back(member.id);
                // Two of the others, about, whatever their number: not all of them are to send the
                // same to one that comes with nothing.
                let others = replica.peers().len().max(1);
                if !shared.is_ready() || self.rng.index(others) < 2 {
                    spread.ring(member.id);
                } else {
                    let (replica, peer, node) = (replica.clone(), member.id, replica.node()?);
                    let until = node.now().mono + shared.config.timeout;
                    node.spawn(async move {
                        // If it fails, whoever has something for the other one tries again.
                        let _met = peers::greet(&replica, peer, until).await;
                    });
                }
            }
            Event::Lost(_) => self.look().await,
            _ => {}
        }
        // Who is expected may have changed.
        shared.check_ready();
        replica.node().map(drop)
    }

    fn draw(&mut self, running: &BTreeSet<NodeId>) -> Option<NodeId> {
        let mut peers = self.shared.replica.peers();
        peers.retain(|peer| !running.contains(peer));
        if peers.is_empty() { None } else { Some(peers[self.rng.index(peers.len())]) }
    }

    /// Half of `time` to one and a half.
    fn about(&mut self, time: Duration) -> Duration {
        let nanos = nanos(time).min(u64::MAX / 2);
        Duration::from_nanos(nanos / 2 + self.rng.below_u64(nanos.max(1)))
    }
}

/// The task ends with its node. The storage is free then, also if the user still holds a handle.
impl Drop for Exchanger {
    fn drop(&mut self) {
        self.shared.replica.release();
    }
}

/// An exchange under way, until it has ended, by a panic, too.
struct UnderWay {
    peer: NodeId,
    running: Arc<Mutex<BTreeSet<NodeId>>>,
    shared: Arc<Shared>,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        lock(&self.running).remove(&self.peer);
        // There is room for one that is due.
        self.shared.spread.wake();
    }
}

/// What is due comes this much sooner than what is not.
const SOONER: u32 = 100;

/// What is due comes within this time, half of it more or less, whatever the interval is.
const SOON_MAX: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use chinwag_sim::{check, secs};

    use super::*;
    use crate::MemoryStorage;

    /// Who has left or come back in the events that were shed is looked up.
    #[test]
    fn lost_events_are_made_up_for() {
        check(0..1, |world| async move {
            let nodes = world.cluster(3, |_: &Node| Ok::<(), std::convert::Infallible>(())).await;
            let open = async |node: &Node| {
                let extension = StoreExtension::new(MemoryStorage::new());
                node.add_extension(extension).await.expect("it starts")
            };
            let (store, _other) = (open(&nodes[0]).await, open(&nodes[1]).await);
            world.run_for(secs(2)).await;
            let replica = &store.shared.replica;
            let [here, gone] = [nodes[1].id(), nodes[2].id()];
            assert!(replica.meet(gone).await.expect("it works"));
            nodes[2].leave().await.expect("in good order");
            world.run_for(secs(5)).await;
            let swapped = replica.amend(|roster| {
                for (node, has_left) in [(here, true), (gone, false)] {
                    roster.members.get_mut(&node).expect("it is met").has_left = has_left;
                }
            });
            swapped.await.expect("it works");
            let (_bell, rings) = async_channel::bounded(1);
            let (open, _) = async_channel::bounded(1);
            let (shared, watch) = (store.shared.clone(), nodes[0].watch());
            let mut exchanger = Exchanger::new(shared, Rng::new(1), watch, rings, open);
            exchanger.hear(Event::Lost(2)).await.expect("it runs");
            world.run_for(secs(1)).await;
            let roster = replica.roster();
            let has_left = |node| roster.members.get(&node).map(|standing| standing.has_left);
            assert_eq!((has_left(here), has_left(gone)), (Some(false), Some(true)));
        });
    }
}
