//! The entries of the simulator's event queue.

use super::udp::Datagram;
use crate::base::host::HostId;

/// An event in the simulator's queue, handled when its time comes.
#[derive(Debug)]
pub(crate) enum HostEvent {
    Datagram(Box<Datagram>),
    /// The first packet in flight in direction `pipe` of connection `conn` is due.
    Arrive {
        conn: u64,
        pipe: usize,
    },
    Timer(u64),
    /// The timers of this host wake their tasks spuriously, before their deadlines.
    Spurious(HostId),
    /// A slow reader may read from its end of the connection again.
    Readable {
        conn: u64,
        end: usize,
    },
    Step(Step),
    UdpReadable(Port),
    /// A stalled process resumes. The event only advances the time to that point.
    StallEnds,
}

/// A scheduled action that the cluster executes: a process start, or a stage of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The process of this host starts.
    Start(HostId),
    /// The fault with this number begins.
    Begin(usize),
    /// The flapping network cut with this fault number toggles.
    Flap(usize),
    /// The power cut with this fault number happens now, if it still waits for a disk write.
    Crash(usize),
    /// The trigger of the fault with this number has fired.
    Fire(usize),
    /// The fault with this number ends.
    End(usize),
    /// The supervisor restarts or kills the process of this host, if that is still due.
    Supervise(HostId),
}

impl Step {
    /// Returns the tag and the number with which this step enters the trace hash.
    pub(super) fn hashed(self) -> (u64, u64) {
        match self {
            Self::Start(host) => (1, u64::from(host)),
            Self::Begin(number) => (2, number as u64),
            Self::End(number) => (3, number as u64),
            Self::Flap(number) => (4, number as u64),
            Self::Crash(number) => (9, number as u64),
            Self::Supervise(host) => (10, u64::from(host)),
            Self::Fire(number) => (11, number as u64),
        }
    }
}

/// A host's index and a port number on that host.
pub(crate) type Port = (HostId, u16);
