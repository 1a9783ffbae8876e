//! Virtual TCP. It simulates ordered delivery, short reads and writes, back-pressure from slow
//! readers, and half-closed, half-open, reset and refused connections.
//!
//! A connection has two ends and two pipes (directions). End 0 has dialled, and pipe `n` carries
//! the packets that end `n` sends. A packet that cannot be delivered is retried later, as in TCP.
//! Bytes are never altered, and only a reset loses any.

mod breaks;
mod cuts;
mod way;

use std::collections::VecDeque;
use std::io::ErrorKind::NotConnected;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::task::{Poll, Waker, ready};

use super::state::{HostEvent, PORT_DYNAMIC_MIN, State};
use crate::base::choices::{Odds, Site};
use crate::base::trace::digest;
use crate::base::trace::frames::Frames;
use crate::base::trace::record::RecordKind;
use crate::fault::Cue;

/// The initial window: the most bytes in flight or unread in one direction. A writer waits when
/// they are reached.
pub(super) const WINDOW: usize = 128 * 1024;
/// The size to which a window can grow. It is Linux's default limit for a send buffer.
const WINDOW_MAX: usize = 4 * 1024 * 1024;
/// The most bytes in one data packet.
const SEGMENT_LEN_MAX: usize = 32 * 1024;
/// The chance that a read or a write transfers fewer bytes than it could, in millionths.
const SPLIT_ODDS: u32 = 50_000;
/// The most bytes that a slow reader gets per read: one page.
const SLOW_LEN: usize = 4_096;

/// A simulated TCP packet from one end of a connection to the other.
#[derive(Debug)]
enum Packet {
    Open,
    Opened,
    /// A payload: its id in the trace, and its bytes.
    Data(u64, Vec<u8>),
    End,
    Reset,
    /// A window update: the receiver has read this many more bytes.
    Room(usize),
}

/// A packet that has not arrived yet. Its times are nanoseconds of true time.
#[derive(Debug)]
struct InFlight {
    packet: Packet,
    /// The time at which the link has the bandwidth to transmit the packet.
    leaves_at: u64,
    /// The time from `leaves_at` until the packet arrives, including its retransmissions so far.
    takes: u64,
    losses: u32,
}

impl InFlight {
    const fn due_at(&self) -> u64 {
        self.leaves_at + self.takes
    }
}

/// The stage of one end of a connection: opening, held by a process, or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The end has dialled and has no answer yet, or is waiting to be accepted.
    Opening,
    Held,
    Gone,
}

#[derive(Debug)]
struct End {
    host: u32,
    own: SocketAddr,
    phase: Phase,
    error: Option<ErrorKind>,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// Whether a slow reader is waiting out the delay before its next read.
    is_resting: bool,
}

#[derive(Debug, Default)]
struct Pipe {
    /// The packets in the order of sending. One that is due waits for those before it.
    under_way: VecDeque<InFlight>,
    /// The true time of this pipe's valid entry in the event queue. Other entries are stale.
    scheduled_at: Option<u64>,
    /// The bytes by which the window exceeds [`WINDOW`].
    window_growth: usize,
    unread: VecDeque<u8>,
    /// The bytes of the window in use: written, and not yet freed by a window update.
    taken: usize,
    /// The bytes that were read since the last window update was sent.
    read: usize,
    has_ended: bool,
    has_end_arrived: bool,
    /// The number of sends since the last one in the other direction.
    unanswered_sends: u64,
    /// Whether a fault discards all further packets.
    is_cut: bool,
}

impl Pipe {
    /// Returns the bytes that the writer may still send.
    const fn room(&self) -> usize {
        (WINDOW + self.window_growth).saturating_sub(self.taken)
    }

    /// Frees `len` bytes of the window. While the reader keeps up, the window doubles in each round
    /// trip, as on Linux, until it holds twice what the link carries in that time.
    fn free(&mut self, len: usize, bandwidth_delay_product: usize) {
        self.taken = self.taken.saturating_sub(len);
        let growth = self.window_growth + if self.unread.is_empty() { len } else { 0 };
        let window_max = bandwidth_delay_product.saturating_mul(2).clamp(WINDOW, WINDOW_MAX);
        self.window_growth = growth.min(window_max - WINDOW);
    }

    /// Discards the stream from its first byte that is still in the send buffer. A byte is there if
    /// its packet has not left, or if it does not fit into the receive buffer (half of the window).
    fn discard_unsent(&mut self, has_left: impl Fn(&InFlight) -> bool) {
        let receive_buffer = (WINDOW + self.window_growth) / 2;
        let mut room = receive_buffer.checked_sub(self.unread.len());
        self.unread.truncate(receive_buffer);
        self.has_end_arrived &= room.is_some();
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
pub(crate) struct Conn {
    ends: [End; 2],
    pipes: [Pipe; 2],
    opened_at: u64,
    /// Whether the connection silently delivers nothing any more, as if a NAT had forgotten it.
    is_forgotten: bool,
    /// The decoder that turns the connection's bytes into frames for the trace.
    frames: Frames,
    /// Whether a proxy has accepted the connection on behalf of a host that is down.
    is_proxied: bool,
}

impl Conn {
    /// Returns whether the dial has not reached the listener's host.
    fn is_dial_under_way(&self) -> bool {
        self.pipes[0].under_way.iter().any(|sent| matches!(sent.packet, Packet::Open))
    }
}

/// A listening socket.
#[derive(Debug)]
pub(crate) struct Listening {
    bound: SocketAddr,
    backlog: VecDeque<u64>,
    waker: Option<Waker>,
}

impl State {
    // ---- listeners ----

    pub(super) fn bind_listener(
        &mut self,
        host: u32,
        wanted: SocketAddr,
    ) -> io::Result<SocketAddr> {
        let bound = self.bind(host, wanted, |state, port| state.listeners.contains_key(&port))?;
        let listening = Listening { bound, backlog: VecDeque::new(), waker: None };
        self.listeners.insert((host, bound.port()), listening);
        Ok(bound)
    }

    /// Accepts the next connection from the listener's backlog and returns its id, or stores
    /// `waker`.
    pub(super) fn accept(&mut self, host: u32, port: u16, waker: &Waker) -> Poll<io::Result<u64>> {
        let is_blocked = self.host_state(host).conditions.is_blocked();
        let listening = self.listeners.get_mut(&(host, port)).ok_or(NotConnected)?;
        if let Err(error) = self.network.descriptor(host)
            && !listening.backlog.is_empty()
        {
            return Poll::Ready(Err(error));
        }
        let waiting = if is_blocked { None } else { listening.backlog.pop_front() };
        let Some(id) = waiting else {
            listening.waker = Some(waker.clone());
            return Poll::Pending;
        };
        if self.cue(host, Cue::Accept).is_some() {
            self.drop_end(id, 1);
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        let conn = self.conns.get_mut(&id).ok_or(NotConnected)?;
        conn.ends[1].phase = Phase::Held;
        Poll::Ready(Ok(id))
    }

    pub(super) fn drop_listener(&mut self, host: u32, port: u16) {
        let Some(listening) = self.listeners.remove(&(host, port)) else { return };
        for id in listening.backlog {
            self.drop_end(id, 1);
        }
    }

    // ---- dialling ----

    /// Begins to open a connection from `host` to `to`, and returns the connection's id. Fails if
    /// the host has no free descriptor or port.
    pub(super) fn dial(&mut self, host: u32, to: SocketAddr) -> io::Result<u64> {
        if self.host_state(host).has_crashed_at_point {
            return Err(NotConnected.into());
        }
        self.network.descriptor(host)?;
        let book = &self.network.addresses;
        let own = if to.ip().is_loopback() {
            to.ip()
        } else {
            book.source(self.now, host, book.home(host, 1)).0.ip()
        };
        let own = SocketAddr::new(own, self.free_port(host).ok_or(ErrorKind::AddrNotAvailable)?);
        let peer = self.host_at(host, to).unwrap_or(u32::MAX);
        let end = |host, own| End {
            host,
            own,
            phase: Phase::Opening,
            error: None,
            reader: None,
            writer: None,
            is_resting: false,
        };
        let id = self.next_id();
        let conn = Conn {
            ends: [end(host, own), end(peer, to)],
            pipes: Default::default(),
            opened_at: self.now,
            is_forgotten: false,
            frames: Frames::new(id, host, peer),
            is_proxied: false,
        };
        self.conns.insert(id, conn);
        self.dialled_from.insert((host, own.port()), id);
        self.hash.add(
            self.now,
            0x18 << 32 | u64::from(host),
            u64::from(peer) << 16 | u64::from(to.port()),
        );
        self.send_packet(id, 0, Packet::Open);
        Ok(id)
    }

    fn free_port(&mut self, host: u32) -> Option<u16> {
        let first = self.next_id() % (PORT_DYNAMIC_MIN..=u16::MAX).len() as u64;
        let first = PORT_DYNAMIC_MIN + u16::try_from(first).ok()?;
        (first..=u16::MAX).chain(PORT_DYNAMIC_MIN..first).find(|&port| {
            !self.listeners.contains_key(&(host, port))
                && self
                    .dialled_from
                    .get(&(host, port))
                    .is_none_or(|id| !self.conns.contains_key(id))
        })
    }

    /// Polls whether the dial of connection `id` has succeeded or failed. If pending, stores
    /// `waker`.
    pub(super) fn dialled(&mut self, id: u64, waker: &Waker) -> Poll<io::Result<()>> {
        let conn = self.conns.get_mut(&id).ok_or(NotConnected)?;
        let end = &mut conn.ends[0];
        if let Some(error) = end.error {
            return Poll::Ready(Err(error.into()));
        }
        if end.phase == Phase::Held {
            return Poll::Ready(Ok(()));
        }
        end.reader = Some(waker.clone());
        Poll::Pending
    }

    // ---- reading and writing ----

    /// Returns the bytes that `end` can read, which are none at the end of the stream. If pending,
    /// stores `waker`.
    pub(super) fn readable(
        &mut self,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
    ) -> Poll<io::Result<&VecDeque<u8>>> {
        let conn = self.conns.get_mut(&id).ok_or(NotConnected)?;
        let pipe = &conn.pipes[1 - end];
        let end = &mut conn.ends[end];
        let is_blocked = self.host_states[end.host as usize].conditions.is_blocked();
        match (pipe.unread.is_empty(), end.error) {
            _ if is_blocked => {}
            (false, _) if !end.is_resting => return Poll::Ready(Ok(&pipe.unread)),
            (true, _) if pipe.has_end_arrived => return Poll::Ready(Ok(&pipe.unread)),
            (true, Some(error)) => return Poll::Ready(Err(error.into())),
            _ => {}
        }
        end.reader = waker.cloned().or(end.reader.take());
        Poll::Pending
    }

    pub(super) fn read(
        &mut self,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let unread = ready!(self.readable(id, end, waker))?.len();
        if unread == 0 {
            return Poll::Ready(Ok(0));
        }
        let (host, peer) = self.hosts_of(id, end)?;
        let slow = self.host_state(host).conditions.read_interval();
        let most = unread.min(buf.len()).min(slow.map_or(usize::MAX, |_| SLOW_LEN));
        let len = most - self.split(host, peer, most);
        let conn = self.conns.get_mut(&id).ok_or(NotConnected)?;
        let pipe = &mut conn.pipes[1 - end];
        let (front, back) = pipe.unread.as_slices();
        let (first, second) = buf[..len].split_at_mut(len.min(front.len()));
        first.copy_from_slice(&front[..first.len()]);
        second.copy_from_slice(&back[..second.len()]);
        pipe.unread.drain(..len);
        pipe.read += len;
        // Batch the window updates. Send one after half of the initial window has been read, or
        // when nothing is left to read and that much is in use.
        let updates_window =
            pipe.read >= WINDOW / 2 || (pipe.unread.is_empty() && pipe.taken >= WINDOW / 2);
        let room = if updates_window { std::mem::take(&mut pipe.read) } else { 0 };
        if let Some(every) = slow {
            conn.ends[end].is_resting = true;
            self.queue.push(self.now + every, HostEvent::Readable { conn: id, end });
            self.network.count_fault("slow_reader");
        }
        if room > 0 {
            self.send_packet(id, end, Packet::Room(room));
        }
        Poll::Ready(Ok(len))
    }

    /// Returns whether a reset has reached `end` before the end of its stream.
    #[cfg(feature = "tokio")]
    pub(super) fn is_reset(&self, id: u64, end: usize) -> bool {
        self.conns.get(&id).is_some_and(|conn| {
            conn.ends[end].error == Some(ErrorKind::ConnectionReset)
                && !conn.pipes[1 - end].has_end_arrived
        })
    }

    /// Returns how many of `wanted` bytes `end` can write. If pending, stores `waker`.
    pub(super) fn writable(
        &mut self,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
        wanted: usize,
    ) -> Poll<io::Result<usize>> {
        let (host, _) = self.hosts_of(id, end)?;
        if self.is_in_disk(host) || self.host_state(host).is_send_interrupted {
            // Wake the task at once. It is only polled again when its process resumes.
            self.wakers.extend(waker.cloned());
            return Poll::Pending;
        }
        let conn = self.conns.get_mut(&id).ok_or(NotConnected)?;
        let pipe = &conn.pipes[end];
        let end = &mut conn.ends[end];
        if end.error.is_some() || pipe.has_ended {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        if wanted > 0 && pipe.room() == 0 {
            end.writer = waker.cloned().or(end.writer.take());
            return Poll::Pending;
        }
        Poll::Ready(Ok(wanted.min(pipe.room())))
    }

    pub(super) fn write(
        &mut self,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wanted = bufs.iter().map(|buf| buf.len()).sum();
        let (host, peer) = self.hosts_of(id, end)?;
        let most = ready!(self.writable(id, end, waker, wanted))?.min(SEGMENT_LEN_MAX);
        let len = most - self.split(host, peer, most);
        if len == 0 {
            return Poll::Ready(Ok(0));
        }
        let len = self.interrupt_send(id, end, len).unwrap_or(len);
        if len == 0 {
            self.wakers.extend(waker.cloned());
            return Poll::Pending;
        }
        let mut bytes = Vec::with_capacity(len);
        for buf in bufs {
            bytes.extend_from_slice(&buf[..buf.len().min(len - bytes.len())]);
        }
        let conn = self.conns.get_mut(&id).ok_or(NotConnected)?;
        conn.pipes[end].taken += len;
        conn.pipes[end].unanswered_sends += 1;
        conn.pipes[1 - end].unanswered_sends = 0;
        self.tally.stream_bytes += len as u64;
        self.hash.add(self.now, 0x19 << 32 | u64::from(host), digest(&bytes) ^ u64::from(peer));
        self.payloads += 1;
        let number = self.payloads;
        let record = || RecordKind::write(peer, number, &bytes, conn.frames.read(end, &bytes));
        self.trace.record(self.now, host, record);
        self.send_packet(id, end, Packet::Data(number, bytes));
        Poll::Ready(Ok(len))
    }

    /// Closes the sending direction of `end`, as `shutdown` does. The end can still read.
    pub(super) fn close_end(&mut self, id: u64, end: usize) -> io::Result<()> {
        if self.is_left_to_crash(id, end) {
            return Err(NotConnected.into());
        }
        let conn = self.conns.get_mut(&id).ok_or(NotConnected)?;
        if let Some(error) = conn.ends[end].error {
            return Err(error.into());
        }
        if !std::mem::replace(&mut conn.pipes[end].has_ended, true) {
            self.send_packet(id, end, Packet::End);
        }
        Ok(())
    }

    /// Closes `end` completely. As a kernel does, resets the connection if it has unread input or
    /// was never accepted, and abandons a dial.
    pub(super) fn drop_end(&mut self, id: u64, end: usize) {
        if self.is_left_to_crash(id, end) {
            return;
        }
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let phase = std::mem::replace(&mut conn.ends[end].phase, Phase::Gone);
        if phase == Phase::Gone {
            return;
        }
        conn.ends[end].reader = None;
        conn.ends[end].writer = None;
        let has_unread = !conn.pipes[1 - end].unread.is_empty();
        let has_ended = std::mem::replace(&mut conn.pipes[end].has_ended, true);
        let is_over = conn.ends[end].error.is_some();
        if conn.ends[1 - end].phase == Phase::Gone || (end == 0 && conn.is_dial_under_way()) {
            self.conns.remove(&id);
        } else if (has_unread || phase == Phase::Opening) && !is_over {
            self.reset_from(id, end);
        } else if !has_ended && !is_over {
            self.send_packet(id, end, Packet::End);
        }
    }

    /// Picks at random by how many bytes a read or a write falls short of `most`. The result is
    /// usually 0, and leaves at least one byte to transfer.
    fn split(&mut self, host: u32, peer: u32, most: usize) -> usize {
        if most < 2 {
            return 0;
        }
        let fewer = u32::try_from(most - 1).unwrap_or(u32::MAX);
        self.choose(Site::Split, host, peer, Odds { per_million: SPLIT_ODDS, most: fewer }) as usize
    }

    /// Returns the host of `end`, and that of its peer.
    fn hosts_of(&self, id: u64, end: usize) -> io::Result<(u32, u32)> {
        let conn = self.conns.get(&id).ok_or(NotConnected)?;
        Ok((conn.ends[end].host, conn.ends[1 - end].host))
    }

    #[cfg(feature = "tokio")]
    pub(super) fn addr_of(&self, id: u64, end: usize) -> io::Result<SocketAddr> {
        Ok(self.conns.get(&id).ok_or(NotConnected)?.ends[end].own)
    }

    /// Returns the peer's address, as `end` of connection `id` sees it.
    pub(super) fn peer_of(&self, id: u64, end: usize) -> io::Result<SocketAddr> {
        let conn = self.conns.get(&id).ok_or(NotConnected)?;
        let host = conn.ends[end].host;
        let peer = conn.ends[1 - end].own;
        Ok(self.network.addresses.seen_by(host, peer).0)
    }
}
