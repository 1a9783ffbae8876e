//! [`Links`]: every connection of a node, and which one to use for whom.
//!
//! A connection is opened when somebody needs it, kept, and used by both ends for calls and gossip.
//! When two nodes dial each other at once, both keep the connection that the lower id dialled; the
//! other one is retired: it takes no new calls, and its dialler closes it once it is quiet.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use arc_swap::ArcSwap;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::{Destination, Member};
use chinwag_core::rpc::{PeerHello, Receiver};
use chinwag_core::time::{Instant, Now};

use crate::base::runtime::Stream;
use crate::base::state::NodeState;
use crate::base::sync::{WaitList, lock};
use crate::base::warned::Warned;
use crate::link::backoffs::Backoffs;
use crate::link::handle::Link;
use crate::link::lifelines::Lifelines;
use crate::link::mail::MailOrder;
use crate::link::reach::Reach;
use crate::link::rivals::supersedes;
use crate::link::serve::Serve;
use crate::link::strangers::{Host, Room, room};
use crate::link::task::{LinkTask, Origin};
use crate::stats::counters::Counters;

pub(crate) struct Links {
    pub(crate) node: Arc<NodeState>,
    pub(crate) counters: Counters,
    pub(super) lifelines: Lifelines,
    /// Balanced calls that wait for a dial. Woken when a connection is established or ends.
    pub(super) dials: WaitList,
    pub(crate) mail: MailOrder,
    /// Peers with another protocol version or archive format, of which the log has warned.
    pub(super) warned: Mutex<Warned>,
    /// Answers the calls of peers. Gone once the node has ended.
    serve: Weak<dyn Serve>,
    table: Mutex<Table>,
    /// What the table has by peer, to be read by every call without a lock.
    routes: ArcSwap<Routes>,
    /// Batches of answers that have come, over whichever connection.
    batches: AtomicU64,
}

type Routes = BTreeMap<NodeId, Arc<Link>>;

/// Ordered maps throughout: what is iterated shows in the order of what happens.
struct Table {
    next_key: u64,
    all: BTreeMap<u64, Arc<Link>>,
    /// How many of them there may be.
    connections_max: usize,
    /// The one to use for a peer: connected to the run that membership holds, or dialled for it.
    by_peer: Routes,
    /// The run of each member that membership holds, and where it is.
    held: BTreeMap<NodeId, (Epoch, SocketAddr)>,
    /// The one that was dialled to an address, for those who know no id.
    by_addr: BTreeMap<SocketAddr, Arc<Link>>,
    /// All that are connected to a peer.
    of_peer: BTreeMap<(NodeId, u64), Arc<Link>>,
    backoffs: Backoffs,
    is_closed: bool,
}

/// Why there is no link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoLink {
    /// The node has ended.
    Closed,
    /// There are too many connections.
    TooMany,
}

/// What to do with a link whose peer has said who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Keep,
    Close,
}

/// What membership said about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gone {
    /// It is dead in this epoch.
    Died,
    /// It left in this epoch.
    Left,
}

impl Links {
    pub(crate) fn new(
        node: Arc<NodeState>,
        serve: Weak<dyn Serve>,
        seed: u64,
        connections_max: usize,
    ) -> Self {
        let table = Table {
            next_key: 0,
            all: BTreeMap::new(),
            connections_max,
            by_peer: BTreeMap::new(),
            held: BTreeMap::new(),
            by_addr: BTreeMap::new(),
            of_peer: BTreeMap::new(),
            backoffs: Backoffs::new(seed),
            is_closed: false,
        };
        Self {
            node,
            counters: Counters::default(),
            lifelines: Lifelines::default(),
            dials: WaitList::default(),
            mail: MailOrder::default(),
            warned: Mutex::default(),
            serve,
            table: Mutex::new(table),
            routes: ArcSwap::default(),
            batches: AtomicU64::new(0),
        }
    }

    pub(crate) fn len(&self) -> usize {
        lock(&self.table).all.len()
    }

    /// The link to `peer` that is there already.
    pub(crate) fn find(&self, peer: NodeId) -> Option<Arc<Link>> {
        self.routes.load().get(&peer).filter(|link| link.is_usable()).cloned()
    }

    /// A batch of answers has come: its number.
    pub(crate) fn count_batch(&self) -> u64 {
        self.batches.fetch_add(1, Ordering::Relaxed)
    }

    /// What the table has by peer has changed.
    fn publish(&self, table: &Table) {
        self.routes.store(Arc::new(table.by_peer.clone()));
    }

    /// The link to `to`, dialled if need be. An answer goes back the way the question came
    /// (docs/protocol.md §4.9.5).
    pub(crate) fn find_or_dial(
        self: &Arc<Self>,
        now: Now,
        to: Destination,
    ) -> Result<Arc<Link>, NoLink> {
        let serve = self.serve.upgrade().ok_or(NoLink::Closed)?;
        let asker = to.id.zip(to.epoch);
        let to = Destination { epoch: None, ..to };
        let (link, receiver, not_before, trouble) = {
            let mut table = lock(&self.table);
            if table.is_closed {
                return Err(NoLink::Closed);
            }
            if let Some(link) = asker.and_then(|(id, epoch)| table.of_run(id, epoch)) {
                return Ok(link.clone());
            }
            if let Some(link) = table.known(to).filter(|link| link.is_usable()) {
                return Ok(link.clone());
            }
            let (link, receiver) = table.add(&self.node, now, Some(to), None)?;
            // Calls wait for a dial to where the member is, and for no other one.
            if let Some(id) = to.id.filter(|_| table.is_home(to)) {
                table.by_peer.insert(id, link.clone());
                self.publish(&table);
            }
            table.by_addr.insert(to.addr, link.clone());
            let backoff = table.backoffs.get(to);
            let not_before = backoff.map_or(now.mono, |backoff| backoff.until);
            (link, receiver, not_before, backoff.and_then(|backoff| backoff.trouble.clone()))
        };
        if let Some(trouble) = trouble {
            link.remember_trouble(trouble);
        }
        let (key, addr) = (link.key, to.addr);
        tracing::debug!(target: "chinwag::link", link = key, %addr, id = ?to.id, "dialling");
        LinkTask::spawn(self, serve, link.clone(), receiver, Origin::Dial(not_before));
        Ok(link)
    }

    /// Whether a dial to `to` would have to wait, because others have failed.
    pub(crate) fn is_backing_off(&self, now: Now, to: Destination) -> bool {
        let table = lock(&self.table);
        table.backoffs.get(to).is_some_and(|backoff| backoff.until > now.mono)
    }

    /// Returns the state of the way to the member `to`.
    pub(crate) fn reach(&self, now: Now, to: Destination) -> Reach {
        if to.id.is_some_and(|id| self.is_connected(id)) {
            return Reach::Connected;
        }
        lock(&self.table).backoffs.reach(to, now.mono)
    }

    /// No further call is to wait for the dial of `link`.
    pub(crate) fn note_slow_dial(&self, link: &Link) {
        let now = self.node.runtime.now();
        let mut table = lock(&self.table);
        if let Some(target) = link.target.filter(|_| link.peer().is_none()) {
            table.backoffs.slow(target, now.mono);
        }
    }

    /// Closes the stranger's connection that has been idle longest, to free a descriptor.
    pub(crate) fn close_idle_stranger(&self, now: Now) {
        let idle = lock(&self.table).take_idle_stranger(now.mono, |_| true);
        if let Some(link) = idle {
            link.peer_gone(now);
        }
    }

    /// Takes a connection in. If there are too many, an idle stranger gives way; if none is idle,
    /// the new connection is dropped, which closes it (docs/protocol.md §5.7.8).
    pub(crate) fn accept(self: &Arc<Self>, now: Now, stream: Box<dyn Stream>) {
        let Some(serve) = self.serve.upgrade() else { return };
        let host = stream.peer_addr().ok().map(|addr| Host::of(addr.ip()));
        let (added, idle) = {
            let mut table = lock(&self.table);
            let hosts = table.strangers().map(|link| link.host);
            match room(table.connections_max, table.all.len(), host, hosts) {
                _ if table.is_closed => (Err(NoLink::Closed), None),
                Room::Free => (table.add(&self.node, now, None, host), None),
                full => {
                    let makes_room = |link: &Link| full == Room::Full || link.host == host;
                    match table.take_idle_stranger(now.mono, makes_room) {
                        Some(idle) => (table.add(&self.node, now, None, host), Some(idle)),
                        None => (Err(NoLink::TooMany), None),
                    }
                }
            }
        };
        if let Some(link) = idle {
            link.peer_gone(now);
        }
        match added {
            Ok((link, receiver)) => {
                self.counters.accepted.add(1);
                LinkTask::spawn(self, serve, link, receiver, Origin::Accepted(stream));
            }
            Err(NoLink::TooMany) => self.counters.connections_refused.add(1),
            Err(NoLink::Closed) => {}
        }
    }

    /// The peer of `link` has said who it is. That decides nothing about who holds its id: a
    /// connection to another run than the one that membership holds carries gossip, and no calls
    /// of this node (docs/protocol.md §4.9.5).
    pub(crate) fn connected(&self, link: &Arc<Link>, now: Now) -> Verdict {
        let verdict = self.enter(link, now);
        self.dials.wake_all();
        verdict
    }

    fn enter(&self, link: &Arc<Link>, now: Now) -> Verdict {
        let Some(peer) = link.peer() else { return Verdict::Close };
        if peer.is_guest {
            // It calls, and nothing goes to it: whose id it has is no matter
            // (docs/protocol.md §5.15.2).
            return Verdict::Keep;
        }
        let mut table = lock(&self.table);
        let is_held = table.held.get(&peer.id).is_none_or(|(epoch, _)| *epoch == peer.epoch)
            && table.is_from_home(peer.id, link);
        if let Some(target) = link.target {
            // Another node that was given this id may have started in the same millisecond.
            let is_self = peer.id == self.node.id
                && peer.epoch == self.node.epoch()
                && peer.addr == self.node.addr();
            let is_other = target.id.is_some_and(|id| id != peer.id);
            if is_self || is_other || target.id.is_some() && !is_held {
                // A dial that has not reached the run that was wanted has failed.
                let trouble = wrong_peer_text(target, peer.id);
                table.backoffs.add(target, now.mono, Some(trouble.clone()));
                if is_self || is_other || link.refuse_calls() {
                    self.counters.dials_failed.add(1);
                    drop(table);
                    link.remember_trouble(trouble);
                    return Verdict::Close;
                }
            } else {
                table.backoffs.reached(target);
            }
        }
        table.of_peer.insert((peer.id, link.key), link.clone());
        if self.node.is_at(peer.id) {
            // Somebody else claims this node's id. Gossip may pass, so that both hear of it; calls
            // do not go there.
            drop(table);
            link.retire();
            return Verdict::Keep;
        }
        if !is_held {
            // It may have been dialled for the run that is held.
            if table.route(peer.id, self.node.id) {
                self.publish(&table);
            }
            return Verdict::Keep;
        }
        let rival = table.by_peer.get(&peer.id).filter(|rival| rival.key != link.key).cloned();
        let Some(rival) = rival.filter(|rival| rival.is_usable()) else {
            table.by_peer.insert(peer.id, link.clone());
            self.publish(&table);
            return Verdict::Keep;
        };
        let (winner, loser) = if supersedes(link, &rival, self.node.id) {
            (link.clone(), rival)
        } else {
            (rival, link.clone())
        };
        table.by_peer.insert(peer.id, winner.clone());
        self.publish(&table);
        // What ends with a connection, and who is woken, is user code.
        drop(table);
        loser.retire();
        Verdict::Keep
    }

    /// `link` has ended.
    pub(crate) fn remove(&self, link: &Arc<Link>, now: Now) {
        let mut table = lock(&self.table);
        table.all.remove(&link.key);
        if let Some(target) = link.target {
            if table.by_addr.get(&target.addr).is_some_and(|known| known.key == link.key) {
                table.by_addr.remove(&target.addr);
            }
            if link.peer().is_none() && !table.is_closed {
                self.counters.dials_failed.add(1);
                table.backoffs.add(target, now.mono, link.trouble());
            } else if link.state.lock().has_worked_at <= now.mono {
                table.backoffs.worked(target);
            } else {
                table.backoffs.ended_early(target, now.mono);
            }
        }
        let peers = [link.peer().map(|peer| peer.id), link.target.and_then(|target| target.id)];
        for peer in peers.into_iter().flatten() {
            table.of_peer.remove(&(peer, link.key));
            if table.by_peer.get(&peer).is_some_and(|known| known.key == link.key) {
                // A connection the peer dialled may be left, where this node's dial came to
                // nothing.
                table.by_peer.remove(&peer);
                let _ = table.route(peer, self.node.id);
                self.publish(&table);
            }
        }
        drop(table);
        self.dials.wake_all();
    }

    /// Membership holds this run of `member` from now on: calls go to it alone. Returns the links
    /// whose calls are over (docs/protocol.md §4.9.5): the caller ends them once the run is seen.
    #[must_use]
    pub(crate) fn hold(&self, member: &Member) -> Vec<Arc<Link>> {
        let Member { id: peer, epoch, addr, .. } = *member;
        let mut table = lock(&self.table);
        let before = table.held.insert(peer, (epoch, addr)).map(|(epoch, _)| epoch);
        let is_over = |link: &&Arc<Link>| match link.peer_epoch() {
            // The same run as before: connections to others carry gossip.
            Some(_) if before == Some(epoch) => false,
            Some(of_link) => of_link < epoch || Some(of_link) == before,
            // Still being dialled, where the run that has just begun is not.
            None => link.target.is_some_and(|target| target.addr != addr),
        };
        let over = table.end_links(peer, is_over);
        if table.route(peer, self.node.id) {
            self.publish(&table);
        }
        over
    }

    /// Membership says that `peer` is gone: its pending calls end, at once unless it left in good
    /// order.
    pub(crate) fn peer_gone(&self, peer: &Member, gone: Gone, now: Now) {
        let Member { id: peer, epoch, .. } = *peer;
        let mut table = lock(&self.table);
        if table.held.get(&peer).is_some_and(|(held, _)| *held == epoch) {
            table.held.remove(&peer);
        }
        // An earlier run than this one may have just begun, with a clock that is behind.
        let affected =
            table.end_links(peer, |link| link.peer_epoch().is_none_or(|of_link| of_link == epoch));
        if table.route(peer, self.node.id) {
            self.publish(&table);
        }
        // What ends with a connection, and who is woken, is user code.
        drop(table);
        for link in affected {
            if gone == Gone::Left { link.go_away(now) } else { link.peer_gone(now) }
        }
    }

    /// A guest that has lost its source does not know which runs there are: any may answer.
    pub(crate) fn forget_runs(&self) {
        lock(&self.table).held.clear();
    }

    /// Forgets that dialling `addr` failed: there is news of a member there.
    pub(crate) fn forget_failures(&self, addr: SocketAddr) {
        lock(&self.table).backoffs.forget(addr);
    }

    /// The node leaves: every connection goes away, and closes once it has drained.
    pub(crate) fn drain(&self, now: Now) {
        self.all().iter().for_each(|link| link.drain(now));
    }

    /// Whether a call is in flight over any connection, either way, or may be on its way here from
    /// a peer that is waited for.
    pub(crate) fn is_busy(&self, awaits_peers: bool) -> bool {
        self.all().iter().any(|link| link.is_busy(awaits_peers))
    }

    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        lock(&self.table).all.values().cloned().collect()
    }

    /// The node ends: wakes every connection's task, and takes no more.
    pub(crate) fn close(&self) {
        let links = {
            let mut table = lock(&self.table);
            table.is_closed = true;
            table.all.values().cloned().collect::<Vec<_>>()
        };
        links.iter().for_each(|link| link.bell.ring());
    }
}

impl Table {
    /// Whether `to` names no member, or one that is there as far as membership knows.
    fn is_home(&self, to: Destination) -> bool {
        let held = to.id.and_then(|id| self.held.get(&id));
        held.is_none_or(|&(_, addr)| addr == to.addr)
    }

    /// Whether `link` was dialled, or comes from the host on which membership has `peer`. Who has
    /// copied a hello has not got that address, too (docs/protocol.md §4.9.5).
    fn is_from_home(&self, peer: NodeId, link: &Link) -> bool {
        let home = self.held.get(&peer).map(|(_, addr)| Host::of(addr.ip()));
        home.is_none() || link.host.is_none() || link.host == home
    }

    /// The link to use for `to`, whatever its state.
    fn known(&self, to: Destination) -> Option<&Arc<Link>> {
        let dialed = self.by_addr.get(&to.addr);
        let Some(id) = to.id else {
            // A dial for one member may wait out its backoff, and fails if another one answers.
            return dialed.filter(|link| link.target == Some(to) || link.peer().is_some());
        };
        let elsewhere = || dialed.filter(|link| !self.is_home(to) && link.target == Some(to));
        self.by_peer.get(&id).or_else(elsewhere)
    }

    /// The last connection with this run of `peer` that can be used, whichever run is held.
    fn of_run(&self, peer: NodeId, epoch: Epoch) -> Option<&Arc<Link>> {
        let mut connected = self.of_peer.range((peer, 0)..=(peer, u64::MAX)).map(|(_, link)| link);
        connected.rfind(|link| link.is_usable() && link.peer_epoch() == Some(epoch))
    }

    fn add(
        &mut self,
        node: &NodeState,
        now: Now,
        target: Option<Destination>,
        host: Option<Host>,
    ) -> Result<(Arc<Link>, Receiver), NoLink> {
        if self.all.len() >= self.connections_max {
            return Err(NoLink::TooMany);
        }
        let key = self.next_key;
        self.next_key += 1;
        let (link, receiver) = Link::new(node, key, target, host, now);
        self.all.insert(key, link.clone());
        Ok((link, receiver))
    }

    /// The accepted connections whose peer is no known member (docs/protocol.md §5.7.8).
    fn strangers(&self) -> impl Iterator<Item = &Arc<Link>> {
        let is_held = |link: &Link| {
            let is_known = |peer: &PeerHello| {
                self.held.get(&peer.id).is_some_and(|(epoch, _)| *epoch == peer.epoch)
            };
            link.peer().is_some_and(|peer| {
                !peer.is_guest && is_known(peer) && self.is_from_home(peer.id, link)
            })
        };
        self.all.values().filter(move |link| link.target.is_none() && !is_held(link))
    }

    /// Takes out the stranger that has been idle longest, of those that `is_eligible` accepts. The
    /// caller closes it.
    fn take_idle_stranger(
        &mut self,
        now: Instant,
        is_eligible: impl Fn(&Link) -> bool,
    ) -> Option<Arc<Link>> {
        let eligible = self.strangers().filter(|link| is_eligible(link));
        let (_, key) = eligible.filter_map(|link| Some((link.idle_since(now)?, link.key))).min()?;
        self.all.remove(&key)
    }

    /// Takes no new calls on those links to `peer` that `is_over` names, and returns them.
    fn end_links(&mut self, peer: NodeId, is_over: impl Fn(&&Arc<Link>) -> bool) -> Vec<Arc<Link>> {
        let connected = self.of_peer.range((peer, 0)..=(peer, u64::MAX)).map(|(_, link)| link);
        let dialed = self.by_peer.get(&peer).filter(|link| link.peer().is_none());
        let over: Vec<_> = connected.chain(dialed).filter(is_over).cloned().collect();
        over.iter().for_each(|link| link.is_usable.store(false, Ordering::SeqCst));
        over
    }

    /// Chooses the link to use for `peer`: one to the run that membership holds, or to any run
    /// while it holds none, or one that is being dialled.
    /// Returns whether that is another one than before.
    fn route(&mut self, peer: NodeId, local: NodeId) -> bool {
        let held = self.held.get(&peer).map(|(epoch, _)| epoch);
        let fits = |link: &&Arc<Link>| {
            let epoch = link.peer_epoch();
            let is_run = epoch.is_none() || held.is_none() || epoch.as_ref() == held;
            link.is_usable() && is_run && self.is_from_home(peer, link)
        };
        let connected = self.of_peer.range((peer, 0)..=(peer, u64::MAX)).map(|(_, link)| link);
        let dialed = self.by_peer.get(&peer).filter(|link| link.peer().is_none());
        let best = connected
            .chain(dialed)
            .filter(fits)
            .reduce(|best, link| if supersedes(link, best, local) { link } else { best })
            .cloned();
        let key = best.as_ref().map(|link| link.key);
        let before = match best {
            Some(link) => {
                link.accept_calls();
                self.by_peer.insert(peer, link)
            }
            None => self.by_peer.remove(&peer),
        };
        key != before.map(|link| link.key)
    }
}

/// What a dial came to that reached somebody else.
fn wrong_peer_text(target: Destination, there: NodeId) -> String {
    let addr = target.addr;
    match target.id {
        Some(wanted) if wanted == there => {
            format!("cannot connect to node {wanted} at {addr}: another run of it is there")
        }
        Some(wanted) => format!("cannot connect to node {wanted} at {addr}: node {there} is there"),
        None => format!("cannot connect to the node at {addr}: it is this node"),
    }
}
