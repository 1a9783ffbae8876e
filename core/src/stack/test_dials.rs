//! [`TestDials`]: the dials that only test whether a port accepts connections. They carry no data,
//! and are closed at once (`docs/protocol.md` §4.15.2, §5.8.3).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::ids::{Owner, SocketId};
use super::output::Output;
use crate::endpoint::{ConnectionId, PROBE_TIMEOUT};
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct TestDials {
    /// The dials without an outcome, by number. That is also the order of their deadlines.
    open: BTreeMap<u64, TestDial>,
    next_number: u64,
    /// The number from which the driver has not been told of the dials.
    untold_from: u64,
    to_close: Vec<SocketId>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct TestDial {
    pub(super) to: SocketAddr,
    pub(super) purpose: Purpose,
    ends_at: Instant,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    /// Membership asks whether a member has crashed.
    Crash,
    /// This connection is silent, and a new one might work.
    Silence(ConnectionId),
}

impl TestDials {
    pub(super) fn begin(&mut self, now: Instant, to: SocketAddr, purpose: Purpose) {
        let dial = TestDial { to, purpose, ends_at: now + PROBE_TIMEOUT };
        self.open.insert(self.next_number, dial);
        self.next_number += 1;
    }

    /// Ends a dial and returns it, unless it has ended before.
    pub(super) fn end(&mut self, number: u64) -> Option<TestDial> {
        let dial = self.open.remove(&number)?;
        if number < self.untold_from {
            self.to_close.push(socket_of(number));
        }
        Some(dial)
    }

    /// Ends the oldest dial and returns it, if its time is over.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<TestDial> {
        let (&number, dial) = self.open.first_key_value()?;
        if dial.ends_at <= now { self.end(number) } else { None }
    }

    /// Ends all dials. Returns whether there was any.
    pub(super) fn end_all(&mut self) -> bool {
        let has_any = !self.open.is_empty();
        while self.pop_expired(Instant::FAR_FUTURE).is_some() {}
        has_any
    }

    /// Returns whether the driver has been told to close this dial.
    pub(super) fn was_closed(&self, number: u64) -> bool {
        let is_held = self.open.contains_key(&number) || self.to_close.contains(&socket_of(number));
        number < self.untold_from && !is_held
    }

    pub(super) fn poll_output(&mut self) -> Option<Output> {
        if let Some(socket) = self.to_close.pop() {
            return Some(Output::Close(socket));
        }
        if self.open.is_empty() {
            return None;
        }

        let (&number, dial) = self.open.range(self.untold_from..).next()?;
        self.untold_from = number + 1;
        Some(Output::Dial(socket_of(number), dial.to))
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.open.first_key_value().map(|(_, dial)| dial.ends_at)
    }
}

const fn socket_of(number: u64) -> SocketId {
    SocketId::of(Owner::TestDial(number))
}
