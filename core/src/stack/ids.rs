//! The handles of sockets, calls and flushes.

use crate::endpoint::ConnectionId;
use crate::rpc::{CallId, InboundId, StreamRef};

/// The handle of one TCP stream. A stack never reuses one.
///
/// The numbers count up from 0, with gaps. So they can be the keys of a poller, whose highest keys
/// stay free for the listener and the UDP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SocketId(pub u64);

/// The part of the stack that a socket belongs to. Connections have the even handles and test dials
/// the odd ones, so no table is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Link(ConnectionId),
    TestDial(u64),
}

impl SocketId {
    pub(super) const fn of(owner: Owner) -> Self {
        match owner {
            Owner::Link(ConnectionId(number)) => Self(number * 2),
            Owner::TestDial(number) => Self(number * 2 + 1),
        }
    }

    pub(super) const fn owner(self) -> Owner {
        let number = self.0 / 2;
        if self.0.is_multiple_of(2) {
            Owner::Link(ConnectionId(number))
        } else {
            Owner::TestDial(number)
        }
    }
}

/// The handle of a call, made by this node or by a peer. It stays the same until the call ends, and
/// is harmless afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call(
    /// The place at which the call began.
    pub(super) Place,
);

/// The handle of a [`flush`](super::Stack::flush). A stack never reuses one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FlushId(pub(super) u64);

/// A connection, and the id that a call has on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Place {
    pub(super) link: ConnectionId,
    pub(super) stream: StreamRef,
}

impl Place {
    pub(super) const fn outbound(link: ConnectionId, id: CallId) -> Self {
        Self { link, stream: StreamRef::Call(id) }
    }

    pub(super) const fn inbound(link: ConnectionId, id: InboundId) -> Self {
        Self { link, stream: StreamRef::Inbound(id) }
    }
}
