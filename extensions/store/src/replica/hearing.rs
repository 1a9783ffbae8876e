//! What other replicas say of themselves and of others (docs/protocol.md §6.5.8).

use std::collections::BTreeSet;

use chinwag::protocol::time::{WallTime, nanos};
use chinwag::{Headers, NodeId, Status, Timestamp};

use super::{Failure, Replica};
use crate::model::limits::{CLOCK_LAST, GENERATION_MAX};
use crate::model::lock;
use crate::replica::error::WriteError;
use crate::replica::wire::Ticket;
use crate::roster::claims::Bounds;
use crate::roster::phase::Phase;
use crate::roster::{ArchivedRosterClaim, Change, PeerRoster, Roster, RosterClaim, phase};
use crate::storage::any::StorageError;

impl Replica {
    /// Returns what this replica says of itself: its roster, and the header that goes with it.
    pub(crate) fn statement(&self) -> Result<(RosterClaim, Vec<u8>), Failure> {
        let roster = self.roster();
        let header = phase::header(self.phase(), self.is_empty(), &roster.waiting());
        Ok((roster.to_claim(self.node()?.now().wall), header))
    }

    /// Takes in what `peer` has said to this replica of itself, which makes it known here
    /// (docs/protocol.md §6.1.4).
    pub(crate) async fn listen(
        &self,
        peer: NodeId,
        claim: &ArchivedRosterClaim,
        headers: &Headers,
    ) -> Result<PeerRoster, Status> {
        let now = self.node()?.now();
        // In any case: a replica with a wrong clock may refuse all else, and learns why.
        lock(&self.votes).hear_clock(peer, now.mono, claim.wall.for_vote());
        let mut heard = self.checked(claim.check(&Bounds::at(now.wall)))?;
        heard.removed = headers.get(phase::HEADER).map(|it| phase::removed(it, &heard.left));
        let stated = Phase::parse(headers.get(phase::HEADER).unwrap_or_default());
        if stated != Phase::Voting || !self.roster().members.contains_key(&peer) {
            lock(&self.votes).hear_newcomer(peer);
        }
        self.must_meet(peer).await?;
        self.hear(peer, heard.clone()).await?;
        if headers.get(phase::HEADER).is_some_and(phase::is_blank) {
            self.note_blank(peer);
        }
        Ok(heard)
    }

    /// What `peer` says about others is its vote, and no more.
    async fn hear(&self, peer: NodeId, heard: PeerRoster) -> Result<(), Failure> {
        let now = self.node()?.now().mono;
        let peers = self.peers();
        // The votes learn from the census who is away.
        self.census(|_, _, _| ())?;
        let named: Vec<NodeId> = heard.members.keys().copied().collect();
        // Whatever the peer says, half of all generations are left for purges without it.
        let cleansed = heard.cleansed.min(GENERATION_MAX / 2);
        let is_early = {
            let mut votes = lock(&self.votes);
            votes.retain(&peers);
            votes.hear(peer, heard);
            // Perhaps most of the others are not known yet, and a few would decide alone.
            now.since(votes.first_heard(now)) < self.config.exchange_interval
        };
        if is_early && (self.phase() != Phase::Voting || !self.has_heard_all(&self.node()?)) {
            return Ok(());
        }
        let amended = self.amend(|roster| {
            let voters = self.voters(roster, &peers);
            // More than half of those that have a say about `node`.
            let majority = |node| (voters.len() - usize::from(voters.contains(&node))) / 2 + 1;
            // One may have come back while the roster was being saved for another reason.
            let live = self.peers();
            for node in named.into_iter().filter(|node| *node != self.me) {
                let votes = lock(&self.votes);
                let (naming, change) = (votes.naming(node), votes.departure(node, &voters, roster));
                drop(votes);
                if !is_early && naming >= majority(node) {
                    roster.add(node, |node| self.is_live(node));
                }
                if let Some(change) = change.filter(|_| !live.contains(&node)) {
                    roster.record(node, change);
                }
            }
            // A voter takes in leaves as soon as it has heard every live replica, so that it knows
            // of those that it has missed before the next change (§6.3.8).
            if is_early {
                return;
            }
            // The next purge without the peer has another generation than this one.
            if let Some(standing) = roster.members.get_mut(&peer) {
                standing.absence.generation = standing.absence.generation.max(cleansed);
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

    /// Those whose votes count (docs/protocol.md §6.5.8).
    fn voters(&self, roster: &Roster, peers: &[NodeId]) -> BTreeSet<NodeId> {
        let mut voters: BTreeSet<NodeId> = roster.members.keys().chain(peers).copied().collect();
        let _closed = self.census(|census, now, _| {
            voters.retain(|node| peers.contains(node) || !census.is_gone(now, roster, *node));
        });
        voters
    }

    /// Remembers that a node has left (docs/protocol.md §6.5.5). If the storage fails, it counts as
    /// one that is away.
    pub(crate) async fn note_left(&self, node: NodeId) -> Result<(), StorageError> {
        // Only `amend` sees a node whose entry is still being saved.
        self.amend(|roster| roster.record(node, Change::Left)).await
    }

    /// Remembers all leaves that the membership holds.
    pub(crate) async fn note_leavers(&self) -> Result<(), Failure> {
        let noted = self.amend(|roster| {
            self.leavers().into_iter().for_each(|node| roster.record(node, Change::Left));
        });
        Ok(noted.await?)
    }

    /// A node is there as a replica: that it had left before is held against it no more.
    pub(crate) fn came_back(&self, node: NodeId) {
        lock(&self.votes).came_back(node);
    }

    /// Whether this node's wall clock is wrong, by its own reading or by the clocks of most other
    /// replicas (docs/protocol.md §6.2.5).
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
        if !is_wrong {
            self.is_clock_reported.clear();
        } else if self.is_clock_reported.raise() {
            let local = self.me;
            tracing::warn!(target: "chinwag::store", %local, "{}", WriteError::Clock);
        }
        Ok(is_wrong)
    }

    /// The latest stamp of a tombstone that this replica helps to purge: half of its own
    /// `purge_after` ago (docs/protocol.md §6.5.3). Half, since clocks differ.
    pub(crate) fn purged_before(&self) -> Result<Timestamp, Failure> {
        let wall = self.node()?.now().wall.as_nanos();
        let age = nanos(self.config.purge_after / 2);
        Ok(Timestamp::at(WallTime::from_nanos(wall.saturating_sub(age))))
    }

    /// What is asked now is answered past all purges until now (docs/protocol.md §6.5.2).
    pub(crate) fn ticket(&self) -> Result<Ticket, Failure> {
        let purges = self.purges.load(std::sync::atomic::Ordering::Acquire);
        Ok(Ticket { epoch: self.node()?.epoch().get(), purges })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chinwag::Node;
    use chinwag_sim::{World, check, secs};
    use futures_util::future::join3;

    use super::*;
    use crate::replica::members;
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

    /// docs/protocol.md §6.3.8: that a node had left, as others said before it came back, is not
    /// held against it when it dies.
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

    #[test]
    fn a_leave_is_noted_while_the_roster_entry_is_still_being_saved() {
        check(0..1, |world| async move {
            let (store, nodes) = store_and_others(&world, 1).await;
            let (replica, peer) = (&store.shared.replica, nodes[1].id());
            let saving = replica.saving.lock().await;
            let saved = async { drop(saving) };
            let (met, left, ()) = join3(replica.meet(peer), replica.note_left(peer), saved).await;
            assert!(met.expect("it works") && left.is_ok());
            assert_eq!(replica.roster().waiting(), [peer]);
        });
    }

    #[test]
    fn a_replica_that_is_first_heard_after_its_leave_has_left() {
        check(0..1, |world| async move {
            let (store, nodes) = store_and_others(&world, 2).await;
            let (replica, left, dead) = (&store.shared.replica, nodes[1].id(), nodes[2].id());
            nodes[1].leave().await.expect("in good order");
            nodes[2].abort();
            world.run_for(secs(20)).await;
            for peer in [left, dead] {
                assert!(!replica.is_live(peer) && replica.meet(peer).await.expect("it works"));
            }
            assert_eq!(replica.roster().waiting(), [left]);
        });
    }

    /// docs/protocol.md §6.5.8: who has not spoken to this replica is in its roster once most
    /// others name it, whatever membership shows.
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

    /// docs/protocol.md §6.5.8: replicas that were away for a purge cannot take it back, however
    /// many they are.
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

    /// docs/protocol.md §6.5.8: the next purge without a node has a generation that it is not
    /// cleansed of, and the node cannot use up the generations.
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
}
