//! [`Line`]: a holder's messages to one voter.

use std::collections::BTreeMap;
use std::mem;

use chinwag::protocol::time::Instant;

use super::{Ask, Term, Ticket};

/// The asks for one voter. One message is under way at a time, so asks keep their order, and those
/// that come up meanwhile travel together.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// The newest ask of each ticket that is not sent yet.
    pub(super) queued: BTreeMap<Ticket, Ask>,
    /// The message that is under way, with the time before it left.
    pub(super) sent: Option<(Instant, Vec<(Ask, Ticket)>)>,
    pub(super) renew_at: Instant,
    /// Whether the voter granted attempts, by its last answer.
    pub(super) is_ready: bool,
    /// When the first message left after the last one that was answered within `W`.
    pub(super) silent_since: Option<Instant>,
}

impl Line {
    /// Returns the queued asks as the next message.
    pub(super) fn send(&mut self, now: Instant) -> Vec<(Ask, Ticket)> {
        let queued = mem::take(&mut self.queued).into_iter();
        let mut asks: Vec<_> = queued.map(|(ticket, ask)| (ask, ticket)).collect();
        asks.sort_unstable();
        self.silent_since.get_or_insert(now);
        self.sent.insert((now, asks)).1.clone()
    }

    /// Returns from when the voter counts as out of reach, unless it answers before.
    pub(super) fn silent_at(&self, term: Term) -> Option<Instant> {
        self.silent_since.map(|since| since + term.0 / 2)
    }

    /// Takes an attempt back. A voter that has not been sent it hears nothing.
    pub(super) fn undo(&mut self, ticket: Ticket) {
        if self.queued.remove(&ticket).is_none() {
            self.queued.insert(ticket, Ask::Undo);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.sent.is_none()
    }
}
