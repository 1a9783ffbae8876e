//! [`Exchanger`]: with whom a replica compares itself, and when (docs/protocol.md §6.4.3).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, nanos};
use chinwag::{Event, NodeId, Watch};
use futures_lite::future::or;

use super::exchange::{Exchange, is_unfinished};
use super::peers;
use super::shared::Shared;
use super::survey::LOOK_AGAIN;
use crate::model::limits::EXCHANGES_MAX;
use crate::model::lock;
use crate::replica::{Failure, members};
use crate::roster::phase::Phase;

/// Begins exchanges: with a replica drawn by chance now and then, and soon with one that came, or
/// that something could not be sent to.
pub(crate) struct Exchanger {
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
    pub(crate) fn new(
        shared: Arc<Shared>,
        rng: Rng,
        watch: Watch,
        bell: Receiver<()>,
        open: Sender<()>,
    ) -> Self {
        let running = Arc::default();
        Self { shared, rng, watch, bell, running, regular_at: Instant::FAR_FUTURE, _open: open }
    }

    pub(crate) async fn run(mut self) {
        self.look().await;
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
        let _counted = self.shared.replica.note_leavers().await;
        for peer in self.shared.replica.peers() {
            self.shared.replica.came_back(peer);
            self.shared.spread.ring(peer);
        }
    }

    /// Begins an exchange beside those that are under way (docs/protocol.md §6.4.3).
    fn begin(&self, peer: NodeId) -> Result<(), Failure> {
        let node = self.shared.replica.node()?;
        lock(&self.running).insert(peer);
        let under_way =
            UnderWay { peer, running: self.running.clone(), shared: self.shared.clone() };
        node.spawn(async move {
            let shared = &under_way.shared;
            match Exchange::run(shared, peer).await {
                Ok(compared) => {
                    shared.replica.counters().exchanges += 1;
                    if let Some(phase) = compared {
                        shared.readiness.compared(peer, phase);
                        shared.readiness.advance().await;
                    }
                }
                Err(status) => {
                    shared.replica.counters().exchanges_failed += 1;
                    if is_unfinished(&status) {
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
                let now = self.now()?;
                // A new store has no voter until its replicas have had their exchanges.
                let is_new =
                    self.shared.is_starting(now) && self.shared.replica.phase() != Phase::Voting;
                due_at =
                    due_at.min(now + self.about(if is_new { soon.min(LOOK_AGAIN) } else { soon }));
            }
            // While there is no room, the end of an exchange rings.
            let regular_at = if self.has_room() { self.regular_at } else { Instant::FAR_FUTURE };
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

    /// A joining replica has one peer at a time, or each would send it everything (docs/protocol.md
    /// §6.4.6).
    fn has_room(&self) -> bool {
        let is_joining = self.shared.replica.phase() != Phase::Voting;
        lock(&self.running).len() < if is_joining { 1 } else { EXCHANGES_MAX }
    }

    /// Whether an exchange is due that has room.
    fn is_due(&self) -> bool {
        self.has_room() && self.shared.spread.is_due(&lock(&self.running))
    }

    /// A replica drawn by chance if it is time for one, or else who is due; nobody if there is no
    /// room for one more.
    fn next(&mut self, now: Instant) -> Option<NodeId> {
        if !self.has_room() {
            return None;
        }
        let (running, shared) = (lock(&self.running).clone(), self.shared.clone());
        // Peers that are joining come last: they have a part of the documents at best.
        let mut last = running.clone();
        if shared.replica.phase() != Phase::Voting {
            let peers = shared.replica.peers().into_iter();
            let _closed = shared.replica.census(|census, _, _| {
                last.extend(peers.filter(|peer| census.phase(*peer) == Phase::Joining));
            });
        }
        let mut drawn = None;
        if now >= self.regular_at {
            self.regular_at = now + self.about(shared.config.exchange_interval);
            let source = if shared.replica.is_copying() { self.draw(&last) } else { None };
            drawn = source.or_else(|| self.draw(&running));
        }
        let due = |without| shared.spread.next_due(without);
        drawn.or_else(|| due(&last)).or_else(|| due(&running))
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
                // same to one that comes back.
                let others = replica.peers().len().max(1);
                let is_due = !shared.readiness.has_caught_up() || self.rng.index(others) < 2;
                if is_due {
                    spread.ring(member.id);
                }
                // A joining replica may be busy with another peer for long.
                if !is_due || replica.phase() != Phase::Voting {
                    let (replica, peer, node) = (replica.clone(), member.id, replica.node()?);
                    let until = node.now().mono + shared.config.timeout;
                    node.spawn(async move {
                        if !replica.has_heard(peer) || !replica.roster().has_met(peer) {
                            // If it fails, whoever has something for the other one tries again.
                            let _met = peers::hail(&replica, peer, until).await;
                        }
                    });
                }
            }
            Event::Lost(_) => self.look().await,
            _ => {}
        }
        // Who counts may have changed.
        let _counted = replica.record_changes().await;
        shared.readiness.advance().await;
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
    use chinwag::Node;
    use chinwag_sim::{check, secs};

    use super::*;
    use crate::{MemoryStorage, StoreExtension};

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
