//! [`Spreader`]: background replication of writes to the replicas that the writer does not wait for
//! (PROTOCOL.md §6.3.3).
//!
//! Suppose that A writes the key `k` at `Quorum`, and B confirms. The write has succeeded, but C
//! would lack `k` until its next anti-entropy exchange. So A also sends `k` to C in the background.
//! If C is slow or down, that must neither delay A's writes nor fill A's memory.
//!
//! The invariant is that each queued key is either sent, or *shed*: dropped, with an exchange
//! requested in its place. Unlike Cassandra's hints, the queues are only in memory, and no
//! consistency level relies on them.
//!
//! Each peer has a queue of at most `QUEUE_MAX` keys, and one task that sends it in batches. The
//! queue holds no documents. They are read when they are sent, so a key that is written again while
//! it waits is sent once. Keys that do not fit are shed, and so is the whole queue when a batch
//! fails.
//!
//! `Spreader` also holds the set of requested exchanges, which any module may add to and
//! `exchanger` serves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use chinwag::{Code, NodeId, Status};

use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, QUEUE_MAX};
use crate::model::lock;
use crate::replica::disk::queue::Background;
use crate::replica::wire::{ArchivedReplicateReply, Replicate};
use crate::replica::{Failure, Replica};
use crate::sync::misses::{Misses, Sign};
use crate::sync::peers;
use crate::sync::service::StoreService;

/// The least time from one small batch to the next for the same peer. Without it, each write of a
/// sequential writer would cause a call of its own.
const PACE: Duration = Duration::from_millis(2);

/// The number of keys from which a batch is worth a call at once.
const BATCH_MIN: usize = 128;

/// The background replication state: a queue of keys to send to each peer, and the peers with which
/// an exchange (a full comparison) is requested.
pub(crate) struct Spreader {
    queues: Mutex<BTreeMap<NodeId, SendQueue>>,
    /// No other lock is taken while this one is held.
    misses: Mutex<Misses>,
    timeout: Duration,
    /// Wakes the task that starts exchanges. The channel holds one signal, so wake-ups coalesce.
    task_waker: Sender<()>,
    due: Mutex<DuePeers>,
}

/// The peers with which an exchange is requested. They are served round-robin after `last`, because
/// a peer whose exchange fails can be requested again at once.
#[derive(Default)]
struct DuePeers {
    peers: BTreeSet<NodeId>,
    last: Option<NodeId>,
}

/// The keyspaces and keys waiting to be sent to one peer. Their documents are read at the time of
/// sending. A queue exists only while a task drains it.
type SendQueue = BTreeSet<(Arc<str>, Key)>;

impl Spreader {
    pub(crate) fn new(timeout: Duration) -> (Self, Receiver<()>) {
        let (task_waker, wakeups) = async_channel::bounded(1);
        let spread = Self {
            queues: Mutex::default(),
            misses: Mutex::new(Misses::new(timeout)),
            timeout,
            task_waker,
            due: Mutex::default(),
        };
        (spread, wakeups)
    }

    /// Locks the record of the writes that remote replicas have not confirmed in time.
    pub(crate) fn misses(&self) -> MutexGuard<'_, Misses> {
        lock(&self.misses)
    }

    /// Queues `keys` for background replication to `peer`, and starts a sending task if none runs.
    /// Keys beyond `QUEUE_MAX` are dropped, and an exchange is requested to repair them.
    pub(crate) fn push(
        self: &Arc<Self>,
        replica: &Arc<Replica>,
        peer: NodeId,
        keyspace: &str,
        keys: impl Iterator<Item = Key>,
    ) {
        let keyspace: Arc<str> = keyspace.into();
        let mut shed = 0;
        let is_new = {
            let mut queues = lock(&self.queues);
            let is_new = !queues.contains_key(&peer);
            let queue = queues.entry(peer).or_default();
            for key in keys {
                if queue.len() < QUEUE_MAX {
                    queue.insert((keyspace.clone(), key));
                } else {
                    shed += 1;
                }
            }

            // An empty queue gets no task, so it must not stay in the map.
            if is_new && queue.is_empty() {
                queues.remove(&peer);
                return;
            }
            is_new
        };

        self.shed(replica, peer, shed);
        if is_new && let Ok(node) = replica.node() {
            let spread = self.clone();
            let replica = replica.clone();
            node.spawn(async move { spread.work(&replica, peer).await });
        }
    }

    /// Counts `count` keys as dropped from background replication, and requests an exchange with
    /// `peer` to repair them. Does nothing if `count` is 0.
    fn shed(&self, replica: &Replica, peer: NodeId, count: usize) {
        if count > 0 {
            replica.counters().shed += count as u64;
            self.request_exchange(peer);
        }
    }

    /// Requests an exchange (a full comparison and repair) with `peer` soon.
    pub(crate) fn request_exchange(&self, peer: NodeId) {
        lock(&self.due).peers.insert(peer);
        self.wake();
    }

    /// Wakes the task that starts exchanges, so that it checks for requested ones.
    pub(crate) fn wake(&self) {
        let _already_woken = self.task_waker.try_send(());
    }

    /// Returns whether an exchange with `peer` is requested and has not started yet.
    pub(crate) fn is_requested(&self, peer: NodeId) -> bool {
        lock(&self.due).peers.contains(&peer)
    }

    /// Returns whether an exchange is requested with any peer that is not in `running`.
    pub(crate) fn is_due(&self, running: &BTreeSet<NodeId>) -> bool {
        lock(&self.due).peers.iter().any(|peer| !running.contains(peer))
    }

    /// Removes and returns the next peer with which an exchange is requested, round-robin, skipping
    /// the peers in `running`.
    pub(crate) fn next_due(&self, running: &BTreeSet<NodeId>) -> Option<NodeId> {
        let mut due = lock(&self.due);
        let idle = || due.peers.iter().copied().filter(|peer| !running.contains(peer));
        let next = idle().find(|peer| Some(*peer) > due.last).or_else(|| idle().next())?;
        due.peers.remove(&next);
        due.last = Some(next);
        Some(next)
    }

    /// Sends the queue of `peer` in batches until it is empty. If a batch fails, drops the queue
    /// and requests an exchange instead.
    async fn work(&self, replica: &Replica, peer: NodeId) {
        let background = replica.disk.queue.background();
        while let Some((keyspace, keys)) = self.next_batch(peer) {
            // The task pauses only after a batch that has emptied the queue. So the batches of
            // several keyspaces share one pause.
            let is_last = lock(&self.queues).get(&peer).is_none_or(SendQueue::is_empty);
            let count = keys.len();
            let begun = replica.runtime().now().mono;

            match self.send(replica, peer, &keyspace, keys, &background).await {
                Ok(()) => replica.counters().spread += count as u64,
                Err(_) => {
                    self.misses().note_batch(peer, Sign::Failed);
                    let left = lock(&self.queues).remove(&peer).map_or(0, |queue| queue.len());
                    self.shed(replica, peer, count + left);
                    return;
                }
            }

            let waiting = lock(&self.queues).get(&peer).map_or(0, SendQueue::len);
            // After a small batch, the pause lets further keys gather for the next call.
            if is_last && count.max(waiting) < BATCH_MIN {
                replica.runtime().sleep_until(begun + PACE).await;
            }
        }
    }

    /// Takes up to `BATCH_MAX` keys of one keyspace from the queue of `peer`. If the queue is
    /// empty, removes it and returns `None`.
    fn next_batch(&self, peer: NodeId) -> Option<(Arc<str>, Vec<Key>)> {
        let mut queues = lock(&self.queues);
        let keys = queues.get_mut(&peer)?;
        let Some((keyspace, _)) = keys.first().cloned() else {
            queues.remove(&peer);
            return None;
        };

        let mut batch = Vec::new();
        while batch.len() < BATCH_MAX && keys.first().is_some_and(|(name, _)| *name == keyspace) {
            batch.extend(keys.pop_first().map(|(_, key)| key));
        }
        Some((keyspace, batch))
    }

    async fn send(
        &self,
        replica: &Replica,
        peer: NodeId,
        keyspace: &str,
        mut keys: Vec<Key>,
        background: &Background<'_>,
    ) -> Result<(), Status> {
        let mut is_again = false;
        let mut token = None;
        let is_resend = self.misses().take_resend(peer);
        while !keys.is_empty() {
            let node = replica.node()?;
            let freshness = replica.standing.freshness(token)?;
            let summary = replica.standing.summary();
            let part = &keys[..keys.len().min(background.batch_max())];
            let got = replica.get_some(keyspace, part).await.map_err(Failure::Storage)?;
            let documents = replica.docs(&got)?;
            let message = Replicate { freshness, keyspace: keyspace.to_owned(), documents };

            let client = node.client::<StoreService>(peer).timeout(self.timeout);
            // Drop the handle, so that waiting for the reply does not keep the node alive.
            drop(node);

            let begun = replica.runtime().now().mono;
            let sent = background.timed(got.len(), peers::send(&client, &message, summary));
            match *sent.await?.body {
                ArchivedReplicateReply::Kept { .. } => {
                    // The peer had already begun to store a repeated write, so that answer would
                    // make it seem quicker than it is.
                    if !is_resend {
                        let time = replica.runtime().now().mono.since(begun);
                        self.misses().note_batch(peer, Sign::Answered(time));
                    }

                    keys.drain(..got.len());
                    is_again = false;
                }
                // A purge happened meanwhile. Read the documents again, and retry once.
                ArchivedReplicateReply::Stale { token: ref given } if !is_again => {
                    is_again = true;
                    token = Some(given.check());
                }
                // The peer has refused documents, has no room for the keyspace, or has found the
                // message stale again.
                _ => return Err(Status::new(Code::AppError, "it was not taken")),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A peer whose exchanges fail is requested again at once, but must not starve other peers
    /// (PROTOCOL.md §6.4.3).
    #[test]
    fn those_that_are_due_take_turns() {
        let (spread, _wakeups) = Spreader::new(Duration::ZERO);
        let peers = [1, 2, 3].map(NodeId::new);
        peers.iter().for_each(|peer| spread.request_exchange(*peer));
        let next = || {
            let peer = spread.next_due(&BTreeSet::new()).expect("all are due");
            spread.request_exchange(peer);
            peer
        };
        assert_eq!([(); 6].map(|()| next()), [peers[0], peers[1], peers[2]].repeat(2)[..]);
        assert_eq!(spread.next_due(&BTreeSet::from([peers[0]])), Some(peers[1]), "one is asked");
    }
}
