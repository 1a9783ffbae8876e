//! [`Links`]: the core's [`Table`] of connections behind a lock, with a [`Link`] for each entry.
//!
//! The table makes the decisions, and this file carries them out. Routes (the link to use for each
//! peer) and new links are made under the lock, so every connection id has its link. Spawning and
//! closing run user code, so they wait until no lock is held. Calls read the routes without a lock.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::mem::take;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use arc_swap::ArcSwap;
use chinwag_core::__driver::TableExt;
use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::endpoint::{Access, Action, Close, ConnectionId, NoConnection, Table};
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{PeerHello, Receiver};
use chinwag_core::time::{Instant, Now};

use crate::base::id_map::IdMap;
use crate::base::runtime::{Alarm, Stream};
use crate::base::sync::{WaitList, lock};
use crate::base::warned::Warned;
use crate::life::state::NodeState;
use crate::link::handle::{Link, Retired};
use crate::link::one_way::channels::SharedChannels;
use crate::link::routes::Routes;
use crate::link::serve::Serve;
use crate::stats::counters::Counters;

pub(crate) struct Links {
    pub(crate) node: Arc<NodeState>,
    pub(crate) counters: Counters,
    /// The wakers of load-balanced calls that wait for a dial. Woken when any connection is
    /// established or ends.
    dials: WaitList,
    pub(crate) channels: SharedChannels,
    /// The rate limiter for log warnings about peers with another protocol version or archive
    /// format.
    pub(super) warned: Mutex<Warned>,
    /// The server side, which answers the calls of peers. It cannot be upgraded once the node is
    /// dropped.
    serve: Weak<dyn Serve>,
    spawn: Spawn,
    locked: Mutex<Locked>,
    /// Whether [`Locked::deferred`] is non-empty. Readable without the lock.
    has_deferred: AtomicBool,
    retired: Retired,
    /// The link to use for each peer: a copy of the table's routes that calls read without a lock.
    routes: ArcSwap<IdMap<Arc<Link>>>,
    /// The number of batches of answers received on all connections. A link uses it to learn
    /// whether other links had answers since its own last batch.
    batches: AtomicU64,
}

/// The function that starts the task of a new link. It is passed in because the task's module
/// depends on this one.
pub(crate) type Spawn = fn(&Arc<Links>, Arc<dyn Serve>, Arc<Link>, Receiver, Origin);

/// The source of a new link's socket.
pub(crate) enum Origin {
    /// Dial the link's target, but not before this time.
    Dial(Instant),
    /// The socket of a connection that a peer has opened.
    Accepted(Box<dyn Stream>),
}

struct Locked {
    table: Table,
    links: BTreeMap<ConnectionId, Arc<Link>>,
    deferred: VecDeque<Deferred>,
}

/// A table action that may run user code, and is therefore queued until no lock is held.
enum Deferred {
    Dial(Arc<Link>, Box<Receiver>, Instant),
    Close(Arc<Link>, Close),
}

/// The node endpoint's access to the connection table. The endpoint is locked during each access,
/// so dials and closes are only queued: call [`Links::run_deferred`] after unlocking it.
pub(crate) struct SharedTable(pub(crate) Arc<Links>);

impl Access<Table> for SharedTable {
    fn with<R>(&mut self, work: impl FnOnce(&mut Table) -> R) -> R {
        self.0.lock(|locked| work(&mut locked.table))
    }
}

impl Links {
    pub(crate) fn new(
        node: Arc<NodeState>,
        serve: Weak<dyn Serve>,
        spawn: Spawn,
        seed: u64,
        connections_max: usize,
    ) -> Self {
        let table = Table::new(node.id, connections_max, seed);
        Self {
            node,
            counters: Counters::default(),
            dials: WaitList::default(),
            channels: SharedChannels::default(),
            warned: Mutex::default(),
            serve,
            spawn,
            locked: Mutex::new(Locked { table, links: BTreeMap::new(), deferred: VecDeque::new() }),
            has_deferred: AtomicBool::new(false),
            retired: Retired::default(),
            routes: ArcSwap::default(),
            batches: AtomicU64::new(0),
        }
    }

    /// Runs `work` on the locked connection table, then carries out the resulting dials, route
    /// changes and closes.
    pub(crate) fn table<R>(self: &Arc<Self>, work: impl FnOnce(&mut Table) -> R) -> R {
        self.change(|locked| work(&mut locked.table))
    }

    fn change<R>(self: &Arc<Self>, work: impl FnOnce(&mut Locked) -> R) -> R {
        let result = self.lock(work);
        self.run_deferred();
        result
    }

    fn lock<R>(&self, work: impl FnOnce(&mut Locked) -> R) -> R {
        let locked = &mut *lock(&self.locked);
        let retired = take(&mut *lock(&self.retired));
        for id in retired {
            locked.table.handle_retired(id);
            // `work` may poll the endpoint, which expects the table to have no pending action.
            self.take_actions(locked);
        }
        let result = work(locked);
        self.take_actions(locked);
        result
    }

    /// Takes the table's pending actions. Creates links and changes routes at once, and queues the
    /// dials and closes for [`Links::run_deferred`].
    fn take_actions(&self, locked: &mut Locked) {
        // The routes are copied at their first change, and all changes are published together.
        let mut routes = None;
        while let Some(action) = locked.table.poll_action() {
            match action {
                Action::Dial { id, to, not_before, trouble } => {
                    let (link, receiver) = self.add(locked, self.node.runtime.now(), id, Some(to));
                    link.state.lock().trouble = trouble;
                    locked.deferred.push_back(Deferred::Dial(link, Box::new(receiver), not_before));
                }
                Action::Route(peer, id) => {
                    let routes = routes.get_or_insert_with(|| (**self.routes.load()).clone());
                    routes.remove(&peer);
                    if let Some(link) = id.and_then(|id| locked.links.get(&id)) {
                        link.accept_calls();
                        routes.insert(peer, link.clone());
                    }
                }
                Action::Close(id, how) => {
                    let link = locked.links.get(&id).cloned();
                    locked.deferred.extend(link.map(|link| Deferred::Close(link, how)));
                }
            }
        }

        if let Some(routes) = routes {
            self.routes.store(Arc::new(routes));
        }
        self.has_deferred.store(!locked.deferred.is_empty(), Ordering::SeqCst);
    }

    fn add(
        &self,
        locked: &mut Locked,
        now: Now,
        id: ConnectionId,
        target: Option<Destination>,
    ) -> (Arc<Link>, Receiver) {
        let (link, receiver) = Link::new(&self.node, id.0, target, self.retired.clone(), now);
        locked.links.insert(id, link.clone());
        (link, receiver)
    }

    /// Carries out the queued actions: starts the tasks of new dials, and closes links. The caller
    /// must hold no lock, because both can run user code.
    pub(crate) fn run_deferred(self: &Arc<Self>) {
        // One at a time, so that a panic in user code leaves the rest to the next caller.
        while self.has_deferred.load(Ordering::SeqCst)
            && let Some(deferred) = self.lock(|locked| locked.deferred.pop_front())
        {
            match deferred {
                Deferred::Dial(link, receiver, not_before) => {
                    let (Some(serve), Some(to)) = (self.serve.upgrade(), link.target) else {
                        return;
                    };

                    let key = link.key;
                    let addr = to.addr;
                    let id = to.id;
                    tracing::debug!(target: "chinwag::link", link = key, %addr, ?id, "dialling");
                    (self.spawn)(self, serve, link, *receiver, Origin::Dial(not_before));
                }
                Deferred::Close(link, Close::Superseded) => link.retire(),
                Deferred::Close(link, Close::Left) => link.go_away(self.node.runtime.now()),
                Deferred::Close(link, _) => link.peer_gone(self.node.runtime.now()),
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        lock(&self.locked).table.len()
    }

    pub(crate) fn get(&self, id: ConnectionId) -> Option<Arc<Link>> {
        lock(&self.locked).links.get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        lock(&self.locked).links.values().cloned().collect()
    }

    /// Returns the link to `peer` if one exists and takes new calls. It may still be dialling.
    /// Takes no lock, and starts no dial.
    pub(crate) fn find(&self, peer: NodeId) -> Option<Arc<Link>> {
        self.routes().get(peer).cloned()
    }

    /// Returns whether a connection to `peer` is established and takes new calls. Takes no lock.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.routes().is_connected(peer)
    }

    /// Returns the current routes, to ask about several peers. Drop them before any `await`.
    #[inline]
    pub(crate) fn routes(&self) -> Routes {
        Routes(self.routes.load())
    }

    /// Counts a received batch of answers, and returns its sequence number among all links of the
    /// node.
    pub(crate) fn count_batch(&self) -> u64 {
        self.batches.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the link to `to`, and starts a dial if there is none. Fails if the node has too many
    /// connections or has shut down.
    pub(crate) fn find_or_dial(
        self: &Arc<Self>,
        now: Now,
        to: Destination,
    ) -> Result<Arc<Link>, NoConnection> {
        self.change(|locked| {
            let id = locked.table.connect(now.mono, to)?;
            self.take_actions(locked);
            Ok(locked.links[&id].clone())
        })
    }

    /// Returns the link that replaces `link`, which takes no more calls. If there is none, dials
    /// one, provided that `may_dial` is set and the peer is still a member. Returns `None`
    /// otherwise, or if this node has shut down.
    pub(super) fn successor(
        self: &Arc<Self>,
        now: Now,
        link: &Link,
        may_dial: bool,
    ) -> Option<Arc<Link>> {
        let peer = link.destination()?.id.or(link.peer().map(|peer| peer.id))?;
        let life = &self.node.life;

        let is_answered = link.state.lock().is_answered;
        let to = self.table(|table| {
            // A connection that has worked causes no dial backoff (docs/protocol.md §5.9.7).
            if is_answered {
                table.handle_answered(link.id());
            }
            table.handle_moving(now.mono, link.id());

            // A leaving node with a stale view does not learn which peers are gone, so it does not
            // wait for a dial's backoff.
            let is_in_time = |to: &_| !life.is_view_stale() || !table.is_backing_off(now.mono, *to);
            table.destination(peer).filter(is_in_time)
        });
        if life.is_closed() {
            return None;
        }

        if let Some(next) = self.find(peer) {
            return Some(next);
        }

        // A peer that has left can still be called back while this node handles a call of it
        // (docs/protocol.md §5.9.5).
        let as_caller = || self.caller(peer).filter(|to| !self.is_backing_off(now, *to));
        let to = to.or_else(as_caller)?;
        if may_dial { self.find_or_dial(now, to).ok() } else { None }
    }

    /// Dials `to` unless it has a link or is backing off, as [`Table::dial_if_due`] does. Takes no
    /// lock if there is a link.
    pub(crate) fn dial_if_due(self: &Arc<Self>, now: Now, to: Destination) {
        if to.id.and_then(|id| self.find(id)).is_none() {
            self.table(|table| table.dial_if_due(now.mono, to));
        }
    }

    /// Returns whether `to` is connected, or else how recent dials to it went, as [`Table::reach`]
    /// does. Takes no lock if it is connected.
    pub(crate) fn reach(&self, now: Now, to: Destination) -> Reach {
        if to.id.is_some_and(|id| self.is_connected(id)) {
            return Reach::Connected;
        }
        self.lock(|locked| locked.table.reach(now.mono, to))
    }

    pub(crate) fn is_backing_off(&self, now: Now, to: Destination) -> bool {
        lock(&self.locked).table.is_backing_off(now.mono, to)
    }

    /// Returns whether `link` must stay open while idle, because this node uses it to detect the
    /// peer's crash.
    pub(super) fn is_lifeline(&self, link: &Link) -> bool {
        link.is_usable() && lock(&self.locked).table.is_lifeline(link.id())
    }

    /// Waits for the dial to `to` that is in progress, at most until `until`. Returns whether `to`
    /// is then connected. A dial that takes longer is marked as slow.
    pub(crate) async fn wait_for_dial(&self, to: Destination, until: Instant) -> bool {
        let Some(link) = to.id.and_then(|id| self.find(id)) else { return false };
        let mut registration = self.dials.registration();
        let ended = poll_fn(|cx| {
            registration.register(cx.waker());
            if link.peer().is_some() || !link.is_usable() { Poll::Ready(()) } else { Poll::Pending }
        });
        if Alarm::new(&*self.node.runtime).race(until, ended).await.is_none() {
            self.note_slow_dial(&link);
        }
        to.id.is_some_and(|id| self.is_connected(id))
    }

    /// Marks the dial of `link` as slow, so that further calls do not wait for it.
    pub(crate) fn note_slow_dial(&self, link: &Link) {
        let now = self.node.runtime.now();
        lock(&self.locked).table.handle_slow_dial(now.mono, link.id());
    }

    /// Closes the longest-idle connection of a peer that is not a member, to free a file
    /// descriptor.
    pub(crate) fn close_idle_stranger(self: &Arc<Self>, now: Now) {
        self.change(|locked| {
            locked.table.close_idle_stranger(now.mono, |id| locked.links[&id].idle_since())
        });
    }

    /// Starts a link for an accepted socket. Closes the socket instead if the node has too many
    /// connections or has shut down.
    pub(crate) fn accept(self: &Arc<Self>, now: Now, stream: Box<dyn Stream>) {
        let (Some(serve), from) = (self.serve.upgrade(), stream.peer_addr().ok()) else { return };
        let added = self.change(|locked| {
            let idle_since = |id| locked.links[&id].idle_since();
            let id = locked.table.handle_accepted(now.mono, from, idle_since)?;
            Ok(self.add(locked, now, id, None))
        });

        match added {
            Ok((link, receiver)) => {
                self.counters.accepted.add(1);
                (self.spawn)(self, serve, link, receiver, Origin::Accepted(stream));
            }
            Err(NoConnection::TooMany) => self.counters.connections_refused.add(1),
            Err(NoConnection::Closed) => {}
        }
    }

    /// Reports that the peer of `link` has shown the certificate of `guest`. Fails if such peers
    /// have too many connections.
    pub(super) fn admit_guest(
        self: &Arc<Self>,
        now: Now,
        link: &Link,
        guest: NodeId,
    ) -> Result<(), NoConnection> {
        let admitted = self.change(|locked| {
            let idle_since = |id| locked.links[&id].idle_since();
            locked.table.handle_guest(now.mono, link.id(), guest, idle_since)
        });
        self.counters.connections_refused.add(u64::from(admitted == Err(NoConnection::TooMany)));
        admitted
    }

    /// Reports the peer's hello to the table, and wakes the calls that wait for a dial. Returns
    /// `false` if the link must be closed because it has reached the wrong peer.
    pub(super) fn connected(self: &Arc<Self>, link: &Link, peer: &PeerHello, now: Now) -> bool {
        let local = self.node.hello();
        let wrong = self.table(|table| {
            let wrong = table.handle_hello(now.mono, link.id(), &local, peer).err();
            // Call `refuse_calls` under the table's lock. If the table later routes calls to this
            // link, its `accept_calls` is then sure to come after the refusal.
            wrong.filter(|wrong| !wrong.may_gossip || link.refuse_calls())
        });
        if let Some(wrong) = wrong {
            self.counters.dials_failed.add(1);
            link.state.lock().trouble = Some(wrong.to_string());
        }
        self.dials.wake_all();
        wrong.is_none()
    }

    /// Removes the closed `link` from the table, counts a failed dial if it was one, and wakes the
    /// calls that wait for a dial.
    pub(super) fn remove(self: &Arc<Self>, link: &Link, now: Now) {
        let id = link.id();
        let trouble = link.trouble();
        let is_answered = link.state.lock().is_answered;
        let has_failed = self.change(|locked| {
            locked.links.remove(&id);
            if is_answered {
                locked.table.handle_answered(id);
            }
            locked.table.handle_closed(now.mono, id, trouble)
        });
        self.counters.dials_failed.add(u64::from(has_failed));
        self.dials.wake_all();
    }

    /// Refuses further connections, and wakes every link's task so that it sees the node's
    /// shutdown.
    pub(crate) fn close(&self) {
        lock(&self.locked).table.close();
        self.all().iter().for_each(|link| link.task_waker.wake());
    }
}
