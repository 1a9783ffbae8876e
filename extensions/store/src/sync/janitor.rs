//! [`Janitor`]: purges tombstones once all are past them (docs/protocol.md §6.5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::protocol::time::{Instant, Now, WallTime, nanos};
use chinwag::{NodeId, Status, Timestamp};
use futures_util::future::join_all;

use crate::model::config::Config;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, ROSTER_MAX};
use crate::replica::wire::{ArchivedTicket, Confirm, Named, OriginClaim, Purge, ReadTurn};
use crate::replica::{Failure, Replica};
use crate::sync::service::StoreService;

/// What the replica with the lowest id does.
pub(crate) struct Janitor {
    replica: Arc<Replica>,
    config: Config,
    /// Nodes that have spoken to others and not to this replica, and since when it knows that: they
    /// hold back purges as those that are away do.
    named: BTreeMap<NodeId, Instant>,
}

/// Tombstones that are old enough, of one keyspace.
struct Candidates {
    keyspace: String,
    tombstones: Vec<(Key, Version)>,
}

/// What a node that has confirmed says.
struct Confirmed {
    turn: ReadTurn,
    /// The nodes that have spoken to it, without those that have left since.
    names: Vec<NodeId>,
}

/// Why nothing was purged this time.
enum NotNow {
    /// Somebody is away who may come back with an older document.
    Away,
    /// Somebody has not confirmed.
    Refused,
    Failed,
}

impl Janitor {
    pub(crate) const fn new(replica: Arc<Replica>, config: Config) -> Self {
        Self { replica, config, named: BTreeMap::new() }
    }

    /// One round: of each keyspace batch after batch, since deletes may come faster than one batch
    /// a round; but one alone once the round has taken as long as the time between two.
    pub(crate) async fn round(&mut self) -> Result<(), Failure> {
        let mut now = self.look()?;
        let until = now.mono + self.config.purge_interval;
        let age = nanos(self.config.purge_after);
        let before = Timestamp::at(WallTime::from_nanos(now.wall.as_nanos().saturating_sub(age)));
        for keyspace in self.replica.keyspaces() {
            let mut has_more = true;
            while has_more && self.is_first() {
                let candidates = self.candidates(&keyspace, before);
                if candidates.tombstones.is_empty() {
                    break;
                }
                has_more = candidates.tombstones.len() == BATCH_MAX && now.mono < until;
                // The next round tries again, by what is known then.
                if self.purge(&candidates, now.mono).await.is_err() {
                    self.replica.counters.purges_failed.add(1);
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
    fn candidates(&self, keyspace: &str, before: Timestamp) -> Candidates {
        let tombstones = self.replica.index(keyspace, |index| {
            let oldest = index.oldest_tombstones(BATCH_MAX);
            let old = oldest.take_while(|(version, _)| version.stamp <= before);
            old.map(|(version, key)| (key.clone(), *version)).collect()
        });
        Candidates { keyspace: keyspace.to_owned(), tombstones }
    }

    /// Has all confirm, and then all purge.
    async fn purge(&mut self, candidates: &Candidates, now: Instant) -> Result<(), NotNow> {
        let Candidates { keyspace, tombstones } = candidates;
        let horizon = tombstones.iter().map(|(_, version)| version.stamp).max().unwrap_or_default();
        let without = self.without(now)?;
        // This replica confirms as all others do: it holds them durably, and its later turns are
        // past them.
        let proposal = self.replica.roster().proposed(&without, horizon);
        let is_absent = |node| without.contains(&node);
        let accepted =
            self.replica.amend(|roster| roster.accept(&proposal, horizon, is_absent)).await;
        if !accepted.map_err(|_| NotNow::Failed)? {
            return Err(NotNow::Refused);
        }
        let mut turns = BTreeMap::from([(self.replica.me, self.own_turn()?)]);
        // Whoever turns up in a roster is asked, too, until nobody new does. Rosters are bounded,
        // so this ends.
        loop {
            let ask = self.required(&without).into_iter().filter(|node| !turns.contains_key(node));
            let ask: Vec<NodeId> = ask.collect();
            if ask.is_empty() {
                break;
            }
            let names = named(tombstones);
            let without =
                proposal.iter().map(|(node, absence)| (node.get(), (*absence).into())).collect();
            let message = Confirm {
                origin: own_origin(&self.replica)?,
                keyspace: keyspace.clone(),
                tombstones: names,
                without,
            };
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
    fn without(&self, now: Instant) -> Result<Vec<NodeId>, NotNow> {
        if self.named.values().any(|since| now.since(*since) < self.config.forget_after) {
            return Err(NotNow::Away);
        }
        let without = self.replica.census(|census, now, roster| census.purged_without(now, roster));
        without.map_err(|_| NotNow::Failed)?.ok_or(NotNow::Away)
    }

    /// All nodes that must confirm, this one apart: the roster, and replicas that have not spoken
    /// to this one yet.
    fn required(&self, without: &[NodeId]) -> BTreeSet<NodeId> {
        let roster = self.replica.roster();
        let all = roster.members.keys().copied().chain(self.replica.peers());
        all.filter(|node| !without.contains(node)).collect()
    }

    /// Asks one node. What it says, if it holds all of it.
    async fn confirm(&self, node: NodeId, message: &Confirm) -> Result<Confirmed, NotNow> {
        let client = self.replica.node().map_err(|_| NotNow::Failed)?.client::<StoreService>(node);
        let client = client.timeout(self.config.timeout);
        let asked = client.request::<Confirm>(message).send().await;
        let mut reply = asked.map_err(|_| NotNow::Failed)?;
        let ticket = reply.body.stale.as_ref().map(ArchivedTicket::check);
        if let Some(ticket) = ticket {
            // The same tombstones: one that was purged meanwhile brings nothing back.
            let origin = self.replica.origin(Some(ticket)).map_err(|_| NotNow::Failed)?;
            let again = Confirm { origin, ..message.clone() };
            reply = client.request::<Confirm>(&again).send().await.map_err(|_| NotNow::Failed)?;
        }
        let confirmed = &reply.body;
        let heard = self.replica.listen(node, &confirmed.roster, &reply.headers).await;
        let heard = heard.map_err(|_| NotNow::Failed)?;
        let staying = heard.members.keys().filter(|node| !heard.left.contains(node));
        let names = staying.copied().collect();
        let absence = self.replica.roster().absence(node);
        if !confirmed.is_held || absence.generation > heard.cleansed {
            return Err(NotNow::Refused);
        }
        Ok(Confirmed { turn: confirmed.origin.turn.of_answer(), names })
    }

    /// Notes which nodes have spoken to another replica. Those that are not in the roster of this
    /// one hold this purge back.
    fn name(&mut self, names: Vec<NodeId>, now: Instant) -> Result<(), NotNow> {
        let roster = self.replica.roster();
        let is_new = |node: &NodeId| {
            *node != self.replica.me
                && !roster.members.contains_key(node)
                && !self.named.contains_key(node)
        };
        let new: Vec<NodeId> = names.into_iter().filter(is_new).collect();
        if new.is_empty() {
            return Ok(());
        }
        let room = ROSTER_MAX.saturating_sub(self.named.len());
        self.named.extend(new.into_iter().take(room).map(|node| (node, now)));
        Err(NotNow::Away)
    }

    fn own_turn(&self) -> Result<ReadTurn, NotNow> {
        self.replica.turn().map_err(|_| NotNow::Failed)
    }

    /// All have confirmed: this replica forgets, and so does every other that hears of it. One that
    /// does not is asked again when its tombstone has come back by an exchange.
    async fn forget(
        &self,
        keyspace: &str,
        tombstones: &[(Key, Version)],
        turns: &BTreeMap<NodeId, ReadTurn>,
    ) -> Result<(), NotNow> {
        let message = Purge {
            keyspace: keyspace.to_owned(),
            tombstones: named(tombstones),
            turns: turns.iter().map(|(node, turn)| (node.get(), (*turn).into())).collect(),
        };
        let node = self.replica.node().map_err(|_| NotNow::Failed)?;
        let others = turns.keys().filter(|node| **node != self.replica.me);
        let notified = join_all(others.map(|&other| {
            let client = node.client::<StoreService>(other).timeout(self.config.timeout);
            let message = &message;
            async move { client.call(message).await }
        }));
        let failed = notified.await.into_iter().filter_map(Result::err).collect::<Vec<Status>>();
        let turns = turns.iter().map(|(node, turn)| (*node, *turn)).collect();
        let purged = self.replica.purge(keyspace, tombstones.to_vec(), turns).await;
        match purged {
            Ok(Some(_)) if failed.is_empty() => Ok(()),
            _ => Err(NotNow::Failed),
        }
    }
}

fn own_origin(replica: &Replica) -> Result<OriginClaim, NotNow> {
    replica.origin(None).map_err(|_| NotNow::Failed)
}

fn named(tombstones: &[(Key, Version)]) -> Vec<Named> {
    tombstones.iter().map(|(key, version)| Named::new(key, Some(*version))).collect()
}
