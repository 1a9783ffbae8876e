//! Virtual UDP.

use std::collections::VecDeque;
use std::io::ErrorKind::NotConnected;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::task::{Poll, Waker};

use super::state::{HostEvent, Port, State};
use crate::base::trace::digest;
use crate::base::trace::record::{RecordKind, Way};
use crate::network::INBOX_LEN_MAX;

/// The largest payload of a datagram over IPv4, in bytes.
const DATAGRAM_LEN_MAX: usize = 65_507;
/// The latency of a packet within one host, in nanoseconds.
pub(super) const LOOPBACK: u64 = 10_000;

/// A datagram in flight.
#[derive(Debug)]
pub(crate) struct Datagram {
    /// The datagram's id in the trace. It is 0 for loopback and injected datagrams.
    id: u64,
    from_host: u32,
    from: SocketAddr,
    to_host: u32,
    to: SocketAddr,
    bytes: Vec<u8>,
}

/// A datagram as an attacker on the network captures or forges it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Captured {
    /// The source address.
    pub from: SocketAddr,
    /// The destination address.
    pub to: SocketAddr,
    /// The UDP payload.
    pub bytes: Vec<u8>,
}

/// A bound UDP socket.
#[derive(Debug)]
pub(crate) struct Udp {
    bound: SocketAddr,
    inbox: VecDeque<(SocketAddr, Vec<u8>)>,
    inbox_len: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// Whether a slow reader is waiting out the delay before its next read.
    is_resting: bool,
}

impl State {
    pub(super) fn bind_udp(&mut self, host: u32, wanted: SocketAddr) -> io::Result<SocketAddr> {
        let bound = self.bind(host, wanted, |state, port| state.udp.contains_key(&port))?;
        let udp = Udp {
            bound,
            inbox: VecDeque::new(),
            inbox_len: 0,
            reader: None,
            writer: None,
            is_resting: false,
        };
        self.udp.insert((host, bound.port()), udp);
        Ok(bound)
    }

    /// Reads the socket's next datagram into `buf`, and returns its length and source. Stores
    /// `waker` if none can be read now.
    pub(super) fn receive_udp(
        &mut self,
        host: u32,
        port: u16,
        waker: &Waker,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        let conditions = &self.host_states[host as usize].conditions;
        let is_blocked = conditions.is_blocked();
        let slow = conditions.read_interval();
        let udp = self.udp.get_mut(&(host, port)).ok_or(NotConnected)?;
        let next = if is_blocked || udp.is_resting { None } else { udp.inbox.pop_front() };
        let Some((from, bytes)) = next else {
            udp.reader = Some(waker.clone());
            return Poll::Pending;
        };
        udp.inbox_len -= bytes.len();
        if let Some(every) = slow {
            udp.is_resting = true;
            self.queue.push(self.now + every, HostEvent::UdpReadable((host, port)));
            self.network.count_fault("slow_reader");
        }
        let len = bytes.len().min(buf.len());
        buf[..len].copy_from_slice(&bytes[..len]);
        self.hash.add(self.now, 0x15 << 32 | u64::from(host), digest(&bytes));
        Poll::Ready(Ok((len, from)))
    }

    /// Sends a datagram, or queues it while the host's I/O is blocked. Pending if that queue is
    /// full.
    pub(super) fn send_udp(
        &mut self,
        host: u32,
        port: u16,
        waker: &Waker,
        bytes: &[u8],
        to: SocketAddr,
    ) -> Poll<io::Result<()>> {
        if self.host_state(host).has_crashed_at_point {
            return Poll::Ready(Ok(()));
        }
        let is_blocked = self.host_state(host).conditions.is_blocked();
        let is_full = self.host_state(host).unsent_len + bytes.len() > INBOX_LEN_MAX;
        let udp = self.udp.get_mut(&(host, port)).ok_or(NotConnected)?;
        if bytes.len() > DATAGRAM_LEN_MAX {
            return Poll::Ready(Err(ErrorKind::InvalidInput.into()));
        }
        if is_blocked && is_full {
            udp.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let bound = udp.bound;
        let from = self.source(host, bound, to);
        if let Some(wiretap) = &mut self.wiretap {
            wiretap.push(Captured { from, to, bytes: bytes.to_vec() });
        }
        self.tally.datagrams += 1;
        self.tally.datagram_bytes += bytes.len() as u64;
        self.hash.add(self.now, 0x17 << 32 | u64::from(host), digest(bytes));
        if is_blocked {
            let host_state = self.host_state(host);
            host_state.unsent_len += bytes.len();
            host_state.unsent.push((from, to, bytes.to_vec()));
        } else {
            self.carry_datagram(host, from, to, bytes);
        }
        Poll::Ready(Ok(()))
    }

    /// Sends the datagrams that were queued while the I/O of `host` was blocked, and wakes the
    /// tasks that wait on its UDP sockets.
    pub(super) fn unblock_udp(&mut self, host: u32) {
        let host_state = self.host_state(host);
        host_state.unsent_len = 0;
        for (from, to, bytes) in std::mem::take(&mut host_state.unsent) {
            self.carry_datagram(host, from, to, &bytes);
        }
        for (_, udp) in self.udp.range((host, 0)..=(host, u16::MAX)) {
            self.wakers.extend(udp.reader.iter().chain(&udp.writer).cloned());
        }
    }

    fn carry_datagram(&mut self, host: u32, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let Some(to_host) = self.host_at(host, to) else { return };
        if to_host == host {
            let datagram =
                Datagram { id: 0, from_host: host, from, to_host, to, bytes: bytes.to_vec() };
            self.queue.push(self.now + LOOPBACK, HostEvent::Datagram(Box::new(datagram)));
            return;
        }
        self.payloads += 1;
        let id = self.payloads;
        let before = self.network.applied;
        self.record(host, || RecordKind::send(to_host, id, Way::Datagram, bytes));
        let way = (host, to_host);
        let fates = self.network.datagram(&mut *self.choices, self.now, way, bytes.len());
        if fates == [None; 2] {
            let why = self.network.applied.since(&before);
            self.record(host, || RecordKind::lost(to_host, id, why));
        }
        for fate in fates.into_iter().flatten() {
            let mut copy = bytes.to_vec();
            fate.damage(&mut copy);
            let datagram = Datagram { id, from_host: host, from, to_host, to, bytes: copy };
            self.queue.push(self.now + fate.takes, HostEvent::Datagram(Box::new(datagram)));
        }
    }

    /// Delivers a forged or replayed datagram that no process has sent. Network faults do not
    /// apply.
    pub(crate) fn inject(&mut self, Captured { from, to, bytes }: Captured) {
        let Some(to_host) = self.network.addresses.host_at(self.now, to) else { return };
        let datagram = Datagram { id: 0, from_host: to_host, from, to_host, to, bytes };
        self.queue.push(self.now + LOOPBACK, HostEvent::Datagram(Box::new(datagram)));
    }

    /// Ends the delay of a slow reader on the UDP socket at `port`, and wakes the reader.
    pub(super) fn udp_reads_again(&mut self, port: Port) {
        let Some(udp) = self.udp.get_mut(&port) else { return };
        udp.is_resting = false;
        self.wakers.extend(udp.reader.clone());
    }

    pub(super) fn datagram_arrives(&mut self, datagram: Datagram) {
        let Datagram { id, from_host, from, to_host, to, bytes } = datagram;
        let from = self.network.seen_by(to_host, from);
        let Some(udp) = self.udp.get_mut(&(to_host, to.port())) else {
            return self.record(from_host, || RecordKind::lost(to_host, id, "nobody"));
        };
        // A socket bound to loopback gets no external traffic, and the other way round.
        let is_loopback = to.ip().is_loopback();
        if !udp.bound.ip().is_unspecified() && udp.bound.ip().is_loopback() != is_loopback {
            return;
        }
        if udp.inbox_len + bytes.len() > INBOX_LEN_MAX {
            return self.record(from_host, || RecordKind::lost(to_host, id, "buffer full"));
        }
        udp.inbox_len += bytes.len();
        let waker = udp.reader.take();
        self.trace.record(self.now, to_host, || RecordKind::Arrive { peer: from_host, id });
        self.hash.add(
            self.now,
            0x14 << 32 | u64::from(to_host),
            digest(&bytes) ^ u64::from(from_host),
        );
        udp.inbox.push_back((from, bytes));
        self.wakers.extend(waker);
    }
}
