//! The virtual network, which decides whether, when and in what condition each payload arrives.
//!
//! It knows three kinds of traffic. A *datagram* is a UDP packet. A *segment* is a packet of a TCP
//! connection between whole nodes. A *stream payload* is a reliable message between the bare state
//! machines of the laboratory, which have one ordered stream for each direction of a link.

mod addresses;
mod bandwidth;
mod fault_counts;
mod names;
mod regions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

pub use addresses::{AddressBook, addr, node_at};
use bandwidth::{BandwidthChange, Bottleneck};
pub use fault_counts::FaultCounts;
pub use names::SEEDS;
pub(crate) use regions::Regions;

use crate::base::choices::{Choices, Key, Odds, Site};
use crate::base::clock::HostClock;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Fault, HALF_OPEN_FOR, Nodes, Quality};

/// The most bytes of datagrams that can wait for a process to read them. Further datagrams are
/// dropped, as with Linux's default receive buffer.
pub const INBOX_LEN_MAX: usize = 208 * 1024;
/// The port on which each node listens until a fault restarts it on another one.
pub const FIRST_PORT: u16 = 7_000;
/// The minimum latency of a link without faults, as on a local network.
pub const LATENCY_MIN: Duration = Duration::from_micros(250);
/// The largest random delay added to [`LATENCY_MIN`].
pub const LATENCY_JITTER: Duration = Duration::from_micros(250);
/// The delay before a lost stream segment is retransmitted (TCP's usual minimum). It doubles with
/// each further loss.
pub(crate) const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);
/// The bandwidth that is assumed when sizing the TCP window of an unlimited link, in bytes per
/// second (1 Gbit/s).
const BANDWIDTH_USUAL: u32 = 125_000_000;
/// The most entries in a per-link table. Above 2,048 nodes, several links share one counter, one
/// burst state and one order of stream payloads.
const LINKS_MAX: usize = 1 << 22;

/// The delay and damage that the network applies to one copy of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fate {
    /// The time until the copy arrives.
    pub takes: Duration,
    /// The index of the bit that is flipped, if any.
    pub flips: Option<u32>,
    /// The length to which the copy is truncated, in bytes, if it is truncated.
    pub cut_to: Option<usize>,
}

impl Fate {
    /// Applies the bit flip and the truncation, if any, to the `bytes` of the datagram.
    pub fn damage(&self, bytes: &mut Vec<u8>) {
        if let Some(bit) = self.flips {
            bytes[bit as usize / 8] ^= 1 << (bit % 8);
        }
        bytes.truncate(self.cut_to.unwrap_or(usize::MAX));
    }
}

/// The network's decision for one payload on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamFate {
    /// The payload arrives at this virtual time, unless the stream is reset first.
    Arrives(SimTime),
    /// The payload is lost, and its sender gets an error at this virtual time.
    Vanishes(SimTime),
}

/// The network's decision for one segment of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentFate {
    /// The time until the segment arrives.
    pub takes: Duration,
    /// Whether the connection becomes half-open: no more data arrives, and neither end is notified.
    pub falls_silent: bool,
    /// Whether the connection is reset, which notifies both ends.
    pub is_reset: bool,
}

/// The state of the stream faults on one direction between two nodes. Only affected links have one.
#[derive(Clone, Copy, Debug, Default)]
struct StreamFailures {
    /// The time until which the stream is half-open, and loses all data.
    half_open_until: SimTime,
    /// The time of the stream's last reset, or 0. Data sent until then is lost.
    reset_at: SimTime,
}

/// The state of every directed link, with one vector per field. A thousand nodes have a million
/// links, and a quiet network touches only `sent`.
#[derive(Debug)]
struct Links {
    /// The number of payloads sent on each link so far.
    sent: Vec<u32>,
    is_bursting: Vec<bool>,
    /// For each link, the arrival time of its last stream payload, which the next must not
    /// overtake.
    /// It is in nanoseconds, because a vector of zeros takes no memory until it is written.
    stream_at: Vec<u64>,
}

/// An active fault that worsens the quality of some links.
#[derive(Debug)]
struct LinkFault {
    fault: usize,
    from: Nodes,
    to: Nodes,
    quality: Quality,
}

impl LinkFault {
    /// Returns whether the fault covers the link from `from` to `to`. An empty list of nodes
    /// stands for all nodes.
    fn affects(&self, from: HostId, to: HostId) -> bool {
        let covers = |nodes: &Nodes, node| nodes.is_empty() || nodes.binary_search(&node).is_ok();
        covers(&self.from, from.get()) && covers(&self.to, to.get())
    }
}

/// An active partition.
#[derive(Debug)]
struct Cut {
    fault: usize,
    from: Nodes,
    to: Nodes,
    one_way: bool,
    /// The index of this cut's counter in [`FaultCounts::cut`].
    kind: usize,
    is_on: bool,
}

impl Cut {
    /// Returns whether the partition currently blocks the direction from `from` to `to`.
    fn blocks(&self, from: HostId, to: HostId) -> bool {
        if !self.is_on {
            return false;
        }

        let crosses = |senders: &Nodes, receivers: &Nodes| {
            senders.binary_search(&from.get()).is_ok() && receivers.binary_search(&to.get()).is_ok()
        };
        crosses(&self.from, &self.to) || (!self.one_way && crosses(&self.to, &self.from))
    }
}

/// The simulated network between all nodes, with its active faults.
#[derive(Debug)]
pub struct Network {
    nodes: usize,
    links: Links,
    pub(crate) regions: Regions,
    link_faults: Vec<LinkFault>,
    /// The numbers of the faults that lose each transmission of a TCP segment separately, as they
    /// lose datagrams. These are the faults of a story and of a chaos.
    ///
    /// For any other fault, one draw adds 1 to 4 retransmissions to a segment. That is harsher than
    /// a real link, but saved plans and tapes rely on it.
    pub(crate) exact_losses: BTreeSet<usize>,
    cuts: Vec<Cut>,
    /// The nodes that have no file descriptors left, keyed by the number of the fault.
    exhausted: BTreeMap<usize, HostId>,
    /// The hosts that lose long packets, each with the greatest length that passes, keyed by the
    /// number of the fault.
    packet_limits: BTreeMap<usize, (HostId, usize)>,
    stream_failures: BTreeMap<(HostId, HostId), StreamFailures>,
    bottlenecks: BTreeMap<(HostId, HostId), Bottleneck>,
    /// The mapping between addresses and hosts.
    pub addresses: AddressBook,
    /// The number of payloads that each fault family has affected.
    pub applied: FaultCounts,
    /// The number of times that each other fault family has taken effect: those that affect a
    /// process, a clock, an address or a lookup.
    other_fault_counts: BTreeMap<&'static str, u64>,
}

impl Network {
    /// Creates a network of `nodes` nodes without faults.
    pub fn new(nodes: usize) -> Self {
        let links = (nodes * nodes).min(LINKS_MAX).next_power_of_two();
        Self {
            nodes,
            links: Links {
                sent: vec![0; links],
                is_bursting: vec![false; links],
                stream_at: vec![0; links],
            },
            regions: Regions::default(),
            link_faults: Vec::new(),
            exact_losses: BTreeSet::new(),
            cuts: Vec::new(),
            exhausted: BTreeMap::new(),
            packet_limits: BTreeMap::new(),
            stream_failures: BTreeMap::new(),
            bottlenecks: BTreeMap::new(),
            addresses: AddressBook::new(nodes),
            applied: FaultCounts::default(),
            other_fault_counts: BTreeMap::new(),
        }
    }

    /// Counts one effect of a fault of `family` on a process, a clock, an address or a lookup.
    pub fn count_fault(&mut self, family: &'static str) {
        *self.other_fault_counts.entry(family).or_default() += 1;
    }

    /// Applies `fault` if it holds for the whole simulation: a clock offset, which changes `clock`,
    /// or an IPv6 address. Ignores other faults.
    pub fn install(&mut self, fault: &Fault, clock: &mut HostClock) {
        match *fault {
            Fault::Offset { ms, .. } => clock.step(ms),
            Fault::Ipv6(node) => self.addresses.set_ipv6(HostId::new(node)),
            _ => return,
        }
        self.count_fault(fault.family());
    }

    /// Returns the source address that peers see when `host` sends from `bound`. Counts the fault
    /// that changed the address, if any.
    pub fn source(&mut self, now: SimTime, host: HostId, bound: SocketAddr) -> SocketAddr {
        let (source, family) = self.addresses.source(now, host, bound);
        if let Some(family) = family {
            self.count_fault(family);
        }
        source
    }

    /// Returns the source address `from` as `host` sees it, which may be IPv4-mapped. Counts that
    /// fault.
    #[inline]
    pub fn seen_by(&mut self, host: HostId, from: SocketAddr) -> SocketAddr {
        let (from, is_mapped) = self.addresses.seen_by(host, from);
        if is_mapped {
            self.count_fault("mapped");
        }
        from
    }

    /// Returns how often each fault family has taken effect. Families without any effect are
    /// omitted.
    pub fn applied_by_family(&self) -> BTreeMap<&'static str, u64> {
        let counted = self.applied.by_family().into_iter().filter(|(_, count)| *count > 0);
        counted.chain(self.other_fault_counts.clone()).collect()
    }

    /// Activates `fault` under the id `number`. Ignores faults that do not concern the network.
    pub fn begin(&mut self, number: usize, fault: &Fault) {
        match fault {
            Fault::Link { from, to, quality } => {
                let from = from.clone();
                let to = to.clone();
                self.link_faults.push(LinkFault { fault: number, from, to, quality: *quality });
            }
            Fault::Cut { from, to, one_way } | Fault::Flap { from, to, one_way, .. } => {
                let kind = match fault {
                    Fault::Flap { .. } => 2,
                    _ => usize::from(*one_way),
                };
                let from = from.clone();
                let to = to.clone();
                let one_way = *one_way;
                self.cuts.push(Cut { fault: number, from, to, one_way, kind, is_on: true });
            }
            Fault::NoDescriptors(node) => _ = self.exhausted.insert(number, HostId::new(*node)),
            _ => self.addresses.begin(number, fault),
        }
    }

    /// Loses the packets of more than `len_max` bytes to and from `host`, until the fault `number`
    /// ends.
    pub(crate) fn limit_packets(&mut self, number: usize, host: HostId, len_max: usize) {
        self.packet_limits.insert(number, (host, len_max));
    }

    /// Returns whether [`Network::limit_packets`] stops a packet of `len` bytes. That limit belongs
    /// to a host, and is separate from the `mtu` of a link.
    pub(crate) fn is_too_long(&self, from: HostId, to: HostId, len: usize) -> bool {
        let mut limits = self.packet_limits.values();
        limits.any(|(host, len_max)| [from, to].contains(host) && len > *len_max)
    }

    /// Toggles the flapping partition with the id `number` between on and off.
    pub fn flap(&mut self, number: usize) {
        for cut in &mut self.cuts {
            if cut.fault == number {
                cut.is_on = !cut.is_on;
            }
        }
    }

    /// Deactivates the fault with the id `number`.
    pub fn end(&mut self, number: usize) {
        self.link_faults.retain(|link_fault| link_fault.fault != number);
        self.cuts.retain(|cut| cut.fault != number);
        self.exhausted.remove(&number);
        self.packet_limits.remove(&number);
        self.addresses.end(number);
    }

    /// Checks that `node` can get a file descriptor for a new connection.
    ///
    /// # Errors
    /// "Too many open files" while the node has a `NoDescriptors` fault.
    pub fn descriptor(&self, node: HostId) -> std::io::Result<()> {
        let is_exhausted = self.exhausted.values().any(|&other| other == node);
        if is_exhausted { Err(std::io::Error::other("too many open files")) } else { Ok(()) }
    }

    /// Returns whether a partition currently blocks the direction from `from` to `to`.
    pub fn is_cut(&self, from: HostId, to: HostId) -> bool {
        self.cut_by(from, to).is_some()
    }

    /// Returns whether a partition blocks a payload from `from` to `to`, and counts the fault if
    /// so.
    pub fn stops(&mut self, from: HostId, to: HostId) -> bool {
        let Some(kind) = self.cut_by(from, to) else { return false };
        self.applied.cut[kind] += 1;
        true
    }

    /// Returns whether stream traffic from `from` to `to` is currently blocked. `is_opening` is
    /// true for an attempt to open a connection.
    pub fn is_stream_cut(&self, from: HostId, to: HostId, is_opening: bool) -> bool {
        let quality = self.quality(from, to);
        self.is_cut(from, to) || quality.no_streams || (is_opening && quality.opens_lost)
    }

    /// Returns [`is_stream_cut`](Self::is_stream_cut), and counts the fault.
    pub fn stops_stream(&mut self, from: HostId, to: HostId, is_opening: bool) -> bool {
        if self.stops(from, to) {
            return true;
        }

        let quality = self.quality(from, to);
        let is_lost = is_opening && quality.opens_lost;
        self.applied.planes[0] += u64::from(quality.no_streams);
        self.applied.planes[1] += u64::from(is_lost);
        quality.no_streams || is_lost
    }

    /// Returns whether a firewall refuses connections from `from` to `to`, and counts the fault if
    /// so.
    pub fn refuses(&mut self, from: HostId, to: HostId) -> bool {
        let refuses = self.quality(from, to).opens_refused;
        self.applied.planes[2] += u64::from(refuses);
        refuses
    }

    /// Returns whether a proxy accepts connections from `from` to `to`, and counts the fault if so.
    /// Call it only when the process on `to` is down.
    pub fn is_proxied(&mut self, from: HostId, to: HostId) -> bool {
        let is_proxied = self.quality(from, to).proxy;
        self.applied.planes[3] += u64::from(is_proxied);
        is_proxied
    }

    /// Returns the [`Cut::kind`] of the first partition that blocks the way from `from` to `to`.
    fn cut_by(&self, from: HostId, to: HostId) -> Option<usize> {
        self.cuts.iter().find(|cut| cut.blocks(from, to)).map(|cut| cut.kind)
    }

    /// Draws the delay and damage of a datagram of `len` bytes. Returns one entry for each copy
    /// that arrives: none, one or two.
    pub fn datagram(
        &mut self,
        choices: &mut dyn Choices,
        now: SimTime,
        (from, to): (HostId, HostId),
        len: usize,
    ) -> [Option<Fate>; 2] {
        let nth = self.count(from, to);
        if self.stops(from, to) {
            return [None; 2];
        }

        let quality = self.quality(from, to);
        let exceeds_mtu = quality.mtu.is_some_and(|mtu| len > mtu);
        if quality.no_datagrams || exceeds_mtu || self.is_too_long(from, to, len) {
            self.applied.silenced += u64::from(quality.no_datagrams);
            self.applied.too_long += u64::from(!quality.no_datagrams);
            return [None; 2];
        }

        let waits = match self.bottleneck(now, (from, to), quality.bandwidth) {
            Some(bottleneck) => bottleneck.queue(now, len),
            None => Some(Duration::ZERO),
        };
        // A full queue drops the datagram.
        let Some(waits) = waits else { return [None; 2] };

        // The order of the draws is fixed, because a fuzzer's input answers them in order.
        let mut ask =
            |site, odds| ask(choices, Key { site, who: from.get(), whom: to.get(), nth }, odds);
        if self.is_lost(&quality, from, to, &mut ask) {
            self.applied.lost += 1;
            return [None; 2];
        }

        let late_ms = ask(Site::Reorder, Odds { per_million: quality.reorder, most: 200 });
        self.applied.reordered += u64::from(late_ms > 0);

        // The answer 0 means no damage, so the answers count the bits from 1.
        let bits = u32::try_from(len * 8).unwrap_or(u32::MAX);
        let flipped = ask(Site::Corrupt, Odds { per_million: quality.corrupt, most: bits });
        let flips = flipped.checked_sub(1);
        let bytes_removed =
            ask(Site::Truncate, Odds { per_million: quality.truncate, most: bits / 8 });
        let cut_to = if bytes_removed > 0 { Some(len - bytes_removed as usize) } else { None };
        self.applied.corrupted += u64::from(flips.is_some());
        self.applied.truncated += u64::from(cut_to.is_some());

        let jitter = ask(Site::Jitter, Odds::up_to(256));
        let takes = waits + latency(&quality, jitter);
        self.applied.delayed += u64::from(quality.delay > self.latency_min(from, to));
        let first = Fate { takes: takes + Duration::from_millis(late_ms.into()), flips, cut_to };

        let again_ms = ask(Site::Duplicate, Odds { per_million: quality.duplicate, most: 50 });
        if again_ms == 0 {
            return [Some(first), None];
        }
        self.applied.duplicated += 1;
        let second = Fate {
            takes: takes + Duration::from_millis(again_ms.into()),
            flips: None,
            cut_to: None,
        };
        [Some(first), Some(second)]
    }

    /// Draws the arrival time or the loss of a stream payload that is sent at `now`. Payloads
    /// arrive in order, and lost segments delay them.
    pub fn stream(
        &mut self,
        choices: &mut dyn Choices,
        now: SimTime,
        (from, to): (HostId, HostId),
        len: usize,
    ) -> StreamFate {
        let ask = |key, odds| ask(choices, key, odds);
        let (SegmentFate { takes, falls_silent, is_reset }, quality) = self.draw(from, to, 2, ask);

        if falls_silent {
            self.stream_failures.entry((from, to)).or_default().half_open_until =
                now + HALF_OPEN_FOR;
        }
        if let Some(failures) = self.stream_failures.get(&(from, to))
            && failures.half_open_until > now
        {
            self.applied.half_open += 1;
            return StreamFate::Vanishes(failures.half_open_until);
        }

        if is_reset {
            self.applied.reset += 1;
            for way in [(from, to), (to, from)] {
                self.stream_failures.entry(way).or_default().reset_at = now;
            }
        }

        // The payload must not overtake the one before it on this link.
        let waits = self.enqueue_stream(now, (from, to), len, quality.bandwidth);
        let link = self.link(from, to);
        let earliest = SimTime::from_nanos(self.links.stream_at[link].saturating_add(1));
        let at = (now + waits + takes).max(earliest);
        self.links.stream_at[link] = at.as_nanos();
        StreamFate::Arrives(at)
    }

    /// Returns whether the stream from `from` to `to` was reset at or after the time `sent_at`.
    pub fn was_reset(&self, from: HostId, to: HostId, sent_at: SimTime) -> bool {
        // The table is empty unless streams are reset on purpose.
        if self.stream_failures.is_empty() {
            return false;
        }

        let Some(failures) = self.stream_failures.get(&(from, to)) else { return false };
        failures.reset_at != SimTime::ZERO && sent_at <= failures.reset_at
    }

    /// Draws the delay of one TCP segment, including retransmissions, and whether its connection
    /// fails. Unlike `stream`, it allows many connections per link, and does not order segments.
    pub fn segment(
        &mut self,
        choices: &mut dyn Choices,
        now: SimTime,
        (from, to): (HostId, HostId),
        len: usize,
    ) -> SegmentFate {
        let (waits, fate) = self.queue_segment(choices, now, (from, to), len);
        SegmentFate { takes: waits + fate.takes, ..fate }
    }

    /// Returns the time that a [`segment`](Self::segment) waits for bandwidth, and its fate
    /// from then on.
    pub(crate) fn queue_segment(
        &mut self,
        choices: &mut dyn Choices,
        now: SimTime,
        (from, to): (HostId, HostId),
        len: usize,
    ) -> (Duration, SegmentFate) {
        let (fate, quality) = self.draw(from, to, 1, |key, odds| choices.choose(key, odds));
        self.applied.half_open += u64::from(fate.falls_silent);
        self.applied.reset += u64::from(fate.is_reset);
        (self.enqueue_stream(now, (from, to), len, quality.bandwidth), fate)
    }

    /// Draws whether one transmission of a TCP segment is lost to a fault in `exact_losses`.
    pub(crate) fn loses_segment(
        &mut self,
        choices: &mut dyn Choices,
        from: HostId,
        to: HostId,
    ) -> bool {
        let quality = self.quality_under(from, to, |fault| self.exact_losses.contains(&fault));
        if from == to || (quality.loss == 0 && quality.burst.is_none()) {
            return false;
        }

        let nth = self.count(from, to);
        let mut ask =
            |site, odds| ask(choices, Key { site, who: from.get(), whom: to.get(), nth }, odds);
        let is_lost = self.is_lost(&quality, from, to, &mut ask);
        self.applied.retransmitted += u64::from(is_lost);
        is_lost
    }

    /// Returns the bytes that the link from `from` to `to` carries in one round trip.
    pub(crate) fn bandwidth_delay_product(&self, from: HostId, to: HostId) -> usize {
        let there = self.quality(from, to);
        let back = self.quality(to, from);

        // Subtract the jitter that every link has, so that the result for a local link fits into
        // the initial TCP window.
        let latency = |way: Quality| (way.delay + way.jitter - LATENCY_JITTER).as_nanos();
        let bandwidth = u128::from(there.bandwidth.unwrap_or(BANDWIDTH_USUAL));
        let len = bandwidth * (latency(there) + latency(back)) / 1_000_000_000;
        usize::try_from(len).unwrap_or(usize::MAX)
    }

    /// Applies the current bandwidths to the links' queues, after a fault has begun or ended.
    /// Returns the links whose bandwidth has changed.
    pub(crate) fn update_bandwidths(
        &mut self,
        now: SimTime,
    ) -> BTreeMap<(HostId, HostId), BandwidthChange> {
        let mut changes = BTreeMap::new();
        for ((from, to), mut bottleneck) in std::mem::take(&mut self.bottlenecks) {
            let bandwidth = self.quality(from, to).bandwidth;
            if bandwidth != Some(bottleneck.bandwidth) {
                changes.insert((from, to), bottleneck.change(now, bandwidth));
            }

            // A link without a limit needs no queue.
            if let Some(bandwidth) = bandwidth {
                bottleneck.bandwidth = bandwidth;
                self.bottlenecks.insert((from, to), bottleneck);
            }
        }
        changes
    }

    /// Draws the delay and failures of a segment that needs `latencies` one-way trips, and returns
    /// them with the link's quality. The delay excludes queueing for bandwidth.
    fn draw(
        &mut self,
        from: HostId,
        to: HostId,
        latencies: u32,
        mut choose: impl FnMut(Key, Odds) -> u32,
    ) -> (SegmentFate, Quality) {
        let nth = self.count(from, to);
        let quality = self.quality(from, to);
        let mut ask = |site, odds| choose(Key { site, who: from.get(), whom: to.get(), nth }, odds);

        // `loses_segment` draws the losses of the faults in `exact_losses`.
        let harsh = self.quality_under(from, to, |fault| !self.exact_losses.contains(&fault));
        // A segment needs 1 to 4 retransmissions with this chance. This draw tracks no bursts, so
        // a burst fault counts as a steady loss at half of its rate within a burst.
        let chance = harsh.burst.map_or(0, |[.., loss]| loss / 2).max(harsh.loss);
        let times = ask(Site::Retransmit, Odds { per_million: chance, most: 4 });
        self.applied.retransmitted += u64::from(times > 0);

        let falls_silent = ask(Site::HalfOpen, Odds::chance(quality.half_open)) > 0;
        let is_reset = ask(Site::Reset, Odds::chance(quality.reset)) > 0;

        let jitter = ask(Site::Jitter, Odds::up_to(256));
        // Each retransmission waits twice as long as the one before.
        let takes = latencies * latency(&quality, jitter) + RETRANSMIT_AFTER * ((1 << times) - 1);
        (SegmentFate { takes, falls_silent, is_reset }, quality)
    }

    /// Starts a new stream from `from` to `to`, whose payloads need not wait for those of the
    /// broken one.
    pub fn reset_stream(&mut self, from: HostId, to: HostId) {
        let link = self.link(from, to);
        self.links.stream_at[link] = 0;
        self.discard_stream_data(from, to);
    }

    /// Frees the bandwidth from `from` to `to` that the unsent data of a broken stream would use.
    pub(crate) fn discard_stream_data(&mut self, from: HostId, to: HostId) {
        self.bottlenecks.entry((from, to)).and_modify(Bottleneck::discard_stream_data);
    }

    /// Returns the time until `len` bytes of a stream are transmitted.
    fn enqueue_stream(
        &mut self,
        now: SimTime,
        way: (HostId, HostId),
        len: usize,
        bandwidth: Option<u32>,
    ) -> Duration {
        let Some(bottleneck) = self.bottleneck(now, way, bandwidth) else { return Duration::ZERO };
        bottleneck.queue_stream(now, len)
    }

    /// Returns the queue for a payload on a link of limited `bandwidth`, and counts the fault if
    /// the payload has to wait.
    fn bottleneck(
        &mut self,
        now: SimTime,
        way: (HostId, HostId),
        bandwidth: Option<u32>,
    ) -> Option<&mut Bottleneck> {
        let bandwidth = bandwidth?;
        let bottleneck = self.bottlenecks.entry(way).or_default();
        bottleneck.bandwidth = bandwidth;
        self.applied.queued += u64::from(bottleneck.is_busy(now));
        Some(bottleneck)
    }

    /// Draws whether a packet is lost, in a burst or by itself. Each packet may also begin or end
    /// a burst on its link (the Gilbert-Elliott model).
    fn is_lost(
        &mut self,
        quality: &Quality,
        from: HostId,
        to: HostId,
        ask: &mut impl FnMut(Site, Odds) -> u32,
    ) -> bool {
        let Some([enter, leave, loss]) = quality.burst else {
            return ask(Site::Loss, Odds::chance(quality.loss)) > 0;
        };

        let link = self.link(from, to);
        let was_bursting = self.links.is_bursting[link];
        let turns = if was_bursting {
            ask(Site::BurstLeave, Odds::chance(leave))
        } else {
            ask(Site::BurstEnter, Odds::chance(enter))
        };
        let is_bursting = was_bursting != (turns > 0);
        self.links.is_bursting[link] = is_bursting;

        let is_lost = is_bursting && ask(Site::BurstLoss, Odds::chance(loss)) > 0;
        self.applied.burst += u64::from(is_lost);
        is_lost || ask(Site::Loss, Odds::chance(quality.loss)) > 0
    }

    fn latency_min(&self, from: HostId, to: HostId) -> Duration {
        self.regions.latency(from, to).map_or(LATENCY_MIN, |latency| latency.max(LATENCY_MIN))
    }

    fn quality(&self, from: HostId, to: HostId) -> Quality {
        self.quality_under(from, to, |_| true)
    }

    /// Returns the quality of a link under the active faults whose numbers `counts` accepts.
    fn quality_under(&self, from: HostId, to: HostId, counts: impl Fn(usize) -> bool) -> Quality {
        let delay = self.latency_min(from, to);
        let baseline = Quality { delay, jitter: LATENCY_JITTER, ..Quality::default() };
        if self.link_faults.is_empty() {
            return baseline;
        }

        let link_faults = self
            .link_faults
            .iter()
            .filter(|link_fault| link_fault.affects(from, to) && counts(link_fault.fault));
        link_faults.fold(baseline, |quality, link_fault| quality.worse(&link_fault.quality))
    }

    /// Counts a payload on a link, and returns its number, which keys its random choices.
    fn count(&mut self, from: HostId, to: HostId) -> u32 {
        let link = self.link(from, to);
        let sent = &mut self.links.sent[link];
        *sent = sent.wrapping_add(1);
        *sent
    }

    /// Returns the index of a directed link in the per-link tables. The two directions of a pair
    /// are adjacent, so that a reply finds its counter in the CPU cache.
    fn link(&self, from: HostId, to: HostId) -> usize {
        let low = from.min(to).index();
        let high = from.max(to).index();
        // The links whose higher host is h fill the slots from h² to h² + 2h.
        let at = high * high + 2 * low + usize::from(from > to);
        at & (self.links.sent.len() - 1)
    }
}

/// Draws a choice, or returns 0 without calling `choices` if `odds` allow no other answer. That is
/// the usual case on a link without faults.
fn ask(choices: &mut dyn Choices, key: Key, odds: Odds) -> u32 {
    if odds.per_million == 0 || odds.most == 0 { 0 } else { choices.choose(key, odds) }
}

/// Returns the time of one trip. `jitter` is the share of the link's jitter, in 256ths.
fn latency(quality: &Quality, jitter: u32) -> Duration {
    quality.delay.saturating_add(quality.jitter.saturating_mul(jitter) / 256)
}

#[cfg(test)]
mod tests;
