//! [`Wire`] forwards packets between the hosts, inside this process.
//!
//! Each host's only link is a TUN device that this process serves. Loss, delay and cuts therefore
//! do not need the module for `tc netem`, which many kernels lack. The hosts still use the kernel's
//! UDP and TCP.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::protocol::rng::Rng;
use tun_rs::AsyncDevice;

/// The size of the read buffer, in bytes. It exceeds any packet read from a device.
const PACKET_LEN_MAX: usize = 65_536;

/// The faults applied to packets from one host to another.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Line {
    /// Whether all packets are dropped.
    pub(crate) is_cut: bool,
    /// The percentage of packets that are dropped.
    pub(crate) loss_percent: u32,
    /// The minimum delay of a packet.
    pub(crate) delay: Duration,
    /// The maximum random extra delay of a packet. It causes reordering.
    pub(crate) jitter: Duration,
    /// Whether UDP packets are dropped.
    pub(crate) without_udp: bool,
    /// Whether TCP packets are dropped.
    pub(crate) without_tcp: bool,
}

/// Packet counts since the wire was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) udp: u64,
    pub(crate) tcp: u64,
    pub(crate) udp_lost: u64,
    pub(crate) tcp_lost: u64,
}

/// A switch that routes packets by the last byte of their destination address.
#[derive(Clone)]
pub(crate) struct Wire(Arc<Mutex<Switch>>);

struct Switch {
    ends: BTreeMap<u8, Arc<AsyncDevice>>,
    lines: BTreeMap<(u8, u8), Line>,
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
    pub(crate) fn translate(&self, inner: u8, outer: u8) {
        self.switch().translated.insert(inner, outer);
    }

    /// Sets the faults for one direction.
    pub(crate) fn set_one_way(&self, from: u8, to: u8, line: Line) {
        self.switch().lines.insert((from, to), line);
    }

    /// Sets the faults in both directions between each of `ones` and each of `others`.
    pub(crate) fn set_between(&self, ones: &[u8], others: &[u8], line: Line) {
        for (&one, &other) in
            ones.iter().flat_map(|one| others.iter().map(move |other| (one, other)))
        {
            self.set_one_way(one, other, line);
            self.set_one_way(other, one, line);
        }
    }

    /// Drops all further packets of the present TCP connections, as a restarted firewall does.
    pub(crate) fn forget_connections(&self) {
        self.switch().dialers = Some(BTreeSet::new());
    }

    pub(crate) fn counts(&self) -> Counts {
        self.switch().counts
    }

    /// Starts capturing all packets.
    pub(crate) fn listen(&self) {
        self.switch().overheard = Some(Vec::new());
    }

    /// Ends the capture that [`Wire::listen`] started, and returns the packets concatenated.
    pub(crate) fn overheard(&self) -> Vec<u8> {
        self.switch().overheard.take().unwrap_or_default()
    }

    /// Forwards the packets from `device` until reading fails.
    pub(crate) async fn carry(self, device: Arc<AsyncDevice>) {
        let mut packet = vec![0; PACKET_LEN_MAX];
        while let Ok(len) = device.recv(&mut packet).await {
            let packet = &mut packet[..len];
            let Some((to, delay)) = self.switch().pass(packet) else { continue };
            if delay.is_zero() {
                // The packet is lost if the receiver's queue is full, as on a real network.
                _ = to.try_send(packet);
                continue;
            }
            let packet = packet.to_vec();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                _ = to.try_send(&packet);
            });
        }
    }
}

impl Switch {
    /// Returns the destination and delay of an IPv4 packet, or `None` if it is dropped.
    fn pass(&mut self, packet: &mut [u8]) -> Option<(Arc<AsyncDevice>, Duration)> {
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
        let is_lost = line.is_cut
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
        Some((end?, line.delay + Duration::from_nanos(more)))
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
