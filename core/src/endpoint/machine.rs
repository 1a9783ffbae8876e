//! [`Endpoint`]: connects membership, the sealing of datagrams and the connection table.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::marker::PhantomData;
use core::mem::{replace, swap, take};
use core::net::SocketAddr;

use bytes::Bytes;

use super::action::{Action, Close, ConnectionId, NoConnection};
use super::limits::{CONNECTIONS_MAX, LIFELINE_AGAIN, LIFELINE_INTERVAL};
use super::parts::{Access, NoCipher};
use super::table::Table;
use crate::clock::SharedHlc;
use crate::membership::{
    Config, ConfigError, Destination, Dialed, Event, Local, Member, Membership, Plane, StreamEnd,
    StreamPeer,
};
use crate::rng::mix;
use crate::rpc::{self, CloseReason, Hello, PeerHello};
use crate::seal::{Cryptography, KEY_ID_KEY, OVERHEAD, Refusal, Seal};
use crate::time::{Instant, Now};

/// One node without its I/O and its connections. A [`Stack`](crate::stack::Stack) adds the
/// connections, and does the duties below. The [module](super) has an example without one.
///
/// # The duties of a driver
///
/// Each connection has [duties of its own](rpc::Connection#the-duties-of-a-driver). Beyond those:
///
/// - **Input.** Pass in [`handle_datagram`](Self::handle_datagram) and all bytes of streams before
///   [`handle_timeout`](Self::handle_timeout). Wake at [`poll_timeout`](Self::poll_timeout).
/// - **Output.** Take [`poll_lookup`](Self::poll_lookup), [`poll_event`](Self::poll_event) and
///   [`poll_output`](Self::poll_output) in that order, after every input and command. Start with
///   [`Membership::join`].
/// - **Connections.** Report each with [`handle_accepted`](Self::handle_accepted), all its events
///   with [`handle_connection`](Self::handle_connection), and an orderly end with
///   [`handle_end_of_stream`](Self::handle_end_of_stream). Call [`Table::handle_retired`] when this
///   side goes away.
/// - **Dials.** Wait for `not_before`, and [report](Self::handle_report) a refusal. Report each
///   [`Output::Probe`] in time, and gossip that a connection does not take.
/// - **Certificates.** Call [`Membership::set_certified`]. Check the id in each hello before you
///   pass on any event of its connection.
/// - **Idle connections.** Close them, unless [`Table::is_lifeline`].
/// - **Silent connections.** [Ping](rpc::Connection::ping) a connection on which an awaited answer
///   does not arrive, and [replace](Table::replace) it if it stays silent.
/// - **The leave.** [`Event::LeaveCompleted`] says only that the members know. Finish the
///   open calls and close each connection before you stop, also after [`Event::Evicted`].
///
/// `C` is the cipher. `S` and `T` are the seal and the table themselves, unless a driver shares
/// them with other threads: see [`Endpoint::with_parts`].
#[derive(Debug)]
pub struct Endpoint<C: Cryptography = NoCipher, S = Seal<C>, T = Table> {
    membership: Membership,
    seal: Option<S>,
    table: T,
    /// Whether the table may have actions to poll. The flag keeps an idle endpoint from locking a
    /// shared table.
    is_table_due: bool,
    /// A payload held back until the driver has handled the output that it depends on (a request
    /// for random bytes, or a dial), and the payload's destination.
    waiting: Option<(Waiting, Vec<u8>)>,
    /// The version of membership's list of lifelines (idle connections that detect a member's
    /// crash) that was last dialled. `None` forces another check.
    lifelines: Option<u64>,
    lifelines_at: Option<Instant>,
    cipher: PhantomData<fn() -> C>,
}

/// The reason why a payload is held back.
#[derive(Debug)]
enum Waiting {
    /// The datagram cannot be sealed until the driver has supplied random bytes.
    Random(Destination),
    /// The gossip's connection may be new, so the driver must see the table's actions first.
    Dial(ConnectionId, Destination),
}

/// An instruction from an [`Endpoint`] to its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send the buffer to this address, as one datagram.
    Datagram(SocketAddr),
    /// Pass the buffer to this connection's [`gossip`](rpc::Connection::gossip). If that fails,
    /// report [`Report::Undelivered`] with the destination.
    Gossip(ConnectionId, Destination),
    /// Dial, route or close a connection.
    Action(Action),
    /// Dial this address without encryption, close the stream at once, and report
    /// [`Report::Probed`] within 1.5 s, or 2.5 s on Windows (`docs/protocol.md` §4.15.2).
    Probe(SocketAddr),
    /// Supply random bytes with [`Report::Random`] before the next poll.
    Random,
    /// A datagram was dropped, because the driver supplied no random bytes to seal it with.
    Unsealed,
}

/// An I/O result that a driver passes to [`Endpoint::handle_report`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Report {
    /// The resolved addresses of the seeds, in answer to [`Endpoint::poll_lookup`].
    Seeds(Vec<SocketAddr>),
    /// Random bytes from the operating system, in answer to [`Output::Random`].
    Random([u8; 32]),
    /// The result of an [`Output::Probe`].
    Probed(SocketAddr, Dialed),
    /// The host at this address refused an [`Action::Dial`], so nothing listens there.
    Refused(SocketAddr),
    /// Gossip for this destination may not have been written.
    Undelivered(Destination),
    /// A member sent a gossip frame. [`Endpoint::handle_connection`] handles this case by itself,
    /// as it does `Lost` and `Foreign`.
    Gossip(StreamPeer, Bytes),
    /// A member's connection broke without a go-away.
    Lost(StreamPeer),
    /// The hello from this address named another cluster.
    Foreign(SocketAddr, String),
    /// As `Lost`, but the stream has ended in an orderly way. [`Endpoint::handle_end_of_stream`]
    /// handles this case by itself.
    Closed(StreamPeer),
}

impl<C: Cryptography> Endpoint<C> {
    /// Creates a node that knows only itself and allows 4,096 connections.
    ///
    /// With a `seal`, the node announces its key in its metadata, and sealed datagrams stay within
    /// `config.datagram_len_max`. `seed` determines all random choices.
    ///
    /// # Errors
    /// As [`Membership::new`], or if the metadata has no room for the id of the key.
    pub fn new(
        mut config: Config,
        mut local: Local,
        seal: Option<Seal<C>>,
        clock: Arc<SharedHlc>,
        seed: u64,
        now: Now,
    ) -> Result<Self, ConfigError> {
        if let Some(seal) = &seal {
            config.datagram_len_max = config.datagram_len_max.saturating_sub(OVERHEAD);
            let full = ConfigError { field: "local.metadata", rule: "must have room for the key" };
            let metadata = local.metadata.with(KEY_ID_KEY, &seal.key_in_use().to_string());
            local.metadata = metadata.or(Err(full))?;
        }
        let table = Table::new(local.id, CONNECTIONS_MAX, mix(seed));
        Ok(Self::with_parts(Membership::new(config, local, clock, seed, now)?, seal, table))
    }
}

impl<C: Cryptography, S: Access<Seal<C>>, T: Access<Table>> Endpoint<C, S, T> {
    /// Creates an endpoint from parts, which must be set up as in [`Endpoint::new`].
    pub fn with_parts(membership: Membership, seal: Option<S>, table: T) -> Self {
        Self {
            membership,
            seal,
            table,
            is_table_due: false,
            waiting: None,
            lifelines: Some(0),
            lifelines_at: None,
            cipher: PhantomData,
        }
    }

    /// Decrypts a received datagram in place if the node has a seal, and passes it to membership.
    ///
    /// # Errors
    /// Returns the reason why the seal refused the datagram. It is already counted, and deserves at
    /// most a log line.
    pub fn handle_datagram(
        &mut self,
        now: Now,
        from: SocketAddr,
        datagram: &mut [u8],
    ) -> Result<(), Refusal> {
        let Some(seal) = &mut self.seal else {
            self.membership.handle_datagram(now, from, datagram);
            return Ok(());
        };
        let opened = seal.with(|seal| seal.open(now, datagram))?;
        let payload = opened.payload(datagram);

        // A datagram that may be a replay is read only if it answers a ping that this node has
        // just sent, which proves that it is fresh (docs/protocol.md §2.9).
        if !opened.is_proven() {
            let is_fresh = self.membership.handle_unproven(from, payload);
            if !is_fresh {
                self.membership.ask_for_proof(now, payload);
                return Ok(());
            }
            seal.with(|seal| seal.prove(&opened));
        }

        self.membership.handle_datagram(now, from, payload);
        Ok(())
    }

    /// Registers an accepted stream, and returns its handle. `idle_since` gives the time since
    /// which a connection has been idle, so that an idle stranger can make room.
    /// With `|_| None` as `idle_since`, no connection is ever evicted to make room.
    ///
    /// # Errors
    /// [`NoConnection`]: close the stream.
    pub fn handle_accepted(
        &mut self,
        now: Now,
        from: SocketAddr,
        idle_since: impl Fn(ConnectionId) -> Option<Instant>,
    ) -> Result<ConnectionId, NoConnection> {
        self.table(|table| table.handle_accepted(now.mono, Some(from), idle_since))
    }

    /// Handles an event of connection `id`. Pass every event, up to `Closed`. Poll the outputs
    /// before the connection writes, because its queued data may be meant for another node.
    pub fn handle_connection(&mut self, now: Now, id: ConnectionId, event: &rpc::Event) {
        match event {
            rpc::Event::Connected(peer) => self.handle_hello(now, id, peer),
            rpc::Event::Gossip(frame) => {
                // Gossip from guests is ignored (docs/protocol.md §5.15.2).
                if let Some(peer) = self.table(|table| table.get(id)?.member_peer()) {
                    self.membership.handle_stream(now, peer, frame);
                }
            }
            rpc::Event::Response { result: Ok(_), .. } => {
                self.table(|table| table.handle_answered(id));
            }
            rpc::Event::GoAway => self.table(|table| table.handle_retired(id)),
            rpc::Event::Closed(reason) => self.handle_closed(now, id, reason),
            _ => {}
        }
    }

    /// Passes the peer's hello to the table, and has the connection closed if a dial has reached
    /// the wrong peer.
    fn handle_hello(&mut self, now: Now, id: ConnectionId, peer: &PeerHello) {
        let Member { id: local_id, epoch, addr, .. } = self.membership.local();
        let cluster = self.membership.config().cluster.clone();
        let local = Hello { cluster, id: local_id, epoch, addr, is_guest: false };

        self.table(|table| {
            if let Err(wrong) = table.handle_hello(now.mono, id, &local, peer) {
                table.push(Action::Close(id, Close::WrongPeer(wrong)));
            }
        });
    }

    /// Reports that a read of connection `id` has returned no bytes, and no error. Call it before
    /// the connection's [`handle_closed`](rpc::Connection::handle_closed).
    /// [`Membership::handle_closed`] gives the reason.
    pub fn handle_end_of_stream(&mut self, now: Now, id: ConnectionId) {
        let peer = self.table(|table| {
            let entry = table.get(id).filter(|entry| entry.is_usable)?;
            entry.member_peer()
        });
        if let Some(peer) = peer {
            self.handle_report(now, Report::Closed(peer));
        }
    }

    /// Removes a connection that has ended, and reports to membership what that end shows.
    fn handle_closed(&mut self, now: Now, id: ConnectionId, reason: &CloseReason) {
        let Some(entry) = self.table(|table| table.get(id).cloned()) else { return };
        self.table(|table| table.handle_closed(now.mono, id, Some(reason.to_string())));

        let member = entry.member_peer();
        let report = match reason {
            // Everything was sent before the end, so no gossip is lost.
            CloseReason::Drained => return,
            // The end of a connection that was already retired is no sign of a crash.
            CloseReason::Lost if entry.is_usable => member.map(Report::Lost),
            CloseReason::ForeignCluster { theirs, .. } => {
                let remote = entry.target.map(|to| to.addr).or(entry.from);
                remote.map(|from| Report::Foreign(from, theirs.to_string()))
            }
            _ => None,
        };
        if let Some(report) = report {
            self.handle_report(now, report);
        }

        // Gossip that was queued on the connection may not have been written.
        let advertised = member.map(|peer| Destination::new(peer.addr, Some(peer.id)));
        if let Some(to) = entry.target.or(advertised) {
            self.handle_report(now, Report::Undelivered(to));
        }
    }

    /// Handles an I/O result from the driver.
    pub fn handle_report(&mut self, now: Now, report: Report) {
        let membership = &mut self.membership;
        match report {
            Report::Seeds(addrs) => membership.handle_seeds(now, &addrs),
            Report::Random(random) => {
                let epoch = membership.local().epoch;
                let Some(seal) = &mut self.seal else { return };
                seal.with(|seal| seal.handle_random(now, epoch, &random));
            }
            Report::Probed(addr, dialed) => membership.handle_dialed(now, addr, dialed),
            Report::Refused(addr) => membership.handle_refused(now, addr),
            Report::Undelivered(to) => membership.handle_stream_failed(now, to),
            Report::Gossip(peer, frame) => membership.handle_stream(now, peer, &frame),
            // The connection may have been a lifeline, so check those again soon.
            Report::Lost(peer) => {
                membership.handle_closed(now, peer, StreamEnd::Broken);
                self.lifelines_at = Some(now.mono + LIFELINE_AGAIN);
            }
            Report::Closed(peer) => {
                membership.handle_closed(now, peer, StreamEnd::Orderly);
                self.lifelines_at = Some(now.mono + LIFELINE_AGAIN);
            }
            Report::Foreign(from, name) => membership.handle_foreign_hello(now, from, &name),
        }
    }

    /// Runs all timers that are due. `last_received` returns a connection's
    /// [`last_received`](rpc::Connection::last_received), because any received bytes show that a
    /// probed member is alive (`docs/protocol.md` §4.3.6).
    pub fn handle_timeout(
        &mut self,
        now: Now,
        last_received: impl FnOnce(ConnectionId) -> Option<Instant>,
    ) {
        if let Some((id, epoch, since)) = self.membership.on_trial() {
            let route_to_run = |table: &mut Table| {
                let route = table.get(table.route(id)?)?;
                (route.epoch() == Some(epoch)).then_some(route.id)
            };
            let heard_at = self.table.with(route_to_run).and_then(last_received);
            if heard_at.is_some_and(|at| at > since) {
                self.membership.handle_heard(id, epoch);
            }
        }

        // Forgetting the version makes the next `poll_output` dial the missing lifelines.
        if self.lifelines_at.take_if(|at| *at <= now.mono).is_some() {
            self.lifelines = None;
        }
        self.membership.handle_timeout(now);
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.membership.poll_timeout().into_iter().chain(self.lifelines_at).min()
    }

    /// Returns whether the driver should now resolve the seeds and report [`Report::Seeds`].
    pub fn poll_lookup(&mut self) -> bool {
        self.membership.poll_lookup()
    }

    /// Returns the next membership event, after updating the routes for it. Connections that the
    /// event ends are closed by the next [`poll_output`](Self::poll_output).
    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.membership.poll_event()?;
        if event.member().is_some() {
            self.seal.iter_mut().for_each(|seal| seal.with(|seal| seal.handle_event(&event)));
            self.table(|table| table.handle_event(&event));
        }
        Some(event)
    }

    /// Returns the next instruction for the driver. For a datagram or gossip, the bytes to send
    /// replace the contents of `buf`.
    pub fn poll_output(&mut self, now: Now, buf: &mut Vec<u8>) -> Option<Output> {
        loop {
            if let Some(addr) = self.membership.poll_dial() {
                return Some(Output::Probe(addr));
            }
            if let Some(action) = self.poll_action(now.mono) {
                return Some(Output::Action(action));
            }

            // The driver has now seen the outputs that a held-back payload depends on.
            if let Some((waiting, mut payload)) = self.waiting.take() {
                swap(buf, &mut payload);
                return Some(match waiting {
                    Waiting::Random(to) => self.seal(now, to, buf).unwrap_or(Output::Unsealed),
                    Waiting::Dial(id, to) => Output::Gossip(id, to),
                });
            }

            let transmit = self.membership.poll_transmit(now, buf)?;
            let to = transmit.to;
            if transmit.plane == Plane::Datagram {
                if let Some(output) = self.seal(now, to, buf) {
                    return Some(output);
                }
                self.waiting = Some((Waiting::Random(to), take(buf)));
                return Some(Output::Random);
            }

            // The payload goes over a stream. Hold it back for one more pass of the loop, so that
            // the `Action::Dial` of a new connection is returned first.
            let connect = if transmit.redials { Table::redial } else { Table::connect };
            match self.table(|table| connect(table, now.mono, to)) {
                Ok(id) => self.waiting = Some((Waiting::Dial(id, to), take(buf))),
                Err(_) => self.membership.handle_stream_failed(now, to),
            }
        }
    }

    /// Closes the connections that membership events have ended, dials lifelines if they are due,
    /// and returns the table's next action.
    fn poll_action(&mut self, now: Instant) -> Option<Action> {
        if self.is_table_due {
            self.table.with(Table::handle_published);
        }

        let version = Some(self.membership.lifelines_version());
        if replace(&mut self.lifelines, version) != version {
            // A leaving node watches no members for crashes, so it dials no lifelines.
            let wanted = if self.membership.has_left() { &[] } else { self.membership.lifelines() };
            let are_connected = self.table.with(|table| table.keep(now, wanted));
            let wait = if are_connected { LIFELINE_INTERVAL } else { LIFELINE_AGAIN };
            self.lifelines_at = (!wanted.is_empty()).then_some(now + wait);
            self.is_table_due = true;
        }

        if !self.is_table_due {
            return None;
        }
        let action = self.table.with(Table::poll_action);
        self.is_table_due = action.is_some();
        action
    }

    /// Encrypts `payload` in place if the node encrypts datagrams, and returns the output for the
    /// driver. Returns `None` and leaves `payload` unchanged if encryption needs random bytes
    /// first.
    fn seal(&mut self, now: Now, to: Destination, payload: &mut Vec<u8>) -> Option<Output> {
        let Some(seal) = &mut self.seal else { return Some(Output::Datagram(to.addr)) };
        // A destination without an id is a rival that claims this node's id (docs/protocol.md
        // §2.6).
        let id = to.id.unwrap_or_else(|| self.membership.local().id);

        let is_sealed = seal.with(|seal| {
            let needs_random = seal.poll_random(now);
            if needs_random { None } else { Some(seal.seal(id, payload)) }
        })?;
        Some(if is_sealed { Output::Datagram(to.addr) } else { Output::Unsealed })
    }

    /// Returns the connection for calls to `to`. If it is new, its [`Action::Dial`] is among the
    /// next outputs.
    ///
    /// # Errors
    /// [`NoConnection`].
    pub fn connect(&mut self, now: Now, to: Destination) -> Result<ConnectionId, NoConnection> {
        self.table(|table| table.connect(now.mono, to))
    }

    /// Returns the membership state machine, to read its view and counters.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the membership state machine, for commands such as `join`, `leave` and `broadcast`.
    /// Only the endpoint may call its `handle_*` and `poll_*` methods.
    pub fn membership_mut(&mut self) -> &mut Membership {
        &mut self.membership
    }

    /// Returns the seal, to change its keys.
    pub fn seal_mut(&mut self) -> Option<&mut S> {
        self.seal.as_mut()
    }

    /// Runs `work` on the connection table.
    pub fn table<R>(&mut self, work: impl FnOnce(&mut Table) -> R) -> R {
        self.is_table_due = true;
        self.table.with(work)
    }
}
