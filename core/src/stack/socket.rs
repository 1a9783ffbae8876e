//! [`Socket`]: the life of one connection's TCP stream, from the dial to the close
//! (`docs/protocol.md` §5.9.4).
//!
//! ```text
//!   Waiting --Dial--> Dialing --> Open --Shutdown--> ShutDown --> Ended --Close--> Closed
//! ```
//!
//! Only a connection that has drained goes through `ShutDown`. It *lingers* there until the peer
//! closes too, because a socket that is dropped sooner can destroy the last answers with a reset.

use core::mem::take;
use core::net::SocketAddr;

use super::ids::SocketId;
use super::output::Output;
use crate::rpc::{Connection, Transmit};
use crate::time::{Instant, Now};

#[derive(Debug)]
pub(super) struct Socket {
    id: SocketId,
    state: State,
    /// The bytes that the connection has given out, and the driver has not written.
    unsent: Transmit,
    /// Whether the driver must be told to write, because `unsent` is new or has become shorter.
    is_write_due: bool,
    /// Whether bytes were read or written since the end of the lingering was last computed.
    has_moved: bool,
    lingers_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The dial waits for the end of its backoff. The driver does not know the socket yet.
    Waiting {
        to: SocketAddr,
        until: Instant,
    },
    Dialing,
    Open,
    ShutDown,
    /// The stream has ended or failed, and the driver still holds it.
    Ended,
    Closed,
}

impl Socket {
    pub(super) const fn accepted(id: SocketId) -> Self {
        Self::new(id, State::Open)
    }

    pub(super) const fn to_dial(id: SocketId, to: SocketAddr, not_before: Instant) -> Self {
        Self::new(id, State::Waiting { to, until: not_before })
    }

    const fn new(id: SocketId, state: State) -> Self {
        let unsent = Transmit::new();
        Self { id, state, unsent, is_write_due: false, has_moved: false, lingers_until: None }
    }

    pub(super) fn handle_connected(&mut self) {
        if self.is_dialing() {
            self.state = State::Open;
        }
    }

    /// Records that bytes have arrived, and returns whether they count.
    pub(super) fn handle_received(&mut self) -> bool {
        // The driver may read before it reports the outcome of the dial.
        self.handle_connected();
        self.has_moved = true;
        self.is_open()
    }

    pub(super) fn handle_written(&mut self, len: usize) {
        self.unsent.advance(len);
        self.has_moved = true;
        self.is_write_due = !self.unsent.is_empty();
    }

    /// Records that the stream or its dial is over. Returns `false` if that was known.
    pub(super) fn handle_end(&mut self) -> bool {
        let is_news = self.is_dialing() || self.is_open();
        if is_news {
            self.state = State::Ended;
            self.unsent.clear();
        }
        is_news
    }

    /// Returns the next instruction for the driver. Takes the bytes to write from `connection`.
    pub(super) fn poll_output(&mut self, now: Now, connection: &mut Connection) -> Option<Output> {
        if connection.is_closed() {
            return self.poll_close(now, connection);
        }

        match self.state {
            State::Waiting { to, until } if until <= now.mono => {
                self.state = State::Dialing;
                Some(Output::Dial(self.id, to))
            }
            State::Open => self.poll_write(now, connection),
            _ => None,
        }
    }

    fn poll_write(&mut self, now: Now, connection: &mut Connection) -> Option<Output> {
        if self.unsent.is_empty() {
            self.is_write_due = connection.poll_transmit(now, &mut self.unsent) > 0;
        }
        take(&mut self.is_write_due).then_some(Output::Write(self.id))
    }

    /// Returns the next step in closing the socket of a connection that has ended.
    fn poll_close(&mut self, now: Now, connection: &mut Connection) -> Option<Output> {
        self.lingers_until = connection.poll_closing(now, take(&mut self.has_moved));
        let may_linger = self.lingers_until.is_some();

        match self.state {
            State::Waiting { .. } | State::Closed => {
                self.state = State::Closed;
                return None;
            }
            State::Open if may_linger && self.unsent.is_empty() => {
                self.state = State::ShutDown;
                return Some(Output::Shutdown(self.id));
            }
            State::Open if may_linger => return self.poll_write(now, connection),
            State::ShutDown if may_linger => return None,
            // The hello lets the peer name a mismatch too (§5.1.5). The close does not wait for it.
            State::Open if !connection.was_established() => {
                if let Some(write) = self.poll_write(now, connection) {
                    return Some(write);
                }
            }
            State::Dialing | State::Open | State::ShutDown | State::Ended => {}
        }

        self.state = State::Closed;
        Some(Output::Close(self.id))
    }

    /// Returns the end of the backoff or of the lingering.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        match self.state {
            State::Waiting { until, .. } => Some(until),
            _ => self.lingers_until,
        }
    }

    pub(super) fn unsent(&self) -> Option<&Transmit> {
        (!self.unsent.is_empty()).then_some(&self.unsent)
    }

    pub(super) const fn id(&self) -> SocketId {
        self.id
    }

    pub(super) fn is_dialing(&self) -> bool {
        self.state == State::Dialing
    }

    /// Returns whether bytes can arrive.
    pub(super) const fn is_open(&self) -> bool {
        matches!(self.state, State::Open | State::ShutDown)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state == State::Closed
    }
}
