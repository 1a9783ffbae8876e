//! [`Quorum`]: which voters a node needs, and whether they answer it.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, iter};

use chinwag::protocol::time::Instant;
use chinwag::{NodeId, message};

use super::{Answer, Ask, LeaseId, Request, Term, shortened, stretched};
use crate::limits::VOTERS_MAX;

/// The most lists in one answer: the voter's own, and a present and a replaced one from each voter.
const LISTS_MAX: usize = 1 + 2 * VOTERS_MAX;

/// The voters that one node's settings name, sorted by id.
#[message]
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VoterList(pub Vec<NodeId>);

impl VoterList {
    /// Returns whether the list is sorted, and has 1 to [`VOTERS_MAX`] different ids.
    pub fn is_valid(&self) -> bool {
        (1..=VOTERS_MAX).contains(&self.0.len()) && self.0.is_sorted_by(|a, b| a < b)
    }

    /// Returns the highest value that a majority of the list reaches or exceeds.
    pub fn agreed<T: Ord + Copy + Default>(&self, value: &impl Fn(NodeId) -> T) -> T {
        let mut values = [T::default(); VOTERS_MAX];
        let values = &mut values[..self.0.len()];
        for (entry, id) in values.iter_mut().zip(&self.0) {
            *entry = value(*id);
        }

        values.sort_unstable();
        values[(values.len() - 1) / 2]
    }
}

impl fmt::Debug for VoterList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|id| id.get())).finish()
    }
}

/// The state machine that decides which sets of voters are a quorum for one node (rule 12), and
/// whether the node is stable (rule 10). All of the node's holders share it.
///
/// The node must ask each of [`Quorum::voters`] at least twice per term.
#[derive(Debug)]
pub struct Quorum {
    term: Term,
    own: VoterList,
    /// The latest lists from each voter in `own`. They stay while that voter is silent, because it
    /// may still grant leases by them on the other side of a partition.
    heard: BTreeMap<NodeId, Heard>,
    in_force: BTreeSet<VoterList>,
    /// The voters of all lists in force.
    voters: BTreeMap<NodeId, Contact>,
    /// The latest time since which a quorum has answered promptly (within a window).
    contact_at: Option<Instant>,
    stable_at: Instant,
}

#[derive(Debug)]
struct Heard {
    /// The time at which the answered request was sent.
    asked: Instant,
    /// The voter's own list, and then those that it passes on.
    lists: Vec<VoterList>,
    /// The own list of the voter's previous run, and the time until which its grants can last.
    replaced: Option<(VoterList, Instant)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    /// The time of the voter's last prompt answer.
    answered: Option<Instant>,
    run: Option<u64>,
}

impl Quorum {
    /// Returns the quorum of a node whose settings name the voters `own`.
    ///
    /// # Panics
    /// If the list is not [valid](VoterList::is_valid).
    pub fn new(term: Term, own: VoterList) -> Self {
        assert!(own.is_valid(), "{own:?} is no list of voters");
        Self {
            term,
            heard: BTreeMap::new(),
            in_force: BTreeSet::from([own.clone()]),
            voters: own.0.iter().map(|id| (*id, Contact::default())).collect(),
            own,
            contact_at: None,
            stable_at: Instant::FAR_FUTURE,
        }
    }

    /// Applies the answer of `voter` to a request that was sent at `asked`. Returns `false`, and
    /// changes nothing, if the answer is invalid.
    pub fn handle_answer(
        &mut self,
        now: Instant,
        (voter, asked): (NodeId, Instant),
        answer: &Answer,
    ) -> bool {
        let lists = &answer.lists;
        if !(1..=LISTS_MAX).contains(&lists.len()) || !lists.iter().all(VoterList::is_valid) {
            return false;
        }

        // Only the voters of this node's own list bring other lists into force (rule 12).
        if self.own.0.contains(&voter) && self.hear(now, (voter, asked), lists) {
            self.update_lists();
        }

        let Some(contact) = self.voters.get_mut(&voter) else { return true };
        contact.run = answer.run;

        let is_prompt = now < asked + shortened(self.term.window());
        if is_prompt {
            contact.answered = Some(now);
            if !self.has_contact(now) {
                self.stable_at = now + self.term.0; // rule 10
            }
            let answered_at = self.agreed(|id| self.voters[&id].answered);
            self.contact_at = self.contact_at.max(answered_at);
        }
        true
    }

    /// Records the `lists` of a listed voter. Returns whether the lists in force may have changed.
    fn hear(
        &mut self,
        now: Instant,
        (voter, asked): (NodeId, Instant),
        lists: &[VoterList],
    ) -> bool {
        let Some(heard) = self.heard.get_mut(&voter) else {
            self.heard.insert(voter, Heard { asked, lists: lists.to_vec(), replaced: None });
            return true;
        };

        let has_expired = heard.replaced.take_if(|(_, until)| now >= *until).is_some();

        // The answer to an earlier request can arrive later, and must not restore older lists.
        heard.asked = heard.asked.max(asked);
        if asked < heard.asked || heard.lists == lists {
            return has_expired;
        }

        if heard.lists[0] != lists[0] {
            // The voter has restarted with another list, and its earlier grants may still last.
            heard.replaced = Some((heard.lists[0].clone(), now + stretched(self.term.0)));
        }
        heard.lists = lists.to_vec();
        true
    }

    /// Forgets each list that names an evicted node, and has no majority of other nodes that have
    /// answered or are known as members (rule 14). A voter's own list goes only with that voter.
    pub fn retire(&mut self, evicted: impl Fn(NodeId) -> bool, known: impl Fn(NodeId) -> bool) {
        let may_vote = |id| !evicted(id) && (known(id) || self.voters[&id].answered.is_some());
        let stays =
            |list: &VoterList| !list.0.iter().any(|id| evicted(*id)) || list.agreed(&may_vote);

        self.heard.retain(|id, heard| !evicted(*id) || heard.lists[0].agreed(&may_vote));
        for Heard { lists, replaced, .. } in self.heard.values_mut() {
            // The first list is the voter's own.
            lists.extract_if(1.., |list| !stays(list)).for_each(drop);
            replaced.take_if(|(list, _)| !stays(list));
        }

        self.update_lists();
    }

    fn update_lists(&mut self) {
        let passed_on = self.heard.values().flat_map(|heard| &heard.lists[1..]);
        self.in_force = self.first_hand().chain(passed_on).cloned().collect();

        // A voter that stays in force keeps its contact.
        let ids = self.in_force.iter().flat_map(|list| &list.0);
        let contact_of = |id: &NodeId| self.voters.get(id).copied().unwrap_or_default();
        self.voters = ids.map(|id| (*id, contact_of(id))).collect();
    }

    /// Returns this node's own list, and the present and replaced own lists of its voters.
    fn first_hand(&self) -> impl Iterator<Item = &VoterList> {
        let present = self.heard.values().map(|heard| &heard.lists[0]);
        let replaced = self.heard.values().filter_map(|heard| Some(&heard.replaced.as_ref()?.0));
        iter::once(&self.own).chain(present).chain(replaced)
    }

    /// Returns the value of [`Answer::lists`] for this node's voter. Lists that were passed on to
    /// this node are left out, or voters would keep a retired list in force for each other.
    pub fn lists_to_pass_on(&self) -> Vec<VoterList> {
        let others: BTreeSet<_> = self.first_hand().filter(|list| **list != self.own).collect();
        iter::once(&self.own).chain(others).cloned().collect()
    }

    /// Returns the message that takes `asks` to `voter`.
    pub fn request(&self, now: Instant, voter: NodeId, asks: Vec<(Ask, LeaseId)>) -> Request {
        let run = self.voters.get(&voter).and_then(|contact| contact.run);
        Request { run, is_stable: self.is_stable(now), asks }
    }

    /// Returns the lists of which a quorum needs a majority.
    pub fn lists(&self) -> &BTreeSet<VoterList> {
        &self.in_force
    }

    /// Returns the voters of all lists in force, sorted by id.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.voters.keys().copied()
    }

    /// Returns the highest value that a quorum reaches or exceeds. For a `bool`, that is whether it
    /// is `true` for a quorum.
    pub fn agreed<T: Ord + Copy + Default>(&self, value: impl Fn(NodeId) -> T) -> T {
        self.in_force.iter().map(|list| list.agreed(&value)).min().unwrap_or_default()
    }

    /// Returns the latest time since which a quorum has answered promptly, if any has.
    pub fn contact_at(&self) -> Option<Instant> {
        self.contact_at
    }

    /// Returns whether a quorum has answered promptly within the last three quarters of a term.
    pub fn has_contact(&self, now: Instant) -> bool {
        self.contact_at.is_some_and(|at| now <= at + self.term.0 * 3 / 4)
    }

    /// Returns whether this node has had contact for a whole term.
    pub fn is_stable(&self, now: Instant) -> bool {
        self.has_contact(now) && now >= self.stable_at
    }
}
