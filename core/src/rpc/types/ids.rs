//! The ids of calls and streams.

use core::fmt;

use super::config::SLOTS_MAX;
use super::priority::Priority;

/// The local id of an outbound call, valid from when the call is made, also while it waits for
/// capacity. A connection repeats no id within 2^32 calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId {
    pub(crate) slot: u32,
    pub(crate) serial: u32,
}

impl CallId {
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
/// connection repeats no id within 2^31 calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InboundId {
    pub(crate) call: u32,
    /// The number of the call on its connection, with `BACKGROUND_BIT` for its priority. A third
    /// field would make the id too large to be passed in registers.
    serial: u32,
}

impl InboundId {
    const BACKGROUND_BIT: u32 = 1 << 31;

    /// Returns the id of the connection's `serial`-th inbound call, whose id on the wire is `call`.
    #[inline]
    pub(crate) const fn new(call: u32, serial: u32, priority: Priority) -> Self {
        let serial = match priority {
            Priority::Normal => serial & !Self::BACKGROUND_BIT,
            Priority::Background => serial | Self::BACKGROUND_BIT,
        };
        Self { call, serial }
    }

    /// Returns the priority that the caller has given the call.
    #[inline]
    pub const fn priority(self) -> Priority {
        if self.serial & Self::BACKGROUND_BIT == 0 {
            Priority::Normal
        } else {
            Priority::Background
        }
    }

    /// Returns a small, dense index below `in_flight_max` that no other open call from the peer
    /// has.
    pub const fn slot(self) -> usize {
        (self.call & (SLOTS_MAX - 1)) as usize
    }
}

impl fmt::Debug for InboundId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "inbound{}.{}", self.slot(), self.serial & !Self::BACKGROUND_BIT)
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
