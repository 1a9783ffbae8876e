//! [`Router`]: joins the endpoint and the links. It passes on what each has for the other, and
//! finds the connection for a call (`docs/protocol.md` §5.9.8).

mod one_way;

use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use core::net::SocketAddr;

use super::calls::Calls;
use super::ids::{Owner, Place, SocketId};
use super::inbox::Inbox;
use super::leave::is_call_back;
use super::link::{Link, StreamEnd};
use super::links::Links;
use super::mailboxes::Mailboxes;
use super::outboxes::Outboxes;
use super::output::Event;
use super::socket::Socket;
use crate::drain::LEAVING;
use crate::endpoint::{
    Action, CONNECTIONS_MAX, ConnectionId, Endpoint, HELD_MAX_DEFAULT, NoConnection, Report, Table,
};
use crate::id::NodeId;
use crate::membership::{self, Destination};
use crate::rpc::{self, Budget, Code, Side, Status};
use crate::seal::Cryptography;
use crate::time::Now;

pub(super) struct Router<C: Cryptography> {
    pub(super) endpoint: Endpoint<C>,
    pub(super) links: Links,
    pub(super) calls: Calls,
    pub(super) inbox: Inbox,
    pub(super) outboxes: Outboxes,
    config: Arc<rpc::Config>,
    /// The number with which each hello offers channels (`docs/protocol.md` §5.1.2).
    nonce: u64,
    /// The memory that all connections share (`docs/protocol.md` §5.12.9).
    budget: Arc<Budget>,
}

impl<C: Cryptography> Router<C> {
    pub(super) fn new(endpoint: Endpoint<C>, mut config: rpc::Config) -> Self {
        // No task awaits a stack's calls, so nothing else limits them (`docs/protocol.md` §5.12.2).
        if config.waiting_len_max == rpc::Config::default().waiting_len_max {
            config.waiting_len_max = 2 * config.request_budget as usize;
        }

        let nonce = endpoint.membership().new_nonce();
        Self {
            endpoint,
            links: Links::default(),
            calls: Calls::default(),
            inbox: Inbox::new(Mailboxes::new(&config, nonce)),
            outboxes: Outboxes::default(),
            config: Arc::new(config),
            nonce,
            budget: Budget::new(HELD_MAX_DEFAULT),
        }
    }

    // ---- new links ----

    pub(super) fn accept(&mut self, now: Now, from: SocketAddr) -> Result<SocketId, NoConnection> {
        // The table forgets a connection at its end, and so does not count those that linger.
        let closed_count =
            self.links.len().saturating_sub(self.endpoint.table(|table| table.len()));
        if closed_count >= CONNECTIONS_MAX {
            return Err(NoConnection::TooMany);
        }

        let id = self.endpoint.handle_accepted(now, from, |id| self.links.get(id)?.idle_since())?;
        let socket = SocketId::of(Owner::Link(id));
        self.add_link(now, id, Socket::accepted(socket), None);
        Ok(socket)
    }

    fn add_link(
        &mut self,
        now: Now,
        id: ConnectionId,
        socket: Socket,
        target: Option<Destination>,
    ) {
        let side = if target.is_some() { Side::Dialer } else { Side::Acceptor };
        let (mut connection, receiver) =
            self.endpoint.membership().connection(side, self.config.clone(), now);

        connection.draw_on(&self.budget);
        connection.carry_channels(self.nonce);
        connection.keep_unsent();
        self.links.insert(id, Link::new(now, (connection, receiver), socket, target));
    }

    // ---- from the endpoint to the links ----

    pub(super) fn apply(&mut self, now: Now, action: &Action) {
        match *action {
            Action::Dial { id, to, not_before, .. } => {
                let socket = Socket::to_dial(SocketId::of(Owner::Link(id)), to.addr, not_before);
                self.add_link(now, id, socket, Some(to));
            }
            Action::Close(id, how) => {
                if let Some(link) = self.links.get_mut(id) {
                    link.close(now, how);
                }
            }
            // Each call asks the table for its route, so only channels need to know.
            Action::Route(member, _) => self.outboxes.handle_change(member),
        }
    }

    /// Applies all actions that the table has queued.
    fn apply_actions(&mut self, now: Now) {
        while let Some(action) = self.endpoint.table(Table::poll_action) {
            self.apply(now, &action);
        }
    }

    pub(super) fn send_gossip(
        &mut self,
        now: Now,
        id: ConnectionId,
        to: Destination,
        frame: &[u8],
    ) {
        let is_queued = self.links.get_mut(id).is_some_and(|link| {
            link.note_use(now);
            link.connection.gossip(now, frame).is_ok()
        });
        if !is_queued {
            self.endpoint.handle_report(now, Report::Undelivered(to));
        }

        if let Some((probed, ..)) = self.endpoint.membership().on_trial()
            && to.id == Some(probed)
        {
            self.expect_answer(now, probed);
        }
    }

    /// Has the connection to `member` replaced unless bytes arrive soon (`docs/protocol.md`
    /// §5.8.3).
    fn expect_answer(&mut self, now: Now, member: NodeId) {
        let route = self.endpoint.table(|table| table.route(member));
        if let Some(link) = route.and_then(|id| self.links.get_mut(id)) {
            link.silence.expect_answer(now.mono);
        }
    }

    // ---- events ----

    /// Acts on the events of membership and of the links, and on the outboxes that are due, until
    /// none is left or the inbox is full. Returns whether anything may have changed.
    pub(super) fn route(&mut self, now: Now) -> bool {
        let mut has_changed = false;
        while !self.inbox.is_full() {
            if let Some(event) = self.endpoint.poll_event() {
                self.route_membership_event(now, event);
            } else if let Some(id) = self.links.first_with_events() {
                self.route_link(now, id);
            } else if !self.tend_next_outbox(now) {
                break;
            }
            has_changed = true;
        }
        has_changed
    }

    fn route_membership_event(&mut self, now: Now, event: membership::Event) {
        self.endpoint.table(Table::handle_published);
        self.apply_actions(now);
        if let membership::Event::Recovered(member) = &event {
            self.expect_answer(now, member.id);
        }

        if let Some(member) = event.member() {
            self.outboxes.handle_change(member.id);
        } else if let membership::Event::Forgotten(_) = event {
            self.outboxes.forget(|peer| self.endpoint.membership().get(peer).is_some());
        }
        self.inbox.push(Event::Membership(event));
    }

    /// Takes one piece of news from the first link with events: an event, the end of its stream, or
    /// its unsent calls. Without any, goes on to the next link.
    fn route_link(&mut self, now: Now, id: ConnectionId) {
        let is_certified = self.endpoint.membership().is_certified();
        let Some(link) = self.links.get_mut(id) else { return self.links.finish_events() };

        if let Some(event) = link.poll_event(now, is_certified) {
            return self.route_event(now, id, event);
        }
        if link.connection.is_going_away() {
            self.endpoint.table(|table| table.handle_retired(id));
        }
        if let Some(end) = link.poll_end(now) {
            if end == StreamEnd::Orderly {
                self.endpoint.handle_end_of_stream(now, id);
            }
            return;
        }

        if link.poll_channels(now)
            && let Some(member) = link.member()
        {
            self.outboxes.handle_change(member);
        }

        // The only news that can be left are unsent calls.
        if link.has_news() {
            self.move_unsent(now, id);
        }
        self.links.finish_events();
    }

    #[inline]
    fn route_event(&mut self, now: Now, id: ConnectionId, event: rpc::Event) {
        self.endpoint.handle_connection(now, id, &event);
        // A hello from the wrong node must close the connection before its next event.
        if matches!(event, rpc::Event::Connected(_)) {
            if let Some(link) = self.links.get_mut(id) {
                self.inbox.mailboxes.connect(link);
            }
            return self.apply_actions(now);
        }
        if matches!(event, rpc::Event::Closed(_)) {
            self.hear_last_receipts(now, id);
        }

        let refused = match event {
            rpc::Event::Request { id: inbound, depth, .. } if self.refuses(id, depth) => {
                Some(inbound)
            }
            _ => None,
        };
        let Some(link) = self.links.get_mut(id) else { return };
        match refused {
            Some(inbound) => {
                // This fails only if the caller has given up.
                let status = Status::never_ran(Code::Unavailable, LEAVING);
                _ = link.connection.respond(now, inbound, Err(status));
            }
            None => self.inbox.handle_event(now, id, link, &mut self.calls, event),
        }
    }

    /// Returns whether a request must be refused because the node is leaving.
    fn refuses(&self, id: ConnectionId, depth: u8) -> bool {
        self.endpoint.membership().has_left() && !is_call_back(&self.links, &self.calls, id, depth)
    }

    // ---- calls ----

    /// Returns a connection to `member` that takes calls, and dials one if there is none.
    pub(super) fn find_or_dial(
        &mut self,
        now: Now,
        member: NodeId,
    ) -> Result<ConnectionId, Status> {
        if let Some(id) = self.find(member) {
            return Ok(id);
        }

        let to = self.destination(member).ok_or_else(|| self.not_a_member(member))?;

        // A leaving node does not learn which members are gone, so it waits for no backoff.
        if self.endpoint.membership().has_left()
            && self.endpoint.table(|table| table.is_backing_off(now.mono, to))
        {
            let why = format!("this node is leaving, and its last dial to node {member} failed");
            return Err(Status::unsent(Code::Unavailable, why));
        }

        let id = self.endpoint.connect(now, to).map_err(|error| match error {
            NoConnection::TooMany => Status::unsent(Code::Overloaded, error.to_string()),
            NoConnection::Closed => Status::unsent(Code::Unavailable, error.to_string()),
        })?;
        self.apply_actions(now);
        Ok(id)
    }

    #[cold]
    fn not_a_member(&self, id: NodeId) -> Status {
        let others = self.endpoint.membership().live_count();
        let why = format!("node {id} is not among the live members ({others} besides this node)");
        Status::unsent(Code::Unavailable, why)
    }

    /// Returns the route to `member`. Skips those whose end the table has not heard of yet.
    #[inline]
    fn find(&mut self, member: NodeId) -> Option<ConnectionId> {
        loop {
            let id = self.endpoint.table(|table| table.route(member))?;
            if self.links.get(id).is_some_and(Link::takes_calls) {
                return Some(id);
            }
            self.endpoint.table(|table| table.handle_retired(id));
        }
    }

    /// Returns where to dial `member`. One that has left can still be called back while this node
    /// handles a call of it (`docs/protocol.md` §5.9.5).
    fn destination(&self, member: NodeId) -> Option<Destination> {
        let live = self.endpoint.membership().get(member).filter(|member| member.state.is_live());
        let as_caller = || {
            let mut links = self.links.iter().map(|(_, link)| link);
            let is_calling =
                |link: &&Link| link.member() == Some(member) && link.connection.inbound_open() > 0;
            Some(links.find(is_calling)?.peer()?.addr)
        };
        let addr = live.map(|member| member.addr).or_else(as_caller)?;
        Some(Destination::new(addr, Some(member)))
    }

    /// Moves the calls that the connection `id` will never send to the next connection to the same
    /// member, and fails those that cannot move.
    #[cold]
    fn move_unsent(&mut self, now: Now, id: ConnectionId) {
        self.endpoint.table(|table| table.handle_moving(now.mono, id));
        if let Some(next) = self.successor(now, id) {
            let moved = self.links.with_pair([id, next], |old, new| {
                new.note_use(now);
                old.connection.move_unsent(now, &mut new.connection).ok()
            });

            for (old, new) in moved.flatten().unwrap_or_default() {
                let from = Place::outbound(id, old);
                let call = self.calls.handle_moved(from, Place::outbound(next, new));
                // The new connection does not know that a `send` was blocked.
                if self.calls.is_upload(call) {
                    self.inbox.push(Event::Sendable(call));
                }
            }
        }

        let Some(link) = self.links.get_mut(id) else { return };
        for (call, mut status) in link.connection.fail_unsent() {
            link.explain(&mut status);
            self.inbox.push_failure(self.calls.end(Place::outbound(id, call)), status);
        }
    }

    /// Returns the connection that replaces `id`. It is dialled only if a call may wait for that.
    fn successor(&mut self, now: Now, id: ConnectionId) -> Option<ConnectionId> {
        let link = self.links.get(id)?;
        let member = link.member()?;
        if link.connection.wants_dial(now) {
            self.find_or_dial(now, member).ok()
        } else {
            self.find(member)
        }
    }
}
