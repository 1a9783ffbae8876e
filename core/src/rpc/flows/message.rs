//! What waits in a flow: [`Message`], whose it is, and what all of it counts.

use alloc::collections::VecDeque;

use super::super::config::COPY_LEN_MAX;
use super::super::content::Content;
use super::super::event::CallId;
use super::super::frame::{FrameHeader, Kind};
use super::super::headers::Headers;
use super::super::stream::StreamRef;
use crate::clock::Timestamp;
use crate::time::Instant;

/// Whose messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::rpc) enum Owner {
    /// A call made here.
    Call(CallId),
    /// A call of the peer.
    Inbound(u32),
    /// The one-way messages, which keep their order among themselves.
    Mailbox,
}

impl From<StreamRef> for Owner {
    fn from(stream: StreamRef) -> Self {
        match stream {
            StreamRef::Call(call) => Self::Call(call),
            StreamRef::Inbound(id) => Self::Inbound(id.call),
        }
    }
}

/// A message that waits.
#[derive(Debug)]
pub(in crate::rpc) struct Message {
    pub(in crate::rpc) header: FrameHeader,
    pub(in crate::rpc) stamp: Timestamp,
    pub(in crate::rpc) deadline: Option<Instant>,
    pub(in crate::rpc) headers: Headers,
    pub(in crate::rpc) content: Content,
    /// Of a request whose call streams: its largest chunk, 0 if it says nothing.
    pub(in crate::rpc) chunk_len_max: u32,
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
pub(in crate::rpc) struct Lens {
    pub(in crate::rpc) all: usize,
    /// Of answers.
    pub(in crate::rpc) answers: usize,
    /// Of answers that wait for credit, not for the socket.
    pub(in crate::rpc) parked: usize,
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
    pub(in crate::rpc) fn add(&mut self, message: &Message, len: usize) {
        self.all += len;
        self.answers += if message.header.kind == Kind::Response { len } else { 0 };
    }

    /// So much of a message waits no more.
    pub(in crate::rpc) fn sub(&mut self, message: &Message, len: usize) {
        self.all -= len;
        self.answers -= if message.header.kind == Kind::Response { len } else { 0 };
    }
}

impl Message {
    /// Bytes of its body and its header.
    pub(in crate::rpc) fn len(&self) -> usize {
        self.content.len() + FrameHeader::LEN
    }

    /// Whether it is an answer that counts in their window (§5.12.7).
    pub(in crate::rpc) fn takes_credit(&self) -> bool {
        self.header.kind == Kind::Response && self.content.len() > COPY_LEN_MAX
    }
}

/// The hash of a flow of this owner.
pub(in crate::rpc) fn hash(owner: Owner) -> u64 {
    crate::rng::mix(match owner {
        Owner::Call(call) => u64::from(call.serial) | 2 << 32,
        Owner::Inbound(call) => u64::from(call) | 1 << 32,
        Owner::Mailbox => u64::MAX,
    })
}
