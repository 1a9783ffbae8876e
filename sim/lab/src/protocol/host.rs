//! One simulated host with one process: the state that a driver would keep around [`Membership`].

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag_core::clock::{SharedHlc, Timestamp};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::{Destination, Membership, Plane, StreamPeer, Transmit};
use chinwag_core::time::Now;
use chinwag_sim::__internals::base::clock::HostClock;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::fault::{Conditions, Impostor};
use chinwag_sim::__internals::network::{FIRST_PORT, INBOX_LEN_MAX, addr};

/// The most payloads kept for reuse. An idle cluster of 1,000 nodes has fewer in flight. Buffers
/// above `SPARE_LEN_MAX` bytes are not kept, because only the rare member tables need them.
const SPARES_MAX: usize = 4_096;
const SPARE_LEN_MAX: usize = 2_048;

/// A datagram or stream message that is in flight or waiting to be read.
#[derive(Clone, Debug)]
pub(crate) struct Payload {
    pub(crate) from: HostId,
    /// The sender's `Host::generation` (start count) when it sent the payload.
    pub(crate) generation: u32,
    /// The sender, as a connection's hello would name it. For a datagram only the address is used.
    pub(crate) peer: StreamPeer,
    pub(crate) transmit: Transmit,
    pub(crate) sent_at: SimTime,
    /// The payload's id in the trace. Duplicates of a datagram share it.
    pub(crate) number: u64,
    pub(crate) bytes: Vec<u8>,
    /// The hash of `bytes`.
    pub(crate) digest: u64,
}

/// A pool of delivered payloads, reused so that a running simulation does not allocate new ones.
#[derive(Debug, Default)]
#[expect(clippy::vec_box, reason = "a payload moves through queues and inboxes as one word")]
pub(crate) struct Spares(Vec<Box<Payload>>);

impl Spares {
    /// Returns a pooled or new payload with empty `bytes`. Its other fields are stale.
    pub(crate) fn take(&mut self) -> Box<Payload> {
        self.0.pop().unwrap_or_else(|| {
            let addr = first_addr(HostId::new(0));
            Box::new(Payload {
                from: HostId::new(0),
                generation: 0,
                peer: StreamPeer { id: NodeId::new(0), epoch: Epoch::default(), addr },
                transmit: Transmit::new(Destination::new(addr, None), Plane::Datagram),
                sent_at: SimTime::ZERO,
                number: 0,
                bytes: Vec::new(),
                digest: 0,
            })
        })
    }

    pub(crate) fn give(&mut self, mut payload: Box<Payload>) {
        if self.0.len() < SPARES_MAX && payload.bytes.capacity() <= SPARE_LEN_MAX {
            payload.bytes.clear();
            self.0.push(payload);
        }
    }
}

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) machine: Option<Membership>,
    /// Whether the whole host is down, so that dials to it time out instead of being refused.
    pub(crate) is_off: bool,
    pub(crate) hlc: Arc<SharedHlc>,
    pub(crate) clock: HostClock,
    /// The number of times that a process has started on this host.
    pub(crate) generation: u32,
    pub(crate) started_at: SimTime,
    pub(crate) port: u16,
    pub(crate) conditions: Conditions,
    /// Whether the next read of a slow reader is already scheduled.
    pub(crate) is_reading: bool,
    inbox: VecDeque<Box<Payload>>,
    inbox_len: usize,
    #[expect(clippy::vec_box, reason = "as in `Spares`")]
    pub(crate) unsent: Vec<Box<Payload>>,
    /// The fault numbers of the user commands that are queued until the paused process resumes.
    pub(crate) commands: Vec<usize>,
    /// The number of random choices drawn for early timers. It keys the next such choice.
    pub(crate) wakes: u32,
    /// The view's version when the oracles last checked the view. `own_version` is the same for the
    /// node's own record. Both let them skip unchanged state.
    pub(crate) version: u64,
    pub(crate) own_version: u64,
    pub(crate) changes: u64,
    pub(crate) persisted: Timestamp,
    pub(crate) crashed_by: Option<usize>,
    /// The impostor that runs here in place of the node's own process, if any.
    pub(crate) impostor: Option<Impostor>,
}

impl Host {
    pub(crate) fn new() -> Self {
        Self {
            machine: None,
            is_off: false,
            hlc: Arc::new(SharedHlc::new(chinwag_core::clock::DRIFT_MAX_DEFAULT)),
            clock: HostClock::right(),
            generation: 0,
            started_at: SimTime::ZERO,
            port: FIRST_PORT,
            conditions: Conditions::default(),
            is_reading: false,
            inbox: VecDeque::new(),
            inbox_len: 0,
            unsent: Vec::new(),
            commands: Vec::new(),
            wakes: 0,
            version: u64::MAX,
            own_version: u64::MAX,
            changes: 0,
            persisted: Timestamp::default(),
            crashed_by: None,
            impostor: None,
        }
    }

    /// Ends the process, and discards its unread and unsent payloads and its queued commands.
    pub(crate) fn stop(&mut self) {
        self.machine = None;
        self.impostor = None;
        self.inbox.clear();
        self.inbox_len = 0;
        self.unsent.clear();
        self.commands.clear();
    }

    pub(crate) fn now(&self, at: SimTime) -> Now {
        self.clock.read(at)
    }

    /// Returns the epoch of a process that starts at true time `at`, by this host's wall clock.
    pub(crate) fn epoch(&self, at: SimTime) -> Epoch {
        Epoch::at(self.now(at).wall)
    }

    /// Returns whether a process runs on this host and listens on `port`.
    pub(crate) fn listens_on(&self, port: u16) -> bool {
        self.machine.is_some() && self.port == port
    }

    /// Returns whether the process reads payloads on arrival: it is not paused, blocked or slow.
    pub(crate) fn reads_at_once(&self) -> bool {
        self.conditions.can_read() && self.conditions.read_interval().is_none()
    }

    /// Returns whether a payload is waiting in the inbox.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// Returns whether the host is healthy: its own node runs, has not left, and is neither paused
    /// nor blocked from I/O. Network faults are not considered.
    pub(crate) fn is_healthy(&self) -> bool {
        if self.impostor.is_some() || !self.conditions.can_read() {
            return false;
        }
        self.machine.as_ref().is_some_and(|machine| !machine.has_left())
    }

    /// Appends `payload` to the inbox. Returns `false` if it is a datagram that does not fit.
    pub(crate) fn hold(&mut self, payload: Box<Payload>) -> bool {
        if payload.transmit.plane == Plane::Datagram {
            if self.inbox_len + payload.bytes.len() > INBOX_LEN_MAX {
                return false;
            }
            self.inbox_len += payload.bytes.len();
        }
        self.inbox.push_back(payload);
        true
    }

    /// Removes and returns the oldest payload of the inbox.
    pub(crate) fn take_one(&mut self) -> Option<Box<Payload>> {
        let payload = self.inbox.pop_front()?;
        if payload.transmit.plane == Plane::Datagram {
            self.inbox_len -= payload.bytes.len();
        }
        Some(payload)
    }

    /// Removes and returns all payloads of the inbox, oldest first.
    pub(crate) fn take_inbox(&mut self) -> VecDeque<Box<Payload>> {
        self.inbox_len = 0;
        std::mem::take(&mut self.inbox)
    }
}

/// Returns the address at which `node` first starts.
pub(crate) fn first_addr(node: HostId) -> SocketAddr {
    addr(node, FIRST_PORT)
}
