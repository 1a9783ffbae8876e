//! Sends, retries and delivers the packets of virtual TCP connections.

use std::io::ErrorKind;
use std::net::SocketAddr;

use super::{Conn, InFlight, Packet, Phase, Pipe};
use crate::base::clock::nanos;
use crate::base::trace::record::RecordKind;
use crate::network::RETRANSMIT_AFTER;
use crate::node::state::{HostEvent, State};
use crate::node::udp::LOOPBACK;

/// The most connections that wait to be accepted. It is the traditional `SOMAXCONN` of Linux.
const BACKLOG_MAX: usize = 128;
/// Nanoseconds until an undeliverable packet is retried. An `Open` packet uses [`OPEN_AGAIN`].
const SEND_AGAIN: u64 = 200_000_000;
/// Nanoseconds until an undeliverable `Open` packet is retried. Others use [`SEND_AGAIN`].
const OPEN_AGAIN: u64 = 1_000_000_000;
/// Nanoseconds after which an unanswered dial times out. Linux gives up after about two minutes.
const OPEN_FAILS: u64 = 120_000_000_000;
/// The most times that the wait for a retransmission doubles, so that a stream moves within 1.6 s
/// after its link has recovered.
const DOUBLINGS_MAX: u32 = 3;

impl State {
    pub(super) fn send_packet(&mut self, id: u64, pipe: usize, packet: Packet) {
        let Some(conn) = self.conns.get(&id) else { return };
        if conn.pipes[pipe].is_cut {
            return;
        }
        let from = conn.ends[pipe].host;
        let to = conn.ends[1 - pipe].host;
        let is_known =
            (to as usize) < self.host_states.len() && (from as usize) < self.host_states.len();
        let now = self.now;
        let (waits, takes) = if from == to || !is_known {
            (0, LOOPBACK)
        } else {
            let len = if let Packet::Data(_, bytes) = &packet { bytes.len() } else { 0 };
            let (waits, fate) =
                self.network.queue_segment(&mut *self.choices, now, (from, to), len);
            if fate.is_reset {
                self.fail_end(id, 0, ErrorKind::ConnectionReset);
                self.fail_end(id, 1, ErrorKind::ConnectionReset);
            } else if fate.falls_silent
                && let Some(conn) = self.conns.get_mut(&id)
            {
                conn.is_forgotten = true;
            }
            (waits, fate.takes)
        };
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let sent = InFlight { packet, leaves_at: now + waits, takes, losses: 0 };
        conn.pipes[pipe].under_way.push_back(sent);
        if conn.pipes[pipe].scheduled_at.is_none() {
            self.schedule_pipe(id, pipe, now);
        }
    }

    /// Schedules the arrival of the first packet in direction `pipe`, but not before `earliest`.
    fn schedule_pipe(&mut self, id: u64, pipe: usize, earliest: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let at = conn.pipes[pipe].under_way.front().map(|first| first.due_at().max(earliest));
        conn.pipes[pipe].scheduled_at = at;
        if let Some(at) = at {
            self.queue.push(at, HostEvent::Arrive { conn: id, pipe });
        }
    }

    /// Reschedules the packets that wait for a link whose bandwidth a fault has just changed.
    pub(in crate::node) fn update_bandwidths(&mut self) {
        let changes = self.network.update_bandwidths(self.now);
        let mut changed = Vec::new();
        for (&id, Conn { ends, pipes, .. }) in &mut self.conns {
            for (pipe, Pipe { under_way, .. }) in pipes.iter_mut().enumerate() {
                if let Some(change) = changes.get(&(ends[pipe].host, ends[1 - pipe].host)) {
                    for sent in under_way {
                        sent.leaves_at = change.reschedule(sent.leaves_at);
                    }
                    changed.push((id, pipe));
                }
            }
        }
        for (id, pipe) in changed {
            self.schedule_pipe(id, pipe, self.now);
        }
    }

    /// Sends a reset from the closed `end`. The bytes that it has sent still arrive. As in a
    /// kernel, those in its send buffer are lost, and so are those that await a retransmission.
    pub(super) fn reset_from(&mut self, id: u64, end: usize) {
        let is_stuck = self.conns.get(&id).is_some_and(|conn| self.is_stuck(conn, end, false));
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let pipe = &mut conn.pipes[end];
        pipe.discard_unsent(|sent| !is_stuck && sent.leaves_at <= self.now && sent.losses == 0);
        if pipe.under_way.is_empty() {
            pipe.scheduled_at = None;
        }
        self.network.discard_stream_data(conn.ends[end].host, conn.ends[1 - end].host);
        self.send_packet(id, end, Packet::Reset);
    }

    /// Delivers the due packets in direction `pipe` of connection `id`, for the event that was
    /// scheduled `at`. Schedules a retry if they cannot get through.
    pub(in crate::node) fn packets_arrive(&mut self, id: u64, pipe: usize, at: u64) {
        if self.conns.get(&id).is_none_or(|conn| conn.pipes[pipe].scheduled_at != Some(at)) {
            return;
        }
        while let Some(conn) = self.conns.get(&id)
            && let Some(first) = conn.pipes[pipe].under_way.front()
            && first.due_at() <= self.now
        {
            let is_open = matches!(first.packet, Packet::Open);
            let is_of_dial = is_open || matches!(first.packet, Packet::Opened);
            let gives_up = is_of_dial && self.now - conn.opened_at > OPEN_FAILS;
            let from = conn.ends[pipe].host;
            let to = conn.ends[1 - pipe].host;
            let is_stuck = self.is_stuck(conn, pipe, is_open);
            if gives_up {
                self.fail_end(id, 0, ErrorKind::TimedOut);
                // A late `Opened` still travels, so that the listener's end gets a reset.
                if is_open || !self.conns.contains_key(&id) {
                    return;
                }
            }
            if is_open && self.proxy_accepts(id) {
                continue;
            }
            if is_stuck {
                self.network.stops_stream(from, to, is_open);
                let again = self.now + if is_open { OPEN_AGAIN } else { SEND_AGAIN };
                return self.schedule_pipe(id, pipe, again);
            }
            self.transmit(id, pipe);
        }
        self.schedule_pipe(id, pipe, self.now);
    }

    /// Delivers the first packet in direction `pipe`. If the link loses the packet, makes it due at
    /// its retransmission instead.
    fn transmit(&mut self, id: u64, pipe: usize) {
        let conn = self.conns.get_mut(&id).expect("the caller has found it");
        let from = conn.ends[pipe].host;
        let to = conn.ends[1 - pipe].host;
        let under_way = &mut conn.pipes[pipe].under_way;
        let mut first = under_way.pop_front().expect("the caller has found it");
        if self.network.loses_segment(&mut *self.choices, from, to) {
            first.takes += nanos(RETRANSMIT_AFTER) << first.losses.min(DOUBLINGS_MAX);
            first.losses += 1;
            under_way.push_front(first);
        } else {
            self.packet_arrives(id, 1 - pipe, first.packet);
        }
    }

    /// Returns whether direction `pipe` cannot deliver now. `is_open` says that the packet is
    /// `Open`.
    fn is_stuck(&self, conn: &Conn, pipe: usize, is_open: bool) -> bool {
        let from = conn.ends[pipe].host;
        let to = conn.ends[1 - pipe].host;
        let Some(there) = self.host_states.get(to as usize) else { return true };
        let is_silent = self
            .host_states
            .get(from as usize)
            .is_some_and(|host_state| host_state.conditions.is_blocked());
        let len = match conn.pipes[pipe].under_way.front() {
            Some(InFlight { packet: Packet::Data(_, bytes), .. }) => bytes.len(),
            _ => 0,
        };
        // A listener gets a connection only after a handshake, which needs both directions.
        let is_cut = from != to
            && (self.network.is_stream_cut(from, to, is_open)
                || self.network.is_too_long(from, to, len)
                || (is_open && self.network.is_stream_cut(to, from, false)));
        is_cut || is_silent || conn.is_forgotten || (there.is_off && !conn.is_proxied)
    }

    fn packet_arrives(&mut self, id: u64, end: usize, packet: Packet) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let host = conn.ends[end].host;
        // Hash only the length. The bytes were hashed when written, and are never altered.
        let len = if let Packet::Data(_, bytes) = &packet { bytes.len() } else { 0 };
        self.hash.add(self.now, 0x1a << 32 | u64::from(host), len as u64);
        let is_gone = conn.ends[end].phase == Phase::Gone;
        match packet {
            Packet::Open => self.open_arrives(id),
            Packet::Data(..) | Packet::Opened if is_gone => self.reset_from(id, end),
            Packet::Opened => {
                conn.ends[end].phase = Phase::Held;
                self.wakers.extend(conn.ends[end].reader.take());
            }
            Packet::Data(number, bytes) => {
                let peer = conn.ends[1 - end].host;
                self.trace.record(self.now, host, || RecordKind::Arrive { peer, id: number });
                conn.pipes[1 - end].unread.extend(bytes);
                self.wakers.extend(conn.ends[end].reader.take());
            }
            Packet::End => {
                conn.pipes[1 - end].has_end_arrived = true;
                self.wakers.extend(conn.ends[end].reader.take());
            }
            Packet::Reset => {
                let is_refused = end == 0 && conn.ends[0].phase == Phase::Opening;
                let kind = if is_refused {
                    ErrorKind::ConnectionRefused
                } else {
                    ErrorKind::ConnectionReset
                };
                self.fail_end(id, end, kind);
            }
            Packet::Room(len) => {
                let peer = conn.ends[1 - end].host;
                conn.pipes[end].free(len, self.network.bandwidth_delay_product(host, peer));
                self.wakers.extend(conn.ends[end].writer.take());
            }
        }
    }

    /// Lets a proxy accept connection `id`, if the target host is down and the path has a proxy.
    /// Returns whether it did. No process holds the far end, so data is answered with a reset.
    fn proxy_accepts(&mut self, id: u64) -> bool {
        let Some(conn) = self.conns.get(&id) else { return false };
        let [from, to] = [conn.ends[0].host, conn.ends[1].host];
        let is_down = self.host_states.get(to as usize).is_some_and(|host_state| !host_state.is_up);
        if !is_down || self.network.is_stream_cut(from, to, true) {
            return false;
        }
        if !self.network.is_proxied(from, to) {
            return false;
        }
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.pipes[0].under_way.pop_front();
            conn.ends[1].phase = Phase::Gone;
            conn.is_proxied = true;
        }
        self.send_packet(id, 1, Packet::Opened);
        true
    }

    /// Handles an `Open` packet as the kernel does, even if the process is paused: queues the
    /// connection at the listener, or refuses it. If the backlog is full, the packet is sent again.
    fn open_arrives(&mut self, id: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let from = conn.ends[0].host;
        let host = conn.ends[1].host;
        let to = conn.ends[1].own;
        if from != host && self.network.refuses(from, host) {
            conn.ends[1].phase = Phase::Gone;
            return self.send_packet(id, 1, Packet::Reset);
        }
        let listening = self.listeners.get_mut(&(host, to.port()));
        let hears = |bound: SocketAddr| {
            bound.ip().is_unspecified() || bound.ip().is_loopback() == to.ip().is_loopback()
        };
        match listening.filter(|listening| hears(listening.bound)) {
            Some(listening) if listening.backlog.len() < BACKLOG_MAX => {
                listening.backlog.push_back(id);
                self.wakers.extend(listening.waker.take());
                self.send_packet(id, 1, Packet::Opened);
            }
            Some(_) => self.send_packet(id, 0, Packet::Open),
            None => {
                conn.ends[1].phase = Phase::Gone;
                self.send_packet(id, 1, Packet::Reset);
            }
        }
    }

    /// Fails `end` of connection `id` with the error `kind`, and wakes its tasks. The other end is
    /// not notified.
    pub(super) fn fail_end(&mut self, id: u64, end: usize, kind: ErrorKind) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if conn.ends[end].phase == Phase::Gone {
            if conn.ends[1 - end].phase == Phase::Gone {
                self.conns.remove(&id);
            }
            return;
        }
        conn.ends[end].error.get_or_insert(kind);
        let wakers = [conn.ends[end].reader.take(), conn.ends[end].writer.take()];
        self.wakers.extend(wakers.into_iter().flatten());
    }

    /// Ends the delay of a slow reader at `end` of connection `id`, and wakes the reader.
    pub(in crate::node) fn reads_again(&mut self, id: u64, end: usize) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.ends[end].is_resting = false;
        self.wakers.extend(conn.ends[end].reader.clone());
    }
}
