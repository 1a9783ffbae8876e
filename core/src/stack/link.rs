//! [`Link`]: one connection with its socket, and the timers for idleness and silence
//! (`docs/protocol.md` §5.8.3, §5.9.3).

use alloc::format;
use alloc::string::{String, ToString};
use core::mem::replace;

use super::output::Output;
use super::peer_check::PeerCheck;
use super::requests::Requests;
use super::socket::Socket;
use crate::drain::link::{LinkFacts, is_busy};
use crate::endpoint::{Close, Silence, SilenceStep};
use crate::id::NodeId;
use crate::membership::{Destination, Dialed};
use crate::rpc::channel::Origin;
use crate::rpc::{CallId, Connection, Event, PeerHello, Receiver, Request, RequestError, Status};
use crate::time::{Instant, Now};

#[derive(Debug)]
pub(super) struct Link {
    pub(super) connection: Connection,
    pub(super) socket: Socket,
    pub(super) silence: Silence,
    pub(super) requests: Requests,
    /// The destination that was dialled, or `None` for an accepted stream.
    pub(super) target: Option<Destination>,
    /// The key of the record of the peer's one-way messages, from its admission to the end.
    pub(super) origin: Option<Origin>,
    /// Whether the peer's host has refused the dial.
    pub(super) was_refused: bool,
    /// The stage of which this node's channels last heard.
    reported_stage: Stage,
    receiver: Receiver,
    peer_check: PeerCheck,
    /// When the link was created, or last carried a call or gossip.
    used_at: Instant,
    /// The end of the stream, until the events before it have been taken.
    end: Option<StreamEnd>,
    /// The text with which calls fail if the dial does.
    trouble: Option<String>,
}

/// The stage of a connection's life, as far as it concerns the channels that send over it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Greeting,
    Open,
    GoingAway,
    Closed,
}

/// The way in which a stream has ended (`docs/protocol.md` §4.15.10).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamEnd {
    Orderly,
    Failed,
}

impl Link {
    pub(super) fn new(
        now: Now,
        (connection, receiver): (Connection, Receiver),
        socket: Socket,
        target: Option<Destination>,
    ) -> Self {
        Self {
            connection,
            socket,
            silence: Silence::default(),
            requests: Requests::default(),
            target,
            origin: None,
            was_refused: false,
            reported_stage: Stage::Greeting,
            receiver,
            peer_check: PeerCheck::default(),
            used_at: now.mono,
            end: None,
            trouble: None,
        }
    }

    // ---- input ----

    /// Handles the outcome of the dial. Returns `false` if no outcome was awaited.
    pub(super) fn handle_dialed(&mut self, dialed: Dialed) -> bool {
        if !self.socket.is_dialing() {
            return false;
        }

        self.was_refused = dialed == Dialed::Refused;
        match dialed {
            Dialed::Connected => self.socket.handle_connected(),
            Dialed::Refused => self.fail_dial("its host refused the connection"),
            Dialed::Failed => self.fail_dial("the dial failed"),
        }
        true
    }

    fn fail_dial(&mut self, why: &str) {
        self.note_trouble(why);
        self.handle_end(StreamEnd::Failed);
    }

    /// Passes as many of `bytes` to the connection as its buffer takes, and returns the rest.
    pub(super) fn handle_received<'a>(&mut self, now: Now, bytes: &'a [u8]) -> &'a [u8] {
        if !self.socket.handle_received() || self.connection.is_closed() {
            return &[];
        }

        let buffer = self.receiver.buffer();
        let (taken, rest) = bytes.split_at(bytes.len().min(buffer.len()));
        buffer[..taken.len()].copy_from_slice(taken);
        self.connection.handle_received(now, &mut self.receiver, taken.len());
        self.silence.handle_received();
        rest
    }

    pub(super) fn handle_end(&mut self, end: StreamEnd) {
        if self.socket.handle_end() {
            self.end = Some(end);
        }
    }

    pub(super) fn handle_verified(&mut self, now: Now, is_genuine: bool) {
        if is_genuine {
            self.peer_check.handle_verified();
        } else if self.peer_check.is_unverified() {
            self.note_trouble("its certificate is not that of the node in its hello");
            self.refuse_peer(now);
        }
    }

    /// Runs the timers that are due. A lifeline stays open while it is idle. Returns whether the
    /// connection is silent, so that a test dial is due.
    pub(super) fn handle_timeout(&mut self, now: Now, is_lifeline: bool) -> bool {
        if self.peer_check.poll_timeout().is_some_and(|at| at <= now.mono) {
            self.note_trouble("the driver did not verify its certificate in time");
            self.refuse_peer(now);
        }

        let step = self.silence.poll_step(now.mono);
        let step = if self.peer().is_some() && self.takes_calls() { step } else { None };
        if step == Some(SilenceStep::Ping) {
            self.connection.ping();
        }
        self.silence.run_timers(now, &mut self.connection);

        if self.idle_at().is_some_and(|at| at <= now.mono) {
            self.used_at = now.mono;
            if !is_lifeline {
                self.connection.give_way(now);
            }
        }
        step == Some(SilenceStep::TestDial)
    }

    // ---- commands ----

    #[inline]
    pub(super) fn call(&mut self, now: Now, request: Request<'_>) -> Result<CallId, RequestError> {
        let id = self.connection.request(now, request)?;
        self.used_at = now.mono;
        self.silence.expect_answer(now.mono);
        Ok(id)
    }

    /// Restarts the time after which the connection counts as idle.
    pub(super) const fn note_use(&mut self, now: Now) {
        self.used_at = now.mono;
    }

    /// Closes the connection as the endpoint has asked.
    pub(super) fn close(&mut self, now: Now, how: Close) {
        how.apply(now, &mut self.connection);
        if let Close::WrongPeer(wrong) = how
            && self.connection.is_closed()
        {
            self.trouble = Some(wrong.to_string());
            self.peer_check.refuse();
        }
    }

    /// Ends the connection and its lingering at once, because the node has left.
    pub(super) fn abort(&mut self, now: Now) {
        self.note_trouble("this node has left");
        if self.peer_check.is_unverified() {
            self.peer_check.refuse();
        }
        self.connection.handle_closed(now);
    }

    fn refuse_peer(&mut self, now: Now) {
        self.peer_check.refuse();
        self.connection.handle_wrong_peer(now);
    }

    /// Keeps the first reason why the dial has failed.
    fn note_trouble(&mut self, why: &str) {
        let Some(Destination { id: Some(id), addr, .. }) = self.target else { return };
        self.trouble.get_or_insert_with(|| format!("cannot connect to node {id} at {addr}: {why}"));
    }

    // ---- output ----

    /// Returns the next event of the connection, as [`PeerCheck::poll_event`] does.
    #[inline]
    pub(super) fn poll_event(&mut self, now: Now, is_certified: bool) -> Option<Event> {
        let event = self.peer_check.poll_event(now.mono, &mut self.connection, is_certified)?;
        self.used_at = now.mono;
        Some(event)
    }

    /// Returns whether anything has changed for this node's channels since the last call: the
    /// stage, a token, a receipt or the capacity.
    #[inline]
    pub(super) fn poll_channels(&mut self, now: Now) -> bool {
        let stage = self.stage();
        let has_changed = replace(&mut self.reported_stage, stage) != stage;
        self.connection.poll_channels(now) || has_changed
    }

    fn stage(&self) -> Stage {
        if self.connection.is_closed() {
            Stage::Closed
        } else if self.connection.is_going_away() {
            Stage::GoingAway
        } else if self.peer().is_some() {
            Stage::Open
        } else {
            Stage::Greeting
        }
    }

    /// Returns the end of the stream once no event precedes it, and closes the connection then. An
    /// earlier `GoAway` decides whether that end is a sign of a crash.
    pub(super) fn poll_end(&mut self, now: Now) -> Option<StreamEnd> {
        if self.peer_check.is_unverified() || self.peer_check.has_events(&self.connection) {
            return None;
        }

        let end = self.end.take()?;
        self.connection.handle_closed(now);
        Some(end)
    }

    /// Returns the next instruction for the driver. Nothing is written while events wait, because
    /// the queued calls may be meant for another node than the one in the hello.
    pub(super) fn poll_output(&mut self, now: Now) -> Option<Output> {
        if self.peer_check.is_unverified() {
            return Some(Output::Verify(self.socket.id(), self.peer_check.poll_question()?));
        }
        if self.has_news() {
            return None;
        }

        let output = self.socket.poll_output(now, &mut self.connection);
        drop(self.connection.take_trash());
        output
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let silence = if self.connection.is_closed() { None } else { self.silence.poll_timeout() };
        let timeouts = [
            self.connection.poll_timeout(),
            self.socket.poll_timeout(),
            self.peer_check.poll_timeout(),
            self.idle_at(),
            silence,
        ];
        timeouts.into_iter().flatten().min()
    }

    fn idle_at(&self) -> Option<Instant> {
        // `Close::apply` ends a retired connection at once, so none waits here.
        self.connection.idle_at(self.used_at, false)
    }

    // ---- getters ----

    /// Returns whether an event, the end of the stream or unsent calls are waiting to be taken.
    pub(super) fn has_news(&self) -> bool {
        if self.peer_check.is_unverified() {
            return false;
        }
        let has_events = self.peer_check.has_events(&self.connection);
        has_events || self.end.is_some() || self.connection.has_unsent()
    }

    /// Returns the hello of the peer once it is admitted, also after the connection's end.
    pub(super) fn peer(&self) -> Option<&PeerHello> {
        self.peer_check.peer()
    }

    /// Returns the member that was dialled, or else the one that has dialled.
    pub(super) fn member(&self) -> Option<NodeId> {
        let dialled = self.target.and_then(|target| target.id);
        dialled.or_else(|| self.peer().filter(|peer| !peer.is_guest).map(|peer| peer.id))
    }

    pub(super) fn takes_calls(&self) -> bool {
        !self.connection.is_closed() && !self.connection.is_going_away()
    }

    /// Returns when the link last carried a call or gossip, or `None` while it is busy.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let is_busy = is_busy(&self.connection, self.socket.unsent().is_some());
        (!is_busy).then_some(self.used_at)
    }

    /// Returns the input of the rules of a leave. `downloads` counts those of this node here.
    pub(super) fn facts(&self, downloads: usize) -> LinkFacts<'_> {
        LinkFacts {
            connection: &self.connection,
            peer: self.peer(),
            downloads,
            has_stream: self.socket.is_open(),
            is_unverified: self.peer_check.is_unverified(),
            has_unwritten: self.socket.unsent().is_some(),
            used_at: self.used_at,
        }
    }

    pub(super) fn has_partial_message(&self) -> bool {
        self.receiver.has_partial_message()
    }

    /// Names the member and the cause in the `status` of a call whose dial has failed.
    #[cold]
    pub(super) fn explain(&mut self, status: &mut Status) {
        if self.peer().is_some() || !self.connection.is_closed() {
            return;
        }

        self.note_trouble(&status.message);
        if let Some(trouble) = &self.trouble {
            status.message.clone_from(trouble);
        }
    }
}
