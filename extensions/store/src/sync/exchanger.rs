//! [`Exchanger`]: decides when, and with which peer, a replica runs an anti-entropy exchange
//! (PROTOCOL.md §6.4.3).
//!
//! Suppose that C is cut off for a minute, and misses the writes of A and B. The store keeps no
//! hints for it, so exchanges must repair it, and soon. But if every replica of a large store began
//! one with C at once, each would send it the same documents.
//!
//! The invariant is that at most `EXCHANGES_MAX` of these exchanges run at once, each with another
//! peer, and that requested ones cannot starve the periodic one.
//!
//! An exchange begins for one of two reasons:
//!
//! - It is *periodic*: about every `exchange_interval`, with a random peer. This repairs in the end
//!   whatever all other mechanisms have missed.
//! - It is *requested*, and begins after a short random delay. This task requests one with every
//!   replica at the start. When a peer joins, returns or changes its advertisement, about two of
//!   the ready replicas request one, and all that are not ready. Other modules request theirs
//!   through `Spreader`.
//!
//! An exchange that is merely unfinished is requested again at once. After any other failure the
//! peer gets a pause (see `setbacks`), and the exchange is repeated only if it is requested again
//! or drawn.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::DropGuard;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::Receiver;
use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, nanos};
use chinwag::{Event, Member, NodeId, Watch};
use futures_lite::future::or;

use super::discovery::LOOK_AGAIN;
use super::exchange::{Exchange, ExchangeGoal, is_unfinished};
use super::shared::Shared;
use crate::model::limits::EXCHANGES_MAX;
use crate::model::lock;
use crate::replica::{Failure, members};
use crate::roster::replica_set::{LivePeer, ReplicaSet};
use crate::roster::summary::Phase;

/// The task that starts exchanges (full comparisons): periodically with a random peer, and promptly
/// with a peer that has joined, returned or missed a write.
pub(crate) struct Exchanger {
    shared: Arc<Shared>,
    rng: Rng,
    watch: Watch,
    wakeups: Receiver<()>,
    /// The peers with which an exchange is running.
    running: Arc<Mutex<BTreeSet<NodeId>>>,
    /// The time of the next periodic exchange with a random peer. Requested exchanges do not
    /// postpone it, because a failing peer is requested again and again.
    regular_at: Instant,
    /// The latest advertisement of each live replica.
    advertised: BTreeMap<NodeId, Advertisement>,
}

/// The part of a replica's metadata that concerns the store.
#[derive(PartialEq, Eq)]
struct Advertisement {
    entry: String,
    data_center: String,
}

impl Advertisement {
    /// Returns `None` if `member` is not a replica.
    fn of(member: &Member) -> Option<Self> {
        let entry = members::entry(member)?.to_owned();
        Some(Self { entry, data_center: member.data_center().to_owned() })
    }
}

enum Wake {
    Time,
    Request,
    Event(Option<Event>),
}

impl Exchanger {
    pub(crate) fn new(shared: Arc<Shared>, rng: Rng, watch: Watch, wakeups: Receiver<()>) -> Self {
        Self {
            shared,
            rng,
            watch,
            wakeups,
            running: Arc::default(),
            regular_at: Instant::FAR_FUTURE,
            advertised: BTreeMap::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        self.request_all_exchanges();
        let Some(now) = self.now() else { return };
        self.regular_at = now + self.about(self.shared.config.exchange_interval);
        while let Some(peer) = self.wait().await {
            if self.begin(peer).is_err() {
                return;
            }
        }
    }

    /// Requests an exchange with every live replica. Called at the start and after membership
    /// events were lost, when the local replica may have missed any write.
    fn request_all_exchanges(&mut self) {
        let Ok(node) = self.shared.replica.node() else { return };
        self.advertised.clear();
        for member in node.members().members() {
            if self.note_advertisement(member) {
                self.shared.spread.request_exchange(member.id);
            }
        }
    }

    /// Spawns a task that runs an exchange with `peer`, concurrently with other exchanges
    /// (PROTOCOL.md §6.4.3).
    fn begin(&self, peer: NodeId) -> Result<(), Failure> {
        let node = self.shared.replica.node()?;
        lock(&self.running).insert(peer);

        // The guard frees the slot of the exchange, even after a panic.
        let running = self.running.clone();
        let shared = self.shared.clone();
        let slot = DropGuard::new(peer, move |peer| {
            lock(&running).remove(&peer);
            // A requested exchange can start now.
            shared.spread.wake();
        });
        node.spawn(run_exchange(self.shared.clone(), peer, slot));
        Ok(())
    }

    /// Waits until an exchange should start, and returns its peer. Returns `None` once the node has
    /// ended or the store is closed.
    async fn wait(&mut self) -> Option<NodeId> {
        let mut due_at = Instant::FAR_FUTURE;
        let mut is_due = self.is_due();
        loop {
            if std::mem::take(&mut is_due) {
                due_at = due_at.min(self.draw_start()?);
            }

            // At `EXCHANGES_MAX`, suspend the periodic timer. A finishing exchange wakes this loop.
            let regular_at = if self.has_room() { self.regular_at } else { Instant::FAR_FUTURE };
            let sleep = self.shared.replica.node().ok()?.sleep_until(due_at.min(regular_at));
            let time = async {
                sleep.await;
                Wake::Time
            };
            let request = async {
                // `Shared` owns the sender, so the channel never closes.
                let _ = self.wakeups.recv().await;
                Wake::Request
            };
            let event = async { Wake::Event(self.watch.next().await) };

            match or(event, or(time, request)).await {
                Wake::Time => {
                    due_at = Instant::FAR_FUTURE;
                    let now = self.now()?;
                    if let Some(peer) = self.next(now) {
                        return Some(peer);
                    }
                }
                Wake::Request => is_due = self.is_due(),
                Wake::Event(event) => {
                    self.hear(&event?).ok()?;
                    is_due = self.is_due();
                }
            }
        }
    }

    /// Draws the time at which a requested exchange starts. Returns `None` once the node has ended
    /// or the store is closed.
    fn draw_start(&mut self) -> Option<Instant> {
        let now = self.now()?;
        let mut delay = (self.shared.config.exchange_interval / SOONER).min(SOON_MAX);

        // Reads, writes or a ballot may wait for this exchange.
        let is_urgent = !self.shared.readiness.wanted().is_empty();
        if is_urgent {
            delay = delay.min(LOOK_AGAIN);
        }

        // The delay is random, because all replicas notice a new peer at the same time.
        Some(now + self.about(delay))
    }

    fn now(&self) -> Option<Instant> {
        Some(self.shared.replica.node().ok()?.now().mono)
    }

    fn has_room(&self) -> bool {
        lock(&self.running).len() < EXCHANGES_MAX
    }

    /// Returns the peers with which no exchange may start now, because one is running or has just
    /// failed. While the local replica catches up, it also holds back the peers in other data
    /// centres, as long as an exchange with a healthy local voter is running or requested
    /// (PROTOCOL.md §6.4.6).
    fn held_back(&self) -> BTreeSet<NodeId> {
        let replica = &self.shared.replica;
        let now = replica.runtime().now().mono;
        let mut held = lock(&self.running).clone();
        held.extend(lock(&self.shared.setbacks).paused(now));
        // A ready replica lacks few documents, so the distance of its peer does not matter.
        if replica.standing.summary().phase == Phase::Ready {
            return held;
        }

        let sick = self.shared.sick_peers();
        let far = |replicas: &ReplicaSet<'_>| {
            let is_near = |peer: &LivePeer<'_>| peer.data_center == replicas.data_center;
            let is_busy = |id| held.contains(&id) || self.shared.spread.is_requested(id);
            let mut healthy = replicas.voting_peers().filter(|peer| !sick.contains(&peer.id));
            // No local voter is about to supply the documents, so they must come from another data
            // centre.
            if !healthy.any(|peer| is_near(peer) && is_busy(peer.id)) {
                return Vec::new();
            }

            let far = replicas.peers.iter().filter(|peer| !is_near(peer));
            far.map(|peer| peer.id).collect::<Vec<_>>()
        };
        let far = replica.standing.replicas(far).unwrap_or_default();
        held.extend(far);
        held
    }

    /// Returns whether a requested exchange can start now, within `EXCHANGES_MAX`.
    fn is_due(&self) -> bool {
        self.has_room() && self.shared.spread.is_due(&self.held_back())
    }

    /// Picks the peer for the next exchange: a random one if the periodic exchange is due, and
    /// otherwise a requested one. Returns `None` if there is none, or `EXCHANGES_MAX` are running.
    fn next(&mut self, now: Instant) -> Option<NodeId> {
        if !self.has_room() {
            return None;
        }

        let held = self.held_back();
        let mut drawn = None;
        if now >= self.regular_at {
            self.regular_at = now + self.about(self.shared.config.exchange_interval);
            drawn = self.draw(&held);
        }
        drawn.or_else(|| self.shared.spread.next_due(&held))
    }

    /// Handles a membership event: may request an exchange with a replica that has joined,
    /// recovered or changed its advertisement, and wakes waiting tasks. Fails if the node has ended
    /// or the store is closed.
    fn hear(&mut self, event: &Event) -> Result<(), Failure> {
        match event {
            Event::Joined(member) | Event::Recovered(member) => {
                self.note_advertisement(member);
                if members::is_replica(member) {
                    self.maybe_request_exchange(member.id);
                }
            }
            // Other metadata is no sign of a missed write, and an exchange would copy the documents
            // that are still on the link a second time.
            Event::Updated(member) if self.note_advertisement(member) => {
                self.maybe_request_exchange(member.id);
            }
            Event::Died(member) | Event::Left(member) => {
                self.advertised.remove(&member.id);
            }
            // The lost events may have said that any replica has joined or returned.
            Event::Lost(_) => self.request_all_exchanges(),
            // Users' messages do not change the replicas, so they wake no task.
            Event::Message { .. } | Event::Broadcast { .. } => {
                return self.shared.replica.node().map(drop);
            }
            _ => {}
        }

        self.shared.replica.standing.notify_change();
        self.shared.replica.node().map(drop)
    }

    /// Records the advertisement of `member`. Returns whether it is a replica whose advertisement
    /// is new or has changed.
    fn note_advertisement(&mut self, member: &Member) -> bool {
        let before = self.advertised.remove(&member.id);
        let Some(now) = Advertisement::of(member) else { return false };

        let is_new = before.as_ref() != Some(&now);
        self.advertised.insert(member.id, now);
        is_new
    }

    /// Requests an exchange with `peer` on about two of the ready replicas, whatever the cluster's
    /// size, so that a returning peer is not sent the same documents by all of them.
    fn maybe_request_exchange(&mut self, peer: NodeId) {
        let standing = &self.shared.replica.standing;
        let others = standing.peers().len().max(1);
        // A replica that is not ready always asks, because it may need this peer to catch up.
        if !standing.is_ready() || self.rng.index(others) < 2 {
            self.shared.spread.request_exchange(peer);
        }
    }

    /// Returns a random live peer that is not in `running`.
    fn draw(&mut self, running: &BTreeSet<NodeId>) -> Option<NodeId> {
        let mut peers = self.shared.replica.standing.peers();
        peers.retain(|peer| !running.contains(peer));
        if peers.is_empty() { None } else { Some(peers[self.rng.index(peers.len())]) }
    }

    /// Returns a random duration between 0.5 and 1.5 times `time`.
    fn about(&mut self, time: Duration) -> Duration {
        let nanos = nanos(time).min(u64::MAX / 2);
        Duration::from_nanos(nanos / 2 + self.rng.below_u64(nanos.max(1)))
    }
}

/// Releases the storage when the node ends and drops this task, even if the user still holds a
/// handle to the store.
impl Drop for Exchanger {
    fn drop(&mut self) {
        self.shared.replica.release();
    }
}

/// Runs an exchange with `peer`, during which it holds the guard `slot`. If a failure needs a
/// pause, waits it out and wakes the `Exchanger`.
async fn run_exchange(shared: Arc<Shared>, peer: NodeId, slot: impl Send) {
    let runtime = shared.replica.runtime();
    let Err(status) = Exchange::run(&shared, peer, ExchangeGoal::Equalise).await else {
        shared.replica.counters().exchanges += 1;
        lock(&shared.setbacks).clear(peer);
        return;
    };

    shared.replica.counters().exchanges_failed += 1;
    if is_unfinished(&status) {
        // The exchange has reached one of its limits, or the peer has lost its vote or its
        // storage, or does not know this replica yet. None of these needs a pause.
        lock(&shared.setbacks).clear(peer);
        shared.spread.request_exchange(peer);
        return;
    }

    let now = runtime.now().mono;
    let live = shared.replica.standing.peers();
    lock(&shared.setbacks).retain(&live);
    let until = lock(&shared.setbacks).note_failure(peer, now);

    // The pause must not occupy one of the `EXCHANGES_MAX` slots.
    drop(slot);
    runtime.sleep_until(until).await;
    shared.spread.wake();
}

/// The divisor of `exchange_interval` that gives the mean delay before a requested exchange starts.
const SOONER: u32 = 100;

/// The upper limit of the mean delay before a requested exchange starts. The actual delay varies by
/// 50% either way.
const SOON_MAX: Duration = Duration::from_millis(100);
