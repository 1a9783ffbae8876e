//! The parts of a flow: its owner, its queue of [`Message`]s, and the totals of queued bytes.

use alloc::collections::VecDeque;

use crate::rpc::types::ids::{CallId, StreamRef};
use crate::rpc::wire::frame::Kind;
use crate::rpc::wire::message::Message;
use crate::rpc::wire::numbered::MailboxId;

/// The call or mailbox that a flow (an ordered queue of outgoing messages) belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// An outbound call. Its send queue carries the request and the caller's chunks.
    Call(CallId),
    /// A call from the peer, by its id on the wire. Its send queue carries chunks and the response.
    Inbound(u32),
    /// A mailbox at the peer. Its send queue carries the one-way messages to it, in order.
    Mailbox(MailboxId),
}

impl From<StreamRef> for Owner {
    fn from(stream: StreamRef) -> Self {
        match stream {
            StreamRef::Call(call) => Self::Call(call),
            StreamRef::Inbound(id) => Self::Inbound(id.call),
        }
    }
}

/// The unsent messages of one call or mailbox, in order. The first is stored inline, so that a
/// single message, such as that of a unary call, does not allocate.
#[derive(Debug)]
pub(super) struct Queue {
    /// The front message. `None` only after the last message was sent, just before the queue is
    /// removed.
    first: Option<Message>,
    others: VecDeque<Message>,
}

/// The bytes of messages queued for sending, counting bodies and frame headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueuedBytes {
    pub(crate) all: usize,
    /// The queued bytes that belong to responses. They are included in `all`.
    pub(crate) answers: usize,
    /// The queued bytes of responses that wait for the peer's credit, not for the socket. They are
    /// included in `answers`.
    pub(crate) parked: usize,
}

impl Queue {
    pub(super) fn new(first: Message) -> Self {
        Self { first: Some(first), others: VecDeque::new() }
    }

    pub(super) fn front(&self) -> Option<&Message> {
        self.first.as_ref()
    }

    pub(super) fn front_mut(&mut self) -> Option<&mut Message> {
        self.first.as_mut()
    }

    pub(super) fn push_back(&mut self, message: Message) {
        debug_assert!(self.first.is_some(), "a flow ends with its last message");
        self.others.push_back(message);
    }

    /// Removes the first message, after it has been sent.
    pub(super) fn pop_front(&mut self) {
        self.first = self.others.pop_front();
    }

    /// Returns all messages, in order.
    pub(super) fn into_messages(self) -> impl Iterator<Item = Message> {
        self.first.into_iter().chain(self.others)
    }
}

impl QueuedBytes {
    /// Counts `len` bytes of `message` as queued, and also as response bytes if it is a response.
    pub(crate) fn add(&mut self, message: &Message, len: usize) {
        self.all += len;
        self.answers += if message.header.kind == Kind::Response { len } else { 0 };
    }

    /// Stops counting `len` bytes of `message` as queued, after they were sent or discarded.
    pub(crate) fn sub(&mut self, message: &Message, len: usize) {
        self.all -= len;
        self.answers -= if message.header.kind == Kind::Response { len } else { 0 };
    }
}

/// Returns the hash by which the send queue of `owner` is looked up.
pub(crate) fn hash(owner: Owner) -> u64 {
    crate::rng::mix(match owner {
        Owner::Call(call) => u64::from(call.serial) | 2 << 32,
        Owner::Inbound(call) => u64::from(call) | 1 << 32,
        Owner::Mailbox(mailbox) => u64::from(mailbox.0) | 3 << 32,
    })
}
