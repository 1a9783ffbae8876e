//! [`Exchanger`]: with whom a replica compares itself, and when (docs/protocol.md §6.4.3).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::Receiver;
use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, nanos};
use chinwag::{Event, NodeId, Watch};
use futures_lite::future::or;

use super::exchange::{Exchange, Purpose, is_unfinished};
use super::shared::Shared;
use super::survey::LOOK_AGAIN;
use crate::model::limits::EXCHANGES_MAX;
use crate::model::lock;
use crate::replica::{Failure, members};
use crate::roster::badge::Phase;
use crate::roster::census::{Census, Peer};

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
}

enum Wake {
    Time,
    Bell,
    Event(Option<Event>),
}

impl Exchanger {
    pub(crate) fn new(shared: Arc<Shared>, rng: Rng, watch: Watch, bell: Receiver<()>) -> Self {
        let running = Arc::default();
        Self { shared, rng, watch, bell, running, regular_at: Instant::FAR_FUTURE }
    }

    pub(crate) async fn run(mut self) {
        self.look();
        let Some(now) = self.now() else { return };
        self.regular_at = now + self.about(self.shared.config.exchange_interval);
        while let Some(peer) = self.wait().await {
            if self.begin(peer).is_err() {
                return;
            }
        }
    }

    /// Makes an exchange due with each replica: at the start, and after events were shed. This one
    /// may have missed anything.
    fn look(&self) {
        self.shared.replica.peers().into_iter().for_each(|peer| self.shared.spread.ring(peer));
    }

    /// Begins an exchange beside those that are under way (docs/protocol.md §6.4.3).
    fn begin(&self, peer: NodeId) -> Result<(), Failure> {
        let node = self.shared.replica.node()?;
        lock(&self.running).insert(peer);
        let under_way =
            UnderWay { peer, running: self.running.clone(), shared: self.shared.clone() };
        node.spawn(async move {
            let shared = &under_way.shared;
            match Exchange::run(shared, peer, Purpose::Equalise).await {
                Ok(()) => shared.replica.counters().exchanges += 1,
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
                // Reads, writes or a ballot may wait for this exchange.
                let is_urgent = !self.shared.readiness.wanted().is_empty();
                due_at = due_at
                    .min(now + self.about(if is_urgent { soon.min(LOOK_AGAIN) } else { soon }));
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
                    self.hear(&event?).ok()?;
                    is_due = self.is_due();
                }
            }
        }
    }

    fn now(&self) -> Option<Instant> {
        Some(self.shared.replica.node().ok()?.now().mono)
    }

    fn has_room(&self) -> bool {
        lock(&self.running).len() < EXCHANGES_MAX
    }

    /// Returns the replicas with which no exchange begins now. While this replica catches up, those
    /// in other data centres wait for the voters nearby (docs/protocol.md §6.4.6).
    fn held_back(&self) -> BTreeSet<NodeId> {
        let (mut held, replica) = (lock(&self.running).clone(), &self.shared.replica);
        if replica.badge().phase == Phase::Ready {
            return held;
        }
        let far = |census: &Census<'_>| {
            let is_near = |peer: &Peer<'_>| peer.data_center == census.data_center;
            let is_busy = |id| held.contains(&id) || self.shared.spread.is_rung(id);
            let waits = census.voting_peers().any(|peer| is_near(peer) && is_busy(peer.id));
            let far = census.peers.iter().filter(|peer| waits && !is_near(peer));
            far.map(|peer| peer.id).collect::<Vec<_>>()
        };
        let far = replica.census(far).unwrap_or_default();
        held.extend(far);
        held
    }

    /// Whether an exchange is due that has room.
    fn is_due(&self) -> bool {
        self.has_room() && self.shared.spread.is_due(&self.held_back())
    }

    /// A replica drawn by chance if it is time for one, or else who is due; nobody if there is no
    /// room for one more.
    fn next(&mut self, now: Instant) -> Option<NodeId> {
        if !self.has_room() {
            return None;
        }
        let (held, mut drawn) = (self.held_back(), None);
        if now >= self.regular_at {
            self.regular_at = now + self.about(self.shared.config.exchange_interval);
            drawn = self.draw(&held);
        }
        drawn.or_else(|| self.shared.spread.next_due(&held))
    }

    /// Notes what happened; a replica that comes is due.
    fn hear(&mut self, event: &Event) -> Result<(), Failure> {
        let replica = &self.shared.replica;
        match event {
            Event::Joined(member) | Event::Updated(member) | Event::Recovered(member)
                if members::is_replica(member) =>
            {
                // Two of the others, about, whatever their number: not all of them are to send the
                // same to one that comes back.
                let others = replica.peers().len().max(1);
                if !replica.is_ready() || self.rng.index(others) < 2 {
                    self.shared.spread.ring(member.id);
                }
            }
            Event::Lost(_) => self.look(),
            Event::Message { .. } | Event::Broadcast { .. } => return replica.node().map(drop),
            _ => {}
        }
        replica.stir();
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
