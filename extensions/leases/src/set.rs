//! [`Set`]: the slots of one name on one node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use chinwag::protocol::id::{fnv1a, fnv1a_from};
use chinwag::protocol::rng::mix;
use chinwag::protocol::time::Instant;
use chinwag::{Code, Member, Node, NodeId, Picks, Rendezvous, Status, Topology};
use tokio::sync::{Notify, oneshot};

use crate::machine::{Ask, Holder, Ticket};
use crate::service::{Cargo, Vote};
use crate::shared::{ANNOUNCEMENT, Shared, announce, lock};

pub(crate) struct Set {
    pub(crate) shared: Arc<Shared>,
    pub(crate) name: String,
    pub(crate) count: u32,
    /// Eight hex digits of a hash of the name, the slot count, the voters and the term. A node
    /// publishes this mark in its metadata to show that it competes for these slots.
    pub(crate) mark: String,
    state: Mutex<State>,
    /// Wakes the background task that drives this set's `Holder`.
    pub(crate) bell: Notify,
    /// Wakes the callers of `Slots::next`.
    pub(crate) arrivals: Notify,
}

pub(crate) struct State {
    pub(crate) holder: Holder,
    /// The nodes to which slots can be assigned: those that compete and reach a majority of the
    /// voters. Suspect members are excluded, so that their slots can move before they are declared
    /// dead.
    pub(crate) candidates: Topology,
    pub(crate) is_competing: bool,
    /// Whether `Slots::next` should wait for more leases. After this node stops competing, it stays
    /// `true` until the background task's next step.
    pub(crate) is_open: bool,
    /// The number of handles from `Leases::open` that are still in use, directly or through a clone
    /// or a lease.
    pub(crate) users: usize,
    /// The leases that this node has won and `Slots::next` has not returned yet, each with any
    /// state that its previous holder handed over.
    pub(crate) untaken: BTreeMap<Ticket, Cargo>,
    /// The end notification of each lease that `Slots::next` has returned and that is not yet
    /// ending.
    pub(crate) signals: BTreeMap<Ticket, Arc<Signal>>,
    /// Leases whose users have seen them ending, and have not given them up yet.
    pub(crate) seen_ending: BTreeSet<Ticket>,
    /// Incoming hand-overs in progress, by slot: the transferred state, and a sender that reports
    /// success. The sender is dropped if the takeover fails.
    pub(crate) offers: BTreeMap<u32, (Cargo, oneshot::Sender<()>)>,
}

/// A one-time notification that tells the application that its lease is ending.
#[derive(Default)]
pub(crate) struct Signal {
    /// The node that should hold the slot next, or `None` if there is no other such node. Unset
    /// until the lease is ending.
    pub(crate) next: OnceLock<Option<NodeId>>,
    pub(crate) notify: Notify,
}

impl Signal {
    pub(crate) fn raise(&self, next: Option<NodeId>) {
        self.next.get_or_init(|| next);
        self.notify.notify_waiters();
    }
}

impl State {
    /// Returns whether slots can be assigned to this node: it competes, and is not cut off from a
    /// majority of the voters.
    pub(crate) fn is_candidate(&self) -> bool {
        self.is_competing && !self.holder.is_stalled()
    }

    pub(crate) fn compete(&mut self) {
        (self.is_competing, self.is_open) = (true, true);
    }
}

impl Set {
    pub(crate) fn new(shared: Arc<Shared>, name: &str, count: u32) -> Arc<Self> {
        let hash = fnv1a_from(fnv1a_from(shared.settings, &count.to_le_bytes()), name.as_bytes());
        let state = Mutex::new(State {
            holder: Holder::new(shared.term, shared.voters.len(), count, shared.runtime.seed()),
            candidates: topology(shared.runtime.id(), false, &[]),
            is_competing: false,
            is_open: false,
            users: 0,
            untaken: BTreeMap::new(),
            signals: BTreeMap::new(),
            seen_ending: BTreeSet::new(),
            offers: BTreeMap::new(),
        });
        let (name, mark) = (name.to_owned(), format!("{:08x}", mix(hash) >> 32));
        let (bell, arrivals) = (Notify::new(), Notify::new());
        Arc::new(Self { shared, name, count, mark, state, bell, arrivals })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Locks the state, and calls `read` with it and the current time. The clock is read under the
    /// lock, so that a late reply cannot extend a lease that a caller has seen expire.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&mut State, Instant) -> T) -> T {
        let mut state = self.state();
        read(&mut state, self.shared.runtime.now().mono)
    }

    /// Calls `change` with the locked state and the current time, then wakes the background task.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State, Instant) -> T) -> T {
        let result = self.read(change);
        self.bell.notify_one();
        result
    }

    pub(crate) fn vote(&self, asks: Vec<(Ask, Ticket)>) -> Vote {
        Vote { settings: self.shared.settings, name: self.name.clone(), count: self.count, asks }
    }

    pub(crate) fn held(&self, slot: u32) -> Option<Ticket> {
        let held = self.read(|state, now| state.holder.held(now, slot));
        held.filter(|_| !self.shared.runtime.has_ended())
    }

    /// Returns up to `count` competing nodes, ranked for `slot` by rendezvous hashing. The first
    /// one should hold the slot.
    pub(crate) fn owners(&self, state: &State, slot: u32, count: usize) -> Picks {
        let key = fnv1a_from(fnv1a(self.name.as_bytes()), &slot.to_le_bytes());
        let (on, mut owners) = (&state.candidates, Picks::new());
        let count = count.min(on.len() + usize::from(on.has_local()));
        Rendezvous::from_hash(key).owners(on, count, &mut owners).expect("there are that many");
        owners
    }

    /// Returns the node that should hold `slot`, or `None` if that is this node or no node
    /// competes.
    pub(crate) fn next_owner(&self, state: &State, slot: u32) -> Option<NodeId> {
        self.owners(state, slot, 1).pop().filter(|id| *id != self.shared.runtime.id())
    }

    /// Updates the competing nodes from the current member list and from this node's own status. If
    /// they have changed, reassigns the slots.
    pub(crate) fn follow(&self, node: &Node) {
        let competes = |member: &&Member| {
            let marks = member.metadata.get(ANNOUNCEMENT).unwrap_or_default().as_bytes();
            let mut marks = marks.chunks(self.mark.len());
            member.state == chinwag::State::Alive && marks.any(|it| it == self.mark.as_bytes())
        };
        self.update(|state, _| {
            let view = node.view();
            let others: Vec<_> = view.members().iter().filter(competes).map(|it| it.id).collect();
            let known = &state.candidates;
            if known.has_local() != state.is_candidate() || !known.iter().eq(others.iter().copied())
            {
                self.rank(state, &others);
            }
        });
    }

    /// Sets the competing nodes to `others`, plus this node if it is eligible. Then tells the
    /// `Holder` which slots this node should request.
    pub(crate) fn rank(&self, state: &mut State, others: &[NodeId]) {
        state.candidates = topology(self.shared.runtime.id(), state.is_candidate(), others);
        if state.is_competing {
            let is_own = |slot| self.next_owner(state, slot).is_none();
            let own: Vec<_> = (0..self.count).map(is_own).collect();
            state.holder.compete(|slot| own[slot as usize]);
        }
    }

    /// Stops competing and announces that, if `is_due` returns `true`. `is_due` runs under the
    /// `sets` lock, so that the name cannot be opened at the same time.
    pub(crate) fn withdraw_if(&self, is_due: impl FnOnce(&mut State) -> bool) {
        let node = self.shared.node.upgrade();
        let sets = lock(&self.shared.sets);
        let has_stopped = self.update(|state, _| {
            let stops = is_due(state) && std::mem::take(&mut state.is_competing);
            stops.then(|| state.holder.withdraw()).is_some()
        });
        if let Some(node) = node.as_ref().filter(|_| has_stopped) {
            _ = announce(node, &sets, None); // a shorter entry fails only on a node that has left
            self.follow(node);
        }
    }

    /// Accepts a hand-over: acquires the slot of the previous holder's lease `before`, with the
    /// state in `cargo`. Returns `true` on success, and `false` if this node does not compete.
    /// Fails if the slot is in use here, or no majority of the voters grants it.
    pub(crate) async fn inherit(&self, before: Ticket, cargo: Cargo) -> Result<bool, Status> {
        let (sender, won) = oneshot::channel();
        let is_trying = self.update(|state, now| {
            let is_trying = state.is_competing.then(|| state.holder.inherit(now, before))?;
            state.offers.extend(is_trying.then_some((before.slot, (cargo, sender))));
            Some(is_trying)
        });
        let why = match is_trying {
            None => return Ok(false),
            Some(true) if won.await.is_ok() => return Ok(true),
            Some(true) => "no majority of the voters has granted the slot to its heir",
            Some(false) => "the heir still uses the slot",
        };
        Err(Status::new(Code::AppError, why))
    }
}

fn topology(local: NodeId, has_local: bool, others: &[NodeId]) -> Topology {
    let all = Topology::new(0, local, "", others.iter().map(|id| (*id, "")));
    if has_local { all } else { all.without_local() }
}
