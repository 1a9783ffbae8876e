//! [`HeldRequests`]: the requests of peers that do not read their answers (`docs/protocol.md`
//! §5.12.7).
//!
//! A small request can cause a large answer. So while more than `answers_out_max` bytes of answers
//! wait for a connection, the user gets none of its requests. The limits on a peer's open calls
//! bound the memory here.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::credit::Credit;
use super::ids::Call;
use super::links::Links;
use super::output::Event;
use crate::endpoint::ConnectionId;
use crate::rpc::{Priority, StreamRef};

/// The events of one call, with its request first.
pub(super) type Backlog = Vec<(Event, Credit)>;

#[derive(Debug, Default)]
pub(super) struct HeldRequests {
    /// The calls of each lane, by their numbers. No lane is empty.
    lanes: BTreeMap<Lane, BTreeMap<u64, Call>>,
    calls: BTreeMap<Call, HeldCall>,
    next_number: u64,
}

/// The calls of one connection that have one priority. They wait only for each other's answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    link: ConnectionId,
    is_background: bool,
}

#[derive(Debug)]
struct HeldCall {
    /// The position in the order of arrival.
    number: u64,
    backlog: Backlog,
}

impl HeldRequests {
    /// Returns whether `event` must be [held back](Self::hold), and for which call.
    #[inline]
    pub(super) fn holder_of(&self, event: &Event, links: &Links) -> Option<Call> {
        match *event {
            Event::Request(call, _) => {
                let lane = Lane::of(call);
                (self.lanes.contains_key(&lane) || lane.is_behind(links)).then_some(call)
            }
            Event::Chunk { call, .. } | Event::Finished(call) | Event::Sendable(call) => {
                self.calls.contains_key(&call).then_some(call)
            }
            _ => None,
        }
    }

    pub(super) fn hold(&mut self, call: Call, event: Event, credit: Credit) {
        let held = self.calls.entry(call).or_insert_with(|| {
            self.next_number += 1;
            self.lanes.entry(Lane::of(call)).or_default().insert(self.next_number, call);
            HeldCall { number: self.next_number, backlog: Backlog::new() }
        });
        held.backlog.push((event, credit));
    }

    /// Takes the events of the oldest call of a lane whose answers have drained.
    #[inline]
    pub(super) fn pop_admitted(&mut self, links: &Links) -> Option<Backlog> {
        let (_, calls) = self.lanes.iter().find(|(lane, _)| lane.has_drained(links))?;
        let (_, &call) = calls.first_key_value()?;
        self.remove(call)
    }

    /// Takes the events of `call`, if it is held back.
    pub(super) fn remove(&mut self, call: Call) -> Option<Backlog> {
        let HeldCall { number, backlog } = self.calls.remove(&call)?;

        let lane = Lane::of(call);
        let calls = self.lanes.get_mut(&lane)?;
        calls.remove(&number);
        if calls.is_empty() {
            self.lanes.remove(&lane);
        }
        Some(backlog)
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.lanes.is_empty() && self.calls.is_empty()
    }
}

impl Lane {
    fn of(Call(place): Call) -> Self {
        let is_background =
            matches!(place.stream, StreamRef::Inbound(id) if id.priority() == Priority::Background);
        Self { link: place.link, is_background }
    }

    fn is_behind(self, links: &Links) -> bool {
        let priority = if self.is_background { Priority::Background } else { Priority::Normal };
        links.get(self.link).is_some_and(|link| link.connection.are_answers_behind(priority))
    }

    /// Returns whether the lane takes answers again. The calls of a closed connection are about to
    /// be cancelled, so they stay.
    fn has_drained(self, links: &Links) -> bool {
        let is_open = links.get(self.link).is_some_and(|link| !link.connection.is_closed());
        is_open && !self.is_behind(links)
    }
}
