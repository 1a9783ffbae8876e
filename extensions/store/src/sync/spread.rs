//! [`Spread`]: writes on their way to replicas that nobody waits for (docs/protocol.md §6.3.3).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use chinwag::{Code, NodeId, Status};

use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, QUEUE_MAX};
use crate::model::lock;
use crate::replica::wire::{ArchivedReplicateReply, Replicate};
use crate::replica::{Failure, Replica};
use crate::sync::peers;
use crate::sync::service::StoreService;

/// A queue of keys for each replica, and who wants an exchange soon.
pub(crate) struct Spread {
    queues: Mutex<BTreeMap<NodeId, Queue>>,
    timeout: Duration,
    /// Rings for an exchange. One that rings already is enough.
    bell: Sender<()>,
    due: Mutex<Due>,
}

/// Who wants an exchange. They take turns: one that fails is due again at once.
#[derive(Default)]
struct Due {
    peers: BTreeSet<NodeId>,
    last: Option<NodeId>,
}

/// Keys that a replica is to be sent; what is sent is what is stored then. A queue is there while a
/// task works on it.
type Queue = BTreeSet<(Arc<str>, Key)>;

impl Spread {
    pub(crate) fn new(timeout: Duration) -> (Self, Receiver<()>) {
        let (bell, rings) = async_channel::bounded(1);
        (Self { queues: Mutex::default(), timeout, bell, due: Mutex::default() }, rings)
    }

    /// Sends these keys to `peer`, soon.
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
            if is_new && queue.is_empty() {
                queues.remove(&peer);
                return;
            }
            is_new
        };
        self.shed(replica, peer, shed);
        if is_new && let Ok(node) = replica.node() {
            let (spread, replica) = (self.clone(), replica.clone());
            node.spawn(async move { spread.work(&replica, peer).await });
        }
    }

    /// What was not sent is left to an exchange.
    fn shed(&self, replica: &Replica, peer: NodeId, count: usize) {
        if count > 0 {
            replica.counters().shed += count as u64;
            self.ring(peer);
        }
    }

    /// Asks for an exchange with `peer`.
    pub(crate) fn ring(&self, peer: NodeId) {
        lock(&self.due).peers.insert(peer);
        self.wake();
    }

    /// Has whoever begins exchanges look at what is due.
    pub(crate) fn wake(&self) {
        let _rings_already = self.bell.try_send(());
    }

    /// Whether somebody wants an exchange with `peer`.
    pub(crate) fn is_rung(&self, peer: NodeId) -> bool {
        lock(&self.due).peers.contains(&peer)
    }

    /// Whether somebody wants an exchange with a replica other than `running`.
    pub(crate) fn is_due(&self, running: &BTreeSet<NodeId>) -> bool {
        lock(&self.due).peers.iter().any(|peer| !running.contains(peer))
    }

    /// A replica other than `running` with which somebody wants an exchange; it is due no more.
    pub(crate) fn next_due(&self, running: &BTreeSet<NodeId>) -> Option<NodeId> {
        let mut due = lock(&self.due);
        let idle = || due.peers.iter().copied().filter(|peer| !running.contains(peer));
        let next = idle().find(|peer| Some(*peer) > due.last).or_else(|| idle().next())?;
        due.peers.remove(&next);
        due.last = Some(next);
        Some(next)
    }

    /// Sends batch after batch until nothing waits, or one could not be sent.
    async fn work(&self, replica: &Replica, peer: NodeId) {
        while let Some((keyspace, keys)) = self.next_batch(peer) {
            let count = keys.len();
            match self.send(replica, peer, &keyspace, keys).await {
                Ok(()) => replica.counters().spread += count as u64,
                Err(_) => {
                    let left = lock(&self.queues).remove(&peer).map_or(0, |queue| queue.len());
                    return self.shed(replica, peer, count + left);
                }
            }
        }
    }

    /// Keys of one keyspace; `None` if nothing waits, and the queue is gone then.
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
    ) -> Result<(), Status> {
        let (mut is_again, mut ticket) = (false, None);
        while !keys.is_empty() {
            let node = replica.node()?;
            let (origin, badge) = (replica.origin(ticket)?, replica.badge());
            let got = replica.get_some(keyspace, &keys).await.map_err(Failure::Storage)?;
            let documents = replica.docs(&got)?;
            let message = Replicate { origin, keyspace: keyspace.to_owned(), documents };
            let client = node.client::<StoreService>(peer).timeout(self.timeout);
            // Whoever waits on a connection for the answer must not keep the node.
            drop(node);
            match *peers::send(&client, &message, badge).await?.body {
                ArchivedReplicateReply::Kept { .. } => {
                    keys.drain(..got.len());
                    is_again = false;
                }
                // A purge came between: once more with what is held now.
                ArchivedReplicateReply::Stale { ticket: ref given } if !is_again => {
                    (is_again, ticket) = (true, Some(given.check()));
                }
                _ => return Err(Status::new(Code::AppError, "it was not taken")),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// docs/protocol.md §6.4.3: a replica whose exchanges fail is due again at once, and holds up
    /// no other one.
    #[test]
    fn those_that_are_due_take_turns() {
        let (spread, _rings) = Spread::new(Duration::ZERO);
        let peers = [1, 2, 3].map(NodeId::new);
        peers.iter().for_each(|peer| spread.ring(*peer));
        let next = || {
            let peer = spread.next_due(&BTreeSet::new()).expect("all are due");
            spread.ring(peer);
            peer
        };
        assert_eq!([(); 6].map(|()| next()), [peers[0], peers[1], peers[2]].repeat(2)[..]);
        assert_eq!(spread.next_due(&BTreeSet::from([peers[0]])), Some(peers[1]), "one is asked");
    }
}
