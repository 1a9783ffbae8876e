//! [`Conn`]: the state of one virtual TCP connection.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::task::Waker;
use std::time::Duration;

use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::frames::Frames;

/// The initial window: the most bytes in flight or unread in one direction. A writer waits when
/// they are reached.
pub(in crate::node) const WINDOW: usize = 128 * 1024;
/// The size to which a window can grow. It is Linux's default limit for a send buffer.
const WINDOW_MAX: usize = 4 * 1024 * 1024;

/// A simulated TCP packet from one end of a connection to the other.
#[derive(Debug)]
pub(super) enum Packet {
    Open,
    Opened,
    /// A payload: its id in the trace, and its bytes.
    Data(u64, Vec<u8>),
    End,
    Reset,
    /// A window update: the receiver has read this many more bytes.
    Room(usize),
}

impl Packet {
    /// Returns the length of the payload, or 0 for a packet without one.
    pub(super) const fn len(&self) -> usize {
        if let Self::Data(_, bytes) = self { bytes.len() } else { 0 }
    }
}

/// A packet that has not arrived yet.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) packet: Packet,
    /// The time at which the link has the bandwidth to transmit the packet.
    pub(super) leaves_at: SimTime,
    /// The time from `leaves_at` until the packet arrives, including its retransmissions so far.
    pub(super) takes: Duration,
    pub(super) losses: u32,
}

impl InFlight {
    pub(super) fn due_at(&self) -> SimTime {
        self.leaves_at + self.takes
    }
}

/// The stage of one end of a connection: opening, held by a process, or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The end has dialled and has no answer yet, or is waiting to be accepted.
    Opening,
    Held,
    Gone,
}

#[derive(Debug)]
pub(super) struct End {
    pub(super) host: HostId,
    pub(super) own: SocketAddr,
    pub(super) phase: Phase,
    pub(super) error: Option<ErrorKind>,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    /// Whether a slow reader is waiting out the delay before its next read.
    pub(super) is_resting: bool,
}

impl End {
    pub(super) const fn opening(host: HostId, own: SocketAddr) -> Self {
        let phase = Phase::Opening;
        Self { host, own, phase, error: None, reader: None, writer: None, is_resting: false }
    }

    pub(super) fn is_held_by(&self, host: HostId) -> bool {
        self.host == host && self.phase == Phase::Held
    }
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Pipe {
    /// The packets in the order of sending. One that is due waits for those before it.
    pub(super) under_way: VecDeque<InFlight>,
    /// The true time of this pipe's valid entry in the event queue. Other entries are stale.
    pub(super) scheduled_at: Option<SimTime>,
    /// The bytes by which the window exceeds [`WINDOW`].
    window_growth: usize,
    pub(super) unread: VecDeque<u8>,
    /// The bytes of the window in use: written, and not yet freed by a window update.
    pub(super) taken: usize,
    /// The bytes that were read since the last window update was sent.
    read: usize,
    pub(super) has_ended: bool,
    pub(super) has_end_arrived: bool,
    /// The number of sends since the last one in the other direction.
    pub(super) unanswered_sends: u64,
    /// Whether a fault discards all further packets.
    pub(super) is_cut: bool,
}

impl Pipe {
    /// Returns the bytes that the writer may still send.
    pub(super) const fn room(&self) -> usize {
        (WINDOW + self.window_growth).saturating_sub(self.taken)
    }

    /// Moves the first unread bytes into `buf`, which they must fill.
    pub(super) fn read_into(&mut self, buf: &mut [u8]) {
        let len = buf.len();
        let (front, back) = self.unread.as_slices();
        let (first, second) = buf.split_at_mut(len.min(front.len()));
        first.copy_from_slice(&front[..first.len()]);
        second.copy_from_slice(&back[..second.len()]);

        self.unread.drain(..len);
        self.read += len;
    }

    /// Returns the bytes that a window update should report now, or 0. Updates are batched: one is
    /// due after half of the initial window has been read, or when nothing is left to read and that
    /// much is in use.
    pub(super) fn take_window_update(&mut self) -> usize {
        let is_writer_held_up = self.unread.is_empty() && self.taken >= WINDOW / 2;
        let is_due = self.read >= WINDOW / 2 || is_writer_held_up;
        if is_due { std::mem::take(&mut self.read) } else { 0 }
    }

    /// Frees `len` bytes of the window. While the reader keeps up, the window doubles in each round
    /// trip, as on Linux, until it holds twice what the link carries in that time.
    pub(super) fn free(&mut self, len: usize, bandwidth_delay_product: usize) {
        self.taken = self.taken.saturating_sub(len);

        let growth = self.window_growth + if self.unread.is_empty() { len } else { 0 };
        let window_max = bandwidth_delay_product.saturating_mul(2).clamp(WINDOW, WINDOW_MAX);
        self.window_growth = growth.min(window_max - WINDOW);
    }

    /// Discards the stream from its first byte that is still in the send buffer. A byte is there if
    /// its packet has not left, or if it does not fit into the receive buffer (half of the window).
    pub(super) fn discard_unsent(&mut self, has_left: impl Fn(&InFlight) -> bool) {
        let receive_buffer = (WINDOW + self.window_growth) / 2;
        let mut room = receive_buffer.checked_sub(self.unread.len());
        self.unread.truncate(receive_buffer);
        self.has_end_arrived &= room.is_some();

        // `room` is `None` from the first lost byte on.
        self.under_way.retain(|sent| {
            let len = match &sent.packet {
                Packet::Data(_, bytes) => bytes.len(),
                Packet::End => 0,
                _ => return true,
            };
            room = match room {
                Some(room) if has_left(sent) => room.checked_sub(len),
                _ => None,
            };
            room.is_some()
        });
    }
}

/// A simulated TCP connection: its two ends and its two directions.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) ends: [End; 2],
    pub(super) pipes: [Pipe; 2],
    pub(super) opened_at: SimTime,
    /// Whether the connection silently delivers nothing any more, as if a NAT had forgotten it.
    pub(super) is_forgotten: bool,
    /// The decoder that turns the connection's bytes into frames for the trace.
    pub(super) frames: Frames,
    /// Whether a proxy has accepted the connection on behalf of a host that is down.
    pub(super) is_proxied: bool,
}

impl Conn {
    /// Returns the host of `end`, and that of its peer. Pipe `end` leads from one to the other.
    pub(super) const fn hosts(&self, end: usize) -> (HostId, HostId) {
        (self.ends[end].host, self.ends[1 - end].host)
    }

    /// Returns whether the dial has not reached the listener's host.
    pub(super) fn is_dial_under_way(&self) -> bool {
        self.pipes[0].under_way.iter().any(|sent| matches!(sent.packet, Packet::Open))
    }
}
