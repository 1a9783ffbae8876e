//! [`Wire`] forwards packets between the hosts, inside this process.
//!
//! Each host's only link is a TUN device that this process serves. Loss, delay and cuts therefore
//! do not need the module for `tc netem`, which many kernels lack. The hosts still use the kernel's
//! UDP and TCP.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag_core::rng::Rng;
use tokio::time::{Instant, sleep_until};
use tun_rs::AsyncDevice;

/// The size of the read buffer, in bytes. It exceeds any packet read from a device.
const PACKET_LEN_MAX: usize = 65_536;

/// The faults applied to packets from one host to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct Line {
    /// Whether all packets are dropped.
    pub is_cut: bool,
    /// The percentage of packets that are dropped.
    pub loss_percent: u32,
    /// The minimum delay of a packet.
    pub delay: Duration,
    /// The maximum random extra delay of a packet. It causes reordering.
    pub jitter: Duration,
    /// Whether UDP packets are dropped.
    pub without_udp: bool,
    /// Whether TCP packets are dropped.
    pub without_tcp: bool,
    /// The limit on the rate, if there is one.
    pub bottleneck: Option<Bottleneck>,
}

/// A link that sends one packet after the other, and drops those that its queue cannot hold.
#[derive(Clone, Copy, Debug)]
pub struct Bottleneck {
    /// The rate, which must not be zero.
    pub bits_per_second: u32,
    /// The longest time for which a packet waits.
    pub queue: Duration,
}

/// Packet counts since the wire was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// UDP packets that were forwarded.
    pub udp: u64,
    /// TCP packets that were forwarded.
    pub tcp: u64,
    /// UDP packets that were dropped.
    pub udp_lost: u64,
    /// TCP packets that were dropped.
    pub tcp_lost: u64,
}

/// A switch that routes packets by the last byte of their destination address.
#[derive(Clone)]
pub struct Wire(Arc<Mutex<Switch>>);

struct Switch {
    ends: BTreeMap<u8, Arc<AsyncDevice>>,
    lines: BTreeMap<(u8, u8), Line>,
    /// The hosts whose lines share one queue.
    shared_uplinks: BTreeSet<u8>,
    /// The time at which each queue is sent, by its sender and, unless it is shared, its receiver.
    busy_until: BTreeMap<(u8, Option<u8>), Instant>,
    /// The external address of each host behind a NAT, by its internal address.
    translated: BTreeMap<u8, u8>,
    counts: Counts,
    /// The packets captured since [`Wire::listen`].
    overheard: Option<Vec<u8>>,
    /// The ports that have dialled since [`Wire::forget_connections`].
    dialers: Option<BTreeSet<[u8; 2]>>,
    rng: Rng,
}

impl Wire {
    pub(crate) fn new() -> Self {
        let rng = Rng::new(7);
        Self(Arc::new(Mutex::new(Switch {
            ends: BTreeMap::new(),
            lines: BTreeMap::new(),
            shared_uplinks: BTreeSet::new(),
            busy_until: BTreeMap::new(),
            translated: BTreeMap::new(),
            counts: Counts::default(),
            overheard: None,
            dialers: None,
            rng,
        })))
    }

    fn switch(&self) -> MutexGuard<'_, Switch> {
        self.0.lock().expect("nobody panics with it")
    }

    /// Routes the address `host` to `device`, replacing the device's other addresses.
    pub(crate) fn plug(&self, host: u8, device: &Arc<AsyncDevice>) {
        let mut switch = self.switch();
        switch.ends.retain(|_, known| !Arc::ptr_eq(known, device));
        switch.ends.insert(host, device.clone());
    }

    /// Routes the additional address `host` to `device`.
    pub(crate) fn plug_too(&self, host: u8, device: &Arc<AsyncDevice>) {
        self.switch().ends.insert(host, device.clone());
    }

    /// Puts the host `inner` behind a NAT with the external address `outer`.
    pub fn translate(&self, inner: u8, outer: u8) {
        self.switch().translated.insert(inner, outer);
    }

    /// Sets the faults for one direction.
    pub fn set_one_way(&self, from: u8, to: u8, line: Line) {
        self.switch().lines.insert((from, to), line);
    }

    /// Sets the faults in both directions between each of `ones` and each of `others`.
    pub fn set_between(&self, ones: &[u8], others: &[u8], line: Line) {
        for (&one, &other) in
            ones.iter().flat_map(|one| others.iter().map(move |other| (one, other)))
        {
            self.set_one_way(one, other, line);
            self.set_one_way(other, one, line);
        }
    }

    /// Makes all lines from `host` pass the same bottleneck, so that they share its rate.
    pub fn share_uplink(&self, host: u8) {
        self.switch().shared_uplinks.insert(host);
    }

    /// Drops all further packets of the present TCP connections, as a restarted firewall does.
    pub fn forget_connections(&self) {
        self.switch().dialers = Some(BTreeSet::new());
    }

    /// Returns how many packets were forwarded and dropped.
    pub fn counts(&self) -> Counts {
        self.switch().counts
    }

    /// Starts capturing all packets.
    pub fn listen(&self) {
        self.switch().overheard = Some(Vec::new());
    }

    /// Ends the capture that [`Wire::listen`] started, and returns the packets concatenated.
    pub fn overheard(&self) -> Vec<u8> {
        self.switch().overheard.take().unwrap_or_default()
    }

    /// Forwards the packets from `device` until reading fails.
    pub(crate) async fn carry(self, device: Arc<AsyncDevice>) {
        let mut buffer = vec![0; PACKET_LEN_MAX];
        // The second part of the key keeps packets with the same arrival time in order.
        let mut under_way = BTreeMap::<(Instant, u64), _>::new();
        for number in 0.. {
            let next_arrival = under_way.first_key_value().map(|((at, _), _)| *at);
            tokio::select! {
                biased;
                received = device.recv(&mut buffer) => {
                    let Ok(len) = received else { return };
                    let packet = &mut buffer[..len];
                    if let Some((to, arrival)) = self.switch().pass(packet) {
                        under_way.insert((arrival, number), (to, packet.to_vec()));
                    }
                }
                () = sleep_until(next_arrival.unwrap_or_else(Instant::now)),
                    if next_arrival.is_some() => {}
            }
            let now = Instant::now();
            while let Some(first) = under_way.first_entry().filter(|it| it.key().0 <= now) {
                let (to, packet) = first.remove();
                // The packet is lost if the receiver's queue is full, as on a real network.
                _ = to.try_send(&packet);
            }
        }
    }
}

impl Switch {
    /// Returns the destination and arrival time of an IPv4 packet, or `None` if it is dropped.
    fn pass(&mut self, packet: &mut [u8]) -> Option<(Arc<AsyncDevice>, Instant)> {
        if let Some(overheard) = &mut self.overheard {
            overheard.extend_from_slice(packet);
        }
        if packet.len() < 20 || packet[0] >> 4 != 4 {
            return None;
        }
        // As in a NAT with connection tracking, a packet to an outer address is a reply and keeps
        // its source.
        let inner = self.translated.iter().find(|&(_, outer)| *outer == packet[19]);
        if let Some((&inner, _)) = inner {
            readdress(packet, 19, inner);
        } else if let Some(&outer) = self.translated.get(&packet[15]) {
            readdress(packet, 15, outer);
        }
        let is_tcp = packet[9] == 6;
        let is_udp = packet[9] == 17;
        let from = packet[15];
        let to = packet[19];
        let end = self.ends.get(&to).cloned();
        let line = self.lines.get(&(from, to)).copied().unwrap_or_default();
        let sent_at = match line.bottleneck {
            Some(bottleneck) => self.enqueue(from, to, bottleneck, packet.len()),
            None => Some(Instant::now()),
        };
        let is_lost = line.is_cut
            || sent_at.is_none()
            || (is_udp && line.without_udp)
            || (is_tcp && line.without_tcp)
            || (is_tcp && self.is_forgotten(packet))
            || self.rng.below_u64(100) < u64::from(line.loss_percent);
        let Counts { udp, tcp, udp_lost, tcp_lost } = &mut self.counts;
        match (is_udp, is_tcp, is_lost || end.is_none()) {
            (true, _, false) => *udp += 1,
            (true, _, true) => *udp_lost += 1,
            (_, true, false) => *tcp += 1,
            (_, true, true) => *tcp_lost += 1,
            _ => {}
        }
        let jitter = u64::try_from(line.jitter.as_nanos()).expect("not that long");
        let more = if jitter == 0 { 0 } else { self.rng.below_u64(jitter) };
        if is_lost {
            return None;
        }
        Some((end?, sent_at? + line.delay + Duration::from_nanos(more)))
    }

    /// Returns the time at which a packet of `len` bytes has passed the bottleneck of its line, or
    /// `None` if its queue is full.
    fn enqueue(&mut self, from: u8, to: u8, bottleneck: Bottleneck, len: usize) -> Option<Instant> {
        let now = Instant::now();
        let receiver = if self.shared_uplinks.contains(&from) { None } else { Some(to) };
        let busy_until = self.busy_until.entry((from, receiver)).or_insert(now);
        if *busy_until > now + bottleneck.queue {
            return None;
        }
        let sending = Duration::from_secs(8 * len as u64) / bottleneck.bits_per_second;
        *busy_until = now.max(*busy_until) + sending;
        Some(*busy_until)
    }

    /// Returns whether a TCP packet's connection was opened before [`Wire::forget_connections`].
    /// The packet's IPv4 header must have no options.
    fn is_forgotten(&mut self, packet: &[u8]) -> bool {
        const SYN: u8 = 0x02;
        const ACK: u8 = 0x10;
        let Some(dialers) = &mut self.dialers else { return false };
        let ports = [[packet[20], packet[21]], [packet[22], packet[23]]];
        if packet[33] & (SYN | ACK) == SYN {
            dialers.insert(ports[0]);
        }
        !ports.iter().any(|port| dialers.contains(port))
    }
}

/// Sets the last byte of an address, at offset `at` of an IPv4 header without options. Updates the
/// checksums that cover it (RFC 1624).
fn readdress(packet: &mut [u8], at: usize, to: u8) {
    let before = u16::from_be_bytes([packet[at - 1], packet[at]]);
    packet[at] = to;
    let after = u16::from_be_bytes([packet[at - 1], packet[at]]);
    let of_payload = match packet[9] {
        6 => Some(36),
        17 => Some(26),
        _ => None,
    };
    for sum_at in [Some(10), of_payload].into_iter().flatten() {
        let Some(bytes) = packet.get_mut(sum_at..sum_at + 2) else { continue };
        let sum = u16::from_be_bytes([bytes[0], bytes[1]]);
        // A UDP checksum of zero means that there is none.
        if sum == 0 && sum_at == 26 {
            continue;
        }
        let mut total = u32::from(!sum) + u32::from(!before) + u32::from(after);
        while total > 0xffff {
            total = (total & 0xffff) + (total >> 16);
        }
        let sum = !u16::try_from(total).expect("it was folded");
        bytes.copy_from_slice(&sum.to_be_bytes());
    }
}
