//! The ids of calls and streams.

use core::fmt;

use super::config::SLOTS_MAX;

/// The local id of an outbound call, valid from when the call is made, also while it waits for
/// capacity. A connection repeats no id within 2^32 calls.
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

    /// Returns a small, dense index that no other open or waiting call has. A driver can use it to
    /// keep its wakers in an array.
    pub const fn slot(self) -> usize {
        self.slot as usize
    }
}

impl fmt::Debug for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "call{}.{}", self.slot, self.serial)
    }
}

/// The id of a call from the peer, to be passed to [`respond`](crate::rpc::Connection::respond). A
/// connection repeats no id within 2^32 calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InboundId {
    pub(crate) call: u32,
    pub(crate) serial: u32,
}

impl InboundId {
    /// Returns a small, dense index below `in_flight_max` that no other open call from the peer
    /// has.
    pub const fn slot(self) -> usize {
        (self.call & (SLOTS_MAX - 1)) as usize
    }
}

impl fmt::Debug for InboundId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "inbound{}.{}", self.slot(), self.serial)
    }
}

/// The id of a stream, which is the id of its outbound or inbound call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamRef {
    /// An outbound call, made by this side.
    Call(CallId),
    /// An inbound call, made by the peer.
    Inbound(InboundId),
}
