//! [`UdpSockets`]: virtual UDP.

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind::NotConnected;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::environment::{Environment, Hashed, receives};
use super::events::{HostEvent, Port};
use crate::base::host::HostId;
use crate::base::trace::digest;
use crate::base::trace::record::{RecordKind, Way};
use crate::network::INBOX_LEN_MAX;

/// The largest payload of a datagram over IPv4, in bytes.
const DATAGRAM_LEN_MAX: usize = 65_507;
/// The latency of a packet within one host.
pub(super) const LOOPBACK: Duration = Duration::from_micros(10);

/// A datagram in flight.
#[derive(Debug)]
pub(crate) struct Datagram {
    /// The datagram's id in the trace. It is 0 for loopback and injected datagrams.
    id: u64,
    from_host: HostId,
    from: SocketAddr,
    to_host: HostId,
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

/// The UDP sockets of all hosts.
pub(crate) struct UdpSockets {
    sockets: BTreeMap<Port, Socket>,
    /// For each host, the datagrams that wait while its I/O is blocked.
    unsent: Vec<Unsent>,
    /// Copies of the sent datagrams, while a test captures them.
    pub(crate) wiretap: Option<Vec<Captured>>,
}

#[derive(Default)]
struct Unsent {
    datagrams: Vec<Captured>,
    /// The sum of their payloads, in bytes.
    len: usize,
}

/// A bound UDP socket.
struct Socket {
    bound: SocketAddr,
    inbox: VecDeque<(SocketAddr, Vec<u8>)>,
    inbox_len: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// Whether a slow reader is waiting out the delay before its next read.
    is_resting: bool,
}

impl UdpSockets {
    pub(super) fn new(hosts: usize) -> Self {
        let unsent = (0..hosts).map(|_| Unsent::default()).collect();
        Self { sockets: BTreeMap::new(), unsent, wiretap: None }
    }

    pub(super) fn bind(
        &mut self,
        env: &mut Environment,
        host: HostId,
        wanted: SocketAddr,
    ) -> io::Result<SocketAddr> {
        let bound = env.bind(host, wanted, |port| self.sockets.contains_key(&port))?;

        let socket = Socket {
            bound,
            inbox: VecDeque::new(),
            inbox_len: 0,
            reader: None,
            writer: None,
            is_resting: false,
        };
        self.sockets.insert((host, bound.port()), socket);
        Ok(bound)
    }

    pub(super) fn close(&mut self, port: Port) {
        self.sockets.remove(&port);
    }

    /// Closes the sockets of `host` after its process has died.
    pub(super) fn close_all_of(&mut self, host: HostId) {
        self.unsent[host] = Unsent::default();
        self.sockets.retain(|(owner, _), _| *owner != host);
    }

    pub(super) fn take_sockets(&mut self) -> impl Sized + use<> {
        std::mem::take(&mut self.sockets)
    }

    /// Returns the number of sockets on `host`.
    pub(super) fn count_of(&self, host: HostId) -> usize {
        self.sockets.keys().filter(|(owner, _)| *owner == host).count()
    }

    /// Reads the socket's next datagram into `buf`, and returns its length and source. Stores
    /// `waker` if none can be read now.
    pub(super) fn receive(
        &mut self,
        env: &mut Environment,
        port @ (host, _): Port,
        waker: &Waker,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        let socket = self.sockets.get_mut(&port).ok_or(NotConnected)?;
        let may_read = !env.host(host).conditions.is_blocked() && !socket.is_resting;
        let next = if may_read { socket.inbox.pop_front() } else { None };
        let Some((from, bytes)) = next else {
            socket.reader = Some(waker.clone());
            return Poll::Pending;
        };
        socket.inbox_len -= bytes.len();

        if let Some(rest) = env.host(host).conditions.read_interval() {
            socket.is_resting = true;
            env.queue.push(env.now + rest, HostEvent::UdpReadable(port));
            env.network.count_fault("slow_reader");
        }

        let len = bytes.len().min(buf.len());
        buf[..len].copy_from_slice(&bytes[..len]);
        env.hash(Hashed::DatagramIsRead, host, digest(&bytes));
        Poll::Ready(Ok((len, from)))
    }

    /// Sends a datagram, or queues it while the host's I/O is blocked. Pending if that queue is
    /// full.
    pub(super) fn send(
        &mut self,
        env: &mut Environment,
        port @ (host, _): Port,
        waker: &Waker,
        bytes: &[u8],
        to: SocketAddr,
    ) -> Poll<io::Result<()>> {
        if env.host(host).has_crashed_at_point {
            return Poll::Ready(Ok(()));
        }
        let socket = self.sockets.get_mut(&port).ok_or(NotConnected)?;
        if bytes.len() > DATAGRAM_LEN_MAX {
            return Poll::Ready(Err(ErrorKind::InvalidInput.into()));
        }

        let is_blocked = env.host(host).conditions.is_blocked();
        let unsent = &mut self.unsent[host];
        if is_blocked && unsent.len + bytes.len() > INBOX_LEN_MAX {
            socket.writer = Some(waker.clone());
            return Poll::Pending;
        }

        let from = env.source(host, socket.bound, to);
        if let Some(wiretap) = &mut self.wiretap {
            wiretap.push(Captured { from, to, bytes: bytes.to_vec() });
        }
        env.recorder.counters.datagrams += 1;
        env.recorder.counters.datagram_bytes += bytes.len() as u64;
        env.hash(Hashed::DatagramIsSent, host, digest(bytes));

        if is_blocked {
            unsent.len += bytes.len();
            unsent.datagrams.push(Captured { from, to, bytes: bytes.to_vec() });
        } else {
            transmit(env, host, from, to, bytes);
        }
        Poll::Ready(Ok(()))
    }

    /// Sends the datagrams that were queued while the I/O of `host` was blocked, and wakes the
    /// tasks that wait on its sockets.
    pub(super) fn unblock(&mut self, env: &mut Environment, host: HostId) {
        let unsent = std::mem::take(&mut self.unsent[host]);
        for Captured { from, to, bytes } in unsent.datagrams {
            transmit(env, host, from, to, &bytes);
        }

        for (_, socket) in self.sockets.range((host, 0)..=(host, u16::MAX)) {
            env.wakers.extend(socket.reader.iter().chain(&socket.writer).cloned());
        }
    }

    /// Ends the delay of a slow reader on the socket at `port`, and wakes the reader.
    pub(super) fn end_read_delay(&mut self, env: &mut Environment, port: Port) {
        let Some(socket) = self.sockets.get_mut(&port) else { return };
        socket.is_resting = false;
        env.wakers.extend(socket.reader.clone());
    }

    /// Puts a datagram that has arrived into the inbox of its socket, if that has room.
    pub(super) fn deliver(&mut self, env: &mut Environment, datagram: Datagram) {
        let Datagram { id, from_host, from, to_host, to, bytes } = datagram;
        let from = env.network.seen_by(to_host, from);

        let Some(socket) = self.sockets.get_mut(&(to_host, to.port())) else {
            env.record(from_host, || RecordKind::lost(to_host, id, "nobody"));
            return;
        };
        if !receives(socket.bound, to) {
            return;
        }
        if socket.inbox_len + bytes.len() > INBOX_LEN_MAX {
            env.record(from_host, || RecordKind::lost(to_host, id, "buffer full"));
            return;
        }

        env.record(to_host, || RecordKind::Arrive { peer: from_host, id });
        env.hash(Hashed::DatagramArrives, to_host, digest(&bytes) ^ u64::from(from_host));
        socket.inbox_len += bytes.len();
        socket.inbox.push_back((from, bytes));
        env.wakers.extend(socket.reader.take());
    }
}

/// Puts a datagram of `host` on the network, which may lose, repeat or damage it.
fn transmit(env: &mut Environment, host: HostId, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
    let Some(to_host) = env.host_at(host, to) else { return };
    if to_host == host {
        let bytes = bytes.to_vec();
        Datagram { id: 0, from_host: host, from, to_host, to, bytes }.arrives_after(env, LOOPBACK);
        return;
    }

    let id = env.next_payload_id();
    let applied_before = env.network.applied;
    env.record(host, || RecordKind::send(to_host, id, Way::Datagram, bytes));

    let way = (host, to_host);
    let fates = env.network.datagram(&mut *env.random.choices, env.now, way, bytes.len());
    if fates == [None; 2] {
        let why = env.network.applied.since(&applied_before);
        env.record(host, || RecordKind::lost(to_host, id, why));
    }

    for fate in fates.into_iter().flatten() {
        let mut bytes = bytes.to_vec();
        fate.damage(&mut bytes);
        Datagram { id, from_host: host, from, to_host, to, bytes }.arrives_after(env, fate.takes);
    }
}

impl Captured {
    /// Delivers this forged or replayed datagram, which no process has sent. Network faults do not
    /// apply.
    pub(crate) fn inject(self, env: &mut Environment) {
        let Self { from, to, bytes } = self;
        let Some(to_host) = env.network.addresses.host_at(env.now, to) else { return };

        let datagram = Datagram { id: 0, from_host: to_host, from, to_host, to, bytes };
        datagram.arrives_after(env, LOOPBACK);
    }
}

impl Datagram {
    /// Schedules the arrival for `time` from now.
    fn arrives_after(self, env: &mut Environment, time: Duration) {
        env.queue.push(env.now + time, HostEvent::Datagram(Box::new(self)));
    }
}
