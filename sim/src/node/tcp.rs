//! [`TcpSockets`]: virtual TCP. It simulates ordered delivery, short reads and writes,
//! back-pressure from slow readers, and half-closed, half-open, reset and refused connections.
//!
//! A connection has two ends and two pipes (directions). End 0 has dialled, and pipe `n` carries
//! the packets that end `n` sends. A packet that cannot be delivered is retried later, as in TCP.
//! Bytes are never altered, and only a reset loses any.

mod breaks;
mod conn;
mod cuts;
mod way;

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind::NotConnected;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::task::{Poll, Waker, ready};

#[cfg(test)]
pub(super) use self::conn::WINDOW;
use self::conn::{Conn, End, Packet, Phase};
use super::disks::Disks;
use super::environment::{Environment, Hashed};
use super::events::{HostEvent, Port};
use super::host::PORT_DYNAMIC_MIN;
use crate::base::choices::{Odds, Site};
use crate::base::host::HostId;
use crate::base::trace::digest;
use crate::base::trace::frames::Frames;
use crate::base::trace::record::RecordKind;
use crate::fault::Cue;

/// The most bytes in one data packet.
const SEGMENT_LEN_MAX: usize = 32 * 1024;
/// The chance that a read or a write transfers fewer bytes than it could, in millionths.
const SPLIT_ODDS: u32 = 50_000;
/// The most bytes that a slow reader gets per read: one page.
const SLOW_LEN: usize = 4_096;

/// The listeners and connections of all hosts.
#[derive(Default)]
pub(super) struct TcpSockets {
    listeners: BTreeMap<Port, Listening>,
    conns: BTreeMap<u64, Conn>,
    /// The latest connection that was dialled from each port. It may have ended.
    dialled_from: BTreeMap<Port, u64>,
}

/// A listening socket.
struct Listening {
    bound: SocketAddr,
    backlog: VecDeque<u64>,
    waker: Option<Waker>,
}

impl TcpSockets {
    // ---- listeners ----

    pub(super) fn listen(
        &mut self,
        env: &mut Environment,
        host: HostId,
        wanted: SocketAddr,
    ) -> io::Result<SocketAddr> {
        let bound = env.bind(host, wanted, |port| self.listeners.contains_key(&port))?;

        let listening = Listening { bound, backlog: VecDeque::new(), waker: None };
        self.listeners.insert((host, bound.port()), listening);
        Ok(bound)
    }

    /// Accepts the next connection from the listener's backlog and returns its id, or stores
    /// `waker`.
    pub(super) fn accept(
        &mut self,
        env: &mut Environment,
        port @ (host, _): Port,
        waker: &Waker,
    ) -> Poll<io::Result<u64>> {
        let listening = self.listeners.get_mut(&port).ok_or(NotConnected)?;
        if let Err(error) = env.network.descriptor(host)
            && !listening.backlog.is_empty()
        {
            return Poll::Ready(Err(error));
        }

        let is_blocked = env.host(host).conditions.is_blocked();
        let waiting = if is_blocked { None } else { listening.backlog.pop_front() };
        let Some(id) = waiting else {
            listening.waker = Some(waker.clone());
            return Poll::Pending;
        };

        // A fault that waits for an accept makes that one fail.
        if env.cue(host, Cue::Accept).is_some() {
            self.drop_end(env, id, 1);
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }

        self.conn_mut(id)?.ends[1].phase = Phase::Held;
        Poll::Ready(Ok(id))
    }

    pub(super) fn drop_listener(&mut self, env: &mut Environment, port: Port) {
        let Some(listening) = self.listeners.remove(&port) else { return };
        for id in listening.backlog {
            self.drop_end(env, id, 1);
        }
    }

    // ---- dialling ----

    /// Begins to open a connection from `host` to `to`, and returns the connection's id. Fails if
    /// the host has no free descriptor or port.
    pub(super) fn dial(
        &mut self,
        env: &mut Environment,
        host: HostId,
        to: SocketAddr,
    ) -> io::Result<u64> {
        if env.host(host).has_crashed_at_point {
            return Err(NotConnected.into());
        }
        env.network.descriptor(host)?;
        let own = self.source_of_dial(env, host, to)?;

        // A dial to an address without a host gets no answer.
        let peer = env.host_at(host, to).unwrap_or(HostId::NOWHERE);
        let id = env.next_id();
        let conn = Conn {
            ends: [End::opening(host, own), End::opening(peer, to)],
            pipes: Default::default(),
            opened_at: env.now,
            is_forgotten: false,
            frames: Frames::new(id, host, peer),
            is_proxied: false,
        };
        self.conns.insert(id, conn);
        self.dialled_from.insert((host, own.port()), id);

        env.hash(Hashed::Dial, host, u64::from(peer) << 16 | u64::from(to.port()));
        self.send_packet(env, id, 0, Packet::Open);
        Ok(id)
    }

    /// Chooses the address from which `host` dials `to`.
    fn source_of_dial(
        &self,
        env: &mut Environment,
        host: HostId,
        to: SocketAddr,
    ) -> io::Result<SocketAddr> {
        let book = &env.network.addresses;
        let ip = if to.ip().is_loopback() {
            to.ip()
        } else {
            book.source(env.now, host, book.home(host, 1)).0.ip()
        };

        let port = self.free_port(env, host).ok_or(ErrorKind::AddrNotAvailable)?;
        Ok(SocketAddr::new(ip, port))
    }

    fn free_port(&self, env: &mut Environment, host: HostId) -> Option<u16> {
        let offset = env.next_id() % (PORT_DYNAMIC_MIN..=u16::MAX).len() as u64;
        let first = PORT_DYNAMIC_MIN + u16::try_from(offset).ok()?;

        let mut ports = (first..=u16::MAX).chain(PORT_DYNAMIC_MIN..first);
        ports.find(|&port| !self.is_in_use((host, port)))
    }

    fn is_in_use(&self, port: Port) -> bool {
        self.listeners.contains_key(&port)
            || self.dialled_from.get(&port).is_some_and(|id| self.conns.contains_key(id))
    }

    /// Polls whether the dial of connection `id` has succeeded or failed. If pending, stores
    /// `waker`.
    pub(super) fn dialled(&mut self, id: u64, waker: &Waker) -> Poll<io::Result<()>> {
        let end = &mut self.conn_mut(id)?.ends[0];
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
        env: &Environment,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
    ) -> Poll<io::Result<&VecDeque<u8>>> {
        let conn = self.conn_mut(id)?;
        let pipe = &conn.pipes[1 - end];
        let end = &mut conn.ends[end];

        // The bytes that have arrived come before the end of the stream, and that before an error.
        match (pipe.unread.is_empty(), end.error) {
            _ if env.host(end.host).conditions.is_blocked() => {}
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
        env: &mut Environment,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let unread = ready!(self.readable(env, id, end, waker))?.len();
        if unread == 0 {
            return Poll::Ready(Ok(0));
        }

        let conn = self.conn_mut(id)?;
        let (host, peer) = conn.hosts(end);
        let rest = env.host(host).conditions.read_interval();
        let len_max = if rest.is_some() { SLOW_LEN } else { usize::MAX };
        let len = draw_len(env, host, peer, unread.min(buf.len()).min(len_max));

        let pipe = &mut conn.pipes[1 - end];
        pipe.read_into(&mut buf[..len]);
        let room = pipe.take_window_update();

        if let Some(rest) = rest {
            conn.ends[end].is_resting = true;
            env.queue.push(env.now + rest, HostEvent::Readable { conn: id, end });
            env.network.count_fault("slow_reader");
        }
        if room > 0 {
            self.send_packet(env, id, end, Packet::Room(room));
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
        env: &mut Environment,
        disks: &Disks,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
        wanted: usize,
    ) -> Poll<io::Result<usize>> {
        let conn = self.conn_mut(id)?;
        let pipe = &conn.pipes[end];
        let end = &mut conn.ends[end];

        if disks.holds_up(env, end.host) || env.host(end.host).is_send_interrupted {
            // Wake the task at once. It is only polled again when its process resumes.
            env.wakers.extend(waker.cloned());
            return Poll::Pending;
        }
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
        env: &mut Environment,
        disks: &Disks,
        id: u64,
        end: usize,
        waker: Option<&Waker>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wanted = bufs.iter().map(|buf| buf.len()).sum();
        let (host, peer) = self.conn(id)?.hosts(end);
        let room = ready!(self.writable(env, disks, id, end, waker, wanted))?;
        let len = draw_len(env, host, peer, room.min(SEGMENT_LEN_MAX));
        if len == 0 {
            return Poll::Ready(Ok(0));
        }

        // A fault may strike in the middle of this send, or before its first byte.
        let len = self.interrupt_send(env, disks, id, end, len).unwrap_or(len);
        if len == 0 {
            env.wakers.extend(waker.cloned());
            return Poll::Pending;
        }

        let mut bytes = Vec::with_capacity(len);
        for buf in bufs {
            bytes.extend_from_slice(&buf[..buf.len().min(len - bytes.len())]);
        }
        self.send_data(env, id, end, bytes)?;
        Poll::Ready(Ok(len))
    }

    /// Records the `bytes` that `end` has written, and sends them as one packet.
    fn send_data(
        &mut self,
        env: &mut Environment,
        id: u64,
        end: usize,
        bytes: Vec<u8>,
    ) -> io::Result<()> {
        let conn = self.conn_mut(id)?;
        conn.pipes[end].taken += bytes.len();
        conn.pipes[end].unanswered_sends += 1;
        conn.pipes[1 - end].unanswered_sends = 0;

        let (host, peer) = conn.hosts(end);
        let number = env.next_payload_id();
        env.recorder.counters.stream_bytes += bytes.len() as u64;
        env.hash(Hashed::Write, host, digest(&bytes) ^ u64::from(peer));
        env.record(host, || RecordKind::write(peer, number, &bytes, conn.frames.read(end, &bytes)));

        self.send_packet(env, id, end, Packet::Data(number, bytes));
        Ok(())
    }

    // ---- closing ----

    /// Closes the sending direction of `end`, as `shutdown` does. The end can still read.
    pub(super) fn close_end(
        &mut self,
        env: &mut Environment,
        id: u64,
        end: usize,
    ) -> io::Result<()> {
        if self.is_left_to_crash(env, id, end) {
            return Err(NotConnected.into());
        }
        let conn = self.conn_mut(id)?;
        if let Some(error) = conn.ends[end].error {
            return Err(error.into());
        }

        let had_ended = std::mem::replace(&mut conn.pipes[end].has_ended, true);
        if !had_ended {
            self.send_packet(env, id, end, Packet::End);
        }
        Ok(())
    }

    /// Closes `end` completely. As a kernel does, resets the connection if it has unread input or
    /// was never accepted, and abandons a dial.
    pub(super) fn drop_end(&mut self, env: &mut Environment, id: u64, end: usize) {
        if self.is_left_to_crash(env, id, end) {
            return;
        }
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let phase = std::mem::replace(&mut conn.ends[end].phase, Phase::Gone);
        if phase == Phase::Gone {
            return;
        }

        conn.ends[end].reader = None;
        conn.ends[end].writer = None;
        let had_ended = std::mem::replace(&mut conn.pipes[end].has_ended, true);

        // Without a peer, there is nobody to tell.
        let is_abandoned_dial = end == 0 && conn.is_dial_under_way();
        if conn.ends[1 - end].phase == Phase::Gone || is_abandoned_dial {
            self.conns.remove(&id);
            return;
        }
        if conn.ends[end].error.is_some() {
            return;
        }

        let has_unread = !conn.pipes[1 - end].unread.is_empty();
        if has_unread || phase == Phase::Opening {
            self.reset_from(env, id, end);
        } else if !had_ended {
            self.send_packet(env, id, end, Packet::End);
        }
    }

    // ---- addresses ----

    #[cfg(feature = "tokio")]
    pub(super) fn addr_of(&self, id: u64, end: usize) -> io::Result<SocketAddr> {
        Ok(self.conn(id)?.ends[end].own)
    }

    /// Returns the peer's address, as `end` of connection `id` sees it.
    pub(super) fn peer_of(&self, env: &Environment, id: u64, end: usize) -> io::Result<SocketAddr> {
        let conn = self.conn(id)?;
        let host = conn.ends[end].host;
        let peer = conn.ends[1 - end].own;
        Ok(env.network.addresses.seen_by(host, peer).0)
    }

    fn conn(&self, id: u64) -> Result<&Conn, ErrorKind> {
        self.conns.get(&id).ok_or(NotConnected)
    }

    fn conn_mut(&mut self, id: u64) -> Result<&mut Conn, ErrorKind> {
        self.conns.get_mut(&id).ok_or(NotConnected)
    }
}

/// Draws the number of bytes that a read or a write transfers. It is usually `most`, and at least
/// one unless `most` is 0.
fn draw_len(env: &mut Environment, host: HostId, peer: HostId, most: usize) -> usize {
    if most < 2 {
        return most;
    }

    let fewer_max = u32::try_from(most - 1).unwrap_or(u32::MAX);
    let odds = Odds { per_million: SPLIT_ODDS, most: fewer_max };
    most - env.choose(Site::Split, host, peer.get(), odds) as usize
}
