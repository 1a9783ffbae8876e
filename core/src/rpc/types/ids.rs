//! The ids of calls and streams.

use core::fmt;

use super::config::SLOTS_MAX;

/// A call made over this connection, from when it was made, also while it waits for room. Never
/// given out twice by a connection, up to 2^32 calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId {
    pub(crate) slot: u32,
    pub(crate) serial: u32,
}

impl CallId {
    /// Returns a number that no other open call of the connection has.
    #[doc(hidden)]
    #[deprecated(note = "use the `CallId` itself as a key, or `slot`")]
    pub const fn get(self) -> u32 {
        self.serial
    }

    /// The slot: a small dense index of at most one open call at a time, of those that wait for
    /// room too. A driver can keep its wakers in a plain table by it.
    pub const fn slot(self) -> usize {
        self.slot as usize
    }
}

impl fmt::Debug for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "call{}.{}", self.slot, self.serial)
    }
}

/// A call of the peer that waits for [`respond`](crate::rpc::Connection::respond). Never given out twice
/// by a connection, up to 2^32 calls with the same wire id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InboundId {
    pub(crate) call: u32,
    pub(crate) serial: u32,
}

impl InboundId {
    /// The slot: a small dense index, below `in_flight_max`, of at most one open call at a time.
    pub const fn slot(self) -> usize {
        (self.call & (SLOTS_MAX - 1)) as usize
    }
}

impl fmt::Debug for InboundId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "inbound{}.{}", self.slot(), self.serial)
    }
}

/// The stream of a call: one of ours, or one of the peer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamRef {
    /// A call made here.
    Call(CallId),
    /// A call of the peer.
    Inbound(InboundId),
}
