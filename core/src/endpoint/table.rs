//! [`Table`]: all connections of a node, and the choice of one for each peer.
//!
//! - A *run* is one process lifetime of a node id, and its *epoch* is its start time. The *held*
//!   run is the one that membership has as the member.
//! - A member's *route* is the connection that carries this node's calls to it.
//! - A *hello* is the first message on a connection, and names its sender. A dial is *pending*
//!   until the peer's hello arrives.
//! - A *stranger* is an accepted connection that does not lead to a held run.
//! - A *guest* calls members without being one.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem::take;
use core::net::SocketAddr;

use super::action::{Action, Close, ConnectionId, NoConnection, WrongPeer};
use super::backoffs::{Backoffs, Reach};
use super::entry::{Entry, HeldRun};
use super::limits::{DIALS_CROSS_WITHIN, STRANGER_IDLE_MIN, WORKED_AFTER};
use super::strangers::{Host, Occupancy, admit, per_host_max, strangers_max};
use crate::id::{Epoch, NodeId};
use crate::membership::{Destination, Event, Member};
use crate::rpc::{Hello, PeerHello};
use crate::time::Instant;

/// The connections of a node, by handle. The table is part of an [`Endpoint`](super::Endpoint),
/// which passes its actions on to the driver. A guest (a caller that is not a member) uses a table
/// alone.
///
/// A connection is opened on demand, kept open, and used by both ends for calls and gossip. When
/// two nodes dial each other at once, both keep the connection that the lower id dialled.
#[derive(Debug)]
pub struct Table {
    local: NodeId,
    connections_max: usize,
    next_id: u64,
    entries: BTreeMap<ConnectionId, Entry>,
    /// An index of the connections by [`Entry::member`].
    by_member: BTreeSet<(NodeId, ConnectionId)>,
    /// The connection last dialled to each address, for lookups without a node id.
    by_addr: BTreeMap<SocketAddr, ConnectionId>,
    /// The connection that carries the calls to each peer. Only [`Table::choose_route`] changes it.
    routes: BTreeMap<NodeId, ConnectionId>,
    /// The epoch and address of each live member, according to membership.
    held: BTreeMap<NodeId, HeldRun>,
    /// The addresses of the members whose epochs `forget_runs` has discarded, kept so that they can
    /// still be dialled.
    forgotten: BTreeMap<NodeId, SocketAddr>,
    /// Connections to outdated runs of members, which `handle_published` closes.
    replaced: Vec<ConnectionId>,
    gone: Vec<Gone>,
    /// The members to which an idle connection is kept, to detect their crash (docs/protocol.md
    /// §4.15.1).
    lifelines: BTreeSet<NodeId>,
    backoffs: Backoffs,
    actions: VecDeque<Action>,
    is_closed: bool,
}

/// A member that has died or left, and whose connections `handle_published` has yet to close.
#[derive(Debug)]
struct Gone {
    id: NodeId,
    epoch: Epoch,
    close: Close,
    /// Whether a later event has reported the member as live again.
    is_back: bool,
}

impl Table {
    /// Creates an empty table for node `local`. `seed` determines the jitter of backoffs.
    pub fn new(local: NodeId, connections_max: usize, seed: u64) -> Self {
        Self {
            local,
            connections_max,
            next_id: 0,
            entries: BTreeMap::new(),
            by_member: BTreeSet::new(),
            by_addr: BTreeMap::new(),
            routes: BTreeMap::new(),
            held: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            replaced: Vec::new(),
            gone: Vec::new(),
            lifelines: BTreeSet::new(),
            backoffs: Backoffs::new(seed),
            actions: VecDeque::new(),
            is_closed: false,
        }
    }

    /// Returns the next action for the driver, if there is one.
    pub(crate) fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Returns the connection to `to`, and dials one if there is none. If `to` has an epoch,
    /// prefers a connection with that epoch, so that a reply reaches the process that asked
    /// (`docs/protocol.md` §4.9.5).
    ///
    /// # Errors
    /// [`NoConnection`].
    pub(crate) fn connect(
        &mut self,
        now: Instant,
        to: Destination,
    ) -> Result<ConnectionId, NoConnection> {
        if self.is_closed {
            return Err(NoConnection::Closed);
        }

        if let Some(id) = self.connection_to_run(to) {
            return Ok(id);
        }
        if let Some(id) = to.id.and_then(|member| self.route(member)) {
            return Ok(id);
        }

        // A member's calls may queue on a new dial only if it goes to that member's address.
        let to = Destination { epoch: None, ..to };
        if let Some(member) = to.id
            && self.may_listen_at(member, to.addr)
        {
            return self.add_dial(now, to, Some(member));
        }

        // A dial without a member is no route while it is pending, so it is found by its address.
        match self.shareable_dial(to) {
            Some(id) => Ok(id),
            None => self.add_dial(now, to, None),
        }
    }

    /// Returns the newest usable connection to the run that `to` names by id and epoch. That run
    /// need not be the held one, so the route may lead to another process.
    fn connection_to_run(&self, to: Destination) -> Option<ConnectionId> {
        let member = to.id?;
        let epoch = to.epoch?;
        let entry = self
            .of_member(member)
            .rfind(|entry| entry.is_usable && entry.epoch() == Some(epoch))?;
        Some(entry.id)
    }

    /// Returns whether `addr` is the address of the member's held run, or no run is held.
    fn may_listen_at(&self, member: NodeId, addr: SocketAddr) -> bool {
        self.held.get(&member).is_none_or(|held| held.addr == addr)
    }

    /// Returns the connection last dialled to the address of `to`, if it can serve `to` as well.
    fn shareable_dial(&self, to: Destination) -> Option<ConnectionId> {
        let entry = self.last_dialed(to.addr)?;
        let has_same_target = entry.target == Some(to);

        // A destination without an id accepts any node. But it does not share a pending dial for a
        // specific member: that may wait for its backoff, and it fails if another node answers.
        let is_any_peer_connected = to.id.is_none() && entry.peer.is_some();

        let is_shareable = entry.is_usable && (has_same_target || is_any_peer_connected);
        is_shareable.then_some(entry.id)
    }

    fn last_dialed(&self, addr: SocketAddr) -> Option<&Entry> {
        self.by_addr.get(&addr).map(|id| &self.entries[id])
    }

    /// Dials beside the silent connection `id`, if that still carries a member's
    /// calls. It carries them until the new one has its hello (`docs/protocol.md` §5.8.3).
    pub fn replace(&mut self, now: Instant, id: ConnectionId) {
        let Some(member) = self.get(id).and_then(|entry| entry.member) else { return };
        if self.route(member) != Some(id) {
            return;
        }

        if let Some(to) = self.destination(member) {
            // Ignore the error: if no connection can be added, the old one stays in use.
            _ = self.redial(now, to);
        }
    }

    /// Dials a new connection to `to`, because the current one is silent, and returns it. Reuses a
    /// pending dial or a connection that has just been established. The old connection carries the
    /// calls until the new one has received its hello (`docs/protocol.md` §4.3.7).
    pub(super) fn redial(
        &mut self,
        now: Instant,
        to: Destination,
    ) -> Result<ConnectionId, NoConnection> {
        // A route that is pending, or whose hello is recent, needs no replacement.
        let greeted_at = to.id.and_then(|member| self.route_entry(member)?.greeted_at);
        let is_route_old = greeted_at.is_some_and(|at| now > at + DIALS_CROSS_WITHIN);
        if self.is_closed || !is_route_old {
            return self.connect(now, to);
        }

        if let Some(last) = self.last_dialed(to.addr)
            && last.is_usable
            && last.pending_target() == Some(to)
        {
            return Ok(last.id);
        }

        // The dial gets no member yet, so the calls stay on the old connection until its hello.
        self.add_dial(now, to, None)
    }

    /// Adds a connection to `to`, queues its `Action::Dial`, and returns its handle. Calls to
    /// `member`, if given, may queue on it during the dial.
    fn add_dial(
        &mut self,
        now: Instant,
        to: Destination,
        member: Option<NodeId>,
    ) -> Result<ConnectionId, NoConnection> {
        let id = self.add(Some(to), None)?;
        self.by_addr.insert(to.addr, id);

        let backoff = self.backoffs.get(to);
        let not_before = backoff.map_or(now, |backoff| backoff.until);
        let trouble = backoff.and_then(|backoff| backoff.trouble.clone());
        self.push(Action::Dial { id, to, not_before, trouble });

        // This may queue an `Action::Route`, so it follows the action that creates the connection.
        self.assign(id, member);
        Ok(id)
    }

    /// Dials `to` unless it is connected, being dialled, or backing off. A dial that waits for its
    /// backoff would get in the way of a connection that the member opens.
    pub(crate) fn dial_if_due(&mut self, now: Instant, to: Destination) {
        if !self.is_backing_off(now, to) {
            // Ignore the error. A call that needs the connection will report it.
            _ = self.connect(now, to);
        }
    }

    /// Sets the members to which a connection stays open even when idle, and dials those without
    /// one. Returns whether all of `wanted` are connected.
    pub(crate) fn keep(&mut self, now: Instant, wanted: &[Destination]) -> bool {
        self.lifelines = wanted.iter().filter_map(|to| to.id).collect();
        wanted.iter().for_each(|&to| self.dial_if_due(now, to));
        wanted.iter().all(|&to| self.reach(now, to) == Reach::Connected)
    }

    /// Registers an accepted stream and returns its handle. At the limit, evicts an idle connection
    /// from a non-member (`docs/protocol.md` §5.7.8). `idle_since` returns when a connection last
    /// carried a call or gossip, or `None` while it is busy.
    ///
    /// # Errors
    /// [`NoConnection`]: close the stream.
    pub(crate) fn handle_accepted(
        &mut self,
        now: Instant,
        from: Option<SocketAddr>,
        idle_since: impl Fn(ConnectionId) -> Option<Instant>,
    ) -> Result<ConnectionId, NoConnection> {
        if self.is_closed {
            return Err(NoConnection::Closed);
        }

        let host = from.map(|addr| Host::of(addr.ip()));
        let hosts = self.strangers().map(Entry::host);
        let has_room = match admit(self.connections_max, self.len(), host, hosts) {
            Occupancy::Free => true,
            Occupancy::Full => self.close_idle_stranger(now, idle_since),
            // Closing a connection from another host would leave this host at its limit.
            Occupancy::HostFull => self.displace(now, |entry| {
                let since = idle_since(entry.id)?;
                (entry.host() == host).then_some(since)
            }),
        };
        if !has_room {
            return Err(NoConnection::TooMany);
        }

        self.add(None, from)
    }

    /// Records that the peer of connection `id` has shown the certificate of `guest`. Such peers
    /// get half of each limit on strangers, because a member's new connection is a stranger's too
    /// until its hello (`docs/protocol.md` §5.19.5). At a limit, evicts an idle one of them.
    ///
    /// # Errors
    /// [`NoConnection`]: close the stream.
    pub(crate) fn handle_guest(
        &mut self,
        now: Instant,
        id: ConnectionId,
        guest: NodeId,
        idle_since: impl Fn(ConnectionId) -> Option<Instant>,
    ) -> Result<(), NoConnection> {
        /// A number of connections, and the test for those that count towards it.
        type Limit<'a> = (usize, &'a dyn Fn(&Entry) -> bool);

        let host = self.get(id).ok_or(NoConnection::Closed)?.host();
        let per_host_max = per_host_max(self.connections_max);

        // The narrow limits come first, because an eviction for them also counts for the last one.
        let limits: [Limit<'_>; 3] = [
            (per_host_max / 2, &|entry| entry.guest == Some(guest)),
            (per_host_max / 2, &|entry| entry.guest.is_some() && entry.host() == host),
            (strangers_max(self.connections_max) / 2, &|entry| entry.guest.is_some()),
        ];
        for (max, is_counted) in limits {
            let count = self.entries.values().filter(|entry| is_counted(entry)).count();
            let idle = |entry: &Entry| if is_counted(entry) { idle_since(entry.id) } else { None };
            if count >= max && !self.displace(now, idle) {
                return Err(NoConnection::TooMany);
            }
        }

        self.entries.entry(id).and_modify(|entry| entry.guest = Some(guest));
        Ok(())
    }

    /// Closes the non-member connection that has been idle longest, if it has been idle for
    /// `STRANGER_IDLE_MIN`. Returns whether a connection was closed.
    pub(crate) fn close_idle_stranger(
        &mut self,
        now: Instant,
        idle_since: impl Fn(ConnectionId) -> Option<Instant>,
    ) -> bool {
        self.displace(now, |entry| idle_since(entry.id))
    }

    /// Records the peer's hello on connection `id`, updates the routes, and closes a duplicate
    /// connection. `local` is this node's current hello.
    ///
    /// A hello does not decide which run owns a node id. A connection to a run other than the one
    /// in membership carries gossip, but none of this node's calls (`docs/protocol.md` §4.9.5).
    ///
    /// # Errors
    /// [`WrongPeer`] if a dial reached an unexpected peer. Handle it before any queued data is
    /// written.
    pub(crate) fn handle_hello(
        &mut self,
        now: Instant,
        id: ConnectionId,
        local: &Hello,
        peer: &PeerHello,
    ) -> Result<(), WrongPeer> {
        let Some(entry) = self.entries.get_mut(&id) else { return Ok(()) };
        if entry.peer.is_some() {
            return Ok(());
        }

        entry.peer = Some(peer.into());
        entry.has_worked_at = now + WORKED_AFTER;
        entry.greeted_at = Some(now);

        // A guest only makes calls. Nothing is routed to it, whatever its id (docs/protocol.md
        // §5.15.2).
        let expects_member = entry.target.is_some_and(|target| target.id.is_some());
        if peer.is_guest && !expects_member {
            return Ok(());
        }

        let may_carry_calls = self.held.get(&peer.id).is_none_or(|held| entry.leads_to(held));
        let mut outcome = Ok(());
        if let Some(target) = entry.target {
            outcome = check_dialed_peer(target, local, peer, may_carry_calls);
            match outcome {
                Ok(()) => self.backoffs.reached(target),
                Err(wrong) => self.backoffs.add(target, now, Some(wrong.to_string())),
            }
        }

        // Another run of the right node is still good for gossip. Any other wrong peer is useless.
        if outcome.is_err_and(|wrong| !wrong.may_gossip) {
            entry.is_usable = false;
            self.assign(id, None);
            return outcome;
        }

        // A rival is another node that claims this node's id. Allow gossip, so that both learn of
        // the conflict.
        let is_rival = peer.id == local.id && !local.is_guest;
        entry.is_usable &= !is_rival;

        let old_route = self.route(peer.id).filter(|&route| route != id);
        self.assign(id, Some(peer.id));

        // A connection to a run that is not held is no duplicate of the route, and stays for
        // gossip.
        if may_carry_calls || is_rival {
            for candidate in old_route.into_iter().chain([id]) {
                self.close_unless_route(peer.id, candidate);
            }
        }
        outcome
    }

    /// Closes connection `id` as a duplicate, unless it has been chosen as the route to `member`.
    fn close_unless_route(&mut self, member: NodeId, id: ConnectionId) {
        if self.route(member) != Some(id) {
            self.handle_retired(id);
            self.push(Action::Close(id, Close::Superseded));
        }
    }

    /// Records a successful call on the connection, so that its end causes no dial backoff
    /// (`docs/protocol.md` §5.9.7).
    pub(crate) fn handle_answered(&mut self, id: ConnectionId) {
        self.entries.entry(id).and_modify(|entry| entry.has_worked_at = Instant::ZERO);
    }

    /// Stops routing new calls over the connection, because one side has sent a go-away.
    pub fn handle_retired(&mut self, id: ConnectionId) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.is_usable = false;
        if let Some(member) = entry.member.filter(|member| self.routes.get(member) == Some(&id)) {
            self.choose_route(member);
        }
    }

    /// Records that the connection's unsent calls are about to move to another connection. If this
    /// one does not count as working yet, that counts as an early end for the dial backoff
    /// (`docs/protocol.md` §5.9.7).
    pub(crate) fn handle_moving(&mut self, now: Instant, id: ConnectionId) {
        if let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.peer.is_some()) {
            judge(entry, now, &mut self.backoffs);
        }
    }

    /// Marks the destination of a pending dial as [`Reach::Slow`], because a call has given up
    /// waiting for it.
    pub(crate) fn handle_slow_dial(&mut self, now: Instant, id: ConnectionId) {
        let dialing = self.entries.get(&id).filter(|entry| entry.peer.is_none());
        if let Some(target) = dialing.and_then(|entry| entry.target) {
            self.backoffs.slow(target, now);
        }
    }

    /// Removes a connection that has ended, or that failed to open with the error `trouble`, and
    /// updates the backoff. Returns whether it was a failed dial.
    pub(crate) fn handle_closed(
        &mut self,
        now: Instant,
        id: ConnectionId,
        trouble: Option<String>,
    ) -> bool {
        self.assign(id, None);
        let Some(mut entry) = self.entries.remove(&id) else { return false };

        // Only a dialled connection has an entry in `by_addr` and a backoff.
        let Some(target) = entry.target else { return false };
        // A later dial to the same address may have taken over the entry.
        if self.by_addr.get(&target.addr) == Some(&id) {
            self.by_addr.remove(&target.addr);
        }

        // An end before the hello is a failed dial, unless this node has shut down.
        let has_failed = entry.peer.is_none() && !self.is_closed;
        if has_failed {
            self.backoffs.add(target, now, trouble);
        } else {
            judge(&mut entry, now, &mut self.backoffs);
        }
        has_failed
    }

    /// Updates the routes for a membership event. Call this before publishing the new member view,
    /// so that calls based on the view reach the run that it shows. Connections that the event ends
    /// stay open until [`handle_published`](Self::handle_published).
    pub(crate) fn handle_event(&mut self, event: &Event) {
        if let Event::Joined(member) = event {
            self.backoffs.forget(member.addr);
        }
        if let Some(member) = event.live_member() {
            self.hold(member);
        } else if let Event::Died(member) | Event::Left(member) = event {
            let close = if matches!(event, Event::Left(_)) { Close::Left } else { Close::Gone };
            self.gone.push(Gone { id: member.id, epoch: member.epoch, close, is_back: false });
        }
    }

    /// Closes the connections that the membership events so far have ended. Call this after
    /// publishing the new member view, so that a retried call finds the member's current run.
    pub(crate) fn handle_published(&mut self) {
        let replaced = take(&mut self.replaced).into_iter();
        let open = replaced.filter(|id| self.entries.contains_key(id));
        self.actions.extend(open.map(|id| Action::Close(id, Close::Gone)));

        for Gone { id, epoch, close, is_back } in take(&mut self.gone) {
            self.forgotten.remove(&id);
            if !is_back && self.held.get(&id).is_some_and(|held| held.epoch == epoch) {
                self.held.remove(&id);
            }

            // Close only this epoch's connections. A new process whose clock is behind may have
            // just started with an earlier epoch.
            let ended = self.retire_all(id, |entry| entry.may_have_epoch(epoch));
            self.actions.extend(ended.into_iter().map(|id| Action::Close(id, close)));
        }
    }

    /// Forgets the members' epochs but keeps their addresses, so that calls may reach any run of a
    /// member. A guest does this when it loses the source of its view.
    pub(crate) fn forget_runs(&mut self) {
        let runs = take(&mut self.held);
        self.forgotten.extend(runs.into_iter().map(|(id, run)| (id, run.addr)));
    }

    /// Refuses all new connections, dialled or accepted, from now on.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Returns the connection that carries the calls to `peer`. Its dial may still be pending.
    pub(crate) fn route(&self, peer: NodeId) -> Option<ConnectionId> {
        self.routes.get(&peer).copied()
    }

    /// Returns the destination at which to dial `peer`, or `None` if it is not a member.
    pub(crate) fn destination(&self, peer: NodeId) -> Option<Destination> {
        let addr = self.held.get(&peer).map(|held| &held.addr).or(self.forgotten.get(&peer))?;
        Some(Destination::new(*addr, Some(peer)))
    }

    /// Returns whether `to` is connected, and otherwise how recent dials to it went.
    pub(crate) fn reach(&self, now: Instant, to: Destination) -> Reach {
        match to.id.and_then(|member| self.route_entry(member)?.peer) {
            Some(_) => Reach::Connected,
            None => self.backoffs.reach(to, now),
        }
    }

    /// Returns whether a dial to `to` would be delayed because of earlier failures.
    pub(crate) fn is_backing_off(&self, now: Instant, to: Destination) -> bool {
        self.backoffs.get(to).is_some_and(|backoff| backoff.until > now)
    }

    /// Returns whether the connection must stay open even when idle, because this node uses it to
    /// detect a member's crash.
    pub fn is_lifeline(&self, id: ConnectionId) -> bool {
        let Some(Entry { peer: Some(_), member: Some(member), .. }) = self.entries.get(&id) else {
            return false;
        };
        self.route(*member) == Some(id) && self.lifelines.contains(member)
    }

    /// Returns the number of connections.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the table has no connections.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn get(&self, id: ConnectionId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    pub(super) fn push(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    /// Adds a connection that is dialled to `target` or accepted `from` an address, and returns its
    /// handle. It has no member yet, and cannot count as working before its hello.
    fn add(
        &mut self,
        target: Option<Destination>,
        from: Option<SocketAddr>,
    ) -> Result<ConnectionId, NoConnection> {
        if self.len() >= self.connections_max {
            return Err(NoConnection::TooMany);
        }

        let id = ConnectionId(self.next_id);
        self.next_id += 1;

        let entry = Entry {
            id,
            target,
            from,
            peer: None,
            member: None,
            guest: None,
            is_usable: true,
            has_worked_at: Instant::FAR_FUTURE,
            is_judged: false,
            greeted_at: None,
        };
        self.entries.insert(id, entry);
        Ok(id)
    }

    fn route_entry(&self, member: NodeId) -> Option<&Entry> {
        self.route(member).map(|id| &self.entries[&id])
    }

    /// Returns the connections that are assigned to `member`, oldest first.
    fn of_member(&self, member: NodeId) -> impl DoubleEndedIterator<Item = &Entry> {
        let range = (member, ConnectionId(0))..=(member, ConnectionId(u64::MAX));
        self.by_member.range(range).map(|(_, id)| &self.entries[id])
    }

    /// Sets the member whose calls the connection may carry (`None` for no member), and updates
    /// that member's route. A connection never changes from one member to another.
    fn assign(&mut self, id: ConnectionId, member: Option<NodeId>) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let before = core::mem::replace(&mut entry.member, member);
        if let Some(member) = member {
            self.by_member.insert((member, id));
            self.choose_route(member);
        } else if let Some(before) = before {
            self.by_member.remove(&(before, id));
            self.choose_route(before);
        }
    }

    /// Chooses the best usable connection for calls to `member`, and queues an `Action::Route` if
    /// the choice changed. If membership knows the member, the connection must match its epoch and
    /// host.
    fn choose_route(&mut self, member: NodeId) {
        let held = self.held.get(&member);
        let best = self
            .of_member(member)
            .filter(|entry| entry.is_usable && held.is_none_or(|held| entry.leads_to(held)))
            .reduce(|best, entry| if entry.supersedes(best, self.local) { entry } else { best })
            .map(|entry| entry.id);

        let before = match best {
            Some(id) => self.routes.insert(member, id),
            None => self.routes.remove(&member),
        };
        if best != before {
            self.push(Action::Route(member, best));
        }
    }

    /// Records a live member's epoch and address, and routes calls only to that run. Marks
    /// connections to replaced runs for closing.
    fn hold(&mut self, &Member { id, epoch, addr, .. }: &Member) {
        self.gone.iter_mut().for_each(|gone| gone.is_back |= gone.id == id);

        let old_epoch = self.held.insert(id, HeldRun { epoch, addr }).map(|held| held.epoch);
        let replaced = self.retire_all(id, |entry| match entry.epoch() {
            // The held run has not changed, so keep connections to other runs for gossip.
            Some(_) if old_epoch == Some(epoch) => false,
            // The run held so far ends even if it is the later one, because membership can replace
            // it with an earlier one (docs/protocol.md §4.9.2).
            Some(peer_epoch) => peer_epoch < epoch || Some(peer_epoch) == old_epoch,
            // A pending dial is outdated if the member now has another address.
            None => entry.target.is_some_and(|target| target.addr != addr),
        });
        self.replaced.extend(replaced);
    }

    /// Stops routing calls over the connections to `member` for which `is_over` is true, and
    /// returns their handles.
    fn retire_all(
        &mut self,
        member: NodeId,
        is_over: impl Fn(&Entry) -> bool,
    ) -> Vec<ConnectionId> {
        let over: Vec<_> =
            self.of_member(member).filter(|entry| is_over(entry)).map(|entry| entry.id).collect();
        for id in &over {
            self.entries.entry(*id).and_modify(|entry| entry.is_usable = false);
        }
        self.choose_route(member);
        over
    }

    /// Returns the accepted connections whose peer is not a known member (docs/protocol.md §5.7.8).
    fn strangers(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(|entry| {
            let held = entry.member.and_then(|member| self.held.get(&member));
            entry.target.is_none() && !held.is_some_and(|held| entry.leads_to(held))
        })
    }

    /// Closes and removes the non-member connection that has been idle longest, if that is at least
    /// `STRANGER_IDLE_MIN`. Returns whether one was closed. Connections without a hello are left to
    /// `hello_timeout`.
    fn displace(&mut self, now: Instant, idle_since: impl Fn(&Entry) -> Option<Instant>) -> bool {
        let greeted = self.strangers().filter(|entry| entry.peer.is_some());
        let idlest = greeted.filter_map(|entry| Some((idle_since(entry)?, entry.id))).min();
        let Some((since, id)) = idlest else { return false };
        if now < since + STRANGER_IDLE_MIN {
            return false;
        }

        self.handle_closed(now, id, None);
        self.push(Action::Close(id, Close::Gone));
        true
    }
}

/// Checks that a dial to `target` has reached the intended peer (docs/protocol.md §4.9.5).
/// `may_carry_calls` says whether the peer is the held run of its id, or no run is held.
fn check_dialed_peer(
    target: Destination,
    local: &Hello,
    peer: &PeerHello,
    may_carry_calls: bool,
) -> Result<(), WrongPeer> {
    // Compare the address too: another node with this id may have started in the same millisecond.
    let is_self = (peer.id, peer.epoch, peer.addr) == (local.id, local.epoch, local.addr);
    let is_wanted_node = !peer.is_guest && target.id.is_none_or(|id| id == peer.id);
    if is_self || !is_wanted_node {
        return Err(WrongPeer { target, found: peer.id, may_gossip: false });
    }

    // A dial for a member must reach its held run. A dial to a bare address may reach any run.
    if target.id.is_some() && !may_carry_calls {
        return Err(WrongPeer { target, found: peer.id, may_gossip: true });
    }
    Ok(())
}

/// Records in `backoffs` whether a dialled connection has worked, or has ended soon after its hello
/// without a successful call. Does nothing for an accepted connection, or when called again.
fn judge(entry: &mut Entry, now: Instant, backoffs: &mut Backoffs) {
    if entry.is_judged {
        return;
    }
    entry.is_judged = true;

    let Some(target) = entry.target else { return };
    if entry.has_worked_at <= now {
        backoffs.worked(target);
    } else {
        backoffs.ended_early(target, now);
    }
}
