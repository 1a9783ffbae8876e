//! [`Stack`]: the public methods, and the order in which its parts give their output.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::mem::take;
use core::net::SocketAddr;

use super::ids::{Call, FlushId, Owner, Place, SocketId};
use super::leave::{self, Leave};
use super::link::{Link, StreamEnd};
use super::output::{Event, Output};
use super::router::Router;
use super::test_dials::{Purpose, TestDial, TestDials};
use crate::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use crate::endpoint::{self, ConnectionId, Endpoint, NoCipher, NoConnection, Report, Table};
use crate::id::{Epoch, NodeId};
use crate::membership::{self, Dialed, Local, Membership, Metadata};
use crate::rpc::channel::MailboxId;
use crate::rpc::{
    self, Body, Code, Request, RespondError, Status, StreamError, StreamRef, Transmit,
};
use crate::seal::{Cryptography, Refusal, Seal};
use crate::time::{Instant, Now};

/// A whole node without its I/O: an [`Endpoint`] and all its connections. The [crate]'s page
/// has an example.
///
/// `handle_*` methods take input, and `poll_*` methods return output. Verbs are the user's
/// commands, and the rest are getters. A driver repeats four steps until [`Output::Exit`]:
///
/// 1. Read the clock, and pass in everything that the sockets have received.
/// 2. Call [`handle_timeout`](Self::handle_timeout).
/// 3. Follow [`poll_output`](Self::poll_output) until it returns `None`.
/// 4. Sleep until a socket is ready, or until [`poll_timeout`](Self::poll_timeout).
///
/// **One order matters: input comes before timeouts and output.** Otherwise a node that was paused
/// suspects members that have answered, and writes calls to peers that have closed. Apart from
/// that, any method may be called at any time. Input for a socket that is closed or unknown is
/// ignored, and memory stays bounded while the output is not polled.
///
/// `C` is the cipher of the node's [`Seal`], if it has one.
pub struct Stack<C: Cryptography = NoCipher> {
    pub(super) router: Router<C>,
    test_dials: TestDials,
    leave: Leave,
    /// The sockets that were closed, and whose dials the driver has completed nevertheless.
    strays: BTreeSet<SocketId>,
    /// Whether the endpoint's output is held back until the driver supplies random bytes.
    awaits_random: bool,
    /// Whether the last output was a one-way message, which the user may be passing on.
    is_in_one_way: bool,
    state: State,
    /// The latest time that the stack was given.
    now: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// An input or a command may have caused output.
    Changed,
    /// All output has been polled.
    Idle,
    Exited,
}

impl Stack {
    /// Creates a node without encryption, which others reach at `addr` by UDP and TCP. It looks
    /// for its seeds at once. `seed` determines all random choices, and must differ between nodes.
    ///
    /// # Errors
    /// If `config` breaks one of its rules, or `addr` is like `0.0.0.0` or has port 0.
    pub fn new(
        id: impl Into<NodeId>,
        addr: SocketAddr,
        config: membership::Config,
        seed: u64,
        now: Now,
    ) -> Result<Self, membership::ConfigError> {
        let epoch = Epoch::at(now.wall);
        let local = Local { id: id.into(), epoch, addr, metadata: Metadata::new() };
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        let endpoint = Endpoint::new(config, local, None, clock, seed, now)?;
        Ok(Self::assemble(endpoint, rpc::Config::default(), now))
    }
}

impl<C: Cryptography> Stack<C> {
    /// Does the same as [`Stack::new`] with a new `endpoint`, which can have a seal, metadata and a
    /// clock of yours. `config` applies to every connection.
    ///
    /// # Errors
    /// If a value of `config` is out of its range.
    pub fn with_endpoint(
        endpoint: Endpoint<C>,
        config: rpc::Config,
        now: Now,
    ) -> Result<Self, rpc::ConfigError> {
        config.validate()?;
        Ok(Self::assemble(endpoint, config, now))
    }

    fn assemble(mut endpoint: Endpoint<C>, config: rpc::Config, now: Now) -> Self {
        endpoint.membership_mut().join(now);
        Self {
            leave: Leave::new(&config),
            router: Router::new(endpoint, config),
            test_dials: TestDials::default(),
            strays: BTreeSet::new(),
            awaits_random: false,
            is_in_one_way: false,
            state: State::Changed,
            now: now.mono,
        }
    }

    // ---- input ----

    /// Handles a datagram. With a seal, it is decrypted in place.
    ///
    /// # Errors
    /// The reason why the seal refused the datagram. It deserves at most a log line.
    pub fn handle_datagram(
        &mut self,
        now: Now,
        from: SocketAddr,
        datagram: &mut [u8],
    ) -> Result<(), Refusal> {
        let handled = self.router.endpoint.handle_datagram(now, from, datagram);
        self.finish_input(now);
        handled
    }

    /// Handles a stream that the listener has accepted, and returns its handle.
    ///
    /// # Errors
    /// If the node has too many connections, or is ending its leave. Drop the stream.
    pub fn handle_accepted(
        &mut self,
        now: Now,
        from: SocketAddr,
    ) -> Result<SocketId, NoConnection> {
        if self.leave.is_closing() {
            return Err(NoConnection::Closed);
        }

        self.note_change(now);
        self.router.accept(now, from)
    }

    /// Handles the outcome of an [`Output::Dial`]. Report it as soon as TCP has connected, before
    /// any TLS handshake. Only the first outcome counts.
    ///
    /// A dial that connects after its [`Output::Close`] gets another one.
    pub fn handle_dialed(&mut self, now: Now, socket: SocketId, dialed: Dialed) {
        if dialed == Dialed::Connected && self.was_closed(socket) {
            self.strays.insert(socket);
        }

        match socket.owner() {
            Owner::Link(id) => self.handle_link_dialed(now, id, dialed),
            Owner::TestDial(number) => self.end_test_dial(now, number, dialed),
        }
        self.finish_input(now);
    }

    /// Returns whether the driver has polled the socket's [`Output::Close`].
    fn was_closed(&self, socket: SocketId) -> bool {
        match socket.owner() {
            Owner::Link(id) => self.router.links.was_removed(id),
            Owner::TestDial(number) => self.test_dials.was_closed(number),
        }
    }

    fn handle_link_dialed(&mut self, now: Now, id: ConnectionId, dialed: Dialed) {
        if let Some(link) = self.router.links.get_mut(id)
            && link.handle_dialed(dialed)
            && dialed == Dialed::Refused
            && let Some(target) = link.target
        {
            self.router.endpoint.handle_report(now, Report::Refused(target.addr));
        }
    }

    /// Handles bytes that were read from a socket, and takes all of them. An empty slice changes
    /// nothing.
    pub fn handle_received(&mut self, now: Now, socket: SocketId, mut bytes: &[u8]) {
        let Owner::Link(id) = socket.owner() else { return };
        // A connection refuses requests while many of its events wait, so take those in between.
        while !bytes.is_empty()
            && let Some(link) = self.router.links.get_mut(id)
        {
            bytes = link.handle_received(now, bytes);
            self.finish_input(now);
        }
    }

    /// Handles that a socket has taken the first `len` bytes of [`unsent`](Self::unsent).
    pub fn handle_written(&mut self, now: Now, socket: SocketId, len: usize) {
        if len > 0
            && let Owner::Link(id) = socket.owner()
            && let Some(link) = self.change_link(now, id)
        {
            link.socket.handle_written(len);
        }
    }

    /// Handles that a read has returned no bytes and no error, or TLS's `UnexpectedEof`. Unlike an
    /// error, such an end cannot come from a firewall, so it reveals a crash sooner.
    pub fn handle_end_of_stream(&mut self, now: Now, socket: SocketId) {
        self.end_socket(now, socket, StreamEnd::Orderly);
    }

    /// Handles that a read or a write has failed. `WouldBlock` and `Interrupted` are no failures.
    pub fn handle_error(&mut self, now: Now, socket: SocketId) {
        self.end_socket(now, socket, StreamEnd::Failed);
    }

    fn end_socket(&mut self, now: Now, socket: SocketId, end: StreamEnd) {
        match (socket.owner(), end) {
            (Owner::Link(id), _) => {
                if let Some(link) = self.router.links.get_mut(id) {
                    link.handle_end(end);
                }
            }
            (Owner::TestDial(number), StreamEnd::Orderly) => {
                self.end_test_dial(now, number, Dialed::Connected);
            }
            (Owner::TestDial(number), StreamEnd::Failed) => {
                self.end_test_dial(now, number, Dialed::Failed);
            }
        }
        self.finish_input(now);
    }

    fn end_test_dial(&mut self, now: Now, number: u64, dialed: Dialed) {
        if let Some(dial) = self.test_dials.end(number) {
            self.report_test_dial(now, dial, dialed);
        }
    }

    fn report_test_dial(&mut self, now: Now, dial: TestDial, dialed: Dialed) {
        let Router { endpoint, links, .. } = &mut self.router;
        match dial.purpose {
            Purpose::Crash => endpoint.handle_report(now, Report::Probed(dial.to, dialed)),
            Purpose::Silence(id) => {
                if dialed == Dialed::Connected
                    && links.get_mut(id).is_some_and(|link| link.silence.handle_reached(now.mono))
                {
                    endpoint.table(|table| table.replace(now.mono, id));
                }
            }
        }
    }

    /// Handles the answer to an [`Output::Verify`]. Until then, the stack acts on nothing that the
    /// peer has sent, and writes nothing to it but its hello. It closes the connection unless
    /// `is_genuine`, or if no answer comes within [`hello_timeout`](rpc::Config::hello_timeout).
    ///
    /// The stack asks once for each connection. To end one whose key or certificate you no longer
    /// trust, call [`handle_error`](Self::handle_error).
    pub fn handle_verified(&mut self, now: Now, socket: SocketId, is_genuine: bool) {
        if let Owner::Link(id) = socket.owner()
            && let Some(link) = self.router.links.get_mut(id)
        {
            link.handle_verified(now, is_genuine);
            self.finish_input(now);
        }
    }

    /// Handles the answer to an [`Output::LookUp`]: the addresses of all seeds. If a name does not
    /// resolve, pass its earlier addresses.
    pub fn handle_seeds(&mut self, now: Now, addrs: &[SocketAddr]) {
        self.router.endpoint.handle_report(now, Report::Seeds(addrs.to_vec()));
        self.finish_input(now);
    }

    /// Handles the answer to an [`Output::Random`]: bytes from the operating system's generator.
    pub fn handle_random(&mut self, now: Now, random: &[u8; 32]) {
        self.router.endpoint.handle_report(now, Report::Random(*random));
        self.awaits_random = false;
        self.note_change(now);
    }

    /// Runs all timers that are due. An early call does nothing.
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now.mono;
        if self.deadline().is_none_or(|at| now.mono < at) {
            return;
        }

        // A driver that has no random bytes loses one datagram, and does not stop the gossip.
        self.awaits_random = false;

        while let Some(dial) = self.test_dials.pop_expired(now.mono) {
            self.report_test_dial(now, dial, Dialed::Failed);
        }
        while let Some(id) = self.router.links.pop_due(now.mono) {
            self.run_link_timers(now, id);
        }
        self.router.outboxes.handle_timeout(now.mono);

        let Router { endpoint, links, .. } = &mut self.router;
        endpoint.handle_timeout(now, |id| Some(links.get(id)?.connection.last_received()));
        self.finish_input(now);
    }

    fn run_link_timers(&mut self, now: Now, id: ConnectionId) {
        let Router { endpoint, links, .. } = &mut self.router;
        let Some(link) = links.get_mut(id) else { return };
        let is_silent = link.handle_timeout(now, endpoint.table(|table| table.is_lifeline(id)));

        if is_silent
            && let Some(member) = link.member()
            && let Some(to) = endpoint.table(|table| table.destination(member))
        {
            self.test_dials.begin(now.mono, to.addr, Purpose::Silence(id));
        }
    }

    /// Acts on an input at once, so that a timeout that follows it sees its effects.
    fn finish_input(&mut self, now: Now) {
        self.note_change(now);
        self.router.route(now);
    }

    fn note_change(&mut self, now: Now) {
        self.now = now.mono;
        self.expect_output();
    }

    fn expect_output(&mut self) {
        if self.state == State::Idle {
            self.state = State::Changed;
        }
    }

    fn change_link(&mut self, now: Now, id: ConnectionId) -> Option<&mut Link> {
        self.note_change(now);
        self.router.links.get_mut(id)
    }

    // ---- output ----

    /// Returns the next instruction for the driver. Events come before writes, so the answers to a
    /// batch of requests share one write.
    pub fn poll_output(&mut self, now: Now) -> Option<Output> {
        self.now = now.mono;
        self.is_in_one_way = false;
        while self.state == State::Changed {
            if let Some(output) = self.poll_parts(now) {
                return Some(output);
            }
            if self.router.route(now) || self.advance_leave(now) {
                continue;
            }

            if self.leave.is_over() {
                // No pause outlasts the node, because every call ends before the exit.
                if self.router.inbox.readers.resume_any() {
                    continue;
                }
                self.state = State::Exited;
                return Some(Output::Exit);
            }
            self.state = State::Idle;
        }
        None
    }

    #[inline]
    fn poll_parts(&mut self, now: Now) -> Option<Output> {
        let Router { inbox, links, calls, .. } = &mut self.router;
        if let Some(event) = inbox.pop(now, links, calls) {
            self.is_in_one_way = matches!(event, Event::OneWay(_));
            return Some(Output::Event(event));
        }

        // The endpoint comes before the links, because it gives them gossip to write.
        self.poll_endpoint(now)
            .or_else(|| self.test_dials.poll_output())
            .or_else(|| self.router.links.poll_output(now))
            .or_else(|| self.strays.pop_first().map(Output::Close))
    }

    /// Returns the endpoint's next instruction for the driver, and follows its others.
    fn poll_endpoint(&mut self, now: Now) -> Option<Output> {
        if self.router.endpoint.poll_lookup() {
            return Some(Output::LookUp);
        }

        let mut buf = Vec::new();
        while !self.awaits_random {
            match self.router.endpoint.poll_output(now, &mut buf)? {
                endpoint::Output::Datagram(to) => {
                    return Some(Output::Datagram(to, take(&mut buf)));
                }
                endpoint::Output::Gossip(id, to) => self.router.send_gossip(now, id, to, &buf),
                endpoint::Output::Action(action) => self.router.apply(now, &action),
                endpoint::Output::Probe(to) => self.test_dials.begin(now.mono, to, Purpose::Crash),
                endpoint::Output::Random => {
                    self.awaits_random = true;
                    return Some(Output::Random);
                }
                endpoint::Output::Unsealed => {}
            }
        }
        None
    }

    /// Does the next step of the leave, and returns whether there was one.
    fn advance_leave(&mut self, now: Now) -> bool {
        let Router { endpoint, links, calls, inbox, outboxes, .. } = &mut self.router;
        if !self.leave.advance(now, endpoint.membership(), links, calls, inbox, outboxes) {
            return self.leave.is_over() && self.test_dials.end_all();
        }

        if self.leave.is_over() {
            endpoint.table(Table::close);
            self.test_dials.end_all();
            self.router.give_up_messages(now);
        }
        true
    }

    /// Returns the one time at which the driver must call [`handle_timeout`](Self::handle_timeout)
    /// and poll the output. That time has come already if there may be output, as after a command.
    /// Returns `None` if no timer runs, as after [`Output::Exit`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        if self.state == State::Changed { Some(self.now) } else { self.deadline() }
    }

    fn deadline(&self) -> Option<Instant> {
        if self.state == State::Exited {
            return None;
        }

        let deadlines = [
            self.router.endpoint.poll_timeout(),
            self.router.links.poll_timeout(),
            self.router.outboxes.poll_timeout(),
            self.test_dials.poll_timeout(),
            self.leave.poll_timeout(),
        ];
        deadlines.into_iter().flatten().min()
    }

    // ---- commands ----

    /// Calls the member `to`, and dials it if necessary. One
    /// [`Event::Response`] follows.
    ///
    /// A call that was not yet sent survives the end of its connection. One that was sent is never
    /// repeated. Without a [`deadline`](Request::deadline), a call stays open for as long as a live
    /// member does not answer.
    ///
    /// # Errors
    /// Nothing was sent, and no event follows. The code is `Unavailable` if `to` is this node or no
    /// live member, or if this node [is leaving](Self::leave). It is `Overloaded` if too many bytes
    /// of calls [wait](rpc::Config::waiting_len_max) for `to`: 64 MiB by default. Then call again
    /// after a response. The others are for requests that exceed a limit.
    pub fn call(
        &mut self,
        now: Now,
        to: impl Into<NodeId>,
        request: Request<'_>,
    ) -> Result<Call, Status> {
        let to = to.into();
        self.admit_call(to)?;
        self.note_change(now);

        let id = self.router.find_or_dial(now, to)?;
        let shape = request.shape;
        let has_deadline = request.deadline.is_some();
        let link = self.router.links.get_mut(id).ok_or(rpc::RequestError::Closed);
        let call = link.and_then(|link| link.call(now, request));
        let call = call.map_err(|error| Status::unsent(error.code(), error.to_string()))?;

        let call =
            self.router.calls.begin(now.mono, Place::outbound(id, call), shape, has_deadline);
        if shape.streams_out {
            self.router.inbox.readers.open(call);
        }
        Ok(call)
    }

    /// Queues a one-way message for the member `to`, and dials it if necessary. Pass
    /// [`MailboxId::SHARED`], or [`MailboxId::of_service`] for a service with its own mailbox.
    ///
    /// The messages to one mailbox begin once each and in order, even if connections break. Calls
    /// can overtake them. If the receiver refuses one, or leaves the view before it has confirmed
    /// one, [`Event::MessagesLost`] follows. The request's deadline, shape and depth are ignored.
    ///
    /// # Errors
    /// As for [`call`](Self::call); nothing was sent. The code is `Overloaded` if
    /// [`request_budget`](rpc::Config::request_budget) bytes wait for this mailbox. Then
    /// [`flush`](Self::flush), and go on after its event.
    pub fn one_way(
        &mut self,
        now: Now,
        to: impl Into<NodeId>,
        mailbox: MailboxId,
        request: Request<'_>,
    ) -> Result<(), Status> {
        let to = to.into();
        self.admit_call(to)?;
        self.note_change(now);
        self.router.one_way(now, (to, mailbox), request)
    }

    /// Asks for an [`Event::Flushed`] once all earlier [messages](Self::one_way) to this mailbox of
    /// `to` have begun or are lost. The flush fails if any message since the previous flush may be
    /// lost. It stays open for as long as a live member does not take its messages.
    ///
    /// # Errors
    /// `Unavailable` if membership does not remember `to`, or after [`Output::Exit`]. No event
    /// follows.
    pub fn flush(
        &mut self,
        now: Now,
        to: impl Into<NodeId>,
        mailbox: MailboxId,
    ) -> Result<FlushId, Status> {
        if self.state == State::Exited {
            return Err(Status::unsent(Code::Unavailable, "this node has left"));
        }

        self.note_change(now);
        self.router.flush((to.into(), mailbox))
    }

    #[inline]
    fn admit_call(&self, to: NodeId) -> Result<(), Status> {
        let membership = self.membership();
        if to == membership.local_id() {
            let why = format!("node {to} is this node: handle the request without a call");
            return Err(Status::unsent(Code::Unavailable, why));
        }
        if membership.has_left() && !self.is_in_one_way && !leave::has_requests(&self.router.links)
        {
            let why = "this node is leaving, and begins no more calls";
            return Err(Status::unsent(Code::Unavailable, why));
        }
        Ok(())
    }

    /// Answers the call of an [`Event::Request`], at once or at any later
    /// time.
    ///
    /// While more than [`answers_out_max`](rpc::Config::answers_out_max) bytes of answers wait for
    /// a peer, the stack holds back that peer's further requests.
    ///
    /// A caller may repeat the call unless the status says that it
    /// [may have run](Status::may_have_run). So once you have acted on a request, fail it with
    /// [`Status::having_run`], above all if you pass on the status of another call.
    ///
    /// # Errors
    /// See [`RespondError`]. None needs an action: the caller has given up, or is told the reason.
    pub fn respond(
        &mut self,
        now: Now,
        call: Call,
        result: Result<Body<'_>, Status>,
    ) -> Result<(), RespondError> {
        let Place { link, stream: StreamRef::Inbound(id) } = call.0 else {
            return Err(RespondError::Ended);
        };
        self.router.inbox.stop_reading(now, &mut self.router.links, call);
        let link = self.change_link(now, link).ok_or(RespondError::Ended)?;

        link.note_use(now);
        link.requests.end(id);
        link.connection.respond(now, id, result)
    }

    /// Gives up a call of this node, and tells its handler. Returns `false` if the call had ended
    /// before, and so has its [`Event::Response`]. Otherwise it gets none.
    pub fn cancel(&mut self, now: Now, call: Call) -> bool {
        let place = self.router.calls.place_of(call);
        let StreamRef::Call(id) = place.stream else { return false };
        let was_open = self.change_link(now, place.link).is_some_and(|link| {
            link.note_use(now);
            link.connection.cancel(now, id)
        });

        let Router { links, calls, inbox, .. } = &mut self.router;
        if was_open {
            calls.end(place);
            inbox.stop_reading(now, links, call);
        } else {
            inbox.readers.resume(call);
        }
        was_open
    }

    /// Sends a chunk of a [streaming](Request::shape) call, of this node or of a peer.
    ///
    /// # Errors
    /// See [`StreamError`]; nothing was sent. After `Blocked`, wait for
    /// [`Event::Sendable`], or for the end of the call.
    pub fn send(&mut self, now: Now, call: Call, chunk: Body<'_>) -> Result<(), StreamError> {
        let Place { link, stream } = self.router.calls.place_of(call);
        let is_upload = self.router.calls.is_upload(call);
        let link = self.change_link(now, link).ok_or(StreamError::Ended)?;

        match link.connection.send(now, stream, chunk, &[]) {
            // The call may be set aside for the next connection. `Sendable` follows its move.
            Err(StreamError::Ended) if is_upload && link.connection.has_unsent() => {
                Err(StreamError::Blocked)
            }
            sent => sent,
        }
    }

    /// Tells the peer that this node has sent its last chunk of `call`.
    ///
    /// # Errors
    /// [`StreamError`]: `Ended` if the call is over, `Finished` if this node can send no chunks.
    pub fn finish(&mut self, now: Now, call: Call) -> Result<(), StreamError> {
        let Place { link, stream } = self.router.calls.place_of(call);
        let link = self.change_link(now, link).ok_or(StreamError::Ended)?;
        link.connection.finish(now, stream)
    }

    /// Holds back the [`Event::Chunk`]s of `call` until [`resume`](Self::resume). The peer then
    /// stops sending once the stream's window is full. Other calls go on, and so does the deadline.
    ///
    /// [`Event::Finished`] and [`Event::Response`] wait behind the chunks. If the call is cancelled
    /// or you answer it, the chunks are dropped. A pause ends by itself only just before
    /// [`Output::Exit`]. This does nothing if the call has ended, or brings no chunks.
    pub fn pause(&mut self, call: Call) {
        self.router.inbox.readers.pause(call);
    }

    /// Ends a [`pause`](Self::pause), so that the events of `call` follow in order.
    pub fn resume(&mut self, call: Call) {
        self.expect_output();
        self.router.inbox.readers.resume(call);
    }

    /// Begins to leave the cluster. Go on driving the stack until [`Output::Exit`]. A second call
    /// changes nothing, and an eviction begins a leave too.
    ///
    /// The node refuses new requests. The open calls of both directions get their answers, and the
    /// accepted one-way messages are delivered. It begins new calls and messages only while it has
    /// a request to answer, or between an [`Event::OneWay`] and the next poll. After
    /// [`drain_timeout`](rpc::Config::drain_timeout), open calls fail and messages are lost.
    pub fn leave(&mut self, now: Now) {
        if self.membership().has_left() {
            return;
        }

        self.router.endpoint.membership_mut().leave(now);
        self.leave.follow(now, self.router.endpoint.membership());
        self.finish_input(now);
    }

    // ---- getters ----

    /// Returns the bytes that wait to be written to `socket`, or `None` if there are none. They
    /// stay the same until [`handle_written`](Self::handle_written) or the socket's end.
    pub fn unsent(&self, socket: SocketId) -> Option<&Transmit> {
        let Owner::Link(id) = socket.owner() else { return None };
        self.router.links.get(id)?.socket.unsent()
    }

    /// Returns the membership state machine, to read its view and counters.
    pub fn membership(&self) -> &Membership {
        self.router.endpoint.membership()
    }

    /// Returns the membership state machine, for commands such as `broadcast` and `set_metadata`.
    /// Only the stack may call its `handle_*` and `poll_*` methods.
    pub fn membership_mut(&mut self) -> &mut Membership {
        self.expect_output();
        self.router.endpoint.membership_mut()
    }

    /// Returns the seal, to change its keys.
    pub fn seal_mut(&mut self) -> Option<&mut Seal<C>> {
        self.router.endpoint.seal_mut()
    }
}

impl<C: Cryptography> fmt::Debug for Stack<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stack")
            .field("id", &self.membership().local_id())
            .field("connections", &self.router.links.len())
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}
