//! Sends, retries and delivers the packets of virtual TCP connections.

use std::io::ErrorKind;
use std::time::Duration;

use super::TcpSockets;
use super::conn::{Conn, InFlight, Packet, Phase, Pipe};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::record::RecordKind;
use crate::network::RETRANSMIT_AFTER;
use crate::node::environment::{Environment, Hashed, receives};
use crate::node::events::HostEvent;
use crate::node::udp::LOOPBACK;

/// The most connections that wait to be accepted. It is the traditional `SOMAXCONN` of Linux.
const BACKLOG_MAX: usize = 128;
/// The time until an undeliverable packet is retried. An `Open` packet uses [`OPEN_AGAIN`].
const SEND_AGAIN: Duration = Duration::from_millis(200);
/// The time until an undeliverable `Open` packet is retried. Others use [`SEND_AGAIN`].
const OPEN_AGAIN: Duration = Duration::from_secs(1);
/// The time after which an unanswered dial times out. Linux gives up after about two minutes.
const OPEN_FAILS: Duration = Duration::from_mins(2);
/// The most times that the wait for a retransmission doubles, so that a stream moves within 1.6 s
/// after its link has recovered.
const DOUBLINGS_MAX: u32 = 3;

impl TcpSockets {
    pub(super) fn send_packet(
        &mut self,
        env: &mut Environment,
        id: u64,
        pipe: usize,
        packet: Packet,
    ) {
        let Some(conn) = self.conns.get(&id) else { return };
        if conn.pipes[pipe].is_cut {
            return;
        }

        let (from, to) = conn.hosts(pipe);
        let are_known = to.index() < env.hosts.len() && from.index() < env.hosts.len();
        let (waits, takes) = if from != to && are_known {
            self.enter_link(env, id, (from, to), packet.len())
        } else {
            (Duration::ZERO, LOOPBACK)
        };

        // A reset on the link may have ended the connection.
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let sent = InFlight { packet, leaves_at: env.now + waits, takes, losses: 0 };
        conn.pipes[pipe].under_way.push_back(sent);
        if conn.pipes[pipe].scheduled_at.is_none() {
            self.schedule_pipe(env, id, pipe, env.now);
        }
    }

    /// Queues a packet of connection `id` with `len` bytes on the link `way`. A fault of the link
    /// may break the connection. Returns the packet's wait and its travel time.
    fn enter_link(
        &mut self,
        env: &mut Environment,
        id: u64,
        way: (HostId, HostId),
        len: usize,
    ) -> (Duration, Duration) {
        let (waits, fate) = env.network.queue_segment(&mut *env.random.choices, env.now, way, len);

        if fate.is_reset {
            self.reset_both_ends(env, id);
        } else if fate.falls_silent
            && let Some(conn) = self.conns.get_mut(&id)
        {
            conn.is_forgotten = true;
        }
        (waits, fate.takes)
    }

    /// Schedules the arrival of the first packet in direction `pipe`, but not before `earliest`.
    fn schedule_pipe(&mut self, env: &mut Environment, id: u64, pipe: usize, earliest: SimTime) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let at = conn.pipes[pipe].under_way.front().map(|first| first.due_at().max(earliest));

        conn.pipes[pipe].scheduled_at = at;
        if let Some(at) = at {
            env.queue.push(at, HostEvent::Arrive { conn: id, pipe });
        }
    }

    /// Reschedules the packets that wait for a link whose bandwidth a fault has just changed.
    pub(in crate::node) fn update_bandwidths(&mut self, env: &mut Environment) {
        let changes = env.network.update_bandwidths(env.now);

        let mut changed = Vec::new();
        for (&id, Conn { ends, pipes, .. }) in &mut self.conns {
            for (pipe, Pipe { under_way, .. }) in pipes.iter_mut().enumerate() {
                let link = (ends[pipe].host, ends[1 - pipe].host);
                let Some(change) = changes.get(&link) else { continue };

                for sent in under_way {
                    sent.leaves_at = change.reschedule(sent.leaves_at);
                }
                changed.push((id, pipe));
            }
        }

        for (id, pipe) in changed {
            self.schedule_pipe(env, id, pipe, env.now);
        }
    }

    /// Sends a reset from the closed `end`. The bytes that it has sent still arrive. As in a
    /// kernel, those in its send buffer are lost, and so are those that await a retransmission.
    pub(super) fn reset_from(&mut self, env: &mut Environment, id: u64, end: usize) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let is_stuck = is_stuck(env, conn, end);

        let pipe = &mut conn.pipes[end];
        pipe.discard_unsent(|sent| !is_stuck && sent.leaves_at <= env.now && sent.losses == 0);
        if pipe.under_way.is_empty() {
            pipe.scheduled_at = None;
        }

        let (from, to) = conn.hosts(end);
        env.network.discard_stream_data(from, to);
        self.send_packet(env, id, end, Packet::Reset);
    }

    /// Delivers the due packets in direction `pipe` of connection `id`, for the event that was
    /// scheduled `at`. Schedules a retry if they cannot get through.
    pub(in crate::node) fn deliver(
        &mut self,
        env: &mut Environment,
        id: u64,
        pipe: usize,
        at: SimTime,
    ) {
        if self.conns.get(&id).is_none_or(|conn| conn.pipes[pipe].scheduled_at != Some(at)) {
            return;
        }

        while let Some(conn) = self.conns.get(&id)
            && let Some(first) = conn.pipes[pipe].under_way.front()
            && first.due_at() <= env.now
        {
            let (from, to) = conn.hosts(pipe);
            let is_open = matches!(first.packet, Packet::Open);
            let is_of_dial = is_open || matches!(first.packet, Packet::Opened);
            let is_stuck =
                if is_open { is_dial_stuck(env, conn, pipe) } else { is_stuck(env, conn, pipe) };

            if is_of_dial && env.now.since(conn.opened_at) > OPEN_FAILS {
                self.fail_end(env, id, 0, ErrorKind::TimedOut);
                // A late `Opened` still travels, so that the listener's end gets a reset.
                if is_open || !self.conns.contains_key(&id) {
                    return;
                }
            }
            if is_open && self.proxy_accepts(env, id) {
                continue;
            }

            if is_stuck {
                env.network.stops_stream(from, to, is_open);
                let pause = if is_open { OPEN_AGAIN } else { SEND_AGAIN };
                self.schedule_pipe(env, id, pipe, env.now + pause);
                return;
            }
            self.transmit(env, id, pipe);
        }

        self.schedule_pipe(env, id, pipe, env.now);
    }

    /// Delivers the first packet in direction `pipe`. If the link loses the packet, makes it due at
    /// its retransmission instead.
    fn transmit(&mut self, env: &mut Environment, id: u64, pipe: usize) {
        let conn = self.conns.get_mut(&id).expect("the caller has found it");
        let (from, to) = conn.hosts(pipe);
        let under_way = &mut conn.pipes[pipe].under_way;
        let mut first = under_way.pop_front().expect("the caller has found it");

        if env.network.loses_segment(&mut *env.random.choices, from, to) {
            first.takes += RETRANSMIT_AFTER * (1 << first.losses.min(DOUBLINGS_MAX));
            first.losses += 1;
            under_way.push_front(first);
        } else {
            self.packet_arrives(env, id, 1 - pipe, first.packet);
        }
    }

    fn packet_arrives(&mut self, env: &mut Environment, id: u64, end: usize, packet: Packet) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let (host, peer) = conn.hosts(end);
        // Hash only the length. The bytes were hashed when written, and are never altered.
        env.hash(Hashed::PacketArrives, host, packet.len() as u64);

        let phase = conn.ends[end].phase;
        match packet {
            Packet::Open => self.open_arrives(env, id),
            Packet::Data(..) | Packet::Opened if phase == Phase::Gone => {
                self.reset_from(env, id, end);
            }
            Packet::Opened => {
                conn.ends[end].phase = Phase::Held;
                env.wakers.extend(conn.ends[end].reader.take());
            }
            Packet::Data(number, bytes) => {
                env.record(host, || RecordKind::Arrive { peer, id: number });
                conn.pipes[1 - end].unread.extend(bytes);
                env.wakers.extend(conn.ends[end].reader.take());
            }
            Packet::End => {
                conn.pipes[1 - end].has_end_arrived = true;
                env.wakers.extend(conn.ends[end].reader.take());
            }
            Packet::Reset if end == 0 && phase == Phase::Opening => {
                self.fail_end(env, id, end, ErrorKind::ConnectionRefused);
            }
            Packet::Reset => self.fail_end(env, id, end, ErrorKind::ConnectionReset),
            Packet::Room(len) => {
                conn.pipes[end].free(len, env.network.bandwidth_delay_product(host, peer));
                env.wakers.extend(conn.ends[end].writer.take());
            }
        }
    }

    /// Lets a proxy accept connection `id`, if the target host is down and the path has a proxy.
    /// Returns whether it did. No process holds the far end, so data is answered with a reset.
    fn proxy_accepts(&mut self, env: &mut Environment, id: u64) -> bool {
        let Some(conn) = self.conns.get_mut(&id) else { return false };
        let (from, to) = conn.hosts(0);
        let is_down = env.hosts.get(to.index()).is_some_and(|host| !host.is_up);
        if !is_down || env.network.is_stream_cut(from, to, true) {
            return false;
        }
        if !env.network.is_proxied(from, to) {
            return false;
        }

        conn.pipes[0].under_way.pop_front();
        conn.ends[1].phase = Phase::Gone;
        conn.is_proxied = true;
        self.send_packet(env, id, 1, Packet::Opened);
        true
    }

    /// Handles an `Open` packet as the kernel does, even if the process is paused: queues the
    /// connection at the listener, or refuses it. If the backlog is full, the packet is sent again.
    fn open_arrives(&mut self, env: &mut Environment, id: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let (from, host) = conn.hosts(0);
        let to = conn.ends[1].own;
        let is_refused = from != host && env.network.refuses(from, host);

        let listening = self.listeners.get_mut(&(host, to.port()));
        match listening.filter(|listening| !is_refused && receives(listening.bound, to)) {
            Some(listening) if listening.backlog.len() < BACKLOG_MAX => {
                listening.backlog.push_back(id);
                env.wakers.extend(listening.waker.take());
                self.send_packet(env, id, 1, Packet::Opened);
            }
            Some(_) => self.send_packet(env, id, 0, Packet::Open),
            None => {
                conn.ends[1].phase = Phase::Gone;
                self.send_packet(env, id, 1, Packet::Reset);
            }
        }
    }

    pub(super) fn reset_both_ends(&mut self, env: &mut Environment, id: u64) {
        self.fail_end(env, id, 0, ErrorKind::ConnectionReset);
        self.fail_end(env, id, 1, ErrorKind::ConnectionReset);
    }

    /// Fails `end` of connection `id` with the error `kind`, and wakes its tasks. The other end is
    /// not notified.
    fn fail_end(&mut self, env: &mut Environment, id: u64, end: usize, kind: ErrorKind) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if conn.ends[end].phase == Phase::Gone {
            if conn.ends[1 - end].phase == Phase::Gone {
                self.conns.remove(&id);
            }
            return;
        }

        let end = &mut conn.ends[end];
        end.error.get_or_insert(kind);
        env.wakers.extend(end.reader.take());
        env.wakers.extend(end.writer.take());
    }

    /// Ends the delay of a slow reader at `end` of connection `id`, and wakes the reader.
    pub(in crate::node) fn end_read_delay(&mut self, env: &mut Environment, id: u64, end: usize) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.ends[end].is_resting = false;
        env.wakers.extend(conn.ends[end].reader.clone());
    }
}

/// Returns whether direction `pipe` cannot deliver a packet other than `Open` now.
fn is_stuck(env: &Environment, conn: &Conn, pipe: usize) -> bool {
    let is_cut = |from, to, len| {
        env.network.is_stream_cut(from, to, false) || env.network.is_too_long(from, to, len)
    };
    is_held_up(env, conn, pipe, is_cut)
}

/// Returns whether direction `pipe` cannot deliver an `Open` packet now.
fn is_dial_stuck(env: &Environment, conn: &Conn, pipe: usize) -> bool {
    // A listener gets a connection only after a handshake, which needs both directions.
    let is_cut = |from, to, len| {
        env.network.is_stream_cut(from, to, true)
            || env.network.is_too_long(from, to, len)
            || env.network.is_stream_cut(to, from, false)
    };
    is_held_up(env, conn, pipe, is_cut)
}

/// Returns whether the first packet of `pipe` cannot be delivered. `is_cut` judges the link between
/// two hosts, for a payload's length.
fn is_held_up(
    env: &Environment,
    conn: &Conn,
    pipe: usize,
    is_cut: impl FnOnce(HostId, HostId, usize) -> bool,
) -> bool {
    let (from, to) = conn.hosts(pipe);
    let Some(receiver) = env.hosts.get(to.index()) else { return true };
    let len = conn.pipes[pipe].under_way.front().map_or(0, |first| first.packet.len());
    if from != to && is_cut(from, to, len) {
        return true;
    }

    let sender = env.hosts.get(from.index());
    let is_sender_blocked = sender.is_some_and(|host| host.conditions.is_blocked());
    let is_receiver_off = receiver.is_off && !conn.is_proxied;
    is_sender_blocked || is_receiver_off || conn.is_forgotten
}
