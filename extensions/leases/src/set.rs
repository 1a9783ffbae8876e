//! [`Set`]: the slots of one name on one node.

use std::collections::BTreeMap;
use std::iter;
use std::mem;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use chinwag::protocol::id::{fnv1a, fnv1a_from};
use chinwag::protocol::time::{Instant, Now};
use chinwag::select::{Picks, Rendezvous, Topology};
use chinwag::{Code, Node, NodeId, Status};
use tokio::sync::{Notify, oneshot};

use crate::conflict::{self, Conflicts};
use crate::machine::{Holder, LeaseId, Takeover, Term};
use crate::marks::{Competitors, Marks, Participation};
use crate::moves::Moves;
use crate::needs::Needs;
use crate::peers::Peers;
use crate::service::{Candidacy, Inheritance, Outcome};
use crate::shared::{Shared, lock};
use crate::warnings::Warning;

pub(crate) struct Set {
    pub(crate) shared: Arc<Shared>,
    pub(crate) name: String,
    pub(crate) count: u32,
    pub(crate) marks: Marks,
    pub(crate) peers: Peers,
    pub(crate) moves: Moves,
    state: Mutex<State>,
    /// Wakes the background task that drives this set's `Holder`.
    pub(crate) task_waker: Notify,
    /// Wakes the callers of [`Set::wait_for`].
    pub(crate) arrivals: Notify,
}

/// The rule by which the slots of a name are assigned to the competing nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    /// Each slot moves to the node that ranks highest for it.
    ByRank,
    /// The one slot stays with its holder for as long as its lease is healthy.
    Election,
}

pub(crate) struct State {
    pub(crate) holder: Holder,
    /// The placement that the program has asked for, or `None` if this node does not compete.
    pub(crate) placement: Option<Placement>,
    pub(crate) needs: Needs,
    pub(crate) others: Competitors,
    /// The nodes to which slots can be assigned: the other candidates, and this node if it is one.
    ranking: Topology,
    pub(crate) conflicts: Conflicts,
    /// Whether this node has had a lease of the name.
    pub(crate) has_held: bool,
    /// Whether this node has won the election, and its lease is not ending.
    pub(crate) leads: bool,
    /// The time until which the program counts as asking for leases, or `None` once that is past.
    /// It is `FAR_FUTURE` until the first call of `Slots::next`, or the first known holder.
    pub(crate) active_until: Option<Instant>,
    /// Whether `Slots::next` should wait for more leases. After this node stops competing, it stays
    /// `true` until the background task's next step.
    pub(crate) is_open: bool,
    /// The number of handles from `Leases::open` that are still in use, directly or through a clone
    /// or a lease.
    pub(crate) users: usize,
    /// The leases that this node has won and `Slots::next` has not returned yet.
    pub(crate) untaken: BTreeMap<LeaseId, Inheritance>,
    /// The end notification of each lease that the program has.
    pub(crate) signals: BTreeMap<LeaseId, Arc<Signal>>,
    /// Incoming hand-overs in progress, by slot, each with a sender for its outcome. The sender is
    /// dropped if the takeover fails.
    pub(crate) offers: BTreeMap<u32, (Inheritance, oneshot::Sender<Outcome>)>,
    /// Whether a `Kept` takes the leases. It gets every inherited state, so that it can save it.
    pub(crate) is_kept: bool,
    /// Whether a last checkpoint has found no majority of the store during the node's leave.
    #[cfg(feature = "store")]
    pub(crate) has_saved_locally: bool,
    /// The kinds of warning that were recently logged, each with its time.
    pub(crate) warnings: Vec<(Warning, Instant)>,
}

/// A one-time notification that tells the application that its lease is ending.
#[derive(Default)]
pub(crate) struct Signal {
    /// The node that should hold the slot next, or `None` if there is no other such node. Unset
    /// until the lease is ending.
    pub(crate) next: OnceLock<Option<NodeId>>,
    pub(crate) notify: Notify,
    /// Whether `Lease::ending` has returned, so that the application knows the next holder.
    pub(crate) is_seen: AtomicBool,
}

impl Signal {
    pub(crate) fn raise(&self, next: Option<NodeId>) {
        self.next.get_or_init(|| next);
        self.notify.notify_waiters();
    }
}

impl State {
    /// Advances `active_until`. Its first term begins once a holder is known, and it does not run
    /// out while the program leads or hands over.
    pub(crate) fn update_activity(&mut self, now: Instant, term: Term) {
        let is_known = self.has_held || self.others.leader.is_some();
        let begins = is_known && self.active_until == Some(Instant::FAR_FUTURE);
        let hands_over = self.active_until.is_some() && self.holder.is_reserved(0);
        let is_leading = self.leads && self.untaken.is_empty();
        if begins || hands_over || is_leading {
            self.active_until = Some(now + term.0);
        }

        self.active_until.take_if(|until| now >= *until);
    }

    /// Returns whether this node is in an election, but its program has stopped asking for leases.
    pub(crate) fn is_idle(&self) -> bool {
        self.active_until.is_none() && self.placement == Some(Placement::Election)
    }

    /// Returns whether this node wants leases. It does not if it lacks a condition, if they would
    /// go unused in an election, or if it would be the newcomer beside nodes that get the same
    /// slots from other voters.
    pub(crate) fn wants_leases(&self) -> bool {
        self.placement.is_some()
            && self.needs.are_met()
            && !self.is_idle()
            && (self.has_held || self.conflicts.is_empty())
    }

    /// Returns whether this node leaves its slots to others, because only their stores are ready.
    /// It serves each slot until another node takes it.
    pub(crate) fn gives_way(&self) -> bool {
        self.needs.lacks_store && self.others.have_ready_store
    }

    /// Returns whether slots can be assigned to this node: it wants leases, is not cut off from a
    /// quorum, and does not give way.
    pub(crate) fn is_candidate(&self) -> bool {
        self.wants_leases() && !self.holder.is_stalled() && !self.gives_way()
    }

    /// Returns the role that this node announces, or `None` if it does not compete.
    pub(crate) fn role(&self) -> Option<Participation> {
        self.placement.map(|placement| self.role_with(placement))
    }

    /// Returns the role that this node has if it competes with `placement`.
    pub(crate) fn role_with(&self, placement: Placement) -> Participation {
        let can_begin = self.placement.is_none() && self.needs.are_met() && !self.gives_way();
        let leads = match placement {
            Placement::Election => Some(self.leads),
            Placement::ByRank => None,
        };
        let is_candidate = can_begin || self.is_candidate();
        Participation { is_candidate, lacks_store: self.needs.lacks_store, leads }
    }
}

impl Set {
    pub(crate) fn new(shared: Arc<Shared>, name: &str, count: u32) -> Arc<Self> {
        let state = Mutex::new(State {
            holder: Holder::new(shared.term, count, shared.runtime.seed()),
            placement: None,
            needs: Needs::default(),
            others: Competitors::default(),
            ranking: topology(shared.runtime.id(), &[]).without_local(),
            conflicts: Conflicts::default(),
            has_held: false,
            leads: false,
            active_until: None,
            is_open: false,
            users: 0,
            untaken: BTreeMap::new(),
            signals: BTreeMap::new(),
            offers: BTreeMap::new(),
            is_kept: false,
            #[cfg(feature = "store")]
            has_saved_locally: false,
            warnings: Vec::new(),
        });

        let marks = Marks::new(shared.settings, name, count);
        let peers = Peers::default();
        let moves = Moves::default();
        let name = name.to_owned();
        let task_waker = Notify::new();
        let arrivals = Notify::new();
        Arc::new(Self { shared, name, count, marks, peers, moves, state, task_waker, arrivals })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Locks the state, and calls `read` with it and the current time. The clock is read under the
    /// lock, so that a late reply cannot extend a lease that a caller has seen expire.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&mut State, Now) -> T) -> T {
        let mut state = self.state();
        read(&mut state, self.shared.runtime.now())
    }

    /// Calls `change` with the locked state and the current time, then wakes the background task.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State, Now) -> T) -> T {
        let result = self.read(change);
        self.task_waker.notify_one();
        result
    }

    /// Calls `read` now and after each step of the background task, until it returns a value.
    pub(crate) async fn wait_for<T>(&self, read: impl Fn(&mut State, Now) -> Option<T>) -> T {
        loop {
            let arrival = self.arrivals.notified();
            match self.read(&read) {
                Some(value) => return value,
                None => arrival.await,
            }
        }
    }

    /// Returns whether this node has stopped competing, and has given up all leases.
    pub(crate) fn is_settled(&self, state: &State) -> bool {
        !state.is_open && state.holder.is_settled(&lock(&self.shared.quorum))
    }

    /// Returns whether the background task has ended, so that nothing updates the state any more.
    pub(crate) fn is_closed(self: &Arc<Self>) -> bool {
        if self.shared.runtime.has_ended() {
            return true;
        }

        // The name may have been opened again since, with another set.
        let sets = lock(&self.shared.sets);
        !sets.get(&self.name).is_some_and(|set| Arc::ptr_eq(set, self))
    }

    pub(crate) fn held(&self, slot: u32) -> Option<LeaseId> {
        let lease_id = self.read(|state, now| state.holder.held(now, slot))?;
        if self.shared.runtime.has_ended() { None } else { Some(lease_id) }
    }

    /// Returns up to `count` candidates, [ranked] for `slot`. The first one should hold the slot.
    pub(crate) fn owners(&self, state: &State, slot: u32, count: usize) -> Picks {
        let leads = state.leads && !state.gives_way();
        let leader = if leads { Some(self.shared.runtime.id()) } else { state.others.leader };
        ranked(&state.ranking, leader, (&self.name, slot), count)
    }

    /// Returns another node that may hold `slot`, which this node does not hold.
    pub(crate) fn hint(&self, slot: u32) -> Option<NodeId> {
        // If the first-ranked node still waits for the slot, a voter has usually named the holder.
        // Until then, the second-ranked node is the best guess.
        let state = self.state();
        let mut hints = state.holder.held_by(slot).into_iter().chain(self.owners(&state, slot, 2));
        hints.find(|id| *id != self.shared.runtime.id())
    }

    /// Returns the node that should hold `slot`, or `None` if that is this node or no node
    /// competes.
    pub(crate) fn next_owner(&self, state: &State, slot: u32) -> Option<NodeId> {
        self.owners(state, slot, 1).pop().filter(|id| *id != self.shared.runtime.id())
    }

    /// Reads the competing nodes from the current member list. If the candidates have changed,
    /// reassigns the slots.
    pub(crate) fn follow(self: &Arc<Self>, node: &Node) {
        let begins_check = self.update(|state, _| {
            let slots = (&*self.name, self.count);
            let conflicts = state.conflicts.hashes();
            let others = Competitors::read(
                node.members().members(),
                slots,
                self.shared.settings,
                &conflicts,
            );

            let before = mem::replace(&mut state.others, others);
            let has_changed = before.candidates != state.others.candidates
                || before.leader != state.others.leader;
            if has_changed {
                self.rank(state);
            }

            state.conflicts.follow(&state.others)
        });

        if begins_check {
            self.shared.runtime.spawn(conflict::check(self.clone()));
        }
    }

    /// Ranks the candidates anew, and tells the `Holder` which slots this node should request.
    pub(crate) fn rank(&self, state: &mut State) {
        let is_candidate = state.is_candidate();
        let all = topology(self.shared.runtime.id(), &state.others.candidates);
        state.ranking = if is_candidate { all } else { all.without_local() };

        if state.wants_leases() {
            let is_own = |slot| is_candidate && self.next_owner(state, slot).is_none();
            let own: Vec<_> = (0..self.count).map(is_own).collect();
            state.holder.compete(|slot| own[slot as usize]);
        } else {
            state.holder.withdraw();
        }
    }

    /// Stops competing and announces that, if `is_due` returns `true`. `is_due` runs under the
    /// `sets` lock, so that the name cannot be opened at the same time.
    pub(crate) fn withdraw_if(&self, is_due: impl FnOnce(&mut State) -> bool) {
        let node = self.shared.node.upgrade();
        let sets = lock(&self.shared.sets);
        let has_stopped = self.update(|state, _| {
            let stops = is_due(state) && state.placement.take().is_some();
            if stops {
                state.leads = false;
                self.rank(state);
            }
            stops
        });

        if has_stopped && let Some(node) = &node {
            _ = self.shared.announce(node, &sets, None); // fails only on a node that has left
            self.shared.recheck.notify_one();
        }
    }

    /// Returns whether this node can take over slots.
    pub(crate) fn candidacy(&self) -> Candidacy {
        self.read(|state, now| {
            let quorum = lock(&self.shared.quorum);
            if !state.wants_leases() {
                Candidacy::Absent
            } else if state.holder.is_stalled() || !quorum.has_contact(now.mono) {
                Candidacy::CutOff
            } else if state.gives_way() {
                // The asker may be the last node with a ready store, and so must ask again.
                Candidacy::CutOff
            } else if quorum.is_stable(now.mono) {
                Candidacy::Stable
            } else {
                Candidacy::New
            }
        })
    }

    /// Accepts a hand-over: acquires the slot of the previous holder's lease `before`. Fails if the
    /// slot is in use here, or no quorum grants it.
    pub(crate) async fn inherit(
        &self,
        before: LeaseId,
        inheritance: Inheritance,
    ) -> Result<Outcome, Status> {
        let (sender, outcome) = oneshot::channel();
        let takeover = self.update(|state, now| {
            if !state.wants_leases() {
                return None;
            }

            let takeover = state.holder.inherit(now.mono, before);
            if takeover == Takeover::Begun {
                state.offers.insert(before.slot, (inheritance, sender));
            }
            Some(takeover)
        });

        let failed = |why| Status::new(Code::AppError, why);
        match takeover {
            None => Ok(Outcome::Declined),
            Some(Takeover::Done) => Ok(Outcome::Taken),
            Some(Takeover::Superseded) => Ok(Outcome::Superseded),
            Some(Takeover::Busy) => Err(failed("the heir still uses the slot")),
            Some(Takeover::Begun) => outcome
                .await
                .map_err(|_| failed("no majority of the voters has granted the slot to its heir")),
        }
    }
}

/// Returns up to `count` of the `candidates`, ranked for a slot of `name` by rendezvous hashing,
/// but with the `leader` of an election in front.
pub(crate) fn ranked(
    candidates: &Topology,
    leader: Option<NodeId>,
    (name, slot): (&str, u32),
    count: usize,
) -> Picks {
    let key = fnv1a_from(fnv1a(name.as_bytes()), &slot.to_le_bytes());
    let count = count.min(candidates.len() + usize::from(candidates.has_local()));
    let mut owners = Picks::new();
    Rendezvous::from_hash(key).owners(candidates, count, &mut owners).expect("there are that many");

    let Some(leader) = leader else { return owners };
    let followers = owners.into_iter().filter(|id| *id != leader);
    let mut led = Picks::new();
    led.extend(iter::once(leader).chain(followers).take(count));
    led
}

/// Returns the topology of the nodes `local` and `others`, all in one zone.
pub(crate) fn topology(local: NodeId, others: &[NodeId]) -> Topology {
    Topology::new(0, local, "", others.iter().map(|id| (*id, "")))
}
