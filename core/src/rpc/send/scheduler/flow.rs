//! [`Flow`]: the queued messages of one call or mailbox, and [`Key`]: a reference to it.

use super::message::{Owner, Queue};
use crate::rpc::types::priority::Priority;
use crate::rpc::wire::frame::Kind;
use crate::rpc::wire::message::Message;
use crate::slots::Slots;
use crate::time::Instant;

/// The queued messages of one call or mailbox, which are sent in order (`docs/protocol.md`
/// §5.10.7).
#[derive(Debug)]
pub(super) struct Flow {
    pub(super) owner: Owner,
    pub(super) priority: Priority,
    /// A serial number that distinguishes this flow from earlier ones at the same table index.
    serial: u32,
    pub(super) queue: Queue,
    /// The progress of the first message, while it is being sent in fragments.
    pub(super) under_way: Option<UnderWay>,
    /// Whether the first message is a response that waits for credit.
    pub(super) is_parked: bool,
    /// The time at which the flow was created, if it began with a request or a response. It is
    /// cleared when that message is sent.
    pub(super) since: Option<Instant>,
    /// Whether the flow has been put behind all others for being late.
    pub(super) has_gone_last: bool,
}

/// A message that is partly sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnderWay {
    pub(super) lane: u8,
    pub(super) unsent_len: usize,
}

/// A reference to a flow: its index in the table, and its serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) at: u32,
    pub(super) serial: u32,
}

impl Flow {
    #[inline]
    pub(super) fn new(
        now: Instant,
        owner: Owner,
        priority: Priority,
        serial: u32,
        first: Message,
    ) -> Self {
        let is_request_or_response = matches!(first.header.kind, Kind::Request | Kind::Response);
        Self {
            owner,
            priority,
            serial,
            queue: Queue::new(first),
            under_way: None,
            is_parked: false,
            since: is_request_or_response.then_some(now),
            has_gone_last: false,
        }
    }

    /// Returns the body bytes of the first message that are not sent yet.
    pub(super) fn unsent_len_of_first(&self) -> usize {
        match self.under_way {
            Some(under_way) => under_way.unsent_len,
            None => self.queue.front().map_or(0, |first| first.content.len()),
        }
    }

    /// Returns whether the first message is a request.
    pub(super) fn has_request(&self) -> bool {
        self.queue.front().is_some_and(|first| first.header.kind == Kind::Request)
    }

    /// Returns whether the first message is a request or a one-way message.
    pub(super) fn has_new_call(&self) -> bool {
        let kind = self.queue.front().map(|first| first.header.kind);
        matches!(kind, Some(Kind::Request | Kind::OneWay))
    }
}

impl Key {
    /// Returns the flow that this key refers to, or `None` if it was removed.
    #[inline]
    pub(super) fn flow(self, flows: &Slots<Flow>) -> Option<&Flow> {
        flows.get(self.at as usize).filter(|flow| flow.serial == self.serial)
    }
}
