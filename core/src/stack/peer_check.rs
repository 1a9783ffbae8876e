//! [`PeerCheck`]: keeps back the events of a connection until its peer is known to be the right
//! node (`docs/protocol.md` §4.9.5, §5.14.3).
//!
//! One read can bring a hello and any frames after it. So the connection may already have events
//! from a peer that turns out to be the wrong one.

use alloc::string::ToString;

use crate::id::NodeId;
use crate::rpc::{CloseReason, Code, Connection, Event, PeerHello, Status};
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct PeerCheck {
    state: State,
    /// The peer's hello. Unlike the connection, this keeps it after the end.
    hello: Option<PeerHello>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    AwaitsHello,
    /// The driver has until `until` to compare the hello with the peer's certificate.
    Unverified {
        until: Instant,
        is_asked: bool,
    },
    /// The hello is good, and its `Connected` event is next.
    Verified,
    Admitted,
    Refused,
}

impl PeerCheck {
    /// Returns the next event of `connection` that may be acted on. If `is_certified`, the hello
    /// and all that follows it wait for [`handle_verified`](Self::handle_verified).
    #[inline]
    pub(super) fn poll_event(
        &mut self,
        now: Instant,
        connection: &mut Connection,
        is_certified: bool,
    ) -> Option<Event> {
        match self.state {
            State::Admitted => connection.poll_event(),
            State::AwaitsHello => match connection.poll_event()? {
                Event::Connected(hello) => {
                    self.hello = Some(hello);
                    if is_certified {
                        let until = now + connection.config.hello_timeout;
                        self.state = State::Unverified { until, is_asked: false };
                        return None;
                    }
                    self.admit()
                }
                event => Some(event),
            },
            State::Unverified { .. } => None,
            State::Verified => self.admit(),
            State::Refused => core::iter::from_fn(|| connection.poll_event()).find_map(of_refused),
        }
    }

    fn admit(&mut self) -> Option<Event> {
        self.state = State::Admitted;
        self.hello.clone().map(Event::Connected)
    }

    /// Returns, once, the id that the driver must verify.
    pub(super) fn poll_question(&mut self) -> Option<NodeId> {
        let State::Unverified { is_asked: is_asked @ false, .. } = &mut self.state else {
            return None;
        };
        *is_asked = true;
        self.hello.as_ref().map(|hello| hello.id)
    }

    pub(super) fn handle_verified(&mut self) {
        if self.is_unverified() {
            self.state = State::Verified;
        }
    }

    /// Discards everything that the peer has sent, and has not been acted on.
    pub(super) fn refuse(&mut self) {
        self.state = State::Refused;
        self.hello = None;
    }

    /// Returns the time by which the driver must have verified the peer.
    pub(super) const fn poll_timeout(&self) -> Option<Instant> {
        match self.state {
            State::Unverified { until, .. } => Some(until),
            _ => None,
        }
    }

    /// Returns whether any event of `connection` has not been polled, be it only the hello.
    pub(super) fn has_events(&self, connection: &Connection) -> bool {
        self.state == State::Verified || connection.has_events()
    }

    pub(super) const fn is_unverified(&self) -> bool {
        matches!(self.state, State::Unverified { .. })
    }

    /// Returns the hello of an admitted peer.
    pub(super) fn peer(&self) -> Option<&PeerHello> {
        if self.state == State::Admitted { self.hello.as_ref() } else { None }
    }
}

/// Returns the part of `event` that counts although the peer was refused: the ends of calls, and of
/// the connection.
fn of_refused(event: Event) -> Option<Event> {
    match event {
        // No request was written, so an answer from the peer is forged.
        Event::Response { call, .. } => {
            let status = Status::unsent(Code::Unavailable, CloseReason::Lost.to_string());
            Some(Event::failed(call, status))
        }
        Event::Closed(_) => Some(event),
        _ => None,
    }
}
