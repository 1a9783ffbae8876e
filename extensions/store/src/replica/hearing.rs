//! What other replicas say of themselves, and who is away (docs/store.md §5.5, §5.8).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chinwag::protocol::time::{Instant, WallTime, nanos};
use chinwag::{Node, NodeId, Status, Timestamp};

use super::{Failure, Replica};
use crate::model::config::Config;
use crate::model::limits::{CLOCK_LAST, GENERATION_MAX};
use crate::model::lock;
use crate::replica::error::WriteError;
use crate::replica::members;
use crate::replica::wire::Ticket;
use crate::roster::claims::Bounds;
use crate::roster::{ArchivedRosterClaim, PeerRoster, Roster};
use crate::storage::any::StorageError;

/// The replicas that there are, live or not (docs/store.md §3.8).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expected {
    /// How many, with the local one.
    pub(crate) count: usize,
    /// The others, as far as this replica knows them: first those that are live.
    pub(crate) others: Vec<NodeId>,
}

impl Expected {
    /// `live` and `away` are the others.
    fn new(live: Vec<NodeId>, away: impl Iterator<Item = NodeId>, config: &Config) -> Self {
        let live_count = live.len() + 1;
        let mut others = live;
        others.extend(away);
        let count = match config.replicas {
            Some(fixed) => fixed.max(live_count),
            None => config.replicas_min.max(others.len() + 1),
        };
        // With a fixed count, one that is away may have been replaced.
        others.truncate(count - 1);
        Self { count, others }
    }
}

impl Replica {
    /// Takes in what `peer` has said to this replica of itself, which makes it known here
    /// (docs/store.md §1.4).
    pub(crate) async fn listen(
        &self,
        peer: NodeId,
        claim: &ArchivedRosterClaim,
    ) -> Result<PeerRoster, Status> {
        let now = self.node()?.now();
        // In any case: a replica with a wrong clock may refuse all else, and learns why.
        lock(&self.votes).hear_clock(peer, now.mono, claim.wall.for_vote());
        let heard = self.checked(claim.check(&Bounds::at(now.wall)))?;
        self.must_meet(peer).await?;
        self.hear(peer, heard.clone()).await?;
        Ok(heard)
    }

    /// What `peer` says about others is its vote, and no more.
    async fn hear(&self, peer: NodeId, heard: PeerRoster) -> Result<(), Failure> {
        let now = self.node()?.now().mono;
        let peers = self.peers();
        self.update_away(now)?;
        let named: Vec<NodeId> = heard.members.keys().copied().collect();
        // Whatever the peer says, half of all generations are left for purges without it.
        let cleansed = heard.cleansed.min(GENERATION_MAX / 2);
        let votes = {
            let mut votes = lock(&self.votes);
            votes.retain(&peers);
            votes.hear(peer, heard);
            if now.since(votes.first_heard(now)) < self.config.exchange_interval {
                // Perhaps most of the others are not known yet, and a few would decide alone.
                return Ok(());
            }
            let count = |node: &NodeId| (*node, (votes.naming(*node), votes.leaving(*node)));
            named.iter().map(count).collect::<BTreeMap<_, _>>()
        };
        let amended = self.amend(|roster| {
            // The next purge without the peer has another generation than this one.
            if let Some(standing) = roster.members.get_mut(&peer) {
                standing.absence.generation = standing.absence.generation.max(cleansed);
            }
            let voters = self.voters(roster, &peers);
            // More than half of those that have a say about `node`.
            let majority = |node| (voters.len() - usize::from(voters.contains(&node))) / 2 + 1;
            for (&node, &(naming, leaving)) in &votes {
                let (is_seen, needed) = (peers.contains(&node), majority(node));
                if node != self.me && naming >= needed {
                    roster.add(node, |node| self.is_live(node));
                }
                // Who left before this replica came counts no more here either (§3.8).
                if !is_seen
                    && leaving >= needed
                    && let Some(standing) = roster.members.get_mut(&node)
                {
                    standing.has_left = true;
                }
            }
            let members: Vec<NodeId> = roster.members.keys().copied().collect();
            for node in members.into_iter().chain([self.me]) {
                let needed = majority(node);
                let votes = lock(&self.votes);
                roster.note(node, votes.agreed(node, needed), self.me);
                if node == self.me {
                    // What a few had made this replica believe of itself. Those whom it sends
                    // documents go by what they have noted, so this lets nothing in.
                    let at_most = votes.at_most(node, needed, |_| true);
                    at_most.inspect(|at_most| roster.own.lower(*at_most));
                } else if peers.contains(&node)
                    && let Some(cleansed) = votes.cleansed(node)
                {
                    // A purge without the node has failed if most have not noted it. One of them
                    // must have been asked: a replica that was away, too, has noted nothing anyway.
                    let was_asked =
                        |peer| votes.cleansed(peer) >= Some(roster.absence(peer).generation);
                    if let Some(mut at_most) = votes.at_most(node, needed, |_| true)
                        && let Some(of_witness) = votes.at_most(node, 1, was_asked)
                    {
                        at_most.merge(of_witness);
                        roster.take_back(node, at_most, cleansed);
                    }
                }
            }
            let floor = lock(&self.votes).floor(majority(self.me));
            roster.floor = roster.floor.max(floor).max(roster.own.horizon);
        });
        Ok(amended.await?)
    }

    /// Those whose votes count (docs/store.md §5.8).
    fn voters(&self, roster: &Roster, peers: &[NodeId]) -> BTreeSet<NodeId> {
        let known = roster.members.keys().filter(|node| !self.is_gone_of(roster, **node));
        known.chain(peers).copied().collect()
    }

    /// Whether `node` is no live replica and has left, or is away for `forget_after`, by what this
    /// replica has seen itself.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        self.is_gone_of(&self.roster(), node)
    }

    fn is_gone_of(&self, roster: &Roster, node: NodeId) -> bool {
        let Ok(running) = self.node() else { return false };
        let Some(since) = lock(&self.away).get(&node).copied() else {
            // It is live, or this replica has never met it.
            return !roster.members.contains_key(&node) && !self.is_live(node);
        };
        !roster.has_met(node) || running.now().mono.since(since) >= self.config.forget_after
    }

    /// The replicas that a level counts (docs/store.md §3.8).
    pub(crate) fn expected(&self) -> Result<Expected, Failure> {
        let now = self.node()?.now().mono;
        let mut away = self.update_away(now)?;
        let (live, roster) = (self.peers(), self.roster());
        away.retain(|node, _| roster.members.get(node).is_some_and(|standing| !standing.has_left));
        // As in docs/store.md §5.5: a minority does not forget the majority.
        if live.len() + 1 > away.len() {
            away.retain(|_, time| *time < self.config.forget_after);
        }
        let is_new = |node: &NodeId| {
            *node != self.me && !live.contains(node) && !roster.members.contains_key(node)
        };
        let named = lock(&self.votes).named_by(live.len() / 2 + 1);
        let named: Vec<NodeId> = named.into_iter().filter(is_new).collect();
        Ok(Expected::new(live, away.into_keys().chain(named), &self.config))
    }

    /// Whether this replica can know who counts: each live one has said whom it knows.
    pub(crate) fn has_heard_all(&self, node: &Node) -> bool {
        let peers = self.peers();
        let votes = lock(&self.votes);
        members::has_met_others(node) && peers.iter().all(|peer| votes.has_heard(*peer))
    }

    /// Remembers that a node has left (docs/store.md §5.5). If the storage fails, it counts as one
    /// that is away.
    pub(crate) async fn note_left(&self, node: NodeId) -> Result<(), StorageError> {
        if self.roster().members.get(&node).is_none_or(|standing| standing.has_left) {
            return Ok(());
        }
        let noted = self.amend(|roster| {
            if let Some(standing) = roster.members.get_mut(&node) {
                standing.has_left = true;
            }
        });
        noted.await
    }

    /// A node is there as a replica: that it had left before is held against it no more.
    pub(crate) fn came_back(&self, node: NodeId) {
        lock(&self.votes).came_back(node);
    }

    /// Remembers who has been away for `forget_after`. Otherwise a restart of this replica would
    /// bring those back that are forgotten (docs/store.md §5.5).
    pub(crate) async fn note_lost(&self) -> Result<(), Failure> {
        let away = self.update_away(self.node()?.now().mono)?;
        let noted = self.amend(|roster| {
            for (node, standing) in &mut roster.members {
                let is_long = |time: &Duration| *time >= self.config.forget_after;
                standing.is_lost |= away.get(node).is_some_and(is_long);
            }
        });
        Ok(noted.await?)
    }

    /// Notes who of the roster is no live replica, and gives it, with the time for which this
    /// replica has seen it away: the longest there is if that was once `forget_after`.
    pub(crate) fn update_away(&self, now: Instant) -> Result<BTreeMap<NodeId, Duration>, Failure> {
        let peers = self.node().map(|_| self.peers())?;
        let roster = self.roster();
        let mut away = lock(&self.away);
        let gone = roster.members.keys().filter(|node| !peers.contains(node));
        *away = gone.map(|node| (*node, *away.get(node).unwrap_or(&now))).collect();
        let time = |(node, since): (&NodeId, &Instant)| {
            let is_lost = roster.members[node].is_lost;
            (*node, if is_lost { Duration::MAX } else { now.since(*since) })
        };
        let times: BTreeMap<_, _> = away.iter().map(time).collect();
        drop(away);
        let mut votes = lock(&self.votes);
        times.keys().for_each(|node| votes.went(*node));
        Ok(times)
    }

    /// Whether this node's wall clock is wrong, by its own reading or by the clocks of most other
    /// replicas (docs/store.md §2.5).
    pub(crate) fn is_clock_wrong(&self) -> Result<bool, Failure> {
        let now = self.node()?.now();
        let witnesses = lock(&self.votes).contradicting(now.mono, now.wall);
        let is_wrong = now.wall > CLOCK_LAST
            || match witnesses[..] {
                [] => false,
                // Either clock may be the wrong one. The operator decides by stopping a replica.
                [only] => self.is_live(only),
                _ => true,
            };
        if is_wrong != self.is_clock_reported.swap(is_wrong, Relaxed) && is_wrong {
            let local = self.me;
            tracing::warn!(target: "chinwag::store", %local, "{}", WriteError::Clock);
        }
        Ok(is_wrong)
    }

    /// The latest stamp of a tombstone that this replica helps to purge: half of its own
    /// `purge_after` ago (docs/store.md §5.3). Half, since clocks differ.
    pub(crate) fn purged_before(&self) -> Result<Timestamp, Failure> {
        let wall = self.node()?.now().wall.as_nanos();
        let age = nanos(self.config.purge_after / 2);
        Ok(Timestamp::at(WallTime::from_nanos(wall.saturating_sub(age))))
    }

    /// What is asked now is answered past all purges until now (docs/store.md §5.2).
    pub(crate) fn ticket(&self) -> Result<Ticket, Failure> {
        let purges = self.purges.load(std::sync::atomic::Ordering::Acquire);
        Ok(Ticket { epoch: self.node()?.epoch().get(), purges })
    }
}

#[cfg(test)]
mod tests {
    use chinwag_sim::{World, check, secs};

    use super::*;
    use crate::{MemoryStorage, Store, StoreExtension};

    /// A store on the first of five nodes, of which the next `count` say that they are replicas.
    async fn store_and_others(world: &World, count: usize) -> (Store, Vec<Node>) {
        let nodes = world.cluster(5, |_: &Node| Ok::<(), std::convert::Infallible>(())).await;
        let extension = StoreExtension::new(MemoryStorage::new()).exchange_interval(secs(1));
        let store = nodes[0].add_extension(extension).await.expect("it starts");
        for node in &nodes[1..=count] {
            node.set_metadata_entry(members::ENTRY.0, members::ENTRY.1).expect("there is room");
        }
        world.run_for(secs(2)).await;
        (store, nodes)
    }

    /// docs/store.md §3.8: that a node had left, as others said before it came back, is not held
    /// against it when it dies.
    #[test]
    fn old_news_of_a_leave_is_no_vote() {
        check(0..1, |world| async move {
            let (store, nodes) = store_and_others(&world, 3).await;
            let (replica, dead) = (&store.shared.replica, nodes[4].id());
            assert!(replica.meet(dead).await.expect("it works"));
            let heard = |left: &[NodeId]| PeerRoster {
                members: BTreeMap::from([(dead, crate::roster::Absence::default())]),
                left: left.iter().copied().collect(),
                ..PeerRoster::default()
            };
            for node in &nodes[1..3] {
                replica.hear(node.id(), heard(&[dead])).await.expect("it works");
            }
            // It comes back, and dies.
            replica.came_back(dead);
            world.run_for(secs(2)).await;
            replica.hear(nodes[3].id(), heard(&[])).await.expect("it works");
            assert!(!replica.roster().members[&dead].has_left, "it is away");
            replica.hear(nodes[2].id(), heard(&[dead])).await.expect("it works");
            replica.hear(nodes[1].id(), heard(&[dead])).await.expect("it works");
            assert!(replica.roster().members[&dead].has_left, "most say so now");
        });
    }

    /// docs/store.md §5.8: who has not spoken to this replica is in its roster once most others
    /// name it, whatever membership shows.
    #[test]
    fn a_replica_that_others_have_met_is_named_by_most_of_them() {
        check(0..1, |world| async move {
            let (store, nodes) = store_and_others(&world, 4).await;
            let (replica, third) = (&store.shared.replica, nodes[4].id());
            let heard = || PeerRoster {
                members: BTreeMap::from([(third, crate::roster::Absence::default())]),
                ..PeerRoster::default()
            };
            replica.hear(nodes[1].id(), heard()).await.expect("it works");
            world.run_for(secs(2)).await;
            replica.hear(nodes[1].id(), heard()).await.expect("it works");
            assert!(replica.is_live(third) && !replica.roster().has_met(third), "one of three");
            replica.hear(nodes[2].id(), heard()).await.expect("it works");
            assert!(replica.roster().has_met(third), "two of three");
        });
    }

    /// docs/store.md §5.8: replicas that were away for a purge cannot take it back, however many
    /// they are.
    #[test]
    fn a_purge_is_taken_back_only_if_one_that_was_asked_has_not_noted_it() {
        check(0..1, |world| async move {
            let (store, nodes) = store_and_others(&world, 4).await;
            let replica = &store.shared.replica;
            let [witness, away @ ..] = [1, 2, 3, 4].map(|at| nodes[at].id());
            for node in away {
                assert!(replica.meet(node).await.expect("it works"));
            }
            let horizon = Timestamp::from_raw(9);
            let purge = replica.roster().proposed(&away, horizon);
            let noted = replica.amend(|roster| roster.accept(&purge, horizon, |_| true));
            assert!(noted.await.expect("it works"));
            for (of_witness, generation) in [(purge, 1), (Vec::new(), 0)] {
                let heard = PeerRoster {
                    members: of_witness.into_iter().collect(),
                    ..PeerRoster::default()
                };
                replica.hear(witness, heard).await.expect("it works");
                world.run_for(secs(2)).await;
                for node in away {
                    replica.hear(node, PeerRoster::default()).await.expect("it works");
                }
                assert_eq!(replica.roster().absence(away[0]).generation, generation);
            }
        });
    }

    /// docs/store.md §5.8: the next purge without a node has a generation that it is not cleansed
    /// of, and the node cannot use up the generations.
    #[test]
    fn what_a_node_is_cleansed_of_leaves_room_for_purges() {
        check(0..1, |world| async move {
            let (store, nodes) = store_and_others(&world, 2).await;
            let (replica, peer) = (&store.shared.replica, nodes[1].id());
            assert!(replica.meet(peer).await.expect("it works"));
            for (cleansed, noted) in [(0, 0), (7, 7), (GENERATION_MAX, GENERATION_MAX / 2)] {
                replica
                    .hear(peer, PeerRoster { cleansed, ..PeerRoster::default() })
                    .await
                    .expect("it works");
                assert_eq!(replica.roster().absence(peer).generation, noted);
                world.run_for(secs(2)).await;
            }
        });
    }

    /// docs/store.md §3.8: others that are live, others that are away, what is configured, and how
    /// many replicas there are.
    #[test]
    fn replicas_count_whether_or_not_they_are_live() {
        let rows = [
            (0, 0, None, 1, 1),
            (2, 0, None, 1, 3),
            (0, 2, None, 1, 3),
            (0, 0, None, 3, 3),
            (1, 3, None, 3, 5),
            (0, 0, Some(3), 1, 3),
            (2, 1, Some(3), 1, 3),
            (4, 1, Some(3), 1, 5),
        ];
        for (live, away, replicas, replicas_min, count) in rows {
            let config = Config { replicas, replicas_min, ..Config::default() };
            let live: Vec<NodeId> = (0..live).map(NodeId::new).collect();
            let away = (10..10 + away).map(NodeId::new);
            let expected = Expected::new(live.clone(), away, &config);
            assert_eq!(expected.count, count, "{live:?} {config:?}");
            assert!(expected.others.len() < count && expected.others.starts_with(&live));
        }
    }
}
