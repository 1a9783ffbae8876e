//! [`Hashed`]: the events that enter the trace hash of a run at the protocol level.

use chinwag_core::membership::Plane;
use chinwag_sim::__internals::base::host::HostId;

/// The kind of an event. A change of its number changes the hash of every run. The number 8 is
/// taken by `TraceHash::add_view`.
#[derive(Clone, Copy)]
pub(super) enum Hashed {
    Start = 1,
    FaultBegins = 2,
    FaultEnds = 3,
    StreamFailed = 4,
    Receive = 5,
    Timeout = 6,
    Send = 7,
    Flap = 9,
    /// The result of a lookup of seeds, or a notice of the kernel.
    Notice = 10,
}

impl Hashed {
    /// Returns the code of an event that concerns no single node: its kind, in the upper 32 bits.
    pub(super) const fn code(self) -> u64 {
        (self as u64) << 32
    }

    /// Returns the code of an event at `node`, whose number fills the lowest bits.
    pub(super) fn at(self, node: HostId) -> u64 {
        self.code() | u64::from(node)
    }

    /// Returns the code of an event at `node` that concerns a payload. Bit 31 marks a stream.
    pub(super) fn of_payload(self, node: HostId, plane: Plane) -> u64 {
        self.at(node) | u64::from(plane == Plane::Stream) << 31
    }
}
