//! What waits in a flow: [`Message`], whose it is, and what all of it counts.

use alloc::collections::VecDeque;

use crate::rpc::types::ids::{CallId, StreamRef};
use crate::rpc::wire::frame::Kind;
use crate::rpc::wire::message::Message;
use crate::rpc::wire::numbered::MailboxId;

/// Whose messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// A call made here.
    Call(CallId),
    /// A call of the peer.
    Inbound(u32),
    /// The one-way messages to one mailbox, which keep their order among themselves.
    Mailbox(MailboxId),
}

impl Owner {
    /// The owner of the one-way messages that belong to no channel.
    pub(crate) const UNNUMBERED: Self = Self::Mailbox(MailboxId::SHARED);
}

impl From<StreamRef> for Owner {
    fn from(stream: StreamRef) -> Self {
        match stream {
            StreamRef::Call(call) => Self::Call(call),
            StreamRef::Inbound(id) => Self::Inbound(id.call),
        }
    }
}

/// The messages of a flow, in order. The first has its place here, so that a flow of a single one,
/// as of a call that does not stream, allocates nothing.
#[derive(Debug)]
pub(super) struct Queue {
    /// `None` only when the last message has left, and the flow is about to end.
    first: Option<Message>,
    others: VecDeque<Message>,
}

/// Bytes of bodies and headers that wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lens {
    pub(crate) all: usize,
    /// Of answers.
    pub(crate) answers: usize,
    /// Of answers that wait for credit, not for the socket.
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

    /// Drops the first message, which has left.
    pub(super) fn pop_front(&mut self) {
        self.first = self.others.pop_front();
    }

    /// All of them.
    pub(super) fn into_messages(self) -> impl Iterator<Item = Message> {
        self.first.into_iter().chain(self.others)
    }
}

impl Lens {
    /// A message waits, which is so long.
    pub(crate) fn add(&mut self, message: &Message, len: usize) {
        self.all += len;
        self.answers += if message.header.kind == Kind::Response { len } else { 0 };
    }

    /// So much of a message waits no more.
    pub(crate) fn sub(&mut self, message: &Message, len: usize) {
        self.all -= len;
        self.answers -= if message.header.kind == Kind::Response { len } else { 0 };
    }
}

/// The hash of a flow of this owner.
pub(crate) fn hash(owner: Owner) -> u64 {
    crate::rng::mix(match owner {
        Owner::Call(call) => u64::from(call.serial) | 2 << 32,
        Owner::Inbound(call) => u64::from(call) | 1 << 32,
        Owner::Mailbox(mailbox) => u64::from(mailbox.0) | 3 << 32,
    })
}
