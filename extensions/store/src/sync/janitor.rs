//! [`Janitor`]: purges tombstones once all are past them (docs/protocol.md §6.5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::protocol::time::{Instant, Now, WallTime, nanos};
use chinwag::{NodeId, Timestamp};
use futures_util::future::join_all;

use crate::model::document::Version;
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, ROSTER_MAX};
use crate::replica::wire::{ArchivedTicket, Confirm, Named, Purge, ReadTurn};
use crate::replica::{Failure, Replica};
use crate::sync::service::StoreService;

/// What the replica with the lowest id does.
///
/// A step of a purge returns `None` if nothing can be purged this time: a node is away that may
/// come back with an older document, a node has not confirmed, or a call or the storage has failed.
pub(crate) struct Janitor {
    replica: Arc<Replica>,
    /// Nodes that have spoken to others and not to this replica, and since when it knows that: they
    /// hold back purges as those that are away do.
    named: BTreeMap<NodeId, Instant>,
}

/// Tombstones of one keyspace.
type Tombstones = Vec<(Key, Version)>;

/// What a node that has confirmed says.
struct Confirmed {
    turn: ReadTurn,
    /// The nodes that have spoken to it, without those that have left since.
    names: Vec<NodeId>,
}

impl Janitor {
    pub(crate) const fn new(replica: Arc<Replica>) -> Self {
        Self { replica, named: BTreeMap::new() }
    }

    /// Does a round in every purge interval, until the replica ends.
    pub(crate) async fn run(mut self) -> Result<(), Failure> {
        loop {
            let sleep = self.replica.node()?.sleep(self.replica.config.purge_interval);
            sleep.await;
            self.round().await?;
        }
    }

    /// One round: of each keyspace batch after batch, since deletes may come faster than one batch
    /// a round; but one alone once the round has taken as long as the time between two.
    async fn round(&mut self) -> Result<(), Failure> {
        let mut now = self.look()?;
        let until = now.mono + self.replica.config.purge_interval;
        let age = nanos(self.replica.config.purge_after);
        let before = Timestamp::at(WallTime::from_nanos(now.wall.as_nanos().saturating_sub(age)));
        for keyspace in self.replica.keyspaces() {
            let mut has_more = true;
            while has_more && self.is_first() {
                let tombstones = self.candidates(&keyspace, before);
                if tombstones.is_empty() {
                    break;
                }
                has_more = tombstones.len() == BATCH_MAX && now.mono < until;
                // The next round tries again, by what is known then.
                if self.purge(&keyspace, &tombstones, now.mono).await.is_none() {
                    self.replica.counters().purges_failed += 1;
                    has_more = false;
                }
                now = self.look()?;
            }
        }
        Ok(())
    }

    /// Drops the names of others that this replica knows by now.
    fn look(&mut self) -> Result<Now, Failure> {
        let peers = self.replica.peers();
        let now = self.replica.node()?.now();
        let roster = self.replica.roster();
        self.named.retain(|node, _| !roster.members.contains_key(node) && !peers.contains(node));
        Ok(now)
    }

    /// Whether no other live replica has a lower id.
    fn is_first(&self) -> bool {
        self.replica.peers().first().is_none_or(|first| *first > self.replica.me)
    }

    /// The oldest tombstones of a keyspace, if they are from `before`.
    fn candidates(&self, keyspace: &str, before: Timestamp) -> Tombstones {
        self.replica.index(keyspace, |index| {
            let oldest = index.oldest_tombstones(BATCH_MAX);
            let old = oldest.take_while(|(version, _)| version.stamp <= before);
            old.map(|(version, key)| (key.clone(), *version)).collect()
        })
    }

    /// Has all confirm, and then all purge.
    async fn purge(&mut self, keyspace: &str, tombstones: &Tombstones, now: Instant) -> Option<()> {
        let horizon = tombstones.iter().map(|(_, version)| version.stamp).max().unwrap_or_default();
        let without = self.without(now)?;
        // This replica confirms as all others do: it holds them durably, and its later turns are
        // past them.
        let proposal = self.replica.roster().proposed(&without, horizon);
        let is_absent = |node| without.contains(&node);
        let accepted =
            self.replica.amend(|roster| roster.accept(&proposal, horizon, is_absent)).await;
        if !accepted.ok()? {
            return None;
        }
        let mut turns = BTreeMap::from([(self.replica.me, self.replica.turn().ok()?)]);
        // Whoever turns up in a roster is asked, too, until nobody new does. Rosters are bounded,
        // so this ends.
        loop {
            let ask = self.required(&without).into_iter().filter(|node| !turns.contains_key(node));
            let ask: Vec<NodeId> = ask.collect();
            if ask.is_empty() {
                break;
            }
            let without =
                proposal.iter().map(|(node, absence)| (node.get(), (*absence).into())).collect();
            let (origin, keyspace) = (self.replica.origin(None).ok()?, keyspace.to_owned());
            let message = Confirm { origin, keyspace, tombstones: named(tombstones), without };
            let asked = join_all(ask.iter().map(|&node| self.confirm(node, &message))).await;
            for (node, confirmed) in ask.into_iter().zip(asked) {
                let Confirmed { turn, names } = confirmed?;
                turns.insert(node, turn);
                self.name(names, now)?;
            }
        }
        self.forget(keyspace, tombstones, &turns).await
    }

    /// The nodes of the roster that are purged without: none, or those that are forgotten
    /// (docs/protocol.md §6.5.5).
    fn without(&self, now: Instant) -> Option<Vec<NodeId>> {
        if self.named.values().any(|since| now.since(*since) < self.replica.config.forget_after) {
            return None;
        }
        self.replica.census(|census, now, roster| census.purged_without(now, roster)).ok()?
    }

    /// All nodes that must confirm, this one apart: the roster, and replicas that have not spoken
    /// to this one yet.
    fn required(&self, without: &[NodeId]) -> BTreeSet<NodeId> {
        let roster = self.replica.roster();
        let all = roster.members.keys().copied().chain(self.replica.peers());
        all.filter(|node| !without.contains(node)).collect()
    }

    /// Asks one node. What it says, if it holds all of it.
    async fn confirm(&self, node: NodeId, message: &Confirm) -> Option<Confirmed> {
        let client = self.replica.node().ok()?.client::<StoreService>(node);
        let client = client.timeout(self.replica.config.timeout);
        let mut reply = client.request::<Confirm>(message).send().await.ok()?;
        let ticket = reply.body.stale.as_ref().map(ArchivedTicket::check);
        if let Some(ticket) = ticket {
            // The same tombstones: one that was purged meanwhile brings nothing back.
            let origin = self.replica.origin(Some(ticket)).ok()?;
            let again = Confirm { origin, ..message.clone() };
            reply = client.request::<Confirm>(&again).send().await.ok()?;
        }
        let confirmed = &reply.body;
        let heard = self.replica.listen(node, &confirmed.roster, &reply.headers).await.ok()?;
        let staying = heard.members.keys().filter(|node| !heard.left.contains(node));
        let names = staying.copied().collect();
        let absence = self.replica.roster().absence(node);
        if !confirmed.is_held || absence.generation > heard.cleansed {
            return None;
        }
        Some(Confirmed { turn: confirmed.origin.turn.of_answer(), names })
    }

    /// Notes which nodes have spoken to another replica. Those that are not in the roster of this
    /// one hold this purge back.
    fn name(&mut self, names: Vec<NodeId>, now: Instant) -> Option<()> {
        let roster = self.replica.roster();
        let is_new = |node: &NodeId| {
            *node != self.replica.me
                && !roster.members.contains_key(node)
                && !self.named.contains_key(node)
        };
        let new: Vec<NodeId> = names.into_iter().filter(is_new).collect();
        if new.is_empty() {
            return Some(());
        }
        let room = ROSTER_MAX.saturating_sub(self.named.len());
        self.named.extend(new.into_iter().take(room).map(|node| (node, now)));
        None
    }

    /// All have confirmed: this replica forgets, and so does every other that hears of it. One that
    /// does not is asked again when its tombstone has come back by an exchange.
    async fn forget(
        &self,
        keyspace: &str,
        tombstones: &[(Key, Version)],
        turns: &BTreeMap<NodeId, ReadTurn>,
    ) -> Option<()> {
        let message = Purge {
            keyspace: keyspace.to_owned(),
            tombstones: named(tombstones),
            turns: turns.iter().map(|(node, turn)| (node.get(), (*turn).into())).collect(),
        };
        let node = self.replica.node().ok()?;
        let others = turns.keys().filter(|node| **node != self.replica.me);
        let notified = join_all(others.map(|&other| {
            let client = node.client::<StoreService>(other).timeout(self.replica.config.timeout);
            let message = &message;
            async move { client.call(message).await }
        }));
        let are_notified = notified.await.iter().all(Result::is_ok);
        let turns = turns.iter().map(|(node, turn)| (*node, *turn)).collect();
        let purged = self.replica.purge(keyspace, tombstones.to_vec(), turns).await.ok()?;
        (purged.is_some() && are_notified).then_some(())
    }
}

fn named(tombstones: &[(Key, Version)]) -> Vec<Named> {
    tombstones.iter().map(|(key, version)| Named::new(key, Some(*version))).collect()
}
