//! [`Set`]: the slots of one name on one node.

use std::collections::BTreeMap;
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
    /// Eight hexadecimal digits of a hash of the name, the count and the settings.
    pub(crate) mark: String,
    state: Mutex<State>,
    /// Wakes the set's task.
    pub(crate) bell: Notify,
    /// Wakes the callers of `Slots::next`.
    pub(crate) arrivals: Notify,
}

pub(crate) struct State {
    pub(crate) holder: Holder,
    /// The nodes that compete, without suspects: a slot need not wait until its owner is dead.
    pub(crate) candidates: Topology,
    pub(crate) is_competing: bool,
    /// Whether more leases can come. It follows `is_competing` once the holder has advanced.
    pub(crate) is_open: bool,
    /// How many results of `Leases::open` are alive, in clones or in their leases.
    pub(crate) users: usize,
    /// Leases that `Slots::next` has not returned yet.
    pub(crate) untaken: BTreeMap<Ticket, Cargo>,
    /// Leases that it has returned, and that are not ending.
    pub(crate) signals: BTreeMap<Ticket, Arc<Signal>>,
    /// Offers that the holder is inheriting, by slot. The sender is dropped if it gives up.
    pub(crate) offers: BTreeMap<u32, (Cargo, oneshot::Sender<()>)>,
}

/// Tells the user of a lease that it is ending.
#[derive(Default)]
pub(crate) struct Signal {
    /// The next owner, if it is another node. It is set when the lease is ending.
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
    /// Returns whether this node is among those that own slots.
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
            offers: BTreeMap::new(),
        });
        let (name, mark) = (name.to_owned(), format!("{:08x}", mix(hash) >> 32));
        let (bell, arrivals) = (Notify::new(), Notify::new());
        Arc::new(Self { shared, name, count, mark, state, bell, arrivals })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Reads the state at the present time. The clock is read under the lock, so that a late
    /// answer cannot extend a lease that a reader has seen lapse.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&mut State, Instant) -> T) -> T {
        let mut state = self.state();
        read(&mut state, self.shared.runtime.now().mono)
    }

    /// Changes the state, and has the task act on it.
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

    /// Returns up to `count` candidates for `slot`, the first owner first.
    pub(crate) fn owners(&self, state: &State, slot: u32, count: usize) -> Picks {
        let key = fnv1a_from(fnv1a(self.name.as_bytes()), &slot.to_le_bytes());
        let (on, mut owners) = (&state.candidates, Picks::new());
        let count = count.min(on.len() + usize::from(on.has_local()));
        Rendezvous::from_hash(key).owners(on, count, &mut owners).expect("there are that many");
        owners
    }

    /// Returns the first owner of `slot`, unless that is this node.
    pub(crate) fn next_owner(&self, state: &State, slot: u32) -> Option<NodeId> {
        self.owners(state, slot, 1).pop().filter(|id| *id != self.shared.runtime.id())
    }

    /// Brings the candidates up to date with the view, and with whether this node competes.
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

    /// Makes `others` the other candidates, and tells the holder which slots are this node's.
    pub(crate) fn rank(&self, state: &mut State, others: &[NodeId]) {
        state.candidates = topology(self.shared.runtime.id(), state.is_candidate(), others);
        if state.is_competing {
            let is_own = |slot| self.next_owner(state, slot).is_none();
            let own: Vec<_> = (0..self.count).map(is_own).collect();
            state.holder.compete(|slot| own[slot as usize]);
        }
    }

    /// Stops competing, if `is_due`. The condition is checked while nobody can open the name.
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

    /// Takes the place of the lease `before`, and returns `false` if this node does not compete.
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
