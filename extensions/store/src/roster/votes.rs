//! [`Votes`]: what the other replicas say that they have noted (docs/protocol.md §6.5.8), and what
//! their clocks read (docs/protocol.md §6.2.5).

use std::collections::{BTreeMap, BTreeSet};

use chinwag::protocol::time::{Instant, WallTime, nanos};
use chinwag::{NodeId, Timestamp};

use crate::model::limits::CLOCK_APART_MAX;
use crate::roster::census::Reported;
use crate::roster::{Absence, Change, PeerRoster, Roster};

/// The latest statement of each live replica. One replica has one vote, whatever it says.
#[derive(Debug, Default)]
pub(crate) struct Votes {
    by_peer: BTreeMap<NodeId, PeerRoster>,
    /// Of each live node: whose statement may be older than its return.
    before: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// What the clock of each read, and when. Apart from the rest, so that a replica whose own
    /// clock is so wrong that it refuses all else that others say still learns why.
    clocks: BTreeMap<NodeId, (Instant, WallTime)>,
    /// When the first statement of this run came.
    first: Option<Instant>,
    /// The replicas that were new or joining, and have been live since.
    newcomers: BTreeSet<NodeId>,
}

impl Votes {
    /// Replaces what `peer` has said.
    pub(crate) fn hear(&mut self, peer: NodeId, heard: PeerRoster) {
        self.before.values_mut().for_each(|peers| _ = peers.remove(&peer));
        self.by_peer.insert(peer, heard);
    }

    /// Notes that `peer` is new or joining. Its roster is fresh, so its word alone removes the
    /// leaver that it replaces. That of a replica that was down may predate a leaver's return.
    pub(crate) fn hear_newcomer(&mut self, peer: NodeId) {
        self.newcomers.insert(peer);
    }

    /// Notes what the clock of `peer` reads.
    pub(crate) fn hear_clock(&mut self, peer: NodeId, at: Instant, wall: WallTime) {
        self.clocks.insert(peer, (at, wall));
    }

    /// Returns when the first statement of this run came; that is `now` if none did.
    pub(crate) fn first_heard(&mut self, now: Instant) -> Instant {
        *self.first.get_or_insert(now)
    }

    /// Forgets what others than `peers` have said.
    pub(crate) fn retain(&mut self, peers: &[NodeId]) {
        self.by_peer.retain(|peer, _| peers.contains(peer));
        self.newcomers.retain(|peer| peers.contains(peer));
        self.clocks.retain(|peer, _| peers.contains(peer));
        self.before.retain(|node, _| peers.contains(node));
        let said: BTreeSet<NodeId> = self.by_peer.keys().copied().collect();
        for node in peers {
            self.before.entry(*node).or_insert_with(|| said.clone());
        }
    }

    /// Whatever was said of `node` until it is back is old then.
    pub(crate) fn went(&mut self, node: NodeId) {
        self.before.remove(&node);
        self.newcomers.remove(&node);
    }

    /// Takes back what others have said about `node` before it came back: that it had left.
    pub(crate) fn came_back(&mut self, node: NodeId) {
        for heard in self.by_peer.values_mut() {
            heard.left.remove(&node);
            heard.removed.iter_mut().for_each(|removed| _ = removed.remove(&node));
        }
    }

    /// Returns the generation of its own absence that `node` says it is cleansed of.
    pub(crate) fn cleansed(&self, node: NodeId) -> Option<u64> {
        self.by_peer.get(&node).map(|heard| heard.cleansed)
    }

    /// Returns whether `peer` has said anything.
    pub(crate) fn has_heard(&self, peer: NodeId) -> bool {
        self.by_peer.contains_key(&peer)
    }

    /// Returns the nodes that `is_new` picks, and that most of `witnesses` name in their rosters
    /// and have not removed; each with whether it has left by so many that the rest is no majority.
    pub(crate) fn reported(
        &self,
        witnesses: &[NodeId],
        is_new: impl Fn(NodeId) -> bool,
    ) -> Reported {
        let mut tally = BTreeMap::<NodeId, (usize, usize)>::new();
        for heard in witnesses.iter().filter_map(|peer| self.by_peer.get(peer)) {
            let removed = heard.removed.as_ref().unwrap_or(&heard.left);
            for node in heard.members.keys().filter(|it| is_new(**it) && !removed.contains(it)) {
                let (counting, staying) = tally.entry(*node).or_default();
                *counting += 1;
                *staying += usize::from(!heard.left.contains(node));
            }
        }
        let needed = witnesses.len() / 2 + 1;
        let counted = tally.into_iter().filter(|(_, (counting, _))| *counting >= needed);
        counted.map(|(node, (_, staying))| (node, staying < needed)).collect()
    }

    /// Returns how many name `node` in their rosters.
    pub(crate) fn naming(&self, node: NodeId) -> usize {
        self.by_peer.values().filter(|heard| heard.members.contains_key(&node)).count()
    }

    /// Returns what `roster` is to record of `node`, which is not live, by the word of `voters`
    /// (docs/protocol.md §6.3.8, §6.3.12).
    pub(crate) fn departure(
        &self,
        node: NodeId,
        voters: &BTreeSet<NodeId>,
        roster: &Roster,
    ) -> Option<Change> {
        // A replica that has never heard of the node cannot say whether it has left.
        let may_know =
            |peer| self.by_peer.get(peer).is_none_or(|heard| heard.members.contains_key(&node));
        let needed = voters.iter().filter(|peer| **peer != node && may_know(peer)).count() / 2 + 1;
        let saying = || self.by_peer.iter().filter(|(_, heard)| heard.left.contains(&node));
        let standing = roster.members.get(&node);
        if saying().count() < needed && !standing.is_some_and(|it| it.has_left) {
            return None;
        }
        // A release without removals counts no leaver, so its word removes one that is new here.
        let has_removed = |heard: &PeerRoster| {
            heard.removed.as_ref().map_or(standing.is_none(), |it| it.contains(&node))
        };
        let removing = || saying().filter(|(_, heard)| has_removed(heard));
        let is_removed = removing().count() >= needed
            || removing().any(|(id, it)| it.removed.is_some() && self.newcomers.contains(id));
        Some(if is_removed { Change::Removed } else { Change::Left })
    }

    /// Returns the greatest generation that `needed` replicas have noted for `node` or exceeded,
    /// and the greatest horizon likewise.
    pub(crate) fn agreed(&self, node: NodeId, needed: usize) -> Absence {
        let (generations, horizons) = self.noted(node, |_| true);
        let at = needed.max(1) - 1;
        Absence {
            generation: generations.iter().rev().nth(at).copied().unwrap_or_default(),
            horizon: horizons.iter().rev().nth(at).copied().unwrap_or_default(),
        }
    }

    /// Returns the least generation and the least horizon that `needed` replicas have noted for
    /// `node` or stayed below; `None` if fewer of those who `count` have said anything since it
    /// came back.
    pub(crate) fn at_most(
        &self,
        node: NodeId,
        needed: usize,
        count: impl Fn(NodeId) -> bool,
    ) -> Option<Absence> {
        let is_before = |peer| self.before.get(&node).is_some_and(|peers| peers.contains(&peer));
        let is_new = |peer| count(peer) && !is_before(peer);
        let (generations, horizons) = self.noted(node, is_new);
        let at = needed.max(1) - 1;
        Some(Absence { generation: *generations.get(at)?, horizon: *horizons.get(at)? })
    }

    /// Returns the generations and the horizons that those others who `count` have noted for
    /// `node`, each in rising order.
    fn noted(&self, node: NodeId, count: impl Fn(NodeId) -> bool) -> (Vec<u64>, Vec<Timestamp>) {
        let voters = self.by_peer.iter().filter(|(peer, _)| **peer != node && count(**peer));
        let absences: Vec<Absence> = voters.map(|(_, heard)| heard.absence(node)).collect();
        let mut generations: Vec<u64> = absences.iter().map(|it| it.generation).collect();
        let mut horizons: Vec<_> = absences.iter().map(|it| it.horizon).collect();
        generations.sort_unstable();
        horizons.sort_unstable();
        (generations, horizons)
    }

    /// Returns the greatest floor that `needed` replicas have or exceed.
    pub(crate) fn floor(&self, needed: usize) -> Timestamp {
        let mut floors: Vec<_> = self.by_peer.values().map(|heard| heard.floor).collect();
        floors.sort_unstable_by(|one, other| other.cmp(one));
        floors.get(needed.max(1) - 1).copied().unwrap_or_default()
    }

    /// Returns the replicas whose clocks are further than [`CLOCK_APART_MAX`] from `wall`, if they
    /// are more than half of those that have said anything.
    pub(crate) fn contradicting(&self, now: Instant, wall: WallTime) -> Vec<NodeId> {
        let far = self.clocks.iter().filter(|(_, (at, read))| {
            let theirs = read.as_nanos().saturating_add(nanos(now.since(*at)));
            theirs.abs_diff(wall.as_nanos()) > nanos(CLOCK_APART_MAX)
        });
        let far: Vec<NodeId> = far.map(|(peer, _)| *peer).collect();
        if far.len() * 2 > self.clocks.len() { far } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard(absence: Absence) -> PeerRoster {
        PeerRoster { members: BTreeMap::from([(NodeId::new(7), absence)]), ..PeerRoster::default() }
    }

    fn absence(generation: u64, horizon: u64) -> Absence {
        Absence { generation, horizon: Timestamp::from_raw(horizon) }
    }

    /// One vote each: a single replica moves nothing, however great what it says is.
    #[test]
    fn one_replica_has_one_vote() {
        let mut votes = Votes::default();
        let node = NodeId::new(7);
        for _ in 0..5 {
            votes.hear(NodeId::new(1), heard(absence(u64::MAX, u64::MAX)));
        }
        assert_eq!(votes.agreed(node, 2), Absence::default());
        votes.hear(NodeId::new(2), heard(absence(3, 30)));
        votes.hear(NodeId::new(3), heard(absence(2, 40)));
        assert_eq!(votes.agreed(node, 2), absence(3, 40));
        assert_eq!(votes.agreed(node, 3), absence(2, 30));
        assert_eq!(votes.agreed(node, 4), Absence::default());
        assert_eq!(votes.at_most(node, 2, |_| true), Some(absence(3, 40)));
        assert_eq!(votes.at_most(node, 4, |_| true), None, "too few have said anything");
        votes.hear(node, heard(absence(9, 90)));
        assert_eq!(votes.agreed(node, 4), Absence::default(), "nobody votes on itself");
        assert_eq!(votes.naming(node), 4);
        votes.retain(&[NodeId::new(2)]);
        assert_eq!((votes.naming(node), votes.agreed(node, 1)), (1, absence(3, 30)));
    }

    /// docs/protocol.md §6.5.8: what was said of a node before it came back lowers nothing.
    #[test]
    fn what_was_said_before_a_node_came_back_does_not_lower() {
        let (mut votes, node) = (Votes::default(), NodeId::new(7));
        let others = [1, 2, 3].map(NodeId::new);
        for peer in others {
            votes.hear(peer, heard(absence(0, 0)));
        }
        votes.retain(&others);
        votes.went(node);
        votes.retain(&[others[0], others[1], others[2], node]);
        votes.hear(others[0], heard(absence(1, 10)));
        assert_eq!(votes.at_most(node, 2, |_| true), None, "one has spoken since");
        votes.hear(others[1], heard(absence(2, 5)));
        assert_eq!(votes.at_most(node, 2, |_| true), Some(absence(2, 10)));
        assert_eq!(votes.at_most(node, 2, |peer| peer != others[1]), None, "one does not count");
        assert_eq!(votes.agreed(node, 2), absence(1, 5), "nothing is taken back by silence");
    }

    /// docs/protocol.md §6.3.8: what a majority says to have left is no part of the roster that a
    /// new replica takes over.
    #[test]
    fn who_left_before_counts_no_more() {
        let mut votes = Votes::default();
        let (gone, stays) = (NodeId::new(7), NodeId::new(8));
        let members = BTreeMap::from([(gone, Absence::default()), (stays, Absence::default())]);
        for peer in 1..=3 {
            let left = if peer < 3 { BTreeSet::from([gone]) } else { BTreeSet::new() };
            votes.hear(
                NodeId::new(peer),
                PeerRoster { members: members.clone(), left, ..PeerRoster::default() },
            );
        }
        let voters = [1, 2, 3].map(NodeId::new).into();
        let departure = |votes: &Votes, node| votes.departure(node, &voters, &Roster::default());
        assert_eq!((votes.naming(gone), departure(&votes, stays)), (3, None));
        let reported = |votes: &Votes| votes.reported(&[1, 2, 3].map(NodeId::new), |_| true);
        assert_eq!(reported(&votes), Reported::from([(stays, false)]));
        assert_eq!(departure(&votes, gone), Some(Change::Removed));
        // A replica that tells leavers from removed ones still counts it.
        let (left, removed) = (BTreeSet::from([gone]), Some(BTreeSet::new()));
        votes.hear(NodeId::new(1), PeerRoster { members, left, removed, ..PeerRoster::default() });
        assert_eq!(reported(&votes), Reported::from([(gone, true), (stays, false)]));
        assert_eq!(departure(&votes, gone), Some(Change::Left));
        // What was said before it came back holds no more, should it die now.
        votes.came_back(gone);
        assert_eq!((votes.naming(gone), departure(&votes, gone)), (3, None));
    }

    /// docs/protocol.md §6.3.8, §6.3.12: whether the local roster has the leave, what each of the
    /// others says, and what is recorded.
    #[test]
    fn most_decide_a_leave_and_a_newcomer_a_removal() {
        #[derive(Clone, Copy, Debug, PartialEq)]
        enum Says {
            Nothing,
            Unknown,
            Away,
            Left,
            Removed,
            /// A newcomer says that it is removed.
            Replaced,
        }
        use Says::{Away, Left, Nothing, Removed, Replaced, Unknown};
        let rows: [(bool, &[Says], _); 12] = [
            (false, &[Left], Some(Change::Left)),
            (false, &[Left, Away], None),
            (false, &[Removed, Nothing], None),
            (false, &[Removed, Away, Away], None),
            (false, &[Left, Unknown], Some(Change::Left)),
            (false, &[Unknown, Unknown], None),
            (false, &[Replaced, Away, Away], None),
            (false, &[Left, Replaced, Away], Some(Change::Removed)),
            (true, &[Left, Away], Some(Change::Left)),
            (true, &[Removed, Left, Nothing], Some(Change::Left)),
            (true, &[Removed, Removed, Left], Some(Change::Removed)),
            (true, &[Replaced, Left, Nothing], Some(Change::Removed)),
        ];
        let node = NodeId::new(7);
        for (has_left, said, change) in rows {
            let (mut votes, mut roster) = (Votes::default(), Roster::default());
            roster.members.entry(node).or_default().has_left = has_left;
            let voters: BTreeSet<_> = (1..=said.len() as u64).map(NodeId::new).collect();
            for (peer, says) in voters.iter().zip(said).filter(|(_, says)| **says != Nothing) {
                let list = |is_in: bool| is_in.then_some(node).into_iter().collect();
                let removed = matches!(says, Removed | Replaced);
                let left = removed || *says == Left;
                if *says == Replaced {
                    votes.hear_newcomer(*peer);
                }
                let named =
                    if *says == Unknown { PeerRoster::default() } else { heard(absence(0, 0)) };
                let heard = PeerRoster { left: list(left), removed: Some(list(removed)), ..named };
                votes.hear(*peer, heard);
            }
            assert_eq!(votes.departure(node, &voters, &roster), change, "{has_left} {said:?}");
        }
    }

    /// docs/protocol.md §6.5.8.
    #[test]
    fn a_floor_is_raised_by_many() {
        let mut votes = Votes::default();
        for (peer, floor) in [(1, u64::MAX), (2, 5), (3, 7)] {
            let floor = Timestamp::from_raw(floor);
            let heard = PeerRoster { floor, ..PeerRoster::default() };
            votes.hear(NodeId::new(peer), heard);
        }
        assert_eq!(votes.floor(2), Timestamp::from_raw(7));
        assert_eq!(votes.floor(3), Timestamp::from_raw(5));
        assert_eq!(votes.floor(4), Timestamp::default());
    }

    /// docs/protocol.md §6.2.5.
    #[test]
    fn a_clock_is_wrong_if_most_others_are_far_from_it() {
        let mut votes = Votes::default();
        let at = Instant::from_nanos(0);
        let apart = nanos(CLOCK_APART_MAX);
        let now = 10 * apart;
        assert!(votes.contradicting(at, WallTime::from_nanos(now)).is_empty(), "nobody is asked");
        for (peer, wall) in [(1, now), (2, now + apart), (3, u64::MAX), (4, 0)] {
            votes.hear_clock(NodeId::new(peer), at, WallTime::from_nanos(wall));
        }
        assert!(
            votes.contradicting(at, WallTime::from_nanos(now)).is_empty(),
            "two of four are no majority"
        );
        assert!(
            !votes.contradicting(at, WallTime::from_nanos(now - apart / 2)).is_empty(),
            "three of four"
        );
        assert!(
            !votes.contradicting(at, WallTime::from_nanos(now * 2)).is_empty(),
            "a clock in the future"
        );
        let later = Instant::from_nanos(apart);
        assert!(
            votes.contradicting(later, WallTime::from_nanos(now + apart)).is_empty(),
            "clocks go on"
        );
    }
}
