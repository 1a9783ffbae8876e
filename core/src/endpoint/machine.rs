//! [`Endpoint`]: what membership, the seal and the connection table have to do with each other.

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
    Config, ConfigError, Destination, Dialed, Event, Local, Member, Membership, Plane, StreamPeer,
};
use crate::rng::mix;
use crate::rpc::{self, CloseReason, Hello};
use crate::seal::{Cryptography, KEY_ID_KEY, OVERHEAD, Refusal, Seal};
use crate::time::{Instant, Now};

/// One node without its I/O. See the [module](super) for the loop that drives it.
///
/// `C` is the cipher. `S` and `T` are the seal and the table themselves, unless a driver shares
/// them with other threads: see [`Endpoint::with_parts`].
#[derive(Debug)]
pub struct Endpoint<C: Cryptography = NoCipher, S = Seal<C>, T = Table> {
    membership: Membership,
    seal: Option<S>,
    table: T,
    /// Whether the table was used since it last had no action, so that an idle endpoint does not
    /// take a shared table's lock.
    is_table_due: bool,
    /// A payload that waits for the output before it, and where it goes.
    waiting: Option<(Waiting, Vec<u8>)>,
    /// The version of the lifelines that were dialled last; `None` once they are due again.
    lifelines: Option<u64>,
    lifelines_at: Option<Instant>,
    cipher: PhantomData<fn() -> C>,
}

#[derive(Debug)]
enum Waiting {
    Random(Destination),
    Dial(ConnectionId, Destination),
}

/// What an [`Endpoint`] asks of its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send the buffer to this address, as one datagram.
    Datagram(SocketAddr),
    /// Give the buffer to this connection's [`gossip`](rpc::Connection::gossip). If that fails,
    /// report [`Report::Undelivered`] with the destination.
    Gossip(ConnectionId, Destination),
    /// Dial, route or close a connection.
    Action(Action),
    /// Dial this address without encryption, close the stream at once, and report
    /// [`Report::Probed`] within 1.5 s (`docs/protocol.md` §4.15.2).
    Probe(SocketAddr),
    /// Report [`Report::Random`] before the next poll.
    Random,
    /// A datagram was dropped, because no random bytes came to seal it with.
    Unsealed,
}

/// What a driver has found out, for [`Endpoint::handle_report`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Report {
    /// The seeds have these addresses: the answer to [`Endpoint::poll_lookup`].
    Seeds(Vec<SocketAddr>),
    /// Bytes from the operating system's generator: the answer to [`Output::Random`].
    Random([u8; 32]),
    /// What came of an [`Output::Probe`].
    Probed(SocketAddr, Dialed),
    /// The host at this address refused an [`Action::Dial`], so nothing listens there.
    Refused(SocketAddr),
    /// Gossip for this destination may not have been written.
    Undelivered(Destination),
    /// A member sent a gossip frame. [`Endpoint::handle_connection`] reports this by itself, as it
    /// does the two below.
    Gossip(StreamPeer, Bytes),
    /// A member's connection broke without a go-away.
    Lost(StreamPeer),
    /// The hello from this address named another cluster.
    Foreign(SocketAddr, String),
}

impl<C: Cryptography> Endpoint<C> {
    /// A node that knows only itself, with at most [`CONNECTIONS_MAX`] connections. With a `seal`
    /// it announces its key, and its datagrams keep to `config.datagram_len_max` when sealed.
    /// `seed` decides everything that is left to chance.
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
    /// An endpoint of parts that are set up as [`Endpoint::new`] does it. Tasks of connections may
    /// use a shared table directly, and pass on only the [`Report`]s that membership needs.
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

    /// Takes in a datagram, which is decrypted in place.
    ///
    /// # Errors
    /// Why the seal did not open it. That is counted, and worth a log line at most.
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
        // docs/protocol.md §2.9
        if !opened.is_proven() {
            if !self.membership.handle_unproven(from, payload) {
                self.membership.ask_for_proof(now, payload);
                return Ok(());
            }
            seal.with(|seal| seal.prove(&opened));
        }
        self.membership.handle_datagram(now, from, payload);
        Ok(())
    }

    /// Takes in a stream that a peer has dialled, as [`Table::handle_accepted`]. With an
    /// `idle_since` of `|_| None`, no stranger ever gives way to another.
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

    /// Takes in an event of a connection. Pass all of them, up to `Closed`, and poll the outputs
    /// before the connection writes: what waits on it may be meant for another node.
    pub fn handle_connection(&mut self, now: Now, id: ConnectionId, event: &rpc::Event) {
        match event {
            rpc::Event::Connected(peer) => {
                let Member { id: own, epoch, addr, .. } = self.membership.local();
                let cluster = self.membership.config().cluster.clone();
                let local = Hello { cluster, id: own, epoch, addr, is_guest: false };
                self.table(|table| {
                    if let Err(wrong) = table.handle_hello(now.mono, id, &local, peer) {
                        table.push(Action::Close(id, Close::WrongPeer(wrong)));
                    }
                });
            }
            rpc::Event::Gossip(frame) => {
                // A guest has no say (docs/protocol.md §5.15.2).
                let peer = self.table(|table| table.get(id).and_then(|it| it.member.and(it.peer)));
                peer.into_iter().for_each(|peer| self.membership.handle_stream(now, peer, frame));
            }
            rpc::Event::Response { result: Ok(_), .. } => self.table(|it| it.handle_answered(id)),
            rpc::Event::GoAway => self.table(|table| table.handle_retired(id)),
            rpc::Event::Closed(reason) => self.handle_closed(now, id, reason),
            _ => {}
        }
    }

    fn handle_closed(&mut self, now: Now, id: ConnectionId, reason: &CloseReason) {
        let Some(entry) = self.table(|table| table.get(id).cloned()) else { return };
        self.table(|table| table.handle_closed(now.mono, id, Some(reason.to_string())));
        let (member, remote) = (entry.member.and(entry.peer), entry.target.map(|to| to.addr));
        let report = match reason {
            CloseReason::Drained => return,
            CloseReason::Lost => member.filter(|_| entry.is_usable).map(Report::Lost),
            CloseReason::ForeignCluster { theirs, .. } => {
                remote.or(entry.from).map(|from| Report::Foreign(from, theirs.to_string()))
            }
            _ => None,
        };
        let to = entry.target.or(member.map(|peer| Destination::new(peer.addr, Some(peer.id))));
        for report in report.into_iter().chain(to.map(Report::Undelivered)) {
            self.handle_report(now, report);
        }
    }

    /// Takes in what the driver has found out.
    pub fn handle_report(&mut self, now: Now, report: Report) {
        let membership = &mut self.membership;
        match report {
            Report::Seeds(addrs) => membership.handle_seeds(now, &addrs),
            Report::Random(random) => {
                let (Some(seal), epoch) = (&mut self.seal, membership.local().epoch) else {
                    return;
                };
                seal.with(|seal| seal.handle_random(now, epoch, &random));
            }
            Report::Probed(addr, dialed) => membership.handle_dialed(now, addr, dialed),
            Report::Refused(addr) => membership.handle_refused(now, addr),
            Report::Undelivered(to) => membership.handle_stream_failed(now, to),
            Report::Gossip(peer, frame) => membership.handle_stream(now, peer, &frame),
            Report::Lost(peer) => {
                membership.handle_lost(now, peer);
                self.lifelines_at = Some(now.mono + LIFELINE_AGAIN);
            }
            Report::Foreign(from, name) => membership.handle_foreign_hello(now, from, &name),
        }
    }

    /// Does everything that is due. `last_received` gives a connection's
    /// [`last_received`](rpc::Connection::last_received): whatever came over it shows that a probed
    /// member lives (`docs/protocol.md` §4.3.6).
    pub fn handle_timeout(
        &mut self,
        now: Now,
        last_received: impl FnOnce(ConnectionId) -> Option<Instant>,
    ) {
        if let Some((id, epoch, since)) = self.membership.on_trial() {
            let of_run = |table: &mut Table| {
                table.get(table.route(id)?).filter(|it| it.epoch() == Some(epoch)).map(|it| it.id)
            };
            if self.table.with(of_run).and_then(last_received).is_some_and(|at| at > since) {
                self.membership.handle_heard(id, epoch);
            }
        }
        if self.lifelines_at.take_if(|at| *at <= now.mono).is_some() {
            self.lifelines = None;
        }
        self.membership.handle_timeout(now);
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.membership.poll_timeout().into_iter().chain(self.lifelines_at).min()
    }

    /// Whether the seeds are to be looked up now, and reported as [`Report::Seeds`].
    pub fn poll_lookup(&mut self) -> bool {
        self.membership.poll_lookup()
    }

    /// Returns the next event of membership. Routes have followed it; the connections that it ends
    /// are closed by the next [`poll_output`](Self::poll_output).
    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.membership.poll_event()?;
        if event.member().is_some() {
            self.seal.iter_mut().for_each(|seal| seal.with(|seal| seal.handle_event(&event)));
            self.table(|table| table.handle_event(&event));
        }
        Some(event)
    }

    /// Returns the next thing to do. The bytes of a datagram or of gossip replace those in `buf`.
    pub fn poll_output(&mut self, now: Now, buf: &mut Vec<u8>) -> Option<Output> {
        loop {
            if let Some(addr) = self.membership.poll_dial() {
                return Some(Output::Probe(addr));
            }
            if let Some(action) = self.poll_action(now.mono) {
                return Some(Output::Action(action));
            }
            if let Some((waiting, mut payload)) = self.waiting.take() {
                swap(buf, &mut payload);
                return Some(match waiting {
                    Waiting::Random(to) => self.seal(now, to, buf).unwrap_or(Output::Unsealed),
                    Waiting::Dial(id, to) => Output::Gossip(id, to),
                });
            }
            let (transmit, redials) = self.membership.poll_routed(now, buf)?;
            let to = transmit.to;
            if transmit.plane == Plane::Datagram {
                return self.seal(now, to, buf).or_else(|| {
                    self.waiting = Some((Waiting::Random(to), take(buf)));
                    Some(Output::Random)
                });
            }
            let connect = if redials { Table::redial } else { Table::connect };
            match self.table(|table| connect(table, now.mono, to)) {
                Ok(id) => self.waiting = Some((Waiting::Dial(id, to), take(buf))),
                Err(_) => self.membership.handle_stream_failed(now, to),
            }
        }
    }

    fn poll_action(&mut self, now: Instant) -> Option<Action> {
        if self.is_table_due {
            self.table.with(Table::handle_published);
        }
        let version = Some(self.membership.lifelines_version());
        if replace(&mut self.lifelines, version) != version {
            // A node that leaves observes nobody, and opens no connections for it.
            let wanted = if self.membership.has_left() { &[] } else { self.membership.lifelines() };
            let are_connected = self.table.with(|table| table.keep(now, wanted));
            let wait = if are_connected { LIFELINE_INTERVAL } else { LIFELINE_AGAIN };
            self.lifelines_at = (!wanted.is_empty()).then_some(now + wait);
            self.is_table_due = true;
        }
        let action = self.is_table_due.then(|| self.table.with(Table::poll_action)).flatten();
        self.is_table_due = action.is_some();
        action
    }

    /// Seals `payload` in place. Returns `None`, and leaves it as it is, if that needs randomness.
    fn seal(&mut self, now: Now, to: Destination, payload: &mut Vec<u8>) -> Option<Output> {
        let Some(seal) = &mut self.seal else { return Some(Output::Datagram(to.addr)) };
        // Nobody in particular is the rival of this node's id (docs/protocol.md §2.6).
        let id = to.id.unwrap_or_else(|| self.membership.local().id);
        let is_sealed =
            seal.with(|seal| (!seal.poll_random(now)).then(|| seal.seal(id, payload)))?;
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

    /// Returns membership, for the view and its counters.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns membership for its verbs, such as `join`, `leave` and `broadcast`. Its `handle_*`
    /// and `poll_*` methods are the endpoint's to call.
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
